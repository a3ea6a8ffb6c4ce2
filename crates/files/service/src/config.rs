//! The `[files]` table of the configuration.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use quorate_files::CHUNK_BYTES_MAX;
use quorate_runtime::config::units::{self, KIB, bytes, ms};
use quorate_runtime::config::{ConfigError, Tokens};
use quorate_runtime::tls::ClientTls;
use quorate_webhdfs::Settings;
use serde::{Deserialize, Serialize};

use crate::budget::Limits;
use crate::s3_config::{S3Config, read_keys};

/// This node's file system settings. If no port and no `directories` are set, the node only
/// replicates the namespace.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Config {
    /// The address that WebHDFS clients connect to.
    pub listen: Option<SocketAddr>,
    /// Whether a voter redirects uploads and downloads to the workers.
    pub redirect_to_workers: bool,
    /// Whether this node stores chunks.
    pub chunkserver: bool,
    /// The directories that store chunks, one per disk. By default, chunks are stored inside the
    /// data directory.
    pub directories: Vec<PathBuf>,
    /// The node's failure domain.
    pub rack: Option<String>,
    /// The default number of replicas for a new file.
    pub replication: u8,
    /// Writes are refused if fewer than this many chunkservers are working.
    pub min_replicas: u8,
    /// The size at which a chunk is closed.
    pub chunk_bytes: u32,
    /// No new chunks are placed on a disk with less than this much free space.
    pub reserve_bytes: u64,
    /// How long a deleted file remains available for restoring.
    pub trash_ms: u64,
    /// If a chunkserver is silent for this long, its chunks are re-replicated on other
    /// chunkservers.
    pub dead_after_ms: u64,
    /// The rate at which this node copies chunks.
    pub repair_bytes_per_second: u64,
    /// The rate at which each chunkserver receives chunks that only even out disk usage. With 0, no
    /// chunks are moved for that reason. The leader's value applies.
    pub rebalance_bytes_per_second: u64,
    /// The time within which this node verifies all its chunks.
    pub scrub_period_ms: u64,
    /// A fixed rate for that, instead of the one that the period requires.
    pub scrub_bytes_per_second: Option<u64>,
    /// A fixed pause between two passes over all chunks, instead of the rest of the period.
    pub scrub_pause_ms: Option<u64>,
    /// The limit on client connections. The service's share of the node may lower it.
    pub connections_max: usize,
    /// The memory for the namespace. For this and the next key, 0 means a part of the service's share
    /// of the node.
    pub namespace_bytes_max: u64,
    /// The memory for the data and listings that clients are sending or reading.
    pub buffer_bytes_max: u64,
    /// A token file, in the format that `quorate token` writes.
    pub tokens: Option<PathBuf>,
    /// Whether clients on other hosts may connect without a token or a certificate.
    pub allow_anonymous: bool,
    /// The users who bypass permission checks. If the list is empty and authentication is disabled,
    /// every user is a superuser.
    pub superusers: Vec<String>,
    /// The users in each group.
    pub groups: BTreeMap<String, Vec<String>>,
    /// The HTTPS settings. The common name in a client's certificate is used as the user name.
    pub tls: Option<ClientTls>,
    /// The S3 port.
    #[serde(skip_serializing_if = "S3Config::is_default")]
    pub s3: S3Config,
}

impl Default for Config {
    fn default() -> Self {
        let (core, settings) = (quorate_files::Config::default(), Settings::default());
        Self {
            listen: None,
            redirect_to_workers: true,
            chunkserver: true,
            directories: Vec::new(),
            rack: None,
            replication: settings.replication as u8,
            min_replicas: core.min_replicas,
            chunk_bytes: core.chunk_bytes,
            reserve_bytes: 1 << 30,
            trash_ms: settings.trash_ms,
            dead_after_ms: core.dead_after.as_millis() as u64,
            repair_bytes_per_second: core.repair_rate,
            rebalance_bytes_per_second: core.balance_rate,
            scrub_period_ms: core.scrub_period.as_millis() as u64,
            scrub_bytes_per_second: None,
            scrub_pause_ms: None,
            connections_max: 4096,
            namespace_bytes_max: 0,
            buffer_bytes_max: 0,
            tokens: None,
            allow_anonymous: false,
            superusers: Vec::new(),
            groups: BTreeMap::new(),
            tls: None,
            s3: S3Config::default(),
        }
    }
}

impl Config {
    pub(super) fn is_on(&self) -> bool {
        self.listen.or(self.s3.listen).is_some() || !self.directories.is_empty()
    }

