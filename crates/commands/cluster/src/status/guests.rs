//! The table of guests.

use std::collections::BTreeMap;

use quorate_cli::terminal::{Cell, Table, Tone, left, right};
use quorate_contracts::NodeId;
use quorate_guests::NOT_LISTENING;
use quorate_server::health::GuestSurvey;

use super::cluster_of;
use crate::Row;

/// All guests, by name.
pub(crate) fn survey(rows: &[Row]) -> BTreeMap<&str, GuestSurvey<'_>> {
    GuestSurvey::all(&cluster_of(rows))
}

/// Warnings for the operator about a guest that has not ended.
pub(crate) fn warnings(guest: &GuestSurvey<'_>) -> impl Iterator<Item = String> + use<> {
    let record = guest.record;
    let last_exit = if record.crashes > 0 { record.last_exit.as_ref() } else { None };
    let crash = last_exit
        .map(|it| format!("restart {} of the program followed this end: {it}", record.crashes));
    let silent = guest.is_in("starting").then(|| NOT_LISTENING.into());
    [record.warning.clone(), silent, crash].into_iter().flatten()
}

fn tone(state: &str) -> Tone {
    match state {
        "protected" => Tone::Good,
        "ended" => Tone::Faint,
        "down" | "restarting" => Tone::Bad,
        _ => Tone::Warning,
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
    let all = survey(rows);
    let mut notes = String::new();
    for (name, guest) in &all {
        let record = guest.record;
        let state = guest.state(&cluster_of(rows));
        let node = |id: Option<NodeId>| id.map_or("-".into(), Cell::from);
        let live = record.primary.and_then(|node| guest.reports.get(&node));
        table.row([
            name.into(),
            Cell::new(state, tone(state)),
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
                notes.extend(warnings(guest).map(|warning| format!("\n{name}: {warning}")));
                notes.extend(guest.problems().map(|problem| format!("\n{name} on {problem}")));
            }
        }
    }
    (!all.is_empty()).then(|| table.text(colours) + &notes)
}
