//! Tests named instances: up to five chains on six nodes, which have little memory. The production
//! code admits, places, balances and deletes them, from each node's copies of the records and the views.
//!
//! Under faults, two voters create an instance each at the same moment, one instance is deleted and created
//! again, a node joins, and nodes are drained. The rows must never need more memory than a node has, only a
//! deleted instance may lose its files, and each chain's history must be linearizable. Afterwards the
//! placement must converge, and the chains must survive a shard's outage, a node's outage and a drain.
//! Finally the nodes that serve a shard are removed, and it must get new replicas.

use std::time::Duration;

use quorate_contracts::{NodeId, Random, Time};

use super::clients::{ChainClients, Clients};
use super::control::{Control, REPLICA_BYTES, Request};
use super::run::start;
use super::setting::{Layout, Setting};
use crate::faults::chains::{ChainAction, ChainRates};
use crate::faults::plan::Action;
use crate::simulation::{Checked, Phases};
use crate::{Failure, Report, RunOptions, Summary, script};

type Run = super::run::Run<Clients>;

/// The scenario's name.
pub const NAME: &str = "chain-instances";

/// All chains that the operator creates.
const NAMES: &[&str] = &[
    "a-0-00000001",
    "a-1-00000001",
    "a-2-00000001",
    "b-0-00000002",
    "c-0-00000003",
    "b-0-00000004",
];
/// The operator's requests, each with its second.
const REQUESTS: [(u64, Request); 5] = [
    (0, Request::Create { name: "a", id: 1, shards: 3 }),
    (4, Request::Create { name: "b", id: 2, shards: 1 }),
    (4, Request::Create { name: "c", id: 3, shards: 1 }),
    (8, Request::Delete { name: "b", id: 2 }),
    (8, Request::Create { name: "b", id: 4, shards: 1 }),
];
const NODES: u64 = 6;
/// When the last node joins.
const JOIN_AT: Time = Time::from_millis(8_000);

const TICK: Duration = Duration::from_millis(20);
/// The placement has converged once nothing has changed for this long, which exceeds the planner's delay
/// between moves.
const REST: Duration = Duration::from_secs(5);
const SETTLE_MAX: Duration = Duration::from_secs(120);
const OUTAGE: Duration = Duration::from_secs(3);

/// Runs the scenario with one seed.
pub fn run(seed: u64, options: &RunOptions) -> Result<Summary, Box<Report>> {
    let base = Setting::of_seed(seed);
    let one_way = base.rates.one_way;
    let mut setting = Setting {
        layout: Layout::Placed,
        nodes: NODES,
        names: NAMES,
        reports_intact: true,
        clients: 2,
        phases: Phases { tick: TICK, storm: Duration::from_secs(12), recovery: 2 * SETTLE_MAX },
        rates: ChainRates { one_way, kill: 25_000, drain: 1_250, ..ChainRates::default() },
        disk_faults: Default::default(),
        ..base
    };
    let faults = &mut setting.faults;
    for ppm in [&mut faults.crash_ppm, &mut faults.stop_ppm, &mut faults.partition_ppm] {
        *ppm /= 4;
    }
    script::run(setting.script(NAME, seed), options, |script, keep| {
        let mut random = Random::new(seed).derive("instances");
        let mut run = start(setting, script, keep).with_epilogue(epilogue);
        run.workload.operator.joins_late = Some((NodeId(NODES), JOIN_AT));
        let control = control(&mut run);
        control.requests = REQUESTS.map(|(at, it)| (Time::from_millis(1_000 * at), it)).into();
        control.room = REPLICA_BYTES * random.between(3, 7);
        control.plan_every = 10 * TICK;
        control.replace_after = Duration::from_millis(random.between(500, 8_000));
        run
    })
}

fn control(run: &mut Run) -> &mut Control {
    run.workload.chains.control.as_mut().expect("the chains are placed")
}

fn set_stopped(run: &mut Run, is_stopped: bool) {
    run.workload.chains.clients.iter_mut().for_each(|clients| clients.set_stopped(is_stopped));
}

