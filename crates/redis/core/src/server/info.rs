//! `INFO` and `ROLE`. `ROLE` agrees with what Sentinel clients are told. `INFO` calls every node a
//! master by default, because every node accepts writes.

use std::fmt::{Display, Write};

use quorate_contracts::Time;
use quorate_keyspace::Args;

use super::denials::REASONS;
use super::executor::Turn;
use super::local::is;
use super::sentinel::host_and_port;
use super::{Master, Port};

#[derive(Default)]
struct Fields(String);

impl Fields {
    fn add(&mut self, name: impl Display, value: impl Display) {
        _ = write!(self.0, "{name}:{value}\r\n");
    }

    /// Adds a size twice: in bytes, and with a unit.
    fn add_size(&mut self, name: &str, bytes: u64) {
        self.add(name, bytes);
        self.add(format_args!("{name}_human"), human_size(bytes));
    }
}

pub(crate) fn human_size(bytes: u64) -> String {
    let unit = (bytes.max(1).ilog2() / 10).min(4);
    let size = bytes as f64 / f64::from(1 << 10).powi(unit as i32);
    let letter = ["B", "K", "M", "G", "T"][unit as usize];
    format!("{size:.*}{letter}", 2 * usize::from(unit > 0))
}

type Section = (&'static str, fn(&Turn<'_>, &mut Fields));

const SENTINEL_SECTIONS: [Section; 2] = [("Server", server), ("Sentinel", sentinel)];

const SECTIONS: [Section; 13] = [
    ("Server", server),
    ("Clients", clients),
    ("Memory", memory),
    ("Persistence", persistence),
    ("Stats", stats),
    ("Replication", replication),
    ("CPU", cpu),
    ("Modules", |_, _| {}),
    ("Commandstats", command_stats),
    ("Errorstats", error_stats),
    ("Latencystats", latency_stats),
    ("Cluster", |turn, fields| fields.add("cluster_enabled", u8::from(turn.mode() == "cluster"))),
    ("Keyspace", keyspace),
];

impl Turn<'_> {
    pub(super) fn info(&mut self, wanted: Args<'_>) {
        let names = |word| wanted.iter().any(|arg| is(arg, word));
        let all = names("all") || names("everything");
        let default = wanted.is_empty() || names("default");
        let is_wanted = |(name, _): &&Section| {
            all || names(name) || (default && !matches!(*name, "Commandstats" | "Latencystats"))
        };
        let render = |(name, fill): &Section| {
            let mut fields = Fields(format!("# {name}\r\n"));
            fill(self, &mut fields);
            fields.0
        };
        let known: &[Section] = if self.connection.peer.port == Port::Sentinel {
            &SENTINEL_SECTIONS
        } else {
            &SECTIONS
        };
        let sections: Vec<String> = known.iter().filter(is_wanted).map(render).collect();
        self.connection.reply.verbatim(&sections.join("\r\n"));
    }

    /// The Redis version that this server emulates. Clients use it to decide which features are
    /// available.
    pub(super) fn version(&self) -> &'static str {
        self.server.chain.known_dialect.max(self.store.keyspace().dialect()).version()
    }

    /// The address of the head, if Sentinel clients know this connection's address as a replica's.
    /// They are never told a gateway's.
    fn master_address(&self) -> Option<String> {
        let (master, address) = self.server.locate(self.server.chain.head, self.store);
        (master != self.server.config.node && self.connection.relay.is_none()).then_some(address)
    }

    pub(super) fn shows_as_replica(&self) -> bool {
        self.server.config.sentinel.shows_replica_role && self.master_address().is_some()
    }

    pub(super) fn mode(&self) -> &'static str {
        match self.connection.peer.port {
            Port::Sentinel => "sentinel",
            Port::Data if self.server.config.instance.slots.is_some() => "cluster",
            Port::Data | Port::Mover => "standalone",
        }
    }

    pub(super) fn role(&mut self) {
        let master = self.master_address();
        let offset = self.server.gateways.backlog.applied.0;
        let reply = &mut self.connection.reply;
        if self.connection.peer.port == Port::Sentinel {
            reply.array(2);
            reply.bulk(b"sentinel");
            let masters = self.server.masters(self.store);
            return reply.bulks(masters.iter().map(|master| &master.name));
        }
        if let Some((host, port)) = master.as_deref().map(host_and_port) {
            reply.array(5);
            reply.field("slave").field(host).integer(port.parse().unwrap_or_default());
            return reply.field("connected").integer(offset.cast_signed());
        }
        let others = self.server.replicas_except(self.server.config.node, self.store);
        reply.array(3);
        reply.bulk(b"master");
        reply.integer(offset.cast_signed());
        reply.array(others.len());
        for (_, addresses) in others {
            let (host, port) = host_and_port(&addresses.client);
            reply.bulks([host, port, &offset.to_string()]);
        }
    }
}

