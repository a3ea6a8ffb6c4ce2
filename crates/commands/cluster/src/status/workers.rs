//! The workers in `quorate status`. A large cluster gets a summary, and then only the workers that
//! need attention.

use std::collections::BTreeMap;

use quorate_cli::terminal::{Table, Tone, bytes, duration, left, right};
use quorate_server::NodeStatus;

use super::tables::{host, state, without_status};
use crate::Row;

/// The most workers to list, unless all are wanted.
const ROWS_MAX: usize = 10;

/// The summary and the table, or `None` if the cluster has no workers.
pub(super) fn text(rows: &[Row], all: bool, colours: bool) -> Option<String> {
    let workers: Vec<&Row> = rows.iter().filter(|row| row.is_worker).collect();
    let mut text = summary(&workers)?;
    let lists_all = all || workers.len() <= ROWS_MAX;
    let listed: Vec<&Row> = workers.into_iter().filter(|it| lists_all || is_odd(it)).collect();
    let shown = if all { listed.len() } else { listed.len().min(ROWS_MAX) };
    if shown > 0 {
        text += &format!("\n{}", table(&listed[..shown]).text(colours));
    }
    if shown < listed.len() {
        let more = listed.len() - shown;
        text += &format!("\nand {more} more that need attention; --workers lists all workers");
    }
    Some(text)
}

fn is_odd(row: &Row) -> bool {
    row.status.as_ref().is_none_or(|status| state(row, status).tone() != Tone::Good)
}

fn summary(workers: &[&Row]) -> Option<String> {
    let serves = |row: &Row| row.status.as_ref().is_some_and(|status| status.serves_all());
    let mut racks = BTreeMap::<&str, (usize, usize)>::new();
    for worker in workers {
        let (serving, all) = racks.entry(&worker.rack).or_default();
        *serving += usize::from(serves(worker));
        *all += 1;
    }
    let serving = racks.values().map(|(serving, _)| *serving).reduce(|a, b| a + b)?;
    let mut text = format!("Workers: {serving} of {} serve", workers.len());
    if racks.len() > 1 {
        text += &format!(", in {} racks", racks.len());
        let lost = racks.iter().filter(|(rack, (serving, _))| *serving == 0 && !rack.is_empty());
        text.extend(lost.map(|(rack, _)| format!("; none in rack {}", rack.escape_debug())));
    }
    Some(text)
}

/// A worker measures its disks only once the cluster uses the file system.
fn disk_free(files: &quorate_server::FilesStatus) -> String {
    let is_known = files.free_bytes + files.full_disks + files.failed_disks > 0;
    if is_known { bytes(files.free_bytes) } else { "-".into() }
}

fn table(workers: &[&Row]) -> Table<7> {
    let mut table = Table::new([
        left("worker"),
        left("state"),
        left("rack"),
        left("host"),
        right("disk free"),
        right("memory"),
        right("up"),
    ]);
    for row in workers {
        let rack = if row.rack.is_empty() { "-".into() } else { row.rack.escape_debug().into() };
        let status = row.status.as_ref();
        let cell = |text: fn(&NodeStatus) -> String| status.map_or("-".into(), text).into();
        table.row([
            row.name().into(),
            status.map_or(without_status(row.closed), |it| state(row, it)),
            rack,
            cell(|it| host(it).to_owned()),
            cell(|it| disk_free(&it.services.files)),
            cell(|it| bytes(it.resident_bytes)),
            cell(|it| duration(it.uptime_ms)),
        ]);
    }
    table
}

#[cfg(test)]
mod tests {
    use quorate_cli::cluster::Role;
    use quorate_contracts::NodeId;

    use super::*;

    fn hundred(is_up: impl Fn(u64) -> bool) -> Vec<Row> {
        let status = |id| NodeStatus {
            id: NodeId(id),
            node_role: Some(Role::Worker),
            links: vec![NodeId(1)],
            draining: id == 7,
            ..NodeStatus::default()
        };
        let row = |id| Row {
            id: Some(NodeId(id)),
            is_worker: true,
            rack: format!("r{}", id % 4),
            status: is_up(id).then(|| status(id)),
            ..Row::default()
        };
        (4..104).map(row).collect()
    }

    fn lines(rows: &[Row], all: bool) -> Vec<String> {
        let squeezed = |line: &str| line.split_whitespace().take(11).collect::<Vec<_>>().join(" ");
        text(rows, all, false).unwrap().lines().map(squeezed).collect()
    }

    #[test]
    fn a_hundred_workers_are_summarized_and_only_the_odd_ones_are_listed() {
        let lines = lines(&hundred(|id| id != 50), false);
        assert_eq!(
            lines[..2],
            ["Workers: 99 of 100 serve, in 4 racks", "worker state rack host disk free memory up"]
        );
        assert!(lines[2].starts_with("n7 draining r3"), "{lines:?}");
        assert_eq!(lines[3..], ["n50 down r2 - - - -"]);
    }

    #[test]
    fn a_lost_rack_is_named_and_does_not_fill_the_screen() {
        let rows = hundred(|id| id % 4 != 1);
        let shown = text(&rows, false, false).unwrap();
        assert!(shown.starts_with("Workers: 75 of 100 serve, in 4 racks; none in rack r1\n"));
        assert!(shown.ends_with("and 16 more that need attention; --workers lists all workers"));
        assert_eq!((shown.lines().count(), lines(&rows, true).len()), (13, 102));
    }
}
