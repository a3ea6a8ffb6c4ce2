//! The system group's service, which proposes changes and notifies the node of each new roster.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use quorate_contracts::{
    LogIndex, NodeId, Proposal, RaftService, RequestId, Service, ServiceInput, ServiceOutput, Time,
    WireFormat,
};

use crate::change::{Change, Command, InitialMembers, NotChanged, SystemState};
use crate::list::{List, Roster};
use crate::placement::Table;
use crate::records::Records;

/// Identifies a change request from this node.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct Ticket(pub u64);

/// A request from the node to the registrar.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum RegistrarRequest {
    /// Change the roster.
    Change {
        /// Echoed in the reply.
        ticket: Ticket,
        /// What to change.
        change: Change,
    },
    /// Catch up with every change that was acknowledged before this request. The reply is that of a change that does
    /// nothing, and follows the new table and records.
    CatchUp {
        /// Echoed in the reply.
        ticket: Ticket,
    },
    /// Perform a linearizable read of the roster. Leaders need this because acting on a stale
    /// roster could undo a change.
    Confirm,
}

/// A reply or notification from the registrar.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum RegistrarReply {
    /// The result of a change.
    Changed {
        /// Echoed from the request.
        ticket: Ticket,
        /// The new roster, or the reason for the failure.
        outcome: Result<Roster, NotChanged>,
    },
    /// The roster has changed.
    RosterChanged(Roster),
    /// The placement table has changed.
    Table(Arc<Table>),
    /// The records have changed. They reflect every change that was acknowledged before the
    /// registrar started, so a node that replays its log never acts on earlier users or settings.
    Records(Arc<Records>),
    /// A group was added. The value lists all groups added so far, including those that were
    /// reported earlier.
    AddedGroups(InitialMembers),
    /// The reply to [`RegistrarRequest::Confirm`]. The roster reflects every change that was
    /// acknowledged before that request. It is `None` if no change has been made yet.
    Confirmed(Option<Roster>),
}

/// The retry interval for an unanswered proposal.
const AGAIN: Duration = Duration::from_millis(500);
/// How long to wait for the outcome of a proposal. A proposal that times out may still take effect
/// later.
const TIMEOUT: Duration = Duration::from_secs(10);

/// A change that was proposed, or a read barrier.
#[derive(Debug)]
struct Pending {
    ticket: Ticket,
    change: Option<Change>,
    again_at: Time,
    until: Time,
}

/// One node's instance of the system group's service.
#[derive(Debug)]
pub struct Registrar {
    node: NodeId,
    /// The members in this node's configuration.
    base: List,
    next: RequestId,
    pending: BTreeMap<RequestId, Pending>,
    announced: Option<Roster>,
    /// How many of the added groups have already been reported to the node.
    announced_initial_members: usize,
    announced_table: LogIndex,
    announced_records: u64,
    catch_up: CatchUp,
}

/// Tracks whether the replica has applied every change that was acknowledged before its start.
#[derive(Debug, Default)]
struct CatchUp {
    /// The id of the read barrier that finds this out. Retries reuse it.
    barrier: Option<RequestId>,
    /// When to repeat the barrier, while records wait for it.
    again_at: Option<Time>,
    is_done: bool,
}

type Outputs = Vec<ServiceOutput<Registrar>>;

impl Registrar {
    /// Creates a registrar. `first` is the first request id to use, and its upper 32 bits must be
    /// random.
    pub fn new(node: NodeId, base: List, first: RequestId) -> Self {
        Self {
            node,
            base,
            next: first,
            pending: BTreeMap::new(),
            announced: None,
            announced_initial_members: 0,
            announced_table: LogIndex(0),
            announced_records: 0,
            catch_up: CatchUp::default(),
        }
    }

    fn next_id(&mut self) -> RequestId {
        let id = self.next;
        self.next = id.next();
        id
    }

    fn handle_request(&mut self, now: Time, request: RegistrarRequest, out: &mut Outputs) {
        let id = self.next_id();
        let (ticket, change) = match request {
            RegistrarRequest::Confirm => return out.push(ServiceOutput::ReadBarrier { id }),
            RegistrarRequest::CatchUp { ticket } => (ticket, None),
            RegistrarRequest::Change { ticket, change } => (ticket, Some(change)),
        };
        let pending = Pending { ticket, change, again_at: now + AGAIN, until: now + TIMEOUT };
        out.push(self.attempt(id, &pending));
        self.pending.insert(id, pending);
    }

