//! The text output of `quorate status`: a table of nodes, a table of groups, and warnings.

use std::collections::BTreeSet;

use quorate_cli::terminal::{Cell, Table, Tone, bytes, duration, left, right};
use quorate_etcd::messages::etcdserverpb::AlarmType;
use quorate_server::{DiskState, GroupStatus, NodeStatus, ServicesStatus};

use super::{budgets, chain, digests, files, outages, workers};
use crate::Row;

/// A member is highlighted if it lags by more than this many entries. Even a busy cluster has fewer
/// entries in flight.
const LAG_ODD: u64 = 10_000;

/// The most warnings to show, unless all workers are listed.
const REMARKS_MAX: usize = 20;

/// The lists to show in full.
#[derive(Clone, Copy, Default)]
pub(super) struct All {
    pub(super) budgets: bool,
    pub(super) workers: bool,
}

/// Renders both tables and the warnings.
pub(super) fn text(rows: &[Row], colours: bool) -> String {
    in_detail(rows, All::default(), colours)
}

/// Like [`text`], but shows some lists in full.
pub(super) fn in_detail(rows: &[Row], all: All, colours: bool) -> String {
    let mut text = of_nodes(rows).text(colours);
    let groups = of_groups(rows).text(colours);
    if groups.contains('\n') {
        text += &format!("\n\n{groups}");
    }
    let workers = workers::text(rows, all.workers, colours);
    let (default, named) = (chain::summary(rows), super::instances::summary(rows));
    for summary in
        [workers, default, named, files::summary(rows), budgets::room(rows)].into_iter().flatten()
    {
        text += &format!("\n\n{summary}");
    }
    text.extend(super::guests::table(rows, colours).map(|guests| format!("\n\n{guests}")));
    text.extend(budgets::table(rows, all.budgets, colours).map(|budgets| format!("\n\n{budgets}")));
    let (failing, mut remarks) = (budgets::failing_writes(rows), remarks(rows));
    if remarks.len() > REMARKS_MAX && !all.workers {
        let more = remarks.split_off(REMARKS_MAX - 1).len();
        remarks.push(format!("and {more} more warnings; --workers shows them all"));
    }
    remarks.extend(super::failures::advice(rows));
    remarks.extend(outages::advice(rows));
    remarks.extend(super::expiries::advice(rows));
    remarks.extend(held_level(rows));
    if !failing.is_empty() || !remarks.is_empty() {
        text += "\n";
    }
    text.extend(failing.iter().map(|line| format!("\n{}", Tone::Bad.paint(line, colours))));
    for remark in remarks {
        text += &format!("\n{}", Tone::Odd.paint(&remark, colours));
    }
    text
}

fn of_nodes(rows: &[Row]) -> Table<10> {
    let mut table = Table::new([
        left("node"),
        left("state"),
        left("leads"),
        left("zxid"),
        right("sessions"),
        right("clients"),
        right("znodes"),
        right("keys"),
        right("memory"),
        right("up"),
    ]);
    for row in rows.iter().filter(|row| !row.is_worker) {
        let Some(status) = &row.status else {
            let silence = match &row.admin {
                Some(admin) if row.closed => {
                    format!("{admin} requires TLS or authentication; see `quorate --help`")
                }
                Some(admin) => format!("no answer from {admin}"),
                None => "does not answer the node given by --via".to_string(),
            };
            table.remark(vec![row.name().into(), without_status(row.closed), silence.into()]);
            continue;
        };
        let ServicesStatus { zookeeper, etcd, .. } = &status.services;
        table.row([
            row.name().into(),
            state(row, status),
            leads(status).into(),
            zookeeper.zxid.clone().into(),
            zookeeper.sessions.into(),
            zookeeper.clients.connections.into(),
            zookeeper.znodes.into(),
            etcd.keys.into(),
            bytes(status.resident_bytes).into(),
            duration(status.uptime_ms).into(),
        ]);
    }
    table
}

/// Returns the state to display for a node that did not report its status.
pub(crate) fn without_status(closed: bool) -> Cell {
    if closed { Cell::new("closed", Tone::Odd) } else { Cell::new("down", Tone::Bad) }
}

