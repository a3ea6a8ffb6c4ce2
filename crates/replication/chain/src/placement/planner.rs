//! Creates and maintains a chain's row in the placement table. Several nodes may plan at once, each from its
//! own copies of the table and the view, because a change of the row is a compare-and-set.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use quorate_contracts::{NodeId, Time};
use quorate_roster::{GroupRow, Placement, Replicas, TableEdit};
use quorate_views::{Role, View};

use super::selection::{Candidate, Fitness, select};
use super::{ChainKey, LENGTH_DEFAULT, StoredReplica};

/// How long the first row waits for members that have not registered.
const REGISTRATION_WAIT: Duration = Duration::from_secs(3);
/// The maximum time that one plan adds to an absence. A longer gap between plans is capped, because nothing
/// was observed during it.
const STEP_MAX: Duration = Duration::from_secs(2);
/// A running node whose replica did not join is avoided for this many replacement delays.
const AVOIDED_DELAYS: u32 = 10;

/// One node's planner for one chain. It keeps only timers, which start again with the node.
#[derive(Debug)]
pub struct Planner {
    chain: ChainKey,
    replace_after: Duration,
    used_since: Option<Time>,
    planned_at: Option<Time>,
    /// How long each placed node has not been serving. Time spent copying the data or queued for a copy does
    /// not count.
    absences: BTreeMap<NodeId, Duration>,
    avoided_until: BTreeMap<NodeId, Time>,
}

/// The inputs of a planner.
#[derive(Clone, Copy)]
pub(super) struct Facts<'a> {
    pub(super) placement: &'a Placement,
    pub(super) view: Option<&'a View>,
    pub(super) reachable: &'a BTreeSet<NodeId>,
}

impl Facts<'_> {
    fn members(&self, role: Role) -> impl Iterator<Item = NodeId> {
        let members = self.view.into_iter().flat_map(|view| &view.members);
        members.filter(move |member| member.role == role).map(|member| member.node)
    }

    fn is_serving(&self, node: NodeId) -> bool {
        self.members(Role::Serving).any(|member| member == node)
    }

    /// Whether the chain is down, and waits for a member of its last view, or for one of the `placed` nodes
    /// after those have been removed. No other node can join until then.
    pub(super) fn is_down(&self, placed: &BTreeSet<NodeId>) -> bool {
        let mut holders = self.members(Role::Serving).chain(placed.iter().copied());
        self.view.is_some()
            && !self.members(Role::Serving).any(|it| self.reachable.contains(&it))
            && !holders.all(|it| self.placement.table.has_removed(it))
    }

    /// Whether a node is copying the data, or is up and waits for its turn to copy.
    fn is_copying_or_queued(&self, node: NodeId) -> bool {
        match self.members(Role::Joining).next() {
            Some(newcomer) if newcomer == node => true,
            None if self.view.is_some() => false,
            _ => self.reachable.contains(&node),
        }
    }
}

impl Planner {
    /// Creates a planner that replaces a replica once it has been out of the chain for
    /// `replace_after`.
    pub fn new(chain: ChainKey, replace_after: Duration) -> Self {
        let (used_since, planned_at, absences, avoided_until) = Default::default();
        Self { chain, replace_after, used_since, planned_at, absences, avoided_until }
    }

    /// Changes the delay before a replica is replaced. Absences so far count towards it.
    pub fn set_replace_after(&mut self, replace_after: Duration) {
        self.replace_after = replace_after;
    }

    /// Records that a client has arrived. An unused chain gets no row.
    pub fn mark_used(&mut self, now: Time) {
        self.used_since.get_or_insert(now);
    }

    /// Returns the next edit of the table, if one is due. Call this about once a second.
    /// `reachable` are the nodes that this one hears, and this node itself.
    pub fn plan(
        &mut self,
        now: Time,
        placement: &Placement,
        view: Option<&View>,
        reachable: &BTreeSet<NodeId>,
    ) -> Option<TableEdit> {
        let facts = Facts { placement, view, reachable };
        let step = self.advance(now);
        let Some((length, nodes)) = self.chain.row(placement) else {
            return self.create(now, facts);
        };
        if facts.is_down(nodes) {
            return None;
        }
        self.count_absences(now, step, facts, nodes);
        let new_length = self.length(placement, length);
        let new_nodes = select(self.candidates(facts, nodes), new_length as usize);
        if new_nodes.is_empty() || (new_length, &new_nodes) == (length, nodes) {
            return self.record_holders(facts, nodes);
        }
        Some(self.place(placement, new_length, new_nodes))
    }

    /// Returns the time since the last plan.
    pub(super) fn advance(&mut self, now: Time) -> Duration {
        now.since(self.planned_at.replace(now).unwrap_or(now)).min(STEP_MAX)
    }

