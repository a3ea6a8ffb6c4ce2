//! Masters whose namespace is in pages, each with a different cache size. During the faults, the volume of
//! one of them rots, loses writes and fails syncs. With even seeds, another one keeps its namespace in memory
//! meanwhile, so that it has a whole snapshot to convert. The simulator compares the digests after each step.
//!
//! | file | what is in it |
//! | --- | --- |
//! | `disks` | the volumes, which the `files` scenarios use too |
//! | `clients` | the workload and its model |
//! | `misses` | tests of cache misses |
//! | `trials` | the tests after the faults: conversion, repairs, a transfer, and full disks |

mod clients;
pub(crate) mod disks;
#[cfg(test)]
mod misses;
mod trials;

use std::cell::Cell;
use std::collections::BTreeMap;
use std::io::Read;
use std::rc::Rc;
use std::time::Duration;

use quorate_contracts::{GroupId, NodeId, Random, RequestId, Time};
use quorate_files::{Config, Master, Request, State};
use quorate_raft::Replica;
use quorate_sim::{Cluster, Damage, Groups, Handle, WorldOptions};

use crate::faults::fault_profile::FaultProfile;
use crate::faults::plan::{Action, TICK};
use crate::pages::require;
use crate::pages::volume::Faults;
use crate::raft::STORM;
use crate::script::{self, Keep, Script};
use crate::simulation::{Awaited, Checked, Phases, Simulation, Workload};
use crate::{Failure, Report, RunOptions, Summary};
use clients::Clients;
use disks::Disks;

/// The scenario's name.
pub const NAME: &str = "namespace";

const PHASES: Phases = Phases { tick: TICK, storm: STORM, recovery: Duration::from_secs(150) };
/// All pauses end within this time after the faults.
const PAUSE_MAX: Duration = Duration::from_secs(5);
/// A mixed load keeps about this many directories.
const DIRECTORIES: usize = 60;

const DAMAGE: &str = "damage pages";
const LOSE_WRITES: &str = "lose writes of pages";
const FAIL_SYNCS: &str = "fail syncs of pages";
const FILL: &str = "fill the volume of pages";
const REPAIR: &str = "end the faults of the volume of pages";
/// The faults of the victim's volume, each with its probability per tick in parts per million.
const VOLUME_FAULTS: [(&str, u32); 5] =
    [(DAMAGE, 2_000), (LOSE_WRITES, 2_000), (FAIL_SYNCS, 2_000), (FILL, 2_000), (REPAIR, 20_000)];

/// Runs the scenario with one seed.
pub fn run(seed: u64, options: &RunOptions) -> Result<Summary, Box<Report>> {
    let profile = FaultProfile::of_seed(seed).without_ledger();
    let profile = if seed % 4 >= 2 { profile.on_real_storage() } else { profile };
    let nodes = if seed.is_multiple_of(5) { 5 } else { 3 };
    let script = Script::draw(NAME.into(), seed, profile.over(Some(nodes)));
    // Remove disk damage and membership changes, because together with the victim's faults they could damage
    // a majority. The `files` scenarios cover them.
    let script = script.without(|it| it.harms_disk() || it.changes_members());
    let node = victim(&script);
    let script = VOLUME_FAULTS.into_iter().fold(script, |script, (name, ppm)| {
        script.with_actions(name, ppm, |_, random| Action::Custom {
            name,
            node,
            pick: random.next_u64(),
        })
    });
    script::run(script, options, simulation)
}

/// The node whose volume is faulty during the faults.
fn victim(script: &Script) -> NodeId {
    NodeId(1 + Random::new(script.seed).derive("victim").below(script.profile.nodes))
}

#[derive(Clone, Copy)]
enum Load {
    Idle,
    Mixed,
    Create,
    Delete,
}

struct Masters {
    group: Handle<Master>,
    random: Random,
    disks: Disks,
    clients: Clients,
    load: Load,
    /// The node that starts without pages.
    in_memory: Rc<Cell<Option<NodeId>>>,
    /// The only node that has a reason to fail.
    victim: Option<NodeId>,
    /// The process generation in which each node has got its settings.
    configured: BTreeMap<NodeId, u64>,
    /// When the last pause has ended.
    awake_at: Time,
}

/// The replica's whole state, unless a page is unreadable.
fn export(replica: &Replica<Master>) -> Option<Vec<u8>> {
    let mut bytes = Vec::new();
    replica.export()?.1.read_to_end(&mut bytes).ok()?;
    Some(bytes)
}

fn simulation(script: Script, keep: Keep) -> Simulation<Masters> {
    let mut random = Random::new(script.seed).derive("namespace");
    let world = script.profile.world(keep.trace);
    let mut options =
        WorldOptions { threads: true, contains_panics: true, wall_clock: true, ..world };
    options.limits.snapshot_log_bytes = random.between(2_000, 10_000);
    options.limits.snapshot_piece_bytes = random.between(300, 3_000) as usize;
    options.limits.window_bytes = random.between(2_000, 10_000) as usize;
    let disks = Disks::new(&mut random, options.nodes);
    let victim = victim(&script);
    let other = NodeId(victim.0 % options.nodes + 1);
    let in_memory = Rc::new(Cell::new(script.seed.is_multiple_of(2).then_some(other)));
    let shared = disks.clone();
    let without_pages = in_memory.clone();
    let mut groups = Groups::default();
    let group = groups.add(GroupId(1), move |node, seed| {
        let state = match without_pages.get() == Some(node) {
            true => State::default(),
            false => shared.start(node, seed),
        };
        (state, Master::new(node, Config::default(), RequestId::first(seed)))
    });
    let cluster = script.cluster(keep, options, groups);
    let masters = Masters {
        group,
        random,
        disks,
        clients: Clients::default(),
        load: Load::Mixed,
        in_memory,
        victim: Some(victim),
        configured: BTreeMap::new(),
        awake_at: Time::ZERO,
    };
    Simulation::new(script, PHASES, cluster, masters).with_epilogue(Simulation::trials)
}

