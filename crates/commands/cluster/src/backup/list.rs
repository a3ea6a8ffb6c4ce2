//! `quorate backup list`.

use quorate_backup::{Access, BACKUPS, Manifest, Survey};
use quorate_cli::failure::{Done, Failure, print, print_message};
use quorate_cli::terminal::{Cell, Table, bytes, colours, left, right, second};
use serde_json::{Value, json};

use super::options::{Location, unreadable};

pub(super) fn run(location: &Location) -> Result<Done, Failure> {
    let all = location.open(Access::Read)?.summarize(|it| (json(&it), row(&it)));
    let all = all.map_err(unreadable)?;
    warn(&all);
    let (values, rows): (Vec<_>, Vec<_>) = all.readable.into_iter().unzip();
    let mut table = Table::new([
        left("backup"),
        left("begun (UTC)"),
        left("cluster"),
        right("size"),
        right("added"),
        left("origin"),
        left("state"),
    ]);
    rows.into_iter().for_each(|row| table.row(row));
    print(location.json, &values.into(), table.text(colours()).trim_end());
    Ok(if all.damaged.is_empty() { Done::Yes } else { Done::No })
}

/// Prints a warning for each folder that was skipped.
pub(super) fn warn<T>(survey: &Survey<T>) {
    for id in &survey.empty {
        print_message(&format!(
            "{BACKUPS}/{id:016x} holds no backup; `quorate backup prune` removes it"
        ));
    }
    survey
        .damaged
        .iter()
        .for_each(|error| print_message(&format!("a backup cannot be read: {error}")));
}

fn row(it: &Manifest) -> [Cell; 7] {
    let origin = if it.is_scheduled() { "scheduled" } else { "manual" };
    let state = if it.omitted.is_empty() { "complete" } else { "incomplete" };
    [
        it.name(),
        second(it.begun_ms),
        it.cluster.clone(),
        bytes(it.bytes()),
        bytes(it.added),
        origin.into(),
        state.into(),
    ]
    .map(Cell::from)
}

pub(super) fn json(manifest: &Manifest) -> Value {
    let parts =
        Value::from_iter(manifest.saved_parts().map(|part| (part.name.clone(), part.bytes)));
    json!({
        "id": manifest.name(), "begun_unix_ms": manifest.begun_ms, "cluster": manifest.cluster,
        "bytes": manifest.bytes(), "added_bytes": manifest.added, "parts": parts, "omitted": manifest.omitted,
        "is_scheduled": manifest.is_scheduled(),
    })
}
