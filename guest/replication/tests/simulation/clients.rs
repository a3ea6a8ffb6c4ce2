//! An edge with simulated clients that check every byte they receive.

use std::collections::BTreeMap;

use quorate_contracts::{NodeId, WireFormat, WireReader};
use quorate_guest_sim::Network;
use quorate_guests::Peer;
use quorate_replication::{Edge, EdgeEffect, EdgeId, Socket};

use crate::model::Reply;

const CLIENTS: usize = 2;

/// The guest's hash after each reply of each run, as observed by the clients.
pub(crate) type History = BTreeMap<(u64, u64), u64>;

#[derive(Default)]
struct Client {
    /// The bytes that have been sent but not echoed yet.
    expected: Vec<u8>,
    unparsed: Vec<u8>,
    /// Output that the edge still counts as unwritten.
    pending: usize,
    is_finished: bool,
}

pub(crate) struct Clients {
    pub(crate) is_active: bool,
    pub(crate) resets: u64,
    pub(crate) console: Vec<u8>,
    place: (NodeId, Peer),
    edge: Edge,
    clients: BTreeMap<Socket, Client>,
}

impl Clients {
    pub(crate) fn new(place: (NodeId, Peer), nodes: &[NodeId]) -> Self {
        let mut edge = Edge::new(EdgeId(place.0.0));
        edge.set_nodes(nodes.to_vec());
        Self {
            is_active: true,
            resets: 0,
            console: Vec::new(),
            place,
            edge,
            clients: BTreeMap::new(),
        }
    }

    pub(crate) fn is_done(&self) -> bool {
        self.clients.is_empty()
    }

    pub(crate) fn step(&mut self, network: &mut Network, history: &mut History) {
        while let Some((link, event)) = network.receive(self.place.0) {
            self.edge.link(link, event);
        }
        if network.now_ms % 100 == self.place.0.0 {
            self.edge.tick();
        }
        self.execute(network, history);
        if self.is_active && self.clients.len() < CLIENTS {
            let peer = (self.place.1 != Peer::Remote).then(Default::default);
            self.clients.insert(self.edge.open(false, peer), Client::default());
        }
        self.clients
            .retain(|socket, client| client.act(*socket, &mut self.edge, network, self.is_active));
        self.execute(network, history);
    }

    fn execute(&mut self, network: &mut Network, history: &mut History) {
        for effect in self.edge.effects() {
            match effect {
                EdgeEffect::Send(link, message) => network.send(link, &message),
                EdgeEffect::Close(link) => network.close(link),
                EdgeEffect::Dial(node) => network.dial(self.place.0, self.place.1, node),
                EdgeEffect::DialUpstream | EdgeEffect::Print(_) if self.place.1 == Peer::Remote => {
                    panic!("Remote edges: one was trusted with {effect:?}");
                }
                EdgeEffect::DialUpstream => _ = self.edge.open(true, None),
                EdgeEffect::Print(bytes) => self.console.extend(bytes),
                EdgeEffect::Write(socket, bytes) => {
                    _ = self.clients.entry(socket).and_modify(|it| it.check(&bytes, history))
                }
                EdgeEffect::Release(socket) => {
                    let missing = self.clients.remove(&socket).map_or(0, |it| it.expected.len());
                    assert!(
                        missing == 0,
                        "Exactly once: a connection closed {missing} bytes early"
                    );
                }
                EdgeEffect::Abort(socket) => {
                    self.resets += u64::from(self.clients.remove(&socket).is_some())
                }
                EdgeEffect::Read(_) | EdgeEffect::Finish(_) => {}
            }
        }
    }
}

impl Client {
    /// Runs one step of the client, and returns whether it is still connected.
    fn act(
        &mut self,
        socket: Socket,
        edge: &mut Edge,
        network: &mut Network,
        is_active: bool,
    ) -> bool {
        // Most clients never disconnect early, because that would hide a stalled connection.
        if is_active && socket.0.is_multiple_of(4) && network.one_in(1_000) {
            edge.forget(socket);
            return false;
        }
        if self.pending > 0 && network.one_in(3) {
            edge.written(socket, std::mem::take(&mut self.pending));
        }
        if !self.is_finished && edge.room(socket) > 0 && network.one_in(10) {
            self.is_finished = !is_active || network.one_in(150);
            let size = match network.random.below(200) {
                _ if self.is_finished => 0,
                0 => 300_000,
                1..10 => 10_000,
                size => size as usize,
            };
            let mut bytes = network.random.next_u64().to_be_bytes()[1..].repeat(size.div_ceil(7));
            bytes.truncate(edge.room(socket));
            self.expected.extend(&bytes);
            edge.read(socket, &bytes);
        }
        true
    }

    fn check(&mut self, bytes: &[u8], history: &mut History) {
        self.pending += bytes.len();
        self.unparsed.extend(bytes);
        loop {
            let mut input = WireReader::from_slice(&self.unparsed);
            let Ok(Reply { run, number, hashes, echo }) = Reply::decode(&mut input) else { return };
            self.unparsed = input.rest().to_vec();
            assert!(
                self.expected.starts_with(&echo),
                "Exactly once: reply {number} has the wrong bytes"
            );
            self.expected.drain(..echo.len());
            for (number, hash) in [(number.wrapping_sub(1), hashes.0), (number, hashes.1)] {
                let seen = *history.entry((run, number)).or_insert(hash);
                assert!(seen == hash, "One history: clients saw two states after reply {number}");
            }
        }
    }
}
