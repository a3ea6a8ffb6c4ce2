//! Masters whose namespace is in pages, each with another size of cache. During the faults, the volume
//! of one of them rots, loses writes and fails syncs. With even seeds, another one keeps its namespace in
//! memory meanwhile, so that it has a whole snapshot to convert. The simulator compares the digests after
//! each step.
//!
//! | file | what is in it |
//! | --- | --- |
//! | `disks` | the volumes, which the `files` scenarios use too |
//! | `clients` | the workload and its model |
//! | `misses` | what waits while pages come from the disk |
//! | `trials` | what follows the faults: conversion, repairs, a transfer, and full disks |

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

use quorate_contracts::{NodeId, Random, RequestId, Time};
use quorate_files::{Config, Master, Request, State};
use quorate_raft::Replica;
use quorate_sim::{Cluster, Damage, World, WorldOptions};

use crate::faults::fault_profile::FaultProfile;
use crate::faults::plan::{Planned, TICK};
use crate::pages::require;
use crate::pages::volume::Faults;
use crate::raft::STORM;
use crate::script::{self, Keep, Script, Scripted};
use crate::{Failure, Report, RunOptions, Summary};
use clients::{Clients, Counts};
use disks::Disks;

/// The scenario's name.
pub const NAME: &str = "namespace";

const WAIT_MAX: Duration = Duration::from_secs(150);
/// A mixed load keeps about this many directories.
const DIRECTORIES: usize = 60;

/// Runs the scenario with one seed.
pub fn run(seed: u64, options: &RunOptions) -> Result<Summary, Box<Report>> {
    let profile = FaultProfile::of_seed(seed).without_ledger();
    let profile = if seed % 4 >= 2 { profile.on_real_storage() } else { profile };
    let nodes = if seed.is_multiple_of(5) { 5 } else { 3 };
    script::run(Script::draw(NAME.into(), seed, profile.over(Some(nodes))), options, Run::new)
}

#[derive(Clone, Copy)]
enum Load {
    Idle,
    Mixed,
    Create,
    Delete,
}

struct Run {
    script: Script,
    world: World<Master>,
    random: Random,
    disks: Disks,
    clients: Clients,
    /// The node that starts without pages.
    in_memory: Rc<Cell<Option<NodeId>>>,
    /// The only node that has a reason to fail.
    victim: Option<NodeId>,
    /// The process generation in which each node has got its settings.
    configured: BTreeMap<NodeId, u64>,
}

/// The replica's whole state, unless a page is unreadable.
fn export(replica: &Replica<Master>) -> Option<Vec<u8>> {
    let mut bytes = Vec::new();
    replica.export()?.1.read_to_end(&mut bytes).ok()?;
    Some(bytes)
}

impl Run {
    fn new(script: Script, keep: Keep) -> Self {
        let mut random = Random::new(script.seed).derive("namespace");
        let world = script.profile.world(keep.trace);
        let mut options =
            WorldOptions { threads: true, contains_panics: true, wall_clock: true, ..world };
        options.limits.snapshot_log_bytes = random.between(2_000, 10_000);
        options.limits.snapshot_piece_bytes = random.between(300, 3_000) as usize;
        options.limits.window_bytes = random.between(2_000, 10_000) as usize;
        let disks = Disks::new(&mut random, options.nodes);
        let victim = NodeId(1 + random.below(options.nodes));
        let other = NodeId(victim.0 % options.nodes + 1);
        let in_memory = Rc::new(Cell::new(script.seed.is_multiple_of(2).then_some(other)));
        let (shared, without_pages) = (disks.clone(), in_memory.clone());
        let mut world = World::new(script.seed, options, move |node, seed| {
            let state = match without_pages.get() == Some(node) {
                true => State::default(),
                false => shared.start(node, seed),
            };
            (state, Master::new(node, Config::default(), RequestId::first(seed)))
        });
        script.prepare(keep, &mut world);
        let (clients, configured) = Default::default();
        Self { script, world, random, disks, clients, in_memory, victim: Some(victim), configured }
    }

    fn any_node(&mut self) -> NodeId {
        NodeId(1 + self.random.below(self.script.profile.nodes))
    }

    /// Lets time pass, and does what a node does around its master.
    fn advance(&mut self, duration: Duration) -> Result<(), Failure> {
        self.world.run_for(duration)?;
        self.world.take_replies().into_iter().try_for_each(|(_, it)| self.clients.receive(it))?;
        for node in self.world.ids() {
            self.configure(node)?;
            if let Some(cause) = self.failure_of(node).filter(|_| self.victim != Some(node)) {
                let what = format!("{node}: {cause}");
                return Err(Failure::safety("only a faulty disk fails a replica", what));
            }
        }
        Ok(())
    }

