//! Silently changes the state of replicas of a Raft group, under all other faults that leave the
//! disks intact. [`chain::divergence`](crate::chain::divergence) does the same to a chain.
//!
//! No alarm is raised while all states are equal, and only a majority stops a replica. A stopped
//! replica answers nobody and gives up its leadership. Once the faults have ended, a final round
//! changes several replicas at once: a minority is rebuilt one at a time and keeps its old snapshot,
//! and without a majority there is only the alarm. An idle group then sends nothing.

pub(crate) mod tally;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use quorate_contracts::{GroupId, NodeId, Random, Time};
use quorate_raft::Replica;
use quorate_sim::{Cluster, World, WorldOptions};
use quorate_storage::{Disk, diverged_name};

use crate::faults::fault_profile::FaultProfile;
use crate::faults::plan::Planned;
use crate::raft::STORM;
use crate::script::{self, Keep, Script, Scripted};
use crate::{Failure, Report, RunOptions, Summary};
use tally::{INTERVAL, Request, Tally, TallyServer, Witness};

/// The scenario's name.
pub const NAME: &str = "divergence";

const GROUP: GroupId = GroupId(1);
const TICK: Duration = Duration::from_millis(5);
/// How long recovery may take once faults have stopped.
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(300);
/// How long a stopped replica may lead while it runs undisturbed.
const RESIGN_MAX: Duration = Duration::from_secs(3);

/// Runs the scenario with one seed. If the run fails and `options` enables shrinking, the failure
/// is reduced to a smaller test case.
pub fn run(seed: u64, options: &RunOptions) -> Result<Summary, Box<Report>> {
    let profile = FaultProfile::of_seed(seed).without_ledger();
    let profile = if seed.is_multiple_of(2) { profile.on_real_storage() } else { profile };
    script::run(Script::draw(NAME.to_string(), seed, profile), options, Run::new)
}

struct Run {
    script: Script,
    world: World<TallyServer>,
    random: Random,
    witness: Witness,
    /// The process generation in which each server was told to compare digests.
    started: BTreeMap<NodeId, u64>,
    /// The probability of a write per tick, in parts per million.
    write_ppm: u32,
    /// How many more replicas are changed during the fault phase.
    changes_left: u64,
    /// The servers that were in quarantine after the last tick, and since when.
    stopped: BTreeMap<NodeId, Time>,
    /// The servers that had a snapshot when they were stopped in the final round.
    had_snapshot: BTreeSet<NodeId>,
    is_final_round: bool,
}

impl Run {
    fn new(script: Script, keep: Keep) -> Self {
        let options = WorldOptions { measure: true, ..script.profile.world(keep.trace) };
        let mut random = Random::new(script.seed).derive("divergence");
        let changes_left = random.below(options.nodes.div_ceil(2));
        let mut world = World::new(script.seed, options, |node, seed| {
            (Tally::default(), TallyServer::new(node, seed))
        });
        script.prepare(keep, &mut world);
        Self {
            script,
            world,
            write_ppm: random.between(2_000, 200_000) as u32,
            random,
            witness: Witness::default(),
            started: BTreeMap::new(),
            changes_left,
            stopped: BTreeMap::new(),
            had_snapshot: BTreeSet::new(),
            is_final_round: false,
        }
    }

    fn run_until(&mut self, end: Time) -> Result<(), Failure> {
        while self.world.now() < end {
            self.act()?;
            let next = (self.world.now() + TICK).min(end);
            self.world.run_until(next)?;
            self.world.take_replies();
            self.check()?;
        }
        Ok(())
    }

    fn act(&mut self) -> Result<(), Failure> {
        let ids = self.world.ids();
        for node in &ids {
            let generation = self.world.generation(*node);
            if self.started.get(node) != Some(&generation)
                && self.world.compare_digests(GROUP, *node, INTERVAL)?
            {
                self.started.insert(*node, generation);
            }
        }
        let node = ids[self.random.below(ids.len() as u64) as usize];
        if self.random.chance_ppm(self.write_ppm) {
            self.world.request(node, Request::Add(self.random.next_u64()))?;
        }
        if self.changes_left > 0 && self.random.chance_ppm(1_000) {
            self.changes_left -= 1;
            self.world.request(node, Request::Corrupt(self.random.next_u64()))?;
        }
        Ok(())
    }

