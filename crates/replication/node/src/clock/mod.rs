//! Cluster time: the latest time that a majority of the voters' wall clocks have reached.
//!
//! Every node asks the voters for their wall clocks once a second, and carries the result forward
//! on its monotonic clock. Reading the time therefore costs no message.
//!
//! | file | what it does |
//! | --- | --- |
//! | `timekeeper` | one node's part in the protocol |
//! | `majority` | finds the time on which the voters agree |
//! | `reading` | a node's current time, and the uses that its reliability permits |
//! | `timeline` | a time of day that advances with the monotonic clock |
//! | `message` | the heartbeats |
//!
//! The rules:
//!
//! 1. A time is agreed only if no minority of wrong clocks can have moved it by more than [`TOLERANCE`].
//! 2. Without agreement, a node keeps advancing its last agreed time (*carried* time), or adopts a voter's.
//! 3. Without either, its time is provisional. It is never before the last stored time, and it
//!    expires no file.
//! 4. If the agreed time jumps by more than [`JUMP_MAX`], files do not expire until the clocks return or an
//!    operator confirms the time. Meanwhile, new files get the later of the two dates.
//! 5. A node accepts a jump that another voter has accepted. A confirmation spreads this way, and a
//!    node that was off for days needs none.
//!
//! Cluster time can be corrected backwards. Order comes from the logs, and leases and timeouts use
//! the monotonic clock.
//!
//! Out of scope: order, leases and timeouts, which use logs and the monotonic clock.

mod majority;
mod message;
mod reading;
#[cfg(test)]
mod tests;
mod timekeeper;
mod timeline;

use std::time::Duration;

pub use message::{Answer, Message};
pub use reading::{Reading, Source};
pub use timekeeper::{BootId, Clocks, NotConfirmed, Stored, Timekeeper};
pub use timeline::Timeline;

/// Clocks count as agreeing if they differ by no more than this.
pub const TOLERANCE: Duration = Duration::from_secs(5);
/// A larger jump of cluster time pauses the expiry of files.
pub const JUMP_MAX: Duration = Duration::from_secs(86_400);
