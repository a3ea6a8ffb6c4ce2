//! Runs the chains' nodes on the cluster's hosts, next to the production `views` Raft group.
//!
//! As in the server, a replica has its own log and connections. On a member, it exchanges lease
//! requests and updates with the local view server. A worker sends them through its links.
//!
//! ```text
//!   voter n1                  voter n2                  worker n3
//!   chain replica ──Append──▶ chain replica ──Append──▶ chain replica
//!      ▲ │ Ask, Change           ▲ │                       ▲ │
//! Update ▼                       │ ▼                       │ │
//!   ViewServer ◀─────Raft─────▶ ViewServer ◀──────link─────┴─┘
//! ```

use std::cell::RefMut;
use std::collections::BTreeMap;
use std::time::Duration;

use quorate_chain::{Replica, Status};
use quorate_contracts::{GroupId, Incarnation, NodeId, Random, RequestId, Time, WireFormat};
use quorate_raft::Members;
use quorate_sim::{
    Cluster, DiskFaults, Groups, Handle, HostEvent, LinkEvent, Mailbox, NodeState, TraceEventKind,
};
use quorate_views::{
    LeaseTerms, Message, View, ViewServer, ViewServerInput, ViewServerRequest, Views,
};

use super::arrivals::SlowLinks;
use super::clients::{ChainClients, MessageOf, ReplyOf, RequestOf};
use super::invariants::{self, Invariants, StateOf};
use super::machine::{Effect, SharedVolume, Volume};
use super::node::{Command, Node};
use super::setting::{Layout, MAIN, Setting, VIEW_SERVER};
use super::traces;
use crate::simulation::{Awaited, Checked, Workload};

/// The time of day at which a run begins, in milliseconds.
const START_MS: i64 = 1_700_000_000_000;

/// In runs with crashes, the chance in each tick that all connections of a running host break.
const DISCONNECTION_PPM: u32 = 1_500;

pub(super) fn add_views(groups: &mut Groups, id: GroupId, terms: LeaseTerms) -> Handle<ViewServer> {
    groups.add(id, move |node, seed| {
        (Views::default(), ViewServer::new(node, terms, RequestId::first(seed)))
    })
}

/// An event that a chain's clients can observe.
pub(super) enum ClientEvent<R> {
    Reply(R),
    /// A node's replica has started or ended.
    Running(NodeId, bool),
}

#[derive(Clone)]
struct Envelope<M> {
    from: NodeId,
    chain: usize,
    number: u64,
    message: M,
}

struct Host<C: ChainClients> {
    node: Option<Node<C>>,
    /// The directories, one for each chain, and the machine that they belong to.
    volumes: Vec<SharedVolume>,
    incarnation: Incarnation,
    /// Chooses the effect of a crash on the directories.
    random: Random,
    down_since: Time,
    /// The earliest wake-up that is scheduled.
    wake_at: Option<Time>,
    /// The last state in the trace.
    shown: Option<NodeState>,
}

pub(super) struct Hosts<C: ChainClients> {
    pub(super) setting: Setting,
    pub(super) views: Handle<ViewServer>,
    pub(super) slow_links: Option<SlowLinks>,
    /// The events that the clients have not taken yet, each with its chain.
    pub(super) events: Vec<(usize, ClientEvent<ReplyOf<C>>)>,
    /// The state that the newest backup restores.
    pub(super) backup: Option<StateOf<C>>,
    /// The number of messages between replicas and on links.
    pub(super) sent: u64,
    pub(super) invariants: Invariants,
    /// Whether the trace shows the main chain's messages and roles.
    pub(super) is_traced: bool,
    /// When to tell the leader again that it may switch to short leases.
    shorten_at: Option<Time>,
    /// Decides when the voters lose their connections from a host that still runs.
    disconnections: Option<Random>,
    hosts: BTreeMap<NodeId, Host<C>>,
    host_events: Mailbox<HostEvent>,
    links: Mailbox<LinkEvent>,
    messages: Mailbox<Envelope<MessageOf<C>>>,
    wakes: Mailbox<()>,
}

