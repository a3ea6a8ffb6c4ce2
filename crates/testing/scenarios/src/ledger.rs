//! A minimal replicated service: a list of unique values in commit order. It makes lost, duplicated and reordered
//! writes easy to detect.

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::io::Read;
use std::time::Duration;

use quorate_contracts::{
    BadSnapshot, LogIndex, NodeId, Progress, Proposal, RaftService, Refusal, RequestId, Service,
    ServiceInput, ServiceOutput, Snapshottable, StateMachine, Time, WireReader,
};

/// An append-only list with a digest and incremental snapshots.
#[derive(Clone, Debug, Default)]
pub(crate) struct Values {
    values: Vec<u64>,
    digest: u64,
    /// For a snapshot in progress, the total number of values and the number written so far. The
    /// snapshot does not need its own copy of the values, because they never change.
    snapshot: Option<(usize, usize)>,
}

impl Values {
    fn push(&mut self, value: u64) {
        self.digest = (self.digest ^ value).wrapping_mul(0x9e37_79b9_7f4a_7c15).rotate_left(31);
        self.values.push(value);
    }

    pub(crate) fn as_slice(&self) -> &[u64] {
        &self.values
    }

    /// The value at a one-based position.
    pub(crate) fn at(&self, position: u64) -> Option<u64> {
        self.values.get(usize::try_from(position.checked_sub(1)?).ok()?).copied()
    }

    /// Reads the next slice of a snapshot.
    fn read(reader: &mut dyn Read, bytes: usize) -> Result<(Vec<u64>, Progress), BadSnapshot> {
        let most = (bytes as u64 / 8).max(1) * 8;
        let mut read = Vec::new();
        reader.take(most).read_to_end(&mut read)?;
        let (chunks, rest) = read.as_chunks::<8>();
        if !rest.is_empty() {
            return Err(BadSnapshot::Malformed("half a value"));
        }
        let progress = if (read.len() as u64) < most { Progress::Done } else { Progress::More };
        Ok((chunks.iter().map(|chunk| u64::from_be_bytes(*chunk)).collect(), progress))
    }
}

/// A command is a value, which padding may follow.
impl StateMachine for Values {
    type Outcome = ();
    type Event = Infallible;

    fn apply(&mut self, _: LogIndex, command: &[u8], _: &mut Vec<Self::Event>) {
        self.push(WireReader::from_slice(command).u64().expect("the commands are numbers"));
    }

    fn digest(&self) -> u64 {
        self.digest
    }
}

impl Snapshottable for Values {
    fn begin_snapshot(&mut self) {
        self.snapshot = Some((self.values.len(), 0));
    }

    fn snapshot_slice(&mut self, bytes: usize, out: &mut Vec<u8>) -> Progress {
        let Some((covered, written)) = &mut self.snapshot else { return Progress::Done };
        let take = (bytes / 8).max(1).min(*covered - *written);
        for value in &self.values[*written..*written + take] {
            out.extend_from_slice(&value.to_be_bytes());
        }
        *written += take;
        if *written < *covered {
            return Progress::More;
        }
        self.snapshot = None;
        Progress::Done
    }

    fn restore_slice(
        &mut self,
        from: &mut dyn Read,
        bytes: usize,
    ) -> Result<Progress, BadSnapshot> {
        let (values, progress) = Self::read(from, bytes)?;
        values.into_iter().for_each(|value| self.push(value));
        Ok(progress)
    }

    fn snapshot_bytes_estimate(&self) -> u64 {
        8 * self.values.len() as u64
    }
}

/// The values, in order.
#[derive(Clone, Debug, Default)]
pub struct Ledger {
    values: Values,
    known: BTreeSet<u64>,
}

impl Ledger {
    /// The values, in the order in which they were committed.
    pub fn values(&self) -> &[u64] {
        self.values.as_slice()
    }

