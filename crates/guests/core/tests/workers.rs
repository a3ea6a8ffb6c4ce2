//! Tests of what a leader tells workers, and of how it drains nodes. The log commits at once.

use std::collections::BTreeMap;

use quorate_contracts::{
    EntryId, Incarnation, LogIndex, NodeId, RaftService, RequestId, Service, ServiceInput,
    ServiceOutput, StateMachine, Term, Time, WireFormat,
};
use quorate_guests::{
    Action, Command, Excerpt, Follower, Hosted, NodeInfo, Notice, Registrar, Registry, Request,
    Spec,
};
use quorate_views::{Member, Role};

const LEADER: NodeId = NodeId(1);

/// The leader of three members and thirty workers, with one guest.
struct Leader {
    now: Time,
    registrar: Registrar,
    registry: Registry,
    applied: u64,
    barrier: Option<RequestId>,
    guest: Hosted,
    sent: BTreeMap<NodeId, Excerpt>,
}

impl Leader {
    fn elected(term: u64) -> Self {
        let (now, registry, applied, barrier, guest, sent) = Default::default();
        let registrar = Registrar::new(LEADER);
        let mut leader = Self { now, registrar, registry, applied, barrier, guest, sent };
        leader.step(ServiceInput::Leader { leader: Some(LEADER), term: Term(term) });
        leader.drain(&[]);
        (4..=33).for_each(|node| leader.request(Request::Linked(NodeId(node), true)));
        leader.act(Action::Create(Spec { id: 77, ..Spec::default() }));
        leader
    }

    fn confirmed(term: u64) -> Self {
        let mut leader = Self::elected(term);
        leader.step(ServiceInput::ReadReady { id: leader.barrier.unwrap() });
        leader
    }

    fn step(&mut self, input: ServiceInput<'_, Registrar>) {
        let mut outputs = Vec::new();
        self.registrar.step(self.now, input, &self.registry, &mut outputs);
        outputs.sort_by_key(|output| matches!(output, ServiceOutput::Propose(_)));
        for output in outputs {
            match output {
                ServiceOutput::Propose(proposal) => {
                    self.applied += 1;
                    let at = EntryId { index: LogIndex(self.applied), ..EntryId::default() };
                    let outcome =
                        self.registry.apply(at.index, proposal.command(), &mut Vec::new());
                    self.step(ServiceInput::Applied { at, id: None, outcome, events: &[] });
                }
                ServiceOutput::ReadBarrier { id } => self.barrier = Some(id),
                ServiceOutput::Reply(Notice::Guests(mut all)) => {
                    self.guest = all.remove("chat").unwrap_or_default();
                }
                ServiceOutput::Reply(Notice::Send(to, excerpt)) => {
                    self.sent.insert(to, Excerpt::from_slice(&excerpt.encoded()).unwrap());
                }
                _ => {}
            }
        }
        if self.registrar.deadline().is_some_and(|(at, _)| at <= self.now) {
            self.step(ServiceInput::Wake);
        }
    }

    fn request(&mut self, request: Request) {
        self.step(ServiceInput::Requested(request));
    }

    fn act(&mut self, action: Action) {
        self.request(Request::Forwarded(Command { name: "chat".into(), action }));
    }

    fn set_view(&mut self, nodes: &[NodeId]) {
        let member = |node: &NodeId| Member {
            node: *node,
            incarnation: Incarnation(7),
            role: Role::Serving,
        };
        self.act(Action::Change(self.guest.record.view.epoch, nodes.iter().map(member).collect()));
    }

    fn drain(&mut self, nodes: &[NodeId]) {
        let info = |node: NodeId| NodeInfo {
            is_worker: node.0 > 3,
            runs_guests: node.0 > 3,
            is_draining: nodes.contains(&node),
        };
        self.request(Request::Nodes((1..=33).map(NodeId).map(|node| (node, info(node))).collect()));
    }

    fn wait(&mut self, seconds: u64) {
        self.now += std::time::Duration::from_secs(seconds);
        self.step(ServiceInput::Wake);
    }

    fn workers(&self) -> [NodeId; 3] {
        self.guest.hosts[3..].try_into().expect("three workers")
    }

    /// Whether the last excerpt for a worker lists the guest.
    fn has_sent(&self, worker: NodeId) -> bool {
        !Follower::default().receive(LEADER, self.sent[&worker].clone()).unwrap().is_empty()
    }
}

#[test]
fn a_leader_sends_nothing_before_its_read_barrier() {
    let mut leader = Leader::elected(2);
    leader.step(ServiceInput::ReadReady { id: RequestId(1) });
    assert!(leader.sent.is_empty());
    assert_eq!(Leader::confirmed(2).sent.len(), 30);
}

#[test]
fn only_the_hosts_of_a_guest_hear_of_it() {
    let mut leader = Leader::confirmed(1);
    let hosts = leader.workers();
    assert!((4..=33).map(NodeId).filter(|node| leader.has_sent(*node)).eq(hosts));
    leader.sent.clear();
    leader.set_view(&hosts[..1]);
    assert!(leader.sent.keys().eq(&hosts));
    assert_eq!(leader.registrar.deadline(), None);
}

