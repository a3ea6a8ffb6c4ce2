//! Runs the rule on a simulated disk, which serves one request after the other.

use std::sync::atomic::AtomicU64;

use super::rule::{Gate, MS, Turn, WAIT_MAX, WORDS};
use crate::STEP_BYTES;

const SECOND: u64 = 1_000 * MS;
const TICK: u64 = MS / 10;
const WRITERS: usize = 4;
/// Behind an open gate, a writer waits for the disk only after this many steps.
const STEPS_PER_SYNC: u64 = 8;

#[derive(Clone, Copy)]
struct Case {
    sync_time: u64,
    step_time: u64,
    /// The pause between two urgent syncs, and when they end.
    sync_pause: u64,
    syncs_until: u64,
    /// Whether the first writer stops in the middle of a step.
    has_hang: bool,
}

const SSD: Case = Case {
    sync_time: MS / 2,
    step_time: 2 * MS,
    sync_pause: 7 * MS,
    syncs_until: u64::MAX,
    has_hang: false,
};

#[derive(Clone, Copy)]
enum Writer {
    Ready,
    Waits(Turn, u64),
    Works(Turn, u64, u64),
}

/// Returns the median time of a sync in milliseconds, and the percent of the disk's time that bulk
/// work gets. Bulk work starts after one second, and both figures cover the last ten of twenty.
fn run(case: Case, first_word: u64) -> (u64, u64) {
    let words = [(); WORDS].map(|()| AtomicU64::new(first_word));
    let gate = Gate(&words);
    let mut writers = [Writer::Ready; WRITERS];
    let mut free_at = 0;
    let mut bulk_time = 0;
    let mut syncs = Vec::new();
    let mut sync_began = None;
    let mut sync_at = 0;
    for now in (0..20 * SECOND).step_by(TICK as usize) {
        let is_counted = now >= 10 * SECOND;
        let mut submit = |time| {
            free_at = now.max(free_at) + time;
            free_at
        };
        if sync_at <= now && now < case.syncs_until {
            if let Some(began) = sync_began.take() {
                gate.record_sync(began, now);
                syncs.extend(is_counted.then_some(now - began));
                sync_at = now + case.sync_pause;
            } else {
                sync_began = Some(now);
                sync_at = submit(case.sync_time);
            }
        }
        let started = if now >= SECOND { writers.len() } else { 0 };
        for (index, writer) in writers[..started].iter_mut().enumerate() {
            let hangs = case.has_hang && index == 0 && now > 2 * SECOND;
            *writer = match *writer {
                Writer::Ready => {
                    let turn = gate.reserve(now, STEP_BYTES, WAIT_MAX);
                    Writer::Waits(turn, now + turn.wait)
                }
                Writer::Waits(turn, until) if until <= now => {
                    gate.begin(now, turn);
                    let time = case.step_time * if turn.is_narrow { 1 } else { STEPS_PER_SYNC };
                    bulk_time += if is_counted { time } else { 0 };
                    Writer::Works(turn, now, submit(time))
                }
                Writer::Works(turn, began, until) if until <= now && !hangs => {
                    gate.end(began, now, turn);
                    Writer::Ready
                }
                unchanged => unchanged,
            };
        }
    }
    syncs.sort_unstable();
    (syncs.get(syncs.len() / 2).map_or(0, |time| time.div_ceil(MS)), bulk_time / (SECOND / 10))
}

#[test]
fn the_gate_narrows_only_as_far_as_urgent_work_needs() {
    for (name, case, sync_ms_max, percent_min) in [
        ("no urgent work", Case { syncs_until: 0, ..SSD }, 0, 99),
        ("urgent work that has ended", Case { syncs_until: 4 * SECOND, ..SSD }, 0, 99),
        ("urgent work", SSD, 3, 60),
        ("a flood of it", Case { sync_pause: 0, ..SSD }, 3, 40),
        ("a writer that hangs", Case { has_hang: true, ..SSD }, 3, 60),
        ("a slow disk", Case { sync_time: 10 * MS, step_time: 10 * MS, ..SSD }, 20, 25),
        ("the minimum, although it delays syncs", Case { step_time: 20 * MS, ..SSD }, 20, 60),
    ] {
        let (sync_ms, percent) = run(case, 0);
        assert!(
            sync_ms <= sync_ms_max && percent >= percent_min,
            "{name}: {sync_ms} ms, {percent} %"
        );
    }
}

#[test]
fn a_child_that_overwrites_the_gate_cannot_stop_bulk_work() {
    for word in [1, 1 << 40, u64::MAX] {
        let (_, percent) = run(SSD, word);
        assert!(percent >= 7, "{word}: {percent} %");
    }
}
