//! One client of a gateway: its unanswered input, and the state that a replica needs to resume it.

use std::collections::{BTreeSet, VecDeque};
use std::time::Duration;

use bytes::Bytes;
use quorate_contracts::Time;

use super::uplinks::Uplinks;
use super::{Actions, GatewayAction, Inheritance};
use crate::allowance::ALLOWANCE_MIN;
use crate::frames::{Checkpoint, Guards, Open, Output, Received, State, ToReplica};
use crate::{ConnectionId, Peer, Response};

/// A client is throttled once this much of its input waits for room at the replica, or at its allowance if
/// that is smaller.
const UNSENT_BYTES_MAX: usize = 16 << 10;
/// The buffer that an idle client keeps.
const KEPT_BYTES: usize = 4 << 10;
/// The memory for a subscription, apart from its name.
const SUBSCRIPTION_BYTES: usize = 100;
/// A request may itself crash or stall a replica (a poison request). So it is retried on at most this many
/// consecutive replicas that fail within `SUSPECT_WITHIN` of receiving it.
const LOSSES_MAX: u32 = 2;
const SUSPECT_WITHIN: Duration = Duration::from_secs(30);

pub(super) struct Client {
    id: ConnectionId,
    peer: Peer,
    /// The input from `checkpoint.needed_from` on.
    input: VecDeque<u8>,
    /// The offsets up to which input has been sent to a replica, and up to which it may be sent.
    sent_until: u64,
    room_until: u64,
    checkpoint: Checkpoint,
    state: State,
    subscriptions: BTreeSet<(u8, Bytes)>,
    subscribed_bytes: usize,
    /// The link on which the connection was last opened, and when.
    opened: Option<(ConnectionId, Time)>,
    /// The number of `Output` messages that this link has delivered. The next three fields are also about
    /// this link.
    outputs: u64,
    owes_receipt: bool,
    awaits_writable: bool,
    has_sent_end: bool,
    /// When the last reply arrived, or when the first request after that reply did.
    asked_at: Time,
    /// The replicas that have failed since the last reply.
    losses: u32,
    is_throttled: bool,
    pub(super) has_ended: bool,
    pub(super) is_closing: bool,
    pub(super) counted_bytes: usize,
}

impl Client {
    pub(super) fn new(id: ConnectionId, peer: Peer, now: Time) -> Self {
        Self {
            id,
            peer,
            input: VecDeque::new(),
            sent_until: 0,
            room_until: 0,
            checkpoint: Checkpoint::default(),
            state: State::default(),
            subscriptions: BTreeSet::new(),
            subscribed_bytes: 0,
            opened: None,
            outputs: 0,
            owes_receipt: false,
            awaits_writable: false,
            has_sent_end: false,
            asked_at: now,
            losses: 0,
            is_throttled: false,
            has_ended: false,
            is_closing: false,
            counted_bytes: 0,
        }
    }

    pub(super) fn state(&self) -> &State {
        &self.state
    }

    pub(super) fn inherit(&mut self, Inheritance { state, subscriptions }: Inheritance) {
        self.state = State { ticket: None, transaction: None, is_watching: false, ..state };
        subscriptions.into_iter().for_each(|name| self.subscribe(name, true));
    }

    /// Whether closing the connection now would leave no request half done.
    pub(super) fn is_between_requests(&self) -> bool {
        self.state.transaction.is_none() && (self.state.is_blocked || !self.has_unanswered())
    }

    fn end(&self) -> u64 {
        self.checkpoint.needed_from + self.input.len() as u64
    }

    fn copy_input(&self, from: u64, until: u64) -> Bytes {
        let [from, until] = [from, until].map(|at| (at - self.checkpoint.needed_from) as usize);
        let (front, back) = self.input.as_slices();
        let split = front.len();
        let back = &back[from.saturating_sub(split)..until.saturating_sub(split)];
        [&front[from.min(split)..until.min(split)], back].concat().into()
    }

    pub(super) fn memory_bytes(&self) -> usize {
        self.input.len() + self.subscribed_bytes
    }

    pub(super) fn is_throttled(&self) -> bool {
        self.is_throttled
    }

    pub(super) fn has_opened(&self) -> bool {
        self.opened.is_some()
    }

    /// Whether the client would not notice a move to another replica.
    pub(super) fn may_move(&self) -> bool {
        let State { is_provisional, is_watching, is_blocked, .. } = self.state;
        !is_provisional && !is_watching && (is_blocked || self.losses == 0)
    }

    pub(super) fn has_unanswered(&self) -> bool {
        self.end() > self.checkpoint.answered
    }

    /// Whether a replica may have run requests whose replies have not arrived.
    fn is_in_doubt(&self) -> bool {
        self.sent_until > self.checkpoint.answered
    }

    /// Since when the client has needed a replica, if it does.
    pub(super) fn waits_since(&self) -> Option<Time> {
        // A connection that cannot be resumed may use client-side caching, so like a subscriber it must be
        // closed if no replica serves.
        let listens = !self.subscriptions.is_empty() || self.state.is_provisional;
        let waits = self.has_unanswered() || self.has_ended || listens;
        waits.then_some(self.asked_at)
    }

    pub(super) fn push(&mut self, now: Time, bytes: &[u8]) {
        if self.has_ended {
            return;
        }
        if !self.has_unanswered() {
            self.asked_at = now;
        }
        self.input.extend(bytes);
    }

