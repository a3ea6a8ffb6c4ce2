//! Decides when a dead voter is replaced and by which worker, and takes each promotion to its end.
//!
//! The system group's leader asks about once a second. Its answer follows from the table and from
//! fresh reports, so a new leader needs nothing from the old one.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use quorate_contracts::{NodeId, Time, wire_format};

use super::{Promotion, RoleChange};
use crate::list::RosterVersion;
use crate::placement::{NodeRow, Placement};

/// A candidate is given up after this long a silence. It needs some of that time to restart.
const CANDIDATE_SILENCE: Duration = Duration::from_secs(15);
/// A candidate is given up if it has not caught up in this time.
const CATCH_UP_MAX: Duration = Duration::from_secs(3_600);

/// When voters are replaced, and what a candidate needs.
#[derive(Clone, Copy, Debug, Default)]
pub struct Policy {
    /// How long a voter must have been dead. With `None`, voters are not replaced.
    pub delay: Option<Duration>,
    /// The least memory of a candidate.
    pub memory_bytes: u64,
    /// The least size of its disk.
    pub disk_bytes: u64,
}

/// What a member tells the leader.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Report {
    /// The version of its roster.
    pub version: RosterVersion,
    /// Whether it has caught up in every group, and each group has committed that roster.
    pub is_through: bool,
    /// How long each member that it does not hear has been silent.
    pub silent_ms: BTreeMap<NodeId, u64>,
}

/// What the leader knows.
#[derive(Clone, Copy, Debug)]
pub struct Survey<'a> {
    /// The leader.
    pub leader: NodeId,
    /// Its roster and table.
    pub placement: &'a Placement,
    /// The reports of the members that have just answered, including the leader's own.
    pub reports: &'a BTreeMap<NodeId, Report>,
    /// The workers that are connected to the leader.
    pub linked: &'a BTreeSet<NodeId>,
}

/// What a leader remembers between its decisions. Losing it does no harm.
#[derive(Clone, Debug, Default)]
pub struct Replacer {
    /// When each worker last failed as a candidate. The others are tried first.
    failed: BTreeMap<NodeId, Time>,
    /// The candidate that is catching up, and since when this leader has waited for it.
    awaited: Option<(NodeId, Time)>,
}

impl Replacer {
    /// Returns the change to propose for the survey's roster, if one is due.
    pub fn next(&mut self, now: Time, policy: Policy, survey: Survey<'_>) -> Option<RoleChange> {
        let table = &survey.placement.table;
        self.failed.retain(|node, _| table.nodes.contains_key(node));
        match table.promotion {
            Some(promotion) => self.advance(now, policy, survey, promotion),
            None => {
                self.awaited = None;
                self.begin(policy, survey).map(RoleChange::Begin)
            }
        }
    }

    /// Puts a worker at the end of the line of candidates.
    pub fn pass_over(&mut self, now: Time, candidate: NodeId) {
        self.failed.insert(candidate, now);
    }

    fn begin(&self, policy: Policy, survey: Survey<'_>) -> Option<Promotion> {
        let (delay, placement) = (policy.delay?, survey.placement);
        let voters = placement.roster.voters();
        let dead = voters.iter().copied().find(|voter| survey.is_dead(*voter, delay))?;
        let build = survey.common_build().filter(|_| survey.is_through(survey.leader))?;
        let in_rack = |node| {
            let staying = voters.iter().filter(|voter| **voter != dead);
            staying.filter(|voter| placement.rack(**voter) == placement.rack(node)).count()
        };
        let workers = placement.workers().filter(|(id, _)| survey.linked.contains(id));
        let fit = workers.filter(|(_, row)| policy.accepts(row) && row.registration.build == build);
        let (candidate, _) = fit.min_by_key(|(id, row)| {
            (self.failed.get(id), in_rack(*id), Reverse(row.registration.memory_bytes))
        })?;
        Some(Promotion { candidate, replaces: Some(dead) })
    }

    fn advance(
        &mut self,
        now: Time,
        policy: Policy,
        survey: Survey<'_>,
        promotion: Promotion,
    ) -> Option<RoleChange> {
        let Promotion { candidate, replaces } = promotion;
        let since = self.awaited.filter(|(node, _)| *node == candidate).map_or(now, |(_, at)| at);
        self.awaited = Some((candidate, since));
        let is_silent = survey.silence(survey.leader, candidate) >= Some(CANDIDATE_SILENCE);
        if is_silent || now.since(since) >= CATCH_UP_MAX {
            self.pass_over(now, candidate);
            return Some(RoleChange::Abandon(candidate));
        }
        let is_needless = |old| policy.delay.is_none() || survey.reports.contains_key(&old);
        if replaces.is_some_and(is_needless) || survey.placement.is_draining(candidate) {
            return Some(RoleChange::Abandon(candidate));
        }
        let is_ready = survey.is_through(survey.leader) && survey.is_through(candidate);
        let is_upgrading = replaces.is_some() && survey.common_build().is_none();
        (is_ready && !is_upgrading && survey.has_majority_after(promotion))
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

impl<'a> Survey<'a> {
    fn silence(&self, witness: NodeId, node: NodeId) -> Option<Duration> {
        self.reports.get(&witness)?.silent_ms.get(&node).copied().map(Duration::from_millis)
    }

    /// A voter is dead if a majority has not heard it for `delay`. One that has never started is
    /// left to the operator who has added it.
    fn is_dead(&self, voter: NodeId, delay: Duration) -> bool {
        let voters = self.placement.roster.voters();
        let witnesses = voters.iter().filter(|it| self.silence(**it, voter) >= Some(delay));
        witnesses.count() > voters.len() / 2
            && !self.reports.contains_key(&voter)
            && self.placement.table.nodes.contains_key(&voter)
    }

    fn is_through(&self, node: NodeId) -> bool {
        let report = self.reports.get(&node);
        report.is_some_and(|it| it.is_through && it.version == self.placement.roster.version)
    }

    /// The build of all members, or `None` during an upgrade.
    fn common_build(&self) -> Option<&'a str> {
        let Placement { roster, table } = self.placement;
        let rows = roster.members.keys().filter_map(|id| table.nodes.get(id));
        let builds: BTreeSet<&str> = rows.map(|row| &*row.registration.build).collect();
        builds.first().copied().filter(|_| builds.len() == 1)
    }

    fn has_majority_after(&self, Promotion { candidate, replaces }: Promotion) -> bool {
        let mut voters = self.placement.roster.voters();
        voters.insert(candidate);
        voters.retain(|voter| Some(*voter) != replaces);
        voters.iter().filter(|voter| self.reports.contains_key(voter)).count() > voters.len() / 2
    }
}

wire_format!(struct Report { version, is_through, silent_ms });
