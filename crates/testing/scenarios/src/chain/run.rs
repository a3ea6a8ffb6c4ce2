//! Runs the fault phase, the recovery phase and the checks.

mod faults;
mod placement;
mod supervision;

use std::cell::{Cell, RefMut};
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::time::Duration;

use quorate_chain::{Durability, Recovery, Replica, Status};
use quorate_checker::models::Kv;
use quorate_contracts::{
    EntryId, LogIndex, NodeId, Progress, Random, Service, Snapshottable, StateMachine, Time,
};
use quorate_sim::{Clock, DiskFaults, Peers, TraceEvent, TraceEventKind, TraceHash};
use quorate_storage::SnapshotContent;
use quorate_views::{Epoch, Member, Role, View};

use super::arrivals::SharedSlowLinks;
use super::clients::Clients;
use super::fault_profile::FaultProfile;
use super::machine::{Backup, SharedVolume, Volume};
use super::node::{Command, Node};
use super::server::{Host, MAIN, Reply, Request, Server, Setting, ViewStore};
use super::traces;
use super::views_group::{CHANNEL_DELAY_MAX, ViewsGroup};
use super::workload::{ReplyOf, RequestOf, Workload};
use crate::{Failure, check_history};
#[cfg(test)]
pub(super) use placement::DIES_FOR_GOOD;
use placement::Placing;
#[cfg(test)]
pub(super) use supervision::{BACKS_OFF, DELETES_FILES, KILLS_HUNG};

const TICK: Duration = Duration::from_millis(5);
/// The length of the fault phase.
const STORM: Duration = Duration::from_secs(8);
/// The time limit for recovery.
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(30);
/// Marks an election in the trace if the chain was reconfiguring at the time.
pub(super) const DURING_VIEW_CHANGE: &str = ", during a view change";

type StateOf<W> = <<W as Workload>::Service as Service>::Machine;

pub(super) struct Run<W: Workload = Clients> {
    pub(super) profile: FaultProfile,
    pub(super) setting: Setting,
    pub(super) peers: Peers<Server<W>>,
    /// The Raft group that stores the views, if the run has one.
    pub(super) group: Option<ViewsGroup>,
    /// The table and its planners, if the run has workers.
    placing: Option<Placing>,
    pub(super) clients: W,
    pub(super) replies: Vec<ReplyOf<W>>,
    /// The state that the newest backup restores.
    pub(super) backup: Option<StateOf<W>>,
    /// Each node's directories, one for each chain.
    volumes: BTreeMap<NodeId, Vec<SharedVolume>>,
    pub(super) slow_links: SharedSlowLinks,
    /// The nodes that are shutting down gracefully.
    stopping: BTreeSet<NodeId>,
    random: Random,
    /// Decides about stranded nodes, shutdowns, backups and the kinds of crashes.
    operator: Random,
    /// The entry applied at each log index, as observed on any replica.
    applied: BTreeMap<LogIndex, EntryId>,
    /// The newest epoch that each node has adopted. It is kept across restarts.
    adopted: BTreeMap<NodeId, Epoch>,
    hash: TraceHash,
    pub(super) epochs: Epoch,
    down_since: BTreeMap<NodeId, Time>,
    /// When the node that cannot learn of its removal is reached again.
    stranded_until: Option<Time>,
    /// Whether any link is cut.
    is_cut: bool,
    /// A trace of the injected faults and resulting views.
    fault_log: Vec<TraceEvent>,
}

impl<W: Workload> Run<W> {
    pub(super) fn new(seed: u64, profile: FaultProfile) -> Self {
        let random = Random::new(seed);
        let setting = profile.setting();
        let starts = Cell::new(0);
        let mut disks = random.derive("volumes");
        let mut volume = |_| Volume::new(Random::new(disks.next_u64()));
        let volumes: BTreeMap<_, Vec<_>> = setting
            .members()
            .map(|id| (id, (0..profile.chains).map(&mut volume).collect()))
            .collect();
        let shared = volumes.clone();
        let slow_links = SharedSlowLinks::default();
        let links = slow_links.clone();
        let peers = Peers::new(seed, setting.server_count(), profile.network(), move |id, log| {
            starts.set(starts.get() + 1);
            match shared.get(&id) {
                Some(volumes) => {
                    Server::Node(Box::new(Node::start(setting, id, volumes, links.clone())))
                }
                None => Server::Keeper(Box::new(Host::start(&setting, starts.get(), log))),
            }
        });
        let clients = W::new(random.derive("clients"), &profile);
        let has_group = profile.view_store == ViewStore::RaftGroup;
        let mut run = Self {
            profile,
            setting,
            peers,
            group: has_group.then(|| ViewsGroup::new(seed, &profile)),
            placing: (setting.workers > 0).then(|| Placing::new(&setting, random.derive("table"))),
            clients,
            replies: Vec::new(),
            backup: None,
            volumes,
            slow_links,
            stopping: BTreeSet::new(),
            random: random.derive("faults"),
            operator: random.derive("operator"),
            applied: BTreeMap::new(),
            adopted: BTreeMap::new(),
            hash: TraceHash::default(),
            epochs: Epoch(0),
            down_since: BTreeMap::new(),
            stranded_until: None,
            is_cut: false,
            fault_log: Vec::new(),
        };
        for id in setting.servers() {
            let clock = Clock::draw(&mut run.random, u64::from(profile.drift_ppm));
            run.peers.set_clock(id, clock);
        }
        let faults = DiskFaults {
            sync_failure_ppm: profile.sync_failure_ppm,
            shortage_ppm: profile.shortage_ppm,
            ..Default::default()
        };
        for id in setting.members() {
            run.volume(id).disk.set_faults(faults);
            run.announce_start(id);
        }
        run
    }

