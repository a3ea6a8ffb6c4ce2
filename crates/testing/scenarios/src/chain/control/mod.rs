//! Places the chains. Each node runs the production placers, planners and supervisors on its own
//! copies of the table, the records and the views, and proposes its edits to the system group.
//!
//! | file | what is in it |
//! | --- | --- |
//! | here | each node's part, and the notices between nodes |
//! | `planning` | the planners, and an operator's requests for named instances |
//! | `supervision` | the replicas' processes |
//! | `checks` | checks of the placement |

mod checks;
mod planning;
mod supervision;

use std::cell::{Cell, RefMut};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;

use quorate_chain::{
    ChainKey, InstancePlanner, Instances, LENGTH_DEFAULT, Path, Placer, PlacerConfig, Published,
    Shard, Status, StoredReplica,
};
use quorate_contracts::{GroupId, NodeId, Random, Time};
use quorate_roster::{Placement, Registration, Section};
use quorate_sim::{Cluster, HostEvent, LinkEvent, Mailbox};
use quorate_views::{Epoch, View};

use super::clients::{ChainClients, RequestOf};
use super::hosts::Hosts;
use super::machine::Volume;
use super::node::Command;
use super::setting::{MAIN, Setting};
use crate::faults::chains::ChainAction;
use crate::report::ensure;
use crate::simulation::Checked;
pub(super) use planning::{REPLICA_BYTES, Request, propose};
#[cfg(test)]
pub(super) use supervision::{BACKS_OFF, DELETES_FILES, KILLS_HUNG};
use supervision::{Outcome, Supervised};

/// The service, and the row of its default chain.
pub(super) const KEY: ChainKey = ChainKey { service: "redis", group: GroupId(4) };

pub(super) struct Control {
    /// A replica that has been out of its chain for this long is replaced on another node.
    pub(super) replace_after: Duration,
    /// How often a node plans, even if it has learned nothing new.
    pub(super) plan_every: Duration,
    /// Each node's memory for the replicas of named instances.
    pub(super) room: u64,
    /// The operator's requests, each with the time from which it applies.
    pub(super) requests: Vec<(Time, Request)>,
    /// The newest placement and instances that any node has had.
    pub(super) placement: Placement,
    pub(super) instances: Instances,
    instances_version: u64,
    /// The newest row of each named chain, while its instance exists.
    shards: Vec<Option<Shard>>,
    /// Whether the main chain is the service's default chain. All others belong to named instances.
    has_default: bool,
    /// The default chain's length in the first node's configuration, and the smallest one so far.
    length: Option<u32>,
    length_min: u32,
    writes_min: u32,
    /// The epochs in which a replica of the default chain has proposed to move out.
    moves: BTreeSet<Epoch>,
    /// The nodes that had files of the default chain when they started.
    had_files: BTreeSet<NodeId>,
    nodes: BTreeMap<NodeId, NodeControl>,
    host_events: Mailbox<HostEvent>,
    notices: Mailbox<LinkEvent>,
    ticked_at: Time,
    random: Random,
}

/// The volatile state of a running node.
#[derive(Default)]
struct NodeControl {
    chains: BTreeMap<usize, Followed>,
    /// The instances, and the version of the section that they were read from.
    instances: Instances,
    version: u64,
    planner: InstancePlanner,
    /// Whether a proposal is in flight, for the table and for the records, in that order.
    is_editing: [Rc<Cell<bool>>; 2],
    refresh_at: Time,
    /// A number that changes with the node's views.
    stamp: u64,
}

/// A node's state for one chain.
struct Followed {
    placer: Placer,
    supervised: Supervised,
    stepped_down_in: Option<Epoch>,
}

/// One node's replica of one chain, with references to the simulation around it.
struct Site<'a, C: ChainClients> {
    cluster: &'a mut Cluster,
    hosts: &'a mut Hosts<C>,
    node: NodeId,
    chain: usize,
    /// The time since the last tick.
    tick: Duration,
}

