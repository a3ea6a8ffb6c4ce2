//! The operations that an operator can request from the controller through any admin port.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_contracts::{NodeId, wire_format};
use quorate_controller::draining::DrainProgress;
use quorate_controller::guard::departure;
use quorate_controller::joining::dismissal;
use quorate_controller::levels::{self, Level};
use quorate_controller::operation::{Demotion, demote};
use quorate_controller::restarts::{self, Restart};
use quorate_controller::{Refusal, View};
use quorate_roster::{
    Change, Convergence, Edit, Goal, List, NotChanged, Placement, Role, TableEdit,
};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::SkipRequest;
use crate::Node;
use crate::calls::{Call, RoleRequest};
use crate::effects::{Effect, Query};

use OperationError::{NotFound, Refused, Unknown};

const ATTEMPTS: usize = 10;
const PAUSE: Duration = Duration::from_millis(200);
const DEMOTION_TIMEOUT: Duration = Duration::from_secs(3);

/// An operation on a node, or on all of them.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Operation {
    /// Returns its [`DrainProgress`].
    Progress(NodeId),
    /// Starts or stops draining it, and returns its [`DrainProgress`].
    Drain(NodeId, bool),
    /// Removes a node from the cluster.
    Remove {
        /// The node.
        node: NodeId,
        /// Whether to accept the loss of the data that only it holds.
        force: bool,
    },
    /// Makes a voter or learner a worker.
    Demote(NodeId),
    /// Begins a rolling restart with this `RestartRequest` in JSON, and returns its id.
    Restart(String),
    /// Returns the [`RestartProgress`].
    RestartProgress,
    /// Ends the rolling restart after the current node.
    CancelRestart,
    /// Holds the level, and returns the [`Level`].
    HoldLevel,
    /// Ends the hold, and returns the new [`Level`].
    FinishUpgrade,
    /// Skips the entry at which a group is parked, and returns [`Skipped`](super::Skipped).
    Skip(SkipRequest),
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
    5 => Restart(wish),
    6 => RestartProgress,
    7 => CancelRestart,
    8 => HoldLevel,
    9 => FinishUpgrade,
    10 => Skip(wish),
});

/// The reply to a change that has no other result.
#[derive(Serialize, Deserialize)]
pub struct Completed {
    /// A human-readable description of the result.
    pub done: String,
}

/// The reply to [`Operation::Restart`].
#[derive(Serialize, Deserialize)]
pub struct RestartBegun {
    /// The id of the [`Restart`].
    pub id: u64,
}

/// The state of the current or the last rolling restart.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct RestartProgress {
    /// Its record.
    pub restart: Option<Restart>,
    /// The reason why it cannot take its next step.
    pub waits_for: Option<String>,
}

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
    /// The role of each node.
    pub roles: BTreeMap<NodeId, Role>,
}

type Outcome = Result<Value, OperationError>;

impl Node {
    /// Lists the nodes' roles.
    pub fn roles(&self) -> RoleList {
        let placement = self.placement();
        let role = |id: NodeId| Some((id, placement.role(id)?));
        RoleList {
            roster_version: placement.roster.version.0,
            table_version: placement.table.version.0,
            roles: placement.addresses().into_keys().filter_map(role).collect(),
        }
    }

    /// Performs an operation, through a voter if this node is a worker.
    pub async fn operate(&self, operation: Operation) -> Outcome {
        if !self.config.is_worker {
            return self.perform(operation).await;
        }
        let voter = self.observed().linked.first().copied();
        let voter = voter.ok_or_else(|| Refused("this worker reaches no voter".into()))?;
        let call = Call::Roles(RoleRequest::Operate(operation));
        let json = self.call(voter, call, Operation::TIMEOUT).await;
        let answer = json.and_then(|json| serde_json::from_slice(&json).ok());
        answer.unwrap_or_else(|| Err(Unknown(format!("voter {} did not answer", voter.0))))
    }

    pub(crate) async fn perform(&self, operation: Operation) -> Outcome {
        if self.placement().table.nodes.is_empty() {
            return Err(Refused("this node has not caught up yet; try again".into()));
        }
        let mut attempts = 1..ATTEMPTS;
        loop {
            match self.attempt(&operation).await {
                Err(Attempt::NotYet(_)) if attempts.next().is_some() => self.sleep(PAUSE).await,
                Err(Attempt::NotYet(cause)) => return Err(Refused(cause)),
                Err(Attempt::Failed(error)) => return Err(error),
                Ok(answer) => return Ok(answer),
            }
        }
    }

