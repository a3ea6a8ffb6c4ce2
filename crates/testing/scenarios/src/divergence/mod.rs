//! Silently changes the state of replicas of a Raft group, under all other faults that leave the
//! disks intact. [`chain::divergence`](crate::chain::divergence) does the same to a chain.
//!
//! No alarm is raised while all states are equal, and only a majority stops a replica. A stopped replica
//! answers no clients and gives up its leadership. Once the faults have ended, a final round changes several
//! replicas at once: a minority is rebuilt one at a time and keeps its old snapshot, and without a majority
//! there is only the alarm. An idle group then sends nothing.

pub(crate) mod tally;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use quorate_contracts::{GroupId, NodeId, Random, Time};
use quorate_raft::Replica;
use quorate_sim::{Cluster, Groups, Handle, WorldOptions};
use quorate_storage::{Disk, diverged_name};

use crate::faults::fault_profile::FaultProfile;
use crate::raft::STORM;
use crate::script::{self, Keep, Script};
use crate::simulation::{Awaited, Checked, Phases, Simulation, Workload};
use crate::{Failure, Report, RunOptions, Summary};
use tally::{INTERVAL, Request, Tally, TallyServer, Witness};

/// The scenario's name.
pub const NAME: &str = "divergence";

const GROUP: GroupId = GroupId(1);
const PHASES: Phases =
    Phases { tick: Duration::from_millis(5), storm: STORM, recovery: Duration::from_secs(300) };
/// How long a stopped replica may lead while it runs undisturbed.
const RESIGN_MAX: Duration = Duration::from_secs(3);

/// Runs the scenario with one seed. If the run fails and `options` enables shrinking, the failure
/// is reduced to a smaller test case.
pub fn run(seed: u64, options: &RunOptions) -> Result<Summary, Box<Report>> {
    let profile = FaultProfile::of_seed(seed).without_ledger();
    let profile = if seed.is_multiple_of(2) { profile.on_real_storage() } else { profile };
    let script = Script::draw(NAME.to_string(), seed, profile)
        .without(|action| action.harms_disk() || action.changes_members());
    script::run(script, options, simulation)
}

fn simulation(script: Script, keep: Keep) -> Simulation<Divergence> {
    let options = WorldOptions { measure: true, ..script.profile.world(keep.trace) };
    let mut random = Random::new(script.seed).derive("divergence");
    let mut groups = Groups::default();
    let workload = Divergence {
        group: groups.add(GROUP, |node, seed| (Tally::default(), TallyServer::new(node, seed))),
        changes_left: random.below(options.nodes.div_ceil(2)),
        write_ppm: random.between(2_000, 200_000) as u32,
        writes_until: None,
        random,
        witness: Witness::default(),
        started: BTreeMap::new(),
        stopped: BTreeMap::new(),
        had_snapshot: BTreeSet::new(),
        is_final_round: false,
    };
    let cluster = script.cluster(keep, options, groups);
    Simulation::new(script, PHASES, cluster, workload).with_epilogue(|run| {
        final_round(run)?;
        check_idleness(run)
    })
}

struct Divergence {
    group: Handle<TallyServer>,
    random: Random,
    witness: Witness,
    /// The process generation in which each server was told to compare digests.
    started: BTreeMap<NodeId, u64>,
    /// The probability of a write per tick, in parts per million.
    write_ppm: u32,
    /// When the writes end, once the faults have.
    writes_until: Option<Time>,
    /// How many more replicas are changed during the fault phase.
    changes_left: u64,
    /// The servers that were in quarantine after the last tick, and since when.
    stopped: BTreeMap<NodeId, Time>,
    /// The servers that had a snapshot when they were stopped in the final round.
    had_snapshot: BTreeSet<NodeId>,
    is_final_round: bool,
}

impl Divergence {
    fn is_writing(&self, cluster: &Cluster) -> bool {
        self.writes_until.is_none_or(|until| cluster.now() < until)
    }