    pub(super) fn run(&mut self, checker_steps: u64) -> Result<(), Failure> {
        while self.peers.now() < Time::ZERO + STORM {
            self.tick()?;
            self.inject_faults();
            self.fail_views_leader()?;
            self.disturb_placement()?;
        }
        self.heal_and_recover()?;
        check_history::linearizable(&Kv::default(), self.clients.history(), checker_steps)
    }

    /// Adds messages and roles to the trace.
    pub(super) fn start_trace(&mut self) {
        self.peers.start_trace(traces::describe, traces::state);
    }

    pub(super) fn trace(&self) -> Vec<TraceEvent> {
        traces::merge(self.peers.trace(), &self.fault_log)
    }

    /// The number of steps on all servers.
    pub(super) fn events(&self) -> u64 {
        self.peers.steps() + self.group.as_ref().map_or(0, |group| group.world.events())
    }

    pub(super) fn trace_hash(&self) -> TraceHash {
        let mut hash = self.hash;
        self.group.iter().for_each(|group| hash.combine(group.world.trace_hash()));
        hash
    }

    /// Advances by one tick and checks the results.
    pub(super) fn tick(&mut self) -> Result<(), Failure> {
        for (node, request) in self.clients.act(self.peers.now()) {
            let node = self.route(node);
            self.command(node, Command::Client(request));
        }
        self.step(TICK)?;
        for reply in std::mem::take(&mut self.replies) {
            self.clients.receive(self.peers.now(), reply)?;
        }
        self.setting.members().try_for_each(|id| self.exit_if_ended(id))?;
        self.place()
    }

    /// Takes a node down if its replica has ended, unless it has a supervisor. Only a failed sync may
    /// end a replica with an error.
    fn exit_if_ended(&mut self, id: NodeId) -> Result<(), Failure> {
        let Some(node) = self.node(id).filter(|node| node.replica(MAIN).is_none()) else {
            return Ok(());
        };
        if let Some(error) = node.error(MAIN).map(io::Error::to_string) {
            if self.profile.sync_failure_ppm == 0 || !error.starts_with("the disk failed") {
                return Err(Failure::safety("the log survives", error));
            }
            if self.placing.is_none() {
                self.annotate(id, error);
            }
        }
        if self.placing.is_none() {
            self.crash(id);
        }
        Ok(())
    }

    /// Passes an input to a node's replica of the main chain.
    pub(super) fn command(&mut self, node: NodeId, command: Command<RequestOf<W>>) {
        self.peers.request(node, Request::Replica(MAIN, command));
    }

