//! The view service. On the leader, it grants leases, announces changes and settles views. On other nodes, it forwards
//! local requests to the leader.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use quorate_contracts::{
    LogIndex, NodeId, Proposal, RaftService, RequestId, Service, ServiceInput, ServiceOutput, Time,
    WireFormat,
};

use crate::change::{Command, Views};
use crate::disconnections::Disconnections;
use crate::lease::Leases;
use crate::{Change, LeaseRequest, LeaseTerms, Message, ViewUpdate};

/// How long to wait before repeating a proposal to mark a view as settled.
const REPROPOSE_AFTER: Duration = Duration::from_millis(300);

/// A request from a system on this node.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum ViewServerRequest {
    /// Requests a lease and the current views.
    Ask(LeaseRequest),
    /// Changes a view's members.
    Change(Change),
    /// Removes the view of a system that has been deleted. Its name must never be used again.
    Remove(String),
    /// Like `Remove`, but the group also refuses to create the view again. A node that has missed the
    /// deletion would otherwise recreate it. It needs level 15.
    Retire(String),
}

impl From<ViewServerRequest> for Message {
    fn from(request: ViewServerRequest) -> Self {
        match request {
            ViewServerRequest::Ask(ask) => Self::Ask(ask),
            ViewServerRequest::Change(change) => Self::Change(change),
            ViewServerRequest::Remove(name) => Self::Remove(name),
            ViewServerRequest::Retire(name) => Self::Retire(name),
        }
    }
}

/// An input of a view server, other than a message from another one.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum ViewServerInput {
    /// A request from this node.
    Local(ViewServerRequest),
    /// A message from a worker.
    Worker(NodeId, Message),
    /// The connection from a member or a worker has ended.
    Disconnected(NodeId),
    /// A member or a worker has connected.
    Connected(NodeId),
    /// All nodes have level 15, so a leader switches the group to short leases.
    ShortenLeases,
}

/// One node's instance of the view service.
#[derive(Debug)]
pub struct ViewServer {
    node: NodeId,
    terms: LeaseTerms,
    leader: Option<NodeId>,
    next: RequestId,
    /// The newest lease request of each holder on this node, by the upper half of its nonces. When
    /// the leader changes, they are resent immediately, so that the leases can be renewed in time.
    last_asks: BTreeMap<u64, LeaseRequest>,
    /// The newest lease request of each connected worker, in case this node becomes the leader.
    worker_asks: BTreeMap<NodeId, LeaseRequest>,
    /// When this server first saw that the group has switched to short leases.
    short_since: Option<Time>,
    disconnections: Disconnections,
    /// The leader's state, or `None` if this node is not the leader.
    leader_state: Option<LeaderState>,
}

/// The state that the leader keeps in memory and does not replicate.
#[derive(Debug)]
struct LeaderState {
    leases: Leases,
    /// The lease requests that are waiting for this node's leadership to be confirmed, keyed by the
    /// id of their read barrier.
    asked: BTreeMap<RequestId, (NodeId, LeaseRequest)>,
    /// The lease holders that are workers, and so are reached through a link.
    workers: BTreeSet<NodeId>,
    /// The nodes that must stop serving a view, keyed by view name and node id.
    leaving: BTreeMap<(String, NodeId), Leaving>,
    /// The update last announced to the nodes, without its views.
    announced: ViewUpdate,
    /// When the leader must next check for expired leases.
    wake_at: Option<Time>,
}

/// A node that has lost its role in a view but may not have learned of this yet.
#[derive(Clone, Copy, Debug)]
struct Leaving {
    /// The entry that revoked the role.
    since: LogIndex,
    /// The time by which the node's lease is guaranteed to have expired.
    end: Time,
    /// The earliest time at which the leader may send or retry the proposal that records the node's
    /// departure.
    propose_at: Time,
}

type Outputs = Vec<ServiceOutput<ViewServer>>;

impl ViewServer {
    /// Creates a view server. `first` is the first request id to use, and its upper 32 bits must be
    /// random.
    pub fn new(node: NodeId, terms: LeaseTerms, first: RequestId) -> Self {
        Self {
            node,
            terms,
            leader: None,
            next: first,
            last_asks: BTreeMap::new(),
            worker_asks: BTreeMap::new(),
            short_since: None,
            disconnections: Disconnections::new(terms),
            leader_state: None,
        }
    }

