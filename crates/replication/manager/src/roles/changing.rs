//! Changes the members, and waits for the groups. A caller that gets a success may shut a removed node down.
//!
//! A change is checked before it is logged, and is never rolled back: a removal revokes certificates
//! and gives up replicas at once. If a node fails after the check, the change stays pending.

use std::time::Duration;

use quorate_roster::{Change, Edit, Goal, NotChanged, Roster, RosterVersion};

use crate::Node;
use crate::effects::Effect;

const PAUSE: Duration = Duration::from_millis(20);

impl Node {
    /// Changes the members for a client of any protocol, if the guard agrees.
    pub async fn change_members(&self, change: Change, goal: Goal) -> Result<Roster, NotChanged> {
        let Roster { version, members, .. } = self.placement().roster;
        if change.from.is_some_and(|from| from != version) {
            return Err(NotChanged::OtherVersion);
        }
        let after = change.edit.applied_to(&members).ok_or(NotChanged::InvalidMembership)?;
        self.guard(&after, goal.reachable_stage()).await?;
        self.carry_out(Change { from: Some(version), ..change }, goal).await
    }

    /// Proposes a change of the members that has passed the guard.
    pub(crate) async fn carry_out(&self, change: Change, goal: Goal) -> Result<Roster, NotChanged> {
        // A role change does not fail if the groups are slow, because its caller tracks the progress itself.
        let changes_role = matches!(change.edit, Edit::Role(_));
        let roster = self.ask(|done| Effect::Propose(change, done)).await?;
        let is_done = self.wait_for_groups(roster.version, goal).await;
        if is_done || changes_role { Ok(roster) } else { Err(NotChanged::Unknown) }
    }

    /// Returns whether the groups have met the goal for this version of the roster in time.
    pub(super) async fn wait_for_groups(&self, version: RosterVersion, goal: Goal) -> bool {
        let (stage, timeout) = goal.awaited_stage();
        let deadline = self.now() + timeout;
        while let Some(progress) = self.group_progress().await {
            if progress.has_reached(version, stage) {
                return true;
            }
            if self.now() >= deadline {
                return progress.has_reached(version, goal.sufficient_stage());
            }
            self.sleep(PAUSE).await;
        }
        false
    }
}
