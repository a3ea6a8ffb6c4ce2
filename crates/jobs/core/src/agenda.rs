//! The view of the jobs that a node needs to run its attempts. A member reads it from its replica, and a node
//! without Raft state reads it from an excerpt that the leader sends.

use std::collections::BTreeSet;

use quorate_contracts::NodeId;

use crate::api::AttemptState;
use crate::ids::{AttemptId, JobId, Kind, WorkerId};
use crate::machine::{Job, Jobs};
use crate::task::Assignment;

/// A committed state of the jobs. A node must never read an older state after a newer one, because
/// it would run attempts again that it has finished and forgotten.
pub(crate) trait Agenda {
    /// Whether the job has been submitted and has not ended.
    fn is_active(&self, job: JobId) -> bool;

    /// The workers on which running jobs depend. Those of other nodes may be left out.
    fn workers(&self) -> BTreeSet<WorkerId>;

    /// The running attempts. Those of other nodes may be left out.
    fn running(&self) -> impl Iterator<Item = (AttemptId, WorkerId)>;

    /// Whether the attempt would win if it finished now, or `None` if the log has recorded its end.
    fn wants(&self, id: AttemptId) -> Option<bool>;

    /// The number of map tasks in the job of a running attempt.
    fn maps(&self, id: AttemptId) -> u32;

    /// The winning attempt of a map task and its node, if one is known.
    fn output(&self, job: JobId, map: u32) -> Option<(AttemptId, NodeId)>;

    /// The work of an attempt that is wanted, if it is known yet.
    fn assignment(&self, id: AttemptId) -> Option<Assignment>;
}

impl Agenda for Jobs {
    fn is_active(&self, job: JobId) -> bool {
        self.active_job(job).is_some()
    }

    fn workers(&self) -> BTreeSet<WorkerId> {
        self.active().flat_map(|job| &job.workers).copied().collect()
    }

    fn running(&self) -> impl Iterator<Item = (AttemptId, WorkerId)> {
        self.active().flat_map(Job::running)
    }

    fn wants(&self, id: AttemptId) -> Option<bool> {
        let job = self.active_job(id.job)?;
        job.is(id, AttemptState::Running).then(|| job.wants(id))
    }

    fn maps(&self, id: AttemptId) -> u32 {
        self.active_job(id.job).map_or(0, |job| job.phase(Kind::Map).total())
    }

    fn output(&self, job: JobId, map: u32) -> Option<(AttemptId, NodeId)> {
        self.active_job(job)?.winner(Kind::Map, map).map(|(id, worker)| (id, worker.node))
    }

    fn assignment(&self, id: AttemptId) -> Option<Assignment> {
        Some(self.active_job(id.job)?.assignment(id))
    }
}
