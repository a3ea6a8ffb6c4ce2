//! `quorate status`: shows the state of each node.

mod budgets;
mod chain;
mod digests;
mod expiries;
mod failures;
mod files;
pub(crate) mod guests;
pub(crate) mod instances;
mod outages;
pub(crate) mod tables;
pub(crate) mod workers;

use std::collections::BTreeSet;
use std::time::Duration;

use clap::Args;
use quorate_cli::admin::Address;
use quorate_cli::cluster::ask_cluster;
use quorate_cli::failure::{Done, Failure, Kind, tell};
use quorate_cli::nodes::{Nodes, with_all_members, worker_row};
use quorate_cli::terminal::{Pace, View, colours, watch};
use quorate_server::{ClusterStatus, NodeStatus, ServicesStatus};
use serde_json::{Value, json};

use crate::Row;

/// Show the state of each node. Exits with 1 unless a majority of the voters are serving and every Raft
/// group has a leader
#[derive(Args)]
#[command(after_help = "Examples:
  quorate status
  quorate status --watch                      refresh every second (press q to quit)
  quorate status --admin 10.0.0.1:8080,10.0.0.2:8080,10.0.0.3:8080 --json
  quorate status --via 10.0.0.1:8080          show that node's view of the cluster

See `quorate --help` for TLS and tokens.")]
pub struct Status {
    #[command(flatten)]
    nodes: Nodes,

    /// Query the cluster through the node at this admin address, and show which peers that node can
    /// reach
    #[arg(long, value_name = "HOST:PORT", conflicts_with_all = ["dir", "admin"])]
    via: Option<String>,

    /// Print JSON
    #[arg(long)]
    json: bool,

    /// Exit with 1 unless every node is up, all data is fully replicated, no service fails writes, and there are no warnings
    #[arg(long, conflicts_with = "watch")]
    strict: bool,

    /// Show every budget and its use, not only those near their limit
    #[arg(long, conflicts_with_all = ["json", "watch"])]
    budgets: bool,

    /// List every worker, not only those that need attention
    #[arg(long, conflicts_with_all = ["json", "watch"])]
    workers: bool,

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
        if self.watch {
            let view = Live { rows: Ok(rows), json: self.json };
            watch(view, self.pace, move || self.rows(LIVE_TIMEOUT))?;
            return Ok(Done::Yes);
        }
        tell(&match self.json {
            true => as_json(&rows).to_string(),
            false => {
                let all = tables::All { budgets: self.budgets, workers: self.workers };
                tables::in_detail(&rows, all, colours())
            }
        });
        let passes = is_well(&rows) && (!self.strict || is_redundant(&rows));
        Ok(if passes { Done::Yes } else { Done::No })
    }

    fn rows(&self, timeout: Duration) -> Result<Vec<Row>, Failure> {
        match &self.via {
            Some(via) => rows_via(via),
            None if self.strict => self.nodes.ask::<ServicesStatus>(timeout).map(with_all_members),
            None => self.nodes.ask::<ServicesStatus>(timeout),
        }
    }
}

/// Whether the cluster is healthy. This requires a majority of the voters to be serving all
/// services and to know the leader of every group. Observers are considered only if no voter was
/// queried.
fn is_well(rows: &[Row]) -> bool {
    let members = || rows.iter().filter(|row| !row.removed && !row.is_worker);
    let groups = members().filter_map(|row| row.status.as_ref()).flat_map(|status| &status.groups);
    let learners: BTreeSet<u64> = groups.flat_map(|group| group.learners.clone()).collect();
    let observes = |row: &&Row| row.id.is_some_and(|id| learners.contains(&id));
    let (observers, voters): (Vec<&Row>, Vec<&Row>) = members().partition(observes);
    let judged = if voters.is_empty() { observers } else { voters };
    let works = |status: &NodeStatus| {
        let has_trouble = status.groups.iter().any(|group| group.trouble().is_some());
        status.serves_all() && !has_trouble && status.leaderless().next().is_none()
    };
    let working = judged.iter().filter(|row| row.status.as_ref().is_some_and(works)).count();
    working > judged.len() / 2
}

/// Whether every member is up, nothing needs attention, and every running guest has a backup.
fn is_redundant(rows: &[Row]) -> bool {
    let is_safe = |guest: &guests::Survey<'_>| {
        matches!(guest.state(rows).0, "protected" | "restarting" | "ended")
    };
    let nodes = || rows.iter().flat_map(|row| &row.status);
    let mut members = nodes()
        .flat_map(|node| &node.groups)
        .flat_map(|group| group.voters.iter().chain(&group.learners));
    members.all(|id| nodes().any(|node| node.id == *id))
        && rows.iter().all(|row| row.removed || row.status.is_some())
        && tables::remarks(rows).is_empty()
        && budgets::failing_writes(rows).is_empty()
        && chain::has_every_node(rows)
        && instances::remarks(rows).is_empty()
        && guests::survey(rows).values().all(is_safe)
}

