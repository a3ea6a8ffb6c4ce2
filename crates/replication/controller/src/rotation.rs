//! Guards the last step of replacing the certificate authority. Until then, the old and the new
//! CAs are trusted together, so the replacement can also be abandoned.

use quorate_contracts::NodeId;
use quorate_roster::users::{Remedy, User};
use quorate_roster::{RecordEdit, Section};

use crate::Refusal::Refused;
use crate::joining::{self, Enrolled};
use crate::schema::check_section;
use crate::stored::users;
use crate::survey::names;
use crate::{Refusal, Survey};

/// The CAs that sign new certificates.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Issuers {
    /// For the member port, as in a node's report.
    pub members: String,
    /// For the client ports, as in a user's credential.
    pub clients: String,
}

/// Checks that no node and no user needs the former CAs. Returns an edit to commit with the retirement. The
/// edit conflicts with a concurrent join, so whichever commits second fails.
pub fn may_retire(survey: Survey<'_>, issuers: &Issuers) -> Result<RecordEdit, Refusal> {
    let view = survey.view;
    let mut nodes: Vec<NodeId> = view.placement.addresses().into_keys().collect();
    let is_awaited = |node: NodeId, enrolled: &Enrolled| {
        enrolled.pending.is_some() && view.placement.role(node).is_none()
    };
    let awaited = Enrolled::all(view.records).filter(|(node, it)| is_awaited(*node, it));
    nodes.extend(awaited.map(|(node, _)| node));
    nodes.retain(|node| survey.reports.get(node).is_none_or(|it| it.issuer != issuers.members));
    if !nodes.is_empty() {
        let nodes = names(&nodes);
        return Err(Refused(format!("these nodes are down or have not renewed yet: {nodes}")));
    }
    let stale = users_steps(&Vec::from_iter(users(view.records)), &issuers.clients);
    if !stale.is_empty() {
        return Err(Refused(stale.join("; ")));
    }
    check_section(view.records, Section::NODES)?;
    check_section(view.records, Section::USERS)?;
    Ok(joining::fence(view.records)?)
}

/// Lists the commands that users must run before the CAs other than `issuer` can be retired.
fn users_steps(users: &[User], issuer: &str) -> Vec<String> {
    let commands = [
        (Remedy::Renew, "renew"),
        (Remedy::RepeatRotation, "rotate --keep-old"),
        (Remedy::FinishRotation, "rotate --finish"),
    ];
    let step = |(remedy, command): (Remedy, &str)| {
        let stale = users.iter().filter(|user| needs(user, remedy, issuer));
        let stale = Vec::from_iter(stale.map(|user| user.name.as_str())).join(", ");
        (!stale.is_empty())
            .then(|| format!("these users still need `quorate user {command}`: {stale}"))
    };
    commands.into_iter().filter_map(step).collect()
}

/// Whether a user has a credential from another CA that needs this remedy. For a host's user, only the newest
/// credential counts, because the previous one is kept just for commands that are still running.
fn needs(user: &User, remedy: Remedy, issuer: &str) -> bool {
    let in_use = if user.host().is_some() { 1 } else { usize::MAX };
    let mut credentials = user.credentials.iter().rev().take(in_use);
    credentials.any(|it| it.issuer != issuer && user.remedy(it) == remedy)
}
