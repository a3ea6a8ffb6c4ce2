//! Runs the tests of MIT 6.824 lab 1 and the experiments from section 5 of the MapReduce paper in
//! virtual time. The tests keep their original names. `workload` checks the output and the counters of
//! every job, and the measurements are recorded in the trace.

use std::time::Duration;

use quorate_contracts::NodeId;
use quorate_jobs::api::{AttemptState, AttemptStatus, JobStatus, Policy};
use quorate_jobs::{JobId, Kind, Request};
use quorate_sim::WorldOptions;

use super::program::Program;
use super::worker_labs as many;
use super::workload::{self, JobService, PHASES};
use crate::script::Script;
use crate::simulation::{Checked, Simulation, Workload};
use crate::{Failure, Report, RunOptions, Summary, Test, guarded};

/// The catalogue's name.
pub const NAME: &str = "jobs-lab";

/// A test injects its own faults.
pub(super) type Harness = Simulation<JobService>;

/// A test: its name, its nodes, and its body. Node 1 is the initial leader.
pub struct Lab(&'static str, Nodes, fn(&mut Harness) -> Checked);

#[derive(Debug)]
enum Nodes {
    /// The number of task slots on each member.
    Members(&'static [u32]),
    /// Three members without slots, and this many workers with two slots each.
    Workers(usize),
}

use Nodes::{Members, Workers};

const TWO: Nodes = Members(&[0, 1, 1]);
const THREE: Nodes = Members(&[1; 3]);
const NINE: Nodes = Members(&[1; 9]);

/// All tests.
pub const CATALOGUE: &[Lab] = &[
    Lab("wc", THREE, |harness| harness.job(lab((50, 300))).map(drop)),
    Lab("indexer", TWO, |harness| {
        harness.job(Program { is_indexer: true, ..lab((50, 300)) }).map(drop)
    }),
    Lab("map-parallelism", TWO, |harness| parallelism(harness, Kind::Map)),
    Lab("reduce-parallelism", TWO, |harness| parallelism(harness, Kind::Reduce)),
    Lab("job-count", Members(&[0, 1, 1, 1, 1]), job_count),
    Lab("early-exit", THREE, early_exit),
    Lab("crash", Members(&[0, 1, 1, 1, 1]), crash),
    Lab("locality", NINE, locality),
    Lab("killed-worker", NINE, killed_worker),
    Lab("slow-worker", NINE, slow_worker),
    Lab("killed-leader", Members(&[0, 2, 2]), killed_leader),
    Lab("paused-worker", THREE, paused_worker),
    Lab("hanging-disk", THREE, hanging_disk),
    Lab("photo-finish", THREE, photo_finish),
    Lab("lost-map-output", THREE, lost_map_output),
    Lab("failing-node", THREE, failing_node),
    Lab("blocked-shuffle", THREE, blocked_shuffle),
    Lab("fair-share", THREE, fair_share),
    Lab("four-times-the-workers", Workers(16), many::speed_up),
    Lab("rack-locality", Workers(30), many::rack_locality),
    Lab("draining-worker", Workers(4), many::draining),
    Lab("idle-workers", Workers(8), many::idle),
    Lab("hundred-kills", Workers(30), many::hundred_kills),
    Lab("thousand-workers", Workers(1_000), many::thousand_workers),
    Lab("ten-thousand-maps", Members(&[32; 3]), ten_thousand_maps),
];

impl Test for Lab {
    fn name(&self) -> &'static str {
        self.0
    }

    fn run(&self, seed: u64, options: &RunOptions) -> Result<Summary, Box<Report>> {
        let Self(name, nodes, test) = self;
        let (slots, workers) = match nodes {
            Members(slots) => (slots.to_vec(), Vec::new()),
            Workers(count) => (vec![0; 3], vec![2; *count]),
        };
        let options = WorldOptions { trace: options.trace, ..WorldOptions::production() };
        let mut harness = workload::simulation(Script::empty(seed), options, &slots, &workers);
        guarded(|| harness.let_first_lead().and_then(|()| test(&mut harness))).map_err(
            |failure| {
                Report::of(
                    format!("{NAME} --name {name}"),
                    seed,
                    format!("{nodes:?}"),
                    failure,
                    &harness.cluster,
                )
            },
        )?;
        Ok(Summary::of(seed, &harness.cluster))
    }
}

/// Runs a job of maps that take a second each, and returns their attempts. Node 1 coordinates, and
/// each map has one more node. The `slow` node takes ten times as long.
pub fn map_attempts(
    maps: u32,
    slow: NodeId,
    policy: Policy,
) -> Result<Vec<AttemptStatus>, Failure> {
    let slots = Vec::from_iter((0..=maps).map(|node| node.min(1)));
    let mut harness =
        workload::simulation(Script::empty(1), WorldOptions::production(), &slots, &[]);
    harness.let_first_lead()?;
    harness.workload.hosts.slow = Some(slow);
    let job = harness.job(Program { policy, ..Program::new(maps, 0, (1_000, 1_000)) })?;
    Ok(harness.attempts(job.id).into_iter().filter(|it| it.id.kind == Kind::Map).collect())
}

impl Harness {
    pub(super) fn run_ms(&mut self, ms: u64) -> Checked {
        self.run_for(Duration::from_millis(ms))
    }

    /// Checks a condition after every millisecond. Nodes that are down stay down.
    pub(super) fn wait_until(&mut self, property: &str, holds: impl Fn(&Self) -> bool) -> Checked {
        let end = self.cluster.now() + PHASES.recovery;
        while !holds(self) {
            if self.cluster.now() >= end {
                return Err(self.workload.overdue(property));
            }
            self.run_ms(1)?;
        }
        Ok(())
    }

    /// Waits until all jobs have ended and the workers have cleaned up. Returns the status of the
    /// last job.
    pub(super) fn finish(&mut self) -> Result<JobStatus, Failure> {
        self.wait_until("every job ends", |harness| harness.workload.is_done())?;
        self.wait_until("nothing is left behind", |harness| harness.workload.is_clean())?;
        self.workload.check(&mut self.cluster)?;
        Ok(self.workload.last_result())
    }

    fn attempts(&self, job: JobId) -> Vec<AttemptStatus> {
        self.workload.attempts(&self.cluster, job)
    }

    fn let_first_lead(&mut self) -> Checked {
        self.run_ms(3_000)?;
        if let Some(leader) = self.cluster.leader().filter(|leader| *leader != NodeId(1)) {
            self.cluster.transfer(leader, Some(NodeId(1)))?;
        }
        self.wait_until("the first node leads", |harness| {
            harness.cluster.leader() == Some(NodeId(1))
        })
    }

    /// Submits a job at once, so that no measurement includes the wait for a tick.
    pub(super) fn begin(&mut self, program: Program) -> Checked {
        self.workload.submit(program, self.cluster.now(), None);
        self.workload.call_all(&mut self.cluster)
    }

    pub(super) fn job(&mut self, program: Program) -> Result<JobStatus, Failure> {
        self.begin(program)?;
        self.finish()
    }

    pub(super) fn reach(&mut self, kind: Kind) -> Checked {
        self.wait_until("every job ends", |harness| harness.workload.hosts.running(kind) > 0)
    }

    /// Kills a node, and restarts it a second later.
    fn bounce(&mut self, node: NodeId) -> Checked {
        self.cluster.crash(node, true);
        self.run_ms(1_000)?;
        self.cluster.restart(node);
        Ok(())
    }

    pub(super) fn count(&self, job: &JobStatus, counts: impl Fn(&AttemptStatus) -> bool) -> u64 {
        self.attempts(job.id).into_iter().filter(counts).count() as u64
    }

    /// Records a measurement in the trace, and fails if the property does not hold.
    pub(super) fn expect(&mut self, property: &str, holds: bool, figure: String) -> Checked {
        self.cluster.annotate(None, || format!("{property}: {figure}"));
        if holds { Ok(()) } else { Err(Failure::safety(property, figure)) }
    }

    /// Checks the percentage by which a job's duration exceeded `base_ms`.
    pub(super) fn expect_cost(
        &mut self,
        property: &str,
        job: &JobStatus,
        base_ms: u64,
        holds: fn(f64) -> bool,
    ) -> Checked {
        let cost = 100.0 * (job.elapsed_ms as f64 / base_ms as f64 - 1.0);
        self.expect(
            property,
            holds(cost),
            format!("{} ms against {base_ms} ms, {cost:+.1} %", job.elapsed_ms),
        )
    }

    pub(super) fn expect_single_attempts(&mut self, job: &JobStatus) -> Checked {
        let again = self.count(job, |attempt| attempt.id.number > 0);
        self.expect("no task runs twice", again == 0, format!("{again} further attempts"))
    }
}

/// Returns a job like those in the lab. It has eight input files and ten reduce tasks, and its
/// tasks do not report progress.
fn lab(task_ms: (u64, u64)) -> Program {
    Program { is_silent: true, ..Program::new(8, 10, task_ms) }
}

/// A job modelled on the paper's sort benchmark. It has about eight map tasks per worker and spends
/// most of its time in reduce tasks.
fn sort() -> Program {
    Program::new(72, 108, (800, 1_200))
}

fn parallelism(harness: &mut Harness, kind: Kind) -> Checked {
    harness.job(lab((1_000, 1_000)))?;
    let peak = harness.workload.hosts.peaks[&kind];
    harness.expect("workers run in parallel", peak == 2, format!("{peak} at once"))
}

fn job_count(harness: &mut Harness) -> Checked {
    let late = [NodeId(4), NodeId(5)];
    late.into_iter().for_each(|node| harness.cluster.crash(node, true));
    harness.begin(lab((2_000, 5_000)))?;
    harness.run_ms(4_000)?;
    late.into_iter().for_each(|node| harness.cluster.restart(node));
    let job = harness.finish()?;
    harness.expect_single_attempts(&job)
}

/// The output must be complete when the client learns that the job has finished, and must not
/// change afterwards.
fn early_exit(harness: &mut Harness) -> Checked {
    harness.begin(lab((10, 3_000)))?;
    harness.wait_until("every job ends", |harness| harness.workload.is_done())?;
    let first = harness.workload.hosts.folders[&1].published.clone();
    harness.run_ms(5_000)?;
    let folder = &harness.workload.hosts.folders[&1];
    let is_same = folder.published == first && folder.temporary.is_empty();
    harness.expect("exact output", is_same, "compared five seconds after the end".into())
}

fn crash(harness: &mut Harness) -> Checked {
    harness.begin(lab((50, 300)).unreliable(333_000))?;
    for _ in 0..10 {
        let node = harness.workload.any_member();
        harness.run_ms(1_500)?;
        harness.bounce(node)?;
    }
    harness.finish().map(drop)
}

fn locality(harness: &mut Harness) -> Checked {
    let job = harness.job(Program::new(200, 0, (50, 150)))?;
    let local = harness.count(&job, |attempt| attempt.is_local);
    harness.expect("maps run near their input", local >= 180, format!("{local} of 200"))
}

/// As in the paper, the worker's process is killed and restarted. The seed determines when this
/// happens.
fn killed_worker(harness: &mut Harness) -> Checked {
    let base_ms = harness.job(sort())?.elapsed_ms;
    harness.begin(sort())?;
    let moment = harness.workload.random.below(base_ms * 9 / 10);
    harness.run_ms(moment)?;
    harness.bounce(NodeId(5))?;
    let job = harness.finish()?;
    harness.expect_cost("a killed worker costs little", &job, base_ms, |cost| cost <= 10.0)
}

/// The slow worker starts a task shortly before each phase would end. Backup tasks are designed for
/// this case.
fn slow_worker(harness: &mut Harness) -> Checked {
    let mut program = Program::new(96, 96, (1_000, 1_000));
    let base_ms = harness.job(program.clone())?.elapsed_ms;
    harness.workload.hosts.slow = Some(NodeId(5));
    let with = harness.job(program.clone())?;
    harness.expect_cost("a slow worker costs little", &with, base_ms, |cost| cost <= 25.0)?;
    program.policy.map.backups = false;
    program.policy.reduce.backups = false;
    let without = harness.job(program)?;
    harness
        .expect_cost("backups make the difference", &without, with.elapsed_ms, |cost| cost >= 30.0)
}

fn killed_leader(harness: &mut Harness) -> Checked {
    let program = Program::new(16, 8, (500, 500));
    let base_ms = harness.job(program.clone())?.elapsed_ms;
    for (kind, within_ms) in [(Kind::Map, 2_000), (Kind::Reduce, 1_000), (Kind::Commit, 2)] {
        let began = harness.cluster.now();
        harness.begin(program.clone())?;
        harness.reach(kind)?;
        let moment = harness.workload.random.below(within_ms);
        harness.run_ms(moment)?;
        harness.cluster.crash(NodeId(1), true);
        harness.wait_until("every job ends", |harness| {
            harness
                .cluster
                .replicas(&harness.workload.group)
                .all(|it| it.machine().unfinished() == 0)
        })?;
        // Measure the delay in simulation time. The job's reported duration is unreliable, because
        // the leaders' clocks differ.
        let lost = (harness.cluster.now().since(began).as_millis() as u64).saturating_sub(base_ms);
        harness.cluster.restart(NodeId(1));
        let job = harness.finish()?;
        harness.expect_single_attempts(&job)?;
        harness.expect(
            "a new leader goes on",
            lost < 1_000,
            format!("{lost} ms lost in a {}", kind.name()),
        )?;
        harness.let_first_lead()?;
    }
    Ok(())
}

/// The job completes while a worker is paused. That worker's attempt finishes during the pause and
/// is reported too late.
fn paused_worker(harness: &mut Harness) -> Checked {
    harness.begin(lab((300, 600)))?;
    harness.run_ms(800)?;
    harness.cluster.pause(NodeId(2), Duration::from_secs(30));
    let ms = harness.finish()?.elapsed_ms;
    harness.expect("silent workers are replaced", ms < 15_000, format!("the job took {ms} ms"))
}

/// A disk hang blocks the tasks of a reachable node: first the leader, then a follower.
fn hanging_disk(harness: &mut Harness) -> Checked {
    let mut program = Program::new(16, 8, (500, 500));
    program.policy.timeout_ms = 0;
    program.policy.reduce.backups = false;
    for node in [NodeId(1), NodeId(2)] {
        harness.begin(program.clone())?;
        harness.reach(Kind::Reduce)?;
        harness.workload.hosts.hanging = Some(node);
        harness.cluster.request(&harness.workload.group, node, Request::DiskHangs(true))?;
        harness.wait_until("every job ends", |harness| harness.workload.is_done())?;
        harness.workload.hosts.hanging = None;
        harness.cluster.request(&harness.workload.group, node, Request::DiskHangs(false))?;
        harness.finish()?;

        let job = harness.job(program.clone())?;
        let won = harness.count(&job, |it| it.node == node.0 && it.state == AttemptState::Won);
        harness.expect("a member works again with its disk", won > 0, format!("{won} tasks"))?;
    }
    Ok(())
}

/// A slow map task and its backup finish at the same instant.
fn photo_finish(harness: &mut Harness) -> Checked {
    harness.workload.hosts.slow = Some(NodeId(2));
    harness.begin(Program::new(3, 1, (1_000, 1_000)))?;
    harness.wait_until("a straggler gets a backup", |harness| {
        harness.attempts(1).iter().any(|it| it.is_backup)
    })?;
    harness.run_ms(200)?;
    harness.workload.hosts.finish_all(harness.cluster.now());
    let job = harness.finish()?;
    let losers =
        harness.count(&job, |it| it.id.kind == Kind::Map && it.state == AttemptState::Stopped);
    harness.expect("one winner per task", losers == 1, format!("{losers} attempts lost the race"))
}

/// A running worker loses its map output while reduce tasks occupy all slots.
fn lost_map_output(harness: &mut Harness) -> Checked {
    harness.begin(lab((300, 300)))?;
    harness.reach(Kind::Reduce)?;
    let deleted = std::mem::take(&mut harness.workload.hosts.host(NodeId(2)).outputs).len() as u64;
    let job = harness.finish()?;
    let again = harness.count(&job, |attempt| attempt.id.number > 0);
    harness.expect(
        "only lost maps run again",
        again == deleted,
        format!("{again} for {deleted} lost"),
    )
}

fn failing_node(harness: &mut Harness) -> Checked {
    harness.workload.hosts.broken = Some(NodeId(2));
    let job = harness.job(Program::new(30, 4, (200, 400)))?;
    let failed = harness.count(&job, |attempt| attempt.state == AttemptState::Failed);
    harness.expect("a failing node is left out", failed == 3, format!("{failed} failures"))
}

/// One node cannot fetch map output, so its reduce tasks wrongly report every other node's output
/// as faulty.
fn blocked_shuffle(harness: &mut Harness) -> Checked {
    harness.workload.hosts.shuffle_blocked = Some(NodeId(2));
    harness.job(lab((50, 300))).map(drop)
}

fn fair_share(harness: &mut Harness) -> Checked {
    harness.begin(Program::new(100, 0, (400, 600)))?;
    harness.run_ms(1_000)?;
    let ms = harness.job(Program::new(2, 1, (50, 50)))?.elapsed_ms;
    harness.expect(
        "a small job does not wait for a large one",
        ms < 2_000,
        format!("it took {ms} ms"),
    )
}

/// Compares the job's duration with that of an ideal run in which workers never wait for the
/// coordinator.
fn ten_thousand_maps(harness: &mut Harness) -> Checked {
    let job = harness.job(Program { is_silent: true, ..Program::new(10_000, 4, (800, 1_200)) })?;
    let ideal_ms = 10_000 * 1_000 / 96 + 1_000;
    harness.expect_cost("the coordinator keeps up", &job, ideal_ms, |cost| cost <= 5.0)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// MR-6, MR-11: runs all tests in the catalogue except the last three, which are too large for a
    /// debug build.
    #[test]
    fn the_lab_and_the_experiments_pass() {
        for lab in &CATALOGUE[..CATALOGUE.len() - 3] {
            crate::passed(lab.run(1, &RunOptions::default()));
        }
    }
}
