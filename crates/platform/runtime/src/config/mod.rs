//! The settings of a node itself. A service's settings are opaque to the runtime.

pub mod address;
mod budget;
pub(crate) mod credential_file;
mod members;
mod replacement;
mod setting;
mod tokens;
pub mod units;

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use quorate_contracts::{Incarnation, NodeId};
use quorate_raft::Lease;
use serde::{Deserialize, Serialize};
use thiserror::Error;

use crate::disk::DataDir;
use crate::tls::{self, CertificateUse, ClientTls, MemberTls, TlsError};
use crate::traces;
use units::KIB;

pub use budget::{BudgetConfig, ShareConfig};
pub use members::MemberAddress;
pub use replacement::ReplaceDeadVoters;
pub use setting::{Applies, Setting, SettingsTable};
pub use tokens::{AdminAccess, Caller, Role, Tokens, token_line};

const SECRET_BYTES_MIN: usize = 16;
/// The minimum amount of reserved disk space. It must be enough to save every group's term and vote
/// many times.
const RESERVE_BYTES_MIN: u64 = 64 << 10;

/// A node's configuration.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct NodeConfig {
    /// This node's id, starting at 1.
    pub node: NodeId,
    /// The data directory, which `quorate init`, `join` or `format` creates.
    pub data_dir: PathBuf,
    /// All members of the cluster, including this node.
    pub members: Vec<MemberAddress>,
    /// Whether `quorate init` has created the cluster. If so, the node renews its own certificates,
    /// and every port asks for a credential.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub managed: bool,
    /// The node's failure domain. Replicas and new voters are spread over racks.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rack: Option<String>,
    /// Whether this worker may be promoted, by an operator or to replace a dead voter.
    #[serde(skip_serializing_if = "is_true")]
    pub may_become_voter: bool,
    /// A worker replaces a voter that has been dead for this long. `true` means ten minutes, and
    /// `false` never. Use the same value on every node.
    #[serde(skip_serializing_if = "ReplaceDeadVoters::is_off")]
    pub replace_dead_voters: ReplaceDeadVoters,
    /// Whether the wildcard `0.0.0.0` includes IPv6, as it does in a `zoo.cfg`. This has no key.
    #[serde(skip)]
    pub is_dual_stack: bool,
    /// Whether an `init` or `join` that wrote `min_replicas` into every file made this one. This has
    /// no key.
    #[serde(skip)]
    pub has_generated_minimums: bool,
    /// Mutual TLS between members.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub member_tls: Option<MemberTls>,
    /// A file with the members' shared secret, which must be at least 16 bytes long. It
    /// authenticates members, but encrypts nothing.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub member_secret_file: Option<PathBuf>,
    /// An address that serves only `/metrics`, without checking tokens or the Host header.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub metrics: Option<SocketAddr>,
    /// TLS settings for the `metrics` address.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub metrics_tls: Option<ClientTls>,
    /// Settings for sending traces of writes to an OpenTelemetry collector. Tracing is off by
    /// default.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tracing: Option<TracingConfig>,
    /// Whether this node is joining a running cluster and should wait to be added.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub join: bool,
    /// The interval between a leader's heartbeats.
    pub heartbeat_ms: u64,
    /// The lower bound of the random election timeout; at least twice `heartbeat_ms`.
    pub election_timeout_min_ms: u64,
    /// The upper bound of the random election timeout.
    pub election_timeout_max_ms: u64,
    /// Lets the other members detect a failure of this node before the election timeout expires. By
    /// default, it is on only while `election_timeout_min_ms` is 1000.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub adaptive_failure_detection: Option<bool>,
    /// Enables lease reads, which let a leader answer linearizable reads locally for as long as no
    /// other leader can be elected. The value is the maximum clock drift between any two members, in
    /// parts per million. It must be the same on all members. Reads may be stale if the drift is
    /// larger; 500 leaves a wide margin.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub read_lease_drift_ppm: Option<u32>,
    /// How long such a lease lasts, if that is less than `election_timeout_min_ms`. A failover waits
    /// this long; 20 suits a LAN. It must be the same on all members, so stop all of them to change it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub read_lease_ms: Option<u64>,
    /// A group that is idle for this long stops sending heartbeats. Set this to 0 to disable
    /// hibernation.
    pub hibernate_after_ms: u64,
    /// How often replicas compare their digests while their state changes. The default is a minute.
    /// With 0, this node begins no comparisons, so 0 on all nodes turns them off.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub digest_interval_ms: Option<u64>,
    /// How long a graceful shutdown waits for uploads and downloads. The default is a minute. With
    /// 0, it does not wait.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub shutdown_grace_ms: Option<u64>,
    /// How long a node that reaches no majority serves reads of its own state to the users that it
    /// knows, who may have been removed meanwhile. The default is a minute.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub stale_users_max_ms: Option<u64>,
    /// The size of the access log, beyond which its oldest lines are deleted. The default is 2% of the
    /// disk, and at most 4 GiB. With 0, the node writes none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub access_log_bytes: Option<u64>,
    /// The number of threads for ZooKeeper's connections, and as many for etcd's.
    /// The default is half the cores, up to 8, or 0 with fewer than four cores. With 0,
    /// the thread of the service's group serves them, which is fastest for few clients.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub connection_threads: Option<u8>,
    /// The size of a log segment.
    pub segment_bytes: u64,
    /// The amount of disk space to reserve, so that the term and vote can still be saved when the
    /// disk is full. Writes are refused once the log's remaining space falls below 1.5 times this
    /// amount and no more can be allocated.
    pub log_reserve_bytes: u64,
    /// The disk is considered full if allocating another segment would reduce its free space below
    /// this value.
    pub disk_free_bytes_min: u64,
    /// The least growth of the log between two snapshots.
    pub snapshot_log_bytes: u64,
    /// Overrides what the node has, and the services' shares.
    #[serde(skip_serializing_if = "BudgetConfig::is_empty")]
    pub budget: BudgetConfig,
    /// Host names that the admin port accepts, besides IP addresses and `localhost`.
    pub admin_names: Vec<String>,
    /// TLS settings for the members' `admin` addresses.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub admin_tls: Option<ClientTls>,
    /// Access control for the admin port. If it is not configured, only the node's own Unix user
    /// and root can do more than read the status.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub admin_access: Option<AdminAccess>,
    /// Without `admin_access`, treats everyone who can reach the admin port like the node's own user.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub admin_trusts_everyone: bool,
    /// Whether the services' ports and the member port refuse other Unix users than the node's own
    /// and root, if they listen on loopback. `quorate up` sets it.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub owner_only: bool,
    /// Whether the dashboard shows the services' world-readable data.
    pub dashboard_data: bool,
    /// Who can edit data on the dashboard: `"off"`, `"admins"`, or `"everybody"` (only on loopback).
    pub dashboard_edits: DashboardEdits,
    /// A file that contains a delay in milliseconds. Each sync of the log reads the file and is
    /// slowed down by that amount. Only `quorate up --playground` uses this setting.
    #[serde(skip)]
    pub disk_delay_file: Option<PathBuf>,
    /// The command-line arguments that make a child process log as the node does.
    #[serde(skip)]
    pub log_arguments: Vec<String>,
    /// The file that these settings were read from.
    #[serde(skip)]
    pub source: Option<PathBuf>,
    /// The number of empty groups to host. `quorate bench groups` uses them to measure the overhead
    /// of a group.
    #[serde(skip_serializing_if = "is_zero")]
    pub idle_groups: u64,
}

