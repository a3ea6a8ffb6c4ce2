//! Runs the fault phase, the recovery phase and the checks.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::time::Duration;

use quorate_chain::Status;
use quorate_checker::models::Kv;
use quorate_contracts::{EntryId, LogIndex, NodeId, Random, StateMachine, Time};
use quorate_sim::{Clock, Happening, Peers, TraceEvent, TraceHash};
use quorate_views::{Epoch, Member, Role, View};

use super::clients::Clients;
use super::server::{KEEPER, Request, Server, Setting};
use super::traces;
use super::weather::Weather;
use super::workload::{ReplyOf, Workload};
use crate::{Failure, judged};

const TICK: Duration = Duration::from_millis(5);
/// The length of the fault phase.
const STORM: Duration = Duration::from_secs(8);
/// The time limit for recovery.
const CALM_MAX: Duration = Duration::from_secs(30);

pub(super) struct Run<W: Workload = Clients> {
    pub(super) weather: Weather,
    pub(super) setting: Setting,
    pub(super) peers: Peers<Server<W>>,
    pub(super) clients: W,
    pub(super) replies: Vec<ReplyOf<W>>,
    random: Random,
    /// The entry applied at each log index, as observed on any replica.
    applied: BTreeMap<LogIndex, EntryId>,
    /// The newest epoch that each node has adopted. It is kept across restarts.
    adopted: BTreeMap<NodeId, Epoch>,
    pub(super) hash: TraceHash,
    pub(super) epochs: Epoch,
    down_since: BTreeMap<NodeId, Time>,
    /// Whether any link is cut.
    is_cut: bool,
    /// A trace of the injected faults and resulting views.
    story: Vec<TraceEvent>,
}

impl<W: Workload> Run<W> {
    pub(super) fn new(seed: u64, weather: Weather) -> Self {
        let random = Random::new(seed);
        let (setting, lives) = (weather.setting(), Cell::new(0));
        let peers = Peers::with_files(seed, 1 + weather.nodes, weather.network(), {
            move |id, disk| {
                lives.set(lives.get() + 1);
                setting.start(id, lives.get(), disk)
            }
        });
        let clients = W::new(random.derive("clients"), &weather);
        let mut run = Self {
            weather,
            setting,
            peers,
            clients,
            replies: Vec::new(),
            random: random.derive("faults"),
            applied: BTreeMap::new(),
            adopted: BTreeMap::new(),
            hash: TraceHash::default(),
            epochs: Epoch(0),
            down_since: BTreeMap::new(),
            is_cut: false,
            story: Vec::new(),
        };
        for id in (1..=1 + weather.nodes).map(NodeId) {
            let clock = Clock::draw(&mut run.random, u64::from(weather.drift_ppm));
            run.peers.set_clock(id, clock);
        }
        setting.members().for_each(|id| run.announce_start(id));
        run
    }

    pub(super) fn run(&mut self) -> Result<(), Failure> {
        while self.peers.now() < Time::ZERO + STORM {
            self.tick()?;
            self.harm();
        }
        self.calm()?;
        judged::linearizable(&Kv::default(), self.clients.history())
    }

    /// Adds messages and roles to the trace.
    pub(super) fn start_trace(&mut self) {
        self.peers.start_trace(traces::describe, traces::state);
    }

    pub(super) fn trace(&self) -> Vec<TraceEvent> {
        traces::merge(self.peers.trace(), &self.story)
    }

    /// Advances by one tick and checks the results.
    pub(super) fn tick(&mut self) -> Result<(), Failure> {
        for (node, request) in self.clients.act(self.peers.now()) {
            self.peers.request(node, Request::Client(request));
        }
        self.step(TICK)?;
        for reply in std::mem::take(&mut self.replies) {
            self.clients.hear(self.peers.now(), reply)?;
        }
        Ok(())
    }

    /// Runs the servers for `duration` and collects their replies.
    pub(super) fn step(&mut self, duration: Duration) -> Result<(), Failure> {
        self.peers.run_for(duration);
        self.replies.extend(self.peers.take_replies().into_iter().map(|(_, reply)| reply));
        self.compare()
    }

    pub(super) fn status(&self, id: NodeId) -> Option<Status> {
        match self.peers.process(id)? {
            Server::Node(node) => Some(node.replica().status()),
            Server::Keeper(_) => None,
        }
    }

    pub(super) fn view(&self, id: NodeId) -> Option<&View> {
        match self.peers.process(id)? {
            Server::Node(node) => Some(node.replica().view()),
            Server::Keeper(_) => None,
        }
    }

    /// CR-2: each replica's log is a prefix of its predecessor's, and all replicas apply the same entries.
    fn compare(&mut self) -> Result<(), Failure> {
        let nodes: Vec<NodeId> = self.setting.members().collect();
        for id in nodes {
            let Some(status) = self.status(id) else { continue };
            if status.epoch > self.epochs {
                self.epochs = status.epoch;
                self.tell_view(id);
            }
            for value in [id.0, status.epoch.0, status.last.index.0, status.applied.index.0] {
                self.hash.mix(value);
            }
            let applied = status.applied;
            let known = *self.applied.entry(applied.index).or_insert(applied);
            if known != applied {
                let what = format!("{id} applied {applied}, another one {known}");
                return Err(Failure::safety("one history", what));
            }
            self.compare_with_successor(id, &status)?;
            self.record_epoch(id, status.epoch)?;
        }
        Ok(())
    }

