//! `quorate status`: shows the state of each node.

mod budgets;
mod files;
mod findings;
pub(crate) mod guests;
mod raft;
mod redis;
pub(crate) mod tables;
mod workers;

use std::collections::BTreeSet;
use std::time::Duration;

use clap::Args;
use quorate_cli::admin::Address;
use quorate_cli::cluster::ask_cluster;
use quorate_cli::failure::{Done, Failure, Kind, print_result};
use quorate_cli::nodes::{ask_nodes, denial, with_all_members, worker_row};
use quorate_cli::terminal::{Pace, View, colours, watch};
use quorate_server::health::{Cluster, Health, Node, assess};
use quorate_server::{ClusterStatus, ServicesStatus};
use serde_json::{Value, json};

use crate::Row;
use tables::Detail;

/// Show what needs attention, and the state of each node. Exits with 1 unless a majority of the voters
/// are serving and every Raft group has a leader
#[derive(Args)]
#[command(after_help = "Examples:
  quorate status
  quorate status --watch                      refresh every second (press q to quit)
  quorate status --cluster 10.0.0.1 --json
  quorate status --via 10.0.0.1:8080          show that node's view of the cluster

See `quorate help credentials` for TLS and tokens.")]
pub struct Status {
    /// Query the cluster through the node at this admin address, and show which peers that node can
    /// reach
    #[arg(long, value_name = "HOST:PORT")]
    via: Option<String>,

    /// Print JSON
    #[arg(long)]
    json: bool,

    /// Exit with 1 if there is any error or warning. Advice does not count
    #[arg(long, conflicts_with = "watch")]
    strict: bool,

    /// Show every budget and its use, not only those near their limit
    #[arg(long, conflicts_with_all = ["json", "watch"])]
    budgets: bool,

    /// List every worker, not only those that need attention
    #[arg(long, conflicts_with_all = ["json", "watch"])]
    workers: bool,

    /// Also show each Raft group's terms and indexes
    #[arg(long, conflicts_with = "json")]
    raft: bool,

    /// Refresh every second
    #[arg(long)]
    watch: bool,

    #[command(flatten)]
    pace: Pace,
}

/// The timeout of a status request.
const TIMEOUT: Duration = Duration::from_secs(2);
/// The shorter timeout for `--watch`.
const LIVE_TIMEOUT: Duration = Duration::from_secs(1);

impl Status {
    /// Runs the command.
    pub fn run(self) -> Result<Done, Failure> {
        let rows = self.rows(TIMEOUT)?;
        let detail = Detail { budgets: self.budgets, workers: self.workers, raft: self.raft };
        if self.watch {
            let view = Live { rows: Ok(rows), json: self.json, detail };
            watch(view, self.pace, move || self.rows(LIVE_TIMEOUT))?;
            return Ok(Done::Yes);
        }
        let (health, text) = report(&rows, self.json, detail, colours());
        print_result(&text);
        let passes =
            health.is_some_and(|it| if self.strict { it.is_whole() } else { it.is_available });
        Ok(if passes { Done::Yes } else { Done::No })
    }

    fn rows(&self, timeout: Duration) -> Result<Vec<Row>, Failure> {
        match &self.via {
            Some(via) => rows_via(via),
            None if self.strict => ask_nodes::<ServicesStatus>(timeout).map(with_all_members),
            None => ask_nodes::<ServicesStatus>(timeout),
        }
    }
}

/// The cluster's health, unless the nodes deny access, and the command's output.
fn report(rows: &[Row], json: bool, detail: Detail, colours: bool) -> (Option<Health>, String) {
    if let Some(failure) = denial(rows, "read the status") {
        let unknown = Health { is_available: false, tolerance: None, findings: Vec::new() };
        let mut value = as_json(rows, &unknown);
        value["error"] = json!(failure.cause());
        let text = format!("{failure}\n\n{}", tables::of_nodes(rows).text(colours));
        return (None, if json { value.to_string() } else { text });
    }
    let health = assess(&cluster_of(rows));
    let text = match json {
        true => as_json(rows, &health).to_string(),
        false => tables::text(rows, &health, detail, colours),
    };
    (Some(health), text)
}

