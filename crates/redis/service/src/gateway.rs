//! Relays the clients of one instance to its replicas. It has a thread of its own, which starts with
//! the instance's first client on this node, restarts after a failure, and ends with the instance.

use std::cell::Cell;
use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, Instant};

use crate::chains::{ChainRoute, GatewayDialler, InstanceState};
use quorate_chain::Instance;
use quorate_contracts::{Feature, NodeId, Time};
use quorate_redis::{DEFAULT_INSTANCE, GatewayConfig, Guards, Peer, Port, ShardNodes, SlotMap};
use quorate_roster::MalformedRecord;
use quorate_runtime::budget::{Budgets, Meter, Unit};
use quorate_runtime::cluster::level::ClusterLevel;
use quorate_runtime::members::PlacementWatch;
use quorate_runtime::net::{Detached, Slot};
use quorate_runtime::threads::Remote;
use quorate_runtime::threads::event_loop::{
    self, EventLoop, LoadEstimate, Mailbox, Next, RestartableThread,
};
use quorate_runtime::threads::tasks::{spawn_essential, spawn_local};
use tokio::sync::{Notify, watch};

use super::CHAIN;
use super::connections::Connections;
use super::instances::{Manager, Stored, client_addresses, programs};
use super::limits::ProcessLimits;
use super::links::Links;
use super::relay::Relay;

const MEASURE_EVERY: Duration = Duration::from_millis(250);
const SLEEP_MAX: Duration = Duration::from_secs(60);
/// The lower bound of a gateway's input limit. A gateway keeps the writes that are in flight through the
/// chain, however small the instance is.
const INPUT_BYTES_MIN: usize = 8 << 20;

/// The node's state and settings, as the acceptor and the gateways see them.
#[derive(Clone)]
pub(super) struct NodeFacts {
    /// The node's security requirements for the default instance's clients, and that instance's limits and
    /// route.
    pub(super) guards: Guards,
    pub(super) limits: watch::Receiver<ProcessLimits>,
    pub(super) route: watch::Receiver<ChainRoute>,
    pub(super) instances: watch::Receiver<Arc<InstanceState>>,
    pub(super) manager: Remote<Manager>,
    pub(super) placement: PlacementWatch,
    pub(super) dialler: GatewayDialler,
    pub(super) budgets: Budgets,
    pub(super) level: ClusterLevel,
    /// A stopping node waits up to a second until every copy of this receiver is dropped, so a
    /// task that holds one must end once it is true.
    pub(super) is_stopping: watch::Receiver<bool>,
}

/// A client that the acceptor has admitted.
pub(super) struct Arrival {
    pub(super) channel: Detached,
    pub(super) peer: Peer,
    pub(super) slot: Slot,
    /// The input that the acceptor has already read from the client.
    pub(super) input: Vec<u8>,
}

/// The record that a gateway serves. The first chain's gateway has none.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Served {
    name: String,
    kind: Kind,
    /// The instance's identity for a router, which follows it to new shards. Any other gateway ends with its chains,
    /// and has their id.
    id: u32,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Kind {
    Plain,
    Router,
    /// It takes the Sentinel clients of `default` to the first shard, which knows the masters of all instances.
    Sentinel,
}

impl Served {
    /// The gateway that a new client of an instance needs.
    pub(super) fn of(
        name: &str,
        instance: &Instance,
        port: Port,
    ) -> Result<Option<Self>, MalformedRecord> {
        let has_slots = Stored::of(name, instance)?.has_slots(instance);
        let kind = match has_slots {
            false if instance.is_first_chain(name) => return Ok(None),
            _ if name == DEFAULT_INSTANCE && port == Port::Sentinel => Kind::Sentinel,
            true => Kind::Router,
            false => Kind::Plain,
        };
        Ok(Some(Self { name: name.into(), kind, id: Self::id_of(instance, kind) }))
    }

    fn id_of(instance: &Instance, kind: Kind) -> u32 {
        if kind == Kind::Router { instance.identity() } else { instance.id }
    }
}

/// The acceptor's handle to a gateway.
#[derive(Clone)]
pub(super) struct GatewayThread {
    /// Each client comes with a receiver of `clients`, which counts them.
    arrivals: Mailbox<(Arrival, watch::Receiver<()>)>,
    waker: Arc<Notify>,
    clients: watch::Sender<()>,
    /// The thread's supervisor holds a receiver.
    running: watch::Sender<()>,
}

impl GatewayThread {
    pub(super) fn start(node: NodeFacts, served: Option<Served>) -> Self {
        let waker = Arc::<Notify>::default();
        let (running, is_running) = watch::channel(());
        let handle = Self {
            arrivals: Mailbox::new(waker.clone()),
            waker,
            clients: watch::Sender::new(()),
            running,
        };
        let own = handle.clone();
        spawn_essential("redis gateway supervisor", async move {
            let _is_running = is_running;
            let mut thread = RestartableThread::new("redis gateway");
            loop {
                let node = node.clone();
                let served = served.clone();
                let own = own.clone();
                let main = async || {
                    if let Some(mut driver) = GatewayDriver::new(node, served, own) {
                        EventLoop::new(driver.handle.waker.clone()).run(&mut driver).await;
                    }
                    Ok(())
                };
                let Err(failure) = thread.run(main).await else { return };
                failure.wait().await;
            }
        });
        handle
    }

