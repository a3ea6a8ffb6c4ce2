//! State machines that keep their state in files of their own. Their snapshot file holds only the
//! manifest of a *checkpoint*, which means nothing on another node. Other replicas and backups get an
//! *export*: the stream that a whole snapshot would hold.

use std::io::{self, Read};

use bytes::Bytes;

/// A whole snapshot's content, which is produced as it is read, on any thread.
pub type Export = Box<dyn Read + Send>;

/// What a replica needs from a [`StateMachine`](crate::StateMachine) on disk. None of these methods changes
/// the replicated state.
pub trait DiskState {
    /// Whether checkpoints replace whole snapshots. They wait until every member's build can open one.
    fn takes_checkpoints(&self) -> bool;

    /// Whether a checkpoint is due, however short the log is.
    fn wants_checkpoint(&self) -> bool;

    /// Starts a checkpoint of the current state. After an error, the state remains usable.
    fn begin_checkpoint(&mut self) -> io::Result<Box<dyn Checkpoint>>;

    /// Right after a restore, returns the checkpoint that it has opened, if it was one.
    fn restored_checkpoint(&self) -> Option<Box<dyn Checkpoint>>;

    /// Does a bounded amount of background work. It is called about once a second.
    fn maintain(&mut self);

    /// Whether entries must wait, because their changes can be neither written nor kept in memory.
    fn is_blocked(&self) -> bool;
}

/// The state at one index. Its files are kept for as long as this value exists.
pub trait Checkpoint: Send {
    /// Returns the snapshot file's content, once all that it refers to is durable. After an error,
    /// the state machine must be discarded.
    fn poll(&mut self) -> io::Result<Option<Bytes>>;

    /// Declares that the snapshot file is durable, so the files of earlier checkpoints can be deleted.
    fn publish(&self);

    /// Starts an export. Equal states yield equal bytes.
    fn export(&self) -> Export;
}