    fn write(&mut self, value: u64) -> bool {
        let new = self.known.insert(value);
        if new {
            self.values.push(value);
        }
        new
    }
}

impl StateMachine for Ledger {
    /// Whether the value was new.
    type Outcome = bool;
    type Event = Infallible;

    fn apply(&mut self, _at: LogIndex, command: &[u8], _: &mut Vec<Self::Event>) -> bool {
        let value =
            WireReader::from_slice(command).u64().expect("the ledger's commands are numbers");
        self.write(value)
    }

    fn digest(&self) -> u64 {
        self.values.digest()
    }
}

impl Snapshottable for Ledger {
    fn begin_snapshot(&mut self) {
        self.values.begin_snapshot();
    }

    fn snapshot_slice(&mut self, bytes: usize, out: &mut Vec<u8>) -> Progress {
        self.values.snapshot_slice(bytes, out)
    }

    fn restore_slice(
        &mut self,
        reader: &mut dyn Read,
        bytes: usize,
    ) -> Result<Progress, BadSnapshot> {
        let (values, progress) = Values::read(reader, bytes)?;
        values.into_iter().for_each(|value| _ = self.write(value));
        Ok(progress)
    }

    fn snapshot_bytes_estimate(&self) -> u64 {
        self.values.snapshot_bytes_estimate()
    }
}

/// The ledger's client-facing service. It retries each proposal until the value is applied, which
/// is safe because the ledger ignores duplicates. Each read waits for a read barrier before it is
/// answered.
#[derive(Debug)]
pub struct Clerk {
    node: NodeId,
    next: RequestId,
    pending: BTreeMap<RequestId, u64>,
    /// The latest pending request, if it has been proposed only once.
    fresh: Option<RequestId>,
    /// Pending reads, keyed by barrier.
    reads: BTreeMap<RequestId, u64>,
    propose_again_at: Option<Time>,
    /// The retry delay. It doubles each time, so that retries do not overload a slow cluster.
    timeout: Duration,
    padding_bytes: usize,
}

/// A client request.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum LedgerRequest {
    /// Writes a value, which must be unique.
    Write(u64),
    /// Reads the length and the last value. The argument identifies the read.
    Read(u64),
}

/// A reply to a client.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum LedgerReply {
    /// The value was written.
    Written {
        /// The value.
        value: u64,
        /// The ledger's length at the time of the reply, including this value.
        length: usize,
    },
    /// The write was rejected because too many writes are pending or the leader's disk is full.
    WriteRefused {
        /// The value.
        value: u64,
    },
    /// The result of a read.
    Read {
        /// The read's id.
        read: u64,
        /// The number of values in the ledger.
        length: usize,
        /// The last value in the ledger.
        newest: Option<u64>,
    },
    /// The read could not be confirmed by a leader.
    ReadRefused {
        /// The read's id.
        read: u64,
    },
}

/// The maximum number of pending values per clerk. Without this backpressure, retries would overwhelm an overloaded
/// cluster.
const PENDING_MAX: usize = 50;

/// The initial retry delay for pending values.
const TIMEOUT: Duration = Duration::from_millis(700);

impl Clerk {
    /// Creates a clerk. `seed` keeps request ids unique across restarts.
    pub fn new(node: NodeId, seed: u64) -> Self {
        Self {
            node,
            next: RequestId::first(seed),
            pending: BTreeMap::new(),
            fresh: None,
            reads: BTreeMap::new(),
            propose_again_at: None,
            timeout: TIMEOUT,
            padding_bytes: 0,
        }
    }

    /// Makes each entry this much larger.
    #[must_use]
    pub fn padded(self, padding_bytes: usize) -> Self {
        Self { padding_bytes, ..self }
    }

    fn new_id(&mut self) -> RequestId {
        let id = self.next;
        self.next = id.next();
        id
    }

