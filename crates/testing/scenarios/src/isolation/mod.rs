//! One group has bugs and stalls, and shares its servers with a neighbour and the system group.
//!
//! During the faults, its replicas panic at random places, a value may be written that no replica can apply,
//! corrected builds are installed, and an operator tries to skip the entry. Afterwards (`calm`), a parked
//! group must neither disturb its neighbour nor pin the log, a fix must bring back every acknowledged write,
//! and a stalled leader must be replaced.

mod calm;
mod fragile;
mod operator;

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;

use quorate_contracts::{GroupId, NodeId, Random, Time};
use quorate_raft::{Outage, Replica};
use quorate_roster::Registrar;
use quorate_sim::{Cluster, Groups, Handle, WorldOptions};

use crate::faults::fault_profile::FaultProfile;
use crate::faults::plan::Action;
use crate::ledger::{Clerk, Ledger, LedgerReply, LedgerRequest};
use crate::raft::STORM;
use crate::roster::member;
use crate::script::{self, Keep, Script};
use crate::simulation::{Awaited, Checked, Phases, Simulation, Workload};
use crate::{Failure, Report, RunOptions, Summary};
use fragile::{Bugs, FragileClerk, POISON, Place};

/// The scenario's name.
pub const NAME: &str = "isolation";

const FRAGILE: GroupId = GroupId(1);
const NEIGHBOUR: GroupId = GroupId(2);
const DIGEST_INTERVAL: Duration = Duration::from_secs(1);
/// A replica that has failed many times pauses for 30 s before each rebuild.
const PHASES: Phases = Phases { recovery: Duration::from_secs(400), ..Phases::USUAL };
/// Stalls, pauses and late messages end within this time.
const QUIET: Duration = Duration::from_secs(12);
const REBUILT: &str = "a failed replica is rebuilt, or its group is parked";

/// The scenario's custom actions.
const PANIC: &str = "cause a panic";
const FIX: &str = "install a corrected build";
const SKIP: &str = "propose a skip";

/// Runs the scenario with one seed.
pub fn run(seed: u64, options: &RunOptions) -> Result<Summary, Box<Report>> {
    let profile = FaultProfile::of_seed(seed).without_ledger();
    let profile = if seed.is_multiple_of(2) { profile.on_real_storage() } else { profile };
    let nodes = if seed.is_multiple_of(5) { 5 } else { 3 };
    let mut random = Random::new(seed).derive("bugs");
    let mut some = |ppm| if random.chance_ppm(500_000) { ppm } else { 0 };
    let script = Script::draw(NAME.into(), seed, profile.over(Some(nodes)))
        .without(|action| action.harms_disk() || action.changes_members())
        .with_custom(PANIC, some(10_000))
        .with_custom(FIX, some(2_000))
        .with_custom(SKIP, some(50_000))
        .with_actions("stalls", 2_000, |node, random| {
            let duration = Duration::from_millis(random.between(100, 4_000));
            Action::Stall { node, group: FRAGILE, duration }
        });
    script::run(script, options, simulation)
}

fn simulation(script: Script, keep: Keep) -> Simulation<Isolation> {
    let world = script.profile.world(keep.trace);
    let options = WorldOptions { threads: true, contains_panics: true, wall_clock: true, ..world };
    let ids = (1..=options.nodes).map(NodeId);
    let bugs: BTreeMap<NodeId, Rc<Bugs>> = ids.clone().map(|id| (id, Rc::default())).collect();
    let mut memory = Random::new(script.seed).derive("memory");
    bugs.values().for_each(|it| it.is_short_of_memory.set(memory.chance_ppm(300_000)));
    let mut groups = Groups::default();
    let all = bugs.clone();
    let mut random = Random::new(script.seed).derive("isolation");
    let poison_at = Time::ZERO + Duration::from_millis(random.below(STORM.as_millis() as u64));
    let workload = Isolation {
        fragile: groups.add(FRAGILE, move |node, seed| all[&node].start(node, seed)),
        neighbour: groups.add(NEIGHBOUR, |node, seed| (Ledger::default(), Clerk::new(node, seed))),
        registry: groups.add_registry(ids.map(|id| (id, member(id, true))).collect()),
        poison_at: random.chance_ppm(750_000).then_some(poison_at),
        random,
        bugs,
        comparing: BTreeMap::new(),
        stored_version: BTreeMap::new(),
        last_value: 0,
        written: [FRAGILE, NEIGHBOUR].map(|group| (group, BTreeSet::new())).into(),
        quiet_at: None,
    };
    let cluster = script.cluster(keep, options, groups);
    Simulation::new(script, PHASES, cluster, workload).with_epilogue(calm::epilogue)
}

struct Isolation {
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
    /// When the effects of the faults are over. It is set when they stop.
    quiet_at: Option<Time>,
}

