//! The sparse encoding of HyperLogLog registers, which is a form of run-length encoding.
//!
//! ```text
//! 00nnnnnn            n + 1 zeros
//! 01nnnnnn nnnnnnnn   n + 1 zeros
//! 1vvvvvnn            n + 1 registers with the value v + 1
//! ```

use std::ops::Range;

use super::registers::{REGISTERS, Registers};

/// The largest register value that the encoding can hold.
pub(super) const VALUE_MAX: u8 = 32;

#[derive(Clone, Copy, Default)]
pub(super) struct Run {
    pub(super) value: u8,
    pub(super) len: usize,
}

/// Decodes runs until the input ends or a run is incomplete. Yields each run with its range in
/// `bytes`.
fn runs(bytes: &[u8]) -> impl Iterator<Item = (Run, Range<usize>)> {
    let mut at = 0;
    std::iter::from_fn(move || {
        let first = *bytes.get(at)?;
        let (value, count, size) = match first >> 6 {
            0 => (0, u16::from(first), 1),
            1 => (0, u16::from_be_bytes([first & 63, *bytes.get(at + 1)?]), 2),
            _ => ((first >> 2 & 31) + 1, u16::from(first & 3), 1),
        };
        at += size;
        Some((Run { value, len: usize::from(count) + 1 }, at - size..at))
    })
}

/// Whether `bytes` describe each register exactly once.
pub(super) fn is_valid(bytes: &[u8]) -> bool {
    let totals = runs(bytes)
        .take(REGISTERS)
        .fold((0, 0), |(len, _), (run, place)| (len + run.len, place.end));
    totals == (REGISTERS, bytes.len())
}

/// Merges `bytes` into `registers`, keeping the larger value for each register. `bytes` must be a
/// valid sparse encoding.
pub(super) fn merge_into(bytes: &[u8], registers: &mut Registers) {
    let mut start = 0;
    for (Run { value, len }, _) in runs(bytes) {
        if value > 0 {
            registers[start..start + len]
                .iter_mut()
                .for_each(|register| *register = value.max(*register));
        }
        start += len;
    }
}

/// Computes the edit that raises a register to `value`. Returns the range of `bytes` to replace and
/// its replacement, or `None` if no change is needed.
pub(super) fn raise(bytes: &[u8], mut index: usize, value: u8) -> Option<(Range<usize>, Vec<u8>)> {
    let mut runs = runs(bytes);
    let mut previous = Run::default();
    let mut start = 0;
    let (run, end) = loop {
        let (run, place) = runs.next()?;
        if index < run.len {
            break (run, place.end);
        }
        index -= run.len;
        previous = run;
        start = place.start;
    };
    if run.value >= value {
        return None;
    }
    // Re-encode the neighbouring runs too, because the new value may merge with them.
    let (next, end) = runs.next().map_or((Run::default(), end), |(next, place)| (next, place.end));
    let before = Run { len: index, ..run };
    let after = Run { len: run.len - index - 1, ..run };
    Some((start..end, encode([previous, before, Run { value, len: 1 }, after, next])))
}

/// Encodes runs with values up to [`VALUE_MAX`], and joins adjacent runs of the same value.
pub(super) fn encode(runs: impl IntoIterator<Item = Run>) -> Vec<u8> {
    let mut bytes = Vec::new();
    let mut runs = runs.into_iter().filter(|run| run.len > 0).peekable();
    while let Some(Run { value, mut len }) = runs.next() {
        while let Some(next) = runs.next_if(|next| next.value == value) {
            len += next.len;
        }
        match (value, len) {
            (0, ..=64) => bytes.push(len as u8 - 1),
            (0, _) => bytes.extend((0x4000 | (len as u16 - 1)).to_be_bytes()),
            _ => bytes.extend(
                (0..len).rev().step_by(4).map(|more| 0x80 | (value - 1) << 2 | more.min(3) as u8),
            ),
        }
    }
    bytes
}

/// Formats the runs for PFDEBUG DECODE.
pub(super) fn describe(bytes: &[u8]) -> String {
    let words = runs(bytes).map(|(Run { value, len }, place)| match (value, place.len()) {
        (0, 1) => format!("z:{len}"),
        (0, _) => format!("Z:{len}"),
        _ => format!("v:{value},{len}"),
    });
    words.collect::<Vec<_>>().join(" ")
}
