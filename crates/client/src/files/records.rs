//! Framed records for files that many clients append to (GFS-5).
//!
//! ```text
//! F5 01 | CRC-32C of the rest: u32 | length: u32 | writer: u64 | number: u64 | data      (little-endian)
//! ```
//!
//! The second byte of a frame is the format version. In the rest of the frame, each `F5` byte is
//! escaped as `F5 00`. (UTF-8 text never contains `F5`.) The sequence `F5 01` therefore always
//! marks the start of a frame, even if a record contains other frames. This allows a reader to
//! start at any offset.

use std::io::{self, BufRead, BufReader, Read};
use std::ops::Range;

use bytes::Buf;

use super::error::{Error, Result};
use super::reader::Reader;
use super::request::{Request, RequestId};
use super::transport::Files;

/// The maximum size of a framed record. A record of this size fits in one append even if every byte
/// must be escaped.
pub const RECORD_BYTES_MAX: usize = 8_000_000;
const BATCH_BYTES: usize = 512 << 10;
const HEADER_BYTES: usize = 24;
const ESCAPE: u8 = 0xF5;
const LITERAL: u8 = 0;
const VERSION: u8 = 1;

/// A record that was read from a file.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Record {
    /// The position of the record's frame in the file.
    pub offset: u64,
    /// The random id of the [`RecordWriter`] that wrote the record.
    pub writer: u64,
    /// The record's sequence number. Each writer numbers its records from 0.
    pub number: u64,
    /// The content.
    pub data: Vec<u8>,
}

impl Files {
    /// Returns a writer of framed records. Creates the file if necessary.
    pub fn record_writer(&self, path: &str) -> Result<RecordWriter> {
        self.create_if_missing(path)?;
        let request = Request::record_append(path);
        let id = RequestId::random()?;
        Ok(RecordWriter { files: self.clone(), request, id, number: 0, batch: Vec::new() })
    }

    /// Reads the framed records that start within `split`. Reading adjacent splits yields each
    /// record exactly once.
    pub fn records(&self, path: &str, split: Range<u64>) -> Result<RecordReader<Reader>> {
        Ok(RecordReader::new(self.open_split(path, split.clone())?, split))
    }
}

/// A writer that appends records in order and exactly once. Records that were not flushed are lost
/// when the writer is dropped.
#[derive(Debug)]
pub struct RecordWriter {
    files: Files,
    request: Request,
    id: RequestId,
    number: u64,
    batch: Vec<u8>,
}

impl RecordWriter {
    /// Appends a record, and waits until it is durable.
    pub fn append(&mut self, data: &[u8]) -> Result<()> {
        self.push(data)?;
        self.flush()
    }

    /// Adds a record to the current batch. If the batch is full, it is flushed first. If that flush
    /// fails, the record is not added.
    pub fn push(&mut self, data: &[u8]) -> Result<()> {
        if data.len() > RECORD_BYTES_MAX {
            return Err(Error::invalid(format!("a record has at most {RECORD_BYTES_MAX} bytes")));
        }
        if self.request.is_in_doubt || self.batch.len() + data.len() > BATCH_BYTES {
            self.flush()?;
        }
        encode(self.id.client, self.number, data, &mut self.batch);
        self.number += 1;
        Ok(())
    }

    /// Appends the batch atomically, and waits until it is durable.
    ///
    /// After [`Error::Unknown`], it is safe to call `flush` again to retry the same batch. Any
    /// other error discards the batch.
    pub fn flush(&mut self) -> Result<()> {
        if self.batch.is_empty() {
            return Ok(());
        }
        let outcome = self.files.call(&self.request.clone().with_id(self.id), &self.batch);
        self.request.is_in_doubt = matches!(outcome, Err(Error::Unknown(_)));
        if !self.request.is_in_doubt {
            self.id = self.id.next();
            self.batch.clear();
        }
        outcome.map(drop)
    }
}

fn encode(writer: u64, number: u64, data: &[u8], out: &mut Vec<u8>) {
    let mut header = [0; HEADER_BYTES];
    header[4..8].copy_from_slice(&(data.len() as u32).to_le_bytes());
    header[8..16].copy_from_slice(&writer.to_le_bytes());
    header[16..].copy_from_slice(&number.to_le_bytes());
    let sum = checksum(&header, data);
    header[..4].copy_from_slice(&sum.to_le_bytes());
    out.extend([ESCAPE, VERSION]);
    for mut bytes in [&header[..], data] {
        while let Some(at) = memchr::memchr(ESCAPE, bytes) {
            out.extend_from_slice(&bytes[..=at]);
            out.push(LITERAL);
            bytes = &bytes[at + 1..];
        }
        out.extend_from_slice(bytes);
    }
}

fn checksum(header: &[u8], data: &[u8]) -> u32 {
    crc32c::crc32c_append(crc32c::crc32c(&header[4..]), data)
}

/// Iterates over the records of a split. It skips padding and anything else that is not an intact frame.
#[derive(Debug)]
pub struct RecordReader<R> {
    source: BufReader<R>,
    position: u64,
    end: u64,
    /// Whether the reader is in the middle of an escape sequence.
    is_after_escape: bool,
}

impl<R: Read> RecordReader<R> {
    /// Creates a reader for a split. `source` must be positioned at `split.start` and must allow
    /// reading past `split.end`.
    pub fn new(source: R, split: Range<u64>) -> Self {
        let source = BufReader::with_capacity(128 << 10, source);
        Self { source, position: split.start, end: split.end, is_after_escape: false }
    }

