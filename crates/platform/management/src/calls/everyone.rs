//! The calls that go to all nodes, including the workers: their audit logs and their histories.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_contracts::NodeId;
use quorate_node::rpc::CALLS_MAX;
use quorate_runtime::cluster::users::{AUDIT_PAGE, AuditLine, AuditSearch};
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::history::{Range, Series, add_up};
use super::{MemberClient, MemberRequest, Reporter};

const TIMEOUT: Duration = Duration::from_secs(2);

/// The newest entries of all audit logs that match a search.
#[derive(Default, Serialize)]
pub struct AuditPage {
    /// Each entry with its node, the newest first.
    entries: Vec<(NodeId, AuditLine)>,
    /// Whether older entries may match too.
    has_more: bool,
    unanswered: Vec<NodeId>,
}

/// The time series of a cluster's metrics.
#[derive(Default, Serialize)]
pub struct ClusterHistory {
    members: BTreeMap<NodeId, Series>,
    /// The sum over the workers.
    workers: Series,
    unanswered: Vec<NodeId>,
}

impl MemberClient {
    /// Sends a request to every other node. The result is `None` for a node that is down or runs an older
    /// build.
    pub(crate) async fn ask_others<T: DeserializeOwned>(
        &self,
        request: &MemberRequest,
    ) -> BTreeMap<NodeId, Option<T>> {
        let mut others: Vec<NodeId> = self.members.roster().members.into_keys().collect();
        others.extend(self.members.placement().workers().map(|(id, _)| id));
        others.retain(|node| *node != self.own);
        let mut answers = BTreeMap::new();
        // Send the calls in batches, because relayed calls all count against the relaying voter's limit on
        // concurrent calls.
        for batch in others.chunks(CALLS_MAX / 2) {
            let ask = |to: &NodeId| (*to, self.ask(*to, request.clone(), TIMEOUT));
            for (node, answer) in Vec::from_iter(batch.iter().map(ask)) {
                let json = answer.await.ok().and_then(Result::ok);
                answers.insert(node, json.and_then(|json| serde_json::from_slice(&json).ok()));
            }
        }
        answers
    }

    /// Searches the audit logs of all nodes.
    pub async fn audit(&self, search: AuditSearch) -> AuditPage {
        let request =
            MemberRequest::Audit { through_ms: search.through_ms, text: search.text.clone() };
        let (own, others) =
            tokio::join!(self.users.audit().search(search), self.ask_others(&request));
        let mut page = AuditPage::default();
        for (node, lines) in others.into_iter().chain([(self.own, own.ok())]) {
            page.unanswered.extend(lines.is_none().then_some(node));
            page.entries.extend(lines.into_iter().flatten().map(|line| (node, line)));
        }
        page.entries.sort_by_key(|(_, line)| std::cmp::Reverse(line.unix_ms));
        page.has_more = page.entries.len() >= AUDIT_PAGE;
        page.entries.truncate(AUDIT_PAGE);
        page
    }
}

impl Reporter {
    /// Collects the time series of all nodes.
    pub async fn cluster_history(&self, range: Range) -> ClusterHistory {
        let client = self.client();
        let own = (client.own, self.history(range).await);
        let members = client.members.roster().members;
        let others = client.ask_others(&MemberRequest::History(range)).await;
        let mut history = ClusterHistory::default();
        for (node, series) in others.into_iter().chain([own]) {
            match series {
                None => history.unanswered.push(node),
                Some(own) if members.contains_key(&node) => _ = history.members.insert(node, own),
                Some(own) => add_up(&mut history.workers, own),
            }
        }
        history
    }
}
