//! The `mntr` command. It uses the metric names that dashboards and scrapers expect.

use std::fmt::{Display, Write};

use quorate_contracts::{DiskSpace, Histogram, Time};

use super::Server;
use super::four_letter::{VERSION, decimal};
use crate::limits::LimitUse;
use crate::tree::Tree;

/// The precision of reported durations.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Precision {
    /// Whole milliseconds, as in ZooKeeper. Monitoring agents parse them as integers.
    Milliseconds,
    /// Fractional milliseconds, for Quorate's own metrics.
    Microseconds,
}

/// A buffer for the output, which has one name and value per line.
struct Lines {
    text: String,
    precision: Precision,
}

impl Lines {
    fn line(&mut self, name: &str, value: impl Display) {
        let _ = writeln!(self.text, "zk_{name}\t{value}");
    }

    fn duration(&mut self, name: &str, us: u64) {
        match self.precision {
            Precision::Milliseconds => self.line(name, us / 1_000),
            Precision::Microseconds => self.line(name, us as f64 / 1_000.0),
        }
    }

    /// Writes a distribution in ZooKeeper's format, in milliseconds. The quantiles, the minimum and
    /// the maximum are accurate to within 25%.
    fn distribution(&mut self, name: &str, of: &Histogram) {
        let mean = of.sum_us() as f64 / 1_000.0 / of.count().max(1) as f64;
        self.line(&format!("avg_{name}"), decimal(mean));
        self.duration(&format!("min_{name}"), of.quantile_us(0.0));
        self.duration(&format!("max_{name}"), of.quantile_us(1.0));
        self.line(&format!("cnt_{name}"), of.count());
        self.duration(&format!("sum_{name}"), of.sum_us());
        for (quantile, share) in
            [("50", 0.5), ("90", 0.9), ("95", 0.95), ("99", 0.99), ("999", 0.999)]
        {
            self.duration(&format!("p{quantile}_{name}"), of.quantile_us(share));
        }
    }
}

impl Server {
    pub(super) fn mntr(&self, now: Time, precision: Precision, tree: &Tree) -> String {
        let mut lines = Lines { text: String::new(), precision };
        lines.line("version", format_args!("{VERSION}, built on unknown"));
        lines.line("server_state", self.mode());
        if !self.is_alone() {
            lines.line("peer_state", self.peer_state());
        }
        self.traffic(&mut lines);
        self.holdings(&mut lines, tree);
        self.host_lines(&mut lines);
        self.limit_lines(&mut lines, tree);
        if self.leads() {
            self.leader_lines(now, &mut lines);
        }
        lines.distribution("readlatency", &self.statistics.reads);
        lines.distribution("updatelatency", &self.statistics.writes);
        lines.distribution("fsynctime", &self.host.fsyncs);
        lines.distribution("snapshottime", &self.host.snapshots);
        lines.distribution("election_time", &self.elections.durations);
        lines.text
    }

    fn peer_state(&self) -> &'static str {
        match self.mode() {
            "leader" => "leading - broadcast",
            "observer" => "observing - broadcast",
            "follower" => "following - broadcast",
            _ => "looking - election",
        }
    }

    fn traffic(&self, lines: &mut Lines) {
        let counted = &self.statistics;
        lines.line("min_latency", counted.latencies.least_ms());
        lines.line("avg_latency", decimal(counted.latencies.mean_ms()));
        lines.line("max_latency", counted.latencies.greatest_ms());
        lines.line("packets_received", counted.received);
        lines.line("packets_sent", counted.sent);
        lines.line("num_alive_connections", self.connections.len());
        lines.line("outstanding_requests", self.outstanding());
        lines.line("auth_failed_count", counted.auth_failed);
        lines.line("connection_drop_probability", "0.0"); // no connection is dropped at random
        for what in
            ["non_mtls_local_conn_count", "non_mtls_remote_conn_count", "outstanding_tls_handshake"]
        {
            lines.line(what, 0); // the driver handles TLS
        }
        lines.line("last_client_response_size", counted.responses.last);
        lines.line("min_client_response_size", counted.responses.least);
        lines.line("max_client_response_size", counted.responses.greatest);
    }

    fn holdings(&self, lines: &mut Lines, tree: &Tree) {
        lines.line("znode_count", tree.znodes());
        lines.line("watch_count", self.watches.len());
        lines.line("ephemerals_count", tree.ephemerals());
        lines.line("approximate_data_size", tree.data_bytes());
        lines.line("global_sessions", tree.sessions().len());
        lines.line("local_sessions", 0);
    }

    fn limit_lines(&self, lines: &mut Lines, tree: &Tree) {
        for LimitUse { limit, used, max, refusals } in self.limit_use(tree) {
            for (what, value) in [("used", used), ("limit", max), ("refusals", refusals)] {
                lines.line(&format!("budget_{}_{what}", limit.name()), value);
            }
        }
    }

    fn host_lines(&self, lines: &mut Lines) {
        lines.line("uptime", self.host.uptime_ms);
        lines.line("open_file_descriptor_count", self.host.open_files);
        lines.line("max_file_descriptor_count", self.host.open_files_max);
        lines.line("disk_full", u8::from(self.host.room != DiskSpace::Enough));
        lines.line("quorum_size", self.host.voters);
        let sizes = &self.statistics.proposals;
        lines.line("last_proposal_size", sizes.last);
        lines.line("min_proposal_size", sizes.least);
        lines.line("max_proposal_size", sizes.greatest);
    }

    fn leader_lines(&self, now: Time, lines: &mut Lines) {
        let followers = self.host.voters.saturating_sub(1);
        lines.line("learners", followers + self.observers);
        lines.line("synced_followers", followers);
        lines.line("synced_non_voting_followers", 0);
        lines.line("synced_observers", self.observers);
        lines.line("pending_syncs", 0);
        let since = self.leads_since.map_or(0, |since| now.since(since).as_millis());
        lines.line("leader_uptime", since);
    }
}
