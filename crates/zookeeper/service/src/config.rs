//! The `[zookeeper]` table of the configuration.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use quorate_runtime::catalog::Catalog;
use quorate_runtime::config::units::{KIB, MIB};
use quorate_runtime::config::{ConfigError, NodeConfig, Setting};
use quorate_runtime::error::ServeError;
use quorate_runtime::groups::first_request;
use quorate_runtime::tls::ClientTls;
use quorate_zookeeper::limits::Limits;
use quorate_zookeeper::server::{OpenWords, ServerConfig, Tuning};
use quorate_zookeeper::wire::framing::PACKET_BYTES_MAX;
use serde::{Deserialize, Serialize};

use super::adapter::ensemble;
use super::budget::Budget;
use super::conf::conf;
use crate::PORT;

/// Settings, limits and credentials of the ZooKeeper service.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Config {
    /// The shortest session timeout that the server grants.
    pub session_timeout_min_ms: u32,
    /// The longest session timeout that the server grants.
    pub session_timeout_max_ms: u32,
    /// The superuser's digest, in the form `user:base64(sha1(user:password))`.
    pub super_digest: Option<String>,
    /// The SASL DIGEST-MD5 passwords, keyed by user name.
    pub sasl_passwords: BTreeMap<String, String>,
    /// The SASL user name of the superuser.
    pub sasl_super_user: Option<String>,
    /// The subject of the superuser's certificate.
    pub x509_super_user: Option<String>,
    /// The allowed four-letter words, or `["*"]` for all. The default is all except `wchc` and
    /// `wchp`. This restricts neither `srvr` nor the admin port.
    pub four_letter_words: Vec<String>,
    /// The maximum number of connections from one address; 0 means no limit.
    pub connections_per_address_max: usize,
    /// The maximum total number of connections. At this limit, new connections wait. With 0, the
    /// service's share of the node is the limit, at which new connections are closed.
    pub connections_max: usize,
    /// TLS settings for the members' `zookeeper_tls` addresses.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tls: Option<ClientTls>,
    /// Whether the superuser may change the membership with `reconfig` (`reconfigEnabled`).
    pub reconfig_enabled: bool,
    /// Whether all reads are linearizable. If so, each read checks with the leader first.
    pub linearizable_reads: bool,
    /// Whether read-only clients are served from local state while there is no quorum.
    pub read_only_mode: bool,
    /// How often the leader checks for empty containers and expired TTL znodes.
    pub container_check_ms: u64,
    /// The largest packet accepted from a client (ZooKeeper's `jute.maxbuffer`).
    pub packet_bytes_max: usize,
    /// The maximum size of a response that lists znodes, or 0 for no limit. A larger one fails with
    /// error -5 (`MarshallingError`).
    pub listing_bytes_max: usize,
    /// The maximum amount of unsent output per client. A client that exceeds this limit is
    /// disconnected.
    pub client_backlog_bytes_max: usize,
    /// The memory for znodes and ACLs. With 0, it comes from the pool.
    pub data_bytes_max: u64,
    /// The maximum number of sessions in the cluster. 0 means one for every 8 KiB of the share.
    pub sessions_max: u64,
    /// The memory for the watches of this node's clients. 0 means an eighth of the share.
    pub watch_bytes_max: u64,
    /// The memory for replies that this node's clients have not read yet. 0 means a fifth of the
    /// share.
    pub reply_bytes_max: u64,
    /// The memory for requests above 16 KiB that have not been answered yet. 0 means an eighth of
    /// the share.
    pub request_bytes_max: u64,
    /// The maximum number of ephemeral znodes of one session. They are all deleted in one step. A
    /// long or deep path counts as several.
    pub ephemerals_per_session_max: u64,
    /// The estimated time for which one request may delay all others. Keep it well below the
    /// election timeout.
    pub request_work_ms_max: u64,
}

