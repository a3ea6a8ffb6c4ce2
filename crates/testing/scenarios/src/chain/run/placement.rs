//! The part of a run that places the chain: the planners, each node's supervisor, an operator, and
//! the checks of the chain's length.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use quorate_chain::{Assignment, LENGTH_DEFAULT, Planner, Reason};
use quorate_contracts::{NodeId, Random, Time};
use quorate_views::{Epoch, View, ViewServerInput};

use super::Run;
use crate::Failure;
use crate::chain::node::Command;
use crate::chain::server::Setting;
use crate::chain::table::{KEY, SimTable};
use crate::chain::workload::Workload;

/// Notes in the trace.
pub(in crate::chain) const DELETES_FILES: &str = "deletes its files";
pub(in crate::chain) const DIES_FOR_GOOD: &str = "dies for good";

/// The probabilities of events in each tick, in parts per million.
const PLAN_PPM: u32 = 100_000;
const APPLY_PPM: u32 = 200_000;
const DRAIN_PPM: u32 = 4_000;
const LENGTH_PPM: u32 = 1_500;
const LINK_LOSS_PPM: u32 = 20_000;
const DOOM_PPM: u32 = 3_000;

pub(super) struct Placing {
    table: SimTable,
    random: Random,
    replace_after: Duration,
    /// The planners of the running voters.
    planners: BTreeMap<NodeId, Planner>,
    /// What each running node has last told its replica, and whether it had files when it started.
    nodes: BTreeMap<NodeId, (Option<Assignment>, bool)>,
    /// How readily each node gets the next version of the table.
    follow_ppm: BTreeMap<NodeId, u32>,
    /// The configured length, and the smallest one so far.
    length: u32,
    length_min: u32,
    /// A worker that stays down for the rest of the faults, and the one that never returns.
    doomed: Option<NodeId>,
    dead: Option<NodeId>,
    /// The epochs from which a replica has proposed to move out.
    moves: BTreeSet<Epoch>,
}

impl Placing {
    pub(super) fn new(setting: &Setting, mut random: Random) -> Self {
        let follow = |node| (node, random.between(10_000, 500_000) as u32);
        Self {
            follow_ppm: setting.members().map(follow).collect(),
            table: SimTable::new(setting, &mut random),
            replace_after: Duration::from_millis(random.between(300, 2_000)),
            random,
            planners: BTreeMap::new(),
            nodes: BTreeMap::new(),
            length: LENGTH_DEFAULT,
            length_min: LENGTH_DEFAULT,
            doomed: None,
            dead: None,
            moves: BTreeSet::new(),
        }
    }

    fn is_dead(&self, node: NodeId) -> bool {
        self.dead == Some(node)
    }

    pub(super) fn stays_down(&self, node: NodeId) -> bool {
        self.is_dead(node) || self.doomed == Some(node)
    }

    /// The nodes of the newest row.
    pub(super) fn row(&self) -> Vec<NodeId> {
        KEY.row(self.table.newest()).into_iter().flat_map(|(_, nodes)| nodes).copied().collect()
    }

    /// Forgets what a node kept in memory.
    pub(super) fn crash(&mut self, node: NodeId) {
        self.planners.remove(&node);
        self.nodes.remove(&node);
        self.table.rewind(node, self.random.below(4));
    }
}

impl<W: Workload> Run<W> {
    /// Runs the table, the planners and the supervisors for one tick.
    pub(super) fn place(&mut self) -> Result<(), Failure> {
        let Some(mut placing) = self.placing.take() else { return Ok(()) };
        if placing.random.chance_ppm(APPLY_PPM) && placing.table.apply_one(&mut placing.random) {
            self.say(NodeId(1), format!("the row becomes {:?}", placing.row()));
        }
        let mut outcome = Ok(());
        for node in self.setting.members() {
            if self.node(node).is_none() {
                continue;
            }
            if placing.random.chance_ppm(placing.follow_ppm[&node]) {
                placing.table.advance(node);
            }
            if !self.setting.is_worker(node) && placing.random.chance_ppm(PLAN_PPM) {
                self.plan(&mut placing, node);
            }
            self.supervise(&mut placing, node);
            outcome = outcome.and(self.check_move(&mut placing, node));
        }
        self.placing = Some(placing);
        outcome
    }

    fn plan(&mut self, placing: &mut Placing, voter: NodeId) {
        let mut reachable: BTreeSet<_> =
            self.setting.members().filter(|id| self.node(*id).is_some()).collect();
        reachable.retain(|id| !self.peers.network().is_cut(*id, voter));
        let view = self.group.as_ref().and_then(|group| group.view_at(voter));
        let new = || Planner::new(KEY, placing.replace_after);
        let (planner, now) = (placing.planners.entry(voter).or_insert_with(new), self.peers.now());
        planner.mark_used(Time::ZERO);
        if let Some(edit) = planner.plan(now, placing.table.at(voter), view, &reachable) {
            placing.table.propose(edit);
        }
    }