    fn configure(&mut self, node: NodeId) -> Result<(), Failure> {
        let generation = self.world.generation(node);
        if self.configured.get(&node) != Some(&generation) && self.world.is_awake(node) {
            let group = self.world.group_ids()[0];
            self.world.compare_digests(group, node, Duration::from_secs(1))?;
            self.world.request(node, Request::Limit(u64::MAX))?;
            self.configured.insert(node, generation);
        }
        Ok(())
    }

    /// The cause of a node's last failure since its start.
    fn failure_of(&self, node: NodeId) -> Option<&str> {
        let failures = self.world.replica(node)?.failures();
        (failures.count > 0).then_some(&failures.cause)
    }

    fn send(&mut self, load: Load) -> Result<(), Failure> {
        let node = self.any_node();
        let serves = self.world.replica(node).is_some_and(Replica::is_serving);
        let request = match load {
            _ if !serves || self.random.below(2) == 0 => None,
            Load::Idle => None,
            Load::Mixed if self.clients.present.len() > DIRECTORIES => self.clients.delete(),
            Load::Mixed | Load::Create => Some(self.clients.create()),
            Load::Delete => self.clients.delete(),
        };
        request.map(|request| self.world.request(node, request)).transpose()?;
        Ok(())
    }

    /// Resets the clients' counts, and runs until a condition holds.
    fn wait_for(
        &mut self,
        property: &str,
        load: Load,
        holds: impl Fn(&Self) -> bool,
    ) -> Result<(), Failure> {
        self.clients.counts = Counts::default();
        let end = self.now() + WAIT_MAX;
        while !holds(self) {
            if self.now() >= end {
                return Err(Failure::liveness(property, self.describe()));
            }
            self.send(load)?;
            self.advance(TICK)?;
        }
        Ok(())
    }

    fn describe(&self) -> String {
        let replicas = self.world.up().map(|it| {
            let raft = it.raft();
            let condition = (raft.role(), raft.room(), it.outage(), &it.failures().cause);
            format!("; {} at {} {condition:?}", raft.node(), it.applied())
        });
        format!("{:?}{}", self.clients.counts, String::from_iter(replicas))
    }

    /// Waits until all nodes serve the same state, and compares that with the model.
    fn converge(&mut self, property: &str) -> Result<(), Failure> {
        self.wait_for(property, Load::Idle, |Self { world, .. }| {
            let is_current = |it: &Replica<Master>| {
                it.is_serving() && it.applied().index == world.safety().committed()
            };
            world.ids().into_iter().all(|node| world.replica(node).is_some_and(is_current))
                && world.leader().is_some()
                && world.up().all(|it| export(it).is_some())
        })?;
        let mut exports = Vec::from_iter(self.world.up().map(export));
        exports.dedup();
        require(exports.len() == 1, "exports are equal", property)?;
        let sound = self.world.up().filter(|it| Some(it.raft().node()) != self.victim).last();
        self.clients.check(sound.expect("all nodes are up").machine().namespace())
    }

    fn harm_victim(&mut self) {
        let Some(mut volume) = self.victim.map(|node| self.disks.of(node).lock()) else { return };
        match self.random.below(500) {
            0 => volume.damage(Damage::draw(&mut self.random), 300_000),
            1 => volume.faults.lost_write_ppm = 100_000,
            2 => volume.faults.sync_failure_ppm = 500_000,
            3 => volume.fill(self.random.below(5_000), 0),
            4..14 => volume.faults = Faults::default(),
            _ => {}
        }
    }

    fn storm_until(&mut self, end: Time) -> Result<(), Failure> {
        while self.now() < end {
            self.harm_victim();
            self.send(Load::Mixed)?;
            self.advance(TICK)?;
        }
        Ok(())
    }

    fn clear_volume_faults(&self) {
        for node in self.world.ids() {
            self.disks.of(node).lock().faults = Faults::default();
        }
    }
}

impl Scripted for Run {
    fn run(&mut self) -> Result<(), Failure> {
        for Planned { at, action } in std::mem::take(&mut self.script.plan) {
            self.storm_until(at)?;
            // With the victim, a majority could be damaged. The `files` scenarios have these faults.
            if !action.harms_disk() && !action.changes_members() {
                action.inject_fault(&mut self.world, &self.script.profile)?;
            }
        }
        self.storm_until(Time::ZERO + STORM)?;
        self.world.stop_faults();
        self.clear_volume_faults();
        self.advance(Duration::from_secs(5))?;
        self.world.restart_all();
        self.converge("the group recovers")?;
        self.trials()
    }

    fn cluster(&self) -> &Cluster {
        &self.world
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
