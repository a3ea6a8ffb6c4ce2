//! Manages disk space. The next segment is preallocated, and a reserve file is kept in case
//! preallocation fails.
//!
//! ```text
//!   current segment            next, preallocated        reserve
//!   [....written....|  left  ] [      all of it      ]   [ for term and vote ]
//! ```
//!
//! Running out of space is not fatal and causes no data loss, because it is detected during
//! preallocation. Preallocation is retried with backoff. Until it succeeds, the remaining space
//! determines what the server may do ([`DiskSpace`]).
//!
//! The reserve is a file that is used as the next segment when no other can be allocated. This can
//! happen after a restart, which always needs a new segment, or when votes have filled the current
//! segment. The reserve is recreated as soon as there is space. It is also needed to reclaim space
//! after a snapshot on a full disk, because old segments can be released only by writing the header
//! of a new segment.

use std::io;
use std::time::Duration;

use bytes::Bytes;
use quorate_contracts::{DiskSpace, Time};

use crate::reuse::Spare;
use crate::{Disk, Operation, Storage, StorageEvent, StorageOptions, Ticket, segment};

/// The name of the reserve file.
pub(crate) const RESERVE: &str = "reserve";

const BACKOFF_MIN: Duration = Duration::from_millis(100);
const BACKOFF_MAX: Duration = Duration::from_secs(5);

/// The segment after the current one.
#[derive(Debug)]
pub(crate) enum NextSegment {
    /// The segment has not been allocated, possibly because the disk is full.
    Missing,
    /// Preallocation is in progress.
    Preparing { ticket: Ticket, bytes: u64 },
    /// Ready for use.
    Ready { bytes: u64 },
}

/// The state of the reserve file.
#[derive(Debug)]
enum Reserve {
    Missing,
    Making(Ticket),
    There,
}

/// Exponential backoff for a failed allocation.
#[derive(Debug)]
struct Backoff {
    retry_at: Time,
    next: Duration,
}

impl Backoff {
    const fn new() -> Self {
        Self { retry_at: Time::ZERO, next: BACKOFF_MIN }
    }

    fn back_off(&mut self, now: Time) {
        self.retry_at = now + self.next;
        self.next = (self.next * 2).min(BACKOFF_MAX);
    }
}

/// The state of disk space management.
#[derive(Debug)]
pub(crate) struct Space {
    reserve: Reserve,
    /// The error of the last segment preallocation, if it failed.
    lack: Option<String>,
    segment_backoff: Backoff,
    reserve_backoff: Backoff,
    /// The lowest space level reported since the last successful allocation. The level rises only
    /// after another successful allocation. A write that is smaller than estimated does not raise
    /// it.
    least: DiskSpace,
    /// The space level that was last reported, and whether that report included an allocation
    /// error.
    reported: (DiskSpace, bool),
}

/// A disk space report for operators.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct SpaceReport {
    /// The space level, which determines the kinds of writes that the server accepts.
    pub room: DiskSpace,
    /// The disk's free space in bytes, if known.
    pub free_bytes: Option<u64>,
    /// The number of bytes that are preallocated for the log and still unused. The reserve is not
    /// included.
    pub log_bytes: u64,
}

impl Space {
    /// `reserve_bytes` is the size of the existing reserve file, if any.
    pub(crate) fn new(reserve_bytes: Option<u64>, options: &StorageOptions) -> Self {
        let there = reserve_bytes == Some(options.reserve_bytes);
        Self {
            reserve: if there { Reserve::There } else { Reserve::Missing },
            lack: None,
            least: DiskSpace::Enough,
            segment_backoff: Backoff::new(),
            reserve_backoff: Backoff::new(),
            reported: (DiskSpace::Enough, false),
        }
    }

    fn wants_reserve(&self, options: &StorageOptions) -> bool {
        options.reserve_bytes > 0 && matches!(self.reserve, Reserve::Missing)
    }

    /// Whether the reserve should be used as the next segment, which must hold `needed` bytes.
    pub(crate) fn may_use_reserve(&self, needed: u64, options: &StorageOptions) -> bool {
        let there = matches!(self.reserve, Reserve::There);
        self.lack.is_some() && there && needed <= options.reserve_bytes
    }

    /// Marks the reserve as consumed.
    pub(crate) fn use_reserve(&mut self) {
        self.reserve = Reserve::Missing;
    }

    /// Resets the backoff after space has been freed.
    pub(crate) fn try_again_soon(&mut self, now: Time) {
        if self.lack.is_none() {
            return;
        }
        for backoff in [&mut self.segment_backoff, &mut self.reserve_backoff] {
            backoff.next = BACKOFF_MIN;
            backoff.back_off(now);
        }
    }
}

impl<D: Disk> Storage<D> {
    /// Reports the available disk space.
    pub fn space(&self) -> SpaceReport {
        let free_bytes = self.disk.free_bytes().ok();
        SpaceReport { room: self.room(), free_bytes, log_bytes: self.log_bytes_left() }
    }

    /// Allocates the reserve and the next segment if they are missing and their retry delay has
    /// passed. Does nothing while the current segment is still being renamed, because recovery
    /// treats the next segment's file as proof that the current segment exists.
    pub(crate) fn retry_allocations(&mut self) {
        if self.is_naming_segment() {
            return;
        }
        if self.space.wants_reserve(&self.options)
            && self.space.reserve_backoff.retry_at <= self.now
        {
            let name = RESERVE.to_string();
            let bytes = self.options.reserve_bytes;
            let ticket = self.submit(Operation::Create { name, bytes });
            self.space.reserve = Reserve::Making(ticket);
        }
        if matches!(self.next_segment, NextSegment::Missing)
            && self.space.segment_backoff.retry_at <= self.now
        {
            self.prepare_segment(0);
        }
    }

