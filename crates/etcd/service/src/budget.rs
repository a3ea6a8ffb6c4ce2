//! Derives the service's limits from its share of the node's resources, and reports their use.

use quorate_etcd::server::Server;
use quorate_etcd::store::Store;
use quorate_etcd::{Buffers, Limits};
use quorate_runtime::budget::{Budgets, DemandGauge, Meter, Share, Sizing, Unit};

use crate::Config;

const MIB: u64 = 1 << 20;
/// The memory that does not grow with the share: recent history, and the conversion of one snapshot.
const FIXED_BYTES: u64 = 20 * MIB;
/// How the share is divided between data and buffers. A snapshot needs little headroom: it shares the
/// immutable versions with the store, and keeps only those that are compacted while it runs.
pub(crate) const SIZING: Sizing =
    Sizing { fixed_bytes: FIXED_BYTES, percent: 50, loan_percent: 75 };
/// Each connection needs this much of the share, for its socket's buffers and its TLS session.
const CONNECTION_BYTES: u64 = 32 << 10;
/// File descriptors that are set aside: `SNAPSHOT_FILES` for converting snapshots, and one for every
/// `HISTORY_FILE_BYTES` of archived history.
const SNAPSHOT_FILES: u64 = 8;
const HISTORY_FILE_BYTES: u64 = 32 * MIB;

/// The service's limits on this node.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Budget {
    pub(crate) limits: Limits,
    pub(crate) request_memory_bytes: u64,
    pub(crate) watch_memory_bytes: u64,
    pub(crate) event_memory_bytes: u64,
    pub(crate) connections_max: u64,
    /// How many snapshots, and how many large JSON replies, are converted at once.
    pub(crate) conversions_max: usize,
}

impl Budget {
    /// Takes each limit from the configuration, or else derives it from the share.
    pub(crate) fn new(config: &Config, share: Share) -> Self {
        let part = |parts: u64| (share.memory_bytes.saturating_sub(FIXED_BYTES) / parts).max(MIB);
        // The largest request must fit, also as JSON, and so must a reply with its value.
        let one_message = 4 * config.request_bytes_max as u64;
        let data_memory_bytes =
            config.data_memory_bytes.unwrap_or(SIZING.data_bytes(share).max(MIB).max(one_message));
        // History moves to disk, but may be in memory while the disk is full or a snapshot loads. The quota
        // is at most a quarter of the disk share, because the disk holds the history, two snapshots and the
        // log.
        let on_disk = share.disk_bytes.map_or(u64::MAX, |bytes| bytes / 4);
        let quota_bytes = config.quota_bytes.unwrap_or(data_memory_bytes.min(on_disk));
        // Ignore memory that is borrowed from other services. Otherwise, a loan would set aside more
        // descriptors for history and lower the connection limit.
        let own_bytes = config.data_memory_bytes.unwrap_or(part(2).max(one_message));
        let history_bytes =
            config.quota_bytes.unwrap_or(Limits::default().quota_bytes.min(own_bytes).min(on_disk));
        let keys_max = (own_bytes.max(data_memory_bytes) / 56)
            .clamp(200_000, Limits::default().request_keys_max);
        let descriptors = share.descriptors as u64;
        let files = SNAPSHOT_FILES + history_bytes / HISTORY_FILE_BYTES;
        let connections = descriptors - files.min(descriptors / 2);
        let connections = connections.min(share.memory_bytes / CONNECTION_BYTES).max(4);
        Self {
            limits: Limits {
                quota_bytes,
                data_memory_bytes,
                reply_memory_bytes: config.reply_memory_bytes.unwrap_or(part(6).max(one_message)),
                request_keys_max: config.request_keys_max.unwrap_or(keys_max),
                allows_any_deletion: true,
            },
            request_memory_bytes: config.request_memory_bytes.unwrap_or(part(8).max(one_message)),
            watch_memory_bytes: config.watch_memory_bytes.unwrap_or(part(12)),
            event_memory_bytes: config.event_memory_bytes.unwrap_or(part(16)),
            connections_max: config.connections_max.unwrap_or(connections),
            conversions_max: if share.memory_bytes < 512 * MIB { 1 } else { 2 },
        }
    }
}

