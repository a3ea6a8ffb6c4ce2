//! The rule of one disk's gate. It reads no clock and does no I/O. Times are in nanoseconds.
//!
//! The gate is *open* until bulk work delays an urgent sync. While it is *narrow*, steps take turns,
//! and the disk rests between them for as long as syncs are still delayed.
//!
//! A turn is a reservation of time, not a lock, so a writer that dies or hangs holds nobody up. Other
//! processes change the words too. A race loses one sample, and any value only costs bounded waits.

use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;

use crate::STEP_BYTES;

pub(super) const MS: u64 = 1_000_000;
/// The longest wait of a step on a bulk thread. Each writer gets about ten steps a second at least.
pub(super) const WAIT_MAX: u64 = 100 * MS;
/// A sync is delayed if it takes this much more than twice its time on the idle disk.
const SLACK: u64 = 4 * MS;
/// The gate opens this long after the last urgent sync.
const URGENT_FOR: u64 = 5_000 * MS;
/// It also opens this long after the last delayed one, to find out whether it still has to be narrow.
const NARROW_FOR: u64 = 60_000 * MS;
/// Behind an open gate, a step only starts its write-back, which keeps the disk busy for a while.
const WRITE_BACK: u64 = 250 * MS;
/// The rest after a step is counted in these parts of the step's time.
const PARTS: u64 = 16;
const REST_MAX: u64 = 3 * PARTS;
/// A delayed sync adds this much rest, and any other takes one part away.
const REST_STEP: u64 = 4;

/// The words of a gate.
#[derive(Clone, Copy)]
enum Word {
    /// The usual time of an urgent sync while no bulk work runs, or 0 if that is not known.
    IdleSync,
    UrgentUntil,
    NarrowUntil,
    /// A sync that begins before this time meets bulk work.
    BusyUntil,
    Rest,
    /// The usual time of a whole step behind the narrow gate.
    StepTime,
    NextTurn,
}

pub(super) const WORDS: usize = 7;

#[derive(Clone, Copy)]
pub(super) struct Gate<'a>(pub(super) &'a [AtomicU64; WORDS]);

/// The permission for one step.
#[derive(Clone, Copy, Debug)]
pub(super) struct Turn {
    pub(super) wait: u64,
    pub(super) is_narrow: bool,
    bytes: u64,
    /// The time that has been reserved for the step and its rest.
    reserved: u64,
}

impl Gate<'_> {
    fn get(self, word: Word) -> u64 {
        self.0[word as usize].load(Relaxed)
    }

    fn set(self, word: Word, value: u64) {
        self.0[word as usize].store(value, Relaxed);
    }

    /// Returns the previous value.
    fn update(self, word: Word, change: impl Fn(u64) -> u64) -> u64 {
        let (Ok(old) | Err(old)) =
            self.0[word as usize].fetch_update(Relaxed, Relaxed, |old| Some(change(old)));
        old
    }

    pub(super) fn has_urgent_work(self, now: u64) -> bool {
        now < self.get(Word::UrgentUntil)
    }

    fn is_narrow(self, now: u64) -> bool {
        self.has_urgent_work(now) && now < self.get(Word::NarrowUntil)
    }

    /// Judges a sync that a client has waited for.
    pub(super) fn record_sync(self, began: u64, ended: u64) {
        let took = ended - began;
        let was_narrow = self.is_narrow(ended);
        self.set(Word::UrgentUntil, ended + URGENT_FOR);
        let meets_bulk_work = began < self.get(Word::BusyUntil);
        if !meets_bulk_work {
            self.update(Word::IdleSync, |usual| average(usual, took));
        }
        if meets_bulk_work && took.saturating_sub(SLACK) / 2 > self.get(Word::IdleSync) {
            self.set(Word::NarrowUntil, ended + NARROW_FOR);
            let more = |rest: u64| rest.saturating_add(REST_STEP).min(REST_MAX);
            self.update(Word::Rest, |rest| if was_narrow { more(rest) } else { 0 });
        } else {
            self.update(Word::Rest, |rest| rest.saturating_sub(1));
        }
    }

    /// Reserves a turn. A whole step waits for at most `wait_max`, and a smaller one for its part of that.
    pub(super) fn reserve(self, now: u64, bytes: u64, wait_max: u64) -> Turn {
        let bytes = bytes.clamp(1, 8 * STEP_BYTES);
        if !self.is_narrow(now) {
            return Turn { wait: 0, is_narrow: false, bytes, reserved: 0 };
        }
        let reserved = self.with_rest(self.get(Word::StepTime).min(WAIT_MAX) * bytes / STEP_BYTES);
        let bounded = |turn: u64| turn.clamp(now, now + WAIT_MAX);
        let begins = bounded(self.update(Word::NextTurn, |turn| bounded(turn) + reserved));
        let wait = (begins - now).min(wait_max * bytes / STEP_BYTES);
        Turn { wait, is_narrow: true, bytes, reserved }
    }

    pub(super) fn begin(self, now: u64, turn: Turn) {
        let step_time = self.get(Word::StepTime).min(WAIT_MAX);
        self.mark_busy(now + if turn.is_narrow { step_time } else { WRITE_BACK });
    }

    /// Corrects the reservation by the time that the step took.
    pub(super) fn end(self, began: u64, ended: u64, turn: Turn) {
        self.mark_busy(ended + if turn.is_narrow { 0 } else { WRITE_BACK });
        if turn.is_narrow {
            let took = (ended - began).min(WAIT_MAX);
            let used = self.with_rest(took);
            self.update(Word::NextTurn, |it| it.saturating_add(used).saturating_sub(turn.reserved));
            self.update(Word::StepTime, |usual| average(usual, took * STEP_BYTES / turn.bytes));
        }
    }

    fn mark_busy(self, until: u64) {
        self.update(Word::BusyUntil, |known| known.max(until));
    }

    fn with_rest(self, time: u64) -> u64 {
        time + time * self.get(Word::Rest).min(REST_MAX) / PARTS
    }
}

/// A moving average, which one stall barely moves.
fn average(usual: u64, sample: u64) -> u64 {
    if usual == 0 { sample } else { usual - usual / 8 + sample.min(usual.saturating_mul(4)) / 8 }
}