    fn act(&mut self, cluster: &mut Cluster) -> Checked {
        let ids = cluster.ids();
        for node in &ids {
            let generation = cluster.generation(*node);
            if self.started.get(node) != Some(&generation)
                && cluster.compare_digests(GROUP, *node, INTERVAL)?
            {
                self.started.insert(*node, generation);
            }
        }
        let node = ids[self.random.below(ids.len() as u64) as usize];
        if self.is_writing(cluster) && self.random.chance_ppm(self.write_ppm) {
            cluster.request(&self.group, node, Request::Add(self.random.next_u64()))?;
        }
        if self.changes_left > 0 && self.random.chance_ppm(1_000) {
            self.changes_left -= 1;
            cluster.request(&self.group, node, Request::Corrupt(self.random.next_u64()))?;
        }
        Ok(())
    }

    fn check_replicas(&mut self, cluster: &mut Cluster) -> Checked {
        let now = cluster.now();
        let ids = cluster.ids();
        for replica in cluster.replicas(&self.group) {
            self.witness.record(replica.raft().node(), replica.machine());
        }
        for node in &ids {
            let Some(replica) = cluster.replica(&self.group, *node) else { continue };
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
            self.check_silence(cluster, *node)?;
        }
        self.check_one_at_a_time(cluster)
    }

    fn check_silence(&mut self, cluster: &mut Cluster, node: NodeId) -> Checked {
        if self.random.chance_ppm(50_000) {
            cluster.request(&self.group, node, Request::Read)?;
        }
        if self.group.take_replies().is_empty() {
            return Ok(());
        }
        let what = format!("{node} is contradicted and answers a read");
        Err(Failure::safety("a contradicted replica stops", what))
    }

    /// Checks that only one quarantined replica is rebuilt at a time. Snapshots that a lagging log explains
    /// do not count, and neither do those from an earlier term.
    fn check_one_at_a_time(&self, cluster: &Cluster) -> Checked {
        let receivers = cluster.replicas(&self.group).map(Replica::raft).filter(|raft| {
            raft.is_quarantined() && raft.is_receiving_snapshot() && self.is_final_round
        });
        let receivers: Vec<NodeId> = receivers.map(|raft| raft.node()).collect();
        let followers = cluster.leading(GROUP).map(|raft| raft.followers()).unwrap_or_default();
        if receivers.len() < 2 || followers.iter().any(|it| it.feed == "snapshot") {
            return Ok(());
        }
        Err(Failure::safety("one rebuild at a time", format!("{receivers:?} receive a snapshot")))
    }

    fn errors(&self, cluster: &Cluster) -> Vec<u64> {
        cluster.replicas(&self.group).map(|replica| replica.machine().error()).collect()
    }

    /// Whether every replica has compared its current state, and the alarms are accurate. A stopped replica
    /// does not count towards a majority. If the others have no majority, there is no trustworthy state to
    /// copy, and the replica stays stopped.
    fn is_settled(&self, cluster: &Cluster) -> bool {
        let Some(last) = cluster.leading(GROUP).map(|raft| raft.last()) else { return false };
        let error = |replica: &Replica<TallyServer>| match replica.raft().is_quarantined() {
            true => !replica.raft().node().0,
            false => replica.machine().error(),
        };
        let errors: Vec<u64> = cluster.replicas(&self.group).map(error).collect();
        let is_settled = |replica: &Replica<TallyServer>| {
            replica.raft().is_quarantined()
                || replica.is_serving()
                    && replica.applied() == last
                    && tally::is_settled(replica.findings(), last.index, &errors)
        };
        errors.len() == cluster.ids().len() && cluster.replicas(&self.group).all(is_settled)
    }
}

impl Workload for Divergence {
    fn tick(&mut self, cluster: &mut Cluster) -> Checked {
        self.group.take_replies();
        self.check_replicas(cluster)?;
        self.act(cluster)
    }

    /// The clients write for one more interval, so that the replicas have a new state to compare.
    fn stop_faults(&mut self, cluster: &mut Cluster) {
        self.changes_left = 0;
        self.write_ppm = 100_000;
        self.writes_until = Some(cluster.now() + INTERVAL);
    }

