//! What the node itself asks its master. A master in an outage answers nothing, because its state
//! is incomplete.

use std::time::Duration;

use quorate_contracts::NodeId;
use quorate_files::{
    Coding, Health, Hosts, Removal, Topology, describe_lack_of_room, describe_loss,
};
use quorate_runtime::catalog::query::Query;
use quorate_runtime::groups::Inbox;
use quorate_runtime::service::Departure;
use tokio::time::timeout;

use crate::adapter::GROUP;
use crate::bucket_usage::BucketUsage;
use crate::file_system::FileSystem;

/// This timeout is short, because the other services' counts are delayed until this one arrives.
const HOLDINGS_TIMEOUT: Duration = Duration::from_millis(500);
const GUARD_TIMEOUT: Duration = Duration::from_secs(5);

/// The dashboard's request for a handle to the file system.
pub(super) struct HandleRequest;

impl Query for HandleRequest {
    type Answer = FileSystem;
}

/// Asks whether any command was ever applied.
pub(super) struct IsUsed;

impl Query for IsUsed {
    type Answer = bool;
}

/// Asks for a read barrier, and whether it was passed.
pub(super) struct CatchUp;

impl Query for CatchUp {
    type Answer = bool;
}

/// Asks how many replicas keep a node in the cluster.
pub(super) struct Holdings(pub(super) NodeId);

impl Query for Holdings {
    type Answer = u64;
}

/// Asks for the buckets' sizes and quotas.
pub(super) struct Buckets;

impl Query for Buckets {
    type Answer = Vec<BucketUsage>;
}

/// Returns nothing on a node without a master.
pub(super) async fn buckets(inbox: &Inbox) -> Option<Vec<BucketUsage>> {
    timeout(HOLDINGS_TIMEOUT, inbox.query(GROUP, Buckets)).await.ok()?
}

/// Asks for the state of the chunkservers.
pub(super) struct HealthRequest;

impl Query for HealthRequest {
    type Answer = Health;
}

async fn health(inbox: &Inbox) -> Option<Health> {
    timeout(GUARD_TIMEOUT, inbox.query(GROUP, HealthRequest)).await.ok()?
}

/// Returns an objection if the other chunkservers lack the space for a node's chunks.
pub(super) async fn lack_of_room(inbox: &Inbox, node: NodeId) -> Option<String> {
    describe_lack_of_room(&health(inbox).await?, node)
}

/// Returns an objection if the hosts cannot hold a layout. Until the chunkservers have reported, every node
/// that has the service counts as one.
pub(super) async fn lack_of_hosts(
    inbox: &Inbox,
    topology: &Topology,
    coding: Coding,
) -> Option<String> {
    let reported = health(inbox).await.filter(|it| !it.loading && !it.servers.is_empty());
    let stores = |node: &NodeId| {
        reported.as_ref().is_none_or(|it| it.servers.iter().any(|it| it.node == *node))
    };
    let hosts = topology.nodes.iter().filter(|(node, info)| !info.is_draining && stores(node));
    coding.check_hosts(&Hosts::from_iter(hosts.map(|(_, info)| info.rack.as_str()))).err()
}

/// Returns an objection if the leaving nodes hold, or may hold, the only replica of a chunk.
pub(super) async fn check_removal(
    inbox: &Inbox,
    file_system: &FileSystem,
    departure: &Departure,
) -> Option<String> {
    let Departure { leaving, staying, .. } = departure.clone();
    let loses = async {
        // A master that has just started knows no chunks yet.
        if !catch_up(inbox).await {
            return None;
        }
        match inbox.query(GROUP, IsUsed).await? {
            true => file_system.would_lose_data(Removal { leaving, staying }).await.ok(),
            false => Some(false),
        }
    };
    describe_loss(timeout(GUARD_TIMEOUT, loses).await.ok().flatten())
}

/// The number of replicas that keep a node in the cluster, or `None` if that is not known yet.
pub(super) async fn holdings(inbox: &Inbox, node: NodeId) -> Option<u64> {
    timeout(HOLDINGS_TIMEOUT, inbox.query(GROUP, Holdings(node))).await.ok()?
}

/// Waits until this master has every acknowledged write, without starting the data thread.
pub(super) async fn catch_up(inbox: &Inbox) -> bool {
    inbox.query(GROUP, CatchUp).await.unwrap_or(false)
}
