//! The part of the replicated state that concerns one node: its attempts, their jobs' definitions,
//! and the locations of the map output that its reduce tasks need.

use std::collections::{BTreeMap, BTreeSet};

use quorate_contracts::NodeId;

use super::{Outline, Output, Update};
use crate::agenda::Agenda;
use crate::ids::{AttemptId, JobId, Kind, WorkerId};
use crate::task::Assignment;

#[derive(Default)]
pub(super) struct Excerpt {
    outline: Outline,
    assignments: BTreeMap<AttemptId, Assignment>,
    definitions: BTreeMap<JobId, String>,
    outputs: BTreeMap<JobId, BTreeMap<u32, Output>>,
}

impl Excerpt {
    pub(super) fn has_jobs(&self) -> bool {
        !self.outline.jobs.is_empty()
    }

    pub(super) fn apply(&mut self, update: Update) {
        self.outline = update.outline;
        self.assignments.extend(update.assignments.into_iter().map(|it| (it.id, it)));
        self.definitions.extend(update.definitions);
        for (job, changes) in update.outputs {
            let outputs = self.outputs.entry(job).or_default();
            for (map, output) in changes {
                match output {
                    Some(output) => outputs.insert(map, output),
                    None => outputs.remove(&map),
                };
            }
        }
        self.assignments.retain(|id, _| self.outline.attempts.contains_key(id));
        self.definitions.retain(|job, _| self.outline.jobs.contains(job));
        self.outputs.retain(|job, _| self.outline.jobs.contains(job));
    }
}

impl Agenda for Excerpt {
    fn is_active(&self, job: JobId) -> bool {
        self.outline.jobs.contains(&job)
    }

    fn workers(&self) -> BTreeSet<WorkerId> {
        self.outline.workers.clone()
    }

    fn running(&self) -> impl Iterator<Item = (AttemptId, WorkerId)> {
        self.outline.attempts.iter().map(|(id, it)| (*id, it.worker))
    }

    fn wants(&self, id: AttemptId) -> Option<bool> {
        self.outline.attempts.get(&id).map(|it| it.is_wanted)
    }

    fn maps(&self, id: AttemptId) -> u32 {
        self.outline.attempts[&id].maps
    }

    fn output(&self, job: JobId, map: u32) -> Option<(AttemptId, NodeId)> {
        let (number, node) = *self.outputs.get(&job)?.get(&map)?;
        Some((AttemptId { job, kind: Kind::Map, task: map, number }, node))
    }

    fn assignment(&self, id: AttemptId) -> Option<Assignment> {
        let definition = self.definitions.get(&id.job)?.clone();
        Some(Assignment { definition, ..self.assignments.get(&id)?.clone() })
    }
}