/// Converts the rows to the input of the health model.
pub(crate) fn cluster_of(rows: &[Row]) -> Cluster<'_> {
    let nodes = rows.iter().map(|row| Node {
        id: row.id,
        status: row.status.as_ref(),
        is_worker: row.is_worker,
        is_removed: row.removed,
    });
    Cluster { nodes: nodes.collect() }
}

/// The live view for `--watch`.
struct Live {
    rows: Result<Vec<Row>, Failure>,
    json: bool,
    detail: Detail,
}

impl View for Live {
    type Update = Result<Vec<Row>, Failure>;

    const KEYS: &str = "";

    fn take(&mut self, rows: Self::Update) {
        self.rows = rows;
    }

    fn text(&self, colours: bool, _lines: usize) -> String {
        let rows = match &self.rows {
            Ok(rows) => rows,
            // Show the error and keep polling, because the node may come back.
            Err(failure) => return failure.to_string(),
        };
        report(rows, self.json, self.detail, colours).1
    }
}

/// The status of every member, fetched through one node.
fn rows_via(server: &str) -> Result<Vec<Row>, Failure> {
    let cluster = ask_cluster::<ServicesStatus>(Address::resolve(server)?).map_err(|error| {
        let help = "is the node running, and is that its admin address?";
        Failure::new(Kind::Unreachable, format!("ask {server}"), error, help)
    })?;
    Ok(rows_of(cluster))
}

/// One row for each node that the cluster lists.
fn rows_of(cluster: ClusterStatus) -> Vec<Row> {
    let silent = cluster.unreachable.into_iter();
    let mut rows: Vec<Row> = silent.map(|id| Row { id: Some(id), ..Row::default() }).collect();
    rows.extend(cluster.nodes.into_iter().map(|node| Row {
        id: Some(node.id),
        removed: !cluster.members.contains_key(&node.id),
        status: Some(node),
        ..Row::default()
    }));
    rows.extend(cluster.workers.into_iter().map(worker_row));
    rows.sort_by_key(|row| row.id);
    rows
}

fn as_json(rows: &[Row], health: &Health) -> Value {
    let nodes: Vec<Value> = rows
        .iter()
        .map(|row| match &row.status {
            Some(status) => {
                let mut node = serde_json::to_value(status).unwrap_or_default();
                if let (Some(node), true) = (node.as_object_mut(), row.is_worker) {
                    node.insert("role".into(), json!("worker"));
                    node.insert("alive".into(), json!(true));
                    node.insert("removed".into(), json!(row.removed));
                }
                if let (Some(node), Some(group)) = (node.as_object_mut(), status.groups.first()) {
                    node.insert("role".into(), json!(group.role));
                    node.insert("term".into(), json!(group.term));
                    node.insert("commit".into(), json!(group.commit));
                    node.insert("applied".into(), json!(group.applied));
                    node.insert("leader".into(), json!(group.leader));
                    node.insert("alive".into(), json!(true));
                    node.insert("removed".into(), json!(row.removed));
                }
                node
            }
            None => {
                let admin = row.admin.as_ref().map(Address::to_string);
                json!({"id": row.id, "admin": admin, "alive": false})
            }
        })
        .collect();
    let expiries = BTreeSet::from_iter(cluster_of(rows).answers().flat_map(|it| &it.expiries));
    json!({ "nodes": nodes, "expiries": expiries, "health": health })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_refused_login_is_no_outage() {
        for json in [false, true] {
            for closed in [false, true] {
                let rows = [Row { closed, ..Row::default() }, Row::default()];
                let (_, text) = report(&rows, json, Detail::default(), false);
                assert_eq!(text.contains("no_majority"), !closed, "{text}");
                assert_eq!(text.contains("refuse the login"), closed, "{text}");
            }
        }
    }
}