    fn asked(&mut self, now: Time, ask: LedgerRequest, out: &mut Vec<ServiceOutput<Self>>) {
        let id = self.new_id();
        match ask {
            LedgerRequest::Write(value) if self.pending.len() >= PENDING_MAX => {
                out.push(ServiceOutput::Reply(LedgerReply::WriteRefused { value }));
            }
            LedgerRequest::Write(value) => {
                self.pending.insert(id, value);
                self.fresh = Some(id);
                self.propose_again_at.get_or_insert(now + TIMEOUT);
                out.push(self.propose(id, value));
            }
            LedgerRequest::Read(read) => {
                self.reads.insert(id, read);
                out.push(ServiceOutput::ReadBarrier { id });
            }
        }
    }

    fn propose(&self, id: RequestId, value: u64) -> ServiceOutput<Self> {
        ServiceOutput::Propose(Proposal::encode(self.node, id, |out| {
            out.u64(value);
            out.raw(&vec![0; self.padding_bytes]);
        }))
    }

    fn propose_all(&mut self, now: Time, out: &mut Vec<ServiceOutput<Self>>) {
        self.fresh = None;
        out.extend(self.pending.iter().map(|(id, value)| self.propose(*id, *value)));
        self.propose_again_at = (!self.pending.is_empty()).then(|| now + self.timeout);
        self.timeout = (2 * self.timeout).min(16 * TIMEOUT);
    }

    /// Acknowledges the pending values that are already in the ledger.
    fn answer_known(&mut self, ledger: &Ledger, out: &mut Vec<ServiceOutput<Self>>) {
        let length = ledger.values().len();
        self.pending.retain(|_, value| {
            let known = ledger.known.contains(value);
            if known {
                out.push(ServiceOutput::Reply(LedgerReply::Written { value: *value, length }));
            }
            !known
        });
    }
}

impl Service for Clerk {
    type Machine = Ledger;
    /// Clerks exchange no messages.
    type Message = Infallible;
    type Request = LedgerRequest;
    type Reply = LedgerReply;

    fn deadline(&self) -> Option<(Time, &'static str)> {
        self.propose_again_at.map(|at| (at, "propose again"))
    }

    fn step(
        &mut self,
        now: Time,
        input: ServiceInput<'_, Self>,
        ledger: &Ledger,
        out: &mut Vec<ServiceOutput<Self>>,
    ) {
        let length = ledger.values().len();
        match input {
            ServiceInput::Requested(ask) => self.asked(now, ask, out),
            ServiceInput::Applied { id: Some(id), .. } => {
                if let Some(value) = self.pending.remove(&id) {
                    self.timeout = TIMEOUT;
                    out.push(ServiceOutput::Reply(LedgerReply::Written { value, length }));
                }
            }
            // Report the refusal only if this was the first attempt, because then the value cannot
            // have left this server. After a retry, the value may already be in another server's
            // log.
            ServiceInput::Refused { id, reason: Refusal::NoRoom } if self.fresh == Some(id) => {
                if let Some(value) = self.pending.remove(&id) {
                    out.push(ServiceOutput::Reply(LedgerReply::WriteRefused { value }));
                }
            }
            ServiceInput::ReadReady { id } => {
                if let Some(read) = self.reads.remove(&id) {
                    let newest = ledger.values().last().copied();
                    out.push(ServiceOutput::Reply(LedgerReply::Read { read, length, newest }));
                }
            }
            ServiceInput::ReadRefused { id, .. } => {
                if let Some(read) = self.reads.remove(&id) {
                    out.push(ServiceOutput::Reply(LedgerReply::ReadRefused { read }));
                }
            }
            ServiceInput::Restored => self.answer_known(ledger, out),
            ServiceInput::Leader { leader: Some(_), .. } => {
                self.timeout = TIMEOUT;
                self.propose_all(now, out);
            }
            ServiceInput::Wake if self.propose_again_at.is_some_and(|at| at <= now) => {
                self.propose_all(now, out);
            }
            _ => {}
        }
    }
}

impl RaftService for Clerk {}
