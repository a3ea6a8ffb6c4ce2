//! Collects the writes from all connections into numbered batches, and retries each batch until it
//! is applied.

use std::time::Duration;

use quorate_contracts::{
    NodeId, Proposal, ProposalQueue, RequestId, ServiceOutput, Time, WireFormat,
};
use quorate_keyspace::{Args, Command, Protocol, Route};

use super::blocking::RetryRound;
use super::connection::{Connection, OwnedArgs};
use super::{ConnectionId, Outputs};
use crate::entry::{Batch, Entry, Operation, SessionId, key_hash};
use crate::store::{Claim, RelayStep};

/// A batch stops accepting operations once it reaches this size.
const BATCH_BYTES: usize = 256 << 10;
/// Writers must wait while more than this many bytes are in flight.
const IN_FLIGHT_BYTES_MAX: usize = 2 << 20;
/// While this many batches are in flight, the next batch stays open and collects more writes. A few
/// large batches are cheaper than many small ones.
const IN_FLIGHT_BATCHES: usize = 2;
/// How long to wait without progress before proposing batches again. The delay doubles after each
/// retry.
const REPEAT_AFTER: Duration = Duration::from_millis(500);
const REPEAT_AFTER_MAX: Duration = Duration::from_secs(2);
/// The retry timeout also includes the time that the batches need to pass the whole chain at this speed. On
/// slow links, copies of a large batch would otherwise queue up behind it.
const BYTES_PER_SECOND_MIN: u64 = 4 << 20;
/// The longest that progress in a slow chain can postpone a retry. The batch may have been lost, while only
/// other batches make progress.
const PROGRESS_WAIT_MAX: Duration = Duration::from_secs(15);
/// The retry delay after a proposal is refused or the chain is reconfigured.
const REPEAT_SOON: Duration = Duration::from_millis(50);

