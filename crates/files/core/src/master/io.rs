//! The requests and replies of a node's master.

use std::sync::Arc;

use quorate_contracts::NodeId;
use quorate_namespace::{Answer, ChunkId, Command, Outcome, Query};

use super::conversion::VoterProgress;
use crate::config::Tuning;
use crate::error::Error;
use crate::health::{Health, Replicas};
use crate::link::{FromMaster, ToMaster};
use crate::remote::{FromVoter, ToVoter};
use crate::removal::Removal;
use crate::topology::Topology;

/// An id that the driver chooses to match a reply to its request.
pub type Ticket = u64;

/// A request to a [`Master`](crate::Master). Each ticket gets exactly one reply.
#[derive(Debug)]
pub enum Request {
    /// Applies a command once, retrying across elections.
    Change(Ticket, Command),
    /// Reads the namespace linearizably.
    Query(Ticket, Query),
    /// Lists the known replicas of each chunk.
    Locate(Ticket, Vec<ChunkId>),
    /// Describes the chunkservers and the progress of repair.
    Health(Ticket),
    /// Starts (`true`) or stops (`false`) moving all chunks off a server.
    Drain(Ticket, NodeId, bool),
    /// Asks whether the leaving servers may hold the only readable replica of any chunk.
    WouldLoseData(Ticket, Removal),
    /// Limits the namespace's size to this many bytes whenever this master leads. Send it only
    /// once all members can read entries of format 2.
    Limit(u64),
    /// The settings have changed.
    Tune(Box<Tuning>),
    /// The Unix time in milliseconds by which the trash, drafts and backups' leases expire, or `None`
    /// to keep them. Send it about once a second.
    ExpiryTime(Option<i64>),
    /// How far the voters have stored the log. Send it about once a second while this master leads.
    VoterProgress(VoterProgress),
    /// A message from this node's data path.
    Data(ToMaster),
    /// The cluster's nodes. Send this at startup and whenever they change.
    Topology(Arc<Topology>),
    /// A message on a worker's link.
    Worker(NodeId, ToVoter),
    /// A worker's link has ended.
    WorkerLost(NodeId),
}

/// A reply from a [`Master`](crate::Master).
#[derive(Debug)]
pub enum Reply {
    /// The result of [`Request::Change`].
    Changed(Ticket, Outcome),
    /// The result of [`Request::Query`].
    Answered(Ticket, Result<Answer, quorate_namespace::Error>),
    /// The result of [`Request::Locate`], with the chunks in the order requested.
    Located(Ticket, Vec<Replicas>),
    /// The result of [`Request::Health`].
    Health(Ticket, Health),
    /// The result of [`Request::Drain`]: whether the node is a known chunkserver.
    Draining(Ticket, bool),
    /// The result of [`Request::WouldLoseData`].
    WouldLoseData(Ticket, bool),
    /// The request failed.
    Failed(Ticket, Error),
    /// Pass this to the node's data path as [`Input::Master`](crate::Input::Master), reliably and in order.
    Data(FromMaster),
    /// Send this on a worker's link.
    Worker(NodeId, FromVoter),
}

impl Reply {
    /// The ticket of the request that this reply completes.
    pub(crate) fn ticket(&self) -> Option<Ticket> {
        match self {
            Self::Changed(ticket, _)
            | Self::Answered(ticket, _)
            | Self::Located(ticket, _)
            | Self::Health(ticket, _)
            | Self::Draining(ticket, _)
            | Self::WouldLoseData(ticket, _)
            | Self::Failed(ticket, _) => Some(*ticket),
            Self::Data(_) | Self::Worker(..) => None,
        }
    }
}
