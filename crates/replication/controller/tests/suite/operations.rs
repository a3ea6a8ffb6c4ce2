//! The guard, rolling restarts, demotions and levels.

use quorate_contracts::{GroupId, NodeId};
use quorate_controller::guard::{Loss, may_lose};
use quorate_controller::levels::{self, Level};
use quorate_controller::operation::demote;
use quorate_controller::restarts::{self, End, RestartRequest};
use quorate_controller::{Impairment, Refusal, RunId};
use quorate_roster::{Edit, GroupRow, Promotion, Replicas, RoleChange, TableEdit};

use crate::cluster::{Cluster, LEVEL, Setup, assert_outcome};

fn restart(cluster: &mut Cluster, only: &[u64]) -> Result<u64, Refusal> {
    let wish = RestartRequest {
        only: only.iter().copied().map(NodeId).collect(),
        timeout_s: 60,
        ..RestartRequest::default()
    };
    let (id, change) = cluster.survey(|survey| restarts::begin(survey, wish))?;
    change.into_iter().for_each(|change| cluster.apply(change).unwrap());
    Ok(id)
}

fn end(cluster: &Cluster) -> Option<End> {
    cluster.survey(|survey| restarts::last(survey.view)?.end)
}

#[test]
fn the_guard_says_whether_voter_3_can_stop_and_whether_it_can_leave() {
    const PROMOTE: Edit =
        Edit::Role(RoleChange::Begin(Promotion { candidate: NodeId(4), replaces: None }));
    let cases: [(&str, Setup, &str, &str); 12] = [
        ("all is well", |_| {}, "ok", "ok"),
        (
            "it is sick itself",
            |it| it.report(3).impairment = Some(Impairment::DiskHangs),
            "ok",
            "ok",
        ),
        ("it is dead", |it| it.stop(3, 0), "n3 does not answer", "ok"),
        ("another voter is down", |it| it.stop(2, 0), "n2 does not answer", "majority"),
        (
            "a disk hangs",
            |it| it.report(2).impairment = Some(Impairment::DiskHangs),
            "n2 has a disk",
            "majority",
        ),
        ("a voter lags", |it| it.lagging = Some(2), "n2 has not caught up", "ok"),
        ("a worker is down", |it| it.stop(5, 0), "n5 does not answer", "ok"),
        (
            "data lacks replicas",
            |it| it.report(3).shortfall = Some("chunks".into()),
            "chunks",
            "ok",
        ),
        (
            "the link between the others is cut",
            |it| _ = it.report(1).hears.remove(&NodeId(2)),
            "n1 does not hear n2",
            "n1 does not hear n2",
        ),
        ("its own link is cut", |it| _ = it.report(1).hears.remove(&NodeId(3)), "ok", "ok"),
        ("a promotion", |it| it.edit(PROMOTE), "n4 is becoming a voter", "ok"),
        (
            "two voters",
            |it| it.edit(Edit::Role(RoleChange::Demote(NodeId(2)))),
            "fewer than three",
            "ok",
        ),
    ];
    for (what, setup, process, vote) in cases {
        let mut cluster = Cluster::new();
        setup(&mut cluster);
        for (loss, expected) in
            [(Loss::Process { allow_downtime: false }, process), (Loss::Vote, vote)]
        {
            assert_outcome(what, cluster.survey(|it| may_lose(it, NodeId(3), loss)), expected);
        }
    }
}

#[test]
fn workers_restart_first_and_the_leader_last() {
    let mut cluster = Cluster::new();
    restart(&mut cluster, &[1, 2, 5]).unwrap();
    let steps: Vec<String> = (0..40).map(|at_s| cluster.lead(at_s)).collect();
    let restarts: Vec<&str> = steps.iter().filter_map(|it| it.strip_prefix("restarts ")).collect();
    assert_eq!(restarts, ["n5", "n2", "n1"]);
    assert_eq!(end(&cluster), Some(End::Done));
}

#[test]
fn a_restart_waits_for_an_obstacle_and_stops_at_its_timeout() {
    for (back_at_s, expected) in [(50, End::Done), (70, End::Stopped("n2 does not answer".into()))]
    {
        let mut cluster = Cluster::new();
        cluster.policy.delay = None;
        cluster.stop(2, 0);
        restart(&mut cluster, &[3]).unwrap();
        for at_s in 0..100 {
            if at_s == back_at_s {
                cluster.report(2);
                cluster.report(1).hears.insert(NodeId(2));
            }
            assert!(!cluster.lead(at_s).contains("restarts n") || at_s > back_at_s);
        }
        assert_eq!(end(&cluster), Some(expected));
    }
}

