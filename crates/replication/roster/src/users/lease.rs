//! The terms of a node's lease on its copy of the users.

use std::time::Duration;

/// How long a confirmation from the voters is valid, counted from the moment at which the node requested it.
pub const LEASE: Duration = Duration::from_secs(2);
/// The longest time for which a node may serve a user after the last confirmation. It adds a chain's lease to
/// [`LEASE`].
pub const ACCESS_MAX: Duration = LEASE.saturating_add(Duration::from_secs(1));

/// The result of comparing a node's copy of the users with the voters' copies.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Verdict {
    /// The node's copy is up to date.
    Current,
    /// Too few voters have answered, and none has a newer copy.
    Isolated,
    /// A voter has a newer copy.
    Behind,
}