crate::settings!(NodeConfig {
    heartbeat_ms: Setting::ms(5).at_restart(),
    election_timeout_min_ms: Setting::ms(10).at_restart(),
    election_timeout_max_ms: Setting::ms(10).at_restart(),
    read_lease_ms: Setting::ms(1),
    hibernate_after_ms: Setting::ms(100).or_zero().at_restart(),
    digest_interval_ms: Setting::ms(100).or_zero().at_restart(),
    replace_dead_voters: Setting::ms(1_000).or_zero().at_once(),
    snapshot_log_bytes: Setting::bytes(4 * KIB).at_restart(),
    shutdown_grace_ms: Setting::ms(1_000).or_zero(),
    stale_users_max_ms: Setting::ms(1_000).or_zero(),
    access_log_bytes: Setting::bytes(1024 * KIB).or_zero().at_restart(),
    segment_bytes: Setting::bytes(64 * KIB),
    log_reserve_bytes: Setting::bytes(RESERVE_BYTES_MIN),
    disk_free_bytes_min: Setting::bytes(64 * KIB).or_zero(),
});

/// Who can edit data on the dashboard (`dashboard_edits`).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum DashboardEdits {
    /// Editing is disabled.
    #[default]
    Off,
    /// The admins configured in `admin_access` can edit.
    Admins,
    /// Anyone who can reach the admin port can edit. This mode is meant for development, and
    /// requires the port to listen on a loopback address.
    Everybody,
}

