//! Listeners and connections.

pub(crate) mod channel;
pub mod child;
mod client_memory;
pub mod http;
mod idle_timer;
mod limit;
mod outbox;
pub mod owner;
mod port;
mod progress;
mod reading;
mod stream;
mod transfers;

pub use channel::{Channel, Detached};
pub use client_memory::{ClientMemory, Eviction, Reserved};
pub use limit::{Activity, Busy, Limit, Slot};
pub use outbox::Outbox;
pub use port::{Accepted, Admission, Port, PortOptions};
pub use progress::{Progress, STALL_MAX, StallDetector, TimeCredit, time_for};
pub use stream::Stream;
pub use transfers::{TRANSFERS, Transfer, Transfers};
