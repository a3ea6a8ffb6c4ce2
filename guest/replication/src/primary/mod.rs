//! The primary decides the guest's turns, logs them, and releases their output.

mod gate;
mod partner;
mod sessions;
mod supervision;

use std::time::Duration;

use bytes::Bytes;
use quorate_contracts::{NodeId, Time, WireFormat};
use quorate_guests::ReplicaStats;
use quorate_machine::{Origin, Pause, Turn};
use quorate_views::{Epoch, Member};

use crate::context::{Context, Effect, Poll};
use crate::links::LinkId;
use crate::message::{Body, Digest, Down, Entry, Frame, Input, Signal, Up};
use gate::Gate;
use partner::Partner;
use sessions::Sessions;
pub(crate) use supervision::LINGER_TICKS;
use supervision::Supervision;

const DIGEST_INTERVAL: Duration = Duration::from_millis(100);
const RECRUIT_INTERVAL: Duration = Duration::from_millis(200);
/// The delay after a failed capture.
const RECAPTURE_INTERVAL: Duration = Duration::from_secs(2);
/// How long the backup role is reserved for the target node of a move, or withheld from a node that
/// has failed to copy the state.
const RESERVATION: Duration = Duration::from_secs(1);
/// How long a new backup waits for a guest that is blocked in a write where it cannot be captured.
/// After that, the connections with full windows are reset.
const BLOCKED_TICKS: u32 = 50;

#[derive(Default)]
pub(crate) struct Primary {
    sessions: Sessions,
    gate: Gate,
    /// The turn count of the latest output that has left the gate.
    released: u64,
    partner: Option<Partner>,
    /// The node that was copying the state when the last epoch ended. Its disk may be broken.
    failed_partner: Option<NodeId>,
    /// The entry of the running turn. It is sent together with the turn's output.
    running: Option<Entry>,
    paused_at: Time,
    epoch_at: Time,
    recruit_at: Time,
    /// When the next digest is due, and which part of the state it covers.
    digest: (Time, u64),
    log_bytes: u64,
    capture_time: Duration,
    supervision: Supervision,
    /// Inputs that the primary generates itself. They precede those from edges.
    injected: Vec<Input>,
    /// How long the partner has waited for a capture.
    blocked_ticks: u32,
}

impl Primary {
    pub(crate) fn start(cx: &mut Context) -> Box<Self> {
        let mut primary = Box::<Self>::default();
        primary.enter_epoch(cx);
        primary
    }

    /// Continues a saved guest. Its connections are gone, and its clock skips the outage.
    pub(crate) fn resume(&mut self, cx: &mut Context, fresh: Origin) {
        let elapsed_ns = fresh.unix_ns.saturating_sub(cx.origin.unix_ns);
        cx.clock = (cx.now, cx.guest_time_ns().max(elapsed_ns));
        let resets = cx.streams.connections().keys().map(|id| Input::Stream(*id, Signal::Reset));
        self.injected = resets.chain([Input::Reseed(fresh.seed)]).collect();
    }

    pub(crate) fn preempt(&mut self, call: u64) {
        self.running.iter_mut().for_each(|entry| entry.inputs.push(Input::Preempt(call)));
    }

    pub(crate) fn interrupt(&mut self, cause: String) {
        self.supervision.runaway = Some(cause);
    }

    pub(crate) fn synced(&mut self, cx: &mut Context) {
        self.release(cx, self.safe(cx));
    }

    /// The number of turns that the backup can reproduce, if there is one.
    fn safe(&self, cx: &Context) -> u64 {
        let logged = self.logged(cx);
        self.partner.as_ref().map_or(logged, |partner| partner.safe(logged))
    }

    /// Starts a new epoch. Held output is dropped, because every edge resumes its session in the
    /// new epoch.
    pub(crate) fn enter_epoch(&mut self, cx: &mut Context) {
        self.sessions.clear();
        self.gate = Gate::default();
        self.epoch_at = cx.now;
        self.failed_partner = None;
        if let Some(partner) = self.partner.take_if(|it| Some(it.member) != cx.record.backup()) {
            self.failed_partner = partner.is_copying().then_some(partner.member.node);
            cx.close(partner.link);
        }
        self.recruit(cx);
    }

    pub(crate) fn queue(&mut self, cx: &mut Context, link: LinkId, epoch: Epoch, items: Vec<Up>) {
        if epoch == cx.epoch() {
            self.sessions.queue(cx, link, items);
        }
    }

