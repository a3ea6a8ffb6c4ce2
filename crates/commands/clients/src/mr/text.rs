//! Formats jobs, their progress and their failures as text.

use quorate_cli::failure::{Failure, Kind};
use quorate_cli::terminal::{
    Cell, Table, colours, counted, duration, left, printable, right, second,
};
use quorate_jobs::api::{AttemptStatus, JobState, JobStatus, TaskCounts};
use quorate_mapreduce::storage::LOCAL;
use quorate_mapreduce::warnings;

/// How many lines of stderr to include in the error message for a failed attempt.
const STDERR_LINES: usize = 20;

pub(super) fn progress(job: &JobStatus) -> String {
    let mut line = format!("Job {}: ", job.id);
    for (name, tasks) in [("maps", job.maps), ("reduces", job.reduces)] {
        if tasks.total > 0 {
            line += &format!("{name} {} ({} %), ", done(tasks), percent(tasks));
        }
    }
    line += &duration(job.elapsed_ms);
    match (job.state, left_ms(job)) {
        (JobState::Running, _) if job.slots == 0 && job.elapsed_ms > 1000 => {
            line += ", waiting for a worker"
        }
        (JobState::Running, Some(ms)) => line += &format!(", about {} left", duration(ms + 999)),
        (JobState::Committing | JobState::Aborting, _) => {
            line += &format!(", {}", job.state.name())
        }
        _ => {}
    }
    if !job.failed.is_empty() {
        line += &format!(", {}", counted(job.failed.len() as u64, "failed attempt"));
    }
    line
}

pub(crate) fn percent(tasks: TaskCounts) -> u32 {
    (tasks.progress * 100.0) as u32
}

fn done(tasks: TaskCounts) -> String {
    format!("{}/{}", tasks.done, tasks.total)
}

/// Estimates the remaining time from the elapsed time. The reduce phase is weighted by the ratio of
/// map output to input bytes.
fn left_ms(job: &JobStatus) -> Option<u64> {
    let counter =
        |name| job.counters.values().find_map(|group| group.get(name)).map(|value| *value as f64);
    let weight = match (counter("Map output materialized bytes"), counter("Bytes Read")) {
        _ if job.reduces.total == 0 => 0.0,
        (Some(written), Some(read)) => (written / read.max(1.0)).clamp(0.05, 1.0),
        _ => 0.5,
    };
    let share = (job.maps.progress + weight * job.reduces.progress) / (1.0 + weight);
    (share > 0.02).then(|| (job.elapsed_ms as f64 * (1.0 - share) / share) as u64)
}

fn seconds(ms: u64) -> String {
    if ms < 100_000 { format!("{:.2} s", ms as f64 / 1000.0) } else { duration(ms) }
}

pub(super) fn summary(job: &JobStatus) -> String {
    let mut lines = Vec::new();
    for (group, counters) in job.counters.iter().filter(|(group, _)| *group != warnings::GROUP) {
        lines.push(printable(group));
        lines.extend(
            counters.iter().map(|(name, value)| format!("  {:32}{value:>14}", printable(name))),
        );
    }
    for AttemptStatus { id, failure, .. } in &job.failed {
        lines.extend(
            failure
                .iter()
                .map(|failure| format!("Attempt {id} failed: {}", printable(&failure.message))),
        );
    }
    // The id is 0 if the job ran in this process rather than on the cluster.
    let name = if job.id == 0 { "The job".into() } else { format!("Job {}", job.id) };
    let time = seconds(job.elapsed_ms);
    let output = printable(job.output.trim_start_matches(LOCAL));
    lines.push(match job.state {
        JobState::Succeeded => format!("{name} succeeded in {time}. Its output is in {output}"),
        JobState::Killed => format!("{name} was killed after {time}."),
        _ => progress(job),
    });
    lines.join("\n")
}

