//! The replicated state: running jobs, and a bounded history of finished jobs (MR-5).

mod job;
mod memory;
mod phase;
mod rules;
mod snapshot;
mod task;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, VecDeque};
use std::io::Read;
use std::sync::Arc;

use quorate_contracts::{
    BadSnapshot, LogIndex, PendingDigest, Progress, Random, Snapshottable, StateMachine,
};

use crate::api::{JobSpec, JobState};
use crate::command::{Command, Rejection};
use crate::ids::{AttemptId, JobId};
use crate::limits::{ACTIVE_MAX, HISTORY_JOBS_MAX, HISTORY_TASKS_MAX};
pub(crate) use job::Job;
use snapshot::{Reader, Totals, Writer};

const DIGEST_SLICE_BYTES: usize = 64 << 10;

/// The coordinator's state machine.
#[derive(Debug, Default)]
pub struct Jobs {
    totals: Totals,
    active: BTreeMap<JobId, Arc<Job>>,
    /// Finished jobs, in the order in which they ended.
    history: VecDeque<Arc<Job>>,
    /// The events of the command that is being applied.
    changed_outputs: Vec<AttemptId>,
    writer: Writer,
    reader: Reader,
}

impl Jobs {
    /// How many jobs were ever submitted.
    pub fn submitted(&self) -> u64 {
        self.totals.submitted
    }

    /// How many jobs have ever failed.
    pub fn failed(&self) -> u64 {
        self.totals.failed
    }

    /// How many jobs have not ended.
    pub fn unfinished(&self) -> usize {
        self.active.len()
    }

    /// The jobs that may still run programs, each with its user.
    pub fn running_users(&self) -> impl Iterator<Item = (JobId, &str)> {
        let running = self.active().filter(|job| job.state == JobState::Running);
        running.map(|job| (job.id, job.spec.user.as_str()))
    }

    /// Prepares a restored backup for a new cluster. Running jobs are killed, because their input
    /// arrives only later.
    pub fn reset_for_new_cluster(&mut self) {
        self.totals.applied = 0;
        for id in Vec::from_iter(self.active.keys().copied()) {
            _ = self.kill(0, id);
            self.change(0, id, |job| {
                job.workers.clone().into_iter().for_each(|it| job.lose_worker(it))
            });
        }
        self.changed_outputs.clear();
    }

    /// The log index of the last applied command.
    pub(crate) fn applied(&self) -> u64 {
        self.totals.applied
    }

    /// Shares the current state with a writer.
    fn freeze(&self) -> Writer {
        Writer::new(self.totals, self.history.iter().chain(self.active.values()).cloned().collect())
    }

    pub(crate) fn active(&self) -> impl Iterator<Item = &Job> {
        self.active.values().map(Arc::as_ref)
    }

    pub(crate) fn active_job(&self, id: JobId) -> Option<&Job> {
        self.active.get(&id).map(Arc::as_ref)
    }

    pub(crate) fn all(&self) -> impl Iterator<Item = &Job> {
        self.active().chain(self.history.iter().map(Arc::as_ref))
    }

    pub(crate) fn job(&self, id: JobId) -> Result<&Job, Rejection> {
        self.all().find(|job| job.id == id).ok_or(Rejection::NoJob(id))
    }

    /// The number of tasks with a running attempt.
    pub(crate) fn running_tasks(&self) -> usize {
        self.active().flat_map(|job| &job.phases).map(|phase| phase.running.len()).sum()
    }

    fn execute(&mut self, now: i64, command: Command) -> Option<Result<JobId, Rejection>> {
        match command {
            Command::Submit(spec) => return Some(self.submit(now, u64::MAX, *spec)),
            Command::SubmitWithin(limit, spec) => return Some(self.submit(now, limit, *spec)),
            Command::Kill(id) => return Some(self.kill(now, id)),
            Command::Start(starts) => {
                starts.into_iter().for_each(|it| self.change(now, it.id.job, |job| job.start(it)));
            }
            Command::End(id, ending) => self.change(now, id.job, |job| job.end(id, ending)),
            Command::LoseOutput(maps) => {
                maps.into_iter().for_each(|id| self.change(now, id.job, |job| job.lose_output(id)));
            }
            Command::LoseWorker(worker) => {
                let ids: Vec<_> = self.active.keys().copied().collect();
                ids.into_iter().for_each(|id| self.change(now, id, |job| job.lose_worker(worker)));
            }
        }
        None
    }