impl<C: ChainClients> Site<'_, C> {
    fn command(&mut self, command: Command<RequestOf<C>>) {
        self.hosts.command(self.cluster, self.node, self.chain, command);
    }

    fn annotate(&mut self, text: &str) {
        self.cluster.annotate(Some(self.node), || text.to_owned());
    }

    fn volume(&self) -> RefMut<'_, Volume> {
        self.hosts.volume(self.node, self.chain)
    }

    fn status(&self) -> Option<Status> {
        self.hosts.status(self.node, self.chain)
    }

    /// The node's copy of the view. A worker has one only while its replica runs.
    fn view(&self) -> Option<&View> {
        match self.cluster.replica(&self.hosts.views, self.node) {
            Some(views) => views.machine().all().get(self.hosts.setting.names[self.chain]),
            None => {
                let view = self.hosts.replica(self.node, self.chain)?.view();
                (view.epoch > Epoch(0)).then_some(view)
            }
        }
    }

    fn stamp(&self) -> u64 {
        if let Some(views) = self.cluster.replica(&self.hosts.views, self.node) {
            return views.machine().as_of().0;
        }
        let chains = 0..self.hosts.setting.names.len();
        let replicas = chains.filter_map(|chain| self.hosts.replica(self.node, chain));
        replicas.map(|replica| 1 + replica.view().epoch.0).sum()
    }
}

impl Control {
    pub(super) fn new(setting: &Setting, cluster: &mut Cluster, seed: u64) -> Self {
        let mut random = Random::new(seed).derive("control");
        Self {
            replace_after: Duration::from_millis(random.between(300, 2_000)),
            plan_every: Duration::from_millis(50),
            room: setting.names.len() as u64 * REPLICA_BYTES,
            requests: Vec::new(),
            placement: Placement::default(),
            instances: Instances::default(),
            instances_version: 0,
            shards: vec![None; setting.names.len()],
            has_default: Instances::parse_chain(setting.names[MAIN]).is_none(),
            length: None,
            length_min: LENGTH_DEFAULT,
            writes_min: setting.config.writes_min as u32,
            moves: BTreeSet::new(),
            had_files: BTreeSet::new(),
            nodes: BTreeMap::new(),
            host_events: cluster.watch_hosts(),
            notices: cluster.open_link(KEY.group),
            ticked_at: cluster.now(),
            random,
        }
    }

    fn is_default(&self, chain: usize) -> bool {
        self.has_default && chain == MAIN
    }

    /// A named chain's newest row.
    pub(super) fn shard(&self, chain: usize) -> Option<&Shard> {
        self.shards[chain].as_ref()
    }

    pub(super) fn exists(&self, chain: usize) -> bool {
        self.is_default(chain) || self.shards[chain].is_some()
    }

    pub(super) fn placer(&self, node: NodeId, chain: usize) -> Option<&Placer> {
        Some(&self.nodes.get(&node)?.chains.get(&chain)?.placer)
    }

    fn followed(&mut self, node: NodeId, chain: usize) -> Option<&mut Followed> {
        self.nodes.get_mut(&node)?.chains.get_mut(&chain)
    }

    /// Adds the service, and what it publishes, to a node's registration.
    pub(super) fn register(&self, node: NodeId, registration: &mut Registration) {
        let length = if node == NodeId(1) { self.length } else { None };
        let stored = self.had_files.contains(&node).then_some(StoredReplica::Placed);
        registration.services.insert(KEY.service.into());
        let published = Published { length, length_min: self.writes_min, stored };
        registration.published.extend(KEY.publish(published));
    }

    pub(super) fn set_length(&mut self, length: u32) {
        self.length = Some(length);
        self.length_min = self.length_min.min(length);
    }

    /// Begins a node's graceful shutdown.
    pub(super) fn stop(&mut self, node: NodeId) {
        self.followed(node, MAIN).into_iter().for_each(|it| it.supervised.supervisor.stop());
    }

    /// Injects a fault into a replica's process.
    pub(super) fn harm<C: ChainClients>(
        &mut self,
        cluster: &mut Cluster,
        hosts: &mut Hosts<C>,
        (node, chain): (NodeId, usize),
        action: ChainAction,
    ) {
        if let Some(followed) = self.followed(node, chain) {
            let tick = Duration::ZERO;
            followed.supervised.harm(&mut Site { cluster, hosts, node, chain, tick }, action);
        }
    }

