//! Tests the decisions that the simulator does not reach: long back-offs and learners.

use std::sync::Arc;
use std::time::Duration;

use quorate_contracts::{GroupId, NodeId, Time};
use quorate_roster::{GroupRow, Member, NodeRow, Placement, Replicas, Table};

use super::*;
use crate::ChainKey;

const KEY: ChainKey = ChainKey { service: "chain", group: GroupId(100) };
const PLACED: Needs = Needs { must_run: true, has_files: true };
const SECOND: Duration = Duration::from_secs(1);

/// Voter n1, learner n2, and the workers n3 to n5. A row places the chain on n2, n3 and n4.
fn placement(has_row: bool) -> Placement {
    let mut row = NodeRow { may_work: true, ..NodeRow::default() };
    row.registration.services.insert(KEY.service.into());
    let mut table = Table::default();
    table.nodes.extend((1..=5).map(|node| (NodeId(node), row.clone())));
    let replicas = Replicas::Chain { length: 3, nodes: [2, 3, 4].map(NodeId).into() };
    let group = GroupRow { service: KEY.service.into(), shard: 0, replicas };
    table.groups.extend(has_row.then_some((KEY.group, group)));
    let mut placement = Placement { table: Arc::new(table), ..Placement::default() };
    let member = |node| (NodeId(node), Member { votes: node == 1, ..Member::default() });
    placement.roster.members = [1, 2].map(member).into_iter().collect();
    placement
}

fn placer(node: u64) -> Placer {
    Placer::new(PlacerConfig {
        chain: KEY,
        node: NodeId(node),
        is_worker: node > 2,
        had_files: false,
        replace_after: SECOND,
    })
}

#[test]
fn the_delay_doubles_up_to_ten_seconds_and_ends_with_a_healthy_process() {
    let mut supervisor = ProcessLifecycle::new(false);
    let mut now = Time::ZERO;
    let mut run = |uptime: Duration, is_serving| {
        assert_eq!(supervisor.next_action(now, PLACED), LifecycleAction::Start);
        supervisor.started(now);
        supervisor.set_serving(is_serving);
        let delay = supervisor.ended(now + uptime, Exit::Failed);
        now += uptime + delay;
        delay.as_millis()
    };
    let delays = [(); 10].map(|()| run(Duration::ZERO, true));
    assert_eq!(delays, [0, 100, 200, 400, 800, 1_600, 3_200, 6_400, 10_000, 10_000]);
    assert_eq!(run(SECOND, false), 10_000, "a process that never served is not healthy");
    assert_eq!([run(SECOND, true), run(Duration::ZERO, true)], [0, 100]);
}

#[test]
fn a_node_that_stops_finishes_a_deletion_but_not_a_pause() {
    let mut supervisor = ProcessLifecycle::new(false);
    supervisor.started(Time::ZERO);
    supervisor.stop();
    assert_eq!(supervisor.next_action(Time::ZERO, PLACED), LifecycleAction::Watch);
    supervisor.ended(Time::ZERO, Exit::Retired);
    assert_eq!(
        supervisor.next_action(Time::ZERO, PLACED),
        LifecycleAction::Delete(Deletion::Replica)
    );
    supervisor.deleted(Time::ZERO, false);
    assert_eq!(supervisor.next_action(Time::ZERO, PLACED), LifecycleAction::Exit);
}

#[test]
fn without_a_row_only_a_node_with_files_serves_its_own_clients() {
    let placement = placement(false);
    for (node, has_files, asks) in
        [(1, false, false), (1, true, false), (2, false, true), (3, false, true)]
    {
        let mut placer = placer(node);
        placer.follow(Time::ZERO, &placement, None, || false);
        assert!(!placer.must_run() && !placer.must_ask_for_row(&placement), "n{node} is unused");
        placer.mark_used(Time::ZERO);
        placer.follow(Time::ZERO + 5 * SECOND, &placement, None, || has_files);
        assert_eq!([placer.must_run(), placer.route().is_local], [false, has_files], "n{node}");
        assert_eq!(placer.must_ask_for_row(&placement), asks, "n{node}");
    }
}

#[test]
fn a_voter_relays_what_workers_and_learners_cannot_tell_each_other() {
    let placement = placement(true);
    let mut voter = placer(1);
    voter.follow(Time::ZERO, &placement, None, || false);
    let [learner, n3, n4] = [(2, Path::Members), (3, Path::Link), (4, Path::Link)]
        .map(|(node, path)| (NodeId(node), path));
    assert_eq!(voter.audience(&[NodeId(2)], &[3, 4, 5].map(NodeId)), [learner, n3, n4]);
    assert_eq!(voter.relays(&placement, NodeId(2)), [n3, n4]);
    assert_eq!(voter.relays(&placement, NodeId(3)), [learner, n4]);
    assert_eq!(placer(3).audience(&[], &[NodeId(1)]), [(NodeId(1), Path::Link)]);
}
