//! Answers one question for every operation that lowers redundancy: is it safe to lose this node?

use std::collections::BTreeSet;

use quorate_contracts::NodeId;
use thiserror::Error;

use crate::{Impairment, Survey};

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
    Impaired(NodeId, Impairment),
    #[error("{0} does not hear {1}")]
    Cut(NodeId, NodeId),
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
            is_whole(survey, Some(node))?;
            let cut = cut_links(survey, node).into_iter().next();
            cut.map_or(Ok(()), |(deaf, unheard)| Err(Obstacle::Cut(deaf, unheard)))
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
    let is_well = |id: &&NodeId| survey.reports.get(id).is_some_and(|it| it.impairment.is_none());
    let mut well = BTreeSet::from_iter(staying.iter().filter(is_well).copied());
    let is_majority = |well: &BTreeSet<_>| well.len() > staying.len() / 2 || staying.is_empty();
    if !is_majority(&well) {
        return Err(Obstacle::NoMajority);
    }
    for (deaf, unheard) in cut_links(survey, node) {
        if well.contains(&unheard) && well.remove(&deaf) && !is_majority(&well) {
            return Err(Obstacle::Cut(deaf, unheard));
        }
    }
    Ok(())
}

/// The pairs of other voters that both answer, although the first does not hear the second.
fn cut_links(survey: Survey<'_>, except: NodeId) -> Vec<(NodeId, NodeId)> {
    let voters = survey.view.placement.roster.voters();
    let others = || survey.reports.iter().filter(|(id, _)| voters.contains(id) && **id != except);
    // A build without a controller lists no member.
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
        // The last change of the records is the write by which a node shows that its disk works.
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
