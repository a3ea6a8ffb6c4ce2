//! The primary's side of the log channel: state transfer, admission to the view, and flow control.

use std::collections::VecDeque;
use std::time::Duration;

use bytes::Bytes;
use quorate_contracts::WireFormat;
use quorate_guests::Leb128;
use quorate_views::Member;

use crate::context::Context;
use crate::links::LinkId;
use crate::message::{Ack, BATCH_BYTES, Body, Entry, Frame, Transfer};

/// The maximum total size of the chunks in flight. It limits how much data can be queued ahead of
/// entries and heartbeats.
const TRANSFER_WINDOW_BYTES: u64 = 4 << 20;
/// The primary pauses the guest while the backup has at least this many log bytes left to execute.
const BACKLOG_BYTES_MAX: u64 = 64 << 20;
/// The primary asks for an acknowledgement after sending this many log bytes.
const ASK_BYTES: u64 = 1 << 20;
/// Below this lag the primary runs at full speed, and a new backup counts as caught up.
const LAG_TOLERATED: Duration = Duration::from_millis(250);
/// At this lag the primary waits for its backup, which bounds the failover time.
const LAG_MAX: Duration = Duration::from_secs(1);
/// Between `LAG_TOLERATED` and `LAG_MAX`, each turn is delayed by the excess lag divided by this
/// number.
const SLOWDOWN_DIVISOR: u32 = 100;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Stage {
    /// The partner is waiting for the guest to be captured.
    Chosen,
    /// The partner is receiving the state and catching up. Output does not wait for its
    /// acknowledgements.
    Copying,
    /// Output waits for the partner's acknowledgements. The value is the number of turns that had
    /// already released their output.
    Gating(u64),
}

/// The backup, or the replica that is becoming the backup.
pub(super) struct Partner {
    pub(super) link: LinkId,
    pub(super) member: Member,
    /// The hash of the machine code that the partner has compiled for an upgrade.
    pub(super) prepared: Option<u64>,
    stage: Stage,
    ack: Ack,
    /// The newest acknowledgement that the gate has asked for.
    asked: Option<u64>,
    /// The sizes of the entries after `ack.received`, and their sum.
    in_flight: (VecDeque<u64>, u64),
    /// The unsent part of the state transfer, and the number of bytes already sent.
    image: (VecDeque<Bytes>, u64),
}

impl Partner {
    pub(super) fn new(link: LinkId, member: Member) -> Self {
        let (ack, asked, in_flight, image) = Default::default();
        Self { link, member, prepared: None, stage: Stage::Chosen, ack, asked, in_flight, image }
    }

    pub(super) fn needs_state(&self) -> bool {
        self.stage == Stage::Chosen
    }

    pub(super) fn is_copying(&self) -> bool {
        self.stage == Stage::Copying
    }

    /// Why the partner is not in the view yet.
    pub(super) fn describe(&self) -> String {
        let node = self.member.node;
        match self.stage {
            Stage::Chosen => {
                format!("{node} is waiting for a pause in which the guest can be captured")
            }
            Stage::Copying => format!("{node} is copying the state"),
            Stage::Gating(_) => format!("{node} has the state, and needs a majority to join"),
        }
    }

    pub(super) fn lag(&self) -> Duration {
        Duration::from_micros(self.ack.lag_us.unwrap_or(0))
    }

    /// The number of turns whose entries the partner has acknowledged.
    pub(super) fn received(&self) -> u64 {
        self.ack.received
    }

    /// How many of the logged turns may release their output.
    pub(super) fn safe(&self, logged: u64) -> u64 {
        match self.stage {
            Stage::Chosen | Stage::Copying => logged,
            Stage::Gating(_) => self.ack.received,
        }
    }

    /// The delay between two turns, or `None` if the guest must wait for the backup (VM-4).
    pub(super) fn delay(&self) -> Option<Duration> {
        let is_late = matches!(self.stage, Stage::Gating(_)) && self.lag() >= LAG_MAX;
        let is_full = self.in_flight.1 + self.ack.queued_bytes >= BACKLOG_BYTES_MAX;
        let excess = self.lag().min(LAG_MAX).saturating_sub(LAG_TOLERATED);
        (!is_late && !is_full).then_some(excess / SLOWDOWN_DIVISOR)
    }

    /// Sends a frame unless it is empty and is neither urgent nor a heartbeat.
    pub(super) fn send(
        &mut self,
        cx: &mut Context,
        mut frame: Frame,
        awaited: Option<u64>,
        is_heartbeat: bool,
    ) {
        frame.is_urgent = awaited > self.asked;
        self.asked = self.asked.max(awaited);
        if let Some(size) = frame.entry.as_ref().map(Entry::size) {
            self.in_flight.0.push_back(size);
            self.in_flight.1 += size;
            frame.is_urgent |= self.in_flight.1 >= ASK_BYTES;
        }
        if is_heartbeat || frame.is_urgent || frame.entry.is_some() || !frame.relayed.is_empty() {
            cx.send(self.link, Body::Log(frame));
        }
    }

    /// Handles an acknowledgement. Edges have been sent the output of the first `shown` turns.
    pub(super) fn acknowledged(&mut self, cx: &mut Context, ack: Ack, logged: u64, shown: u64) {
        self.ack = ack;
        let (sizes, sum) = &mut self.in_flight;
        let arrived = sizes.len().saturating_sub(logged.saturating_sub(ack.received) as usize);
        *sum -= sizes.drain(..arrived).sum::<u64>();
        self.send_chunks(cx);
        if self.stage == Stage::Copying && ack.lag_us.is_some() && self.lag() < LAG_TOLERATED {
            self.stage = Stage::Gating(logged);
        }
        let has_all = matches!(self.stage, Stage::Gating(released) if ack.received >= released);
        if has_all && cx.record.backup().is_none() && cx.proposal.is_none() {
            let received = ack.received;
            assert!(
                received >= shown,
                "Output Rule: a new backup needs {shown} turns, and has {received}"
            );
            cx.propose_view(&[cx.own, self.member]);
        }
    }

    /// The fallback for a guest that cannot be captured: the new backup replays it from the start.
    pub(super) fn offer_history(&mut self, cx: &mut Context) {
        if let Some(history) = cx.history.as_ref()
            && self.needs_state()
        {
            let parts =
                [WireFormat::<Leb128>::encoded(&cx.streams.turns).into(), history.clone().into()];
            self.transfer(cx, parts, true);
        }
    }

    pub(super) fn transfer(&mut self, cx: &mut Context, parts: [Bytes; 2], is_history: bool) {
        let transfer = Transfer {
            epoch: cx.epoch(),
            run: cx.record.run,
            origin: (cx.origin.seed, cx.origin.unix_ns),
            turns: cx.streams.turns,
            time_ns: cx.guest_time_ns(),
            is_history,
            bytes: parts.iter().map(|part| part.len() as u64).sum(),
        };
        cx.send(self.link, Body::Transfer(transfer));
        self.stage = Stage::Copying;
        self.image.0.extend(parts.into_iter().filter(|part| !part.is_empty()));
        self.send_chunks(cx);
    }

    fn send_chunks(&mut self, cx: &mut Context) {
        let (parts, sent) = &mut self.image;
        while let Some(part) = parts.front_mut()
            && sent.saturating_sub(self.ack.transferred) < TRANSFER_WINDOW_BYTES
        {
            let chunk = part.split_to(part.len().min(BATCH_BYTES));
            *sent += chunk.len() as u64;
            cx.send(self.link, Body::Chunk(chunk));
            parts.pop_front_if(|part| part.is_empty());
        }
    }
}
