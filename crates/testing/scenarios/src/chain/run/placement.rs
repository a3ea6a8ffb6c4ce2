//! The part of a run that places the chain: each node's production `Placer`, an operator, and the
//! checks of the chain's length.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use quorate_chain::{LENGTH_DEFAULT, Placer, PlacerConfig, Reason, ViewKnowledge};
use quorate_contracts::{NodeId, Random};
use quorate_views::{Epoch, View, ViewServerInput};

use super::Run;
use super::supervision::{Outcome, Supervised};
use crate::Failure;
use crate::chain::node::Command;
use crate::chain::server::Setting;
use crate::chain::table::{KEY, SimTable};
use crate::chain::workload::Workload;

/// A note in the trace.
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
    /// What each running node keeps in memory.
    placers: BTreeMap<NodeId, Placer>,
    supervisors: BTreeMap<NodeId, Supervised>,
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
            placers: BTreeMap::new(),
            supervisors: BTreeMap::new(),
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
        self.placers.remove(&node);
        self.supervisors.remove(&node);
        self.table.rewind(node, self.random.below(4));
    }
}

impl<W: Workload> Run<W> {
    /// Runs the table, the planners and the supervisors for one tick.
    pub(super) fn place(&mut self) -> Result<(), Failure> {
        let Some(mut placing) = self.placing.take() else { return Ok(()) };
        if placing.random.chance_ppm(APPLY_PPM) && placing.table.apply_one(&mut placing.random) {
            self.annotate(NodeId(1), format!("the row becomes {:?}", placing.row()));
        }
        let mut stopped = Vec::new();
        let outcome = self.setting.members().try_for_each(|node| {
            if self.node(node).is_none() || self.peers.is_paused(node) {
                return Ok(());
            }
            self.follow_table(&mut placing, node);
            if placing.random.chance_ppm(PLAN_PPM) {
                self.plan(&mut placing, node);
            }
            match self.run_supervisor(&mut placing, node)? {
                Outcome::Nothing => {}
                Outcome::Busy => self.announce_busy(&placing, node),
                Outcome::Exit => stopped.push(node),
            }
            self.check_move(&mut placing, node)
        });
        self.placing = Some(placing);
        stopped.into_iter().for_each(|node| self.crash(node));
        outcome
    }

    fn follow_table(&mut self, placing: &mut Placing, node: NodeId) {
        if placing.random.chance_ppm(placing.follow_ppm[&node]) {
            placing.table.advance(node);
        }
        let has_files = self.volume(node).has_files;
        let placer = placing.placers.entry(node).or_insert_with(|| {
            Placer::new(PlacerConfig {
                chain: KEY,
                node,
                is_worker: self.setting.is_worker(node),
                had_files: has_files,
                replace_after: placing.replace_after,
            })
        });
        let known = placer.assignment().cloned();
        placer.follow(self.peers.now(), placing.table.at(node), self.view_at(node), || has_files);
        if placer.assignment() != known.as_ref() {
            self.command(node, Command::Assign(placer.assignment().cloned()));
        }
    }

    /// A node's copy of the view. A worker has one only while its replica runs.
    fn view_at(&self, node: NodeId) -> Option<&View> {
        match self.setting.is_worker(node) {
            true => self.view(node).filter(|view| view.epoch > Epoch(0)),
            false => self.group.as_ref()?.view_at(node),
        }
    }

    /// The running nodes that a node has a control connection to, and those that it has a link to.
    fn connected(&mut self, node: NodeId) -> (Vec<NodeId>, Vec<NodeId>) {
        let setting = self.setting;
        let mut others: Vec<_> = setting.members().filter(|id| self.node(*id).is_some()).collect();
        others.retain(|id| *id != node && !self.peers.network().is_cut(*id, node));
        others.retain(|id| !(setting.is_worker(*id) && setting.is_worker(node)));
        others.into_iter().partition(|id| setting.is_worker(*id) == setting.is_worker(node))
    }

