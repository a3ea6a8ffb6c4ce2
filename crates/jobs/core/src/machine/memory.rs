//! Estimates the memory of jobs, and makes room for a new one.
//!
//! The leader writes its limit into each submission, so every replica decides alike. **The numbers
//! in this file decide the results of log entries, so they must never change.**

use super::Jobs;
use super::job::Job;
use super::task::Task;
use crate::command::Rejection;

const JOB_BYTES: usize = 1024;
/// A task, and its entry among the pending ones.
const TASK_BYTES: usize = 128;
/// A node that stores a task's input, and the entry in that node's list.
const LOCATION_BYTES: usize = 40;
const ATTEMPT_BYTES: usize = 96;
const FAILURE_BYTES: usize = 128;
const COUNTER_BYTES: usize = 128;

impl Task {
    /// Counts the first attempt even before it starts.
    pub(super) fn memory_bytes(&self) -> u64 {
        let failures = self.attempts.iter().filter_map(|attempt| attempt.failure.as_deref());
        let failures: usize =
            failures.map(|it| FAILURE_BYTES + it.message.len() + it.stderr.len()).sum();
        let split = self.split.input.len() + self.split.nodes.len() * LOCATION_BYTES;
        (TASK_BYTES + split + self.attempts.len().max(1) * ATTEMPT_BYTES + failures) as u64
    }
}

impl Job {
    fn memory_bytes(&self) -> u64 {
        let spec = &self.spec;
        let texts = [&spec.token, &spec.name, &spec.user, &spec.output, &spec.definition];
        let groups = self.counters.iter();
        let names = groups.flat_map(|(group, counters)| counters.keys().chain([group]));
        let own = JOB_BYTES
            + texts.iter().map(|text| text.len()).sum::<usize>()
            + names.map(|name| COUNTER_BYTES + name.len()).sum::<usize>();
        own as u64 + self.phases.iter().map(|phase| phase.memory_bytes).sum::<u64>()
    }
}

impl Jobs {
    /// Estimates the memory of the jobs that have not ended.
    pub fn active_memory_bytes(&self) -> u64 {
        self.active().map(Job::memory_bytes).sum()
    }

    /// Forgets as much history as a new job needs, or rejects the job if that is not enough.
    pub(super) fn make_room(&mut self, job: &Job, limit: u64) -> Result<(), Rejection> {
        let needed = job.memory_bytes();
        let active = self.active_memory_bytes();
        if needed + active > limit {
            return Err(Rejection::NoMemory { needed, limit });
        }
        let mut history: u64 = self.history.iter().map(|job| job.memory_bytes()).sum();
        while needed + active + history > limit
            && let Some(oldest) = self.history.pop_front()
        {
            history -= oldest.memory_bytes();
        }
        Ok(())
    }
}
