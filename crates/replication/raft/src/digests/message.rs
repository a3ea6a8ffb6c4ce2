//! The messages between the replicas of a group.

use quorate_contracts::{EntryId, LogIndex, wire_format};

/// A message about digests.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum DigestMessage {
    /// Asks the coordinator for a comparison.
    Wanted,
    /// Asks for a report.
    Take {
        /// The index after which to take the digest.
        index: LogIndex,
    },
    /// The sender's newest digest.
    Report(Report),
}

/// The digest of a replica's state.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Report {
    /// The last entry in the state. It is committed.
    pub at: EntryId,
    /// The state machine's `DIGEST_VERSION`.
    pub version: u32,
    /// The digest.
    pub digest: u64,
}

impl Report {
    pub(crate) fn is_comparable(&self, other: &Self) -> bool {
        self.at == other.at && self.version == other.version
    }
}

wire_format!(struct Report { at, version, digest });
wire_format!(enum DigestMessage { 1 => Wanted, 2 => Take { index }, 3 => Report(report) });
