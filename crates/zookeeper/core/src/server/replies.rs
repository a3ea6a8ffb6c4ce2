//! Sends replies, and bounds the memory and time that they take across all connections.
//!
//! | unread replies | work in this round | what happens |
//! | --- | --- | --- |
//! | a quarter of the limit | [`ROUND_NS`] | a client must read each large reply before it gets the next |
//! | half the limit | [`ROUND_NS`] | costly reads wait in a queue; clients that stopped reading are disconnected |
//! | the limit | the limit | costly reads that cannot wait are refused; clients that fall behind are disconnected |
//!
//! A round is a run of steps with the same time. Small replies are always sent.

use std::collections::VecDeque;
use std::time::Duration;

use bytes::Bytes;
use quorate_contracts::Time;

use super::connection::Connection;
use super::{ClientReply, ConnectionId, Server, Step};
use crate::command::{ErrorCode, Identity};
use crate::limits::Limit;
use crate::tree::{Tree, Znode, acl_check_ns};
use crate::wire::Request;

/// The threshold for a cheap read. It applies both to a reply's size in bytes and to a read's estimated
/// time in nanoseconds.
pub(super) const SMALL: usize = 4 << 10;
/// The estimated work after which costly reads wait for the next round.
const ROUND_NS: u64 = 20_000_000;
/// After this many events in one round, further log entries wait for the next round. This happens when many
/// sessions expire at once, for example.
const ROUND_EVENTS: usize = 8_000;
/// The time to send a packet, in addition to one nanosecond per byte.
const PACKET_NS: u64 = 100;
/// How long a client may go without reading while the server is short of reply memory. It is then
/// disconnected.
const UNREAD_MAX: Duration = Duration::from_secs(5);
/// If a connection has more unconfirmed output than this, a tick asks the driver whether it has been sent.
/// This keeps the total of unread bytes accurate.
const UNCONFIRMED_BYTES_MAX: usize = 64 << 10;

/// The reply memory and work of all connections together.
#[derive(Debug, Default)]
pub(super) struct Replies {
    /// The sum of the connections' `unread_bytes`.
    pub(super) unread_bytes: usize,
    /// The connections whose next read waits for memory or for the next round.
    held: VecDeque<ConnectionId>,
    round: Time,
    /// The estimated work of this round.
    pub(super) ns: u64,
    /// The number of events that the entries of this round have caused.
    pub(super) events: usize,
}

impl Replies {
    pub(super) fn advance(&mut self, now: Time) {
        if now != self.round {
            self.round = now;
            self.ns = 0;
            self.events = 0;
        }
    }

    pub(super) fn has_enough_events(&self, now: Time) -> bool {
        now == self.round && self.events >= ROUND_EVENTS
    }

    /// Looks up a znode for a client, and counts the work of checking its ACL.
    pub(super) fn readable<'t>(
        &mut self,
        tree: &'t Tree,
        path: &str,
        identities: &[Identity],
    ) -> Result<Znode<'t>, ErrorCode> {
        let znode = tree.znode(path).ok_or(ErrorCode::NoNode)?;
        self.ns += acl_check_ns(znode.acl().len(), identities);
        znode.readable_by(identities)
    }
}

fn request_sent_notice(
    connection: ConnectionId,
    known: &mut Connection,
    now: Time,
    step: &mut Step,
) {
    known.asked_about = Some(known.unread_bytes);
    known.asked_at = now;
    step.reply(ClientReply::NotifyWhenSent { connection });
}

impl Server {
    /// Whether the unread replies exceed their limit divided by `divisor`.
    fn unread_exceeds(&self, divisor: u64) -> bool {
        self.replies.unread_bytes as u64 > self.config.limits.reply_bytes / divisor
    }

    fn is_overloaded(&self) -> bool {
        self.unread_exceeds(2) || self.replies.ns > ROUND_NS
    }

    /// The limit that has been reached, if any.
    pub(super) fn exhausted(&self) -> Option<Limit> {
        if self.unread_exceeds(1) {
            Some(Limit::Replies)
        } else if self.replies.ns > self.config.limits.work_ns() {
            Some(Limit::Work)
        } else {
            None
        }
    }

    /// Sends a packet. A client that stops reading is disconnected when its backlog exceeds the limit.
    pub(super) fn write(&mut self, connection: ConnectionId, bytes: Bytes, step: &mut Step) {
        let is_under_pressure = self.unread_exceeds(4) || self.replies.ns > ROUND_NS;
        let exhausted = if is_under_pressure { self.exhausted() } else { None };
        let Some(known) = self.connections.get_mut(&connection) else { return };
        self.statistics.sent += 1;
        known.statistics.sent += 1;
        self.statistics.responses.add(bytes.len());
        // Check the limit before adding this reply, so that a single oversized reply can still be
        // sent.
        if known.unread_bytes > self.config.unread_bytes_max {
            return self.close(connection, step);
        }
        let behind = known.asked_about.map_or(0, |asked| known.unread_bytes - asked) + bytes.len();
        if let Some(limit) = exhausted
            && behind > 4 * SMALL
        {
            self.count_refusal(limit);
            return self.close(connection, step);
        }
        known.unread_bytes += bytes.len();
        self.replies.unread_bytes += bytes.len();
        self.replies.ns += PACKET_NS + bytes.len() as u64;
        step.reply(ClientReply::Write { connection, bytes });
        let quiet = if is_under_pressure { SMALL } else { self.config.unread_bytes_quiet };
        if known.unread_bytes > quiet && known.asked_about.is_none() {
            request_sent_notice(connection, known, self.liveness.steady(), step);
        }
    }

