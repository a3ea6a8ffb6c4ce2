//! Passes data between the client sockets and the Redis server.

use std::collections::BTreeMap;
use std::net::{SocketAddr, TcpStream};
use std::rc::Rc;

use crate::chains::Operation;
use quorate_chain::Replica;
use quorate_contracts::{Feature, Time};
use quorate_redis::{
    Accounts, Config, Defragmentation, Dialect, LOW_PERCENT, Port, Request, Response, Server, Store,
};
use quorate_runtime::cluster::users::{Credential, Users};
use quorate_runtime::net::{Admission, Channel};
use quorate_runtime::threads::tasks::spawn_local;
use tokio::sync::oneshot;

use super::connections::Connections;
use super::instances::grant_name;
use super::refusals::Reported;
use super::replica::{Settings, to_position};
use super::status::Report;

pub(super) struct RedisAdapter {
    config: Config,
    connections: Connections,
    /// Admits the direct clients, which the node has accepted.
    direct: Rc<Admission>,
    catching_up: BTreeMap<u64, oneshot::Sender<bool>>,
    has_started: bool,
    sessions: Option<std::sync::Arc<super::sessions::Sessions>>,
    denials: Reported,
    reported: std::cell::RefCell<super::access::Reported>,
    pass: Defragmentation,
    /// The memory usage that was last reported to the server.
    memory_percent: u64,
}

impl RedisAdapter {
    pub(super) fn new(config: Config, connections: Connections, direct: Admission) -> Self {
        let (catching_up, denials, reported, pass, memory_percent) = Default::default();
        Self {
            config,
            connections,
            direct: Rc::new(direct),
            catching_up,
            has_started: false,
            sessions: None,
            denials,
            reported,
            pass,
            memory_percent,
        }
    }

    /// Creates the service for a new replica. Any clients of the previous replica are disconnected.
    pub(super) fn start_service(&mut self, seed: u64) -> Server {
        if std::mem::replace(&mut self.has_started, true) {
            self.connections
                .sockets
                .open
                .borrow()
                .values()
                .for_each(|socket| socket.outbox.abort());
            self.catching_up.clear();
            (self.denials, self.reported, self.memory_percent) = Default::default();
        }
        self.connections.output.report_room(&self.connections.sockets);
        Server::new(self.config.clone(), seed)
    }

    /// Tells the service the cluster's level.
    pub(super) fn reach_level(&mut self, level: u32) {
        if Feature::SixthRelease.is_on(level) {
            self.connections.sockets.push(Request::UpgradeDialect(Dialect::Valkey));
        }
    }

    /// Tells the service the cluster's users, if they are enforced.
    pub(super) fn set_users(&mut self, users: Users) {
        let mut accounts = Accounts::default();
        let grant = grant_name(&self.config.instance.name);
        for login in users.logins() {
            let Credential { id, token_sha256, .. } = login.credential();
            let Some(scope) = crate::scopes::scope_of(&login.user, &grant) else {
                accounts.add_outsider(&login.user.name, token_sha256);
                continue;
            };
            accounts.add(&login.user.name, id, token_sha256, scope.into_parts().as_deref());
            if login.user.implied_instance(crate::CHAIN.name) != Some(&self.config.instance.name) {
                accounts.require_instance_name(token_sha256);
            }
        }
        let sessions = super::sessions::Sessions::new(users, &self.config.instance.name);
        accounts.sessions = Some(sessions.clone());
        self.sessions = Some(sessions);
        self.config.accounts = Some(accounts.clone());
        self.connections.sockets.push(Request::Accounts(Box::new(accounts)));
    }

    /// Tells the service the replicas that a write needs, and its new settings.
    pub(super) fn set_limits(&mut self, replicas_min: usize, settings: &[u8]) {
        let Ok(Settings { limits, instance, .. }) = serde_json::from_slice(settings) else {
            return;
        };
        self.config.replicas_min = replicas_min;
        self.config.limits = limits.of_server();
        self.config.instance = instance.into();
        let Connections { output, sockets, .. } = &self.connections;
        sockets.push(Request::Instance(Box::new(self.config.instance.clone())));
        sockets.push(Request::Tune { replicas_min, limits: Box::new(self.config.limits) });
        output.set_limit(limits.output_bytes as usize);
        output.report_room(sockets);
    }

