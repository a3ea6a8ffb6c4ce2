//! Establishing, reconnecting and closing a session.

use std::time::Duration;

use bytes::Bytes;
use quorate_contracts::Time;
use quorate_zookeeper::command::SessionId;
use quorate_zookeeper::wire::{ConnectRequest, ConnectResponse, JuteWriter, opcode, xid};

use super::{CLOSE_TIMEOUT, CallId, Ending, Output, Phase, Session, State};
use crate::call::Call;
use crate::failure::{Cause, Failure, Refusal};
use crate::watches::{Event, EventKind};

/// The bounds of the random delay before reconnecting once every server has been tried.
const ROUND_PAUSE_MIN_MS: u64 = 50;
const ROUND_PAUSE_MAX_MS: u64 = 500;

impl Session {
    pub(super) fn on_wake(&mut self, now: Time, out: &mut Vec<Output>) {
        self.fail_timed_out(now, out);
        if self.closing.is_some_and(|(_, since)| now >= since + CLOSE_TIMEOUT) {
            return self.finish(Ending::Closed, out);
        }
        match self.phase {
            Phase::Waiting { until } if now >= until => self.dial(now, out),
            Phase::Dialing { since } | Phase::Greeting { since }
                if now >= since + self.options.connect_timeout =>
            {
                self.give_up_connection(now, out);
            }
            Phase::Serving { heard, .. } if now >= heard + self.silence_max() => {
                self.give_up_connection(now, out)
            }
            Phase::Serving { sent, .. } if now >= sent + self.ping_interval() => {
                self.send(now, ping(), out)
            }
            _ => {}
        }
    }

    fn dial(&mut self, now: Time, out: &mut Vec<Output>) {
        self.phase = Phase::Dialing { since: now };
        out.push(Output::Connect(self.servers[0]));
    }

    pub(super) fn on_connected(&mut self, now: Time, out: &mut Vec<Output>) {
        if !matches!(self.phase, Phase::Dialing { .. }) {
            return;
        }
        self.phase = Phase::Greeting { since: now };
        let timeout_ms = self.options.timeout.as_millis();
        let greeting = ConnectRequest {
            last_zxid_seen: self.seen.0,
            timeout_ms: i32::try_from(timeout_ms).unwrap_or(i32::MAX),
            session: self.id.0,
            password: self.password.to_vec(),
            read_only: Some(false),
        };
        out.push(Output::Send(greeting.encode()));
    }

    pub(super) fn on_greeted(&mut self, now: Time, packet: &Bytes, out: &mut Vec<Output>) {
        match ConnectResponse::decode(packet) {
            Ok(welcome) if welcome.timeout_ms > 0 => self.attach(now, &welcome, out),
            Ok(_) if self.id == SessionId(0) => self.give_up_connection(now, out),
            Ok(_) => {
                out.push(Output::Disconnect);
                self.finish(Ending::Expired, out);
            }
            Err(_) => self.give_up_connection(now, out),
        }
    }

    fn attach(&mut self, now: Time, welcome: &ConnectResponse, out: &mut Vec<Output>) {
        self.id = SessionId(welcome.session);
        self.password = welcome.password;
        self.timeout = Duration::from_millis(u64::from(welcome.timeout_ms.unsigned_abs()));
        self.failed_attempts = 0;
        self.phase = Phase::Serving { heard: now, sent: now };
        out.push(Output::State(State::Connected { server: self.servers[0], session: self.id }));
        for call in self.credentials.clone() {
            self.auth_in_flight.push_back(None);
            self.send(now, call.packet_with(xid::AUTH), out);
        }
        for packet in self.watches.set_watches_packets(self.seen) {
            self.send(now, packet, out);
        }
        self.send_queue(now, out);
        self.send_close(now, out);
    }

    /// Closes a misbehaving connection.
    pub(super) fn give_up_connection(&mut self, now: Time, out: &mut Vec<Output>) {
        out.push(Output::Disconnect);
        self.on_disconnected(now, out);
    }

    /// Handles a certificate error. In TLS 1.3, the server can reject our certificate after our
    /// side of the handshake has finished. Such a rejection still counts as a failed connection
    /// attempt.
    pub(super) fn on_distrusted(&mut self, now: Time, out: &mut Vec<Output>) {
        self.trusted = self.trusted.or(Some(false));
        if let Phase::Greeting { since } = self.phase {
            self.phase = Phase::Dialing { since };
        }
        self.on_disconnected(now, out);
    }

    pub(super) fn on_disconnected(&mut self, now: Time, out: &mut Vec<Output>) {
        let was_serving = match self.phase {
            Phase::Over(_) | Phase::Waiting { .. } => return,
            Phase::Serving { .. } => true,
            Phase::Dialing { .. } => false,
            Phase::Greeting { .. } => {
                self.trusted = Some(true);
                false
            }
        };
        self.resolve_in_flight(now, out);
        if was_serving {
            out.push(Output::State(State::Connecting));
        }
        if self.closing.is_some() {
            return self.finish(Ending::Closed, out);
        }
        self.failed_attempts += 1;
        if self.should_give_up() {
            return self.finish(Ending::Distrusted, out);
        }
        self.servers.rotate_left(1);
        self.phase = Phase::Waiting { until: now + self.pause() };
    }

