//! Backpressure for large requests and large replies. When memory is scarce they take turns, so that many
//! slow clients do not push each other over the limits of `buffers`. Small ones never wait. A *sender* is a
//! connection that has a turn to send a large request.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use quorate_contracts::{ServiceOutput, Time};

use super::connection::Wait;
use super::executor::{Stop, Turn};
use super::{ConnectionId, Outputs, Response, Server};
use crate::allowance::ALLOWANCE_MAX;
use crate::request::Requests;

/// A request or a reply of at most this size is small.
const SMALL_BYTES: usize = 16 << 10;
/// How long a client may send nothing while others wait for their turn.
const STALL_MAX: Duration = Duration::from_secs(5);
/// Each received byte postpones a sender's stall deadline by this much. This is twice what a byte takes at 1
/// kB/s.
const TIME_PER_BYTE: Duration = Duration::from_millis(2);

#[derive(Default)]
pub(super) struct Backpressure {
    /// The connections that may finish their request although input is scarce. A turn lasts until
    /// the request has run, because only that frees its memory.
    senders: BTreeMap<ConnectionId, Sender>,
    /// The connections that are not read until they become senders.
    queue: VecDeque<ConnectionId>,
    /// How much more output the driver can take, if it has reported that.
    reply_room: Option<usize>,
    /// The replies that wait for room, oldest first.
    replies: Vec<WaitingReply>,
    awaits_room: bool,
}

pub(super) struct WaitingReply {
    pub(super) connection: ConnectionId,
    pub(super) bytes: usize,
}

struct Sender {
    /// The stream offsets at which the request begins, and up to which it has arrived.
    begin: u64,
    received_until: u64,
    expected_bytes: usize,
    /// When the sender counts as stalled, or `None` while its request waits for the server.
    stalls_at: Option<Time>,
}

impl Sender {
    fn new(requests: &Requests, stalls_at: Option<Time>) -> Self {
        Self {
            begin: requests.consumed(),
            received_until: requests.end(),
            expected_bytes: requests.expected_bytes(),
            stalls_at,
        }
    }
}

impl Backpressure {
    pub(super) fn count_output(&mut self, bytes: usize) {
        self.reply_room = self.reply_room.map(|room| room.saturating_sub(bytes));
    }
}

impl Turn<'_> {
    /// Decides whether the rest of a large request may be read.
    pub(super) fn pace_input(&mut self) {
        let now = self.server.now;
        let allowance = self.server.allowance_of(self.connection);
        let connection = &mut *self.connection;
        let is_scarce = self.server.is_input_scarce();
        if is_scarce {
            connection.requests.compact();
        }
        let requests = &connection.requests;
        // A client can prolong these waits indefinitely, so it must not hold a turn during them.
        let needs_turn = requests.known_bytes() > SMALL_BYTES.min(allowance)
            && !matches!(connection.wait, Wait::Blocked | Wait::Writable | Wait::OutputWindow);
        let is_arriving = connection.wait == Wait::Nothing;
        let Backpressure { senders, queue, .. } = &mut self.server.backpressure;
        match senders.get_mut(&connection.id) {
            Some(sender) if needs_turn && sender.begin == requests.consumed() => {
                let bytes = u32::try_from(requests.end() - sender.received_until);
                let earned = TIME_PER_BYTE * bytes.unwrap_or(u32::MAX);
                let latest = now + STALL_MAX;
                let stalls_at = (sender.stalls_at.unwrap_or(latest) + earned).clamp(now, latest);
                *sender = Sender::new(requests, is_arriving.then_some(stalls_at));
                return;
            }
            Some(_) => _ = senders.remove(&connection.id),
            None => {}
        }
        // A request that has fully arrived without a turn becomes a sender, ahead of any that ask for a turn
        // later.
        if needs_turn && !is_arriving && queue.is_empty() {
            senders.insert(connection.id, Sender::new(requests, None));
        }
        // A turn lets the rest of the request arrive at once, instead of in steps of a small allowance.
        let needs_room = allowance < ALLOWANCE_MAX && requests.expected_bytes() > allowance;
        let must_wait =
            needs_turn && is_arriving && (is_scarce || needs_room || connection.awaits_turn);
        match (std::mem::replace(&mut connection.awaits_turn, must_wait), must_wait) {
            (false, true) => queue.push_back(connection.id),
            (true, false) => queue.retain(|id| *id != connection.id),
            _ => {}
        }
    }

    /// The largest input window that this relayed client may be granted.
    pub(super) fn window_bytes_max(&self) -> usize {
        let sender = self.server.backpressure.senders.get(&self.connection.id);
        let expected_bytes = sender.map_or(0, |it| it.expected_bytes.min(ALLOWANCE_MAX));
        self.server.allowance_of(self.connection).max(expected_bytes)
    }

    /// Takes back the reply to a read, which begins at `start`, if the driver or the client's gateway
    /// has no room for it. The read runs again once there is room.
    pub(super) fn require_room_for_reply(&mut self, start: usize) -> Result<(), Stop> {
        let reply = &mut self.connection.reply.bytes;
        let bytes = reply.len() - start;
        if bytes <= SMALL_BYTES {
            return Ok(());
        }
        let pressure = &mut self.server.backpressure;
        let waiting = WaitingReply { connection: self.connection.id, bytes };
        if pressure.reply_room.is_none_or(|room| reply.len() <= room) {
            let relay = self.connection.relay.as_deref();
            if relay.is_none_or(|relay| self.server.gateways.take_room(relay, waiting)) {
                return Ok(());
            }
        } else {
            pressure.replies.push(waiting);
            if !std::mem::replace(&mut pressure.awaits_room, true) {
                self.out.push(ServiceOutput::Reply(Response::AwaitRoom));
            }
        }
        reply.truncate(start);
        reply.shrink_to_fit();
        Err(Stop::Wait(Wait::OutputWindow))
    }
}

