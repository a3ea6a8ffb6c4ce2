//! Commands for the coordinator of jobs, in the JSON of its log.

use bytes::Bytes;
use quorate_jobs::api::{Counters, JobSpec, Policy, Split, TaskFailure, TaskPolicy};
use quorate_jobs::{AttemptId, Ending, JobId, Jobs, Kind, Rejection};
use serde_json::{Value, json};

use crate::choices::Choices;
use crate::generator::{Generator, encode};

const KINDS: [(&str, usize); 7] = [
    ("submit", 2),
    ("submit within", 1),
    ("kill", 1),
    ("start", 16),
    ("end", 20),
    ("lose worker", 1),
    ("lose output", 2),
];

#[derive(Default)]
pub(crate) struct Commands {
    /// The attempts that were started and not ended. Some of the starts were refused.
    started: Vec<AttemptId>,
    ended: Vec<AttemptId>,
}

impl Generator for Commands {
    type Machine = Jobs;

    fn command(&mut self, c: &mut Choices<'_>, jobs: &Jobs) -> Bytes {
        let unix_ms = c.unix_ms();
        let command = match c.kind(&KINDS) {
            "submit" => json!({ "Submit": spec(c) }),
            "submit within" => {
                json!({ "SubmitWithin": [c.pick(&[9_000, 3_000, 0, u64::MAX]), spec(c)] })
            }
            "kill" => json!({ "Kill": job(c, jobs) }),
            "start" => json!({ "Start": self.starts(c, jobs) }),
            "end" => json!({ "End": [self.end(c, jobs), self.ending(c, jobs)] }),
            "lose worker" => json!({ "LoseWorker": worker(c) }),
            _ => json!({ "LoseOutput": c.list::<_, Vec<_>>(3, |c| self.old_attempt(c, jobs)) }),
        };
        encode(|out| {
            out.u8(1);
            out.put(&unix_ms);
            out.raw(command.to_string().as_bytes());
        })
    }

    fn observe(&mut self, outcome: &Option<Result<JobId, Rejection>>) -> bool {
        !matches!(outcome, Some(Err(_)))
    }

    fn read(&self, _: &mut Choices<'_>, jobs: &Jobs) -> String {
        let users = Vec::from_iter(jobs.running_users());
        format!("{:?}", (jobs.active_memory_bytes(), jobs.unfinished(), jobs.failed(), users))
    }

    fn reset_for_new_cluster(jobs: &mut Jobs) {
        jobs.reset_for_new_cluster();
    }
}

impl Commands {
    /// Guesses the number of each attempt, because only a task's next number can start.
    fn starts(&mut self, c: &mut Choices<'_>, jobs: &Jobs) -> Vec<Value> {
        let tasks: Vec<_> = c.list(3, |c| (attempt(c, jobs), worker(c), c.flag()));
        let starts = tasks.into_iter().map(|(task, worker, is_rack_local)| {
            let is_same_task = |it: &&AttemptId| AttemptId { number: task.number, ..**it } == task;
            let earlier = self.started.iter().chain(&self.ended).filter(is_same_task).count();
            let number = c.below(earlier + 1) as u32;
            let id = if c.one_in(16) { task } else { AttemptId { number, ..task } };
            if !self.started.contains(&id) {
                self.ended.retain(|it| *it != id);
                self.started.push(id);
            }
            json!({ "id": id, "worker": worker, "is_rack_local": is_rack_local })
        });
        starts.collect()
    }

    fn end(&mut self, c: &mut Choices<'_>, jobs: &Jobs) -> AttemptId {
        if self.started.is_empty() || c.one_in(10) {
            return self.old_attempt(c, jobs);
        }
        let id = self.started.remove(c.below(self.started.len()));
        self.ended.push(id);
        id
    }

    fn old_attempt(&self, c: &mut Choices<'_>, jobs: &Jobs) -> AttemptId {
        c.any(self.ended.iter().rev().take(8).copied()).unwrap_or_else(|| attempt(c, jobs))
    }

    fn ending(&self, c: &mut Choices<'_>, jobs: &Jobs) -> Ending {
        match c.kind(&[("done", 6), ("failed", 3), ("bad segment", 1), ("stopped", 1)]) {
            "done" => {
                Ending::Done { counters: counters(c), ran_ms: c.number(), is_published: c.flag() }
            }
            "failed" => Ending::Failed(TaskFailure {
                message: c.text(),
                stderr: c.text(),
                record: c.option(|c| c.pick(&[0, 0, 1, u64::MAX])),
                is_permanent: c.one_in(10),
            }),
            "bad segment" => Ending::BadSegment(self.old_attempt(c, jobs)),
            _ => Ending::Stopped,
        }
    }
}

/// Usually one of the two newest jobs.
fn job(c: &mut Choices<'_>, jobs: &Jobs) -> JobId {
    let age = c.pick(&[0, 0, 0, 1]);
    c.near(jobs.submitted().saturating_sub(age))
}

fn attempt(c: &mut Choices<'_>, jobs: &Jobs) -> AttemptId {
    use Kind::{Cleanup, Commit, Map, Reduce};
    let (kind, task) = c.pick(&[(Map, 0), (Map, 1), (Reduce, 0), (Commit, 0), (Cleanup, 0)]);
    AttemptId { job: job(c, jobs), kind, task: c.near(task) as u32, number: c.near(0) as u32 }
}

fn worker(c: &mut Choices<'_>) -> Value {
    json!({ "node": c.node().0, "session": c.near(1) })
}

fn spec(c: &mut Choices<'_>) -> JobSpec {
    let split = |c: &mut Choices<'_>| Split { input: c.text(), nodes: c.list(3, |c| c.node().0) };
    JobSpec {
        token: format!("{}{}", c.text(), c.byte()),
        name: c.text(),
        user: c.text(),
        output: format!("{}{}", c.text(), c.below(16)),
        definition: c.text(),
        splits: c.list(2, split),
        reduces: c.pick(&[1, 0, 1, 0, 1, 2, 1, u32::MAX]),
        policy: Policy { map: policy(c), reduce: policy(c), timeout_ms: c.number() },
    }
}

fn policy(c: &mut Choices<'_>) -> TaskPolicy {
    TaskPolicy { failures_max: c.near(2) as u32, backups: c.flag(), skips_max: c.below(3) as u32 }
}

fn counters(c: &mut Choices<'_>) -> Counters {
    c.list(1, |c| (c.text(), c.list(2, |c| (c.text(), c.number() as i64))))
}
