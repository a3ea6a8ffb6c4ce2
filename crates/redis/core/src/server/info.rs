//! `INFO` and `ROLE`. Every node reports itself as a master, because every node accepts writes.

use std::fmt::{Display, Write};

use quorate_contracts::Time;
use quorate_keyspace::Args;

use super::Port;
use super::executor::Turn;
use super::local::is;
use super::sentinel::{MASTER_NAME, host_and_port};

/// The Redis version that this server emulates. Clients use it to decide which features are
/// available.
pub(super) const REDIS_VERSION: &str = "7.2.0";

#[derive(Default)]
struct Fields(String);

impl Fields {
    fn add(&mut self, name: impl Display, value: impl Display) {
        _ = write!(self.0, "{name}:{value}\r\n");
    }
}

type Section = (&'static str, fn(&Turn<'_>, &mut Fields));

const SECTIONS: [Section; 10] = [
    ("Server", server),
    ("Clients", clients),
    ("Memory", memory),
    ("Persistence", persistence),
    ("Stats", stats),
    ("Replication", replication),
    ("Commandstats", command_stats),
    ("Errorstats", error_stats),
    ("Cluster", |_, fields| fields.add("cluster_enabled", 0)),
    ("Keyspace", keyspace),
];

impl Turn<'_> {
    pub(super) fn info(&mut self, wanted: Args<'_>) {
        let names = |word| wanted.iter().any(|arg| is(arg, word));
        let (all, default) =
            (names("all") || names("everything"), wanted.is_empty() || names("default"));
        let is_wanted =
            |(name, _): &&Section| all || names(name) || (default && *name != "Commandstats");
        let render = |(name, fill): &Section| {
            let mut fields = Fields(format!("# {name}\r\n"));
            fill(self, &mut fields);
            fields.0
        };
        let sections: Vec<String> = SECTIONS.iter().filter(is_wanted).map(render).collect();
        self.connection.reply.verbatim(&sections.join("\r\n"));
    }

    pub(super) fn mode(&self) -> &'static str {
        if self.connection.peer.port == Port::Sentinel { "sentinel" } else { "standalone" }
    }

    pub(super) fn role(&mut self) {
        let reply = &mut self.connection.reply;
        if self.connection.peer.port == Port::Sentinel {
            reply.array(2);
            reply.bulk(b"sentinel");
            return reply.bulks([MASTER_NAME]);
        }
        let others = self.server.replicas_except(self.server.config.node, self.store);
        reply.array(3);
        reply.bulk(b"master");
        reply.integer(0);
        reply.array(others.len());
        for (_, addresses) in others {
            let (host, port) = host_and_port(&addresses.client);
            reply.bulks([host, port, "0"]);
        }
    }
}

fn server(turn: &Turn<'_>, fields: &mut Fields) {
    let uptime_s = turn.server.now.since(Time::ZERO).as_secs();
    fields.add("redis_version", REDIS_VERSION);
    fields.add("quorate_version", env!("CARGO_PKG_VERSION"));
    fields.add("redis_mode", turn.mode());
    fields.add("os", "Linux");
    fields.add("arch_bits", usize::BITS);
    fields.add("process_id", turn.server.config.process_id);
    fields.add("run_id", format_args!("{:040x}", turn.server.config.node.0));
    fields.add("tcp_port", turn.connection.peer.local.port());
    fields.add("uptime_in_seconds", uptime_s);
    fields.add("uptime_in_days", uptime_s / 86_400);
}

fn clients(turn: &Turn<'_>, fields: &mut Fields) {
    let counters = turn.server.counters();
    // Add one for the calling connection, which is taken out of the server's map while its command
    // runs.
    fields.add("connected_clients", counters.connected_clients + 1);
    fields.add("blocked_clients", counters.blocked_clients);
    fields.add("maxclients", turn.server.settings.clients_max);
}

fn memory(turn: &Turn<'_>, fields: &mut Fields) {
    let keyspace = turn.store.keyspace();
    let stats = keyspace.stats();
    let used = stats.used_memory;
    fields.add("used_memory", used);
    fields.add("used_memory_human", format_args!("{:.2}M", used as f64 / f64::from(1 << 20)));
    fields.add("used_memory_lua", stats.lua_bytes + turn.server.scripts.engine.heap_bytes());
    fields.add("number_of_cached_scripts", stats.cached_scripts);
    fields.add("maxmemory", keyspace.setting("maxmemory").unwrap_or_default());
    fields.add("maxmemory_policy", keyspace.setting("maxmemory-policy").unwrap_or_default());
}

fn persistence(turn: &Turn<'_>, fields: &mut Fields) {
    fields.add("loading", 0);
    fields.add("rdb_changes_since_last_save", turn.store.keyspace().stats().changes);
    fields.add("rdb_bgsave_in_progress", 0);
    fields.add("aof_enabled", u8::from(turn.server.config.is_durable));
    fields.add("aof_rewrite_in_progress", 0);
}

fn stats(turn: &Turn<'_>, fields: &mut Fields) {
    let (counters, stats) = (turn.server.counters(), turn.store.keyspace().stats());
    let [channels, patterns, shards] = &turn.server.subscribers;
    fields.add("total_connections_received", counters.connections_received);
    fields.add("total_commands_processed", counters.commands);
    fields.add("instantaneous_ops_per_sec", counters.commands_per_second);
    fields.add("total_net_input_bytes", counters.input_bytes);
    fields.add("total_net_output_bytes", counters.output_bytes);
    fields.add("rejected_connections", counters.connections_rejected);
    fields.add("expired_keys", stats.expired_keys);
    fields.add("evicted_keys", stats.evicted_keys);
    fields.add("keyspace_hits", stats.hits);
    fields.add("keyspace_misses", stats.misses);
    fields.add("pubsub_channels", channels.len());
    fields.add("pubsub_patterns", patterns.len());
    fields.add("pubsubshard_channels", shards.len());
    fields.add("total_error_replies", counters.error_replies);
}

fn replication(turn: &Turn<'_>, fields: &mut Fields) {
    let others = turn.server.replicas_except(turn.server.config.node, turn.store);
    fields.add("role", "master");
    fields.add("connected_slaves", others.len());
    for (at, (_, addresses)) in others.into_iter().enumerate() {
        let (host, port) = host_and_port(&addresses.client);
        fields.add(
            format_args!("slave{at}"),
            format_args!("ip={host},port={port},state=online,offset=0,lag=0"),
        );
    }
}

fn command_stats(turn: &Turn<'_>, fields: &mut Fields) {
    for (name, calls) in turn.server.statistics.calls() {
        let mean_us = calls.total_us as f64 / calls.count.max(1) as f64;
        let value = format!(
            "calls={},usec={},usec_per_call={mean_us:.2},rejected_calls={},failed_calls={}",
            calls.count, calls.total_us, calls.rejected, calls.failed
        );
        fields.add(format_args!("cmdstat_{name}"), value);
    }
}

fn error_stats(turn: &Turn<'_>, fields: &mut Fields) {
    for (code, count) in &turn.server.statistics.errors {
        fields.add(format_args!("errorstat_{code}"), format_args!("count={count}"));
    }
}

fn keyspace(turn: &Turn<'_>, fields: &mut Fields) {
    for (db, keys, expires) in turn.store.keyspace().stats().databases {
        fields.add(format_args!("db{db}"), format_args!("keys={keys},expires={expires},avg_ttl=0"));
    }
}
