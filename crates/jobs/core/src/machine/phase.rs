//! All of a job's tasks of one kind. They are indexed so that the cost of scheduling does not
//! depend on the number of tasks.

use std::collections::BTreeSet;

use quorate_contracts::NodeId;

use super::task::Task;
use crate::api::AttemptState;

#[derive(Clone, PartialEq, Debug, Default)]
pub(crate) struct Phase {
    pub(crate) tasks: Vec<Task>,
    /// The tasks that need an attempt.
    pub(crate) pending: BTreeSet<u32>,
    /// The pending tasks as (node, task) pairs, one for each node that stores the task's split.
    local: BTreeSet<(NodeId, u32)>,
    /// The tasks with a running attempt.
    pub(crate) running: BTreeSet<u32>,
    /// The number of tasks with a winning attempt.
    pub(crate) won: u32,
    /// The total running time of the winning attempts.
    pub(crate) won_ms: u64,
    /// The number of attempts on a node that stores their split, in its rack, and elsewhere.
    pub(crate) by_distance: [u32; 3],
    /// The estimated memory of the tasks.
    pub(super) memory_bytes: u64,
}

impl Phase {
    pub(crate) fn total(&self) -> u32 {
        self.tasks.len() as u32
    }

    pub(crate) fn is_done(&self) -> bool {
        self.won == self.total()
    }

    pub(crate) fn task(&self, number: u32) -> &Task {
        &self.tasks[number as usize]
    }

    /// The pending tasks with local input on this node.
    pub(crate) fn pending_on(&self, node: NodeId) -> impl Iterator<Item = u32> {
        self.local.range((node, 0)..=(node, u32::MAX)).map(|(_, task)| *task)
    }

    pub(super) fn push(&mut self, task: Task) {
        self.tasks.push(task);
        self.index(self.total() - 1);
    }

    /// Changes a task. All changes must go through this method.
    pub(super) fn update(&mut self, number: u32, change: impl FnOnce(&mut Task)) {
        self.unindex(number);
        change(&mut self.tasks[number as usize]);
        self.index(number);
    }

    fn index(&mut self, number: u32) {
        let task = &self.tasks[number as usize];
        self.memory_bytes += task.memory_bytes();
        task.distances().for_each(|distance| self.by_distance[distance] += 1);
        if task.is_pending() {
            self.pending.insert(number);
            self.local.extend(task.split.nodes.iter().map(|node| (NodeId(*node), number)));
        }
        if task.has(AttemptState::Running) {
            self.running.insert(number);
        }
        if let Some((_, winner)) = task.winner() {
            self.won += 1;
            self.won_ms = self.won_ms.wrapping_add(winner.ran_ms);
        }
    }

    fn unindex(&mut self, number: u32) {
        let task = &self.tasks[number as usize];
        self.memory_bytes -= task.memory_bytes();
        task.distances().for_each(|distance| self.by_distance[distance] -= 1);
        self.pending.remove(&number);
        self.running.remove(&number);
        for node in &task.split.nodes {
            self.local.remove(&(NodeId(*node), number));
        }
        if let Some((_, winner)) = task.winner() {
            self.won -= 1;
            self.won_ms = self.won_ms.wrapping_sub(winner.ran_ms);
        }
    }
}
