//! Applies commands to a job. Stale and duplicate commands have no effect.
//!
//! ```text
//! Running ──last task wins──▶ Committing ──commit wins──▶ Succeeded
//!    │                            │                           ▲ the output was published after all
//!    └──kill, or a task fails─────┴──▶ Aborting ──cleanup ends┴──▶ Failed, Killed
//! ```

use quorate_contracts::NodeId;

use super::job::Job;
use super::task::{Attempt, Task};
use crate::api::{AttemptState, Counters, JobSpec, JobState, TaskFailure};
use crate::command::{Ending, Start};
use crate::ids::{AttemptId, JobId, Kind, WorkerId};
use crate::limits::add_counters;

/// The number of failures per job for which stderr is kept. It is also kept for the failure that
/// ends the job.
const FAILED_MAX: usize = 20;

impl Job {
    pub(super) fn new(id: JobId, mut spec: JobSpec, submitted_ms: i64) -> Self {
        let splits = std::mem::take(&mut spec.splits);
        let reduces = spec.reduces;
        let mut job = Self { id, spec, submitted_ms, ..Self::default() };
        let [map, reduce, commit, cleanup] = &mut job.phases;
        splits.into_iter().for_each(|split| map.push(Task { split, ..Task::default() }));
        (0..reduces).for_each(|_| reduce.push(Task::default()));
        commit.push(Task::default());
        cleanup.push(Task::default());
        job.commit_if_done();
        job
    }

    pub(super) fn start(&mut self, Start { id, worker, is_rack_local }: Start) {
        if !self.may_start(id) {
            return;
        }
        let started_ms = self.clock_ms;
        self.workers.insert(worker);
        self.update(id, |task| {
            task.attempts.reserve_exact(1);
            task.attempts.push(Attempt {
                worker,
                state: AttemptState::Running,
                is_backup: task.has(AttemptState::Running),
                is_rack_local,
                started_ms,
                ended_ms: None,
                ran_ms: 0,
                failure: None,
            });
        });
    }

    /// Records the end of an attempt. Of a task's successful attempts, the one that comes first in
    /// the log wins (MR-3).
    pub(super) fn end(&mut self, id: AttemptId, ending: Ending) {
        if !self.is(id, AttemptState::Running) {
            return;
        }
        match ending {
            _ if !self.wants(id) => self.close(id, AttemptState::Stopped),
            Ending::Stopped => self.close(id, AttemptState::Stopped),
            Ending::Done { counters, ran_ms, is_published } => {
                self.win(id, &counters, ran_ms);
                self.advance(id.kind, is_published);
            }
            Ending::Failed(failure) => self.fail(id, failure),
            Ending::BadSegment(map) => {
                self.lose_output(map);
                self.fail(id, TaskFailure::new(format!("the output of {map} is damaged")));
            }
        }
    }

    fn win(&mut self, id: AttemptId, counters: &Counters, ran_ms: u64) {
        let winner = self.winner(id.kind, id.task);
        assert!(winner.is_none(), "One winner: {id} would win beside {winner:?}");
        // Skip the counters of a rerun map task, because they were added when the task first won.
        if self.task(id).is_some_and(|task| !task.has(AttemptState::OutputLost)) {
            add_counters(&mut self.counters, counters);
        }
        self.close(id, AttemptState::Won);
        self.update_attempt(id, |attempt| attempt.ran_ms = ran_ms);
        self.strikes.remove(&self.node_of(id));
    }

    fn advance(&mut self, finished: Kind, is_published: bool) {
        match finished {
            Kind::Map | Kind::Reduce => self.commit_if_done(),
            Kind::Commit => self.state = JobState::Succeeded,
            Kind::Cleanup if is_published => {
                self.state = JobState::Succeeded;
                self.cause = None;
            }
            Kind::Cleanup => self.finish_aborting(),
        }
    }

    fn commit_if_done(&mut self) {
        if self.phase(self.last_kind()).is_done() {
            self.state = JobState::Committing;
        }
    }

    fn finish_aborting(&mut self) {
        self.state = if self.cause.is_some() { JobState::Failed } else { JobState::Killed };
    }

    fn fail(&mut self, id: AttemptId, failure: TaskFailure) {
        let policy = self.policy(id.kind);
        let record = failure.record;
        let is_permanent = failure.is_permanent;
        self.close(id, AttemptState::Failed);
        self.update_attempt(id, |attempt| attempt.failure = Some(Box::new(failure)));
        match record {
            Some(record) if policy.skips_max > 0 => {
                self.update(id, |task| task.suspect(record, policy))
            }
            _ => *self.strikes.entry(self.node_of(id)).or_default() += 1,
        }
        if is_permanent || self.is_exhausted(id) {
            self.give_up(id);
        }
        if self.failed.len() < FAILED_MAX {
            self.failed.push(id);
        } else if self.cause != Some(id) {
            self.update_attempt(id, |it| {
                it.failure.iter_mut().for_each(|it| it.stderr = String::new())
            });
        }
    }

