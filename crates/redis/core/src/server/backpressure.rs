//! Makes large requests and large replies take turns when memory is scarce, so that many slow clients
//! do not push each other over the limits of `buffers`. Small ones never wait.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use quorate_contracts::{ServiceOutput, Time};

use super::connection::Wait;
use super::executor::{Stop, Turn};
use super::{ConnectionId, Outputs, Response, Server};

/// A request or a reply of at most this size is small.
const SMALL_BYTES: usize = 16 << 10;
/// How long a client may send nothing while others wait for their turn.
const STALL_MAX: Duration = Duration::from_secs(5);
/// The time that a client earns with each byte. This is twice what a byte takes at 1 kB/s.
const TIME_PER_BYTE: Duration = Duration::from_millis(2);

#[derive(Default)]
pub(super) struct Backpressure {
    /// The connections that may finish their request although input is scarce.
    senders: BTreeMap<ConnectionId, Sender>,
    /// The connections that are not read until they become senders.
    queue: VecDeque<ConnectionId>,
    /// How much more output the driver can take, if it has said so.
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
    missing_bytes: usize,
    stalls_at: Time,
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
        let connection = &mut *self.connection;
        let requests = &connection.requests;
        let is_large = requests.missing_bytes() > 0
            && requests.len() + requests.missing_bytes() > SMALL_BYTES
            && connection.wait == Wait::Nothing;
        let is_scarce = self.server.is_input_scarce();
        let Backpressure { senders, queue, .. } = &mut self.server.backpressure;
        match senders.get_mut(&connection.id) {
            Some(sender) if is_large && sender.begin == requests.consumed() => {
                let bytes = u32::try_from(requests.end() - sender.received_until);
                let earned = TIME_PER_BYTE * bytes.unwrap_or(u32::MAX);
                sender.stalls_at = (sender.stalls_at + earned).clamp(now, now + STALL_MAX);
                sender.received_until = requests.end();
                sender.missing_bytes = requests.missing_bytes();
                return;
            }
            Some(_) => _ = senders.remove(&connection.id),
            None => {}
        }
        let must_wait = is_large && (is_scarce || connection.awaits_turn);
        match (std::mem::replace(&mut connection.awaits_turn, must_wait), must_wait) {
            (false, true) => queue.push_back(connection.id),
            (true, false) => queue.retain(|id| *id != connection.id),
            _ => {}
        }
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
        Err(Stop::Wait(Wait::Room))
    }
}

impl Server {
    /// Lets waiting clients send, as far as their requests fit. One may always send.
    pub(super) fn admit_senders(&mut self) {
        let Self { backpressure: Backpressure { senders, queue, .. }, connections, .. } = self;
        if queue.is_empty() {
            return;
        }
        senders.retain(|id, _| connections.contains_key(id));
        let mut promised = senders.values().map(|it| it.missing_bytes).sum::<usize>();
        while let Some(&id) = self.backpressure.queue.front() {
            if let Some(connection) = self.connections.get(&id) {
                let requests = &connection.requests;
                promised += requests.missing_bytes();
                let fits =
                    self.buffers.input_bytes + promised <= self.config.limits.buffer_bytes / 8 * 7;
                if !fits && !self.backpressure.senders.is_empty() {
                    return;
                }
                let sender = Sender {
                    begin: requests.consumed(),
                    received_until: requests.end(),
                    missing_bytes: requests.missing_bytes(),
                    stalls_at: self.now + STALL_MAX,
                };
                self.backpressure.senders.insert(id, sender);
                self.update(id, |connection| connection.awaits_turn = false);
            }
            self.backpressure.queue.pop_front();
        }
    }

    /// Disconnects the clients that keep others waiting, and send nothing.
    pub(super) fn close_stalled_senders(&mut self) {
        let Backpressure { senders, queue, .. } = &mut self.backpressure;
        senders.retain(|id, _| self.connections.contains_key(id));
        let now = self.now;
        let stalled = senders.iter().filter(|(_, it)| it.stalls_at <= now && !queue.is_empty());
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
                self.update(reply.connection, |connection| connection.resume(Wait::Room));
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
