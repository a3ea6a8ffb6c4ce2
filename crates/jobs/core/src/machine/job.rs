//! A job's state, and the queries that the scheduler and the workers run on it. The `rules` module
//! changes the state.

use std::collections::{BTreeMap, BTreeSet};

use quorate_contracts::NodeId;
use serde::{Deserialize, Serialize};

use super::phase::Phase;
use super::task::{Attempt, Task};
use crate::api::{AttemptState, Counters, JobSpec, JobState, Policy, TaskPolicy};
use crate::ids::{AttemptId, JobId, Kind, WorkerId};
use crate::task::Assignment;

#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Job {
    pub(crate) id: JobId,
    /// The specification without its splits, which are stored in the tasks. The definition is
    /// dropped when the job ends.
    pub(crate) spec: JobSpec,
    pub(crate) state: JobState,
    pub(crate) submitted_ms: i64,
    /// The time of the last change, relative to the submission. It never decreases.
    pub(crate) clock_ms: u64,
    pub(crate) counters: Counters,
    /// The earliest failed attempts, up to a fixed limit.
    pub(crate) failed: Vec<AttemptId>,
    pub(crate) cause: Option<AttemptId>,
    /// For each node, the number of attempts that have failed there since an attempt last won
    /// there.
    pub(crate) strikes: BTreeMap<NodeId, u32>,
    /// The workers that may be running attempts or holding map output.
    pub(crate) workers: BTreeSet<WorkerId>,
    /// The tasks, grouped by kind. Snapshots store each task as a separate item.
    #[serde(skip)]
    pub(super) phases: [Phase; 4],
    /// The map attempts that have won or lost their output in the command that is being applied.
    #[serde(skip)]
    pub(super) changed_outputs: Vec<AttemptId>,
}

impl Job {
    pub(crate) fn phase(&self, kind: Kind) -> &Phase {
        &self.phases[kind as usize]
    }

    /// How long the job has run as of `unix_ms`.
    pub(crate) fn elapsed_ms(&self, unix_ms: i64) -> u64 {
        let since = unix_ms.saturating_sub(self.submitted_ms).max(0) as u64;
        if self.state.has_ended() { self.clock_ms } else { self.clock_ms.max(since) }
    }

    pub(crate) fn task_count(&self) -> usize {
        self.phases.iter().map(|phase| phase.tasks.len()).sum()
    }

    pub(crate) fn task(&self, id: AttemptId) -> Option<&Task> {
        if id.job != self.id {
            return None;
        }
        self.phase(id.kind).tasks.get(id.task as usize)
    }

    pub(crate) fn attempt(&self, id: AttemptId) -> Option<&Attempt> {
        self.task(id)?.attempts.get(id.number as usize)
    }

    pub(crate) fn is(&self, id: AttemptId, state: AttemptState) -> bool {
        self.attempt(id).is_some_and(|attempt| attempt.state == state)
    }

    pub(crate) fn name(&self, kind: Kind, task: u32, number: u32) -> AttemptId {
        AttemptId { job: self.id, kind, task, number }
    }

    pub(crate) fn next_attempt(&self, kind: Kind, task: u32) -> AttemptId {
        self.name(kind, task, self.phase(kind).task(task).attempts.len() as u32)
    }

    pub(crate) fn winner(&self, kind: Kind, task: u32) -> Option<(AttemptId, WorkerId)> {
        let (number, attempt) = self.phase(kind).task(task).winner()?;
        Some((self.name(kind, task, number), attempt.worker))
    }

    pub(crate) fn winners(&self, kind: Kind) -> impl Iterator<Item = (AttemptId, WorkerId)> {
        (0..self.phase(kind).total()).filter_map(move |task| self.winner(kind, task))
    }

    /// The running attempts of one task.
    pub(crate) fn runs(
        &self,
        kind: Kind,
        task: u32,
    ) -> impl Iterator<Item = (AttemptId, WorkerId)> {
        let running = self.phase(kind).task(task).with(AttemptState::Running);
        running.map(move |(number, attempt)| (self.name(kind, task, number), attempt.worker))
    }

