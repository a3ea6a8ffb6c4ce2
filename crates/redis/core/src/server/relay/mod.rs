//! Serves the clients of gateways (CR-11). Such a connection runs like any other, but its input and
//! output travel in frames, and another replica can take it over.
//!
//! Invariant: a request is proposed only when the gateway has every earlier reply that the log does
//! not hold. So the requests that have run without the gateway's knowledge are the first unanswered
//! ones, their replies are in the store, and the last checkpoint has the state that they ran in. No
//! read is ever repeated after a later write of its connection.
//!
//! | file | what it does |
//! | --- | --- |
//! | here | checkpoints, and the conditions for a write |
//! | `links` | the connections from gateways, and their heartbeats |
//! | `resuming` | opens a connection from a checkpoint |
//! | `backlog` | recent Pub/Sub messages, for subscribers that resume |

mod backlog;
mod links;
mod resuming;

use std::collections::VecDeque;

use bytes::Bytes;
use quorate_keyspace::Protocol;

use super::connection::{Access, Connection, Wait};
use super::executor::{Stop, Turn};
use super::pipeline::Pending;
use super::{ConnectionId, Port};
use crate::frames::{Checkpoint, Guards, Output, Received, State, Ticket, ToGateway, WINDOW_BYTES};
use crate::store::{Claim, RelayStep};
pub(super) use links::Gateways;

/// The replies of an idle connection are dropped from the store if they are larger.
const IDLE_REPLY_BYTES_MAX: usize = 256;

/// The extra state of a connection whose client is at a gateway.
pub(super) struct RelayedClient {
    link: ConnectionId,
    /// The gateway's number for the client.
    client: u64,
    attempt: u64,
    pub(super) guards: Guards,
    ticket: Option<Ticket>,
    /// Where the current request ends.
    pub(super) request_end: u64,
    /// The start offsets of the unanswered requests that have left the input buffer.
    unanswered: VecDeque<u64>,
    /// Where the queued transaction begins.
    transaction_from: u64,
    /// Whether an `EXEC` is unanswered. Until then, checkpoints keep its transaction.
    is_executing: bool,
    /// The client watched keys at another replica, so its next `EXEC` fails.
    pub(super) has_lost_watch: bool,
    resuming: Option<resuming::Resuming>,
    /// The last checkpoint, its state, and the changes to subscriptions since.
    checkpoint: Checkpoint,
    state: State,
    pub(super) subscriptions: Vec<((u8, Bytes), bool)>,
    room_until: u64,
    /// Counts of outputs: how many have been sent, how many the gateway must confirm before the next write,
    /// and for how many a receipt has been requested.
    sent: u64,
    needed: u64,
    asked: u64,
    received: Received,
    /// The size of the replies that the store may hold.
    pub(super) kept_bytes: usize,
}

impl RelayedClient {
    pub(super) fn claim(&self) -> Option<Claim> {
        let attempt = self.attempt;
        let answered = self.received.answered;
        Some(Claim { ticket: self.ticket?, attempt, answered })
    }

    /// Makes the next write wait until the gateway has the next output.
    fn need_receipt(&mut self) {
        self.needed = self.sent + 1;
    }

    /// Notes that the oldest unanswered request has got a reply from the log.
    pub(super) fn finish_logged(&mut self) {
        self.unanswered.pop_front();
    }

    /// Whether the store holds large replies that the gateway has already received.
    fn should_release(&self) -> bool {
        self.kept_bytes > IDLE_REPLY_BYTES_MAX && self.received.outputs == self.sent
    }
}

impl Connection {
    /// Whether a request has begun whose reply will come from the connection itself, and not from the log.
    fn awaits_own_reply(&self) -> bool {
        matches!(self.wait, Wait::Blocked | Wait::OwnScript)
    }
}