    fn read_record(&mut self) -> io::Result<Option<Record>> {
        while let Some(offset) = self.find_frame()? {
            let Some(header) = self.unescape(HEADER_BYTES)? else { continue };
            let mut fields = &header[..];
            let sum = fields.get_u32_le();
            let length = fields.get_u32_le() as usize;
            let writer = fields.get_u64_le();
            let number = fields.get_u64_le();
            if length <= RECORD_BYTES_MAX
                && let Some(data) = self.unescape(length)?
                && checksum(&header, &data) == sum
            {
                return Ok(Some(Record { offset, writer, number, data }));
            }
        }
        Ok(None)
    }

    /// Finds and consumes the next frame marker in the split. Returns the marker's offset.
    fn find_frame(&mut self) -> io::Result<Option<u64>> {
        loop {
            let offset = self.position - u64::from(self.is_after_escape);
            if offset >= self.end {
                return Ok(None);
            }
            if self.is_after_escape && self.take_escaped(VERSION)? {
                return Ok(Some(offset));
            }
            if self.read_to_escape(usize::MAX, |_| {})? == 0 {
                return Ok(None);
            }
        }
    }

    /// Decodes `count` bytes, or returns `None` if the frame is truncated.
    fn unescape(&mut self, count: usize) -> io::Result<Option<Vec<u8>>> {
        let mut bytes = Vec::with_capacity(count.min(BATCH_BYTES));
        while bytes.len() < count {
            let read = self.read_to_escape(count - bytes.len(), |run| bytes.extend(run))?;
            if read == 0 || (self.is_after_escape && !self.take_escaped(LITERAL)?) {
                return Ok(None);
            }
        }
        Ok(Some(bytes))
    }

    /// Reads at most `limit` bytes, stopping early after the first `ESCAPE` byte. Returns 0 at the
    /// end of the source.
    fn read_to_escape(&mut self, limit: usize, keep: impl FnOnce(&[u8])) -> io::Result<usize> {
        let buffer = self.source.fill_buf()?;
        let buffer = &buffer[..buffer.len().min(limit)];
        let escape = memchr::memchr(ESCAPE, buffer);
        let count = escape.map_or(buffer.len(), |at| at + 1);
        keep(&buffer[..count]);
        self.advance(count, escape.is_some());
        Ok(count)
    }

    /// Consumes the byte after an `ESCAPE` if it equals `wanted`.
    fn take_escaped(&mut self, wanted: u8) -> io::Result<bool> {
        let is_wanted = self.source.fill_buf()?.first() == Some(&wanted);
        if is_wanted {
            self.advance(1, false);
        }
        Ok(is_wanted)
    }

    fn advance(&mut self, count: usize, is_after_escape: bool) {
        self.source.consume(count);
        self.position += count as u64;
        self.is_after_escape = is_after_escape;
    }
}

impl<R: Read> Iterator for RecordReader<R> {
    type Item = io::Result<Record>;

    /// Returns the next record. Iteration stops after an error, because continuing would skip the
    /// record that was being read.
    fn next(&mut self) -> Option<Self::Item> {
        self.read_record().inspect_err(|_| self.end = 0).transpose()
    }
}

#[cfg(test)]
mod tests {
    use quorate_contracts::Random;

    use super::*;

    fn frame(data: &[u8]) -> Vec<u8> {
        let mut frame = Vec::new();
        encode(0xF5, 2, data, &mut frame);
        frame
    }

    fn read(file: &[u8], split: Range<usize>) -> Vec<Vec<u8>> {
        // Deliver the data in two reads, so that the test covers many different buffer boundaries.
        let source = Read::chain(&file[split.clone()], &file[split.end..]);
        let records = RecordReader::new(source, split.start as u64..split.end as u64);
        records.map(|record| record.unwrap().data).collect()
    }

    #[test]
    fn version_1_of_the_record_format_is_stable() {
        let file = b"\xF5\x01\xC4\xDB\x06\x48\x02\0\0\0\xF5\0\0\0\0\0\0\0\0\x02\0\0\0\0\0\0\0hi";
        let record = Record { offset: 0, writer: 0xF5, number: 2, data: b"hi".to_vec() };
        assert_eq!(RecordReader::new(&file[..], 0..1).next().unwrap().unwrap(), record);
        assert_eq!(frame(b"hi"), file);
    }

    /// GFS-5: padding and torn frames are skipped, and frames inside a record are not mistaken for records.
    #[test]
    fn two_splits_yield_each_record_once_wherever_they_meet() {
        for seed in 0..30 {
            let mut random = Random::new(seed);
            let mut file = Vec::new();
            let mut records = Vec::new();
            for _ in 0..6 {
                let mut below = |limit| random.below(limit) as usize;
                let noise: Vec<u8> =
                    (0..below(8)).map(|_| [ESCAPE, LITERAL, VERSION, b'x'][below(4)]).collect();
                let data = if below(3) == 0 { frame(&noise) } else { noise.clone() };
                file.extend(noise);
                file.extend(&frame(b"torn")[..below(30)]);
                file.extend(frame(&data));
                records.push(data);
            }
            for cut in 0..=file.len() {
                let found = [read(&file, 0..cut), read(&file, cut..file.len())].concat();
                assert_eq!(found, records, "seed {seed}, cut at {cut}");
            }
        }
    }

    #[test]
    fn a_flipped_bit_costs_only_its_own_record() {
        for bit in 0..8 * frame(b"one").len() {
            let mut file = [frame(b"one"), frame(b"two")].concat();
            file[bit / 8] ^= 1 << (bit % 8);
            assert_eq!(read(&file, 0..file.len()), [b"two"], "bit {bit}");
        }
    }
}
