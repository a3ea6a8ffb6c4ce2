//! Answers one question for every operation that lowers redundancy: is it safe to lose this node?

use std::collections::BTreeSet;

use quorate_contracts::NodeId;
use quorate_roster::{Convergence, Departure, List};
use thiserror::Error;

use crate::operation::Operation;
use crate::{Impairment, Survey};

/// With fewer voters than this, stopping one loses the quorum.
const VOTERS_MIN: usize = 3;

/// The way in which the cluster would lose a node.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Loss {
    /// The node stops voting permanently. It may be dead already.
    Vote,
    /// The node's process is down temporarily, as in a restart.
    Process {
        /// Whether the operator accepts an outage of a cluster that has too few voters.
        allow_downtime: bool,
    },
}

/// A membership change that a client has requested through any command or protocol.
#[derive(Clone, Copy, Debug)]
pub struct MemberChange<'a> {
    /// The members after the change.
    pub members: &'a List,
    /// The stage that the groups must be able to reach with the running nodes.
    pub stage: Convergence,
    /// The running nodes that try to connect, but are not members yet.
    pub applicants: &'a BTreeSet<NodeId>,
}

/// The reason why an operation is unsafe.
#[derive(Clone, PartialEq, Eq, Debug, Error)]
#[expect(missing_docs, reason = "the messages say it")]
pub enum Obstacle {
    #[error("with fewer than three voters, the cluster is down during each restart")]
    TooFewVoters,
    #[error("a majority of the other voters is unreachable")]
    NoMajority,
    #[error("{0} does not answer")]
    Silent(NodeId),
    #[error("{0} {1}")]
    Impaired(NodeId, Impairment),
    #[error("{0} does not hear {1}")]
    Cut(NodeId, NodeId),
    #[error("{0} has not caught up")]
    Behind(NodeId),
    #[error("{0} is becoming a voter")]
    Promoting(NodeId),
    #[error("a rolling restart is under way")]
    Restarting,
    #[error("{0}")]
    Shortfall(String),
}

/// Checks that the cluster keeps its majority and its data without a node.
pub fn may_lose(survey: Survey<'_>, node: NodeId, loss: Loss) -> Result<(), Obstacle> {
    let mut others = survey.view.placement.roster.voters();
    others.remove(&node);
    match loss {
        Loss::Vote => keeps_majority(survey, &others, healthy_nodes(survey)),
        Loss::Process { allow_downtime } => {
            check_voters(survey, node, allow_downtime)?;
            is_whole(survey, Some(node))?;
            let cut = cut_links(survey, &others).into_iter().next();
            cut.map_or(Ok(()), |(deaf, unheard)| Err(Obstacle::Cut(deaf, unheard)))
        }
    }
}

/// Checks that a membership change can finish, and leaves a healthy majority. The survey must include the
/// members' reports. For the check of their data, see [`departure`].
pub fn may_change(survey: Survey<'_>, change: MemberChange<'_>) -> Result<(), Obstacle> {
    let roster = &survey.view.placement.roster;
    let old = roster.voters();
    let new =
        BTreeSet::from_iter(change.members.iter().filter(|(_, it)| it.votes).map(|(id, _)| *id));
    let is_ready = |node: &NodeId| {
        old.contains(node) || change.applicants.contains(node) || survey.has_converged(*node)
    };
    let late = Vec::from_iter(new.iter().copied().filter(|node| !is_ready(node)));
    match (change.stage, late.first()) {
        (Convergence::Complete, Some(node)) => return Err(Obstacle::Behind(*node)),
        (Convergence::Settled, _) if 2 * late.len() >= new.len() => {
            return Err(Obstacle::NoMajority);
        }
        _ => {}
    }
    let mut well = &healthy_nodes(survey) | change.applicants;
    // A new address may be wrong. While all voters are healthy, that is the operator's risk. Otherwise a
    // voter whose address changes does not count towards the majority.
    let mut moving = &(&old & &new) & &well;
    moving.retain(|it| {
        !old.is_subset(&well) && roster.members[it].address != change.members[it].address
    });
    if moving.is_empty() && !old.difference(&new).any(|node| survey.is_up(*node)) {
        return Ok(());
    }
    if let Some(Operation::Restart(_)) = Operation::current(survey.view) {
        return Err(Obstacle::Restarting);
    }
    well.retain(|node| !moving.contains(node));
    keeps_majority(survey, &new, well)
}

