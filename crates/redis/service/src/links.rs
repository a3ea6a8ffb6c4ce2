//! Dials and serves the links of a gateway or a mover to replicas.

use std::collections::BTreeMap;

use quorate_contracts::NodeId;
use quorate_redis::{ConnectionId, GatewayAction, Request, Response};
use quorate_runtime::threads::tasks::spawn_local;
use tokio::task::JoinHandle;

use crate::chains::GatewayDialler;
use crate::connections::Connections;

pub(super) struct Links {
    dialler: GatewayDialler,
    /// The named chains, by the [`ConnectionId::shard`] of their links. Any other link leads to the default instance.
    pub(super) chains: BTreeMap<usize, String>,
    tasks: BTreeMap<ConnectionId, JoinHandle<()>>,
}

impl Links {
    pub(super) fn new(dialler: GatewayDialler) -> Self {
        Self { dialler, chains: BTreeMap::new(), tasks: BTreeMap::new() }
    }

    pub(super) fn perform(&mut self, action: GatewayAction, connections: &mut Connections) {
        match action {
            GatewayAction::Dial(id, replica) => self.dial(id, replica, connections),
            GatewayAction::Respond(response) => {
                let dial =
                    if let Response::Close(id) = response { self.tasks.remove(&id) } else { None };
                if connections.apply(response).is_none() {
                    dial.inspect(JoinHandle::abort);
                }
            }
        }
    }

    fn dial(&mut self, id: ConnectionId, replica: NodeId, connections: &Connections) {
        let chain = id.shard().and_then(|number| self.chains.get(&number)).cloned();
        let dialler = self.dialler.clone();
        let sockets = connections.sockets.clone();
        let task = spawn_local(async move {
            match dialler.dial(chain.as_deref(), replica).await {
                Ok(channel) => sockets.serve_link(id, channel).await,
                Err(error) => {
                    tracing::debug!(%replica, chain, %error, "cannot reach a Redis replica");
                    sockets.push(Request::Closed(id));
                }
            }
        });
        self.tasks.insert(id, task);
    }
}