    fn attempt(&self, id: RequestId, pending: &Pending) -> ServiceOutput<Self> {
        let Some(change) = &pending.change else { return ServiceOutput::ReadBarrier { id } };
        let by = self.node;
        let base = self.base.clone();
        let command = Command { by, nonce: id, base, change: change.clone() };
        ServiceOutput::Propose(Proposal::encode(by, id, |out| command.encode(out)))
    }

    fn ask_if_caught_up(&mut self, now: Time, out: &mut Outputs) {
        let id = self.catch_up.barrier.unwrap_or_else(|| self.next_id());
        self.catch_up = CatchUp { barrier: Some(id), again_at: Some(now + AGAIN), is_done: false };
        out.push(ServiceOutput::ReadBarrier { id });
    }

    fn finish_catching_up(&mut self) {
        self.catch_up = CatchUp { again_at: None, is_done: true, ..self.catch_up };
    }

    fn wake(&mut self, now: Time, out: &mut Outputs) {
        if self.catch_up.again_at.is_some_and(|at| at <= now) {
            self.ask_if_caught_up(now, out);
        }
        for (_, late) in self.pending.extract_if(.., |_, pending| pending.until <= now) {
            let outcome = Err(NotChanged::Unknown);
            let reply = RegistrarReply::Changed { ticket: late.ticket, outcome };
            out.push(ServiceOutput::Reply(reply));
        }
        for pending in self.pending.values_mut().filter(|pending| pending.again_at <= now) {
            pending.again_at = now + AGAIN;
        }
        let due = self.pending.iter().filter(|(_, pending)| pending.again_at == now + AGAIN);
        out.extend(due.map(|(id, pending)| self.attempt(*id, pending)));
    }

    fn answer_change(
        &mut self,
        id: Option<RequestId>,
        outcome: Result<Roster, NotChanged>,
        out: &mut Outputs,
    ) {
        if let Some(Pending { ticket, .. }) = id.and_then(|id| self.pending.remove(&id)) {
            out.push(ServiceOutput::Reply(RegistrarReply::Changed { ticket, outcome }));
        }
    }

    /// Notifies the node of a new roster, a new table, new records or new groups.
    fn announce_changes(&mut self, now: Time, registry: &SystemState, out: &mut Outputs) {
        if registry.roster() != self.announced.as_ref() {
            self.announced = registry.roster().cloned();
            let changed = self.announced.clone().map(RegistrarReply::RosterChanged);
            out.extend(changed.map(ServiceOutput::Reply));
        }
        if registry.table().version != self.announced_table {
            self.announced_table = registry.table().version;
            out.push(ServiceOutput::Reply(RegistrarReply::Table(registry.table().clone())));
        }
        if registry.records().version() != self.announced_records {
            if self.catch_up.is_done {
                self.announced_records = registry.records().version();
                out.push(ServiceOutput::Reply(RegistrarReply::Records(registry.records().clone())));
            } else if self.catch_up.barrier.is_none() {
                self.ask_if_caught_up(now, out);
            }
        }
        // Groups are never removed, so comparing the number of groups is enough to detect a change.
        if registry.initial_members().len() != self.announced_initial_members {
            self.announced_initial_members = registry.initial_members().len();
            let initial_members = RegistrarReply::AddedGroups(registry.initial_members().clone());
            out.push(ServiceOutput::Reply(initial_members));
        }
    }
}

impl Service for Registrar {
    type Machine = SystemState;
    type Message = Infallible;
    type Request = RegistrarRequest;
    type Reply = RegistrarReply;

    fn deadline(&self) -> Option<(Time, &'static str)> {
        let first = self.pending.values().map(|pending| pending.again_at.min(pending.until)).min();
        let change = first.map(|at| (at, "retry a membership change"));
        let barrier = self.catch_up.again_at.map(|at| (at, "ask again if the records are current"));
        change.into_iter().chain(barrier).min()
    }

