//! `quorate bench groups`: starts a temporary cluster and measures the overhead of idle Raft
//! groups.

use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use clap::Args;
use quorate_cli::cluster::{ClusterFile, NodeEntry, Readiness, ask_status};
use quorate_cli::failure::{Done, Failure, Kind, print_message, print_result};
use quorate_cli::process::cpu_time;
use quorate_cli::units;
use quorate_runtime::status::NodeStatus;
use serde_json::json;
use tempfile::TempDir;

/// Measure the CPU time and network traffic of a cluster with many idle Raft groups
#[derive(Args)]
#[command(after_help = "Examples:
  quorate bench groups --groups 500
  quorate bench groups --groups 0     measure the baseline")]
pub(crate) struct Groups {
    /// Number of idle groups on each node
    #[arg(long, value_name = "N", default_value_t = 500)]
    groups: u64,

    /// Number of nodes
    #[arg(long, value_name = "N", default_value_t = 3)]
    nodes: u64,

    /// How long to measure
    #[arg(long = "duration", value_name = "DURATION", default_value = "10s")]
    #[arg(value_parser = units::SECONDS.parser::<u64>(..))]
    seconds: u64,

    /// How long to wait after the last election before measuring
    #[arg(long, value_name = "DURATION", default_value = "5s")]
    #[arg(value_parser = units::SECONDS.parser::<u64>(..))]
    settle: u64,

    /// Shift all port numbers by this offset
    #[arg(long, value_name = "K", default_value_t = 3_000)]
    port_offset: u16,

    /// Print JSON
    #[arg(long)]
    json: bool,
}

/// A sample of a node's resource usage.
struct Used {
    cpu: Duration,
    packets: u64,
    resident_bytes: u64,
}

const TIMEOUT: Duration = Duration::from_secs(120);
const POLL: Duration = Duration::from_millis(50);

impl Groups {
    pub(crate) fn run(&self) -> Result<Done, Failure> {
        let cluster = OwnCluster::start(self)?;
        let nodes = cluster.wait_for_leaders(self.groups)?;
        std::thread::sleep(Duration::from_secs(self.settle));
        let before = nodes.iter().map(used).collect::<Result<Vec<_>, _>>()?;
        let began = Instant::now();
        std::thread::sleep(Duration::from_secs(self.seconds));
        let took = began.elapsed().as_secs_f64();
        let after = nodes.iter().map(used).collect::<Result<Vec<_>, _>>()?;
        self.report(&nodes, &before, &after, took);
        Ok(Done::Yes)
    }

    fn report(&self, nodes: &[NodeEntry], before: &[Used], after: &[Used], took: f64) {
        let links = (nodes.len() as f64 - 1.0).max(1.0);
        let mut rows = Vec::new();
        for ((node, before), after) in nodes.iter().zip(before).zip(after) {
            let cpu = (after.cpu.saturating_sub(before.cpu)).as_secs_f64() / took * 100.0;
            let packets = after.packets.saturating_sub(before.packets) as f64 / took / links;
            rows.push((node.id, cpu, packets, after.resident_bytes));
        }
        if self.json {
            let nodes: Vec<_> = rows.iter().map(|(id, cpu, packets, resident)| {
                json!({"id": id, "core_percent": cpu, "packets_per_second_per_link": packets, "resident_bytes": resident})
            }).collect();
            return print_result(
                &json!({"groups": self.groups, "seconds": took, "nodes": nodes}).to_string(),
            );
        }
        print_result(&format!(
            "{} groups without work on {} nodes, {took:.1} s",
            self.groups,
            nodes.len()
        ));
        for (id, cpu, packets, resident) in rows {
            print_result(&format!(
                "{id}: {cpu:.1} % of a core, {packets:.1} packets a second to each other member, {} MiB",
                resident >> 20
            ));
        }
    }
}

/// A cluster that this command starts and stops.
struct OwnCluster {
    directory: TempDir,
    up: Child,
}

impl OwnCluster {
    fn start(groups: &Groups) -> Result<Self, Failure> {
        let failed = |error: std::io::Error| {
            Failure::new(
                Kind::Data,
                "start a cluster to measure",
                error,
                "is there free space in the temporary directory?",
            )
        };
        let directory = TempDir::with_prefix("quorate-bench-groups-").map_err(failed)?;
        let config = directory.path().join("groups.toml");
        std::fs::write(&config, format!("idle_groups = {}\n", groups.groups)).map_err(failed)?;
        let up = Command::new(std::env::current_exe().map_err(failed)?)
            .args(["up", "--dir"])
            .arg(directory.path().join("data"))
            .args(["--nodes", &groups.nodes.to_string()])
            .args(["--port-offset", &groups.port_offset.to_string()])
            .arg("--config")
            .arg(config)
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .spawn()
            .map_err(failed)?;
        Ok(Self { directory, up })
    }

    /// Waits until every node knows the leader of every group.
    fn wait_for_leaders(&self, groups: u64) -> Result<Vec<NodeEntry>, Failure> {
        let data = self.directory.path().join("data");
        let end = Instant::now() + TIMEOUT;
        while Instant::now() < end {
            if let Some(nodes) = nodes_with_leaders(&data, groups) {
                return Ok(nodes);
            }
            std::thread::sleep(POLL);
        }
        let cause = format!("not every group has a leader after {} s", TIMEOUT.as_secs());
        let help = "see the cluster's output above";
        Err(Failure::new(Kind::Unreachable, "measure idle groups", cause, help))
    }
}

impl Drop for OwnCluster {
    fn drop(&mut self) {
        quorate_cli::process::interrupt(self.up.id());
        if let Err(error) = self.up.wait() {
            print_message(&format!("the cluster that was measured: {error}"));
        }
    }
}

fn nodes_with_leaders(data: &Path, groups: u64) -> Option<Vec<NodeEntry>> {
    let nodes = ClusterFile::read(data).ok()?.nodes;
    let complete = |status: &NodeStatus<Readiness>| {
        let serves = status.services.serving;
        serves && status.idle_groups_with_leader as u64 == groups
    };
    let all = nodes
        .iter()
        .all(|node| ask_status::<Readiness>(node.admin).is_ok_and(|status| complete(&status)));
    (all && !nodes.is_empty()).then_some(nodes)
}

fn used(node: &NodeEntry) -> Result<Used, Failure> {
    let failed = |error: std::io::Error| {
        let help = "the node exited during the measurement; run the command again";
        Failure::new(Kind::Unreachable, format!("ask node {}", node.id.0), error, help)
    };
    let status = ask_status::<Readiness>(node.admin).map_err(failed)?;
    let cpu = cpu_time(status.pid).map_err(failed)?;
    Ok(Used { cpu, packets: status.member_packets_sent, resident_bytes: status.resident_bytes })
}