    /// Tells the service not to execute an operation, because a process has died of it.
    pub(super) fn refuse(&mut self, operation: Operation) {
        self.connections.sockets.push(Request::Fatal(to_position(operation)));
    }

    /// Starts or stops accepting clients on the ports. A new adapter does not accept.
    pub(super) fn set_accepting(&mut self, accepts: bool) {
        self.connections.set_accepting(accepts);
    }

    /// Serves a direct client, beginning with its TLS handshake.
    pub(super) fn serve_client(&mut self, socket: TcpStream, address: SocketAddr) {
        let sockets = self.connections.sockets.clone();
        let admission = self.direct.clone();
        spawn_local(async move {
            if let Some(accepted) = admission.admit(socket, address).await {
                sockets.serve(accepted, Port::Data).await;
            }
        });
    }

    /// Serves the clients that another node relays over this connection.
    pub(super) fn serve_gateway(&mut self, channel: Channel) {
        let sockets = self.connections.sockets.clone();
        spawn_local(async move {
            let id = sockets.next_id();
            sockets.push(Request::Gateway(id));
            sockets.serve_link(id, channel).await;
        });
    }

    /// Takes the client input that has arrived since the last call.
    pub(super) fn take_request(&mut self) -> Option<Vec<Request>> {
        Some(self.connections.sockets.take_requests()).filter(|requests| !requests.is_empty())
    }

    /// Queues a reply to a client.
    pub(super) fn reply(&mut self, response: Response) {
        match response {
            Response::CaughtUp(number, has) => {
                _ = self.catching_up.remove(&number).map(|it| it.send(has))
            }
            _ => _ = self.connections.apply(response),
        }
    }

    /// Sends the replies that were produced in this round of the event loop.
    pub(super) fn flush(&mut self) {
        self.connections.flush();
        self.connections.output.report_new_room(&self.connections.sockets);
    }

    /// Reports through `answer` whether the replica has caught up with all writes acknowledged so
    /// far.
    pub(super) fn catch_up(&mut self, answer: oneshot::Sender<bool>) {
        let number = self.catching_up.last_key_value().map_or(0, |(last, _)| last + 1);
        self.catching_up.insert(number, answer);
        self.connections.sockets.push(Request::CatchUp(number));
    }

    /// Stops accepting new requests.
    pub(super) fn drain(&mut self) {
        self.connections.close_ports();
        self.connections.sockets.push(Request::Drain);
    }

    /// The memory that the replica's state needs.
    pub(super) fn data_bytes(replica: &Replica<Server>) -> u64 {
        replica.machine().keyspace().stats().used_memory
    }

    /// Frees some memory of deleted data. Returns whether there may be more.
    pub(super) fn reclaim(replica: &Replica<Server>) -> bool {
        replica.machine().keyspace().reclaim()
    }

    /// Moves some data, so that whole pages become free. Returns whether the pass must continue.
    pub(super) fn defragment(&mut self, store: &mut Store) -> bool {
        let has_more = store.keyspace_mut().defragment(&mut self.pass);
        if !has_more {
            self.pass = Defragmentation::default();
        }
        has_more
    }

    /// Tells the service how much of its process's memory is really in use.
    pub(super) fn set_memory_used(&mut self, percent: u64) {
        let percent = if percent > LOW_PERCENT { percent } else { 0 };
        if std::mem::replace(&mut self.memory_percent, percent) != percent {
            self.connections.sockets.push(Request::MemoryUsed { percent });
        }
    }

    /// Encodes the replica's status for [`ChainObserver::receive`]. This is called a few times a
    /// second.
    pub(super) fn status(&self, now: Time, replica: &Replica<Server>) -> Vec<u8> {
        let unsent_bytes = self.connections.output.enforce(&self.connections.sockets) as u64;
        let report =
            Report::new(now, replica, unsent_bytes, self.connections.output.disconnected());
        if let Some(accounts) = &self.config.accounts
            && self.sessions.as_ref().is_some_and(|it| it.take_expiry())
        {
            self.connections.sockets.push(Request::Accounts(Box::new(accounts.clone())));
        }
        let has_users = self.config.accounts.is_some();
        let denials =
            if has_users { self.denials.unreported(replica.service()) } else { Vec::new() };
        let activity = self.reported.borrow_mut().activity(replica.service());
        serde_json::to_vec(&report.with(denials, activity)).unwrap_or_default()
    }
}