    fn next_id(&mut self) -> RequestId {
        let id = self.next;
        self.next = id.next();
        id
    }

    fn propose(&mut self, command: &Command, out: &mut Outputs) {
        let id = self.next_id();
        let proposal = Proposal::encode(self.node, id, |data| command.encode(data));
        out.push(ServiceOutput::Propose(proposal));
    }

    /// Handles a request or forwards it to the leader. If there is no leader, the request is dropped and the node will
    /// retry.
    fn ask(&mut self, from: NodeId, message: Message, out: &mut Outputs) {
        let id = self.next_id();
        match (&mut self.leader_state, message) {
            (None, message) => {
                if from == self.node
                    && let Some(to) = self.leader
                {
                    out.push(ServiceOutput::Send { to, message });
                }
            }
            (Some(leader_state), Message::Ask(ask)) => {
                leader_state.asked.insert(id, (from, ask));
                out.push(ServiceOutput::ReadBarrier { id });
            }
            (Some(_), Message::Change(change)) => self.propose(&Command::Change(change), out),
            (Some(_), Message::Remove(name)) => self.propose(&Command::Remove(name), out),
            (Some(_), Message::Retire(name)) => self.propose(&Command::Retire(name), out),
            (Some(_), Message::Update(_) | Message::Disconnected(_)) => {}
        }
    }

    fn request(&mut self, now: Time, input: ViewServerInput, views: &Views, out: &mut Outputs) {
        match input {
            ViewServerInput::Local(request) => {
                if let ViewServerRequest::Ask(ask) = request {
                    self.last_asks.insert(ask.nonce.holder(), ask);
                }
                self.ask(self.node, request.into(), out);
            }
            ViewServerInput::Worker(worker, message) => {
                if let Message::Ask(ask) = message {
                    self.worker_asks.insert(worker, ask);
                }
                self.ask_for_worker(worker, message, out);
            }
            // The node keeps its lease, and may renew it through another connection.
            ViewServerInput::Disconnected(node) => {
                self.worker_asks.remove(&node);
                self.disconnections.closed(now, node);
                self.report_disconnection(node, out);
                self.settle_and_announce(now, views, out);
            }
            ViewServerInput::Connected(node) => self.disconnections.connected(node),
            ViewServerInput::ShortenLeases => {
                if self.leader_state.is_some() && !views.has_short_leases() {
                    self.propose(&Command::ShortenLeases, out);
                }
            }
        }
    }

    fn report_disconnection(&self, node: NodeId, out: &mut Outputs) {
        if let Some(to) = self.leader.filter(|it| ![self.node, node].contains(it))
            && self.short_since.is_some()
        {
            out.push(ServiceOutput::Send { to, message: Message::Disconnected(node) });
        }
    }

    fn ask_for_worker(&mut self, worker: NodeId, message: Message, out: &mut Outputs) {
        self.leader_state.iter_mut().for_each(|state| _ = state.workers.insert(worker));
        self.ask(worker, message, out);
    }

    /// Passes the newest lease requests to a new leader.
    fn ask_again(&mut self, out: &mut Outputs) {
        if self.leader.is_none() {
            return;
        }
        while let Some((_, ask)) = self.last_asks.pop_first() {
            self.ask(self.node, Message::Ask(ask), out);
        }
        while let Some((worker, ask)) = self.worker_asks.pop_first() {
            self.ask_for_worker(worker, Message::Ask(ask), out);
        }
    }

    fn send_update(&self, to: NodeId, update: ViewUpdate, out: &mut Outputs) {
        let is_worker = self.leader_state.as_ref().is_some_and(|it| it.workers.contains(&to));
        out.push(if to == self.node || is_worker {
            ServiceOutput::Reply((to, update))
        } else {
            ServiceOutput::Send { to, message: Message::Update(update) }
        });
    }

