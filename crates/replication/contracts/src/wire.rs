//! The writer and the reader of Quorate's binary formats. Numbers are big-endian, lengths are
//! validated before allocating, and byte strings borrow from the input buffer.
//!
//! ZooKeeper's jute encoding is implemented separately, in `quorate_zookeeper::wire`.

use bytes::Bytes;
use thiserror::Error;

use crate::{Encoding, EntryId, Fixed, LogIndex, Term, WireFormat};

/// The input could not be decoded.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Error)]
#[error("malformed: {0}")]
pub struct Malformed(pub &'static str);

/// Appends values to a buffer.
#[derive(Default, Debug)]
pub struct WireWriter {
    out: Vec<u8>,
}

impl WireWriter {
    /// Creates an empty buffer with the given capacity in bytes.
    pub fn with_capacity(bytes: usize) -> Self {
        Self { out: Vec::with_capacity(bytes) }
    }
    /// Lets `write` append to an existing vector.
    pub fn append(buffer: &mut Vec<u8>, write: impl FnOnce(&mut Self)) {
        let mut writer = Self { out: std::mem::take(buffer) };
        write(&mut writer);
        *buffer = writer.out;
    }
    /// Writes a value in the default encoding.
    pub fn put(&mut self, value: &impl WireFormat) {
        value.encode(self);
    }
    /// Writes a byte.
    #[inline]
    pub fn u8(&mut self, value: u8) {
        self.out.push(value);
    }
    /// Writes a four-byte integer.
    #[inline]
    pub fn u32(&mut self, value: u32) {
        self.raw(&value.to_be_bytes());
    }
    /// Writes an eight-byte integer.
    #[inline]
    pub fn u64(&mut self, value: u64) {
        self.raw(&value.to_be_bytes());
    }
    /// Writes a boolean as one byte, 0 or 1.
    #[inline]
    pub fn bool(&mut self, value: bool) {
        self.out.push(u8::from(value));
    }
    /// Writes a byte string with a four-byte length prefix.
    pub fn bytes(&mut self, value: &[u8]) {
        Fixed::write_bytes(value, self);
    }
    /// Writes bytes without a length prefix.
    #[inline]
    pub fn raw(&mut self, value: &[u8]) {
        self.out.extend_from_slice(value);
    }
    /// The buffer, for an encoder of another library.
    pub fn buffer(&mut self) -> &mut Vec<u8> {
        &mut self.out
    }
    /// Writes the index, then the term.
    #[inline]
    pub fn entry_id(&mut self, id: EntryId) {
        self.u64(id.index.0);
        self.u64(id.term.0);
    }
    /// Discards everything after the first `length` bytes.
    #[inline]
    pub fn truncate(&mut self, length: usize) {
        self.out.truncate(length);
    }
    /// Returns the encoded bytes.
    pub fn finish(self) -> Bytes {
        self.out.into()
    }
    /// Returns the encoded bytes for long-term storage. If the buffer is large and has a lot of
    /// spare capacity, the bytes are copied into a smaller one.
    pub fn finish_tight(self) -> Bytes {
        const LARGE: usize = 4 << 10;
        let spare = self.out.capacity() - self.out.len();
        if self.out.len() >= LARGE && spare > self.out.len() / 8 {
            return Bytes::copy_from_slice(&self.out);
        }
        self.finish()
    }
    /// Bytes written so far.
    pub fn len(&self) -> usize {
        self.out.len()
    }
    /// Whether the buffer is still empty.
    pub fn is_empty(&self) -> bool {
        self.out.is_empty()
    }
}

/// Decodes values from the front of a buffer.
#[derive(Clone, Debug)]
pub struct WireReader<'a> {
    input: &'a [u8],
    /// The reference-counted buffer that contains `input`, if any.
    whole: Option<&'a Bytes>,
}

