//! Checks the other members' clocks and cluster ids. Cluster time tolerates wrong clocks only on a
//! minority of the voters, and logs and traces use each host's own.

use quorate_cli::admin::is_closed;
use quorate_server::{DataDir, NodeStatus, ServeConfig, unix_ms};

use super::{Findings, admin};

/// The largest skew at which two clocks are still considered synchronized.
const SKEW_MAX_MS: u64 = 500;
/// Clock sources that are slow because every read requires at least a system call.
const SLOW_SOURCES: [&str; 3] = ["hpet", "acpi_pm", "jiffies"];

pub(super) fn examine(config: &ServeConfig) -> Findings {
    let mut found = Findings::about("clocks");
    let source =
        std::fs::read_to_string("/sys/devices/system/clocksource/clocksource0/current_clocksource");
    if let Ok(source) = source
        && SLOW_SOURCES.contains(&source.trim())
    {
        let what = format!("the kernel's clock source is {}, which is slow to read", source.trim());
        found.warn(what, "prefer tsc or kvm-clock (the kernel's log says why it is not used)");
    }
    let began = unix_ms();
    let (nodes, closed) = others(config);
    let ended = unix_ms();
    for node in nodes.iter().filter(|node| node.unix_ms > 0) {
        compare(&mut found, node, began, ended);
    }
    if nodes.is_empty() && config.members.len() > 1 {
        let (why, remedy) = if closed {
            (
                "they require authentication or TLS",
                "see `quorate help credentials` for TLS and tokens",
            )
        } else {
            ("none answers", "run this again while the cluster runs")
        };
        found.warn(format!("the other members' clocks were not compared: {why}"), remedy);
    }
    if let Ok(identity) = DataDir::identity_of(&config.data_dir) {
        found.all.extend(check_cluster_ids(&format!("{:x}", identity.cluster.0), &nodes).all);
    }
    found
}

/// Reports nodes that have a different cluster id. This happens if every node was formatted without
/// `--cluster`.
fn check_cluster_ids(own: &str, nodes: &[NodeStatus]) -> Findings {
    let mut found = Findings::about("members");
    let with_cluster_id = nodes.iter().filter(|node| !node.cluster.is_empty());
    for NodeStatus { id, cluster, .. } in with_cluster_id.filter(|node| node.cluster != own) {
        let what = format!(
            "node {} belongs to cluster {cluster}, this one to cluster {own}: they refuse each other",
            id.0
        );
        let remedy = "of the two, remove the data directory that is new and still empty, and make it again with `quorate format --cluster-id` and the other cluster's id";
        found.bad(what, remedy);
    }
    found
}

/// Fetches the other members' status, through this node if possible. Also returns whether any
/// member denied access.
fn others(config: &ServeConfig) -> (Vec<NodeStatus>, bool) {
    let own = admin::cluster_of(config);
    let mut nodes = own.map(|cluster| cluster.nodes).unwrap_or_default();
    nodes.retain(|node| node.id != config.node);
    let mut closed = false;
    if nodes.is_empty() {
        for member in config.members.iter().filter(|member| member.id != config.node) {
            match admin::status_of(member) {
                Ok(node) => nodes.push(node),
                Err(error) => closed |= is_closed(&error),
            }
        }
    }
    nodes.retain(|node| node.id != config.node);
    (nodes, closed)
}

/// Compares another node's clock with the local clock. The node read its clock at some point
/// between `began` and `ended`, so only a reading outside that interval indicates skew.
fn compare(found: &mut Findings, node: &NodeStatus, began: u64, ended: u64) {
    let apart = began.saturating_sub(node.unix_ms).max(node.unix_ms.saturating_sub(ended));
    if apart > SKEW_MAX_MS {
        let what = format!("the clock of node {} differs by at least {} ms", node.id.0, apart);
        found.warn(what, "synchronize both clocks (`timedatectl set-ntp true`, chrony)");
    } else {
        found.ok(format!(
            "the clock of node {} agrees within {} ms",
            node.id.0,
            apart + (ended - began)
        ));
    }
}

#[cfg(test)]
mod tests {
    use std::net::TcpListener;
    use std::path::Path;

    use quorate_contracts::NodeId;

    use super::super::{Severity, planned_configs};
    use super::*;

    /// A member that requires TLS or a token is not reported as down.
    #[test]
    fn members_that_drop_the_connection_are_reported_as_requiring_auth_or_tls() {
        let port = TcpListener::bind("127.0.0.1:0").unwrap();
        let mut config = planned_configs(Path::new("/nonexistent")).unwrap().remove(0);
        for member in &mut config.members {
            member.admin = port.local_addr().unwrap();
        }
        std::thread::spawn(move || port.incoming().for_each(drop));
        let found = examine(&config).all;
        assert!(
            found.iter().any(|one| one.cause.ends_with("require authentication or TLS")),
            "{found:?}"
        );
    }

    #[test]
    fn members_of_another_cluster_are_reported() {
        let node = |id, cluster: &str| NodeStatus {
            id: NodeId(id),
            cluster: cluster.to_string(),
            ..NodeStatus::default()
        };
        let found = check_cluster_ids("5f3a", &[node(2, "5f3a"), node(3, "7b"), node(4, "")]).all;
        assert_eq!(found.len(), 1, "{found:?}");
        assert!(
            found[0].severity == Severity::Error && found[0].cause.starts_with("node 3"),
            "{found:?}"
        );
    }

    #[test]
    fn round_trip_time_does_not_count_as_clock_skew() {
        for (theirs, level) in [
            (1_000, Severity::Advice),
            (1_800, Severity::Advice),
            (2_400, Severity::Advice),
            (2_600, Severity::Warning),
            (400, Severity::Warning),
        ] {
            let node = NodeStatus { id: NodeId(2), unix_ms: theirs, ..NodeStatus::default() };
            let mut found = Findings::about("clocks");
            compare(&mut found, &node, 1_000, 2_000);
            assert_eq!(found.all[0].severity, level, "{theirs}: {:?}", found.all);
        }
    }
}
