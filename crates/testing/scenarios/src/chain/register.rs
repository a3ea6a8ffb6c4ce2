//! The service that this scenario replicates. It stores registers and lists by key, and does not
//! depend on the replication protocol.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::io::Read;
use std::time::Duration;

use quorate_contracts::{
    BadSnapshot, ChainService, LogIndex, Malformed, NodeId, Object, Progress, Proposal,
    RaftService, ReadOptions, RequestId, Service, ServiceInput, ServiceOutput, Snapshottable,
    StateMachine, Time, WireFormat, WireReader, WireWriter,
};

use super::exactly_once::{Call, CallResult, ClientId, ExactlyOnce};

/// Names a register or a list.
pub(super) type Key = u8;

/// A write to a key. Values are unique, so the history reveals lost and duplicated writes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Op {
    Write(u64),
    Append(u64),
    Cas(u64, u64),
    /// Writes a timestamp in microseconds. The head replaces the argument with its local time.
    Stamp(u64),
}

/// The result of a write.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum WriteResult {
    Done,
    Swapped(bool),
}

/// The values written or appended to each key.
#[derive(Clone, Debug, Default)]
pub(super) struct Registers {
    keys: BTreeMap<Key, Vec<u64>>,
    /// The last entry that was applied.
    at: LogIndex,
    digest: u64,
    pending_snapshot: Vec<u8>,
}

impl Registers {
    pub(super) fn values(&self, key: Key) -> Vec<u64> {
        self.keys.get(&key).cloned().unwrap_or_default()
    }

    fn change(&mut self, key: Key, op: Op) -> WriteResult {
        let values = self.keys.entry(key).or_default();
        match op {
            Op::Write(value) | Op::Stamp(value) => *values = vec![value],
            Op::Append(value) => values.push(value),
            Op::Cas(from, to) if *values == [from] => *values = vec![to],
            Op::Cas(..) => return WriteResult::Swapped(false),
        }
        if matches!(op, Op::Cas(..)) { WriteResult::Swapped(true) } else { WriteResult::Done }
    }

    fn encode(&self) -> Vec<u8> {
        let mut out = WireWriter::default();
        out.u64(self.at.0);
        out.u64(self.digest);
        out.u32(self.keys.len() as u32);
        for (key, values) in &self.keys {
            out.u8(*key);
            out.u32(values.len() as u32);
            values.iter().for_each(|value| out.u64(*value));
        }
        out.finish().to_vec()
    }

    fn decode(bytes: &[u8]) -> Result<Self, Malformed> {
        let mut input = WireReader::from_slice(bytes);
        let at = LogIndex(input.u64()?);
        let digest = input.u64()?;
        let mut keys = BTreeMap::new();
        for _ in 0..input.count(5)? {
            let key = input.u8()?;
            let values = (0..input.count(8)?).map(|_| input.u64());
            keys.insert(key, values.collect::<Result<_, _>>()?);
        }
        Ok(Self { keys, at, digest, pending_snapshot: Vec::new() })
    }
}

impl StateMachine for Registers {
    type Outcome = WriteResult;
    type Event = Infallible;

    fn apply(&mut self, at: LogIndex, command: &[u8], _: &mut Vec<Infallible>) -> WriteResult {
        let (key, op) = decode(command).unwrap_or_else(|error| panic!("entry {at}: {error}"));
        self.at = at;
        let did = self.change(key, op);
        let mixed = command.iter().fold(self.digest, |digest, byte| {
            (digest ^ u64::from(*byte)).wrapping_mul(0x9e37_79b9_7f4a_7c15).rotate_left(23)
        });
        self.digest = mixed;
        did
    }

    fn digest(&self) -> u64 {
        self.digest
    }
}

impl Snapshottable for Registers {
    fn begin_snapshot(&mut self) {
        self.pending_snapshot = self.encode();
    }

    fn snapshot_slice(&mut self, bytes: usize, out: &mut Vec<u8>) -> Progress {
        let rest = self.pending_snapshot.split_off(bytes.max(1).min(self.pending_snapshot.len()));
        out.append(&mut self.pending_snapshot);
        self.pending_snapshot = rest;
        if self.pending_snapshot.is_empty() { Progress::Done } else { Progress::More }
    }

