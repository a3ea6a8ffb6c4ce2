//! The client session as a sans-IO state machine.
//!
//! ```text
//!            Connect(server)              connected                 accepted
//!   Waiting ───────────────▶ Dialing ───────────────▶ Greeting ───────────────▶ Serving
//!      ▲                        │                         │  refused               │
//!      └────────────────────────┴─────────────────────────┼────────────────────────┘   a connection fails
//!                                                         ▼
//!                                                       Over (expired, closed, or certificates rejected)
//! ```
//!
//! Invariants:
//! - Replies arrive in request order (ZK-6). An out-of-order reply closes the connection.
//! - The client sends each server the highest zxid it has seen, so a lagging server rejects the session (ZK-7).
//! - If the connection fails, in-flight requests fail with [`Failure::Unknown`] unless they are safe to retry.
//! - After a reconnect, watches are restored before any queued request is sent (ZK-12).
//!
//! Sockets and timers are in [`crate::task`], and reply decoding is in [`crate::reply`].

mod lifecycle;
#[cfg(test)]
mod tests;
mod traffic;

use std::collections::VecDeque;
use std::time::Duration;

use bytes::Bytes;
use quorate_contracts::{Random, Time};
use quorate_zookeeper::command::{SessionId, Zxid};

pub(crate) use crate::call::Call;
use crate::failure::Failure;
use crate::watches::Watches;
pub(crate) use crate::watches::{Event, WatchId};

/// Identifies one of this client's requests.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) struct CallId(pub(crate) u64);

/// A zero-based index into the configured server list.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct ServerIndex(pub usize);

/// Session settings.
#[derive(Clone, Debug)]
pub(crate) struct SessionOptions {
    /// The number of configured servers.
    pub(crate) servers: usize,
    /// The requested session timeout. The server clamps it to its configured range.
    pub(crate) timeout: Duration,
    /// The timeout for opening a connection. The same timeout applies separately to the session
    /// handshake.
    pub(crate) connect_timeout: Duration,
    /// How long a request may wait for a connection before it fails.
    pub(crate) queue_timeout: Duration,
    /// The maximum size of a request or reply, in bytes.
    pub(crate) packet_bytes_max: usize,
    /// The random seed that determines the order in which servers are tried.
    pub(crate) seed: u64,
}

/// An input to the session.
#[derive(Clone, Debug)]
pub(crate) enum Input {
    /// The session's deadline has been reached.
    Wake,
    /// The connection requested by [`Output::Connect`] is established.
    Connected,
    /// The connection failed or was closed.
    Disconnected,
    /// The connection failed because one side rejected the other's certificate.
    Distrusted,
    /// A packet arrived. Its length prefix has been removed.
    Received(Bytes),
    /// The caller submits a request.
    Call(CallId, Call),
    /// The caller closes the session. The result is delivered in the same way as the reply to a
    /// request.
    Close(CallId),
}

/// An action for the driver. Actions must be performed in order.
#[derive(Clone, Debug)]
pub(crate) enum Output {
    /// Make a connection.
    Connect(ServerIndex),
    /// Close the connection or cancel the attempt.
    Disconnect,
    /// Send a packet, which includes its length prefix.
    Send(Bytes),
    /// Deliver a result to the caller.
    Answer(CallId, Result<Bytes, Failure>),
    /// A watch fired.
    Fired(WatchId, Event),
    /// The session's state changed.
    State(State),
}