#[test]
fn a_worker_without_a_link_is_replaced_as_a_spare_but_keeps_its_replica() {
    let mut leader = Leader::confirmed(1);
    let [primary, spare, other] = leader.workers();
    leader.set_view(&[primary]);
    [primary, spare].into_iter().for_each(|node| leader.request(Request::Linked(node, false)));
    let hosts = &leader.guest.hosts;
    assert_eq!(hosts.len(), 3 + 4);
    assert_eq!([primary, spare, other].map(|node| hosts.contains(&node)), [true, false, true]);
}

#[test]
fn a_deposed_leader_cannot_take_a_replica_from_a_worker() {
    let [old, mut new] = [1, 2].map(Leader::confirmed);
    let worker = (4..=33).map(NodeId).find(|node| !new.has_sent(*node)).unwrap();
    new.act(Action::Move(Some(worker)));
    new.set_view(&[worker]);
    let mut follower = Follower::default();
    (1..=3).for_each(|voter| follower.set_linked(NodeId(voter), true));
    assert_eq!(follower.receive(NodeId(3), new.sent[&worker].clone()).unwrap().len(), 1);
    assert_eq!(follower.receive(NodeId(1), old.sent[&worker].clone()), None);
    assert_eq!(follower.voter(), Some(NodeId(3)));
    follower.set_linked(NodeId(3), false);
    assert_eq!(follower.voter(), Some(NodeId(1)));
}

/// The removal cuts the link between the replicas, so both try to continue alone.
#[test]
fn a_removed_node_cannot_take_a_guest_with_it() {
    let mut leader = Leader::confirmed(1);
    let [backup, spare, _] = leader.workers();
    let replicas = |leader: &Leader| {
        Vec::from_iter(leader.guest.record.view.members.iter().map(|member| member.node))
    };
    leader.set_view(&[LEADER, backup]);
    let alone = leader.guest.record.primary().unwrap();
    let others = (2..=33).map(|node| (NodeId(node), NodeInfo::default()));
    leader.request(Request::Nodes(others.collect()));

    let epoch = leader.guest.record.view.epoch;
    for action in [Action::Change(epoch, vec![alone]), Action::Recover(epoch, alone)] {
        let command = Command { name: "chat".into(), action };
        let applied = leader.applied;
        leader.request(Request::Propose(RequestId(1000), command.clone()));
        leader.request(Request::Forwarded(command));
        assert_eq!((leader.applied, replicas(&leader)), (applied, vec![LEADER, backup]));
    }
    for nodes in [&[LEADER, spare][..], &[spare]] {
        leader.set_view(nodes);
        assert_eq!(replicas(&leader), nodes);
    }
}

#[test]
fn a_draining_primary_hands_over_to_its_backup_and_then_stops_hosting() {
    let mut leader = Leader::confirmed(1);
    let [primary, backup, _] = leader.workers();
    leader.set_view(&[primary, backup]);
    leader.drain(&[primary]);
    assert!(leader.guest.record.target == Some(backup) && leader.has_sent(primary));
    leader.set_view(&[backup]);
    assert!(leader.guest.record.target.is_none() && !leader.has_sent(primary));
    assert_eq!(leader.registrar.deadline(), None);
}

#[test]
fn a_draining_backup_is_displaced_by_the_first_spare_that_answers() {
    let mut leader = Leader::confirmed(1);
    let [primary, backup, _] = leader.workers();
    leader.set_view(&[primary, backup]);
    leader.drain(&[backup]);
    let first = leader.guest.record.target.unwrap();
    leader.wait(4);
    assert_eq!(leader.guest.record.target, Some(first));
    leader.wait(1);
    let second = leader.guest.record.target.unwrap();
    assert!(![primary, backup, first].contains(&second) && second.0 > 3, "{second}");
    leader.set_view(&[primary]);
    assert_eq!(leader.guest.record.target, None, "the primary has no reason to move");
}

#[test]
fn a_cancelled_drain_withdraws_its_move() {
    let mut leader = Leader::confirmed(1);
    let [primary, ..] = leader.workers();
    leader.set_view(&[primary]);
    leader.drain(&[primary]);
    assert!(leader.guest.record.target.is_some());
    leader.drain(&[]);
    assert_eq!((leader.guest.record.target, leader.registrar.deadline()), (None, None));
}

#[test]
fn a_restarted_leader_keeps_the_hosts_and_tells_them_only_after_a_new_barrier() {
    let mut leader = Leader::confirmed(2);
    let hosts = leader.guest.hosts.clone();
    let [worker, ..] = leader.workers();
    leader.registrar = leader.registrar.restarted(1).unwrap();
    (leader.sent, leader.barrier, leader.guest) = Default::default();
    leader.step(ServiceInput::Restored);
    leader.step(ServiceInput::Leader { leader: Some(LEADER), term: Term(2) });
    assert!(leader.guest.hosts == hosts && leader.sent.is_empty());
    leader.step(ServiceInput::ReadReady { id: leader.barrier.unwrap() });
    assert!(leader.has_sent(worker));
}
