//! The guard of changes that clients make to the members.

use std::collections::BTreeSet;

use quorate_contracts::NodeId;
use quorate_controller::Impairment;
use quorate_controller::guard::{MemberChange, departure, may_change};
use quorate_controller::restarts::{self, RestartRequest};
use quorate_roster::Convergence::{self, Complete, Settled, Waiting};
use quorate_roster::{Edit, List, Member};

use crate::cluster::{Cluster, Setup, assert_outcome};

/// Parses ids. `l` marks a learner, and `m` a member with a new address.
fn members(text: &str) -> List {
    let member = |word: &str| {
        let id = word[..1].parse().unwrap();
        let address = format!("h{id}:{}", if word.ends_with('m') { 2 } else { 1 });
        (NodeId(id), Member { votes: !word.ends_with('l'), address, ..Member::default() })
    };
    text.split(' ').map(member).collect()
}

fn add_learner(cluster: &mut Cluster) {
    cluster.edit(Edit::Replace(members("1 2 3 7l")));
    cluster.report(7);
}

/// Nodes 8 and 9 run, and wait to be added.
#[test]
fn a_change_needs_a_majority_that_is_well() {
    let well: Setup = |_| {};
    let silent: Setup = |it| it.stop(3, 0);
    let sick: Setup = |it| it.report(3).impairment = Some(Impairment::DiskHangs);
    let cut: Setup = |it| _ = it.report(1).hears.remove(&NodeId(3));
    let silent_and_full: Setup = |it| {
        it.stop(3, 0);
        it.report(2).impairment = Some(Impairment::DiskFull);
    };
    let lagging: Setup = |it| {
        add_learner(it);
        it.lagging = Some(7);
    };
    let restarting: Setup = |it| {
        let begun = it.survey(|survey| restarts::begin(survey, RestartRequest::default()));
        it.apply(begun.unwrap().1.unwrap()).unwrap();
    };
    let cases: [(Setup, &str, Convergence, &str); 21] = [
        (well, "1 3", Waiting, "ok"),
        (well, "1m 2m 3m", Settled, "ok"),
        (well, "8 9", Settled, "ok"),
        (well, "1 7", Settled, "majority"),
        (well, "1 2 3 7", Settled, "ok"),
        (silent, "1 3", Waiting, "majority"),
        (silent, "1 2l 3", Settled, "majority"),
        (silent, "1 2m 3", Waiting, "majority"),
        (silent, "1 3 7", Settled, "majority"),
        (silent, "1 3 8", Settled, "ok"),
        (silent, "1 2", Waiting, "ok"),
        (silent, "1 2 3m", Waiting, "ok"),
        (silent, "1 2 3 7l", Waiting, "ok"),
        (silent_and_full, "1 2", Waiting, "ok"),
        (sick, "1 3", Waiting, "majority"),
        (sick, "1 2", Waiting, "ok"),
        (cut, "1 3", Waiting, "n1 does not hear n3"),
        (add_learner, "1 2 3 7", Complete, "ok"),
        (lagging, "1 2 3 7", Complete, "n7 has not caught up"),
        (restarting, "1 3", Waiting, "rolling restart"),
        (restarting, "1 2 3 7l", Waiting, "ok"),
    ];
    for (row, (setup, after, stage, expected)) in cases.into_iter().enumerate() {
        let mut cluster = Cluster::new();
        setup(&mut cluster);
        let applicants = &BTreeSet::from([NodeId(8), NodeId(9)]);
        let change = MemberChange { members: &members(after), stage, applicants };
        assert_outcome(
            &format!("row {row}"),
            cluster.survey(|it| may_change(it, change)),
            expected,
        );
    }
}

#[test]
fn no_member_leaves_with_data_that_has_no_other_running_replica() {
    for (silent, holders, is_loss) in [
        (None, &[3][..], true),
        (None, &[3, 4], false),
        (None, &[2], false),
        (Some(4), &[3, 4], true),
        (Some(4), &[4], false),
        (Some(3), &[3], true),
        (Some(3), &[3, 4], false),
    ] {
        let mut cluster = Cluster::new();
        silent.into_iter().for_each(|id| cluster.stop(id, 0));
        let departure = cluster.survey(|it| departure(it, [NodeId(3)].into()));
        let found = departure.takes_last_of(holders.iter().copied().map(NodeId));
        assert_eq!(found, is_loss, "n3 leaves {holders:?}, and {silent:?} is silent");
    }
}
