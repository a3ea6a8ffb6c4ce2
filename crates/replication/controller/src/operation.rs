//! Mutual exclusion for the operations that lower redundancy, and the simplest such operation: a demotion.
//!
//! An operation begins with a compare-and-set on one record, so if two begin concurrently, one is refused.

use quorate_contracts::NodeId;
use quorate_roster::{Change, Edit, MalformedRecord, Role, RoleChange, Section};
use serde::{Deserialize, Serialize};

use crate::Refusal::Refused;
use crate::guard::{Loss, may_lose};
use crate::restarts::Restart;
use crate::stored::{put, read, voters_setting};
use crate::{Refusal, Survey, View};

pub(crate) const KEY: &str = "operation";

/// The record of the current or the last operation.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Operation {
    Restart(Restart),
    /// A demotion. It ends as soon as the roster's version differs from `roster`, for whatever reason.
    Demote {
        node: NodeId,
        roster: u64,
    },
}

impl Operation {
    pub(crate) fn last(view: View<'_>) -> Result<Option<Self>, MalformedRecord> {
        read(view.records, Section::CONTROLLER, KEY)
    }

    /// The operation in progress. If its record is malformed, none proceeds and none begins.
    pub(crate) fn current(view: View<'_>) -> Option<Self> {
        Self::last(view).ok()?.filter(|operation| match operation {
            Self::Restart(restart) => restart.end.is_none() && restart.cluster == view.cluster,
            Self::Demote { roster, .. } => *roster == view.placement.roster.version.0,
        })
    }

    /// Returns the change that begins this operation. Fails while another operation is in progress.
    pub(crate) fn begin(&self, view: View<'_>) -> Result<Change, Refusal> {
        Self::last(view)?;
        match Self::current(view).filter(|current| current != self) {
            None => Ok(self.store(view)),
            Some(Self::Demote { node, .. }) => Err(Refused(format!("{node} is being demoted"))),
            Some(Self::Restart(_)) => Err(Refused(
                "a rolling restart is under way; wait for it, or run `quorate restart --cancel`"
                    .into(),
            )),
        }
    }

    pub(crate) fn store(&self, view: View<'_>) -> Change {
        view.store(put(view.records, Section::CONTROLLER, KEY, self))
    }
}

/// The two changes that make a member a worker. If the second is lost, the leader makes it.
#[derive(Clone, Debug)]
pub struct Demotion {
    /// Records the demotion as the current operation, which excludes all others.
    pub wish: Change,
    /// Changes the roster. It may be proposed only once the first change has been applied.
    pub change: Change,
}

/// Decides on an operator's request to make a voter or a learner a worker.
pub fn demote(survey: Survey<'_>, node: NodeId) -> Result<Demotion, Refusal> {
    let view = survey.view;
    view.placement.check(RoleChange::Demote(node)).map_err(|cause| Refused(cause.into()))?;
    let voters = view.placement.roster.voters().len();
    if view.placement.role(node) == Some(Role::Voter)
        && let Some(wanted) = voters_setting(view.records)?.filter(|wanted| voters <= *wanted)
    {
        return Err(Refused(format!(
            "the setting `voters` is {wanted}; lower it, or first promote a worker"
        )));
    }
    let change = demotion(survey, node)?;
    let roster = view.placement.roster.version.0;
    Ok(Demotion { wish: Operation::Demote { node, roster }.begin(view)?, change })
}

pub(crate) fn demotion(survey: Survey<'_>, node: NodeId) -> Result<Change, Refusal> {
    may_lose(survey, node, Loss::Vote).map_err(|obstacle| Refused(obstacle.to_string()))?;
    Ok(survey.view.change(Edit::Role(RoleChange::Demote(node))))
}
