//! Builds job status reports for clients from the replicated state and the heartbeats.

use quorate_contracts::NodeId;

use crate::agenda::Agenda;
use crate::api::{
    AttemptStatus, Counters, JOB_COUNTERS, JobState, JobStatus, LOCALITY_COUNTERS, TaskCounts,
};
use crate::command::Rejection;
use crate::driver::Answer;
use crate::heartbeat::Workers;
use crate::ids::{AttemptId, JobId, Kind};
use crate::machine::{Job, Jobs};

/// One node's view of the jobs and workers at a point in time.
pub(crate) struct View<'a> {
    pub(crate) jobs: &'a Jobs,
    pub(crate) workers: &'a Workers,
    pub(crate) slots: u32,
    pub(crate) unix_ms: i64,
}

impl View<'_> {
    pub(crate) fn list(&self) -> Vec<JobStatus> {
        let mut list: Vec<_> = self.jobs.all().map(|job| self.summary(job)).collect();
        list.sort_by_key(|job| job.id);
        list
    }

    pub(crate) fn status(&self, id: JobId) -> Result<JobStatus, Rejection> {
        let job = self.jobs.job(id)?;
        Ok(JobStatus {
            counters: counters(job),
            failed: job.failed.iter().filter_map(|id| describe(job, *id)).collect(),
            cause: job.cause.and_then(|id| describe(job, id)),
            ..self.summary(job)
        })
    }

    pub(crate) fn holdings(&self, node: NodeId) -> Answer {
        let attempts = self.jobs.running().filter(|(_, worker)| worker.node == node);
        let shuffling = self.jobs.active().filter(|job| job.needs_map_output());
        let maps = shuffling.flat_map(|job| job.winners(Kind::Map));
        let map_outputs = maps.filter(|(_, worker)| worker.node == node).count() as u64;
        Answer::Holdings { attempts: attempts.count() as u64, map_outputs }
    }

    fn summary(&self, job: &Job) -> JobStatus {
        JobStatus {
            id: job.id,
            name: job.spec.name.clone(),
            user: job.spec.user.clone(),
            output: job.spec.output.clone(),
            state: job.state,
            submitted_ms: job.submitted_ms,
            elapsed_ms: job.elapsed_ms(self.unix_ms),
            maps: self.counts(job, Kind::Map),
            reduces: self.counts(job, Kind::Reduce),
            slots: self.slots,
            ..JobStatus::default()
        }
    }

    fn counts(&self, job: &Job, kind: Kind) -> TaskCounts {
        let total = job.phase(kind).total();
        let done = job.phase(kind).won;
        // Report all tasks as done once the job is committing, even if some map output was lost
        // after the shuffle.
        if total == 0 || matches!(job.state, JobState::Committing | JobState::Succeeded) {
            return TaskCounts { total, done: total, running: 0, progress: 1.0 };
        }
        let partial: f64 = job.undecided(kind).map(|task| self.progress(job, kind, task)).sum();
        let progress = (f64::from(done) + partial) / f64::from(total);
        TaskCounts { total, done, running: job.undecided(kind).count() as u32, progress }
    }

    fn progress(&self, job: &Job, kind: Kind, task: u32) -> f64 {
        let paces = job.runs(kind, task).filter_map(|run| self.workers.pace(run));
        paces.map(|pace| pace.progress).fold(0.0, f64::max)
    }
}

impl Jobs {
    /// Returns all attempts of a job, sorted by id.
    pub fn attempts(&self, id: JobId) -> Result<Vec<AttemptStatus>, Rejection> {
        let job = self.job(id)?;
        let tasks = Kind::ALL.into_iter().flat_map(|kind| {
            (0..job.phase(kind).total()).map(move |task| job.next_attempt(kind, task))
        });
        let ids =
            tasks.flat_map(|next| (0..next.number).map(move |number| AttemptId { number, ..next }));
        Ok(ids.filter_map(|id| describe(job, id)).collect())
    }
}

fn counters(job: &Job) -> Counters {
    let mut counters = job.counters.clone();
    let counts = LOCALITY_COUNTERS.into_iter().zip(job.phase(Kind::Map).by_distance);
    for (name, count) in counts.filter(|(_, count)| *count > 0) {
        counters.entry(JOB_COUNTERS.into()).or_default().insert(name.into(), count.into());
    }
    counters
}

fn describe(job: &Job, id: AttemptId) -> Option<AttemptStatus> {
    let split = &job.task(id)?.split;
    let attempt = job.attempt(id)?;
    Some(AttemptStatus {
        id,
        node: attempt.worker.node.0,
        state: attempt.state,
        is_backup: attempt.is_backup,
        is_local: split.nodes.contains(&attempt.worker.node.0),
        started_ms: attempt.started_ms,
        ended_ms: attempt.ended_ms,
        input: split.input.clone(),
        failure: attempt.failure.as_deref().cloned(),
    })
}
