//! The disk of a server in a [`Peers`](super::Peers) simulation. It stores an ordered list of
//! records.

use std::collections::VecDeque;
use std::time::Duration;

use quorate_contracts::{Process, Random, WriteMark};

/// The maximum write latency.
const WRITE_MAX: Duration = Duration::from_millis(4);

pub(super) struct Disk<P: Process> {
    /// Every durable record, oldest first.
    pub(super) records: Vec<P::Record>,
    /// The newest durable mark.
    pub(super) mark: WriteMark,
    /// Records that are not yet durable. The first `in_flight` are being written.
    queued: VecDeque<(WriteMark, P::Record)>,
    in_flight: usize,
}

impl<P: Process> Disk<P> {
    pub(super) fn new() -> Self {
        Self { records: Vec::new(), mark: WriteMark(0), queued: VecDeque::new(), in_flight: 0 }
    }

    pub(super) fn queue(&mut self, records: impl Iterator<Item = (WriteMark, P::Record)>) {
        self.queued.extend(records);
    }

    /// If the disk is available, starts writing all queued records and returns the latency.
    pub(super) fn begin_write(&mut self, random: &mut Random) -> Option<Duration> {
        if self.in_flight > 0 || self.queued.is_empty() {
            return None;
        }
        self.in_flight = self.queued.len();
        Some(Duration::from_nanos(random.between(1, WRITE_MAX.as_nanos() as u64)))
    }

    /// Makes the in-flight records durable.
    pub(super) fn written(&mut self) -> WriteMark {
        let count = std::mem::take(&mut self.in_flight);
        self.make_durable(count);
        self.mark
    }

    /// Simulates a crash, keeping a random prefix of the in-flight records.
    pub(super) fn crash(&mut self, random: &mut Random) {
        let kept = random.below(self.in_flight as u64 + 1) as usize;
        self.make_durable(kept);
        self.queued.clear();
        self.in_flight = 0;
    }

    fn make_durable(&mut self, count: usize) {
        for (mark, record) in self.queued.drain(..count) {
            self.mark = mark;
            self.records.push(record);
        }
    }
}
