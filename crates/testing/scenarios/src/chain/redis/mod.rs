//! Tests the Redis server under the same faults as the chain scenario (CR-8, CR-9). RESP clients
//! connect to every node.
//!
//! Strings, lists and `WATCH` transactions must be linearizable, and a refused command must have no
//! effect. A connection's commands must run in order. Each job must be delivered to only one
//! `BLPOP` call, and all subscribers must see the same sequence of messages. Expiry and `SPOP` must
//! leave all replicas with the same digest.
//!
//! Some calls run in scripts that pause with half of their writes done, and some scripts are stopped
//! by a client or by the time limit. One run in four begins at level 14, and takes the
//! newest dialect later.
//!
//! The scenario `redis-gateway` has most clients at two gateways, whose links fail too (CR-11).
//! [`resharding`] has them at routers, while the shards change.

mod commands;
mod connection;
mod gateways;
mod record;
pub mod resharding;
mod resp;

use std::collections::BTreeSet;
use std::time::Duration;

use quorate_checker::models::Kv;
use quorate_checker::{ClientId, HistoryOf};
use quorate_contracts::{NodeId, Random, Time};
use quorate_redis::{Config, ConnectionId, Dialect, Peer, Port, Request, Response, Server};

use super::clients::{ChainClients, Route};
use super::setting::{Layout, Setting};
use crate::faults::chains::ChainAction;
use crate::{Failure, Report, RunOptions, Summary};
use commands::Command;
use connection::Connection;
use gateways::{GATEWAYS, Gateways};
use record::{Call, Record};

/// The scenario's name.
pub const NAME: &str = "redis";
/// The name of the scenario with gateways.
pub const GATEWAY_NAME: &str = "redis-gateway";

/// The reply timeouts that a worker chooses from. The longest one exceeds the server's own
/// timeouts.
const TIMEOUTS_MS: [u64; 4] = [100, 700, 700, 12_000];
/// The number of caller ids reserved for each client. It exceeds the length of any pipeline.
const CALLERS_PER_CLIENT: usize = 10;

/// Runs the scenario with one seed. If the seed is even, a write requires at least two replicas.
pub fn run(seed: u64, options: &RunOptions) -> Result<Summary, Box<Report>> {
    run_clients::<false>(seed, options)
}

/// Runs the scenario with gateways.
pub fn run_with_gateways(seed: u64, options: &RunOptions) -> Result<Summary, Box<Report>> {
    run_clients::<true>(seed, options)
}

