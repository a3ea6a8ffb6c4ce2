//! The commands of ZooKeeper's AdminServer. JSON field names and types match ZooKeeper 3.9, because scripts and agents
//! depend on them.
//!
//! The driver handles HTTP and the `snapshot` and `last_snapshot` commands. The trace masks and the disruptive commands
//! `restore` and `shed_connections` are not implemented.

use std::collections::BTreeMap;

use quorate_contracts::{NodeId, StateMachine, Time};
use serde_json::{Map, Value, json};

use super::connection::Connection;
use super::four_letter::VERSION;
use super::monitor::Precision;
use super::statistics::{Sizes, Statistics, operation_name};
use super::{ConnectionId, Server, json};
use crate::ensemble::ServerLine;
use crate::tree::Tree;

/// Each command's primary name, followed by its aliases.
const COMMANDS: [&[&str]; 23] = [
    &["configuration", "conf", "config"],
    &["connection_stat_reset", "crst"],
    &["connections", "cons"],
    &["dirs"],
    &["dump"],
    &["environment", "env", "envi"],
    &["hash"],
    &["initial_configuration", "icfg"],
    &["is_read_only", "isro"],
    &["leader", "lead"],
    &["monitor", "mntr"],
    &["observer_connection_stat_reset", "orst"],
    &["observers", "obsr"],
    &["ruok"],
    &["server_stats", "srvr"],
    &["stat_reset", "srst"],
    &["stats", "stat"],
    &["system_properties", "sysp"],
    &["voting_view"],
    &["watch_summary", "wchs"],
    &["watches", "wchc"],
    &["watches_by_path", "wchp"],
    &["zabstate"],
];
/// The commands that work without a leader.
const ALWAYS: [&str; 4] = ["environment", "monitor", "system_properties", "zabstate"];

/// The duration above which an `fdatasync` counts as slow (ZooKeeper's `fsync.warningthresholdms`).
const SLOW_SYNC_US: u64 = 1_000_000;

/// The names of the commands.
pub fn admin_commands() -> impl Iterator<Item = &'static str> {
    COMMANDS.iter().map(|names| names[0])
}

impl Server {
    /// Runs a command and returns a JSON object that contains the command's name, the error (null
    /// on success) and the result fields.
    pub(super) fn answer_admin(&mut self, now: Time, name: &str, tree: &Tree) -> String {
        let command = COMMANDS.iter().find(|names| names.contains(&name)).map(|names| names[0]);
        let mut answer = Map::from_iter([("error".to_string(), Value::Null)]);
        let fields = match command {
            None => json!({ "error": format!("Unknown command: {name}") }),
            Some(command) if self.is_unavailable(now) && !ALWAYS.contains(&command) => {
                json!({ "error": "This ZooKeeper instance is not currently serving requests" })
            }
            Some(command) => self.run_admin_command(now, command, tree),
        };
        if let Value::Object(fields) = fields {
            answer.extend(fields);
        }
        answer.insert("command".to_string(), command.unwrap_or(name).into());
        json::text(&Value::Object(answer))
    }

    /// Whether the server is unavailable to clients.
    fn is_unavailable(&self, now: Time) -> bool {
        self.leader.is_none() && !self.is_read_only(now)
    }

    fn run_admin_command(&mut self, now: Time, command: &str, tree: &Tree) -> Value {
        match command {
            "configuration" => self.configuration(),
            "connections" => {
                json!({ "connections": self.connections_json(false), "secure_connections": [] })
            }
            "dirs" => {
                json!({ "datadir_size": self.host.snapshot_bytes, "logdir_size": self.host.log_bytes })
            }
            "dump" => self.expiries_and_ephemerals(tree),
            "environment" | "system_properties" => self.environment(),
            "hash" => {
                let digest = json!({ "zxid": tree.last_zxid().0, "digest_version": 1, "digest": tree.digest() });
                json!({ "digests": [digest] })
            }
            "initial_configuration" => json!({ "initial_configuration": self.configured() }),
            "is_read_only" => json!({ "read_only": self.is_read_only(now) }),
            "leader" => self.leader_json(tree),
            "monitor" => self.monitor(now, tree),
            "observers" => self.observers_json(tree),
            "server_stats" => self.server_stats(now, tree),
            "stats" => {
                let mut stats = self.server_stats(now, tree);
                stats["connections"] = self.connections_json(true);
                stats["secure_connections"] = json!([]);
                stats
            }
            "voting_view" => json!({ "current_config": self.voters_json(tree) }),
            "watch_summary" => {
                let connections = self.watches.connection_count();
                let paths = self.watches.path_count();
                let total = self.watches.len();
                json!({ "num_connections": connections, "num_paths": paths, "num_total_watches": total })
            }
            "watches" => json!({ "session_id_to_watched_paths": self.paths_by_session() }),
            "watches_by_path" => json!({ "path_to_session_ids": self.sessions_by_path() }),
            "zabstate" => self.zab_state(tree),
            "connection_stat_reset" => {
                self.connections.values_mut().for_each(|c| c.statistics.reset());
                json!({})
            }
            "stat_reset" => {
                self.statistics = Statistics::default();
                json!({})
            }
            _ => json!({}), // `ruok`, and resets of statistics that are not kept
        }
    }

