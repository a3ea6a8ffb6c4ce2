//! The edge holds clients' connections. It keeps a link to the replica on every node, and follows the primary with the
//! highest epoch.

mod connection;
mod effect;

use std::collections::BTreeMap;

use quorate_contracts::NodeId;
use quorate_guests::Peer;
use quorate_machine::Address;
use quorate_views::Epoch;

use crate::links::{LinkEvent, LinkId, Silence};
use crate::message::{Body, Down, EdgeId, Message, ReplicaState, Signal, Socket, Up, take_batch};
use crate::retained::continuation;
use connection::EdgeConnection;
pub use effect::EdgeEffect;

const HEARTBEAT_TICKS: u64 = 3;
/// The edge gives up after this long without a primary. The guest may have been stopped, or the
/// whole cluster may have been replaced.
const TIMEOUT_TICKS: u64 = 600;

struct ReplicaLink {
    node: NodeId,
    replica_state: ReplicaState,
    silence: Silence,
}

/// The links on which output arrives. When one changes, output may have been lost, so the edge
/// resumes its session.
#[derive(Clone, Copy, PartialEq, Eq)]
struct Route {
    epoch: Epoch,
    primary: LinkId,
    backup: Option<LinkId>,
}

/// One edge of a guest.
pub struct Edge {
    id: EdgeId,
    nodes: Vec<NodeId>,
    links: BTreeMap<LinkId, ReplicaLink>,
    route: Option<Route>,
    /// The highest epoch of any primary, and its run.
    newest: (Epoch, Epoch),
    sockets: BTreeMap<Socket, EdgeConnection>,
    last_socket: Socket,
    /// The highest socket number that has been announced to any primary.
    last_announced: Socket,
    printed: u64,
    ticks: u64,
    ticks_without_route: u64,
    outbox: Vec<Up>,
    effects: Vec<EdgeEffect>,
}

impl Edge {
    /// Creates an edge without links.
    pub fn new(id: EdgeId) -> Self {
        Self {
            id,
            nodes: Vec::new(),
            links: BTreeMap::new(),
            route: None,
            newest: Default::default(),
            sockets: BTreeMap::new(),
            last_socket: Socket(0),
            last_announced: Socket(0),
            printed: 0,
            ticks: 0,
            ticks_without_route: 0,
            outbox: Vec::new(),
            effects: Vec::new(),
        }
    }

    /// Drains the pending effects. Input from all sockets is batched together.
    pub fn effects(&mut self) -> Vec<EdgeEffect> {
        while let Some(items) = take_batch(&mut self.outbox, Up::size) {
            if let Some(route) = self.route {
                self.last_announced = self.last_socket;
                self.effects
                    .push(EdgeEffect::Send(route.primary, Message(Body::Up(route.epoch, items))));
            }
        }
        std::mem::take(&mut self.effects)
    }

    /// The primary's node, if the edge is connected to it.
    pub fn primary(&self) -> Option<NodeId> {
        Some(self.links.get(&self.route?.primary)?.node)
    }

    /// Sets the nodes that may run the guest.
    pub fn set_nodes(&mut self, nodes: Vec<NodeId>) {
        self.nodes = nodes;
    }

    /// Sends heartbeats, detects silent links, and opens missing ones.
    pub fn tick(&mut self) {
        let silent = self.links.extract_if(.., |_, link| link.silence.tick());
        self.effects.extend(silent.map(|(id, _)| EdgeEffect::Close(id)));
        if self.ticks.is_multiple_of(HEARTBEAT_TICKS) {
            let beat = |link: &LinkId| EdgeEffect::Send(*link, Message(Body::Attach(self.id)));
            self.effects.extend(self.links.keys().map(beat));
        }
        self.ticks += 1;
        self.ticks_without_route = self.route.map_or(self.ticks_without_route + 1, |_| 0);
        if self.ticks_without_route > TIMEOUT_TICKS {
            self.effects
                .extend(std::mem::take(&mut self.sockets).into_keys().map(EdgeEffect::Abort));
            self.newest = Default::default();
        }
        let is_missing = |node: &NodeId| self.links.values().all(|link| link.node != *node);
        self.effects.extend(self.nodes.iter().copied().filter(is_missing).map(EdgeEffect::Dial));
        self.reroute();
    }

    /// Handles an event on a link.
    pub fn link(&mut self, link: LinkId, event: LinkEvent) {
        match event {
            LinkEvent::Opened(Peer::Dialled(node))
                if self.links.values().all(|it| it.node != node) =>
            {
                self.links.insert(
                    link,
                    ReplicaLink {
                        node,
                        replica_state: ReplicaState::Spare,
                        silence: Silence::default(),
                    },
                );
                self.effects.push(EdgeEffect::Send(link, Message(Body::Attach(self.id))));
            }
            LinkEvent::Received(Message(body)) => self.receive(link, body),
            LinkEvent::Opened(_) | LinkEvent::Closed => {
                self.links.remove(&link);
                self.effects.push(EdgeEffect::Close(link));
                self.reroute();
            }
        }
    }