    /// Handles a message from the replica on `node`.
    pub(crate) fn receive(&mut self, cx: &mut Context, link: LinkId, node: NodeId, body: Body) {
        let logged = self.logged(cx);
        let is_target = cx.record.target == Some(node);
        let prefers_others = cx.record.target.is_some() || self.failed_partner == Some(node);
        let is_reserved = prefers_others && cx.now < self.epoch_at + RESERVATION;
        match (&mut self.partner, body) {
            (Some(partner), Body::Ack(ack)) if partner.link == link => {
                partner.acknowledged(cx, ack, logged, self.released);
                self.release(cx, ack.received);
            }
            (Some(partner), Body::Prepared(code)) if partner.link == link => {
                partner.prepared = Some(code)
            }
            (None, Body::Accept(incarnation)) if is_target || !is_reserved => {
                self.partner = Some(Partner::new(link, Member { node, incarnation, ..cx.own }));
            }
            // The target of a move is alive, so remove the current backup to make room for it.
            (Some(partner), Body::Accept(_)) if is_target && partner.member.node != node => {
                cx.propose_view(&[cx.own]);
                cx.close(link);
            }
            _ => cx.close(link),
        }
    }

    /// If the link to the partner is lost, output is held until a new view excludes the partner,
    /// because the partner may be taking over as primary.
    pub(crate) fn reconcile(&mut self, cx: &mut Context) {
        let Some(partner) = &self.partner else { return };
        if !cx.is_open(partner.link) {
            cx.propose_view(&[cx.own]);
        } else if cx.record.backup().is_some_and(|backup| Some(backup.node) == cx.record.target) {
            cx.propose_view(&[partner.member]);
        }
    }

    pub(crate) fn tick(&mut self, cx: &mut Context) {
        self.supervision.tick(cx, self.safe(cx), self.is_drained(cx));
        let is_blocked = self.partner.as_ref().is_some_and(Partner::needs_state);
        self.blocked_ticks = if is_blocked { self.blocked_ticks + 1 } else { 0 };
        self.sessions.tick(cx);
        self.flush(cx, None, true);
        if cx.now >= self.recruit_at {
            self.recruit(cx);
        }
    }

    /// Looks for a backup. All candidates are asked at once, so that a dead node causes no delay.
    fn recruit(&mut self, cx: &mut Context) {
        self.recruit_at = cx.now + RECRUIT_INTERVAL;
        let is_candidate = |node: &NodeId| match &self.partner {
            None => *node != cx.own.node,
            Some(partner) => Some(*node) == cx.record.target && *node != partner.member.node,
        };
        cx.effects.extend(cx.nodes.iter().copied().filter(is_candidate).map(Effect::Dial));
    }

    pub(crate) fn pause(
        &mut self,
        cx: &mut Context,
        pause: &mut Pause<'_>,
        turn: &mut Turn,
    ) -> Poll {
        self.finish_turn(cx, pause);
        let is_awaited = cx.wants_export || self.partner.as_ref().is_some_and(Partner::needs_state);
        if pause.can_capture && (is_awaited || cx.journal.wants_checkpoint()) {
            self.paused_at = cx.now;
            return Poll::Capture;
        }
        if cx.is_stopping || cx.journal.is_congested() {
            return Poll::Wait(None);
        }
        if let Some(partner) = &mut self.partner {
            partner.offer_history(cx);
            match partner.delay().map(|delay| self.paused_at + delay) {
                Some(until) if until <= cx.now => {}
                until => return Poll::Wait(until),
            }
        }
        let time_ns = cx.guest_time_ns();
        let inputs = self.admit(cx, pause, turn);
        if inputs.is_empty() && time_ns < pause.idle_until_ns {
            self.flush(cx, None, false);
            let wake_ns = cx.now.as_nanos().saturating_add(pause.idle_until_ns - time_ns);
            return Poll::Wait(
                (pause.idle_until_ns < u64::MAX).then_some(Time::from_nanos(wake_ns)),
            );
        }
        let entry = Entry { call: pause.call, time_ns, digest: self.digest(cx, pause), inputs };
        turn.call = entry.call;
        turn.time_ns = time_ns;
        cx.begin_turn(&entry);
        self.running = Some(entry);
        Poll::Run
    }

    /// Chooses the inputs of the next turn.
    fn admit(&mut self, cx: &mut Context, pause: &Pause<'_>, turn: &mut Turn) -> Vec<Input> {
        let is_ready = |code| self.partner.as_ref().is_none_or(|it| it.prepared == Some(code));
        if let Some(control) = self.supervision.control(cx, is_ready) {
            self.supervision.runaway = None;
            return vec![Input::Control(turn.control.insert(control).clone().into())];
        }
        if self.blocked_ticks > BLOCKED_TICKS
            && cx.can_capture
            && !pause.can_capture
            && pause.idle_until_ns == u64::MAX
        {
            let full = cx.streams.connections().iter().filter(|(_, it)| it.is_window_full());
            for (id, connection) in full {
                self.injected.push(Input::Stream(*id, Signal::Reset));
                self.sessions.post(connection.edge, Down::Stream(connection.socket, Signal::Reset));
            }
        }
        if self.injected.is_empty() {
            return self.sessions.admit(cx, &mut turn.events);
        }
        turn.events.extend(self.injected.iter().filter_map(|input| cx.streams.apply(input)));
        std::mem::take(&mut self.injected)
    }

