//! Builds each Raft group from its recovered log, its state machine, its service and its client
//! adapter.

use std::collections::BTreeMap;
use std::io;

use quorate_contracts::{EntryId, GroupId, NodeId, Recovered, RequestId, Service, Term};
use quorate_node::Group;
use quorate_raft::{Replica, Timing};
use quorate_roster::{GroupRow, Replicas};

use super::group::GroupMonitor;
use super::remote::{RemoteGroup, StandIn};
use crate::budget::Buffers;
use crate::config::{ConfigError, NodeConfig};
use crate::disk::DataDir;
use crate::error::ServeError;
use crate::groups::{Administered, Inspect};
use crate::os::random_u64;
use crate::traces::{self, Exporter, Tracer};

/// The recovered state of every group in a log.
pub type AllRecovered = BTreeMap<GroupId, Recovered>;

/// Tracks the groups that were recovered from disk and those that have already been started.
pub struct GroupBuilder<'c> {
    config: &'c NodeConfig,
    raft: quorate_raft::Config,
    cluster_id: u64,
    recovered: AllRecovered,
    /// The trace exporter, if tracing is on.
    exporter: Option<Exporter>,
    hosted: Vec<Box<dyn Administered>>,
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
    ) -> Result<Self, ServeError> {
        let exporter = match &config.tracing {
            Some(tracing) => {
                let collector = traces::collector(&tracing.otlp).map_err(ConfigError::Invalid)?;
                Some(Exporter::start(NodeId(config.node), collector)?)
            }
            None => None,
        };
        let (mut raft, cluster_id) =
            (config.raft(data_dir.incarnation()), data_dir.identity().cluster.0);
        buffers.fit_raft(&mut raft.limits);
        let (hosted, service, rows) = Default::default();
        Ok(Self { config, raft, cluster_id, recovered, exporter, hosted, service, rows })
    }

    /// Returns the last entry and the term of a group that has not been started yet.
    pub fn end(&self, group: GroupId) -> (EntryId, Term) {
        let found = self.recovered.get(&group);
        found.map(|found| (found.last, found.hard_state.term)).unwrap_or_default()
    }

    /// Starts a group on this node. If the group has a name and tracing is enabled, its writes are
    /// traced under that name.
    pub fn host<S: Service + 'static>(
        &mut self,
        group: (GroupId, Option<&'static str>),
        parts: (S::Machine, S),
        adapter: impl Inspect<S> + 'static,
    ) -> io::Result<()> {
        self.host_timed(group, parts, adapter, |_| {})
    }

    /// Like [`Self::host`], but lets the caller override the configured timeouts.
    pub fn host_timed<S, F>(
        &mut self,
        (id, name): (GroupId, Option<&'static str>),
        (machine, service): (S::Machine, S),
        adapter: F,
        adjust: fn(&mut Timing),
    ) -> io::Result<()>
    where
        S: Service + 'static,
        F: Inspect<S> + 'static,
    {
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
        let tracer = name.and_then(|name| self.tracer(name));
        let monitor = GroupMonitor::new(id, tracer);
        self.hosted.push(Box::new(Group::new(id, replica, durable, adapter, monitor)));
        Ok(())
    }

    /// Adds what a worker runs in place of a group.
    pub fn add_remote(&mut self, id: GroupId, remote: impl RemoteGroup + 'static) {
        self.add(StandIn { id, remote });
    }

    fn tracer(&self, group: &'static str) -> Option<Tracer> {
        let share = self.config.tracing.as_ref()?.share;
        let whose = (group, NodeId(self.config.node), self.cluster_id);
        Some(Tracer::new(whose, share, self.exporter.clone()?))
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
    Ok(RequestId(random_u64()? & !0xffff_ffff))
}
