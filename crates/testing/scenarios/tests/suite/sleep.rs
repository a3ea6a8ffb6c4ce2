//! Tests hibernation of idle groups (RAFT-23). They must send no messages, fail over as fast as active groups, and wake
//! for new work despite faults.

use std::collections::BTreeSet;
use std::time::Duration;

use quorate_contracts::{NodeId, Random, Time};
use quorate_raft::Timing;
use quorate_scenarios::ledger::{Clerk, LedgerReply, LedgerRequest};
use quorate_sim::{LinkProfile, NetworkOptions, World, WorldOptions};

use crate::support::{ledgers, run, take_acknowledged, write};

const SLEEPS_AFTER: Duration = Duration::from_millis(500);

fn cluster(seed: u64, nodes: u64, network: NetworkOptions) -> World<Clerk> {
    let timing = Timing { hibernate_after: Some(SLEEPS_AFTER), ..Timing::default() };
    let options =
        WorldOptions { nodes, network, timing, measure: true, ..WorldOptions::production() };
    ledgers(seed, options)
}

/// Returns a hibernating three-server cluster and its leader.
fn asleep(seed: u64) -> (World<Clerk>, NodeId) {
    let mut world = cluster(seed, 3, NetworkOptions::default());
    run(&mut world, 5_000);
    assert!(world.up().all(|replica| replica.raft().is_hibernating()));
    let leader = world.leader().expect("somebody was elected");
    (world, leader)
}

/// Returns how long it takes for a server other than `old` to become the leader.
fn time_without_leader(world: &mut World<Clerk>, old: NodeId) -> Duration {
    let since = world.now();
    while world.leader().is_none_or(|leader| leader == old) {
        run(world, 1);
        assert!(world.now().since(since) < Duration::from_secs(10), "nobody is elected");
    }
    world.now().since(since)
}

/// RAFT-14, RAFT-23: an idle group sends no messages for an hour.
#[test]
fn an_idle_group_sends_nothing() {
    let (mut world, _) = asleep(1);
    let count = |world: &World<Clerk>| {
        let names = ["Heartbeat", "AppendEntries", "Accepted", "RequestPreVote", "Hibernate"];
        names.map(|name| world.traffic().sent(name))
    };
    let before = count(&world);
    run(&mut world, 3_600_000);
    assert_eq!(count(&world), before);
}

/// RAFT-3, RAFT-23: a hibernating group detects a leader crash when the connections close. If the
/// leader's machine fails, the group detects the missing keep-alives instead.
#[test]
fn a_dead_leader_of_a_sleeping_group_is_replaced_within_a_second() {
    let Timing { election_min, .. } = Timing::default();
    for seed in 0..50 {
        let (mut world, leader) = asleep(seed);
        world.crash(leader, true);
        let took = time_without_leader(&mut world, leader);
        assert!(took < Duration::from_millis(500), "seed {seed}: {took:?} after a close");

        let (mut world, leader) = asleep(seed);
        world.crash(leader, false);
        let took = time_without_leader(&mut world, leader);
        assert!(took < 2 * election_min, "seed {seed}: {took:?} after silence");
    }
}

/// RAFT-23: a client request to any server wakes the group.
#[test]
fn a_write_and_a_read_wake_a_sleeping_group() {
    for server in 1..=3 {
        let (mut world, _) = asleep(server);
        write(&mut world, NodeId(server), 7);
        run(&mut world, 100);
        world.request(NodeId(server), LedgerRequest::Read(1)).expect("no property is violated");
        run(&mut world, 100);
        let replies = world.take_replies();
        assert!(
            replies.iter().any(|(_, reply)| matches!(reply, LedgerReply::Written { value: 7, .. }))
        );
        assert!(
            replies.iter().any(|(_, reply)| matches!(reply, LedgerReply::Read { .. })),
            "{replies:?}"
        );
        run(&mut world, 3_000);
        assert!(world.up().all(|replica| replica.raft().is_hibernating()), "and it sleeps again");
    }
}

/// RAFT-23, RAFT-25: injects crashes, pauses, cut links and late messages, mostly as groups enter hibernation.
/// Acknowledged writes survive, and all writes succeed once faults stop.
#[test]
fn random_faults_leave_no_group_hibernating_with_pending_work() {
    let late = LinkProfile {
        loss_ppm: 20_000,
        duplicate_ppm: 50_000,
        late_ppm: 50_000,
        delay_max: Duration::from_millis(5),
        ..LinkProfile::default()
    };
    for seed in 0..60 {
        let mut random = Random::new(seed);
        let nodes = [3, 3, 5, 4][random.below(4) as usize];
        let mut world = cluster(seed, nodes, NetworkOptions::both(late));
        let mut next = 1;
        let mut written = BTreeSet::new();
        for _ in 0..120 {
            let id = NodeId(1 + random.below(nodes));
            let other = NodeId(1 + random.below(nodes));
            match random.below(12) {
                0 => world.crash(id, random.chance_ppm(700_000)),
                1 | 2 => world.restart(id),
                3 => world.pause(id, Duration::from_millis(random.between(10, 4_000))),
                4 => world.isolate(id),
                5 if id != other => world.cut_one_way(id, other),
                6 | 7 => world.heal(),
                8 | 9 => {
                    write(&mut world, id, next);
                    next += 1;
                }
                _ => {}
            }
            run(&mut world, random.between(1, 1_500));
            written.extend(take_acknowledged(&mut world));
        }
        world.heal();
        world.make_network(NetworkOptions::default());
        world.restart_all();
        run(&mut world, 10_000);
        let last_words = world.now();
        write(&mut world, NodeId(1), next);
        run(&mut world, 20_000);
        written.extend(take_acknowledged(&mut world));
        assert_all_have(&world, &written, next, seed, last_words);
    }
}

fn assert_all_have(
    world: &World<Clerk>,
    written: &BTreeSet<u64>,
    last: u64,
    seed: u64,
    since: Time,
) {
    assert_eq!(world.traffic().sent("Reverted"), 0, "seed {seed}: no disk lost anything");
    assert!(written.contains(&last), "seed {seed}: nobody took {last} after {since}");
    for replica in world.up() {
        let values = replica.machine().values();
        assert!(written.iter().all(|value| values.contains(value)), "seed {seed}: {values:?}");
    }
}
