//! The `[files]` table of the configuration.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use quorate_files::webhdfs::Settings;
use quorate_files::{CHUNK_BYTES_MAX, Coding, Tuning};
use quorate_runtime::config::units::{KIB, MIB};
use quorate_runtime::config::{ConfigError, Setting, Tokens};
use quorate_runtime::tls::ClientTls;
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
    /// Whether a voter redirects uploads and downloads to the workers. Turn it off if clients can
    /// reach only the voters.
    pub redirect_to_workers: bool,
    /// Whether this node stores chunks.
    pub chunkserver: bool,
    /// The directories that store chunks, one per disk. The default is `files/chunks` in `data_dir`.
    /// `quorate up` appends `/nID`.
    pub directories: Vec<PathBuf>,
    /// The node's failure domain. Each chunk's replicas span two racks where possible.
    pub rack: Option<String>,
    /// The default number of replicas for a new file.
    pub replication: u8,
    /// The replicas that a write needs. The default is 2, or 1 while a cluster from `quorate init`
    /// has one voter. It is capped at the file's replication factor and the number of chunkservers;
    /// large clusters require all replicas.
    pub min_replicas: Option<u8>,
    /// Erasure coding of closed chunks: `"auto"`, `"off"`, or a layout such as `"6+2"`. The default is
    /// `"auto"`, or `"off"` if the cluster had files before it could code them.
    pub coding: Option<Coding>,
    /// A closed chunk is coded at this age, and a new layout applies once it has been the right one for
    /// this long. Disks that are over 70 % full do not wait.
    pub code_after_ms: u64,
    /// Deleted bytes leave the chunk disks within this time after their last reference.
    pub erase_within_ms: u64,
    /// The size at which a chunk is closed.
    pub chunk_bytes: u32,
    /// No new chunks are placed on a disk with less than this much free space. That leaves room for
    /// the log and other data.
    pub reserve_bytes: u64,
    /// How long a deleted file remains available for restoring. 0 disables the trash.
    pub trash_ms: u64,
    /// If a chunkserver is silent for this long, its chunks are re-replicated on other
    /// chunkservers.
    pub dead_after_ms: u64,
    /// The rate at which this node copies or codes chunks. Repair goes first.
    pub repair_bytes_per_second: u64,
    /// The average rate at which a new or emptier chunkserver receives chunks that only even out
    /// disk usage. With 0, no chunks are moved for that reason. The leader's value applies.
    pub rebalance_bytes_per_second: u64,
    /// The time within which this node verifies all its chunks.
    pub scrub_period_ms: u64,
    /// A fixed rate for the scrub, instead of 4 MiB/s or as much as the period requires.
    pub scrub_bytes_per_second: Option<u64>,
    /// A fixed pause between two passes over all chunks, instead of the rest of the period.
    pub scrub_pause_ms: Option<u64>,
    /// The limit on client connections. The service's share of the node may lower it. Further
    /// clients get status 503. A client that is idle for ten minutes is disconnected.
    pub connections_max: usize,
    /// The size of names, extents, snapshots and the trash. With 0, only the voters' disks limit it.
    pub namespace_bytes_max: u64,
    /// The memory for the large pieces of fast transfers, and for long listings and documents. 0
    /// means a quarter of the share.
    pub buffer_bytes_max: u64,
    /// A token file, in the format that `quorate token` writes. It is reloaded when it changes. A
    /// token's name is the user name, and the role `viewer` can only read.
    pub tokens: Option<PathBuf>,
    /// Whether clients on other hosts may connect without a token or a certificate. If tokens or
    /// certificates are in use, such clients act as the user `dr.who`.
    pub allow_anonymous: bool,
    /// The users who bypass permission checks. If the list is empty and authentication is disabled,
    /// every user is a superuser.
    pub superusers: Vec<String>,
    /// The users in each group, as in `{ staff = ["ann", "bob"] }`.
    pub groups: BTreeMap<String, Vec<String>>,
    /// The HTTPS settings. The common name in a client's certificate is used as the user name.
    pub tls: Option<ClientTls>,
    /// The S3 port.
    #[serde(skip_serializing_if = "S3Config::is_default")]
    pub s3: S3Config,
}

