//! Exports Prometheus metrics under the names that etcd uses, so that existing dashboards and
//! alerts keep working. Quorate's native metrics are served on the admin port.
//!
//! Peer round-trip times and backend commit durations are omitted, because Quorate does not measure
//! them.

use std::fmt::Write;
use std::future::ready;

use hyper::{Response, StatusCode};
use quorate_runtime::members::MemberTraffic;
use quorate_runtime::status::{GroupStatus, NodeStatus};
use quorate_runtime::threads::ask_all;

use super::ETCD_VERSION;
use super::api::Api;
use super::body::{Body, plain};
use super::counters::Counters;
use crate::Status;

/// Answers `/metrics`.
pub(super) async fn answer(api: &Api) -> Response<Body> {
    let Ok((status, group)) = api.node_status().await else {
        return plain(StatusCode::SERVICE_UNAVAILABLE, "stopping\n");
    };
    let version = format!(
        "# TYPE etcd_server_version gauge\netcd_server_version{{server_version=\"{ETCD_VERSION}\"}} 1\n"
    );
    let threads = api.ask_control(|control| async move {
        ask_all(&control.apis, |api| ready(api.counts.copy())).await
    });
    let counts = Counters::sum(threads.await.unwrap_or_default());
    let numbers = numbers(api, &counts, &status, &group);
    let syncs = syncs(&status.syncs_us, status.syncs_sum_us);
    let peers = peers(&status.member_traffic);
    plain(StatusCode::OK, numbers + &version + &syncs + &peers + &counts.text())
}

fn numbers(api: &Api, counts: &Counters, status: &NodeStatus, group: &GroupStatus) -> String {
    let kv = &status.services.get::<Status>();
    let started = status.unix_ms.saturating_sub(status.uptime_ms) as f64 / 1e3;
    let numbers = [
        ("etcd_server_has_leader", "gauge", u64::from(group.leader.is_some()) as f64),
        ("etcd_server_is_leader", "gauge", u64::from(group.role.is_leader()) as f64),
        ("etcd_server_is_learner", "gauge", u64::from(group.role.is_learner()) as f64),
        ("etcd_server_leader_changes_seen_total", "counter", group.leaders_seen as f64),
        ("etcd_server_proposals_committed_total", "gauge", group.commit as f64),
        ("etcd_server_proposals_applied_total", "gauge", group.applied as f64),
        ("etcd_server_proposals_pending", "gauge", kv.clients.outstanding as f64),
        ("etcd_server_proposals_failed_total", "counter", kv.proposals_failed as f64),
        ("etcd_server_quota_backend_bytes", "gauge", api.info.limits.get().quota_bytes as f64),
        ("etcd_mvcc_db_total_size_in_bytes", "gauge", kv.bytes as f64),
        ("etcd_mvcc_db_total_size_in_use_in_bytes", "gauge", kv.bytes as f64),
        ("etcd_debugging_mvcc_keys_total", "gauge", kv.keys as f64),
        ("etcd_debugging_mvcc_watcher_total", "gauge", kv.clients.watches as f64),
        ("etcd_debugging_mvcc_current_revision", "gauge", kv.revision as f64),
        ("etcd_network_client_grpc_received_bytes_total", "counter", counts.received.get() as f64),
        ("etcd_network_client_grpc_sent_bytes_total", "counter", counts.sent.get() as f64),
        ("process_resident_memory_bytes", "gauge", status.resident_bytes as f64),
        ("process_cpu_seconds_total", "counter", status.cpu_ms as f64 / 1e3),
        ("process_start_time_seconds", "gauge", started),
    ];
    let line = |(name, kind, value)| format!("# TYPE {name} {kind}\n{name} {value}\n");
    numbers.into_iter().map(line).collect()
}

/// Formats the log's `fdatasync` durations as a histogram. As in etcd, the bucket bounds start at 1
/// ms and double with each bucket.
fn syncs(counted: &[(u64, u64)], sum_us: u64) -> String {
    let name = "etcd_disk_wal_fsync_duration_seconds";
    let within = |limit_us: u64| -> u64 {
        counted.iter().filter(|(end_us, _)| *end_us <= limit_us).map(|(_, count)| count).sum()
    };
    let bucket = |limit_us: u64| {
        let seconds = limit_us as f64 / 1e6;
        let count = within(limit_us);
        format!("{name}_bucket{{le=\"{seconds}\"}} {count}\n")
    };
    let buckets: String = (0..14).map(|doubled| bucket(1_000 << doubled)).collect();
    let all = within(u64::MAX);
    let sum = sum_us as f64 / 1e6;
    format!(
        "# TYPE {name} histogram\n{buckets}{name}_bucket{{le=\"+Inf\"}} {all}\n\
         {name}_sum {sum}\n{name}_count {all}\n"
    )
}

/// Formats the traffic counters for each member. As in etcd, members are labelled with hexadecimal
/// ids.
fn peers(members: &[MemberTraffic]) -> String {
    type Value = fn(&MemberTraffic) -> u64;
    let counters: [(&str, &str, Value); 3] = [
        ("etcd_network_peer_sent_bytes_total", "To", |member| member.sent_bytes),
        ("etcd_network_peer_received_bytes_total", "From", |member| member.received_bytes),
        ("etcd_network_peer_sent_failures_total", "To", |member| member.lost),
    ];
    let mut text = String::new();
    for (name, label, value) in counters {
        let _ = writeln!(text, "# TYPE {name} counter");
        for member in members {
            let _ = writeln!(text, "{name}{{{label}=\"{:x}\"}} {}", member.id.0, value(member));
        }
    }
    text
}

#[cfg(test)]
mod tests {
    use quorate_contracts::NodeId;

    use super::*;

    #[test]
    fn fsync_histogram_buckets_are_cumulative() {
        let text = syncs(&[(100, 5), (1_900, 2), (9_000_000, 1)], 8_500_000);
        let name = "etcd_disk_wal_fsync_duration_seconds";
        for line in [
            "bucket{le=\"0.001\"} 5",
            "bucket{le=\"0.002\"} 7",
            "bucket{le=\"8.192\"} 7",
            "sum 8.5",
            "count 8",
        ] {
            assert!(text.contains(&format!("\n{name}_{line}\n")), "{line}: {text}");
        }
    }

    /// KV-8: etcd's standard alerts use these counters to detect members that are down.
    #[test]
    fn peer_traffic_is_reported_per_member() {
        let member = MemberTraffic { id: NodeId(10), sent_bytes: 7, received_bytes: 8, lost: 9 };
        let text = peers(&[member, MemberTraffic { id: NodeId(2), ..MemberTraffic::default() }]);
        for line in [
            "sent_bytes_total{To=\"a\"} 7",
            "sent_bytes_total{To=\"2\"} 0",
            "received_bytes_total{From=\"a\"} 8",
            "sent_failures_total{To=\"a\"} 9",
        ] {
            assert!(text.contains(&format!("\netcd_network_peer_{line}\n")), "{line}: {text}");
        }
    }
}