/// The trace collector and the sampling rate.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct TracingConfig {
    /// The collector's URL, in the form `http://HOST:PORT`. It corresponds to OpenTelemetry's
    /// `OTEL_EXPORTER_OTLP_ENDPOINT`.
    pub otlp: String,
    /// The fraction of writes to trace, from 0 to 1. It must be the same on all members.
    #[serde(default = "every_write")]
    pub share: f64,
}

fn every_write() -> f64 {
    1.0
}

fn is_true(flag: &bool) -> bool {
    *flag
}

fn is_zero(count: &u64) -> bool {
    *count == 0
}

impl Default for NodeConfig {
    fn default() -> Self {
        Self {
            node: NodeId(0),
            data_dir: PathBuf::new(),
            members: Vec::new(),
            managed: false,
            rack: None,
            may_become_voter: true,
            replace_dead_voters: ReplaceDeadVoters::Enabled(false),
            is_dual_stack: false,
            has_generated_minimums: false,
            member_tls: None,
            member_secret_file: None,
            metrics: None,
            metrics_tls: None,
            tracing: None,
            join: false,
            heartbeat_ms: 100,
            election_timeout_min_ms: 1_000,
            election_timeout_max_ms: 2_000,
            adaptive_failure_detection: None,
            connection_threads: None,
            read_lease_drift_ppm: None,
            read_lease_ms: None,
            hibernate_after_ms: 5_000,
            digest_interval_ms: None,
            shutdown_grace_ms: None,
            stale_users_max_ms: None,
            access_log_bytes: None,
            segment_bytes: 64 << 20,
            log_reserve_bytes: 8 << 20,
            disk_free_bytes_min: 64 << 20,
            snapshot_log_bytes: 64 << 20,
            budget: BudgetConfig::default(),
            admin_names: Vec::new(),
            admin_tls: None,
            admin_access: None,
            admin_trusts_everyone: false,
            owner_only: false,
            dashboard_data: true,
            dashboard_edits: DashboardEdits::Off,
            disk_delay_file: None,
            log_arguments: Vec::new(),
            source: None,
            idle_groups: 0,
        }
    }
}

/// An error in a configuration.
#[derive(Debug, Error)]
#[expect(missing_docs, reason = "the messages say it")]
pub enum ConfigError {
    #[error("cannot read {path}: {error}")]
    Unreadable { path: PathBuf, error: std::io::Error },
    #[error("{path}: {error}")]
    Syntax { path: PathBuf, error: String },
    #[error("{0}")]
    Invalid(String),
    #[error(transparent)]
    Tls(#[from] TlsError),
    #[error("{path}, line {line}: {cause}")]
    AtLine { path: PathBuf, line: usize, cause: String },
}

impl NodeConfig {
    /// Records the file that these settings were read from, and locates the data directory.
    pub fn set_source(&mut self, path: &Path) {
        self.source = Some(crate::disk::absolute(path));
        self.data_dir = DataDir::locate(&directory_of(path), &self.data_dir);
    }

