//! Decodes a stream of variable-size items, buffering only about one item at a time.

use std::io::Read;

use crate::{BadSnapshot, Malformed, WireReader};

/// The size of each read.
const READ_BYTES: usize = 64 << 10;

/// A buffer of bytes that have been read but not yet decoded. The caller must pass the same stream
/// to every call.
#[derive(Debug, Default)]
pub struct Items {
    /// The buffered bytes. Those before `at` have been consumed.
    bytes: Vec<u8>,
    at: usize,
    taken: usize,
}

impl Items {
    /// Decodes the next item. If decoding fails, the item may just be incomplete, so this method
    /// reads more input and retries until the stream ends.
    pub fn next<T>(
        &mut self,
        reader: &mut dyn Read,
        decode: impl Fn(&mut WireReader<'_>) -> Result<T, Malformed>,
    ) -> Result<T, BadSnapshot> {
        loop {
            let left = &self.bytes[self.at..];
            let mut input = WireReader::from_slice(left);
            match decode(&mut input) {
                Ok(item) => {
                    let bytes = left.len() - input.rest().len();
                    self.at += bytes;
                    self.taken += bytes;
                    return Ok(item);
                }
                Err(_) if self.read_more(reader)? => {}
                Err(Malformed(what)) => return Err(BadSnapshot::Malformed(what)),
            }
        }
    }

    /// The number of bytes consumed so far.
    pub fn taken(&self) -> usize {
        self.taken
    }

    /// Fails if any input remains.
    pub fn end(&mut self, reader: &mut dyn Read) -> Result<(), BadSnapshot> {
        if self.at < self.bytes.len() || self.read_more(reader)? {
            return Err(BadSnapshot::Malformed("bytes left over"));
        }
        Ok(())
    }

    /// Reads more input into the buffer. Returns false at the end of the stream.
    fn read_more(&mut self, reader: &mut dyn Read) -> Result<bool, BadSnapshot> {
        self.bytes.drain(..std::mem::take(&mut self.at));
        // Double the buffer, so that a large item needs only a few decoding attempts.
        let bytes = self.bytes.len().max(READ_BYTES) as u64;
        Ok(reader.take(bytes).read_to_end(&mut self.bytes)? > 0)
    }
}