/// Says why `--strict` fails, if it does. While it succeeds, any one node can stop.
pub(crate) fn obstacle(rows: &[Row]) -> Option<String> {
    if is_well(rows) && is_redundant(rows) {
        return None;
    }
    let down = rows.iter().filter(|row| !row.removed && row.status.is_none());
    let down = down.map(|row| format!("{} does not answer", row.name()));
    let mut causes = down.chain(tables::remarks(rows)).chain(budgets::failing_writes(rows));
    Some(causes.next().unwrap_or_else(|| "a Redis replica or a guest's backup is not ready".into()))
}

/// The live view for `--watch`.
struct Live {
    rows: Result<Vec<Row>, Failure>,
    json: bool,
}

impl View for Live {
    type Update = Result<Vec<Row>, Failure>;

    const KEYS: &str = "";

    fn take(&mut self, rows: Self::Update) {
        self.rows = rows;
    }

    fn text(&self, colours: bool, _lines: usize) -> String {
        match &self.rows {
            Ok(rows) if self.json => as_json(rows).to_string(),
            Ok(rows) => tables::text(rows, colours),
            // Show the error and keep polling, because the node may come back.
            Err(failure) => failure.to_string(),
        }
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
pub(crate) fn rows_of(cluster: ClusterStatus) -> Vec<Row> {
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

fn as_json(rows: &[Row]) -> Value {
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
    json!({ "nodes": nodes, "expiries": expiries::near(rows) })
}

#[cfg(test)]
mod tests {
    use quorate_server::{GroupStatus, REDIS_CHAIN, RedisState, ViewStatus};

    use super::*;

    fn row(kv_serves: bool, leader: Option<u64>) -> Row {
        let group = GroupStatus { name: "kv".to_string(), leader, ..GroupStatus::default() };
        let mut status = NodeStatus { groups: vec![group], ..NodeStatus::default() };
        status.services.zookeeper.clients.serving = true;
        status.services.etcd.clients.serving = kv_serves;
        Row { status: Some(status), ..Row::default() }
    }

    /// The exit code is 0 only if both services are available and there is a leader. The leader is
    /// checked separately, because nodes keep serving without one.
    #[test]
    fn a_cluster_is_healthy_when_a_majority_serves_every_service() {
        let (good, down) = (|| row(true, Some(1)), Row::default);
        assert!(is_well(&[good(), good(), good()]));
        assert!(is_well(&[good(), good(), down()]));
        assert!(!is_well(&[good(), down(), down()]));
        assert!(!is_well(&[good(), row(true, None), row(true, None)]), "nobody leads");
        assert!(
            !is_well(&[good(), row(false, Some(1)), row(false, Some(1))]),
            "no keys are served"
        );
    }

    /// A restarted node must rejoin the Redis chain before it is safe to stop the next node.
    #[test]
    fn strict_status_waits_for_every_replica() {
        let node = |state| {
            let mut row = row(true, Some(1));
            let status = row.status.as_mut().unwrap();
            status.services.redis.state = state;
            status.views = vec![ViewStatus {
                name: REDIS_CHAIN.name.into(),
                serving: vec![0],
                ..Default::default()
            }];
            row
        };
        let with = |third| is_redundant(&[node(RedisState::Serving), node(RedisState::Off), third]);
        assert!(with(node(RedisState::Serving)));
        assert!(!with(node(RedisState::Joining)));
        assert!(!with(node(RedisState::Unused)), "it has not heard of the chain yet");
        assert!(!with(Row::default()));
        let mut alone = row(true, Some(1));
        alone.status.as_mut().unwrap().groups[0].voters = vec![0, 1, 2];
        assert!(!is_redundant(&[alone]), "two members were not asked");
    }

    #[test]
    fn an_expiry_is_announced_once_and_stops_nothing() {
        let mut rows = [row(true, Some(1)), row(true, Some(1))];
        let expiry =
            json!({ "kind": "user", "name": "shop", "until_unix_s": 260_000, "remedy": "renew" });
        for status in rows.iter_mut().flat_map(|row| &mut row.status) {
            status.expiries = vec![serde_json::from_value(expiry.clone()).unwrap()];
        }
        let advice = "the certificate of user shop expires in 3 days: renew";
        assert_eq!(tables::text(&rows, false).matches(advice).count(), 1);
        assert_eq!(as_json(&rows)["expiries"], json!([expiry]));
        assert!(is_well(&rows) && is_redundant(&rows));
    }

    /// Two out of three voters form a majority, regardless of how many observers are down.
    #[test]
    fn observers_do_not_count_towards_the_majority() {
        let voter = |id| {
            let mut row = Row { id: Some(id), ..row(true, Some(1)) };
            let groups = row.status.iter_mut().flat_map(|status| &mut status.groups);
            groups.for_each(|group| group.learners = vec![4, 5]);
            row
        };
        let down = |id| Row { id: Some(id), ..Row::default() };
        assert!(is_well(&[voter(1), voter(2), down(3), down(4), down(5)]));
        assert!(!is_well(&[voter(1), down(2), down(3), voter(4), voter(5)]));
        assert!(is_well(&[voter(4)]), "an observer alone was asked");
    }
}
