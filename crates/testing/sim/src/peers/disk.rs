//! The disk of a server in a [`Peers`](super::Peers) simulation. It stores an ordered list of
//! records as well as snapshot files.

use std::collections::VecDeque;
use std::io::Cursor;
use std::time::Duration;

use bytes::Bytes;
use quorate_contracts::{
    Incarnation, NodeId, Process, Random, SnapshotInput, SnapshotMeta, SnapshotOutput, Time,
    WriteMark,
};

/// The maximum write latency.
const WRITE_MAX: Duration = Duration::from_millis(4);

/// The durable state that a process starts from.
#[derive(Debug)]
pub struct DiskContent<R> {
    /// Distinguishes this disk from the server's earlier and later disks.
    pub incarnation: Incarnation,
    /// Every durable record, oldest first.
    pub records: Vec<R>,
    /// The newest finished snapshot, and its content.
    pub snapshot: Option<(SnapshotMeta, Bytes)>,
    /// The newest durable mark.
    pub mark: WriteMark,
}

pub(super) struct Disk<P: Process> {
    pub(super) content: DiskContent<P::Record>,
    /// Records that are not yet durable. The first `in_flight` are being written.
    queued: VecDeque<(WriteMark, P::Record)>,
    in_flight: usize,
    /// The snapshot file that is being written.
    unfinished: Option<(SnapshotMeta, Vec<u8>)>,
    /// The time at which all queued file operations will have finished. They run one after another.
    files_busy_until: Time,
    /// Extra latency per write.
    pub(super) slower_by: Duration,
    /// Whether the disk is full.
    pub(super) is_full: bool,
}

impl<P: Process> Disk<P> {
    pub(super) fn new(incarnation: Incarnation) -> Self {
        let (records, mark) = (Vec::new(), WriteMark(0));
        Self {
            content: DiskContent { incarnation, records, snapshot: None, mark },
            queued: VecDeque::new(),
            in_flight: 0,
            unfinished: None,
            files_busy_until: Time::ZERO,
            slower_by: Duration::ZERO,
            is_full: false,
        }
    }

    pub(super) fn queue(&mut self, records: impl Iterator<Item = (WriteMark, P::Record)>) {
        self.queued.extend(records);
    }

    fn draw(&self, random: &mut Random) -> Duration {
        Duration::from_nanos(random.between(1, WRITE_MAX.as_nanos() as u64)) + self.slower_by
    }

    /// If the disk is available, starts writing all queued records and returns the latency.
    pub(super) fn begin_write(&mut self, random: &mut Random) -> Option<Duration> {
        if self.in_flight > 0 || self.queued.is_empty() || self.is_full {
            return None;
        }
        self.in_flight = self.queued.len();
        Some(self.draw(random))
    }

    /// Schedules a file operation and returns its completion time.
    pub(super) fn begin_file_work(&mut self, now: Time, random: &mut Random) -> Time {
        self.files_busy_until = self.files_busy_until.max(now) + self.draw(random);
        self.files_busy_until
    }

    /// Makes the in-flight records durable.
    pub(super) fn written(&mut self) -> WriteMark {
        let count = std::mem::take(&mut self.in_flight);
        self.make_durable(count);
        self.content.mark
    }

    /// Simulates a crash, keeping a random prefix of the in-flight records.
    pub(super) fn crash(&mut self, random: &mut Random) {
        let kept = random.below(self.in_flight as u64 + 1) as usize;
        self.make_durable(kept);
        self.queued.clear();
        (self.in_flight, self.unfinished, self.files_busy_until) = (0, None, Time::ZERO);
    }

    fn make_durable(&mut self, count: usize) {
        for (mark, record) in self.queued.drain(..count) {
            self.content.mark = mark;
            self.content.records.push(record);
        }
    }

    /// Runs a snapshot file operation and returns the response, if any.
    pub(super) fn work(&mut self, work: SnapshotOutput) -> Option<SnapshotInput> {
        if self.is_full && matches!(work, SnapshotOutput::Write { .. } | SnapshotOutput::Finish) {
            self.unfinished = None;
            return Some(SnapshotInput::Cancelled { reason: "the disk is full".to_string() });
        }
        match work {
            SnapshotOutput::Begin { meta } => {
                self.unfinished = Some((meta, Vec::new()));
                None
            }
            SnapshotOutput::Write { offset, bytes } => {
                let (_, content) = self.unfinished.as_mut()?;
                assert_eq!(offset, content.len() as u64, "snapshot pieces come in order");
                content.extend_from_slice(&bytes);
                Some(SnapshotInput::Written { end: content.len() as u64 })
            }
            SnapshotOutput::Finish => {
                let (meta, content) = self.unfinished.take()?;
                let bytes = content.len() as u64;
                self.content.snapshot = Some((meta.clone(), content.into()));
                Some(SnapshotInput::Finished { meta, bytes })
            }
            SnapshotOutput::Read { offset, bytes_max, to } => self.piece(offset, bytes_max, to),
            SnapshotOutput::Load => {
                let (meta, content) = self.content.snapshot.clone()?;
                Some(SnapshotInput::Loaded { meta, reader: Box::new(Cursor::new(content)) })
            }
        }
    }

    fn piece(&self, offset: u64, bytes_max: usize, to: NodeId) -> Option<SnapshotInput> {
        let (meta, content) = self.content.snapshot.as_ref()?;
        let start = (offset as usize).min(content.len());
        let end = start.saturating_add(bytes_max).min(content.len());
        let (bytes, last) = (content.slice(start..end), end == content.len());
        Some(SnapshotInput::Piece { meta: meta.clone(), offset, bytes, last, to })
    }
}