    fn recover(&mut self, cluster: &mut Cluster) -> Awaited {
        if !self.is_writing(cluster) && self.is_settled(cluster) {
            return Ok(None);
        }
        let findings: Vec<_> = cluster.replicas(&self.group).map(Replica::findings).collect();
        let what = format!("errors {:x?}, {findings:?}", self.errors(cluster));
        Ok(Some(Failure::liveness("divergence is noticed", what)))
    }
}

fn final_round(run: &mut Simulation<Divergence>) -> Checked {
    // Let the late messages of the fault phase arrive first.
    run.run_for(Duration::from_secs(10))?;
    run.heal_and_recover()?;
    let Simulation { cluster, workload, .. } = run;
    if !workload.stopped.is_empty() {
        return Ok(());
    }
    workload.is_final_round = true;
    for (node, error) in tally::draw_errors(&mut workload.random, &cluster.ids()) {
        cluster.request(&workload.group, node, Request::Corrupt(error))?;
    }
    let expected = tally::after_rebuilds(&workload.errors(cluster));
    run.heal_and_recover()?;
    let errors = run.workload.errors(&run.cluster);
    if errors != expected {
        let what = format!("errors {errors:x?}, not {expected:x?}");
        return Err(Failure::safety("only a majority stops a replica", what));
    }
    for node in &run.workload.had_snapshot {
        let Some(Ok(files)) = run.cluster.disk(*node).map(Disk::list) else { continue };
        if files.iter().all(|file| file.name != diverged_name(GROUP)) {
            return Err(Failure::safety("old files are kept", format!("{node}: {files:?}")));
        }
    }
    Ok(())
}

fn check_idleness(Simulation { cluster, workload, .. }: &mut Simulation<Divergence>) -> Checked {
    if cluster.replicas(&workload.group).any(|replica| !replica.findings().differing.is_empty()) {
        return Ok(());
    }
    let sent = |cluster: &Cluster| ["Digest", "Rebuild"].map(|name| cluster.traffic().sent(name));
    cluster.run_for(20 * INTERVAL)?;
    let before = (sent(cluster), cluster.safety().committed());
    cluster.run_for(10 * INTERVAL)?;
    if before.0 == sent(cluster) || before.1 != cluster.safety().committed() {
        return Ok(());
    }
    Err(Failure::liveness("an idle group stays idle", format!("it sent {:?}", sent(cluster))))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Runs a few seeds. Use `quorate sim` to run thousands.
    #[test]
    fn a_diverged_replica_of_a_group_is_noticed_and_rebuilt() {
        crate::must_pass(run, 1..=30);
    }

    /// If the other replicas disagree, there is no trustworthy state to copy.
    #[test]
    fn a_replica_stays_stopped_if_the_others_differ_before_its_rebuild() -> Checked {
        let profile = FaultProfile::of_seed(1).without_ledger().over(Some(3));
        let mut run = simulation(Script::draw(NAME.to_string(), 1, profile), Keep::default());
        let group = run.workload.group.clone();
        run.heal_and_recover()?;
        let mut others = run.cluster.ids();
        let leader = run.cluster.leader();
        let stopped = others.remove(others.iter().position(|it| Some(*it) != leader).unwrap());

        run.workload.writes_until = None;
        run.cluster.request(&group, stopped, Request::Corrupt(1))?;
        run.wait(20 * INTERVAL, Duration::from_micros(100), |it| {
            let is_stopped = it.cluster.raft(GROUP, stopped).is_some_and(|it| it.is_quarantined());
            Ok((!is_stopped).then(|| Failure::liveness("the replica stops", String::new())))
        })?;
        run.cluster.isolate(stopped);

        // After a restart, the others have forgotten that they agreed.
        others.iter().for_each(|node| run.cluster.crash(*node, true));
        run.cluster.restart_all();
        run.cluster.run_for(Duration::from_secs(5))?;
        run.cluster.request(&group, others[0], Request::Corrupt(2))?;
        run.cluster.heal();
        run.run_for(Duration::from_secs(10))?;
        run.heal_and_recover()?;
        assert_eq!(Vec::from_iter(run.workload.stopped.into_keys()), [stopped]);
        Ok(())
    }
}
