//! One group has bugs and stalls, and shares its servers with a neighbour and the system group.
//!
//! During the faults, its replicas panic at random places, a value may be written that no replica can
//! apply, corrected builds are installed, and an operator tries to skip the entry. Afterwards (`calm`),
//! a parked group must neither disturb its neighbour nor pin the log, a cure must bring back every
//! acknowledged write, and a stalled leader must be replaced.

mod calm;
mod fragile;
mod operator;

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;

use quorate_contracts::{GroupId, NodeId, Random, Time};
use quorate_roster::Registrar;
use quorate_sim::{Cluster, Groups, Handle, MessageFault, WorldOptions};

use crate::faults::fault_profile::FaultProfile;
use crate::faults::plan::{Planned, TICK};
use crate::ledger::{Clerk, Ledger, LedgerReply, LedgerRequest};
use crate::raft::STORM;
use crate::roster::member;
use crate::script::{self, Keep, Script, Scripted};
use crate::{Failure, Report, RunOptions, Summary};
use fragile::{Bugs, FragileClerk, POISON, Place};

/// The scenario's name.
pub const NAME: &str = "isolation";

const FRAGILE: GroupId = GroupId(1);
const NEIGHBOUR: GroupId = GroupId(2);
const DIGEST_INTERVAL: Duration = Duration::from_secs(1);

/// Runs the scenario with one seed.
pub fn run(seed: u64, options: &RunOptions) -> Result<Summary, Box<Report>> {
    let profile = FaultProfile::of_seed(seed).without_ledger();
    let profile = if seed.is_multiple_of(2) { profile.on_real_storage() } else { profile };
    let nodes = if seed.is_multiple_of(5) { 5 } else { 3 };
    script::run(Script::draw(NAME.into(), seed, profile.over(Some(nodes))), options, Run::new)
}

struct Run {
    script: Script,
    cluster: Cluster,
    random: Random,
    fragile: Handle<FragileClerk>,
    neighbour: Handle<Clerk>,
    registry: Handle<Registrar>,
    bugs: BTreeMap<NodeId, Rc<Bugs>>,
    /// The process generation in which each server was told to compare digests.
    comparing: BTreeMap<NodeId, u64>,
    /// The version of the records whose skips each server has stored.
    stored_version: BTreeMap<NodeId, u64>,
    last_value: u64,
    /// The acknowledged values of both groups.
    written: BTreeMap<GroupId, BTreeSet<u64>>,
    /// When the value that cannot be applied is written, if it has not been yet.
    poison_at: Option<Time>,
    /// The probabilities per tick, in parts per million.
    panic_ppm: u32,
    fix_ppm: u32,
    skip_ppm: u32,
}

impl Run {
    fn new(script: Script, keep: Keep) -> Self {
        let world = script.profile.world(keep.trace);
        let options =
            WorldOptions { threads: true, contains_panics: true, wall_clock: true, ..world };
        let ids = (1..=options.nodes).map(NodeId);
        let bugs: BTreeMap<NodeId, Rc<Bugs>> = ids.clone().map(|id| (id, Rc::default())).collect();
        let mut memory = Random::new(script.seed).derive("memory");
        bugs.values().for_each(|it| it.is_short_of_memory.set(memory.chance_ppm(300_000)));
        let mut groups = Groups::default();
        let all = bugs.clone();
        let fragile = groups.add(FRAGILE, move |node, seed| all[&node].start(node, seed));
        let neighbour =
            groups.add(NEIGHBOUR, |node, seed| (Ledger::default(), Clerk::new(node, seed)));
        let registry = groups.add_registry(ids.map(|id| (id, member(id, true))).collect());
        let mut cluster = Cluster::new(script.seed, options, groups);
        script.prepare(keep, &mut cluster);
        let mut random = Random::new(script.seed).derive("isolation");
        let poison_at = Time::ZERO + Duration::from_millis(random.below(STORM.as_millis() as u64));
        let mut some = |ppm| if random.chance_ppm(500_000) { ppm } else { 0 };
        let panic_ppm = some(10_000);
        let fix_ppm = some(2_000);
        let skip_ppm = some(50_000);
        Self {
            poison_at: random.chance_ppm(750_000).then_some(poison_at),
            script,
            cluster,
            random,
            fragile,
            neighbour,
            registry,
            bugs,
            comparing: BTreeMap::new(),
            stored_version: BTreeMap::new(),
            last_value: 0,
            written: [FRAGILE, NEIGHBOUR].map(|group| (group, BTreeSet::new())).into(),
            panic_ppm,
            fix_ppm,
            skip_ppm,
        }
    }