quorate_runtime::settings!(Config {
    replication: Setting::count(1).at_once(),
    min_replicas: Setting::count(1).at_once(),
    coding: Setting::choice().at_once(),
    code_after_ms: Setting::ms(1_000).or_zero().at_once(),
    erase_within_ms: Setting::ms(60_000).at_once(),
    chunk_bytes: Setting::bytes(MIB).at_most(CHUNK_BYTES_MAX as u64).at_restart(),
    trash_ms: Setting::ms(1_000).or_zero().at_once(),
    dead_after_ms: Setting::ms(5_000).at_once(),
    repair_bytes_per_second: Setting::rate(64 * KIB).at_once(),
    rebalance_bytes_per_second: Setting::rate(64 * KIB).or_zero().at_once(),
    scrub_period_ms: Setting::ms(10_000).at_once(),
    scrub_bytes_per_second: Setting::rate(64 * KIB).at_once(),
    scrub_pause_ms: Setting::ms(1_000).at_once(),
    namespace_bytes_max: Setting::bytes(64 * KIB).or_zero().at_once(),
    redirect_to_workers: Setting::choice().at_restart(),
    reserve_bytes: Setting::bytes(64 * KIB).or_zero(),
    buffer_bytes_max: Setting::bytes(4 * MIB).or_zero(),
    connections_max: Setting::count(1),
    s3.expiry_pause_ms: Setting::ms(1_000),
});

impl Default for Config {
    fn default() -> Self {
        let core = quorate_files::Config::default();
        let settings = Settings::default();
        Self {
            listen: None,
            redirect_to_workers: true,
            chunkserver: true,
            directories: Vec::new(),
            rack: None,
            replication: settings.replication as u8,
            min_replicas: None,
            coding: None,
            code_after_ms: core.code_after.as_millis() as u64,
            erase_within_ms: core.erase_within.as_millis() as u64,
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
            (distinct.len() == self.directories.len(), "`directories` names a directory twice"),
            (self.chunkserver || distinct.is_empty(), "`directories` needs `chunkserver = true`"),
        ];
        if let Some((_, rule)) = rules.iter().find(|(holds, _)| !holds) {
            return Err(ConfigError::Invalid(format!("in `[files]`, {rule}")));
        }
        let gives_factor = self.coding.unwrap_or_default().check_factor(self.replication.into());
        gives_factor.map_err(|cause| ConfigError::Invalid(format!("in `[files]`, {cause}")))?;
        self.tokens.as_deref().map(Tokens::open).transpose()?;
        self.s3.keys.as_deref().map(read_keys).transpose()?;
        Ok(())
    }

    pub(super) fn resolve(&mut self, directory: &Path) {
        self.tls.iter_mut().for_each(|tls| tls.resolve(directory));
        for path in self.directories.iter_mut().chain(&mut self.tokens).chain(&mut self.s3.keys) {
            *path = directory.join(&path);
        }
    }

    pub(super) fn core(&self, limits: &Limits, level: u32) -> quorate_files::Config {
        let mut core = quorate_files::Config {
            rack: self.rack.clone().unwrap_or_default(),
            chunk_bytes: self.chunk_bytes,
            reserve_bytes: self.reserve_bytes,
            memory_bytes: limits.data_path_bytes,
            transfers_max: limits.transfers(),
            ..quorate_files::Config::default()
        };
        core.tune(self.tuning(level));
        core
    }

    /// The settings of the master and the data path that can change while they run.
    pub(super) fn tuning(&self, level: u32) -> Tuning {
        Tuning {
            level,
            coding: self.coding,
            code_after: Duration::from_millis(self.code_after_ms),
            erase_within: Duration::from_millis(self.erase_within_ms),
            min_replicas: self
                .min_replicas
                .unwrap_or(quorate_files::Config::default().min_replicas),
            dead_after: Duration::from_millis(self.dead_after_ms),
            repair_rate: self.repair_bytes_per_second,
            balance_rate: self.rebalance_bytes_per_second,
            scrub_rate: self.scrub_bytes_per_second,
            scrub_period: Duration::from_millis(self.scrub_period_ms),
            scrub_pause: self.scrub_pause_ms.map(Duration::from_millis),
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
    use quorate_runtime::config::SettingsTable;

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
            ("erase_within_ms = 30", "were seconds meant?"),
            ("coding = '4+1'", "survives fewer lost hosts than `replication = 3`"),
            ("directories = ['/a', '/a/']", "twice"),
            ("directories = ['/a']\nchunkserver = false", "needs `chunkserver = true`"),
        ] {
            let config = toml::from_str::<Config>(text).unwrap();
            let error = config.check_ranges().and_then(|()| config.check()).unwrap_err();
            assert!(error.to_string().contains(complaint), "{text}: {error}");
        }
    }
}
