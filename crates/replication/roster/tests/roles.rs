//! Promotions and demotions, on the system group's state machine.

use std::collections::BTreeMap;

use quorate_contracts::{
    Incarnation, LogIndex, NodeId, RequestId, Service, ServiceInput, ServiceOutput, Snapshottable,
    StateMachine, Time,
};
use quorate_roster::RoleChange::{Abandon, Begin, Demote, Finish};
use quorate_roster::{
    Change, Edit, List, Member, NotChanged, Placement, Promotion, Registrar, RegistrarRequest,
    Registration, RoleChange, Roster, SystemState, TableEdit, Ticket,
};

fn member(host: u64) -> Member {
    Member { votes: true, address: format!("h{host}:1"), ..Member::default() }
}

fn founders() -> List {
    (1..=3).map(|id| (NodeId(id), member(id))).collect()
}

/// Nodes 1 and 4 are in one rack, 2 and 5 in another, and 3 and 6 in a third.
fn registration(id: u64) -> Registration {
    Registration {
        incarnation: Incarnation(id),
        address: member(id).address,
        rack: format!("r{}", id % 3),
        is_eligible: true,
        memory_bytes: 100,
        disk_bytes: 100,
        build: "1".into(),
        ..Registration::default()
    }
}

fn begin(candidate: u64, replaces: Option<u64>) -> RoleChange {
    Begin(Promotion { candidate: NodeId(candidate), replaces: replaces.map(NodeId) })
}

/// Voters 1 to 3 and workers 4 to 6.
struct Cluster {
    registry: SystemState,
    index: u64,
}

impl Cluster {
    fn new() -> Self {
        let mut cluster = Self { registry: SystemState::default(), index: 0 };
        (1..=6).for_each(|id| cluster.register(id));
        cluster
    }

    fn placement(&self) -> Placement {
        let first = || Roster { members: founders(), ..Roster::default() };
        let roster = self.registry.roster().cloned().unwrap_or_else(first);
        Placement { roster, table: self.registry.table().clone() }
    }

    fn edit(&mut self, edit: Edit) -> Result<(), NotChanged> {
        self.index += 1;
        let change = Change { from: Some(self.placement().roster.version), edit };
        let request = RegistrarRequest::Change { ticket: Ticket(0), change };
        let mut registrar = Registrar::new(NodeId(1), founders(), RequestId(self.index));
        let mut out = Vec::new();
        registrar.step(Time::ZERO, ServiceInput::Requested(request), &self.registry, &mut out);
        let [ServiceOutput::Propose(proposal)] = &out[..] else { panic!("nothing is proposed") };
        self.registry.apply(LogIndex(self.index), proposal.command(), &mut Vec::new()).map(drop)
    }

    fn change(&mut self, change: RoleChange) {
        self.edit(Edit::Role(change)).unwrap();
    }

    fn drain(&mut self, id: u64) {
        self.edit(Edit::Table(TableEdit::Drain(NodeId(id), true))).unwrap();
    }

    fn register(&mut self, id: u64) {
        let node = NodeId(id);
        let registration = Box::new(registration(id));
        let edit = match self.placement().roster.members.contains_key(&node) {
            true => TableEdit::RegisterMember { node, registration, groups: BTreeMap::new() },
            false => TableEdit::RegisterWorkers([(node, *registration)].into()),
        };
        self.edit(Edit::Table(edit)).unwrap();
    }

    /// One letter for each node: voter, learner, worker, or `-`.
    fn roles(&self) -> String {
        let role = |id| self.placement().role(NodeId(id)).map_or("-", |role| &role.name()[..1]);
        (1..=6).map(role).collect()
    }
}

#[test]
fn each_edit_gives_the_expected_roles_or_is_refused() {
    let role = Edit::Role;
    let remove = |id| Edit::Merge { joining: List::new(), leaving: [NodeId(id)].into() };
    let add =
        |id, host| Edit::Merge { joining: [(NodeId(id), member(host))].into(), leaving: [].into() };
    let mut cluster = Cluster::new();
    for (edit, expected) in [
        (add(4, 9), Err("id or address")),
        (add(9, 4), Err("id or address")),
        (add(4, 4), Err("id or address")),
        (role(begin(2, None)), Err("no such worker")),
        (role(Finish(NodeId(4))), Err("not being promoted")),
        (role(begin(4, Some(3))), Ok("vvvlww")),
        (role(begin(5, None)), Err("another worker")),
        (role(Abandon(NodeId(4))), Ok("vvvwww")),
        (role(begin(5, Some(3))), Ok("vvvwlw")),
        (role(Finish(NodeId(5))), Ok("vvwwvw")),
        (role(begin(3, None)), Ok("vvlwvw")),
        (remove(3), Ok("vv-wvw")),
        (role(begin(4, None)), Ok("vv-lvw")),
        (role(Finish(NodeId(4))), Ok("vv-vvw")),
        (remove(4), Ok("vv--vw")),
        (role(Demote(NodeId(6))), Err("neither")),
        (role(Demote(NodeId(1))), Ok("wv--vw")),
        (role(Demote(NodeId(2))), Ok("ww--vw")),
        (role(Demote(NodeId(5))), Err("only voter")),
    ] {
        let before = cluster.placement();
        match (cluster.edit(edit.clone()), expected) {
            (Ok(()), Ok(roles)) => assert_eq!(cluster.roles(), roles, "{edit:?}"),
            (Err(refusal), Err(part)) if refusal.to_string().contains(part) => {
                assert_eq!(cluster.placement(), before, "{edit:?}");
            }
            (found, _) => panic!("{edit:?}: {found:?}"),
        }
    }
}

/// The fixture is a snapshot of version 3, taken while worker 6 replaces voter 3.
#[test]
fn a_snapshot_with_the_table_keeps_its_format() {
    let mut cluster = Cluster::new();
    let set = TableEdit::Set("replace_dead_voters".into(), Some("true".into()));
    let chain = quorate_roster::Replicas::Chain { length: 3, nodes: [1, 2, 5].map(NodeId).into() };
    let to = quorate_roster::GroupRow { service: "redis".into(), shard: 0, replicas: chain };
    let place = TableEdit::PlaceGroup { group: quorate_contracts::GroupId(4), from: None, to };
    for edit in [set, place, TableEdit::RemoveWorker(NodeId(4))] {
        cluster.edit(Edit::Table(edit)).unwrap();
    }
    cluster.drain(5);
    cluster.change(begin(6, Some(3)));
    let mut fixture = &include_bytes!("formats/snapshot-3")[..];
    assert_eq!(SystemState::restore(&mut fixture).unwrap(), cluster.registry);
}
