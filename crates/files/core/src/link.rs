//! Messages between a node's data path and its master. The two run on different threads.

use quorate_contracts::NodeId;
use quorate_namespace::{ChunkId, Command, Extent, Outcome};

use crate::error::Error;
use crate::heartbeat::{Heartbeat, Orders};
use crate::places::Places;
use crate::remote::{FromVoter, ToVoter};

/// A message for the node's master.
#[derive(Debug)]
pub struct ToMaster(pub(crate) Call);

/// A message for the node's data path.
#[derive(Debug)]
pub struct FromMaster(pub(crate) Notice);

#[derive(Debug)]
pub(crate) enum Call {
    Heartbeat(NodeId, Box<Heartbeat>),
    Learner(NodeId, ToVoter),
    /// Allocates a chunk. `avoid` lists recently failed servers, ordered from least to most
    /// suspect.
    Allocate {
        stream: u64,
        replication: u16,
        avoid: Vec<NodeId>,
    },
    Commit(Job, Command),
    Seal(ChunkId),
    Locate(ChunkId),
    /// Reports the completion of a [`Notice::Compact`].
    Compacted {
        moved: bool,
    },
}

#[derive(Debug)]
pub(crate) enum Notice {
    Orders(NodeId, Box<Orders>),
    Learner(NodeId, FromVoter),
    Allocated(u64, Result<(ChunkId, Vec<NodeId>), Error>),
    Committed(Job, Result<Outcome, Error>),
    Located(ChunkId, Result<Places, Error>),
    /// Move these extents to another chunk, in this order.
    Compact {
        extents: Vec<Extent>,
        replication: u16,
    },
}

/// Identifies an upload by its purpose.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum Job {
    Client(u64),
    /// A record that another node has forwarded.
    Record(NodeId, u64),
    Compaction(u64),
    /// Not an upload: identifies the commands that convert a chunk into a stripe.
    Conversion(u64),
}