    /// Grants a lease. This is called once a read barrier has confirmed that this node was still
    /// the leader after the request arrived.
    fn grant(&mut self, now: Time, id: RequestId, views: &Views, out: &mut Outputs) {
        let Some(leader_state) = &mut self.leader_state else { return };
        let Some((to, ask)) = leader_state.asked.remove(&id) else { return };
        leader_state.leases.grant(now, to, ask.seen);
        let mut update = leader_state.update(now, views, &self.disconnections);
        update.granted = Some(ask.nonce);
        if !update.is_short || ask.seen != update.as_of {
            update.views = Some(views.all().clone());
        }
        leader_state.check_grant(to, update.as_of);
        self.send_update(to, update, out);
        self.settle_and_announce(now, views, out);
    }

    /// Proposes to settle each view once its departing nodes have stopped serving, and announces
    /// any changes to the lease holders.
    fn settle_and_announce(&mut self, now: Time, views: &Views, out: &mut Outputs) {
        let Some(leader_state) = &mut self.leader_state else { return };
        leader_state.watch(views, self.short_since);
        leader_state.forget_idle_workers(now);
        let left = leader_state.take_left(now);
        let update = leader_state.take_update(now, views, &self.disconnections);
        let confirms_at =
            if views.has_short_leases() { self.disconnections.deadline(now) } else { None };
        leader_state.wake_at =
            leader_state.next_end(now, views).into_iter().chain(confirms_at).min();
        let holders: Vec<NodeId> = leader_state.leases.holders().collect();
        for (name, left) in left {
            self.propose(&Command::Settle { name, left }, out);
        }
        for (to, update) in holders.into_iter().zip(std::iter::repeat(update)) {
            update.into_iter().for_each(|update| self.send_update(to, update, out));
        }
    }

    fn lead(&mut self, now: Time, leader: Option<NodeId>) {
        self.leader = leader;
        let leases = Leases::new(now, self.terms);
        self.leader_state = (leader == Some(self.node)).then(|| LeaderState {
            leases,
            asked: BTreeMap::new(),
            workers: BTreeSet::new(),
            leaving: BTreeMap::new(),
            announced: Default::default(),
            wake_at: Some(now),
        });
    }
}

impl LeaderState {
    /// Tracks the nodes that must stop serving a view. The leader waits only for their current
    /// leases to expire, because any later lease is sent together with the new view.
    fn watch(&mut self, views: &Views, short_since: Option<Time>) {
        let all = views.all().iter().flat_map(|(name, view)| {
            view.leaving.iter().map(move |(node, since)| ((name.clone(), *node), *since))
        });
        let all: BTreeMap<(String, NodeId), LogIndex> = all.collect();
        self.leaving.retain(|key, leaving| all.get(key) == Some(&leaving.since));
        for (key, since) in all {
            let end = self.leases.end(key.1, short_since);
            self.leaving.entry(key).or_insert(Leaving { since, end, propose_at: Time::ZERO });
        }
    }

    /// Stops announcing changes to workers that have let their leases expire, so that the leader's
    /// work does not grow with the workers that once had a replica.
    fn forget_idle_workers(&mut self, now: Time) {
        let is_waiting = |worker: NodeId| self.asked.values().any(|(from, _)| *from == worker);
        self.workers.retain(|it| is_waiting(*it) || !self.leases.forget_expired(now, *it));
    }

    /// A view settles without waiting for leases granted after a removal, so each of those grants
    /// must tell its holder about the removal.
    fn check_grant(&self, to: NodeId, as_of: LogIndex) {
        for ((name, _), Leaving { since, .. }) in self.leaving.iter().filter(|(key, _)| key.1 == to)
        {
            assert!(
                as_of >= *since,
                "Settled views: entry {since} removed {to} from {name}, and its lease is as of {as_of}"
            );
        }
    }

    /// Returns the departing nodes that are known to have stopped serving, grouped by view.
    fn take_left(&mut self, now: Time) -> BTreeMap<String, BTreeMap<NodeId, LogIndex>> {
        let mut left = BTreeMap::<String, BTreeMap<NodeId, LogIndex>>::new();
        for ((name, node), leaving) in &mut self.leaving {
            let has_left = leaving.end <= now || self.leases.has_seen(*node, leaving.since);
            if has_left && leaving.propose_at <= now {
                leaving.propose_at = now + REPROPOSE_AFTER;
                left.entry(name.clone()).or_default().insert(*node, leaving.since);
            }
        }
        left
    }

