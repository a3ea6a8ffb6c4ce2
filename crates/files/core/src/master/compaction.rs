//! Assigns compaction steps to nodes. A step either empties a sparse chunk or merges the extents of an
//! appended file. A node runs one step at a time. A worker that has the chunk is preferred, so that the bytes
//! do not pass through the leader.

use std::collections::BTreeMap;

use quorate_contracts::{NodeId, Random, Time};
use quorate_namespace::{ChunkId, Command, Extent};

use super::cluster_state::ClusterState;
use super::io::Reply;
use super::merging::{Merge, Merging};
use super::remotes::Remote;
use crate::config::RECORD_BYTES_MAX;
use crate::link::{FromMaster, Notice};
use crate::remote::Down;

/// The maximum number of concurrent steps in the cluster.
const STEPS_MAX: usize = 32;
/// The maximum number of extents that one step moves out of a chunk. Below level 15, each extent needs its
/// own command in the log.
const EXTENTS_MAX: usize = 2_048;
const SINGLE_EXTENTS_MAX: usize = 256;
/// The maximum number of sparse chunks that are skipped because their nodes are busy.
const PASSED_MAX: usize = 64;

pub(super) struct Compaction {
    own: NodeId,
    /// The sparse chunks that have yet to be compacted, the oldest last. The list is refilled only
    /// when it is empty, so neither newer chunks nor one that fails can hold up the others.
    sparse: Vec<ChunkId>,
    merging: Merging,
    /// Whether the last step was a merge. Merges alternate with the steps that empty sparse chunks.
    has_merged: bool,
    steps: BTreeMap<NodeId, Step>,
}

struct Step {
    task: Task,
    /// When to stop waiting for a worker.
    expires: Time,
}

enum Task {
    Empty(ChunkId),
    Merge(Merge),
}

/// A step that is about to begin.
struct PlannedStep {
    node: NodeId,
    task: Task,
    extents: Vec<Extent>,
    replication: u16,
}

/// Chooses the next ranges to move out of a chunk. They are buffered in memory, so a long extent
/// moves in parts. Below level 15 it is left in place.
fn next_ranges(cluster: &ClusterState<'_>, chunk: ChunkId) -> Vec<Extent> {
    let moves_many = cluster.config.has_level_15();
    let extents = cluster.names.live_extents(chunk, 0);
    let mut ranges: Vec<Extent> = Vec::new();
    let mut room = RECORD_BYTES_MAX;
    for mut extent in extents.take(if moves_many { EXTENTS_MAX } else { SINGLE_EXTENTS_MAX }) {
        if room == 0 || (!moves_many && extent.length > room) {
            break;
        }
        let part = extent.take(room);
        room -= part.length;
        match ranges.last_mut() {
            Some(last) if moves_many && last.is_followed_by(part) => last.length += part.length,
            _ => ranges.push(part),
        }
    }
    ranges
}

impl Compaction {
    pub(super) fn new(own: NodeId) -> Self {
        let (sparse, merging, has_merged, steps) = Default::default();
        Self { own, sparse, merging, has_merged, steps }
    }

    /// Forgets the plans of an earlier term.
    pub(super) fn leader_changed(&mut self) {
        self.sparse.clear();
        self.merging.planned = None;
    }

    /// Looks for extents to merge, unless some are being merged. Returns the commands to propose.
    pub(super) fn scan(&mut self, cluster: &ClusterState<'_>) -> Vec<Command> {
        self.steps.retain(|node, step| *node == self.own || cluster.now < step.expires);
        match self.steps.values().any(|step| matches!(step.task, Task::Merge(_))) {
            true => Vec::new(),
            false => self.merging.scan(cluster),
        }
    }