pub(super) fn state(row: &Row, status: &NodeStatus) -> Cell {
    match status {
        _ if row.removed => Cell::new("removed", Tone::Odd),
        status if digests::is_contradicted(status) => Cell::new("diverged", Tone::Bad),
        status if let Some(state) = outages::state(status) => state,
        status if !status.serves_all() => Cell::new("not serving", Tone::Bad),
        status if status.leaderless().next().is_some() => Cell::new("no leader", Tone::Bad),
        status if status.room != DiskState::Enough => Cell::new("disk full", Tone::Bad),
        status if status.refused_writes().next().is_some() => Cell::new("writes fail", Tone::Bad),
        status if chain::trouble(status).is_some() => Cell::new("no Redis", Tone::Odd),
        status if status.draining => Cell::new("draining", Tone::Odd),
        _ => Cell::new("serves", Tone::Good),
    }
}

/// The groups that a node leads.
fn leads(status: &NodeStatus) -> String {
    let led = status.groups.iter().filter(|group| group.role == "leader");
    let names: Vec<&str> = led.map(|group| group.name.as_str()).collect();
    match names.len() {
        0 => "-".to_string(),
        led if led == status.groups.len() && led > 1 => "all groups".to_string(),
        _ => names.join(", "),
    }
}

/// The table of groups, with one row per member.
fn of_groups(rows: &[Row]) -> Table<8> {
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
    let role = match group.role.as_str() {
        "leader" => Tone::Good,
        "candidate" => Tone::Odd,
        _ => Tone::Plain,
    };
    let lag = newest.saturating_sub(group.applied);
    let lag_tone = if lag > LAG_ODD { Tone::Odd } else { Tone::Plain };
    [
        name.into(),
        row.name().into(),
        Cell::new(&group.role, role),
        group.term.into(),
        group.commit.into(),
        group.applied.into(),
        Cell::new(lag, lag_tone),
        group.leader.map_or(Cell::new("none", Tone::Bad), |id| format!("n{id}").into()),
    ]
}

pub(super) fn remarks(rows: &[Row]) -> Vec<String> {
    let answers = rows.iter().filter_map(|row| row.status.as_ref());
    let mut remarks = outages::remarks(rows);
    remarks.extend(answers.clone().filter_map(room));
    let unlinked = answers.clone().filter(|status| status.is_worker() && !status.serves_all());
    let unlinked: Vec<u64> = unlinked.map(|status| status.id).collect();
    if !unlinked.is_empty() {
        remarks.push(format!("not connected to a voter: {}", workers::names(&unlinked)));
    }
    let is_late = |it: &NodeStatus| !it.serves_all() && outages::state(it).is_none();
    if answers.clone().any(|status| !status.is_worker() && is_late(status)) {
        let why = "not serving: a node serves clients once it has caught up with the leader of every group";
        remarks.push(why.to_string());
    }
    let wiped: std::collections::BTreeSet<_> = answers.clone().flat_map(|it| &it.wiped).collect();
    remarks.extend(wiped.into_iter().map(explain_wiped));
    match strangers(rows) {
        Some(remark) => remarks.push(remark),
        None => remarks.extend(answers.clone().filter_map(rejected)),
    }
    let members = rows.iter().filter(|row| !row.removed).filter_map(|row| row.status.as_ref());
    remarks.extend(members.filter(|status| status.serves_all()).filter_map(leaderless));
    remarks.extend(super::failures::remarks(rows));
    remarks.extend(alarms(answers));
    remarks.extend(chain::remarks(rows));
    remarks.extend(super::instances::remarks(rows));
    remarks.extend(files::remarks(rows));
    let removed = rows.iter().filter(|row| row.removed);
    remarks
        .extend(removed.map(|row| format!("{} was removed from the cluster; stop it", row.name())));
    remarks.extend(missing(rows));
    remarks.extend(digests::remarks(rows));
    let nodes = rows.iter().filter(|row| !row.removed).flat_map(|row| &row.status);
    let clocks: Vec<_> = nodes.map(|status| (status.id, status.clock)).collect();
    remarks.extend(crate::clock::remarks(&clocks));
    remarks
}

/// Reminds of an upgrade that is not finished. That is advice, so `--strict` ignores it.
fn held_level(rows: &[Row]) -> Option<String> {
    let level = rows.iter().flat_map(|row| &row.status).find(|it| it.is_level_held)?.cluster_level;
    Some(format!(
        "level {level} is held, so an older binary can come back: `quorate upgrade --finish` ends that"
    ))
}

