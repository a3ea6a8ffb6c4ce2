//! Promotions, demotions and the replacement of dead voters, on the system group's state machine.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use quorate_contracts::{
    Incarnation, LogIndex, NodeId, RequestId, Service, ServiceInput, ServiceOutput, StateMachine,
    Time,
};
use quorate_roster::RoleChange::{Abandon, Begin, Demote, Finish};
use quorate_roster::{
    Change, Edit, List, Member, NotChanged, Placement, Policy, Promotion, Registrar,
    RegistrarRequest, Registration, Registry, Replacer, Report, RoleChange, Roster, Silences,
    Survey, TableEdit, Ticket,
};

const DELAY_MS: u64 = 60_000;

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

/// Voters 1 to 3 and workers 4 to 6, as leader 1 sees them. Voter 3 has been dead for long.
struct Cluster {
    registry: Registry,
    index: u64,
    policy: Policy,
    /// How long each member that answers has not heard voter 3.
    silent_ms: BTreeMap<u64, u64>,
    lagging: Option<u64>,
    candidate_silent_ms: Option<u64>,
    linked: BTreeSet<NodeId>,
    replacer: Replacer,
}

impl Cluster {
    fn new() -> Self {
        let delay = Some(Duration::from_millis(DELAY_MS));
        let mut cluster = Self {
            registry: Registry::default(),
            index: 0,
            policy: Policy { delay, memory_bytes: 50, disk_bytes: 50 },
            silent_ms: [(1, DELAY_MS), (2, DELAY_MS)].into(),
            lagging: None,
            candidate_silent_ms: None,
            linked: (4..=6).map(NodeId).collect(),
            replacer: Replacer::default(),
        };
        (1..=6).for_each(|id| cluster.register(id, |_| {}));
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

    fn register(&mut self, id: u64, adjust: fn(&mut Registration)) {
        let (node, mut registration) = (NodeId(id), Box::new(registration(id)));
        adjust(&mut registration);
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

    fn decide(&mut self, at_s: u64) -> Option<RoleChange> {
        let placement = self.placement();
        let report = |(id, ms): (&u64, &u64)| {
            let candidate = self.candidate_silent_ms.map(|ms| (NodeId(6), ms));
            let silent_ms = candidate.into_iter().chain([(NodeId(3), *ms)]).collect();
            let (version, is_through) = (placement.roster.version, self.lagging != Some(*id));
            (NodeId(*id), Report { version, is_through, silent_ms })
        };
        let reports = &self.silent_ms.iter().map(report).collect();
        let survey =
            Survey { leader: NodeId(1), placement: &placement, reports, linked: &self.linked };
        self.replacer.next(Time::from_millis(at_s * 1_000), self.policy, survey)
    }
}

type Setup = fn(&mut Cluster);

#[test]
fn a_dead_voter_is_replaced_by_the_best_worker() {
    let cases: [(&str, Setup, Option<u64>); 15] = [
        ("the rack that has no other voter", |_| {}, Some(6)),
        ("the setting is off", |it| it.policy.delay = None, None),
        ("one voter has heard it lately", |it| _ = it.silent_ms.insert(2, DELAY_MS - 1), None),
        ("only the leader answers", |it| _ = it.silent_ms.remove(&2), None),
        ("it has just answered", |it| _ = it.silent_ms.insert(3, 0), None),
        ("another change is under way", |it| it.lagging = Some(1), None),
        ("a member is upgraded", |it| it.register(2, |it| it.build = "2".into()), None),
        ("a worker is upgraded", |it| it.register(6, |it| it.build = "2".into()), Some(4)),
        ("not eligible", |it| it.register(6, |it| it.is_eligible = false), Some(4)),
        ("too little memory", |it| it.register(6, |it| it.memory_bytes = 49), Some(4)),
        ("too small a disk", |it| it.register(6, |it| it.disk_bytes = 49), Some(4)),
        ("draining", |it| it.drain(6), Some(4)),
        ("not connected", |it| _ = it.linked.remove(&NodeId(6)), Some(4)),
        ("it has failed before", |it| it.replacer.pass_over(Time::ZERO, NodeId(6)), Some(4)),
        ("no worker is connected", |it| it.linked.clear(), None),
    ];
    for (what, setup, candidate) in cases {
        let mut cluster = Cluster::new();
        setup(&mut cluster);
        assert_eq!(cluster.decide(0), candidate.map(|id| begin(id, Some(3))), "{what}");
    }
}

#[test]
fn a_promotion_is_finished_or_given_up() {
    let (finish, abandon) = (Some(Finish(NodeId(6))), Some(Abandon(NodeId(6))));
    let cases: [(&str, Setup, Option<RoleChange>); 9] = [
        ("it has caught up", |_| {}, finish),
        ("it is catching up", |it| it.lagging = Some(6), None),
        ("it is restarting", |it| _ = it.silent_ms.remove(&6), None),
        ("it has died", |it| it.candidate_silent_ms = Some(15_000), abandon),
        ("it is drained", |it| it.drain(6), abandon),
        ("the old voter is back", |it| _ = it.silent_ms.insert(3, 0), abandon),
        ("the setting was turned off", |it| it.policy.delay = None, abandon),
        ("an upgrade has begun", |it| it.register(2, |it| it.build = "2".into()), None),
        ("it is a majority with the leader", |it| _ = it.silent_ms.remove(&2), finish),
    ];
    for (what, setup, expected) in cases {
        let mut cluster = Cluster::new();
        cluster.change(begin(6, Some(3)));
        cluster.silent_ms.insert(6, 0);
        setup(&mut cluster);
        assert_eq!(cluster.decide(0), expected, "{what}");
    }
}

#[test]
fn a_candidate_that_never_catches_up_makes_way_for_another() {
    let mut cluster = Cluster::new();
    cluster.change(begin(6, Some(3)));
    assert_eq!((cluster.decide(10), cluster.decide(3_609)), (None, None));
    assert_eq!(cluster.decide(3_610), Some(Abandon(NodeId(6))));
    cluster.change(Abandon(NodeId(6)));
    assert_eq!(cluster.decide(3_611), Some(begin(4, Some(3))));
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

#[test]
fn silence_counts_only_while_a_majority_is_heard() {
    let roster = Roster { members: founders(), ..Roster::default() };
    let mut silences = Silences::default();
    for (at_ms, heard, silent_ms) in [
        (0, &[1, 2, 3][..], None),
        (10, &[1, 2], Some(0)),
        (30, &[1, 2], Some(20)),
        (40, &[1], Some(0)),
        (45, &[1, 2], Some(5)),
        (50, &[1, 3], None),
    ] {
        let now = Time::from_millis(at_ms);
        silences.record(now, &roster, &heard.iter().copied().map(NodeId).collect());
        assert_eq!(silences.durations_ms(now).get(&NodeId(3)).copied(), silent_ms, "{at_ms}");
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
    assert_eq!(Registry::restore(&mut fixture).unwrap(), cluster.registry);
}
