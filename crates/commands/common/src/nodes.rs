//! Finds the nodes of a cluster and fetches their status from their admin ports.

mod listed;

use std::time::Duration;

use quorate_contracts::NodeId;
use quorate_runtime::status::NodeStatus;
use serde::de::DeserializeOwned;

use crate::admin::{Address, is_closed, local_addresses};
use crate::cluster::ports::joined;
use crate::cluster::{DEFAULT_DIRECTORY, Role, ask_status_within};
use crate::failure::{Failure, Kind};
use crate::target::{Resolved, Target, is_reachable, resolve};

pub use listed::{with_all_members, worker_row};

/// A node and its status. `S` is the type of the services' parts.
#[derive(Default)]
pub struct Row<S> {
    /// The node's id, if it is known.
    pub id: Option<NodeId>,
    /// The node's admin address, if it is known.
    pub admin: Option<Address>,
    /// The node's status, if it answered.
    pub status: Option<NodeStatus<S>>,
    /// The node is listening, but denies access.
    pub closed: bool,
    /// The node was removed from the cluster.
    pub removed: bool,
    /// The node holds no Raft state.
    pub is_worker: bool,
    /// The node's rack, if it is known and has one.
    pub rack: String,
}

impl<S> Row<S> {
    /// Returns the node's name, such as `n1`, or a question mark if its id is unknown.
    pub fn name(&self) -> String {
        self.id.map_or("?".to_string(), |id| id.to_string())
    }
}

/// Whether a member knows of a leader. A member that is cut off from the majority does not.
pub fn is_led<S>(node: &NodeStatus<S>) -> bool {
    node.groups.iter().any(|group| group.leader.is_some())
}

/// Returns a failure if no node has reported its status and some have denied access. The rows then say
/// nothing about the cluster's health.
pub fn denial<S>(rows: &[Row<S>], what: &str) -> Option<Failure> {
    let is_denied =
        rows.iter().all(|row| row.status.is_none()) && rows.iter().any(|row| row.closed);
    let cause = "the nodes that are listening refuse the login, or close the connection";
    let help = "name a current user's folder with --cluster; see `quorate help credentials`";
    is_denied.then(|| Failure::new(Kind::Unreachable, what, cause, help).with_failed_login(true))
}

/// Asks every node for its status. A node that does not answer in time counts as down.
pub fn ask_nodes<S: Default + DeserializeOwned + Send>(
    timeout: Duration,
) -> Result<Vec<Row<S>>, Failure> {
    match resolve()? {
        Resolved::Target(target) => named_cluster(target, timeout),
        Resolved::Up(file) => {
            let nodes = file.nodes.iter().map(|node| (Some(node.id), node.admin.into()));
            Ok(listed::complete(ask_all(nodes.collect(), timeout)))
        }
        Resolved::Usual => local_cluster(timeout),
    }
}

/// The admin ports to try for a request that any node can answer. Members come first.
pub fn admin_addresses() -> Result<Vec<Address>, Failure> {
    match resolve()? {
        Resolved::Target(target) => target.addresses(),
        Resolved::Up(mut file) => {
            file.nodes.sort_by_key(|node| node.role == Role::Worker);
            Ok(file.nodes.iter().map(|node| node.admin.into()).collect())
        }
        Resolved::Usual => Ok(local_addresses().into_iter().map(Address::from).collect()),
    }
}

/// Returns all nodes of a cluster, of which `target` may know only some.
fn named_cluster<S: Default + DeserializeOwned + Send>(
    target: &Target,
    timeout: Duration,
) -> Result<Vec<Row<S>>, Failure> {
    let mut rows = ask_all(target.addresses()?.into_iter().map(|at| (None, at)).collect(), timeout);
    let Some(via) =
        rows.iter().filter(|row| row.status.is_some()).find_map(|row| row.admin.clone())
    else {
        return Ok(rows);
    };
    // Nodes that are down are added back from the member list.
    rows.retain(|row| row.status.is_some());
    let mut rows = with_all_members(rows);
    for row in &mut rows {
        row.admin.take_if(|admin| !is_reachable(&via, &admin.to_string()));
    }
    Ok(rows)
}

/// Queries the nodes in parallel.
fn ask_all<S: Default + DeserializeOwned + Send>(
    nodes: Vec<(Option<NodeId>, Address)>,
    timeout: Duration,
) -> Vec<Row<S>> {
    let ask = |(id, admin): (Option<NodeId>, Address)| {
        let answer = ask_status_within::<S>(admin.clone(), timeout);
        let closed = answer.as_ref().is_err_and(is_closed);
        // Any JSON object parses as a status, so require a nonzero id to confirm that the reply
        // came from a Quorate node.
        let status = answer.ok().filter(|status| status.id != NodeId(0));
        let id = status.as_ref().map(|status| status.id).or(id);
        let is_worker = status.as_ref().is_some_and(NodeStatus::is_worker);
        let rack = status.as_ref().map(|status| status.rack.clone()).unwrap_or_default();
        Row { id, admin: Some(admin), status, closed, removed: false, is_worker, rack }
    };
    std::thread::scope(|scope| {
        let asked: Vec<_> = nodes.into_iter().map(|node| scope.spawn(move || ask(node))).collect();
        asked.into_iter().filter_map(|row| row.join().ok()).collect()
    })
}

/// Queries the default admin addresses of this machine.
pub fn ask_local<S: Default + DeserializeOwned + Send>(timeout: Duration) -> Vec<Row<S>> {
    ask_all(local_addresses().into_iter().map(|admin| (None, admin.into())).collect(), timeout)
}

/// Finds the first local node that responds, and returns all members of its cluster, including
/// those on other machines.
fn local_cluster<S: Default + DeserializeOwned + Send>(
    timeout: Duration,
) -> Result<Vec<Row<S>>, Failure> {
    let mut rows = ask_local::<S>(timeout);
    match rows.iter().find_map(|row| Some(row.status.as_ref()?.cluster.clone())) {
        Some(id) => rows.retain(|row| row.status.as_ref().is_some_and(|node| node.cluster == id)),
        None => rows.retain(|row| row.closed),
    }
    if rows.is_empty() {
        let asked = joined(&local_addresses());
        let cause =
            format!("there is none in ./{DEFAULT_DIRECTORY}, and no node answers at {asked}");
        let help = "start one with `quorate up`, or name one with --cluster";
        return Err(Failure::new(Kind::Unreachable, "find a cluster", cause, help));
    }
    Ok(with_all_members(rows))
}
