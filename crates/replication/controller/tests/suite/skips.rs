//! The two steps of a skip.

use quorate_contracts::{EntryId, GroupId, LogIndex, NodeId, Term, WireFormat};
use quorate_controller::{Impairment, Refusal, ReplicaReport, Report, Survey, skips};
use quorate_raft::Skip;
use quorate_roster::{Change, Edit, NotChanged, RoleChange, Section};

use crate::cluster::{Cluster, Setup, assert_outcome};

const GROUP: GroupId = GroupId::KEY_VALUE;
const ENTRY: EntryId = EntryId::new(LogIndex(17), Term(3));
const DEMOTE: Edit = Edit::Role(RoleChange::Demote(NodeId(3)));

fn replica(cluster: &mut Cluster, id: u64) -> &mut ReplicaReport {
    cluster.report(id).replicas.entry(GROUP).or_default()
}

fn parked() -> Cluster {
    let mut cluster = Cluster::new();
    for id in 1..=3 {
        *replica(&mut cluster, id) =
            ReplicaReport { applied: LogIndex(16), stuck_at: Some(ENTRY), has_promised: false };
    }
    cluster
}

fn apply_entry(cluster: &mut Cluster) {
    *replica(cluster, 3) = ReplicaReport { applied: ENTRY.index, ..ReplicaReport::default() };
}

fn lose_report(cluster: &mut Cluster) {
    cluster.stop(3, 0);
    cluster.report(1).hears.insert(NodeId(3));
}

fn propose(cluster: &Cluster, give_up: &[u64]) -> Result<Change, Refusal> {
    let give_up = give_up.iter().copied().map(NodeId).collect();
    cluster.survey(|survey| skips::propose(survey, GROUP, ENTRY, &give_up))
}

/// Nodes 1 and 2 have promised.
fn proposed(mut cluster: Cluster, give_up: &[u64]) -> Cluster {
    cluster.apply(propose(&cluster, give_up).unwrap()).unwrap();
    (1..=2).for_each(|id| replica(&mut cluster, id).has_promised = true);
    cluster
}

fn state(cluster: &Cluster) -> Option<Skip> {
    cluster.survey(|survey| skips::all(survey.view).unwrap().get(&GROUP)?.get(&ENTRY).copied())
}

#[test]
fn a_skip_is_proposed_only_if_every_replica_is_stuck_at_the_entry_or_given_up() {
    const OTHER_TERM: Option<EntryId> = Some(EntryId::new(ENTRY.index, Term(4)));
    let cases: [(&str, Setup, &[u64], &str); 12] = [
        ("all are stuck", |_| {}, &[], "ok"),
        ("a worker is down", |it| it.stop(5, 0), &[], "ok"),
        ("another term", |it| replica(it, 3).stuck_at = OTHER_TERM, &[], "stuck at the entry 17@4"),
        ("one has applied it", apply_entry, &[], "n3 has applied"),
        ("one is behind", |it| replica(it, 3).stuck_at = None, &[], "n3 has not failed"),
        ("an old promise", |it| replica(it, 3).has_promised = true, &[], "withdrawn"),
        ("one is absent", |it| it.stop(3, 0), &[], "--lose-writes-of 3"),
        ("only its report is lost", lose_report, &[], "n3 is running, but"),
        ("it is given up", |it| it.stop(3, 0), &[3], "ok"),
        ("it answers", |_| {}, &[3], "n3 is running"),
        ("it is no replica", |it| it.stop(5, 0), &[5], "n5 is neither"),
        ("two are given up", |it| (2..=3).for_each(|id| it.stop(id, 0)), &[2, 3], "no majority"),
    ];
    for (what, setup, give_up, expected) in cases {
        let mut cluster = parked();
        setup(&mut cluster);
        assert_outcome(what, propose(&cluster, give_up), expected);
    }
    let of_system = parked().survey(|it| skips::propose(it, GroupId::SYSTEM, ENTRY, &[].into()));
    assert_outcome("the system group", of_system, "its own entry");
}

#[test]
fn a_proposal_is_decided_once_all_have_promised_and_withdrawn_if_one_may_have_applied_it() {
    let cases: [(&str, Setup, Option<Skip>); 7] = [
        ("one has not promised", |it| replica(it, 3).has_promised = false, Some(Skip::Proposed)),
        ("one is silent", |it| it.stop(3, 0), Some(Skip::Proposed)),
        ("all have promised", |_| {}, Some(Skip::Decided)),
        ("one has applied it", apply_entry, None),
        ("one has restarted", |it| it.report(3).run.0 += 1, None),
        ("one has left", |it| it.edit(DEMOTE), None),
        ("time is up", |it| it.unix_s += skips::TIMEOUT_S, None),
    ];
    for (what, setup, expected) in cases {
        let mut cluster = proposed(parked(), &[]);
        replica(&mut cluster, 3).has_promised = true;
        setup(&mut cluster);
        cluster.lead(1);
        assert_eq!(state(&cluster), expected, "{what}");
    }
}

#[test]
fn a_promise_counts_only_from_a_node_that_has_the_proposal() {
    let mut cluster = proposed(parked(), &[]);
    replica(&mut cluster, 3).has_promised = true;
    let with_lag = |lag: u64| {
        cluster.survey(|survey| {
            let mut reports = survey.reports.clone();
            reports.get_mut(&NodeId(3)).unwrap().records -= lag;
            skips::advance(Survey { reports: &reports, ..survey }).is_some()
        })
    };
    assert_eq!([with_lag(0), with_lag(1)], [true, false]);
}

#[test]
fn a_decided_skip_outlasts_a_late_withdrawal_but_not_a_recovery() {
    let mut cluster = parked();
    cluster.stop(3, 0);
    let mut cluster = proposed(cluster, &[3]);
    let decision = cluster.survey(skips::advance).unwrap();
    cluster.unix_s += skips::TIMEOUT_S;
    let withdrawal = cluster.survey(skips::advance).unwrap();
    cluster.apply(decision).unwrap();
    assert_eq!(cluster.apply(withdrawal), Err(NotChanged::OtherVersion));
    assert_eq!((cluster.survey(skips::advance), state(&cluster)), (None, Some(Skip::Decided)));
    assert_outcome("again", propose(&cluster, &[3]), "has been skipped");
    cluster.id += 1;
    assert_eq!(state(&cluster), None);
}

#[test]
fn the_record_of_level_7_keeps_its_meaning() {
    const RECORD: &str = r#"{"group":2,"index":17,"term":3,"is_decided":true,"roster":0,"runs":{"1":1,"2":2},"expires_unix_s":1000030}"#;
    let mut cluster = parked();
    cluster.store(|records| vec![records.put(Section::CONTROLLER, "skip/7/2/17@3", RECORD)]);
    assert_eq!(state(&cluster), Some(Skip::Decided));
    assert_outcome("again", propose(&cluster, &[]), "has been skipped");
}

#[test]
fn only_the_full_report_has_the_replicas() {
    let short = Report { impairment: Some(Impairment::ReplicaFailed), ..Report::default() };
    let replicas = parked().report(1).replicas.clone();
    let full = Report { replicas, ..short.clone() };
    assert_eq!(full.to_bytes(), short.to_bytes());
    assert_eq!(Report::from_full_bytes(&full.to_full_bytes()), Ok(full));
}
