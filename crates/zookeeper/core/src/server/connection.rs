//! The state and request queue of a client connection.

use std::collections::VecDeque;
use std::net::IpAddr;
use std::time::Duration;

use bytes::Bytes;
use quorate_contracts::{Proposal, RequestId, Time};

use super::pipeline::{Pipeline, Proposing};
use super::reconfig::Reconfiguring;
use super::sasl::Exchange;
use super::statistics::ConnectionStatistics;
use super::{HANDSHAKE_TIMEOUT, SILENCE_MARGIN};
use crate::command::{Attachment, Identity, SessionId};
use crate::wire::{ConnectRequest, RequestHeader};

/// The progress of a connection's handshake.
#[derive(Clone, Debug)]
pub(super) enum Stage {
    /// Waiting for the connect request.
    Fresh,
    /// The client has seen a zxid that this server has not applied yet, so the handshake waits
    /// briefly for the server to catch up.
    Ahead { request: ConnectRequest, until: Time },
    /// The session is being created or attached.
    Joining { request: ConnectRequest, proposal: Proposal, proposed: Time, timeout_ms: u32 },
    /// The session is established.
    Attached { session: SessionId, attachment: Attachment },
    /// The client reads local state while there is no quorum. Other servers do not know about this
    /// client.
    ReadOnly,
}

/// A connection.
///
/// Invariant: in [`Pipeline::Open`], a read with [`Gate::Open`] is queued only if another request
/// is ahead of it. In [`Pipeline::Stalled`], reads wait at the front of the queue, and later writes
/// are not proposed until those reads are answered.
#[derive(Clone, Debug)]
pub(super) struct Connection {
    pub(super) peer: IpAddr,
    pub(super) port: u16,
    /// Random bytes for a session's password.
    pub(super) secret: [u8; 16],
    pub(super) stage: Stage,
    pub(super) timeout_ms: u32,
    /// The client's authenticated identities.
    pub(super) identities: Vec<Identity>,
    /// The grants of the client's user, if the cluster has users.
    pub(super) rights: Option<Box<super::Rights>>,
    /// Set until a client without a certificate has logged in.
    pub(super) anonymous: Option<super::logins::Anonymous>,
    /// The pending SASL challenge. The client has only one attempt to answer it.
    pub(super) sasl: Option<Exchange>,
    /// Packets received before the session was established.
    pub(super) early: Vec<Bytes>,
    /// The unanswered requests, in order.
    waiting: VecDeque<Waiting>,
    /// The memory used by the queued requests.
    pub(super) waiting_bytes: usize,
    waiting_writes: usize,
    /// The sequence number for the next write on this connection.
    pub(super) next_sequence: u64,
    /// Whether the driver was told to stop reading from the socket.
    pub(super) paused: bool,
    /// Whether the client has closed its sending side.
    pub(super) half_closed: bool,
    /// The time of the client's last activity, measured on the session clock.
    pub(super) heard: Time,
    /// The number of bytes that have been passed to the driver but not yet confirmed as sent.
    pub(super) unread_bytes: usize,
    /// If a `NotifyWhenSent` request is pending, the number of bytes in `unread_bytes` that it will
    /// confirm.
    pub(super) asked_about: Option<usize>,
    /// When that request was made, on the session clock.
    pub(super) asked_at: Time,
    /// Whether the next read waits because the server is short of memory or time.
    pub(super) is_held: bool,
    pipeline: Pipeline,
    /// The number of queued requests that block later writes.
    gates: usize,
    /// The reconfig in progress.
    pub(super) reconfiguring: Option<Reconfiguring>,
    /// Whether reads are linearizable (ZK-8). Such a read sees every write that was acknowledged to
    /// any client before the read arrived.
    pub(super) linearizable: bool,
    proposing: Proposing,
    /// The number of retries since a proposal was last answered.
    retries: u32,
    /// The last time that all pending proposals were resent.
    repeated: Option<Time>,
    pub(super) statistics: ConnectionStatistics,
}

/// A queued request.
#[derive(Clone, Debug)]
pub(super) enum Waiting {
    /// A write waiting to be applied locally.
    Write(Box<PendingWrite>),
    /// A read waiting for earlier requests.
    Read { packet: Bytes, arrived: Time, gate: Gate },
}

