//! A service whose state can be corrupted without a log entry, and the checks that Raft groups and chains
//! share.

use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::io::Read;
use std::time::Duration;

use quorate_contracts::{
    BadSnapshot, ChainService, LogIndex, NodeId, PendingDigest, Progress, Proposal, RaftService,
    Random, RequestId, Service, ServiceInput, ServiceOutput, Snapshottable, StateMachine, Time,
    WireReader,
};
use quorate_raft::digests::Findings;

use crate::Failure;

/// The interval between comparisons.
pub(crate) const INTERVAL: Duration = Duration::from_secs(1);
/// A snapshot is padded to this size, so that it takes several messages.
const SNAPSHOT_BYTES: usize = 1_000;

/// A hash of all commands, and an injected error that no command accounts for.
#[derive(Default)]
pub(crate) struct Tally {
    hash: u64,
    error: Cell<u64>,
    snapshot: Vec<u8>,
}

impl Tally {
    pub(crate) fn error(&self) -> u64 {
        self.error.get()
    }
}

impl StateMachine for Tally {
    type Outcome = ();
    type Event = Infallible;

    fn apply(&mut self, _: LogIndex, command: &[u8], _: &mut Vec<Infallible>) {
        let value = WireReader::from_slice(command).u64().expect("the commands are numbers");
        self.hash = Random::new(self.hash ^ value).next_u64();
    }

    /// The simulator compares this digest. It leaves out the error, which is intended.
    fn digest(&self) -> u64 {
        self.hash
    }

    /// The replicas compare this digest, which takes up to four slices.
    fn begin_digest(&self) -> PendingDigest {
        let digest = self.hash ^ self.error();
        let mut slices = 0..self.hash % 4;
        Box::new(move || slices.next().is_none().then_some(digest))
    }
}

impl Snapshottable for Tally {
    fn begin_snapshot(&mut self) {
        self.snapshot = [self.hash, self.error()].map(u64::to_be_bytes).concat();
        self.snapshot.resize(SNAPSHOT_BYTES, 0);
    }

    fn snapshot_slice(&mut self, bytes: usize, out: &mut Vec<u8>) -> Progress {
        out.extend(self.snapshot.drain(..bytes.min(self.snapshot.len())));
        if self.snapshot.is_empty() { Progress::Done } else { Progress::More }
    }

    fn restore_slice(&mut self, from: &mut dyn Read, _: usize) -> Result<Progress, BadSnapshot> {
        let mut words = [[0; 8]; SNAPSHOT_BYTES / 8];
        from.read_exact(words.as_flattened_mut())?;
        self.hash = u64::from_be_bytes(words[0]);
        self.error.set(u64::from_be_bytes(words[1]));
        Ok(Progress::Done)
    }

    fn snapshot_bytes_estimate(&self) -> u64 {
        SNAPSHOT_BYTES as u64
    }
}

/// A request to a [`TallyServer`].
pub(crate) enum Request {
    /// Proposes a number once. Answered if it is applied.
    Add(u64),
    /// Answered at once.
    Read,
    /// Sets this replica's error.
    Corrupt(u64),
}

pub(crate) struct TallyServer {
    node: NodeId,
    next: RequestId,
}

impl TallyServer {
    pub(crate) fn new(node: NodeId, seed: u64) -> Self {
        Self { node, next: RequestId(seed << 32) }
    }
}

impl Service for TallyServer {
    type Machine = Tally;
    type Message = Infallible;
    type Request = Request;
    type Reply = ();

    fn deadline(&self) -> Option<(Time, &'static str)> {
        None
    }

    fn step(
        &mut self,
        _: Time,
        input: ServiceInput<'_, Self>,
        tally: &Tally,
        out: &mut Vec<ServiceOutput<Self>>,
    ) {
        match input {
            ServiceInput::Requested(Request::Add(value)) => {
                self.next = self.next.next();
                let proposal = Proposal::encode(self.node, self.next, |out| out.u64(value));
                out.push(ServiceOutput::Propose(proposal));
            }
            ServiceInput::Requested(Request::Corrupt(error)) => tally.error.set(error),
            ServiceInput::Requested(Request::Read) | ServiceInput::Applied { id: Some(_), .. } => {
                out.push(ServiceOutput::Reply(()));
            }
            _ => {}
        }
    }
}

impl RaftService for TallyServer {}

impl ChainService for TallyServer {
    fn executes_first(&self) -> bool {
        true
    }
}

/// Records which replicas have ever had each error. An error can spread through a snapshot that is sent
/// before the error is detected.
#[derive(Default)]
pub(crate) struct Witness(BTreeMap<u64, BTreeSet<NodeId>>);

impl Witness {
    pub(crate) fn record(&mut self, node: NodeId, tally: &Tally) {
        self.0.entry(tally.error()).or_default().insert(node);
    }

    /// Checks a replica's findings. A majority has at least `majority_min` members.
    pub(crate) fn check(
        &self,
        node: NodeId,
        findings: &Findings,
        majority_min: usize,
    ) -> Result<(), Failure> {
        if findings.differences > 0 && self.0.len() == 1 {
            return Err(Failure::safety("no false alarm", format!("{node} has {findings:?}")));
        }
        let Some(by) = findings.contradiction.as_ref().map(|it| &it.by) else { return Ok(()) };
        if by.len() >= majority_min && self.0.values().any(|nodes| nodes.is_superset(by)) {
            return Ok(());
        }
        let what = format!("{node} is contradicted by {by:?}; the errors were {:x?}", self.0);
        Err(Failure::safety("only a majority stops a replica", what))
    }
}

/// Picks some replicas, and a new error for each. Two of them may get the same error.
pub(crate) fn draw_errors(random: &mut Random, nodes: &[NodeId]) -> Vec<(NodeId, u64)> {
    let size = nodes.len() as u64;
    let first = random.below(size);
    let count = 1 + random.below(size.div_ceil(2));
    let base = random.next_u64() >> 1;
    let kinds = random.between(1, size);
    let victims = nodes.iter().cycle().skip(first as usize).zip(0..count);
    victims.map(|(node, nth)| (*node, base + nth % kinds)).collect()
}

/// The replicas' errors once every minority has been rebuilt.
pub(crate) fn after_rebuilds(errors: &[u64]) -> Vec<u64> {
    let is_common =
        |error: &&u64| 2 * errors.iter().filter(|it| it == error).count() > errors.len();
    errors.iter().find(is_common).map_or(errors.to_vec(), |error| vec![*error; errors.len()])
}

/// Whether a replica has compared the state at `last`, no rebuild is due, and the replica's alarm
/// is on exactly if the replicas' `errors` differ.
pub(crate) fn is_settled(findings: &Findings, last: LogIndex, errors: &[u64]) -> bool {
    findings.compared == Some(last)
        && after_rebuilds(errors) == errors
        && findings.differing.is_empty() == errors.iter().all(|error| *error == errors[0])
}
