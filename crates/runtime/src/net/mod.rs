//! Listeners and connections.

pub(crate) mod channel;
pub mod http;
mod outbox;
mod port;

pub use channel::{Channel, Detached};
pub use outbox::Outbox;
pub use port::{listen, listen_unencrypted, warn_if_open};
