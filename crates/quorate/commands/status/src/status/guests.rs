//! Combines the nodes' status reports into an overview of the cluster's guests.

use std::collections::BTreeMap;

use quorate_cli::terminal::{Cell, Table, Tone, left, right};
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
            it.record =
                std::cmp::max_by_key(it.record, record, |it| (it.epoch, it.ended.is_some()));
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

    pub(crate) fn state(&self, rows: &[Row]) -> (&'static str, Tone) {
        let groups = || rows.iter().flat_map(|row| &row.status).flat_map(|node| &node.groups);
        let is_down = |node| {
            let is_member =
                groups().any(|it| it.voters.contains(&node) || it.learners.contains(&node));
            match rows.iter().find(|row| row.id == Some(node)).map(|row| &row.status) {
                Some(Some(status)) => !is_member && !status.is_worker(),
                Some(None) => true,
                None => !is_member,
            }
        };
        match (self.record.primary, self.record.backup) {
            _ if self.record.ended.is_some() => ("ended", Tone::Faint),
            (None, _) => ("starting", Tone::Odd),
            (Some(primary), _) if is_down(primary) => ("down", Tone::Bad),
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
    let mut table =
        Table::new([name, state, primary, backup, clients, failovers, restarts, addresses]);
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
            guest.addresses().join(" ").into(),
        ]);
        match &record.ended {
            Some(reason) => notes += &format!("\n{name} has ended: {reason}"),
            None => notes.extend(guest.problems().map(|problem| format!("\n{name} on {problem}"))),
        }
    }
    (!all.is_empty()).then(|| table.text(colours) + &notes)
}
