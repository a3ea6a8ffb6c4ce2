//! Relays clients to a chain (CR-11). The gateway never parses a request. It
//! passes each client's bytes to one replica, and keeps them until a checkpoint says that they are
//! answered. When it loses that replica, it opens all connections again at another one.
//!
//! | file | what it does |
//! | --- | --- |
//! | here | inputs, outputs and limits |
//! | `client` | one client's input and its last checkpoint |
//! | `uplinks` | chooses the replica, and notices its failure |

mod client;
mod uplinks;

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use quorate_contracts::{NodeId, Time, WireFormat};

use crate::allowance::allowance;
use crate::frames::{Guards, State, ToGateway, ToReplica};
use crate::{ConnectionId, Request, Response};
use client::Client;
use uplinks::Uplinks;

/// How long a request or a subscriber waits while no replica serves.
const REPLICA_TIMEOUT: Duration = Duration::from_secs(10);
/// When the gateway closes its clients, each has this long to finish its current requests.
pub const CLOSE_WITHIN: Duration = Duration::from_secs(1);
const TICK: Duration = Duration::from_millis(250);

const NO_REPLICA: &str =
    "MASTERDOWN this node holds no replica, and cannot reach one that is serving";

/// The settings of a gateway.
#[derive(Clone, Copy, Debug)]
pub struct GatewayConfig {
    /// This node's security requirements for clients.
    pub guards: Guards,
    /// The unanswered input and the subscriptions of all clients together.
    pub input_bytes: usize,
    /// The largest output that a client may be sent at once. A client that exceeds it is disconnected.
    pub reply_bytes: usize,
}

/// An action that a gateway's driver must perform.
#[derive(PartialEq, Eq, Debug)]
pub enum GatewayAction {
    /// Open a connection to a replica. The driver reports its events like those of a client's connection, but
    /// without [`Request::Connected`]. The gateway sends nothing on it until it has received something.
    Dial(ConnectionId, NodeId),
    /// Act on the connection of a client or to a replica.
    Respond(Response),
}

type Actions = Vec<GatewayAction>;

/// The gateway of one node.
pub struct Gateway {
    config: GatewayConfig,
    now: Time,
    clients: BTreeMap<ConnectionId, Client>,
    uplinks: Uplinks,
    is_wanted: bool,
    /// The sum of the clients' `counted_bytes`.
    input_bytes: usize,
    /// The room for output that the driver last reported in [`Request::OutputWindow`].
    room: Option<usize>,
    tick_at: Time,
    resumed: u64,
    /// The state of connections that are about to open.
    inherited: BTreeMap<ConnectionId, Inheritance>,
    /// When the gateway began to close its clients.
    closing_since: Option<Time>,
}

/// The state that a subscriber's connection to a new shard takes over from its connection to an old shard.
pub(crate) struct Inheritance {
    pub(crate) state: State,
    pub(crate) subscriptions: Vec<(u8, Bytes)>,
}

impl Gateway {
    /// Creates a gateway. `seed` spreads the gateways over the replicas.
    pub fn new(config: GatewayConfig, seed: u64) -> Self {
        Self::of_shard(config, seed, 0)
    }

    /// Creates the gateway to one of several chains. Each has its own range of link ids.
    pub(crate) fn of_shard(config: GatewayConfig, seed: u64, shard: usize) -> Self {
        Self {
            config,
            now: Time::ZERO,
            clients: BTreeMap::new(),
            uplinks: Uplinks::new(seed, shard),
            is_wanted: false,
            input_bytes: 0,
            room: None,
            tick_at: Time::ZERO,
            resumed: 0,
            inherited: BTreeMap::new(),
            closing_since: None,
        }
    }

    /// Sets the other nodes that may hold a replica.
    pub fn set_replicas(&mut self, replicas: Vec<NodeId>) {
        self.uplinks.replicas = replicas;
    }

    /// Names this node, if it has a replica.
    pub fn set_local(&mut self, node: Option<NodeId>) {
        self.uplinks.local = node;
    }

