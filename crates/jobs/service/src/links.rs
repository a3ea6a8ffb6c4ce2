//! Turns the runtime's links and placement table into the inputs of `quorate_jobs`.

use quorate_contracts::{NodeId, WireFormat};
use quorate_jobs::{LinkInput, NodeInfo, Request};
use quorate_runtime::groups::GroupQueue;
use quorate_runtime::members::{LinkEvent, PlacementWatch};

/// Decodes a link's event. A malformed message closes the link.
pub(super) fn decode<M: WireFormat>(
    event: LinkEvent,
    close: impl FnOnce(NodeId),
) -> (NodeId, LinkInput<M>) {
    match event {
        LinkEvent::Connected(peer) => (peer, LinkInput::Connected),
        LinkEvent::Lost(peer) => (peer, LinkInput::Lost),
        LinkEvent::Message(peer, body) => {
            let message = M::from_bytes(&body).inspect_err(|error| {
                tracing::warn!(%peer, %error, "closing a link after a malformed message");
                close(peer);
            });
            // No later message may be used, because it could depend on this one.
            (peer, message.map_or(LinkInput::Lost, LinkInput::Message))
        }
    }
}

/// Keeps the scheduler informed of the racks and of the nodes that are draining.
pub(super) async fn follow_table(mut placement: PlacementWatch, queue: GroupQueue<Request>) {
    loop {
        let table = placement.borrow_and_update().table.clone();
        let nodes = table.nodes.iter().map(|(id, row)| {
            (*id, NodeInfo { rack: row.registration.rack.clone(), is_draining: row.is_draining })
        });
        queue.push(Request::Nodes(nodes.collect()));
        if placement.changed().await.is_err() {
            return;
        }
    }
}
