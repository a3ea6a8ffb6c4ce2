//! Raises the cluster's feature level once every member has a newer build, unless an operator holds it.
//!
//! The level and the hold share one record, so they cannot race: a hold either prevents the rise, or returns
//! the level that has already risen.

use quorate_contracts::NodeId;
use quorate_roster::{Change, MalformedRecord, Records, Replicas, Section};
use serde::{Deserialize, Serialize};

use crate::Refusal::{NotYet, Refused};
use crate::stored::{put, read};
use crate::survey::names;
use crate::{Refusal, Survey, View};

pub(crate) const KEY: &str = "level";

/// The record of the level.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Level {
    /// A lower bound of the cluster's level.
    pub level: u32,
    /// Whether the level is pinned until an operator finishes the upgrade.
    pub is_held: bool,
}

impl Level {
    /// Reads the record. A cluster that has never been upgraded may have none.
    pub fn stored(records: &Records) -> Result<Self, MalformedRecord> {
        Ok(read(records, Section::CONTROLLER, KEY)?.unwrap_or_default())
    }

    /// The level as a node knows it. If the record is malformed, the level counts as held.
    pub fn of(view: View<'_>) -> Self {
        let stored = Self::stored(view.records).unwrap_or(Self { level: 0, is_held: true });
        Self { level: stored.level.max(view.level), ..stored }
    }

    /// The change that stores this level.
    pub fn store(self, view: View<'_>) -> Change {
        view.store(put(view.records, Section::CONTROLLER, KEY, &self))
    }
}

/// Returns the record that pins the current level.
pub fn hold(view: View<'_>) -> Level {
    Level { is_held: true, ..Level::of(view) }
}

/// Returns the record that finishes an upgrade and releases the hold. Refused while the nodes' builds have
/// different levels.
pub fn finish(survey: Survey<'_>) -> Result<Level, Refusal> {
    Level::stored(survey.view.records)?;
    let level = offered(survey)?;
    let newest = survey.reports.values().map(|it| it.build_level).max().unwrap_or(level);
    let older = survey.reports.iter().filter(|(_, report)| report.build_level < newest);
    let older: Vec<NodeId> = older.map(|(node, _)| *node).collect();
    if !older.is_empty() {
        return Err(Refused(format!("these nodes run an older build: {}", names(&older))));
    }
    Ok(Level { level: level.max(Level::of(survey.view).level), is_held: false })
}

/// Whether the cluster may be ready for the level of a build.
pub(crate) fn may_rise(view: View<'_>, build_level: u32) -> bool {
    let present = Level::of(view);
    !present.is_held && present.level < build_level
}

/// The higher level that all members understand, if there is one.
pub(crate) fn raised(survey: Survey<'_>) -> Option<Level> {
    let level = offered(survey).ok()?;
    may_rise(survey.view, level).then_some(Level { level, is_held: false })
}

/// The highest level supported by all members, and by all running workers that hold a chain replica.
fn offered(survey: Survey<'_>) -> Result<u32, Refusal> {
    let mut level = u32::MAX;
    for member in survey.view.placement.roster.members.keys() {
        let Some(report) = survey.reports.get(member) else {
            return Err(NotYet(format!("{member} does not answer")));
        };
        if report.holds_level {
            return Err(NotYet(format!("{member} has not passed its hold to the cluster yet")));
        }
        level = level.min(report.build_level);
    }
    let rows = survey.view.placement.table.groups.values();
    let holders = rows.filter_map(|row| match &row.replicas {
        Replicas::Chain { nodes, .. } => Some(nodes),
        Replicas::Raft => None,
    });
    let reports = holders.flatten().filter_map(|node| survey.reports.get(node));
    Ok(reports.map(|it| it.build_level).fold(level, u32::min))
}
