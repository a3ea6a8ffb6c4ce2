//! Dispatches client packets. Each request is proposed, served as a read or answered immediately
//! (ZK-6).

use base64::Engine;
use bytes::Bytes;
use quorate_contracts::{RequestId, ServiceOutput};
use sha1::{Digest, Sha1};

use super::connection::{Connection, Gate, PendingWrite, Stage, Waiting};
use super::sasl::Exchange;
use super::{ClientReply, ConnectionId, Server, Step};
use crate::command::{Body, ErrorCode, Identity, Op, Zxid};
use crate::wire::framing::LARGE_PACKET_BYTES;
use crate::wire::{ReplyHeader, Request, RequestHeader, packet};

/// The limit on the total size of a client's identities. A limit is needed because they are
/// included in every write.
const IDENTITY_BYTES_MAX: usize = 16 << 10;

/// Prepares a packet for a queue. A small one is copied, so that it does not pin the larger receive
/// buffer.
fn kept(packet: &Bytes) -> Bytes {
    large(packet).unwrap_or_else(|| Bytes::copy_from_slice(packet))
}

fn large(packet: &Bytes) -> Option<Bytes> {
    (packet.len() > LARGE_PACKET_BYTES).then(|| packet.clone())
}

impl Server {
    pub(super) fn handle_packet(
        &mut self,
        connection: ConnectionId,
        packet: Bytes,
        step: &mut Step,
    ) {
        self.statistics.received += 1;
        let Some(known) = self.connections.get_mut(&connection) else { return };
        known.statistics.received += 1;
        known.heard = self.liveness.steady();
        self.receive(connection, packet, step);
    }

    /// Dispatches a packet according to how far the connection's handshake has progressed.
    fn receive(&mut self, connection: ConnectionId, packet: Bytes, step: &mut Step) {
        let Some(known) = self.connections.get(&connection) else { return };
        match known.stage {
            Stage::Fresh => self.connect(connection, &packet, step),
            Stage::Ahead { .. } | Stage::Joining { .. } => {
                self.keep_early(connection, &packet, step);
            }
            Stage::Attached { session, .. } => {
                self.liveness.touch(session);
                self.handle_session_packet(connection, packet, step);
            }
            Stage::ReadOnly => self.request_read_only(connection, &packet, step),
        }
    }

    /// Buffers a packet that arrives during the handshake and pauses the connection until the
    /// session exists. This is needed for the Java Netty client, which is used for TLS. That client
    /// sends credentials, watches and requests right after its connect request.
    fn keep_early(&mut self, connection: ConnectionId, packet: &Bytes, step: &mut Step) {
        let Some(known) = self.connections.get_mut(&connection) else { return };
        known.early.push(kept(packet));
        if !std::mem::replace(&mut known.paused, true) {
            step.reply(ClientReply::Pause { connection });
        }
    }

    /// Processes the buffered packets once the handshake is complete.
    pub(super) fn process_early_packets(&mut self, connection: ConnectionId, step: &mut Step) {
        let Some(known) = self.connections.get_mut(&connection) else { return };
        if matches!(known.stage, Stage::Ahead { .. } | Stage::Joining { .. }) {
            return;
        }
        for packet in std::mem::take(&mut known.early) {
            self.receive(connection, packet, step);
        }
        self.resume_reading(connection, step);
    }