quorate_runtime::settings!(Config {
    session_timeout_min_ms: Setting::ms(0).at_once(),
    session_timeout_max_ms: Setting::ms(1_000).at_once(),
    linearizable_reads: Setting::choice().at_restart(),
    read_only_mode: Setting::choice().at_restart(),
    container_check_ms: Setting::ms(10).at_once(),
    packet_bytes_max: Setting::bytes(KIB).at_once(),
    listing_bytes_max: Setting::bytes(KIB).or_zero().at_once(),
    data_bytes_max: Setting::bytes(64 * KIB).or_zero().at_once(),
    sessions_max: Setting::count(0).at_once(),
    ephemerals_per_session_max: Setting::count(0).at_once(),
    request_work_ms_max: Setting::ms(20).at_once(),
    client_backlog_bytes_max: Setting::bytes(4 * KIB),
    watch_bytes_max: Setting::bytes(64 * KIB).or_zero(),
    reply_bytes_max: Setting::bytes(MIB).or_zero(),
    request_bytes_max: Setting::bytes(MIB).or_zero(),
});

impl Default for Config {
    fn default() -> Self {
        Self {
            session_timeout_min_ms: 4_000,
            session_timeout_max_ms: 40_000,
            super_digest: None,
            sasl_passwords: BTreeMap::new(),
            sasl_super_user: None,
            x509_super_user: None,
            four_letter_words: OpenWords::default().names(),
            connections_per_address_max: 0,
            connections_max: 0,
            tls: None,
            reconfig_enabled: false,
            linearizable_reads: false,
            read_only_mode: false,
            container_check_ms: 60_000,
            packet_bytes_max: PACKET_BYTES_MAX,
            listing_bytes_max: PACKET_BYTES_MAX,
            client_backlog_bytes_max: 16 << 20,
            data_bytes_max: 0,
            sessions_max: 0,
            watch_bytes_max: 0,
            reply_bytes_max: 0,
            request_bytes_max: 0,
            ephemerals_per_session_max: Limits::default().ephemerals_per_session,
            request_work_ms_max: Limits::default().work_ms,
        }
    }
}

impl Config {
    /// The server's settings that can change while it runs.
    pub(super) fn tuning(&self, node: &NodeConfig, budget: &Budget) -> Tuning {
        Tuning {
            session_timeout_min_ms: self.session_timeout_min_ms,
            session_timeout_max_ms: self.session_timeout_max_ms,
            listing_bytes_max: self.listing_bytes_max,
            limits: budget.limits,
            reap_interval: Duration::from_millis(self.container_check_ms),
            conf: conf(node, self),
        }
    }

    /// The allowed four-letter words.
    pub fn open_words(&self) -> Result<OpenWords, ConfigError> {
        let words = self.four_letter_words.iter().map(String::as_str);
        OpenWords::named(words).map_err(|word| {
            let what = format!("`four_letter_words`: unknown word `{word}`; `*` allows all words");
            ConfigError::Invalid(what)
        })
    }

    /// Builds the `quorate_zookeeper` server configuration for this node.
    pub(super) fn server(
        &self,
        node: &NodeConfig,
        catalog: Catalog,
        budget: &Budget,
    ) -> Result<ServerConfig, ServeError> {
        let mut server = ServerConfig::new(node.node, first_request()?);
        server.tune(self.tuning(node, budget));
        server.super_digest.clone_from(&self.super_digest);
        server.sasl_passwords.clone_from(&self.sasl_passwords);
        server.sasl_super_user.clone_from(&self.sasl_super_user);
        server.x509_super_user.clone_from(&self.x509_super_user);
        server.open_words = self.open_words()?;
        let base = catalog.roster(&node.members);
        server.servers = ensemble(&base);
        // Some clients connect only to the addresses in `/zookeeper/config`. To avoid giving them
        // unusable addresses, leave that znode empty if the server is standalone, or if any
        // member's client address is missing or a wildcard.
        let is_reachable = |address: SocketAddr| !address.ip().is_unspecified();
        let reachable =
            node.members.iter().all(|member| member.port(PORT).is_some_and(is_reachable));
        if reachable && base.members.len() > 1 {
            server.ensemble.clone_from(&server.servers);
        }
        server.reconfig_enabled = self.reconfig_enabled;
        server.linearizable_reads = self.linearizable_reads;
        server.read_only_mode = self.read_only_mode;
        server.connections_per_address_max = self.connections_per_address_max;
        server.unread_bytes_max = self.client_backlog_bytes_max;
        let waiting_bytes = budget.request_bytes as usize;
        server.bytes_in_flight_total_max = server.bytes_in_flight_total_max.min(waiting_bytes);
        // One connection cannot take all the memory for watches.
        server.watch_bytes_max = server.watch_bytes_max.min(budget.limits.watch_bytes as usize / 2);
        Ok(server)
    }
}
