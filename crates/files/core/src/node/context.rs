//! The state that all parts of a data node share during a step.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use bytes::Bytes;
use quorate_contracts::{NodeId, Time};

use super::io::Output;
use crate::config::Config;
use crate::health::Counters;
use crate::link::{Call, ToMaster};
use crate::message::{Head, Message, Route};
use crate::piece::Piece;
use crate::reed_solomon::Codec;

#[derive(Default)]
pub(super) struct Context {
    pub(super) node: NodeId,
    pub(super) config: Config,
    pub(super) now: Time,
    pub(super) out: Vec<Output>,
    /// Messages that this node has sent to itself. They are handled before the step ends.
    pub(super) loopback: VecDeque<Message>,
    pub(super) counters: Counters,
    pub(super) codec: Codec,
    /// Nodes that have sent nothing since their connection broke, each with the time at which it broke.
    pub(super) lost: BTreeMap<NodeId, Time>,
    /// When each node last failed a write or was too slow.
    pub(super) blamed: BTreeMap<NodeId, Time>,
    /// The last serial number issued. It starts at a random value, so that replies from before a
    /// restart do not match new requests.
    pub(super) last_serial: u64,
}

impl Context {
    pub(super) fn serial(&mut self) -> u64 {
        self.last_serial += 1;
        self.last_serial
    }

    /// The timer resolution, which is also used as the retry delay.
    pub(super) fn tick(&self) -> Duration {
        self.config.heartbeat / 20
    }

    pub(super) fn send(&mut self, to: NodeId, head: Head, payload: Bytes) {
        let message = Message { head, payload };
        if to == self.node {
            self.loopback.push_back(message);
        } else {
            self.out.push(Output::Send(to, message));
        }
    }

    pub(super) fn send_head(&mut self, to: NodeId, head: Head) {
        self.send(to, head, Bytes::new());
    }

    /// Sends a piece to the next server of its chain, if there is one.
    pub(super) fn pass_on(&mut self, route: &Route, piece: &Piece) {
        let Some((next, rest)) = route.rest.split_first() else { return };
        let Piece { offset, sums, tail, bytes } = piece.clone();
        let route = Route { rest: rest.to_vec(), ..*route };
        self.send(*next, Head::Append { route, offset, sums, tail }, bytes);
    }

    pub(super) fn call(&mut self, call: Call) {
        self.out.push(Output::Master(ToMaster(call)));
    }

    pub(super) fn warn(&mut self, text: String) {
        self.out.push(Output::Warning(text));
    }

    pub(super) fn disk_name(&self, disk: usize) -> String {
        self.config.disk_names.get(disk).cloned().unwrap_or_else(|| disk.to_string())
    }

    pub(super) fn blame(&mut self, node: NodeId) {
        self.blamed.insert(node, self.now);
    }

    /// Whether a node is disconnected or has failed recently. A failure is remembered until the
    /// masters have had time to detect it themselves.
    pub(super) fn suspects(&self, node: NodeId) -> bool {
        let is_recent = |at: &Time| self.now.since(*at) < self.config.stale_after;
        self.lost.contains_key(&node) || self.blamed.get(&node).is_some_and(is_recent)
    }

    /// Forgets the failures that the masters have had time to detect. Suspicions must expire by time, because
    /// two nodes exchange messages only while they have data for each other, so a message that clears one
    /// might never arrive.
    pub(super) fn forget_failures(&mut self) {
        for failures in [&mut self.lost, &mut self.blamed] {
            failures.retain(|_, at| self.now.since(*at) < self.config.stale_after);
        }
    }

    /// The nodes to avoid, ordered from least to most suspect.
    pub(super) fn avoided(&self) -> Vec<NodeId> {
        let blamed = self.blamed.keys().filter(|node| !self.lost.contains_key(node));
        let mut nodes: Vec<NodeId> = blamed.chain(self.lost.keys()).copied().collect();
        nodes.retain(|node| self.suspects(*node));
        nodes.sort_by_key(|node| (self.lost.contains_key(node), self.blamed.get(node)));
        nodes
    }
}

/// The time needed to transfer `bytes` at `rate` bytes per second.
pub(super) fn pace(bytes: usize, rate: u64) -> Duration {
    Duration::from_nanos(bytes as u64 * 1_000_000_000 / rate.max(1))
}

/// Concatenates buffers. A single buffer is returned without copying.
pub(super) fn join(parts: &[Bytes]) -> Bytes {
    if let [only] = parts { only.clone() } else { parts.concat().into() }
}