/// What to do with the result of an operation.
pub(super) enum Pending {
    Nothing,
    /// Send the reply.
    Reply(&'static Command),
    /// Allow the reply that was buffered in advance to be sent.
    Confirmation,
    /// Complete the reply to `EXEC`, which ran these commands.
    Transaction(Vec<(&'static Command, OwnedArgs)>),
    /// Send the reply, or keep the client blocked. If this was the last retry in a wave, start the
    /// next wave.
    Blocking(Option<Box<RetryRound>>),
    /// Continue a connection that another replica has served.
    Resumption,
}

impl Pending {
    /// Whether the operation is a client's request, which must not run twice.
    fn is_request(&self) -> bool {
        matches!(self, Self::Reply(_) | Self::Transaction(_) | Self::Blocking(_))
    }
}

/// The batch that is being filled.
#[derive(Default)]
pub(super) struct OpenBatch {
    operations: Vec<u8>,
    key_hashes: Vec<u8>,
    touches_any: bool,
    /// The size of the values that the batch's reads look at.
    read_bytes: usize,
    /// The number of watches and subscriptions that the batch adds.
    listeners: usize,
    /// The origin of the last operation, if it can be reused for the next operation.
    origin: Option<(ConnectionId, usize, Protocol)>,
    pending: Vec<(ConnectionId, Pending)>,
}

/// A batch that has been assigned a number.
pub(super) struct SealedBatch {
    pub(super) proposal: Proposal,
    pub(super) pending: Vec<(ConnectionId, Pending)>,
    pub(super) proposed_at: Option<Time>,
    listeners: usize,
}

pub(super) struct Pipeline {
    node: NodeId,
    next_request: RequestId,
    /// The node's open session, and the value of `applied` when it opened.
    session: Option<(SessionId, u64)>,
    /// The number of batches applied, across all sessions.
    applied: u64,
    open: OpenBatch,
    sealed: ProposalQueue<SealedBatch>,
    sealed_bytes: usize,
    /// Until when progress postpones the next retry.
    waits_until: Time,
    /// The watches and subscriptions in all batches, which the store does not count yet.
    pub(super) listeners: usize,
}

impl OpenBatch {
    pub(super) fn push(&mut self, operation: Operation, strings: Args<'_>) {
        operation.encode(strings, &mut self.operations);
    }

    pub(super) fn push_command(&mut self, command: &Command, args: Args<'_>) {
        self.touch_keys(command, args);
        self.push(Operation::Command, args);
    }

    pub(super) fn push_relay_step(&mut self, claim: Claim, step: RelayStep) {
        self.push(Operation::Relay, &[&(claim, step).encoded()]);
    }

    /// Records the keys that a command may modify. This includes read commands, because they delete
    /// any expired keys that they encounter.
    pub(super) fn touch_keys(&mut self, command: &Command, args: Args<'_>) {
        self.touches_any |= matches!(command.route, Route::ReadAny | Route::WriteAny);
        command.for_each_key(args, |key| self.touch_key(key));
    }

    pub(super) fn touch_all(&mut self) {
        self.touches_any = true;
    }

    pub(super) fn touch_key(&mut self, key: &[u8]) {
        self.key_hashes.extend_from_slice(&key_hash(key).to_be_bytes());
    }

    fn clear(&mut self) {
        for buffer in [&mut self.operations, &mut self.key_hashes] {
            buffer.clear();
            buffer.shrink_to(2 * BATCH_BYTES);
        }
        self.pending.clear();
        self.touches_any = false;
        self.read_bytes = 0;
        self.origin = None;
        self.listeners = 0;
    }
}

impl Pipeline {
    pub(super) fn new(node: NodeId, next_request: RequestId) -> Self {
        Self {
            node,
            next_request,
            session: None,
            applied: 0,
            open: OpenBatch::default(),
            sealed: ProposalQueue::new(REPEAT_AFTER, REPEAT_AFTER_MAX),
            sealed_bytes: 0,
            waits_until: Time::ZERO,
            listeners: 0,
        }
    }

    pub(super) fn session(&self) -> Option<SessionId> {
        self.session.map(|(id, _)| id)
    }

    /// Drops all pending batches, and restarts batch numbering for `session`.
    pub(super) fn restart(&mut self, session: Option<SessionId>) {
        self.applied = self.open_number() + 1;
        self.session = session.map(|id| (id, self.applied));
        self.open.clear();
        self.sealed.clear();
        self.sealed_bytes = 0;
        self.listeners = 0;
    }

    pub(super) fn is_empty(&self) -> bool {
        self.sealed.is_empty() && self.open.pending.is_empty()
    }

    pub(super) fn has_room(&self) -> bool {
        self.session.is_some()
            && self.sealed_bytes + self.open.operations.len() < IN_FLIGHT_BYTES_MAX
    }

    /// Returns the number of the open batch, which can later be passed to [`Self::has_applied`].
    pub(super) fn open_number(&self) -> u64 {
        self.applied + self.sealed.len() as u64
    }

    pub(super) fn has_applied(&self, batch: u64) -> bool {
        batch < self.applied
    }

    /// Counts a read of values of this size, unless the open batch would then read more than `limit`.
    pub(super) fn expect_reply(&mut self, bytes: usize, limit: usize) -> bool {
        let fits = self.open.read_bytes + bytes <= limit;
        self.open.read_bytes += if fits { bytes } else { 0 };
        fits
    }

    /// Counts the watches or subscriptions that have just been added to the open batch.
    pub(super) fn count_listeners(&mut self, count: usize) {
        self.open.listeners += count;
        self.listeners += count;
    }

    /// Registers a new operation for a connection. The caller must then push the operation into the
    /// returned batch.
    pub(super) fn add(&mut self, connection: &mut Connection, pending: Pending) -> &mut OpenBatch {
        if self.open.operations.len() > BATCH_BYTES {
            self.seal();
        }
        let origin = Some((connection.id, connection.db, connection.reply.protocol));
        if self.open.origin != origin {
            connection.origin().encode(&mut self.open.operations);
        }
        // The origin can be reused while a reply is pending, because the connection cannot switch
        // users during that time.
        self.open.origin = if matches!(pending, Pending::Reply(_)) { origin } else { None };
        if let Some(relay) = connection.relay.as_ref()
            && pending.is_request()
            && let Some(claim) = relay.claim()
        {
            self.open.push_relay_step(claim, RelayStep::Request(relay.request_end));
        }
        connection.in_flight += usize::from(!matches!(pending, Pending::Nothing));
        connection.unconfirmed += usize::from(matches!(pending, Pending::Confirmation));
        self.open.pending.push((connection.id, pending));
        &mut self.open
    }

    /// Proposes an entry other than a batch. The pipeline does not retry it.
    pub(super) fn propose_entry(&mut self, entry: &Entry<'_>, out: &mut Outputs) {
        let id = self.take_request_id();
        out.push(ServiceOutput::Propose(Proposal::encode(self.node, id, |it| entry.encode(it))));
    }

    fn take_request_id(&mut self) -> RequestId {
        self.next_request = self.next_request.next();
        self.next_request
    }

    /// Seals the open batch, or drops it if there is no session. A dropped batch contains only
    /// cleanup operations for closed connections, and opening the next session performs the same
    /// cleanup.
    fn seal(&mut self) {
        if let Some((session, first)) = self.session {
            let id = self.take_request_id();
            let entry = Entry::Batch(Batch {
                node: self.node,
                session,
                number: self.open_number() - first,
                touches_any: self.open.touches_any,
                key_hashes: &self.open.key_hashes,
                operations: &self.open.operations,
            });
            let proposal = Proposal::encode(self.node, id, |out| entry.encode(out));
            self.sealed_bytes += proposal.len();
            let pending = self.open.pending.drain(..).collect();
            let listeners = std::mem::take(&mut self.open.listeners);
            self.sealed.push(SealedBatch { proposal, pending, proposed_at: None, listeners });
        }
        self.listeners -= self.open.listeners;
        self.open.clear();
    }

    /// Whether the open batch should be sealed now. It stays open while it is smaller than the
    /// batch in flight, because every batch costs a disk sync on every replica.
    fn is_seal_due(&self) -> bool {
        let operations_min = self.sealed.back().map_or(1, |batch| batch.pending.len());
        self.open.pending.len() >= operations_min && self.sealed.len() < IN_FLIGHT_BATCHES
    }

    pub(super) fn deadline(&self) -> Option<Time> {
        if self.is_seal_due() {
            return Some(Time::ZERO);
        }
        self.sealed.deadline()
    }

    /// Proposes new batches, and proposes all unanswered batches again if the retry timer has
    /// expired.
    pub(super) fn propose(&mut self, now: Time, out: &mut Outputs) {
        if self.is_seal_due() {
            self.seal();
        }
        let mut bytes = 0;
        // Progress does not postpone the quick retries after a reconfiguration, unless the batches are large.
        let may_wait = self.sealed.timer.delay >= REPEAT_AFTER || self.sealed_bytes >= BATCH_BYTES;
        for (position, batch) in self.sealed.take_due(now) {
            if position == 0 && may_wait {
                self.waits_until = now + PROGRESS_WAIT_MAX;
            }
            batch.proposed_at.get_or_insert(now);
            bytes += batch.proposal.len();
            out.push(ServiceOutput::Propose(batch.proposal.clone()));
        }
        self.postpone_retry(bytes);
    }

    fn postpone_retry(&mut self, bytes: usize) {
        let transit_time = Duration::from_millis(bytes as u64 * 1_000 / BYTES_PER_SECOND_MIN);
        self.sealed.timer.at += transit_time;
    }

    /// Postpones the next retry, because a member is busy or a large message is on its way.
    pub(super) fn wait_for_progress(&mut self, now: Time) {
        let timer = &mut self.sealed.timer;
        timer.at = timer.at.max(self.waits_until.min(now + REPEAT_AFTER_MAX));
    }

    pub(super) fn repeat_soon(&mut self, now: Time) {
        self.waits_until = Time::ZERO;
        self.sealed.timer.retry_by(now + REPEAT_SOON);
    }

    /// Schedules an immediate retry after the chain is reconfigured. The retry interval is short,
    /// because the head drops proposals until it has learned of the change.
    pub(super) fn repeat_now(&mut self) {
        self.waits_until = Time::ZERO;
        self.sealed.timer.at = Time::ZERO;
        self.sealed.timer.delay = REPEAT_SOON;
    }

    /// Removes the batch that was applied, unless it belongs to an earlier session.
    pub(super) fn complete(&mut self, now: Time, id: RequestId) -> Option<SealedBatch> {
        let batch = self.sealed.complete(now, |batch| batch.proposal.id() == id)?;
        self.applied += 1;
        self.sealed_bytes -= batch.proposal.len();
        self.listeners -= batch.listeners;
        self.waits_until = now + PROGRESS_WAIT_MAX;
        self.postpone_retry(self.sealed_bytes);
        Some(batch)
    }
}
