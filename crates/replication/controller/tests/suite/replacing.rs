//! Workers replace dead voters, and fill vacancies.

use quorate_contracts::{NodeId, Time};
use quorate_controller::{Silences, Step};
use quorate_roster::RoleChange::{Abandon, Begin, Finish};
use quorate_roster::{Edit, Promotion, RoleChange, Section, node_name};

use crate::cluster::{Cluster, DELAY_MS, Setup};

fn begin(candidate: u64, replaces: Option<u64>) -> RoleChange {
    Begin(Promotion { candidate: NodeId(candidate), replaces: replaces.map(NodeId) })
}

fn without_voter_3() -> Cluster {
    let mut cluster = Cluster::new();
    cluster.stop(3, DELAY_MS);
    cluster
}

fn revoke_6(cluster: &mut Cluster) {
    cluster.store(|records| vec![records.put(Section::REVOKED, &node_name(NodeId(6)), "")]);
}

fn decide(cluster: &mut Cluster, at_s: u64) -> Option<RoleChange> {
    cluster.steps(at_s).into_iter().find_map(|step| match step {
        Step::Propose(decision) => match decision.change.edit {
            Edit::Role(change) => Some(change),
            _ => None,
        },
        Step::Restart { .. } => None,
    })
}

#[test]
fn a_dead_voter_is_replaced_by_the_best_worker() {
    let cases: [(&str, Setup, Option<u64>); 16] = [
        ("the rack that has no other voter", |_| {}, Some(6)),
        ("the setting is off", |it| it.policy.delay = None, None),
        ("one voter has heard it lately", |it| it.report(2).roster.silent_ms.clear(), None),
        ("only the leader answers", |it| it.stop(2, 0), None),
        ("it has just answered", |it| _ = it.report(3), None),
        ("another change is under way", |it| it.lagging = Some(1), None),
        ("a member is upgraded", |it| it.register(2, |it| it.build = "2".into()), None),
        ("a worker is upgraded", |it| it.register(6, |it| it.build = "2".into()), Some(4)),
        ("not eligible", |it| it.register(6, |it| it.is_eligible = false), Some(4)),
        ("too little memory", |it| it.register(6, |it| it.memory_bytes = 49), Some(4)),
        ("too small a disk", |it| it.register(6, |it| it.disk_bytes = 49), Some(4)),
        ("draining", |it| it.drain(6), Some(4)),
        ("revoked", revoke_6, Some(4)),
        ("not connected", |it| it.stop(6, 0), Some(4)),
        ("it has failed before", |it| it.controller.pass_over(Time::ZERO, NodeId(6)), Some(4)),
        ("no worker is connected", |it| (4..=6).for_each(|id| it.stop(id, 0)), None),
    ];
    for (what, setup, candidate) in cases {
        let mut cluster = without_voter_3();
        setup(&mut cluster);
        assert_eq!(decide(&mut cluster, 0), candidate.map(|id| begin(id, Some(3))), "{what}");
    }
}

#[test]
fn a_promotion_is_finished_or_given_up() {
    let finish = Some(Finish(NodeId(6)));
    let abandon = Some(Abandon(NodeId(6)));
    let cases: [(&str, Setup, Option<RoleChange>); 11] = [
        ("it has caught up", |_| {}, finish),
        ("it is catching up", |it| it.lagging = Some(6), None),
        ("it is restarting", |it| it.stop(6, 1_000), None),
        ("it has died", |it| it.stop(6, 15_000), abandon),
        ("it is drained", |it| it.drain(6), abandon),
        ("it is revoked", revoke_6, abandon),
        ("its build is too old", |it| it.report(6).build_level -= 1, abandon),
        ("the old voter is back", |it| _ = it.report(3), abandon),
        ("the setting was turned off", |it| it.policy.delay = None, abandon),
        ("an upgrade has begun", |it| it.register(2, |it| it.build = "2".into()), None),
        ("it is a majority with the leader", |it| it.stop(2, 0), finish),
    ];
    for (what, setup, expected) in cases {
        let mut cluster = without_voter_3();
        cluster.edit(Edit::Role(begin(6, Some(3))));
        setup(&mut cluster);
        assert_eq!(decide(&mut cluster, 0), expected, "{what}");
    }
}

#[test]
fn a_candidate_that_never_catches_up_makes_way_for_another() {
    let mut cluster = without_voter_3();
    cluster.edit(Edit::Role(begin(6, Some(3))));
    cluster.lagging = Some(6);
    assert_eq!([decide(&mut cluster, 10), decide(&mut cluster, 3_609)], [None, None]);
    assert_eq!(decide(&mut cluster, 3_610), Some(Abandon(NodeId(6))));
    cluster.edit(Edit::Role(Abandon(NodeId(6))));
    assert_eq!(decide(&mut cluster, 3_611), Some(begin(4, Some(3))));
}

#[test]
fn the_setting_grows_a_cluster_and_never_shrinks_it() {
    for (setting, voters) in [(1, 3), (3, 3), (5, 5), (7, 6)] {
        let mut cluster = Cluster::new();
        cluster.set_voters(setting);
        (0..10).for_each(|at_s| _ = cluster.lead(at_s));
        assert_eq!(cluster.placement().roster.voters().len(), voters, "voters = {setting}");
    }
}

#[test]
fn silence_counts_only_while_a_majority_is_heard() {
    let roster = Cluster::new().placement().roster;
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
