//! Redis Cluster's protocol for a sharded instance, on any node.
//!
//! ```text
//!   client ─▶ Router ── a session for each shard in use ──▶ that shard's Gateway ─▶ a replica
//!               ▲                                                  │
//!               └────────── replies, in the order of the requests ─┘
//! ```
//!
//! A session is an ordinary connection of a [`Gateway`], so it survives its replica, and each of its
//! writes is applied once. The replica checks logins, permissions and slots.
//!
//! Invariants:
//!
//! - A client's requests for one shard run in order. Those for different shards may overlap.
//! - `MOVED` and `CLUSTERDOWN` are sent only for requests that no replica has seen.
//!
//! | file | what it does |
//! | --- | --- |
//! | here | inputs and outputs |
//! | `shards` | the gateways, and which shards are up |
//! | `client` | one client's sessions, and the order of its replies |
//! | `turns` | the order in which large requests may arrive |
//! | `dispatch` | sends a request to its shards |
//! | `targets` | the shards that each command needs |
//! | `kinds` | tells cluster clients from plain ones |
//! | `setup` | the login and the other state that each new session must get |
//! | `subscriptions` | Pub/Sub across shards |
//! | `migration` | takes a client to the new shards, after a change of their number |
//! | `replies` | splits and merges replies |
//! | `info` | adds up the shards' figures in `INFO` |
//! | `map` | the slot map, and the `CLUSTER` commands that show it |

mod client;
mod dispatch;
mod info;
mod kinds;
mod map;
mod migration;
mod replies;
mod setup;
mod shards;
mod subscriptions;
mod targets;
mod turns;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use quorate_contracts::{NodeId, Time};

use crate::allowance::allowance;
use crate::{ConnectionId, Gateway, GatewayAction, GatewayConfig, Request, Response};
use client::Client;
pub use kinds::{ClientKind, Program, ProgramRecord};
pub use map::{ShardNodes, SlotMap};
pub(crate) use replies::{bulk_string, split as split_replies};
use shards::Shards;
use turns::Turns;

/// How often clients that wait for a shard or a turn try again.
const RETRY_EVERY: Duration = Duration::from_millis(50);

type Actions = Vec<GatewayAction>;

/// The router of one instance on one node.
pub struct Router {
    config: GatewayConfig,
    shards: Shards,
    /// The previous shards. They are kept until their last client and their last link are gone.
    old: Option<Shards>,
    /// Whether the clients must leave, because the instance needs no router any more.
    is_closing: bool,
    clients: BTreeMap<ConnectionId, Client>,
    runnable: BTreeSet<ConnectionId>,
    /// The clients that wait for a link to a shard.
    waiting: BTreeSet<ConnectionId>,
    turns: Turns,
    retry_at: Time,
    /// The sum of the clients' `counted_bytes`.
    input_bytes: usize,
}

impl Router {
    /// Creates a router.
    pub fn new(config: GatewayConfig, map: SlotMap) -> Self {
        Self {
            config,
            shards: Shards::new(config, map),
            old: None,
            is_closing: false,
            clients: BTreeMap::new(),
            runnable: BTreeSet::new(),
            waiting: BTreeSet::new(),
            turns: Turns::default(),
            retry_at: Time::ZERO,
            input_bytes: 0,
        }
    }

    /// Replaces the map. The number of shards may change only with [`SlotMap::switches`]. Call [`Self::step`] next.
    pub fn set_map(&mut self, now: Time, map: SlotMap) {
        if map.switches == self.shards.map.switches {
            return self.shards.set_map(now, map);
        }
        let new = self.shards.successor(now, self.config, map);
        self.old = Some(std::mem::replace(&mut self.shards, new));
        self.runnable.extend(self.clients.keys());
    }

    /// Makes each client reconnect once it is between requests.
    pub fn set_closing(&mut self, is_closing: bool) {
        if is_closing && !self.is_closing {
            self.runnable.extend(self.clients.keys());
        }
        self.is_closing = is_closing;
    }

