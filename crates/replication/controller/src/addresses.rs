//! A node is its id and its key. Its address and its names are data, which the node itself changes.

use quorate_contracts::NodeId;
use quorate_roster::{Change, Edit, Member};

use crate::Refusal::{NotYet, Refused};
use crate::joining::{Applicant, Enrolled};
use crate::{Refusal, RunId, Survey};

/// Returns the next change that records what a node says about itself, or `None` once all is
/// recorded. `run` is the run that says it, and `moved` gives a member another address.
///
/// The roster follows only a change of the node's own claim, so an operator's `node move` stays.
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
    // A copy of a member's directory lacks the entries that the member has acknowledged since.
    if survey.reports.get(&node).is_some_and(|report| report.run != run) {
        let listed = &enrolled.applicant.address;
        let cause = format!("node {} runs at {listed}, so this is a copy of it", node.0);
        return Err(Refused(cause));
    }
    // The roster comes first. Otherwise an interruption would leave nothing to show that it is due.
    let member = view.placement.roster.members.get(&node);
    let has_moved = enrolled.applicant.address != *address;
    if let Some(member) = member.filter(|member| has_moved && member.address != *address) {
        let joining = [(node, moved(member, address))].into();
        return Ok(Some(view.change(Edit::Merge { joining, leaving: [].into() })));
    }
    let enrolled = Enrolled { applicant: claim.clone(), ..enrolled };
    Ok(Some(view.store(enrolled.store(view.records, node))))
}
