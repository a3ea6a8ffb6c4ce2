//! The unconfirmed tail of a byte stream.

use std::collections::VecDeque;

use bytes::Bytes;
use quorate_contracts::wire_format;
use quorate_guests::Leb128;

#[derive(Default, Debug)]
pub(crate) struct Retained {
    start: u64,
    bytes: VecDeque<u8>,
}

wire_format!(Leb128: struct Retained { start, bytes });

impl Retained {
    pub(crate) fn len(&self) -> usize {
        self.bytes.len()
    }

    pub(crate) fn end(&self) -> u64 {
        self.start + self.len() as u64
    }

    /// Appends bytes and returns their offset.
    pub(crate) fn push(&mut self, bytes: &[u8]) -> u64 {
        self.bytes.extend(bytes);
        self.end() - bytes.len() as u64
    }

    /// Drops the bytes before `offset` and returns how many were dropped.
    pub(crate) fn confirm(&mut self, offset: u64) -> usize {
        let count = self.position(offset);
        self.bytes.drain(..count);
        self.start += count as u64;
        count
    }

    /// Returns the retained bytes at or after `offset`, if any, along with the offset at which they
    /// start.
    pub(crate) fn since(&mut self, offset: u64) -> Option<(u64, Bytes)> {
        let at = self.position(offset);
        let start = self.start + at as u64;
        (at < self.len())
            .then(|| (start, Bytes::copy_from_slice(&self.bytes.make_contiguous()[at..])))
    }

    fn position(&self, offset: u64) -> usize {
        (offset.clamp(self.start, self.end()) - self.start) as usize
    }
}

/// Returns the part of a segment that extends a stream of `have` bytes. Returns `None` if the
/// segment is a duplicate or would leave a gap.
pub(crate) fn continuation(have: u64, offset: u64, bytes: &Bytes) -> Option<Bytes> {
    let known = have.checked_sub(offset).filter(|known| *known < bytes.len() as u64)?;
    Some(bytes.slice(known as usize..))
}