/// The warnings of a job's tasks. A job that ran in this process has already logged them.
pub(crate) fn task_warnings(job: &JobStatus) -> impl Iterator<Item = String> {
    let counters = if job.id == 0 { None } else { job.counters.get(warnings::GROUP) };
    counters.into_iter().flatten().map(|(text, tasks)| {
        let tasks = counted(tasks.cast_unsigned(), "task");
        format!("{} ({tasks}; see `quorate mr logs {}`)", printable(text), job.id)
    })
}

pub(super) fn job_failure(job: &JobStatus) -> Failure {
    let cause = job.cause.as_ref().map_or_else(|| "a task failed".into(), attempt_failure);
    if job.id == 0 {
        return Failure::new(
            Kind::Refused,
            "finish the job",
            cause,
            "no output was written; the stderr of its commands is above",
        );
    }
    let log = job.cause.as_ref().map_or(job.id.to_string(), |attempt| attempt.id.to_string());
    let help = format!("no output was written; `quorate mr logs {log}` prints the whole log");
    Failure::new(Kind::Refused, format!("finish job {}", job.id), cause, help)
}

/// Describes a failed attempt: the error, the task, its input and the last lines of its stderr.
pub(crate) fn attempt_failure(
    AttemptStatus { id, node, input, failure, .. }: &AttemptStatus,
) -> String {
    let failure = failure.clone().unwrap_or_default();
    let mut text = format!("{}\n  task:  {} {}", failure.message, id.kind.name(), id.task);
    if id.job != 0 {
        text += &format!(", attempt {id} on n{node}");
    }
    if !input.is_empty() {
        text += &format!("\n  input: {}", printable(input));
    }
    let lines: Vec<_> = failure.stderr.lines().collect();
    for line in &lines[lines.len().saturating_sub(STDERR_LINES)..] {
        text += &format!("\n       | {}", printable(line.replace('\t', "    ")));
    }
    text
}

pub(super) fn jobs(jobs: &[JobStatus]) -> String {
    if jobs.is_empty() {
        return "There are no jobs. `quorate mr run` starts one.".into();
    }
    let mut table = Table::new([
        right("job"),
        left("name"),
        left("user"),
        left("state"),
        right("maps"),
        right("reduces"),
        left("started (UTC)"),
        right("time"),
        left("output"),
    ]);
    for job in jobs {
        let [name, user, output] = [&job.name, &job.user, &job.output].map(printable);
        let started = second(job.submitted_ms.cast_unsigned());
        let time = seconds(job.elapsed_ms);
        let id = job.id.to_string();
        let state = job.state.name().to_owned();
        table.row(
            [id, name, user, state, done(job.maps), done(job.reduces), started, time, output]
                .map(Cell::from),
        );
    }
    table.text(colours())
}

pub(super) fn attempts(job: &JobStatus, attempts: &[AttemptStatus]) -> String {
    let mut table = Table::new([
        left("attempt"),
        left("node"),
        left("state"),
        right("start"),
        right("time"),
        left("input"),
    ]);
    for attempt in attempts {
        let state =
            format!("{}{}", attempt.state.name(), if attempt.is_backup { " (backup)" } else { "" });
        let time =
            seconds(attempt.ended_ms.unwrap_or(job.elapsed_ms).saturating_sub(attempt.started_ms));
        let id = attempt.id.to_string();
        let node = format!("n{}", attempt.node);
        table.row(
            [id, node, state, seconds(attempt.started_ms), time, printable(&attempt.input)]
                .map(Cell::from),
        );
    }
    table.text(colours())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// MR-8: the progress line includes an estimate of the remaining time.
    #[test]
    fn progress_estimates_the_time_left() {
        let maps = TaskCounts { total: 8, done: 1, running: 2, progress: 0.25 };
        let job = JobStatus { id: 7, maps, slots: 2, elapsed_ms: 10_000, ..JobStatus::default() };
        assert_eq!(progress(&job), "Job 7: maps 1/8 (25 %), 10 s, about 30 s left");
        assert!(progress(&JobStatus { slots: 0, ..job }).ends_with("waiting for a worker"));
    }
}
