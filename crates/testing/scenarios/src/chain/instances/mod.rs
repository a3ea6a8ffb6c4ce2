//! Tests named instances: up to five chains on six nodes, which have little memory. The production
//! code admits, places, balances and deletes them, from late copies of the records and the views.
//!
//! Under faults, two voters create an instance each at the same moment, one instance is deleted and
//! created again, a node joins, and nodes are drained. The rows must never need more memory than a node
//! has, only a deleted instance may lose its files, and each chain's history must be linearizable.
//! Afterwards the chains must come to rest, and get through a shard's outage, a node's outage and a drain.
//! Finally the nodes that serve a shard are removed, and it must get new replicas.
//!
//! | file | what is in it |
//! | --- | --- |
//! | here | the script and its checks |
//! | `world` | the servers, the clients and the faults |
//! | `control` | the records, and each node's planner, placers and supervisors |

mod control;
mod world;

use std::collections::BTreeSet;
use std::time::Duration;

use quorate_checker::models::Kv;
use quorate_contracts::{NodeId, Time};

use super::workload::Workload;
use crate::{Failure, Report, RunOptions, Summary, check_history, guarded};
use control::{REPLICA_BYTES, Request};
use world::{NAMES, VOTERS, World};

/// The scenario's name.
pub const NAME: &str = "chain-instances";

/// The length of each of the three parts of the fault phase.
const STORM: Duration = Duration::from_secs(4);
/// The chains are at rest once nothing has changed for longer than the planner waits between moves.
const REST: Duration = Duration::from_secs(5);
const SETTLE_MAX: Duration = Duration::from_secs(120);
const OUTAGE: Duration = Duration::from_secs(3);

/// Runs the scenario with one seed. Failures are not shrunk.
pub fn run(seed: u64, options: &RunOptions) -> Result<Summary, Box<Report>> {
    let mut world = World::new(seed, options.trace);
    let outcome = guarded(|| script(&mut world, options.checker_steps));
    let summary = Summary {
        seed,
        events: world.peers.steps(),
        trace_hash: world.hash,
        elections: world.views.values().map(|view| view.epoch.0).sum(),
        committed: world.clients.iter().map(Workload::writes).sum(),
        trace: world.peers.trace().to_vec(),
        ..Summary::default()
    };
    summary.conclude(NAME, world.profile.to_string(), outcome, world.peers.now())
}

fn script(world: &mut World, checker_steps: u64) -> Result<(), Failure> {
    let create = |name, id, shards| Request::Create { name, id, shards };
    world.request(create("a", 1, 3));
    world.pass(STORM)?;
    world.request(create("b", 2, 1));
    world.request(create("c", 3, 1));
    world.pass(STORM)?;
    world.request(Request::Delete { name: "b", id: 2 });
    world.request(create("b", 4, 1));
    world.add_last_node();
    world.pass(STORM)?;
    world.heal_and_recover();
    converge(world)?;
    take_down_shard(world)?;
    take_down_node(world)?;
    world.drain_if_others_have_room();
    converge(world)?;
    remove_nodes_of_shard(world)?;
    let mut histories = world.clients.iter().map(Workload::history);
    histories.try_for_each(|it| check_history::linearizable(&Kv::default(), it, checker_steps))
}

/// Waits until every chain is in place, and stays there.
fn converge(world: &mut World) -> Result<(), Failure> {
    let end = world.peers.now() + SETTLE_MAX;
    let mut seen = None;
    let mut since = Time::ZERO;
    loop {
        world.tick()?;
        let now = world.peers.now();
        let fault = misplacement(world);
        let state = Some((world.instances().clone(), world.views.clone()));
        if fault.is_some() || seen != state {
            seen = state;
            since = now;
        } else if now.since(since) >= REST {
            return Ok(());
        }
        if now >= end {
            let (property, what) =
                fault.unwrap_or(("the chains come to rest", "they keep moving".into()));
            return Err(Failure::liveness(property, format!("{what}: {:?}", world.instances())));
        }
    }
}

