//! Sends the replies and watch notifications for applied log entries.
//!
//! Ordering (ZK-12): for each entry, notifications are sent first. They are followed by the reply
//! to the write, and then by the replies to the reads that were queued behind the write. Those
//! reads see exactly the state after the write.

use quorate_contracts::{RequestId, ServiceOutput, Time};

use super::connection::{Connection, PendingWrite};
use super::replies::SMALL;
use super::statistics::LastRequest;
use super::{ConnectionId, PROBE_AGAIN, Server, Step};
use crate::command::{ErrorCode, Event, OpReply, Outcome, Zxid};
use crate::limits::Limit;
use crate::tree::{Tree, acl_check_ns, permits, perms};
use crate::wire::{
    ReplyHeader, RequestHeader, multi_reply, notification, opcode, packet, single_reply,
};

/// The time to find a watcher, and to encode and queue its notification.
const NOTIFICATION_NS: u64 = 1_500;

impl Server {
    /// Fires watches and handles sessions that moved or ended.
    pub(super) fn dispatch_events(&mut self, events: &[Event], step: &mut Step) {
        for event in events {
            match event {
                Event::SessionEnded { session, expired } => {
                    self.untrack_session(*session);
                    let here = self.sessions.get(session).copied();
                    if let (Some(connection), true) = (here, *expired) {
                        self.close(connection, step);
                    }
                }
                // As in ZooKeeper, the session's old connection stays open until its next write fails with
                // `SessionMoved`.
                Event::SessionAttached { session, .. } => {
                    self.track_session(*session, step.tree);
                }
                event => self.notify(event, step.tree.last_zxid(), step),
            }
        }
    }

    fn notify(&mut self, event: &Event, zxid: Zxid, step: &mut Step) {
        let (kind, path, acl) = match event {
            Event::Created { path, acl } => (1, path, acl),
            Event::Deleted { path, acl } => (2, path, acl),
            Event::DataChanged { path, acl } => (3, path, acl),
            Event::ChildrenChanged { path, acl } => (4, path, acl),
            Event::SessionEnded { .. } | Event::SessionAttached { .. } => return,
        };
        for connection in self.watches.fire(kind, path) {
            let Some(known) = self.connections.get(&connection) else { continue };
            let check_ns = acl_check_ns(acl.len(), &known.identities);
            self.replies.ns += NOTIFICATION_NS + check_ns;
            let may_read = permits(acl, &known.identities, perms::READ);
            // At the work limit, `write` disconnects watchers by the size of their backlog. Notifications
            // that are denied or need a slow ACL check cost time but add few bytes, so their watchers are
            // disconnected here.
            if (!may_read || check_ns > SMALL as u64) && self.exhausted() == Some(Limit::Work) {
                self.count_refusal(Limit::Work);
                self.close(connection, step);
            } else if may_read {
                self.write(connection, notification(kind, path, zxid), step);
            }
        }
    }

    /// Answers the request that was waiting for an applied entry, if any.
    pub(super) fn handle_applied(
        &mut self,
        id: Option<RequestId>,
        outcome: Outcome,
        step: &mut Step,
    ) {
        if let Outcome::SessionCreated { session } = outcome {
            self.track_session(session, step.tree);
        }
        let Some(id) = id else { return };
        if let Outcome::Loaded(reply) = outcome {
            return self.answer_load(id, Some(reply), step);
        }
        if let Outcome::SessionCreated { session } = outcome {
            self.end_orphan(id, session, step);
        }
        let Some(connection) = self.pending.get(&id).copied() else { return };
        match outcome {
            Outcome::SessionCreated { .. } | Outcome::Attached { .. } | Outcome::AttachRefused => {
                self.pending.remove(&id);
                self.finish_handshake(connection, &outcome, step);
                self.process_early_packets(connection, step);
            }
            Outcome::Done(result) => {
                self.pending.remove(&id);
                self.answer_write(connection, id, &result, step);
            }
            Outcome::Moved => self.fail_and_close(connection, id, ErrorCode::SessionMoved, step),
            Outcome::SessionExpired => {
                self.fail_and_close(connection, id, ErrorCode::SessionExpired, step);
            }
            Outcome::Gap => self.fill_gap(connection, step),
            // Ignore a duplicate, because the client gets its reply when the original is applied.
            Outcome::Duplicate => {}
            Outcome::Expired(_)
            | Outcome::Reaped(_)
            | Outcome::Published
            | Outcome::Jumped
            | Outcome::Loaded(_) => {}
        }
    }