    pub(super) fn adopt(&self, arrival: Arrival) {
        self.arrivals.push((arrival, self.clients.subscribe()));
    }

    pub(super) fn clients(&self) -> usize {
        self.clients.receiver_count()
    }

    pub(super) fn has_ended(&self) -> bool {
        self.running.is_closed()
    }
}

/// The settings that a gateway derives from its instance.
struct Settings {
    config: GatewayConfig,
    map: Option<SlotMap>,
    /// Each shard's route, with the name of its chain unless that is the first chain.
    shards: Vec<(Option<String>, ChainRoute)>,
    /// Whether the instance now needs the other kind of gateway.
    is_closing: bool,
}

impl NodeFacts {
    /// Returns `None` once the instance has been deleted, or if its record is malformed.
    fn settings(&self, served: Option<&Served>) -> Option<Settings> {
        // The input limit is doubled, because a transaction stays in the gateway until it has run, in
        // addition to the requests that follow it.
        let config = |guards, limits: ProcessLimits| GatewayConfig {
            guards,
            input_bytes: (2 * limits.input_bytes as usize).max(INPUT_BYTES_MIN),
            reply_bytes: limits.output_bytes as usize,
        };
        let state = self.instances.borrow().clone();
        let first_chain = (None, self.route.borrow().clone());
        let Some(Served { name, kind, id }) = served else {
            let record = state.instances.live.get(DEFAULT_INSTANCE);
            return Some(Settings {
                config: config(self.guards, *self.limits.borrow()),
                map: None,
                shards: vec![first_chain],
                is_closing: record
                    .is_some_and(|it| it.resharding.is_changing || it.resharding.switches > 0),
            });
        };
        let instance =
            state.instances.live.get(name).filter(|it| Served::id_of(it, *kind) == *id)?;
        let stored = Stored::of(name, instance).ok()?;
        let shard = |number| {
            if instance.is_first_chain(name) {
                return first_chain.clone();
            }
            let chain = instance.chain(name, number);
            let unknown = ChainRoute { is_local: false, replicas: Vec::new() };
            let route = state.routes.get(&chain).cloned().unwrap_or(unknown);
            (Some(chain), route)
        };
        let is_router = *kind == Kind::Router;
        let needs_password = self.guards.needs_password && name == DEFAULT_INSTANCE;
        let shards = if is_router { instance.shards.len() } else { 1 };
        Some(Settings {
            config: config(Guards { needs_password, ..self.guards }, stored.limits(instance)),
            is_closing: *kind != Kind::Sentinel && stored.has_slots(instance) != is_router,
            map: is_router.then(|| self.slot_map(instance, &stored, state.version)),
            shards: (0..shards).map(shard).collect(),
        })
    }

    fn slot_map(&self, instance: &Instance, stored: &Stored, epoch: u64) -> SlotMap {
        // Some clients visit every replica in the map, so it omits a node that any shard has lost.
        let is_lost = |node: &NodeId| {
            instance.shards.iter().any(|shard| {
                match shard.serving.iter().position(|it| it == node) {
                    Some(position) => position == 0 && shard.primary != *node,
                    None => shard.nodes.contains(node),
                }
            })
        };
        let shards = instance.shards.iter().map(|shard| ShardNodes {
            primary: shard.primary,
            serving: shard.serving.iter().copied().filter(|node| !is_lost(node)).collect(),
        });
        let switches = instance.resharding.switches;
        // An instance without shards gets a router during a resharding, and that changes the meaning of its
        // `SCAN` cursors too.
        let cursor_changes = 2 * switches + u32::from(!stored.is_cluster);
        SlotMap {
            node: self.dialler.node(),
            instance: instance.identity(),
            switches,
            cursor_version: cursor_changes.checked_sub(1).map_or(0, |it| 1 + (it % 255) as u8),
            epoch,
            shards: shards.collect(),
            addresses: client_addresses(&self.placement.borrow()),
            client_kinds: programs::known(stored, &self.level),
        }
    }
}

struct GatewayDriver {
    node: NodeFacts,
    served: Option<Served>,
    handle: GatewayThread,
    relay: Relay,
    connections: Connections,
    links: Links,
    input: Meter,
    output: Meter,
    started: Instant,
    measure_at: Time,
    changes: Changes,
    load: LoadEstimate,
}

impl event_loop::LoopDriver for GatewayDriver {
    type End = ();

    fn deadline(&mut self) -> Instant {
        let due = self.relay.deadline().map(|at| self.started + at.since(Time::ZERO));
        due.unwrap_or_else(|| Instant::now() + SLEEP_MAX)
    }

    fn is_busy(&mut self) -> bool {
        self.load.is_large()
    }