    fn restore_slice(&mut self, from: &mut dyn Read, _: usize) -> Result<Progress, BadSnapshot> {
        let mut bytes = Vec::new();
        from.read_to_end(&mut bytes)?;
        *self = Self::decode(&bytes).map_err(|Malformed(what)| BadSnapshot::Malformed(what))?;
        Ok(Progress::Done)
    }

    fn snapshot_bytes_estimate(&self) -> u64 {
        0
    }
}

impl WireFormat for WriteResult {
    fn encode(&self, out: &mut WireWriter) {
        out.u8(match self {
            Self::Done => 0,
            Self::Swapped(false) => 1,
            Self::Swapped(true) => 2,
        });
    }

    fn decode(input: &mut WireReader<'_>) -> Result<Self, Malformed> {
        Ok(match input.u8()? {
            0 => Self::Done,
            swapped => Self::Swapped(swapped == 2),
        })
    }
}

fn encode(key: Key, op: Op) -> Vec<u8> {
    let (kind, values) = match op {
        Op::Write(value) => (0, [value, 0]),
        Op::Append(value) => (1, [value, 0]),
        Op::Cas(from, to) => (2, [from, to]),
        Op::Stamp(at) => (3, [at, 0]),
    };
    let mut out = WireWriter::default();
    out.u8(key);
    out.u8(kind);
    values.into_iter().for_each(|value| out.u64(value));
    out.finish().to_vec()
}

fn decode(command: &[u8]) -> Result<(Key, Op), Malformed> {
    let mut input = WireReader::from_slice(command);
    let key = input.u8()?;
    let kind = input.u8()?;
    let first = input.u64()?;
    let second = input.u64()?;
    let op = match kind {
        0 => Op::Write(first),
        1 => Op::Append(first),
        2 => Op::Cas(first, second),
        _ => Op::Stamp(first),
    };
    Ok((key, op))
}

/// A client request.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum RegisterRequest {
    /// Registers a client id, which the client needs in order to make calls with sequence numbers.
    Open,
    Do {
        client: ClientId,
        number: u64,
        key: Key,
        op: Op,
    },
    Read {
        key: Key,
        staleness_max: Duration,
    },
}

/// A reply to a client.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) enum Answer {
    Completed(CallResult<WriteResult>),
    Read(Vec<u64>),
    /// The read was rejected.
    Refused,
}

/// Identifies a client request.
pub(super) type Ticket = u64;

/// A reply, together with the applied index at which it was produced.
pub(super) type Reply = (Ticket, LogIndex, Answer);

/// The retry interval for unanswered proposals. A call is abandoned after ten intervals.
const AGAIN: Duration = Duration::from_millis(200);

struct Proposed {
    ticket: Ticket,
    call: Vec<u8>,
    again_at: Time,
    until: Time,
}

/// The service of one node.
pub(super) struct RegisterService {
    node: NodeId,
    next: RequestId,
    proposed: BTreeMap<RequestId, Proposed>,
    reads: BTreeMap<RequestId, (Ticket, Key, Duration)>,
}

type Outputs = Vec<ServiceOutput<RegisterService>>;

impl RegisterService {
    /// Creates the service. `generation` keeps request ids unique across restarts.
    pub(super) fn new(node: NodeId, generation: u64) -> Self {
        let next = RequestId(generation << 32);
        Self { node, next, proposed: BTreeMap::new(), reads: BTreeMap::new() }
    }

    pub(super) fn has_writes_in_flight(&self) -> bool {
        !self.proposed.is_empty()
    }

    fn ask(&mut self, now: Time, ticket: Ticket, ask: RegisterRequest, out: &mut Outputs) {
        let id = self.next;
        self.next = id.next();
        let command;
        let call = match ask {
            RegisterRequest::Read { key, staleness_max } => {
                self.reads.insert(id, (ticket, key, staleness_max));
                return out.push(ServiceOutput::ReadBarrier { id });
            }
            RegisterRequest::Open => Call::Open,
            RegisterRequest::Do { client, number, key, op } => {
                command = encode(key, op);
                Call::Do { client, number, command: &command }
            }
        };
        let mut bytes = WireWriter::default();
        call.encode(&mut bytes);
        let again_at = now + AGAIN;
        let until = now + 10 * AGAIN;
        let proposed = Proposed { ticket, call: bytes.finish().to_vec(), again_at, until };
        out.push(self.proposal(id, &proposed));
        self.proposed.insert(id, proposed);
    }

