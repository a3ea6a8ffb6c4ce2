//! A ledger with bugs: one value that it cannot apply, and one-off panics at arbitrary places.

use std::cell::{Cell, RefCell};
use std::convert::Infallible;
use std::io::Read;
use std::panic::resume_unwind;
use std::rc::Rc;

use bytes::Bytes;
use quorate_contracts::{
    BadSnapshot, LogIndex, Memory, NodeId, PendingDigest, Progress, Proposal, RaftService, Service,
    ServiceInput, ServiceOutput, Snapshottable, StateMachine, Time,
};

use crate::Failure;
use crate::ledger::{Clerk, Ledger, LedgerReply, LedgerRequest};

/// Only a corrected build can apply this value.
pub(super) const POISON: u64 = 1 << 50;

/// The place at which a panic is injected.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Place {
    Apply,
    Service,
    Append,
    Snapshot,
    Restore,
    Digest,
}

impl Place {
    pub(super) const ALL: [Self; 6] =
        [Self::Apply, Self::Service, Self::Append, Self::Snapshot, Self::Restore, Self::Digest];
}

/// The bugs of one server, and the state for checking that its replica handles them correctly.
#[derive(Default)]
pub(super) struct Bugs {
    /// Whether the build that starts next, and the running one, can apply [`POISON`].
    pub(super) is_fix_installed: Cell<bool>,
    is_fixed: Cell<bool>,
    pub(super) next_panic: Cell<Option<Place>>,
    /// Whether the server has too little memory for a snapshot beside its state.
    pub(super) is_short_of_memory: Cell<bool>,
    /// The longest ledger that a service has seen since the server started.
    seen: Cell<usize>,
    pub(super) violation: RefCell<Option<Failure>>,
}

impl Bugs {
    /// Creates the state and the service of a server that starts.
    pub(super) fn start(self: &Rc<Self>, node: NodeId, seed: u64) -> (Fragile, FragileClerk) {
        self.is_fixed.set(self.is_fix_installed.get());
        self.seen.set(0);
        let machine = Fragile { bugs: self.clone(), ..Fragile::default() };
        (machine, FragileClerk::new(node, seed, self.clone()))
    }

    fn check(&self, holds: bool, property: &'static str, what: &str) {
        if !holds {
            self.violation.replace(Some(Failure::safety(property, what.to_owned())));
        }
    }

    /// Panics if a panic is scheduled for this place, and marks the component as poisoned. The panic hook
    /// does not run.
    fn maybe_panic(&self, place: Place, has_panicked: &Cell<bool>) {
        self.check(!has_panicked.get(), "what has panicked is not used", &format!("{place:?}"));
        if self.next_panic.get() == Some(place) {
            self.next_panic.set(None);
            has_panicked.set(true);
            resume_unwind(Box::new("a bug that strikes once"));
        }
    }
}

#[derive(Default)]
pub(super) struct Fragile {
    pub(super) ledger: Ledger,
    bugs: Rc<Bugs>,
    has_panicked: Rc<Cell<bool>>,
    is_half_applied: bool,
}

impl StateMachine for Fragile {
    type Outcome = bool;
    type Event = Infallible;

    fn apply(&mut self, at: LogIndex, command: &[u8], events: &mut Vec<Infallible>) -> bool {
        let is_new = self.ledger.apply(at, command, events);
        self.bugs.maybe_panic(Place::Apply, &self.has_panicked);
        if command == POISON.to_be_bytes() && !self.bugs.is_fixed.get() {
            self.has_panicked.set(true);
            resume_unwind(Box::new("a bug that always strikes"));
        }
        is_new
    }

    /// Every seventh entry takes two slices.
    fn apply_slice(
        &mut self,
        at: LogIndex,
        command: &Bytes,
        events: &mut Vec<Infallible>,
    ) -> Option<bool> {
        self.is_half_applied = at.0.is_multiple_of(7) && !self.is_half_applied;
        (!self.is_half_applied).then(|| self.apply(at, command, events))
    }

    fn digest(&self) -> u64 {
        self.ledger.digest()
    }

    fn begin_digest(&self) -> PendingDigest {
        let digest = self.digest();
        let bugs = self.bugs.clone();
        let has_panicked = self.has_panicked.clone();
        let mut slices = 0..digest % 3;
        Box::new(move || {
            bugs.maybe_panic(Place::Digest, &has_panicked);
            slices.next().is_none().then_some(digest)
        })
    }
}

