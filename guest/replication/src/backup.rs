//! The backup acknowledges entries when it receives them, and executes them later (VM-4).
//! A replica that recovers the guest is a backup whose log comes from the disk.

use std::collections::VecDeque;

use bytes::Bytes;
use quorate_contracts::{Malformed, Time, WireFormat, WireReader};
use quorate_guests::Action;
use quorate_machine::{Origin, Pause, Turn};
use quorate_views::Epoch;

use crate::context::{Context, Effect};
use crate::journal::Stored;
use crate::links::LinkId;
use crate::message::{Ack, Body, Digest, Entry, Frame, Input, Transfer};
use crate::streams::Streams;

/// The placeholder link of a replica that recovers from its disk. No driver assigns this id.
const DISK: LinkId = LinkId(0);

pub(crate) struct Backup {
    link: LinkId,
    transfer: Transfer,
    /// The chunks received so far, or `None` once the state transfer is complete.
    image: Option<Vec<u8>>,
    /// Entries to execute, with their times of arrival.
    log: VecDeque<(Time, Entry)>,
    ack: Ack,
}

impl Backup {
    pub(crate) fn start(cx: &mut Context, link: LinkId, transfer: Transfer) -> Box<Self> {
        cx.origin = Origin { seed: transfer.origin.0, unix_ns: transfer.origin.1 };
        cx.clock = (cx.now, transfer.time_ns);
        cx.journal.start_at(transfer.turns);
        let ack = Ack { received: transfer.turns, ..Ack::default() };
        Box::new(Self { link, transfer, image: Some(Vec::new()), log: VecDeque::new(), ack })
    }

    /// Starts to replay the disk of a node that is in the view of `epoch`.
    pub(crate) fn recover(
        cx: &mut Context,
        epoch: Epoch,
        stored: &Stored,
    ) -> Result<Box<Self>, Malformed> {
        let entries = stored.entries()?;
        let checkpoint = &stored.checkpoint;
        let origin = checkpoint.origin;
        let turns = checkpoint.turns;
        let time_ns = checkpoint.time_ns;
        cx.restore(checkpoint)?;
        let transfer = Transfer {
            epoch,
            run: epoch.next(),
            origin,
            turns,
            time_ns,
            is_history: false,
            bytes: 0,
        };
        let mut backup = Self::start(cx, DISK, transfer);
        entries.into_iter().for_each(|entry| backup.enqueue(cx, entry));
        cx.journal.reopen(checkpoint, backup.ack.received);
        cx.effects.push(Effect::Restore(checkpoint.state.clone()));
        Ok(backup)
    }

    pub(crate) fn is_recovering(&self) -> bool {
        self.link == DISK
    }

    pub(crate) fn epoch(&self) -> Epoch {
        self.transfer.epoch
    }

    /// A stopping replica first executes its whole log, and so does one that recovers.
    pub(crate) fn can_checkpoint(&self, cx: &Context) -> bool {
        !self.is_recovering() && (self.log.is_empty() || !cx.is_stopping)
    }

    pub(crate) fn tick(&mut self, cx: &mut Context) {
        self.acknowledge(cx);
        if let Some(&Ok(code)) = cx.prepared() {
            cx.send(self.link, Body::Prepared(code));
        }
    }

    /// Whether the guest has reached its first pause on this replica.
    pub(crate) fn is_running(&self) -> bool {
        self.ack.lag_us.is_some()
    }

    /// Whether this backup is no longer needed. A running backup must survive the loss of its link,
    /// because a view that includes it may still arrive.
    pub(crate) fn is_discarded(&self, cx: &Context) -> bool {
        let is_member =
            cx.record.view.members.contains(&cx.own) && cx.record.run == self.transfer.run;
        let is_passed_over = cx.epoch() > self.transfer.epoch && !is_member;
        if self.is_recovering() {
            return is_passed_over;
        }
        is_passed_over || !(self.is_running() || cx.is_open(self.link))
    }

    pub(crate) fn reconcile(&mut self, cx: &mut Context) {
        if cx.record.primary() == Some(cx.own) {
            cx.close(self.link);
        } else if cx.record.backup() == Some(cx.own) && !cx.is_open(self.link) {
            cx.propose_view(&[cx.own]);
        }
    }

    pub(crate) fn receive(&mut self, cx: &mut Context, link: LinkId, body: Body) {
        match body {
            Body::Log(frame) if link == self.link => self.append(cx, frame),
            Body::Chunk(bytes) if link == self.link => match self.assemble(cx, &bytes) {
                Ok(()) => self.acknowledge(cx),
                Err(_) => cx.close(link),
            },
            _ => cx.close(link),
        }
    }