    /// The running tasks that have no winning attempt yet.
    pub(crate) fn undecided(&self, kind: Kind) -> impl Iterator<Item = u32> {
        let running = self.phase(kind).running.iter().copied();
        running.filter(move |task| self.winner(kind, *task).is_none())
    }

    /// All running attempts.
    pub(crate) fn running(&self) -> impl Iterator<Item = (AttemptId, WorkerId)> {
        Kind::ALL.into_iter().flat_map(move |kind| {
            self.phase(kind).running.iter().flat_map(move |task| self.runs(kind, *task))
        })
    }

    /// Whether the job needs map output that is stored on its workers.
    pub(crate) fn needs_map_output(&self) -> bool {
        self.spec.reduces > 0 && self.state == JobState::Running
    }

    /// The kind of task that writes the job's output.
    pub(crate) fn last_kind(&self) -> Kind {
        if self.spec.reduces == 0 { Kind::Map } else { Kind::Reduce }
    }

    pub(crate) fn policy(&self, kind: Kind) -> TaskPolicy {
        match kind {
            Kind::Map => self.spec.policy.map,
            Kind::Reduce => self.spec.policy.reduce,
            Kind::Commit | Kind::Cleanup => TaskPolicy::default(),
        }
    }

    /// Whether the attempt would win if it finished now.
    pub(crate) fn wants(&self, id: AttemptId) -> bool {
        let state = match id.kind {
            Kind::Map | Kind::Reduce => JobState::Running,
            Kind::Commit => JobState::Committing,
            Kind::Cleanup => JobState::Aborting,
        };
        self.state == state && self.task(id).is_some_and(|task| task.winner().is_none())
    }

    /// Whether the attempt may start now. A commit or cleanup must wait for all other attempts to
    /// end, because they could otherwise leave files behind.
    pub(crate) fn may_start(&self, id: AttemptId) -> bool {
        self.wants(id)
            && id == self.next_attempt(id.kind, id.task)
            && (id.kind.takes_slot() || self.running().next().is_none())
    }

    /// A commit or cleanup moves or deletes the files of other attempts, so they must have ended.
    fn check_alone(&self, id: AttemptId) {
        let other = self.running().map(|(other, _)| other).find(|other| *other != id);
        assert!(other.is_none(), "Exclusive commit: {id} must wait for {other:?}");
    }

    /// The attempts whose files a commit publishes: one for each task that writes output.
    fn outputs(&self, commit: AttemptId) -> Vec<AttemptId> {
        let winners: Vec<_> = self.winners(self.last_kind()).map(|(id, _)| id).collect();
        let won = winners.len();
        let tasks = self.phase(self.last_kind()).tasks.len();
        assert!(won == tasks, "Whole output: {commit} needs {tasks} winners, and has {won}");
        winners
    }

    /// Describes the work of an attempt whose process is about to start.
    pub(crate) fn assignment(&self, id: AttemptId) -> Assignment {
        if !id.kind.takes_slot() {
            self.check_alone(id);
        }
        let task = self.phase(id.kind).task(id.task);
        Assignment {
            id,
            user: self.spec.user.clone(),
            definition: self.spec.definition.clone(),
            submitted_ms: self.submitted_ms,
            maps: self.phase(Kind::Map).total(),
            reduces: self.spec.reduces,
            input: task.split.input.clone(),
            winners: if id.kind == Kind::Commit { self.outputs(id) } else { Vec::new() },
            skip: task.skip.clone(),
            tracks_records: self.policy(id.kind).skips_max > 0 && task.has(AttemptState::Failed),
            timeout_ms: if id.kind.takes_slot() {
                self.spec.policy.timeout_ms
            } else {
                Policy::default().timeout_ms
            },
        }
    }
}
