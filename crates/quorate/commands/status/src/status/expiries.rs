//! Announces the certificates that expire soon. That is advice, so `--strict` ignores it.

use std::collections::BTreeSet;

use quorate_cli::terminal::printable;
use quorate_server::Expiry;

use crate::Row;

/// The most announcements to print.
const LINES_MAX: usize = 10;

/// What any node announces, the earliest first.
pub(super) fn near(rows: &[Row]) -> BTreeSet<&Expiry> {
    let nodes = rows.iter().filter(|row| !row.removed).flat_map(|row| &row.status);
    nodes.flat_map(|node| &node.expiries).collect()
}

/// One line for each announcement.
pub(super) fn advice(rows: &[Row]) -> Vec<String> {
    let mut clocks: Vec<u64> =
        rows.iter().flat_map(|row| &row.status).map(|it| it.unix_ms).collect();
    clocks.sort_unstable();
    let now_s = clocks.get(clocks.len() / 2).map_or(0, |median_ms| median_ms / 1_000);
    let mut lines: Vec<_> = near(rows).iter().map(|it| printable(it.advice(now_s))).collect();
    if lines.len() > LINES_MAX {
        let more = lines.split_off(LINES_MAX - 1).len();
        lines.push(format!("{more} more certificates expire soon; --json lists them"));
    }
    lines
}