    fn check(&mut self) -> Result<(), Failure> {
        let now = self.world.now();
        let ids = self.world.ids();
        for replica in self.world.up() {
            self.witness.record(replica.raft().node(), replica.machine());
        }
        for node in &ids {
            let Some(replica) = self.world.replica(*node) else { continue };
            self.witness.check(*node, replica.findings(), ids.len() / 2 + 1)?;
            if !replica.raft().is_quarantined() {
                self.stopped.remove(node);
                continue;
            }
            let is_new = self.is_final_round && !self.stopped.contains_key(node);
            if is_new && replica.raft().snapshot_index().is_some() {
                self.had_snapshot.insert(*node);
            }
            let since = *self.stopped.entry(*node).or_insert(now);
            if self.is_final_round && replica.raft().is_leader() && now.since(since) > RESIGN_MAX {
                let what = format!("{node} is contradicted and still leads");
                return Err(Failure::safety("a contradicted replica stops", what));
            }
            self.check_silence(*node)?;
        }
        self.check_one_at_a_time()
    }

    fn check_silence(&mut self, node: NodeId) -> Result<(), Failure> {
        if self.random.chance_ppm(50_000) {
            self.world.request(node, Request::Read)?;
        }
        if self.world.take_replies().is_empty() {
            return Ok(());
        }
        let what = format!("{node} is contradicted and answers a read");
        Err(Failure::safety("a contradicted replica stops", what))
    }

    /// Only transfers of one term count, and only those that a lagging log does not explain.
    fn check_one_at_a_time(&self) -> Result<(), Failure> {
        let receivers = self.world.up().map(Replica::raft).filter(|raft| {
            raft.is_quarantined() && raft.is_receiving_snapshot() && self.is_final_round
        });
        let receivers: Vec<NodeId> = receivers.map(|raft| raft.node()).collect();
        let followers = self.world.leading(GROUP).map(|raft| raft.followers()).unwrap_or_default();
        if receivers.len() < 2 || followers.iter().any(|it| it.feed == "snapshot") {
            return Ok(());
        }
        Err(Failure::safety("one rebuild at a time", format!("{receivers:?} receive a snapshot")))
    }

    fn errors(&self) -> Vec<u64> {
        self.world.up().map(|replica| replica.machine().error()).collect()
    }

    /// Whether every replica has compared its current state, and the alarms show the truth. A stopped
    /// replica counts for no majority. If the others have none, no state is fit to be copied, and it
    /// stays stopped.
    fn is_settled(&self) -> bool {
        let Some(last) = self.world.leading(GROUP).map(|raft| raft.last()) else { return false };
        let error = |replica: &Replica<TallyServer>| match replica.raft().is_quarantined() {
            true => !replica.raft().node().0,
            false => replica.machine().error(),
        };
        let errors: Vec<u64> = self.world.up().map(error).collect();
        let is_settled = |replica: &Replica<TallyServer>| {
            replica.raft().is_quarantined()
                || replica.is_serving()
                    && replica.applied() == last
                    && tally::is_settled(replica.findings(), last.index, &errors)
        };
        errors.len() == self.world.ids().len() && self.world.up().all(is_settled)
    }

    /// Writes for a while, and then waits until the group has settled.
    fn converge(&mut self) -> Result<(), Failure> {
        let end = self.world.now() + RECOVERY_TIMEOUT;
        self.write_ppm = 100_000;
        self.run_until(self.world.now() + INTERVAL)?;
        self.write_ppm = 0;
        while !self.is_settled() {
            if self.world.now() >= end {
                let findings: Vec<_> = self.world.up().map(Replica::findings).collect();
                let what = format!("errors {:x?}, {findings:?}", self.errors());
                return Err(Failure::liveness("divergence is noticed", what));
            }
            self.world.restore_refused();
            self.world.restart_all();
            self.run_until(self.world.now() + Duration::from_millis(100))?;
        }
        Ok(())
    }

