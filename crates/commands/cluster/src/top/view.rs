//! Draws a table of nodes, followed by a table of their busiest clients.

use quorate_cli::failure::Failure;
use quorate_cli::terminal::{Cell, Table, Tone, View, bytes, left, right};
use serde_json::json;

use super::rates::{ClientRates, NodeRates, Sample, of_clients, of_node};
use crate::status::tables::without_status;

/// The column by which clients are sorted, in descending order.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum SortColumn {
    Requests,
    Waiting,
    Latency,
    Watches,
}

impl SortColumn {
    fn of(self, client: &ClientRates) -> f64 {
        match self {
            Self::Requests => client.requests_per_s,
            Self::Waiting => client.counts.outstanding as f64,
            Self::Latency => client.counts.mean_ms.unwrap_or(0.0),
            Self::Watches => client.counts.watches as f64,
        }
    }

    fn name(self) -> &'static str {
        match self {
            Self::Requests => "requests",
            Self::Waiting => "waiting requests",
            Self::Latency => "latency",
            Self::Watches => "watches",
        }
    }
}

/// The last two samples of the cluster.
pub(super) struct Samples {
    now: Result<Vec<Sample>, Failure>,
    before: Vec<Sample>,
    order: SortColumn,
    json: bool,
}

impl View for Samples {
    type Update = Result<Vec<Sample>, Failure>;

    const KEYS: &str = "clients by: r requests   w waiting   l latency   a watches";

    fn take(&mut self, update: Self::Update) {
        if let Ok(before) = std::mem::replace(&mut self.now, update) {
            self.before = before;
        }
    }

    fn text(&self, colours: bool, lines: usize) -> String {
        match &self.now {
            Ok(_) if self.json => self.as_json(),
            Ok(looks) => self.as_tables(looks, colours, lines),
            Err(failure) => failure.to_string(),
        }
    }

    fn press(&mut self, key: char) {
        self.order = match key {
            'r' => SortColumn::Requests,
            'w' => SortColumn::Waiting,
            'l' => SortColumn::Latency,
            'a' => SortColumn::Watches,
            _ => self.order,
        };
    }
}

impl Samples {
    pub(super) fn new(json: bool) -> Self {
        Self { now: Ok(Vec::new()), before: Vec::new(), order: SortColumn::Requests, json }
    }

    /// Returns the error if the most recent poll failed.
    pub(super) fn failure(&self) -> Option<&Failure> {
        self.now.as_ref().err()
    }

    fn before(&self, look: &Sample) -> Option<&Sample> {
        self.before.iter().find(|before| before.node == look.node)
    }

    fn clients(&self, looks: &[Sample]) -> Vec<ClientRates> {
        let mut clients: Vec<ClientRates> =
            looks.iter().flat_map(|look| of_clients(look, self.before(look))).collect();
        clients.sort_by(|a, b| self.order.of(b).total_cmp(&self.order.of(a)));
        clients
    }

    fn as_json(&self) -> String {
        let looks = self.now.as_deref().unwrap_or_default();
        let nodes: Vec<NodeRates> =
            looks.iter().filter_map(|look| of_node(look, self.before(look))).collect();
        let silent: Vec<&str> =
            looks.iter().filter(|l| l.status.is_none()).map(|l| l.node.as_str()).collect();
        json!({ "nodes": nodes, "down": silent, "clients": self.clients(looks) }).to_string()
    }

    fn as_tables(&self, looks: &[Sample], colours: bool, lines: usize) -> String {
        let mut nodes = self.nodes(looks).text(colours);
        let workers: Vec<&Sample> = looks.iter().filter(|look| look.is_worker).collect();
        if !workers.is_empty() {
            let rates =
                workers.iter().filter_map(|look| of_node(look, self.before(look))).collect();
            nodes += &format!("\n\n{}", super::workers::text(workers.len(), rates, colours));
        }
        let clients = self.clients(looks);
        // Leave room for an empty line, a heading and the table's header.
        let room = lines.saturating_sub(nodes.lines().count() + 3);
        let total: usize = looks.iter().map(|look| look.clients_total).sum();
        let shown = clients.len().min(room);
        if shown == 0 {
            return nodes;
        }
        let order = self.order.name();
        let heading = format!("clients by {order}, {shown} of {total}");
        let heading = Tone::Faint.paint(&heading, colours);
        format!("{nodes}\n\n{heading}\n{}", table_of(&clients[..shown]).text(colours))
    }

