//! The messages between servers (Figures 2 and 13).
//!
//! Each of the paper's RPCs is a pair of one-way messages. Any message may be lost, duplicated, delayed or reordered.

use bytes::Bytes;
use quorate_contracts::{Entry, EntryId, Incarnation, LogIndex, SnapshotMeta, Term};

/// A Raft message. Every message carries its sender's term (section 5.1).
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Message {
    /// The sender's term. For a pre-vote, this is the term in which the candidate would campaign.
    pub term: Term,
    /// The sender's incarnation.
    pub incarnation: Incarnation,
    /// The payload.
    pub body: Body,
}

/// The unique id of a read index request.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub struct Attempt(pub u64);

/// The payload of a message.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Body {
    /// A candidate asks for a vote (section 5.2).
    RequestVote {
        /// Whether this is a pre-vote, which does not change any server's term (thesis, 9.6).
        pre_vote: bool,
        /// Whether the leader requested this election. If so, voters may grant their votes even
        /// though the leader is alive (thesis, 3.10).
        transfer: bool,
        /// The candidate's last entry (section 5.4.1).
        last: EntryId,
    },
    /// Answer to `RequestVote`.
    Vote {
        /// Whether this is the response to a pre-vote.
        pre_vote: bool,
        /// Whether the sender votes for the receiver.
        granted: bool,
    },
    /// Replicates entries from the leader. A message without entries is a heartbeat (section 5.3).
    AppendEntries {
        /// The entry right before the new ones (`prevLogIndex`, `prevLogTerm`).
        prev: EntryId,
        /// The consecutive entries that follow `prev`.
        entries: Vec<Entry>,
        /// The leader's commit index.
        commit: LogIndex,
        /// The heartbeat round. The response echoes it, which proves that the follower heard from the leader after the
        /// round began.
        round: u64,
    },
    /// Response to `AppendEntries`: the log matches the leader's and is durable up to `matched`.
    Accepted {
        /// The highest index known to match.
        matched: LogIndex,
        /// Echoed from the request.
        round: u64,
    },
    /// Like `Accepted`, but the sender's disk is full or nearly full, so it should not become leader.
    Full {
        /// As in `Accepted`.
        matched: LogIndex,
        /// Echoed from the request.
        round: u64,
        /// Whether the sender still accepts new entries. If not, the leader must resend them later.
        takes: bool,
    },
    /// Response to `AppendEntries`: the log does not contain `prev`.
    Rejected {
        /// The index of the rejected `prev`.
        prev: LogIndex,
        /// The last entry in the sender's log that could match the leader's, meaning that its index
        /// and term are no greater than those of `prev`. The leader uses this hint to skip a whole
        /// term per round trip.
        hint: EntryId,
        /// Echoed from the request.
        round: u64,
    },
    /// Response to `AppendEntries` or `Reverted`: acknowledged entries after `hint` are damaged or
    /// lost. The leader must resend those entries and stop counting this server's copies towards a
    /// quorum.
    Damaged {
        /// The log is intact at least up to this entry.
        hint: EntryId,
        /// Echoed from the request.
        round: u64,
    },
    /// Tells the receiver that it has lost entries it had acknowledged. The receiver must not vote
    /// until its log is repaired.
    Reverted {
        /// The last entry that the receiver acknowledged.
        last: EntryId,
        /// Echoed in the response.
        round: u64,
    },
    /// A chunk of the leader's snapshot (section 7, Figure 13).
    InstallSnapshot {
        /// The snapshot's metadata.
        meta: SnapshotMeta,
        /// The chunk's offset in the snapshot.
        offset: u64,
        /// The chunk's data.
        bytes: Bytes,
        /// Whether this is the last chunk.
        done: bool,
        /// The leader's latest round. The receiver echoes it after installing the snapshot.
        round: u64,
    },
    /// Response to `InstallSnapshot` while the snapshot is incomplete.
    SnapshotProgress {
        /// Identifies the snapshot by the last entry that it covers.
        last: EntryId,
        /// The offset of the next expected chunk.
        next_offset: u64,
    },
    /// The leader asks the receiver to campaign at once (thesis, 3.10).
    TimeoutNow,
    /// Response to a request with an outdated term.
    Stale,
    /// Asks the leader for a read index (thesis, 6.4).
    ReadRequest {
        /// Echoed in the response.
        attempt: Attempt,
    },
    /// Response to `ReadRequest`. It confirms that the sender was still the leader after the
    /// request's reads arrived.
    ReadAnswer {
        /// Echoed from the request.
        attempt: Attempt,
        /// The leader's commit index, taken after the request arrived.
        index: LogIndex,
    },
    /// Announces that the leader will stop sending heartbeats while the group is idle. All entries up to `last` are
    /// committed.
    Hibernate {
        /// The last entry in the leader's log.
        last: EntryId,
        /// Echoed in the response.
        round: u64,
    },
    /// Response to `Hibernate`: the sender has the same log and has stopped its election timer.
    Hibernating {
        /// Echoed from the request.
        round: u64,
    },
    /// Asks a hibernating leader to resume heartbeats, for example because another server is campaigning.
    Awake,
}

impl Body {
    /// Returns the message's name for use in traces and counters. The names follow the paper.
    pub fn name(&self) -> &'static str {
        match self {
            Self::RequestVote { pre_vote: true, .. } => "RequestPreVote",
            Self::RequestVote { .. } => "RequestVote",
            Self::Vote { pre_vote: true, .. } => "PreVote",
            Self::Vote { .. } => "Vote",
            Self::AppendEntries { entries, .. } if entries.is_empty() => "Heartbeat",
            Self::AppendEntries { .. } => "AppendEntries",
            Self::Accepted { .. } => "Accepted",
            Self::Full { .. } => "Full",
            Self::Rejected { .. } => "Rejected",
            Self::Damaged { .. } => "Damaged",
            Self::Reverted { .. } => "Reverted",
            Self::InstallSnapshot { .. } => "InstallSnapshot",
            Self::SnapshotProgress { .. } => "SnapshotProgress",
            Self::TimeoutNow => "TimeoutNow",
            Self::Stale => "Stale",
            Self::ReadRequest { .. } => "ReadRequest",
            Self::ReadAnswer { .. } => "ReadAnswer",
            Self::Hibernate { .. } => "Hibernate",
            Self::Hibernating { .. } => "Hibernating",
            Self::Awake => "Awake",
        }
    }

    /// Whether this is a request (an RPC in the paper) rather than a response.
    pub fn is_request(&self) -> bool {
        matches!(
            self,
            Self::RequestVote { .. }
                | Self::AppendEntries { .. }
                | Self::Reverted { .. }
                | Self::InstallSnapshot { .. }
                | Self::TimeoutNow
                | Self::ReadRequest { .. }
                | Self::Hibernate { .. }
                | Self::Awake
        )
    }
}
