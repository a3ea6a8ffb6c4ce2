//! Collects the workers' status. Only voters have links to workers, so other nodes ask through one.

use std::collections::BTreeMap;

use quorate_contracts::NodeId;
use quorate_node::rpc::CALLS_MAX;
use quorate_roster::NodeRow;
use quorate_runtime::catalog::ADMIN;
use quorate_runtime::config::address::reachable;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::client::STATUS_TIMEOUT;
use super::{MemberClient, MemberRequest};

/// A worker in the placement table. `N` is the status of a node.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct WorkerListed<N = Value> {
    /// The `host:port` that other nodes dial.
    pub address: String,
    /// The worker's admin address.
    pub admin: Option<String>,
    /// Its rack, which may be empty.
    pub rack: String,
    /// Whether its data and work are being moved to other nodes.
    pub draining: bool,
    /// Its status, or `None` if it did not respond.
    pub status: Option<N>,
}

impl WorkerListed {
    fn new(NodeRow { registration: node, is_draining, .. }: &NodeRow) -> Self {
        Self {
            address: node.address.clone(),
            admin: node.published.get(ADMIN).map(|admin| reachable(admin, &node.address)),
            rack: node.rack.clone(),
            draining: *is_draining,
            status: None,
        }
    }
}

impl MemberClient {
    /// Lists the workers, and fetches their status in parallel.
    pub async fn workers(&self) -> BTreeMap<NodeId, WorkerListed> {
        let placement = self.members.placement();
        let mut workers: BTreeMap<_, _> =
            placement.workers().map(|(id, row)| (id, WorkerListed::new(row))).collect();
        let others: Vec<NodeId> = workers.keys().copied().filter(|id| *id != self.own).collect();
        // Send the calls in batches if they are relayed, because they then all count against one peer's limit
        // on concurrent calls.
        let batch = if self.relay.get().is_some() { CALLS_MAX / 2 } else { usize::MAX };
        for ids in others.chunks(batch) {
            let ask = |id: &NodeId| (*id, self.ask(*id, MemberRequest::Status, STATUS_TIMEOUT));
            for (id, answer) in ids.iter().map(ask).collect::<Vec<_>>() {
                let json = answer.await.ok().and_then(Result::ok);
                let status = json.and_then(|json| serde_json::from_slice(&json).ok());
                workers.entry(id).and_modify(|worker| worker.status = status);
            }
        }
        if let Some(own) = workers.get_mut(&self.own) {
            own.status = self.status().await.map(|status| serde_json::json!(status));
        }
        workers
    }
}
