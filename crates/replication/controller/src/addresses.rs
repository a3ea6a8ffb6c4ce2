//! Records a node's new address or host names. A node is identified by its id and its key, so it can change
//! both its address and its names by itself.

use quorate_contracts::NodeId;
use quorate_roster::{Change, Edit, Member};

use crate::Refusal::{NotYet, Refused};
use crate::joining::{Applicant, Enrolled};
use crate::{Refusal, RunId, Survey};

/// Returns the next change that records the address and names in `claim`, or `None` once they are recorded.
/// `run` identifies the process that sent the claim. `moved` returns a member's roster entry with a new
/// address.
///
/// The roster is updated only when the node's own claim changes, so an address that an operator has set with
/// `node move` is not overwritten.
pub fn next_change(
    survey: Survey<'_>,
    node: NodeId,
    run: RunId,
    claim: &Applicant,
    moved: impl FnOnce(&Member, &str) -> Member,
) -> Result<Option<Change>, Refusal> {
    let view = survey.view;
    let enrolled = Enrolled::read(view.records, node);
    let enrolled = enrolled.ok_or_else(|| NotYet(format!("node {} is not known here", node.0)))?;
    if enrolled.applicant == *claim {
        return Ok(None);
    }
    let address = &claim.address;
    let mut others = view.placement.addresses().into_iter().filter(|(id, _)| *id != node);
    if let Some((other, _)) = others.find(|(_, taken)| taken == address) {
        return Err(Refused(format!("node {} has the address {address}", other.0)));
    }
    // Refuse a second process with the same id. It runs on a copy of the data directory, which lacks the
    // entries that the original has acknowledged since the copy was made.
    if survey.reports.get(&node).is_some_and(|report| report.run != run) {
        let listed = &enrolled.applicant.address;
        let cause = format!("node {} runs at {listed}, so this is a copy of it", node.0);
        return Err(Refused(cause));
    }
    // Update the roster before the node's record. In the other order, the record would match the claim after
    // an interruption, and the roster would never be updated.
    let member = view.placement.roster.members.get(&node);
    let has_moved = enrolled.applicant.address != *address;
    if let Some(member) = member.filter(|member| has_moved && member.address != *address) {
        let joining = [(node, moved(member, address))].into();
        return Ok(Some(view.change(Edit::Merge { joining, leaving: [].into() })));
    }
    let enrolled = Enrolled { applicant: claim.clone(), ..enrolled };
    Ok(Some(view.store(enrolled.store(view.records, node))))
}
