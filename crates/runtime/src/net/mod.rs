//! Listeners and connections.

pub(crate) mod channel;
pub mod http;
mod outbox;
mod port;
mod stream;

pub use channel::{Channel, Detached};
pub use outbox::Outbox;
pub use port::{Accepted, Limit, Port, PortOptions, Slot};
pub use stream::Stream;
