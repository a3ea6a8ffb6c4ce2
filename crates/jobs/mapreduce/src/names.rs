//! Hadoop's names for jobs, tasks, attempts and files.

use std::fmt;

use quorate_jobs::{AttemptId, JobId, Kind};

use crate::storage::LOCAL;

/// Displays as the numeric part of a name such as `job_1700000000000_0001`.
#[derive(Clone, Copy)]
pub struct JobName {
    /// When the job was submitted.
    pub submitted_ms: i64,
    /// The job's number. Only four digits are shown, because mrjob does not accept longer numbers.
    pub id: JobId,
}

impl JobName {
    /// Formats an attempt's name, for example `attempt_1700000000000_0001_m_000012_0`.
    pub fn attempt(self, id: AttemptId) -> String {
        format!("{}_{}", self.task(id).replacen("task", "attempt", 1), id.number)
    }

    pub(crate) fn task(self, id: AttemptId) -> String {
        format!("task_{self}_{}_{:06}", if id.kind == Kind::Reduce { 'r' } else { 'm' }, id.task)
    }
}

impl fmt::Display for JobName {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{}_{:04}", self.submitted_ms, self.id % 10_000)
    }
}

/// Converts a path to an `hdfs://` or `file://` URI.
pub fn uri(path: &str) -> String {
    path.strip_prefix(LOCAL)
        .map_or_else(|| format!("hdfs://{path}"), |local| format!("file://{local}"))
}