    /// A node's directory for the main chain.
    pub(super) fn volume(&self, node: NodeId) -> RefMut<'_, Volume> {
        self.volumes[&node][MAIN].borrow_mut()
    }

    /// Runs the servers for `duration` and collects their replies.
    pub(super) fn step(&mut self, duration: Duration) -> Result<(), Failure> {
        let end = self.peers.now() + duration;
        let slice = if self.group.is_some() { CHANNEL_DELAY_MAX } else { duration };
        while self.peers.now() < end {
            self.peers.run_for(slice.min(end.since(self.peers.now())));
            self.advance_group()?;
            self.route_replies()?;
        }
        self.compare()
    }

    /// Runs the `views` group up to the replicas' time, and passes each view server's updates to the
    /// replica on its host.
    fn advance_group(&mut self) -> Result<(), Failure> {
        let Some(group) = &mut self.group else { return Ok(()) };
        group.world.run_until(self.peers.now())?;
        for (node, (to, update)) in group.world.take_replies() {
            self.peers.request(node, Request::Update(to, update));
        }
        if let Some((leader, term)) = group.take_new_leader() {
            let note = if group.is_reconfiguring(leader) { DURING_VIEW_CHANGE } else { "" };
            self.annotate(leader, format!("leads the views group in term {}{note}", term.0));
        }
        Ok(())
    }

    /// Collects the replies to clients, and passes each replica's requests to its local view server.
    fn route_replies(&mut self) -> Result<(), Failure> {
        for (node, reply) in self.peers.take_replies() {
            match (reply, &mut self.group) {
                (Reply::Client(reply), _) => self.replies.push(reply),
                (Reply::Backup(backup), _) => self.restore(node, backup)?,
                (Reply::Views(request), Some(group)) => _ = group.world.request(node, request)?,
                (Reply::Views(_), None) => unreachable!("{node} has no local keeper"),
            }
        }
        Ok(())
    }

    /// Checks that a backup can be restored, and covers all entries that the replica had applied.
    fn restore(&mut self, node: NodeId, Backup { through, file }: Backup) -> Result<(), Failure> {
        let failure = |what| Failure::safety("a backup is complete", format!("at {node}: {what}"));
        let opened = file.and_then(|file| SnapshotContent::open(io::Cursor::new(file)));
        let (_, meta, mut content) = opened.map_err(|error| failure(error.to_string()))?;
        if meta.last.index < through {
            return Err(failure(format!("it ends with {}, before {through}", meta.last)));
        }
        let state = self.backup.insert(Default::default());
        loop {
            match state.restore_slice(&mut content, usize::MAX) {
                Ok(Progress::More) => {}
                Ok(Progress::Done) => return Ok(()),
                Err(error) => return Err(failure(error.to_string())),
            }
        }
    }

    pub(super) fn node(&self, id: NodeId) -> Option<&Node<W>> {
        match self.peers.process(id)? {
            Server::Node(node) => Some(node),
            Server::Keeper(_) => None,
        }
    }

    /// A node's replica of the main chain, if it is running.
    pub(super) fn replica(&self, id: NodeId) -> Option<&Replica<W::Service>> {
        self.node(id)?.replica(MAIN)
    }

    pub(super) fn status(&self, id: NodeId) -> Option<Status> {
        self.replica(id).map(Replica::status)
    }

    pub(super) fn view(&self, id: NodeId) -> Option<&View> {
        self.replica(id).map(Replica::view)
    }

    /// CR-2: each replica's log is a prefix of its predecessor's, and all replicas apply the same entries.
    fn compare(&mut self) -> Result<(), Failure> {
        let nodes: Vec<NodeId> = self.setting.members().collect();
        for id in nodes {
            let Some(status) = self.status(id) else { continue };
            if status.epoch > self.epochs {
                self.epochs = status.epoch;
                self.trace_view(id);
            }
            for value in [id.0, status.epoch.0, status.last.index.0, status.applied.index.0] {
                self.hash.mix(value);
            }
            let applied = status.applied;
            let known = *self.applied.entry(applied.index).or_insert(applied);
            // In the other modes, a chain can lose entries and reuse their indexes.
            if known != applied && self.profile.durability == Durability::Always {
                let what = format!("{id} applied {applied}, another one {known}");
                return Err(Failure::safety("one history", what));
            }
            self.compare_with_successor(id, &status)?;
            self.record_epoch(id, status.epoch)?;
            if let Some(index) = self.replica(id).and_then(|it| it.findings().last_difference)
                && !W::DIVERGES
            {
                let what = format!("{id} has another digest at {index} than a neighbour");
                return Err(Failure::safety("one history", what));
            }
        }
        Ok(())
    }

    /// Allows the chain to lose entries and to reuse their indexes. Call this while no replica runs.
    pub(super) fn forget_applied(&mut self) {
        self.applied.clear();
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
        let Some(replica) = self.replica(id) else { return Ok(()) };
        let Some(after) = status.successor else { return Ok(()) };
        let Some(below) = self.status(after).filter(|below| below.epoch == status.epoch) else {
            return Ok(());
        };
        // A replica that has just restarted is exempt from this check.
        let is_prefix = below.last.index <= status.last.index
            && replica.entry_at(below.last.index).is_none_or(|entry| entry == below.last);
        if status.serving && below.serving && !is_prefix {
            let what = format!("{after} has {}, {id} has {}", below.last, status.last);
            return Err(Failure::safety("Update Propagation", what));
        }
        Ok(())
    }

    fn add_to_trace(&mut self, what: TraceEventKind) {
        self.fault_log.push(TraceEvent { at: self.peers.now(), what });
    }

    fn annotate(&mut self, node: NodeId, text: String) {
        self.add_to_trace(TraceEventKind::Note { node: Some(node), text });
    }

    /// Adds a view to the trace. A question mark indicates a joining node, as in
    /// `e7 of n2, n3 and n4?`.
    fn trace_view(&mut self, node: NodeId) {
        let Some(view) = self.view(node) else { return };
        let member = |member: &Member| {
            let joins = if member.role == Role::Joining { "?" } else { "" };
            format!("{}{joins}", member.node)
        };
        let members: Vec<String> = view.members.iter().map(member).collect();
        let settled = if view.is_settled() { "" } else { ", not settled" };
        let text = format!("hears of {}: {}{settled}", view.epoch, members.join(" "));
        self.annotate(node, text);
    }

    /// Tells the clients that a node has started, and sets the node's wall-clock time. From then
    /// on, the wall clock follows the drift and jumps of the node's local clock.
    fn announce_start(&mut self, node: NodeId) {
        const START_MS: i64 = 1_700_000_000_000;
        let elapsed_ms = (self.peers.now().as_nanos() / 1_000_000).cast_signed();
        self.peers.request(node, Request::WallClock(START_MS + elapsed_ms));
        self.clients.set_running(node, true);
    }

    /// Stops the faults and waits until every node is serving and every client has received its
    /// reply.
    pub(super) fn heal_and_recover(&mut self) -> Result<(), Failure> {
        self.end_stranding();
        self.end_extra_drains();
        self.slow_links.set(None);
        self.peers.network().options = Default::default();
        self.group.iter_mut().for_each(|group| group.world.stop_faults());
        for id in self.setting.servers() {
            self.peers.resume(id);
            self.restart(id);
        }
        for id in self.setting.members() {
            let mut volume = self.volume(id);
            volume.slower_by = Duration::ZERO;
            volume.disk.set_faults(DiskFaults::default());
        }
        let end = self.peers.now() + RECOVERY_TIMEOUT;
        let writes = self.clients.writes();
        while !self.stopping.is_empty() || !self.is_whole() || self.clients.writes() < writes + 20 {
            if self.peers.now() >= end {
                return Err(Failure::liveness("the chain heals", self.describe()));
            }
            self.tick()?;
            self.setting.members().for_each(|id| self.restart(id));
            if self.peers.now() + RECOVERY_TIMEOUT / 2 >= end && self.waits_for_dead_node() {
                self.recover();
            }
        }
        self.clients.stop();
        while !self.clients.are_idle() || !self.is_level() {
            if self.peers.now() >= end + RECOVERY_TIMEOUT {
                return Err(Failure::liveness("every call is answered", self.describe()));
            }
            self.tick()?;
        }
        if W::DIVERGES { Ok(()) } else { self.are_equal() }
    }

    /// Does what `quorate redis recover` does: the longest log of any running replica restarts the
    /// chain, unless one of them serves.
    pub(super) fn recover(&mut self) {
        let status = |id| Some((id, self.status(id)?));
        let running: BTreeMap<_, _> = self.setting.members().filter_map(status).collect();
        let longest = running.iter().max_by_key(|(_, it)| (it.last.term, it.last.index));
        let Some((&node, _)) = longest else { return };
        let is_idle = |it: &Status| !it.serving && it.epoch == self.epochs;
        let idle = running.iter().filter(|(_, it)| is_idle(it)).map(|(id, _)| *id).collect();
        self.command(node, Command::Recover(Recovery { epoch: self.epochs, idle }));
    }

    /// The nodes that must serve once the faults have stopped.
    fn expected(&self) -> Vec<NodeId> {
        self.placing.as_ref().map_or_else(|| self.setting.members().collect(), Placing::row)
    }

    /// Whether all those nodes are serving and have the same view.
    pub(super) fn is_whole(&self) -> bool {
        let mut statuses = self.expected().into_iter().map(|id| self.status(id));
        statuses.all(|status| status.is_some_and(|it| it.serving && it.epoch == self.epochs))
            && self.is_placed()
    }

    /// Whether all replicas have applied the same entries, and no head has executed a part of more.
    fn is_level(&self) -> bool {
        let replicas: Vec<_> = self.setting.members().filter_map(|id| self.replica(id)).collect();
        replicas.iter().all(|replica| {
            let Status { applied, last, .. } = replica.status();
            applied == last && last == replicas[0].status().last && !W::is_busy(replica.service())
        })
    }

    fn are_equal(&self) -> Result<(), Failure> {
        let digest = |id| self.replica(id).map(|replica| replica.machine().digest());
        let digests: Vec<_> = self.setting.members().filter_map(digest).collect();
        if digests.iter().all(|digest| *digest == digests[0]) {
            return Ok(());
        }
        Err(Failure::safety("one history", format!("states differ: {digests:x?}")))
    }

    fn describe(&self) -> String {
        let status = |id| format!("{id}: {:?}", self.status(id));
        let statuses = self.setting.members().map(status).collect::<Vec<_>>().join("; ");
        format!("{:?} must serve; {statuses}", self.expected())
    }
}