    async fn attempt(&self, operation: &Operation) -> Result<Value, Attempt> {
        match *operation {
            Operation::Progress(node) => Ok(json!(self.require_progress(node).await?)),
            Operation::Drain(node, is_draining) => {
                self.placement().role(node).ok_or(NotFound)?;
                if is_draining {
                    let lack = self.ask(|done| Effect::Query(Query::LackOfRoom(node, done))).await;
                    lack.map_or(Ok(()), |cause| Err(Refused(cause)))?;
                }
                self.edit_table(TableEdit::Drain(node, is_draining)).await?;
                Ok(json!(self.require_progress(node).await?))
            }
            Operation::Remove { node, force } => self.remove(node, force).await,
            Operation::Demote(node) => self.demote(node).await,
            Operation::Restart(ref wish) => self.begin_restart(wish).await,
            Operation::RestartProgress => Ok(json!(self.restart_progress().await)),
            Operation::CancelRestart => {
                let change = restarts::stop(self.local_state().view(), "it was cancelled");
                let change = change.ok_or_else(|| Refused("no restart is under way".into()))?;
                self.propose(change).await?;
                Ok(json!(Completed { done: "no further node is restarted".into() }))
            }
            Operation::Skip(ref wish) => Ok(json!(self.skip(wish).await?)),
            Operation::HoldLevel => {
                let known = self.local_state();
                self.store_level(known.view(), levels::hold(known.view())).await
            }
            Operation::FinishUpgrade => {
                let known = self.survey_all().await;
                self.store_level(known.view(), levels::finish(known.survey())?).await
            }
        }
    }

    async fn require_progress(&self, node: NodeId) -> Result<DrainProgress, OperationError> {
        self.progress(node).await.ok_or(NotFound)
    }

    async fn remove(&self, node: NodeId, force: bool) -> Result<Value, Attempt> {
        self.wait_for_connections().await;
        let dismissal = dismissal(self.local_state().view(), node);
        if let Some(change) = dismissal {
            self.propose(change).await?;
            return Ok(json!(Completed { done: format!("node {} is removed", node.0) }));
        }
        // The command may be a retry. Do not answer "no such node" while a group still needs the node's vote.
        let Placement { roster, table } = self.placement();
        if table.has_removed(node) && !self.wait_for_groups(roster.version, Goal::Listed).await {
            let cause = format!("some groups may still need node {}; keep it running", node.0);
            return Err(Unknown(cause).into());
        }
        let progress = self.require_progress(node).await?;
        let (change, departure) = if progress.role == Role::Worker {
            let change = progress.removal(force)?;
            (change, departure(self.survey_members().await.survey(), [node].into()))
        } else {
            let roster = self.placement().roster;
            let edit = Edit::Merge { joining: List::new(), leaving: [node].into() };
            let staying = edit.applied_to(&roster.members).ok_or(NotChanged::InvalidMembership)?;
            let departure = self.check_majority(&staying, Convergence::Waiting).await?;
            (Change { from: Some(roster.version), edit }, departure)
        };
        if !force {
            self.check_data(&departure).await?;
        }
        self.propose(change).await?;
        let next = if progress.up { "; stop it" } else { "" };
        Ok(json!(Completed { done: format!("node {} is removed{next}", node.0) }))
    }

    async fn demote(&self, node: NodeId) -> Result<Value, Attempt> {
        self.placement().role(node).ok_or(NotFound)?;
        let Demotion { wish, change } = demote(self.survey_members().await.survey(), node)?;
        self.propose(wish).await?;
        // Ignore a failure: the leader also proposes this change, and may win the race.
        _ = self.propose(change).await;
        let has_left = || !self.observed().placement.roster.members.contains_key(&node);
        if self.timeout(DEMOTION_TIMEOUT, self.until(has_left)).await.is_none() {
            return Err(Unknown("the demotion has begun, but is not finished".into()).into());
        }
        Ok(json!(Completed { done: format!("node {} is a worker", node.0) }))
    }

    async fn begin_restart(&self, wish: &str) -> Result<Value, Attempt> {
        let wish = serde_json::from_str(wish);
        let wish = wish.map_err(|error| Refused(format!("the request is malformed: {error}")))?;
        let (id, change) = restarts::begin(self.local_state().survey(), wish)?;
        if let Some(change) = change {
            self.propose(change).await?;
        }
        Ok(json!(RestartBegun { id }))
    }

    async fn restart_progress(&self) -> RestartProgress {
        let known = self.survey_all().await;
        let restart = restarts::last(known.view());
        let running = restart.as_ref().filter(|restart| restart.end.is_none());
        RestartProgress { waits_for: running.and_then(|it| it.obstacle(known.survey())), restart }
    }

    async fn store_level(&self, view: View<'_>, level: Level) -> Result<Value, Attempt> {
        self.propose(level.store(view)).await?;
        Ok(json!(level))
    }

    /// The cluster's level, as this node knows it.
    pub fn level(&self) -> Level {
        let known = Level::of(self.local_state().view());
        Level { is_held: known.is_held || self.holds_level.get(), ..known }
    }
}

/// Why one attempt at an operation has failed.
pub(super) enum Attempt {
    /// The attempt was based on a stale view, or hit a transient obstacle. It is retried.
    NotYet(String),
    Failed(OperationError),
}

impl From<OperationError> for Attempt {
    fn from(error: OperationError) -> Self {
        Self::Failed(error)
    }
}

impl From<NotChanged> for Attempt {
    fn from(reason: NotChanged) -> Self {
        match reason {
            NotChanged::OtherVersion => Self::NotYet("another change came first; try again".into()),
            _ => Self::Failed(reason.into()),
        }
    }
}

impl From<Refusal> for Attempt {
    fn from(refusal: Refusal) -> Self {
        match refusal {
            Refusal::NotYet(cause) => Self::NotYet(cause),
            _ => Self::Failed(Refused(refusal.to_string())),
        }
    }
}
