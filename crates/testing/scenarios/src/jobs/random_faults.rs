//! Runs several jobs at once under faults. The simulator crashes, pauses and partitions nodes, and
//! makes tasks crash or hang. It also damages map output and kills jobs as a user would. Every job
//! must end, and must produce either the same output as a sequential run or no output at all.

use std::time::Duration;

use quorate_contracts::{Random, Time};

use super::program::{Program, RECORDS};
use super::workload::{self, JobService};
use crate::faults::fault_profile::FaultProfile;
use crate::faults::plan::Action;
use crate::faults::workers::{self, RACKS};
use crate::raft::STORM;
use crate::script::{self, Keep, Script};
use crate::simulation::Simulation;
use crate::{Report, RunOptions, Summary};

/// The scenario's name.
pub const NAME: &str = "jobs";
/// The name of the same scenario with workers that hold no Raft state.
pub const ON_WORKERS: &str = "jobs-workers";

const JOBS: usize = 6;

/// Runs the scenario with one seed. If the run fails and `options` enables shrinking, the failure
/// is reduced to a smaller test case.
pub fn run(seed: u64, options: &RunOptions) -> Result<Summary, Box<Report>> {
    run_named(NAME, seed, options)
}

/// Like [`run`], but most slots are on workers, which suffer faults of their own.
pub fn run_on_workers(seed: u64, options: &RunOptions) -> Result<Summary, Box<Report>> {
    run_named(ON_WORKERS, seed, options)
}

fn run_named(name: &str, seed: u64, options: &RunOptions) -> Result<Summary, Box<Report>> {
    let profile = FaultProfile::of_seed(seed).without_ledger().with_workers_on_both_sides();
    let script = Script::draw(name.to_string(), seed, profile).without(Action::changes_members);
    let first = profile.nodes + 1;
    let workers = first..first + draw_slots(&script).1.len() as u64;
    let faults = workers::draw(&mut Random::new(seed).derive("worker faults"), workers, STORM);
    script::run(script.with(faults), options, simulation)
}

/// Returns `ppm` with a probability of one in three, and 0 otherwise.
fn sometimes(random: &mut Random, ppm: u32) -> u32 {
    if random.below(3) == 0 { ppm } else { 0 }
}

fn draw_program(random: &mut Random) -> Program {
    let maps = random.between(1, 12);
    let reduces = random.below(8) as u32;
    let task_ms = (5, random.between(10, 800));
    let mut program =
        Program::new(maps as u32, reduces, task_ms).unreliable(sometimes(random, 150_000));
    program.is_indexer = random.below(4) == 0;
    program.damage_ppm = sometimes(random, 100_000);
    program.commit_failure_ppm = sometimes(random, 700_000);
    if random.below(4) == 0 {
        program.bad_records =
            (0..3).map(|_| (random.below(maps) as u32, random.below(RECORDS))).collect();
        program.policy.map.skips_max = 3 - sometimes(random, 3);
        program.policy.map.failures_max = 4;
        program.crash_ppm = 0;
        program.hang_ppm = 0;
    }
    program
}

/// Draws the number of task slots on each member, and on each worker.
fn draw_slots(script: &Script) -> (Vec<u32>, Vec<u32>) {
    let mut random = Random::new(script.seed).derive("slots");
    let members = (0..script.profile.nodes).map(|at| random.between((at == 0).into(), 3) as u32);
    let mut members = Vec::from_iter(members);
    let mut workers = Vec::new();
    if script.name == ON_WORKERS {
        let on_members = random.below(2) as u32;
        members.iter_mut().for_each(|slots| *slots = on_members.min(*slots));
        workers.extend((0..random.between(2, 9)).map(|_| random.between(1, 3) as u32));
    }
    (members, workers)
}

fn simulation(script: Script, keep: Keep) -> Simulation<JobService> {
    let mut random = Random::new(script.seed).derive("programs");
    let (members, workers) = draw_slots(&script);
    let options = script.profile.world(keep.trace);
    let mut run = workload::simulation(script, options, &members, &workers);
    run.script.prepare(keep, &mut run.cluster);
    let service = &mut run.workload;
    for node in run.cluster.ids().split_off(members.len()) {
        service.edit_table(node, |it| it.rack = format!("r{}", node.0 % RACKS));
        service.hosts.deferral_ppm = 50_000;
    }
    service.hosts.fetch_failure_ppm = sometimes(&mut random, 200_000);
    for _ in 0..JOBS {
        let at = Time::from_millis(random.below(STORM.as_millis() as u64 * 3 / 4));
        let kill_at =
            (random.below(5) == 0).then(|| at + Duration::from_millis(random.below(3_000)));
        service.submit(draw_program(&mut random), at, kill_at);
    }
    run
}

#[cfg(test)]
mod tests {
    use super::*;

    /// MR-3, MR-4, MR-5, MR-7: runs a few seeds. Use `quorate sim` to run thousands.
    #[test]
    fn every_job_ends_with_exact_output_or_none() {
        crate::must_pass(run, 1..=10);
    }

    #[test]
    fn the_same_holds_on_workers() {
        crate::must_pass(run_on_workers, 1..=10);
    }
}
