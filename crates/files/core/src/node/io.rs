//! The inputs and outputs of a node's data path.

use bytes::Bytes;
use quorate_contracts::NodeId;
use quorate_namespace::{Edit, Extent, Outcome};

use crate::config::Tuning;
use crate::disk::{DiskDone, DiskJob};
use crate::error::Error;
use crate::link::{FromMaster, ToMaster};
use crate::message::Message;

/// Identifies an upload or a download. The driver chooses it and never reuses it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct Transfer(pub u64);

/// An input to a [`DataNode`](crate::DataNode).
#[derive(Debug)]
pub enum Input {
    /// The deadline has passed. Deliver all other pending inputs first, so that the resulting
    /// messages and syncs can be batched.
    Wake,
    /// The nodes that receive reports. Send this at startup, whenever the list changes, and when one
    /// of them can be reached again.
    Masters(Vec<NodeId>),
    /// The settings have changed.
    Tune(Box<Tuning>),
    /// A message from another node.
    Received(NodeId, Message),
    /// The connection to a node broke, or could not be established.
    Lost(NodeId),
    /// A message from this node's master.
    Master(FromMaster),
    /// The result of [`DiskJob::run`].
    Disk(DiskDone),
    /// The next bytes of an upload. The first write starts the upload. Wait for [`Output::More`]
    /// before sending more.
    Write {
        /// The upload.
        id: Transfer,
        /// The number of replicas that the file should have.
        replication: u16,
        /// The bytes. Pieces of 64 KiB or more are not copied.
        bytes: Bytes,
    },
    /// Finishes an upload, or performs a whole upload in one step. The answer is
    /// [`Output::Written`].
    Commit {
        /// The upload.
        id: Transfer,
        /// The number of replicas that the file should have.
        replication: u16,
        /// The last bytes of the upload, if any. A record is forwarded to its file's primary only if
        /// these are all its bytes.
        bytes: Bytes,
        /// The create or append operation that makes the data visible. The node fills in its
        /// extents.
        edit: Box<Edit>,
    },
    /// Starts a download and requests its first [`Output::Data`]. The download must not be empty.
    /// The number is as in `Next`.
    Read(Transfer, Vec<Extent>, u32),
    /// Like `Read`, but reads only the replica on this server. If that is damaged, the download
    /// ends with [`Error::Unreadable`] and the server reports it for repair.
    Check(Transfer, Extent, NodeId),
    /// Requests the next [`Output::Data`], with at most this many bytes. The node reads ahead only
    /// for clients that ask for large pieces. The download ends with its last byte.
    Next(Transfer, u32),
    /// Abandons a transfer. An upload has no effect unless it was committed.
    Abort(Transfer),
}

/// An action for the driver.
#[derive(Debug)]
pub enum Output {
    /// Send a message to another node, preserving message order. If the message is dropped, report
    /// [`Input::Lost`] so that the sender need not wait for a timeout.
    Send(NodeId, Message),
    /// Pass this to the node's master as [`Request::Data`](crate::Request::Data), reliably and in order.
    Master(ToMaster),
    /// Run this job on any thread. Jobs may finish in any order. A disk has at most four reads and
    /// four other jobs at a time.
    Disk(DiskJob),
    /// The upload has room for another [`Input::Write`].
    More(Transfer),
    /// The upload has ended. If an error arrives before [`Input::Commit`] was sent, respond with
    /// [`Input::Abort`].
    Written(Transfer, Result<Outcome, Error>),
    /// The next verified bytes of a download. An error ends the download.
    Data(Transfer, Result<Bytes, Error>),
    /// A warning to log for the operator.
    Warning(String),
}
