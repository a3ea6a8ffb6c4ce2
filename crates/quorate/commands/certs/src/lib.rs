//! `quorate certs` and `token`: credentials.

mod certs;
mod token;

pub use certs::Certs;
pub use token::Token;
