//! The leader's decisions. They follow from the replica and the heartbeats, so a new leader has nothing to recover.

mod backups;
mod placement;

use std::time::Duration;

use quorate_contracts::Time;

use crate::command::Command;
use crate::heartbeat::Workers;
use crate::machine::Jobs;

/// How long the first attempts wait for all workers' heartbeats. Otherwise the quickest worker would get all maps,
/// wherever their input is.
const GATHER: Duration = Duration::from_millis(30);

/// The scheduler, which exists only while this node is the leader and jobs are running.
pub(crate) struct Scheduler {
    /// The time since which this node has been listening for heartbeats without interruption.
    since: Time,
    last_run: Time,
}

impl Scheduler {
    pub(crate) fn new(now: Time) -> Self {
        Self { since: now, last_run: now }
    }

    pub(crate) fn deadline(&self) -> Option<Time> {
        Some(self.since + GATHER).filter(|end| self.last_run < *end)
    }

    /// Call this at least once per heartbeat. If this node was paused, missing heartbeats do not
    /// imply that workers have failed.
    pub(crate) fn observe(&mut self, now: Time, workers: &Workers) {
        if now.since(self.last_run) > workers.timeout / 2 {
            self.since = now;
        }
        self.last_run = now;
    }

    /// The next command, if there is anything to do.
    pub(crate) fn decide(
        &self,
        now: Time,
        jobs: &Jobs,
        workers: &Workers,
        members: usize,
    ) -> Option<Command> {
        let is_silent = |node| now.since(workers.heard_at(node).max(self.since)) >= workers.timeout;
        if let Some(lost) = jobs.workers().into_iter().find(|worker| is_silent(worker.node)) {
            return Some(Command::LoseWorker(lost));
        }
        if now < self.since + GATHER && workers.live(now).count() < members {
            return None;
        }
        let starts = placement::place(now, jobs, workers);
        (!starts.is_empty()).then_some(Command::Start(starts))
    }
}