    /// Starts a step, if there is work for a node that has none. `found` has the sparse chunks of the
    /// last sweep.
    pub(super) fn start(
        &mut self,
        cluster: &ClusterState<'_>,
        found: &mut Vec<ChunkId>,
        random: &mut Random,
    ) -> Option<Reply> {
        if self.steps.len() >= STEPS_MAX {
            return None;
        }
        if self.sparse.is_empty() {
            self.sparse.extend(found.drain(..).rev());
        }
        let PlannedStep { node, task, extents, replication } = match self.has_merged {
            true => {
                self.plan_emptying(cluster, random).or_else(|| self.plan_merge(cluster, random))
            }
            false => {
                self.plan_merge(cluster, random).or_else(|| self.plan_emptying(cluster, random))
            }
        }?;
        self.has_merged = matches!(task, Task::Merge(_));
        self.steps.insert(node, Step { task, expires: cluster.now + cluster.config.timeout * 2 });
        Some(match node == self.own {
            true => Reply::Data(FromMaster(Notice::Compact { extents, replication })),
            false => Remote::Worker(node).send(Down::Compact { extents, replication }),
        })
    }

    /// Handles the end of a node's step. Returns the commands to propose.
    pub(super) fn finish(
        &mut self,
        cluster: &ClusterState<'_>,
        node: NodeId,
        has_moved: bool,
    ) -> Vec<Command> {
        match self.steps.remove(&node).map(|step| step.task) {
            Some(Task::Merge(merge)) => return self.merging.finish(cluster, &merge),
            Some(Task::Empty(chunk)) if has_moved => self.sparse.push(chunk),
            _ => {}
        }
        Vec::new()
    }

    fn plan_merge(
        &mut self,
        cluster: &ClusterState<'_>,
        random: &mut Random,
    ) -> Option<PlannedStep> {
        let first = self.merging.planned.as_ref()?.extents[0];
        let node = self.free_node(cluster, first.chunk, random)?;
        let mut merge = self.merging.planned.take()?;
        let extents = std::mem::take(&mut merge.extents);
        Some(PlannedStep {
            node,
            extents,
            replication: merge.replication,
            task: Task::Merge(merge),
        })
    }

    fn plan_emptying(
        &mut self,
        cluster: &ClusterState<'_>,
        random: &mut Random,
    ) -> Option<PlannedStep> {
        let mut passed = 0;
        while passed < PASSED_MAX {
            let at = self.sparse.len().checked_sub(passed + 1)?;
            let chunk = self.sparse[at];
            let is_running = |step: &Step| matches!(step.task, Task::Empty(it) if it == chunk);
            if self.steps.values().any(is_running) {
                self.sparse.remove(at);
            } else if let Some(node) = self.free_node(cluster, chunk, random) {
                self.sparse.remove(at);
                let extents = next_ranges(cluster, chunk);
                if let Some(known) = cluster.names.chunk(chunk)
                    && !extents.is_empty()
                {
                    let replication = known.replication;
                    return Some(PlannedStep {
                        node,
                        task: Task::Empty(chunk),
                        extents,
                        replication,
                    });
                }
            } else {
                passed += 1;
            }
        }
        None
    }

    /// Chooses an idle node to compact a chunk: a live worker that stores the chunk, or this node if there is
    /// no such worker. Returns `None` if all candidates are busy.
    fn free_node(
        &self,
        cluster: &ClusterState<'_>,
        chunk: ChunkId,
        random: &mut Random,
    ) -> Option<NodeId> {
        let mut nodes = Vec::new();
        // Tiny chunks are packed by one node, so that they end up in one chunk.
        if let Some(forms) = cluster.forms(chunk)
            && !cluster.servers.conversion.is_tiny(forms.copies.chunk, cluster.config)
        {
            let holders = forms.files().flat_map(|file| file.holders());
            nodes.extend(holders.filter(|it| it.is_worker && it.is_live()).map(|it| it.node));
        }
        if nodes.is_empty() {
            nodes.push(self.own);
        }
        nodes.retain(|node| !self.steps.contains_key(node));
        nodes.into_iter().min_by_key(|_| random.next_u64())
    }
}
