//! The snapshot encoding of collections. Each is written as a head followed by a sequence of parts,
//! so that a large collection can span many snapshot slices.

use quorate_contracts::{Malformed, WireReader, WireWriter};

/// The tag that precedes each part. The other tags are defined in `snapshot.rs`.
pub(crate) const PART: u8 = 3;

/// A collection that can be encoded in parts. A decoded value must be indistinguishable from the
/// original, including its iteration order, encoding and reported memory usage.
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

    /// A frame that accepts no parts. It is used to find the cursor of a collection's first part, if there is
    /// one.
    pub(crate) fn full() -> Self {
        let mut frame = Self::new(0);
        frame.out.u8(0);
        frame
    }

    pub(crate) fn is_full(&self) -> bool {
        self.out.len() > self.bytes
    }

    /// Writes parts, each given with its cursor, until the frame is full. Returns the cursor of the
    /// first part that did not fit.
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