/// Whether a queued read blocks later writes from being proposed.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Gate {
    /// The read does not block any writes and is answered right after the earlier requests.
    Open,
    /// A linearizable read that waits for this barrier. Later writes must not overtake it.
    Barrier(RequestId),
    /// A reconfig request, or a linearizable read that has passed its barrier. Later writes remain
    /// blocked.
    Turn,
}

/// A write that has not been applied yet.
#[derive(Clone, Debug)]
pub(super) struct PendingWrite {
    pub(super) header: RequestHeader,
    /// Opcodes of a multi's operations.
    pub(super) opcodes: Vec<i32>,
    pub(super) proposal: Proposal,
    /// A large request's packet. The driver counts its memory until it is dropped.
    pub(super) _packet: Option<Bytes>,
    pub(super) proposed: Time,
    /// Whether the write was proposed more than once. If so, a refusal does not prove that the
    /// write had no effect.
    pub(super) again: bool,
    pub(super) arrived: Time,
}

impl Waiting {
    /// The approximate amount of memory that the request uses.
    fn bytes(&self) -> usize {
        const OVERHEAD: usize = 100;
        match self {
            Self::Write(write) => OVERHEAD + write.proposal.len() + 4 * write.opcodes.len(),
            Self::Read { packet, .. } => OVERHEAD + packet.len(),
        }
    }

    fn proposal(&self) -> Option<&Proposal> {
        match self {
            Self::Write(write) => Some(&write.proposal),
            Self::Read { .. } => None,
        }
    }

    fn is_gate(&self) -> bool {
        matches!(self, Self::Read { gate: Gate::Barrier(_) | Gate::Turn, .. })
    }
}

impl Connection {
    pub(super) fn new(peer: IpAddr, port: u16, secret: [u8; 16], steady: Time) -> Self {
        let ip = Identity { scheme: "ip".into(), id: peer.to_string() };
        Self {
            peer,
            port,
            secret,
            stage: Stage::Fresh,
            timeout_ms: 0,
            identities: vec![ip],
            rights: None,
            anonymous: None,
            sasl: None,
            early: Vec::new(),
            waiting: VecDeque::new(),
            waiting_bytes: 0,
            waiting_writes: 0,
            next_sequence: 1,
            paused: false,
            half_closed: false,
            heard: steady,
            unread_bytes: 0,
            asked_about: None,
            asked_at: steady,
            is_held: false,
            pipeline: Pipeline::Open,
            gates: 0,
            reconfiguring: None,
            linearizable: false,
            proposing: Proposing::Streaming,
            retries: 0,
            repeated: None,
            statistics: ConnectionStatistics::default(),
        }
    }

    /// The connection's session, if it has one.
    pub(super) fn session(&self) -> Option<SessionId> {
        match self.stage {
            Stage::Attached { session, .. } => Some(session),
            _ => None,
        }
    }

    /// Whether the handshake is complete.
    pub(super) fn is_established(&self) -> bool {
        matches!(self.stage, Stage::Attached { .. } | Stage::ReadOnly)
    }

    /// The time on the session clock at which the connection will time out if it stays idle.
    pub(super) fn silent_at(&self) -> Time {
        let timeout = Duration::from_millis(self.timeout_ms.into());
        self.heard
            + if self.is_established() { timeout + SILENCE_MARGIN } else { HANDSHAKE_TIMEOUT }
    }

    /// Whether the connection is paused even though the client is still reading its replies. Such a
    /// client must not time out, because the server is not reading its pings.
    pub(super) fn is_paused_by_server(&self) -> bool {
        self.paused && !self.half_closed && self.asked_about.is_none()
    }

    /// Whether the client has half-closed the connection and all its requests are answered. A pending handshake does
    /// not count as a request.
    pub(super) fn is_over(&self) -> bool {
        let is_answered = self.waiting.is_empty() && self.early.is_empty();
        self.half_closed && is_answered && self.reconfiguring.is_none()
    }

    /// The number of queued requests.
    pub(super) fn waiting(&self) -> usize {
        self.waiting.len()
    }

    /// The read at the front of the queue.
    pub(super) fn next_read(&self) -> Option<&Bytes> {
        match self.waiting.front()? {
            Waiting::Read { packet, .. } => Some(packet),
            Waiting::Write(_) => None,
        }
    }