    fn handle_session_packet(&mut self, connection: ConnectionId, packet: Bytes, step: &mut Step) {
        let Ok((header, request)) = Request::decode(&packet) else {
            return self.close(connection, step);
        };
        match request {
            Request::Ping | Request::Auth { .. } | Request::Sasl { .. } => {
                self.answer_at_once(connection, header, &request, step);
            }
            _ if self.is_anonymous(connection) => {
                self.refuse_anonymous(connection, header, &request, step);
            }
            // Queue the request like a read, so that its error reply is sent in request order.
            _ if !self.is_granted(connection, &request) => {
                self.read_in_turn(connection, packet, Gate::Open, step);
            }
            Request::Write(op) => self.propose(connection, header, &packet, op, Vec::new(), step),
            Request::Multi(ops) => {
                let (opcodes, ops) = ops.into_iter().unzip();
                self.propose(connection, header, &packet, Op::Multi(ops), opcodes, step);
            }
            Request::Reconfig(_) => {
                self.read_in_turn(connection, packet, Gate::Turn, step);
            }
            _ => {
                let gate = self.start_gate(connection, step);
                self.read_in_turn(connection, packet, gate, step);
            }
        }
        self.apply_backpressure(connection, step);
    }

    /// Answers pings and authentication requests. They bypass the queue, because they do not access
    /// any znode.
    pub(super) fn answer_at_once(
        &mut self,
        connection: ConnectionId,
        header: RequestHeader,
        request: &Request<'_>,
        step: &mut Step,
    ) {
        match request {
            Request::Auth { scheme, data } => {
                self.authenticate(connection, header, scheme, data, step);
            }
            Request::Sasl { token } => self.handle_sasl(connection, header, token, step),
            _ => self.reply_done(connection, header, step),
        }
    }

    /// Starts a new barrier for a read if the connection requires linearizable reads (ZK-8).
    fn start_gate(&mut self, connection: ConnectionId, step: &mut Step) -> Gate {
        if !self.connections.get(&connection).is_some_and(|known| known.linearizable) {
            return Gate::Open;
        }
        Gate::Barrier(self.start_barrier(connection, step))
    }

    pub(super) fn start_barrier(&mut self, connection: ConnectionId, step: &mut Step) -> RequestId {
        let id = self.new_request();
        self.barriers.insert(id, connection);
        step.out.push(ServiceOutput::ReadBarrier { id });
        id
    }

    /// Answers the reads that were waiting only for this barrier.
    pub(super) fn handle_read_ready(&mut self, id: RequestId, step: &mut Step) {
        self.liveness.note_progress();
        let Some(connection) = self.barriers.remove(&id) else { return };
        if !self.connections.contains_key(&connection) {
            let bytes = Bytes::from_static(b"up to date");
            return step.reply(ClientReply::Write { connection, bytes });
        }
        self.with(connection, |c| c.pass_barrier(id));
        self.answer_waiting_reads(connection, step);
        self.resume_reading(connection, step);
    }

    /// Answers a read immediately if possible. Otherwise, queues the read until its barrier and all
    /// earlier writes on the connection have completed.
    fn read_in_turn(
        &mut self,
        connection: ConnectionId,
        packet: Bytes,
        gate: Gate,
        step: &mut Step,
    ) {
        self.hold_if_overloaded(connection, Some(&packet), step.tree);
        let Some(known) = self.connections.get_mut(&connection) else { return };
        if known.admit_read() && !matches!(gate, Gate::Barrier(_)) {
            return self.answer_read(connection, &packet, step.now, step);
        }
        let packet = kept(&packet);
        self.wait(connection, Waiting::Read { packet, arrived: step.now, gate });
    }

    /// Assigns a sequence number to a write and proposes it without waiting for earlier writes.
    fn propose(
        &mut self,
        connection: ConnectionId,
        header: RequestHeader,
        packet: &Bytes,
        op: Op<'_>,
        opcodes: Vec<i32>,
        step: &mut Step,
    ) {
        let Some(known) = self.connections.get_mut(&connection) else { return };
        let Stage::Attached { session, attachment } = known.stage else { return };
        let sequence = known.next_sequence;
        known.next_sequence += 1;
        let identities = known.identities.clone();
        let proposal =
            self.new_proposal(|_| Body::Write { session, attachment, sequence, identities, op });
        self.pending.insert(proposal.id(), connection);
        if self.connections.get_mut(&connection).is_some_and(Connection::admit_write) {
            step.out.push(ServiceOutput::Propose(proposal.clone()));
        }
        let write = PendingWrite {
            header,
            opcodes,
            proposal,
            _packet: large(packet),
            proposed: step.now,
            again: false,
            arrived: step.now,
        };
        self.wait(connection, Waiting::Write(Box::new(write)));
    }