/// Warns if the nodes have different cluster ids. This happens if every node was formatted without
/// `--cluster`.
fn strangers(rows: &[Row]) -> Option<String> {
    let told = rows.iter().filter_map(|row| Some((row, row.status.as_ref()?.cluster.as_str())));
    let told: Vec<_> = told.filter(|(_, cluster)| !cluster.is_empty()).collect();
    let differ = told.windows(2).any(|pair| pair[0].1 != pair[1].1);
    let each =
        told.iter().map(|(row, cluster)| format!("{} belongs to cluster {cluster}", row.name()));
    let each: Vec<String> = each.collect();
    let next = "they refuse each other. Make the directory of a new node with `quorate format --cluster ID` and the id of the others' cluster";
    differ.then(|| format!("{}: {next}", each.join(", ")))
}

fn explain_wiped(id: &u64) -> String {
    format!(
        "n{id} has lost its data directory, so it cannot catch up or vote: run `quorate member remove {id}`, and add it again with a new directory"
    )
}

/// Explains why other members are rejecting a node's connections.
fn rejected(status: &NodeStatus) -> Option<String> {
    let (by, reason) = status.rejections.first()?;
    Some(format!("n{} is rejected by n{by}: {reason}", status.id))
}

/// Warns if a node does not know the leader of some groups.
fn leaderless(status: &NodeStatus) -> Option<String> {
    let groups: Vec<&str> = status.leaderless().map(|group| group.name.as_str()).collect();
    let why = "writes wait until a majority of the members is up and connected";
    (!groups.is_empty())
        .then(|| format!("n{} knows no leader for {}: {why}", status.id, groups.join(", ")))
}

/// Explains the key/value store's alarms. Every member reports them, so duplicates are dropped.
fn alarms<'a>(answers: impl Iterator<Item = &'a NodeStatus>) -> Vec<String> {
    let raised = answers.flat_map(|status| &status.services.etcd.alarms).map(|(_, kind)| *kind);
    let raised: BTreeSet<i32> = raised.collect();
    let explained = |kind| match AlarmType::try_from(kind) {
        Ok(AlarmType::Nospace) => {
            "the key/value store refuses puts (alarm NOSPACE): it has reached `quota_bytes` of `[etcd]`. Delete and compact, or \
             raise the quota, then run `quorate kv alarm disarm`"
        }
        _ => {
            "the key/value store refuses writes (alarm CORRUPT): a client found different data on the members; `etcdctl endpoint \
             hashkv` compares them"
        }
    };
    raised.into_iter().map(|kind| explained(kind).to_string()).collect()
}

/// Warns about nodes that have lost acknowledged data from their disks. Adds a further warning if
/// no member can resend the data.
fn missing(rows: &[Row]) -> Vec<String> {
    let mut told = Vec::new();
    let mut stranded = false;
    for row in rows {
        for group in row.status.iter().flat_map(|status| &status.groups) {
            stranded |= group.stranded;
            if let Some(missing) = &group.missing {
                let (node, group) = (row.name(), &group.name);
                told.push(format!("{node} lacks some of the log of group {group}: {missing}"));
            }
        }
    }
    if stranded {
        let why = "no member can lead, because no majority with undamaged data is up: start those that are down; if the disks \
                   of a majority are damaged for good, make a new cluster from the newest backup (`quorate restore`)";
        told.push(why.to_string());
    }
    told
}

