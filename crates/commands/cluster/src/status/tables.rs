//! The text output of `quorate status`: the findings, a table of nodes, and a summary of each service.

use std::net::IpAddr;

use quorate_cli::terminal::{Cell, Table, Tone, bytes, counted, duration, left, right};
use quorate_runtime::status::names;
use quorate_server::health::{Health, Impairment, impairment};
use quorate_server::{NodeStatus, ServicesStatus, host_of};

use super::{budgets, cluster_of, files, findings, guests, raft, redis, workers};
use crate::Row;

/// Selects the sections that are shown in full.
#[derive(Clone, Copy, Default)]
pub(super) struct Detail {
    pub(super) budgets: bool,
    pub(super) workers: bool,
    pub(super) raft: bool,
}

pub(super) fn text(rows: &[Row], health: &Health, detail: Detail, colours: bool) -> String {
    let cluster = cluster_of(rows);
    let services = [
        coordination(rows),
        redis::chain(&cluster),
        redis::instances(&cluster),
        files::summary(&cluster),
        budgets::prefixes(rows),
        budgets::room(rows),
        held_back(rows),
    ];
    let services = Vec::from_iter(services.into_iter().flatten()).join("\n");
    let parts = [
        Some(findings::text(health, detail.workers, colours)),
        Some(of_nodes(rows).text(colours)),
        workers::text(rows, detail.workers, colours),
        Some(services).filter(|it| !it.is_empty()),
        guests::table(rows, colours),
        budgets::table(rows, detail.budgets, colours),
        detail.raft.then(|| raft::table(rows).text(colours)),
    ];
    Vec::from_iter(parts.into_iter().flatten()).join("\n\n")
}

fn coordination(rows: &[Row]) -> Option<String> {
    let members = || rows.iter().filter(|row| !row.is_worker).flat_map(|row| &row.status);
    let applied = |node: &&NodeStatus| node.groups.iter().map(|it| it.applied).sum::<u64>();
    let ServicesStatus { zookeeper, etcd, .. } = &members().max_by_key(applied)?.services;
    let znodes = counted(zookeeper.znodes as u64, "znode");
    let sessions = counted(zookeeper.sessions as u64, "session");
    Some(format!("ZooKeeper: {znodes}, {sessions}\netcd: {}", counted(etcd.keys, "key")))
}

/// Describes the nodes on which bulk work is being held back, and why.
fn held_back(rows: &[Row]) -> Option<String> {
    let of_resource = |resource: &str| {
        let waits = |node: &&NodeStatus| {
            node.bulk_waits.iter().any(|it| it.is_held_back && it.resource == resource)
        };
        let nodes = rows.iter().flat_map(|row| &row.status).filter(waits);
        let ids = Vec::from_iter(nodes.map(|node| node.id));
        (!ids.is_empty()).then(|| format!("for the {resource} on {}", names(&ids)))
    };
    let parts = Vec::from_iter(["disk", "cores", "network"].into_iter().filter_map(of_resource));
    (!parts.is_empty()).then(|| format!("Bulk work: waits {}", parts.join("; ")))
}

pub(super) fn of_nodes(rows: &[Row]) -> Table<8> {
    let mut table = Table::new([
        left("node"),
        left("state"),
        left("host"),
        left("version"),
        right("disk free"),
        right("memory"),
        right("up"),
        left("leads"),
    ]);
    for row in rows.iter().filter(|row| !row.is_worker) {
        let Some(status) = &row.status else {
            let silence = match &row.admin {
                Some(admin) if row.closed => {
                    format!(
                        "{admin} requires TLS or authentication; see `quorate help credentials`"
                    )
                }
                Some(admin) => format!("no answer from {admin}"),
                None => "does not answer the node given by --via".to_string(),
            };
            table.remark(vec![row.name().into(), without_status(row.closed), silence.into()]);
            continue;
        };
        table.row([
            row.name().into(),
            state(row, status),
            host(status).into(),
            status.version.as_str().into(),
            status.disk_free_bytes.map_or("-".into(), bytes).into(),
            bytes(status.resident_bytes).into(),
            duration(status.uptime_ms).into(),
            leads(status).into(),
        ]);
    }
    table
}

/// The host of a node's client ports. Some, such as that of guests, may be on loopback only.
pub(super) fn host(status: &NodeStatus) -> &str {
    let hosts = status.ports.values().map(|port| host_of(&port.address));
    hosts.min_by_key(|host| host.parse().is_ok_and(|ip: IpAddr| ip.is_loopback())).unwrap_or("-")
}

/// Returns the state to display for a node that did not report its status.
pub(crate) fn without_status(closed: bool) -> Cell {
    if closed { Cell::new("closed", Tone::Warning) } else { Cell::new("down", Tone::Bad) }
}