    /// When to retry an allocation.
    pub(crate) fn room_deadline(&self) -> Option<Time> {
        if self.is_naming_segment() {
            return None;
        }
        let missing = matches!(self.next_segment, NextSegment::Missing);
        let segment = missing.then_some(self.space.segment_backoff.retry_at);
        let wants_reserve = self.space.wants_reserve(&self.options);
        let reserve = wants_reserve.then_some(self.space.reserve_backoff.retry_at);
        [segment, reserve].into_iter().flatten().min()
    }

    /// Preallocates the next segment with a size of at least `needed` bytes.
    pub(crate) fn prepare_segment(&mut self, needed: u64) {
        let name = segment::prepared_name(self.segment + 1);
        if let Some(Spare { number, bytes }) = self.take_spare(needed) {
            let ticket = self.submit(Operation::Rename { from: segment::name(number), to: name });
            self.next_segment = NextSegment::Preparing { ticket, bytes };
            return;
        }
        let bytes = needed.max(self.options.segment_bytes);
        if let Some(lack) = self.too_little_free(&name, bytes) {
            return self.record_lack(lack);
        }
        let ticket = self.submit(Operation::Create { name, bytes });
        self.next_segment = NextSegment::Preparing { ticket, bytes };
    }

    /// Whether the disk lacks space for another segment.
    pub(crate) fn is_short_of_space(&self) -> bool {
        let next = segment::prepared_name(self.segment + 1);
        self.space.lack.is_some()
            || self.too_little_free(&next, self.options.segment_bytes).is_some()
    }

    /// Returns an error message if allocating a file of this size would leave less than
    /// `free_bytes_min` free. Space that the file already occupies counts as available.
    fn too_little_free(&self, name: &str, bytes: u64) -> Option<String> {
        let least = self.options.free_bytes_min.saturating_add(self.options.free_bytes_of_others);
        let free = self.disk.free_bytes().ok()?;
        if least == 0 || free >= bytes.saturating_add(least) {
            return None;
        }
        let enough = free.saturating_add(self.taken_bytes(name)) >= bytes.saturating_add(least);
        let what = format!("{free} bytes are free, {bytes} are needed and {least} must stay free");
        (!enough).then_some(what)
    }

    /// The size of a file, or 0 if it does not exist.
    fn taken_bytes(&self, name: &str) -> u64 {
        let files = self.disk.list().unwrap_or_default();
        files.iter().find(|file| file.name == name).map_or(0, |file| file.bytes)
    }

    /// Records a failed preallocation and schedules a retry. No data is lost.
    fn record_lack(&mut self, lack: String) {
        self.next_segment = NextSegment::Missing;
        self.space.lack = Some(lack);
        self.space.segment_backoff.back_off(self.now);
    }

    /// Whether the ticket belongs to a preallocation.
    pub(crate) fn is_for_room(&self, ticket: Ticket) -> bool {
        let segment =
            matches!(self.next_segment, NextSegment::Preparing { ticket: t, .. } if t == ticket);
        segment || matches!(self.space.reserve, Reserve::Making(making) if making == ticket)
    }

    pub(crate) fn finish_allocation(
        &mut self,
        ticket: Ticket,
        result: io::Result<Bytes>,
        out: &mut Vec<StorageEvent>,
    ) {
        match (&self.next_segment, result) {
            (NextSegment::Preparing { ticket: preparing, bytes }, result)
                if *preparing == ticket =>
            {
                match result {
                    Ok(_) => {
                        self.next_segment = NextSegment::Ready { bytes: *bytes };
                        self.space.lack = None;
                        self.space.least = DiskSpace::Enough;
                        self.space.segment_backoff = Backoff::new();
                    }
                    Err(error) => self.record_lack(error.to_string()),
                }
            }
            (_, Ok(_)) => {
                self.space.reserve = Reserve::There;
                self.space.least = DiskSpace::Enough;
                self.space.reserve_backoff = Backoff::new();
            }
            (_, Err(_)) => {
                self.space.reserve = Reserve::Missing;
                self.space.reserve_backoff.back_off(self.now);
            }
        }
        self.write();
        self.report_space(out);
    }

    /// Whether an idle log could free at least one old segment by using the reserve as its next
    /// segment.
    pub(crate) fn rotation_frees_segments(&self) -> bool {
        matches!(self.next_segment, NextSegment::Missing)
            && self.space.may_use_reserve(self.segment_bytes_needed(0), &self.options)
            && self.options.reserve_bytes < self.options.segment_bytes
            && self.holds_back_segments()
    }

    fn log_bytes_left(&self) -> u64 {
        let ready = match self.next_segment {
            NextSegment::Ready { bytes } => bytes,
            NextSegment::Missing | NextSegment::Preparing { .. } => 0,
        };
        self.segment_bytes_left() + ready
    }

    fn room(&self) -> DiskSpace {
        let reserve = self.options.reserve_bytes;
        if self.space.lack.is_none() {
            return DiskSpace::Enough;
        }
        let kept = if matches!(self.space.reserve, Reserve::There) { reserve } else { 0 };
        let room = match self.log_bytes_left() + kept {
            left if left < reserve / 2 => DiskSpace::Reserve,
            left if left < reserve + reserve / 2 => DiskSpace::Little,
            _ => DiskSpace::Enough,
        };
        room.min(self.space.least)
    }

    /// Reports the space level if it has changed.
    pub(crate) fn report_space(&mut self, out: &mut Vec<StorageEvent>) {
        let now = (self.room(), self.space.lack.is_some());
        if now != self.space.reported {
            self.space.reported = now;
            self.space.least = now.0;
            out.push(StorageEvent::DiskSpace { room: now.0, lack: self.space.lack.clone() });
        }
    }
}