    fn proposal(&self, id: RequestId, proposed: &Proposed) -> ServiceOutput<Self> {
        ServiceOutput::Propose(Proposal::encode(self.node, id, |out| out.raw(&proposed.call)))
    }

    /// Retries pending proposals. This is safe because all calls are deduplicated.
    fn propose_again(&mut self, now: Time, is_due: impl Fn(&Proposed) -> bool, out: &mut Outputs) {
        self.proposed.retain(|_, proposed| proposed.until > now);
        for proposed in self.proposed.values_mut().filter(|proposed| is_due(proposed)) {
            proposed.again_at = now + AGAIN;
        }
        let due = self.proposed.iter().filter(|(_, proposed)| proposed.again_at == now + AGAIN);
        out.extend(due.map(|(id, proposed)| self.proposal(*id, proposed)));
    }
}

impl Service for RegisterService {
    type Machine = ExactlyOnce<Registers>;
    type Message = Infallible;
    type Request = (Ticket, RegisterRequest);
    type Reply = Reply;

    fn before_append(
        &self,
        now: Time,
        proposal: Proposal,
        _: Option<&[u8]>,
        _: &Self::Machine,
    ) -> Proposal {
        let Ok(Call::Do { client, number, command }) = Call::decode(proposal.command()) else {
            return proposal;
        };
        let Ok((key, Op::Stamp(_))) = decode(command) else { return proposal };
        let command = encode(key, Op::Stamp(now.as_nanos() / 1_000));
        let call = Call::Do { client, number, command: &command };
        Proposal::encode(proposal.origin(), proposal.id(), |out| call.encode(out))
    }

    fn deadline(&self) -> Option<(Time, &'static str)> {
        let first = self.proposed.values().map(|proposed| proposed.again_at).min();
        first.map(|at| (at, "a call is not answered"))
    }

    fn step(
        &mut self,
        now: Time,
        input: ServiceInput<'_, Self>,
        machine: &Self::Machine,
        out: &mut Outputs,
    ) {
        let at = machine.inner().at;
        match input {
            ServiceInput::Requested((ticket, request)) => self.ask(now, ticket, request, out),
            ServiceInput::Applied { id: Some(id), outcome, .. } => {
                if let Some(proposed) = self.proposed.remove(&id) {
                    out.push(ServiceOutput::Reply((
                        proposed.ticket,
                        at,
                        Answer::Completed(outcome),
                    )));
                }
            }
            ServiceInput::ReadReady { id } => {
                let (ticket, key, _) = self.reads.remove(&id).expect("it was asked for");
                let values = machine.inner().values(key);
                out.push(ServiceOutput::Reply((ticket, at, Answer::Read(values))));
            }
            ServiceInput::ReadRefused { id, .. } => {
                let (ticket, ..) = self.reads.remove(&id).expect("it was asked for");
                out.push(ServiceOutput::Reply((ticket, at, Answer::Refused)));
            }
            ServiceInput::Leader { leader: Some(_), .. } => self.propose_again(now, |_| true, out),
            ServiceInput::Wake => self.propose_again(now, |call| call.again_at <= now, out),
            _ => {}
        }
    }
}

impl RaftService for RegisterService {}

impl ChainService for RegisterService {
    fn changes(command: &[u8], mut changed: impl FnMut(Option<Object>)) {
        changed(match Call::decode(command) {
            Ok(Call::Do { command: [key, ..], .. }) => Some(Object(u64::from(*key))),
            Ok(Call::Open) => Some(Object(u64::MAX)),
            _ => None,
        });
    }

    fn postpone_timeouts(&mut self, now: Time) {
        for call in self.proposed.values_mut() {
            call.again_at = now + 2 * AGAIN;
            call.until = now + 10 * AGAIN;
        }
    }

    fn read_options(&self, barrier: RequestId) -> ReadOptions {
        let (_, key, staleness_max) = self.reads[&barrier];
        ReadOptions { object: Some(Object(u64::from(key))), staleness_max }
    }
}
