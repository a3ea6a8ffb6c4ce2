//! The budgets in `quorate status`, and the services that fail writes.

use std::collections::BTreeMap;

use quorate_cli::terminal::{Cell, Table, Tone, bytes, left, right};
use quorate_server::{MeterStatus, MeterUnit, NodeStatus};

use super::workers::names;
use crate::Row;

/// The most budgets to list, unless all are wanted.
const ROWS_MAX: usize = 20;

fn members(rows: &[Row]) -> impl Iterator<Item = &NodeStatus> {
    rows.iter().filter(|row| !row.removed).filter_map(|row| row.status.as_ref())
}

/// The table of all budgets, or of those near their limit. It is omitted if it is empty.
pub(super) fn table(rows: &[Row], all: bool, colours: bool) -> Option<String> {
    let mut meters: Vec<(&MeterStatus, u64)> = members(rows)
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
        let tone = if meter.is_near_limit() { Tone::Odd } else { Tone::Plain };
        table.row([
            meter.service.as_str().into(),
            meter.name.as_str().into(),
            format!("n{node}").into(),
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

/// How much more data of each service fits, on the member that has the least room.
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

/// One line for each service and cause of failing writes, with the nodes that report it.
pub(super) fn failing_writes(rows: &[Row]) -> Vec<String> {
    let mut causes: BTreeMap<_, Vec<u64>> = BTreeMap::new();
    for node in members(rows) {
        for (service, cause) in node.refused_writes() {
            causes.entry((service, cause)).or_default().push(node.id);
        }
    }
    let line = |((service, cause), nodes): ((&str, &str), Vec<u64>)| {
        format!("writes to {service} fail on {}: {cause}", names(&nodes))
    };
    causes.into_iter().map(line).collect()
}

#[cfg(test)]
mod tests {
    use quorate_server::{Capacity, GroupStatus, WritesStatus};

    use super::*;
    use crate::status::{is_redundant, tables};

    fn row(id: u64, refused: Option<&str>) -> Row {
        let meter = |name: &str, used| MeterStatus {
            service: "redis".into(),
            name: name.into(),
            unit: MeterUnit::Bytes,
            used,
            limit: 100 << 20,
            refusals: 3,
        };
        let mut status = NodeStatus {
            id,
            budgets: vec![meter("data", 90 << 20), meter("output", 0)],
            writes: vec![WritesStatus {
                service: "redis".into(),
                refused: refused.map(Into::into),
            }],
            groups: vec![GroupStatus { leader: Some(1), ..GroupStatus::default() }],
            ..NodeStatus::default()
        };
        status.services.zookeeper.clients.serving = true;
        status.services.etcd.clients.serving = true;
        Row { status: Some(status), ..Row::default() }
    }

    #[test]
    fn only_budgets_near_their_limit_are_shown_by_default() {
        let shown = |all| table(&[row(1, None)], all, false).unwrap();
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
                status: Some(NodeStatus { id, capacities, ..NodeStatus::default() }),
                ..Row::default()
            }
        });
        assert_eq!(
            room(&rows).unwrap(),
            "Memory left for any one of: redis 3.0 M, file metadata 3.0 M"
        );
        assert_eq!(room(&[row(1, None)]), None);
    }

    #[test]
    fn failing_writes_are_red_and_fail_the_strict_status() {
        let rows =
            [row(1, Some("the disk is full")), row(2, None), row(3, Some("the disk is full"))];
        let line = "writes to redis fail on n1, n3: the disk is full";
        assert!(tables::text(&rows, true).contains(&Tone::Bad.paint(line, true)));
        assert_eq!(tables::text(&rows, false).matches("writes fail").count(), 2);
        assert!(!is_redundant(&rows));
        assert!(is_redundant(&rows[1..2]));
    }
}
