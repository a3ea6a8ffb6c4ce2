//! Runs `quorate_redis::Gateway` while this node has no replica for its clients. It has a thread of
//! its own, which starts with the first such client, and restarts after a failure.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};

use quorate_contracts::{NodeId, Time};
use quorate_redis::{
    ConnectionId, Gateway, GatewayAction, GatewayConfig, Guards, Port as PortKind, Request,
    Response,
};
use quorate_runtime::budget::{Budgets, Meter, Unit};
use quorate_runtime::chains::{Chain, ChainRoute};
use quorate_runtime::event_loop::RestartableThread;
use quorate_runtime::level::{ClusterLevel, SAFEGUARDS};
use quorate_runtime::members::{Connector, Lane, PlacementWatch};
use quorate_runtime::net::{Limit, Port, PortOptions};
use quorate_runtime::service::StartContext;
use quorate_runtime::tasks::{spawn_essential, spawn_local};
use quorate_runtime::tls::Reloadable;
use tokio::sync::{Notify, watch};
use tokio::task::{JoinHandle, JoinSet};
use tokio::time::{sleep_until, timeout};

use super::CHAIN;
use super::connections::Connections;
use super::limits::ProcessLimits;
use super::replica::PORTS;
use super::sockets::KEEPALIVE;

/// The connections from gateways to replicas.
const LANE: Lane = Lane(5);
const TOO_MANY_CLIENTS: &[u8] = b"-ERR max number of clients reached\r\n";
const MEASURE_EVERY: Duration = Duration::from_millis(250);
/// How long a node that stops waits for the replies to its clients.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(1);

/// What the service gives its gateway.
pub(super) struct GatewaySetup {
    pub(super) ports: Vec<Port>,
    pub(super) tls: Option<Reloadable<rustls::ServerConfig>>,
    pub(super) guards: Guards,
    pub(super) limits: watch::Receiver<ProcessLimits>,
}

/// The control thread's handle to the gateway.
pub(super) struct GatewayHandle {
    is_stopping: watch::Sender<bool>,
}

/// All that the gateway's thread starts with.
struct Parts {
    setup: GatewaySetup,
    connector: Connector,
    route: watch::Receiver<ChainRoute>,
    placement: PlacementWatch,
    budgets: Budgets,
    level: ClusterLevel,
    is_stopping: watch::Receiver<bool>,
}

impl GatewayHandle {
    pub(super) fn start(node: &mut StartContext<'_>, chain: &Chain, setup: GatewaySetup) -> Self {
        let is_stopping = watch::Sender::new(false);
        let parts = Parts {
            setup,
            connector: chain.open_gateway_lane(node, LANE),
            route: chain.route(),
            placement: node.placement.clone(),
            budgets: node.budgets.clone(),
            level: node.level.clone(),
            is_stopping: is_stopping.subscribe(),
        };
        spawn_essential("redis gateway supervisor", parts.start_on_demand(chain.clone()));
        Self { is_stopping }
    }

    pub(super) fn close(&self) {
        self.is_stopping.send_replace(true);
    }

    /// Waits briefly until the clients have their replies.
    pub(super) async fn flush(&self) {
        _ = timeout(FLUSH_TIMEOUT, self.is_stopping.closed()).await;
    }
}

impl Parts {
    async fn start_on_demand(mut self, chain: Chain) {
        loop {
            let mut clients = JoinSet::new();
            if !self.route.borrow_and_update().is_local {
                for port in self.setup.ports.iter().map(Port::try_clone) {
                    clients.spawn_local(async { port?.wait_for_client().await });
                }
            }
            tokio::select! {
                Some(_) = clients.join_next() => break,
                Ok(()) = self.route.changed() => {}
                _ = self.is_stopping.changed() => return,
            }
        }
        chain.mark_used();
        let mut is_stopping = self.is_stopping.clone();
        tokio::select! {
            () = self.supervise() => {}
            _ = is_stopping.wait_for(|is_stopping| *is_stopping) => {}
        }
    }

    /// While the thread is down, new clients wait in the ports' backlog. The node's own replica may
    /// begin to accept them at any time.
    async fn supervise(self) {
        let mut thread = RestartableThread::new("redis gateway");
        loop {
            let parts = self.try_clone();
            let main = async || {
                Driver::new(parts?).run().await;
                Ok(())
            };
            let Err(failure) = thread.run(main).await else { return };
            failure.wait().await;
        }
    }

    fn try_clone(&self) -> io::Result<Self> {
        let GatewaySetup { ports, tls, guards, limits } = &self.setup;
        let ports = ports.iter().map(Port::try_clone).collect::<io::Result<_>>()?;
        Ok(Self {
            setup: GatewaySetup {
                ports,
                tls: tls.clone(),
                guards: *guards,
                limits: limits.clone(),
            },
            connector: self.connector.clone(),
            route: self.route.clone(),
            placement: self.placement.clone(),
            budgets: self.budgets.clone(),
            level: self.level.clone(),
            is_stopping: self.is_stopping.clone(),
        })
    }
}

struct Driver {
    gateway: Gateway,
    limits: watch::Receiver<ProcessLimits>,
    connections: Connections,
    waker: Arc<Notify>,
    connector: Connector,
    route: watch::Receiver<ChainRoute>,
    placement: PlacementWatch,
    is_stopping: watch::Receiver<bool>,
    /// The tasks that dial and serve the links.
    links: BTreeMap<ConnectionId, JoinHandle<()>>,
    input: Meter,
    output: Meter,
    started: Instant,
    measure_at: Time,
    level: ClusterLevel,
    /// Whether the replicas are told how much output fits. Older builds would close the link.
    reports_room: bool,
}

