//! What operators do to a node through any admin port.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_contracts::{NodeId, wire_format};
use quorate_roster::{Change, Edit, NotChanged, Role, RoleChange, TableEdit};
use quorate_runtime::level::WORKERS;
use quorate_runtime::membership::Goal;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::{DrainProgress, Request, Roles};

use OperationError::{NotFound, Refused, Unknown};

/// A voter that has just started is not yet connected to every live worker.
pub(super) const RECONNECT: Duration = Duration::from_secs(2);

/// An operation on a node.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Operation {
    /// Returns its [`DrainProgress`].
    Progress(NodeId),
    /// Starts or stops draining it, and returns its [`DrainProgress`].
    Drain(NodeId, bool),
    /// Removes a worker from the cluster.
    Remove {
        /// The worker.
        node: NodeId,
        /// Whether to do so even if it runs and has not been drained.
        force: bool,
    },
    /// Makes a voter or learner a worker.
    Demote(NodeId),
}

impl Operation {
    /// The longest time that an operation takes.
    pub const TIMEOUT: Duration = Duration::from_secs(25);
}

wire_format!(enum Operation {
    1 => Progress(node),
    2 => Drain(node, is_draining),
    3 => Remove { node, force },
    4 => Demote(node),
});

/// Why an operation has failed.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum OperationError {
    /// The cluster has no such node.
    NotFound,
    /// Nothing was changed.
    Refused(String),
    /// The change may have taken effect.
    Unknown(String),
}

impl From<NotChanged> for OperationError {
    fn from(reason: NotChanged) -> Self {
        match reason {
            NotChanged::Unknown => Unknown(reason.to_string()),
            _ => Refused(reason.to_string()),
        }
    }
}

/// Every node's role, as one node knows it.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct RoleList {
    /// The version of the member list.
    pub roster_version: u64,
    /// The version of the placement table. It is 0 while the workers are not known.
    pub table_version: u64,
    /// `voter`, `learner` or `worker`, by id.
    pub roles: BTreeMap<u64, String>,
}

type Outcome = Result<Value, OperationError>;

impl Roles {
    /// Lists the nodes' roles.
    pub fn list(&self) -> RoleList {
        let placement = self.placement();
        let role = |id: NodeId| Some((id.0, placement.role(id)?.name().to_owned()));
        RoleList {
            roster_version: placement.roster.version.0,
            table_version: placement.table.version.0,
            roles: placement.addresses().into_keys().filter_map(role).collect(),
        }
    }

    /// Performs an operation, through a voter if this node is a worker.
    pub async fn operate(&self, operation: Operation) -> Outcome {
        if !self.is_worker {
            return self.perform(operation).await;
        }
        let voter = self.links.peers().first().copied();
        let voter = voter.ok_or_else(|| Refused("this worker reaches no voter".into()))?;
        let answer = self.ask([voter], &Request::Operate(operation), Operation::TIMEOUT).await;
        let answer = answer.get(&voter).and_then(|json| serde_json::from_slice(json).ok());
        answer.unwrap_or_else(|| Err(Unknown(format!("voter {} did not answer", voter.0))))
    }

    pub(super) async fn perform(&self, operation: Operation) -> Outcome {
        if self.level.get() < WORKERS {
            let cause = "not every voter and learner has been seen with a build that supports this";
            return Err(Refused(cause.into()));
        }
        if self.placement().table.nodes.is_empty() {
            return Err(Refused("this node has not caught up yet; try again".into()));
        }
        match operation {
            Operation::Progress(node) => Ok(json!(self.found(node).await?)),
            Operation::Drain(node, is_draining) => {
                self.placement().role(node).ok_or(NotFound)?;
                self.membership.edit_table(TableEdit::Drain(node, is_draining)).await?;
                Ok(json!(self.found(node).await?))
            }
            Operation::Remove { node, force } => self.remove(node, force).await,
            Operation::Demote(node) => self.demote(node).await,
        }
    }

    async fn found(&self, node: NodeId) -> Result<DrainProgress, OperationError> {
        self.progress(node).await.ok_or(NotFound)
    }

    async fn remove(&self, node: NodeId, force: bool) -> Outcome {
        tokio::time::sleep(RECONNECT.saturating_sub(self.start.elapsed())).await;
        let progress = self.found(node).await?;
        if progress.role == Role::Worker.name() && progress.up && !progress.drained && !force {
            let state = if progress.draining { "is still draining" } else { "is not drained" };
            return Err(Refused(format!("it runs and {state}; it holds {}", progress.left())));
        }
        self.membership.edit_table(TableEdit::RemoveWorker(node)).await?;
        let next = if progress.up { "; stop it" } else { "" };
        Ok(json!({ "done": format!("node {} is removed{next}", node.0) }))
    }

    async fn demote(&self, node: NodeId) -> Outcome {
        let placement = self.placement();
        let (mut staying, connected) = (placement.roster.voters(), self.client.members.connected());
        placement.role(node).ok_or(NotFound)?;
        staying.remove(&node);
        let up =
            staying.iter().filter(|id| **id == self.client.own || connected.contains(id)).count();
        if !staying.is_empty() && up <= staying.len() / 2 {
            return Err(Refused("a majority of the other voters is unreachable".into()));
        }
        let (from, edit) = (Some(placement.roster.version), Edit::Role(RoleChange::Demote(node)));
        self.membership.change(Change { from, edit }, Goal::Listed).await?;
        Ok(json!({ "done": format!("node {} is a worker", node.0) }))
    }
}
