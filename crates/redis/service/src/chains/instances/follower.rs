//! Represents the chains of all instances in the node's event loop, as if they were one group. It gives each
//! chain in the records a supervisor, deletes the files of deleted ones, and runs
//! `quorate_chain::InstancePlanner` on voters.

use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::rc::Rc;
use std::sync::Arc;

use bytes::Bytes;
use quorate_chain::{ChainsRole, DEFAULT_INSTANCE, Instance, InstancePlanner, Instances};
use quorate_contracts::{GroupId, Malformed, NodeId, Time, WireFormat};
use quorate_node::{Event, Hosted};
use quorate_roster::{Placement, Role};

use super::{InstanceChains, InstanceState};
use crate::chains::notices::{InstanceNotice, Notices};
use crate::chains::protocol::Start;
use crate::chains::proxy::pass_decisions;
use crate::chains::supervisor::{ReplicaSupervisor, Task};
use crate::chains::{ChainLimits, Directory};
use crate::instances::Processes;
use quorate_runtime::cluster::records::{Records, Section};
use quorate_runtime::groups::{Administered, Inbox, Shared};
use quorate_runtime::members::{Lane, Link, LinkEvent};
use quorate_runtime::service::StartContext;
use quorate_runtime::status::NodeStatus;
use quorate_runtime::threads::event_loop::RequestQueue;
use quorate_runtime::threads::tasks::{spawn_blocking, spawn_essential};

/// The id in the notices about these chains. No Raft group has it.
const GROUP: GroupId = GroupId(u64::MAX - 3);

pub(super) struct Follower {
    chains: InstanceChains,
    service: Processes,
    node: NodeId,
    data_dir: PathBuf,
    lane: Lane,
    inbox: Inbox,
    tasks: RequestQueue<Task>,
    link: Link,
    /// The instances, and the version of the section that they were read from.
    instances: Instances,
    version: Option<u64>,
    /// The chains whose files were here at the start, and that have had no supervisor since.
    unclaimed: BTreeSet<String>,
    planner: InstancePlanner,
    /// Whether an edit of the records is in flight.
    is_editing: Rc<Cell<bool>>,
    is_stopping: bool,
}

impl Follower {
    pub(super) fn new(
        node: &mut StartContext<'_>,
        chains: InstanceChains,
        lane: Lane,
        service: Processes,
    ) -> Self {
        let tasks = node.inbox.requests(GROUP);
        let queue = tasks.clone();
        let link = node.open_link(GROUP, move |event| queue.push(Task::Link(event)));
        let queue = tasks.clone();
        let mut records = node.records.watch();
        let mut placement = node.placement.clone();
        spawn_essential("instance records", async move {
            loop {
                queue.push(Task::Refresh);
                tokio::select! {
                    Ok(()) = records.changed() => {}
                    Ok(()) = placement.changed() => {}
                    else => return,
                }
            }
        });
        let data_dir = node.data_dir.path().to_owned();
        Self {
            unclaimed: Directory::instance_chains(&data_dir, chains.chain.supervisor.name.name),
            chains,
            service,
            node: node.node(),
            data_dir,
            lane,
            inbox: node.inbox.clone(),
            tasks,
            link,
            instances: Instances::default(),
            version: None,
            planner: InstancePlanner::default(),
            is_editing: Rc::default(),
            is_stopping: false,
        }
    }

    fn own(&self) -> &ReplicaSupervisor {
        &self.chains.chain.supervisor
    }

    fn supervisors(&self) -> Vec<Rc<ReplicaSupervisor>> {
        self.chains.chain.named.borrow().values().cloned().collect()
    }