    /// Checks that a node's epoch never decreases, even across restarts. This matters because a
    /// restarted replica assumes that the first epoch it sees is at least as new as any epoch it
    /// took part in before.
    fn record_epoch(&mut self, id: NodeId, epoch: Epoch) -> Result<(), Failure> {
        if epoch == Epoch(0) {
            return Ok(());
        }
        match self.adopted.insert(id, epoch).filter(|before| *before > epoch) {
            Some(before) => {
                let what = format!("{id} adopted {epoch} after {before}");
                Err(Failure::safety("epochs never go back", what))
            }
            None => Ok(()),
        }
    }

    fn compare_with_successor(&self, id: NodeId, status: &Status) -> Result<(), Failure> {
        let Some(Server::Node(node)) = self.peers.process(id) else { return Ok(()) };
        let Some(after) = status.successor else { return Ok(()) };
        let Some(below) = self.status(after).filter(|below| below.epoch == status.epoch) else {
            return Ok(());
        };
        // A replica that has just restarted is exempt from this check.
        let is_prefix = below.last.index <= status.last.index
            && node.replica().entry_at(below.last.index).is_none_or(|entry| entry == below.last);
        if status.serving && below.serving && !is_prefix {
            let what = format!("{after} has {}, {id} has {}", below.last, status.last);
            return Err(Failure::safety("Update Propagation", what));
        }
        Ok(())
    }

    fn any_node(&mut self) -> NodeId {
        NodeId(2 + self.random.below(self.weather.nodes))
    }

    fn any_server(&mut self) -> NodeId {
        NodeId(1 + self.random.below(1 + self.weather.nodes))
    }

    fn tell(&mut self, what: Happening) {
        self.story.push(TraceEvent { at: self.peers.now(), what });
    }

    fn say(&mut self, node: NodeId, text: String) {
        self.tell(Happening::Said { node: Some(node), text });
    }

    /// Adds a view to the trace. A question mark indicates a joining node, as in
    /// `e7 of n2, n3 and n4?`.
    fn tell_view(&mut self, node: NodeId) {
        let Some(view) = self.view(node) else { return };
        let member = |member: &Member| {
            let joins = if member.role == Role::Joining { "?" } else { "" };
            format!("{}{joins}", member.node)
        };
        let members: Vec<String> = view.members.iter().map(member).collect();
        let settled = if view.is_settled() { "" } else { ", not settled" };
        let text = format!("hears of {}: {}{settled}", view.epoch, members.join(" "));
        self.say(node, text);
    }

    fn harm(&mut self) {
        let weather = self.weather;
        let (node, server, other) = (self.any_node(), self.any_server(), self.any_server());
        let mut chance = |ppm| self.random.chance_ppm(ppm);
        let [crash, blackout, restart, pause, resume, one_way, heal, remove, jump] = [
            weather.crash_ppm,
            weather.blackout_ppm,
            weather.restart_ppm,
            weather.pause_ppm,
            weather.resume_ppm,
            weather.one_way_ppm,
            weather.heal_ppm,
            weather.remove_ppm,
            weather.jump_ppm,
        ]
        .map(&mut chance);
        if crash {
            self.crash(server);
        }
        if blackout {
            self.setting.members().for_each(|id| self.crash(id));
        }
        if restart {
            self.restart(server);
        }
        if pause {
            self.say(server, "stands still".to_owned());
            self.peers.pause(server);
        }
        if resume {
            self.peers.resume(server);
        }
        if one_way && server != other {
            self.tell(Happening::Link { from: server, to: other, cut: true });
            self.peers.network().cut_one_way(server, other);
            self.is_cut = true;
        }
        if heal && std::mem::take(&mut self.is_cut) {
            self.tell(Happening::Healed);
            self.peers.network().heal();
        }
        if remove && (weather.disk_loss_ppm == 0 || self.others_serve(node)) {
            self.say(other, format!("is told to take {node} out of the chain"));
            self.peers.request(other, Request::Remove(node));
        }
        if jump {
            let by = Duration::from_millis(self.random.between(1, 3_000));
            self.peers.jump_clock(node, by);
        }
        self.harm_disk(node);
        self.lose_disk(node);
        self.cut_off(server);
    }

    pub(super) fn crash(&mut self, node: NodeId) {
        if self.peers.process(node).is_some() {
            self.down_since.insert(node, self.peers.now());
            self.tell(Happening::Crashed { node, noticed: false });
            self.peers.crash(node);
            self.clients.set_running(node, false);
        }
    }

    pub(super) fn restart(&mut self, node: NodeId) {
        if self.peers.process(node).is_none() {
            self.down_since.remove(&node);
            self.tell(Happening::Restarted { node });
            self.peers.restart(node);
            self.announce_start(node);
        }
    }

