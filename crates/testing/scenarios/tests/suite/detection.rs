//! Tests adaptive failure detection. A leader can fail without closing its connections, and must
//! still be replaced quickly.

use std::time::Duration;

use quorate_contracts::{NodeId, Random, Term};
use quorate_raft::Timing;
use quorate_scenarios::ledger::Clerk;
use quorate_sim::{LinkProfile, NetworkOptions, World, WorldOptions};

use crate::support::ledgers;

const MS: Duration = Duration::from_millis(1);

/// Returns a cluster that has a leader. With an odd seed, its group is hibernating.
fn cluster(seed: u64, network: NetworkOptions) -> World<Clerk> {
    let timing = Timing { hibernate_after: (seed % 2 == 1).then(|| 500 * MS), ..Timing::default() };
    let options = WorldOptions {
        timing,
        network,
        adaptive_detection: true,
        drift_ppm_max: 500,
        ..WorldOptions::production()
    };
    let mut world = ledgers(seed, options);
    world.run_for((10_000 + seed as u32) * MS).unwrap();
    world
}

fn terms(world: &World<Clerk>) -> Vec<Term> {
    world.up().map(|replica| replica.status().term).collect()
}

/// RAFT-3: the election timeout is a second, but a silent leader is replaced sooner.
#[test]
fn a_silent_leader_is_replaced_within_600_ms() {
    type Failure = fn(&mut World<Clerk>, NodeId);
    let failures: [(&str, Failure); 3] = [
        ("stopped", |world, leader| world.pause(leader, 60_000 * MS)),
        ("vanished", |world, leader| world.crash(leader, false)),
        ("cut off", |world, leader| world.isolate(leader)),
    ];
    for (name, fail) in failures {
        for seed in 0..100 {
            let mut world = cluster(seed, NetworkOptions::default());
            let old = world.leader().unwrap();
            fail(&mut world, old);
            world.run_for(600 * MS).unwrap();
            assert!(world.leader().is_some_and(|new| new != old), "{name}, seed {seed}");
        }
    }
}

/// RAFT-6: there is no election if the leader pauses for up to 200 ms, or a follower for any time.
#[test]
fn a_busy_machine_or_a_slow_network_causes_no_election() {
    let far = LinkProfile { delay_min: 75 * MS, delay_max: 80 * MS, ..LinkProfile::default() };
    for seed in 0..20 {
        let network = NetworkOptions::both(if seed < 10 { LinkProfile::default() } else { far });
        let mut world = cluster(seed, network);
        let mut random = Random::new(seed);
        let leader = world.leader().unwrap();
        let before = terms(&world);
        for _ in 0..100 {
            let node = NodeId(random.between(1, 4));
            let pause = random.below(if node == leader { 200 } else { 3_000 }) as u32 * MS;
            world.pause(node, pause);
            world.run_for(pause + 500 * MS).unwrap();
        }
        assert_eq!(terms(&world), before, "seed {seed}");
    }
}

/// RAFT-1: wrong suspicions violate no safety property, and the servers agree on a term afterwards.
#[test]
fn the_cluster_converges_on_a_leader_after_random_pauses_and_partitions() {
    for seed in 0..50 {
        let mut world = cluster(seed, NetworkOptions::default());
        let mut random = Random::new(seed);
        for _ in 0..50 {
            let [a, b] = [(); 2].map(|()| NodeId(random.between(1, 4)));
            match random.below(3) {
                0 => world.pause(a, random.below(1_500) as u32 * MS),
                1 if a != b => world.cut_one_way(a, b),
                _ => world.heal(),
            }
            world.run_for(random.below(1_000) as u32 * MS).unwrap();
        }
        world.heal();
        world.run_for(10_000 * MS).unwrap();
        let agree = terms(&world).windows(2).all(|pair| pair[0] == pair[1]);
        assert!(world.leader().is_some() && agree, "seed {seed}");
    }
}