/// The memory budgets for the messages of all clients.
#[derive(Clone, Default)]
pub(crate) struct Memory {
    /// Open streams, and requests that are arriving or waiting.
    pub(crate) requests: Buffers,
    pub(crate) replies: Buffers,
    pub(crate) events: Buffers,
}

/// The meters of the service's memory.
pub(crate) struct Meters {
    quota: Meter,
    data: Meter,
    clients: Meter,
    watches: Meter,
    buffers: [(Meter, Buffers); 3],
    pub(crate) demand: DemandGauge,
}

impl Meters {
    pub(crate) fn new(budgets: &Budgets, service: &str, budget: &Budget, memory: &Memory) -> Self {
        let meter = |name, limit| budgets.meter(service, name, Unit::Bytes, limit);
        let buffers = [
            ("request_memory", &memory.requests),
            ("reply_memory", &memory.replies),
            ("event_memory", &memory.events),
        ];
        Self {
            demand: budgets.demand(service),
            quota: meter("quota", budget.limits.quota_bytes),
            data: meter("data_memory", budget.limits.data_memory_bytes),
            clients: meter("client_id_memory", budget.limits.client_memory_bytes()),
            watches: meter("watch_memory", budget.watch_memory_bytes),
            buffers: buffers.map(|(name, buffers)| (meter(name, buffers.limit()), buffers.clone())),
        }
    }

    pub(crate) fn update(&self, store: &Store, server: &Server) {
        self.quota.set_limit(server.limits().quota_bytes);
        self.data.set_limit(server.limits().data_memory_bytes);
        self.clients.set_limit(server.limits().client_memory_bytes());
        self.quota.set(store.bytes());
        self.data.set(store.memory_bytes());
        let (over_quota, over_memory) = server.writes_refused();
        self.quota.set_refusals(over_quota);
        self.data.set_refusals(over_memory);
        self.clients.set(store.client_memory_bytes());
        self.watches.set(server.watch_memory_bytes());
        self.watches.set_refusals(server.watches_refused());
        for (meter, buffers) in &self.buffers {
            meter.set(buffers.used());
            meter.set_limit(buffers.limit());
            meter.set_refusals(buffers.refusals());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn share(memory_bytes: u64, descriptors: usize) -> Share {
        Share::new(memory_bytes, descriptors)
    }

    #[test]
    fn the_limits_of_a_small_node_fit_its_share() {
        let budget = Budget::new(&Config::default(), share(80_000_000, 170));
        let limits = budget.limits;
        let clients = limits.reply_memory_bytes
            + budget.request_memory_bytes
            + budget.watch_memory_bytes
            + budget.event_memory_bytes;
        assert!(FIXED_BYTES + limits.data_memory_bytes + clients <= 80_000_000, "{budget:?}");
        assert!(limits.quota_bytes <= limits.data_memory_bytes && budget.connections_max < 170);
    }

    #[test]
    fn the_quota_follows_the_host_and_a_key_overrides_it() {
        let large = Budget::new(&Config::default(), share(8 << 30, 1 << 20));
        assert_eq!(large.limits.quota_bytes, (4 << 30) - FIXED_BYTES / 2);
        let lent = Share { granted_bytes: 12 << 30, ..share(8 << 30, 1 << 20) };
        assert_eq!(
            Budget::new(&Config::default(), lent).limits.quota_bytes,
            (7 << 30) - FIXED_BYTES / 2
        );
        let config = Config { quota_bytes: Some(8 << 30), ..Config::default() };
        assert_eq!(Budget::new(&config, share(80_000_000, 170)).limits.quota_bytes, 8 << 30);
    }
}
