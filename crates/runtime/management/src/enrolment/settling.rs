//! The leader promotes the new nodes that should vote, and revokes the certificates of removed ones.
//! Each step follows from the records and the table, so a new leader needs nothing from the old one.

use std::rc::Rc;
use std::time::Duration;

use quorate_contracts::NodeId;
use quorate_roster::{Placement, Role};
use quorate_runtime::records::{Records, Section};

use super::{Enrolled, Enrolment, JoinRole, Shape, unix_s};
use crate::authority::{put, revoked};

const ROUND: Duration = Duration::from_millis(500);
/// A node that has joined must start within this time.
const START_WITHIN_S: u64 = 86_400;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Step {
    /// Something is due later.
    Wait,
    Promote,
    /// Records that the node has its role, in this cluster.
    Settle,
    Revoke,
}

/// Returns what remains to be done for a node.
pub(super) fn next_step(
    (node, enrolled): (NodeId, &Enrolled),
    placement: &Placement,
    voters: usize,
    (cluster, now_s): (u64, u64),
) -> Option<Step> {
    let is_needed = placement.roster.voters().len() < voters;
    Some(match (placement.role(node), enrolled.pending) {
        // A recovery has given it up, and it may come back.
        (None, _) if enrolled.cluster != cluster => return None,
        (None, _) if placement.table.has_removed(node) => Step::Revoke,
        (None, Some(_)) if now_s < enrolled.joined_unix_s + START_WITHIN_S => Step::Wait,
        (None, _) => Step::Revoke,
        (Some(_), None) if enrolled.cluster == cluster => return None,
        (Some(Role::Voter), _) | (Some(_), None | Some(JoinRole::Worker)) => Step::Settle,
        _ if placement.table.promotion.is_some() => Step::Wait,
        (Some(Role::Worker), Some(role)) if role == JoinRole::Voter || is_needed => Step::Promote,
        _ => Step::Settle,
    })
}

impl Enrolment {
    pub(super) async fn keep_settled(self: Rc<Self>) {
        let (mut records, mut placement) =
            (self.records.watch(), self.reporter.client().members.watch());
        loop {
            records.mark_unchanged();
            placement.mark_unchanged();
            if self.steps(&self.records.current()).is_empty() {
                tokio::select! { _ = records.changed() => {}, _ = placement.changed() => {} }
            } else if self.roles.may_decide().await {
                self.settle().await;
            }
            tokio::time::sleep(ROUND).await;
        }
    }

    fn steps(&self, records: &Records) -> Vec<(Step, NodeId, Enrolled)> {
        let (placement, now) = (self.placement(), (self.cluster.0, unix_s()));
        let voters = Shape::read(records).map_or(0, |shape| shape.voters);
        let step = |(id, it)| Some((next_step((id, &it), &placement, voters, now)?, id, it));
        let mut steps: Vec<_> = Enrolled::all(records).filter_map(step).collect();
        steps.sort_by_key(|(_, node, _)| *node);
        steps
    }

    async fn settle(&self) {
        let records = self.records.current();
        for (step, node, enrolled) in self.steps(&records) {
            let edits = match step {
                Step::Promote if self.roles.promote_joined(node).await => return,
                Step::Promote | Step::Wait => continue,
                Step::Revoke => revoked::node(&records, node),
                Step::Settle => {
                    let settled = Enrolled { pending: None, cluster: self.cluster.0, ..enrolled };
                    vec![put(&records, Section::NODES, &node.0.to_string(), &settled)]
                }
            };
            match self.records.commit(edits).await {
                Ok(()) if step == Step::Revoke => {
                    tracing::info!(%node, "revoked a node's certificates")
                }
                Ok(()) => {}
                Err(_) => return,
            }
        }
    }
}
