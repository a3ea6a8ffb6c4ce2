//! Simulates replicas, edges and the registry around a model guest. `GUEST_SEEDS=N` runs N seeds of each scenario,
//! from `GUEST_SEED` on.

mod clients;
mod durability;
mod model;
mod world;

use quorate_contracts::{NodeId, Random, WireFormat};
use quorate_guests::Action;
use quorate_replication::{LinkEvent, LinkId, Message};
use world::{ENDPOINTS, NODES, REGISTRY, World};

/// Runs a scenario for each seed. A failure's message starts with the violated property, which `.ci/mutants` reads.
fn for_seeds(usual: u64, scenario: fn(u64)) {
    let variable = |name| std::env::var(name).ok().map(|it| it.parse::<u64>().expect("a number"));
    let first = variable("GUEST_SEED").unwrap_or(1);
    for seed in first..first + variable("GUEST_SEEDS").unwrap_or(usual) {
        let Err(panic) = std::panic::catch_unwind(|| scenario(seed)) else { continue };
        let text =
            panic.downcast_ref::<String>().map(String::as_str).or(panic.downcast_ref().copied());
        let property = text.and_then(|text| text.split_once(':')).map_or("assertion", |it| it.0);
        eprintln!("to replay: GUEST_SEED={seed} GUEST_SEEDS=1");
        panic!("caught by {property} after {} seeds", seed - first + 1);
    }
}

fn inject_fault(world: &mut World) {
    let random = &mut world.network.random;
    let ms = random.below(2_500);
    let coin = random.below(2) == 0;
    let [node, place] = [3, ENDPOINTS].map(|count| NodeId(1 + random.below(count)));
    let until = world.network.now_ms + ms;
    match random.below(9) {
        // A move briefly leaves the guest without a backup, so the guest cannot survive a crash
        // during a move.
        0..3 if world.pair().is_some() && world.record().target.is_none() => world.kill(node, coin),
        3 => _ = world.processes.entry(node).and_modify(|it| it.frozen_until_ms = until),
        4 => world.isolate(place, ms),
        5 if coin => world.network.cut_one_way(node, place, ms),
        5 => world.network.cut_one_way(place, node, ms),
        6 if world.pair().is_some() => world.commit(Action::Move(Some(node))),
        _ => (0..3).for_each(|_| world.network.break_any()),
    }
}

/// VM-1, VM-3, VM-5: under crashes, pauses, partitions, broken links and moves, clients see one guest that never fails.
#[test]
fn random_faults() {
    for_seeds(100, |seed| {
        let mut world = World::new(seed);
        world.can_capture = !seed.is_multiple_of(4);
        for _ in 0..16 {
            let calm_ms = world.network.random.below(900);
            world.run(calm_ms);
            inject_fault(&mut world);
        }
        world.finish();
    });
}

/// VM-2, VM-3: the same run is repeated, and the primary dies one step later each time: after each
/// input, turn, flush and acknowledgement. The primary's last messages arrive in one variant, and
/// may be lost in the other.
#[test]
fn every_kill_point() {
    const POINTS: u64 = 300;
    for_seeds(2 * POINTS, |seed| {
        let run = (seed - 1) / (2 * POINTS);
        let point = (seed - 1) / 2 % POINTS;
        let mut world = World::new(run);
        world.kills_cut_power = seed.is_multiple_of(2);
        let [primary, _] = world.protected();
        world.run(700);
        world.process(primary).fuse = point;
        world.run_until("Progress: no failover", |world| world.record().failovers == 1);
        world.run(100);
        world.finish();
    });
}

/// VM-6: a new backup is created automatically, from a capture or by replay. It can take over as
/// soon as it is in the view, even if it has not received that view yet.
#[test]
fn new_backups() {
    for_seeds(40, |seed| {
        let mut world = World::new(seed);
        world.can_capture = seed.is_multiple_of(2);
        for round in 0..5 {
            let [primary, _] = world.protected();
            world.kill(primary, round != 2);
        }
        world.finish();
        assert_eq!(world.record().failovers, 5);
    });
}

