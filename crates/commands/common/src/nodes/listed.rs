//! Reconciles the nodes that the user specified with the cluster's current member list.

use quorate_contracts::NodeId;
use quorate_management::calls::{ClusterStatus, WorkerListed};
use quorate_runtime::status::NodeStatus;
use serde::de::DeserializeOwned;

use super::{Row, is_led};
use crate::admin::Address;
use crate::cluster::ask_cluster;

/// Reconciles the rows with the member list, if it has ever changed or there are workers.
pub(super) fn complete<S: Default + DeserializeOwned>(rows: Vec<Row<S>>) -> Vec<Row<S>> {
    let mut nodes = rows.iter().flat_map(|row| &row.status);
    let has_changed = nodes.any(|node| node.roster_version > 0 || node.workers > 0);
    if has_changed { with_all_members(rows) } else { rows }
}

/// Reconciles the rows with the newest member list that any of the nodes reports.
pub fn with_all_members<S: Default + DeserializeOwned>(rows: Vec<Row<S>>) -> Vec<Row<S>> {
    let rank =
        |node: &NodeStatus<S>| (node.roster_version, is_led(node), !node.is_worker(), node.workers);
    let lists =
        rows.iter().filter_map(|row| Some((rank(row.status.as_ref()?), row.admin.clone()?)));
    match lists.max_by_key(|(rank, _)| *rank).map(|(_, admin)| ask_cluster(admin)) {
        Some(Ok(cluster)) => reconcile(rows, cluster),
        _ => rows,
    }
}

/// Adds a row for each member and worker that does not have one. A node that was removed from the cluster is
/// listed only if it is still running.
fn reconcile<S: Default>(
    mut rows: Vec<Row<S>>,
    mut cluster: ClusterStatus<NodeStatus<S>>,
) -> Vec<Row<S>> {
    for row in &mut rows {
        match row.id.and_then(|id| cluster.workers.remove(&id)) {
            Some(worker) => {
                row.is_worker = true;
                row.rack = worker.rack;
            }
            // A running worker that is not listed may be new. If it was removed, its status says so.
            None if row.is_worker => {}
            None => row.removed = row.id.is_some_and(|id| !cluster.members.contains_key(&id)),
        }
    }
    rows.extend(std::mem::take(&mut cluster.workers).into_iter().map(worker_row));
    rows.retain(|row| !row.removed || row.status.is_some());
    for (id, listed) in &cluster.members {
        if rows.iter().all(|row| row.id != Some(*id)) {
            let at = cluster.nodes.iter().position(|node| node.id == *id);
            rows.push(Row {
                id: Some(*id),
                admin: listed.admin.as_ref().and_then(|admin| Address::resolve(admin).ok()),
                status: at.map(|at| cluster.nodes.swap_remove(at)),
                ..Row::default()
            });
        }
    }
    rows.sort_by_key(|row| row.id);
    rows
}

/// The row of a worker that another node has listed.
pub fn worker_row<S>((id, worker): (NodeId, WorkerListed<NodeStatus<S>>)) -> Row<S> {
    let WorkerListed { admin, rack, status, .. } = worker;
    let admin = admin.and_then(|admin| Address::resolve(&admin).ok());
    Row { id: Some(id), admin, status, closed: false, removed: false, is_worker: true, rack }
}

#[cfg(test)]
mod tests {
    use quorate_management::calls::MemberListed;

    use super::*;

    fn node(id: u64) -> NodeStatus<()> {
        NodeStatus { id: NodeId(id), roster_version: 3, ..NodeStatus::default() }
    }

    fn row(id: u64, answers: bool) -> Row<()> {
        Row { id: Some(NodeId(id)), status: answers.then(|| node(id)), ..Row::default() }
    }

    /// n1 and n2 were removed, but n1 is still running. n4 and n5 were added, but n5 has not
    /// started.
    #[test]
    fn rows_follow_the_member_list_rather_than_the_queried_nodes() {
        let member = |id| (NodeId(id), MemberListed { votes: true, ..MemberListed::default() });
        let cluster = ClusterStatus {
            nodes: vec![node(3), node(4)],
            unreachable: vec![NodeId(5)],
            members: [3, 4, 5].into_iter().map(member).collect(),
            workers: [6, 7].map(|id| (NodeId(id), WorkerListed::default())).into(),
            ..ClusterStatus::default()
        };
        let rows =
            reconcile(vec![row(1, true), row(2, false), row(3, true), row(6, false)], cluster);
        let summarize = |row: &Row<()>| (row.id.unwrap().0, row.status.is_some(), row.removed);
        let expected = [(1, true, true), (3, true, false), (4, true, false), (5, false, false)];
        let (workers, members): (Vec<_>, Vec<_>) = rows.iter().partition(|row| row.is_worker);
        assert_eq!(members.into_iter().map(summarize).collect::<Vec<_>>(), expected);
        assert_eq!(
            workers.into_iter().map(summarize).collect::<Vec<_>>(),
            [(6, false, false), (7, false, false)]
        );
    }
}
