//! A replica's copy of the guest on disk: a checkpoint, and the log that follows it (VM-10).
//!
//! One write of the log is in flight at a time. The entries that arrive meanwhile share the next sync.

use std::time::Duration;

use bytes::Bytes;
use quorate_contracts::{Malformed, WireFormat, WireReader, wire_format};
use quorate_guests::{Durability, Leb128};
use quorate_views::Epoch;

use crate::message::Entry;

/// Entries that no output waits for are synced at this interval, or at this size.
const SYNC_TICKS: u64 = 5;
const SYNC_BYTES: usize = 1 << 20;
/// The primary waits for its disk if a write takes this long, or if this much is buffered.
const SLOW_TICKS: u64 = 5;
const BUFFER_BYTES_MAX: usize = 16 << 20;
/// A replica whose write takes this long gives up, and leaves the guest to the other replica.
const STUCK_TICKS: u64 = 300;
/// A checkpoint is due once the log exceeds both this size and the last checkpoint.
const LOG_BYTES_MIN: u64 = 16 << 20;
/// A checkpoint is also due once a replay would take one second for every this many bytes of state.
const STATE_BYTES_PER_SECOND: u64 = 48 << 20;

/// Everything that is needed to continue a guest from a pause.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Checkpoint {
    /// The newest epoch that the writer knew.
    pub epoch: Epoch,
    /// The number of turns before the pause.
    pub turns: u64,
    pub(crate) origin: ([u8; 32], u64),
    pub(crate) time_ns: u64,
    pub(crate) streams: Bytes,
    /// The captured guest. It is large, so the encoding omits it, and the driver stores it as it is.
    pub state: Bytes,
}

wire_format!(Leb128: struct Checkpoint { epoch, turns, origin, time_ns, streams; state });

impl Checkpoint {
    /// Completes a decoded checkpoint.
    pub fn with_state(self, state: Bytes) -> Self {
        Self { state, ..self }
    }
}

/// Consecutive entries of the log.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Batch {
    /// The number of turns before the first entry.
    pub after: u64,
    /// The encoded entries.
    pub entries: Bytes,
}

wire_format!(Leb128: struct Batch { after, entries });

/// A change to the disk. It is complete once it is synced.
#[derive(Debug)]
pub enum Write {
    /// Deletes everything and stores a checkpoint. Report it with `Replica::synced`.
    Replace(Checkpoint),
    /// Extends the log. Report it with `Replica::synced`.
    Append(Batch),
    /// Stores a newer checkpoint without delaying the log, and then deletes batches that it covers.
    /// Report it with `Replica::compacted`.
    Compact(Checkpoint),
}

/// The content of a disk.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Stored {
    /// The newest checkpoint.
    pub checkpoint: Checkpoint,
    /// The log, which may begin before the checkpoint.
    pub batches: Vec<Batch>,
}

impl Stored {
    /// The entries after the checkpoint.
    pub(crate) fn entries(&self) -> Result<Vec<Entry>, Malformed> {
        let mut entries = Vec::new();
        for batch in &self.batches {
            let known = (self.checkpoint.turns + entries.len() as u64).checked_sub(batch.after);
            let mut known = known.ok_or(Malformed("the log has a gap"))?;
            let mut input = WireReader::new(&batch.entries);
            while !input.is_empty() {
                let entry = Entry::decode(&mut input)?;
                if known == 0 {
                    entries.push(entry);
                }
                known = known.saturating_sub(1);
            }
        }
        Ok(entries)
    }
}

/// The log since the last checkpoint, which a recovery would have to replay.
#[derive(Default)]
struct Backlog {
    bytes: u64,
    time: Duration,
    /// Whether a checkpoint is due regardless of the amounts.
    is_urgent: bool,
}

#[derive(Default)]
pub(crate) struct Journal {
    pub(crate) mode: Durability,
    buffer: Vec<u8>,
    /// The number of turns that were appended, that must be synced at once, and that were passed to
    /// the driver.
    appended: u64,
    wanted: u64,
    submitted: u64,
    /// The number of turns that the disk holds, or `None` until it holds a checkpoint.
    synced: Option<u64>,
    ticks: u64,
    /// The tick at which the write in flight began.
    writing_since: Option<u64>,
    is_compacting: bool,
    /// The size of the last checkpoint, if there is one.
    state_bytes: Option<u64>,
    backlog: Backlog,
}