    /// Tells the clients that a node has started, and sets the node's wall-clock time. From then
    /// on, the wall clock follows the drift and jumps of the node's local clock.
    fn announce_start(&mut self, node: NodeId) {
        const START_MS: i64 = 1_700_000_000_000;
        let elapsed_ms = (self.peers.now().as_nanos() / 1_000_000).cast_signed();
        self.peers.request(node, Request::WallClock(START_MS + elapsed_ms));
        self.clients.set_running(node, true);
    }

    fn harm_disk(&mut self, node: NodeId) {
        if self.random.chance_ppm(self.weather.slow_disk_ppm) {
            let by = Duration::from_millis(self.random.below(1_500));
            self.peers.slow_disk(node, by);
        }
        if self.random.chance_ppm(self.weather.full_disk_ppm) {
            let is_full = self.random.chance_ppm(400_000);
            self.peers.fill_disk(node, is_full);
        }
    }

    /// Occasionally wipes a crashed node's disk. The chain can survive this as long as one other
    /// replica is serving. The node must also have been down long enough for earlier view proposals
    /// to arrive, because one of those proposals could make the node the only member.
    fn lose_disk(&mut self, node: NodeId) {
        const ARRIVED: Duration = Duration::from_millis(1_200);
        let down = self.down_since.get(&node).map(|since| self.peers.now().since(*since));
        let may_lose = down.is_some_and(|down| down > ARRIVED) && self.others_serve(node);
        if self.random.chance_ppm(self.weather.disk_loss_ppm) && may_lose {
            self.say(node, "loses its disk".to_owned());
            self.peers.replace_disk(node);
        }
    }

    /// Whether another replica is serving in the current view.
    fn others_serve(&self, node: NodeId) -> bool {
        let Some(Server::Keeper(keeper)) = self.peers.process(KEEPER) else { return false };
        let Some(view) = keeper.view() else { return false };
        let serves = |member: &Member| {
            let status = self.status(member.node).filter(|status| status.epoch == view.epoch);
            member.node != node && status.is_some_and(|status| status.serving)
        };
        view.serving().any(serves)
    }

    /// Occasionally partitions the servers into two groups.
    fn cut_off(&mut self, server: NodeId) {
        if !self.random.chance_ppm(self.weather.partition_ppm) {
            return;
        }
        self.is_cut = true;
        let sides: Vec<bool> =
            (0..=self.weather.nodes).map(|_| self.random.below(2) == 0).collect();
        let side = |id: NodeId| id == server || sides[id.0 as usize - 1];
        for a in (1..=1 + self.weather.nodes).map(NodeId) {
            for b in (1..a.0).map(NodeId).filter(|b| side(a) != side(*b)) {
                self.tell(Happening::Link { from: a, to: b, cut: true });
                self.tell(Happening::Link { from: b, to: a, cut: true });
                self.peers.network().cut(a, b);
            }
        }
    }

    /// Stops the faults and waits until every node is serving and every client has received its
    /// reply.
    fn calm(&mut self) -> Result<(), Failure> {
        self.tell(Happening::Healed);
        self.peers.network().heal();
        self.peers.network().options = Default::default();
        for id in (1..=1 + self.weather.nodes).map(NodeId) {
            self.peers.resume(id);
            self.restart(id);
            self.peers.slow_disk(id, Duration::ZERO);
            if id != KEEPER {
                self.peers.fill_disk(id, false);
            }
        }
        let (end, writes) = (self.peers.now() + CALM_MAX, self.clients.writes());
        while !self.is_whole() || self.clients.writes() < writes + 20 {
            if self.peers.now() >= end {
                return Err(Failure::liveness("the chain heals", self.describe()));
            }
            self.tick()?;
        }
        self.clients.stop();
        while !self.clients.are_idle() || !self.is_level() {
            if self.peers.now() >= end + CALM_MAX {
                return Err(Failure::liveness("every call is answered", self.describe()));
            }
            self.tick()?;
        }
        self.are_equal()
    }

    /// Whether all nodes are serving and have the same view.
    pub(super) fn is_whole(&self) -> bool {
        let mut statuses = self.setting.members().map(|id| self.status(id));
        statuses.all(|status| status.is_some_and(|it| it.serving && it.epoch == self.epochs))
    }

    fn is_level(&self) -> bool {
        let statuses: Vec<_> = self.setting.members().filter_map(|id| self.status(id)).collect();
        statuses.iter().all(|status| status.applied == statuses[0].last)
    }

    fn are_equal(&self) -> Result<(), Failure> {
        let digest = |id| match self.peers.process(id) {
            Some(Server::Node(node)) => Some(node.replica().machine().digest()),
            _ => None,
        };
        let digests: Vec<_> = self.setting.members().map(digest).collect();
        if digests.iter().all(|digest| *digest == digests[0]) {
            return Ok(());
        }
        Err(Failure::safety("one history", format!("states differ: {digests:x?}")))
    }

    fn describe(&self) -> String {
        let status = |id| format!("{id}: {:?}", self.status(id));
        self.setting.members().map(status).collect::<Vec<_>>().join("; ")
    }
}
