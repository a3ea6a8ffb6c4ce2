//! Prometheus metrics for the node, Raft and the log. Each service adds its own metrics.
//!
//! `prometheus-client` cannot write these: it has no summaries, which ZooKeeper's metrics need.

use std::fmt::{self, Display, Write};

use super::ServiceStatuses;
use crate::budget::MeterStatus;
use crate::status::{DiskState, GroupStatus, NodeStatus, WritesStatus};
use crate::tls::CertificateStatus;
use crate::traces::SpanCounts;

fn clients(metrics: &mut Metrics, status: &NodeStatus<impl ServiceStatuses>) {
    let name = "quorate_clients";
    metrics.head(name, "clients connected to this node", "gauge");
    for (service, clients) in status.all_clients() {
        metrics.labelled(name, "service", service, clients.connections);
    }
}

/// The bucket boundaries of the exported histograms are the powers of two from 64 us to 17 s. Each
/// one coincides with a bucket boundary of the internal histogram.
const BOUNDS_US: std::ops::Range<u32> = 6..25;

/// Adds the histograms of request latency and sync latency.
fn durations(metrics: &mut Metrics, status: &NodeStatus<impl ServiceStatuses>) {
    let name = "quorate_answer_seconds";
    metrics.head(name, "how long clients waited for their answers", "histogram");
    for (service, clients) in status.all_clients() {
        metrics.buckets(name, ("service", service), &clients.answers_us, clients.answers_sum_us);
    }
    let name = "quorate_log_fdatasync_seconds";
    metrics.head(name, "how long the fdatasyncs of the log took", "histogram");
    metrics.buckets(name, ("disk", "log"), &status.syncs_us, status.syncs_sum_us);
}

fn certificates(metrics: &mut Metrics, certificates: &[CertificateStatus]) {
    if certificates.is_empty() {
        return;
    }
    let columns: [Column<CertificateStatus>; 2] = [
        (
            "quorate_certificate_expiry_seconds",
            "expiry of the certificate in use, in Unix seconds",
            |certificate| certificate.until_unix_s,
        ),
        (
            "quorate_certificate_refused",
            "1 while changed files cannot be loaded; the previous certificate stays in use",
            |certificate| u64::from(certificate.refused.is_some()),
        ),
    ];
    metrics.table(&columns, certificates.iter().map(|it| ([("table", &it.table)], it)));
}

fn budgets(metrics: &mut Metrics, meters: &[MeterStatus]) {
    let columns: [Column<MeterStatus>; 3] = [
        ("quorate_budget_used", "how much of a budget is used", |it| it.used),
        ("quorate_budget_limit", "the limit of a budget", |it| it.limit),
        ("quorate_budget_refusals_total", "refusals that a budget caused", |it| it.refusals),
    ];
    let rows = meters.iter().map(|it| ([("service", &it.service), ("budget", &it.name)], it));
    metrics.table(&columns, rows);
}

fn writes(metrics: &mut Metrics, services: &[WritesStatus]) {
    let name = "quorate_writes_refused";
    metrics.head(name, "1 while a service fails writes; `/status` has the cause", "gauge");
    for WritesStatus { service, refused } in services {
        metrics.labelled(name, "service", service, u8::from(refused.is_some()));
    }
}

fn groups(metrics: &mut Metrics, groups: &[GroupStatus]) {
    let columns: [Column<GroupStatus>; 7] = [
        ("quorate_raft_term", "the group's term", |group| group.term),
        ("quorate_raft_commit_index", "highest index known to be committed", |group| group.commit),
        ("quorate_raft_applied_index", "highest index applied", |group| group.applied),
        ("quorate_raft_last_index", "last index of the log", |group| group.last),
        ("quorate_raft_is_leader", "1 on the leader", |group| u64::from(group.role.is_leader())),
        ("quorate_raft_has_leader", "1 where a leader is known", |group| {
            u64::from(group.leader.is_some())
        }),
        ("quorate_raft_entries_lost", "1 while the disk lacks entries that it had", |group| {
            u64::from(group.missing.is_some())
        }),
    ];
    metrics.table(&columns, groups.iter().map(|it| ([("group", &it.name)], it)));
}

