//! Skips an entry of a Raft group that no replica can apply.
//!
//! ```text
//!  all replicas are stuck ──an operator──▶ proposed ──all have promised──▶ decided, for good
//!                                             └──one may have applied it, or time is up──▶ withdrawn
//! ```
//!
//! A report can be out of date: its replica may have restarted with a build that applies the entry. So each
//! replica first stores the proposal, which is its promise not to apply the entry. The skip is decided only
//! after all have promised.

use std::collections::{BTreeMap, BTreeSet};

use quorate_contracts::{EntryId, GroupId, LogIndex, NodeId, Term};
use quorate_raft::{Skip, Skips};
use quorate_roster::{Change, MalformedRecord, Section};
use serde::{Deserialize, Serialize};

use crate::Refusal::{NotYet, Refused};
use crate::stored::{put, read};
use crate::survey::names;
use crate::{Decision, Refusal, ReplicaReport, RunId, Survey, View};

/// A proposal is withdrawn if it is not decided within this time.
pub const TIMEOUT_S: u64 = 30;
/// The start of each skip's key.
pub(crate) const PREFIX: &str = "skip/";

/// The record of a skip.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct Record {
    group: GroupId,
    index: u64,
    term: u64,
    is_decided: bool,
    /// The version of the roster at the proposal.
    roster: u64,
    /// The replicas that must promise, and the runs in which they were stuck.
    runs: BTreeMap<NodeId, RunId>,
    expires_unix_s: u64,
}

impl Record {
    fn entry(&self) -> EntryId {
        EntryId::new(LogIndex(self.index), Term(self.term))
    }
}

/// A recovery starts a new history under a new cluster id, in which an index and a term can name
/// another entry. So a skip belongs to one cluster id.
fn prefix(view: View<'_>) -> String {
    format!("{PREFIX}{:x}/", view.cluster.0)
}

fn key(view: View<'_>, group: GroupId, entry: EntryId) -> String {
    format!("{}{}/{entry}", prefix(view), group.0)
}

/// Each skip's key, version and record.
fn records(view: View<'_>) -> Result<Vec<(&str, u64, Record)>, MalformedRecord> {
    let prefix = prefix(view);
    let skips = view.records.list(Section::CONTROLLER).filter(move |it| it.0.starts_with(&prefix));
    let mut all = Vec::new();
    for (key, stored) in skips {
        let record = read::<Record>(view.records, Section::CONTROLLER, key)?;
        all.extend(record.map(|record| (key, stored.version, record)));
    }
    Ok(all)
}

/// Each group's skips. A node must store them before its replicas get them, and must never go back
/// to those of an older version of the records.
pub fn all(view: View<'_>) -> Result<BTreeMap<GroupId, Skips>, MalformedRecord> {
    let mut all = BTreeMap::<GroupId, Skips>::new();
    for (_, _, record) in records(view)? {
        let skip = if record.is_decided { Skip::Decided } else { Skip::Proposed };
        all.entry(record.group).or_default().insert(record.entry(), skip);
    }
    Ok(all)
}

/// Decides on an operator's request. `give_up` must name exactly the replicas that do not answer.
pub fn propose(
    survey: Survey<'_>,
    group: GroupId,
    entry: EntryId,
    give_up: &BTreeSet<NodeId>,
) -> Result<Change, Refusal> {
    let view = survey.view;
    let key = key(survey.view, group, entry);
    if group == GroupId::SYSTEM {
        return Err(Refused("the system group cannot record a skip of its own entry".into()));
    }
    match records(view)?.iter().find(|it| it.0 == key).map(|(_, _, it)| it.is_decided) {
        Some(true) => return Err(Refused(format!("the entry {entry} has been skipped"))),
        Some(false) => return Err(NotYet(format!("the entry {entry} is being skipped"))),
        None => {}
    }
    let roster = &view.placement.roster;
    let mut runs = BTreeMap::new();
    for (node, report) in survey.reports.iter().filter(|it| roster.members.contains_key(it.0)) {
        check_stuck(*node, report.replicas.get(&group), entry)?;
        runs.insert(*node, report.run);
    }
    check_absent(survey, give_up)?;
    let record = Record {
        group,
        index: entry.index.0,
        term: entry.term.0,
        is_decided: false,
        roster: roster.version.0,
        runs,
        expires_unix_s: view.unix_s + TIMEOUT_S,
    };
    Ok(view.store(put(view.records, Section::CONTROLLER, &key, &record)))
}

