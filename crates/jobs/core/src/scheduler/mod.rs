//! Makes the leader's scheduling decisions. They depend only on the replicated state and the
//! heartbeats, so a new leader has no scheduler state to recover.

mod backups;
mod placement;

use std::time::Duration;

use quorate_contracts::Time;

use crate::command::Command;
use crate::heartbeat::Workers;
use crate::machine::Jobs;

/// How long the scheduler waits for heartbeats from all workers before starting the first attempts.
/// Otherwise the first worker to report would get all map tasks, regardless of data locality.
const GATHER: Duration = Duration::from_millis(30);

/// The scheduler, which exists only while this node is the leader and jobs are running.
pub(crate) struct Scheduler {
    /// When this node started listening for heartbeats, or resumed after a pause.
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

    /// Detects whether this node was paused, so that heartbeats missed during the pause are not
    /// treated as worker failures. Call this at least once per heartbeat interval.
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
