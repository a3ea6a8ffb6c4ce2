//! Reports the replicas of Raft groups that have failed or stalled.

use std::collections::BTreeMap;

use quorate_cli::terminal::{Cell, Tone};
use quorate_runtime::status::OutageKind;
use quorate_server::{GroupStatus, NodeStatus};

use super::workers::names;
use crate::Row;

fn replicas(rows: &[Row]) -> impl Iterator<Item = (u64, &GroupStatus)> {
    let nodes = rows.iter().filter(|row| !row.removed).flat_map(|row| &row.status);
    nodes.flat_map(|node| node.groups.iter().map(|group| (node.id, group)))
}

/// A node's state in the table, if one of its replicas is out of service.
pub(super) fn state(status: &NodeStatus) -> Option<Cell> {
    let (group, state) = status.groups.iter().find_map(|group| {
        let kind = group.outage.map(|it| it.kind.name());
        Some((group, group.stalled_ms.map(|_| "stalled").or(kind)?))
    })?;
    Some(Cell::new(format!("{} {state}", group.name), Tone::Bad))
}

/// One warning for each trouble, with the nodes that have it.
pub(super) fn remarks(rows: &[Row]) -> Vec<String> {
    let mut nodes = BTreeMap::<(&str, (String, String)), Vec<u64>>::new();
    for (node, group) in replicas(rows) {
        if let Some(text) = describe(group) {
            nodes.entry((&group.name, text)).or_default().push(node);
        }
    }
    let line = |((group, (state, rest)), nodes): ((&str, (String, String)), Vec<u64>)| {
        format!("{group} {state} on {}{rest}", names(&nodes))
    };
    nodes.into_iter().map(line).collect()
}

/// The words before and after the list of nodes.
fn describe(group: &GroupStatus) -> Option<(String, String)> {
    if let Some(ms) = group.stalled_ms {
        let rest = format!(": its thread has not run for {} s", ms.div_ceil(1_000));
        return Some(("has stalled".into(), rest));
    }
    // `digests` reports a replica that the others have contradicted.
    let outage = group.outage.filter(|_| !group.digests.contradicted)?;
    let (name, cause, index) = (&group.name, &group.failure, outage.index);
    let at = format!("at the entry {index}@{}", outage.term);
    Some(match outage.kind {
        OutageKind::Rebuilding if cause.is_empty() => ("is being rebuilt".into(), String::new()),
        OutageKind::Rebuilding => ("is being rebuilt".into(), format!(" after a failure: {cause}")),
        OutageKind::Stuck => (
            format!("is stuck {at}"),
            format!(": {cause}\n  it waits for the state of a replica that can apply the entry"),
        ),
        OutageKind::Parked => {
            let skip = match name.as_str() {
                "system" => "stop all members and run on each: quorate log skip DIR",
                _ => "run: quorate log skip",
            };
            let next = format!("install a corrected build, or give up that entry and {skip}");
            (
                format!("is parked {at}"),
                format!(": {cause}\n  {next} --group {name} --index {index}"),
            )
        }
    })
}

/// One line for each replica that has failed and serves again. `--strict` ignores them.
pub(super) fn advice(rows: &[Row]) -> impl Iterator<Item = String> {
    let recovered = replicas(rows).filter(|(_, it)| it.failures > 0 && it.trouble().is_none());
    recovered.map(|(node, GroupStatus { name, failure, .. })| {
        format!("n{node}: {name} has failed since the node started, and serves again: {failure}")
    })
}

#[cfg(test)]
mod tests {
    use quorate_runtime::status::OutageStatus;

    use super::super::{is_redundant, is_well, tables};
    use super::*;

    /// Three nodes, of which the first `count` have an outage or a stall of the group `files`.
    fn rows(count: u64, kind: Option<OutageKind>, stalled_ms: Option<u64>) -> Vec<Row> {
        let row = |id| {
            let mut group =
                GroupStatus { name: "files".into(), leader: Some(1), ..Default::default() };
            if id <= count {
                group.outage =
                    kind.map(|kind| OutageStatus { kind, index: 17, term: 3, has_promised: false });
                (group.stalled_ms, group.failures, group.failure) = (stalled_ms, 1, "a bug".into());
            }
            let mut status = NodeStatus { id, groups: vec![group], ..NodeStatus::default() };
            status.services.zookeeper.clients.serving = true;
            status.services.etcd.clients.serving = true;
            Row { id: Some(id), status: Some(status), ..Row::default() }
        };
        (1..=3).map(row).collect()
    }

    #[test]
    fn each_trouble_is_named_once_and_fails_the_strict_status() {
        use OutageKind::{Parked, Rebuilding, Stuck};
        for (rows, line, passes) in [
            (rows(3, Some(Parked), None), "quorate log skip --group files --index 17", [false; 2]),
            (rows(3, Some(Parked), None), "files is parked at the entry 17@3 on n1", [false; 2]),
            (rows(1, Some(Stuck), None), "is stuck at the entry 17@3 on n1: a bug", [true, false]),
            (rows(1, Some(Rebuilding), None), "files is being rebuilt on n1", [true, false]),
            (rows(1, None, Some(2_500)), "on n1: its thread has not run for 3 s", [true, false]),
            (rows(1, None, None), "n1: files has failed since the node started", [true; 2]),
        ] {
            let text = tables::text(&rows, false);
            assert_eq!(text.matches(line).count(), 1, "{text}");
            assert_eq!([is_well(&rows), is_redundant(&rows)], passes, "{text}");
        }
    }
}
