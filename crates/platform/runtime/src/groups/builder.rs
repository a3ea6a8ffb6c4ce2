//! Builds each Raft group from its recovered log, its state machine, its service and its client
//! adapter.

use std::collections::BTreeMap;
use std::io;

use quorate_contracts::{
    ClusterId, EntryId, GroupId, RaftService, Recovered, RequestId, Service, Term,
};
use quorate_node::Group;
use quorate_raft::{Replica, Skips, Timing};
use quorate_roster::{GroupRow, Replicas};

use super::group::GroupMonitor;
use super::remote::{RemoteGroup, RemoteProxy};
use super::thread;
use super::thread_proxy::{LocalReport, ThreadProxy};
use crate::budget::Buffers;
use crate::config::{ConfigError, NodeConfig};
use crate::disk::DataDir;
use crate::error::ServeError;
use crate::groups::{Administered, Batch, GroupWaker, Inspect};
use crate::os::{Uptime, random_u64};
use crate::status::NodeStatus;
use crate::threads::event_loop::Mailbox;
use crate::traces::{self, Exporter, Tracer};

/// The recovered state of every group in a log.
pub type AllRecovered = BTreeMap<GroupId, Recovered>;

/// Builds a group from its state machine, its service and its adapter, on any thread.
type Build<S, F> =
    Box<dyn FnOnce(<S as Service>::Machine, S, F) -> Group<S, F, GroupMonitor> + Send>;

/// Tracks the groups that were recovered from disk and those that have already been started.
pub struct GroupBuilder<'c> {
    config: &'c NodeConfig,
    raft: quorate_raft::Config,
    cluster_id: ClusterId,
    recovered: AllRecovered,
    /// The trace exporter, if tracing is on.
    exporter: Option<Exporter>,
    hosted: Vec<Box<dyn Administered>>,
    batches: Mailbox<Box<Batch>>,
    group_wakers: BTreeMap<GroupId, GroupWaker>,
    local_report: Option<LocalReport>,
    /// The clock that all groups of the node share.
    pub uptime: Uptime,
    /// The skips that this node has stored. A group must know them before it applies an entry.
    pub skips: BTreeMap<GroupId, Skips>,
    /// The service whose groups are being added.
    pub service: &'static str,
    /// The rows of the Raft groups, for the placement table.
    pub rows: BTreeMap<GroupId, GroupRow>,
}

impl<'c> GroupBuilder<'c> {
    /// Creates a builder with no groups. Each group takes its state out of `recovered` when it is started.
    pub fn new(
        config: &'c NodeConfig,
        buffers: Buffers,
        data_dir: &DataDir,
        recovered: AllRecovered,
        batches: Mailbox<Box<Batch>>,
    ) -> Result<Self, ServeError> {
        let exporter = match &config.tracing {
            Some(tracing) => {
                let collector = traces::collector(&tracing.otlp).map_err(ConfigError::Invalid)?;
                Some(Exporter::start(config.node, collector)?)
            }
            None => None,
        };
        let mut raft = config.raft(data_dir.incarnation());
        let cluster_id = data_dir.identity().cluster;
        buffers.fit_raft(&mut raft.limits);
        raft.contains_panics = true;
        let (hosted, group_wakers, skips, service, rows) = Default::default();
        Ok(Self {
            config,
            raft,
            cluster_id,
            recovered,
            exporter,
            hosted,
            batches,
            group_wakers,
            local_report: None,
            uptime: Uptime::start(),
            skips,
            service,
            rows,
        })
    }

    /// Returns the last entry and the term of a group that has not been started yet.
    pub fn end(&self, group: GroupId) -> (EntryId, Term) {
        let found = self.recovered.get(&group);
        found.map(|found| (found.last, found.hard_state.term)).unwrap_or_default()
    }