impl Server {
    /// Gives turns to waiting clients, as long as their requests fit. One client may always have a turn.
    pub(super) fn admit_senders(&mut self) {
        let is_scarce = self.is_input_scarce();
        let Self { backpressure: Backpressure { senders, queue, .. }, connections, .. } = self;
        if queue.is_empty() && !is_scarce {
            return;
        }
        senders.retain(|id, _| connections.contains_key(id));
        let room =
            (self.config.limits.buffer_bytes / 8 * 7).saturating_sub(self.buffers.input_bytes);
        let mut promised = senders.values().map(|it| it.expected_bytes).sum::<usize>();
        // Other input may have taken the room since it was promised.
        while promised > room
            && let Some(bytes) = self.suspend_sender()
        {
            promised -= bytes;
        }
        while let Some(&id) = self.backpressure.queue.front() {
            if let Some(connection) = self.connections.get(&id) {
                let sender = Sender::new(&connection.requests, Some(self.now + STALL_MAX));
                promised += sender.expected_bytes;
                if promised > room && !self.backpressure.senders.is_empty() {
                    return;
                }
                self.backpressure.senders.insert(id, sender);
                self.update(id, |connection| connection.awaits_turn = false);
            }
            self.backpressure.queue.pop_front();
        }
    }

    /// Moves the sender with the most left to send to the front of the queue, unless it is the only
    /// one. Returns the bytes that it was promised.
    fn suspend_sender(&mut self) -> Option<usize> {
        let Backpressure { senders, queue, .. } = &mut self.backpressure;
        let arriving = senders.iter().filter(|(_, it)| it.stalls_at.is_some() && senders.len() > 1);
        let (bytes, id) = arriving.map(|(id, it)| (it.expected_bytes, *id)).max()?;
        senders.remove(&id);
        queue.push_front(id);
        self.update(id, |connection| connection.awaits_turn = true);
        Some(bytes)
    }

    /// Disconnects the senders that have stalled while others wait for a turn. `delay` is how late this check
    /// runs. The server has read nothing in that time, so it does not count as a stall.
    pub(super) fn close_stalled_senders(&mut self, delay: Duration) {
        let Backpressure { senders, queue, .. } = &mut self.backpressure;
        senders.retain(|id, _| self.connections.contains_key(id));
        let now = self.now;
        for at in senders.values_mut().filter_map(|it| it.stalls_at.as_mut()) {
            *at = (*at + delay).min(now + STALL_MAX);
        }
        let has_stalled = |it: &Sender| it.stalls_at.is_some_and(|at| at <= now);
        let stalled = senders.iter().filter(|(_, it)| has_stalled(it) && !queue.is_empty());
        for id in stalled.map(|(id, _)| *id).collect::<Vec<_>>() {
            let error = self.input_refusal();
            self.update(id, |connection| connection.fail_or_close(&error));
        }
    }

    /// Resumes the reads whose replies fit in the room that the driver has reported.
    pub(super) fn set_reply_room(&mut self, bytes: usize, out: &mut Outputs) {
        let mut room = bytes.saturating_sub(self.buffers.output_bytes);
        self.backpressure.reply_room = Some(room);
        for reply in std::mem::take(&mut self.backpressure.replies) {
            if reply.bytes <= room {
                room -= reply.bytes;
                self.update(reply.connection, |connection| connection.resume(Wait::OutputWindow));
            } else if self.connections.contains_key(&reply.connection) {
                self.backpressure.replies.push(reply);
            }
        }
        self.backpressure.awaits_room = !self.backpressure.replies.is_empty();
        if self.backpressure.awaits_room {
            out.push(ServiceOutput::Reply(Response::AwaitRoom));
        }
    }
}
