//! The budgets in `quorate status`.

use quorate_cli::terminal::{Cell, Table, Tone, bytes, left, printable, right};
use quorate_contracts::NodeId;
use quorate_server::{MeterStatus, MeterUnit, NodeStatus};

use crate::Row;

/// The most budgets to list, unless all are wanted.
const ROWS_MAX: usize = 20;

fn members(rows: &[Row]) -> impl Iterator<Item = &NodeStatus> {
    rows.iter().filter(|row| !row.removed).filter_map(|row| row.status.as_ref())
}

/// The table of all budgets, or of those near their limit. It is omitted if it is empty.
pub(super) fn table(rows: &[Row], all: bool, colours: bool) -> Option<String> {
    let mut meters: Vec<(&MeterStatus, NodeId)> = members(rows)
        .flat_map(|node| node.budgets.iter().map(|meter| (meter, node.id)))
        .filter(|(meter, _)| all || meter.is_near_limit())
        .collect();
    meters.sort_by_key(|(meter, node)| (&meter.service, &meter.name, *node));
    let mut table = Table::new([
        left("service"),
        left("budget"),
        left("node"),
        right("used"),
        right("limit"),
        right("refusals"),
    ]);
    let shown = if all { meters.len() } else { meters.len().min(ROWS_MAX) };
    for (meter, node) in &meters[..shown] {
        let amount = |it| if meter.unit == MeterUnit::Bytes { bytes(it) } else { it.to_string() };
        let tone = if meter.is_near_limit() { Tone::Warning } else { Tone::Plain };
        table.row([
            meter.service.as_str().into(),
            meter.name.as_str().into(),
            node.to_string().into(),
            Cell::new(amount(meter.used), tone),
            amount(meter.limit).into(),
            meter.refusals.into(),
        ]);
    }
    if shown < meters.len() {
        table
            .remark(vec![format!("and {} more; --budgets lists all", meters.len() - shown).into()]);
    }
    (!meters.is_empty()).then(|| table.text(colours))
}

/// The applications that hold most of etcd's store.
pub(super) fn prefixes(rows: &[Row]) -> Option<String> {
    let newest = members(rows).map(|node| &node.services.etcd).max_by_key(|it| it.revision)?;
    let part = |(name, size): &(String, u64)| format!("{} {}", printable(name), bytes(*size));
    let parts = Vec::from_iter(newest.prefixes.iter().map(part));
    (!parts.is_empty()).then(|| format!("Largest etcd prefixes: {}", parts.join(", ")))
}

/// The remaining capacity of each service, on the member where it is lowest.
pub(super) fn room(rows: &[Row]) -> Option<String> {
    let mut free: Vec<(&str, u64)> = Vec::new();
    for capacity in members(rows).filter(|node| !node.is_worker()).flat_map(|it| &it.capacities) {
        match free.iter_mut().find(|(service, _)| *service == capacity.service) {
            Some((_, least)) => *least = capacity.free_bytes.min(*least),
            None => free.push((&capacity.service, capacity.free_bytes)),
        }
    }
    let name = |service| if service == "files" { "file metadata" } else { service };
    let parts =
        Vec::from_iter(free.iter().map(|(it, free)| format!("{} {}", name(*it), bytes(*free))));
    (!parts.is_empty()).then(|| format!("Memory left for any one of: {}", parts.join(", ")))
}

#[cfg(test)]
mod tests {
    use quorate_server::Capacity;

    use super::*;

    fn row(id: u64) -> Row {
        let meter = |name: &str, used| MeterStatus {
            service: "redis".into(),
            name: name.into(),
            unit: MeterUnit::Bytes,
            used,
            limit: 100 << 20,
            refusals: 3,
        };
        let status = NodeStatus {
            id: NodeId(id),
            budgets: vec![meter("data", 90 << 20), meter("output", 0)],
            ..NodeStatus::default()
        };
        Row { status: Some(status), ..Row::default() }
    }

    #[test]
    fn only_budgets_near_their_limit_are_shown_by_default() {
        let shown = |all| table(&[row(1)], all, false).unwrap();
        assert!(shown(false).contains("90 M") && !shown(false).contains("output"));
        assert!(shown(true).contains("output"));
        assert_eq!(table(&[Row::default()], true, false), None);
    }

    #[test]
    fn the_room_of_a_service_is_the_least_of_any_member() {
        let rows = [(1, 5), (2, 3)].map(|(id, mib)| {
            let capacity =
                |it: &str| Capacity { service: it.into(), used_bytes: 0, free_bytes: mib << 20 };
            let capacities = vec![capacity("redis"), capacity("files")];
            Row {
                status: Some(NodeStatus { id: NodeId(id), capacities, ..NodeStatus::default() }),
                ..Row::default()
            }
        });
        assert_eq!(
            room(&rows).unwrap(),
            "Memory left for any one of: redis 3.0 M, file metadata 3.0 M"
        );
        assert_eq!(room(&[row(1)]), None);
    }
}
