//! Encodes a collection in a snapshot as a head followed by parts. This lets a large collection
//! span many slices.

use quorate_contracts::{Malformed, WireReader, WireWriter};

/// The tag before each part. `snapshot.rs` has the other tags.
pub(crate) const PART: u8 = 3;

/// Decoding must give a value that behaves the same in every way, including order, encoding and memory.
pub(crate) trait Parts: Sized {
    fn encode_head(&self, out: &mut WireWriter);

    /// Encodes the parts starting at `cursor`, which is 0 on the first call. Returns the cursor of
    /// the first part that did not fit.
    fn encode_parts(&self, cursor: usize, frame: &mut Frame) -> Option<usize>;

    /// Decodes the head, which yields the collection without its parts.
    fn decode_head(input: &mut WireReader) -> Result<Self, Malformed>;

    fn decode_part(&mut self, input: &mut WireReader) -> Result<(), Malformed>;
}

/// A buffer that accepts records until it exceeds its target size.
pub(crate) struct Frame {
    pub(crate) out: WireWriter,
    bytes: usize,
}

impl Frame {
    pub(crate) fn new(bytes: usize) -> Self {
        Self { out: WireWriter::default(), bytes }
    }

    pub(crate) fn is_full(&self) -> bool {
        self.out.len() > self.bytes
    }

    /// Takes parts with their cursors, and returns the cursor of the first part that did not fit.
    pub(crate) fn fill<T>(
        &mut self,
        parts: impl Iterator<Item = (usize, T)>,
        encode: impl Fn(&mut WireWriter, T),
    ) -> Option<usize> {
        for (cursor, part) in parts {
            if self.is_full() {
                return Some(cursor);
            }
            self.out.u8(PART);
            encode(&mut self.out, part);
        }
        None
    }
}