    /// Returns whether a new read can be answered immediately. If the queue is empty but replies
    /// are blocked, this also stalls the pipeline.
    pub(super) fn admit_read(&mut self) -> bool {
        if self.waiting.is_empty() && self.are_replies_blocked() {
            self.pipeline.stall();
        }
        self.waiting.is_empty() && !self.pipeline.is_stalled()
    }

    /// Whether replies are held back because the client is reading slowly, the server is short of
    /// memory or time, or a reconfig is in progress.
    fn are_replies_blocked(&self) -> bool {
        self.asked_about.is_some() || self.is_held || self.reconfiguring.is_some()
    }

    /// Returns whether a new write can be proposed immediately. If not, records that the write is
    /// deferred.
    pub(super) fn admit_write(&mut self) -> bool {
        let may = self.can_propose() && self.gates == 0;
        if !may {
            self.pipeline.defer_write();
        }
        may
    }

    /// Stalls the pipeline while the driver runs a reconfig.
    pub(super) fn begin_reconfiguring(&mut self, reconfiguring: Reconfiguring) {
        self.reconfiguring = Some(reconfiguring);
        self.pipeline.stall();
    }

    /// Marks a read barrier as complete.
    pub(super) fn pass_barrier(&mut self, barrier: RequestId) {
        for waiting in &mut self.waiting {
            if let Waiting::Read { gate, .. } = waiting
                && *gate == Gate::Barrier(barrier)
            {
                *gate = Gate::Turn;
            }
        }
    }

    /// The pending read barriers.
    pub(super) fn barriers(&self) -> impl Iterator<Item = RequestId> {
        self.waiting.iter().filter_map(|waiting| match waiting {
            Waiting::Read { gate: Gate::Barrier(id), .. } => Some(*id),
            _ => None,
        })
    }

    /// Appends a request to the queue.
    pub(super) fn wait(&mut self, waiting: Waiting) {
        self.waiting_bytes += waiting.bytes();
        self.waiting_writes += usize::from(matches!(waiting, Waiting::Write(_)));
        self.gates += usize::from(waiting.is_gate());
        self.waiting.push_back(waiting);
    }

    /// All unanswered proposals, in order.
    pub(super) fn proposals(&self) -> impl Iterator<Item = &Proposal> {
        self.joining().into_iter().chain(self.waiting.iter().filter_map(Waiting::proposal))
    }

    /// Returns the queued proposals in order, up to the first request that blocks later writes.
    fn sendable(&self) -> impl Iterator<Item = &Proposal> {
        let before = self.waiting.iter().take_while(|waiting| !waiting.is_gate());
        self.joining().into_iter().chain(before.filter_map(Waiting::proposal))
    }

    fn joining(&self) -> Option<&Proposal> {
        match &self.stage {
            Stage::Joining { proposal, .. } => Some(proposal),
            _ => None,
        }
    }

    /// Whether the oldest proposal has timed out. The timeout doubles with each retry, so that retries do not overload
    /// a slow cluster.
    pub(super) fn is_overdue(&self, now: Time, timeout: Duration) -> bool {
        let backoff = 2_u32.pow(self.retries.min(5));
        self.oldest_proposed().is_some_and(|at| now >= at + timeout * backoff)
    }

    /// Increases the backoff after a timeout.
    pub(super) fn wait_longer(&mut self) {
        self.retries += 1;
    }

    /// When the oldest unanswered proposal was last sent.
    fn oldest_proposed(&self) -> Option<Time> {
        match (&self.stage, self.waiting.front()) {
            (Stage::Joining { proposed, .. }, _) => Some(*proposed),
            (_, Some(Waiting::Write(write))) => Some(write.proposed),
            _ => None,
        }
    }

    /// Records a retry and returns the proposals to resend, in order.
    pub(super) fn propose_again(&mut self, now: Time) -> impl Iterator<Item = &Proposal> {
        self.repeated = Some(now);
        self.record_retry(now);
        let may = self.can_propose();
        self.sendable().filter(move |_| may)
    }

    /// Records a retry and returns only the first proposal, which is resent to find out whether
    /// proposals are being accepted again.
    pub(super) fn probe(&mut self, now: Time) -> Option<&Proposal> {
        self.record_retry(now);
        self.sendable().next()
    }

    fn record_retry(&mut self, now: Time) {
        if let Stage::Joining { proposed, .. } = &mut self.stage {
            *proposed = now;
        }
        for waiting in &mut self.waiting {
            if let Waiting::Write(write) = waiting {
                write.proposed = now;
                write.again = true;
            }
        }
    }