    /// Does what the server's supervisor does: starts a replica that is placed or has files.
    fn supervise(&mut self, placing: &mut Placing, node: NodeId) {
        if std::mem::take(&mut self.volume(node).has_retired) {
            self.say(node, DELETES_FILES.to_owned());
        }
        let has_files = self.volume(node).has_files;
        let (known, had_files) = placing.nodes.entry(node).or_insert((None, has_files));
        let assignment = KEY.assignment(placing.table.at(node), node, *had_files);
        let is_placed = assignment.as_ref().is_some_and(|it| it.nodes.contains(&node));
        if *known != assignment {
            known.clone_from(&assignment);
            self.command(node, Command::Assign(assignment));
        }
        if (is_placed || has_files) && self.replica(node).is_none() {
            self.command(node, Command::Start);
        }
    }

    /// Checks that a serving replica proposes to move out only if the chain is long enough without it.
    fn check_move(&self, placing: &mut Placing, node: NodeId) -> Result<(), Failure> {
        let has_proposed = self.volume(node).reasons.drain(..).any(|it| it == Reason::Moved);
        let view = self.view(node).filter(|view| view.serving().any(|it| it.node == node));
        // A newcomer may leave at any time, and may have begun to serve since it proposed that.
        let view = view.filter(|view| self.volume(node).proposed_from == Some(view.epoch));
        let Some(view) = view.filter(|it| has_proposed && placing.moves.insert(it.epoch)) else {
            return Ok(());
        };
        let others = view.serving().count() as u32 - 1;
        if others >= placing.length_min {
            return Ok(());
        }
        let what = format!("{node} moves out of {}, which keeps {others} replicas", view.epoch);
        Err(Failure::safety("a move keeps the length", what))
    }

    /// Occasionally drains a node, changes the length, ends a link, or kills a worker for good.
    pub(super) fn disturb_placement(&mut self) -> Result<(), Failure> {
        let Some(placing) = &mut self.placing else { return Ok(()) };
        let node = self.setting.any_member(&mut placing.random);
        if self.profile.has_death && placing.dead.is_none() && placing.random.chance_ppm(DOOM_PPM) {
            placing.doomed = placing.row().into_iter().rfind(|id| self.setting.is_worker(*id));
        }
        self.kill_for_good();
        let Some(placing) = &mut self.placing else { return Ok(()) };
        let [drains, resizes, loses_link] =
            [DRAIN_PPM, LENGTH_PPM, LINK_LOSS_PPM].map(|ppm| placing.random.chance_ppm(ppm));
        if drains {
            let is_draining = placing.table.newest().is_draining(node);
            placing.table.set_draining(node, !is_draining);
        }
        if resizes {
            let shortest = if self.profile.loses_nodes() { 2 } else { 1 };
            placing.length = placing.random.between(shortest, 4) as u32;
            placing.length_min = placing.length_min.min(placing.length);
            placing.table.set_length(NodeId(1), placing.length);
        }
        for voter in self.setting.voters().filter(|_| self.setting.is_worker(node)) {
            let is_lost = loses_link || self.peers.network().is_cut(node, voter);
            if let Some(group) = self.group.as_mut().filter(|_| is_lost) {
                group.world.request(voter, ViewServerInput::WorkerLost(node))?;
            }
        }
        Ok(())
    }

    /// Takes the doomed worker down. It never returns if the chain can do without its data.
    fn kill_for_good(&mut self) {
        let Some(node) = self.placing.as_ref().and_then(|it| it.doomed) else { return };
        self.crash(node);
        if self.may_lose_disk(node) {
            self.placing.iter_mut().for_each(|it| it.dead = it.doomed.take());
            self.say(node, DIES_FOR_GOOD.to_owned());
        }
    }

    /// Whether the chain has its length, on nodes that are not draining, and no other node has files.
    pub(super) fn is_placed(&self) -> bool {
        let Some(placing) = &self.placing else { return true };
        let (row, table) = (placing.row(), placing.table.newest());
        let living = || self.setting.members().filter(|id| !placing.is_dead(*id));
        let is_misplaced = |id: &NodeId| table.is_draining(*id) || placing.is_dead(*id);
        row.len() == placing.length as usize
            && !row.iter().any(is_misplaced)
            && living().all(|id| row.contains(&id) || !self.volume(id).has_files)
            && self.committed_view().is_some_and(|view| has_members(view, &row))
    }

    /// Stops all drains but one, so that enough nodes are left for any length.
    pub(super) fn calm_placement(&mut self) {
        let Some(placing) = &mut self.placing else { return };
        placing.doomed = None;
        let kept = usize::from(self.setting.nodes > 5);
        let draining = self.setting.members().filter(|id| placing.table.newest().is_draining(*id));
        for node in draining.skip(kept).collect::<Vec<_>>() {
            placing.table.set_draining(node, false);
        }
    }

    /// The node that serves a client of `node`. One without a replica is a gateway to another.
    pub(super) fn route(&mut self, node: NodeId) -> NodeId {
        let is_gateway = self.node(node).is_some() && self.replica(node).is_none();
        let Some(placing) = self.placing.as_mut().filter(|_| is_gateway) else { return node };
        let Some((_, nodes)) = KEY.row(placing.table.at(node)) else { return node };
        nodes.iter().nth(placing.random.below(nodes.len() as u64) as usize).copied().unwrap_or(node)
    }
}

fn has_members(view: &View, nodes: &[NodeId]) -> bool {
    view.members.len() == nodes.len() && view.serving().all(|it| nodes.contains(&it.node))
}
