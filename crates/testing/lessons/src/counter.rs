//! An example of a service on Raft: a counter with writes that can be retried, linearizable reads
//! and snapshots. `service.rs` runs it in the simulator.
//!
//! [`Counter`] is the replicated state, and only the log changes it. [`Server`] stands between the
//! clients and the log on each node.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::io::Read;

use quorate_contracts::{
    BadSnapshot, LogIndex, NodeId, Progress, Proposal, RaftService, RequestId, Service,
    ServiceInput, ServiceOutput, Snapshottable, StateMachine, Time, WireFormat, wire_format,
};

/// A change of the counter.
#[derive(Clone, Copy, Debug)]
pub enum Change {
    /// Adds to it.
    Add(u64),
    /// Replaces it.
    Set(u64),
}
wire_format!(enum Change { 1 => Add(amount), 2 => Set(value) });

/// A command in the log. A client has one write in flight, and repeats it until it gets a reply.
#[derive(Clone, Copy, Debug)]
pub struct Write {
    /// Identifies the client.
    pub client: u64,
    /// Counts the client's writes, from 1. A retry has the same number.
    pub call: u64,
    /// What to do.
    pub change: Change,
}
wire_format!(struct Write { client, call, change });

/// The replicated state.
#[derive(Default)]
pub struct Counter {
    /// The count.
    pub value: u64,
    /// Each client's last call, and the reply to it.
    pub replies: BTreeMap<u64, (u64, u64)>,
    /// The snapshot in progress.
    snapshot: Vec<u8>,
}
wire_format!(struct Counter { value, replies; snapshot });

impl StateMachine for Counter {
    type Outcome = u64;
    type Event = Infallible;

    /// Every replica applies the same commands in the same order. A retry gets the saved reply.
    fn apply(&mut self, _: LogIndex, command: &[u8], _: &mut Vec<Infallible>) -> u64 {
        let Ok(Write { client, call, change }) = Write::from_slice(command) else { return 0 };
        let last = self.replies.entry(client).or_default();
        if call > last.0 {
            self.value = match change {
                Change::Add(amount) => self.value.wrapping_add(amount),
                Change::Set(value) => value,
            };
            *last = (call, self.value);
        }
        last.1
    }

    /// Lets the simulator compare replicas. A real service needs a hash that no release changes.
    fn digest(&self) -> u64 {
        let mut hasher = DefaultHasher::new();
        self.encoded().hash(&mut hasher);
        hasher.finish()
    }
}

/// This state is small, so one slice holds all of it.
impl Snapshottable for Counter {
    /// A snapshot replaces the log, so it needs all that `apply` reads: the replies too.
    fn begin_snapshot(&mut self) {
        self.snapshot = self.encoded();
    }

    fn snapshot_slice(&mut self, _: usize, out: &mut Vec<u8>) -> Progress {
        out.append(&mut self.snapshot);
        Progress::Done
    }

    fn restore_slice(&mut self, file: &mut dyn Read, _: usize) -> Result<Progress, BadSnapshot> {
        let mut bytes = Vec::new();
        file.read_to_end(&mut bytes)?;
        *self = Self::from_slice(&bytes).map_err(|error| BadSnapshot::Malformed(error.0))?;
        Ok(Progress::Done)
    }

    fn snapshot_bytes_estimate(&self) -> u64 {
        12 + 24 * self.replies.len() as u64
    }
}

/// A client's request, with an id for its reply.
#[derive(Clone, Copy, Debug)]
pub enum Request {
    /// Changes the counter.
    Write(RequestId, Write),
    /// Reads it.
    Read(RequestId),
}

/// The service on one node. Any node takes requests, because the replica forwards to the leader.
pub struct Server(pub NodeId);

impl Service for Server {
    type Machine = Counter;
    type Message = Infallible;
    type Request = Request;
    /// The counter's value, or `None` if the request was refused.
    type Reply = (RequestId, Option<u64>);

    fn deadline(&self) -> Option<(Time, &'static str)> {
        None
    }

    fn step(
        &mut self,
        _: Time,
        input: ServiceInput<Self>,
        counter: &Counter,
        out: &mut Vec<ServiceOutput<Self>>,
    ) {
        use ServiceInput::{Applied, ReadReady, ReadRefused, Refused, Requested};
        use ServiceOutput::{Propose, ReadBarrier, Reply};
        out.push(match input {
            // A write goes into the log, and is answered once this replica has applied it.
            Requested(Request::Write(id, write)) => {
                Propose(Proposal::encode(self.0, id, |out| out.put(&write)))
            }
            Applied { id: Some(id), outcome, .. } => Reply((id, Some(outcome))),
            // A read waits until this replica has every write that was acknowledged before it.
            Requested(Request::Read(id)) => ReadBarrier { id },
            ReadReady { id } => Reply((id, Some(counter.value))),
            Refused { id, .. } | ReadRefused { id, .. } => Reply((id, None)),
            _ => return,
        });
    }
}

impl RaftService for Server {}