/// Describes the removal of these nodes, so that the services can check it for data loss.
pub fn departure(survey: Survey<'_>, leaving: BTreeSet<NodeId>) -> Departure {
    let nodes = survey.view.placement.addresses().into_keys();
    let running = BTreeSet::from_iter(nodes.filter(|node| survey.is_up(*node)));
    Departure { down: &leaving - &running, staying: &running - &leaving, leaving }
}

/// Checks that the other voters would be a majority, if they were all healthy.
pub(crate) fn check_voters(
    survey: Survey<'_>,
    node: NodeId,
    allow_downtime: bool,
) -> Result<(), Obstacle> {
    let voters = survey.view.placement.roster.voters();
    let stops_cluster = voters.contains(&node) && voters.len() < VOTERS_MIN;
    if stops_cluster && !allow_downtime { Err(Obstacle::TooFewVoters) } else { Ok(()) }
}

fn healthy_nodes(survey: Survey<'_>) -> BTreeSet<NodeId> {
    survey.reports.iter().filter(|(_, it)| it.impairment.is_none()).map(|(id, _)| *id).collect()
}

fn keeps_majority(
    survey: Survey<'_>,
    staying: &BTreeSet<NodeId>,
    mut well: BTreeSet<NodeId>,
) -> Result<(), Obstacle> {
    well.retain(|node| staying.contains(node));
    let is_majority = |well: &BTreeSet<_>| well.len() > staying.len() / 2 || staying.is_empty();
    if !is_majority(&well) {
        return Err(Obstacle::NoMajority);
    }
    for (deaf, unheard) in cut_links(survey, staying) {
        if well.contains(&unheard) && well.remove(&deaf) && !is_majority(&well) {
            return Err(Obstacle::Cut(deaf, unheard));
        }
    }
    Ok(())
}

/// Finds partitions among the remaining voters: pairs that have both reported, where the first does not hear
/// the second.
fn cut_links(survey: Survey<'_>, staying: &BTreeSet<NodeId>) -> Vec<(NodeId, NodeId)> {
    let voters = survey.view.placement.roster.voters();
    let others = || survey.reports.iter().filter(|(id, _)| staying.contains(id));
    // A build that predates the controller reports no peers at all, which is not a partition.
    let listeners = others().filter(|(_, report)| !report.hears.is_disjoint(&voters));
    let mut cut = Vec::new();
    for (id, report) in listeners {
        let unheard = others().filter(|(other, _)| *other != id && !report.hears.contains(other));
        cut.extend(unheard.map(|(other, _)| (*id, *other)));
    }
    cut
}

/// Checks that every node is up, and that all data has its replicas. `except` may be impaired, because a
/// restart may repair it.
pub(crate) fn is_whole(survey: Survey<'_>, except: Option<NodeId>) -> Result<(), Obstacle> {
    let placement = survey.view.placement;
    for node in placement.addresses().into_keys() {
        let report = survey.reports.get(&node).ok_or(Obstacle::Silent(node))?;
        if Some(node) == except {
            continue;
        }
        if let Some(impairment) = report.impairment {
            return Err(Obstacle::Impaired(node, impairment));
        }
        // An operation writes a record before each step. A node that has applied the latest write has shown
        // that its disk works.
        let is_member = placement.roster.members.contains_key(&node);
        if report.records < survey.view.records.version()
            || is_member && !survey.has_converged(node)
        {
            return Err(Obstacle::Behind(node));
        }
    }
    if let Some(promotion) = placement.table.promotion {
        return Err(Obstacle::Promoting(promotion.candidate));
    }
    let shortfall = survey.reports.values().find_map(|report| report.shortfall.clone());
    shortfall.map_or(Ok(()), |text| Err(Obstacle::Shortfall(text)))
}
