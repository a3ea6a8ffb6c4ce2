//! Passes data between the client sockets and the Redis server.

use std::collections::BTreeMap;
use std::io;
use std::rc::Rc;
use std::sync::Arc;

use quorate_chain::Replica;
use quorate_contracts::Time;
use quorate_redis::{Config, ConnectionId, Request, Response, Server};
use quorate_runtime::chains::ChainAdapter;
use quorate_runtime::net::Port;
use tokio::sync::{Notify, oneshot};
use tokio::task::JoinHandle;

use super::sockets::{Socket, Sockets};
use super::status::Published;

/// The server stops processing a client's commands while the client has this much unread output.
/// The limit is high because many clients send a whole pipeline before reading any replies.
const UNREAD_BYTES_MAX: usize = 64 << 20;

pub(super) struct RedisAdapter {
    config: Config,
    sockets: Rc<Sockets>,
    acceptors: Vec<JoinHandle<()>>,
    /// Sockets that have had replies queued during this event loop iteration.
    unflushed: Vec<Rc<Socket>>,
    catching_up: BTreeMap<u64, oneshot::Sender<bool>>,
    published: Published,
    has_started: bool,
}

impl RedisAdapter {
    pub(super) fn start(
        config: Config,
        listeners: Vec<(quorate_redis::Port, Port)>,
        published: Published,
        waker: Arc<Notify>,
    ) -> io::Result<Self> {
        let sockets = Sockets::new(waker);
        let acceptors = listeners.into_iter().map(|it| sockets.clone().accept(it)).collect();
        let (unflushed, catching_up, has_started) = Default::default();
        Ok(Self { config, sockets, acceptors, unflushed, catching_up, published, has_started })
    }

    fn socket(&self, id: ConnectionId) -> Option<Rc<Socket>> {
        self.sockets.open.borrow().get(&id).cloned()
    }

    /// Applies a response from the server. Returns `None` if the connection has closed.
    fn apply(&mut self, response: Response) -> Option<()> {
        match response {
            Response::Send(id, bytes) => {
                let socket = self.socket(id)?;
                socket.outbox.push(&bytes);
                self.unflushed.push(socket);
            }
            Response::Close(id) => self.socket(id)?.outbox.close(),
            Response::Throttle(id, is_throttled) => self.socket(id)?.throttle(is_throttled),
            Response::AwaitWritable(id) => {
                let (socket, sockets) = (self.socket(id)?, self.sockets.clone());
                let resume = move || sockets.push(Request::Writable(id));
                if socket.outbox.backlog() < UNREAD_BYTES_MAX {
                    resume()
                } else {
                    socket.outbox.on_sent(resume)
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

    fn has_clients(&self) -> bool {
        !self.sockets.requests.borrow().is_empty()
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

    fn report(&self, now: Time, replica: &Replica<Server>) {
        self.published.update(now, replica);
    }
}
