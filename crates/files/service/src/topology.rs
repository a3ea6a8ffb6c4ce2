//! Derives the file system's view of the nodes from the placement table.

use std::sync::Arc;

use quorate_files::{NodeInfo, Role, SERVICE, Topology};
use quorate_roster::Placement;
use quorate_runtime::service::StartContext;
use quorate_runtime::threads::tasks::spawn_essential;

/// Calls `publish` with the topology, at once and after each change.
pub(super) fn follow(node: &StartContext<'_>, publish: impl Fn(Arc<Topology>) + 'static) {
    let mut placement = node.placement.clone();
    let mut last = Arc::new(topology(&placement.borrow_and_update()));
    publish(last.clone());
    spawn_essential("files topology", async move {
        while placement.changed().await.is_ok() {
            let new = topology(&placement.borrow_and_update());
            if new != *last {
                last = Arc::new(new);
                publish(last.clone());
            }
        }
    });
}

fn topology(placement: &Placement) -> Topology {
    let nodes = placement.nodes_with(SERVICE).map(|(id, address, role)| {
        let role = match role {
            quorate_roster::Role::Voter => Role::Voter,
            quorate_roster::Role::Learner => Role::Learner,
            quorate_roster::Role::Worker => Role::Worker,
        };
        let rack = placement.rack(id).to_owned();
        let is_draining = placement.is_draining(id);
        (id, NodeInfo { address: address.into(), rack, role, is_draining })
    });
    Topology { nodes: nodes.collect(), knows_workers: !placement.table.nodes.is_empty() }
}