impl<C: ChainClients> Hosts<C> {
    pub(super) fn new(
        setting: Setting,
        views: Handle<ViewServer>,
        cluster: &mut Cluster,
        seed: u64,
    ) -> Self {
        let mut disks = Random::new(seed).derive("volumes");
        let host = |id| {
            let mut random = || Random::new(disks.next_u64());
            let host = Host {
                node: None,
                volumes: setting.names.iter().map(|_| Volume::new(random())).collect(),
                incarnation: cluster.incarnation(id),
                random: Random::new(seed).derive(&format!("crashes of {id}")),
                down_since: Time::ZERO,
                wake_at: None,
                shown: None,
            };
            host.volumes.iter().for_each(|it| it.borrow().disk.set_faults(setting.disk_faults));
            (id, host)
        };
        Self {
            hosts: setting.members().map(host).collect(),
            host_events: cluster.watch_hosts(),
            links: cluster.open_link(views.id()),
            messages: Mailbox::default(),
            wakes: Mailbox::default(),
            invariants: Invariants::new(&setting),
            shorten_at: setting.short_leases_at,
            disconnections: (setting.faults.crash_ppm > 0 && setting.short_leases_at.is_some())
                .then(|| Random::new(seed).derive("disconnections")),
            setting,
            views,
            slow_links: None,
            events: Vec::new(),
            backup: None,
            sent: 0,
            is_traced: false,
        }
    }

    /// Lets the voters lose their connections from hosts at random, and when a process is killed.
    /// A run whose own setting has crashes does so anyway.
    pub(super) fn with_disconnections(self, seed: u64) -> Self {
        Self { disconnections: Some(Random::new(seed).derive("disconnections")), ..self }
    }

    pub(super) fn node(&self, id: NodeId) -> Option<&Node<C>> {
        self.hosts.get(&id)?.node.as_ref()
    }

    /// A node's replica of a chain, if it is running.
    pub(super) fn replica(&self, id: NodeId, chain: usize) -> Option<&Replica<C::Service>> {
        self.node(id)?.replica(chain)
    }

    /// The running replicas of a chain.
    pub(super) fn replicas(
        &self,
        chain: usize,
    ) -> impl Iterator<Item = (NodeId, &Replica<C::Service>)> {
        self.hosts.iter().filter_map(move |(id, it)| Some((*id, it.node.as_ref()?.replica(chain)?)))
    }

    pub(super) fn status(&self, id: NodeId, chain: usize) -> Option<Status> {
        self.replica(id, chain).map(Replica::status)
    }

    /// Whether these nodes serve a chain in the newest view that any replica has had.
    pub(super) fn serve(&self, chain: usize, nodes: impl IntoIterator<Item = NodeId>) -> bool {
        let epoch = self.invariants.epoch(chain);
        let mut statuses = nodes.into_iter().map(|id| self.status(id, chain));
        statuses.all(|status| status.is_some_and(|it| it.serving && it.epoch == epoch))
    }