    fn round(&mut self) -> Next<()> {
        if self.changes.take() && !self.follow_settings() {
            return Next::End(());
        }
        self.relay_input();
        let has_ended = *self.node.is_stopping.borrow() && !self.relay.is_busy();
        if has_ended { Next::End(()) } else { Next::Wait }
    }
}

impl GatewayDriver {
    fn new(node: NodeFacts, served: Option<Served>, handle: GatewayThread) -> Option<Self> {
        let Settings { config, map, .. } = node.settings(served.as_ref())?;
        let meter = |name| match served {
            None => node.budgets.meter(CHAIN.name, name, Unit::Bytes, 0),
            Some(_) => Meter::unlisted(name, Unit::Bytes, 0),
        };
        Some(Self {
            relay: Relay::new(config, node.dialler.node(), map),
            connections: Connections::new(Vec::new(), config.reply_bytes, handle.waker.clone()),
            links: Links::new(node.dialler.clone()),
            input: meter("gateway_input"),
            output: meter("gateway_output"),
            started: Instant::now(),
            measure_at: Time::ZERO,
            changes: Changes::follow(node.clone(), handle.waker.clone()),
            load: LoadEstimate::default(),
            node,
            served,
            handle,
        })
    }

    fn now(&self) -> Time {
        Time::ZERO + self.started.elapsed()
    }

    /// Returns false once the instance has been deleted.
    fn follow_settings(&mut self) -> bool {
        let Some(Settings { config, map, shards, is_closing }) =
            self.node.settings(self.served.as_ref())
        else {
            return false;
        };
        self.relay.set_config(config);
        let first_link = map.as_ref().map_or(0, |map| map.link_number(0));
        self.relay.set_map(self.now(), map);
        self.relay.set_closing(self.now(), is_closing);
        for (shard, (chain, route)) in shards.into_iter().enumerate() {
            self.relay.set_route(shard, self.node.dialler.node(), route);
            self.links.chains.extend(chain.map(|chain| (first_link + shard, chain)));
        }
        self.connections.output.set_limit(config.reply_bytes);
        self.input.set_limit(config.input_bytes as u64);
        self.output.set_limit(config.reply_bytes as u64);
        self.connections.output.report_room(&self.connections.sockets);
        true
    }

    fn relay_input(&mut self) {
        let now = self.now();
        let mut actions = Vec::new();
        let resumed = self.relay.resumed();
        self.handle
            .arrivals
            .take()
            .into_iter()
            .for_each(|(arrival, counted)| self.adopt(arrival, counted));
        self.connections.output.report_new_room(&self.connections.sockets);
        self.relay.step(now, self.connections.sockets.take_requests(), &mut actions);
        self.load.count(actions.len());
        actions.into_iter().for_each(|action| self.links.perform(action, &mut self.connections));
        self.connections.flush();
        self.record_programs();
        self.connections.sockets.limit_reads(self.relay.allowance());
        if let clients @ 1.. = self.relay.resumed() - resumed {
            let instance = self.served.as_ref().map_or(DEFAULT_INSTANCE, |it| &it.name);
            let replica = self.relay.replica().map(|node| node.0);
            tracing::info!(clients, replica, instance, "moved Redis clients to another replica");
        }
        if self.measure_at <= now {
            self.measure_at = now + MEASURE_EVERY;
            let Connections { output, sockets, .. } = &self.connections;
            self.input.set(self.relay.input_bytes() as u64);
            self.output.set(output.enforce(sockets) as u64);
            self.output.set_refusals(output.disconnected());
        }
    }

    fn record_programs(&mut self) {
        let new = self.relay.take_new_programs();
        if !new.is_empty()
            && let Some(Served { name, id, .. }) = &self.served
        {
            programs::record(&self.node.manager, name.clone(), *id, new);
        }
    }

    fn adopt(&self, Arrival { channel, peer, slot, input }: Arrival, counted: watch::Receiver<()>) {
        let Ok(channel) = channel.attach() else { return };
        let sockets = self.connections.sockets.clone();
        spawn_local(async move {
            sockets.adopt(channel, peer, input).await;
            drop((slot, counted));
        });
    }
}

/// Says whether any of the node's facts has changed. A task watches them and sets this flag, so that a round
/// need not poll each one.
struct Changes(Rc<Cell<bool>>);

impl Changes {
    fn follow(mut node: NodeFacts, waker: Arc<Notify>) -> Self {
        let has_changed = Rc::new(Cell::new(true));
        let flag = has_changed.clone();
        waker.notify_one();
        spawn_essential("redis gateway settings", async move {
            let mut has_level_15 = false;
            loop {
                tokio::select! {
                    () = node.level.reached(Feature::SixthRelease), if !has_level_15 => has_level_15 = true,
                    Ok(()) = node.route.changed() => {}
                    Ok(()) = node.limits.changed() => {}
                    Ok(()) = node.instances.changed() => {}
                    Ok(()) = node.placement.changed() => {}
                    Ok(()) = node.is_stopping.changed() => {}
                    else => return,
                }
                flag.set(true);
                waker.notify_one();
            }
        });
        Self(has_changed)
    }

    fn take(&self) -> bool {
        self.0.take()
    }
}