    /// Whether to give up on establishing the session. This is the case once all servers have been
    /// tried and every reachable one has failed with a certificate error. A session that is already
    /// established keeps retrying until it ends.
    fn should_give_up(&self) -> bool {
        let tried_all = self.failed_attempts >= self.servers.len();
        self.id == SessionId(0) && self.trusted == Some(false) && tried_all
    }

    /// Returns the delay before the next connection attempt. The delay is zero until every server
    /// has been tried.
    fn pause(&mut self) -> Duration {
        if self.failed_attempts < self.servers.len() {
            return Duration::ZERO;
        }
        Duration::from_millis(self.random.between(ROUND_PAUSE_MIN_MS, ROUND_PAUSE_MAX_MS))
    }

    /// Handles requests that were in flight when the connection ended. Idempotent requests are
    /// requeued, and all others fail with an unknown outcome.
    fn resolve_in_flight(&mut self, now: Time, out: &mut Vec<Output>) {
        for auth in self.auth_in_flight.drain(..).flatten() {
            self.queue.push_front(auth);
        }
        let (again, unknown): (Vec<_>, Vec<_>) = self
            .in_flight
            .drain(..)
            .map(|sent| sent.waiting)
            .partition(|waiting| waiting.call.repeatable);
        for mut waiting in again.into_iter().rev() {
            // Restart the request's timeout from the moment the connection was lost.
            waiting.since = now;
            self.queue.push_front(waiting);
        }
        let lost = Failure::Unknown(Cause::ConnectionLost);
        out.extend(
            unknown.into_iter().map(|waiting| Output::Answer(waiting.id, Err(lost.clone()))),
        );
    }

    fn fail_timed_out(&mut self, now: Time, out: &mut Vec<Output>) {
        while self
            .queue
            .front()
            .is_some_and(|waiting| now >= waiting.since + self.options.queue_timeout)
        {
            let Some(waiting) = self.queue.pop_front() else { return };
            out.push(Output::Answer(waiting.id, Err(Failure::Refused(Refusal::NotConnected))));
        }
    }

    pub(super) fn on_close(&mut self, now: Time, id: CallId, out: &mut Vec<Output>) {
        if self.is_over() || self.closing.is_some() {
            return out.push(Output::Answer(id, Ok(Bytes::new())));
        }
        self.closing = Some((id, now));
        match self.phase {
            Phase::Serving { .. } => self.send_close(now, out),
            // Close immediately, because the session was never established and no request has been
            // sent.
            _ if self.id == SessionId(0) => {
                out.push(Output::Disconnect);
                self.finish(Ending::Closed, out);
            }
            _ => {}
        }
    }

    fn send_close(&mut self, now: Time, out: &mut Vec<Output>) {
        if let Some((id, _)) = self.closing {
            self.transmit(now, super::Waiting { id, call: Call::close_session(), since: now }, out);
        }
    }

    /// Ends the session and notifies all pending requests and watches.
    pub(super) fn finish(&mut self, ending: Ending, out: &mut Vec<Output>) {
        if self.is_over() {
            return;
        }
        self.fail_remaining(ending, out);
        self.phase = Phase::Over(ending);
        let over = Event { kind: EventKind::SessionOver, path: String::new() };
        out.extend(self.watches.drain().into_iter().map(|id| Output::Fired(id, over.clone())));
        out.push(Output::State(match ending {
            Ending::Expired => State::Expired,
            Ending::Closed | Ending::Distrusted => State::Closed,
        }));
        if let Some((id, _)) = self.closing.take() {
            out.push(Output::Answer(id, Ok(Bytes::new())));
        }
    }

    fn fail_remaining(&mut self, ending: Ending, out: &mut Vec<Output>) {
        let closing = self.closing.map(|(id, _)| id);
        let sent = self
            .in_flight
            .drain(..)
            .map(|sent| sent.waiting)
            .filter(|waiting| Some(waiting.id) != closing);
        let lost = Failure::Unknown(Cause::ConnectionLost);
        out.extend(sent.map(|waiting| Output::Answer(waiting.id, Err(lost.clone()))));
        let refused = Failure::Refused(ending.refusal());
        let unsent = self.queue.drain(..).chain(self.auth_in_flight.drain(..).flatten());
        out.extend(unsent.map(|waiting| Output::Answer(waiting.id, Err(refused.clone()))));
    }
}

impl Ending {
    pub(super) fn refusal(self) -> Refusal {
        match self {
            Self::Expired => Refusal::SessionExpired,
            Self::Closed => Refusal::Closed,
            Self::Distrusted => Refusal::NotConnected,
        }
    }
}

fn ping() -> Bytes {
    let mut out = JuteWriter::with_capacity(8);
    out.int(xid::PING);
    out.int(opcode::PING);
    out.finish()
}