    /// Chooses the node that serves a client of `node`. Half of the clients already have a connection, which
    /// stays on the node's replica as long as that replica runs.
    pub(super) fn route(
        &mut self,
        now: Time,
        node: NodeId,
        chain: usize,
        has_replica: bool,
    ) -> NodeId {
        let pick = self.random.next_u64() as usize;
        let Some(Followed { placer, .. }) = self.followed(node, chain) else { return node };
        placer.mark_used(now);
        let route = placer.route();
        if route.is_local || route.replicas.is_empty() || (has_replica && pick.is_multiple_of(2)) {
            return node;
        }
        route.replicas[pick / 2 % route.replicas.len()]
    }

    pub(super) fn poll<C: ChainClients>(&mut self, cluster: &mut Cluster, hosts: &mut Hosts<C>) {
        while let Some((node, event)) = self.host_events.pop() {
            match event {
                HostEvent::Started => {
                    self.nodes.insert(node, NodeControl::default());
                    self.had_files.remove(&node);
                    if self.has_default && hosts.volume(node, MAIN).has_files {
                        self.had_files.insert(node);
                    }
                }
                HostEvent::Stopped => _ = self.nodes.remove(&node),
                HostEvent::Learned => {
                    self.nodes.entry(node).and_modify(|it| it.refresh_at = Time::ZERO);
                }
            }
        }
        while let Some((node, event)) = self.notices.pop() {
            let LinkEvent::Message(from, notice) = event else { continue };
            let chain = usize::from(notice[0]);
            let busy = NodeId(notice[1].into());
            let Some(Followed { placer, .. }) = self.followed(node, chain) else { continue };
            if busy == NodeId(0) {
                placer.mark_used(cluster.now());
            } else {
                let relays = placer.relays(cluster.placement(node), from);
                hosts.command(cluster, node, chain, Command::MemberIsBusy(busy));
                self.notify(cluster, node, relays, chain, Some(busy));
            }
        }
    }

    /// Notifies other nodes that the replica on `busy` is busy. If `busy` is `None`, the notice means that a
    /// client is waiting for the chain.
    fn notify(
        &self,
        cluster: &mut Cluster,
        from: NodeId,
        receivers: Vec<(NodeId, Path)>,
        chain: usize,
        busy: Option<NodeId>,
    ) {
        let notice = bytes::Bytes::from(vec![chain as u8, busy.map_or(0, |node| node.0 as u8)]);
        for (to, path) in receivers {
            let notice = notice.clone();
            match path {
                Path::Link => _ = cluster.send_on_link(from, to, KEY.group, notice),
                Path::Members => {
                    cluster.send(from, to, &self.notices, LinkEvent::Message(from, notice));
                }
            }
        }
    }

    pub(super) fn tick<C: ChainClients>(
        &mut self,
        cluster: &mut Cluster,
        hosts: &mut Hosts<C>,
    ) -> Checked {
        let now = cluster.now();
        let tick = now.since(std::mem::replace(&mut self.ticked_at, now));
        let mut nodes = std::mem::take(&mut self.nodes);
        for (&node, own) in &mut nodes {
            if !hosts.is_ready(cluster, node) {
                continue;
            }
            let site = &mut Site { cluster, hosts, node, chain: MAIN, tick };
            let stamp = site.stamp();
            if std::mem::replace(&mut own.stamp, stamp) != stamp || own.refresh_at <= now {
                // All nodes plan at the same times, so that their edits race.
                let every = self.plan_every.as_nanos() as u64;
                own.refresh_at = Time::from_nanos((now.as_nanos() / every + 1) * every);
                self.refresh(site, own)?;
            }
            for (&chain, Followed { placer, supervised, .. }) in &mut own.chains {
                site.chain = chain;
                match supervised.tick(site, placer.must_run())? {
                    Outcome::Nothing => {}
                    Outcome::Busy => {
                        let audience = audience(site.cluster, node, placer);
                        self.notify(site.cluster, node, audience, chain, Some(node));
                    }
                    Outcome::Exit => site.cluster.crash(node, true),
                }
                if self.is_default(chain) {
                    self.check_move(site)?;
                }
            }
        }
        self.nodes = nodes;
        Ok(())
    }

