//! Answers one question for every operation that lowers redundancy: is it safe to lose this node?

use quorate_contracts::NodeId;
use thiserror::Error;

use crate::{Sickness, Survey};

/// With fewer voters, the others are no majority.
const VOTERS_MIN: usize = 3;

/// What the cluster would lose of a node.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Loss {
    /// Its vote, for good. The node may be dead.
    Vote,
    /// Its process, for a while.
    Process {
        /// Whether the operator accepts an outage of a cluster that has too few voters.
        allow_downtime: bool,
    },
}

/// Why it is not safe.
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
    Sick(NodeId, Sickness),
    #[error("{0} has not caught up")]
    Behind(NodeId),
    #[error("{0} is becoming a voter")]
    Promoting(NodeId),
    #[error("{0}")]
    Shortfall(String),
}

/// Checks that the cluster keeps its majority and its data without a node.
pub fn may_lose(survey: Survey<'_>, node: NodeId, loss: Loss) -> Result<(), Obstacle> {
    match loss {
        Loss::Vote => keeps_majority(survey, node),
        Loss::Process { allow_downtime } => {
            check_voters(survey, node, allow_downtime)?;
            is_whole(survey, Some(node))
        }
    }
}

/// Checks that the other voters would be a majority, if they were all well.
pub(crate) fn check_voters(
    survey: Survey<'_>,
    node: NodeId,
    allow_downtime: bool,
) -> Result<(), Obstacle> {
    let voters = survey.view.placement.roster.voters();
    let stops_cluster = voters.contains(&node) && voters.len() < VOTERS_MIN;
    if stops_cluster && !allow_downtime { Err(Obstacle::TooFewVoters) } else { Ok(()) }
}

fn keeps_majority(survey: Survey<'_>, node: NodeId) -> Result<(), Obstacle> {
    let mut staying = survey.view.placement.roster.voters();
    staying.remove(&node);
    let is_well = |id: &&NodeId| survey.reports.get(id).is_some_and(|it| it.sickness.is_none());
    let has_majority = staying.iter().filter(is_well).count() > staying.len() / 2;
    if has_majority || staying.is_empty() { Ok(()) } else { Err(Obstacle::NoMajority) }
}

/// Checks that every node is up, and that all data has its replicas. `except` may be sick, because a
/// restart may be its cure.
pub(crate) fn is_whole(survey: Survey<'_>, except: Option<NodeId>) -> Result<(), Obstacle> {
    let placement = survey.view.placement;
    for node in placement.addresses().into_keys() {
        let report = survey.reports.get(&node).ok_or(Obstacle::Silent(node))?;
        if Some(node) == except {
            continue;
        }
        if let Some(sickness) = report.sickness {
            return Err(Obstacle::Sick(node, sickness));
        }
        // The last change of the records is the write by which a node shows that its disk works.
        let is_member = placement.roster.members.contains_key(&node);
        if report.records < survey.view.records.version() || is_member && !survey.is_through(node) {
            return Err(Obstacle::Behind(node));
        }
    }
    if let Some(promotion) = placement.table.promotion {
        return Err(Obstacle::Promoting(promotion.candidate));
    }
    let shortfall = survey.reports.values().find_map(|report| report.shortfall.clone());
    shortfall.map_or(Ok(()), |text| Err(Obstacle::Shortfall(text)))
}
