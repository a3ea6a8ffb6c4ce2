//! VM-10: total outages. The model's replies form a hash chain, so clients notice a lost reply as a
//! second history.

use quorate_contracts::NodeId;
use quorate_guests::Durability::{self, Always, Everysec};

use crate::world::{NODES, World};
use crate::{for_seeds, inject_fault};

fn serve(world: &mut World) {
    let replies = world.history.len();
    world.run_until("Recovery: the guest does not answer", |world| {
        world.history.len() > replies + 40
    });
}

fn serving(seed: u64, durability: Durability) -> (World, [NodeId; 2]) {
    let mut world = World::durable(seed, durability);
    world.protected();
    serve(&mut world);
    world.run_until("Progress: the registry lacks the condition", |it| it.record().is_durable());
    let pair = world.protected();
    (world, pair)
}

fn cut_power(world: &mut World) {
    NODES.into_iter().for_each(|node| world.kill(node, true));
}

/// VM-10: power fails at any moment, also during other faults, state transfers and recoveries.
#[test]
fn blackouts() {
    for_seeds(30, |seed| {
        let (mut world, _) = serving(seed, Always);
        for _ in 0..16 {
            match world.network.random.below(6) {
                0 | 1 => cut_power(&mut world),
                2 => serve(&mut world),
                _ => inject_fault(&mut world),
            }
            let calm_ms = world.network.random.below(2_000);
            world.run(calm_ms);
        }
        serve(&mut world);
        world.finish();
    });
}

/// Either disk of the view is enough, from the moment in which the backup joins.
#[test]
fn one_node_never_returns() {
    for_seeds(30, |seed| {
        let (mut world, _) = serving(seed, Always);
        for round in 0..4 {
            let pair = world.protected();
            world.run(round / 2 * 700);
            cut_power(&mut world);
            let lost = pair[round as usize % 2];
            world.down_until_ms.insert(lost, u64::MAX);
            world.run_until("Recovery: no replica took over", |it| {
                it.record().supervision.recoveries > round
            });
            world.down_until_ms.remove(&lost);
        }
        serve(&mut world);
        world.finish();
    });
}

/// A node that has left the view has an outdated disk, and must wait for the others.
#[test]
fn an_outdated_disk_returns_first() {
    for_seeds(10, |seed| {
        let (mut world, [outdated, _]) = serving(seed, Always);
        world.kill(outdated, false);
        world.down_until_ms.insert(outdated, u64::MAX);
        let pair = world.protected();
        serve(&mut world);
        cut_power(&mut world);
        world.down_until_ms.extend(pair.map(|node| (node, world.network.now_ms + 12_000)));
        world.run(12_000);
        serve(&mut world);
        world.finish();
    });
}

#[test]
fn a_single_failure_keeps_the_connections() {
    for_seeds(10, |seed| {
        let (mut world, _) = serving(seed, [Always, Everysec][seed as usize % 2]);
        world.may_restart = false;
        for round in 0..4 {
            let node = world.protected()[round % 2];
            world.kill(node, true);
        }
        let node = world.protected()[seed as usize / 2 % 2];
        world.disk(node).hangs_until_ms = world.network.now_ms + 33_000;
        world.run(32_000);
        assert!(
            world.record().view.members.iter().all(|it| it.node != node),
            "Progress: a hung disk is in the view"
        );
        world.finish();
    });
}

#[test]
fn a_new_backup_whose_disk_hangs_gives_way_to_another() {
    for_seeds(10, |seed| {
        let (mut world, pair) = serving(seed, [Always, Everysec][seed as usize % 2]);
        let spare = NODES.into_iter().find(|node| !pair.contains(node)).expect("there are three");
        world.disk(spare).hangs_until_ms = u64::MAX;
        world.kill(pair[1], true);
        world.down_until_ms.insert(pair[1], world.network.now_ms + 10_000);
        world.run(20_000);
        assert_eq!(world.protected(), pair);
        world.finish();
    });
}

#[test]
fn an_orderly_stop_leaves_nothing_to_replay() {
    for_seeds(20, |seed| {
        let (mut world, pair) = serving(seed, Everysec);
        world.processes.values_mut().for_each(|process| process.replica.stop());
        world.may_start = false;
        world.run_until("Progress: a replica does not stop", |world| world.processes.is_empty());
        for node in pair {
            let stored = world.disk(node).synced.as_ref().expect("it has a checkpoint");
            assert!(stored.batches.iter().all(|it| it.after < stored.checkpoint.turns));
        }
        world.may_start = true;
        serve(&mut world);
        world.finish();
    });
}

#[test]
fn everysec_loses_at_most_a_second() {
    for_seeds(20, |seed| {
        let (mut world, [primary, _]) = serving(seed, Everysec);
        world.run_until("Bounded log: there is no second checkpoint", |it| {
            it.disks[&primary].compactions > 0
        });
        let older = world.history.clone();
        world.run(1_000);
        cut_power(&mut world);
        world.run(50);
        world.history = older;
        serve(&mut world);
        world.finish();
    });
}
