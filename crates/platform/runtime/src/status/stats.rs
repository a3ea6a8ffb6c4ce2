//! Computes rates and latencies from two samples of a node's counters.
//!
//! The computation uses the node's own clock, so network delays do not distort the rates.

use std::collections::BTreeMap;

use serde::Serialize;

use super::{NodeStatus, ServiceStatuses};

/// A node's current metrics, including rates measured since the previous sample.
#[derive(Clone, Debug, Default, PartialEq, Serialize)]
pub struct Stats {
    /// Replies to clients per second, across all services.
    pub requests_per_s: f64,
    /// The median latency in microseconds, or `None` if there were no requests.
    pub p50_us: Option<u64>,
    /// The 99th percentile of the latency.
    pub p99_us: Option<u64>,
    /// Unanswered requests across all services.
    pub outstanding: u64,
    /// Entries committed per second, across all groups.
    pub commits_per_s: f64,
    /// The number of `fdatasync` calls on the log per second.
    pub fsyncs_per_s: f64,
    /// The 99th percentile of the `fdatasync` latency, in microseconds.
    pub fsync_p99_us: Option<u64>,
    /// Bytes written to the log, per second.
    pub log_bytes_per_s: f64,
    /// Clients connected to this node, across all services.
    pub clients: u64,
    /// Client sessions in the whole cluster.
    pub sessions: u64,
    /// Watches set on this node, across all services.
    pub watches: u64,
    /// Keys in the key/value store.
    pub keys: u64,
    /// Leases in the key/value store.
    pub leases: u64,
    /// Resident memory.
    pub resident_bytes: u64,
    /// CPU usage, as a percentage of one core.
    pub cpu_percent: f64,
}

/// A histogram. Each pair holds a bucket's upper bound in microseconds and its count.
type Counts = [(u64, u64)];

impl Stats {
    /// Computes the metrics for the interval between two samples. No rates are computed if there is
    /// no earlier sample or if the node restarted in between.
    pub fn between<S: ServiceStatuses>(
        now: &NodeStatus<S>,
        before: Option<&NodeStatus<S>>,
    ) -> Self {
        let mut stats = Self { resident_bytes: now.resident_bytes, ..Self::default() };
        for (_, clients) in now.all_clients() {
            stats.outstanding += clients.outstanding as u64;
            stats.clients += clients.connections as u64;
            stats.watches += clients.watches as u64;
        }
        now.services.all().iter().for_each(|service| service.add_stats(&mut stats));
        let Some((before, seconds)) = before.and_then(|b| Some((b, seconds_between(now, b)?)))
        else {
            return stats;
        };
        let rate = |count: fn(&NodeStatus<S>) -> u64| {
            count(now).saturating_sub(count(before)) as f64 / seconds
        };
        let answers = since(&latency_histogram(now), &latency_histogram(before));
        let syncs = since(&now.syncs_us, &before.syncs_us);
        stats.requests_per_s = total(&answers) as f64 / seconds;
        stats.p50_us = percentile(&answers, 50);
        stats.p99_us = percentile(&answers, 99);
        stats.commits_per_s = rate(|status| status.groups.iter().map(|group| group.commit).sum());
        stats.fsyncs_per_s = rate(|status| status.fdatasyncs);
        stats.fsync_p99_us = percentile(&syncs, 99);
        stats.log_bytes_per_s = rate(|status| status.log_bytes);
        stats.cpu_percent = rate(|status| status.cpu_ms) / 10.0;
        stats
    }
}

/// Returns the number of seconds between two samples, measured on the node's clock. Returns `None`
/// if the node restarted in between.
pub fn seconds_between<S>(now: &NodeStatus<S>, before: &NodeStatus<S>) -> Option<f64> {
    let ms = now.uptime_ms.checked_sub(before.uptime_ms)?;
    (now.pid == before.pid && ms > 0).then_some(ms as f64 / 1_000.0)
}

/// The combined latency histogram of all services.
fn latency_histogram(status: &NodeStatus<impl ServiceStatuses>) -> Vec<(u64, u64)> {
    let mut together: BTreeMap<u64, u64> = BTreeMap::new();
    for (end, count) in status.all_clients().flat_map(|(_, clients)| &clients.answers_us) {
        *together.entry(*end).or_default() += count;
    }
    together.into_iter().collect()
}

fn total(counts: &Counts) -> u64 {
    counts.iter().map(|(_, count)| count).sum()
}

fn since(now: &Counts, before: &Counts) -> Vec<(u64, u64)> {
    let before: BTreeMap<u64, u64> = before.iter().copied().collect();
    let counts = now.iter().map(|(end, count)| {
        (*end, count.saturating_sub(before.get(end).copied().unwrap_or_default()))
    });
    counts.filter(|(_, count)| *count > 0).collect()
}

/// A percentile of a histogram.
fn percentile(counts: &Counts, of_100: u64) -> Option<u64> {
    let wanted = (total(counts) * of_100).div_ceil(100);
    let mut seen = 0;
    let reached = counts.iter().find(|(_, count)| {
        seen += count;
        seen >= wanted
    });
    reached.map(|(end, _)| *end)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::status::sections::tests::{Fakes, with_two_services};

    fn status(uptime_ms: u64, answers_us: Vec<(u64, u64)>) -> NodeStatus<Fakes> {
        let mut status = NodeStatus { pid: 7, uptime_ms, ..with_two_services() };
        status.services[0].1.answers_us = answers_us;
        status
    }

    /// The 90 replies in the first sample must be ignored. Another 100 replies were sent in the
    /// following two seconds, and one of them was slow.
    #[test]
    fn rates_and_percentiles_cover_the_interval_since_the_last_sample() {
        let before = status(1_000, vec![(8, 90)]);
        let now = status(3_000, vec![(8, 90), (256, 99), (4_096, 1)]);
        let stats = Stats::between(&now, Some(&before));
        assert_eq!(stats.requests_per_s, 50.0);
        assert_eq!((stats.p50_us, stats.p99_us), (Some(256), Some(256)));
        assert_eq!(percentile(&[(256, 99), (4_096, 1)], 100), Some(4_096));
        assert_eq!(percentile(&[], 50), None);
    }

    /// Latencies are shown even if only one service is used.
    #[test]
    fn rates_and_latencies_include_all_services() {
        let before = status(1_000, vec![(8, 1)]);
        let mut now = status(2_000, vec![(8, 2)]);
        now.services[1].1.answers_us = vec![(8, 1), (512, 8)];
        let stats = Stats::between(&now, Some(&before));
        assert_eq!(stats.requests_per_s, 10.0);
        assert_eq!((stats.p50_us, stats.p99_us), (Some(512), Some(512)));
    }

    /// A restart resets the counters, so samples from before and after it cannot be compared.
    #[test]
    fn rates_are_zero_across_a_restart() {
        let before = status(60_000, vec![(8, 90)]);
        let mut now = status(2_000, vec![(8, 100)]);
        assert_eq!(Stats::between(&now, Some(&before)).requests_per_s, 0.0);
        now.pid = 8;
        now.uptime_ms = 61_000;
        assert_eq!(Stats::between(&now, Some(&before)).requests_per_s, 0.0);
    }
}
