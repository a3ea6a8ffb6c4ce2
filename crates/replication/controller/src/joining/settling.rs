//! Promotes the new nodes that should vote, and revokes the certificates of removed ones.

use quorate_contracts::NodeId;
use quorate_roster::{
    Change, Edit, Placement, Promotion, RecordEdit, Records, Role, Section, TableEdit, node_name,
};

use super::{Enrolled, JoinRole, Shape};
use crate::levels::Level;
use crate::{Decision, Survey, View};

/// A node that has joined must start within this time.
const START_WITHIN_S: u64 = 86_400;
/// The number of revocations to keep. The certificates of older ones have usually expired.
const REVOCATIONS_MAX: usize = 20_000;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Due {
    /// Nothing is due yet, so the node must be checked again later.
    Wait,
    /// Replaces a join time that came from a clock far ahead. The wait would otherwise last as long as that
    /// clock's error, and no CA could be retired meanwhile.
    CorrectTime,
    Promote,
    /// Records that the node has its role under the current cluster id.
    Settle,
    Revoke,
}

/// Returns what remains to be done for a node. `voters` is the desired number of voters, or `None` if the
/// record with that number is malformed.
fn due(view: View<'_>, node: NodeId, enrolled: &Enrolled, voters: Option<usize>) -> Option<Due> {
    let placement = view.placement;
    let is_needed = Some(placement.roster.voters().len()) < voters;
    Some(match (placement.role(node), enrolled.pending) {
        // A disaster recovery has dropped the node. It may rejoin, so it is not revoked.
        (None, _) if enrolled.cluster != view.cluster => return None,
        (None, _) if placement.table.has_removed(node) => Due::Revoke,
        (None, Some(_)) if view.unix_s + START_WITHIN_S < enrolled.joined_unix_s => {
            Due::CorrectTime
        }
        (None, Some(_)) if view.unix_s < enrolled.joined_unix_s + START_WITHIN_S => Due::Wait,
        (None, _) => Due::Revoke,
        (Some(_), None) if enrolled.cluster == view.cluster => return None,
        (Some(Role::Voter), _) | (Some(_), None | Some(JoinRole::Worker)) => Due::Settle,
        _ if placement.table.promotion.is_some() || voters.is_none() => Due::Wait,
        (Some(Role::Worker), Some(role)) if role == JoinRole::Voter || is_needed => Due::Promote,
        _ => Due::Settle,
    })
}

fn all_due(view: View<'_>) -> impl Iterator<Item = (NodeId, Enrolled, Due)> {
    let voters = Shape::wanted(view.records).ok().map(|it| it.map_or(0, |shape| shape.voters));
    Enrolled::all(view.records).filter_map(move |(node, enrolled)| {
        let due = due(view, node, &enrolled, voters)?;
        Some((node, enrolled, due))
    })
}

/// The workers that registered although their certificates were revoked, as happens if one starts just as
/// `START_WITHIN_S` expires. No node accepts their connections.
fn revoked_workers(view: View<'_>) -> impl Iterator<Item = NodeId> {
    let workers = view.placement.workers().map(|(node, _)| node);
    workers.filter(move |node| view.is_revoked(*node))
}

/// The nodes that have joined, and have not started yet.
pub fn awaited(placement: &Placement, records: &Records) -> Vec<NodeId> {
    let ids = records.list(Section::NODES).filter_map(|(id, _)| id.parse().ok().map(NodeId));
    let unlisted = ids.filter(|node| placement.role(*node).is_none());
    unlisted
        .filter(|it| Enrolled::read(records, *it).is_some_and(|it| it.pending.is_some()))
        .collect()
}

/// The change that revokes a node, if it has joined but has not started yet.
pub fn dismissal(view: View<'_>, node: NodeId) -> Option<Change> {
    let is_awaited = awaited(view.placement, view.records).contains(&node);
    is_awaited.then(|| view.change(Edit::Records(revoke(view.records, node))))
}

pub(crate) fn has_work(view: View<'_>) -> bool {
    all_due(view).next().is_some() || revoked_workers(view).next().is_some()
}

/// Returns the changes that are due, apart from promotions.
pub(crate) fn decisions(view: View<'_>) -> Vec<Decision> {
    let decide = |(node, enrolled, due)| {
        let (edits, summary) = match due {
            Due::Wait | Due::Promote => return None,
            Due::Revoke => (revoke(view.records, node), "revoked a node's certificates"),
            Due::CorrectTime => {
                let corrected = Enrolled { joined_unix_s: view.unix_s, ..enrolled };
                (vec![corrected.store(view.records, node)], "corrected the time of a join")
            }
            Due::Settle => {
                let settled = Enrolled { pending: None, cluster: view.cluster, ..enrolled };
                (vec![settled.store(view.records, node)], "a new node has its role")
            }
        };
        let summary = format!("{summary}: {node}");
        Some(Decision { change: view.change(Edit::Records(edits)), summary })
    };
    let removals = revoked_workers(view).map(|node| Decision {
        change: view.change(Edit::Table(TableEdit::RemoveWorker(node))),
        summary: format!("removed {node}, which has started too late"),
    });
    all_due(view).filter_map(decide).chain(removals).collect()
}

/// Returns the promotion of the first new node that should vote, and can.
pub(crate) fn promotion(survey: Survey<'_>) -> Option<Promotion> {
    let view = survey.view;
    let can_vote = |node: &NodeId| {
        let row = view.placement.table.nodes.get(node).filter(|row| !row.is_draining);
        let registration = row.map(|row| &row.registration);
        survey.hears(*node)
            && registration.is_some_and(|it| it.is_eligible && it.level() >= Level::of(view).level)
    };
    let wanted = all_due(view).filter(|(_, _, due)| *due == Due::Promote);
    let candidate = wanted.map(|(node, ..)| node).filter(can_vote).min()?;
    Some(Promotion { candidate, replaces: None })
}

/// The edits that revoke a node's certificates, and stop their renewal.
fn revoke(records: &Records, node: NodeId) -> Vec<RecordEdit> {
    let all = || records.list(Section::REVOKED);
    let is_full = all().count() >= REVOCATIONS_MAX;
    let oldest = if is_full { all().min_by_key(|(_, it)| it.version) } else { None };
    let edits = [
        records.put(Section::REVOKED, &node_name(node), ""),
        records.delete(Section::NODES, &node.0.to_string()),
    ];
    edits.into_iter().chain(oldest.map(|(key, _)| records.delete(Section::REVOKED, key))).collect()
}
