//! The table of Raft groups that `quorate status --raft` adds.

use quorate_cli::terminal::{Cell, Table, Tone, left, right};
use quorate_server::{GroupStatus, RaftRole};

use crate::Row;

/// A member is highlighted if it lags by more than this many entries. Even a busy cluster has fewer
/// entries in flight.
const LAG_WARNING: u64 = 10_000;

/// The table of groups, with one row per member.
pub(super) fn table(rows: &[Row]) -> Table<8> {
    let mut table = Table::new([
        left("group"),
        left("node"),
        left("role"),
        right("term"),
        right("commit"),
        right("applied"),
        right("lag"),
        left("leader"),
    ]);
    let all = |row: &Row| row.status.iter().flat_map(|s| s.groups.clone()).collect::<Vec<_>>();
    let mut names: Vec<String> = Vec::new();
    for group in rows.iter().flat_map(all) {
        if !names.contains(&group.name) {
            names.push(group.name);
        }
    }
    for name in names {
        let members = rows.iter().filter_map(|row| {
            let groups = &row.status.as_ref()?.groups;
            Some((row, groups.iter().find(|group| group.name == name)?))
        });
        let newest = members.clone().map(|(_, group)| group.commit).max().unwrap_or(0);
        for (at, (row, group)) in members.enumerate() {
            let name = if at == 0 { name.as_str() } else { "" };
            table.row(of_member(name, row, group, newest));
        }
    }
    table
}

fn of_member(name: &str, row: &Row, group: &GroupStatus, newest: u64) -> [Cell; 8] {
    let role = match group.role {
        RaftRole::Leader => Tone::Good,
        RaftRole::Candidate => Tone::Warning,
        _ => Tone::Plain,
    };
    let lag = newest.saturating_sub(group.applied);
    let lag_tone = if lag > LAG_WARNING { Tone::Warning } else { Tone::Plain };
    [
        name.into(),
        row.name().into(),
        Cell::new(group.role.name(), role),
        group.term.into(),
        group.commit.into(),
        group.applied.into(),
        Cell::new(lag, lag_tone),
        group.leader.map_or(Cell::new("none", Tone::Bad), Cell::from),
    ]
}