/// The first property of a cluster at rest that does not hold, and the chain that lacks it.
fn misplacement(world: &World) -> Option<(&'static str, String)> {
    NAMES.iter().enumerate().find_map(|(chain, name)| {
        let holders =
            BTreeSet::from_iter(world.nodes().filter(|it| world.volume(*it, chain).has_files));
        let view = world.views.get(*name);
        let Some(shard) = world.shard(chain) else {
            let is_left = view.is_some() || !holders.is_empty();
            return is_left.then(|| ("a deleted instance leaves nothing", name.to_string()));
        };
        let serving = Vec::from_iter(view.iter().flat_map(|it| it.serving()).map(|it| it.node));
        let is_placed = shard.nodes.len() == 3
            && shard.nodes == BTreeSet::from_iter(serving.iter().copied())
            && shard.nodes == holders
            && !holders.iter().any(|node| world.placement.is_draining(*node));
        let property = match () {
            () if !is_placed => "each chain has its replicas",
            () if shard.writes_min != 2 => "writes need two replicas",
            () if shard.primary != serving[0] => "clients are sent to the head",
            () => return None,
        };
        Some((property, format!("{name} has files on {holders:?} and the view {view:?}")))
    })
}

/// Keeps all processes of one shard down. The other chains share their nodes and leases.
fn take_down_shard(world: &mut World) -> Result<(), Failure> {
    let state = |world: &World, chain: usize| {
        (world.views.get(NAMES[chain]).map(|it| it.epoch), world.clients[chain].writes())
    };
    let others = (1..NAMES.len()).filter(|chain| world.shard(*chain).is_some());
    let before = Vec::from_iter(others.map(|chain| (chain, state(world, chain))));
    world.set_broken(Some(0));
    world.pass(OUTAGE)?;
    for (chain, (epoch, writes)) in before {
        let after = state(world, chain);
        if after.0 != epoch || after.1 == writes {
            let what = format!("{} went from {:?} to {after:?}", NAMES[chain], (epoch, writes));
            return Err(Failure::liveness("a shard that is down affects no other", what));
        }
    }
    world.set_broken(None);
    Ok(())
}

/// Keeps the node of a head down or silent. Afterwards it has no head, so others must step down.
fn take_down_node(world: &mut World) -> Result<(), Failure> {
    let node: NodeId = world.shard(1).map(|shard| shard.primary).unwrap_or_default();
    match world.random.chance_ppm(500_000) {
        true => world.crash(node),
        false => world.peers.pause(node),
    }
    world.pass(2 * OUTAGE)?;
    if let Some((chain, ..)) = world.instances().chains().find(|(.., shard)| shard.primary == node)
    {
        return Err(Failure::liveness(
            "clients are sent to a node that is up",
            format!("{chain} names {node}"),
        ));
    }
    world.heal_and_recover();
    Ok(())
}

/// A shard's nodes fail one after another, and the last one is removed. The others are removed too,
/// or return with their older data.
fn remove_nodes_of_shard(world: &mut World) -> Result<(), Failure> {
    world.heal_and_recover();
    world.room.values_mut().for_each(|room| *room = NAMES.len() as u64 * REPLICA_BYTES);
    converge(world)?;
    let nodes = world.shard(0).map(|shard| shard.nodes.clone()).unwrap_or_default();
    for node in &nodes {
        world.crash(*node);
        let pause = Duration::from_millis(world.random.below(2_000));
        world.pass(pause)?;
    }
    world.has_clients = false;
    let removes_all = world.random.chance_ppm(500_000) && nodes != VOTERS.into();
    for node in &nodes {
        match removes_all || Some(node) == nodes.last() {
            true => world.remove(*node),
            false => world.restart(*node),
        }
    }
    converge(world)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Runs a sample of seeds. Use `quorate sim` to run thousands.
    #[test]
    fn chains_share_nodes_without_losing_a_write() {
        for seed in 1..=3 {
            let summary = crate::passed(run(seed, &RunOptions::default()));
            assert!(summary.committed > 100, "seed {seed} has only {} writes", summary.committed);
        }
    }

    #[test]
    fn the_same_seed_gives_the_same_trace() {
        let hash = || run(7, &RunOptions::default()).map(|summary| summary.trace_hash);
        assert_eq!(hash(), hash());
    }
}
