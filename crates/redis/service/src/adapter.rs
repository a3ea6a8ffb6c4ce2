//! Passes data between the client sockets and the Redis server.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;

use quorate_chain::Replica;
use quorate_contracts::Time;
use quorate_redis::{Config, ConnectionId, Request, Response, Server};
use quorate_runtime::chains::{ChainAdapter, Operation};
use quorate_runtime::level::BOUNDED_WORK;
use quorate_runtime::net::Port;
use tokio::sync::{Notify, oneshot};
use tokio::task::JoinHandle;

use super::output::OutputBudget;
use super::replica::to_position;
use super::sockets::{Socket, Sockets};
use super::status::Report;

pub(super) struct RedisAdapter {
    config: Config,
    sockets: Rc<Sockets>,
    acceptors: Vec<JoinHandle<()>>,
    /// Sockets that have had replies queued during this event loop iteration.
    unflushed: Vec<Rc<Socket>>,
    catching_up: BTreeMap<u64, oneshot::Sender<bool>>,
    output: OutputBudget,
    has_started: bool,
}

impl RedisAdapter {
    pub(super) fn start(
        config: Config,
        listeners: Vec<(quorate_redis::Port, Port)>,
        output_bytes: usize,
        waker: Arc<Notify>,
    ) -> Self {
        let sockets = Sockets::new(waker);
        let acceptors = listeners.into_iter().map(|it| sockets.clone().accept(it)).collect();
        let (unflushed, catching_up, has_started) = Default::default();
        let output = OutputBudget::new(output_bytes);
        Self { config, sockets, acceptors, unflushed, catching_up, output, has_started }
    }

    fn socket(&self, id: ConnectionId) -> Option<Rc<Socket>> {
        self.sockets.open.borrow().get(&id).cloned()
    }

    /// Applies a response from the server. Returns `None` if the connection has closed.
    fn apply(&mut self, response: Response) -> Option<()> {
        match response {
            Response::Send(id, bytes) => {
                let (socket, length) = (self.socket(id)?, bytes.len());
                socket.outbox.push_owned(bytes);
                self.unflushed.push(socket);
                self.output.add(length, &self.sockets);
            }
            Response::Close(id) => self.socket(id)?.outbox.close(),
            Response::Throttle(id, is_throttled) => self.socket(id)?.throttle(is_throttled),
            Response::AwaitWritable(id) => {
                let (socket, sockets) = (self.socket(id)?, self.sockets.clone());
                let resume = move || sockets.push(Request::Writable(id));
                match self.output.must_pause(socket.outbox.backlog()) {
                    true => socket.outbox.on_sent(resume),
                    false => resume(),
                }
            }
            Response::CaughtUp(number, has) => self.catching_up.remove(&number)?.send(has).ok()?,
        }
        Some(())
    }
}

impl ChainAdapter for RedisAdapter {
    type Service = Server;

    fn start_service(&mut self, seed: u64) -> Server {
        if std::mem::replace(&mut self.has_started, true) {
            self.sockets.open.borrow().values().for_each(|socket| socket.outbox.abort());
            self.catching_up.clear();
        }
        Server::new(self.config.clone(), seed)
    }

    fn reach_level(&mut self, level: u32) {
        if level >= BOUNDED_WORK {
            self.sockets.push(Request::Upgrade);
        }
    }

    fn refuse(&mut self, operation: Operation) {
        self.sockets.push(Request::Fatal(to_position(operation)));
    }

    fn take_request(&mut self) -> Option<Vec<Request>> {
        Some(self.sockets.requests.take()).filter(|requests| !requests.is_empty())
    }

    fn reply(&mut self, response: Response) {
        self.apply(response);
    }

    fn flush(&mut self) {
        self.unflushed.drain(..).for_each(|socket| socket.outbox.flush());
    }

    fn catch_up(&mut self, answer: oneshot::Sender<bool>) {
        let number = self.catching_up.last_key_value().map_or(0, |(last, _)| last + 1);
        self.catching_up.insert(number, answer);
        self.sockets.push(Request::CatchUp(number));
    }

    fn drain(&mut self) {
        self.acceptors.iter().for_each(JoinHandle::abort);
        self.sockets.push(Request::Drain);
    }

    fn is_busy(server: &Server) -> bool {
        server.has_writes_in_flight()
    }

    fn data_bytes(replica: &Replica<Server>) -> u64 {
        replica.machine().keyspace().stats().used_memory
    }

    fn status(&self, now: Time, replica: &Replica<Server>) -> Vec<u8> {
        let unsent_bytes = self.output.enforce(&self.sockets) as u64;
        let report = Report::new(now, replica, (unsent_bytes, self.output.disconnected()));
        serde_json::to_vec(&report).unwrap_or_default()
    }
}
