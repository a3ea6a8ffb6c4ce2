//! Pairs a job's tasks of one kind with hosts, in this order: tasks on a node that stores their
//! split (MR-6), tasks in a rack that stores it, other tasks, backups. In each of these tiers, the
//! host with the most room comes first.
//!
//! A host that has nothing to do in a tier is not asked again, so a decision takes time in proportion
//! to the hosts plus the attempts that it starts, and not to their product.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, VecDeque};

use quorate_contracts::NodeId;

use super::backups::stragglers;
use super::placement::{Host, Plan};
use crate::command::Start;
use crate::ids::Kind;
use crate::machine::Job;

/// A job stops using a node after this many consecutive failures there, unless all nodes have
/// reached this limit.
const STRIKES_MAX: u32 = 3;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Tier {
    Node,
    Rack,
    Anywhere,
    Backup,
}

pub(super) struct Search<'a> {
    job: &'a Job,
    kind: Kind,
    tier: Tier,
    later: std::slice::Iter<'static, Tier>,
    /// The hosts that the job has not excluded.
    usable: Vec<Host>,
    /// The nodes that may have work in this tier, each with the room that it had when it was added.
    queue: BTreeSet<(Reverse<i64>, NodeId)>,
    /// The number of pending tasks that have not been chosen.
    pending: usize,
    /// All pending tasks before this one have been chosen.
    first: u32,
    /// For each rack, its nodes that may store the split of a pending task.
    racks: BTreeMap<&'a str, VecDeque<NodeId>>,
    stragglers: Vec<u32>,
}

impl<'a> Search<'a> {
    pub(super) fn new(job: &'a Job, kind: Kind) -> Self {
        let tiers: &[Tier] = match kind {
            Kind::Map => &[Tier::Node, Tier::Rack, Tier::Anywhere, Tier::Backup],
            _ => &[Tier::Anywhere, Tier::Backup],
        };
        let tier = tiers[0];
        let later = tiers.iter();
        let pending = job.phase(kind).pending.len();
        let (usable, queue, first, racks, stragglers) = Default::default();
        Self { job, kind, tier, later, usable, queue, pending, first, racks, stragglers }
    }

    /// Whether a task has neither a winner, nor a running attempt, nor one that was just chosen.
    pub(super) fn has_pending(&self) -> bool {
        self.pending > 0
    }

    /// Chooses the next attempt. The caller must add it to the plan.
    pub(super) fn next(&mut self, plan: &Plan<'a>) -> Option<Start> {
        loop {
            let Some((Reverse(room), node)) = self.queue.pop_first() else {
                self.tier = *self.later.next()?;
                self.begin_tier(plan);
                continue;
            };
            let host = &plan.hosts[&node];
            if host.room(self.kind) != room {
                self.enqueue(host);
            } else if let Some(start) = self.find(host, plan) {
                self.pending -= usize::from(self.tier != Tier::Backup);
                self.enqueue(host);
                return Some(start);
            }
        }
    }

    fn begin_tier(&mut self, plan: &Plan<'_>) {
        if self.usable.is_empty() {
            let strikes = |host: &Host| self.job.strikes.get(&host.worker.node).copied();
            let is_sound = |host: &Host| strikes(host).is_none_or(|it| it < STRIKES_MAX);
            let has_sound = plan.hosts.values().any(is_sound);
            let hosts = plan.hosts.values().filter(|host| !has_sound || is_sound(host));
            self.usable = hosts.copied().collect();
        }
        if self.has_pending() || self.tier == Tier::Backup {
            for at in 0..self.usable.len() {
                self.enqueue(&plan.hosts[&self.usable[at].worker.node]);
            }
        }
        if self.tier == Tier::Backup && !self.queue.is_empty() {
            self.stragglers = stragglers(self.job, self.kind, plan.workers);
        }
    }

    fn enqueue(&mut self, host: &Host) {
        if host.room(self.kind) > 0 || !self.kind.takes_slot() {
            self.queue.insert((Reverse(host.room(self.kind)), host.worker.node));
        }
    }

    fn find(&mut self, host: &Host, plan: &Plan<'a>) -> Option<Start> {
        let pending = &self.job.phase(self.kind).pending;
        match self.tier {
            Tier::Backup => self.stragglers.iter().find_map(|task| self.fit(*task, host, plan)),
            _ if !self.has_pending() => None,
            Tier::Node => self.find_stored_on(host.worker.node, host, plan),
            Tier::Rack => self.find_in_rack(host, plan),
            Tier::Anywhere => {
                let is_chosen =
                    |task| plan.chosen.contains(&self.job.next_attempt(self.kind, task));
                self.first = *pending.range(self.first..).find(|task| !is_chosen(**task))?;
                pending.range(self.first..).find_map(|task| self.fit(*task, host, plan))
            }
        }
    }

    fn find_stored_on(&self, node: NodeId, host: &Host, plan: &Plan<'_>) -> Option<Start> {
        self.job.phase(self.kind).pending_on(node).find_map(|task| self.fit(task, host, plan))
    }

    /// Takes tasks from the rack's nodes in turn, so that no node serves all the reads.
    fn find_in_rack(&mut self, host: &Host, plan: &Plan<'a>) -> Option<Start> {
        let rack = plan.topology.rack(host.worker.node)?;
        let all = || plan.topology.nodes_in(rack).iter().copied().collect();
        let mut nodes = self.racks.remove(rack).unwrap_or_else(all);
        let mut start = None;
        while start.is_none()
            && let Some(node) = nodes.pop_front()
        {
            start = self.find_stored_on(node, host, plan);
            nodes.extend(start.map(|_| node));
        }
        self.racks.insert(rack, nodes);
        start
    }

    /// Places the task's next attempt on `host` if that host is suitable. The host must not already
    /// be running the task. It must also be among the hosts where the task has had the fewest
    /// failures and lost outputs.
    fn fit(&self, number: u32, host: &Host, plan: &Plan<'_>) -> Option<Start> {
        let job = self.job;
        let id = self.job.next_attempt(self.kind, number);
        let task = job.task(id)?;
        if plan.chosen.contains(&id) || !job.may_start(id) {
            return None;
        }
        let failures_on = |host: &Host| {
            let is_there = job.runs(id.kind, id.task).any(|(_, worker)| worker == host.worker);
            (!is_there).then(|| task.failures_on(host.worker.node))
        };
        let own = failures_on(host)?;
        if own > 0 && self.usable.iter().filter_map(failures_on).any(|other| other < own) {
            return None;
        }
        let node = host.worker.node;
        let stores = &task.split.nodes;
        let is_near = |rack| stores.iter().any(|it| plan.topology.rack(NodeId(*it)) == Some(rack));
        let is_rack_local =
            !stores.contains(&node.0) && plan.topology.rack(node).is_some_and(is_near);
        Some(Start { id, worker: host.worker, is_rack_local })
    }
}