    fn configuration(&self) -> Value {
        const SHOWN_KEYS: [&str; 9] = [
            "clientPort",
            "dataDir",
            "dataLogDir",
            "tickTime",
            "maxClientCnxns",
            "minSessionTimeout",
            "maxSessionTimeout",
            "serverId",
            "clientPortListenBacklog",
        ];
        let shown = self.config.conf.iter().filter(|(key, _)| SHOWN_KEYS.contains(&&**key));
        shown
            .map(|(key, text)| (snake_case(key), number_or_text(text)))
            .collect::<Map<_, _>>()
            .into()
    }

    fn configured(&self) -> String {
        self.config.conf.iter().map(|(key, value)| format!("{key}={value}\n")).collect()
    }

    fn connections_json(&self, brief: bool) -> Value {
        self.connections.values().map(|connection| connection_json(connection, brief)).collect()
    }

    fn expiries_and_ephemerals(&self, tree: &Tree) -> Value {
        let owners = tree.sessions().filter(|(_, session)| session.ephemerals() > 0);
        let ephemerals = owners.map(|(id, _)| (id.0, tree.ephemerals_of(id, "")));
        json!({
            "expiry_time_to_session_ids": self.session_expiries(),
            "session_id_to_ephemeral_paths": ephemerals.collect::<BTreeMap<_, _>>(),
        })
    }

    fn environment(&self) -> Value {
        let version = ("zookeeper.version".to_string(), format!("{VERSION}, built on unknown"));
        let all = self.host.environment.iter().cloned().chain([version]);
        all.map(|(key, value)| (key, value.into())).collect::<Map<_, _>>().into()
    }

    /// The `mntr` metrics without their `zk_` prefix.
    fn monitor(&self, now: Time, tree: &Tree) -> Value {
        let text = self.mntr(now, Precision::Milliseconds, tree);
        let pairs = text.lines().filter_map(|line| line.strip_prefix("zk_")?.split_once('\t'));
        pairs
            .map(|(key, text)| (key.to_string(), number_or_text(text)))
            .collect::<Map<_, _>>()
            .into()
    }

    fn server_stats(&self, now: Time, tree: &Tree) -> Value {
        let counted = &self.statistics;
        let host = &self.host;
        let responses = sizes(&counted.responses);
        let slow = host.fsyncs.counts().filter(|(end, _)| *end > SLOW_SYNC_US);
        let mut stats = json!({
            "version": format!("{VERSION}, built on unknown"),
            "read_only": self.is_read_only(now),
            "server_stats": {
                "server_state": self.mode(),
                "uptime": host.uptime_ms,
                "packets_received": counted.received,
                "packets_sent": counted.sent,
                "outstanding_requests": self.outstanding(),
                "min_latency": counted.latencies.least_ms(),
                "avg_latency": counted.latencies.mean_ms(),
                "max_latency": counted.latencies.greatest_ms(),
                "last_processed_zxid": tree.last_zxid().0,
                "num_alive_client_connections": self.connections.len(),
                "data_dir_size": host.snapshot_bytes,
                "log_dir_size": host.log_bytes,
                "fsync_threshold_exceed_count": slow.map(|(_, count)| count).sum::<u64>(),
                "auth_failed_count": counted.auth_failed,
                "client_response_stats": responses,
                "non_mtlslocal_conn_count": 0,
                "non_mtlsremote_conn_count": 0,
                "provider_null": false,
            },
            "client_response": responses,
            "node_count": tree.znodes(),
        });
        if self.mode() == "leader" {
            stats["proposal_stats"] = sizes(&counted.proposals);
        }
        stats
    }

    fn leader_json(&self, tree: &Tree) -> Value {
        if self.is_alone() {
            return json!({ "error": "server is not initialized" });
        }
        let leader = self.leader.map_or(0, |leader| leader.0);
        let host = self.server_line(leader, tree).map_or(String::new(), |line| line.host);
        json!({ "is_leader": self.leads(), "leader_id": leader, "leader_ip": host })
    }

    fn observers_json(&self, tree: &Tree) -> Value {
        let lines = self.server_lines(tree).into_iter().filter(|line| line.observer);
        let observer = |line: ServerLine| json!({ "sid": line.id, "remote_socket_address": format!("{}:{}", line.host, line.port) });
        let observers: Vec<Value> = lines.map(observer).collect();
        json!({ "synced_observers": self.observers, "observers": observers })
    }

    fn voters_json(&self, tree: &Tree) -> Value {
        let lines = if self.is_alone() { Vec::new() } else { self.server_lines(tree) };
        let voter = |line: ServerLine| {
            let host = &line.host;
            let election = line.election_port;
            let shown = json!({
                "server_addresses": [format!("{host}:{}", line.port)],
                "election_addresses": [format!("{host}:{election}")],
                "client_address": line.client,
                "learner_type": "participant",
            });
            (line.id.to_string(), shown)
        };
        let voters = lines.into_iter().filter(|line| !line.observer).map(voter);
        voters.collect::<Map<_, _>>().into()
    }

