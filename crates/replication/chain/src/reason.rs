//! The explanations that a replica gives to operators.

use std::fmt;

use quorate_contracts::{EntryId, NodeId};

/// Why a replica proposes a view.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[expect(missing_docs, reason = "the messages say it")]
pub enum Reason {
    Creates,
    Restores,
    TakesOver,
    Recovers,
    Restarted,
    Joins,
    CaughtUp(NodeId),
    Stops,
    Moved,
    Requested(NodeId),
    NoLease(NodeId),
    Disconnected(NodeId),
    Unresponsive(NodeId),
    SlowLink(NodeId),
    SlowDisk,
    FullDisk,
    FailedDisk,
    Contradicted,
    NewcomerUnresponsive(NodeId),
    NewcomerTooSlow(NodeId),
    CopyDoesNotFit,
    EntriesGone,
}

impl Reason {
    /// Whether the change is caused by a fault that an operator should look into.
    pub fn is_fault(self) -> bool {
        use Reason::{CaughtUp, Creates, Joins, Moved, Requested, Restarted, Restores, Stops};
        !matches!(
            self,
            Creates | Restores | Restarted | Joins | CaughtUp(_) | Stops | Moved | Requested(_)
        )
    }
}

impl fmt::Display for Reason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Creates => write!(f, "this replica creates the chain"),
            Self::Restores => write!(
                f,
                "this replica restores the chain from its disk, because no member is serving and none that answers has a longer log"
            ),
            Self::TakesOver => write!(
                f,
                "this replica restarts the chain with the data that it has, because all members were removed from the cluster: the writes that only they had are lost"
            ),
            Self::Recovers => write!(
                f,
                "this replica restarts the chain with the data that it has, because an operator has accepted the loss: the writes that only absent replicas had are lost"
            ),
            Self::Restarted => {
                write!(f, "this replica has restarted, so it leaves its position and joins again")
            }
            Self::Joins => write!(f, "this replica joins at the tail"),
            Self::CaughtUp(node) => write!(f, "{node} has caught up and becomes the tail"),
            Self::Stops => write!(f, "this replica leaves because it is shutting down"),
            Self::Moved => write!(f, "this replica leaves because it is placed on another node"),
            Self::Requested(node) => write!(f, "{node} leaves on request"),
            Self::NoLease(node) => write!(
                f,
                "{node} is removed because its lease has expired: check that it runs and reaches the other nodes"
            ),
            Self::Disconnected(node) => write!(
                f,
                "{node} is removed because its connections have closed: check that it runs and reaches the other nodes"
            ),
            Self::Unresponsive(node) => write!(
                f,
                "{node} is removed because it does not answer this replica: check its load and the network between the two"
            ),
            Self::SlowLink(node) => write!(
                f,
                "{node} is removed because its slow network link delays every write, while the others are fast: check the link and what else uses it"
            ),
            Self::SlowDisk => write!(
                f,
                "this replica leaves because its slow disk delays every write: check the disk and what else uses it"
            ),
            Self::FullDisk => write!(
                f,
                "this replica leaves because its disk is full: free some space, and it joins again"
            ),
            Self::FailedDisk => write!(
                f,
                "this replica leaves because its disk has failed: repair the disk and restart the node"
            ),
            Self::Contradicted => {
                write!(f, "this replica leaves because a majority has another state")
            }
            Self::NewcomerUnresponsive(node) => write!(
                f,
                "the join of {node} is abandoned because it does not answer this replica: check its load and the network between the two"
            ),
            Self::NewcomerTooSlow(node) => write!(
                f,
                "the join of {node} is abandoned because clients write faster than it catches up: check its disk and network, or reduce the writes"
            ),
            Self::CopyDoesNotFit => write!(
                f,
                "this replica abandons its join because a copy of the data does not fit on its disk: free some space"
            ),
            Self::EntriesGone => write!(
                f,
                "this replica abandons its join because the tail has discarded entries that it needs; it starts over"
            ),
        }
    }
}

/// How a newcomer gets the chain's data.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Transfer {
    /// This replica keeps its log up to this entry, and fetches only the rest.
    Resumes(EntryId),
    /// This replica receives a copy of the state as of this entry.
    ReceivesCopy(EntryId),
    /// This replica sends a copy of the state to a newcomer.
    SendsCopy(NodeId, CopyCause),
}

/// Why a newcomer needs a copy of the whole state.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[expect(missing_docs, reason = "the messages say it")]
pub enum CopyCause {
    Asked,
    EntriesGone,
    StateDiffers,
    WrittenOffline,
}

impl fmt::Display for Transfer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Resumes(last) => {
                write!(f, "this replica keeps its log up to entry {last} and fetches only the rest")
            }
            Self::ReceivesCopy(last) => {
                write!(f, "this replica receives a copy of the data as of entry {last}")
            }
            Self::SendsCopy(to, cause) => write!(f, "{to} gets a copy of the data because {cause}"),
        }
    }
}

impl fmt::Display for CopyCause {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Asked => "it has none",
            Self::EntriesGone => "the entries that it lacks have been discarded",
            Self::StateDiffers => "its state contains entries that the chain does not have",
            Self::WrittenOffline => {
                "an import or a skipped entry may have made the two logs differ"
            }
        })
    }
}
