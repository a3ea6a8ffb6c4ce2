//! The records, and what each node does about them. The records stand for the system group: edits
//! arrive late and are applied in one order, and each node follows the versions at its own pace.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use quorate_chain::{
    Cluster, Exit, Instance, InstancePlanner, Instances, Needs, Placer, PlacerConfig, Shard,
    Supervisor, SupervisorAction,
};
use quorate_contracts::NodeId;
use quorate_roster::{RecordEdit, Records, Section};
use quorate_views::{Epoch, View};

use super::world::{NAMES, VOTERS, World};
use crate::Failure;
use crate::chain::node::Command;
use crate::chain::table::KEY;

const REPLICAS: u32 = 3;
pub(super) const REPLICA_BYTES: u64 = 1_000;

/// The probabilities of events in each tick, in parts per million.
const APPLY_PPM: u32 = 300_000;
const FOLLOW_PPM: u32 = 400_000;
const PLAN_PPM: u32 = 100_000;

/// What an operator asks for, until it is done.
#[derive(Clone, Copy)]
pub(super) enum Request {
    Create { name: &'static str, id: u32, shards: usize },
    Delete { name: &'static str, id: u32 },
}

pub(super) struct Control {
    versions: Vec<Version>,
    /// Edits that are on their way to the log.
    proposed: Vec<Vec<RecordEdit>>,
    requests: Vec<Request>,
    volatile_states: BTreeMap<NodeId, VolatileState>,
    replace_after: Duration,
    /// The chain that is kept down.
    broken: Option<usize>,
}

/// A version of the records, and what it says.
struct Version {
    records: Records,
    instances: Instances,
    /// Each chain's row, if its instance exists, and whether that is known to be deleted.
    rows: Vec<(Option<Shard>, bool)>,
}

impl Version {
    fn new(records: Records) -> Self {
        let instances = Instances::read(&records);
        let row = |name: &&str| {
            let found = instances.chains().find(|(chain, ..)| chain == name);
            (found.map(|(.., shard)| shard.clone()), instances.is_deleted(name))
        };
        Self { rows: NAMES.iter().map(row).collect(), records, instances }
    }
}

/// What a running node keeps in memory.
#[derive(Default)]
struct VolatileState {
    /// Its version of the records.
    version: usize,
    /// A voter's copy of the views.
    views: BTreeMap<String, View>,
    planner: InstancePlanner,
    chains: BTreeMap<usize, Followed>,
}

/// A node's part in one chain.
struct Followed {
    placer: Placer,
    supervisor: Supervisor,
    has_process: bool,
    has_served: bool,
    /// The replicas that a write needs, as the process has been told.
    writes_min: Option<usize>,
    stepped_down_in: Option<Epoch>,
    is_stepping_down: bool,
}

impl Control {
    pub(super) fn new(replace_after: Duration) -> Self {
        let mut records = Records::default();
        records.apply(vec![records.put(Section::MEMORY, "claims", "{}")]).expect("no conflict");
        let (proposed, requests, volatile_states) = Default::default();
        let versions = vec![Version::new(records)];
        Self { versions, proposed, requests, volatile_states, replace_after, broken: None }
    }

    pub(super) fn crash(&mut self, node: NodeId) {
        self.volatile_states.remove(&node);
    }
}

impl World {
    /// The newest instances.
    pub(super) fn instances(&self) -> &Instances {
        &self.control.versions[self.control.versions.len() - 1].instances
    }

    /// A chain's newest row, unless its instance does not exist.
    pub(super) fn shard(&self, chain: usize) -> Option<&Shard> {
        self.control.versions.last()?.rows[chain].0.as_ref()
    }

    pub(super) fn request(&mut self, request: Request) {
        self.control.requests.push(request);
    }

    pub(super) fn set_broken(&mut self, chain: Option<usize>) {
        self.control.broken = chain;
    }

    /// The node that serves a client of `node`.
    pub(super) fn route(&mut self, node: NodeId, chain: usize) -> NodeId {
        let followed = self
            .control
            .volatile_states
            .get(&node)
            .and_then(|volatile_state| volatile_state.chains.get(&chain));
        match followed
            .map(|it| it.placer.route())
            .filter(|it| !it.is_local && !it.replicas.is_empty())
        {
            Some(route) => route.replicas[self.random.below(route.replicas.len() as u64) as usize],
            None => node,
        }
    }

    /// Runs the records, the planners and the supervisors for one tick.
    pub(super) fn control(&mut self) -> Result<(), Failure> {
        if !self.control.proposed.is_empty() && self.random.chance_ppm(APPLY_PPM) {
            self.apply_one()?;
        }
        let newest = self.control.versions.len() - 1;
        for node in self.nodes() {
            if self.peers.process(node).is_none() || self.peers.is_paused(node) {
                continue;
            }
            // A node that has restarted replays its log.
            let version = newest.saturating_sub(self.random.below(12) as usize);
            let new =
                || VolatileState { version, views: self.views.clone(), ..VolatileState::default() };
            let mut volatile_state = self.control.volatile_states.remove(&node).unwrap_or_else(new);
            if self.random.chance_ppm(FOLLOW_PPM) {
                volatile_state.version = newest.min(volatile_state.version + 1);
                volatile_state.views.clone_from(&self.views);
            }
            if VOTERS.contains(&node) && self.random.chance_ppm(PLAN_PPM) {
                self.plan(node, &mut volatile_state);
            }
            (0..NAMES.len()).try_for_each(|chain| self.follow(node, chain, &mut volatile_state))?;
            self.control.volatile_states.insert(node, volatile_state);
        }
        Ok(())
    }

    fn apply_one(&mut self) -> Result<(), Failure> {
        let Control { versions, proposed, .. } = &mut self.control;
        let edits = proposed.swap_remove(self.random.below(proposed.len() as u64) as usize);
        let mut records = versions[versions.len() - 1].records.clone();
        if records.apply(edits).is_ok() {
            versions.push(Version::new(records));
        }
        for (node, room) in &self.room {
            let replicas =
                self.instances().chains().filter(|(.., it)| it.nodes.contains(node)).count();
            if replicas as u64 * REPLICA_BYTES > *room {
                let what = format!("{node} has {replicas} replicas, and {room} bytes");
                return Err(Failure::safety("the replicas fit in their node", what));
            }
        }
        Ok(())
    }

    /// Each voter takes its own part of the requests, so that they race.
    fn plan(&mut self, node: NodeId, volatile_state: &mut VolatileState) {
        let mut reachable =
            BTreeSet::from_iter(self.nodes().filter(|it| self.peers.process(*it).is_some()));
        reachable
            .retain(|it| !self.peers.is_paused(*it) && !self.peers.network().is_cut(*it, node));
        let placement = &self.placement;
        let views = &volatile_state.views;
        let room = &self.room;
        let cluster = Cluster { key: KEY, placement, views, reachable: &reachable, room };
        let Control { versions, proposed, requests, replace_after, .. } = &mut self.control;
        let Version { records, instances, .. } = &versions[volatile_state.version];
        let planned =
            volatile_state.planner.plan(self.peers.now(), instances, &cluster, *replace_after);
        let is_planner = cluster.planner() == Some(node);
        let own =
            requests.iter().enumerate().filter(|(number, _)| VOTERS[number % VOTERS.len()] == node);
        let requested = own.filter_map(|(_, request)| carry_out(*request, instances, &cluster));
        let wanted = requested.chain(is_planner.then_some(planned)).filter(|it| it != instances);
        proposed.extend(wanted.map(|it| it.edits(records)));
        let is_left = |chain: &usize| {
            views.contains_key(NAMES[*chain]) && instances.is_deleted(NAMES[*chain])
        };
        for chain in Vec::from_iter((0..NAMES.len()).filter(is_left).filter(|_| is_planner)) {
            self.command(node, chain, Command::RemoveView);
        }
    }

    /// Makes a node's replica of a chain follow the node's copy of the records.
    fn follow(
        &mut self,
        node: NodeId,
        chain: usize,
        volatile_state: &mut VolatileState,
    ) -> Result<(), Failure> {
        let (shard, is_deleted) = &self.control.versions[volatile_state.version].rows[chain];
        if *is_deleted {
            volatile_state.chains.remove(&chain);
            return self.abandon(node, chain);
        }
        let Some(shard) = shard else { return Ok(()) };
        let has_files = self.volume(node, chain).has_files;
        let is_worker = !VOTERS.contains(&node);
        let replace_after = self.control.replace_after;
        let followed = volatile_state.chains.entry(chain).or_insert_with(|| Followed {
            placer: Placer::new(PlacerConfig {
                chain: KEY,
                node,
                is_worker,
                had_files: has_files,
                replace_after,
            }),
            supervisor: Supervisor::new(false),
            has_process: false,
            has_served: false,
            writes_min: None,
            stepped_down_in: None,
            is_stepping_down: false,
        });
        let own_view =
            self.replica(node, chain).map(|it| it.view()).filter(|it| it.epoch > Epoch(0));
        let view = if is_worker { own_view } else { volatile_state.views.get(NAMES[chain]) };
        let known = followed.placer.assignment().cloned();
        followed.placer.follow_shard(&self.placement, REPLICAS, shard, view);
        let is_asked =
            view.is_some_and(|it| Some(it.epoch) == shard.step_down && it.members[0].node == node);
        let step_down = shard.step_down;
        let writes_min = shard.writes_min as usize;
        if followed.placer.assignment() != known.as_ref() {
            self.command(node, chain, Command::Assign(followed.placer.assignment().cloned()));
        }
        if is_asked && followed.has_process && followed.stepped_down_in != step_down {
            followed.stepped_down_in = step_down;
            followed.is_stepping_down = true;
            self.command(node, chain, Command::Stop);
        }
        self.supervise(node, chain, followed);
        if followed.has_process && followed.writes_min.replace(writes_min) != Some(writes_min) {
            self.command(node, chain, Command::SetWritesMin(writes_min));
        }
        Ok(())
    }

    fn abandon(&mut self, node: NodeId, chain: usize) -> Result<(), Failure> {
        if !self.volume(node, chain).has_files {
            return Ok(());
        }
        if self.shard(chain).is_some() {
            let what = format!("{node} deletes {}", NAMES[chain]);
            return Err(Failure::safety("only a deleted instance loses its files", what));
        }
        match self.replica(node, chain) {
            Some(_) => self.command(node, chain, Command::Kill),
            None => self.volume(node, chain).wipe(),
        }
        Ok(())
    }

    fn supervise(&mut self, node: NodeId, chain: usize, it: &mut Followed) {
        let now = self.peers.now();
        let is_broken = self.control.broken == Some(chain);
        match self.replica(node, chain).map(|replica| replica.status().serving) {
            Some(_) if is_broken => self.command(node, chain, Command::Kill),
            Some(is_serving) => {
                it.has_served |= is_serving;
                it.supervisor.set_serving(it.has_served);
            }
            None if std::mem::take(&mut it.has_process) => {
                let exit = match std::mem::take(&mut it.is_stepping_down) {
                    _ if self.volume(node, chain).has_retired => Exit::Retired,
                    true => Exit::Graceful,
                    false => Exit::Failed,
                };
                it.supervisor.ended(now, exit);
            }
            None => {}
        }
        let needs =
            Needs { must_run: it.placer.must_run(), has_files: self.volume(node, chain).has_files };
        match it.supervisor.next_action(now, needs) {
            SupervisorAction::Start if !is_broken => {
                it.supervisor.started(now);
                it.has_process = true;
                it.has_served = false;
                it.writes_min = None;
                self.volume(node, chain).has_retired = false;
                self.command(node, chain, Command::Start);
            }
            SupervisorAction::Delete(_) => {
                self.volume(node, chain).wipe();
                it.supervisor.deleted(now, true);
            }
            _ => {}
        }
    }
}

/// Returns the instances after a request, unless it is done or must wait.
fn carry_out(request: Request, instances: &Instances, cluster: &Cluster<'_>) -> Option<Instances> {
    let mut next = instances.clone();
    match request {
        Request::Create { name, id, .. } if next.has_used(id) || next.live.contains_key(name) => {
            return None;
        }
        Request::Create { name, id, shards } => {
            let shards = vec![Shard::default(); shards];
            let instance = Instance {
                id,
                replicas: REPLICAS,
                replica_bytes: REPLICA_BYTES,
                shards,
                ..Instance::default()
            };
            next.admit(name, instance, cluster).ok()?;
        }
        Request::Delete { name, id } => _ = next.delete(name).filter(|it| it.id == id)?,
    }
    Some(next)
}