    /// Whether less than `moment` has passed since all proposals were resent. During this time,
    /// older copies of the proposals may still report a gap.
    pub(super) fn was_repeated(&self, now: Time, moment: Duration) -> bool {
        self.repeated.is_some_and(|at| now < at + moment)
    }

    /// Resets the retry state, for example after a leader change.
    pub(super) fn forget_retries(&mut self) {
        self.retries = 0;
        self.proposing = Proposing::Streaming;
    }

    /// Removes the write at the front of the queue if it has this id.
    pub(super) fn take_write(&mut self, id: RequestId) -> Option<Box<PendingWrite>> {
        self.retries = 0;
        match self.take() {
            Some(Waiting::Write(write)) if write.proposal.id() == id => Some(write),
            other => {
                self.put_back(other);
                None
            }
        }
    }

    /// Withdraws a write and frees its sequence number. This is possible only if no other server
    /// has seen the write and no other request is queued.
    pub(super) fn withdraw_write(&mut self, id: RequestId) -> Option<Box<PendingWrite>> {
        if self.waiting.len() != 1 || self.is_probing() {
            return None;
        }
        let Some(Waiting::Write(write)) = self.waiting.front() else {
            return None;
        };
        if write.again || write.proposal.id() != id {
            return None;
        }
        self.next_sequence -= 1;
        self.take_write(id)
    }

    /// The arrival time of the write at the front of the queue.
    pub(super) fn waits_since(&self) -> Option<Time> {
        match self.waiting.front() {
            Some(Waiting::Write(write)) => Some(write.arrived),
            _ => None,
        }
    }

    /// Removes the read at the front of the queue if it can be answered. Reads from a slow client
    /// are normally deferred. However, if a later write has already been proposed, the read is
    /// answered now so that it does not see that write.
    pub(super) fn take_read(&mut self) -> Option<(Bytes, Time)> {
        if self.are_replies_blocked() && self.waiting_writes == 0 {
            self.pipeline.stall();
        }
        let kept = self.pipeline.is_stalled() && self.are_replies_blocked();
        match self.take() {
            Some(Waiting::Read { packet, arrived, gate: Gate::Open | Gate::Turn }) if !kept => {
                Some((packet, arrived))
            }
            other => {
                self.put_back(other);
                None
            }
        }
    }

    /// Returns to normal proposing after a refusal, and resumes a stalled pipeline if no read is
    /// blocked. Returns whether the deferred writes must now be proposed.
    pub(super) fn resume(&mut self) -> bool {
        let was_probing = self.is_probing();
        self.proposing = Proposing::Streaming;
        if self.are_replies_blocked() || matches!(self.waiting.front(), Some(Waiting::Read { .. }))
        {
            return was_probing;
        }
        let was_open = self.pipeline == Pipeline::Open;
        self.pipeline.resume(self.gates > 0);
        was_probing || !was_open
    }

    /// Whether later proposals are being held back because an earlier one was refused.
    pub(super) fn is_probing(&self) -> bool {
        self.proposing == Proposing::Probing
    }

    /// Holds back later proposals after a refusal.
    pub(super) fn start_probing(&mut self) {
        self.proposing = Proposing::Probing;
    }

    /// Stops holding back proposals if there is no request left to retry.
    pub(super) fn stop_probing_if_idle(&mut self) {
        if self.waiting.is_empty() {
            self.proposing = Proposing::Streaming;
        }
    }

    fn can_propose(&self) -> bool {
        !self.is_probing() && !self.pipeline.is_stalled()
    }

    fn take(&mut self) -> Option<Waiting> {
        let taken = self.waiting.pop_front()?;
        self.waiting_bytes -= taken.bytes();
        self.gates -= usize::from(taken.is_gate());
        self.waiting_writes -= usize::from(matches!(taken, Waiting::Write(_)));
        Some(taken)
    }

    fn put_back(&mut self, taken: Option<Waiting>) {
        if let Some(taken) = taken {
            self.waiting_bytes += taken.bytes();
            self.gates += usize::from(taken.is_gate());
            self.waiting_writes += usize::from(matches!(taken, Waiting::Write(_)));
            self.waiting.push_front(taken);
        }
    }
}
