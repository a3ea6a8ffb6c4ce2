//! The `[etcd]` table of the configuration.

use std::path::Path;

use quorate_runtime::config::ConfigError;
use quorate_runtime::config::units::{self, KIB, bytes, ms};
use quorate_runtime::tls::ClientTls;
use serde::{Deserialize, Serialize};

use super::jwt::EtcdJwt;

/// The upper bound for the `request_bytes_max` setting. It is needed because each request becomes a
/// single log entry, which cannot be split for replication.
const REQUEST_BYTES_MAX: usize = 16 << 20;

/// Settings and limits of the etcd service.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Config {
    /// The maximum size of a request.
    pub request_bytes_max: usize,
    /// The maximum size of the store. If the store grows beyond this size, writes fail and the
    /// NOSPACE alarm is raised.
    pub quota_bytes: u64,
    /// How often to send progress notifications to idle watches that have requested them.
    pub progress_notify_ms: u64,
    /// How long a client may be idle before it is removed from the deduplication table. This
    /// applies only to clients that send sequence numbers.
    pub client_idle_ms: u64,
    /// Revisions older than this are compacted; 0 disables automatic compaction.
    pub history_ms: u64,
    /// The maximum number of learners that MemberAdd allows.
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

/// Maps each top-level configuration alias to the corresponding key in this table.
pub(super) const ALIASES: [(&str, &str); 8] = [
    ("kv_request_bytes_max", "request_bytes_max"),
    ("kv_quota_bytes", "quota_bytes"),
    ("kv_progress_notify_ms", "progress_notify_ms"),
    ("kv_client_idle_ms", "client_idle_ms"),
    ("kv_history_ms", "history_ms"),
    ("etcd_tls", "tls"),
    ("etcd_also_plain", "also_plain"),
    ("etcd_jwt", "jwt"),
];

impl Default for Config {
    fn default() -> Self {
        Self {
            request_bytes_max: 3 << 19,
            quota_bytes: 2 << 30,
            progress_notify_ms: 600_000,
            client_idle_ms: 3_600_000,
            history_ms: 0,
            learners_max: 1,
            tls: None,
            also_plain: false,
            jwt: None,
        }
    }
}

impl Config {
    /// Validates the values.
    pub(super) fn check(&self) -> Result<(), ConfigError> {
        if self.request_bytes_max <= REQUEST_BYTES_MAX {
            return units::check([
                ms("progress_notify_ms", self.progress_notify_ms, 10),
                ms("client_idle_ms", self.client_idle_ms, 1_000),
                ms("history_ms", self.history_ms, 1_000).or_zero(),
                bytes("request_bytes_max", self.request_bytes_max as u64, KIB),
                bytes("quota_bytes", self.quota_bytes, 4 * KIB),
            ]);
        }
        let what = format!("`request_bytes_max` in `[etcd]` must not exceed {REQUEST_BYTES_MAX}");
        Err(ConfigError::Invalid(what))
    }

    /// Resolves relative paths against the directory of the configuration file.
    pub(super) fn resolve(&mut self, directory: &Path) {
        self.tls.iter_mut().for_each(|tls| tls.resolve(directory));
        self.jwt.iter_mut().for_each(|jwt| jwt.resolve(directory));
    }

    /// Whether TLS is mandatory.
    pub fn needs_tls(&self) -> bool {
        self.tls.is_some() && !self.also_plain
    }
}
