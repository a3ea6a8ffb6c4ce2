//! Lets a node without a replica serve clients through other nodes' replicas. The replica's process
//! accepts on the clients' ports only while the route is local, and the service's gateway accepts
//! otherwise.

use std::rc::Rc;

use super::Chain;
use super::protocol::NodeMessage;
use crate::child::descriptor;
use crate::members::{Connector, Lane};
use crate::service::StartContext;
use crate::tasks::spawn_essential;

impl Chain {
    /// Passes the connections that gateways open on `lane` to [`ChainAdapter::serve_gateway`]. They
    /// are closed while no process runs. Returns the connector for this node's own gateway.
    ///
    /// [`ChainAdapter::serve_gateway`]: super::ChainAdapter::serve_gateway
    pub fn open_gateway_lane(&self, node: &mut StartContext<'_>, lane: Lane) -> Connector {
        let supervisor = self.supervisor.clone();
        node.open_lane(lane, move |gateway, channel| {
            if !supervisor.has_process() {
                return;
            }
            match descriptor(channel) {
                Ok(socket) => supervisor.pass_gateway(Rc::new(socket)),
                Err(error) => tracing::warn!(%gateway, %error, "closed a gateway's connection"),
            }
        })
    }

    /// Tells the process when it must begin or cease to accept clients.
    pub(super) fn follow_route(&self) {
        let (supervisor, mut route) = (self.supervisor.clone(), self.route());
        spawn_essential("chain route", async move {
            while route.changed().await.is_ok() {
                supervisor.send(&NodeMessage::Accept(route.borrow().is_local));
            }
        });
    }
}