    /// Resolves the paths of certificates and secrets against the configuration file's directory.
    pub fn resolve(&mut self, directory: &Path) {
        self.member_tls.iter_mut().for_each(|tls| tls.resolve(directory));
        self.admin_tls.iter_mut().for_each(|tls| tls.resolve(directory));
        self.metrics_tls.iter_mut().for_each(|tls| tls.resolve(directory));
        let tokens = self.admin_access.iter_mut().filter_map(|access| access.tokens.as_mut());
        tokens.for_each(|file| *file = directory.join(&*file));
        self.member_secret_file.iter_mut().for_each(|file| *file = directory.join(&*file));
    }

    /// The interval between comparisons of digests, unless they are off.
    pub fn digest_interval(&self) -> Option<Duration> {
        let interval = Duration::from_millis(self.digest_interval_ms.unwrap_or(60_000));
        Some(interval).filter(|interval| !interval.is_zero())
    }

    /// How long a graceful shutdown waits for transfers.
    pub fn shutdown_grace(&self) -> Duration {
        Duration::from_millis(self.shutdown_grace_ms.unwrap_or(60_000))
    }

    /// How long an isolated node trusts its users for local reads.
    pub fn stale_users_max(&self) -> Duration {
        Duration::from_millis(self.stale_users_max_ms.unwrap_or(60_000))
    }

    /// Checks that the settings are valid and consistent with each other.
    pub fn check(&self) -> Result<(), ConfigError> {
        let invalid = |what: String| Err(ConfigError::Invalid(what));
        if self.node == NodeId(0) {
            return invalid("`node` is missing: the id of this node, 1 or more".to_string());
        }
        if self.data_dir.as_os_str().is_empty() {
            return invalid("`data_dir` is missing: the directory made by `quorate format`".into());
        }
        if self.own_address().is_none() {
            return invalid(format!("`members` has no entry with id = {}", self.node.0));
        }
        let mut ids: Vec<NodeId> = self.members.iter().map(|member| member.id).collect();
        ids.sort_unstable();
        if ids.windows(2).any(|pair| pair[0] == pair[1]) {
            return invalid("`members` names an id twice".to_string());
        }
        if self.managed && (self.member_tls.is_none() || self.admin_tls.is_none()) {
            return invalid("`managed` needs `member_tls` and `admin_tls`".to_string());
        }
        if self.metrics_tls.is_some() && self.metrics.is_none() {
            return invalid("`metrics_tls` needs `metrics`, the address to listen on".to_string());
        }
        if self.members.iter().all(|member| member.observer || member.worker) {
            return invalid(
                "`members` needs at least one member that is not an `observer` or a `worker`"
                    .to_string(),
            );
        }
        self.members.iter().try_for_each(MemberAddress::check)?;
        self.check_ranges()?;
        self.check_administrators()?;
        self.member_secret()?;
        if let Some(TracingConfig { otlp, share }) = &self.tracing {
            if let Err(cause) = traces::collector(otlp) {
                return invalid(format!("`otlp` of `tracing` is {otlp:?}: {cause}"));
            }
            if !(0.0..=1.0).contains(share) {
                return invalid("`share` of `tracing` must be between 0 and 1".to_string());
            }
        }
        if self.read_lease_ms.is_some() && self.read_lease_drift_ppm.is_none() {
            return invalid("`read_lease_ms` needs `read_lease_drift_ppm`".to_string());
        }
        if self.election_timeout_min_ms / 2 < self.heartbeat_ms
            || self.election_timeout_max_ms <= self.election_timeout_min_ms
        {
            let what = "`election_timeout_min_ms` must be at least twice `heartbeat_ms`, and \
                        `election_timeout_max_ms` above it";
            return invalid(what.to_string());
        }
        Ok(())
    }