    fn enqueue(&mut self, cx: &mut Context, entry: Entry) {
        self.ack.received += 1;
        self.ack.queued_bytes += entry.size();
        if entry.time_ns > cx.guest_time_ns() {
            cx.clock = (cx.now, entry.time_ns);
        }
        self.log.push_back((cx.now, entry));
    }

    fn append(&mut self, cx: &mut Context, frame: Frame) {
        if let Some(entry) = frame.entry {
            cx.journal.append(&entry);
            self.enqueue(cx, entry);
        }
        for (edge, items) in frame.relayed {
            // It is safe to drop this output if the edge has no link, because an edge that loses
            // its link resumes its session.
            if let Some(link) = cx.link_of(edge) {
                cx.send(link, Body::Down(frame.epoch, items));
            }
        }
        if cx.journal.gates_output() && !cx.journal.has_synced(self.ack.received) {
            // The acknowledgement follows the sync. A new backup needs one to join the view.
            if frame.is_urgent || cx.record.backup() != Some(cx.own) {
                cx.journal.request_sync();
            }
        } else if frame.is_urgent {
            self.acknowledge(cx);
        }
    }

    pub(crate) fn acknowledge(&mut self, cx: &mut Context) {
        let lag = self.log.front().map(|(arrived, _)| cx.now.since(*arrived)).unwrap_or_default();
        self.ack.lag_us = self.is_running().then_some(lag.as_micros() as u64);
        let durable = cx.journal.durable(self.ack.received);
        let ack = Ack {
            received: durable.unwrap_or(self.transfer.turns),
            lag_us: if durable.is_some() { self.ack.lag_us } else { None },
            queued_bytes: self.ack.queued_bytes.max(cx.journal.buffered_bytes()),
            ..self.ack
        };
        cx.send(self.link, Body::Ack(ack));
    }

    fn assemble(&mut self, cx: &mut Context, chunk: &[u8]) -> Result<(), Malformed> {
        self.image.as_mut().ok_or(Malformed("a chunk after the last"))?.extend_from_slice(chunk);
        self.ack.transferred += chunk.len() as u64;
        let is_complete = self.ack.transferred >= self.transfer.bytes;
        let Some(image) = self.image.take_if(|_| is_complete).map(Bytes::from) else {
            return Ok(());
        };
        let mut input = WireReader::from_slice(&image);
        if !self.transfer.is_history {
            cx.streams = Streams::decode(&mut input)?;
            cx.history = None;
            let state = image.slice_ref(input.rest());
            cx.store_checkpoint(&state, self.transfer.epoch);
            cx.effects.push(Effect::Restore(state));
            return Ok(());
        }
        for entry in Vec::<Entry>::decode(&mut input)?.into_iter().rev() {
            self.ack.queued_bytes += entry.size();
            self.log.push_front((cx.now, entry));
        }
        cx.effects.push(Effect::Boot(cx.origin));
        Ok(())
    }

    /// Clients may have seen the output of every acknowledged turn, so the backup must execute them
    /// all before it goes live.
    pub(crate) fn check_caught_up(&self, cx: &Context) {
        let executed = cx.streams.turns;
        let received = self.ack.received;
        assert!(
            executed == received,
            "Whole log: the backup received {received} turns, and executed {executed}"
        );
    }

    /// Prepares the next turn, or returns false if the log is empty. An error means divergence (VM-7).
    pub(crate) fn replay(
        &mut self,
        cx: &mut Context,
        pause: &mut Pause<'_>,
        turn: &mut Turn,
    ) -> Result<bool, String> {
        self.ack.lag_us.get_or_insert(0);
        let Some((_, entry)) = self.log.pop_front() else {
            if self.is_recovering() && cx.epoch() == self.transfer.epoch {
                cx.propose(Action::Recover(cx.epoch(), cx.own));
            }
            return Ok(false);
        };
        let differs = |Digest { part, hash }| cx.streams.digest(pause, part) != hash;
        if entry.digest.is_some_and(differs) || entry.call != pause.call {
            let turns = cx.streams.turns;
            return Err(format!(
                "the backup differed from the primary after turn {turns}, and was discarded"
            ));
        }
        self.ack.queued_bytes -= entry.size();
        turn.call = entry.call;
        turn.time_ns = entry.time_ns;
        turn.events.extend(entry.inputs.iter().filter_map(|input| cx.streams.apply(input)));
        for input in &entry.inputs {
            match input {
                Input::Control(control) => turn.control = Some((**control).clone()),
                Input::Preempt(call) => turn.preempted_at = Some(*call),
                _ => {}
            }
        }
        cx.begin_turn(&entry);
        cx.remember(&entry);
        Ok(true)
    }
}