    /// Creates the chain's first row. A chain that predates the placement table keeps a replica on every
    /// member.
    fn create(&mut self, now: Time, facts: Facts<'_>) -> Option<TableEdit> {
        let chain = self.chain;
        let placement = facts.placement;
        let stored: Vec<_> = chain.published(placement).filter_map(|(_, it)| it.stored).collect();
        if facts.view.is_some() || !stored.is_empty() {
            self.mark_used(now);
        }
        let wait_until = self.used_since? + REGISTRATION_WAIT;
        let members = || placement.roster.members.keys().copied();
        let has_all = members().all(|node| placement.table.nodes.contains_key(&node));
        if !has_all && now < wait_until {
            return None;
        }
        let (length, nodes) = if stored.contains(&StoredReplica::Inherited) {
            let nodes: BTreeSet<_> = members().filter(|it| chain.can_run(placement, *it)).collect();
            (self.length(placement, LENGTH_DEFAULT.max(nodes.len() as u32)), nodes)
        } else {
            let length = self.length(placement, LENGTH_DEFAULT);
            (length, select(self.candidates(facts, &BTreeSet::new()), length as usize))
        };
        (!nodes.is_empty()).then(|| self.place(placement, length, nodes))
    }

    /// The largest length that a node's configuration sets or needs. So a chain grows as soon as one node
    /// asks for that, and shrinks only when no node is configured for the greater length.
    fn length(&self, placement: &Placement, current: u32) -> u32 {
        let published = || self.chain.published(placement).map(|(_, published)| published);
        let set = published().filter_map(|it| it.length).max();
        published().map(|it| it.length_min).fold(set.unwrap_or(current), u32::max)
    }

    pub(super) fn count_absences(
        &mut self,
        now: Time,
        step: Duration,
        facts: Facts<'_>,
        nodes: &BTreeSet<NodeId>,
    ) {
        let ended =
            self.absences.extract_if(.., |it, _| !nodes.contains(it) || facts.is_serving(*it));
        for (node, absence) in ended {
            // Another planner may have replaced the node a little before this one would have.
            let has_failed = !nodes.contains(&node) && 2 * absence >= self.replace_after;
            if has_failed && facts.reachable.contains(&node) {
                self.avoided_until.insert(node, now + AVOIDED_DELAYS * self.replace_after);
            }
        }
        self.avoided_until.retain(|_, until| now < *until);
        for node in
            nodes.iter().filter(|it| !facts.is_serving(**it) && !facts.is_copying_or_queued(**it))
        {
            *self.absences.entry(*node).or_default() += step;
        }
    }

    pub(super) fn candidates<'a>(
        &self,
        facts: Facts<'a>,
        placed: &BTreeSet<NodeId>,
    ) -> Vec<Candidate<'a>> {
        let placement = facts.placement;
        let others = placement.table.nodes.keys().filter(|node| !placed.contains(node));
        let others = others.filter(|node| !placement.is_draining(**node));
        let nodes = placed.iter().chain(others).filter(|it| self.chain.can_run(placement, **it));
        let candidate = |&node| {
            let is_placed = placed.contains(&node);
            let is_serving = facts.is_serving(node);
            let role = placement.role(node)?;
            let rack = placement.rack(node);
            let fitness = self.fitness(facts, node, is_placed);
            Some(Candidate { node, fitness, rack, role, is_placed, is_serving, load: 0 })
        };
        nodes.filter_map(candidate).collect()
    }

    fn fitness(&self, facts: Facts<'_>, node: NodeId, is_placed: bool) -> Fitness {
        if !is_placed {
            let is_ready =
                facts.reachable.contains(&node) && !self.avoided_until.contains_key(&node);
            return if is_ready { Fitness::Good } else { Fitness::Doubtful };
        }
        let is_overdue = self.absences.get(&node).is_some_and(|it| *it >= self.replace_after);
        let is_joining = facts.members(Role::Joining).any(|newcomer| newcomer == node);
        match facts.placement.is_draining(node) {
            true if facts.is_serving(node) => Fitness::Draining,
            false if !is_overdue || is_joining => Fitness::Good,
            _ => Fitness::Failed,
        }
    }

    fn place(&self, placement: &Placement, length: u32, nodes: BTreeSet<NodeId>) -> TableEdit {
        let ChainKey { service, group } = self.chain;
        let replicas = Replicas::Chain { length, nodes };
        let to = GroupRow { service: service.into(), shard: 0, replicas };
        TableEdit::PlaceGroup { group, from: placement.table.groups.get(&group).cloned(), to }
    }

    /// Notes in the table which nodes have the data, once all placed ones serve.
    fn record_holders(&self, facts: Facts<'_>, nodes: &BTreeSet<NodeId>) -> Option<TableEdit> {
        let ids: Vec<String> = nodes.iter().map(|node| node.0.to_string()).collect();
        let key = self.chain.key("holders");
        let holders = ids.join(",");
        let is_due = nodes.iter().all(|node| facts.is_serving(*node))
            && facts.placement.table.settings.get(&key) != Some(&holders);
        is_due.then_some(TableEdit::Set(key, Some(holders)))
    }
}
