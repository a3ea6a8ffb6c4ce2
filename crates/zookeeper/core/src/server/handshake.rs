//! The connection handshake, which creates or attaches a session (ZK-11). The handshake fails if
//! this server's disk is full.

use std::time::Duration;

use quorate_contracts::{RequestId, ServiceOutput};

use super::connection::{Connection, Stage};
use super::{ConnectionId, Server, Step};
use crate::command::{Attachment, Body, Outcome, SessionId};
use crate::wire::{ConnectRequest, ConnectResponse};

/// How long a client may wait for this server to catch up with the state that the client has
/// already seen.
const AHEAD_MAX: Duration = Duration::from_millis(1_000);

impl Server {
    /// Handles a connect request. A client is never served a state older than one it has already
    /// seen (ZK-7).
    pub(super) fn connect(&mut self, connection: ConnectionId, packet: &[u8], step: &mut Step) {
        match ConnectRequest::decode(packet) {
            Ok(request) if request.last_zxid_seen > step.tree.last_zxid().0 => {
                self.ahead.insert((request.last_zxid_seen, connection));
                let stage = Stage::Ahead { request, until: step.now + AHEAD_MAX };
                self.with(connection, |c| c.stage = stage);
            }
            Ok(request) => self.join(connection, request, step),
            Err(_) => self.close(connection, step),
        }
    }

    /// Admits each waiting client once this server has caught up with the last zxid that the client
    /// saw.
    pub(super) fn admit_waiting_clients(&mut self, step: &mut Step) {
        let zxid = step.tree.last_zxid().0;
        while let Some((_, connection)) =
            self.ahead.first().copied().filter(|(seen, _)| *seen <= zxid)
        {
            self.ahead.pop_first();
            let stage = self.connections.get(&connection).map(|known| known.stage.clone());
            if let Some(Stage::Ahead { request, .. }) = stage {
                self.join(connection, request, step);
                self.process_early_packets(connection, step);
            }
        }
    }

    /// Closes the connections of clients that have waited too long for this server to catch up, so
    /// that they can try another server.
    pub(super) fn expire_waiting_clients(&mut self, step: &mut Step) {
        let is_late = |connection: &ConnectionId| {
            let stage = self.connections.get(connection).map(|known| &known.stage);
            matches!(stage, Some(Stage::Ahead { until, .. }) if *until <= step.now)
        };
        let late: Vec<ConnectionId> =
            self.ahead.iter().map(|(_, connection)| *connection).filter(is_late).collect();
        late.into_iter().for_each(|connection| self.close(connection, step));
    }

    fn join(&mut self, connection: ConnectionId, request: ConnectRequest, step: &mut Step) {
        let Some(secret) = self.connections.get(&connection).map(|c| c.secret) else { return };
        let timeout_ms = u32::try_from(request.timeout_ms)
            .unwrap_or(0)
            .clamp(self.config.session_timeout_min_ms, self.config.session_timeout_max_ms);
        if self.is_read_only(step.now) {
            return self.join_read_only(connection, &request, timeout_ms, step);
        }
        if self.is_on_reserve() {
            return self.close(connection, step);
        }
        let server = self.config.node;
        let session = SessionId(request.session);
        let proposal = if request.session == 0 {
            self.new_proposal(|nonce| Body::CreateSession {
                server,
                nonce,
                password: secret,
                timeout_ms,
            })
        } else if let Ok(password) = request.password[..].try_into() {
            self.new_proposal(|nonce| Body::Attach { session, server, nonce, password, timeout_ms })
        } else {
            return self.refuse(connection, &request, step);
        };
        self.pending.insert(proposal.id(), connection);
        step.out.push(ServiceOutput::Propose(proposal.clone()));
        let stage = Stage::Joining { request, proposal, proposed: step.now, timeout_ms };
        self.with(connection, |c| c.stage = stage);
    }

    /// Completes the handshake once the session command has been applied.
    pub(super) fn finish_handshake(
        &mut self,
        connection: ConnectionId,
        outcome: &Outcome,
        step: &mut Step,
    ) {
        let Some(joining) = self.connections.get(&connection) else { return };
        let Stage::Joining { request, timeout_ms, .. } = joining.stage.clone() else { return };
        let (session, attachment, password) = match outcome {
            Outcome::SessionCreated { session } => (*session, Attachment(1), joining.secret),
            Outcome::Attached { attachment } => {
                let password = request.password[..].try_into().unwrap_or_default();
                (SessionId(request.session), *attachment, password)
            }
            // The leader has refused a new session. The client tries again after a pause.
            _ if request.session == 0 => return self.close(connection, step),
            _ => return self.refuse(connection, &request, step),
        };
        if !self.admit_session(connection, session, request.session == 0, step)
            || !self.may_continue(connection, session, step.tree)
        {
            // Expire the session. The client reconnects, and then learns that its session has expired.
            let proposal = self.new_proposal(|_| Body::Expire { session, attachment });
            step.out.push(ServiceOutput::Propose(proposal));
            return self.close(connection, step);
        }
        if let Some(older) = self.sessions.insert(session, connection) {
            self.close(older, step);
            self.sessions.insert(session, connection);
        }
        self.liveness.touch(session);
        let steady = self.liveness.steady();
        let unix_ms = self.unix_ms;
        self.with(connection, |c| {
            c.stage = Stage::Attached { session, attachment };
            c.timeout_ms = timeout_ms;
            c.next_sequence = 1;
            c.heard = steady;
            c.statistics.established_unix_ms = unix_ms;
            c.forget_retries();
        });
        let response = ConnectResponse {
            timeout_ms: timeout_ms as i32,
            session: session.0,
            password,
            read_only: request.read_only.map(|_| false),
        };
        self.write(connection, response.encode(), step);
    }

    /// Expires a newly created session if its client disconnected before receiving the session
    /// password.
    pub(super) fn end_orphan(&mut self, id: RequestId, session: SessionId, step: &mut Step) {
        let first = self.config.first_request.0;
        // Skip sessions that were proposed before this server restarted, because their clients may
        // have received the response.
        let of_this_incarnation =
            id.0.wrapping_sub(first) < self.next_request.0.wrapping_sub(first);
        if of_this_incarnation && !self.pending.contains_key(&id) {
            let proposal =
                self.new_proposal(|_| Body::Expire { session, attachment: Attachment(1) });
            step.out.push(ServiceOutput::Propose(proposal));
        }
    }

    /// Sends the response that clients interpret as session expiry, and closes the connection.
    fn refuse(&mut self, connection: ConnectionId, request: &ConnectRequest, step: &mut Step) {
        let read_only = request.read_only.map(|_| false);
        let response = ConnectResponse { read_only, ..ConnectResponse::default() };
        self.write(connection, response.encode(), step);
        self.close(connection, step);
    }

    pub(super) fn with(&mut self, connection: ConnectionId, change: impl FnOnce(&mut Connection)) {
        if let Some(connection) = self.connections.get_mut(&connection) {
            change(connection);
        }
    }
}
