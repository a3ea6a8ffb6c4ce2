//! Tracks pending and completed disk writes, and decides when a message may be sent (RAFT-15).
//!
//! Invariants: write marks only increase, and the durable index never includes an entry that a
//! later write has replaced.

use std::collections::VecDeque;

use quorate_contracts::{
    DiskSpace, Entry, EntryId, LogIndex, Output, Record, Term, When, WriteMark,
};

use crate::node::{Outputs, Raft};

/// The status of one server's disk writes.
#[derive(Debug)]
pub(crate) struct Durability {
    /// The mark of the most recently submitted write.
    mark: WriteMark,
    /// The mark of the most recent write that is durable.
    durable: WriteMark,
    /// The mark of the write that contains the latest term and vote.
    hard_state_mark: WriteMark,
    /// Whether the hard state has changed since it was last written.
    hard_state_unsaved: bool,
    /// Highest durable index.
    index: LogIndex,
    /// The mark and last log index of each pending write. When a write completes, the log is
    /// durable up to that write's index.
    in_flight: VecDeque<(WriteMark, LogIndex)>,
    /// The highest index that has been submitted to the disk.
    written: LogIndex,
    /// The acknowledgements sent in the latest round.
    sent_acks: Option<SentAcks>,
}

/// The acknowledgements sent in one round.
#[derive(Clone, Copy, Debug)]
struct SentAcks {
    asked: AckedRound,
    /// The lowest and highest index acknowledged.
    least: LogIndex,
    most: LogIndex,
}

/// Identifies a heartbeat round and records this server's disk space level when it acknowledged
/// that round.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct AckedRound {
    pub(crate) term: Term,
    pub(crate) round: u64,
    pub(crate) room: DiskSpace,
}

impl Durability {
    /// Creates the initial state, in which the recovered log counts as durable up to the first
    /// damaged entry.
    pub(crate) fn new(mark: WriteMark, whole: LogIndex, last: LogIndex) -> Self {
        Self {
            mark,
            durable: mark,
            hard_state_mark: mark,
            hard_state_unsaved: false,
            index: whole,
            in_flight: VecDeque::new(),
            written: last,
            sent_acks: None,
        }
    }

    /// Records an acknowledgement of the log up to `matched` and returns whether it tells the
    /// leader anything new. If it tells the leader nothing new and the index is already durable,
    /// the caller can skip it, because an equivalent acknowledgement for this round is sent at
    /// least as early.
    pub(crate) fn record_ack(&mut self, asked: AckedRound, matched: LogIndex) -> bool {
        let sent = self.sent_acks.filter(|sent| sent.asked == asked);
        let (least, most) = sent.map_or((matched, matched), |sent| (sent.least, sent.most));
        let least = least.min(matched);
        let most = most.max(matched);
        self.sent_acks = Some(SentAcks { asked, least, most });
        sent.is_none_or(|sent| (sent.least, sent.most) != (least, most))
    }

    /// Highest durable index.
    pub(crate) fn index(&self) -> LogIndex {
        self.index
    }

    /// The highest index that has been submitted to the disk.
    pub(crate) fn written(&self) -> LogIndex {
        self.written
    }

    /// Returns the mark of the most recently submitted write.
    pub(crate) fn mark(&self) -> WriteMark {
        self.mark
    }

    /// Whether the write with this mark is durable.
    pub(crate) fn is_durable(&self, mark: WriteMark) -> bool {
        mark <= self.durable
    }

    /// Marks the term and vote as dirty. They are written with the next record, before the step ends.
    pub(crate) fn mark_hard_state_dirty(&mut self) {
        self.hard_state_unsaved = true;
    }

    /// Records that all writes up to `mark` are durable.
    pub(crate) fn record_durable(&mut self, mark: WriteMark) {
        assert!(
            mark <= self.mark,
            "the disk reports {mark} as durable, but only {} was written",
            self.mark
        );
        self.durable = self.durable.max(mark);
        while self.in_flight.front().is_some_and(|(sent, _)| *sent <= mark) {
            if let Some((_, index)) = self.in_flight.pop_front() {
                self.index = self.index.max(index);
            }
        }
    }

    /// Records that the entries after `last` were removed. This prevents a write that is still in
    /// flight from marking the removed indexes as durable.
    pub(crate) fn cut(&mut self, last: LogIndex) {
        self.index = self.index.min(last);
        self.written = self.written.min(last);
        for (_, index) in &mut self.in_flight {
            *index = (*index).min(last);
        }
    }

    /// Records that the newest write repairs the entry at `first`. The durable index stays below `first` until that
    /// write completes, and then advances to `whole`.
    pub(crate) fn record_repair(&mut self, first: LogIndex, whole: LogIndex) {
        let before = first.prev().unwrap_or_default();
        self.index = self.index.min(before);
        for (_, index) in &mut self.in_flight {
            *index = (*index).min(before);
        }
        self.in_flight.push_back((self.mark, whole));
    }

    /// Records that a durable snapshot covers the log up to `last`.
    pub(crate) fn record_snapshot(&mut self, last: LogIndex) {
        self.index = self.index.max(last);
        self.written = self.written.max(last);
    }

    fn when(&self, mark: WriteMark) -> When {
        if self.is_durable(mark) { When::Now } else { When::Durable(mark) }
    }
}

impl Raft {
    /// Writes `record`, adding the hard state if it has changed.
    pub(crate) fn persist(&mut self, mut record: Record, out: &mut Outputs) {
        let durability = &mut self.durability;
        if durability.hard_state_unsaved {
            record.hard_state = Some(self.hard_state);
        }
        if record.is_empty() {
            return;
        }
        durability.mark = durability.mark.next();
        if record.hard_state.is_some() {
            durability.hard_state_unsaved = false;
            durability.hard_state_mark = durability.mark;
        }
        if let Some(Entry { id: EntryId { index, .. }, .. }) = record.entries.last() {
            durability.written = durability.written.max(*index);
            durability.in_flight.push_back((durability.mark, *index));
        }
        out.push(Output::Persist { mark: durability.mark, record });
    }

    /// Writes the term and vote if they have changed. Runs at the end of every step.
    pub(crate) fn flush_hard_state(&mut self, out: &mut Outputs) {
        if self.durability.hard_state_unsaved {
            self.persist(Record::default(), out);
        }
    }

    /// Flushes the hard state. The return value says when a message that carries the current term
    /// may be sent.
    pub(crate) fn gate_on_term(&mut self, out: &mut Outputs) -> When {
        self.flush_hard_state(out);
        self.durability.when(self.durability.hard_state_mark)
    }

    /// Flushes the hard state. The return value says when the entries up to `index` may be
    /// acknowledged.
    pub(crate) fn gate_on_log(&mut self, index: LogIndex, out: &mut Outputs) -> When {
        let when = self.gate_on_term(out);
        if index <= self.durability.index {
            when
        } else {
            self.durability.when(self.durability.mark)
        }
    }
}