impl<'a> WireReader<'a> {
    /// Creates a reader for a reference-counted buffer. [`shared`](Self::shared) returns slices of
    /// that buffer without copying.
    pub fn new(whole: &'a Bytes) -> Self {
        Self { input: whole, whole: Some(whole) }
    }
    /// Creates a reader for a borrowed slice.
    pub fn from_slice(input: &'a [u8]) -> Self {
        Self { input, whole: None }
    }
    /// Reads a value in the default encoding.
    pub fn get<T: WireFormat>(&mut self) -> Result<T, Malformed> {
        T::decode(self)
    }
    /// Reads the next byte if it is `byte`, and returns whether it was.
    pub fn skip_if(&mut self, byte: u8) -> bool {
        self.input.first() == Some(&byte) && self.take(1).is_ok()
    }
    /// Reads a byte.
    #[inline]
    pub fn u8(&mut self) -> Result<u8, Malformed> {
        Ok(self.take(1)?[0])
    }
    /// Reads a four-byte integer.
    #[inline]
    pub fn u32(&mut self) -> Result<u32, Malformed> {
        Ok(u32::from_be_bytes(self.array()?))
    }
    /// Reads an eight-byte integer.
    #[inline]
    pub fn u64(&mut self) -> Result<u64, Malformed> {
        Ok(u64::from_be_bytes(self.array()?))
    }
    /// Reads a boolean, which must be 0 or 1.
    pub fn bool(&mut self) -> Result<bool, Malformed> {
        Fixed::read_bool(self)
    }
    /// Reads a byte string without copying it.
    #[inline]
    pub fn bytes(&mut self) -> Result<&'a [u8], Malformed> {
        let length = self.u32()? as usize;
        self.take(length)
    }
    /// Reads a byte string. The bytes are copied only if the input buffer is not reference-counted.
    pub fn shared(&mut self) -> Result<Bytes, Malformed> {
        self.bytes().map(|bytes| self.share(bytes))
    }
    /// Reads a UTF-8 string.
    pub fn str(&mut self) -> Result<&'a str, Malformed> {
        Fixed::read_text(self)
    }
    /// Reads a fixed number of bytes.
    pub fn array<const N: usize>(&mut self) -> Result<[u8; N], Malformed> {
        let mut array = [0; N];
        array.copy_from_slice(self.take(N)?);
        Ok(array)
    }
    /// Reads an item count and checks that the input can hold that many items of at least
    /// `item_bytes_min` bytes each. This prevents a malicious count from causing a huge allocation.
    pub fn count(&mut self, item_bytes_min: usize) -> Result<usize, Malformed> {
        let count = self.u32()? as usize;
        if count.saturating_mul(item_bytes_min.max(1)) > self.input.len() {
            return Err(Malformed("more items announced than bytes left"));
        }
        Ok(count)
    }
    /// Reads an index, then a term.
    #[inline]
    pub fn entry_id(&mut self) -> Result<EntryId, Malformed> {
        let index = LogIndex(self.u64()?);
        Ok(EntryId::new(index, Term(self.u64()?)))
    }
    /// Consumes the remaining input.
    pub fn rest(&mut self) -> &'a [u8] {
        std::mem::take(&mut self.input)
    }
    /// The number of unread bytes.
    pub(crate) fn remaining(&self) -> usize {
        self.input.len()
    }
    /// Whether all input has been consumed.
    pub fn is_empty(&self) -> bool {
        self.input.is_empty()
    }
    /// Reads `bytes` bytes without copying them.
    #[inline]
    pub fn take(&mut self, bytes: usize) -> Result<&'a [u8], Malformed> {
        let (taken, rest) = self.input.split_at_checked(bytes).ok_or(Malformed("ends early"))?;
        self.input = rest;
        Ok(taken)
    }

    /// Returns a part of the input as a reference-counted buffer.
    #[inline]
    pub fn share(&self, bytes: &[u8]) -> Bytes {
        self.whole.map_or_else(|| Bytes::copy_from_slice(bytes), |whole| whole.slice_ref(bytes))
    }

    /// Reads one value, which must span the whole input.
    pub(crate) fn read_all<T>(
        mut self,
        read: impl FnOnce(&mut Self) -> Result<T, Malformed>,
    ) -> Result<T, Malformed> {
        let value = read(&mut self)?;
        if self.is_empty() { Ok(value) } else { Err(Malformed("bytes left over")) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_length_beyond_the_buffer_is_refused_before_allocation() {
        let mut reader = WireReader::from_slice(&[0xff, 0xff, 0xff, 0xff, 1]);
        assert_eq!(reader.bytes(), Err(Malformed("ends early")));
        let mut reader = WireReader::from_slice(&[0, 0, 0, 9, 1, 2]);
        assert_eq!(reader.count(4), Err(Malformed("more items announced than bytes left")));
    }

    #[test]
    fn values_round_trip_through_the_wire_format() {
        let mut out = WireWriter::default();
        out.u8(7);
        out.bool(true);
        out.entry_id(EntryId::new(LogIndex(17), Term(3)));
        out.bytes(b"abc");
        let bytes = out.finish();
        let mut input = WireReader::new(&bytes);
        assert_eq!(input.u8(), Ok(7));
        assert_eq!(input.bool(), Ok(true));
        assert_eq!(input.entry_id().unwrap().to_string(), "17@3");
        assert_eq!(input.shared().unwrap(), Bytes::from_static(b"abc"));
        assert!(input.is_empty());
    }
}