fn run_clients<const RELAYS: bool>(
    seed: u64,
    options: &RunOptions,
) -> Result<Summary, Box<Report>> {
    let mut setting = Setting::of_seed(seed);
    setting.config.writes_min = if seed.is_multiple_of(2) { 2 } else { 1 };
    setting.config.digest_interval = seed.is_multiple_of(3).then_some(Duration::from_millis(200));
    if RELAYS {
        let rate = Random::new(seed).derive("gateways").below(4) as usize;
        setting.rates.gateway_link = [0, 5_000, 25_000, 75_000][rate];
    }
    let name = if RELAYS { GATEWAY_NAME } else { NAME };
    super::run::run::<Clients<RELAYS>>(name, seed, setting, options)
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Role {
    Worker,
    Consumer,
    Subscriber,
    /// Sends `SCRIPT KILL` from time to time.
    Operator,
}

/// The clients. If `RELAYS` is set, most of them connect to gateways.
pub(super) struct Clients<const RELAYS: bool> {
    random: Random,
    /// The probability that an idle worker sends a pipeline in a tick, in parts per million.
    busy_ppm: u32,
    running: BTreeSet<NodeId>,
    clients: Vec<(Role, Option<Connection>)>,
    last_connection: u64,
    record: Record,
    requests: Vec<(NodeId, Vec<Request>)>,
    /// When the cluster reaches level 15, and the running nodes that have not been told yet.
    upgrade_at: Time,
    not_upgraded: BTreeSet<NodeId>,
    /// The probability that a worker's next pipeline has an endless script.
    endless_ppm: u32,
    is_stopping: bool,
    gateways: Gateways,
    /// The first error that a client has found in a gateway's output.
    failure: Option<Failure>,
    /// Whether the nodes are routers.
    uses_routers: bool,
    /// Set if this is a shard's chain, which has no clients of its own. Routers and movers reach the chain
    /// through it.
    wire: Option<resharding::Wire>,
}

impl<const RELAYS: bool> Clients<RELAYS> {
    /// Whether the client keeps this connection open. Workers stop timing out after the fault
    /// phase, because reconnecting could hide a hang.
    fn keeps(&self, now: Time, role: Role, connection: &Connection) -> bool {
        let is_late = now.since(connection.sent_at) > connection.timeout;
        let gives_up = role == Role::Worker && is_late && !self.is_stopping;
        !connection.is_broken && !gives_up
    }

    /// Connects to a random node. If a tagged call was pending on the old connection, it is retried
    /// on the new one.
    fn reconnect(
        &mut self,
        now: Time,
        client: usize,
        old: Option<Connection>,
        route: Route<'_>,
    ) -> Option<Connection> {
        let mut node = route();
        if RELAYS && self.random.below(4) > 0 {
            node = GATEWAYS[self.random.below(2) as usize];
        } else if !self.running.contains(&node) {
            return old;
        }
        self.last_connection += 1;
        let id = ConnectionId(self.last_connection);
        let address = ([127, 0, 0, 1], 6379).into();
        let peer =
            Peer { remote: address, local: address, port: Port::Data, has_certificate: false };
        self.submit(node, Request::Connected(id, Box::new(peer)));
        let timeout = TIMEOUTS_MS[self.random.below(TIMEOUTS_MS.len() as u64) as usize];
        let mut new = Connection::new(id, node, now, Duration::from_millis(timeout));
        if self.uses_routers {
            new.is_at_router = true;
            let login = Command::Unpredictable("AUTH default any".into());
            new.send(now, client, self.record.begin(now, ClientId(0), login));
        }
        if let Some(call) = old.and_then(|old| self.close(now, old)) {
            new.send(now, client, call);
        }
        Some(new)
    }

    /// Closes a connection and returns the call to retry, if any.
    fn close(&mut self, now: Time, mut connection: Connection) -> Option<Call> {
        self.submit(connection.node, Request::Closed(connection.id));
        let tagged =
            connection.calls.pop_back_if(|call| matches!(call.command, Command::PushOnce(_)));
        connection.calls.iter().for_each(|call| self.record.abandon(now, call));
        tagged
    }

    fn next_commands(&mut self, role: Role, connection: &mut Connection) -> Vec<Command> {
        match role {
            _ if !connection.calls.is_empty() => Vec::new(),
            Role::Consumer => vec![Command::Consume],
            Role::Subscriber if connection.subscribed_from.is_none() => vec![Command::Subscribe],
            Role::Worker if !connection.follow_up.is_empty() => {
                std::mem::take(&mut connection.follow_up)
            }
            Role::Operator if self.endless_ppm > 0 && self.random.below(40) == 0 => {
                // Sometimes reconnect, because the connection may lead to a node that does not know of the
                // script.
                connection.is_broken = self.random.below(4) == 0;
                vec![Command::Kill]
            }
            Role::Worker if !self.is_stopping && self.random.chance_ppm(self.endless_ppm) => {
                Command::draw_endless(&mut self.random)
            }
            Role::Worker if !self.is_stopping && self.random.chance_ppm(self.busy_ppm) => {
                Command::draw_pipeline(&mut self.random)
            }
            Role::Worker => self.record.unread.iter().take(1).cloned().collect(),
            Role::Subscriber | Role::Operator => Vec::new(),
        }
    }

    fn act_one(&mut self, now: Time, client: usize, route: Route<'_>) -> Option<Connection> {
        let role = self.clients[client].0;
        let mut connection = match self.clients[client].1.take() {
            Some(connection) if self.keeps(now, role, &connection) => connection,
            old => return self.reconnect(now, client, old, route),
        };
        for (slot, command) in self.next_commands(role, &mut connection).into_iter().enumerate() {
            let caller = ClientId((client * CALLERS_PER_CLIENT + slot) as u64);
            connection.send(now, client, self.record.begin(now, caller, command));
        }
        if let Some(piece) = connection.take_piece(&mut self.random) {
            self.submit(connection.node, Request::Received(connection.id, piece));
        }
        Some(connection)
    }

    fn run_gateways(&mut self, now: Time) {
        let traffic = self.gateways.tick(now, |node| self.running.contains(&node));
        traffic.to_replicas.into_iter().for_each(|(node, request)| self.submit(node, request));
        for response in traffic.to_clients {
            if let Err(failure) = self.deliver(now, response) {
                self.failure.get_or_insert(failure);
            }
        }
    }

    fn deliver(&mut self, now: Time, response: Response) -> Result<(), Failure> {
        let (Response::Send(id, _) | Response::Close(id) | Response::AwaitWritable(id)) = response
        else {
            return Ok(());
        };
        let mut connections = self.clients.iter_mut().filter_map(|(_, it)| it.as_mut());
        let Some(connection) = connections.find(|it| it.id == id) else { return Ok(()) };
        let node = connection.node;
        match response {
            Response::Send(_, bytes) => {
                for reply in resp::decode(&bytes) {
                    connection.receive(now, reply, &mut self.record)?;
                }
            }
            Response::AwaitWritable(_) => self.submit(node, Request::Writable(id)),
            _ => connection.is_broken = true,
        }
        Ok(())
    }

    /// Queues a request. To mimic the real driver, all requests for a node are delivered in one
    /// batch per tick.
    fn submit(&mut self, node: NodeId, request: Request) {
        if GATEWAYS.contains(&node) {
            return self.gateways.submit(node, request);
        }
        match self.requests.iter_mut().find(|(to, _)| *to == node) {
            Some((_, round)) => round.push(request),
            None => self.requests.push((node, vec![request])),
        }
    }
}

impl<const RELAYS: bool> ChainClients for Clients<RELAYS> {
    type Service = Server;

    /// Placed chains share the cluster with other workloads, so they get few and slow clients.
    fn new(random: Random, setting: &Setting) -> Self {
        let is_light = setting.layout == Layout::Placed;
        let mut roles = vec![Role::Consumer, Role::Subscriber, Role::Worker];
        if !is_light {
            roles.extend([Role::Consumer, Role::Subscriber, Role::Operator]);
            roles.extend([Role::Worker].repeat(setting.clients - 1));
        }
        let mut scripts = random.derive("scripts");
        let (upgrade_ms, endless_ppm) = match scripts.below(4) {
            _ if is_light => (0, 0),
            0 => (scripts.below(8_000), 0),
            1 => (0, 0),
            _ => (0, scripts.below(2_000) as u32),
        };
        Self {
            gateways: Gateways::new(random.derive("gateways"), setting.members().collect()),
            failure: None,
            uses_routers: false,
            wire: None,
            random,
            busy_ppm: if is_light { 20_000 } else { 333_333 },
            running: BTreeSet::new(),
            clients: roles.into_iter().map(|role| (role, None)).collect(),
            last_connection: 0,
            record: Record::default(),
            requests: Vec::new(),
            upgrade_at: Time::from_millis(upgrade_ms),
            not_upgraded: BTreeSet::new(),
            endless_ppm,
            is_stopping: false,
        }
    }

    fn service(config: &quorate_chain::Config, generation: u64) -> Server {
        Server::new(
            Config {
                replicas_min: config.writes_min,
                script_slice: 3,
                script_pause: Duration::from_millis(2),
                ..Config::new(config.node)
            },
            generation,
        )
    }

    fn is_busy(server: &Server) -> bool {
        server.has_writes_in_flight()
    }

    fn must_sync(command: &[u8]) -> bool {
        quorate_redis::must_sync(command)
    }

    fn act(&mut self, now: Time, route: Route<'_>) -> Vec<(NodeId, Vec<Request>)> {
        if now >= self.upgrade_at {
            for node in std::mem::take(&mut self.not_upgraded) {
                self.submit(node, Request::UpgradeDialect(Dialect::NEWEST));
            }
        }
        for client in 0..self.clients.len() {
            self.clients[client].1 = self.act_one(now, client, route);
        }
        if RELAYS {
            self.run_gateways(now);
        }
        std::mem::take(&mut self.requests)
    }

    fn receive(&mut self, now: Time, response: Response) -> Result<(), Failure> {
        if let Some(wire) = &mut self.wire {
            wire.responses.push(response);
            return Ok(());
        }
        self.failure.take().map_or(Ok(()), Err)?;
        self.gateways.receive(response).map_or(Ok(()), |response| self.deliver(now, response))
    }

    fn perform(&mut self, now: Time, action: ChainAction) -> Option<Vec<Request>> {
        if let ChainAction::GatewayLink(pick) = action {
            self.gateways.disturb_link(now, pick);
        }
        None
    }

    fn set_running(&mut self, node: NodeId, is_running: bool) {
        self.gateways.set_running(node, is_running);
        self.wire.iter_mut().for_each(|wire| wire.set_running(node));
        if is_running {
            self.running.insert(node);
            self.not_upgraded.insert(node);
        } else {
            self.running.remove(&node);
            let connections = self.clients.iter_mut().filter_map(|(_, it)| it.as_mut());
            connections.for_each(|it| it.is_broken |= it.node == node);
        }
    }

    fn set_stopped(&mut self, is_stopped: bool) {
        self.is_stopping = is_stopped;
        if self.wire.is_none() {
            self.record.require_final_reads();
        }
    }

    fn are_idle(&self) -> bool {
        let mut connections = self.clients.iter().filter_map(|(_, it)| it.as_ref());
        self.failure.is_none()
            && self.record.unread.is_empty()
            && self.record.are_jobs_done()
            && connections.all(|it| it.is_idle(&self.record))
    }

    fn writes(&self) -> u64 {
        self.wire.as_ref().map_or(self.record.writes, |wire| wire.ticks)
    }

    fn history(&self) -> &HistoryOf<Kv> {
        &self.record.history
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// CR-8, CR-9: runs a sample of seeds. Use `quorate sim` to run thousands.
    #[test]
    fn redis_invariants_hold_under_random_faults() {
        crate::must_pass(run, 1..=40);
    }

    /// CR-11.
    #[test]
    fn redis_invariants_hold_for_clients_at_gateways() {
        crate::must_pass(run_with_gateways, 1..=20);
    }

    #[test]
    fn the_same_seed_gives_the_same_history() {
        let options = RunOptions { history: true, ..RunOptions::default() };
        assert_eq!(run(7, &options), run(7, &options));
    }
}