    /// Resumes sending replies after a slow client has read its backlog.
    pub(super) fn handle_drained(&mut self, connection: ConnectionId, step: &mut Step) {
        let Some(known) = self.connections.get_mut(&connection) else { return };
        let sent = known.asked_about.take().unwrap_or(0);
        known.unread_bytes -= sent;
        self.replies.unread_bytes -= sent;
        known.heard = self.liveness.steady();
        if let Some(session) = known.session() {
            self.liveness.touch(session);
        }
        self.answer_waiting_reads(connection, step);
        self.resume_reading(connection, step);
    }

    /// Restarts the read timeout of a slow client that is still making progress.
    pub(super) fn handle_reading(&mut self, connection: ConnectionId) {
        let now = self.liveness.steady();
        self.with(connection, |known| known.asked_at = now);
        self.note_progress(connection);
    }

    /// Keeps a session alive while a packet is slow to transfer over the client's link.
    pub(super) fn note_progress(&mut self, connection: ConnectionId) {
        let known = self.connections.get_mut(&connection);
        let Some(known) = known.filter(|known| known.is_established()) else { return };
        known.heard = self.liveness.steady();
        if let Some(session) = known.session() {
            self.liveness.touch(session);
        }
    }

    /// Whether a read may take more than a little memory or time.
    pub(super) fn is_costly(&self, connection: ConnectionId, read: &Request, tree: &Tree) -> bool {
        let (Request::GetData { path, .. }
        | Request::Exists { path, .. }
        | Request::GetChildren { path, .. }) = *read
        else {
            return !matches!(
                read,
                Request::AddWatch { .. }
                    | Request::CheckWatches { .. }
                    | Request::RemoveWatches { .. }
                    | Request::Reconfig(_)
            );
        };
        let Some(znode) = tree.znode(path) else { return false };
        let bytes = match read {
            Request::GetData { .. } => znode.stat().data_length as usize,
            Request::GetChildren { .. } => {
                znode.children().take(SMALL / 32 + 1).map(|name| name.len().max(32)).sum()
            }
            _ => 0,
        };
        bytes + acl_check_ns(znode.acl().len(), self.identities(connection)) as usize > SMALL
    }

    /// Queues a connection if its next read is costly and the server is short of memory or time. `new` is a
    /// read that has just arrived.
    pub(super) fn hold_if_overloaded(
        &mut self,
        connection: ConnectionId,
        new: Option<&Bytes>,
        tree: &Tree,
    ) {
        if !self.is_overloaded() {
            return;
        }
        let Some(known) = self.connections.get(&connection).filter(|it| !it.is_held) else {
            return;
        };
        let next = if known.waiting() == 0 { new } else { known.next_read() };
        let read = next.and_then(|packet| Request::decode(packet).ok());
        if read.is_some_and(|(_, read)| self.is_costly(connection, &read, tree)) {
            self.with(connection, |known| known.is_held = true);
            self.replies.held.push_back(connection);
        }
    }

    /// Answers held reads for as long as there is memory and time.
    pub(super) fn release_held_reads(&mut self, step: &mut Step) {
        while !self.replies.held.is_empty()
            && !self.is_overloaded()
            && let Some(connection) = self.replies.held.pop_front()
        {
            self.with(connection, |known| known.is_held = false);
            self.answer_waiting_reads(connection, step);
            self.resume_reading(connection, step);
        }
    }

    /// The time of the next round, if held reads are waiting only for that round and not for memory.
    pub(super) fn held_reads_due(&self) -> Option<Time> {
        (!self.replies.held.is_empty() && !self.unread_exceeds(2))
            .then(|| self.replies.round.next())
    }

    /// Above this many unread bytes, a tick asks the driver whether a connection's replies are sent.
    pub(super) fn unconfirmed_bytes_max(&self) -> usize {
        if self.unread_exceeds(4) { 0 } else { UNCONFIRMED_BYTES_MAX }
    }

    /// Disconnects clients that have stopped reading if reply memory is short, and asks the driver about
    /// `unconfirmed` connections. Also sorts the held connections so that those with few requests go first.
    pub(super) fn reclaim_reply_memory(&mut self, unconfirmed: &[ConnectionId], step: &mut Step) {
        let now = self.liveness.steady();
        if self.unread_exceeds(2) {
            let is_stuck = |known: &Connection| {
                let is_late = known.asked_about.is_some() && known.asked_at + UNREAD_MAX <= now;
                is_late && known.unread_bytes > SMALL
            };
            let stuck = self.connections.values().filter(|known| is_stuck(known));
            stuck.for_each(|_| self.count_refusal(Limit::Replies));
            self.close_where(is_stuck, step);
        }
        for connection in unconfirmed {
            if let Some(known) = self.connections.get_mut(connection) {
                request_sent_notice(*connection, known, now, step);
            }
        }
        let Self { replies: Replies { held, .. }, connections, .. } = self;
        held.retain(|connection| connections.contains_key(connection));
        held.make_contiguous().sort_by_key(|connection| connections[connection].waiting());
    }
}
