//! Makes the leader's scheduling decisions. They depend only on the replicated state and the
//! heartbeats, so a new leader has no scheduler state to recover.

mod backups;
mod placement;
mod search;
mod topology;

use std::time::Duration;

use quorate_contracts::Time;

use crate::agenda::Agenda;
use crate::command::Command;
use crate::heartbeat::Workers;
use crate::machine::Jobs;
pub use topology::NodeInfo;
pub(crate) use topology::Topology;

/// How long the scheduler waits for heartbeats from all workers before starting the first attempts.
/// Otherwise the first worker to report would get all map tasks, regardless of data locality.
const GATHER: Duration = Duration::from_millis(30);
/// The maximum number of workers that one decision declares lost. Each loss visits all map tasks.
const LOSSES_MAX: usize = 16;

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

    /// The next commands, if there is anything to do. `nodes` is the number of nodes that may send
    /// heartbeats.
    pub(crate) fn decide(
        &self,
        now: Time,
        jobs: &Jobs,
        workers: &Workers,
        topology: &Topology,
        nodes: usize,
    ) -> Vec<Command> {
        let is_silent =
            |node| now.since(workers.last_heartbeat(node).max(self.since)) >= workers.timeout;
        let lost = jobs.workers().into_iter().filter(|worker| is_silent(worker.node));
        let lost: Vec<_> = lost.take(LOSSES_MAX).map(Command::LoseWorker).collect();
        if !lost.is_empty() || (now < self.since + GATHER && workers.live(now).count() < nodes) {
            return lost;
        }
        let starts = placement::place(now, jobs, workers, topology);
        Vec::from_iter((!starts.is_empty()).then_some(Command::Start(starts)))
    }
}
