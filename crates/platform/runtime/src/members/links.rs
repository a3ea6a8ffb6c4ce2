//! The connections between workers and voters. A worker opens one to each voter, and all services
//! share it. Workers do not send control messages to each other, so the number of links grows
//! linearly with the cluster.
//!
//! A link uses the frames of member connections in both directions, but its messages never reach a
//! Raft replica. It does not drop messages: if a peer falls too far behind, the link is closed.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use quorate_contracts::{GroupId, NodeId, WireFormat};
use tokio::sync::Notify;

use super::inbound::listen;
use super::{Inbound, KEEPALIVE_GROUP, KEEPALIVES, MemberEvent, Traffic, with_frame};
use crate::net::{Channel, Outbox};
use crate::threads::event_loop::{Queue, RequestQueue};
use crate::threads::tasks::LocalFuture;

/// A link is closed if nothing arrives for this long.
const SILENCE: Duration = Duration::from_secs(4);
/// A link is closed if more bytes than this wait to be sent.
const BACKLOG_BYTES_MAX: usize = 16 << 20;

/// An event on a service's links. On a voter the peers are workers, and on a worker they are voters. Between
/// `Connected` and `Lost`, messages arrive once and in order. The last messages before `Lost` may be missing.
#[derive(Clone, Debug)]
pub enum LinkEvent {
    /// The peer can be reached. The placement table on both sides lists the worker.
    Connected(NodeId),
    /// The peer's service has sent a message.
    Message(NodeId, Bytes),
    /// The connection has ended.
    Lost(NodeId),
}

/// One service's handle to the links.
#[derive(Clone)]
pub struct Link {
    links: Links,
    group: GroupId,
}

impl Link {
    /// Queues a message for the same service on a peer. Messages that are queued in one round
    /// share a packet. Returns false if the peer is not connected.
    pub fn send(&self, to: NodeId, message: &impl WireFormat) -> bool {
        let connections = self.links.0.connections.borrow();
        let Some(connection) = connections.get(&to) else { return false };
        if connection.outbox.backlog() == 0 {
            self.links.0.unflushed.push(connection.outbox.clone());
        }
        with_frame(self.group, |out| out.put(message), |frame| connection.outbox.push(frame));
        true
    }

    /// The number of bytes that wait to be sent to a peer.
    pub fn backlog(&self, to: NodeId) -> usize {
        self.links.0.connections.borrow().get(&to).map_or(0, |it| it.outbox.backlog())
    }

    /// The peers that are connected.
    pub fn peers(&self) -> Vec<NodeId> {
        self.links.peers()
    }

    /// Closes the connection to a peer, for example after a malformed message.
    pub fn close(&self, peer: NodeId) {
        self.links.0.connections.borrow().get(&peer).inspect(|it| it.outbox.abort());
    }
}

type Handler = Rc<dyn Fn(LinkEvent)>;

/// All links of a node.
#[derive(Clone)]
pub struct Links(Rc<State>);

struct State {
    connections: RefCell<BTreeMap<NodeId, Rc<Connection>>>,
    handlers: RefCell<BTreeMap<GroupId, Handler>>,
    unflushed: RequestQueue<Rc<Outbox>>,
}

/// One connection. Services can use it once it has been passed to [`Links::admit`].
pub struct Connection {
    /// The node at the other end.
    pub peer: NodeId,
    channel: Rc<Channel>,
    outbox: Rc<Outbox>,
}

impl Connection {
    /// Starts sending on an authenticated channel.
    pub fn new(peer: NodeId, channel: Channel) -> Rc<Self> {
        let channel = Rc::new(channel);
        let outbox = Outbox::start(channel.clone(), BACKLOG_BYTES_MAX);
        Rc::new(Self { peer, channel, outbox })
    }

    /// Sends a message about the link itself.
    pub fn send(&self, message: &[u8]) {
        with_frame(GroupId::SYSTEM, |out| out.raw(message), |frame| self.outbox.push(frame));
        self.outbox.flush();
    }

    /// Closes the connection once its messages are sent.
    pub fn close(&self) {
        self.outbox.close();
    }
}