    fn step(
        &mut self,
        now: Time,
        input: ServiceInput<'_, Self>,
        registry: &SystemState,
        out: &mut Outputs,
    ) {
        match input {
            ServiceInput::Wake => self.wake(now, out),
            ServiceInput::Requested(request) => self.handle_request(now, request, out),
            // Report the roster first, so that it is in effect when the caller gets the result.
            ServiceInput::Applied { id, outcome, .. } => {
                if id.is_some_and(|id| self.pending.contains_key(&id)) {
                    self.finish_catching_up();
                }
                self.announce_changes(now, registry, out);
                self.answer_change(id, outcome, out);
            }
            ServiceInput::Restored => self.announce_changes(now, registry, out),
            ServiceInput::Leader { leader: Some(_), .. } if self.catch_up.again_at.is_some() => {
                self.ask_if_caught_up(now, out);
            }
            ServiceInput::ReadReady { id } if self.catch_up.barrier == Some(id) => {
                self.finish_catching_up();
                self.announce_changes(now, registry, out);
            }
            ServiceInput::ReadReady { id } if self.pending.contains_key(&id) => {
                self.finish_catching_up();
                self.announce_changes(now, registry, out);
                let configured = || Roster { members: self.base.clone(), ..Roster::default() };
                let roster = registry.roster().cloned().unwrap_or_else(configured);
                self.answer_change(Some(id), Ok(roster), out);
            }
            ServiceInput::ReadReady { .. } => {
                let confirmed = RegistrarReply::Confirmed(registry.roster().cloned());
                out.push(ServiceOutput::Reply(confirmed));
            }
            // Refused proposals and reads are retried on a timer.
            ServiceInput::Refused { .. }
            | ServiceInput::ReadRefused { .. }
            | ServiceInput::WallClock { .. }
            | ServiceInput::Leader { .. }
            | ServiceInput::Members { .. } => {}
            ServiceInput::Received { message, .. } => match message {},
        }
    }
}

impl RaftService for Registrar {
    fn restarted(&self, seed: u64) -> Option<Self> {
        Some(Self::new(self.node, self.base.clone(), RequestId::first(seed)))
    }
}

#[cfg(test)]
mod tests {
    use quorate_contracts::{EntryId, LogIndex, StateMachine, Term};

    use super::*;
    use crate::{Edit, Member, RosterVersion, Section};

    fn joins(id: u64) -> Change {
        let member = Member { votes: false, address: format!("h{id}:1"), ..Member::default() };
        let joining = List::from([(NodeId(id), member)]);
        Change { from: None, edit: Edit::Merge { joining, leaving: [].into() } }
    }

    /// A single node's registrar and state machine.
    struct Fixture {
        registrar: Registrar,
        registry: SystemState,
        now: Time,
        index: u64,
        barriers: Vec<RequestId>,
    }

    impl Fixture {
        fn new() -> Self {
            let founder = Member { votes: true, address: "h1:1".into(), ..Member::default() };
            let base = List::from([(NodeId(1), founder)]);
            let registrar = Registrar::new(NodeId(1), base, RequestId(0));
            let (registry, barriers) = Default::default();
            Self { registrar, registry, now: Time::ZERO, index: 0, barriers }
        }

        fn step(
            &mut self,
            input: ServiceInput<'_, Registrar>,
        ) -> (Vec<Proposal>, Vec<RegistrarReply>) {
            let mut out = Vec::new();
            self.registrar.step(self.now, input, &self.registry, &mut out);
            let mut proposals = Vec::new();
            let mut replies = Vec::new();
            for output in out {
                match output {
                    ServiceOutput::Propose(proposal) => proposals.push(proposal),
                    ServiceOutput::Reply(reply) => replies.push(reply),
                    ServiceOutput::ReadBarrier { id } => self.barriers.push(id),
                    ServiceOutput::Send { .. } => {}
                }
            }
            (proposals, replies)
        }

        fn ask(&mut self, ticket: u64, change: Change) -> Vec<Proposal> {
            let request = RegistrarRequest::Change { ticket: Ticket(ticket), change };
            self.step(ServiceInput::Requested(request)).0
        }

        fn commit(&mut self, proposal: &Proposal) -> Vec<RegistrarReply> {
            self.index += 1;
            let index = LogIndex(self.index);
            let mut events = Vec::new();
            let outcome = self.registry.apply(index, proposal.command(), &mut events);
            let at = EntryId::new(index, Term(1));
            let id = Some(proposal.id());
            self.step(ServiceInput::Applied { at, id, outcome, events: &events }).1
        }

