//! Decompresses LZF data, which is a sequence of literal runs and references to earlier output.

use super::compact::Cursor;

/// Redis' default maximum string length.
const LENGTH_MAX: usize = 512 << 20;

/// Returns `None` if the input is invalid or does not decompress to exactly `length` bytes.
pub(super) fn decompress(input: &[u8], length: usize) -> Option<Vec<u8>> {
    let mut input = Cursor(input);
    let mut out = Vec::new();
    while out.len() < length.min(LENGTH_MAX) {
        let control = input.unsigned(1)?;
        match (control >> 5, control & 0x1f) {
            (0, literals) => out.extend_from_slice(input.take(literals + 1)?),
            (short, high) => {
                let count = 2 + short + if short == 7 { input.unsigned(1)? } else { 0 };
                let start = out.len().checked_sub(1 + (high << 8 | input.unsigned(1)?))?;
                // Copy one byte at a time, because the source range can overlap the bytes being
                // appended.
                (start..start + count).for_each(|at| out.push(out[at]));
            }
        }
    }
    (out.len() == length && input.0.is_empty()).then_some(out)
}