impl Masters {
    fn any_node(&mut self, cluster: &Cluster) -> NodeId {
        NodeId(1 + self.random.below(cluster.ids().len() as u64))
    }

    /// Configures a master after a start, as a real node does.
    fn configure(&mut self, cluster: &mut Cluster, node: NodeId) -> Checked {
        let generation = cluster.generation(node);
        if self.configured.get(&node) != Some(&generation) && cluster.is_awake(node) {
            cluster.compare_digests(self.group.id(), node, Duration::from_secs(1))?;
            cluster.request(&self.group, node, Request::Limit(u64::MAX))?;
            self.configured.insert(node, generation);
        }
        Ok(())
    }

    /// The cause of a node's last failure since its start.
    fn failure_of<'a>(&self, cluster: &'a Cluster, node: NodeId) -> Option<&'a str> {
        let failures = cluster.replica(&self.group, node)?.failures();
        (failures.count > 0).then_some(&failures.cause)
    }

    fn send(&mut self, cluster: &mut Cluster) -> Checked {
        let node = self.any_node(cluster);
        let serves = cluster.replica(&self.group, node).is_some_and(Replica::is_serving);
        let request = match self.load {
            _ if !serves || self.random.below(2) == 0 => None,
            Load::Idle => None,
            Load::Mixed if self.clients.present.len() > DIRECTORIES => self.clients.delete(),
            Load::Mixed | Load::Create => Some(self.clients.create()),
            Load::Delete => self.clients.delete(),
        };
        request.map(|request| cluster.request(&self.group, node, request)).transpose()?;
        Ok(())
    }

    /// The failure to report if a liveness property is not met in time.
    fn overdue(&self, cluster: &Cluster, property: &str) -> Failure {
        let replicas = cluster.replicas(&self.group).map(|it| {
            let raft = it.raft();
            let condition = (raft.role(), raft.room(), it.outage(), &it.failures().cause);
            format!("; {} at {} {condition:?}", raft.node(), it.applied())
        });
        let what = format!("{:?}{}", self.clients.counts, String::from_iter(replicas));
        Failure::liveness(property, what)
    }

    /// Whether all nodes serve the committed state. If so, it must be the same, and match the model.
    fn has_converged(&self, cluster: &Cluster, property: &str) -> Result<bool, Failure> {
        let replicas = || cluster.replicas(&self.group);
        let committed = cluster.safety().committed();
        let current = replicas().filter(|it| it.is_serving() && it.applied().index == committed);
        if current.count() < cluster.ids().len() || cluster.leader().is_none() {
            return Ok(false);
        }
        let Some(mut exports) = Option::<Vec<_>>::from_iter(replicas().map(export)) else {
            return Ok(false);
        };
        exports.dedup();
        require(exports.len() == 1, "exports are equal", property)?;
        let sound = replicas().filter(|it| Some(it.raft().node()) != self.victim).last();
        self.clients.check(sound.expect("all nodes are up").machine().namespace())?;
        Ok(true)
    }
}

impl Workload for Masters {
    fn poll(&mut self, _: &mut Cluster) -> Checked {
        self.group.take_replies().into_iter().try_for_each(|(_, it)| self.clients.receive(it))
    }

    fn tick(&mut self, cluster: &mut Cluster) -> Checked {
        for node in cluster.ids() {
            self.configure(cluster, node)?;
            if self.victim != Some(node)
                && let Some(cause) = self.failure_of(cluster, node)
            {
                let what = format!("{node}: {cause}");
                return Err(Failure::safety("only a faulty disk fails a replica", what));
            }
        }
        self.send(cluster)
    }

    fn perform(&mut self, _: &mut Cluster, action: &Action) -> Checked {
        if let Action::Custom { name, node, pick } = *action {
            let mut random = Random::new(pick);
            let mut volume = self.disks.of(node).lock();
            match name {
                DAMAGE => volume.damage(Damage::draw(&mut random), 300_000),
                LOSE_WRITES => volume.faults.lost_write_ppm = 100_000,
                FAIL_SYNCS => volume.faults.sync_failure_ppm = 500_000,
                FILL => volume.fill(random.below(5_000), 0),
                REPAIR => volume.faults = Faults::default(),
                _ => {}
            }
        }
        Ok(())
    }

    fn stop_faults(&mut self, cluster: &mut Cluster) {
        self.disks.clear_faults();
        self.load = Load::Idle;
        self.awake_at = cluster.now() + PAUSE_MAX;
    }

    fn recover(&mut self, cluster: &mut Cluster) -> Awaited {
        let property = "the group recovers";
        let is_done = cluster.now() >= self.awake_at && self.has_converged(cluster, property)?;
        Ok((!is_done).then(|| self.overdue(cluster, property)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn replicas_with_different_caches_agree_and_repair_each_other() {
        crate::must_pass(run, 1..=3);
    }
}
