//! Makes a node's replica follow the placement table, and runs the chain's planner on voters.

use std::collections::BTreeSet;
use std::time::Duration;

use quorate_contracts::{NodeId, Time};
use quorate_roster::{Placement, Role, TableEdit};
use quorate_views::View;

use crate::{Assignment, ChainKey, Planner, Shard};

/// The first clients wait this long for the chain's row, which says which nodes must accept them.
const ROW_WAIT: Duration = Duration::from_secs(5);

/// The replicas that can serve a node's clients.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ChainRoute {
    /// Whether the clients go to this node's own replica.
    pub is_local: bool,
    /// The other nodes that a gateway may ask: the serving ones if they are known, and otherwise the
    /// nodes of the chain's row. The list is empty until the row exists.
    pub replicas: Vec<NodeId>,
}

/// The settings of a [`Placer`], which are fixed when the node starts.
#[derive(Clone, Copy, Debug)]
pub struct PlacerConfig {
    /// The chain.
    pub chain: ChainKey,
    /// This node.
    pub node: NodeId,
    /// Whether the node runs without the Raft groups.
    pub is_worker: bool,
    /// Whether the node had a replica's files when it started.
    pub had_files: bool,
    /// Another node replaces a replica that has been out of the chain for this long.
    pub replace_after: Duration,
}

/// A member's copy of the chain's view.
#[derive(Clone, Copy, Debug)]
pub struct ViewKnowledge<'a> {
    /// The view, if the chain has one.
    pub view: Option<&'a View>,
    /// Whether the member has caught up with the `views` group.
    pub is_current: bool,
}

/// One node's part in the placement of one chain.
#[derive(Debug)]
pub struct Placer {
    pub(super) config: PlacerConfig,
    planner: Planner,
    used_since: Option<Time>,
    assignment: Option<Assignment>,
    must_run: bool,
    /// The nodes of the row and of the view.
    peers: Option<BTreeSet<NodeId>>,
    route: ChainRoute,
}

impl Placer {
    /// Creates the placer of a node that has just started.
    pub fn new(config: PlacerConfig) -> Self {
        Self {
            config,
            planner: Planner::new(config.chain, config.replace_after),
            used_since: None,
            assignment: None,
            must_run: false,
            peers: None,
            route: ChainRoute { is_local: true, replicas: Vec::new() },
        }
    }

    /// See [`Planner::set_replace_after`].
    pub fn set_replace_after(&mut self, replace_after: Duration) {
        self.planner.set_replace_after(replace_after);
    }

    /// Records that the chain is in use. Returns false if that was known.
    pub fn mark_used(&mut self, now: Time) -> bool {
        self.planner.mark_used(now);
        let is_new = self.used_since.is_none();
        self.used_since.get_or_insert(now);
        is_new
    }

    /// Adopts the node's copies of the table and the view. `has_files` says whether the replica's
    /// directory exists.
    pub fn follow(
        &mut self,
        now: Time,
        placement: &Placement,
        view: Option<&View>,
        has_files: impl FnOnce() -> bool,
    ) {
        let PlacerConfig { chain, node, had_files, .. } = self.config;
        let Some(assignment) = chain.assignment(placement, node, had_files) else {
            self.assignment = None;
            self.must_run = false;
            self.peers = None;
            let has_waited = self.used_since.is_some_and(|since| since + ROW_WAIT <= now);
            let is_local = !has_waited || has_files();
            self.route = ChainRoute { is_local, replicas: Vec::new() };
            return;
        };
        self.adopt(assignment, placement, view);
    }

    /// Like [`Self::follow`], for the chain of a named instance.
    pub fn follow_shard(
        &mut self,
        placement: &Placement,
        length: u32,
        shard: &Shard,
        view: Option<&View>,
    ) {
        let PlacerConfig { chain, node, had_files, .. } = self.config;
        let may_create = shard.may_create(node, had_files, |it| chain.can_run(placement, it));
        let nodes = shard.nodes.clone();
        self.adopt(
            Assignment { nodes, length, may_create, removed: BTreeSet::new() },
            placement,
            view,
        );
        self.peers.iter_mut().for_each(|peers| peers.extend(&shard.serving));
        if view.is_none() && !shard.serving.is_empty() {
            self.route.replicas = shard.serving.iter().copied().filter(|it| *it != node).collect();
        }
    }

    fn adopt(&mut self, assignment: Assignment, placement: &Placement, view: Option<&View>) {
        let node = self.config.node;
        let Assignment { nodes, removed, .. } = self.assignment.insert(assignment);
        self.must_run = nodes.contains(&node);
        let in_view = view.iter().flat_map(|view| &view.members).map(|it| it.node);
        removed.extend(in_view.clone().filter(|it| placement.table.has_removed(*it)));
        self.peers = Some(nodes.iter().copied().chain(in_view).collect());
        let serving = view.map(|view| view.serving().map(|it| it.node).collect::<Vec<_>>());
        // A gateway keeps its clients until the node's new replica has copied the data.
        let is_ready = self.route.is_local || serving.as_ref().is_some_and(|it| it.contains(&node));
        let mut replicas = serving.unwrap_or_else(|| nodes.iter().copied().collect());
        replicas.retain(|other| *other != node);
        self.route = ChainRoute { is_local: is_ready && self.must_run, replicas };
    }

    /// The chain's assignment from the placement table, once the chain has a row.
    pub fn assignment(&self) -> Option<&Assignment> {
        self.assignment.as_ref()
    }

    /// Whether a replica must run even if it has no files.
    pub fn must_run(&self) -> bool {
        self.must_run
    }

    /// The nodes that the replica connects to. Without a row, it connects to all members.
    pub fn peers(&self) -> Option<&BTreeSet<NodeId>> {
        self.peers.as_ref()
    }

    /// Where the node sends its clients.
    pub fn route(&self) -> &ChainRoute {
        &self.route
    }

    /// Whether this node must tell the planners that a client waits for the chain's first row.
    pub fn must_ask_for_row(&self, placement: &Placement) -> bool {
        self.used_since.is_some() && self.assignment.is_none() && !self.is_planner(placement)
    }

    /// Returns the next edit of the table, if this node plans and one is due. `connected` lists the
    /// nodes that are connected to this one.
    pub fn plan(
        &mut self,
        now: Time,
        placement: &Placement,
        views: ViewKnowledge<'_>,
        connected: impl FnOnce() -> BTreeSet<NodeId>,
    ) -> Option<TableEdit> {
        // The first row needs no view, and clients wait for it.
        let lacks_view = self.config.chain.row(placement).is_some() && !views.is_current;
        if lacks_view || !self.is_planner(placement) {
            return None;
        }
        let mut reachable = connected();
        reachable.insert(self.config.node);
        self.planner.plan(now, placement, views.view, &reachable)
    }

    /// Whether this node runs the planner. Voters always do. Learners plan only if no voter has the service,
    /// because they do not see the workers.
    fn is_planner(&self, placement: &Placement) -> bool {
        let PlacerConfig { chain, node, is_worker, .. } = self.config;
        let mut voters = placement.roster.members.iter().filter(|(_, member)| member.votes);
        let is_fit = match placement.role(node) {
            Some(Role::Voter) => true,
            Some(Role::Learner) => !voters.any(|(voter, _)| chain.can_run(placement, *voter)),
            Some(Role::Worker) | None => false,
        };
        is_fit && !is_worker
    }
}