    fn nodes(&self, looks: &[Sample]) -> Table<14> {
        let mut table = Table::new([
            left("node"),
            left("leads"),
            right("requests/s"),
            right("p50"),
            right("p99"),
            right("waiting"),
            right("commits/s"),
            right("fsyncs/s"),
            right("p99"),
            right("clients"),
            right("sessions"),
            right("watches"),
            right("memory"),
            right("cpu"),
        ]);
        for look in looks.iter().filter(|look| !look.is_worker) {
            let node = Cell::new(&look.node, Tone::Strong);
            let Some(NodeRates { did: figures, .. }) = of_node(look, self.before(look)) else {
                table.remark(vec![node, without_status(look.closed)]);
                continue;
            };
            let groups = look.status.iter().flat_map(|status| &status.groups);
            let led = groups.filter(|group| group.role.is_leader()).count();
            let leads = match led {
                0 => Cell::new("-", Tone::Faint),
                1 => Cell::new("1 group", Tone::Good),
                led => Cell::new(format!("{led} groups"), Tone::Good),
            };
            table.row([
                node,
                leads,
                rate(figures.requests_per_s),
                time(figures.p50_us),
                time(figures.p99_us),
                figures.outstanding.into(),
                rate(figures.commits_per_s),
                rate(figures.fsyncs_per_s),
                time(figures.fsync_p99_us),
                figures.clients.into(),
                figures.sessions.into(),
                figures.watches.into(),
                bytes(figures.resident_bytes).into(),
                format!("{:.0} %", figures.cpu_percent).into(),
            ]);
        }
        table
    }
}

fn table_of(clients: &[ClientRates]) -> Table<9> {
    let mut table = Table::new([
        left("client"),
        left("at"),
        left("service"),
        left("session or user"),
        right("requests/s"),
        right("waiting"),
        right("mean"),
        right("watches"),
        left("last"),
    ]);
    for ClientRates { address, node, requests_per_s, counts: client } in clients {
        table.row([
            address.as_str().into(),
            node.as_str().into(),
            client.service.as_str().into(),
            client.session.as_ref().or(client.user.as_ref()).map_or("-", String::as_str).into(),
            rate(*requests_per_s),
            client.outstanding.into(),
            time(client.mean_ms.map(|ms| (ms * 1_000.0) as u64)),
            client.watches.into(),
            client.last.as_str().into(),
        ]);
    }
    table
}

pub(super) fn rate(per_s: f64) -> Cell {
    let tone = if per_s == 0.0 { Tone::Faint } else { Tone::Plain };
    Cell::new(format!("{per_s:.0}"), tone)
}

/// Formats microseconds as milliseconds.
pub(super) fn time(us: Option<u64>) -> Cell {
    match us {
        None => Cell::new("-", Tone::Faint),
        Some(us) if us < 10_000 => format!("{:.2} ms", us as f64 / 1_000.0).into(),
        Some(us) => format!("{} ms", us / 1_000).into(),
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use quorate_server::{GroupStatus, NodeStatus, RaftRole};

    use super::super::rates::ClientCounts;
    use super::*;

    fn look(seconds: u64) -> Sample {
        let client = |received, outstanding| ClientCounts {
            received: received * seconds,
            outstanding,
            service: "zookeeper".to_string(),
            session: Some("0x1".to_string()),
            last: "SETD".to_string(),
            mean_ms: Some(0.5),
            ..ClientCounts::default()
        };
        let leader = GroupStatus { role: RaftRole::Leader, ..GroupStatus::default() };
        let mut status = NodeStatus {
            uptime_ms: seconds * 1_000,
            groups: vec![leader],
            resident_bytes: 11 << 20,
            ..NodeStatus::default()
        };
        let clients = &mut status.services.zookeeper.clients;
        clients.answers_us = vec![(320, 1_100 * seconds)];
        clients.connections = 2;
        let etcd = ClientCounts {
            service: "etcd".to_string(),
            user: Some("ann".to_string()),
            received: 10 * seconds,
            last: "Put".to_string(),
            ..ClientCounts::default()
        };
        let clients = [
            ("10.0.0.1:5", client(100, 3)),
            ("10.0.0.2:6", client(1_000, 1)),
            ("10.0.0.3:7", etcd),
        ];
        Sample {
            is_worker: false,
            node: "n1".to_string(),
            status: Some(status),
            clients: clients.map(|(at, client)| (at.to_string(), client)).into(),
            clients_total: 3,
            ..Sample::default()
        }
    }

    fn figures() -> Samples {
        let mut figures = Samples::new(false);
        for seconds in [1, 2] {
            let gone =
                Sample { node: "n2".to_string(), clients: BTreeMap::new(), ..Sample::default() };
            figures.take(Ok(vec![look(seconds), gone]));
        }
        figures
    }

    #[test]
    fn the_view_lists_nodes_and_then_the_busiest_clients() {
        let expected = "\
node  leads    requests/s      p50      p99  waiting  commits/s  fsyncs/s  p99  clients  sessions  watches  memory  cpu
n1    1 group        1100  0.32 ms  0.32 ms        0          0         0    -        2         0        0    11 M  0 %
n2    down

clients by requests, 3 of 3
client      at  service    session or user  requests/s  waiting     mean  watches  last
10.0.0.2:6  n1  zookeeper  0x1                    1000        1  0.50 ms        0  SETD
10.0.0.1:5  n1  zookeeper  0x1                     100        3  0.50 ms        0  SETD
10.0.0.3:7  n1  etcd       ann                      10        0        -        0  Put";
        assert_eq!(figures().text(false, 40), expected);
    }

    #[test]
    fn a_key_press_changes_the_sort_order_and_a_short_terminal_shows_fewer_rows() {
        let mut figures = figures();
        figures.press('w');
        let text = figures.text(false, 7);
        assert!(text.contains("by waiting requests, 1 of 3"), "{text}");
        assert!(text.contains("10.0.0.1:5") && !text.contains("10.0.0.2:6"), "{text}");
    }
}