    /// Starts a group on the control thread. `adjust` may override the configured timeouts.
    pub fn host<S: RaftService + 'static>(
        &mut self,
        id: GroupId,
        machine: S::Machine,
        service: S,
        adapter: impl Inspect<S> + 'static,
        adjust: fn(&mut Timing),
    ) -> io::Result<()> {
        let build = self.prepare::<S, _>(id, None, adjust)?;
        self.add(build(machine, service, adapter));
        Ok(())
    }

    /// The waker of a group that [`Self::host_service`] starts.
    pub fn group_waker(&mut self, id: GroupId) -> GroupWaker {
        self.group_wakers.entry(id).or_default().clone()
    }

    /// Registers a status callback for the next group that [`Self::host_service`] starts. The callback runs
    /// on the control thread, and reports on the part of the service that runs there.
    pub fn report_locally(&mut self, report: impl Fn(&mut NodeStatus) + 'static) {
        self.local_report = Some(Box::new(report));
    }

    /// Starts a service's group on a thread of its own, where `create` makes its state machine, its
    /// service and its adapter. If the group has a name and tracing is enabled, its writes are traced
    /// under that name. `adjust` may override the configured timeouts.
    pub fn host_service<S: RaftService + 'static, F: Inspect<S> + 'static>(
        &mut self,
        id: GroupId,
        name: Option<&'static str>,
        adjust: fn(&mut Timing),
        create: impl FnOnce() -> (S::Machine, S, F) + Send + 'static,
    ) -> io::Result<()> {
        let build = self.prepare::<S, F>(id, name, adjust)?;
        let create = move || {
            let (machine, service, adapter) = create();
            build(machine, service, adapter)
        };
        let thread_name = format!("{} group", self.service).leak();
        let group_waker = self.group_waker(id);
        let (sender, summary, report) =
            thread::start(thread_name, group_waker, self.batches.clone(), self.uptime, create)?;
        let local_report = self.local_report.take();
        self.add(ThreadProxy::new(id, self.config.node, summary, sender, report, local_report));
        Ok(())
    }

    /// Collects a group's recovered state, Raft configuration, skips and monitor. Returns the function that
    /// builds the group from them.
    fn prepare<S: RaftService + 'static, F: 'static>(
        &mut self,
        id: GroupId,
        name: Option<&'static str>,
        adjust: fn(&mut Timing),
    ) -> io::Result<Build<S, F>> {
        assert!(!self.config.is_worker(), "a worker holds no Raft state, but hosts group {id}");
        if id.0 < super::idle::FIRST_GROUP {
            let row = GroupRow { service: self.service.into(), shard: 0, replicas: Replicas::Raft };
            self.rows.insert(id, row);
        }
        let recovered = self.recovered.remove(&id).unwrap_or_default();
        let durable = recovered.mark;
        let mut raft = self.raft.clone().of_group(id);
        adjust(&mut raft.timing);
        let seed = random_u64()?;
        let skips = self.skips.remove(&id).unwrap_or_default();
        let tracer = name.and_then(|name| self.tracer(name));
        let monitor = GroupMonitor::new(self.cluster_id, id, self.service, tracer);
        Ok(Box::new(move |machine, service, adapter| {
            let replica = Replica::new(raft, recovered, machine, service, seed).with_skips(skips);
            Group::new(id, replica, durable, adapter, monitor)
        }))
    }

    /// Adds the proxy that a worker runs in place of a group.
    pub fn add_remote(&mut self, id: GroupId, remote: impl RemoteGroup + 'static) {
        self.add(RemoteProxy { id, remote });
    }

    fn tracer(&self, group: &'static str) -> Option<Tracer> {
        let share = self.config.tracing.as_ref()?.share;
        Some(Tracer::new(group, self.config.node, self.cluster_id, share, self.exporter.clone()?))
    }

    /// Adds a component that runs alongside the groups but has no log.
    pub fn add(&mut self, hosted: impl Administered + 'static) {
        self.hosted.push(Box::new(hosted));
    }

    /// Returns all hosted groups and components.
    pub fn into_hosted(self) -> Vec<Box<dyn Administered>> {
        self.hosted
    }
}

/// Picks a random first request id for a service, so that ids are not reused after a restart.
pub fn first_request() -> io::Result<RequestId> {
    Ok(RequestId::first(random_u64()?))
}