impl Journal {
    pub(crate) fn is_on(&self) -> bool {
        self.mode != Durability::Memory
    }

    pub(crate) fn gates_output(&self) -> bool {
        self.mode == Durability::Always
    }

    /// Sets the number of turns before the first entry.
    pub(crate) fn start_at(&mut self, turns: u64) {
        self.appended = turns;
        self.submitted = turns;
    }

    /// Continues the log that is on the disk.
    pub(crate) fn reopen(&mut self, checkpoint: &Checkpoint, turns: u64) {
        self.start_at(turns);
        self.synced = Some(turns);
        self.state_bytes = Some(checkpoint.state.len() as u64);
    }

    pub(crate) fn append(&mut self, entry: &Entry) {
        if self.is_on() {
            entry.append_to(&mut self.buffer);
            self.appended += 1;
        }
    }

    pub(crate) fn request_sync(&mut self) {
        self.wanted = self.appended;
    }

    pub(crate) fn tick(&mut self) {
        self.ticks += 1;
        if self.ticks.is_multiple_of(SYNC_TICKS) {
            self.request_sync();
        }
    }

    pub(crate) fn take_write(&mut self) -> Option<Write> {
        let is_due = self.wanted > self.submitted || self.buffer.len() >= SYNC_BYTES;
        (is_due && self.synced.is_some() && self.writing_since.is_none()).then(|| {
            self.writing_since = Some(self.ticks);
            let after = std::mem::replace(&mut self.submitted, self.appended);
            Write::Append(Batch { after, entries: std::mem::take(&mut self.buffer).into() })
        })
    }

    pub(crate) fn finish_write(&mut self) {
        self.synced = Some(self.submitted);
        self.writing_since = None;
    }

    pub(crate) fn finish_compaction(&mut self) {
        self.is_compacting = false;
    }

    /// How many of these turns are as durable as the mode demands. `None` until the first checkpoint is.
    pub(crate) fn durable(&self, turns: u64) -> Option<u64> {
        match self.mode {
            Durability::Always => self.synced.map(|synced| synced.min(turns)),
            Durability::Everysec => self.synced.map(|_| turns),
            Durability::Memory => Some(turns),
        }
    }

    pub(crate) fn has_synced(&self, turns: u64) -> bool {
        !self.is_on() || self.synced >= Some(turns)
    }

    pub(crate) fn is_idle(&self) -> bool {
        self.has_synced(self.appended) && !self.is_compacting
    }

    pub(crate) fn buffered_bytes(&self) -> u64 {
        self.buffer.len() as u64
    }

    fn write_ticks(&self) -> u64 {
        self.writing_since.map_or(0, |since| self.ticks - since)
    }

    /// Whether the primary must not begin a turn.
    pub(crate) fn is_congested(&self) -> bool {
        let is_behind = self.write_ticks() > SLOW_TICKS || self.buffer.len() >= BUFFER_BYTES_MAX;
        self.is_on() && (is_behind || self.state_bytes.is_none())
    }

    pub(crate) fn is_stuck(&self) -> bool {
        self.write_ticks() > STUCK_TICKS
    }

    pub(crate) fn count_turn(&mut self, bytes: u64, time: Duration) {
        self.backlog.bytes += bytes;
        self.backlog.time += time;
    }

    /// Asks for a checkpoint, unless no turn has run since the last one.
    pub(crate) fn request_checkpoint(&mut self) {
        self.backlog.is_urgent = self.backlog.bytes > 0;
    }

    pub(crate) fn wants_checkpoint(&self) -> bool {
        let Some(state_bytes) = self.state_bytes else { return self.is_on() };
        let Backlog { bytes, time, is_urgent } = self.backlog;
        let is_long = bytes >= state_bytes.max(LOG_BYTES_MIN)
            || time.as_secs() >= (state_bytes / STATE_BYTES_PER_SECOND).max(1);
        (is_urgent || is_long) && self.synced.is_some() && !self.is_compacting
    }

    pub(crate) fn store(&mut self, checkpoint: Checkpoint) -> Write {
        self.backlog = Backlog::default();
        if self.state_bytes.replace(checkpoint.state.len() as u64).is_some() {
            self.is_compacting = true;
            return Write::Compact(checkpoint);
        }
        self.writing_since = Some(self.ticks);
        Write::Replace(checkpoint)
    }
}
