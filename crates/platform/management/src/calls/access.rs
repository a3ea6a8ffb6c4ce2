//! The calls that collect the access logs and the load by user from all nodes.

use std::io;

use quorate_runtime::cluster::access::{Found, UserUsage};
use quorate_runtime::os::since_boot;

use super::{MemberClient, MemberRequest};
use crate::api::access::{ByNode, NodeUsage, Search};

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
        // These services meter only the cluster's users. Without any, their own statistics stand in.
        for (service, clients) in status.clients().filter(|_| !self.users.is_enforced()) {
            users.push(UserUsage::of_all(service, clients));
        }
        Some(NodeUsage { clock_ms: since_boot().as_millis() as u64, users })
    }
}