    fn notices<'a>(&'a self, supervisor: &'a ReplicaSupervisor, shared: &'a Shared) -> Notices<'a> {
        Notices { supervisor, group: GROUP, link: &self.link, shared }
    }

    /// Returns whether anything may have changed for the chains.
    fn run_tasks(&self, shared: &Shared) -> bool {
        let mut has_changes = false;
        for task in self.tasks.take() {
            match task {
                Task::Link(LinkEvent::Message(from, body)) => {
                    self.receive(from, &body, shared).unwrap_or_else(|_| self.link.close(from));
                }
                _ => has_changes = true,
            }
        }
        for supervisor in self.supervisors() {
            for task in supervisor.tasks.take() {
                match task {
                    Task::Announce(notice) => self.notices(&supervisor, shared).announce(notice),
                    Task::Refresh => has_changes = true,
                    Task::MarkUsed | Task::Link(_) => {}
                }
            }
        }
        has_changes
    }

    fn receive(&self, from: NodeId, body: &Bytes, shared: &Shared) -> Result<(), Malformed> {
        let InstanceNotice { chain, notice } = InstanceNotice::from_bytes(body)?;
        if let Some(supervisor) = self.chains.chain.named.borrow().get(&chain) {
            self.notices(supervisor, shared).receive(
                from,
                notice,
                &self.chains.chain.placement.borrow(),
            );
        }
        Ok(())
    }

    fn refresh(&mut self, now: Time, shared: &Shared) {
        let records = self.chains.records.current();
        let placement = self.chains.chain.placement.borrow().clone();
        self.chains.reachable.replace(self.reachable(&placement, shared));
        let version = Some(records.section_version(Section::INSTANCES));
        // Without the table, a node cannot tell which holders of a chain are still in the cluster.
        if self.is_stopping || version == Some(0) || placement.table.nodes.is_empty() {
            return;
        }
        if std::mem::replace(&mut self.version, version) != version {
            self.instances = Instances::read(&records);
            self.follow_records(&placement);
        }
        self.follow_rows(&placement, shared);
        if !self.own().is_worker && self.own().views.is_current() && !self.is_editing.get() {
            self.plan(now, &records);
        }
    }

    /// The nodes that count as up. A node to which this one keeps no connection is assumed to be up.
    fn reachable(&self, placement: &Placement, shared: &Shared) -> BTreeSet<NodeId> {
        let is_unseen = |node: &NodeId| {
            let roles = [self.node, *node].map(|it| placement.role(it));
            roles.contains(&Some(Role::Worker)) && !roles.contains(&Some(Role::Voter))
        };
        let unseen = placement.table.nodes.keys().copied().filter(is_unseen);
        let connected = shared.known.heard().into_iter().chain(self.link.peers());
        connected.chain(unseen).chain([self.node]).collect()
    }

    fn follow_first_chain(&self) {
        self.own().set_shares_ports(!self.instances.has_only_first_chain());
        if self.instances.is_first_chain_deleted() {
            self.own().abandon();
        } else if self.instances.next(DEFAULT_INSTANCE).is_some() {
            // Even an unused chain must run, or it could take writes that its successor would lack.
            self.own().tasks.push(Task::MarkUsed);
        }
    }

    /// Starts and ends supervisors, and passes changed settings to the processes.
    fn follow_records(&mut self, placement: &Placement) {
        self.follow_first_chain();
        let mut earlier = self.chains.chain.named.take();
        let mut malformed = Vec::new();
        for (name, instance) in
            self.instances.live.iter().filter(|(key, it)| !it.is_first_chain(key))
        {
            for (number, shard) in instance.shards.iter().enumerate() {
                let Ok(settings) =
                    self.service.settings((name, instance), number, &self.instances, placement)
                else {
                    malformed.push(name.clone());
                    break;
                };
                let chain = instance.chain(name, number);
                let new = || self.supervise(name, instance, number);
                let supervisor = earlier.remove(&chain).unwrap_or_else(new);
                let limits = ChainLimits {
                    memory_bytes: settings.memory_bytes,
                    settings: settings.service,
                    ..self.own().limits.borrow().clone()
                };
                supervisor.set_limits(shard.writes_min as usize, &limits);
                supervisor.observer.set_role(ChainsRole::of(name).1);
                self.unclaimed.remove(&chain);
                self.chains.chain.named.borrow_mut().insert(chain, supervisor);
            }
        }
        malformed.iter().for_each(|name| self.instances.set_aside(name));
        earlier.values().for_each(|supervisor| supervisor.abandon());
        let service = self.own().name.name;
        for chain in self.unclaimed.extract_if(.., |chain| self.instances.is_deleted(chain)) {
            let directory = Directory::of_instance(&self.data_dir, service, &chain);
            spawn_essential("files of an instance", delete_files(chain, directory));
        }
    }

    fn supervise(&self, name: &str, instance: &Instance, shard: usize) -> Rc<ReplicaSupervisor> {
        let chain = instance.chain(name, shard);
        let start = Start {
            instance: Some((chain.clone(), self.lane.0)),
            durability: instance.durability,
            ..self.own().start.borrow().clone()
        };
        let observer = self.service.observer(name, instance, shard);
        let supervisor =
            Rc::new(self.own().sibling(&chain, start, self.inbox.requests(GROUP), observer));
        let running = supervisor.clone();
        let records = self.chains.records.clone();
        spawn_essential("instance supervisor", async move {
            running.clone().supervise().await;
            if Instances::read(&records.current()).is_deleted(&chain) {
                running.views.forget(&chain);
                delete_files(chain, running.directory.clone()).await;
            }
        });
        supervisor
    }

    /// Gives each chain its row and its view, and publishes the routes.
    fn follow_rows(&self, placement: &Placement, shared: &Shared) {
        let version = self.version.unwrap_or_default();
        let mut state =
            InstanceState { instances: self.instances.clone(), version, ..Default::default() };
        let busy_max = self.own().limits.borrow().busy_max;
        for (chain, instance, shard) in self.instances.chains() {
            let supervisor = self.chains.chain.named.borrow()[&chain].clone();
            let view = supervisor.view();
            supervisor.limits.send_modify(|limits| limits.busy_max = busy_max);
            supervisor.placer.borrow_mut().follow_shard(
                placement,
                instance.replicas,
                shard,
                view.as_ref(),
            );
            pass_decisions(&supervisor, placement, shared);
            shard.step_down.inspect(|epoch| supervisor.step_down(*epoch));
            state.routes.insert(chain, supervisor.route.borrow().clone());
        }
        if **self.chains.state.borrow() != state {
            self.chains.state.send_replace(Arc::new(state));
        }
    }

    fn plan(&mut self, now: Time, records: &Records) {
        let replace_after = self.own().limits.borrow().replace_after;
        let Self { chains, planner, instances, node, .. } = self;
        let planned = chains.with_cluster(records, |cluster| {
            let planned = planner.plan(now, instances, cluster, replace_after);
            if cluster.planner() != Some(*node) {
                return None;
            }
            let own = &chains.chain.supervisor;
            let is_deleted = |chain: &&String| {
                instances.is_deleted(chain) || (**chain == own.chain && own.is_abandoned())
            };
            let deleted = cluster.views.keys().filter(is_deleted);
            deleted.for_each(|chain| own.views.remove(chain, own.level()));
            Some(planned).filter(|planned| planned != instances)
        });
        let Some(planned) = planned else { return };
        let edits = planned.edits(records);
        let before = self.instances.clone();
        let records = self.chains.records.clone();
        let is_editing = self.is_editing.clone();
        is_editing.set(true);
        spawn_essential("instance placement edit", async move {
            if records.commit(edits).await.is_ok() {
                log_moves(&before, &planned);
            }
            is_editing.set(false);
        });
    }
}