    /// Makes a node's replicas follow its copies of the table and the records, and lets it plan.
    fn refresh<C: ChainClients>(
        &mut self,
        site: &mut Site<'_, C>,
        own: &mut NodeControl,
    ) -> Checked {
        let placement = site.cluster.placement(site.node).clone();
        let records = site.cluster.records(site.node);
        let version = records.section_version(Section::INSTANCES);
        if std::mem::replace(&mut own.version, version) != version {
            own.instances = Instances::read(records);
        }
        self.observe(&site.hosts.setting, &placement, own)?;
        for (chain, name) in site.hosts.setting.names.iter().enumerate() {
            site.chain = chain;
            if self.is_default(chain) || !own.instances.is_deleted(name) {
                self.follow(site, own, &placement);
            } else if own.chains.remove(&chain).is_some() || site.volume().has_files {
                ensure(!self.exists(chain), "only a deleted instance loses its files", || {
                    format!("{} deletes {name}", site.node)
                })?;
                site.command(Command::Abandon);
            }
        }
        site.chain = MAIN;
        self.plan_default(site, own, &placement)?;
        self.plan_instances(site, own, &placement)
    }

    fn follow<C: ChainClients>(
        &mut self,
        site: &mut Site<'_, C>,
        own: &mut NodeControl,
        placement: &Placement,
    ) {
        let Site { node, chain, .. } = *site;
        let row = find_shard(&own.instances, site.hosts.setting.names[chain]);
        // Without the table, a node cannot tell which holders of a chain are still in the cluster.
        if !self.is_default(chain) && (row.is_none() || placement.table.nodes.is_empty()) {
            return;
        }
        let has_files = site.volume().has_files;
        let Followed { placer, supervised, stepped_down_in } =
            own.chains.entry(chain).or_insert_with(|| Followed {
                placer: Placer::new(PlacerConfig {
                    chain: KEY,
                    node,
                    is_worker: site.cluster.is_worker(node),
                    had_files: has_files,
                    replace_after: self.replace_after,
                }),
                supervised: Supervised::new(Random::new(self.random.next_u64())),
                stepped_down_in: None,
            });
        let known = placer.assignment().cloned();
        let view = site.view();
        let mut steps_down = false;
        if let Some((replicas, shard)) = row {
            placer.follow_shard(placement, replicas, shard, view);
            supervised.is_placed = shard.nodes.contains(&node);
            supervised.writes_min = Some(shard.writes_min as usize);
            let is_asked =
                |it: &View| Some(it.epoch) == shard.step_down && it.members[0].node == node;
            steps_down = view.is_some_and(is_asked)
                && site.status().is_some()
                && std::mem::replace(stepped_down_in, shard.step_down) != shard.step_down;
        } else {
            placer.follow(site.cluster.now(), placement, view, || has_files);
            supervised.is_placed = KEY.row(placement).is_some_and(|(_, it)| it.contains(&node));
        }
        if placer.assignment() != known.as_ref() {
            site.command(Command::Assign(placer.assignment().cloned()));
        }
        if steps_down {
            site.command(Command::Stop);
        }
    }
}

/// A named chain's length and row.
fn find_shard<'a>(instances: &'a Instances, chain: &str) -> Option<(u32, &'a Shard)> {
    let (_, shard, id) = Instances::parse_chain(chain)?;
    let instance = instances.live.values().find(|it| it.id == id)?;
    Some((instance.replicas, instance.shards.get(shard)?))
}

/// The other members whose keep-alives reach a node.
fn heard(cluster: &Cluster, node: NodeId) -> Vec<NodeId> {
    let members = cluster.placement(node).roster.members.keys().copied();
    let are_members = |id: NodeId| !cluster.is_worker(id) && !cluster.is_worker(node);
    let is_heard = |id: NodeId| cluster.is_awake(id) && !cluster.is_cut(id, node);
    members.filter(|id| *id != node && are_members(*id) && is_heard(*id)).collect()
}

fn audience(cluster: &Cluster, node: NodeId, placer: &Placer) -> Vec<(NodeId, Path)> {
    placer.audience(&heard(cluster, node), &cluster.link_peers(node))
}