        /// Returns the proposal that would add a user.
        fn add_user(&mut self, name: &str) -> Proposal {
            let edit = Edit::Records(vec![self.registry.records().put(Section::USERS, name, "{}")]);
            self.ask(7, Change { from: None, edit }).remove(0)
        }

        fn pass(&mut self, duration: Duration) -> (Vec<Proposal>, Vec<RegistrarReply>) {
            self.now += duration;
            self.step(ServiceInput::Wake)
        }
    }

    /// The registrar reports the new roster before it reports the result of the change. A lost
    /// proposal is retried and takes effect only once.
    #[test]
    fn a_change_is_retried_and_answered_once_it_commits() {
        let mut fixture = Fixture::new();
        assert_eq!(fixture.ask(7, joins(4)).len(), 1, "proposed, and lost");
        let (again, replies) = fixture.pass(AGAIN);
        assert_eq!((again.len(), replies.len()), (1, 0));
        let announced = fixture.commit(&again[0]);
        let [RegistrarReply::RosterChanged(changed), RegistrarReply::Changed { ticket, outcome }] =
            &announced[..]
        else {
            panic!("{announced:?}");
        };
        assert_eq!((ticket, outcome), (&Ticket(7), &Ok(changed.clone())));
        assert_eq!((changed.version, changed.members.len()), (RosterVersion(1), 2));
        assert_eq!(fixture.commit(&again[0]), [], "the lost one arrives late");
        assert_eq!(fixture.pass(TIMEOUT), (vec![], vec![]));
    }

    /// A node that has applied a log with two users, and does not know yet whether that is all.
    fn replaying() -> Fixture {
        let mut earlier_run = Fixture::new();
        let mut fixture = Fixture::new();
        for name in ["ann", "bob"] {
            let proposal = earlier_run.add_user(name);
            earlier_run.commit(&proposal);
            assert_eq!(fixture.commit(&proposal), [], "the records with {name} may be old");
        }
        fixture
    }

    #[test]
    fn records_wait_for_a_barrier_which_is_repeated() {
        let mut fixture = replaying();
        assert_eq!(fixture.barriers.len(), 1);
        assert_eq!(fixture.registrar.deadline().map(|(at, _)| at), Some(Time::ZERO + AGAIN));
        fixture.pass(AGAIN);
        fixture.step(ServiceInput::Leader { leader: Some(NodeId(2)), term: Term(2) });
        let [first, _, last] = fixture.barriers[..] else { panic!("{:?}", fixture.barriers) };
        let records = RegistrarReply::Records(fixture.registry.records().clone());
        assert_eq!(fixture.step(ServiceInput::ReadReady { id: last }).1, [records]);
        assert_eq!(fixture.step(ServiceInput::ReadReady { id: first }).1, [], "no `Confirmed`");
        assert_eq!(fixture.registrar.deadline(), None);
    }

    #[test]
    fn the_result_of_an_own_change_follows_its_records_without_a_barrier() {
        let mut fixture = replaying();
        let proposal = fixture.add_user("eve");
        let replies = fixture.commit(&proposal);
        use RegistrarReply::{Changed, Records};
        assert!(matches!(replies[..], [Records(_), Changed { .. }]), "{replies:?}");
        assert_eq!(fixture.registrar.deadline(), None);
    }

    #[test]
    fn a_request_to_catch_up_is_answered_after_a_barrier_and_the_records() {
        let mut fixture = replaying();
        let request = RegistrarRequest::CatchUp { ticket: Ticket(9) };
        assert_eq!(fixture.step(ServiceInput::Requested(request)), (vec![], vec![]));
        let id = *fixture.barriers.last().unwrap();
        let replies = fixture.step(ServiceInput::ReadReady { id }).1;
        use RegistrarReply::{Changed, Records};
        let is_answered =
            matches!(replies[..], [Records(_), Changed { ticket: Ticket(9), outcome: Ok(_) }]);
        assert!(is_answered, "{replies:?}");
    }

    /// If a change gets no response, it times out and its outcome is reported as unknown.
    #[test]
    fn without_a_majority_the_outcome_is_unknown() {
        let mut fixture = Fixture::new();
        fixture.ask(7, joins(4));
        let (proposals, replies) = fixture.pass(TIMEOUT);
        let outcome = Err(NotChanged::Unknown);
        assert_eq!(replies, [RegistrarReply::Changed { ticket: Ticket(7), outcome }]);
        assert_eq!(proposals, []);
    }
}
