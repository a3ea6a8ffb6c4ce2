//! The job service's sections of `/status` and `/metrics`.

use quorate_runtime::status::{Metrics, ServiceStatus};
use serde::{Deserialize, Serialize};

/// The status of the cluster's jobs and of this node's worker.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Status {
    /// The number of task slots on this node, or `None` if the service is disabled.
    pub slots: Option<u32>,
    /// The number of slots that are running a task process.
    pub busy_slots: u32,
    /// The number of unfinished jobs. A worker reports 0 for this and the following totals.
    pub running: u64,
    /// The total number of jobs submitted.
    pub submitted: u64,
    /// The total number of failed jobs.
    pub failed: u64,
    /// Whether running jobs fill the coordinator's memory. The node reports it in `writes`.
    #[serde(skip)]
    pub is_full: bool,
}

impl ServiceStatus for Status {
    fn to_json(&self) -> serde_json::Value {
        serde_json::json!({ "jobs": self })
    }

    fn writes_refused(&self) -> Option<&str> {
        self.is_full
            .then_some("running jobs fill `state_memory_bytes` of `[jobs]`; wait, or kill some")
    }

    fn add_metrics(&self, metrics: &mut Metrics) {
        let Some(slots) = self.slots else { return };
        metrics.gauge("quorate_jobs_slots", "Task slots of this node.", slots);
        metrics.gauge("quorate_jobs_busy_slots", "Slots with a task process.", self.busy_slots);
        metrics.gauge("quorate_jobs_running", "Jobs that have not ended.", self.running);
        metrics.counter(
            "quorate_jobs_submitted_total",
            "Jobs submitted to the cluster.",
            self.submitted,
        );
        metrics.counter(
            "quorate_jobs_failed_total",
            "Jobs of the cluster that failed.",
            self.failed,
        );
    }
}