    fn check_administrators(&self) -> Result<(), ConfigError> {
        if let Some(access) = &self.admin_access {
            let asks = |tls: &ClientTls| tls.client_certificate != tls::ClientCertificate::None;
            access.check(self.admin_tls.as_ref().is_some_and(asks))?;
        }
        let is_local = self.own_address().is_some_and(|own| own.admin.ip().is_loopback());
        let wrong = match self.dashboard_edits {
            _ if self.admin_trusts_everyone && self.admin_asks_for_credentials() => {
                "`admin_trusts_everyone` cannot be combined with `admin_access` or `managed`"
            }
            DashboardEdits::Admins if !self.admin_asks_for_credentials() => {
                "`dashboard_edits = \"admins\"` needs `admin_access`, which says who they are"
            }
            DashboardEdits::Everybody if !is_local => {
                "`dashboard_edits = \"everybody\"` requires an `admin` address on loopback"
            }
            _ => return Ok(()),
        };
        Err(ConfigError::Invalid(wrong.to_owned()))
    }

    /// Whether the admin port authenticates its clients by tokens and certificates.
    pub fn admin_asks_for_credentials(&self) -> bool {
        self.managed || self.admin_access.is_some()
    }

    /// Whether the admin port trusts the processes of the node's Unix user, and nobody else.
    pub fn admin_trusts_owner(&self) -> bool {
        !self.admin_asks_for_credentials() && !self.admin_trusts_everyone
    }

    /// The addresses on which this node listens.
    pub fn own_address(&self) -> Option<&MemberAddress> {
        self.members.iter().find(|member| member.id == self.node)
    }

    /// Whether this node runs without Raft state.
    pub fn is_worker(&self) -> bool {
        self.own_address().is_some_and(|own| own.worker)
    }

    /// Overrides `worker` with the role that is stored in the data directory. Call this after
    /// [`Self::check`], which must validate the settings as they were written.
    pub fn take_stored_role(&mut self) {
        let stored = DataDir::is_worker_at(&self.data_dir);
        for own in self.members.iter_mut().filter(|member| member.id == self.node) {
            own.worker = stored.unwrap_or(own.worker);
            own.observer &= !own.worker;
        }
    }

    /// The certificate that this node presents to other members.
    pub fn member_certificate(&self) -> Option<CertificateUse> {
        let host =
            self.own_address().map(|own| crate::config::address::host_of(&own.member).to_owned());
        let used = self.member_tls.as_ref()?.as_server().used_by("member_tls");
        Some(CertificateUse { dialled_as: host, ..used })
    }

    /// Reads the members' shared secret, if one is configured.
    pub fn member_secret(&self) -> Result<Option<Vec<u8>>, ConfigError> {
        let Some(path) = &self.member_secret_file else { return Ok(None) };
        let text = quorate_bulk::text::read_key(path)
            .map_err(|error| ConfigError::Unreadable { path: path.clone(), error })?;
        let secret = text.trim_ascii();
        if secret.len() < SECRET_BYTES_MIN {
            let what =
                format!("{}: the secret needs {SECRET_BYTES_MIN} bytes or more", path.display());
            return Err(ConfigError::Invalid(what));
        }
        Ok(Some(secret.to_vec()))
    }

    /// The storage options for this node's logs.
    pub fn storage(&self) -> quorate_storage::StorageOptions {
        quorate_storage::StorageOptions {
            segment_bytes: self.segment_bytes,
            reserve_bytes: self.log_reserve_bytes,
            free_bytes_min: self.disk_free_bytes_min,
            catch_up_bytes_max: self.budget.disk_bytes.map_or(u64::MAX, |bytes| bytes / 4),
            ..Default::default()
        }
    }