/// Warns about a full disk.
fn room(status: &NodeStatus) -> Option<String> {
    let what = match status.room {
        DiskState::Enough => return None,
        DiskState::Little => "it refuses new writes",
        DiskState::Reserve => "it takes no new entries and only votes",
    };
    let free = status.disk_free_bytes.map_or(String::new(), |free| format!(", {free} bytes free"));
    Some(format!(
        "n{}: the disk is full{free}: {what}; reads continue. Free some space: the node continues by itself",
        status.id
    ))
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_cli::admin::Address;

    fn group(name: &str, role: &str, applied: u64) -> GroupStatus {
        GroupStatus {
            name: name.to_string(),
            role: role.to_string(),
            term: 3,
            commit: 20_120,
            applied,
            leader: (role != "candidate").then_some(1),
            ..GroupStatus::default()
        }
    }

    fn row(id: u64, groups: Vec<GroupStatus>) -> Row {
        let mut services = ServicesStatus::default();
        services.zookeeper.clients.serving = true;
        services.zookeeper.zxid = "0x4e98".to_string();
        services.zookeeper.sessions = 12;
        services.etcd.clients.serving = true;
        let status = NodeStatus {
            id,
            resident_bytes: 23 << 20,
            uptime_ms: 7_200_000,
            groups,
            services,
            ..NodeStatus::default()
        };
        Row { id: Some(id), status: Some(status), ..Row::default() }
    }

    /// The tables show the leader, lagging members and members that are down.
    #[test]
    fn nodes_and_groups_have_a_table_each() {
        let rows = [
            row(1, vec![group("coordination", "leader", 20_120), group("kv", "leader", 20_120)]),
            row(2, vec![group("coordination", "follower", 20_118), group("kv", "candidate", 7)]),
            Row { id: Some(3), admin: Address::resolve("127.0.0.1:8082").ok(), ..Row::default() },
            Row {
                id: Some(4),
                admin: Address::resolve("127.0.0.1:8083").ok(),
                closed: true,
                ..Row::default()
            },
        ];
        let expected = "\
node  state      leads       zxid    sessions  clients  znodes  keys  memory         up
n1    serves     all groups  0x4e98        12        0       0     0    23 M  2 h 0 min
n2    no leader  -           0x4e98        12        0       0     0    23 M  2 h 0 min
n3    down       no answer from 127.0.0.1:8082
n4    closed     127.0.0.1:8083 requires TLS or authentication; see `quorate --help`

group         node  role       term  commit  applied    lag  leader
coordination  n1    leader        3   20120    20120      0  n1
              n2    follower      3   20120    20118      2  n1
kv            n1    leader        3   20120    20120      0  n1
              n2    candidate     3   20120        7  20113  none

n2 knows no leader for kv: writes wait until a majority of the members is up and connected";
        assert_eq!(text(&rows, false), expected);
        let painted = text(&rows, true);
        for seen in ["\x1b[32mleader\x1b[0m", "\x1b[33m20113\x1b[0m", "\x1b[1;31mdown\x1b[0m"] {
            assert!(painted.contains(seen), "{seen:?} in {painted}");
        }
    }

    #[test]
    fn a_full_disk_is_named_under_the_table() {
        let mut full = row(2, vec![]);
        full.status.iter_mut().for_each(|status| {
            (status.room, status.disk_free_bytes) = (DiskState::Little, Some(4_096));
        });
        let table = text(&[row(1, vec![]), full], false);
        let lines: Vec<&str> = table.lines().filter(|line| line.contains("is full")).collect();
        let told = "n2: the disk is full, 4096 bytes free: it refuses new writes; reads \
                    continue. Free some space: the node continues by itself";
        assert_eq!(lines, [told]);
        assert!(table.contains("n2    disk full"), "{table}");
    }

    /// A warning is shown if the nodes were formatted with different cluster ids.
    #[test]
    fn mismatched_cluster_ids_are_reported() {
        let mut rows = [row(1, vec![]), row(2, vec![])];
        let mut name = |at: usize, cluster: &str| {
            rows[at].status.iter_mut().for_each(|status| status.cluster = cluster.to_string());
            text(&rows, false)
        };
        assert!(!name(0, "5f3a").contains("refuse each other"), "n2 is of a build that tells none");
        assert!(!name(1, "5f3a").contains("refuse each other"));
        let table = name(1, "7b");
        assert!(
            table.contains("n1 belongs to cluster 5f3a, n2 belongs to cluster 7b: they"),
            "{table}"
        );
    }

    /// KV-8: `quorate status` shows why the store is refusing writes and how to fix the problem.
    #[test]
    fn an_alarm_of_the_key_value_store_is_shown_once() {
        let mut rows = [row(1, vec![]), row(2, vec![])];
        for status in rows.iter_mut().filter_map(|row| row.status.as_mut()) {
            status.services.etcd.alarms =
                vec![(1, AlarmType::Nospace as i32), (2, AlarmType::Nospace as i32)];
        }
        let table = text(&rows, false);
        assert_eq!(table.matches("alarm NOSPACE").count(), 1, "{table}");
    }
}