    /// Makes the gateway keep a link even while it has no client.
    pub(crate) fn set_wanted(&mut self, is_wanted: bool) {
        self.is_wanted = is_wanted;
    }

    /// Makes each client reconnect once it is between requests, because the instance needs a router now.
    pub fn set_closing(&mut self, now: Time, is_closing: bool) {
        self.closing_since = is_closing.then(|| self.closing_since.unwrap_or(now));
    }

    /// The last known state of a connection.
    pub(crate) fn state_of(&self, id: ConnectionId) -> Option<State> {
        self.clients.get(&id).map(|client| client.state().clone())
    }

    /// Sets the initial state of the next connection with this id. That connection receives all messages that
    /// were published since its shard opened.
    pub(crate) fn set_initial_state(&mut self, id: ConnectionId, inheritance: Inheritance) {
        self.inherited.insert(id, inheritance);
    }

    fn needs_link(&self) -> bool {
        self.is_wanted || !self.clients.is_empty()
    }

    /// The replica that serves the clients.
    pub fn replica(&self) -> Option<NodeId> {
        self.uplinks.replica()
    }

    /// The memory that counts against [`GatewayConfig::input_bytes`].
    pub fn input_bytes(&self) -> usize {
        self.input_bytes
    }

    /// The most that the driver should read from one client between two steps.
    pub fn allowance(&self) -> usize {
        allowance(self.config.input_bytes, self.clients.len())
    }

    /// Whether any client has much input that its replica has no room for.
    pub(crate) fn is_throttling(&self) -> bool {
        self.clients.values().any(Client::is_throttled)
    }

    /// Changes the settings.
    pub fn set_config(&mut self, config: GatewayConfig) {
        self.config = config;
    }

    /// How many connections have been moved to another replica.
    pub fn resumed(&self) -> u64 {
        self.resumed
    }

    /// Whether any client has sent a request that is not answered.
    pub fn is_busy(&self) -> bool {
        self.clients.values().any(Client::has_unanswered)
    }

    /// When [`Self::step`] must be called, if nothing arrives earlier.
    pub fn deadline(&self) -> Option<Time> {
        let has_clients = self.needs_link();
        let tick_at = (has_clients || self.uplinks.is_open()).then_some(self.tick_at);
        tick_at.into_iter().chain(self.uplinks.dial_at(has_clients)).min()
    }

    /// Handles the events of the sockets, and the timers that are due.
    pub fn step(&mut self, now: Time, requests: Vec<Request>, out: &mut Actions) {
        self.now = now;
        requests.into_iter().for_each(|request| self.handle(request, out));
        if self.tick_at <= now {
            self.tick(out);
        }
        self.uplinks.dial(now, self.needs_link(), out);
        while self.input_bytes > self.config.input_bytes
            && let Some((id, _)) = self.clients.iter().max_by_key(|(_, it)| it.counted_bytes)
        {
            self.close(*id, out);
        }
        self.uplinks.flush(out);
    }

    fn handle(&mut self, request: Request, out: &mut Actions) {
        match request {
            Request::Received(id, bytes) if self.uplinks.contains(id) => {
                self.receive(id, &bytes, out);
            }
            Request::Ended(id) | Request::Closed(id) if self.uplinks.contains(id) => {
                self.uplinks.close(self.now, id, out);
            }
            Request::Connected(id, peer) => {
                let mut client = Client::new(id, *peer, self.now);
                self.inherited.remove(&id).into_iter().for_each(|it| client.inherit(it));
                self.clients.insert(id, client);
                self.open(id, out);
            }
            Request::Received(id, bytes) => {
                let now = self.now;
                self.update(id, out, |client, _, _| client.push(now, &bytes));
            }
            Request::Ended(id) => self.update(id, out, |client, _, _| client.has_ended = true),
            Request::Writable(id) => self.update(id, out, |client, link, _| client.writable(link)),
            Request::Closed(id) => self.close(id, out),
            Request::OutputWindow(bytes) => {
                self.room = Some(bytes);
                self.send_room();
            }
            _ => {}
        }
    }