fn server(turn: &Turn<'_>, fields: &mut Fields) {
    let uptime_s = turn.server.now.since(Time::ZERO).as_secs();
    fields.add("redis_version", turn.version());
    fields.add("quorate_version", env!("CARGO_PKG_VERSION"));
    fields.add("quorate_instance", &turn.server.config.instance.name);
    fields.add("redis_mode", turn.mode());
    fields.add("os", "Linux");
    fields.add("arch_bits", usize::BITS);
    fields.add("process_id", turn.server.config.process_id);
    fields.add("run_id", format_args!("{:040x}", turn.server.config.node.0));
    fields.add("tcp_port", turn.connection.peer.local.port());
    fields.add("server_time_usec", turn.server.unix_ms(turn.server.now) * 1_000);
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
    fields.add("tracking_clients", turn.server.trackers.counts()[0]);
    fields.add("pubsub_clients", turn.server.select(|it| it.is_subscribed()).len());
    fields.add("watching_clients", turn.server.select(|it| it.is_watching).len());
}

fn memory(turn: &Turn<'_>, fields: &mut Fields) {
    let keyspace = turn.store.keyspace();
    let stats = keyspace.stats();
    let used = stats.used_memory;
    fields.add_size("used_memory", used);
    fields.add_size("used_memory_peak", turn.server.statistics.peak_bytes.max(used));
    fields.add("used_memory_dataset", used);
    if let Some(resident) = (turn.server.config.process_usage)().map(|it| it.resident_bytes) {
        fields.add_size("used_memory_rss", resident);
        fields.add("mem_fragmentation_ratio", format_args!("{:.2}", resident as f64 / used as f64));
        fields.add("mem_fragmentation_bytes", resident.cast_signed() - used.cast_signed());
    }
    fields.add("mem_clients_normal", turn.server.buffers.input_bytes);
    fields.add("used_memory_lua", stats.lua_bytes + turn.server.scripts.engine.heap_bytes());
    fields.add("number_of_cached_scripts", stats.cached_scripts);
    fields.add_size(
        "maxmemory",
        keyspace.setting("maxmemory").and_then(|it| it.parse().ok()).unwrap_or(0),
    );
    fields.add("maxmemory_policy", keyspace.setting("maxmemory-policy").unwrap_or_default());
}

fn persistence(turn: &Turn<'_>, fields: &mut Fields) {
    fields.add("loading", 0);
    let changes = turn.store.keyspace().stats().changes;
    fields
        .add("rdb_changes_since_last_save", changes.saturating_sub(turn.server.last_save.changes));
    fields.add("rdb_last_save_time", turn.last_save_s());
    fields.add("rdb_bgsave_in_progress", 0);
    fields.add("aof_enabled", u8::from(turn.server.config.is_durable));
    fields.add("aof_rewrite_in_progress", 0);
}