impl Snapshottable for Fragile {
    fn begin_snapshot(&mut self) {
        self.ledger.begin_snapshot();
    }

    fn snapshot_slice(&mut self, bytes: usize, out: &mut Vec<u8>) -> Progress {
        self.bugs.maybe_panic(Place::Snapshot, &self.has_panicked);
        self.ledger.snapshot_slice(bytes, out)
    }

    fn restore_slice(
        &mut self,
        from: &mut dyn Read,
        bytes: usize,
    ) -> Result<Progress, BadSnapshot> {
        self.bugs.maybe_panic(Place::Restore, &self.has_panicked);
        self.ledger.restore_slice(from, bytes)
    }

    fn blank(&self) -> Self {
        Self { bugs: self.bugs.clone(), ..Self::default() }
    }

    fn snapshot_bytes_estimate(&self) -> u64 {
        self.ledger.snapshot_bytes_estimate()
    }
}

pub(super) struct FragileClerk {
    node: NodeId,
    clerk: Clerk,
    bugs: Rc<Bugs>,
    has_panicked: Cell<bool>,
}

impl FragileClerk {
    fn new(node: NodeId, seed: u64, bugs: Rc<Bugs>) -> Self {
        Self { node, clerk: Clerk::new(node, seed), bugs, has_panicked: Cell::new(false) }
    }
}

impl Service for FragileClerk {
    type Machine = Fragile;
    type Message = Infallible;
    type Request = LedgerRequest;
    type Reply = LedgerReply;

    fn before_append(
        &self,
        _: Time,
        proposal: Proposal,
        _: Option<&[u8]>,
        _: &Fragile,
    ) -> Proposal {
        self.bugs.maybe_panic(Place::Append, &self.has_panicked);
        proposal
    }

    fn deadline(&self) -> Option<(Time, &'static str)> {
        self.clerk.deadline()
    }

    fn step(
        &mut self,
        now: Time,
        input: ServiceInput<'_, Self>,
        machine: &Fragile,
        out: &mut Vec<ServiceOutput<Self>>,
    ) {
        let bugs = &self.bugs;
        let length = machine.ledger.values().len();
        bugs.check(
            !machine.has_panicked.get(),
            "what has panicked is not used",
            "the state is read",
        );
        bugs.check(
            length >= bugs.seen.replace(length),
            "no client sees time go back",
            "the ledger shrank",
        );
        bugs.maybe_panic(Place::Service, &self.has_panicked);
        let mut outputs = Vec::new();
        self.clerk.step(now, for_clerk(input), &machine.ledger, &mut outputs);
        out.extend(outputs.into_iter().map(|output| match output {
            ServiceOutput::Propose(proposal) => ServiceOutput::Propose(proposal),
            ServiceOutput::ReadBarrier { id } => ServiceOutput::ReadBarrier { id },
            ServiceOutput::Reply(reply) => ServiceOutput::Reply(reply),
        }));
    }
}

impl RaftService for FragileClerk {
    fn restarted(&self, seed: u64) -> Option<Self> {
        Some(Self::new(self.node, seed, self.bugs.clone()))
    }

    fn memory(&self, machine: &Fragile) -> Memory {
        match self.bugs.is_short_of_memory.get() {
            true => Memory { used_bytes: machine.snapshot_bytes_estimate(), limit_bytes: 0 },
            false => Memory::UNLIMITED,
        }
    }
}

fn for_clerk(input: ServiceInput<'_, FragileClerk>) -> ServiceInput<'_, Clerk> {
    use ServiceInput as Input;
    match input {
        Input::Wake => Input::Wake,
        Input::WallClock { unix_ms } => Input::WallClock { unix_ms },
        Input::Requested(ask) => Input::Requested(ask),
        Input::Applied { at, id, outcome, events } => Input::Applied { at, id, outcome, events },
        Input::Restored => Input::Restored,
        Input::Refused { id, reason } => Input::Refused { id, reason },
        Input::ReadReady { id } => Input::ReadReady { id },
        Input::ReadRefused { id, reason } => Input::ReadRefused { id, reason },
        Input::Leader { leader, term } => Input::Leader { leader, term },
        Input::Members { since, voters, learners } => Input::Members { since, voters, learners },
    }
}