    fn send_room(&mut self) {
        if let Some(bytes) = self.room {
            self.uplinks.send_room(bytes, self.config.reply_bytes / 4 * 3);
        }
    }

    /// Changes a client, and sends what it has for the replica.
    fn update(
        &mut self,
        id: ConnectionId,
        out: &mut Actions,
        change: impl FnOnce(&mut Client, &mut Uplinks, &mut Actions),
    ) {
        let allowance = self.allowance();
        let Some(client) = self.clients.get_mut(&id) else { return };
        change(client, &mut self.uplinks, out);
        if let Some(since) = self.closing_since {
            // The replica answers what it has been sent, and then closes the connection.
            client.has_ended |=
                client.is_between_requests() || self.now.since(since) >= CLOSE_WITHIN;
        }
        client.forward(allowance, &mut self.uplinks, out);
        let bytes = client.memory_bytes();
        self.input_bytes += bytes;
        self.input_bytes -= std::mem::replace(&mut client.counted_bytes, bytes);
        if client.is_closing {
            self.close(id, out);
        }
    }

    fn open(&mut self, id: ConnectionId, out: &mut Actions) {
        let now = self.now;
        let guards = self.config.guards;
        let allowance = self.allowance();
        self.update(id, out, |client, uplinks, _| client.open(now, guards, allowance, uplinks));
    }

    fn close(&mut self, id: ConnectionId, out: &mut Actions) {
        if let Some(client) = self.clients.remove(&id) {
            self.input_bytes -= client.counted_bytes;
            self.uplinks.send(id.0, &ToReplica::Closed);
            out.push(GatewayAction::Respond(Response::Close(id)));
        }
    }

    fn receive(&mut self, link: ConnectionId, bytes: &Bytes, out: &mut Actions) {
        self.uplinks.push(link, bytes);
        while let Some((client, message)) = self.uplinks.next_frame(link, self.config.reply_bytes) {
            let id = ConnectionId(client);
            match message.map(|it| ToGateway::from_bytes(&it)) {
                Some(Ok(ToGateway::Heartbeat(serving))) => {
                    let may_move = || self.clients.values().all(Client::may_move);
                    if self.uplinks.heartbeat(self.now, link, &serving, may_move, out) {
                        self.send_room();
                        self.open_all(out);
                    }
                }
                Some(Ok(ToGateway::Output(output))) => {
                    let now = self.now;
                    self.update(id, out, |client, _, out| client.receive(now, *output, out));
                }
                Some(Ok(ToGateway::AwaitWritable)) => {
                    self.update(id, out, |client, _, out| client.await_writable(out));
                }
                Some(Ok(ToGateway::AwaitRoom)) => {
                    out.push(GatewayAction::Respond(Response::AwaitRoom))
                }
                Some(Ok(ToGateway::Close)) | None => self.close(id, out),
                Some(Err(_)) => self.uplinks.close(self.now, link, out),
            }
        }
    }

    fn open_all(&mut self, out: &mut Actions) {
        self.resumed += self.clients.values().filter(|it| it.has_opened()).count() as u64;
        for id in self.clients.keys().copied().collect::<Vec<_>>() {
            self.open(id, out);
        }
    }

    /// Gives up on the clients that have waited too long for a replica.
    fn tick(&mut self, out: &mut Actions) {
        self.tick_at = self.now + TICK;
        self.uplinks.tick(self.now, self.needs_link(), out);
        if self.closing_since.is_some() {
            for id in Vec::from_iter(self.clients.keys().copied()) {
                self.update(id, out, |_, _, _| {});
            }
        }
        let Some(since) = self.uplinks.unserved_since() else { return };
        let is_late = |at: Time| self.now.since(at.max(since)) >= REPLICA_TIMEOUT;
        let late = self.clients.iter().filter(|(_, it)| it.waits_since().is_some_and(is_late));
        for id in late.map(|(id, _)| *id).collect::<Vec<_>>() {
            self.update(id, out, |client, _, out| client.give_up(NO_REPLICA, out));
        }
    }
}
