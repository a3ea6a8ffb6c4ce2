//! The client-facing layer of a server, which runs on top of a replica.
//!
//! ```text
//!   clients ⇄ Service ──Propose──▶ Replica ──▶ Raft ──▶ log ──▶ StateMachine::apply
//!                ▲                                                    │
//!                └────────────── Applied (outcome, events) ◀──────────┘
//! ```
//!
//! A service reads the state machine directly, but changes it only through proposals. After each
//! entry is applied, the service is notified before the next entry is applied. Its reads and
//! replies therefore reflect the state at exactly that log index.

use std::time::Duration;

use bytes::{Buf, Bytes};

use crate::{
    EntryId, LogIndex, Memory, NodeId, RequestId, StateMachine, Term, Time, WireFormat, WireWriter,
};

/// The part of a server that connects clients to a replicated state machine.
pub trait Service: Sized {
    /// The replicated state machine.
    type Machine: StateMachine;
    /// A message between the services of two servers. It bypasses the log and may be lost.
    type Message: WireFormat;
    /// A request from a client of this server.
    type Request;
    /// A reply to a client.
    type Reply;

    /// Lets the service modify a proposal just before the leader appends it. `newest` is the preceding command, or
    /// `None` if `machine` has applied all commands. By default, the proposal is unchanged.
    fn before_append(
        &self,
        _now: Time,
        proposal: Proposal,
        _newest: Option<&[u8]>,
        _machine: &Self::Machine,
    ) -> Proposal {
        proposal
    }

    /// Returns the next time at which the service must be woken, along with the reason.
    fn deadline(&self) -> Option<(Time, &'static str)>;

    /// Handles one input and appends the resulting outputs to `out`, in order.
    fn step(
        &mut self,
        now: Time,
        input: ServiceInput<Self>,
        machine: &Self::Machine,
        out: &mut Vec<ServiceOutput<Self>>,
    );
}

/// A service that a Raft replica can host. These hooks concern full disks, memory and panics.
pub trait RaftService: Service {
    /// Whether to accept this command even when disk space is low. This is intended for small
    /// commands that clients need in order to keep reading. Defaults to false.
    fn is_vital(_command: &[u8]) -> bool {
        false
    }

    /// Whether this leader must refuse writes for lack of disk space, and `voter` could accept them. It is
    /// called only on the leader of a group with its state on disk, about once a second.
    fn should_hand_over_to(&self, _voter: NodeId, _machine: &Self::Machine) -> bool {
        false
    }

    /// Creates the service that replaces this one after a panic. It starts empty, but keeps the
    /// settings and other inputs that the host sends only once. It must copy nothing that a step
    /// could have left half changed, and must derive new request ids from `seed`.
    /// By default there is none, and the panic ends the thread.
    fn restarted(&self, _seed: u64) -> Option<Self> {
        None
    }

    /// The time until which a Raft replica should apply no entry, because the last ones have taken
    /// much work. A short entry can be expensive, so sizes do not predict the cost.
    fn postpones_applying(&self, _now: Time) -> Option<Time> {
        None
    }

    /// The memory of the machine. A Raft replica keeps within its limit while it takes or loads a
    /// snapshot.
    fn memory(&self, _machine: &Self::Machine) -> Memory {
        Memory::UNLIMITED
    }
}

/// A service that a chain replica can host. These hooks concern reads, and execution at the head.
pub trait ChainService: Service {
    /// Calls `changed` for each object that a command changes, or with `None` if the command may
    /// change any object. A chain replica can serve reads of unaffected objects without contacting
    /// the tail.
    fn changes(_command: &[u8], mut changed: impl FnMut(Option<Object>)) {
        changed(None);
    }

    /// Returns the consistency requirements of the read that is waiting on this barrier. A protocol
    /// is free to ignore them and always provide the strongest guarantee.
    fn read_options(&self, _barrier: RequestId) -> ReadOptions {
        ReadOptions::default()
    }

    /// Whether the head of a chain passes each proposal to [`execute`](Self::execute) before it is
    /// logged, instead of [`before_append`](Service::before_append). Once true, it must stay true.
    ///
    /// The head's machine is then ahead of the commit point. The service gets one `Applied` for each
    /// executed entry, in order, when that entry has committed. Until then it must not reveal the
    /// entry's changes.
    fn executes_first(&self) -> bool {
        false
    }