    fn any_node(&mut self) -> NodeId {
        NodeId(1 + self.random.below(self.bugs.len() as u64))
    }

    fn new_value(&mut self) -> u64 {
        self.last_value += 1;
        self.last_value
    }

    /// As a real adapter does, this turns a client away during an outage.
    fn write_fragile(&mut self, node: NodeId, value: u64) -> Result<bool, Failure> {
        let replica = self.cluster.replica(&self.fragile, node);
        let serves = replica.is_some_and(|it| it.outage().is_none());
        Ok(serves && self.cluster.request(&self.fragile, node, LedgerRequest::Write(value))?)
    }

    /// Lets time pass, and does what the servers and their controller do by themselves.
    fn tick(&mut self) -> Result<(), Failure> {
        for node in self.cluster.ids() {
            let generation = self.cluster.generation(node);
            if self.comparing.get(&node) != Some(&generation)
                && self.cluster.compare_digests(FRAGILE, node, DIGEST_INTERVAL)?
            {
                self.comparing.insert(node, generation);
            }
        }
        self.follow_skips()?;
        self.cluster.run_for(TICK)?;
        self.cluster.take_changes();
        let replies =
            [(FRAGILE, self.fragile.take_replies()), (NEIGHBOUR, self.neighbour.take_replies())];
        for (group, replies) in replies {
            let values = replies.into_iter().filter_map(|(_, reply)| match reply {
                LedgerReply::Written { value, .. } => Some(value),
                _ => None,
            });
            self.written.entry(group).or_default().extend(values);
        }
        self.bugs.values().find_map(|bugs| bugs.violation.take()).map_or(Ok(()), Err)
    }

    fn act(&mut self) -> Result<(), Failure> {
        let node = self.any_node();
        let value = self.new_value();
        if self.poison_at.is_some_and(|at| at <= self.cluster.now())
            && self.write_fragile(node, POISON)?
        {
            self.poison_at = None;
        } else if self.random.chance_ppm(200_000) {
            self.write_fragile(node, value)?;
        }
        if self.random.chance_ppm(100_000) {
            self.cluster.request(&self.neighbour, node, LedgerRequest::Write(value))?;
        }
        if self.random.chance_ppm(self.panic_ppm) {
            let place = Place::ALL[self.random.below(Place::ALL.len() as u64) as usize];
            self.bugs[&node].next_panic.set(Some(place));
        }
        if self.random.chance_ppm(2_000) {
            let duration = Duration::from_millis(self.random.between(100, 4_000));
            self.cluster.stall(FRAGILE, node, duration);
        }
        if self.random.chance_ppm(self.fix_ppm) {
            self.install_fix(node);
        }
        if self.random.chance_ppm(self.skip_ppm) {
            self.propose_skip(node)?;
        }
        Ok(())
    }

    fn install_fix(&mut self, node: NodeId) {
        self.cluster.annotate(Some(node), || "restarts with a corrected build".into());
        self.bugs[&node].is_fix_installed.set(true);
        self.cluster.crash(node, true);
        self.cluster.restart(node);
    }

    fn storm_until(&mut self, end: Time) -> Result<(), Failure> {
        while self.cluster.now() < end {
            self.act()?;
            self.tick()?;
        }
        Ok(())
    }
}

impl Scripted for Run {
    fn run(&mut self) -> Result<(), Failure> {
        for Planned { at, action } in std::mem::take(&mut self.script.plan) {
            self.storm_until(at)?;
            if !action.harms_disk() && !action.changes_members() {
                action.inject_fault(&mut self.cluster, &self.script.profile)?;
            }
        }
        self.storm_until(Time::ZERO + STORM)?;
        self.heal_and_recover()
    }

    fn cluster(&self) -> &Cluster {
        &self.cluster
    }

    /// Message faults are not recorded, because the recording does not distinguish between groups.
    fn message_faults(&self) -> Vec<MessageFault> {
        Vec::new()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Runs a few seeds. Use `quorate sim isolation` to run thousands.
    #[test]
    fn a_group_panics_stalls_and_parks_alone() {
        crate::must_pass(run, 1..=12);
    }
}
