//! The calls that collect the access logs and the load by user from all nodes.

use std::collections::BTreeMap;
use std::io;

use quorate_contracts::NodeId;
use quorate_runtime::cluster::access::{Filter, Found, Span, UserUsage};
use quorate_runtime::os::since_boot;
use serde::{Deserialize, Serialize};

use super::{MemberClient, MemberRequest};

/// Each node's answer. It is null if the node is down, or runs an older build.
pub type ByNode<T> = BTreeMap<NodeId, Option<T>>;

/// A search of all nodes' access logs.
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Search {
    /// The criteria that lines must match.
    pub filter: Filter,
    /// The part of each node's log to search. If a node is not listed, its whole log is searched.
    pub spans: BTreeMap<NodeId, Span>,
}

/// A node's counters.
#[derive(Serialize, Deserialize)]
pub struct NodeUsage {
    /// The node's monotonic clock, from which rates are computed.
    pub clock_ms: u64,
    /// One for each pair of a user and a service.
    pub users: Vec<UserUsage>,
}

impl MemberClient {
    /// Searches the access logs of all nodes.
    pub async fn search_access(&self, search: Search) -> ByNode<Found> {
        let request = MemberRequest::Access(serde_json::json!(search).to_string().into());
        let (own, mut all) =
            tokio::join!(self.search_own_access(search), self.ask_others(&request));
        all.insert(self.own, own.ok());
        all
    }

    pub(super) async fn search_own_access(&self, search: Search) -> io::Result<Found> {
        let span = search.spans.get(&self.own).copied().unwrap_or_default();
        self.users.access().search(search.filter, span).await
    }

    /// The load by user on all nodes.
    pub async fn usage(&self) -> ByNode<NodeUsage> {
        let (own, mut all) = tokio::join!(self.own_usage(), self.ask_others(&MemberRequest::Usage));
        all.insert(self.own, own);
        all
    }

    pub(super) async fn own_usage(&self) -> Option<NodeUsage> {
        let status = self.inbox.status().await?;
        let mut users = self.users.access().meters().read();
        // These services meter only the cluster's users. In a cluster without users, report each service's
        // own totals instead.
        if !self.users.is_enforced() {
            for (service, clients) in status.clients() {
                users.push(UserUsage::of_all(service, clients));
            }
        }
        Some(NodeUsage { clock_ms: since_boot().as_millis() as u64, users })
    }
}
