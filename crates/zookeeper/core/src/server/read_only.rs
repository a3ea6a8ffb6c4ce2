//! Read-only mode: without a quorum, clients that opt in can read the local state. That state may
//! be stale, but is never older than the state that the client has already seen. The server writes
//! nothing in this mode, not even a record of the session.

use std::time::Duration;

use bytes::Bytes;
use quorate_contracts::Time;

use super::connection::Stage;
use super::{ConnectionId, Server, Step};
use crate::command::{ErrorCode, SessionId};
use crate::wire::{ConnectRequest, ConnectResponse, Request, opcode};

/// How long the server can be without a leader before it assumes that the quorum is lost. This is
/// longer than a normal election takes.
const ELECTION_MAX: Duration = Duration::from_secs(2);

/// Tracks whether the cluster has a quorum and can serve clients.
#[derive(Clone, Copy, Debug)]
pub(super) struct Quorum {
    /// Whether this server has caught up since startup.
    serving: bool,
    /// When the leader was lost.
    lost: Option<Time>,
}

impl Quorum {
    /// Creates the tracker. `early` means that clients are admitted before the server has caught up
    /// (`read_only_mode`). In that case, the driver notifies the service once the server has caught
    /// up.
    pub(super) fn new(early: bool) -> Self {
        Self { serving: !early, lost: Some(Time::ZERO) }
    }

    pub(super) fn start_serving(&mut self) {
        self.serving = true;
    }

    pub(super) fn set_leader_known(&mut self, now: Time, known: bool) {
        self.lost = if known { None } else { self.lost.or(Some(now)) };
    }

    /// Whether the server is currently unable to serve read-write clients.
    fn is_lost(&self, now: Time) -> bool {
        !self.serving || self.lost.is_some_and(|since| now >= since + ELECTION_MAX)
    }
}

impl Server {
    /// Whether the server is currently in read-only mode.
    pub(super) fn is_read_only(&self, now: Time) -> bool {
        self.config.read_only_mode && self.quorum.is_lost(now)
    }

    /// Admits a client while there is no quorum. This server does not keep the client's session alive.
    pub(super) fn join_read_only(
        &mut self,
        connection: ConnectionId,
        request: &ConnectRequest,
        timeout_ms: u32,
        step: &mut Step,
    ) {
        let known = step.tree.session(SessionId(request.session));
        let stranger = request.session != 0
            && known.is_none_or(|known| known.password[..] != request.password[..]);
        // The client must try another server if it did not ask for read-only mode or if its session
        // cannot be verified.
        if request.read_only != Some(true) || stranger {
            return self.close(connection, step);
        }
        let session = match request.session {
            0 => (self.config.node.0 as i64 & 0x7f) << 56 | 1 << 55 | connection.0 as i64,
            known => known,
        };
        let password = request.password[..].try_into().unwrap_or_default();
        self.with(connection, |c| (c.stage, c.timeout_ms) = (Stage::ReadOnly, timeout_ms));
        let response = ConnectResponse {
            timeout_ms: timeout_ms as i32,
            session,
            password,
            read_only: Some(true),
        };
        self.write(connection, response.encode(), step);
    }

    pub(super) fn request_read_only(
        &mut self,
        connection: ConnectionId,
        packet: &Bytes,
        step: &mut Step,
    ) {
        let Ok((header, request)) = Request::decode(packet) else {
            return self.close(connection, step);
        };
        match request {
            Request::Ping | Request::Auth { .. } | Request::Sasl { .. } => {
                self.answer_at_once(connection, header, &request, step);
            }
            Request::Write(_) if header.opcode == opcode::CLOSE_SESSION => {
                self.reply_done(connection, header, step);
                self.close(connection, step);
            }
            Request::Write(_) | Request::Multi(_) | Request::Reconfig(_) => {
                self.reply_error(connection, header, ErrorCode::NotReadOnly, step);
            }
            _ => self.answer_read(connection, packet, step.now, step),
        }
    }

    /// Disconnects read-only clients once there is a leader, so that they reconnect with full access.
    pub(super) fn close_read_only(&mut self, step: &mut Step) {
        self.close_where(|known| matches!(known.stage, Stage::ReadOnly), step);
    }
}
