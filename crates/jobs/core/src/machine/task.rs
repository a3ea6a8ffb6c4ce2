//! A task and its attempts.

use quorate_contracts::NodeId;
use serde::{Deserialize, Serialize};

use crate::api::{AttemptState, Split, TaskFailure, TaskPolicy};
use crate::ids::WorkerId;
use crate::limits::ATTEMPTS_MAX;

/// A record is skipped once this many attempts have failed on it.
const FAILURES_TO_SKIP: usize = 2;

#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Task {
    pub(crate) split: Split,
    pub(crate) attempts: Vec<Attempt>,
    /// The bad records, in ascending order.
    pub(crate) skip: Vec<u64>,
}

#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub(crate) struct Attempt {
    pub(crate) worker: WorkerId,
    pub(crate) state: AttemptState,
    pub(crate) is_backup: bool,
    /// Whether the split is on another node of the worker's rack.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) is_rack_local: bool,
    /// When the attempt started, in milliseconds after the job's submission.
    pub(crate) started_ms: u64,
    pub(crate) ended_ms: Option<u64>,
    /// How long the task process ran, if this attempt won.
    pub(crate) ran_ms: u64,
    pub(crate) failure: Option<Box<TaskFailure>>,
}

impl Task {
    /// Returns the attempts that are in the given state, with their attempt numbers.
    pub(crate) fn with(&self, state: AttemptState) -> impl Iterator<Item = (u32, &Attempt)> {
        (0..).zip(&self.attempts).filter(move |(_, attempt)| attempt.state == state)
    }

    pub(crate) fn has(&self, state: AttemptState) -> bool {
        self.with(state).next().is_some()
    }

    pub(crate) fn winner(&self) -> Option<(u32, &Attempt)> {
        self.with(AttemptState::Won).next()
    }

    pub(crate) fn is_pending(&self) -> bool {
        !self.has(AttemptState::Won) && !self.has(AttemptState::Running)
    }

    /// How far each attempt is from the task's split: 0 on a node that stores it, 1 in such a node's
    /// rack, and 2 elsewhere. A split that no node stores has no distance.
    pub(super) fn distances(&self) -> impl Iterator<Item = usize> {
        let attempts: &[Attempt] = if self.split.nodes.is_empty() { &[] } else { &self.attempts };
        attempts.iter().map(|it| match self.split.nodes.contains(&it.worker.node.0) {
            true => 0,
            false => 2 - usize::from(it.is_rack_local),
        })
    }

    /// The number of times that the task failed or lost its output on a node.
    pub(crate) fn failures_on(&self, node: NodeId) -> usize {
        let failed_or_lost =
            self.with(AttemptState::Failed).chain(self.with(AttemptState::OutputLost));
        failed_or_lost.filter(|(_, attempt)| attempt.worker.node == node).count()
    }

    /// Returns the record on which each failed attempt failed, if known.
    fn failed_records(&self) -> impl Iterator<Item = Option<u64>> {
        self.with(AttemptState::Failed).map(|(_, attempt)| attempt.failure.as_ref()?.record)
    }

    /// Adds a record to the skip list if it has caused enough failures and the policy allows
    /// skipping (MR-7).
    pub(super) fn suspect(&mut self, record: u64, policy: TaskPolicy) {
        let failures = self.failed_records().filter(|it| *it == Some(record)).count();
        if failures >= FAILURES_TO_SKIP
            && self.skip.len() < policy.skips_max as usize
            && let Err(at) = self.skip.binary_search(&record)
        {
            self.skip.insert(at, record);
        }
    }

    /// Whether the task has used up its retries. Failures that served to identify bad records are
    /// not counted.
    pub(super) fn is_exhausted(&self, policy: TaskPolicy) -> bool {
        let excused = FAILURES_TO_SKIP * self.skip.len();
        // Always allow enough failures to find another bad record. The first attempt fails without
        // record tracking, and the second identifies the record for the first time.
        let search = if policy.skips_max > 0 { FAILURES_TO_SKIP } else { 0 };
        let allowed = (policy.failures_max as usize).max(search + 1);
        self.failed_records().count() >= allowed + excused
            || self.attempts.len() >= ATTEMPTS_MAX + excused
    }
}