    fn wait(&mut self, connection: ConnectionId, waiting: Waiting) {
        if let Some(known) = self.connections.get_mut(&connection) {
            let before = known.waiting_bytes;
            known.wait(waiting);
            self.waiting_bytes += known.waiting_bytes - before;
        }
    }

    /// Backpressure: pauses a connection that has too many queued requests (ZK-20).
    fn apply_backpressure(&mut self, connection: ConnectionId, step: &mut Step) {
        let config = &self.config;
        if let Some(known) = self.connections.get_mut(&connection)
            && !known.paused
            && (known.waiting() >= config.requests_in_flight_max
                || known.waiting_bytes >= config.bytes_in_flight_max
                || known.waiting() > 0 && self.waiting_bytes >= config.bytes_in_flight_total_max)
        {
            known.paused = true;
            step.reply(ClientReply::Pause { connection });
        }
    }

    /// Resumes reading from a paused connection once its queue has drained. A half-closed
    /// connection is closed instead if all its requests have been answered.
    pub(super) fn resume_reading(&mut self, connection: ConnectionId, step: &mut Step) {
        self.close_if_answered(connection, step);
        let config = &self.config;
        if let Some(known) = self.connections.get_mut(&connection)
            && known.paused
            && known.waiting() <= config.requests_in_flight_max / 2
            && known.waiting_bytes <= config.bytes_in_flight_max / 2
            && (known.waiting() == 0 || self.waiting_bytes < config.bytes_in_flight_total_max)
        {
            known.paused = false;
            known.heard = self.liveness.steady();
            step.reply(ClientReply::Resume { connection });
        }
    }

    /// Handles an auth request. Each `digest` request adds an identity. An `ip` request is accepted
    /// but has no effect.
    fn authenticate(
        &mut self,
        connection: ConnectionId,
        header: RequestHeader,
        scheme: &str,
        data: &[u8],
        step: &mut Step,
    ) {
        let proven = match scheme {
            // The credentials are wrong: for a valid token, the driver would already have logged the
            // connection in.
            "digest" if self.is_anonymous(connection) => None,
            "digest" => std::str::from_utf8(data).ok().map(digest_identity).map(Some),
            "ip" => Some(None),
            // This scheme does not add an identity. Clients use it to choose between linearizable
            // and default reads (ZK-8).
            "quorate" => self.set_read_mode(connection, data).then_some(None),
            _ => None,
        };
        let held: usize = self.identities(connection).iter().map(|known| known.id.len()).sum();
        let identity = match proven {
            Some(identity) if held + data.len() <= IDENTITY_BYTES_MAX => identity,
            _ => {
                self.statistics.auth_failed += 1;
                self.reply_error(connection, header, ErrorCode::AuthFailed, step);
                return self.close(connection, step);
            }
        };
        let is_super = identity.is_some()
            && identity.as_ref().map(|known| &known.id) == self.config.super_digest.as_ref();
        self.add_identity(connection, identity, is_super);
        // As in ZooKeeper, the reply to an auth request has zxid 0.
        self.write(connection, packet(ReplyHeader::ok(header.xid, Zxid(0)), |_| {}), step);
    }

    /// Sets the connection's read consistency. Returns false for an unknown mode.
    fn set_read_mode(&mut self, connection: ConnectionId, mode: &[u8]) -> bool {
        let linearizable = match mode {
            b"linearizable" => true,
            b"local" => self.config.linearizable_reads,
            _ => return false,
        };
        self.with(connection, |c| c.linearizable = linearizable);
        true
    }