    fn is_exhausted(&self, id: AttemptId) -> bool {
        self.task(id).is_some_and(|task| task.is_exhausted(self.policy(id.kind)))
    }

    fn give_up(&mut self, id: AttemptId) {
        match id.kind {
            Kind::Cleanup => self.finish_aborting(),
            _ => {
                self.state = JobState::Aborting;
                self.cause = Some(id);
            }
        }
    }

    /// Marks a worker's running attempts and map output as lost. Finished reduce tasks need not run
    /// again, because their output is in the file system (MR-4).
    pub(super) fn lose_worker(&mut self, lost: WorkerId) {
        let on_worker = |(id, worker)| (worker == lost).then_some(id);
        let running: Vec<_> = self.running().filter_map(on_worker).collect();
        let finished: Vec<_> = self.winners(Kind::Map).filter_map(on_worker).collect();
        running.into_iter().for_each(|id| self.lose(id, AttemptState::Lost));
        finished.into_iter().for_each(|id| self.lose_output(id));
        self.workers.remove(&lost);
    }

    pub(super) fn lose_output(&mut self, id: AttemptId) {
        let is_on_worker = id.kind == Kind::Map && self.spec.reduces > 0;
        if is_on_worker && self.state == JobState::Running && self.is(id, AttemptState::Won) {
            self.lose(id, AttemptState::OutputLost);
        }
    }

    /// Marks an attempt as lost. This does not count as a task failure. The attempt limit still
    /// applies, so that a task that crashes every worker is not retried forever.
    fn lose(&mut self, id: AttemptId, state: AttemptState) {
        self.close(id, state);
        if self.wants(id) && self.is_exhausted(id) {
            let failure =
                TaskFailure::new("the task's workers were lost too often; see the nodes' logs");
            self.update_attempt(id, |attempt| attempt.failure = Some(Box::new(failure)));
            self.give_up(id);
        }
    }

    fn close(&mut self, id: AttemptId, state: AttemptState) {
        let now = self.clock_ms;
        self.update_attempt(id, |attempt| {
            check_transition(id, attempt.state, state);
            attempt.state = state;
            attempt.ended_ms.get_or_insert(now);
        });
        if id.kind == Kind::Map && matches!(state, AttemptState::Won | AttemptState::OutputLost) {
            self.changed_outputs.push(id);
        }
    }

    fn node_of(&self, id: AttemptId) -> NodeId {
        self.attempt(id).map_or(NodeId(0), |attempt| attempt.worker.node)
    }

    fn update(&mut self, id: AttemptId, change: impl FnOnce(&mut Task)) {
        self.phases[id.kind as usize].update(id.task, change);
    }

    fn update_attempt(&mut self, id: AttemptId, change: impl FnOnce(&mut Attempt)) {
        self.update(id, |task| change(&mut task.attempts[id.number as usize]));
    }
}

/// Only a running attempt can end, and only a winner can lose its output.
fn check_transition(id: AttemptId, old: AttemptState, new: AttemptState) {
    let from =
        if new == AttemptState::OutputLost { AttemptState::Won } else { AttemptState::Running };
    assert!(old == from, "Final results: {id} must be {from:?} to become {new:?}, and is {old:?}");
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api::Split;

    /// A map-only job with two tasks. In the first, attempt 0 has won and attempt 1 is running.
    fn job() -> Job {
        let mut job =
            Job::new(1, JobSpec { splits: vec![Split::default(); 2], ..JobSpec::default() }, 0);
        let worker = WorkerId { node: NodeId(1), session: 7 };
        for number in 0..2 {
            job.start(Start { id: job.name(Kind::Map, 0, number), worker, is_rack_local: false });
        }
        job.win(job.name(Kind::Map, 0, 0), &Counters::new(), 5);
        job
    }

    #[test]
    #[should_panic(expected = "One winner: 1-map-0.1 would win")]
    fn a_second_winner_panics() {
        job().win("1-map-0.1".parse().unwrap(), &Counters::new(), 5);
    }

    #[test]
    #[should_panic(expected = "1-map-0.0 must be Running to become Failed, and is Won")]
    fn changing_the_result_of_an_attempt_panics() {
        job().fail("1-map-0.0".parse().unwrap(), TaskFailure::new("exit code 1"));
    }

    #[test]
    #[should_panic(expected = "Whole output: 1-commit-0.0 needs 2 winners, and has 1")]
    fn a_commit_without_all_winners_panics() {
        let mut job = job();
        job.end("1-map-0.1".parse().unwrap(), Ending::Stopped);
        job.assignment("1-commit-0.0".parse().unwrap());
    }

    #[test]
    #[should_panic(expected = "Exclusive commit: 1-cleanup-0.0 must wait for Some(1-map-0.1)")]
    fn a_cleanup_beside_a_running_attempt_panics() {
        job().assignment("1-cleanup-0.0".parse().unwrap());
    }
}
