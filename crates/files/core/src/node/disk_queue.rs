//! Limits the jobs that run on a disk at a time, and measures how long each has been running.

use std::collections::VecDeque;
use std::time::Duration;

use quorate_contracts::Time;

use super::context::Context;
use super::io::Output;
use crate::disk::{DiskJob, Work};

const RUNNING_MAX: usize = 4;

struct Running {
    id: u64,
    started: Time,
    /// A copy of the job, or `None` once it has been abandoned.
    job: Option<DiskJob>,
}

/// The reads of one disk, or its writes. They have separate queues, so that a read never waits
/// behind a sync.
#[derive(Default)]
pub(super) struct DiskQueue {
    running: Vec<Running>,
    waiting: VecDeque<DiskJob>,
}

impl DiskQueue {
    pub(super) fn len(&self) -> usize {
        self.running.len() + self.waiting.len()
    }

    pub(super) fn has_free_slot(&self) -> bool {
        self.running.len() < RUNNING_MAX
    }

    /// The jobs that have not started.
    pub(super) fn waiting(&self) -> impl Iterator<Item = &Work> {
        self.waiting.iter().map(|job| &job.work)
    }

    /// Whether an abandoned job is still running. It may change its files at any time.
    pub(super) fn is_abandoned(&self) -> bool {
        self.running.iter().any(|running| running.job.is_none())
    }

    /// The start time of the oldest running job for which `counts` is true. Abandoned jobs are ignored.
    pub(super) fn oldest(&self, counts: impl Fn(&Work) -> bool) -> Option<Time> {
        let counted = |running: &&Running| running.job.as_ref().is_some_and(|it| counts(&it.work));
        self.running.iter().find(counted).map(|running| running.started)
    }

    pub(super) fn submit(&mut self, cx: &mut Context, job: DiskJob) {
        if self.has_free_slot() {
            self.running.push(Running { id: job.id, started: cx.now, job: Some(job.clone()) });
            cx.out.push(Output::Disk(job));
        } else {
            self.waiting.push_back(job);
        }
    }

    /// Gives a job's slot to the next one. Returns how long the job ran, or `None` if it had been
    /// abandoned.
    pub(super) fn finish(&mut self, cx: &mut Context, id: u64) -> Option<Duration> {
        let position = self.running.iter().position(|running| running.id == id)?;
        let Running { started, job, .. } = self.running.remove(position);
        if let Some(next) = self.waiting.pop_front() {
            self.submit(cx, next);
        }
        job.map(|_| cx.now.since(started))
    }

    /// Returns the unfinished jobs, which the caller must treat as failed. A running scan is not abandoned,
    /// because a second scan would take just as long.
    pub(super) fn abandon(&mut self) -> Vec<DiskJob> {
        let take = |it: &mut Running| it.job.take_if(|job| !matches!(job.work, Work::Scan));
        self.running.iter_mut().filter_map(take).chain(self.waiting.drain(..)).collect()
    }

    pub(super) fn restart_timers(&mut self, now: Time) {
        self.running.iter_mut().for_each(|running| running.started = now);
    }
}