    fn finish_turn(&mut self, cx: &mut Context, pause: &mut Pause<'_>) {
        for (edge, item) in pause.outputs.drain(..).filter_map(|output| cx.streams.absorb(output)) {
            self.sessions.post(edge, item);
        }
        self.sessions.request_dial(cx);
        if let Some(entry) = self.running.take() {
            self.paused_at = cx.now;
            cx.remember(&entry);
            cx.journal.append(&entry);
            self.flush(cx, Some(entry), false);
        }
    }

    fn digest(&mut self, cx: &Context, pause: &mut Pause<'_>) -> Option<Digest> {
        let (due, part) = self.digest;
        (self.partner.is_some() && cx.now >= due).then(|| {
            self.digest = (cx.now + DIGEST_INTERVAL, part + 1);
            Digest { part, hash: cx.streams.digest(pause, part) }
        })
    }

    /// The number of turns whose entries have been sent.
    fn logged(&self, cx: &Context) -> u64 {
        cx.streams.turns - u64::from(self.running.is_some())
    }

    /// Sends an entry, and relays, holds or releases all pending output according to the Output
    /// Rule (VM-3).
    fn flush(&mut self, cx: &mut Context, entry: Option<Entry>, is_heartbeat: bool) {
        check_role(cx);
        let logged = self.logged(cx);
        let mut frame = Frame { epoch: cx.epoch(), entry, relayed: Vec::new(), is_urgent: false };
        self.sessions
            .dispatch(&mut frame.relayed, |link, items| self.gate.hold(logged, link, items));
        self.release(cx, self.partner.as_ref().map_or(logged, |partner| partner.safe(logged)));
        if cx.journal.gates_output() && self.gate.awaited() == Some(logged) {
            cx.journal.request_sync();
        }
        let Some(partner) = &mut self.partner else { return };
        frame.entry.take_if(|_| partner.needs_state());
        self.log_bytes += frame.entry.as_ref().map_or(0, Entry::size);
        partner.send(cx, frame, self.gate.awaited(), is_heartbeat);
    }

    /// Sends the output of the first `safe` turns, as far as this replica's disk allows.
    fn release(&mut self, cx: &mut Context, safe: u64) {
        let Some(safe) = cx.journal.durable(safe) else { return };
        while let Some(held) = self.gate.pop(safe) {
            self.check_output_rule(cx, held.turns);
            self.released = held.turns;
            cx.send(held.link, Body::Down(cx.epoch(), held.items));
        }
    }

    /// A backup in the view can take over at any time, so it must be able to reproduce the output.
    fn check_output_rule(&self, cx: &Context, turns: u64) {
        let Some(backup) = cx.record.backup() else { return };
        let partner = self.partner.as_ref().filter(|partner| partner.member == backup);
        let received = partner.map(Partner::received);
        assert!(
            received >= Some(turns),
            "Output Rule: the backup on {} needs {turns} turns, and has acknowledged {received:?}",
            backup.node
        );
    }

    pub(crate) fn captured(&mut self, cx: &mut Context, state: Result<Bytes, String>) {
        self.capture_time = cx.now.since(self.paused_at);
        let Some(partner) = self.partner.as_mut().filter(|it| it.needs_state()) else { return };
        match state {
            Ok(state) => partner.transfer(cx, [cx.streams.encoded().into(), state], false),
            Err(reason) => {
                cx.effects
                    .push(Effect::Warn(format!("cannot copy the guest for a backup: {reason}")));
                cx.close(partner.link);
                self.partner = None;
                self.recruit_at = cx.now + RECAPTURE_INTERVAL;
            }
        }
    }

    /// Whether all output has been sent.
    pub(crate) fn is_drained(&self, cx: &Context) -> bool {
        let is_sent = self.gate.awaited().is_none() && self.sessions.has_printed_all(cx);
        is_sent && self.running.is_none() && cx.streams.connections().is_empty()
    }

    pub(crate) fn stats(&self, cx: &Context) -> ReplicaStats {
        let unprotected = cx.record.backup().is_none().then(|| match &self.partner {
            Some(it) if it.needs_state() && !cx.can_capture && cx.history.is_none() => {
                "its state cannot be captured, and its log is too long for a new backup to replay"
                    .into()
            }
            Some(partner) => partner.describe(),
            None if cx.nodes.len() < 2 => "the cluster has no other host".into(),
            None => "no other host is ready to run a backup".into(),
        });
        ReplicaStats {
            unprotected,
            lag_us: self.partner.as_ref().map_or(0, |partner| partner.lag().as_micros() as u64),
            gate_bytes: self.gate.bytes() as u64,
            log_bytes: self.log_bytes,
            pause_us: self.capture_time.as_micros() as u64,
            ..ReplicaStats::default()
        }
    }
}

/// Only the view's primary may send entries and output.
fn check_role(cx: &Context) {
    let own = cx.own;
    let primary = cx.record.primary();
    assert!(
        primary == Some(own),
        "One primary: {own:?} is running, and the primary of {} is {primary:?}",
        cx.epoch()
    );
}