    fn zab_state(&self, tree: &Tree) -> Value {
        if self.is_alone() {
            return json!({ "voting": false, "zabstate": "" });
        }
        let NodeId(own) = self.config.node;
        let zxid = tree.last_zxid().0;
        let phase = if self.leader.is_some() { "broadcast" } else { "election" };
        let mut state = json!({
            "myid": own,
            "is_leader": self.leads(),
            "voting": self.part == super::Part::Voter,
            "last_zxid": format!("0x{zxid:x}"),
            "zab_epoch": zxid >> 32,
            "zab_counter": zxid & 0xffff_ffff,
            "zabstate": phase,
        });
        if let Some(line) = self.server_line(own, tree) {
            state["quorum_address"] = addresses(&line.host, line.port);
            state["election_address"] = addresses(&line.host, line.election_port);
            state["client_address"] = line.client.into();
        }
        state
    }

    fn server_line(&self, id: u64, tree: &Tree) -> Option<ServerLine> {
        self.server_lines(tree).into_iter().find(|line| line.id == id)
    }

    /// The ensemble's servers. The client address is empty if a server does not publish one.
    fn server_lines(&self, tree: &Tree) -> Vec<ServerLine> {
        let parse = |line: &str| {
            let bare = || ServerLine::parse(&format!("{line};0"));
            let known = ServerLine::parse(line);
            known.or_else(|| Some(ServerLine { client: String::new(), ..bare()? }))
        };
        self.servers(tree).lines().filter_map(parse).collect()
    }

    fn paths_by_session(&self) -> BTreeMap<i64, Vec<String>> {
        let mut sessions = BTreeMap::<i64, Vec<String>>::new();
        for (connection, paths) in self.watches.by_connection() {
            let shown = sessions.entry(self.session_of(connection)).or_default();
            shown.extend(paths.map(|path| path.to_string()));
        }
        sessions
    }

    fn sessions_by_path(&self) -> BTreeMap<String, Vec<i64>> {
        let ids = |connections: std::collections::BTreeSet<ConnectionId>| {
            connections.into_iter().map(|connection| self.session_of(connection)).collect()
        };
        self.watches.by_path().map(|(path, who)| (path.to_string(), ids(who))).collect()
    }
}

fn connection_json(connection: &Connection, brief: bool) -> Value {
    let counted = &connection.statistics;
    let mut shown = json!({
        "remote_socket_address": std::net::SocketAddr::new(connection.peer, connection.port).to_string(),
        "interest_ops": 1,
        "outstanding_requests": connection.waiting(),
        "packets_received": counted.received,
        "packets_sent": counted.sent,
    });
    if let (Value::Object(shown), false) = (&mut shown, brief) {
        let last = counted.last;
        let latencies = &counted.latencies;
        let more = json!({
            "session_id": connection.session().map_or(0, |session| session.0),
            "last_operation": last.map_or("NA", |last| operation_name(last.header.opcode)),
            "established": counted.established_unix_ms,
            "session_timeout": connection.timeout_ms,
            "last_cxid": last.map_or(-1, |last| last.header.xid),
            "last_zxid": last.map_or(-1, |last| last.zxid.0),
            "last_response_time": last.map_or(0, |last| last.unix_ms),
            "last_latency": latencies.last_ms(),
            "min_latency": latencies.least_ms(),
            "avg_latency": latencies.mean_ms() as u64,
            "max_latency": latencies.greatest_ms(),
        });
        shown.extend(more.as_object().cloned().unwrap_or_default());
    }
    shown
}

fn sizes(sizes: &Sizes) -> Value {
    json!({
        "last_buffer_size": sizes.last,
        "min_buffer_size": sizes.least,
        "max_buffer_size": sizes.greatest,
    })
}

/// Formats a single address in ZooKeeper's multi-address layout.
fn addresses(host: &str, port: u16) -> Value {
    let address = format!("{host}:{port}");
    json!({
        "empty": false,
        "all_addresses": [address],
        "wildcard_addresses": [format!("0.0.0.0:{port}")],
        "all_ports": [port],
        "all_host_strings": [host],
        "reachable_address": address,
        "all_reachable_addresses": [address],
        "all_reachable_addresses_or_all": [address],
        "reachable_or_one": address,
        "one": address,
    })
}

/// Converts a name to snake case. For example, `clientPort` becomes `client_port`.
fn snake_case(name: &str) -> String {
    let mut snake = String::new();
    for letter in name.chars() {
        if letter.is_ascii_uppercase() {
            snake.push('_');
        }
        snake.push(letter.to_ascii_lowercase());
    }
    snake
}

fn number_or_text(text: &str) -> Value {
    if let Ok(number) = text.parse::<i64>() {
        return number.into();
    }
    text.parse::<f64>().ok().filter(|number| number.is_finite()).map_or(text.into(), Value::from)
}