    /// Returns the next time at which the lease of a departing node expires, or a member becomes silent.
    fn next_end(&self, now: Time, views: &Views) -> Option<Time> {
        let silent = members(views).map(|node| self.leases.silent_at(node)).filter(|at| *at > now);
        let leaving = self.leaving.values().map(|leaving| leaving.end.max(leaving.propose_at));
        silent.chain(leaving).min()
    }

    /// The current update, without the views.
    fn update(&self, now: Time, views: &Views, disconnections: &Disconnections) -> ViewUpdate {
        let is_short = views.has_short_leases();
        let is_disconnected = |node: &NodeId| {
            is_short
                && disconnections.is_confirmed(now, *node)
                && members(views).any(|it| it == *node)
        };
        ViewUpdate {
            granted: None,
            as_of: views.as_of(),
            views: None,
            silent: members(views).filter(|node| self.leases.silent_at(*node) <= now).collect(),
            is_short,
            disconnected: disconnections.own(now).filter(is_disconnected).collect(),
        }
    }

    /// Returns an update if anything has changed since the last announcement.
    fn take_update(
        &mut self,
        now: Time,
        views: &Views,
        disconnections: &Disconnections,
    ) -> Option<ViewUpdate> {
        let current = self.update(now, views, disconnections);
        if current == self.announced {
            return None;
        }
        self.announced = current.clone();
        Some(ViewUpdate { views: Some(views.all().clone()), ..current })
    }
}

/// The members of all views. A node appears once for each of its views.
fn members(views: &Views) -> impl Iterator<Item = NodeId> {
    views.all().values().flat_map(|view| &view.members).map(|member| member.node)
}

impl Service for ViewServer {
    type Machine = Views;
    type Message = Message;
    type Request = ViewServerInput;
    /// An update, and the node that must get it: this one or a worker.
    type Reply = (NodeId, ViewUpdate);

    fn deadline(&self) -> Option<(Time, &'static str)> {
        let wake_at = self.leader_state.as_ref().and_then(|leader_state| leader_state.wake_at);
        wake_at.map(|at| (at, "the end of a lease"))
    }

    fn step(&mut self, now: Time, input: ServiceInput<'_, Self>, views: &Views, out: &mut Outputs) {
        if views.has_short_leases() {
            self.short_since.get_or_insert(now);
        }
        match input {
            ServiceInput::Requested(input) => self.request(now, input, views, out),
            ServiceInput::Received { from, message: Message::Disconnected(node) } => {
                self.disconnections.reported(now, node, from);
                self.settle_and_announce(now, views, out);
            }
            ServiceInput::Received { message: Message::Update(update), .. } => {
                out.push(ServiceOutput::Reply((self.node, update)));
            }
            ServiceInput::Received { from, message } => {
                // The sender is a member, although it may have been a worker before.
                self.leader_state.iter_mut().for_each(|state| _ = state.workers.remove(&from));
                self.ask(from, message, out);
            }
            ServiceInput::ReadReady { id } => self.grant(now, id, views, out),
            ServiceInput::Leader { leader, .. } => {
                self.lead(now, leader);
                self.ask_again(out);
                self.disconnections.own(now).for_each(|node| self.report_disconnection(node, out));
            }
            ServiceInput::Members { voters, .. } => self.disconnections.voters = voters,
            ServiceInput::Wake | ServiceInput::Applied { .. } | ServiceInput::Restored => {
                self.settle_and_announce(now, views, out);
            }
            // Drop the lease request. The node that sent it will retry.
            ServiceInput::ReadRefused { id, .. } => {
                self.leader_state
                    .iter_mut()
                    .for_each(|leader_state| _ = leader_state.asked.remove(&id));
            }
            ServiceInput::Refused { .. } | ServiceInput::WallClock { .. } => {}
        }
    }
}

impl RaftService for ViewServer {
    /// Restarting is safe: if this node still leads, the new server waits for the old one's leases to expire,
    /// as any new leader does.
    fn restarted(&self, seed: u64) -> Option<Self> {
        Some(Self::new(self.node, self.terms, RequestId::first(seed)))
    }
}

#[cfg(test)]
mod tests {
    use quorate_contracts::{EntryId, Incarnation, StateMachine, Term};

