//! `quorate certs`, `token` and `user`: credentials.

mod certs;
mod token;
mod user;

pub use certs::Certs;
pub use token::Token;
pub use user::User;