    fn add_identity(
        &mut self,
        connection: ConnectionId,
        identity: Option<Identity>,
        is_super: bool,
    ) {
        let superuser = is_super.then(Identity::superuser);
        if let Some(known) = self.connections.get_mut(&connection) {
            for identity in identity.into_iter().chain(superuser) {
                if !known.identities.contains(&identity) {
                    known.identities.push(identity);
                }
            }
        }
    }

    /// Handles a SASL token. An empty token requests a challenge, and any other token is a response
    /// to the challenge. If authentication fails, the connection is closed.
    fn handle_sasl(
        &mut self,
        connection: ConnectionId,
        header: RequestHeader,
        token: &[u8],
        step: &mut Step,
    ) {
        let answer = if token.is_empty() {
            self.start_sasl(connection)
        } else {
            self.finish_sasl(connection, token)
        };
        let Some(answer) = answer else {
            self.statistics.auth_failed += 1;
            self.reply_error(connection, header, ErrorCode::AuthFailed, step);
            return self.close(connection, step);
        };
        let header = ReplyHeader::ok(header.xid, step.tree.last_zxid());
        self.write(connection, packet(header, |body| body.buffer(Some(&answer))), step);
    }

    fn start_sasl(&mut self, connection: ConnectionId) -> Option<Vec<u8>> {
        let known = self.connections.get_mut(&connection)?;
        // Hash the connection's secret, so that the nonce is unique but does not reveal the session password.
        let nonce = Sha1::new().chain_update(known.secret).chain_update("sasl").finalize();
        let nonce = base64::engine::general_purpose::STANDARD.encode(nonce);
        Some(known.sasl.insert(Exchange::new(nonce)).challenge())
    }

    fn finish_sasl(&mut self, connection: ConnectionId, token: &[u8]) -> Option<Vec<u8>> {
        let exchange = self.connections.get_mut(&connection)?.sasl.take()?;
        let proven = exchange.verify(token, &self.config.sasl_passwords).ok()?;
        let is_super = self.config.sasl_super_user.as_ref() == Some(&proven.user);
        let identity = Identity { scheme: "sasl".into(), id: proven.user };
        self.add_identity(connection, Some(identity), is_super);
        Some(proven.answer)
    }

    /// Sends a success reply without a body.
    pub(super) fn reply_done(
        &mut self,
        connection: ConnectionId,
        header: RequestHeader,
        step: &mut Step,
    ) {
        let header = ReplyHeader::ok(header.xid, step.tree.last_zxid());
        self.write(connection, packet(header, |_| {}), step);
    }

    /// Sends an error reply.
    pub(super) fn reply_error(
        &mut self,
        connection: ConnectionId,
        header: RequestHeader,
        error: ErrorCode,
        step: &mut Step,
    ) {
        let error = error as i32;
        let header = ReplyHeader { xid: header.xid, zxid: step.tree.last_zxid(), error };
        self.write(connection, packet(header, |_| {}), step);
    }
}

/// Converts `user:password` to the digest identity `user:base64(sha1(user:password))`. If the input
/// has no colon, the whole string is used as the user name.
pub(crate) fn digest_identity(user_and_password: &str) -> Identity {
    let user = user_and_password.split(':').next().unwrap_or_default();
    let hash = Sha1::digest(user_and_password.as_bytes());
    let hash = base64::engine::general_purpose::STANDARD.encode(hash);
    Identity { scheme: "digest".into(), id: format!("{user}:{hash}") }
}

#[cfg(test)]
mod tests {
    /// ZooKeeper's documentation gives this digest for `super:test`.
    #[test]
    fn digest_identities_match_zookeepers() {
        let identity = super::digest_identity("super:test");
        assert_eq!(identity.id, "super:D/InIHSb7yEEbrWz8b9l71RjZJU=");
        assert!(super::digest_identity("nobody").id.starts_with("nobody:"));
    }
}