    /// The free space that services must leave on the data directory's disk. With it, the consensus
    /// log can still allocate two segments and its reserve.
    pub fn disk_reserve_bytes(&self) -> u64 {
        let parts = [self.segment_bytes, self.segment_bytes, self.log_reserve_bytes];
        parts.into_iter().fold(self.disk_free_bytes_min, u64::saturating_add)
    }

    /// Builds this node's Raft configuration. `incarnation` is the node's incarnation.
    pub fn raft(&self, incarnation: Incarnation) -> quorate_raft::Config {
        // A joining node starts with an empty membership and learns the real one from the other
        // members.
        let founds = !self.join && incarnation == Incarnation::FOUNDER;
        let members = self.members.iter().filter(|member| founds && !member.worker);
        let (learners, voters): (Vec<_>, Vec<_>) = members.partition(|member| member.observer);
        let id = |member: &MemberAddress| member.id;
        let mut config = quorate_raft::Config::new(self.node, voters.into_iter().map(id));
        config.incarnation = incarnation;
        config.learners = learners.into_iter().map(id).collect();
        config.timing.heartbeat = Duration::from_millis(self.heartbeat_ms);
        config.timing.election_min = Duration::from_millis(self.election_timeout_min_ms);
        config.timing.election_max = Duration::from_millis(self.election_timeout_max_ms);
        let length_max = self.read_lease_ms.map_or(Duration::MAX, Duration::from_millis);
        config.lease = self.read_lease_drift_ppm.map(|drift_ppm| Lease { drift_ppm, length_max });
        let hibernate_after = Duration::from_millis(self.hibernate_after_ms);
        config.timing.hibernate_after = Some(hibernate_after).filter(|after| !after.is_zero());
        config.limits.snapshot_log_bytes = self.snapshot_log_bytes;
        config
    }
}

/// The absolute path of a file's directory.
pub fn directory_of(file: &Path) -> PathBuf {
    crate::disk::absolute(file).parent().unwrap_or(Path::new("")).to_path_buf()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(text: &str) -> Result<NodeConfig, toml::de::Error> {
        toml::from_str(text)
    }

    /// Paths must be absolute, because `quorate up --config base.toml` copies them into files in
    /// other directories.
    #[test]
    fn a_relative_config_path_resolves_against_the_working_directory() {
        let here = std::env::current_dir().unwrap();
        assert_eq!(directory_of(Path::new("base.toml")), here);
        assert_eq!(directory_of(Path::new("etc/base.toml")), here.join("etc"));
        assert_eq!(directory_of(Path::new("/etc/base.toml")), Path::new("/etc"));
    }

    /// The configuration check fails if the secret file is missing, so that `quorate doctor` can
    /// report the problem before the node is started.
    #[test]
    fn a_missing_member_secret_file_fails_validation() {
        let text = "node = 1\ndata_dir = \"/x\"\nmember_secret_file = \"/nonexistent/secret\"\n\
                    members = [{ id = 1, member = \"localhost:1\", admin = \"127.0.0.1:3\" }]";
        let error = parse(text).unwrap().check().unwrap_err();
        assert!(error.to_string().contains("/nonexistent/secret"), "{error}");
    }

    /// KV-2: lease reads, which depend on clocks, are enabled only if the configuration sets a
    /// maximum clock drift.
    #[test]
    fn lease_reads_are_opt_in() {
        let raft = |text| parse(text).unwrap().raft(Incarnation::FOUNDER);
        assert_eq!(raft("node = 1").lease, None);
        let lease = raft("node = 1\nread_lease_drift_ppm = 500").lease;
        assert_eq!(lease, Some(Lease::new(500)));
        let lease = raft("node = 1\nread_lease_drift_ppm = 500\nread_lease_ms = 20").lease;
        assert_eq!(lease.map(|it| it.length_max), Some(Duration::from_millis(20)));
    }
}
