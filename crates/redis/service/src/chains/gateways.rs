//! Lets a node serve clients through any replica. The process of the service's own chain accepts on the
//! clients' ports while the route is local and the service has no named instance. Otherwise the
//! node accepts, and gives each client to a gateway or straight to a replica's process.

use std::io;
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::rc::Rc;

use quorate_contracts::NodeId;
use tokio::sync::{mpsc, oneshot};

use super::Chain;
use super::instances::{InstanceChains, Purpose};
use super::protocol::NodeMessage;
use super::supervisor::{ReplicaSupervisor, Task};
use quorate_runtime::members::{Connector, Lane, PlacementWatch};
use quorate_runtime::net::child::{descriptor, into_channel};
use quorate_runtime::net::{Accepted, Channel, Detached};
use quorate_runtime::service::StartContext;
use quorate_runtime::threads::tasks::spawn_essential;

/// Connects a gateway to a replica. Any thread can use it.
#[derive(Clone)]
pub(crate) struct GatewayDialler {
    own_chain: Connector,
    instances: Connector,
    placement: PlacementWatch,
    /// Takes the connections to this node's replicas, each with the name of an instance's chain.
    local: mpsc::UnboundedSender<(Option<String>, LocalConnection)>,
}

/// A socket on its way to the process of one of this node's replicas.
enum LocalConnection {
    Gateway(OwnedFd),
    /// The client is sent back if no process can serve it.
    Client(Accepted, oneshot::Sender<Accepted>),
}

impl GatewayDialler {
    /// This node.
    pub(crate) fn node(&self) -> NodeId {
        self.own_chain.identity().node
    }

    /// Opens a connection for [`RedisAdapter::serve_gateway`] on a node, which may be this one. Without
    /// a `chain`, it leads to the service's own. It is closed if no process runs there.
    ///
    /// [`RedisAdapter::serve_gateway`]: crate::adapter::RedisAdapter::serve_gateway
    pub(crate) async fn dial(&self, chain: Option<&str>, node: NodeId) -> io::Result<Channel> {
        if node == self.node() {
            let (near, far) = UnixStream::pair()?;
            let request = (chain.map(Into::into), LocalConnection::Gateway(far.into()));
            self.local.send(request).map_err(|_| io::ErrorKind::NotConnected)?;
            return into_channel(near.into());
        }
        let address = self.placement.borrow().addresses().remove(&node).unwrap_or_default();
        match chain {
            Some(chain) => {
                Purpose::Gateway.connector(&self.instances, chain).connect(node, &address).await
            }
            None => self.own_chain.connect(node, &address).await,
        }
    }

    /// Gives a new client to this node's replica of a chain. Returns it if that cannot serve it now.
    pub(crate) async fn pass_client(
        &self,
        chain: Option<String>,
        client: Accepted,
    ) -> Option<Accepted> {
        let (back, returned) = oneshot::channel();
        _ = self.local.send((chain, LocalConnection::Client(client, back)));
        returned.await.ok()
    }
}

impl ReplicaSupervisor {
    pub(super) fn accept_gateway(&self, gateway: NodeId, channel: Detached) {
        if !self.has_process() {
            return;
        }
        match descriptor(channel) {
            Ok(socket) => self.pass_gateway(Rc::new(socket)),
            Err(error) => tracing::warn!(%gateway, %error, "closed a gateway's connection"),
        }
    }
}

impl Chain {
    /// Accepts the connections that gateways open to the service's own chain on `lane`. Returns the
    /// dialler for this node's gateways. The first connection of one of them makes the replicas start.
    pub(crate) fn open_gateway_lane(
        &self,
        node: &mut StartContext<'_>,
        lane: Lane,
        instances: &InstanceChains,
    ) -> GatewayDialler {
        let supervisor = self.supervisor.clone();
        let own_chain =
            node.open_lane(lane, move |from, channel| supervisor.accept_gateway(from, channel));
        let (local, mut connections) =
            mpsc::unbounded_channel::<(Option<String>, LocalConnection)>();
        let Self { supervisor: own, named, .. } = self.clone();
        spawn_essential("local gateways", async move {
            while let Some((chain, connection)) = connections.recv().await {
                let found = chain.map_or(Some(own.clone()), |it| named.borrow().get(&it).cloned());
                found.iter().for_each(|supervisor| supervisor.tasks.push(Task::MarkUsed));
                match connection {
                    LocalConnection::Gateway(socket) => {
                        if let Some(supervisor) = found {
                            supervisor.pass_gateway(Rc::new(socket));
                        }
                    }
                    LocalConnection::Client(client, back) => {
                        if !found.is_some_and(|supervisor| supervisor.pass_client(&client)) {
                            _ = back.send(client);
                        }
                    }
                }
            }
        });
        let placement = node.placement.clone();
        GatewayDialler { own_chain, instances: instances.connector(), placement, local }
    }

    /// Tells the process when it must start or stop accepting clients.
    pub(super) fn follow_route(&self) {
        let supervisor = self.supervisor.clone();
        let mut route = self.route();
        spawn_essential("chain route", async move {
            while route.changed().await.is_ok() {
                supervisor.send(&NodeMessage::Accept(supervisor.accepts()));
            }
        });
    }
}