    /// Handles a lost write by proposing all pending writes again, in order. None of the writes
    /// after the lost one took effect. Proposals that were already in flight may report the same
    /// gap, so further reports are ignored for a short time.
    fn fill_gap(&mut self, connection: ConnectionId, step: &mut Step) {
        if let Some(known) = self.connections.get_mut(&connection)
            && !known.is_probing()
            && !known.was_repeated(step.now, PROBE_AGAIN)
        {
            step.out.extend(known.propose_again(step.now).cloned().map(ServiceOutput::Propose));
        }
    }

    /// Proposes the writes that were held back. This happens once a refused proposal has been
    /// retried successfully, or once the reads that blocked them have been answered.
    fn release_held(&mut self, connection: ConnectionId, step: &mut Step) {
        let Some(known) = self.connections.get_mut(&connection) else { return };
        if known.resume() {
            step.out.extend(known.propose_again(step.now).cloned().map(ServiceOutput::Propose));
        }
    }

    fn take_write(&mut self, connection: ConnectionId, id: RequestId) -> Option<Box<PendingWrite>> {
        self.take_waiting(connection, |known| known.take_write(id))
    }

    /// Removes a request from a connection's queue and updates the server's count of queued bytes.
    pub(super) fn take_waiting<T>(
        &mut self,
        connection: ConnectionId,
        take: impl FnOnce(&mut Connection) -> Option<T>,
    ) -> Option<T> {
        let known = self.connections.get_mut(&connection)?;
        let before = known.waiting_bytes;
        let taken = take(known);
        self.waiting_bytes -= before - known.waiting_bytes;
        taken
    }

    /// Records statistics for an answered request.
    pub(super) fn account(
        &mut self,
        now: Time,
        connection: ConnectionId,
        header: RequestHeader,
        arrived: Time,
        tree: &Tree,
    ) {
        let last = LastRequest { header, zxid: tree.last_zxid(), unix_ms: self.unix_ms };
        self.statistics.record_answer(now, arrived, header.opcode);
        self.with(connection, |c| c.statistics.record_answer(now, arrived, last));
    }

    /// Replies to a write that has been applied, whether or not it succeeded. Then answers the
    /// reads that were queued behind it.
    fn answer_write(
        &mut self,
        connection: ConnectionId,
        id: RequestId,
        result: &Result<OpReply, ErrorCode>,
        step: &mut Step,
    ) {
        let Some(write) = self.take_write(connection, id) else { return };
        let error = result.as_ref().map_or_else(|error| *error as i32, |_| 0);
        let header = ReplyHeader { xid: write.header.xid, zxid: step.tree.last_zxid(), error };
        let reply = packet(header, |body| match result {
            Ok(OpReply::Multi(result)) => multi_reply(result, &write.opcodes, body),
            Ok(reply) => single_reply(reply, write.header.opcode, body),
            Err(_) => {}
        });
        self.account(step.now, connection, write.header, write.arrived, step.tree);
        self.write(connection, reply, step);
        if write.header.opcode == opcode::CLOSE_SESSION {
            return self.close(connection, step);
        }
        self.with(connection, Connection::stop_probing_if_idle);
        self.answer_waiting_reads(connection, step);
        self.resume_reading(connection, step);
    }

    /// Answers the reads at the front of the queue.
    pub(super) fn answer_waiting_reads(&mut self, connection: ConnectionId, step: &mut Step) {
        loop {
            self.hold_if_overloaded(connection, None, step.tree);
            let next = self.take_waiting(connection, Connection::take_read);
            let Some((packet, arrived)) = next else { break };
            self.answer_read(connection, &packet, arrived, step);
        }
        self.release_held(connection, step);
    }

    /// Fails a write and closes the connection, because the session has moved or expired.
    fn fail_and_close(
        &mut self,
        connection: ConnectionId,
        id: RequestId,
        error: ErrorCode,
        step: &mut Step,
    ) {
        let write = self.take_write(connection, id);
        if let Some(PendingWrite { header, .. }) = write.as_deref() {
            self.reply_error(connection, *header, error, step);
        }
        self.pending.remove(&id);
        self.close(connection, step);
    }
}
