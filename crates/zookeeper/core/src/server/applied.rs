//! Sends the replies and watch notifications for applied log entries.
//!
//! Ordering (ZK-12): for each entry, notifications are sent first. They are followed by the reply
//! to the write, and then by the replies to the reads that were queued behind the write. Those
//! reads see exactly the state after the write.

use bytes::Bytes;
use quorate_contracts::{RequestId, ServiceOutput, Time};

use super::connection::{Connection, PendingWrite};
use super::statistics::LastRequest;
use super::{ConnectionId, Outputs, PROBE_AGAIN, Server};
use crate::command::{ErrorCode, Event, OpReply, Outcome, Zxid};
use crate::tree::{Tree, permits, perms};
use crate::wire::{
    ReplyHeader, RequestHeader, multi_reply, notification, opcode, packet, single_reply,
};

impl Server {
    /// Fires watches and handles sessions that moved or ended.
    pub(super) fn tell_events(&mut self, events: &[Event], tree: &Tree, out: &mut Outputs) {
        for event in events {
            match event {
                Event::SessionEnded { session, expired } => {
                    self.untrack_session(*session);
                    let here = self.sessions.get(session).copied();
                    if let (Some(connection), true) = (here, *expired) {
                        self.close(connection, out);
                    }
                }
                // As in ZooKeeper, the session's old connection stays open until its next write fails with
                // `SessionMoved`.
                Event::SessionAttached { session, .. } => {
                    self.track_session(*session, tree);
                }
                event => self.notify(event, tree.last_zxid(), out),
            }
        }
    }

    fn notify(&mut self, event: &Event, zxid: Zxid, out: &mut Outputs) {
        let (kind, path, acl) = match event {
            Event::Created { path, acl } => (1, path, acl),
            Event::Deleted { path, acl } => (2, path, acl),
            Event::DataChanged { path, acl } => (3, path, acl),
            Event::ChildrenChanged { path, acl } => (4, path, acl),
            Event::SessionEnded { .. } | Event::SessionAttached { .. } => return,
        };
        for connection in self.watches.fire(kind, path) {
            let may_read = self
                .connections
                .get(&connection)
                .is_some_and(|known| permits(acl, &known.identities, perms::READ));
            if may_read {
                self.write(connection, notification(kind, path, zxid), out);
            }
        }
    }

    /// Answers the request that was waiting for an applied entry, if any.
    pub(super) fn handle_applied(
        &mut self,
        now: Time,
        id: Option<RequestId>,
        outcome: Outcome,
        tree: &Tree,
        out: &mut Outputs,
    ) {
        if let Outcome::SessionCreated { session } = outcome {
            self.track_session(session, tree);
        }
        let Some(id) = id else { return };
        if let Outcome::SessionCreated { session } = outcome {
            self.end_orphan(id, session, out);
        }
        let Some(connection) = self.pending.get(&id).copied() else { return };
        match outcome {
            Outcome::SessionCreated { .. } | Outcome::Attached { .. } | Outcome::AttachRefused => {
                self.pending.remove(&id);
                self.finish_handshake(connection, &outcome, out);
                self.hear_early(now, connection, tree, out);
            }
            Outcome::Done(result) => {
                self.pending.remove(&id);
                self.answer_write(now, connection, id, &result, tree, out);
            }
            Outcome::Moved => self.dismiss(connection, id, ErrorCode::SessionMoved, tree, out),
            Outcome::SessionExpired => {
                self.dismiss(connection, id, ErrorCode::SessionExpired, tree, out);
            }
            Outcome::Gap => self.fill_gap(now, connection, out),
            // Ignore a duplicate, because the client gets its reply when the original is applied.
            Outcome::Duplicate | Outcome::Expired(_) | Outcome::Reaped(_) | Outcome::Published => {}
        }
    }

    /// Handles a lost write by proposing all pending writes again, in order. None of the writes
    /// after the lost one took effect. Proposals that were already in flight may report the same
    /// gap, so further reports are ignored for a short time.
    fn fill_gap(&mut self, now: Time, connection: ConnectionId, out: &mut Outputs) {
        if let Some(known) = self.connections.get_mut(&connection)
            && !known.is_probing()
            && !known.was_repeated(now, PROBE_AGAIN)
        {
            out.extend(known.propose_again(now).cloned().map(ServiceOutput::Propose));
        }
    }

    /// Proposes the writes that were held back. This happens once a refused proposal has been
    /// retried successfully, or once the reads that blocked them have been answered.
    fn release_held(&mut self, now: Time, connection: ConnectionId, out: &mut Outputs) {
        let Some(known) = self.connections.get_mut(&connection) else { return };
        if known.resume() {
            out.extend(known.propose_again(now).cloned().map(ServiceOutput::Propose));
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
        now: Time,
        connection: ConnectionId,
        id: RequestId,
        result: &Result<OpReply, ErrorCode>,
        tree: &Tree,
        out: &mut Outputs,
    ) {
        let Some(write) = self.take_write(connection, id) else { return };
        let error = result.as_ref().map_or_else(|error| *error as i32, |_| 0);
        let header = ReplyHeader { xid: write.header.xid, zxid: tree.last_zxid(), error };
        let reply = packet(header, |body| match result {
            Ok(OpReply::Multi(result)) => multi_reply(result, &write.opcodes, body),
            Ok(reply) => single_reply(reply, write.header.opcode, body),
            Err(_) => {}
        });
        self.account(now, connection, write.header, write.arrived, tree);
        self.write(connection, reply, out);
        if write.header.opcode == opcode::CLOSE_SESSION {
            return self.close(connection, out);
        }
        self.with(connection, Connection::stop_probing_if_idle);
        self.answer_waiting_reads(now, connection, tree, out);
        self.resume_reading(connection, out);
    }

    /// Answers the reads at the front of the queue.
    pub(super) fn answer_waiting_reads(
        &mut self,
        now: Time,
        connection: ConnectionId,
        tree: &Tree,
        out: &mut Outputs,
    ) {
        while let Some((packet, arrived)) = self.take_read(connection) {
            self.answer_read(now, connection, &packet, arrived, tree, out);
        }
        self.release_held(now, connection, out);
    }

    fn take_read(&mut self, connection: ConnectionId) -> Option<(Bytes, Time)> {
        self.take_waiting(connection, Connection::take_read)
    }

    /// Fails a write and closes the connection, because the session has moved or expired.
    fn dismiss(
        &mut self,
        connection: ConnectionId,
        id: RequestId,
        error: ErrorCode,
        tree: &Tree,
        out: &mut Outputs,
    ) {
        let write = self.take_write(connection, id);
        if let Some(PendingWrite { header, .. }) = write.as_deref() {
            self.reply_error(connection, *header, error, tree, out);
        }
        self.pending.remove(&id);
        self.close(connection, out);
    }
}
