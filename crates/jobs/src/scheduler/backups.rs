//! Chooses tasks for backup attempts by their estimated finish time, not by their progress (the
//! LATE rule). A task that is slow but nearly done would not benefit from a backup.

use std::cmp::Reverse;

use crate::heartbeat::{Pace, Workers};
use crate::ids::Kind;
use crate::machine::Job;

/// A process must run for this long before its finish time can be estimated.
const AGE_MIN_MS: u64 = 1_000;
/// The lower and upper bounds of the stall timeout. Within them, a process counts as stalled if it
/// makes no progress for three times the mean task duration.
const STALL_MS: (u64, u64) = (2_000, 6_000);
/// A straggler takes at least this many times as long as the typical task.
const SLOWNESS: u64 = 2;
/// The maximum number of concurrent attempts of one task.
const COPIES_MAX: usize = 3;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Estimate {
    left_ms: u64,
    total_ms: u64,
}

/// Estimates a process's remaining and total running time. A stalled process is assumed to need at
/// least as much additional time as it has already been stalled.
fn estimate(Pace { progress, ran_ms, stalled_ms }: Pace, stall_ms: u64) -> Option<Estimate> {
    let at_this_rate =
        (progress > 0.0).then(|| (ran_ms as f64 * (1.0 - progress) / progress) as u64);
    let left_ms = at_this_rate.max((stalled_ms >= stall_ms).then_some(stalled_ms))?;
    (ran_ms >= AGE_MIN_MS).then_some(Estimate { left_ms, total_ms: ran_ms.saturating_add(left_ms) })
}

/// Returns the tasks that would probably finish sooner with a backup attempt. The task expected to
/// finish last comes first.
pub(super) fn stragglers(job: &Job, kind: Kind, workers: &Workers) -> Vec<u32> {
    if !job.policy(kind).backups {
        return Vec::new();
    }
    let phase = job.phase(kind);
    let mean_ms = phase.won_ms.checked_div(phase.won.into()).unwrap_or(u64::MAX);
    let stall_ms = mean_ms.saturating_mul(3).clamp(STALL_MS.0, STALL_MS.1);
    // A task has no estimate until all its attempts have one.
    let best = |task| {
        job.runs(kind, task).map(|run| estimate(workers.pace(run)?, stall_ms)).min().flatten()
    };
    let mut tasks: Vec<_> =
        job.undecided(kind).filter_map(|task| Some((best(task)?, task))).collect();
    let totals = tasks.iter().map(|(estimate, _)| estimate.total_ms).collect();
    let typical = median(totals, phase.won, mean_ms);
    tasks.retain(|(estimate, task)| {
        estimate.left_ms > typical.max(AGE_MIN_MS)
            && estimate.total_ms / SLOWNESS > typical
            && job.runs(kind, *task).count() < COPIES_MAX
    });
    tasks.sort_by_key(|it| Reverse(*it));
    tasks.into_iter().map(|(_, task)| task).collect()
}

/// The median duration of a task. Each finished task is assumed to have taken the mean duration of
/// the finished tasks.
fn median(mut running: Vec<u64>, won: u32, mean_ms: u64) -> u64 {
    let weight = (won as usize).min(running.len() + 1);
    running.extend(std::iter::repeat_n(mean_ms, weight));
    running.sort_unstable();
    running.get(running.len().saturating_sub(1) / 2).copied().unwrap_or(0)
}
