//! The terms of a node's lease on its copy of the users.

use std::time::Duration;

/// How long a confirmation lasts, from the moment at which the node has asked for it.
pub const LEASE: Duration = Duration::from_secs(2);
/// How long a node may serve a user after it has last confirmed that user, with a chain's lease.
pub const ACCESS_MAX: Duration = LEASE.saturating_add(Duration::from_secs(1));

/// What the voters say about a node's users.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Verdict {
    /// They are the newest.
    Current,
    /// Too few voters have answered, and none has newer ones.
    Isolated,
    /// A voter has newer ones.
    Behind,
}