    fn gateways(&self) -> impl Iterator<Item = &Gateway> {
        self.old.iter().chain([&self.shards]).flat_map(Shards::gateways)
    }

    /// The shards that a client has its sessions with. It has none if they were replaced twice before it could leave.
    fn shards_of<'a>(
        switches: u32,
        shards: &'a mut Shards,
        old: &'a mut Option<Shards>,
    ) -> Option<&'a mut Shards> {
        old.iter_mut().chain([shards]).find(|it| it.map.switches == switches)
    }

    /// The records that must be added to [`SlotMap::client_kinds`] on all nodes. Each is returned
    /// again from time to time, until the map has it.
    pub fn take_new_programs(&mut self) -> Vec<ProgramRecord> {
        match self.shards.map.client_kinds {
            Some(_) => self.shards.new_programs.take_due(self.shards.now),
            None => Vec::new(),
        }
    }

    /// See [`Gateway::set_replicas`] and [`Gateway::set_local`].
    pub fn set_replicas(&mut self, shard: usize, others: Vec<NodeId>, local: Option<NodeId>) {
        let gateway = self.shards.gateway(shard);
        gateway.set_replicas(others);
        gateway.set_local(local);
    }

    /// Changes the settings.
    pub fn set_config(&mut self, config: GatewayConfig) {
        self.config = config;
        (0..self.shards.count()).for_each(|shard| self.shards.gateway(shard).set_config(config));
    }

    /// The memory that counts against [`GatewayConfig::input_bytes`].
    pub fn input_bytes(&self) -> usize {
        self.input_bytes + self.gateways().map(Gateway::input_bytes).sum::<usize>()
    }

    /// Like [`Gateway::allowance`].
    pub fn allowance(&self) -> usize {
        allowance(self.config.input_bytes, self.clients.len())
    }

    /// How many sessions have been moved to another replica of the present shards. The count falls only when
    /// a new map replaces the shards.
    pub fn resumed(&self) -> u64 {
        self.shards.gateways().map(Gateway::resumed).sum()
    }

    /// Whether any client has sent a request that is not answered.
    pub fn is_busy(&self) -> bool {
        self.clients.values().any(Client::is_busy)
    }

    /// When [`Self::step`] must be called, if nothing arrives earlier.
    pub fn deadline(&self) -> Option<Time> {
        let is_anyone_waiting = !self.waiting.is_empty() || self.turns.is_anyone_waiting();
        let retry_at = is_anyone_waiting.then_some(self.retry_at);
        self.gateways().filter_map(Gateway::deadline).chain(retry_at).min()
    }

    /// Like [`Gateway::step`]. [`ConnectionId::shard`] tells where a link must lead.
    pub fn step(&mut self, now: Time, requests: Vec<Request>, out: &mut Actions) {
        self.old.iter_mut().chain([&mut self.shards]).for_each(|shards| shards.now = now);
        requests.into_iter().for_each(|request| self.handle(request, out));
        if self.retry_at <= now {
            self.retry_at = now + RETRY_EVERY;
            self.runnable.append(&mut self.waiting);
        }
        loop {
            while let Some(id) = self.runnable.pop_first() {
                self.run(id, out);
            }
            let linked = self.shards.linked();
            let all = self.old.iter_mut().chain([&mut self.shards]);
            for (session, response) in all.flat_map(|shards| shards.step(out)) {
                if let Some(client) = self.clients.get_mut(&session.client) {
                    client.receive(session.shard, response);
                    self.runnable.insert(session.client);
                }
            }
            if self.shards.linked() != linked {
                self.runnable.append(&mut self.waiting);
            }
            if self.runnable.is_empty() && self.turns.is_anyone_waiting() {
                self.admit_senders();
            }
            if self.runnable.is_empty() {
                break;
            }
        }
        self.old.take_if(|old| {
            old.gateways().all(|gateway| gateway.deadline().is_none())
                && self.clients.values().all(|client| client.switches != old.map.switches)
        });
    }

    fn admit_senders(&mut self) {
        let room_bytes = (self.config.input_bytes / 4 * 3).saturating_sub(self.input_bytes());
        let frees_memory = || self.shards.gateways().any(Gateway::is_throttling);
        self.runnable.extend(self.turns.admit(self.shards.now, room_bytes, frees_memory));
    }

    fn handle(&mut self, request: Request, out: &mut Actions) {
        let id = match request {
            Request::OutputWindow(bytes) => {
                return self
                    .old
                    .iter_mut()
                    .chain([&mut self.shards])
                    .for_each(|it| it.share_room(bytes));
            }
            Request::Connected(id, peer) => {
                self.clients.insert(id, Client::new(id, *peer, self.shards.map.switches));
                return;
            }
            Request::Received(id, _) | Request::Ended(id) => id,
            Request::Closed(id) | Request::Writable(id) => id,
            _ => return,
        };
        if let Some(number) = id.shard() {
            let mut all = self.old.iter_mut().chain([&mut self.shards]);
            return match all.find_map(|shards| Some((shards.shard_of_link(number)?, shards))) {
                Some((shard, shards)) => shards.push(shard, request),
                None => out.push(GatewayAction::Respond(Response::Close(id))),
            };
        }
        let Some(client) = self.clients.get_mut(&id) else { return };
        match request {
            Request::Received(..) if client.has_ended => {}
            Request::Received(_, bytes) => client.requests.push(&bytes),
            Request::Ended(_) => client.has_ended = true,
            Request::Writable(_) => {
                let shards = Self::shards_of(client.switches, &mut self.shards, &mut self.old);
                shards.into_iter().for_each(|shards| client.writable(shards));
            }
            _ => return self.close(id, out),
        }
        self.runnable.insert(id);
    }

    fn run(&mut self, id: ConnectionId, out: &mut Actions) {
        let allowance = self.allowance();
        let Some(client) = self.clients.get_mut(&id) else { return };
        // Half of the input's limit is for the requests that the gateways keep.
        let request_bytes = self.config.input_bytes / 2;
        if let Some(old) = self.old.as_mut().filter(|old| old.map.switches == client.switches)
            && client.leave(old)
        {
            client.migrate(old, &mut self.shards);
        }
        let Some(shards) = Self::shards_of(client.switches, &mut self.shards, &mut self.old) else {
            return self.close(id, out);
        };
        if client.run(shards, request_bytes, out) {
            self.waiting.insert(id);
        }
        if self.is_closing && !client.has_ended && client.is_between_requests() {
            client.has_ended = true;
            self.runnable.insert(id);
        }
        let awaits_turn = self.turns.must_wait(self.shards.now, id, &client.requests, allowance);
        client.control_flow(allowance, awaits_turn, out);
        let bytes = client.requests.memory_bytes() + client.held_bytes();
        self.input_bytes += bytes;
        self.input_bytes -= std::mem::replace(&mut client.counted_bytes, bytes);
        if client.is_closing {
            self.close(id, out);
        }
        while self.input_bytes > self.config.input_bytes
            && let Some((id, _)) = self.clients.iter().max_by_key(|(_, it)| it.counted_bytes)
        {
            self.close(*id, out);
        }
    }

    fn close(&mut self, id: ConnectionId, out: &mut Actions) {
        if let Some(mut client) = self.clients.remove(&id) {
            self.input_bytes -= client.counted_bytes;
            self.turns.remove(id);
            if let Some(shards) = Self::shards_of(client.switches, &mut self.shards, &mut self.old)
            {
                client.close_sessions(shards.all(), shards);
            }
            out.push(GatewayAction::Respond(Response::Close(id)));
        }
    }
}