impl Turn<'_> {
    /// Records how the request that begins at `start` has been handled. `is_logged` says whether it
    /// has been proposed as a request.
    pub(super) fn note_relayed(&mut self, start: u64, is_logged: bool) {
        let waits = self.connection.awaits_own_reply();
        let Connection { relay: Some(relay), transaction, .. } = self.connection else { return };
        if transaction.is_none() && !relay.is_executing {
            relay.transaction_from = relay.request_end;
        }
        if is_logged || waits || relay.is_executing {
            relay.unanswered.push_back(start);
        } else {
            relay.need_receipt();
        }
    }

    /// Notes that `EXEC` has been proposed.
    pub(super) fn note_exec(&mut self) {
        self.connection.relay.iter_mut().for_each(|relay| relay.is_executing = true);
    }

    /// Notes the end of an `EXEC`, a blocking command or a long script, which run alone.
    fn finish_exclusive(&mut self) {
        if self.connection.in_flight == self.connection.unconfirmed
            && !self.connection.awaits_own_reply()
            && let Some(relay) = &mut self.connection.relay
            && !relay.unanswered.is_empty()
        {
            relay.unanswered.clear();
            relay.is_executing = false;
            relay.transaction_from = relay.request_end;
            relay.need_receipt();
        }
    }

    /// Registers a relayed connection in the log. Returns false if there is nothing to do.
    pub(super) fn register_relayed(&mut self) -> bool {
        let connection = self.connection.id.0;
        let Some(relay) = self.connection.relay.as_mut().filter(|it| it.ticket.is_none()) else {
            return false;
        };
        let session = self.server.pipeline.session().unwrap_or_default().0;
        relay.ticket = Some(Ticket { session, connection });
        relay.need_receipt();
        self.propose_step(RelayStep::Register, Pending::Confirmation);
        true
    }

    /// Succeeds if the gateway could resume the connection after its next request has been logged.
    pub(super) fn require_resumable(&mut self) -> Result<(), Stop> {
        if self.register_relayed() {
            return Err(Stop::Wait(Wait::Results));
        }
        let Some(relay) = &mut self.connection.relay else { return Ok(()) };
        if relay.received.outputs == relay.sent && relay.unanswered.is_empty() {
            relay.kept_bytes = 0;
        }
        if relay.received.outputs < relay.needed { Err(Stop::Wait(Wait::Gateway)) } else { Ok(()) }
    }

    fn propose_step(&mut self, step: RelayStep, pending: Pending) {
        if let Some(claim) = self.connection.relay.as_ref().and_then(|relay| relay.claim()) {
            self.server.pipeline.add(self.connection, pending).push_relay_step(claim, step);
        }
    }

    /// Does the work that must precede the commands of a relayed connection's turn.
    pub(super) fn begin_relayed_turn(&mut self) {
        self.continue_resuming();
        self.finish_exclusive();
    }

    /// Sends the output as a checkpoint, if there is anything that the gateway needs.
    pub(super) fn send_checkpoint(&mut self, bytes: Vec<u8>) {
        self.finish_exclusive();
        let state = self.relayed_state();
        let is_scarce = self.server.is_input_scarce();
        let Connection { requests, wait, transaction, is_closing, .. } = &*self.connection;
        let is_last = *is_closing;
        let is_subscribed = self.connection.is_subscribed();
        let is_full = self.is_input_full();
        let room_max = self.window_bytes_max() as u64;
        let room = if is_scarce { room_max.min(WINDOW_BYTES / 8) } else { room_max };
        let consumed = requests.consumed();
        let end = requests.end();
        let is_queuing = transaction.is_some();
        let awaits_receipt = *wait == Wait::Gateway;
        let Some(relay) = &mut self.connection.relay else { return };
        let backlog = &self.server.gateways.backlog;
        let is_kept = !bytes.is_empty() && relay.kept_bytes > IDLE_REPLY_BYTES_MAX;
        let needs_receipt = (awaits_receipt && relay.asked < relay.needed) || is_kept;
        let has_room = !is_full && relay.room_until < end + room / 2;
        let has_too_much_room = relay.room_until > end + room_max;
        let is_behind = is_subscribed && backlog.is_far_behind(relay.checkpoint.published);
        let state = Some(state).filter(|it| !relay.is_executing && *it != relay.state);
        let has_changes = relay.sent < relay.needed || state.is_some();
        let is_due = has_changes || needs_receipt || has_room || has_too_much_room || is_behind;
        if relay.resuming.is_some() || (bytes.is_empty() && !is_due && !is_last) {
            return;
        }
        let answered = relay.unanswered.front().copied().unwrap_or(consumed);
        let is_queuing = is_queuing || relay.is_executing;
        // The gateway may have dropped empty lines that came before the transaction.
        let transaction_from = relay.transaction_from.max(relay.checkpoint.needed_from);
        let needed_from = if is_queuing { transaction_from } else { answered };
        let published = backlog.applied;
        relay.checkpoint = Checkpoint { answered, needed_from, published };
        let least = if is_full { 0 } else { end + room };
        relay.room_until = relay.room_until.clamp(least, end + room_max);
        relay.sent += 1;
        relay.asked = if needs_receipt { relay.sent } else { relay.asked };
        state.iter().for_each(|it| relay.state.clone_from(it));
        let checkpoint = relay.checkpoint;
        let room_until = relay.room_until;
        let subscriptions = std::mem::take(&mut relay.subscriptions);
        let output =
            Output { bytes, checkpoint, state, subscriptions, room_until, needs_receipt, is_last };
        self.server.gateways.send(relay, &ToGateway::Output(Box::new(output)));
    }

    fn relayed_state(&self) -> State {
        let connection = &*self.connection;
        let labels = &connection.labels;
        let relay = connection.relay.as_deref();
        let is_sentinel = connection.peer.port == Port::Sentinel;
        let has_user =
            connection.access == Access::Authenticated && connection.peer.port != Port::Mover;
        State {
            ticket: relay.and_then(|relay| relay.ticket),
            user: has_user.then(|| connection.user.clone()),
            is_provisional: !connection.can_move(),
            db: connection.db as u8,
            is_resp3: connection.reply.protocol == Protocol::Resp3,
            labels: (labels.name.clone(), (labels.library.clone(), labels.library_version.clone())),
            staleness_ms: connection.staleness_max.as_millis().try_into().unwrap_or(u64::MAX),
            transaction: connection.transaction.as_ref().map(|it| it.is_aborted),
            is_watching: connection.is_watching || relay.is_some_and(|it| it.has_lost_watch),
            is_blocked: connection.wait == Wait::Blocked && connection.in_flight == 0,
            is_monitor: self.server.monitors.contains(&connection.id),
            master: if is_sentinel { self.server.chain.announced_head } else { None },
        }
    }

    /// Ends the connection at the gateway too, unless its link has closed.
    pub(super) fn close_relayed(&mut self) {
        let Some(relay) = &self.connection.relay else { return };
        self.server.gateways.send(relay, &ToGateway::Close);
        let step = match self.server.gateways.close_client(relay) {
            true => RelayStep::Forget,
            false => RelayStep::Leave,
        };
        self.propose_step(step, Pending::Nothing);
    }

    /// Frees the large replies that the gateway has already received.
    fn release_receipts(&mut self) {
        if let Some(relay) = self.connection.relay.as_mut().filter(|it| it.should_release()) {
            relay.kept_bytes = 0;
            self.propose_step(RelayStep::Release, Pending::Nothing);
        }
    }
}