impl Isolation {
    fn any_node(&mut self) -> NodeId {
        NodeId(1 + self.random.below(self.bugs.len() as u64))
    }

    fn new_value(&mut self) -> u64 {
        self.last_value += 1;
        self.last_value
    }

    /// Describes the replicas, unless all serve and have applied the whole log.
    fn unsettled(&self, cluster: &Cluster) -> Option<String> {
        let replicas = || cluster.replicas(&self.fragile);
        let last = cluster.leading(FRAGILE).map(|raft| raft.last());
        let is_settled = replicas().all(|it| it.is_serving() && Some(it.applied()) == last);
        let describe = |it: &Replica<_>| {
            format!("{}: {:?} at {}", it.raft().node(), it.outage(), it.applied())
        };
        (!is_settled).then(|| format!("{last:?}; {:?}", Vec::from_iter(replicas().map(describe))))
    }

    /// Submits a write. Like a real client adapter, this rejects it during an outage.
    fn write_fragile(
        &self,
        cluster: &mut Cluster,
        node: NodeId,
        value: u64,
    ) -> Result<bool, Failure> {
        let replica = cluster.replica(&self.fragile, node);
        let serves = replica.is_some_and(|it| it.outage().is_none());
        Ok(serves && cluster.request(&self.fragile, node, LedgerRequest::Write(value))?)
    }

    /// Runs the work that the servers and their controller do automatically.
    fn run_servers(&mut self, cluster: &mut Cluster) -> Checked {
        for node in cluster.ids() {
            let generation = cluster.generation(node);
            if self.comparing.get(&node) != Some(&generation)
                && cluster.compare_digests(FRAGILE, node, DIGEST_INTERVAL)?
            {
                self.comparing.insert(node, generation);
            }
        }
        cluster.take_changes();
        self.follow_skips(cluster)
    }

    fn take_replies(&mut self) {
        let replies =
            [(FRAGILE, self.fragile.take_replies()), (NEIGHBOUR, self.neighbour.take_replies())];
        for (group, replies) in replies {
            let values = replies.into_iter().filter_map(|(_, reply)| match reply {
                LedgerReply::Written { value, .. } => Some(value),
                _ => None,
            });
            self.written.entry(group).or_default().extend(values);
        }
    }

    fn write_something(&mut self, cluster: &mut Cluster) -> Checked {
        let node = self.any_node();
        let value = self.new_value();
        if self.poison_at.is_some_and(|at| at <= cluster.now())
            && self.write_fragile(cluster, node, POISON)?
        {
            self.poison_at = None;
        } else if self.random.chance_ppm(200_000) {
            self.write_fragile(cluster, node, value)?;
        }
        if self.random.chance_ppm(100_000) {
            cluster.request(&self.neighbour, node, LedgerRequest::Write(value))?;
        }
        Ok(())
    }

    fn install_fix(&self, cluster: &mut Cluster, node: NodeId) {
        cluster.annotate(Some(node), || "restarts with a corrected build".into());
        self.bugs[&node].is_fix_installed.set(true);
        cluster.crash(node, true);
        cluster.restart(node);
    }
}

impl Workload for Isolation {
    fn tick(&mut self, cluster: &mut Cluster) -> Checked {
        self.take_replies();
        self.bugs.values().find_map(|bugs| bugs.violation.take()).map_or(Ok(()), Err)?;
        if self.quiet_at.is_none() {
            self.write_something(cluster)?;
        }
        self.run_servers(cluster)
    }

    fn perform(&mut self, cluster: &mut Cluster, action: &Action) -> Checked {
        match *action {
            Action::Custom { name: PANIC, node, pick } => {
                let place = Place::ALL[(pick % Place::ALL.len() as u64) as usize];
                self.bugs[&node].next_panic.set(Some(place));
            }
            Action::Custom { name: FIX, node, .. } => self.install_fix(cluster, node),
            Action::Custom { name: SKIP, node, .. } => self.propose_skip(cluster, node)?,
            _ => {}
        }
        Ok(())
    }

    fn stop_faults(&mut self, cluster: &mut Cluster) {
        self.bugs.values().for_each(|bugs| bugs.next_panic.set(None));
        self.quiet_at = Some(cluster.now() + QUIET);
    }

    fn recover(&mut self, cluster: &mut Cluster) -> Awaited {
        if self.quiet_at > Some(cluster.now()) {
            return Ok(Some(Failure::liveness(REBUILT, "late faults may still arrive".into())));
        }
        let is_parked = |it: &Replica<_>| matches!(it.outage(), Some(Outage::Parked(_)));
        if cluster.replicas(&self.fragile).all(is_parked) {
            return Ok(None);
        }
        Ok(self.unsettled(cluster).map(|what| Failure::liveness(REBUILT, what)))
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