    /// Adds a connection from a client or to the upstream server.
    /// Only a member's edge of a supervised guest may give the client's address.
    pub fn open(&mut self, is_upstream: bool, peer: Option<Address>) -> Socket {
        self.last_socket.0 += 1;
        let socket = self.last_socket;
        let connection =
            self.sockets.entry(socket).or_insert(EdgeConnection::new(socket, is_upstream));
        connection.peer = peer;
        self.outbox.push(connection.announce());
        socket
    }

    /// How many bytes the driver may read from a socket.
    pub fn room(&self, socket: Socket) -> usize {
        self.sockets.get(&socket).map_or(0, EdgeConnection::room)
    }

    /// Handles bytes read from a socket. An empty slice marks the end of the input.
    pub fn read(&mut self, socket: Socket, bytes: &[u8]) {
        self.outbox.extend(self.sockets.get_mut(&socket).map(|carried| carried.read(bytes)));
    }

    /// Records that the driver has written this many more bytes to a socket.
    pub fn written(&mut self, socket: Socket, count: usize) {
        self.outbox
            .extend(self.sockets.get_mut(&socket).and_then(|carried| carried.written(count)));
        self.conclude(socket);
    }

    /// Forgets a socket that is broken or closed.
    pub fn forget(&mut self, socket: Socket) {
        self.outbox.extend(self.sockets.remove(&socket).map(|_| Up::Stream(socket, Signal::Reset)));
    }

    fn receive(&mut self, link: LinkId, body: Body) {
        let Some(state) = self.links.get_mut(&link) else { return };
        state.silence = Silence::default();
        match body {
            Body::State(replica_state) => {
                state.replica_state = replica_state;
                if let ReplicaState::Primary { epoch, run } = replica_state {
                    self.learn(epoch, run);
                }
                self.reroute();
            }
            Body::Down(epoch, items) if epoch == self.newest.0 => {
                items.into_iter().for_each(|item| self.deliver(item));
            }
            _ => {}
        }
    }

    /// Records a primary's epoch and run. If the guest has restarted, its earlier connections are
    /// reset, because it has no state for them.
    fn learn(&mut self, epoch: Epoch, run: Epoch) {
        if run > self.newest.1 {
            let lost = self.sockets.extract_if(..=self.last_announced, |_, _| true);
            self.effects.extend(lost.map(|(socket, _)| EdgeEffect::Abort(socket)));
            self.printed = 0;
        }
        self.newest = self.newest.max((epoch, run));
    }

    fn reroute(&mut self) {
        let (epoch, run) = self.newest;
        let find = |wanted| {
            self.links.iter().find(|(_, it)| it.replica_state == wanted).map(|(id, _)| *id)
        };
        let backup = find(ReplicaState::Backup { epoch });
        let route = find(ReplicaState::Primary { epoch, run }).map(|primary| Route {
            epoch,
            primary,
            backup,
        });
        if std::mem::replace(&mut self.route, route) != route && route.is_some() {
            let sockets =
                self.sockets.iter().map(|(socket, it)| (*socket, it.received())).collect();
            self.outbox = vec![Up::Resume { sockets, reaches_backup: backup.is_some() }];
            self.sockets.values_mut().for_each(|carried| carried.repeat(&mut self.outbox));
        }
    }

    fn deliver(&mut self, item: Down) {
        match item {
            Down::Stream(socket, Signal::Reset) => {
                self.effects.push(EdgeEffect::Abort(socket));
                self.forget(socket);
            }
            Down::Stream(socket, signal) => {
                self.sockets.entry(socket).and_modify(|it| it.deliver(signal, &mut self.effects));
                self.conclude(socket);
            }
            Down::Dial => self.effects.push(EdgeEffect::DialUpstream),
            Down::Print(offset, bytes) => {
                let new = continuation(self.printed.max(offset), offset, &bytes);
                self.printed = self.printed.max(offset.saturating_add(bytes.len() as u64));
                self.effects.extend(new.map(EdgeEffect::Print));
            }
        }
    }

    fn conclude(&mut self, socket: Socket) {
        let end = self.sockets.get_mut(&socket).and_then(EdgeConnection::take_end);
        if let Some(EdgeEffect::Release(_)) = end {
            self.forget(socket);
        }
        self.effects.extend(end);
    }
}