impl Driver {
    fn new(
        Parts { setup, connector, route, placement, budgets, level, is_stopping }: Parts,
    ) -> Self {
        let GatewaySetup { ports, tls, guards, limits: changes } = setup;
        let limits = *changes.borrow();
        let meter = |name, unit, limit| budgets.meter(CHAIN.name, name, unit, limit);
        let clients = meter("gateway_clients", Unit::Descriptors, limits.clients);
        let limit = Some(Limit::metered(clients, TOO_MANY_CLIENTS));
        let options = PortOptions { tls, keepalive: Some(KEEPALIVE), limit, ..Default::default() };
        let ports = PORTS.iter().zip(ports).map(|(it, port)| (it.0, port.with(options.clone())));
        let ports: Vec<(PortKind, Port)> = ports.collect();
        // A transaction stays here until it has run, besides the requests that follow it.
        let (input_bytes, output_bytes) = (2 * limits.input_bytes, limits.output_bytes as usize);
        let config =
            GatewayConfig { guards, input_bytes: input_bytes as usize, reply_bytes: output_bytes };
        let waker = Arc::<Notify>::default();
        Self {
            gateway: Gateway::new(config, connector.identity().node.0),
            limits: changes,
            connections: Connections::new(ports, output_bytes, waker.clone()),
            waker,
            connector,
            route,
            placement,
            is_stopping,
            links: BTreeMap::new(),
            input: meter("gateway_input", Unit::Bytes, input_bytes),
            output: meter("gateway_output", Unit::Bytes, limits.output_bytes),
            started: Instant::now(),
            measure_at: Time::ZERO,
            level,
            reports_room: false,
        }
    }

    async fn run(mut self) {
        self.follow_route();
        while !*self.is_stopping.borrow() || self.gateway.is_busy() {
            let deadline = self.gateway.deadline().map(|at| self.started + at.since(Time::ZERO));
            tokio::select! {
                () = self.waker.notified() => {}
                () = sleep_until(deadline.unwrap_or(self.started).into()), if deadline.is_some() => {}
                Ok(()) = self.route.changed() => self.follow_route(),
                Ok(()) = self.limits.changed() => self.follow_limits(),
                Ok(()) = self.is_stopping.changed() => self.connections.close_ports(),
            }
            // The other sockets that are ready add their input to this round.
            tokio::task::yield_now().await;
            self.round();
        }
    }

    fn follow_limits(&mut self) {
        let bytes = self.limits.borrow().output_bytes;
        self.gateway.set_reply_bytes(bytes as usize);
        self.connections.output.set_limit(bytes as usize);
        self.output.set_limit(bytes);
        // The next round reports the new room.
        self.reports_room = false;
    }

    /// The clients that are connected stay here when the node gets a replica.
    fn follow_route(&mut self) {
        let ChainRoute { is_local, replicas } = self.route.borrow_and_update().clone();
        self.gateway.set_replicas(replicas);
        self.connections.set_accepting(!is_local);
    }

    fn round(&mut self) {
        let (now, mut actions) = (Time::ZERO + self.started.elapsed(), Vec::new());
        let resumed = self.gateway.resumed();
        self.report_room();
        self.gateway.step(now, self.connections.sockets.take_requests(), &mut actions);
        actions.into_iter().for_each(|action| self.act(action));
        self.connections.flush();
        if let clients @ 1.. = self.gateway.resumed() - resumed {
            let replica = self.gateway.replica().map(|node| node.0);
            tracing::info!(clients, replica, "moved Redis clients to another replica");
        }
        if self.measure_at <= now {
            self.measure_at = now + MEASURE_EVERY;
            let Connections { output, sockets, .. } = &self.connections;
            self.input.set(self.gateway.input_bytes() as u64);
            self.output.set(output.enforce(sockets) as u64);
            self.output.set_refusals(output.disconnected());
        }
    }

    fn report_room(&mut self) {
        let Connections { output, sockets, .. } = &self.connections;
        if self.reports_room {
            output.report_new_room(sockets);
        } else if self.level.get() >= SAFEGUARDS {
            self.reports_room = true;
            output.report_room(sockets);
        }
    }

    fn act(&mut self, action: GatewayAction) {
        match action {
            GatewayAction::Dial(id, replica) => self.dial(id, replica),
            GatewayAction::Respond(response) => {
                let dial =
                    if let Response::Close(id) = response { self.links.remove(&id) } else { None };
                if self.connections.apply(response).is_none() {
                    dial.inspect(JoinHandle::abort);
                }
            }
        }
    }

    fn dial(&mut self, id: ConnectionId, replica: NodeId) {
        let address = self.placement.borrow().addresses().remove(&replica).unwrap_or_default();
        let (connector, sockets) = (self.connector.clone(), self.connections.sockets.clone());
        let link = spawn_local(async move {
            match connector.connect(replica, &address).await {
                Ok(channel) => sockets.serve_link(id, channel).await,
                Err(error) => {
                    tracing::debug!(%replica, %error, "cannot reach a Redis replica");
                    sockets.push(Request::Closed(id));
                }
            }
        });
        self.links.insert(id, link);
    }
}