fn check_stuck(node: NodeId, it: Option<&ReplicaReport>, entry: EntryId) -> Result<(), Refusal> {
    let Some(replica) = it else { return Err(Refused(format!("{node} has no such replica"))) };
    match replica.stuck_at {
        // A promise from an earlier proposal must not count for this one.
        Some(at) if at == entry && replica.has_promised => {
            Err(NotYet(format!("{node} has not learned that the last skip was withdrawn")))
        }
        Some(at) if at == entry => Ok(()),
        Some(at) => Err(Refused(format!("{node} is stuck at the entry {at}, not at {entry}"))),
        None if replica.has_applied(entry) => {
            Err(Refused(format!("{node} has applied the entry {}", entry.index)))
        }
        None => Err(NotYet(format!("{node} has not failed at the entry {}", entry.index))),
    }
}

fn check_absent(survey: Survey<'_>, give_up: &BTreeSet<NodeId>) -> Result<(), Refusal> {
    let roster = &survey.view.placement.roster;
    if let Some(node) = give_up.iter().find(|it| !roster.members.contains_key(it)) {
        return Err(Refused(format!("{node} is neither a voter nor a learner")));
    }
    if let Some(node) = give_up.iter().find(|it| survey.is_up(**it)) {
        return Err(Refused(format!("{node} is running, so it cannot be given up")));
    }
    let absent = roster.members.keys().filter(|it| !survey.reports.contains_key(it));
    let absent: Vec<NodeId> = absent.filter(|it| !give_up.contains(it)).copied().collect();
    if let Some(node) = absent.iter().find(|it| survey.is_up(**it)) {
        return Err(NotYet(format!("{node} is running, but has not reported its replica")));
    }
    if !absent.is_empty() {
        let ids: Vec<String> = absent.iter().map(|it| it.0.to_string()).collect();
        return Err(Refused(format!(
            "no answer from {}, which may have applied and acknowledged the entry. Start it, or \
             accept that loss with `--lose-writes-of {}`",
            names(&absent),
            ids.join(",")
        )));
    }
    let voters = roster.voters();
    if voters.difference(give_up).count() <= voters.len() / 2 {
        return Err(Refused("the remaining voters are no majority".into()));
    }
    Ok(())
}

/// Whether a proposal waits for the leader.
pub(crate) fn has_work(view: View<'_>) -> bool {
    records(view).is_ok_and(|all| all.iter().any(|(_, _, record)| !record.is_decided))
}

/// Decides or withdraws a proposal, if one is due.
pub fn advance(survey: Survey<'_>) -> Option<Change> {
    next(survey).map(|decision| decision.change)
}

pub(crate) fn next(survey: Survey<'_>) -> Option<Decision> {
    let view = survey.view;
    let all = records(view).ok()?.into_iter();
    all.filter(|(_, _, it)| !it.is_decided).find_map(|(key, version, record)| {
        let what = format!("the entry {} of {}", record.entry(), record.group);
        let (edit, summary) = if let Some(cause) = objection(survey, &record) {
            let summary = format!("withdrew the skip of {what}: {cause}");
            (view.records.delete(Section::CONTROLLER, key), summary)
        } else if have_all_promised(survey, &record, version) {
            let decided = Record { is_decided: true, ..record };
            (put(view.records, Section::CONTROLLER, key, &decided), format!("skipped {what}"))
        } else {
            return None;
        };
        Some(Decision { change: view.store(edit), summary })
    })
}

/// Why a proposal must be withdrawn.
fn objection(survey: Survey<'_>, record: &Record) -> Option<String> {
    if survey.view.placement.roster.version.0 != record.roster {
        return Some("the members have changed".into());
    }
    for (node, report) in survey.reports {
        let replica = report.replicas.get(&record.group);
        if replica.is_some_and(|it| it.has_applied(record.entry())) {
            return Some(format!("{node} has applied it"));
        }
        // The node may have applied the entry in a run between the recorded one and the reported one.
        if record.runs.get(node).is_some_and(|run| *run != report.run) {
            return Some(format!("{node} has restarted"));
        }
    }
    (survey.view.unix_s >= record.expires_unix_s).then(|| "it has timed out".into())
}

fn have_all_promised(survey: Survey<'_>, record: &Record, version: u64) -> bool {
    record.runs.keys().all(|node| {
        let report = survey.reports.get(node).filter(|it| it.records >= version);
        let replica = report.and_then(|it| it.replicas.get(&record.group));
        replica.is_some_and(|it| it.has_promised && it.stuck_at == Some(record.entry()))
    })
}