    /// Executes a proposal on the head, or continues a paused execution. `events` is kept between the calls
    /// for one proposal. By default, the proposal is applied and logged as it is.
    fn execute(
        &mut self,
        _now: Time,
        turn: ExecutionTurn<'_>,
        machine: &mut Self::Machine,
        events: &mut Vec<<Self::Machine as StateMachine>::Event>,
    ) -> Execution<<Self::Machine as StateMachine>::Outcome> {
        let outcome = machine.apply(turn.at, turn.proposal.command(), events);
        Execution::Done { entry: turn.proposal.clone(), outcome }
    }

    /// Whether a read is in progress that spans several steps. A chain replica does not change the
    /// machine meanwhile, but continues to replicate.
    fn is_reading(&self) -> bool {
        false
    }

    /// Announces that the barrier's `ReadReady` follows, although the object that it reads has
    /// changes that were executed and are not committed.
    fn reads_uncommitted(&mut self, _barrier: RequestId) {}

    /// Restarts the service's timeouts, because a replica of the chain is busy and not dead.
    fn postpone_timeouts(&mut self, _now: Time) {}
}

/// A call of [`ChainService::execute`].
#[derive(Clone, Copy, Debug)]
pub struct ExecutionTurn<'a> {
    /// The proposal.
    pub proposal: &'a Proposal,
    /// The index that its entry will have.
    pub at: LogIndex,
    /// Whether the execution must end in this call, because the replica stops being the head.
    pub is_last: bool,
}

/// The result of [`ChainService::execute`].
pub enum Execution<O> {
    /// The machine has changed.
    Done {
        /// The entry to log. Applying it makes the same change, with the same outcome and events.
        entry: Proposal,
        /// The result, which the service gets once the entry has committed.
        outcome: O,
    },
    /// The proposal had no effect, and is not logged.
    Dropped,
    /// The execution must be continued at this time. Nothing else changes the machine until it ends.
    Paused(Time),
}

/// Identifies an independent part of the state, such as a key, by the hash of its name. If two hashes collide, a read
/// of one object may wait for a write to the other.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct Object(pub u64);

/// The consistency requirements of a read. By default, a read gets the strongest guarantee and sees
/// all acknowledged writes to all objects.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct ReadOptions {
    /// The object being read, if there is only one.
    pub object: Option<Object>,
    /// The read is allowed to miss writes that were acknowledged at most this long ago.
    /// `Duration::MAX` allows unbounded staleness.
    pub staleness_max: Duration,
}

/// An input to a service.
pub enum ServiceInput<'a, S: Service> {
    /// The service's deadline has been reached.
    Wake,
    /// The time of day, in milliseconds since 1970. It may jump.
    WallClock {
        /// Milliseconds since 1970-01-01 UTC.
        unix_ms: i64,
    },
    /// A client sent a request.
    Requested(S::Request),
    /// An entry was applied on this server. `machine` holds the state immediately after that entry.
    Applied {
        /// The entry.
        at: EntryId,
        /// The proposal's id, if this server proposed the entry. The service must ignore ids that
        /// it does not recognize, because they may have been issued before a restart.
        id: Option<RequestId>,
        /// The command's result.
        outcome: <S::Machine as StateMachine>::Outcome,
        /// The events for watchers, in order.
        events: &'a [<S::Machine as StateMachine>::Event],
    },
    /// The state machine was replaced by a snapshot. The service is not notified of the individual
    /// entries that the snapshot covers. The snapshot may or may not include in-flight proposals.
    Restored,
    /// A proposal was rejected before it reached any log. It has no effect unless it is proposed again.
    Refused {
        /// The proposal.
        id: RequestId,
        /// Why the proposal was rejected.
        reason: Refusal,
    },
    /// A [`ServiceOutput::ReadBarrier`] has completed, so `machine` can be read. It reflects every write that was
    /// acknowledged before the barrier was requested.
    ReadReady {
        /// The barrier's id.
        id: RequestId,
    },
    /// No leader confirmed the barrier. The service can retry it or fail the read.
    ReadRefused {
        /// The barrier's id.
        id: RequestId,
        /// Why the barrier failed.
        reason: Refusal,
    },
    /// The leader has changed or become unknown, so earlier proposals may be lost. A service that deduplicates commands
    /// can propose them again, in order.
    Leader {
        /// The leader, if one is known.
        leader: Option<NodeId>,
        /// The leader's term.
        term: Term,
    },
    /// The group's most recently applied membership. It is reported at startup and after each
    /// change.
    Members {
        /// The index of the membership entry, or 0 for the initial membership.
        since: LogIndex,
        /// The voting members, sorted by id.
        voters: Vec<NodeId>,
        /// The members that receive the log but do not vote, sorted by id.
        learners: Vec<NodeId>,
    },
    /// A message from another server's service.
    Received {
        /// The sender.
        from: NodeId,
        /// The message.
        message: S::Message,
    },
}