#[test]
fn a_restart_stops_at_once_when_only_two_voters_are_left() {
    let mut cluster = Cluster::new();
    restart(&mut cluster, &[1, 2]).unwrap();
    cluster.edit(Edit::Merge { joining: [].into(), leaving: [NodeId(3)].into() });
    assert!(cluster.lead(0).contains("stopped the rolling restart: with fewer than three voters"));
}

#[test]
fn a_node_follows_only_the_order_for_its_present_turn() {
    let mut cluster = Cluster::new();
    let follows =
        |it: &Cluster, run| it.survey(|survey| restarts::is_granted(survey.view, RunId(run)));
    restart(&mut cluster, &[1]).unwrap();
    for (at_s, is_granted) in [(0, false), (1, false), (2, true)] {
        cluster.lead(at_s);
        assert_eq!([follows(&cluster, 1), follows(&cluster, 2)], [is_granted, false], "{at_s} s");
    }
    cluster.apply(cluster.survey(|it| restarts::stop(it.view, "cancelled")).unwrap()).unwrap();
    assert!(!follows(&cluster, 1));
}

#[test]
fn one_operation_runs_at_a_time() {
    let mut cluster = Cluster::new();
    let demotion = |it: &Cluster, id| it.survey(|survey| demote(survey, NodeId(id)));
    let early = demotion(&cluster, 3).unwrap();
    let id = restart(&mut cluster, &[4]).unwrap();
    assert!(cluster.apply(early.wish).is_err(), "a wish from an older view");
    assert_eq!(restart(&mut cluster, &[4]), Ok(id), "the same wish");
    assert_outcome("another restart", restart(&mut cluster, &[5]), "under way");
    assert_outcome("a demotion", demotion(&cluster, 3), "under way");
    (0..10).for_each(|at_s| _ = cluster.lead(at_s));

    cluster.apply(demotion(&cluster, 3).unwrap().wish).unwrap();
    assert_outcome("a restart", restart(&mut cluster, &[5]), "n3 is being demoted");
    assert_outcome("another demotion", demotion(&cluster, 2), "n3 is being demoted");
    assert_eq!(cluster.lead(11), "n3 is a worker");
    assert_outcome("one of two voters", restart(&mut cluster, &[2]), "fewer than three");
    assert_outcome("no such node", restart(&mut cluster, &[9]), "no node 9");
    assert_outcome("a worker", restart(&mut cluster, &[5]), "ok");
    cluster.id += 1;
    assert_outcome("after a recovery", restart(&mut cluster, &[6]), "ok");
}

#[test]
fn a_demotion_respects_the_number_of_voters() {
    for (voters, expected) in [(1, "ok"), (3, "the setting `voters` is 3")] {
        let mut cluster = Cluster::new();
        cluster.set_voters(voters);
        assert_outcome("a voter", cluster.survey(|it| demote(it, NodeId(3))), expected);
        assert_outcome("a worker", cluster.survey(|it| demote(it, NodeId(4))), "neither");
    }
}

#[test]
fn the_level_rises_unless_it_is_held_or_a_member_is_older() {
    let hold: Setup = |it| it.apply(it.survey(|it| levels::hold(it.view).store(it.view))).unwrap();
    let old_replica: Setup = |it| {
        let replicas = Replicas::Chain { length: 1, nodes: [NodeId(5)].into() };
        let to = GroupRow { service: "redis".into(), shard: 0, replicas };
        it.edit(Edit::Table(TableEdit::PlaceGroup { group: GroupId(4), from: None, to }));
        it.report(5).build_level = LEVEL;
    };
    let cases: [(&str, Setup, bool, &str); 8] = [
        ("all are new", |_| {}, true, "ok"),
        ("it is held", hold, false, "ok"),
        ("a host has the file", |it| it.report(2).holds_level = true, false, "n2 has not passed"),
        ("a member is old", |it| it.report(2).build_level = LEVEL, false, "older build: n2"),
        ("a member is down", |it| it.stop(2, 0), false, "n2 does not answer"),
        ("a worker is old", |it| it.report(5).build_level = LEVEL, true, "older build: n5"),
        ("an old worker has a chain's replica", old_replica, false, "older build: n5"),
        ("a worker is down", |it| it.stop(5, 0), true, "ok"),
    ];
    for (what, setup, rises, finish) in cases {
        let mut cluster = Cluster::new();
        (1..=6).for_each(|id| cluster.report(id).build_level += 1);
        setup(&mut cluster);
        let finished = cluster.survey(levels::finish);
        assert!(finished.iter().all(|it| *it == Level { level: LEVEL + 1, is_held: false }));
        assert_outcome(what, finished, finish);
        cluster.lead(0);
        assert_eq!(
            cluster.survey(|it| Level::of(it.view).level),
            LEVEL + u32::from(rises),
            "{what}"
        );
    }
}