    fn final_round(&mut self) -> Result<(), Failure> {
        // Late messages of the fault phase arrive first.
        self.run_until(self.world.now() + Duration::from_secs(10))?;
        self.converge()?;
        if !self.stopped.is_empty() {
            return Ok(());
        }
        self.is_final_round = true;
        for (node, error) in tally::draw_errors(&mut self.random, &self.world.ids()) {
            self.world.request(node, Request::Corrupt(error))?;
        }
        let expected = tally::after_rebuilds(&self.errors());
        self.converge()?;
        if self.errors() != expected {
            let what = format!("errors {:x?}, not {expected:x?}", self.errors());
            return Err(Failure::safety("only a majority stops a replica", what));
        }
        for node in &self.had_snapshot {
            let Some(Ok(files)) = self.world.disk(*node).map(Disk::list) else { continue };
            if files.iter().all(|file| file.name != diverged_name(GROUP)) {
                return Err(Failure::safety("old files are kept", format!("{node}: {files:?}")));
            }
        }
        Ok(())
    }

    fn check_idleness(&mut self) -> Result<(), Failure> {
        if self.world.up().any(|replica| !replica.findings().differing.is_empty()) {
            return Ok(());
        }
        let sent = |run: &Self| ["Digest", "Rebuild"].map(|name| run.world.traffic().sent(name));
        self.world.run_for(20 * INTERVAL)?;
        let before = (sent(self), self.world.safety().committed());
        self.world.run_for(10 * INTERVAL)?;
        if before.0 == sent(self) || before.1 != self.world.safety().committed() {
            return Ok(());
        }
        Err(Failure::liveness("an idle group stays idle", format!("it sent {:?}", sent(self))))
    }
}

impl Scripted for Run {
    fn run(&mut self) -> Result<(), Failure> {
        for Planned { at, action } in std::mem::take(&mut self.script.plan) {
            self.run_until(at)?;
            if !action.harms_disk() && !action.changes_members() {
                action.inject_fault(&mut self.world, &self.script.profile)?;
            }
        }
        self.run_until(Time::ZERO + STORM)?;
        self.world.stop_faults();
        self.changes_left = 0;
        self.converge()?;
        self.final_round()?;
        self.check_idleness()
    }

    fn cluster(&self) -> &Cluster {
        &self.world
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Runs a few seeds. Use `quorate sim` to run thousands.
    #[test]
    fn a_diverged_replica_of_a_group_is_noticed_and_rebuilt() {
        crate::must_pass(run, 1..=30);
    }

    /// No state is then fit to be copied.
    #[test]
    fn a_replica_stays_stopped_if_the_others_differ_before_its_rebuild() -> Result<(), Failure> {
        let profile = FaultProfile::of_seed(1).without_ledger().over(Some(3));
        let mut run = Run::new(Script::draw(NAME.to_string(), 1, profile), Keep::default());
        run.world.stop_faults();
        run.changes_left = 0;
        run.converge()?;
        let mut others = run.world.ids();
        let leader = run.world.leading(GROUP).map(|raft| raft.node());
        let stopped = others.remove(others.iter().position(|it| Some(*it) != leader).unwrap());

        run.write_ppm = 100_000;
        run.world.request(stopped, Request::Corrupt(1))?;
        let end = run.world.now() + 20 * INTERVAL;
        while run.stopped.is_empty() && run.world.now() < end {
            run.run_until(run.world.now() + Duration::from_micros(100))?;
        }
        run.world.isolate(stopped);

        // After a restart, the others have forgotten that they agreed.
        others.iter().for_each(|node| run.world.crash(*node, true));
        run.world.restart_all();
        run.world.run_for(Duration::from_secs(5))?;
        run.world.request(others[0], Request::Corrupt(2))?;
        run.world.heal();
        run.run_until(run.world.now() + Duration::from_secs(10))?;
        run.converge()?;
        assert_eq!(Vec::from_iter(run.stopped.into_keys()), [stopped]);
        Ok(())
    }
}