/// Why a proposal was rejected.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Refusal {
    /// No leader is known.
    NoLeader,
    /// The leader has too many entries in flight. Retry after a short delay.
    Busy,
    /// The command exceeds the maximum entry size.
    TooLarge,
    /// The leader is transferring its leadership, or still loading its state. Try again shortly.
    Transferring,
    /// This server is the leader and its disk is full. The proposal was never sent to another
    /// server. In the same situation, a proposal that was forwarded to the leader is rejected with
    /// `Busy` instead.
    NoRoom,
    /// A write cannot be accepted because too few replicas are serving.
    TooFewReplicas,
}

/// An action that a service requests.
pub enum ServiceOutput<S: Service> {
    /// Append this command to the log. The response is `Applied` or `Refused`. There may be no response if the leader
    /// fails or a message is lost.
    Propose(Proposal),
    /// Wait until the local state is recent enough for a linearizable read (Raft thesis, 6.4). The
    /// response is `ReadRefused` if no leader replies within a few election timeouts. Otherwise,
    /// `ReadReady` is delivered once this server has applied the log up to the leader's read index.
    /// During a network partition, this may not happen until the partition heals. Barriers do not
    /// survive a restart. One barrier covers all reads that arrived before it, and barriers in the
    /// same batch share a round of messages. A barrier does not wait for this server's pending
    /// proposals.
    ReadBarrier {
        /// Echoed in the response.
        id: RequestId,
    },
    /// Send a message to another server's service. The message may be lost. A message that a server
    /// sends to itself is delivered immediately.
    Send {
        /// The receiver.
        to: NodeId,
        /// The message.
        message: S::Message,
    },
    /// Reply to a client.
    Reply(S::Reply),
}

/// The size of the header that precedes a command. The header holds the proposer's id and the
/// request id.
pub const PROPOSAL_HEADER_BYTES: usize = 16;

/// A proposed command and its origin. Both are encoded into a single buffer, which is then passed
/// around without copying.
///
/// ```text
/// origin: u64 BE | request id: u64 BE | command
/// ```
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Proposal {
    data: Bytes,
}

impl Proposal {
    /// Writes the header, then calls `encode` to append the command.
    pub fn encode(origin: NodeId, id: RequestId, encode: impl FnOnce(&mut WireWriter)) -> Self {
        Self::encode_sized(origin, id, 256 - PROPOSAL_HEADER_BYTES, encode)
    }

    /// Like [`encode`](Self::encode), for a command that takes about `bytes`.
    pub fn encode_sized(
        origin: NodeId,
        id: RequestId,
        bytes: usize,
        encode: impl FnOnce(&mut WireWriter),
    ) -> Self {
        let mut data = WireWriter::with_capacity(PROPOSAL_HEADER_BYTES + bytes);
        data.u64(origin.0);
        data.u64(id.0);
        encode(&mut data);
        Self { data: data.finish_tight() }
    }

    /// Parses an entry's data. Returns `None` if it is too short to be a proposal.
    pub fn from_data(data: Bytes) -> Option<Self> {
        (data.len() >= PROPOSAL_HEADER_BYTES).then_some(Self { data })
    }

    /// The server that proposed the command.
    pub fn origin(&self) -> NodeId {
        NodeId(self.word(0))
    }

    /// The request id assigned by the proposing server.
    pub fn id(&self) -> RequestId {
        RequestId(self.word(8))
    }

    /// The command to apply.
    pub fn command(&self) -> &[u8] {
        &self.data[PROPOSAL_HEADER_BYTES..]
    }

    /// Returns the command in the proposal's own buffer.
    #[inline]
    pub fn into_command(mut self) -> Bytes {
        self.data.advance(PROPOSAL_HEADER_BYTES);
        self.data
    }

    /// Returns the header and command, for use as an entry's data.
    pub fn into_data(self) -> Bytes {
        self.data
    }

    /// Size of header and command in bytes.
    #[expect(clippy::len_without_is_empty, reason = "a proposal has a header, so is never empty")]
    pub fn len(&self) -> usize {
        self.data.len()
    }

    fn word(&self, at: usize) -> u64 {
        let mut bytes = [0; 8];
        bytes.copy_from_slice(&self.data[at..at + 8]);
        u64::from_be_bytes(bytes)
    }
}
