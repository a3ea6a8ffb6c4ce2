//! Decides when a worker replaces a dead voter or fills a vacancy, and finishes or abandons each promotion.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use quorate_contracts::{NodeId, Time};
use quorate_roster::{NodeRow, Placement, Promotion, RoleChange};

use crate::levels::Level;
use crate::stored::voters_setting;
use crate::{Survey, View};

/// A promotion is abandoned if the candidate is unreachable for this long. That includes the time for its
/// restart.
const CANDIDATE_SILENCE: Duration = Duration::from_secs(15);
/// A promotion is abandoned if the candidate has not caught up in this time.
const CATCH_UP_MAX: Duration = Duration::from_secs(3_600);

/// When voters are replaced, and what a candidate needs.
#[derive(Clone, Copy, Debug, Default)]
pub struct Policy {
    /// How long a voter must have been dead. With `None`, voters are not replaced.
    pub delay: Option<Duration>,
    /// A candidate's minimum memory.
    pub memory_bytes: u64,
    /// A candidate's minimum disk size.
    pub disk_bytes: u64,
}

/// The leader's local state for promotions. It is safe to lose.
#[derive(Clone, Debug, Default)]
pub(crate) struct Replacer {
    /// When each worker last failed as a candidate. The others are tried first.
    failed: BTreeMap<NodeId, Time>,
    /// The candidate that is catching up, and since when this leader has waited for it.
    awaited: Option<(NodeId, Time)>,
}

/// Whether the cluster has fewer voters than an operator has set.
pub(crate) fn has_vacancy(view: View<'_>) -> bool {
    voters_setting(view.records).is_ok_and(|it| it > Some(view.placement.roster.voters().len()))
}

impl Replacer {
    /// Gives a worker the lowest priority among the candidates.
    pub(crate) fn pass_over(&mut self, now: Time, candidate: NodeId) {
        self.failed.insert(candidate, now);
    }

    /// Returns the promotion that replaces a dead voter, if one is due.
    pub(crate) fn replace(&mut self, policy: Policy, survey: Survey<'_>) -> Option<Promotion> {
        self.awaited = None;
        let delay = policy.delay?;
        let mut voters = survey.view.placement.roster.voters().into_iter();
        let dead = voters.find(|voter| is_dead(survey, *voter, delay))?;
        self.choose(policy, survey, Some(dead))
    }

    /// Returns the promotion of the best worker.
    pub(crate) fn choose(
        &mut self,
        policy: Policy,
        survey: Survey<'_>,
        replaces: Option<NodeId>,
    ) -> Option<Promotion> {
        let placement = survey.view.placement;
        self.failed.retain(|node, _| placement.table.nodes.contains_key(node));
        let voters = placement.roster.voters();
        let build = common_build(placement)?;
        let in_rack = |node| {
            let staying = voters.iter().filter(|voter| Some(**voter) != replaces);
            staying.filter(|voter| placement.rack(**voter) == placement.rack(node)).count()
        };
        let workers =
            placement.workers().filter(|(id, _)| survey.hears(*id) && !survey.view.is_revoked(*id));
        let fit = workers.filter(|(_, row)| policy.accepts(row) && row.registration.build == build);
        let (candidate, _) = fit.min_by_key(|(id, row)| {
            (self.failed.get(id), in_rack(*id), Reverse(row.registration.memory_bytes))
        })?;
        Some(Promotion { candidate, replaces })
    }

    /// Finishes or abandons the promotion that is under way, once either is due.
    pub(crate) fn advance(
        &mut self,
        now: Time,
        policy: Policy,
        survey: Survey<'_>,
        promotion: Promotion,
    ) -> Option<RoleChange> {
        let Promotion { candidate, replaces } = promotion;
        let view = survey.view;
        let since = self.awaited.filter(|(node, _)| *node == candidate).map_or(now, |(_, at)| at);
        self.awaited = Some((candidate, since));
        let is_silent = silence(survey, view.node, candidate) >= Some(CANDIDATE_SILENCE);
        let report = survey.reports.get(&candidate);
        let is_too_old = report.is_some_and(|it| it.build_level < Level::of(view).level);
        if is_silent || is_too_old || now.since(since) >= CATCH_UP_MAX {
            self.pass_over(now, candidate);
            return Some(RoleChange::Abandon(candidate));
        }
        let is_needless = |old| policy.delay.is_none() || survey.reports.contains_key(&old);
        let is_leaving = view.placement.is_draining(candidate) || view.is_revoked(candidate);
        if replaces.is_some_and(is_needless) || is_leaving {
            return Some(RoleChange::Abandon(candidate));
        }
        let is_ready = survey.has_converged(candidate);
        let is_upgrading = replaces.is_some() && common_build(view.placement).is_none();
        (is_ready && !is_upgrading && has_majority_after(survey, promotion))
            .then_some(RoleChange::Finish(candidate))
    }
}

impl Policy {
    fn accepts(&self, row: &NodeRow) -> bool {
        let it = &row.registration;
        it.is_eligible
            && !row.is_draining
            && it.memory_bytes >= self.memory_bytes
            && (it.disk_bytes == 0 || it.disk_bytes >= self.disk_bytes)
    }
}

fn silence(survey: Survey<'_>, witness: NodeId, node: NodeId) -> Option<Duration> {
    survey.reports.get(&witness)?.roster.silent_ms.get(&node).copied().map(Duration::from_millis)
}

/// A voter is dead if a majority has not heard it for `delay`. One that has never started is left to
/// the operator who has added it.
fn is_dead(survey: Survey<'_>, voter: NodeId, delay: Duration) -> bool {
    let placement = survey.view.placement;
    let voters = placement.roster.voters();
    let witnesses = voters.iter().filter(|it| silence(survey, **it, voter) >= Some(delay));
    witnesses.count() > voters.len() / 2
        && !survey.reports.contains_key(&voter)
        && placement.table.nodes.contains_key(&voter)
}

/// The build of all members, or `None` during an upgrade.
fn common_build(Placement { roster, table }: &Placement) -> Option<&str> {
    let rows = roster.members.keys().filter_map(|id| table.nodes.get(id));
    let builds: BTreeSet<&str> = rows.map(|row| &*row.registration.build).collect();
    if builds.len() == 1 { builds.first().copied() } else { None }
}

fn has_majority_after(survey: Survey<'_>, Promotion { candidate, replaces }: Promotion) -> bool {
    let mut voters = survey.view.placement.roster.voters();
    voters.insert(candidate);
    voters.retain(|voter| Some(*voter) != replaces);
    voters.iter().filter(|voter| survey.reports.contains_key(voter)).count() > voters.len() / 2
}