/// A metric's name, its help, and its value in a row. The name of a counter ends in `_total`.
pub type Column<T, V = u64> = (&'static str, &'static str, fn(&T) -> V);

/// A writer for Prometheus's text format.
#[derive(Default)]
pub struct Metrics {
    text: String,
}

impl fmt::Display for Metrics {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

impl Metrics {
    /// Writes the metrics that follow from the status of a node and its services.
    pub fn add_node(&mut self, status: &NodeStatus<impl ServiceStatuses>) {
        status.services.all().iter().for_each(|service| service.add_metrics(self));
        let serves = u8::from(status.serves_all());
        let help = "1 once the node accepts the clients of every service";
        self.gauge("quorate_serving", help, serves);
        self.gauge("process_resident_memory_bytes", "resident memory", status.resident_bytes);
        self.counter("quorate_log_fdatasyncs_total", "fdatasyncs of the log", status.fdatasyncs);
        self.counter("quorate_log_entries_total", "entries written to the log", status.log_entries);
        self.counter("quorate_log_bytes_total", "bytes written to the log", status.log_bytes);
        let full = u8::from(status.room != DiskState::Enough);
        self.gauge(
            "quorate_disk_full",
            "1 while writes are refused because the disk is full",
            full,
        );
        if let Some(free) = status.disk_free_bytes {
            self.gauge("quorate_disk_free_bytes", "free space of the log's disk", free);
        }
        let room = status.log_room_bytes;
        self.gauge("quorate_log_room_bytes", "space reserved for the log and not yet used", room);
        let packets = status.member_packets_sent;
        self.counter("quorate_member_packets_sent_total", "packets written to members", packets);
        if let Some(SpanCounts { sent, dropped }) = status.spans {
            self.counter("quorate_trace_spans_total", "spans that a collector accepted", sent);
            let help = "spans dropped because the queue was full or the collector was down";
            self.counter("quorate_trace_spans_dropped_total", help, dropped);
        }
        self.gauge("quorate_workers", "workers in the placement table", status.workers);
        let help = "workers connected to this voter, or voters connected to this worker";
        self.gauge("quorate_links", help, status.links.len());
        self.gauge("quorate_draining", "1 while this node is draining", u8::from(status.draining));
        status.clock.add_metrics(self);
        clients(self, status);
        durations(self, status);
        certificates(self, &status.certificates);
        budgets(self, &status.budgets);
        writes(self, &status.writes);
        super::failures::add_metrics(self, &status.failures, status.panics);
        super::held_back::add_metrics(self, &status.bulk_waits);
        groups(self, &status.groups);
        super::outage::add_metrics(self, &status.groups);
        super::digests::add_metrics(self, status);
    }

    /// Writes a gauge.
    pub fn gauge(&mut self, name: &str, help: &str, value: impl Display) {
        self.head(name, help, "gauge");
        self.plain(name, value);
    }

    /// Writes a histogram of durations in seconds. `label` distinguishes histograms that have the
    /// same name.
    fn buckets(&mut self, name: &str, label: (&str, &str), counts: &[(u64, u64)], sum_us: u64) {
        let up_to = |bound: u64| -> u64 {
            counts.iter().filter(|(end, _)| *end <= bound).map(|(_, count)| count).sum()
        };
        let bucket = format!("{name}_bucket");
        for bound_us in BOUNDS_US.map(|power| 1_u64 << power) {
            let bound = (bound_us as f64 / 1e6).to_string();
            self.sample(&bucket, &[label, ("le", &bound)], up_to(bound_us));
        }
        self.sample(&bucket, &[label, ("le", "+Inf")], up_to(u64::MAX));
        self.sample(&format!("{name}_sum"), &[label], sum_us as f64 / 1e6);
        self.sample(&format!("{name}_count"), &[label], up_to(u64::MAX));
    }

    /// Writes a counter.
    pub fn counter(&mut self, name: &str, help: &str, value: impl Display) {
        self.head(name, help, "counter");
        self.plain(name, value);
    }

