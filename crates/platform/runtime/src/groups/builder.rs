//! Builds each Raft group from its recovered log, its state machine, its service and its client
//! adapter.

use std::collections::BTreeMap;
use std::io;

use quorate_contracts::{ClusterId, EntryId, GroupId, RaftService, Recovered, RequestId, Term};
use quorate_node::Group;
use quorate_raft::{Replica, Skips, Timing};
use quorate_roster::{GroupRow, Replicas};

use super::group::GroupMonitor;
use super::moving::{LocalReport, Moving};
use super::remote::{RemoteGroup, RemoteProxy};
use crate::budget::Buffers;
use crate::config::{ConfigError, NodeConfig};
use crate::disk::DataDir;
use crate::error::ServeError;
use crate::groups::{Administered, GroupEvent, GroupWaker, Inspect, Movable, SendService};
use crate::os::random_u64;
use crate::status::NodeStatus;
use crate::threads::event_loop::Mailbox;
use crate::traces::{self, Exporter, Tracer};

/// The recovered state of every group in a log.
pub type AllRecovered = BTreeMap<GroupId, Recovered>;

/// Tracks the groups that were recovered from disk and those that have already been started.
pub struct GroupBuilder<'c> {
    config: &'c NodeConfig,
    raft: quorate_raft::Config,
    cluster_id: ClusterId,
    recovered: AllRecovered,
    /// The trace exporter, if tracing is on.
    exporter: Option<Exporter>,
    hosted: Vec<Box<dyn Administered>>,
    group_events: Mailbox<GroupEvent>,
    group_wakers: BTreeMap<GroupId, GroupWaker>,
    local_report: Option<LocalReport>,
    /// The skips that this node has stored. A group must know them before it applies an entry.
    pub skips: BTreeMap<GroupId, Skips>,
    /// The service whose groups are being added.
    pub service: &'static str,
    /// The rows of the Raft groups, for the placement table.
    pub rows: BTreeMap<GroupId, GroupRow>,
}

impl<'c> GroupBuilder<'c> {
    /// Begins without groups. Each group takes its part of `recovered` when it is hosted.
    pub fn new(
        config: &'c NodeConfig,
        buffers: Buffers,
        data_dir: &DataDir,
        recovered: AllRecovered,
        group_events: Mailbox<GroupEvent>,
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
            group_events,
            group_wakers,
            local_report: None,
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

    /// Starts a group that stays on the control thread.
    pub fn host<S: RaftService + 'static>(
        &mut self,
        id: GroupId,
        name: Option<&'static str>,
        machine: S::Machine,
        service: S,
        adapter: impl Inspect<S> + 'static,
    ) -> io::Result<()> {
        self.host_timed(id, name, machine, service, adapter, |_| {})
    }

    /// Like [`Self::host`], but lets the caller override the configured timeouts.
    pub fn host_timed<S: RaftService + 'static>(
        &mut self,
        id: GroupId,
        name: Option<&'static str>,
        machine: S::Machine,
        service: S,
        adapter: impl Inspect<S> + 'static,
        adjust: fn(&mut Timing),
    ) -> io::Result<()> {
        let group = self.build(id, name, machine, service, adapter, adjust)?;
        self.hosted.push(Box::new(group));
        Ok(())
    }

    /// The waker of a group that [`Self::host_service`] starts.
    pub fn group_waker(&mut self, id: GroupId) -> GroupWaker {
        self.group_wakers
            .entry(id)
            .or_insert_with(|| GroupWaker::new(id, self.group_events.clone()))
            .clone()
    }

    /// Lets the next group of [`Self::host_service`] add to the status on the control thread, for the
    /// part of its service that stays there.
    pub fn report_locally(&mut self, report: impl Fn(&mut NodeStatus) + 'static) {
        self.local_report = Some(Box::new(report));
    }

    /// Starts a service's group, which moves to a thread of its own once it is used. If the group
    /// has a name and tracing is enabled, its writes are traced under that name. `adjust` may
    /// override the configured timeouts.
    pub fn host_service<S: SendService>(
        &mut self,
        id: GroupId,
        name: Option<&'static str>,
        machine: S::Machine,
        service: S,
        adapter: impl Movable<S>,
        adjust: fn(&mut Timing),
    ) -> io::Result<()> {
        let group_waker = self.group_waker(id);
        if self.recovered.get(&id).is_some_and(is_large) {
            group_waker.start_thread();
        }
        let group = self.build(id, name, machine, service, adapter, adjust)?;
        let mut moving = Moving::new(self.service, group_waker, Box::new(group));
        moving.local_report = self.local_report.take();
        self.hosted.push(Box::new(moving));
        Ok(())
    }

    fn build<S: RaftService, F>(
        &mut self,
        id: GroupId,
        name: Option<&'static str>,
        machine: S::Machine,
        service: S,
        adapter: F,
        adjust: fn(&mut Timing),
    ) -> io::Result<Group<S, F, GroupMonitor>> {
        assert!(!self.config.is_worker(), "a worker holds no Raft state, but hosts group {id}");
        if id.0 < super::idle::FIRST_GROUP {
            let row = GroupRow { service: self.service.into(), shard: 0, replicas: Replicas::Raft };
            self.rows.insert(id, row);
        }
        let recovered = self.recovered.remove(&id).unwrap_or_default();
        let durable = recovered.mark;
        let mut raft = self.raft.clone().of_group(id);
        adjust(&mut raft.timing);
        let replica = Replica::new(raft, recovered, machine, service, random_u64()?);
        let replica = replica.with_skips(self.skips.remove(&id).unwrap_or_default());
        let tracer = name.and_then(|name| self.tracer(name));
        let monitor = GroupMonitor::new(self.cluster_id, id, self.service, tracer);
        Ok(Group::new(id, replica, durable, adapter, monitor))
    }

    /// Adds what a worker runs in place of a group.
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

/// Whether a group has more on disk than an unused one. It is then not loaded on the control thread.
fn is_large(recovered: &Recovered) -> bool {
    const UNUSED_BYTES_MAX: u64 = 16 << 10;
    let snapshot_bytes = recovered.snapshot.as_ref().map_or(0, |(_, bytes)| *bytes);
    let log_bytes: usize = recovered.tail.iter().map(|entry| entry.data.len()).sum();
    let is_all_read =
        recovered.last.index.distance_from(recovered.base.index) == recovered.tail.len() as u64;
    snapshot_bytes + log_bytes as u64 > UNUSED_BYTES_MAX || !is_all_read
}

/// Picks a random first request id for a service, so that ids are not reused after a restart.
pub fn first_request() -> io::Result<RequestId> {
    Ok(RequestId::first(random_u64()?))
}