    /// The directories in which the node stores chunks.
    pub fn chunk_directories(&self, data_dir: &Path) -> Vec<PathBuf> {
        match self.directories[..] {
            [] if self.is_on() && self.chunkserver => vec![service_dir(data_dir).join("chunks")],
            _ => self.directories.clone(),
        }
    }

    pub(super) fn check(&self) -> Result<(), ConfigError> {
        let distinct: BTreeSet<_> = self.directories.iter().collect();
        let rules = [
            (self.replication > 0, "`replication` must be at least 1"),
            (self.min_replicas > 0, "`min_replicas` must be at least 1"),
            (self.connections_max > 0, "`connections_max` must be at least 1"),
            (self.chunk_bytes <= CHUNK_BYTES_MAX, "`chunk_bytes` must be at most 67108864"),
            (distinct.len() == self.directories.len(), "`directories` names a directory twice"),
            (self.chunkserver || distinct.is_empty(), "`directories` needs `chunkserver = true`"),
        ];
        if let Some((_, rule)) = rules.iter().find(|(holds, _)| !holds) {
            return Err(ConfigError::Invalid(format!("in `[files]`, {rule}")));
        }
        self.tokens.as_deref().map(Tokens::open).transpose()?;
        self.s3.keys.as_deref().map(read_keys).transpose()?;
        units::check([
            ms("expiry_pause_ms", self.s3.expiry_pause_ms, 1_000),
            bytes("chunk_bytes", self.chunk_bytes.into(), KIB * KIB),
            bytes("reserve_bytes", self.reserve_bytes, 64 * KIB).or_zero(),
            bytes("repair_bytes_per_second", self.repair_bytes_per_second, 64 * KIB),
            bytes("rebalance_bytes_per_second", self.rebalance_bytes_per_second, 64 * KIB)
                .or_zero(),
            bytes(
                "scrub_bytes_per_second",
                self.scrub_bytes_per_second.unwrap_or(u64::MAX),
                64 * KIB,
            ),
            bytes("namespace_bytes_max", self.namespace_bytes_max, 64 * KIB).or_zero(),
            bytes("buffer_bytes_max", self.buffer_bytes_max, 4 * KIB * KIB).or_zero(),
            ms("trash_ms", self.trash_ms, 1_000).or_zero(),
            ms("dead_after_ms", self.dead_after_ms, 5_000),
            ms("scrub_period_ms", self.scrub_period_ms, 10_000),
            ms("scrub_pause_ms", self.scrub_pause_ms.unwrap_or(u64::MAX), 1_000),
        ])
    }

    pub(super) fn resolve(&mut self, directory: &Path) {
        self.tls.iter_mut().for_each(|tls| tls.resolve(directory));
        for path in self.directories.iter_mut().chain(&mut self.tokens).chain(&mut self.s3.keys) {
            *path = directory.join(&path);
        }
    }

    pub(super) fn core(&self, limits: &Limits) -> quorate_files::Config {
        quorate_files::Config {
            rack: self.rack.clone().unwrap_or_default(),
            chunk_bytes: self.chunk_bytes,
            min_replicas: self.min_replicas,
            reserve_bytes: self.reserve_bytes,
            dead_after: Duration::from_millis(self.dead_after_ms),
            repair_rate: self.repair_bytes_per_second,
            balance_rate: self.rebalance_bytes_per_second,
            scrub_rate: self.scrub_bytes_per_second,
            scrub_period: Duration::from_millis(self.scrub_period_ms),
            scrub_pause: self.scrub_pause_ms.map(Duration::from_millis),
            memory_bytes: limits.data_path_bytes,
            transfers_max: limits.transfers(),
            ..quorate_files::Config::default()
        }
    }

    pub(super) fn settings(&self) -> Settings {
        Settings { replication: self.replication.into(), trash_ms: self.trash_ms }
    }
}

/// The service's subdirectory of the node's data directory.
pub(super) fn service_dir(data_dir: &Path) -> PathBuf {
    data_dir.join("files")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn mistakes_are_named() {
        for (text, complaint) in [
            ("replication = 0", "at least 1"),
            ("chunk_bytes = 64", "were MiB meant?"),
            ("chunk_bytes = 134217728", "at most"),
            ("dead_after_ms = 600", "were seconds meant?"),
            ("scrub_period_ms = 30", "were seconds meant?"),
            ("scrub_pause_ms = 0", "scrub_pause_ms"),
            ("directories = ['/a', '/a/']", "twice"),
            ("directories = ['/a']\nchunkserver = false", "needs `chunkserver = true`"),
        ] {
            let error = toml::from_str::<Config>(text).unwrap().check().unwrap_err();
            assert!(error.to_string().contains(complaint), "{text}: {error}");
        }
    }
}
