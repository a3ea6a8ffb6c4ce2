//! The connections between data nodes. They obey the cluster's partitions, and their faults are rarer
//! than those of Raft's messages, so that uploads of many pieces still finish.

use std::rc::Rc;
use std::time::Duration;

use quorate_contracts::{NodeId, Time};
use quorate_files::{Input, Message};
use quorate_sim::Cluster;

use super::deployment::{Deployment, Event, address};
use super::io::{Connection, Reader};

pub(super) enum ConnectionEvent {
    Accept(Rc<Connection>),
    Arrive(Rc<Connection>, Message),
    /// A late or duplicate message, which arrives even if its connection has ended.
    Stray(NodeId, Message),
    ReaderClosed(Rc<Connection>),
    WriterClosed(Rc<Connection>),
}

use ConnectionEvent::{Accept, Arrive, ReaderClosed, Stray, WriterClosed};

/// Describes a chunkserver's message for the player, which has lanes only for voters.
fn chunk_message(message: &Message) -> String {
    let fields = format!("{message:?}");
    let name = fields.trim_start_matches("Message { head: ").split(' ').next().unwrap_or_default();
    format!("Chunk{name} {} B", message.encode().1.len())
}

impl Deployment {
    /// Returns the connections from and to a node.
    pub(super) fn connections(&self, node: NodeId) -> Vec<Rc<Connection>> {
        self.connections.iter().filter(|it| it.from == node || it.to == node).cloned().collect()
    }

    /// Tells the writer that its connection has failed, and possibly the reader too.
    pub(super) fn reset(
        &mut self,
        cluster: &mut Cluster,
        connection: Rc<Connection>,
        tells_reader: bool,
    ) {
        let at = self.after(cluster, 3);
        if tells_reader {
            let at = at.max(connection.last_arrival.get());
            self.notify(cluster, at, connection.to, ReaderClosed(connection.clone()));
        }
        self.notify(cluster, at, connection.from, WriterClosed(connection));
    }

    fn notify(&self, cluster: &mut Cluster, at: Time, node: NodeId, event: ConnectionEvent) {
        self.post(cluster, at, node, Event::Connection(event));
    }

    pub(super) fn on_connection(
        &mut self,
        cluster: &mut Cluster,
        node: NodeId,
        event: ConnectionEvent,
    ) {
        match event {
            Accept(it) => {
                self.drive(node, |driver, _| driver.accept(it.from, || Reader::new(it)));
            }
            Arrive(it, _) if !it.has_reader.get() => self.reset(cluster, it, false),
            Arrive(it, message) => {
                let are_voters = !cluster.is_worker(it.from) && !cluster.is_worker(node);
                if are_voters && !message.is_control() {
                    cluster.trace_message(it.from, node, || chunk_message(&message));
                }
                self.input(node, Input::Received(it.from, message));
            }
            Stray(from, message) => self.input(node, Input::Received(from, message)),
            ReaderClosed(it) if it.has_reader.get() => {
                self.drive(node, |driver, _| driver.reader_closed(it.from));
            }
            WriterClosed(it) if it.has_writer.get() => {
                self.drive(node, |driver, _| driver.writer_closed(it.to));
            }
            ReaderClosed(_) | WriterClosed(_) => {}
        }
    }

    fn is_cut(&self, cluster: &Cluster, from: NodeId, to: NodeId) -> bool {
        self.hosts[&from].is_isolated || self.hosts[&to].is_isolated || cluster.is_cut(from, to)
    }

    /// Opens a connection. If the other node cannot be reached, the attempt fails within a second.
    pub(super) fn connect(
        &mut self,
        cluster: &mut Cluster,
        connection: Rc<Connection>,
        dialled: &str,
        delay: Duration,
    ) {
        let Connection { from, to, .. } = *connection;
        if self.connections.len() < 256 || self.connections.len() == self.connections.capacity() {
            self.connections.retain(|it| it.has_writer.get() || it.has_reader.get());
            self.connections.reserve(self.connections.len());
        }
        self.connections.push(connection.clone());
        let is_misdialled = self.fixed_topology.is_some() && dialled != address(to);
        let fails = self.is_cut(cluster, from, to) || !self.is_up(to) || is_misdialled;
        let at = self.after(cluster, if fails { 1_000 } else { 3 }) + delay;
        connection.last_arrival.set(at);
        if fails {
            self.notify(cluster, at, from, WriterClosed(connection));
        } else {
            self.notify(cluster, at, to, Accept(connection));
        }
    }

    pub(super) fn send(
        &mut self,
        cluster: &mut Cluster,
        connection: Rc<Connection>,
        message: &Message,
    ) {
        let Connection { from, to, .. } = *connection;
        let [is_lost, is_late, is_doubled, is_garbled] =
            [(); 4].map(|()| self.random.chance_ppm(self.message_fault_ppm));
        if is_lost || self.is_cut(cluster, from, to) {
            return;
        }
        let (header, mut payload) = message.encode();
        if message.is_control() {
            self.control.count(header.len());
        } else if !cluster.is_worker(from) && cluster.is_worker(to) {
            self.relayed_bytes += payload.len();
        }
        if is_garbled && let Some((last, rest)) = payload.split_last() {
            payload = [rest, &[last ^ 1]].concat().into();
        }
        let Ok(message) = Message::decode(&header, payload) else { return };
        if is_late || is_doubled {
            let at = self.after(cluster, 3_000);
            self.notify(cluster, at, to, Stray(from, message.clone()));
        }
        if !is_late {
            let at = self.after(cluster, 3).max(connection.last_arrival.get());
            connection.last_arrival.set(at);
            self.notify(cluster, at, to, Arrive(connection, message));
        }
    }
}