impl Default for Links {
    fn default() -> Self {
        let unflushed = RequestQueue::with_handler(|outboxes| {
            outboxes.iter().for_each(|outbox: &Rc<Outbox>| outbox.flush());
        });
        let (connections, handlers) = Default::default();
        Self(Rc::new(State { connections, handlers, unflushed }))
    }
}

impl Links {
    /// Passes the events of a group's service to `receive`.
    pub fn open(&self, group: GroupId, receive: impl Fn(LinkEvent) + 'static) -> Link {
        self.0.handlers.borrow_mut().insert(group, Rc::new(receive));
        Link { links: self.clone(), group }
    }

    /// The connected nodes that services can send to.
    pub fn peers(&self) -> Vec<NodeId> {
        self.0.connections.borrow().keys().copied().collect()
    }

    /// Makes a connection available to the services, replacing any older one to the same peer.
    pub fn admit(&self, connection: &Rc<Connection>) {
        if self.is_admitted(connection) {
            return;
        }
        let older = self.0.connections.borrow().get(&connection.peer).cloned();
        older.inspect(|older| self.end(older));
        self.0.connections.borrow_mut().insert(connection.peer, connection.clone());
        self.notify(&LinkEvent::Connected(connection.peer));
    }

    /// Serves a connection until it ends. `control` gets the messages about the link itself.
    pub fn run<'a>(
        &'a self,
        connection: &'a Rc<Connection>,
        control: &'a dyn Fn(Bytes),
    ) -> LocalFuture<'a, ()> {
        Box::pin(self.receive(connection, control))
    }

    async fn receive(&self, connection: &Rc<Connection>, control: &dyn Fn(Bytes)) {
        let _ending = Ending(self, connection);
        let waker = Arc::new(Notify::new());
        let traffic = Traffic::default();
        let events = Queue::new(waker.clone());
        let inbound = Rc::new(Inbound::new(connection.peer));
        let dispatch = || {
            for event in events.take() {
                match event {
                    MemberEvent::Message { group: GroupId::SYSTEM, body, .. } => control(body),
                    MemberEvent::Message { group, body, .. } => {
                        self.deliver(connection, group, body)
                    }
                    MemberEvent::Arriving { .. }
                    | MemberEvent::Lost(_)
                    | MemberEvent::Suspected(_) => {}
                }
            }
        };
        tokio::select! {
            _ = listen(&connection.channel, inbound, &events, &traffic, SILENCE) => {}
            () = connection.outbox.ended() => {}
            () = send_keepalives(&connection.outbox) => {}
            () = async { loop { waker.notified().await; dispatch() } } => {}
        }
        dispatch();
    }

    fn deliver(&self, connection: &Rc<Connection>, group: GroupId, body: Bytes) {
        let handler = self.0.handlers.borrow().get(&group).cloned();
        if let Some(handler) = handler
            && self.is_admitted(connection)
        {
            handler(LinkEvent::Message(connection.peer, body));
        }
    }

    fn is_admitted(&self, connection: &Rc<Connection>) -> bool {
        let connections = self.0.connections.borrow();
        connections.get(&connection.peer).is_some_and(|known| Rc::ptr_eq(known, connection))
    }

    fn end(&self, connection: &Rc<Connection>) {
        connection.outbox.abort();
        if self.is_admitted(connection) {
            self.0.connections.borrow_mut().remove(&connection.peer);
            self.notify(&LinkEvent::Lost(connection.peer));
        }
    }

    fn notify(&self, event: &LinkEvent) {
        let handlers: Vec<Handler> = self.0.handlers.borrow().values().cloned().collect();
        handlers.iter().for_each(|handler| handler(event.clone()));
    }
}

/// A drop guard that cleans up a connection even if its task is cancelled.
struct Ending<'a>(&'a Links, &'a Rc<Connection>);

impl Drop for Ending<'_> {
    fn drop(&mut self) {
        self.0.end(self.1);
    }
}

async fn send_keepalives(outbox: &Outbox) {
    let keepalive = with_frame(KEEPALIVE_GROUP, |_| {}, <[u8]>::to_vec);
    loop {
        tokio::time::sleep(SILENCE / KEEPALIVES).await;
        outbox.push(&keepalive);
        outbox.flush();
    }
}
