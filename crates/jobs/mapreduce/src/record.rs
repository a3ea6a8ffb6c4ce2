//! Record streams and their encoding. A record is encoded as the key length and value length in
//! LEB128, followed by the key and the value.
//!
//! The sort buffer, sorted runs and the pipes to Rust programs all use this encoding.

use std::ops::Range;

use crate::error::Result;

/// The maximum size of a line or record.
pub(crate) const RECORD_BYTES_MAX: usize = 64 << 20;

/// The number of bytes to buffer before writing to a pipe or file.
pub(crate) const BATCH_BYTES: usize = 64 << 10;

/// A cursor over records. It starts before the first one.
pub(crate) trait Source: Send {
    /// Moves to the next record. Returns `false` at the end, and must not be called after that.
    fn advance(&mut self) -> Result<bool>;

    /// The current key and value.
    fn record(&self) -> (&[u8], &[u8]);
}

/// Receives records.
pub(crate) trait Sink {
    fn put(&mut self, key: &[u8], value: &[u8]) -> Result<()>;
}

impl<F: FnMut(&[u8], &[u8]) -> Result<()>> Sink for F {
    fn put(&mut self, key: &[u8], value: &[u8]) -> Result<()> {
        self(key, value)
    }
}

/// Calls `visit` with each remaining record.
pub(crate) fn each(
    source: &mut dyn Source,
    mut visit: impl FnMut(&[u8], &[u8]) -> Result<()>,
) -> Result<()> {
    while source.advance()? {
        let (key, value) = source.record();
        visit(key, value)?;
    }
    Ok(())
}

#[inline]
pub(crate) fn encode(key: &[u8], value: &[u8], out: &mut Vec<u8>) {
    for mut length in [key.len(), value.len()] {
        while length >= 0x80 {
            out.push(length as u8 | 0x80);
            length >>= 7;
        }
        out.push(length as u8);
    }
    out.extend_from_slice(key);
    out.extend_from_slice(value);
}

/// The positions of a key and its value in a buffer.
#[derive(Clone, Default)]
pub(crate) struct Span {
    pub(crate) key: Range<usize>,
    pub(crate) value: Range<usize>,
}

impl Span {
    /// The record that starts at `at`, or `None` if it is incomplete.
    #[inline]
    pub(crate) fn decode(bytes: &[u8], mut at: usize) -> Option<Self> {
        let key = length(bytes, &mut at)?;
        let value = length(bytes, &mut at)?;
        let end = at + key + value;
        (end <= bytes.len()).then_some(Self { key: at..at + key, value: at + key..end })
    }

    #[inline]
    pub(crate) fn of<'a>(&self, bytes: &'a [u8]) -> (&'a [u8], &'a [u8]) {
        (&bytes[self.key.clone()], &bytes[self.value.clone()])
    }
}

#[inline]
fn length(bytes: &[u8], at: &mut usize) -> Option<usize> {
    let mut length = 0;
    for digit in 0..4 {
        let byte = *bytes.get(*at)?;
        *at += 1;
        length |= usize::from(byte & 0x7f) << (7 * digit);
        if byte < 0x80 {
            return Some(length);
        }
    }
    None
}

/// The first 8 bytes as a little-endian number, padded with zeros. Overlapping loads avoid a call to `memcpy`.
#[inline]
pub(crate) fn first_word(bytes: &[u8]) -> u64 {
    if let Some(word) = bytes.first_chunk() {
        return u64::from_le_bytes(*word);
    }
    let count = bytes.len();
    if let (Some(low), Some(high)) = (bytes.first_chunk(), bytes.last_chunk()) {
        return u64::from(u32::from_le_bytes(*low))
            | u64::from(u32::from_le_bytes(*high)) << (8 * (count - 4));
    }
    let byte = |at: usize| u64::from(bytes[at]) << (8 * at);
    if count == 0 { 0 } else { byte(0) | byte(count / 2) | byte(count - 1) }
}
