//! Chooses tasks for backup attempts by their estimated finish time, not by their progress (the
//! LATE rule). A task that is slow but nearly done would not benefit from a backup.

use std::cmp::Reverse;

use crate::heartbeat::{Pace, Workers};
use crate::ids::Kind;
use crate::machine::Job;

/// A process must run for this long before its finish time can be estimated.
const AGE_MIN_MS: u64 = 1_000;
/// A process is overdue once it has run for three times the mean task duration, within these bounds.
const OVERDUE_MS: (u64, u64) = (2_000, 6_000);
/// A straggler takes at least this many times as long as the typical task.
const SLOWNESS: u64 = 2;
/// The maximum number of concurrent attempts of one task.
const COPIES_MAX: usize = 3;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Estimate {
    left_ms: u64,
    total_ms: u64,
}

/// Estimates a process's remaining and total running time. Progress includes input that is still
/// in a buffer, so it may be too high. An overdue process is therefore assumed to need at least as
/// much additional time as has passed since its last progress.
fn estimate(Pace { progress, ran_ms, stalled_ms }: Pace, overdue_ms: u64) -> Option<Estimate> {
    let at_this_rate =
        (progress > 0.0).then(|| (ran_ms as f64 * (1.0 - progress) / progress) as u64);
    let left_ms = at_this_rate.max((ran_ms >= overdue_ms).then_some(stalled_ms))?;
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
    let overdue_ms = mean_ms.saturating_mul(3).clamp(OVERDUE_MS.0, OVERDUE_MS.1);
    // A task has no estimate until all its attempts have one.
    let best = |task| {
        job.runs(kind, task).map(|run| estimate(workers.pace(run)?, overdue_ms)).min().flatten()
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

#[cfg(test)]
mod tests {
    use super::*;

    /// MR-3: progress counts the input that was read, and a small input disappears into buffers at once.
    #[test]
    fn an_overdue_process_is_judged_by_its_latest_pause() {
        let overdue_ms = 3_000;
        for (case, progress, ran_ms, stalled_ms, left_ms) in [
            ("too young to judge", 0.5, 900, 0, None),
            ("no progress yet", 0.0, 2_000, 2_000, None),
            ("no progress, overdue", 0.0, 3_000, 3_000, Some(3_000)),
            ("steady and slow", 0.25, 2_000, 0, Some(6_000)),
            ("steady and nearly done", 0.875, 7_000, 0, Some(1_000)),
            ("pausing, not overdue", 0.875, 2_100, 2_000, Some(300)),
            ("pausing, overdue", 0.875, 3_500, 1_500, Some(1_500)),
        ] {
            let estimate = estimate(Pace { progress, ran_ms, stalled_ms }, overdue_ms);
            assert_eq!(estimate.map(|it| it.left_ms), left_ms, "{case}");
        }
    }
}
