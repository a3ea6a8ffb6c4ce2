//! The `[redis]` table of the configuration. Settings that can be changed with `CONFIG SET` are part
//! of the replicated state. This table only limits them.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use crate::chains::{ChainLimits, Durability, LENGTH_MAX};
use quorate_runtime::config::units::KIB;
use quorate_runtime::config::{ConfigError, Setting};
use quorate_runtime::tls::ClientTls;
use serde::{Deserialize, Serialize};

use super::replica::Settings;

/// This node's settings for serving Redis clients.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Config {
    /// The address that clients connect to. If this is unset, the service is disabled and the node
    /// holds no replica.
    pub listen: Option<SocketAddr>,
    /// The address that Sentinel clients connect to. If it is in use, the node logs an error and
    /// starts without Sentinel.
    pub sentinel_listen: Option<SocketAddr>,
    /// The name by which Sentinel clients ask for the master. The default is `mymaster`.
    pub sentinel_master_name: Option<String>,
    /// A file with the Sentinel port's own password.
    pub sentinel_password_file: Option<PathBuf>,
    /// Whether Sentinel clients need no password. By default they need none, unless the table has a
    /// password file or the cluster has users.
    pub sentinel_allow_anonymous: Option<bool>,
    /// Whether `INFO` and `HELLO` call this node a replica while it is not the head.
    pub report_replica_role: bool,
    /// The host to advertise to Sentinel clients. Set this if they cannot reach the node at its own
    /// address.
    pub advertise_host: Option<String>,
    /// What an acknowledged write survives: `"always"`, `"everysec"` or `"memory"`. The last two can
    /// lose writes.
    pub durability: Durability,
    /// The number of replicas to keep. The largest value of all nodes applies. If none sets it, the
    /// chain keeps its length, which is 3 for a new one.
    pub replicas: Option<u32>,
    /// Another node replaces a replica that has been out of the chain for this long. The default is
    /// 60. The smallest value of all voters applies.
    pub replace_after_seconds: Option<u64>,
    /// Writes are refused if fewer than this many replicas are serving. The default is 2, or 1 if
    /// `replicas` is 1, the cluster has only one member, or the second replica has yet to join.
    pub min_replicas: Option<usize>,
    /// The most memory for keys and values. By default it comes from the pool, and grows with the
    /// data. `CONFIG SET maxmemory` can only lower it.
    pub maxmemory: Option<u64>,
    /// The size of the largest reply. The default is a tenth of the share, and at most 512 MiB.
    pub max_reply_bytes: Option<u64>,
    /// The replica's process is restarted if one command keeps it busy for longer. The default is
    /// 120.
    pub max_busy_seconds: Option<u64>,
    /// A file with the default user's password, which applies until `ACL SETUSER` sets another.
    pub password_file: Option<PathBuf>,
    /// Whether clients on other hosts may connect without a password or a certificate.
    pub allow_anonymous: bool,
    /// The TLS settings for both the Redis port and the Sentinel port.
    pub tls: Option<ClientTls>,
}

quorate_runtime::settings!(Config {
    durability: Setting::choice().at_restart(),
    replicas: Setting::count(1).at_most(LENGTH_MAX as u64).at_once(),
    min_replicas: Setting::count(1).at_most(LENGTH_MAX as u64).at_once(),
    replace_after_seconds: Setting::seconds(1).at_most(365 * 86_400).at_once(),
    maxmemory: Setting::bytes(64 * KIB).at_once(),
    max_reply_bytes: Setting::bytes(64 * KIB).at_once(),
    max_busy_seconds: Setting::seconds(1).at_once(),
});

impl Config {
    pub(super) fn chain_limits(&self, settings: &Settings) -> ChainLimits {
        ChainLimits {
            replicas_min: self.min_replicas,
            length: self.replicas,
            replace_after: Duration::from_secs(self.replace_after_seconds.unwrap_or(60)),
            memory_bytes: settings.limits.memory_bytes,
            busy_max: Duration::from_secs(self.max_busy_seconds.unwrap_or(120)),
            settings: serde_json::to_vec(settings).unwrap_or_default(),
        }
    }

    pub(super) fn read_password(&self) -> Result<Option<Vec<u8>>, ConfigError> {
        Self::read_secret(self.password_file.as_ref())
    }

    /// Reads a password, stripping any line ending that an editor added.
    pub(super) fn read_secret(path: Option<&PathBuf>) -> Result<Option<Vec<u8>>, ConfigError> {
        let Some(path) = path else { return Ok(None) };
        let text = quorate_bulk::text::read(path)
            .map_err(|error| ConfigError::Unreadable { path: path.clone(), error })?;
        match text.trim() {
            "" => Err(ConfigError::Invalid(format!("{}: the password is empty", path.display()))),
            password => Ok(Some(password.into())),
        }
    }
}
