//! Admits a node, and removes the dead one that it replaces.

use quorate_contracts::NodeId;
use quorate_roster::{Change, Edit, List, RecordEdit, Role, Section, TableEdit};
use serde::{Deserialize, Serialize};

use super::{Applicant, Enrolled, Invitation, JoinRole, Shape, TokenKey, last_id};
use crate::Refusal::{Denied, NotYet, Refused};
use crate::guard::{Loss, may_lose};
use crate::schema::check_section;
use crate::{Refusal, Survey, View};

/// The dead node that a joining node replaces.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Replaces {
    /// None.
    Nothing,
    /// The node with this id.
    Node(NodeId),
    /// The node with the new one's address, if there is one.
    SameAddress,
}

/// A request to join, from a host that has proved possession of its private key.
#[derive(Clone, Debug)]
pub struct Application {
    /// Its token.
    pub token: TokenKey,
    /// Its public key, address and host names.
    pub applicant: Applicant,
    /// The node that it replaces.
    pub replaces: Replaces,
}

/// The decision to admit a node.
#[derive(Clone, Debug)]
pub struct Admitted {
    /// Its id, once the edits are applied.
    pub node: NodeId,
    /// The edits that admit it.
    pub edits: Vec<RecordEdit>,
    /// The node that leaves the cluster. The edits may be proposed only if [`removal`] agrees.
    pub replaced: Option<NodeId>,
}

/// Decides on a join request. It is idempotent: a retry gets the same id, and does not use up the token
/// further.
pub fn admit(view: View<'_>, application: &Application) -> Result<Admitted, Refusal> {
    let View { records, placement, .. } = view;
    let Application { token, applicant, replaces } = application;
    if placement.table.nodes.is_empty() {
        return Err(NotYet("the node has not caught up yet".into()));
    }
    check_section(records, Section::NODES)?;
    Shape::wanted(records)?;
    let known = Enrolled::all(records).find(|it| it.1.applicant.public_key == applicant.public_key);
    let (node, role, used) = match known {
        Some((node, Enrolled { pending: Some(role), .. })) if placement.role(node).is_none() => {
            (node, role, None)
        }
        Some((node, _)) => return Err(Refused(format!("node {} has this key", node.0))),
        None => {
            let (role, used) = Invitation::redeem(records, token, view.unix_s)?;
            let id = placement.addresses().keys().map(|it| it.0).fold(last_id(records)?, u64::max);
            (NodeId(id + 1), role, Some(used))
        }
    };
    let replaced = find_replaced(view, applicant, *replaces)?;
    let role = match replaced.and_then(|it| placement.role(it)) {
        Some(Role::Voter | Role::Learner) if role == JoinRole::Worker => {
            return Err(Denied("a token for workers cannot replace a voter or a learner".into()));
        }
        Some(Role::Voter) => JoinRole::Voter,
        _ => role,
    };
    let enrolled = Enrolled {
        applicant: applicant.clone(),
        pending: Some(role),
        joined_unix_s: view.unix_s,
        cluster: view.cluster,
    };
    let edits = match used {
        Some(used) => enrolled.add(records, node).into_iter().chain([used]).collect(),
        None => vec![enrolled.store(records, node)],
    };
    Ok(Admitted { node, edits, replaced })
}

fn find_replaced(
    view: View<'_>,
    applicant: &Applicant,
    replaces: Replaces,
) -> Result<Option<NodeId>, Refusal> {
    let addresses = view.placement.addresses();
    let holder = addresses.iter().find(|(_, it)| **it == applicant.address).map(|(id, _)| *id);
    let replaced = match replaces {
        Replaces::Nothing => None,
        Replaces::Node(id) => Some(id),
        Replaces::SameAddress => holder,
    };
    if let Some(NodeId(id)) = holder.filter(|it| Some(*it) != replaced) {
        let address = &applicant.address;
        return Err(Refused(format!(
            "node {id} has the address {address}. If its data is lost, add `--replace {id}`"
        )));
    }
    match replaced {
        Some(node) if addresses.contains_key(&node) => Ok(Some(node)),
        Some(NodeId(id)) if id > last_id(view.records)? || id == 0 => {
            Err(Refused(format!("the cluster has no node {id}")))
        }
        // The node has been removed already, perhaps after an earlier attempt.
        _ => Ok(None),
    }
}

/// The change that removes a dead node of any role. The survey must include the members' reports.
pub fn removal(survey: Survey<'_>, node: NodeId) -> Result<Change, Refusal> {
    if survey.is_up(node) {
        return Err(Refused(format!("node {} is running; only a dead node is replaced", node.0)));
    }
    may_lose(survey, node, Loss::Vote).map_err(|obstacle| NotYet(obstacle.to_string()))?;
    Ok(survey.view.change(match survey.view.placement.role(node) {
        Some(Role::Voter | Role::Learner) => {
            Edit::Merge { joining: List::new(), leaving: [node].into() }
        }
        Some(Role::Worker) | None => Edit::Table(TableEdit::RemoveWorker(node)),
    }))
}