fn log_moves(before: &Instances, after: &Instances) {
    let before =
        BTreeMap::from_iter(before.chains().map(|(chain, _, shard)| (chain, &shard.nodes)));
    for (chain, _, new) in after.chains() {
        if before.get(&chain) != Some(&&new.nodes) {
            tracing::info!(chain, nodes = ?new.nodes, "placed the chain's replicas");
        }
    }
}

pub(in crate::chains) async fn delete_files(chain: String, directory: Directory) {
    if let Ok(Err(error)) = spawn_blocking(move || directory.delete_all()).await {
        tracing::error!(chain, %error, "cannot delete the files of a deleted instance; a restart tries again");
    }
}

impl Hosted<Shared> for Follower {
    fn id(&self) -> GroupId {
        GROUP
    }

    fn deadline(&self) -> Option<Time> {
        None
    }

    fn step(&mut self, now: Time, event: Event, shared: &mut Shared) {
        match event {
            Event::Second { .. } | Event::MemberLost(_) => self.refresh(now, shared),
            Event::Requests if self.run_tasks(shared) => self.refresh(now, shared),
            Event::HandOver => {
                self.is_stopping = true;
                self.supervisors().iter().for_each(|supervisor| supervisor.stop());
            }
            _ => {}
        }
    }

    fn received(
        &mut self,
        _: Time,
        from: NodeId,
        body: &Bytes,
        shared: &mut Shared,
    ) -> Result<(), Malformed> {
        self.receive(from, body, shared)
    }

    fn is_busy(&self) -> bool {
        self.is_stopping && self.supervisors().iter().any(|it| it.has_process())
    }
}

impl Administered for Follower {
    fn report(&self, status: &mut NodeStatus) {
        self.supervisors().iter().for_each(|supervisor| supervisor.report(status));
        status.malformed_records.extend(self.instances.malformed().map(|it| it.to_string()));
    }
}