pub(super) fn state(row: &Row, status: &NodeStatus) -> Cell {
    let outage = status.groups.iter().find_map(|group| {
        let state =
            group.stalled_ms.map(|_| "stalled").or(group.outage.map(|it| it.kind.name()))?;
        Some(format!("{} {state}", group.name))
    });
    let word = match (impairment(status), outage) {
        _ if row.removed => return Cell::new("removed", Tone::Warning),
        (Some(Impairment::DiskHangs), _) => "disk hangs",
        (Some(Impairment::DiskFull), _) => "disk full",
        (Some(Impairment::Damaged), _) => "damaged",
        (_, Some(outage)) => return Cell::new(outage, Tone::Bad),
        (Some(_), _) => "not serving",
        _ if status.leaderless().next().is_some() => "no leader",
        _ if status.refused_writes().next().is_some() => "writes fail",
        _ if status.draining => return Cell::new("draining", Tone::Warning),
        _ => return Cell::new("serves", Tone::Good),
    };
    Cell::new(word, Tone::Bad)
}

/// The groups that a node leads.
fn leads(status: &NodeStatus) -> String {
    let led = status.groups.iter().filter(|group| group.role.is_leader());
    let names: Vec<&str> = led.map(|group| group.name.as_str()).collect();
    match names.len() {
        0 => "-".to_string(),
        led if led == status.groups.len() && led > 1 => "all groups".to_string(),
        _ => names.join(", "),
    }
}

#[cfg(test)]
mod tests {
    use quorate_cli::admin::Address;
    use quorate_contracts::NodeId;
    use quorate_server::health::assess;
    use quorate_server::{GroupStatus, RaftRole};

    use super::*;

    fn row(id: u64, role: RaftRole, applied: u64) -> Row {
        let group = GroupStatus {
            name: "kv".into(),
            role,
            term: 3,
            commit: 20_120,
            applied,
            leader: Some(NodeId(1)),
            voters: vec![NodeId(1), NodeId(2), NodeId(3)],
            ..GroupStatus::default()
        };
        let mut status = NodeStatus {
            id: NodeId(id),
            version: "0.1.0".into(),
            resident_bytes: 23 << 20,
            disk_free_bytes: Some(50 << 30),
            uptime_ms: 7_200_000,
            groups: vec![group],
            ..NodeStatus::default()
        };
        status.ports.entry("etcd".into()).or_default().address = format!("10.0.0.{id}:2379");
        status.services.zookeeper.clients.serving = true;
        status.services.zookeeper.sessions = 12;
        status.services.etcd.clients.serving = true;
        Row { id: Some(NodeId(id)), status: Some(status), ..Row::default() }
    }

    #[test]
    fn a_port_on_loopback_does_not_name_the_host() {
        let port = |address: &str| serde_json::json!({ "address": address, "tls": false });
        let ports = serde_json::json!({ "guests": port("127.0.0.1:1"), "s3": port("10.0.0.4:2") });
        let ports = serde_json::from_value(ports).unwrap();
        assert_eq!(host(&NodeStatus { ports, ..NodeStatus::default() }), "10.0.0.4");
    }

    #[test]
    fn the_findings_come_first_and_the_indexes_only_on_request() {
        let down = Row {
            id: Some(NodeId(3)),
            admin: Address::resolve("127.0.0.1:8082").ok(),
            ..Row::default()
        };
        let rows = [row(1, RaftRole::Leader, 20_120), row(2, RaftRole::Follower, 7), down];
        let health = assess(&cluster_of(&rows));
        let shown =
            |raft, colours| text(&rows, &health, Detail { raft, ..Detail::default() }, colours);
        let expected = "\
1 warning. No more hosts may fail (limited by the voters).

warning  n3 does not answer [node_down]
         start it; if its host is lost, see `quorate invite --help`

node  state   host      version  disk free  memory         up  leads
n1    serves  10.0.0.1  0.1.0         50 G    23 M  2 h 0 min  kv
n2    serves  10.0.0.2  0.1.0         50 G    23 M  2 h 0 min  -
n3    down    no answer from 127.0.0.1:8082

ZooKeeper: 0 znodes, 12 sessions
etcd: 0 keys";
        assert_eq!(shown(false, false), expected);
        let indexes = "\
group  node  role      term  commit  applied    lag  leader
kv     n1    leader       3   20120    20120      0  n1
       n2    follower     3   20120        7  20113  n1";
        assert_eq!(shown(true, false), format!("{expected}\n\n{indexes}"));
        let painted = shown(true, true);
        for seen in ["\x1b[32mleader\x1b[0m", "\x1b[33m20113\x1b[0m", "\x1b[1m\x1b[31mdown\x1b[0m"]
        {
            assert!(painted.contains(seen), "{seen:?} in {painted}");
        }
    }
}