    /// A node's directory for a chain.
    pub(super) fn volume(&self, id: NodeId, chain: usize) -> RefMut<'_, Volume> {
        self.hosts[&id].volumes[chain].borrow_mut()
    }

    /// For how long a node has been down.
    pub(super) fn downtime(&self, cluster: &Cluster, id: NodeId) -> Duration {
        let host = &self.hosts[&id];
        if host.node.is_some() { Duration::ZERO } else { cluster.now().since(host.down_since) }
    }

    /// Whether a node is awake, and has carried out all commands.
    pub(super) fn is_ready(&self, cluster: &Cluster, id: NodeId) -> bool {
        cluster.is_awake(id) && self.node(id).is_some_and(|node| node.commands.is_empty())
    }

    /// The views in a member's replica of the group, and whether that follows a leader.
    pub(super) fn views_at<'a>(
        &self,
        cluster: &'a Cluster,
        id: NodeId,
    ) -> Option<(&'a Views, bool)> {
        let replica = cluster.replica(&self.views, id)?;
        let status = replica.status();
        Some((replica.machine(), status.serving && status.leader.is_some()))
    }

    /// A chain's committed view, or `None` if a proposal in the leader's log could still replace it.
    pub(super) fn committed_view<'a>(
        &self,
        cluster: &'a Cluster,
        chain: usize,
    ) -> Option<&'a View> {
        let leader = cluster.replica(&self.views, cluster.leader_of(self.views.id())?)?;
        let raft = leader.raft();
        let voters = &raft.membership().voters;
        let running = voters.iter().filter_map(|id| cluster.raft(self.views.id(), *id));
        let in_term = running.filter(|it| it.term() == raft.term()).count();
        if 2 * in_term <= voters.len() || leader.applied() != raft.last() {
            return None;
        }
        leader.machine().all().get(self.setting.names[chain])
    }

    /// Passes an input to a replica, as soon as its node is awake. The commands of one instant share a round.
    pub(super) fn command(
        &mut self,
        cluster: &mut Cluster,
        id: NodeId,
        chain: usize,
        command: Command<RequestOf<C>>,
    ) {
        let Some(Host { node: Some(node), .. }) = self.hosts.get_mut(&id) else { return };
        if node.commands.is_empty() {
            cluster.post(cluster.now(), id, &self.wakes, ());
        }
        node.commands.push((chain, command));
    }

    fn start(&mut self, cluster: &mut Cluster, id: NodeId) -> Checked {
        let Some(host) = self.hosts.get_mut(&id) else { return Ok(()) };
        if std::mem::replace(&mut host.incarnation, cluster.incarnation(id)) != host.incarnation {
            host.volumes.iter().for_each(|volume| volume.borrow_mut().wipe());
        }
        let millis = |time: Time| (time.as_nanos() / 1_000_000).cast_signed();
        let wall_offset_ms = START_MS + millis(cluster.now()) - millis(cluster.clock(id));
        host.node = Some(Node::start(self.setting, id, &host.volumes, wall_offset_ms));
        self.report_connection_event(cluster, id, ViewServerInput::Connected)?;
        self.step(cluster, id, |_, _| {})
    }

    /// Tells the other members' view servers that a host has connected or disconnected. Runs without
    /// short leases skip this.
    pub(super) fn report_connection_event(
        &self,
        cluster: &mut Cluster,
        host: NodeId,
        input: fn(NodeId) -> ViewServerInput,
    ) -> Checked {
        for id in (1..=self.setting.host_count()).map(NodeId).filter(|id| *id != host) {
            let listens = cluster.is_awake(id) && !cluster.is_worker(id);
            if listens && self.setting.short_leases_at.is_some() {
                cluster.request(&self.views, id, input(host))?;
            }
        }
        Ok(())
    }

    fn shorten_leases(&mut self, cluster: &mut Cluster) -> Checked {
        if self.shorten_at.is_some_and(|at| at <= cluster.now())
            && let Some(leader) = cluster.leader_of(self.views.id())
            && cluster.is_awake(leader)
        {
            self.shorten_at = Some(cluster.now() + self.setting.terms.length);
            cluster.request(&self.views, leader, ViewServerInput::ShortenLeases)?;
        }
        Ok(())
    }

    /// Usually a host that stops loses power, and sometimes only its process dies.
    fn stop(&mut self, cluster: &mut Cluster, id: NodeId) -> Checked {
        let Some(host) = self.hosts.get_mut(&id) else { return Ok(()) };
        host.node = None;
        host.wake_at = None;
        host.down_since = cluster.now();
        let loses_power = host.random.chance_ppm(750_000);
        for (chain, volume) in host.volumes.iter().enumerate() {
            let disk = &volume.borrow().disk;
            if loses_power {
                disk.crash()
            } else {
                disk.kill()
            }
            self.events.push((chain, ClientEvent::Running(id, false)));
        }
        // In a scripted run, the script decides whether the connections close.
        if !loses_power && self.disconnections.is_some() {
            self.report_connection_event(cluster, id, ViewServerInput::Disconnected)?;
        }
        Ok(())
    }

    /// Gives a running node an input at its local time, and carries out the effects.
    fn step(
        &mut self,
        cluster: &mut Cluster,
        id: NodeId,
        input: impl FnOnce(&mut Node<C>, Time),
    ) -> Checked {
        let Some(host) = self.hosts.get_mut(&id) else { return Ok(()) };
        let Some(node) = &mut host.node else { return Ok(()) };
        let now = cluster.now();
        input(node, cluster.clock(id));
        cluster.record_step(now.as_nanos() ^ id.0 << 56);
        if let Some(at) = node.deadline().map(|local| cluster.true_time(id, local))
            && host.wake_at.is_none_or(|scheduled| scheduled <= now || at < scheduled)
        {
            host.wake_at = Some(at);
            cluster.post(at, id, &self.wakes, ());
        }
        if self.is_traced {
            let state = traces::state(id, node.replica(MAIN));
            if host.shown.replace(state) != Some(state) {
                cluster.trace_event(|| TraceEventKind::State(state));
            }
        }
        for (chain, effect) in std::mem::take(&mut node.effects) {
            match effect {
                Effect::Send(to, message) => self.send(cluster, [id, to], chain, message),
                Effect::Views(request) => self.ask_views(cluster, id, request)?,
                Effect::Reply(reply) => self.events.push((chain, ClientEvent::Reply(reply))),
                Effect::Running(is_running) => {
                    self.events.push((chain, ClientEvent::Running(id, is_running)));
                }
                Effect::Backup(backup) => self.backup = Some(invariants::restore(id, backup)?),
            }
        }
        Ok(())
    }

    fn send(
        &mut self,
        cluster: &mut Cluster,
        [from, to]: [NodeId; 2],
        chain: usize,
        message: MessageOf<C>,
    ) {
        self.sent += 1;
        let number = self.sent;
        let about = self.is_traced.then(|| traces::describe(&message));
        let arrivals =
            cluster.send(from, to, &self.messages, Envelope { from, chain, number, message });
        if let Some(about) = about {
            let arrives = arrivals.into_iter().flatten().collect();
            cluster.trace_event(|| TraceEventKind::Sent {
                message: number,
                from,
                to,
                about,
                arrives,
            });
        }
    }

    fn send_on_link(&mut self, cluster: &mut Cluster, from: NodeId, to: NodeId, message: &Message) {
        self.sent += u64::from(cluster.send_on_link(from, to, self.views.id(), message.to_bytes()));
    }

    fn ask_views(
        &mut self,
        cluster: &mut Cluster,
        id: NodeId,
        request: ViewServerRequest,
    ) -> Checked {
        if cluster.is_worker(id) {
            let message = Message::from(request);
            for voter in cluster.link_peers(id) {
                self.send_on_link(cluster, id, voter, &message);
            }
        } else {
            cluster.request(&self.views, id, ViewServerInput::Local(request))?;
        }
        Ok(())
    }

    fn receive_on_link(&mut self, cluster: &mut Cluster, id: NodeId, event: LinkEvent) -> Checked {
        let input = match event {
            LinkEvent::Connected(_) if self.setting.short_leases_at.is_none() => return Ok(()),
            LinkEvent::Connected(worker) => ViewServerInput::Connected(worker),
            LinkEvent::Lost(worker) => ViewServerInput::Disconnected(worker),
            LinkEvent::Message(from, body) => {
                let message = Message::from_bytes(&body).expect("nodes understand each other");
                if self.is_traced {
                    cluster.trace_message(from, id, || traces::describe_views(&message));
                }
                if let Message::Update(update) = message {
                    return self.step(cluster, id, |node, now| node.receive_update(now, &update));
                }
                ViewServerInput::Worker(from, message)
            }
        };
        cluster.request(&self.views, id, input)?;
        Ok(())
    }

    /// Asks the only voter to add the other hosts as learners, until it has done so.
    fn add_learners(&self, cluster: &mut Cluster) -> Checked {
        let leader = cluster.leading(self.views.id());
        if leader.is_some_and(|it| it.membership().learners.is_empty()) {
            let learners = self.setting.members().collect();
            let wanted = Members { voters: [VIEW_SERVER].into(), learners };
            cluster.change_members_in(self.views.id(), VIEW_SERVER, wanted)?;
        }
        Ok(())
    }
}

