//! A node's data connections. Each carries messages in one direction. It is opened by the first
//! message and closed when it is idle, so their number depends on the work and not on the cluster.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use quorate_contracts::{NodeId, Time};

use crate::config::Config;
use crate::driver::DataIo;
use crate::message::{Head, Message};
use crate::topology::Topology;

/// Messages to a node are dropped once this many bytes are queued for it.
const BACKLOG_BYTES_MAX: usize = 128 << 20;
const REDIAL_PAUSE: Duration = Duration::from_millis(20);
/// With more outgoing connections than this, the idle timeout drops to a tenth of the heartbeat interval.
const WRITERS_MAX: usize = 32;

struct Outgoing<W> {
    writer: W,
    used: Time,
    /// Whether the last message was a `Goodbye`. If so, the closing of the connection is not a failure.
    is_ending: bool,
}

pub(crate) struct Connections<I: DataIo> {
    pub(crate) topology: Arc<Topology>,
    idle_after: Duration,
    tick: Duration,
    /// Each incoming connection, with the time of its last message.
    readers: BTreeMap<NodeId, (I::Reader, Option<Time>)>,
    writers: BTreeMap<NodeId, Outgoing<I::Writer>>,
    /// When the reconnect backoff for each failed connection ends, or `None` until a round starts the
    /// backoff.
    pauses: BTreeMap<NodeId, Option<Time>>,
    scanned: Time,
}

impl<I: DataIo> Connections<I> {
    pub(crate) fn new(config: &Config) -> Self {
        let (topology, readers, writers, pauses) = Default::default();
        let idle_after = config.idle_after;
        let tick = config.heartbeat / 10;
        Self { topology, idle_after, tick, readers, writers, pauses, scanned: Time::ZERO }
    }

    pub(crate) fn count(&self) -> usize {
        self.readers.len() + self.writers.len()
    }

    /// Closes the connections of removed nodes. Returns the nodes whose address has changed.
    pub(crate) fn set_topology(&mut self, topology: Arc<Topology>) -> Vec<NodeId> {
        self.readers.retain(|node, _| topology.nodes.contains_key(node));
        self.writers.retain(|node, _| topology.nodes.contains_key(node));
        let old = std::mem::replace(&mut self.topology, topology);
        let has_moved =
            |node: &NodeId| old.nodes[node].address != self.topology.nodes[node].address;
        self.writers.keys().copied().filter(has_moved).collect()
    }

    /// Starts to read from a node's new connection. Returns whether that replaces an older one.
    pub(crate) fn accept(
        &mut self,
        node: NodeId,
        start_reading: impl FnOnce() -> I::Reader,
    ) -> bool {
        let is_known = self.topology.nodes.contains_key(&node);
        is_known && self.readers.insert(node, (start_reading(), None)).is_some()
    }

    pub(crate) fn heard(&mut self, node: NodeId) {
        self.readers.entry(node).and_modify(|(_, heard)| *heard = None);
    }

    /// Closes the connection from a node. Returns whether there was one.
    pub(crate) fn close_reader(&mut self, node: NodeId) -> bool {
        self.readers.remove(&node).is_some()
    }

    /// Closes the connection to a node. Returns whether messages may have been lost.
    pub(crate) fn close_writer(&mut self, node: NodeId) -> bool {
        let has_failed = self.writers.remove(&node).is_some_and(|it| !it.is_ending);
        if has_failed {
            self.pauses.insert(node, None);
        }
        has_failed
    }

    /// Starts the reconnect backoff if the connection to `node` has just failed, and returns the remaining
    /// delay.
    pub(crate) fn pause(&mut self, now: Time, node: NodeId) -> Duration {
        let end = self.pauses.get_mut(&node).map(|end| *end.get_or_insert(now + REDIAL_PAUSE));
        end.map_or(Duration::ZERO, |end| end.since(now))
    }

    /// Queues a message, and connects if necessary. Returns false if the message is dropped.
    pub(crate) fn send(&mut self, now: Time, to: NodeId, message: Message, io: &mut I) -> bool {
        if self.writers.get(&to).is_none_or(|it| it.is_ending) {
            let delay = self.pause(now, to);
            let Some(info) = self.topology.nodes.get(&to) else { return false };
            self.writers.remove(&to);
            let writer = io.connect(to, &info.address, delay);
            self.writers.insert(to, Outgoing { writer, used: now, is_ending: false });
        }
        let has_room = |it: &&mut Outgoing<_>| io.backlog(&it.writer) < BACKLOG_BYTES_MAX;
        let Some(outgoing) = self.writers.get_mut(&to).filter(has_room) else { return false };
        outgoing.used = now;
        outgoing.is_ending = message.head == Head::Goodbye;
        io.write(&outgoing.writer, message);
        true
    }

    /// Connects to `node` and sends only a `Goodbye`. The incoming connection makes that node start its data
    /// path.
    pub(crate) fn greet(&mut self, now: Time, node: NodeId, io: &mut I) {
        if !self.writers.contains_key(&node) {
            self.send(now, node, goodbye(), io);
        }
    }

    fn is_crowded(&self) -> bool {
        self.writers.len() > WRITERS_MAX
    }

    /// The time of the next scan for idle connections. A node with at most `WRITERS_MAX` outgoing connections
    /// needs no timer, because it scans when it wakes for its heartbeats.
    pub(crate) fn deadline(&self) -> Option<Time> {
        self.is_crowded().then_some(self.scanned + self.tick)
    }

    /// Ends the idle connections.
    pub(crate) fn close_idle(&mut self, now: Time, io: &mut I) {
        if now < self.scanned + self.tick {
            return;
        }
        self.scanned = now;
        self.pauses.retain(|_, end| end.is_none_or(|end| now < end));
        // A live peer sends `Goodbye` on an idle connection, so a peer that stays silent for this long is
        // gone.
        self.readers.retain(|_, (_, heard)| now < *heard.get_or_insert(now) + self.idle_after * 3);
        let idle_after = if self.is_crowded() { self.tick } else { self.idle_after };
        self.writers.retain(|_, it| !it.is_ending || now < it.used + self.idle_after);
        for it in
            self.writers.values_mut().filter(|it| !it.is_ending && it.used + idle_after <= now)
        {
            if io.backlog(&it.writer) == 0 {
                io.write(&it.writer, goodbye());
                it.used = now;
                it.is_ending = true;
            }
        }
    }
}

fn goodbye() -> Message {
    Message { head: Head::Goodbye, payload: Bytes::new() }
}