    fn plan(&mut self, placing: &mut Placing, node: NodeId) {
        let (members, links) = self.connected(node);
        let Some(placer) = placing.placers.get_mut(&node) else { return };
        let now = self.peers.now();
        let placement = placing.table.at(node);
        // The planner must be safe even with a view that only seems current.
        let views = ViewKnowledge { view: self.view_at(node), is_current: true };
        let connected = || members.iter().chain(&links).copied().collect();
        let edit = placer.plan(now, placement, views, connected);
        if placer.must_ask_for_row(placement) {
            for (to, _) in placer.audience(&members, &links) {
                placing.placers.entry(to).and_modify(|placer| _ = placer.mark_used(now));
            }
        }
        edit.into_iter().for_each(|edit| placing.table.propose(edit));
    }

    fn run_supervisor(&mut self, placing: &mut Placing, node: NodeId) -> Result<Outcome, Failure> {
        let new = || Supervised::new(Random::new(placing.random.next_u64()));
        let supervised = placing.supervisors.entry(node).or_insert_with(new);
        let is_placed = KEY.row(placing.table.at(node)).is_some_and(|(_, it)| it.contains(&node));
        self.harm_process(node, supervised);
        self.supervise(node, supervised, placing.placers[&node].must_run(), is_placed)
    }

    fn announce_busy(&mut self, placing: &Placing, node: NodeId) {
        let (members, links) = self.connected(node);
        for (to, _) in placing.placers[&node].audience(&members, &links) {
            self.command(to, Command::MemberIsBusy(node));
            let relays = placing.placers.get(&to).map(|it| it.relays(placing.table.at(to), node));
            for (to, _) in relays.into_iter().flatten() {
                self.command(to, Command::MemberIsBusy(node));
            }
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
            self.annotate(node, DIES_FOR_GOOD.to_owned());
        }
    }

    /// Whether the view still lists a worker that never returns. After a blackout that has torn the other
    /// members' logs, only an operator can end the wait for it.
    pub(super) fn waits_for_dead_node(&self) -> bool {
        let Some((placing, view)) = self.placing.as_ref().zip(self.committed_view()) else {
            return false;
        };
        view.serving().any(|member| placing.is_dead(member.node))
    }

    /// Whether the chain has its length, on nodes that are not draining, no other node has files, and
    /// exactly the nodes with a replica serve their own clients.
    pub(super) fn is_placed(&self) -> bool {
        let Some(placing) = &self.placing else { return true };
        let row = placing.row();
        let table = placing.table.newest();
        let living = || self.setting.members().filter(|id| !placing.is_dead(*id));
        let is_misplaced = |id: &NodeId| table.is_draining(*id) || placing.is_dead(*id);
        row.len() == placing.length as usize
            && !row.iter().any(is_misplaced)
            && living().all(|id| row.contains(&id) || !self.volume(id).has_files)
            && placing.placers.values().all(|it| it.route().is_local == it.must_run())
            && self.committed_view().is_some_and(|view| has_members(view, &row))
    }

    /// Stops all drains but one, so that enough nodes are left for any length.
    pub(super) fn end_extra_drains(&mut self) {
        let Some(placing) = &mut self.placing else { return };
        placing.doomed = None;
        let kept = usize::from(self.setting.nodes > 5);
        let draining = self.setting.members().filter(|id| placing.table.newest().is_draining(*id));
        for node in draining.skip(kept).collect::<Vec<_>>() {
            placing.table.set_draining(node, false);
        }
    }

    /// The node that serves a client of `node`. Half of the clients have a connection already, which
    /// stays with the node's replica while that runs.
    pub(super) fn route(&mut self, node: NodeId) -> NodeId {
        let has_replica = self.replica(node).is_some();
        let Some(Placing { placers, random, .. }) = &mut self.placing else { return node };
        let Some(placer) = placers.get_mut(&node) else { return node };
        placer.mark_used(self.peers.now());
        let route = placer.route();
        if route.is_local || route.replicas.is_empty() || (has_replica && random.below(2) == 0) {
            return node;
        }
        route.replicas[random.below(route.replicas.len() as u64) as usize]
    }
}

fn has_members(view: &View, nodes: &[NodeId]) -> bool {
    view.members.len() == nodes.len() && view.serving().all(|it| nodes.contains(&it.node))
}