fn epilogue(run: &mut Run) -> Checked {
    let random = &mut Random::new(run.script.seed).derive("epilogue");
    set_stopped(run, false);
    converge(run)?;
    take_down_shard(run)?;
    take_down_node(run, random)?;
    if control(run).room >= 5 * REPLICA_BYTES {
        run.workload.operator.draining.insert(NodeId(random.between(1, NODES)));
    }
    converge(run)?;
    remove_nodes_of_shard(run, random)
}

/// Waits until every chain is in place, and stays there.
fn converge(run: &mut Run) -> Checked {
    let mut seen = None;
    let mut since = Time::ZERO;
    run.wait(SETTLE_MAX, 5 * TICK, |run| {
        let now = run.cluster.now();
        let failure = run.workload.chains.misplacement(&run.cluster);
        let invariants = &run.workload.chains.hosts.invariants;
        let epochs = Vec::from_iter((0..NAMES.len()).map(|chain| invariants.epoch(chain)));
        let state = Some((control(run).instances.clone(), epochs));
        if failure.is_some() || seen != state {
            seen = state;
            since = now;
        }
        let moving =
            || Failure::liveness("the chains come to rest", format!("they keep moving: {seen:?}"));
        Ok((now.since(since) < REST).then(|| failure.unwrap_or_else(moving)))
    })
}

/// Keeps all processes of one shard down. The other chains share their nodes and leases.
fn take_down_shard(run: &mut Run) -> Checked {
    let state = |run: &Run, chain: usize| {
        let chains = &run.workload.chains;
        (chains.hosts.invariants.epoch(chain), chains.clients[chain].writes())
    };
    let others = Vec::from_iter((1..NAMES.len()).filter(|chain| control(run).exists(*chain)));
    let before = Vec::from_iter(others.into_iter().map(|chain| (chain, state(run, chain))));
    for node in run.cluster.ids() {
        run.perform(&Action::Chain { node, chain: 0, action: ChainAction::Break(OUTAGE) })?;
    }
    run.run_for(OUTAGE)?;
    for (chain, (epoch, writes)) in before {
        let after = state(run, chain);
        if after.0 != epoch || after.1 == writes {
            let what = format!("{} went from {:?} to {after:?}", NAMES[chain], (epoch, writes));
            return Err(Failure::liveness("a shard that is down affects no other", what));
        }
    }
    Ok(())
}

/// Crashes or pauses the node of a chain's head. No shard may name that node as its primary afterwards. When
/// it returns it heads no chain, so others must hand over to it.
fn take_down_node(run: &mut Run, random: &mut Random) -> Checked {
    let node = control(run).shard(1).map(|shard| shard.primary).unwrap_or_default();
    run.perform(&match random.chance_ppm(500_000) {
        true => Action::Crash { node, noticed: false },
        false => Action::Stop { node, duration: 2 * OUTAGE + TICK },
    })?;
    run.run_for(2 * OUTAGE)?;
    let named = control(run).instances.chains().find(|(.., shard)| shard.primary == node);
    named.map_or(Ok(()), |(chain, ..)| {
        Err(Failure::liveness(
            "clients are sent to a node that is up",
            format!("{chain} names {node}"),
        ))
    })
}

/// A shard's nodes fail one after another, and the last one is removed. The others are removed too,
/// or return with their older data. Two voters are drained first, so that the groups keep their quorum.
fn remove_nodes_of_shard(run: &mut Run, random: &mut Random) -> Checked {
    control(run).room = NAMES.len() as u64 * REPLICA_BYTES;
    let spared = random.between(1, 3);
    run.workload.operator.draining = (1..=3).filter(|id| *id != spared).map(NodeId).collect();
    set_stopped(run, true);
    converge(run)?;
    set_stopped(run, false);
    let nodes = control(run).shard(0).map(|shard| shard.nodes.clone()).unwrap_or_default();
    for node in &nodes {
        run.cluster.switch_off(*node);
        run.run_for(Duration::from_millis(random.below(2_000)))?;
    }
    // Stop the clients before data is deliberately abandoned, because they would report the loss.
    run.workload.chains.has_clients = false;
    run.workload.chains.hosts.invariants.may_lose_entries = true;
    run.workload.operator.draining.clear();
    let removes_all = random.chance_ppm(500_000);
    for node in &nodes {
        match removes_all || Some(node) == nodes.last() {
            true => _ = run.workload.operator.nodes.remove(node),
            false => run.cluster.switch_on(*node),
        }
    }
    converge(run)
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
