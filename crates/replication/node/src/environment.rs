//! The interfaces that a driver provides for a group: its I/O, the adapter to its clients, and an observer.

use std::time::Duration;

use quorate_contracts::{
    GroupId, LogIndex, NodeId, RaftService, Record, SnapshotInput, SnapshotOutput, Time, When,
    WireFormat, WriteMark,
};
use quorate_raft::{ChangeOutcome, Outage, Replica, ReplicaMessage, TransferOutcome};
use quorate_roster::Roster;

/// The I/O operations that a node's groups can use. The `runtime` crate implements them with real
/// sockets and files, and the `sim` crate simulates them.
pub trait Environment {
    /// Whether the driver itself holds a message until its write is durable. [`send`](Self::send) then
    /// gets each message at once.
    const HOLDS_MESSAGES: bool = false;

    /// Writes a group's record to the log. The driver must notify the group once the record is
    /// durable.
    fn persist(&mut self, group: GroupId, mark: WriteMark, record: Record);

    /// Reads a group's entries from disk. See `contracts::Output::ReadLog`.
    fn read_log(&mut self, group: GroupId, from: LogIndex, to: LogIndex, bytes_max: usize);

    /// Performs an operation on a group's snapshot files.
    fn snapshot(&mut self, group: GroupId, work: SnapshotOutput);

    /// Sends a group's message to a member. Delivery is not guaranteed. `when` says which disk
    /// write, if any, the message had to wait for.
    fn send<M: WireFormat>(
        &mut self,
        group: GroupId,
        when: When,
        to: NodeId,
        message: ReplicaMessage<M>,
    );

    /// Called before a reply is sent to a local client.
    fn replied(&mut self, group: GroupId, when: When);
}

/// The adapter between a group's service and its client connections.
pub trait ClientAdapter<S: RaftService> {
    /// Appends the requests that have arrived since the last call.
    fn requests(&mut self, requests: &mut Vec<S::Request>);

    /// Accepts a reply that is ready to be sent.
    fn reply(&mut self, reply: S::Reply);

    /// Sends the replies that were produced in this round of the event loop.
    fn flush(&mut self) {}

    /// Called once, when the replica has caught up and can serve clients.
    fn open(&mut self) {}

    /// Called when an outage of the replica begins, changes or ends. The service may have been
    /// replaced by one that knows no clients. When an outage begins, the adapter must therefore fail
    /// all pending requests with an unknown outcome. It must not read the state machine until the
    /// outage ends.
    fn set_outage(&mut self, _outage: Option<Outage>) {}

    /// Called for each request during an outage, before the service sees it. The adapter refuses client
    /// requests, and returns the requests that must be kept until the outage ends, such as settings. An
    /// outage can last for days, so the adapter must not return periodic requests, which would pile up.
    fn reject_during_outage(&mut self, request: S::Request, _outage: Outage) -> Option<S::Request> {
        Some(request)
    }

    /// Returns a request that gives the service information about its host. This method is called
    /// about once a second.
    fn facts(&self, _replica: &Replica<S>, _uptime: Duration) -> Option<S::Request> {
        None
    }

    /// Lets the adapter read the replica's counters, after each round and once a second. It must not panic.
    fn observe(&self, _replica: &Replica<S>) {}

    /// Called when a new roster has taken effect in the groups.
    fn members(&mut self, _roster: &Roster) {}

    /// Stops reading from clients. A graceful stop calls this once all groups have handed over,
    /// and again after each round.
    fn drain(&mut self, _replica: &Replica<S>) {}

    /// Whether any client is waiting for a reply.
    fn is_busy(&self, _replica: &Replica<S>) -> bool {
        false
    }
}

/// Observes a group without affecting it. Probes are used for checking, tracing and status pages.
pub trait Probe<S: RaftService, E> {
    /// Called before the replica receives a member's message.
    fn received(
        &mut self,
        _replica: &Replica<S>,
        _from: NodeId,
        _message: &ReplicaMessage<S::Message>,
        _environment: &mut E,
    ) {
    }

    /// Called when the group collects pending client requests.
    fn requested(&mut self) {}

    /// Called before each step of the replica.
    fn stepping(&mut self) {}

    /// Called before a record is passed to the log.
    fn persists(
        &mut self,
        _replica: &Replica<S>,
        _mark: WriteMark,
        _record: &Record,
        _environment: &mut E,
    ) {
    }

    /// Called as soon as the replica emits a message, even if the message must wait for a disk
    /// write.
    fn made(
        &mut self,
        _replica: &Replica<S>,
        _when: When,
        _message: &ReplicaMessage<S::Message>,
        _environment: &mut E,
    ) {
    }

    /// Called when `mark` becomes durable, before the waiting outputs are released.
    fn durable(&mut self, _mark: WriteMark, _environment: &mut E) {}

    /// Called before the replica receives a snapshot event.
    fn snapshot(&mut self, _news: &SnapshotInput) {}

    /// Called when a leadership transfer ends.
    fn transferred(&mut self, _outcome: TransferOutcome, _environment: &mut E) {}

    /// Called when a membership change ends.
    fn members_changed(&mut self, _outcome: &ChangeOutcome, _environment: &mut E) {}

    /// Called after a step's outputs have been executed.
    fn stepped(&mut self, _now: Time, _replica: &Replica<S>, _environment: &mut E) {}

    /// Called after the round's replies have been sent.
    fn flushed(&mut self) {}
}
