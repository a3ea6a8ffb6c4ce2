//! The `[etcd]` table of the configuration.

use quorate_etcd::server::Tuning;
use quorate_runtime::config::Setting;
use quorate_runtime::config::units::{KIB, MIB};
use quorate_runtime::tls::ClientTls;
use serde::{Deserialize, Serialize};

use super::budget::Budget;
use super::jwt::EtcdJwt;

/// Settings and limits of the etcd service.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Config {
    /// The maximum size of a request.
    pub request_bytes_max: usize,
    /// The size of the store, with its history, beyond which writes fail and the NOSPACE alarm is
    /// raised. The default is `data_memory_bytes`, but at most a quarter of the service's share of
    /// the disk.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub quota_bytes: Option<u64>,
    /// The memory for keys, their latest values, leases and users, including what deleting all keys
    /// would take. Reaching it also raises NOSPACE. By default it comes from the pool, after 20 MiB
    /// of the share are set aside. Client ids get a further quarter of this.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub data_memory_bytes: Option<u64>,
    /// The memory for one reply, and for all unsent replies. The default is a sixth of the share. A
    /// reply takes twice its size, plus 176 bytes per key.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reply_memory_bytes: Option<u64>,
    /// The memory for open streams (4 KiB each) and for requests. The default is an eighth of the
    /// share.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub request_memory_bytes: Option<u64>,
    /// The memory for watches (512 bytes each, plus the key). The default is a twelfth of the share.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub watch_memory_bytes: Option<u64>,
    /// The memory for unsent watch responses. The default is a sixteenth of the share.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub event_memory_bytes: Option<u64>,
    /// The number of keys that one request may examine. A key that is written or deleted counts four
    /// times, except in a plain deletion, and each KiB counts once. The default is 1,000,000, or
    /// less on a small node. Higher values let a request delay the node's elections and heartbeats.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub request_keys_max: Option<u64>,
    /// The maximum number of client connections. The default is what the share allows.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub connections_max: Option<u64>,
    /// How often to send progress notifications to idle watches that have requested them.
    pub progress_notify_ms: u64,
    /// How long a client may be idle before its id for exactly-once writes expires. This applies
    /// only to clients that send sequence numbers.
    pub client_idle_ms: u64,
    /// Revisions older than this are compacted, as with etcd's `--auto-compaction-retention`; 0
    /// disables automatic compaction.
    pub history_ms: u64,
    /// Whether the oldest history is compacted once the store is 80 % full. It is on by default in
    /// a cluster that `quorate init` has created empty.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub compact_when_full: Option<bool>,
    /// The most learners that `quorate node add --learner` allows, like etcd's `--max-learners`.
    pub learners_max: usize,
    /// The TLS settings for the members' `etcd` addresses. If client certificates are required, a
    /// call without a token is authenticated by the certificate's common name.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tls: Option<ClientTls>,
    /// Whether the same port also accepts connections without TLS.
    pub also_plain: bool,
    /// If set, the server issues signed tokens (JWT) instead of random tokens that the members have
    /// to store.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub jwt: Option<EtcdJwt>,
}

quorate_runtime::settings!(Config {
    // Each request becomes a single log entry, which cannot be split for replication.
    request_bytes_max: Setting::bytes(KIB).at_most(16 * MIB).at_once(),
    quota_bytes: Setting::bytes(4 * KIB).at_once(),
    data_memory_bytes: Setting::bytes(64 * KIB).at_once(),
    // With this minimum, any one key can be deleted.
    request_keys_max: Setting::count(100_000).at_once(),
    history_ms: Setting::ms(1_000).or_zero().at_once(),
    compact_when_full: Setting::choice().at_once(),
    progress_notify_ms: Setting::ms(10).at_once(),
    client_idle_ms: Setting::ms(1_000).at_once(),
    learners_max: Setting::count(0).at_once(),
    reply_memory_bytes: Setting::bytes(64 * KIB),
    request_memory_bytes: Setting::bytes(64 * KIB),
    watch_memory_bytes: Setting::bytes(64 * KIB),
    event_memory_bytes: Setting::bytes(64 * KIB),
    connections_max: Setting::count(1),
});

impl Default for Config {
    fn default() -> Self {
        Self {
            request_bytes_max: 3 << 19,
            quota_bytes: None,
            data_memory_bytes: None,
            reply_memory_bytes: None,
            request_memory_bytes: None,
            watch_memory_bytes: None,
            event_memory_bytes: None,
            request_keys_max: None,
            connections_max: None,
            progress_notify_ms: 600_000,
            client_idle_ms: 3_600_000,
            history_ms: 0,
            compact_when_full: None,
            learners_max: 1,
            tls: None,
            also_plain: false,
            jwt: None,
        }
    }
}

impl Config {
    /// The server's settings that can change while it runs.
    pub(super) fn tuning(&self, budget: &Budget) -> Tuning {
        Tuning {
            request_bytes_max: self.request_bytes_max,
            limits: budget.limits,
            progress_notify_ms: self.progress_notify_ms,
            client_idle_ms: self.client_idle_ms,
            history_ms: self.history_ms,
            compacts_when_full: self.compact_when_full == Some(true),
        }
    }

    /// Whether TLS is mandatory.
    pub fn needs_tls(&self) -> bool {
        self.tls.is_some() && !self.also_plain
    }
}
