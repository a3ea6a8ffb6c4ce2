//! The calls between the managers of two nodes.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use quorate_contracts::{NodeId, WireFormat, wire_format};
use quorate_controller::RunId;
use serde::Serialize;

use crate::Node;
use crate::effects::{Effect, Query};
use crate::roles::Operation;

/// A call from one node to another.
#[derive(Clone, Debug)]
pub enum Call {
    /// A request about roles.
    Roles(RoleRequest),
    /// An encoded request about records, or a query for their version.
    Records(Bytes),
    /// Returns the `host:port` at which the receiver lists this member.
    AddressOf(NodeId),
    /// Returns the cluster's level, as the receiver knows it.
    Level,
}

/// A request about roles.
#[derive(Clone, Debug)]
pub enum RoleRequest {
    /// Returns the member's `RosterReport`.
    RosterReport,
    /// Returns the free bytes on the disk of the data directory.
    FreeDisk,
    /// Returns what a voter knows about a node's holdings, as JSON.
    Holdings(NodeId),
    /// Performs an operation for a worker, and returns the result as JSON.
    Operate(Operation),
    /// Returns the node's `Report` without its replicas. Version 0.2.0 sends this request to workers.
    Report,
    /// Restarts the node, if the rolling restart has granted that for this run. Returns the cause of a
    /// refusal, or an empty body.
    Restart(RunId),
    /// Returns the node's `Report` with its replicas.
    FullReport,
}

wire_format!(enum RoleRequest {
    1 => RosterReport,
    2 => FreeDisk,
    3 => Holdings(node),
    4 => Operate(operation),
    5 => Report,
    6 => Restart(run),
    7 => FullReport,
});

impl Node {
    /// Answers another node's call, if this node can.
    pub async fn answer(&self, call: Call) -> Option<Bytes> {
        match call {
            Call::Roles(request) => self.answer_about_roles(request).await,
            Call::Records(body) => json(&self.answer_about_records(&body).await),
            Call::AddressOf(id) => {
                Some(self.placement().roster.members.remove(&id)?.address.into())
            }
            Call::Level => Some(<u32 as WireFormat>::to_bytes(&self.level.get())),
        }
    }

    async fn answer_about_roles(&self, request: RoleRequest) -> Option<Bytes> {
        match request {
            RoleRequest::RosterReport => Some(self.roster_report().await?.to_bytes()),
            RoleRequest::FreeDisk => {
                let bytes = self.ask(|done| Effect::Query(Query::FreeDisk(done))).await?;
                Some(<u64 as WireFormat>::to_bytes(&bytes))
            }
            RoleRequest::Holdings(node) => json(&self.holdings(node).await),
            RoleRequest::Operate(_) if self.config.is_worker => None,
            RoleRequest::Operate(operation) => json(&self.perform(operation).await),
            RoleRequest::Report => Some(self.report().await?.to_bytes()),
            RoleRequest::FullReport => Some(self.report().await?.to_full_bytes()),
            RoleRequest::Restart(run) => {
                Some(self.restart_in_turn(run).await.unwrap_or_default().into())
            }
        }
    }

    /// Starts a call at once, and returns a future for its answer.
    pub(crate) fn call(
        &self,
        to: NodeId,
        call: Call,
        timeout: Duration,
    ) -> impl Future<Output = Option<Bytes>> + Unpin {
        self.ask(move |done| Effect::Call(to, call, timeout, done))
    }

    /// Calls other nodes in parallel, and returns the answers that arrive in time.
    pub(crate) async fn call_all(
        &self,
        nodes: impl IntoIterator<Item = NodeId>,
        call: Call,
        timeout: Duration,
    ) -> BTreeMap<NodeId, Bytes> {
        let others = nodes.into_iter().filter(|it| *it != self.id);
        let calls = Vec::from_iter(others.map(|to| (to, self.call(to, call.clone(), timeout))));
        let mut answers = BTreeMap::new();
        for (node, answer) in calls {
            answers.extend(answer.await.map(|body| (node, body)));
        }
        answers
    }
}

fn json(answer: &impl Serialize) -> Option<Bytes> {
    serde_json::to_vec(answer).ok().map(Bytes::from)
}