    fn submit(&mut self, now: i64, limit: u64, spec: JobSpec) -> Result<JobId, Rejection> {
        spec.check().map_err(Rejection::Invalid)?;
        if let Some(first) = self.all().find(|job| job.spec.token == spec.token) {
            return Ok(first.id);
        }
        if let Some(other) = self.active().find(|job| job.spec.output == spec.output) {
            return Err(Rejection::OutputInUse(other.id));
        }
        if self.active.len() >= ACTIVE_MAX {
            return Err(Rejection::Busy);
        }
        let job = Job::new(self.totals.submitted + 1, spec, now);
        self.make_room(&job, limit)?;
        self.totals.submitted += 1;
        self.insert(Arc::new(job));
        Ok(self.totals.submitted)
    }

    fn kill(&mut self, now: i64, id: JobId) -> Result<JobId, Rejection> {
        match self.job(id)?.state {
            JobState::Running => self.change(now, id, |job| job.state = JobState::Aborting),
            JobState::Committing | JobState::Succeeded => return Err(Rejection::TooLate(id)),
            JobState::Aborting | JobState::Failed | JobState::Killed => {}
        }
        Ok(id)
    }

    /// Changes a job unless it has ended.
    fn change(&mut self, now: i64, id: JobId, change: impl FnOnce(&mut Job)) {
        let Some(mut shared) = self.active.remove(&id) else { return };
        let job = Arc::make_mut(&mut shared);
        job.clock_ms = job.elapsed_ms(now);
        change(job);
        self.changed_outputs.extend(std::mem::take(&mut job.changed_outputs));
        if job.state.has_ended() {
            job.spec.definition = String::new();
            self.totals.failed += u64::from(job.state == JobState::Failed);
        }
        self.insert(shared);
    }

    fn insert(&mut self, job: Arc<Job>) {
        if !job.state.has_ended() {
            self.active.insert(job.id, job);
            return;
        }
        self.history.push_back(job);
        while self.history.len() > 1 && self.is_history_too_long() {
            self.history.pop_front();
        }
    }

    fn is_history_too_long(&self) -> bool {
        let tasks: usize = self.history.iter().map(|job| job.task_count()).sum();
        self.history.len() > HISTORY_JOBS_MAX || tasks > HISTORY_TASKS_MAX
    }
}

impl StateMachine for Jobs {
    /// The id of the job affected by a client's command.
    type Outcome = Option<Result<JobId, Rejection>>;
    /// A map attempt that has won or has lost its output.
    type Event = AttemptId;

    fn apply(
        &mut self,
        at: LogIndex,
        command: &[u8],
        events: &mut Vec<AttemptId>,
    ) -> Self::Outcome {
        self.totals.applied = at.0;
        let (now, command) = Command::decode(command)
            .unwrap_or_else(|| panic!("entry {at} is not a command for jobs"));
        let outcome = self.execute(now, command);
        events.append(&mut self.changed_outputs);
        outcome
    }

    /// Hashes only a summary of each job, so the cost does not depend on the number of tasks.
    fn digest(&self) -> u64 {
        let words = self.all().flat_map(|job| {
            let phases = job
                .phases
                .iter()
                .flat_map(|it| [it.won.into(), it.won_ms, it.pending.len() as u64]);
            [job.id, job.state as u64, job.clock_ms].into_iter().chain(phases)
        });
        words.fold(self.totals.submitted, |hash, word| Random::new(hash ^ word).next_u64())
    }

    /// Adds a checksum of every job and task to the summary.
    fn begin_digest(&self) -> PendingDigest {
        let summary = self.digest();
        let mut writer = self.freeze();
        let mut checksum = 0;
        Box::new(move || {
            let mut slice = Vec::new();
            let progress = writer.write(DIGEST_SLICE_BYTES, &mut slice);
            checksum = crc32c::crc32c_append(checksum, &slice);
            (progress == Progress::Done).then_some(summary ^ u64::from(checksum))
        })
    }
}

impl Snapshottable for Jobs {
    fn begin_snapshot(&mut self) {
        self.writer = self.freeze();
    }

    fn snapshot_slice(&mut self, bytes: usize, out: &mut Vec<u8>) -> Progress {
        self.writer.write(bytes, out)
    }

    fn restore_slice(
        &mut self,
        input: &mut dyn Read,
        bytes: usize,
    ) -> Result<Progress, BadSnapshot> {
        let Some((totals, jobs)) = self.reader.read(input, bytes)? else {
            return Ok(Progress::More);
        };
        self.totals = totals;
        jobs.into_iter().for_each(|job| self.insert(Arc::new(job)));
        Ok(Progress::Done)
    }

    fn snapshot_bytes_estimate(&self) -> u64 {
        self.all().map(|job| 250 * job.task_count() + job.spec.definition.len()).sum::<usize>()
            as u64
    }
}