/// The session state visible to callers.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum State {
    /// Currently disconnected. The session and its ephemeral znodes may still exist.
    Connecting,
    /// Attached to a server.
    Connected {
        /// The server.
        server: ServerIndex,
        /// The session.
        session: SessionId,
    },
    /// The servers expired the session.
    Expired,
    /// The caller closed the session, or certificate errors prevented it from being established.
    Closed,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Phase {
    /// The session is waiting before its next connection attempt.
    Waiting { until: Time },
    /// A connection is being made.
    Dialing { since: Time },
    /// The connect request has been sent.
    Greeting { since: Time },
    /// The session is attached to a server.
    Serving { heard: Time, sent: Time },
    /// The session has ended.
    Over(Ending),
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Ending {
    Expired,
    Closed,
    Distrusted,
}

/// A request that has been sent but not yet answered.
#[derive(Debug)]
struct InFlight {
    xid: i32,
    waiting: Waiting,
}

/// A request that is waiting for a connection.
#[derive(Debug)]
struct Waiting {
    id: CallId,
    call: Call,
    since: Time,
}

/// One client's session.
#[derive(Debug)]
pub(crate) struct Session {
    options: SessionOptions,
    random: Random,
    phase: Phase,
    /// The servers in the order in which they will be tried.
    servers: VecDeque<ServerIndex>,
    /// The number of failed connection attempts since the session was last attached to a server.
    failed_attempts: usize,
    /// Whether certificate verification has succeeded with at least one server so far.
    trusted: Option<bool>,
    id: SessionId,
    password: [u8; 16],
    /// The negotiated session timeout.
    pub(crate) timeout: Duration,
    pub(crate) seen: Zxid,
    last_xid: i32,
    queue: VecDeque<Waiting>,
    in_flight: VecDeque<InFlight>,
    /// In-flight auth requests. They are tracked separately because servers answer them ahead of
    /// other requests.
    auth_in_flight: VecDeque<Option<Waiting>>,
    /// Credentials that were accepted.
    credentials: Vec<Call>,
    watches: Watches,
    closing: Option<(CallId, Time)>,
}

impl Session {
    /// Creates a session that is not yet established.
    pub(crate) fn new(options: SessionOptions) -> Self {
        assert!(options.servers > 0, "a session needs a server");
        let mut random = Random::new(options.seed);
        Self {
            servers: shuffled(options.servers, &mut random),
            timeout: options.timeout,
            random,
            options,
            phase: Phase::Waiting { until: Time::ZERO },
            failed_attempts: 0,
            trusted: None,
            id: SessionId(0),
            password: [0; 16],
            seen: Zxid(0),
            last_xid: 0,
            queue: VecDeque::new(),
            in_flight: VecDeque::new(),
            auth_in_flight: VecDeque::new(),
            credentials: Vec::new(),
            watches: Watches::default(),
            closing: None,
        }
    }

    /// The number of unanswered requests.
    pub(crate) fn outstanding(&self) -> usize {
        self.queue.len() + self.in_flight.len() + self.auth_in_flight.len()
    }

    /// Whether the session has ended.
    pub(crate) fn is_over(&self) -> bool {
        matches!(self.phase, Phase::Over(_))
    }

    /// Handles one input and appends the resulting actions to `out`.
    pub(crate) fn step(&mut self, now: Time, input: Input, out: &mut Vec<Output>) {
        match input {
            Input::Wake => self.on_wake(now, out),
            Input::Connected => self.on_connected(now, out),
            Input::Disconnected => self.on_disconnected(now, out),
            Input::Distrusted => self.on_distrusted(now, out),
            Input::Received(packet) => self.on_packet(now, &packet, out),
            Input::Call(id, call) => self.on_call(now, id, call, out),
            Input::Close(id) => self.on_close(now, id, out),
        }
    }

    /// Returns the time at which the driver must deliver [`Input::Wake`], and the reason for that
    /// deadline.
    pub(crate) fn deadline(&self) -> Option<(Time, &'static str)> {
        let phase = match self.phase {
            Phase::Waiting { until } => (until, "the next attempt"),
            Phase::Dialing { since } | Phase::Greeting { since } => {
                (since + self.options.connect_timeout, "a connection that takes too long")
            }
            Phase::Serving { heard, sent } => {
                let ping = (sent + self.ping_interval(), "a ping");
                ping.min((heard + self.silence_max(), "a server that is silent"))
            }
            Phase::Over(_) => return None,
        };
        let request_deadline = self.queue.front().map(|waiting| {
            (waiting.since + self.options.queue_timeout, "a request that waited too long")
        });
        let closing =
            self.closing.map(|(_, since)| (since + CLOSE_TIMEOUT, "the end of the session"));
        [Some(phase), request_deadline, closing].into_iter().flatten().min()
    }

    fn ping_interval(&self) -> Duration {
        self.timeout / 3
    }

    /// How long a server may stay silent before the client disconnects. A third of the session
    /// timeout then remains for finding another server.
    fn silence_max(&self) -> Duration {
        self.timeout * 2 / 3
    }
}

/// How long to wait for the reply to closeSession.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(2);

fn shuffled(servers: usize, random: &mut Random) -> VecDeque<ServerIndex> {
    let mut order: Vec<_> = (0..servers).map(ServerIndex).collect();
    for i in (1..order.len()).rev() {
        let j = random.below(i as u64 + 1) as usize;
        order.swap(i, j);
    }
    order.into()
}