    /// Opens the connection at the current replica, if there is one.
    pub(super) fn open(
        &mut self,
        now: Time,
        guards: Guards,
        allowance: usize,
        uplinks: &mut Uplinks,
    ) {
        let Some(link) = uplinks.current() else { return };
        if let Some((_, at)) = self.opened.replace((link, now))
            && self.is_in_doubt()
        {
            let is_recent = now.since(at.max(self.asked_at)) < SUSPECT_WITHIN;
            let is_suspect = is_recent && !self.state.is_blocked;
            self.losses = if is_suspect { self.losses + 1 } else { 0 };
        }
        if self.losses >= LOSSES_MAX {
            self.is_closing = true;
            return;
        }
        if !self.is_in_doubt() && self.subscriptions.is_empty() {
            self.state.ticket = None;
        }
        // The new replica has granted no window yet, and has less memory than the gateway, so the first
        // window is small.
        let room = (allowance / 4).clamp(ALLOWANCE_MIN, UNSENT_BYTES_MAX);
        self.outputs = 0;
        self.room_until = self.sent_until + room as u64;
        (self.owes_receipt, self.awaits_writable, self.has_sent_end) = Default::default();
        let open = Open {
            peer: self.peer,
            guards,
            attempt: link.0,
            checkpoint: self.checkpoint,
            state: self.state.clone(),
            subscriptions: self.subscriptions.iter().cloned().collect(),
            input: self.copy_input(self.checkpoint.needed_from, self.sent_until),
        };
        uplinks.send(self.id.0, &ToReplica::Open(Box::new(open)));
    }

    /// Sends the input that the replica has room for, and throttles the client if much is left.
    pub(super) fn forward(&mut self, allowance: usize, uplinks: &mut Uplinks, out: &mut Actions) {
        if !self.is_closing && self.opened.is_some_and(|(it, _)| Some(it) == uplinks.current()) {
            self.send_input(uplinks);
        }
        let throttles = self.end() - self.sent_until > allowance.min(UNSENT_BYTES_MAX) as u64;
        if std::mem::replace(&mut self.is_throttled, throttles) != throttles {
            out.push(GatewayAction::Respond(Response::Throttle(self.id, throttles)));
        }
    }

    fn send_input(&mut self, uplinks: &mut Uplinks) {
        let until = self.end().min(self.room_until).max(self.sent_until);
        if std::mem::take(&mut self.owes_receipt) || until > self.sent_until {
            let received = Received { outputs: self.outputs, answered: self.checkpoint.answered };
            let bytes = self.copy_input(self.sent_until, until);
            uplinks.send(self.id.0, &ToReplica::Input { received, bytes });
            self.sent_until = until;
        }
        if self.has_ended && until == self.end() && !std::mem::replace(&mut self.has_sent_end, true)
        {
            uplinks.send(self.id.0, &ToReplica::Ended);
        }
    }

    /// Passes output to the client, and adopts its checkpoint.
    pub(super) fn receive(&mut self, now: Time, output: Output, out: &mut Actions) {
        let Output { bytes, checkpoint, state, subscriptions, .. } = output;
        let Checkpoint { needed_from, answered, .. } = checkpoint;
        if ![self.checkpoint.needed_from, needed_from, answered, self.sent_until].is_sorted() {
            self.is_closing = true;
            return;
        }
        self.input.drain(..(needed_from - self.checkpoint.needed_from) as usize);
        if self.input.is_empty() {
            self.input.shrink_to(KEPT_BYTES);
        }
        if answered > std::mem::replace(&mut self.checkpoint, checkpoint).answered {
            self.losses = 0;
            self.asked_at = now;
        }
        state.into_iter().for_each(|state| self.state = state);
        subscriptions.into_iter().for_each(|(name, is_added)| self.subscribe(name, is_added));
        self.outputs += 1;
        self.room_until = output.room_until;
        self.owes_receipt |= output.needs_receipt;
        self.is_closing |= output.is_last;
        if !bytes.is_empty() {
            out.push(GatewayAction::Respond(Response::Send(self.id, bytes)));
        }
    }

    fn subscribe(&mut self, (kind, name): (u8, Bytes), is_added: bool) {
        // Copy the name, so that it does not keep its whole frame in memory.
        let bytes = SUBSCRIPTION_BYTES + name.len();
        let key = (kind, Bytes::copy_from_slice(&name));
        if !is_added {
            self.subscribed_bytes -= if self.subscriptions.remove(&key) { bytes } else { 0 };
        } else if self.subscriptions.insert(key) {
            self.subscribed_bytes += bytes;
        }
    }

    pub(super) fn await_writable(&mut self, out: &mut Actions) {
        self.awaits_writable = true;
        out.push(GatewayAction::Respond(Response::AwaitWritable(self.id)));
    }

    pub(super) fn writable(&mut self, uplinks: &mut Uplinks) {
        if std::mem::take(&mut self.awaits_writable) {
            uplinks.send(self.id.0, &ToReplica::Writable);
        }
    }

    /// Closes the connection. The error is sent only if the request has certainly not run.
    pub(super) fn give_up(&mut self, error: &str, out: &mut Actions) {
        self.is_closing = true;
        if self.has_unanswered() && !self.is_in_doubt() {
            let bytes = format!("-{error}\r\n").into_bytes();
            out.push(GatewayAction::Respond(Response::Send(self.id, bytes)));
        }
    }
}
