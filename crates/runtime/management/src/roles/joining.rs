//! The changes of roles that follow from `quorate join`.

use quorate_contracts::{GroupId, NodeId};
use quorate_roster::{Change, Edit, List, NotChanged, Promotion, Role, RoleChange, TableEdit};
use quorate_runtime::membership::Goal;
use quorate_runtime::records::RecordError;

use super::Roles;
use super::operations::RECONNECT;

impl Roles {
    /// Whether this node leads the system group and has caught up, and all groups have its roster.
    pub(crate) async fn may_decide(&self) -> bool {
        let groups = self.client.inbox.status().await.map(|it| it.groups).unwrap_or_default();
        let system = groups.iter().find(|it| it.id == GroupId::SYSTEM.0);
        // A restarted node can win an election before it has replayed its log. Its table then lacks
        // the workers, which would look removed.
        system.is_some_and(|it| it.role == "leader" && it.applied == it.last)
            && self.membership.is_through().await == Some((self.placement().roster.version, true))
    }

    /// Begins a worker's promotion, if it is connected. Returns whether the promotion has begun.
    pub(crate) async fn promote_joined(&self, candidate: NodeId) -> bool {
        let edit = Edit::Role(RoleChange::Begin(Promotion { candidate, replaces: None }));
        let Some(row) = self.placement().table.nodes.get(&candidate).cloned() else { return false };
        let change = Change { from: Some(self.placement().roster.version), edit };
        row.registration.is_eligible
            && !row.is_draining
            && self.links.peers().contains(&candidate)
            && self.membership.change(change, Goal::Listed).await.is_ok()
    }

    /// Whether any voter is connected to a node.
    pub(crate) async fn is_up(&self, node: NodeId) -> bool {
        tokio::time::sleep(RECONNECT.saturating_sub(self.start.elapsed())).await;
        self.progress(node).await.is_some_and(|progress| progress.up)
    }

    /// Removes a node of any role.
    pub(crate) async fn remove_dead(&self, node: NodeId) -> Result<(), RecordError> {
        let placement = self.placement();
        let removed = match placement.role(node) {
            None => Ok(()),
            Some(Role::Worker) => self.membership.edit_table(TableEdit::RemoveWorker(node)).await,
            Some(Role::Voter | Role::Learner) => {
                let edit = Edit::Merge { joining: List::new(), leaving: [node].into() };
                let change = Change { from: Some(placement.roster.version), edit };
                self.membership.change(change, Goal::Listed).await.map(drop)
            }
        };
        removed.map_err(|reason| match reason {
            NotChanged::InProgress | NotChanged::NoQuorum => RecordError::Conflict,
            reason => reason.into(),
        })
    }
}