/// VM-5: replicas that are partitioned from each other and from the majority release no output.
/// When the partition heals, one replica continues and the other halts.
#[test]
fn no_majority() {
    for_seeds(20, |seed| {
        let mut world = World::new(seed);
        let pair = world.protected();
        let incarnations = pair.map(|node| world.process(node).incarnation);
        world.run(600);
        world.cut(pair[0], pair[1], 4_000);
        world.isolate(REGISTRY, 4_000);
        world.run(100);
        let replies = world.history.len();
        world.run(3_800);
        assert!(world.history.len() == replies, "No split brain: output left without arbitration");
        world.run(1_000);
        world.finish();
        let survivors =
            world.processes.values().filter(|it| incarnations.contains(&it.incarnation)).count();
        assert!(survivors == 1, "No split brain: {survivors} of the pair are running");
    });
}

/// VM-4: the primary slows down to the pace of its backup.
#[test]
fn slow_backup() {
    for_seeds(10, |seed| {
        let mut world = World::new(seed);
        let [primary, backup] = world.protected();
        world.process(backup).turn_ms = 12;
        let mut lag_max_us = 0;
        for _ in 0..200 {
            world.run(100);
            lag_max_us = lag_max_us.max(world.process(primary).replica.stats().lag_us);
        }
        assert!(
            (250_000..5_000_000).contains(&lag_max_us),
            "Bounded lag: it reached {lag_max_us} us"
        );
        assert_eq!(world.pair(), Some([primary, backup]));
        world.finish();
    });
}

/// VM-7: a backup with a flipped bit is discarded and replaced, so the next failover is clean.
#[test]
fn divergence() {
    for_seeds(20, |seed| {
        let mut world = World::new(seed);
        let [primary, backup] = world.protected();
        world.process(backup).guest.as_mut().expect("it runs").hash ^= 1;
        world.run(500);
        assert!(
            world.faults.pop().is_some_and(|it| it.contains("differed")),
            "Detection: the backup goes on"
        );
        world.protected();
        world.kill(primary, true);
        world.finish();
    });
}

/// VM-8: the guest's state does not survive the loss of both replicas. The guest restarts, and its
/// old connections are reset.
#[test]
fn total_loss() {
    for_seeds(40, |seed| {
        let mut world = World::new(seed);
        world.protected();
        world.run(500);
        world.may_restart = true;
        NODES.into_iter().for_each(|node| world.kill(node, true));
        world.protected();
        world.run(1_500);
        world.finish();
        assert_eq!(world.record().restarts, 1);
    });
}

/// If an edge is unreachable for too long, both sides drop its connections. The edge serves new
/// clients once it is reachable again.
#[test]
fn absent_edge() {
    for_seeds(6, |seed| {
        let mut world = World::new(seed);
        world.protected();
        world.run(500);
        world.may_restart = true;
        world.isolate(NodeId(ENDPOINTS), 63_000);
        world.run(65_000);
        world.finish();
        assert_eq!(
            (world.record().restarts, world.edges.map(|edge| edge.resets > 0)),
            (0, [false, true])
        );
    });
}

/// Anyone can connect as a remote edge. Nothing that such an edge sends may disrupt the guest or
/// its other clients.
#[test]
fn garbage_from_a_remote_edge() {
    for_seeds(5, |seed| {
        let mut world = World::new(seed);
        let mut random = Random::new(seed);
        let pair = world.protected();
        let link = LinkId(u64::MAX);
        let epoch = world.record().view.epoch.0 as u8;
        for round in 0..100_000 {
            // Use small numbers, because they are likely to be valid tags. Most messages start with
            // the header of a one-item `Up` message for the current epoch.
            let mut bytes =
                if round % 4 > 0 { vec![3, epoch, 1] } else { vec![random.below(11) as u8] };
            bytes.extend(
                (0..random.below(12))
                    .map(|_| [0, 0, 1, 1, 2, 3, 4, 5, 255][random.below(9) as usize]),
            );
            let Ok(message) = Message::from_slice(&bytes) else { continue };
            for process in world.processes.values_mut() {
                let attach = Message::from_slice(&[1, 99]).expect("it attaches edge 99");
                process.replica.link(link, LinkEvent::Opened(quorate_guests::Peer::Remote));
                process.replica.link(link, LinkEvent::Received(attach));
                process.replica.link(link, LinkEvent::Received(message.clone()));
            }
            world.run(1);
        }
        // Wait for the connections that the remote edge opened to expire.
        world.run(32_000);
        assert_eq!(world.pair(), Some(pair));
        world.finish();
    });
}
