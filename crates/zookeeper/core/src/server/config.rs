//! A server's settings, and those of them that can change while it runs.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_contracts::{NodeId, RequestId, Time};

use super::{OpenWords, Server};
use crate::limits::Limits;
use crate::wire::framing::PACKET_BYTES_MAX;

/// The service's configuration.
#[derive(Clone, Debug)]
pub struct ServerConfig {
    /// This server's id.
    pub node: NodeId,
    /// The minimum session timeout, in milliseconds.
    pub session_timeout_min_ms: u32,
    /// The maximum session timeout, in milliseconds.
    pub session_timeout_max_ms: u32,
    /// The superuser's digest identity in the form `user:hash`, if one is configured.
    pub super_digest: Option<String>,
    /// The SASL DIGEST-MD5 password of each user. If the map is empty, SASL authentication always
    /// fails.
    pub sasl_passwords: BTreeMap<String, String>,
    /// The SASL user with superuser rights, if any.
    pub sasl_super_user: Option<String>,
    /// The subject of the superuser's certificate, if there is one.
    pub x509_super_user: Option<String>,
    /// The four-letter commands that clients may run.
    pub open_words: OpenWords,
    /// The maximum number of connections per client address, or 0 for no limit.
    pub connections_per_address_max: usize,
    /// The number of queued requests at which a connection is paused.
    pub requests_in_flight_max: usize,
    /// A connection is paused when its queued requests reach this size in bytes.
    pub bytes_in_flight_max: usize,
    /// When the queued requests of all connections reach this size in bytes, any connection with a
    /// backlog is paused.
    pub bytes_in_flight_total_max: usize,
    /// A slow client's reads are deferred when its unsent replies exceed this many bytes.
    pub unread_bytes_quiet: usize,
    /// A slow client is disconnected when its unsent replies exceed this many bytes.
    pub unread_bytes_max: usize,
    /// The maximum size of a reply that lists znodes, including the length prefix, or 0 for no
    /// limit. If a reply exceeded the client's buffer, the client would disconnect and retry
    /// forever.
    pub listing_bytes_max: usize,
    /// The maximum memory that one connection's watches may use, in bytes. New watches are refused
    /// once this limit is reached.
    pub watch_bytes_max: usize,
    /// The limits on all clients together.
    pub limits: Limits,
    /// How often the leader checks for expired TTL znodes and for containers that have become
    /// empty.
    pub reap_interval: Duration,
    /// The content of `/zookeeper/config`, one line per server. It is left empty if the addresses
    /// might be unreachable, because some clients connect only to the addresses listed there.
    pub ensemble: String,
    /// The server list for the `conf` command. It is set even if `ensemble` is empty.
    pub servers: String,
    /// Whether clients may change the ensemble's membership (ZooKeeper's `reconfigEnabled`).
    pub reconfig_enabled: bool,
    /// Whether all reads are linearizable. If this is false, individual clients can still opt in
    /// (ZK-8).
    pub linearizable_reads: bool,
    /// Whether read-only clients are served from local state while there is no quorum.
    pub read_only_mode: bool,
    /// `key=value` pairs for the `conf` command.
    pub conf: Vec<(String, String)>,
    /// The first request id. Its upper 32 bits are random.
    pub first_request: RequestId,
}

impl ServerConfig {
    /// Creates a configuration with ZooKeeper's defaults, assuming a tick time of two seconds.
    pub fn new(node: NodeId, first_request: RequestId) -> Self {
        Self {
            node,
            session_timeout_min_ms: 4_000,
            session_timeout_max_ms: 40_000,
            super_digest: None,
            sasl_passwords: BTreeMap::new(),
            sasl_super_user: None,
            x509_super_user: None,
            open_words: OpenWords::default(),
            connections_per_address_max: 0,
            requests_in_flight_max: 1_000,
            bytes_in_flight_max: 4 << 20,
            bytes_in_flight_total_max: 256 << 20,
            unread_bytes_quiet: 1 << 20,
            unread_bytes_max: 16 << 20,
            listing_bytes_max: PACKET_BYTES_MAX,
            watch_bytes_max: 64 << 20,
            limits: Limits::default(),
            reap_interval: Duration::from_secs(60),
            ensemble: String::new(),
            servers: String::new(),
            reconfig_enabled: false,
            linearizable_reads: false,
            read_only_mode: false,
            conf: Vec::new(),
            first_request,
        }
    }
}

/// New values for the fields of [`ServerConfig`] with the same names. The tree reads none of them: the
/// leader logs its refusals.
#[derive(Clone, PartialEq, Eq, Debug)]
#[expect(missing_docs, reason = "`ServerConfig` explains the fields")]
pub struct Tuning {
    pub session_timeout_min_ms: u32,
    pub session_timeout_max_ms: u32,
    pub listing_bytes_max: usize,
    pub limits: Limits,
    pub reap_interval: Duration,
    pub conf: Vec<(String, String)>,
}

impl ServerConfig {
    /// Applies new settings.
    pub fn tune(&mut self, tuning: Tuning) {
        self.session_timeout_min_ms = tuning.session_timeout_min_ms;
        self.session_timeout_max_ms = tuning.session_timeout_max_ms;
        self.listing_bytes_max = tuning.listing_bytes_max;
        self.limits = tuning.limits;
        self.reap_interval = tuning.reap_interval;
        self.conf = tuning.conf;
    }
}

impl Server {
    pub(super) fn tune(&mut self, now: Time, tuning: Tuning) {
        self.reap_at = self.reap_at.min(now + tuning.reap_interval);
        self.config.tune(tuning);
    }
}