/// On its own, this is the workload of the scripted runs, which send the requests themselves.
impl<C: ChainClients> Workload for Hosts<C> {
    fn poll(&mut self, cluster: &mut Cluster) -> Checked {
        while let Some((id, event)) = self.host_events.pop() {
            match event {
                HostEvent::Started => self.start(cluster, id)?,
                HostEvent::Stopped => self.stop(cluster, id)?,
                HostEvent::Learned => {}
            }
        }
        let slow_links = self.slow_links;
        while let Some((id, Envelope { from, chain, number, message })) = self.messages.pop() {
            if self.is_traced {
                cluster.trace_event(|| TraceEventKind::Arrived { message: number, to: id });
            }
            self.step(cluster, id, |node, now| {
                node.receive(now, from, chain, message, slow_links)
            })?;
        }
        while let Some((id, ())) = self.wakes.pop() {
            self.step(cluster, id, |node, now| node.wake(now, slow_links.is_some()))?;
        }
        while let Some((id, event)) = self.links.pop() {
            self.receive_on_link(cluster, id, event)?;
        }
        for (id, (to, update)) in self.views.take_replies() {
            match to == id {
                true => self.step(cluster, id, |node, now| node.receive_update(now, &update))?,
                false => self.send_on_link(cluster, id, to, &Message::Update(update)),
            }
        }
        Ok(())
    }

    fn tick(&mut self, cluster: &mut Cluster) -> Checked {
        if self.setting.layout == Layout::Learners {
            self.add_learners(cluster)?;
        }
        self.shorten_leases(cluster)?;
        if let Some(random) = &mut self.disconnections
            && random.chance_ppm(DISCONNECTION_PPM)
        {
            let host = NodeId(random.between(1, self.setting.host_count()));
            self.report_connection_event(cluster, host, ViewServerInput::Disconnected)?;
        }
        let mut invariants = std::mem::take(&mut self.invariants);
        let outcome = invariants.check(cluster, self);
        self.invariants = invariants;
        outcome
    }

    fn stop_faults(&mut self, _: &mut Cluster) {
        self.slow_links = None;
        self.disconnections = None;
        for volume in self.hosts.values().flat_map(|host| &host.volumes) {
            volume.borrow_mut().slower_by = Duration::ZERO;
            volume.borrow().disk.set_faults(DiskFaults::default());
        }
    }

    fn recover(&mut self, _: &mut Cluster) -> Awaited {
        Ok(None)
    }
}