    use super::*;
    use crate::{Epoch, Member, Nonce, Role};

    const TERMS: LeaseTerms = LeaseTerms { length: Duration::from_millis(1_000), drift_ppm: 0 };

    #[test]
    fn a_new_leader_gets_the_last_lease_request_at_once() {
        let mut fixture = Fixture::new();
        let mut out = Vec::new();
        let ask = LeaseRequest { nonce: Nonce(5), seen: LogIndex(0) };
        fixture.step(ServiceInput::Requested(ViewServerInput::Local(ViewServerRequest::Ask(ask))));
        for leader in [None, Some(NodeId(2))] {
            let input = ServiceInput::Leader { leader, term: Term(2) };
            fixture.view_server.step(fixture.now, input, &fixture.views, &mut out);
        }
        let [ServiceOutput::Send { to, message }] = &out[..] else {
            panic!("expected one message")
        };
        assert_eq!((*to, message), (NodeId(2), &Message::Ask(ask)));
    }

    /// A test fixture that runs n1's view server on a single-server log and records the updates sent to
    /// other nodes.
    struct Fixture {
        view_server: ViewServer,
        views: Views,
        now: Time,
        announced: Vec<(NodeId, ViewUpdate)>,
    }

    impl Fixture {
        /// Starts with n1 as the leader at 0 ms.
        fn new() -> Self {
            let view_server = ViewServer::new(NodeId(1), TERMS, RequestId(0));
            let mut fixture =
                Self { view_server, views: Views::default(), now: Time::ZERO, announced: vec![] };
            fixture.elect(1);
            fixture
        }

        fn elect(&mut self, node: u64) {
            self.step(ServiceInput::Leader { leader: Some(NodeId(node)), term: Term(1) });
        }

        /// Processes an input and all resulting outputs. Reads are confirmed and proposals are
        /// applied immediately.
        fn step(&mut self, input: ServiceInput<'_, ViewServer>) {
            let mut out = Vec::new();
            self.view_server.step(self.now, input, &self.views, &mut out);
            for output in out {
                match output {
                    ServiceOutput::Propose(proposal) => self.apply(&proposal),
                    ServiceOutput::ReadBarrier { id } => self.step(ServiceInput::ReadReady { id }),
                    ServiceOutput::Send { to, message: Message::Update(update) }
                    | ServiceOutput::Reply((to, update)) => {
                        self.announced.push((to, update));
                    }
                    ServiceOutput::Send { .. } => {}
                }
            }
        }

        fn apply(&mut self, proposal: &Proposal) {
            let index = LogIndex(self.views.as_of().0 + 1);
            let outcome = self.views.apply(index, proposal.command(), &mut Vec::new());
            let at = EntryId::new(index, Term(1));
            let id = Some(proposal.id());
            self.step(ServiceInput::Applied { at, id, outcome, events: &[] });
        }

        fn receive(&mut self, from: u64, message: Message) {
            self.step(ServiceInput::Received { from: NodeId(from), message });
        }

        /// Sends a lease request from a node that has seen the given index.
        fn ask(&mut self, from: u64, seen: LogIndex) {
            self.receive(from, Message::Ask(LeaseRequest { nonce: Nonce(5), seen }));
        }

        fn change(&mut self, from: u64, nodes: &[u64]) {
            let member = |node: &u64| Member {
                node: NodeId(*node),
                incarnation: Incarnation(7),
                role: Role::Serving,
            };
            let members = nodes.iter().map(member).collect();
            let change = Change { name: "chain".to_owned(), from: Epoch(from), members };
            self.receive(2, Message::Change(change));
        }

        /// Advances to the given time, waking the view server at each deadline.
        fn run_until(&mut self, millis: u64) {
            let until = Time::from_millis(millis);
            while let Some((at, _)) = self.view_server.deadline().filter(|(at, _)| *at <= until) {
                self.now = self.now.max(at);
                self.step(ServiceInput::Wake);
            }
            self.now = until;
        }

        fn is_settled(&self) -> bool {
            self.views.all()["chain"].is_settled()
        }
    }

