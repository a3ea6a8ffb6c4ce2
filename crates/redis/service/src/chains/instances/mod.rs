//! The chains of a service's named instances. Each has a supervisor on every node, like the service's own
//! chain, and shares the node's lease. They come and go with their records, so they also share one lane and
//! one entry in the event loop.
//!
//! | file | what it does |
//! | --- | --- |
//! | here | the interface for the service |
//! | `follower` | makes the supervisors follow the records, and runs the planner on voters |
//! | `lane` | says which chain a connection is for |

mod follower;
mod lane;

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io;
use std::rc::Rc;
use std::sync::Arc;

use quorate_chain::{ChainRoute, Cluster, Duty, Instances, Recovery};
use quorate_contracts::NodeId;
use tokio::sync::watch;

use super::Chain;
use crate::instances::Processes;
use follower::Follower;
pub(super) use follower::delete_files;
pub(super) use lane::Purpose;
use quorate_runtime::budget::{Budgets, InstanceCapacity};
use quorate_runtime::cluster::records::{ClusterRecords, RecordError, Records};
use quorate_runtime::members::{Connector, Lane};
use quorate_runtime::service::StartContext;

/// The settings of a replica's process.
pub(crate) struct ReplicaSettings {
    /// See [`super::ChainLimits::memory_bytes`].
    pub(crate) memory_bytes: u64,
    /// See [`super::ChainLimits::settings`].
    pub(crate) service: Vec<u8>,
}

/// The instances, as this node knows them.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct InstanceState {
    /// Their records.
    pub(crate) instances: Instances,
    /// A number that rises when they change.
    pub(crate) version: u64,
    /// The replicas that can serve this node's clients, by the chain's name.
    pub(crate) routes: BTreeMap<String, ChainRoute>,
}

/// A handle to the chains of all instances.
#[derive(Clone)]
pub(crate) struct InstanceChains {
    chain: Chain,
    connector: Connector,
    records: ClusterRecords,
    budgets: Budgets,
    state: watch::Sender<Arc<InstanceState>>,
    /// The nodes that are up, as far as this one knows.
    reachable: Rc<RefCell<BTreeSet<NodeId>>>,
}

impl Chain {
    /// Hosts the replicas of the service's named instances. Their connections use `lane`.
    pub(crate) fn host_instances(
        &self,
        node: &mut StartContext<'_>,
        lane: Lane,
        service: Processes,
    ) -> InstanceChains {
        let instances = Instances::read(&node.records.current());
        self.supervisor.set_shares_ports(!instances.has_only_first_chain());
        let chains = InstanceChains {
            chain: self.clone(),
            connector: lane::open(node, lane, self.clone()),
            records: node.records.clone(),
            budgets: node.budgets.clone(),
            state: watch::Sender::new(Arc::new(InstanceState { instances, ..Default::default() })),
            reachable: Rc::default(),
        };
        let follower = Follower::new(node, chains.clone(), lane, service);
        node.groups.add(follower);
        chains
    }
}

impl InstanceChains {
    /// Follows the instances and their routes.
    pub(crate) fn watch(&self) -> watch::Receiver<Arc<InstanceState>> {
        self.state.subscribe()
    }

    /// The instances in the newest records that this node has.
    pub(crate) fn current(&self) -> Instances {
        Instances::read(&self.records.current())
    }

    /// The nodes' memory for instances.
    pub(crate) fn room(&self) -> InstanceCapacity {
        self.room_in(&self.records.current())
    }

    /// Applies `edit` to the instances and stores the result. After a conflict, it runs `edit` again.
    pub(crate) async fn change<T>(
        &self,
        edit: impl Fn(&mut Instances, &Cluster<'_>) -> Result<T, String>,
    ) -> Result<T, RecordError> {
        let plan = |records: &Records| {
            let mut instances = Instances::read_all(records)?;
            let result = self.with_cluster(records, |cluster| edit(&mut instances, cluster));
            result.map(|result| (instances.edits(records), result)).map_err(RecordError::Refused)
        };
        self.records.update(plan).await
    }

    /// Like [`Self::change`], for an edit that must not wait until malformed records are repaired.
    pub(crate) async fn change_readable<T>(
        &self,
        edit: impl Fn(&mut Instances, &Cluster<'_>) -> T,
    ) -> Result<T, RecordError> {
        let plan = |records: &Records| {
            let mut instances = Instances::read(records);
            let result = self.with_cluster(records, |cluster| edit(&mut instances, cluster));
            Ok((instances.edits(records), result))
        };
        self.records.update(plan).await
    }

    /// The task that a node has in an instance's resharding, if any.
    pub(crate) fn duty(&self, instances: &Instances, name: &str, node: NodeId) -> Option<Duty> {
        self.with_current_cluster(|cluster| instances.duty(name, node, cluster))
    }

    /// Calls `work` with this node's current view of the cluster.
    pub(crate) fn with_current_cluster<T>(&self, work: impl FnOnce(&Cluster<'_>) -> T) -> T {
        self.with_cluster(&self.records.current(), work)
    }

    /// Returns a snapshot of a chain that contains every acknowledged write.
    pub(crate) async fn back_up(&self, chain: &str) -> io::Result<File> {
        let supervisor = self.chain.named.borrow().get(chain).cloned();
        let supervisor = supervisor
            .ok_or_else(|| io::Error::other(format!("this node does not know {chain}")))?;
        supervisor.snapshot(&Purpose::Backup.connector(&self.connector, chain)).await
    }

    /// See [`Chain::recover`].
    pub(crate) fn recover(&self, name: &str, recovery: &Recovery) -> bool {
        self.chain.recover(name, recovery)
    }

    pub(super) fn connector(&self) -> Connector {
        self.connector.clone()
    }

    fn room_in(&self, records: &Records) -> InstanceCapacity {
        let service = self.chain.supervisor.name.name;
        self.budgets.capacity_for_instances(records, &self.chain.placement.borrow(), service)
    }

    fn with_cluster<T>(&self, records: &Records, work: impl FnOnce(&Cluster<'_>) -> T) -> T {
        let own = &self.chain.supervisor;
        let placement = self.chain.placement.borrow().clone();
        work(&Cluster {
            key: own.name.key(),
            placement: &placement,
            views: &own.views.all(),
            reachable: &self.reachable.borrow(),
            room: &self.room_in(records).bytes,
        })
    }
}
