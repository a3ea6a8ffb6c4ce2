//! Limits on the data that the coordinator stores. The state machine enforces some of them, so they
//! must be the same on all replicas.

use crate::api::{Counters, JobSpec, TaskFailure};

/// The maximum size of a submission in bytes.
pub const SPEC_BYTES_MAX: usize = 2 << 20;
/// The maximum number of map tasks in a job.
pub const MAPS_MAX: usize = 50_000;
/// The maximum number of reduce tasks in a job.
pub const REDUCES_MAX: u32 = 5_000;
/// The maximum number of unfinished jobs.
pub const ACTIVE_MAX: usize = 32;
/// The maximum number of finished jobs in the history.
pub const HISTORY_JOBS_MAX: usize = 100;
/// The maximum total number of tasks in the history. The most recently finished job is always kept.
pub const HISTORY_TASKS_MAX: usize = 50_000;
/// The maximum number of counters in a job. Additional counters are dropped.
pub const COUNTERS_MAX: usize = 500;
/// The maximum number of bad records that a task can skip.
pub const SKIPS_MAX: u32 = 1_000;
/// The maximum number of attempts per task, not counting those spent on finding bad records.
pub const ATTEMPTS_MAX: usize = 100;
/// The maximum number of bytes of stderr stored with a failure.
pub const STDERR_BYTES_MAX: usize = 4 << 10;
/// The maximum number of map outputs in one fetch.
pub const FETCH_MAPS_MAX: usize = 1_024;
/// The maximum number of concurrent fetches of one reduce attempt.
pub const FETCHES_MAX: usize = 4;

const NAME_BYTES_MAX: usize = 256;
const TEXT_BYTES_MAX: usize = 4 << 10;

impl JobSpec {
    /// Checks the job against the limits. The error says which limit it exceeds.
    pub(crate) fn check(&self) -> Result<(), String> {
        let sizes = [
            ("the length of `token`", self.token.len(), 1, NAME_BYTES_MAX),
            ("the length of `user`", self.user.len(), 1, NAME_BYTES_MAX),
            ("the length of `name`", self.name.len(), 0, TEXT_BYTES_MAX),
            ("the length of `output`", self.output.len(), 1, TEXT_BYTES_MAX),
            ("the number of maps", self.splits.len(), 0, MAPS_MAX),
            ("the number of reduces", self.reduces as usize, 0, REDUCES_MAX as usize),
        ];
        let policies = [self.policy.map, self.policy.reduce].into_iter().flat_map(|it| {
            [
                ("the number of attempts", it.failures_max as usize, 1, ATTEMPTS_MAX),
                ("the number of records to skip", it.skips_max as usize, 0, SKIPS_MAX as usize),
            ]
        });
        for (what, value, min, max) in sizes.into_iter().chain(policies) {
            if !(min..=max).contains(&value) {
                return Err(format!("{what} is {value}, and must be from {min} to {max}"));
            }
        }
        Ok(())
    }
}

impl TaskFailure {
    /// Creates a retryable failure.
    pub fn new(message: impl Into<String>) -> Self {
        Self { message: message.into(), ..Self::default() }
    }

    /// Truncates the failure, keeping the start of the message and the end of stderr.
    pub(crate) fn shorten(&mut self) {
        self.message = start_of(&self.message, TEXT_BYTES_MAX).into();
        let excess = self.stderr.len().saturating_sub(STDERR_BYTES_MAX);
        self.stderr.drain(..self.stderr.ceil_char_boundary(excess));
    }
}

/// Adds `more` to `sum`, enforcing the limits on the number of counters and the length of their
/// names.
pub(crate) fn add_counters(sum: &mut Counters, more: &Counters) {
    let mut count: usize = sum.values().map(|group| group.len()).sum();
    for (group, counters) in more {
        for (name, value) in counters {
            let group = start_of(group, NAME_BYTES_MAX);
            let name = start_of(name, NAME_BYTES_MAX);
            if let Some(total) = sum.get_mut(group).and_then(|group| group.get_mut(name)) {
                *total = total.saturating_add(*value);
            } else if count < COUNTERS_MAX {
                count += 1;
                sum.entry(group.into()).or_default().insert(name.into(), *value);
            }
        }
    }
}

fn start_of(text: &str, bytes: usize) -> &str {
    &text[..text.floor_char_boundary(bytes)]
}