    /// CR-5: a view that removes a member is not settled until that member's lease expires. Later
    /// leases do not extend the wait, because they are sent together with the new view.
    #[test]
    fn a_view_settles_only_after_the_lease_of_a_removed_member_expires() {
        let mut fixture = Fixture::new();
        fixture.change(0, &[2, 3]);
        fixture.run_until(1_500);
        fixture.ask(3, LogIndex(0));
        fixture.run_until(1_600);
        fixture.change(1, &[2]);
        fixture.run_until(2_400);
        fixture.ask(3, LogIndex(0));
        let (to, update) = fixture.announced.last().expect("it was answered");
        assert_eq!(
            (*to, update.granted, update.views.as_ref().unwrap()["chain"].epoch),
            (NodeId(3), Some(Nonce(5)), Epoch(2))
        );
        assert!(!fixture.is_settled());
        fixture.run_until(2_501);
        assert!(fixture.is_settled());
    }

    /// If a member has acknowledged its removal, the leader does not wait for that member's lease
    /// to expire.
    #[test]
    fn a_view_settles_as_soon_as_the_removed_member_acknowledges_it() {
        let mut fixture = Fixture::new();
        fixture.change(0, &[2, 3]);
        fixture.ask(3, fixture.views.as_of());
        fixture.change(1, &[2]);
        assert!(!fixture.is_settled());
        fixture.ask(3, fixture.views.as_of());
        assert!(fixture.is_settled());
    }

