//! Names of jobs, tasks and attempts.

use std::fmt;
use std::str::FromStr;

use quorate_contracts::NodeId;
use serde::{Deserialize, Serialize};

/// A job's number. The first job of a cluster has number 1.
pub type JobId = u64;

/// What a task does.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Kind {
    /// Processes one split of the input.
    Map,
    /// Processes one partition of the output of all maps.
    Reduce,
    /// Publishes the files of the winning attempts in the output folder.
    Commit,
    /// Removes the temporary files of a job that failed or was killed.
    Cleanup,
}

impl Kind {
    pub(crate) const ALL: [Self; 4] = [Self::Map, Self::Reduce, Self::Commit, Self::Cleanup];

    /// Whether the task occupies a worker slot. Commits and cleanups are short and run no user
    /// code, so they do not wait for a slot.
    pub fn takes_slot(self) -> bool {
        matches!(self, Self::Map | Self::Reduce)
    }

    /// The kind in lower case.
    pub fn name(self) -> &'static str {
        ["map", "reduce", "commit", "cleanup"][self as usize]
    }
}

/// One run of a task, written as `7-map-12.0`: job 7, map 12, first attempt.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(into = "String", try_from = "String")]
pub struct AttemptId {
    /// The job.
    pub job: JobId,
    /// The task's kind.
    pub kind: Kind,
    /// The zero-based index of the task's split or partition.
    pub task: u32,
    /// The attempt's number within its task, starting at 0.
    pub number: u32,
}

impl fmt::Display for AttemptId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}-{}.{}", self.job, self.kind.name(), self.task, self.number)
    }
}

impl fmt::Debug for AttemptId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl FromStr for AttemptId {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let parse = || {
            let (job, rest) = text.split_once('-')?;
            let (kind, rest) = rest.split_once('-')?;
            let (task, number) = rest.split_once('.')?;
            Some(Self {
                job: job.parse().ok()?,
                kind: Kind::ALL.into_iter().find(|it| it.name() == kind)?,
                task: task.parse().ok()?,
                number: number.parse().ok()?,
            })
        };
        parse().ok_or_else(|| format!("`{text}` is not the name of an attempt, such as 7-map-12.0"))
    }
}

impl From<AttemptId> for String {
    fn from(id: AttemptId) -> Self {
        id.to_string()
    }
}

impl TryFrom<String> for AttemptId {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        text.parse()
    }
}

/// Identifies one run of a node's process. A node loses its attempts and map output when it
/// restarts.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub(crate) struct WorkerId {
    pub(crate) node: NodeId,
    pub(crate) session: u64,
}
