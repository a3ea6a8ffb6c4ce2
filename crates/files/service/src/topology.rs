//! Derives the file system's view of the nodes from the placement table.

use std::sync::Arc;

use quorate_files::{NodeInfo, Role, Topology};
use quorate_roster::Placement;
use quorate_runtime::service::StartContext;
use quorate_runtime::threads::tasks::spawn_essential;

use crate::DESCRIPTOR;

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
    let members = placement.roster.members.iter();
    let members = members
        .map(|(id, it)| (*id, &it.address, if it.votes { Role::Voter } else { Role::Learner }));
    let workers =
        placement.workers().filter(|(_, row)| row.registration.services.contains(DESCRIPTOR.name));
    let workers = workers.map(|(id, row)| (id, &row.registration.address, Role::Worker));
    let nodes = members.chain(workers).map(|(id, address, role)| {
        let rack = placement.rack(id).to_owned();
        let is_draining = placement.is_draining(id);
        (id, NodeInfo { address: address.clone(), rack, role, is_draining })
    });
    Topology { nodes: nodes.collect(), knows_workers: !placement.table.nodes.is_empty() }
}