    #[test]
    #[should_panic(
        expected = "Settled views: entry 2 removed n3 from chain, and its lease is as of 1"
    )]
    fn a_lease_that_omits_the_removal_of_its_holder_panics() {
        let mut fixture = Fixture::new();
        fixture.change(0, &[2, 3]);
        let old = fixture.views.clone();
        fixture.change(1, &[2]);
        fixture.views = old;
        fixture.ask(3, LogIndex(0));
    }

    /// A new leader does not know which leases its predecessor granted, so it assumes that every node holds one.
    #[test]
    fn a_new_leader_waits_for_the_leases_of_the_old_one() {
        let mut fixture = Fixture::new();
        fixture.change(0, &[2, 3]);
        fixture.run_until(5_000);
        fixture.elect(2);
        fixture.elect(1);
        fixture.change(1, &[2]);
        fixture.run_until(5_999);
        assert!(!fixture.is_settled());
        fixture.run_until(6_001);
        assert!(fixture.is_settled());
    }

    #[test]
    fn a_restarted_server_waits_for_the_leases_of_the_failed_one() {
        let mut fixture = Fixture::new();
        fixture.change(0, &[2, 3]);
        fixture.run_until(5_000);
        fixture.ask(3, LogIndex(0));
        fixture.view_server = fixture.view_server.restarted(1 << 32).unwrap();
        fixture.step(ServiceInput::Restored);
        fixture.elect(1);
        fixture.change(1, &[2]);
        fixture.run_until(5_999);
        assert!(!fixture.is_settled());
        fixture.run_until(6_001);
        assert!(fixture.is_settled());
    }

    /// The leader notifies the other nodes as soon as it is certain that a member's lease has
    /// expired.
    #[test]
    fn live_nodes_are_notified_of_unresponsive_nodes() {
        let mut fixture = Fixture::new();
        fixture.change(0, &[2, 3]);
        fixture.run_until(900);
        fixture.ask(2, LogIndex(0));
        fixture.announced.clear();
        fixture.run_until(1_100);
        let silent: Vec<_> =
            fixture.announced.iter().map(|(to, update)| (*to, &update.silent)).collect();
        assert_eq!(silent, [(NodeId(2), &BTreeSet::from([NodeId(3)]))]);
    }

    fn worker_asks(fixture: &mut Fixture, worker: u64) {
        let ask = Message::Ask(LeaseRequest { nonce: Nonce(5), seen: LogIndex(0) });
        fixture.step(ServiceInput::Requested(ViewServerInput::Worker(NodeId(worker), ask)));
    }

    #[test]
    fn only_the_leader_answers_a_worker_and_a_new_leader_does_so_at_once() {
        let mut fixture = Fixture::new();
        fixture.elect(2);
        worker_asks(&mut fixture, 7);
        worker_asks(&mut fixture, 8);
        fixture.step(ServiceInput::Requested(ViewServerInput::Disconnected(NodeId(8))));
        assert_eq!(fixture.announced, []);
        fixture.elect(1);
        let grants: Vec<_> = fixture.announced.iter().map(|(to, it)| (to.0, it.granted)).collect();
        assert_eq!(grants, [(7, Some(Nonce(5)))]);
    }

    #[test]
    fn a_worker_keeps_its_lease_without_its_link_and_is_forgotten_when_that_expires() {
        let mut fixture = Fixture::new();
        fixture.change(0, &[2, 7]);
        fixture.run_until(5_000);
        worker_asks(&mut fixture, 7);
        fixture.step(ServiceInput::Requested(ViewServerInput::Disconnected(NodeId(7))));
        fixture.change(1, &[2]);
        fixture.run_until(5_999);
        assert!(!fixture.is_settled());
        fixture.announced.clear();
        fixture.run_until(6_001);
        assert!(fixture.is_settled());
        assert_eq!(fixture.announced, []);
    }

    /// A fixture at 5 s, whose group of n1 to n3 has had short leases from the start.
    fn with_short_leases() -> Fixture {
        let mut fixture = Fixture::new();
        let voters = [1, 2, 3].map(NodeId).into();
        fixture.step(ServiceInput::Members { since: LogIndex(0), voters, learners: Vec::new() });
        fixture.change(0, &[2, 3]);
        fixture.step(ServiceInput::Requested(ViewServerInput::ShortenLeases));
        fixture.run_until(5_000);
        [2, 3].into_iter().for_each(|node| fixture.ask(node, LogIndex(0)));
        fixture
    }

    #[test]
    fn a_view_settles_after_a_short_lease_also_under_a_new_leader() {
        for is_new_leader in [false, true] {
            let mut fixture = with_short_leases();
            if is_new_leader {
                fixture.elect(2);
                fixture.elect(1);
            }
            fixture.change(1, &[2]);
            fixture.run_until(5_099);
            assert!(!fixture.is_settled());
            fixture.run_until(5_101);
            assert!(fixture.is_settled());
        }
    }

    #[test]
    fn a_long_lease_is_awaited_after_the_switch_to_short_ones() {
        let mut fixture = Fixture::new();
        fixture.change(0, &[2, 3]);
        fixture.run_until(5_000);
        fixture.ask(3, LogIndex(0));
        fixture.step(ServiceInput::Requested(ViewServerInput::ShortenLeases));
        fixture.elect(2);
        fixture.elect(1);
        fixture.change(1, &[2]);
        fixture.run_until(5_999);
        assert!(!fixture.is_settled());
        fixture.run_until(6_001);
        assert!(fixture.is_settled());
    }

    #[test]
    fn a_short_grant_has_the_views_only_if_its_holder_lacks_them() {
        let mut fixture = with_short_leases();
        for (seen, has_views) in [(LogIndex(0), true), (fixture.views.as_of(), false)] {
            fixture.ask(3, seen);
            assert_eq!(fixture.announced.last().unwrap().1.views.is_some(), has_views);
        }
    }

    #[test]
    fn a_node_is_disconnected_only_if_a_majority_has_lost_it_and_it_has_not_returned() {
        for (at_leader, at_follower, returns, expected) in [
            (true, true, false, true),
            (true, true, true, false),
            (true, false, false, false),
            (false, true, false, false),
        ] {
            let mut fixture = with_short_leases();
            if at_leader {
                fixture.step(ServiceInput::Requested(ViewServerInput::Disconnected(NodeId(3))));
            }
            if at_follower {
                fixture.receive(2, Message::Disconnected(NodeId(3)));
            }
            fixture.run_until(5_040);
            if returns {
                fixture.step(ServiceInput::Requested(ViewServerInput::Connected(NodeId(3))));
            }
            fixture.run_until(5_500);
            let is_announced = fixture.announced.iter().any(|(_, it)| !it.disconnected.is_empty());
            assert_eq!(is_announced, expected, "{at_leader} {at_follower} {returns}");
        }
    }

    /// A view server without views sets no timer.
    #[test]
    fn a_keeper_without_views_sets_no_deadline() {
        let mut fixture = Fixture::new();
        fixture.run_until(10);
        assert_eq!(fixture.view_server.deadline(), None);
    }
}