    /// Writes a metric for each column, with a sample for each row. A row comes with its labels.
    pub fn table<'a, T: 'a, V: Display, L: Display, const N: usize>(
        &mut self,
        columns: &[Column<T, V>],
        rows: impl Iterator<Item = ([(&'static str, L); N], &'a T)>,
    ) {
        let rows = Vec::from_iter(rows);
        for (name, help, value) in columns {
            self.head(name, help, if name.ends_with("_total") { "counter" } else { "gauge" });
            for (labels, row) in &rows {
                self.sample(name, labels, value(row));
            }
        }
    }

    /// Writes a metric's HELP and TYPE lines.
    pub fn head(&mut self, name: &str, help: &str, kind: &str) {
        let _ = writeln!(self.text, "# HELP {name} {help}\n# TYPE {name} {kind}");
    }

    /// Writes a sample with one label.
    pub fn labelled(&mut self, name: &str, label: &str, of: &str, value: impl Display) {
        self.sample(name, &[(label, of)], value);
    }

    /// Writes a sample, and escapes the values of its labels.
    pub fn sample(&mut self, name: &str, labels: &[(&str, impl Display)], value: impl Display) {
        let labels = labels.iter().map(|(label, of)| {
            let of = of.to_string().replace('\\', r"\\").replace('"', "\\\"").replace('\n', r"\n");
            format!("{label}=\"{of}\"")
        });
        let _ = writeln!(self.text, "{name}{{{}}} {value}", Vec::from_iter(labels).join(","));
    }

    /// Writes a sample without labels.
    pub fn plain(&mut self, name: &str, value: impl Display) {
        let _ = writeln!(self.text, "{name} {value}");
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::status::sections::tests::with_two_services;

    fn text(status: &NodeStatus<impl ServiceStatuses>) -> String {
        let mut metrics = Metrics::default();
        metrics.add_node(status);
        metrics.text
    }

    /// KV-8: a node is reported as serving only when all of its services accept clients.
    #[test]
    fn a_node_serves_once_all_of_its_services_do() {
        let mut status = with_two_services();
        status.services[0].1.serving = true;
        assert!(text(&status).contains("\nquorate_serving 0\n"));
        status.services[1].1.serving = true;
        assert!(text(&status).contains("\nquorate_serving 1\n"));
    }

    #[test]
    fn the_values_of_labels_are_escaped() {
        let mut metrics = Metrics::default();
        metrics.sample("m", &[("a", "\"} 1\nforged \\"), ("b", "é")], 2);
        assert_eq!(metrics.text, concat!(r#"m{a="\"} 1\nforged \\",b="é"} 2"#, "\n"));
    }

    /// Histogram buckets are cumulative.
    #[test]
    fn latencies_are_exported_as_histograms() {
        let mut status = with_two_services();
        let clients = &mut status.services[1].1;
        clients.answers_us = vec![(5, 1), (128, 2), (160, 3), (1 << 26, 4)];
        clients.answers_sum_us = 2_500_000;
        status.syncs_us = vec![(1 << 10, 7)];
        status.syncs_sum_us = 7_000;
        let text = text(&status);
        for line in [
            "bucket{service=\"second\",le=\"0.000064\"} 1",
            "bucket{service=\"second\",le=\"0.000128\"} 3",
            "bucket{service=\"second\",le=\"0.000256\"} 6",
            "bucket{service=\"second\",le=\"16.777216\"} 6",
            "bucket{service=\"second\",le=\"+Inf\"} 10",
            "sum{service=\"second\"} 2.5",
            "count{service=\"second\"} 10",
            "count{service=\"first\"} 0",
        ] {
            assert!(
                text.contains(&format!("\nquorate_answer_seconds_{line}\n")),
                "{line}:\n{text}"
            );
        }
        let syncs = "\nquorate_log_fdatasync_seconds_bucket{disk=\"log\",le=\"0.001024\"} 7\n";
        assert!(text.contains(syncs), "{text}");
    }
}
