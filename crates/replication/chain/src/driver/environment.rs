//! The I/O that a [`ChainDriver`](super::ChainDriver) needs from the Redis process or the simulator.

use std::io;

use quorate_contracts::{ChainService, NodeId, Service, Time};
use quorate_raft::digests::Findings;
use quorate_storage::{Completion, Disk, Identity};
use quorate_views::{Nonce, View, ViewServerRequest};

use crate::{Message, Reason, Replica, Transfer};

/// The disk, the connections and the clients of one replica.
pub trait ChainEnvironment {
    /// The replicated service.
    type Service: ChainService;
    /// The directory of the log and the snapshots.
    type Disk: Disk;
    /// The client requests of one round.
    type Requests: IntoIterator<Item = <Self::Service as Service>::Request>;
    /// A caller that waits for a backup.
    type Backup;

    /// Opens the replica's directory. If there is none, creates one with a new incarnation.
    fn open_directory(&mut self) -> io::Result<LogDirectory<Self::Disk>>;

    /// Moves the directory aside. The driver has already dropped its `Disk`.
    fn quarantine(&mut self, reason: &str) -> io::Result<()>;

    /// Takes the finished operations of the disk that was opened last.
    fn take_completions(&mut self) -> Vec<Completion>;

    /// Creates the service and the first lease nonce for a new replica. The upper 32 bits of the
    /// nonce must be random. Any clients of the previous replica are disconnected.
    fn start_service(&mut self) -> io::Result<(Self::Service, Nonce)>;

    /// Whether any request is still waiting for a reply.
    fn is_busy(service: &Self::Service) -> bool;

    /// Whether a command must be on every replica's disk before it commits, even with [`Durability::Everysec`](crate::Durability).
    fn must_sync(_command: &[u8]) -> bool {
        false
    }

    /// Takes the client requests that have arrived since the last call.
    fn take_requests(&mut self) -> Self::Requests;

    /// Queues a reply to a client.
    fn reply(&mut self, reply: <Self::Service as Service>::Reply);

    /// Sends the queued replies.
    fn flush_replies(&mut self) {}

    /// Queues a message to a member. It may be lost.
    fn send(&mut self, to: NodeId, message: Message<<Self::Service as Service>::Message>);

    /// Sends the queued messages.
    fn flush_messages(&mut self) {}

    /// Passes a request to the node's [`SharedLease`](quorate_views::SharedLease). It may be lost.
    fn ask_views(&mut self, request: ViewServerRequest);

    /// Hands a snapshot to the caller of a backup. The file must be opened at once, because a newer
    /// snapshot replaces it.
    fn finish_backup(&mut self, backup: Self::Backup, file: &str);

    /// The time of day, in milliseconds.
    fn unix_ms(&self, now: Time) -> i64;

    /// Publishes the replica's status. This is called a few times a second.
    fn report(&self, _now: Time, _replica: &Replica<Self::Service>) {}

    /// Logs an event for operators.
    fn notice(&self, _notice: Notice<'_>) {}
}

/// An open directory.
#[derive(Debug)]
pub struct LogDirectory<D> {
    /// The files.
    pub disk: D,
    /// The directory's owner.
    pub identity: Identity,
    /// The directory's name in error messages.
    pub path: String,
}

/// An event that operators should know about.
#[derive(Clone, Copy, Debug)]
pub enum Notice<'a> {
    /// The replica has adopted a new epoch.
    ViewChanged(&'a View),
    /// The alarm about differing digests has changed.
    AlarmChanged(&'a Findings),
    /// The replica proposes to change the view. Each reason is reported once in an epoch.
    ViewProposed(Reason),
    /// A newcomer has begun to get its data.
    Transfer(Transfer),
    /// A snapshot could not be written, for this reason. Repetitions are reported rarely.
    SnapshotAbandoned(&'a str),
    /// The next log segment could not be allocated, for this reason. Repetitions are reported rarely.
    DiskFull(&'a str),
}
