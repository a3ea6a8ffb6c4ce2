//! Chooses the replica that serves a gateway's clients.
//!
//! A replica becomes the current one with its first heartbeat. When its heartbeats stop, the gateway dials a
//! candidate, whose heartbeats say whether the chain has removed the current replica. So a replica that is
//! only busy keeps its clients, for up to `SILENT_TICKS_MAX` ticks.
//!
//! The node's own replica is dialled first. Once that serves again after a failure, the gateway
//! returns to it at a moment when no client would notice.

use std::time::Duration;

use bytes::Bytes;
use quorate_contracts::{NodeId, Time, WireFormat};

use super::{Actions, GatewayAction};
use crate::frames::{Frames, NO_CLIENT, OutputWindow, ToReplica, push_frame};
use crate::{ConnectionId, Response};

/// The ids of links begin here, far above those of the driver's clients.
const FIRST_ID: u64 = 1 << 62;
/// The links to each shard have this many ids.
const IDS_PER_SHARD: u64 = 1 << 48;
const REDIAL_AFTER: Duration = Duration::from_millis(50);
/// After this many ticks without a heartbeat, another replica is dialled. The timeout counts ticks instead of
/// time, so that a stall of this process does not make the replica look dead.
const SUSPECT_AFTER_TICKS: u32 = 4;
/// After this many ticks without any input, the gateway leaves a replica even if it is still in the chain.
const SILENT_TICKS_MAX: u32 = 40;
const TICKS_PER_HEARTBEAT: u32 = 4;
/// How many ticks a link stays open without a client.
const LINGER_TICKS: u32 = 8;
/// How often a gateway tries to return to its node's own replica.
const RETURN_EVERY: Duration = Duration::from_secs(3);

impl ConnectionId {
    /// The shard that a link leads to, or `None` if this is a client's connection.
    pub fn shard(self) -> Option<usize> {
        self.0.checked_sub(FIRST_ID).map(|number| (number / IDS_PER_SHARD) as usize)
    }
}

#[derive(Default)]
pub(super) struct Uplinks {
    pub(super) replicas: Vec<NodeId>,
    /// This node, if it has a replica.
    pub(super) local: Option<NodeId>,
    /// Whether the local replica was the last one to be dialled. If so, the need for another dial means that
    /// it has failed.
    has_dialled_local: bool,
    return_at: Time,
    current: Option<UplinkConnection>,
    candidate: Option<UplinkConnection>,
    /// The round-robin position among the replicas. It starts at a random number, and advances with the
    /// dials.
    turn: usize,
    dials: u64,
    redial_at: Time,
    /// When the link to the last current replica was closed.
    served_at: Time,
    ticks: u32,
    idle_ticks: u32,
}

struct UplinkConnection {
    id: ConnectionId,
    node: NodeId,
    frames: Frames,
    output: Vec<u8>,
    /// The size of the frames whose output the driver has been given.
    delivered_bytes: u64,
    /// The ticks since the last heartbeat, and since the last input.
    ticks_since_heartbeat: u32,
    silent_ticks: u32,
}

impl Uplinks {
    pub(super) fn new(seed: u64, shard: usize) -> Self {
        Self {
            turn: (seed % (1 << 16)) as usize,
            dials: shard as u64 * IDS_PER_SHARD,
            ..Self::default()
        }
    }

    pub(super) fn current(&self) -> Option<ConnectionId> {
        self.current.as_ref().map(|link| link.id)
    }

    pub(super) fn replica(&self) -> Option<NodeId> {
        self.current.as_ref().map(|link| link.node)
    }

    pub(super) fn is_open(&self) -> bool {
        self.current.is_some() || self.candidate.is_some()
    }

    pub(super) fn contains(&self, id: ConnectionId) -> bool {
        self.current.iter().chain(&self.candidate).any(|link| link.id == id)
    }

    fn link(&mut self, id: ConnectionId) -> Option<&mut UplinkConnection> {
        self.current.iter_mut().chain(&mut self.candidate).find(|link| link.id == id)
    }

    /// Since when the gateway has had no replica, or `None` if it has one.
    pub(super) fn unserved_since(&self) -> Option<Time> {
        self.current.is_none().then_some(self.served_at)
    }

    /// Queues a message for the current replica, if there is one.
    pub(super) fn send(&mut self, client: u64, message: &impl WireFormat) {
        self.current.iter_mut().for_each(|link| push_frame(client, message, &mut link.output));
    }

    /// Tells the current replica how much more output the gateway can take, beyond that of earlier rounds.
    pub(super) fn send_room(&mut self, bytes: usize, needed_max: usize) {
        let Some(link) = &self.current else { return };
        let until = link.delivered_bytes + bytes as u64;
        self.send(
            NO_CLIENT,
            &ToReplica::OutputWindow(OutputWindow { until, needed_max: needed_max as u64 }),
        );
    }

    /// Sends the queued frames, at the end of a round.
    pub(super) fn flush(&mut self, out: &mut Actions) {
        self.current.iter_mut().for_each(|link| link.delivered_bytes = link.frames.taken_bytes);
        if let Some(link) = self.current.as_mut().filter(|link| !link.output.is_empty()) {
            let bytes = std::mem::take(&mut link.output);
            out.push(GatewayAction::Respond(Response::Send(link.id, bytes)));
        }
    }

