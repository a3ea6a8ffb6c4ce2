//! Combines the nodes' status reports into an overview of the cluster's guests.

use std::collections::BTreeMap;

use quorate_cli::terminal::{Cell, Table, Tone, left, right};
use quorate_guests::NOT_LISTENING;
use quorate_server::GuestStatus;

use crate::Row;

/// The nodes' reports about one guest.
pub(crate) struct Survey<'r> {
    /// The report that contains the most recent version of the guest's record.
    pub(crate) record: &'r GuestStatus,
    pub(crate) reports: BTreeMap<u64, &'r GuestStatus>,
}

/// All guests, by name.
pub(crate) fn survey(rows: &[Row]) -> BTreeMap<&str, Survey<'_>> {
    let mut all = BTreeMap::new();
    for node in rows.iter().filter_map(|row| row.status.as_ref()) {
        for record in &node.services.guests.all {
            let it =
                all.entry(&*record.name).or_insert(Survey { record, reports: BTreeMap::new() });
            it.record = std::cmp::max_by_key(it.record, record, |it| {
                (it.epoch, it.observed_turn, it.ended.is_some())
            });
            it.reports.insert(node.id, record);
        }
    }
    all
}

impl Survey<'_> {
    pub(crate) fn addresses(&self) -> Vec<&str> {
        self.reports.values().filter_map(|report| report.address.as_deref()).collect()
    }

    pub(crate) fn problems(&self) -> impl Iterator<Item = String> {
        self.reports
            .iter()
            .filter_map(|(node, it)| Some(format!("n{node}: {}", it.problem.as_ref()?)))
    }

    /// Whether the nodes of the view have lost their replicas, and have only their disks.
    fn is_recovering(&self) -> bool {
        let mut nodes = self.record.primary.iter().chain(&self.record.backup);
        let is_gone = |it: &&GuestStatus| !matches!(&*it.role, "primary" | "backup" | "joining");
        self.record.phase.is_some() && nodes.all(|node| self.reports.get(node).is_some_and(is_gone))
    }

    pub(crate) fn is_in(&self, phase: &str) -> bool {
        self.record.phase.as_deref() == Some(phase)
    }

    /// What an operator should know about a guest that has not ended.
    pub(crate) fn warnings(&self) -> impl Iterator<Item = String> {
        let last_exit = self.record.last_exit.as_ref().filter(|_| self.record.crashes > 0);
        let crash = last_exit.map(|it| {
            format!("restart {} of the program followed this end: {it}", self.record.crashes)
        });
        let silent = self.is_in("starting").then(|| NOT_LISTENING.into());
        [self.record.warning.clone(), silent, crash].into_iter().flatten()
    }

    /// Why a guest in the state `unprotected` is so.
    pub(crate) fn exposure(&self) -> String {
        let live = self.record.primary.and_then(|node| self.reports.get(&node));
        match self.record.backup {
            Some(node) => format!("its backup's node n{node} is down"),
            None => live
                .and_then(|it| it.unprotected.clone())
                .unwrap_or("its primary is taking over".into()),
        }
    }

    pub(crate) fn state(&self, rows: &[Row]) -> (&'static str, Tone) {
        let groups = || rows.iter().flat_map(|row| &row.status).flat_map(|node| &node.groups);
        let is_down = |node| {
            let is_member =
                groups().any(|it| it.voters.contains(&node) || it.learners.contains(&node));
            match rows.iter().find(|row| row.id == Some(node)).map(|row| &row.status) {
                Some(Some(status)) => !is_member && !status.is_worker(),
                Some(None) => true,
                // An address that does not answer has no id.
                None => !is_member || rows.iter().any(|it| it.id.is_none() && it.status.is_none()),
            }
        };
        match (self.record.primary, self.record.backup) {
            _ if self.record.ended.is_some() => ("ended", Tone::Faint),
            (None, _) => ("starting", Tone::Odd),
            (Some(primary), _) if is_down(primary) => ("down", Tone::Bad),
            _ if self.is_recovering() => ("recovering", Tone::Odd),
            (_, Some(backup)) if !is_down(backup) && self.is_in("restarting") => {
                ("restarting", Tone::Bad)
            }
            (_, Some(backup)) if !is_down(backup) => ("protected", Tone::Good),
            _ => ("unprotected", Tone::Odd),
        }
    }
}

/// Renders a table of the guests, followed by any problems. Returns `None` if there are no guests.
pub(crate) fn table(rows: &[Row], colours: bool) -> Option<String> {
    let [name, state, primary, backup, addresses] =
        ["guest", "state", "primary", "backup", "addresses"].map(left);
    let [clients, failovers, restarts] = ["clients", "failovers", "restarts"].map(right);
    let mut table = Table::new([
        name,
        state,
        primary,
        backup,
        clients,
        failovers,
        restarts,
        left("durability"),
        addresses,
    ]);
    let (all, mut notes) = (survey(rows), String::new());
    for (name, guest) in &all {
        let (record, (state, tone)) = (guest.record, guest.state(rows));
        let node = |id: Option<u64>| id.map_or("-".into(), |id| Cell::from(format!("n{id}")));
        let live = record.primary.and_then(|node| guest.reports.get(&node));
        table.row([
            name.into(),
            Cell::new(state, tone),
            node(record.primary),
            node(record.backup),
            live.map_or("-".into(), |report| report.connections.into()),
            record.failovers.into(),
            record.restarts.into(),
            record.durability.as_str().into(),
            guest.addresses().join(" ").into(),
        ]);
        match &record.ended {
            Some(reason) => notes += &format!("\n{name} has ended: {reason}"),
            None => {
                notes.extend(
                    (state == "unprotected")
                        .then(|| format!("\n{name} is unprotected: {}", guest.exposure())),
                );
                notes.extend(guest.warnings().map(|warning| format!("\n{name}: {warning}")));
                notes.extend(guest.problems().map(|problem| format!("\n{name} on {problem}")));
            }
        }
    }
    (!all.is_empty()).then(|| table.text(colours) + &notes)
}