fn stats(turn: &Turn<'_>, fields: &mut Fields) {
    let counters = turn.server.counters();
    let stats = turn.store.keyspace().stats();
    let [channels, patterns, shards] = &turn.server.subscribers;
    fields.add("total_connections_received", counters.connections_received);
    fields.add("total_commands_processed", counters.commands);
    fields.add("instantaneous_ops_per_sec", counters.commands_per_second);
    fields.add("total_net_input_bytes", counters.input_bytes);
    fields.add("total_net_output_bytes", counters.output_bytes);
    fields.add("rejected_connections", counters.connections_rejected);
    fields.add("expired_keys", stats.expired_keys);
    fields.add("expired_subkeys", stats.expired_fields);
    fields.add("evicted_keys", stats.evicted_keys);
    fields.add("keyspace_hits", stats.hits);
    fields.add("keyspace_misses", stats.misses);
    fields.add("pubsub_channels", channels.len());
    fields.add("pubsub_patterns", patterns.len());
    fields.add("pubsubshard_channels", shards.len());
    fields.add("total_error_replies", counters.error_replies);
    let [_, keys, prefixes] = turn.server.trackers.counts();
    fields.add("tracking_total_keys", keys);
    fields.add("tracking_total_prefixes", prefixes);
    for (reason, count) in REASONS.into_iter().zip(turn.server.denials.counts) {
        fields.add(format_args!("acl_access_denied_{}", reason.replace("command", "cmd")), count);
    }
}

fn cpu(turn: &Turn<'_>, fields: &mut Fields) {
    if let Some(usage) = (turn.server.config.process_usage)() {
        fields.add("used_cpu_sys", format_args!("{:.6}", usage.system_time.as_secs_f64()));
        fields.add("used_cpu_user", format_args!("{:.6}", usage.user_time.as_secs_f64()));
    }
}

fn sentinel(turn: &Turn<'_>, fields: &mut Fields) {
    let others = turn.server.replicas_except(turn.server.config.node, turn.store);
    let sentinels = 1 + others.iter().filter(|(_, at)| !at.sentinel.is_empty()).count();
    let masters = turn.server.masters(turn.store);
    fields.add("sentinel_masters", masters.len());
    fields.add("sentinel_tilt", 0);
    for (at, Master { name, primary: (_, address), replicas }) in masters.iter().enumerate() {
        let status = if at > 0 || turn.server.chain.head.is_some() { "ok" } else { "odown" };
        let slaves = replicas.len();
        fields.add(
            format_args!("master{at}"),
            format_args!(
                "name={name},status={status},address={address},slaves={slaves},sentinels={sentinels}"
            ),
        );
    }
}

fn latency_stats(turn: &Turn<'_>, fields: &mut Fields) {
    for (name, calls) in turn.server.statistics.calls().filter(|(_, calls)| calls.count > 0) {
        let values =
            [50.0, 99.0, 99.9].map(|it| format!("p{it}={}.000", calls.durations.percentile(it)));
        fields.add(format_args!("latency_percentiles_usec_{name}"), values.join(","));
    }
}

fn replication(turn: &Turn<'_>, fields: &mut Fields) {
    let others = turn.server.replicas_except(turn.server.config.node, turn.store);
    // The offset counts log entries. An entry is applied once every replica has it.
    let offset = turn.server.gateways.backlog.applied.0;
    if let Some(master) = turn.master_address()
        && turn.shows_as_replica()
    {
        let (host, port) = host_and_port(&master);
        fields.add("role", "slave");
        fields.add("master_host", host);
        fields.add("master_port", port);
        fields.add("master_link_status", "up");
        fields.add("slave_repl_offset", offset);
        return fields.add("master_repl_offset", offset);
    }
    fields.add("role", "master");
    fields.add("connected_slaves", others.len());
    for (at, (_, addresses)) in others.into_iter().enumerate() {
        let (host, port) = host_and_port(&addresses.client);
        fields.add(
            format_args!("slave{at}"),
            format_args!("ip={host},port={port},state=online,offset={offset},lag=0"),
        );
    }
    fields.add("master_repl_offset", offset);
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
        let hashes = turn.store.keyspace().expiring_hashes(db);
        let sizes = format!("keys={keys},expires={expires},avg_ttl=0,subexpiry={hashes}");
        fields.add(format_args!("db{db}"), sizes);
    }
}