    pub(super) fn push(&mut self, id: ConnectionId, bytes: &[u8]) {
        if let Some(link) = self.link(id) {
            link.silent_ticks = 0;
            link.frames.push(bytes);
        }
    }

    pub(super) fn next_frame(
        &mut self,
        id: ConnectionId,
        bytes_max: usize,
    ) -> Option<(u64, Option<Bytes>)> {
        self.link(id)?.frames.next(bytes_max)
    }

    pub(super) fn close(&mut self, now: Time, id: ConnectionId, out: &mut Actions) {
        if self.current.take_if(|link| link.id == id).is_some() {
            self.served_at = now;
        } else if self.candidate.take_if(|link| link.id == id).is_some() {
            self.redial_at = now + REDIAL_AFTER;
        }
        out.push(GatewayAction::Respond(Response::Close(id)));
    }

    fn close_candidate(&mut self, now: Time, out: &mut Actions) {
        if let Some(id) = self.candidate.as_ref().map(|link| link.id) {
            self.close(now, id, out);
        }
    }

    fn close_current(&mut self, now: Time, out: &mut Actions) {
        self.current().into_iter().for_each(|id| self.close(now, id, out));
    }

    /// Returns whether the link has become the current one.
    pub(super) fn heartbeat(
        &mut self,
        now: Time,
        id: ConnectionId,
        serving: &[NodeId],
        may_move: impl FnOnce() -> bool,
        out: &mut Actions,
    ) -> bool {
        let is_returning = self.candidate.as_ref().is_some_and(|it| Some(it.node) == self.local);
        self.link(id).into_iter().for_each(|link| link.ticks_since_heartbeat = 0);
        if self.current() == Some(id) {
            if !is_returning {
                self.close_candidate(now, out);
            }
        } else if self.replica().is_none_or(|node| !serving.contains(&node))
            || (is_returning && may_move())
        {
            self.close_current(now, out);
            self.current = self.candidate.take();
            return true;
        } else if is_returning {
            self.close_candidate(now, out);
        }
        false
    }

    pub(super) fn tick(&mut self, now: Time, has_clients: bool, out: &mut Actions) {
        self.ticks = self.ticks.wrapping_add(1);
        self.idle_ticks = if has_clients { 0 } else { self.idle_ticks.saturating_add(1) };
        for link in self.current.iter_mut().chain(&mut self.candidate) {
            link.ticks_since_heartbeat = link.ticks_since_heartbeat.saturating_add(1);
            link.silent_ticks += 1;
        }
        if self.ticks.is_multiple_of(TICKS_PER_HEARTBEAT) {
            self.send(NO_CLIENT, &ToReplica::Heartbeat);
        }
        let is_idle = self.idle_ticks > LINGER_TICKS;
        self.has_dialled_local &= !is_idle;
        if is_idle || self.current.as_ref().is_some_and(|it| it.silent_ticks > SILENT_TICKS_MAX) {
            self.close_current(now, out);
        }
        if is_idle
            || self
                .candidate
                .as_ref()
                .is_some_and(|it| it.ticks_since_heartbeat > SUSPECT_AFTER_TICKS)
        {
            self.close_candidate(now, out);
        }
    }

    fn others(&self) -> impl Iterator<Item = NodeId> {
        self.replicas.iter().copied().filter(|node| Some(*node) != self.replica())
    }

    /// The node's own replica, unless that is the current one.
    fn other_local(&self) -> Option<NodeId> {
        self.local.filter(|node| Some(*node) != self.replica())
    }

    fn suspects_failure(&self) -> bool {
        self.current.as_ref().is_none_or(|link| link.ticks_since_heartbeat > SUSPECT_AFTER_TICKS)
    }

    /// When a candidate must be dialled.
    pub(super) fn dial_at(&self, has_clients: bool) -> Option<Time> {
        if !has_clients || self.candidate.is_some() {
            return None;
        }
        match self.suspects_failure() {
            true => self.others().chain(self.other_local()).next().map(|_| self.redial_at),
            false => self.other_local().map(|_| self.return_at),
        }
    }

    pub(super) fn dial(&mut self, now: Time, has_clients: bool, out: &mut Actions) {
        if self.dial_at(has_clients).is_none_or(|at| at > now) {
            return;
        }
        let count = self.others().count();
        let skips_local = self.has_dialled_local && self.suspects_failure() && count > 0;
        let local = if skips_local { None } else { self.other_local() };
        self.has_dialled_local = local.is_some();
        self.return_at = now + RETURN_EVERY;
        self.turn += usize::from(local.is_none());
        self.dials += 1;
        let Some(node) = local.or_else(|| self.others().nth(self.turn % count)) else { return };
        let id = ConnectionId(FIRST_ID + self.dials);
        let (frames, output, ticks_since_heartbeat, silent_ticks) = Default::default();
        self.candidate = Some(UplinkConnection {
            id,
            node,
            frames,
            output,
            delivered_bytes: 0,
            ticks_since_heartbeat,
            silent_ticks,
        });
        out.push(GatewayAction::Dial(id, node));
    }
}
