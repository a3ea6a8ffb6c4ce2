//! Writes and restores snapshots incrementally, and computes the digest of the state.
//!
//! A snapshot shares the databases' copy-on-write chunks, so the keyspace can change while the
//! snapshot is written. Each chunk is released as soon as it has been written. A collection can
//! span several frames. A large string or large consumer groups end their frame, and can span
//! several slices.
//!
//! ```text
//! snapshot = format:u32 frame(header) frame(db:u8 record*)* frame()
//! record   = ENTRY key-and-head | PART part-of-the-last-entry | DEADLINE deadline
//! frame(x) = length:u64 x
//! ```
//!
//! Snapshots preserve the order of entries and deadlines, because SCAN and random sampling depend
//! on it.

use std::collections::VecDeque;
use std::io::{self, Read};
use std::rc::Rc;

use quorate_contracts::{
    BadSnapshot, Malformed, PendingDigest, Progress, WireFormat, WireReader, WireWriter,
};
use sha1::{Digest, Sha1};

use crate::parts::{Frame, PART};
use crate::store::{Database, Deadline, Entry, Garbage};
use crate::types::stream::EncodedGroups;
use crate::value::{Value, ValueRef};
use crate::{DATABASES, Dialect, Keyspace};

/// The format number identifies the keyspace's dialect. The first format has no hash fields with deadlines.
const FORMAT_OF_7_2: u32 = 1;
const FORMAT_OF_7_4: u32 = 2;
const FORMAT: u32 = 3;
const ENTRY: u8 = 1;
const DEADLINE: u8 = 2;
/// The target size of a frame. No more records are added once a frame exceeds this size.
const FRAME_BYTES: usize = 64 << 10;

/// The part of a snapshot that has not been written yet.
pub(crate) struct Snapshot {
    header: Vec<u8>,
    chunks: VecDeque<(u8, Chunk)>,
    /// The number of items in the first chunk that have already been written.
    written: usize,
    /// The position at which to resume a partly written item. It is set once the item's head has
    /// been written.
    cursor: Option<usize>,
    tail: Option<Tail>,
    garbage: Garbage,
}

/// The large value that completes the last frame.
enum Tail {
    /// A large string, and how many of its bytes have been written.
    String(Entry, usize),
    Groups(EncodedGroups),
}

impl Tail {
    /// If an entry's head is large, encodes its beginning and returns the rest.
    fn begin(entry: &Entry, out: &mut WireWriter) -> Option<Self> {
        if let Some(string) = large_string(entry) {
            out.u8(ENTRY);
            entry.encode_string_prefix(string.len(), out);
            return Some(Self::String(entry.clone(), 0));
        }
        let ValueRef::Stream(stream) = entry.value() else { return None };
        (stream.encoded_pending_bytes() > FRAME_BYTES).then(|| {
            out.u8(ENTRY);
            entry.encode_stream_prefix(stream, out);
            Self::Groups(stream.encoded_groups())
        })
    }

    fn len(&self) -> usize {
        match self {
            Self::String(entry, _) => large_string(entry).map_or(0, <[u8]>::len),
            Self::Groups(groups) => groups.bytes,
        }
    }

    fn write(&mut self, bytes: usize, out: &mut Vec<u8>) -> Progress {
        match self {
            Self::String(entry, written) => {
                let rest = &large_string(entry).unwrap_or_default()[*written..];
                let slice = &rest[..bytes.min(rest.len())];
                out.extend_from_slice(slice);
                *written += slice.len();
                if slice.len() < rest.len() { Progress::More } else { Progress::Done }
            }
            Self::Groups(groups) => groups.write(bytes, out),
        }
    }
}

impl Drop for Snapshot {
    fn drop(&mut self) {
        for (_, chunk) in self.chunks.drain(..) {
            if let Chunk::Entries(entries) = chunk {
                self.garbage.add_chunk(entries);
            }
        }
    }
}

enum Chunk {
    Entries(Rc<Vec<Entry>>),
    Deadlines(Rc<Vec<Deadline>>),
}

impl Snapshot {
    fn of(keyspace: &Keyspace) -> Self {
        let mut state = WireWriter::default();
        keyspace.encode_header(&mut state);
        let format = match keyspace.dialect {
            Dialect::Redis72 => FORMAT_OF_7_2,
            Dialect::Redis74 => FORMAT_OF_7_4,
            Dialect::Valkey => FORMAT,
        };
        let mut header = format.to_be_bytes().to_vec();
        write_frame(state, 0, &mut header);
        let mut chunks = VecDeque::new();
        for (db, (entries, deadlines)) in (0..).zip(keyspace.databases.iter().map(Database::freeze))
        {
            chunks
                .extend(entries.into_chunks().into_iter().map(|chunk| (db, Chunk::Entries(chunk))));
            chunks.extend(
                deadlines.into_chunks().into_iter().map(|chunk| (db, Chunk::Deadlines(chunk))),
            );
        }
        Self {
            header,
            chunks,
            written: 0,
            cursor: None,
            tail: None,
            garbage: keyspace.garbage.clone(),
        }
    }

    fn write(&mut self, bytes: usize, out: &mut Vec<u8>) -> Progress {
        let end = out.len().saturating_add(bytes.max(1));
        out.append(&mut self.header);
        if self.tail.is_some() {
            self.write_tail(bytes.max(1), out);
            return Progress::More;
        }
        while let room @ 1.. = end.saturating_sub(out.len()) {
            let is_last = self.chunks.is_empty();
            let frame = self.next_frame(room.min(FRAME_BYTES));
            write_frame(frame, self.tail.as_ref().map_or(0, Tail::len), out);
            self.write_tail(end.saturating_sub(out.len()), out);
            if is_last {
                return Progress::Done;
            }
        }
        Progress::More
    }

    /// Writes about `bytes` of the tail straight to `out`.
    fn write_tail(&mut self, bytes: usize, out: &mut Vec<u8>) {
        self.tail.take_if(|tail| tail.write(bytes, out) == Progress::Done);
    }

    /// Encodes the next records from the first remaining chunk. Returns an empty frame once
    /// everything has been written.
    fn next_frame(&mut self, bytes: usize) -> WireWriter {
        let mut frame = Frame::new(bytes);
        let Some((db, chunk)) = self.chunks.front() else { return frame.out };
        frame.out.u8(*db);
        while self.written < chunk.len() && !frame.is_full() {
            if let Chunk::Entries(entries) = chunk
                && self.cursor.is_none()
                && let Some(tail) = Tail::begin(&entries[self.written], &mut frame.out)
            {
                self.tail = Some(tail);
                self.cursor = entries[self.written].value().encode_parts(0, &mut Frame::full());
                self.written += usize::from(self.cursor.is_none());
                break;
            }
            self.cursor = chunk.encode(self.written, self.cursor, &mut frame);
            self.written += usize::from(self.cursor.is_none());
        }
        if self.written == chunk.len() {
            if let Some((_, Chunk::Entries(entries))) = self.chunks.pop_front() {
                Rc::into_inner(entries)
                    .into_iter()
                    .flatten()
                    .for_each(|it| self.garbage.discard(it));
            }
            self.written = 0;
        }
        frame.out
    }
}

impl Chunk {
    fn len(&self) -> usize {
        match self {
            Self::Entries(entries) => entries.len(),
            Self::Deadlines(deadlines) => deadlines.len(),
        }
    }

    /// Starts or resumes encoding one item. If the item does not fit in the frame, returns the
    /// cursor at which to resume.
    fn encode(&self, item: usize, cursor: Option<usize>, frame: &mut Frame) -> Option<usize> {
        match self {
            Self::Entries(entries) => {
                if cursor.is_none() {
                    frame.out.u8(ENTRY);
                    entries[item].encode_head(&mut frame.out);
                }
                entries[item].value().encode_parts(cursor.unwrap_or(0), frame)
            }
            Self::Deadlines(deadlines) => {
                frame.out.u8(DEADLINE);
                deadlines[item].encode(&mut frame.out);
                None
            }
        }
    }
}

fn large_string(entry: &Entry) -> Option<&[u8]> {
    entry.value().as_string().filter(|string| string.len() > FRAME_BYTES)
}

/// Writes a frame, except for its last `tail_bytes`.
fn write_frame(contents: WireWriter, tail_bytes: usize, out: &mut Vec<u8>) {
    out.extend(((contents.len() + tail_bytes) as u64).to_be_bytes());
    out.extend_from_slice(&contents.finish());
}

fn read_array<const N: usize>(reader: &mut dyn Read) -> io::Result<[u8; N]> {
    let mut bytes = [0; N];
    reader.read_exact(&mut bytes).map(|()| bytes)
}

/// Reads one frame. Memory is allocated only as bytes arrive, because the declared length may be
/// corrupt.
fn read_frame(reader: &mut dyn Read) -> io::Result<Vec<u8>> {
    let length = u64::from_be_bytes(read_array(reader)?);
    let mut frame = Vec::new();
    while let missing @ 1.. = length - frame.len() as u64 {
        let step = missing.min(frame.len().max(2 * FRAME_BYTES) as u64);
        frame.reserve_exact(step as usize);
        if reader.take(step).read_to_end(&mut frame)? as u64 != step {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
    }
    Ok(frame)
}

fn damaged(error: Malformed) -> BadSnapshot {
    BadSnapshot::Malformed(error.0)
}

pub(crate) fn decode_db(input: &mut WireReader) -> Result<usize, Malformed> {
    Some(input.u8()?.into()).filter(|db| *db < DATABASES).ok_or(Malformed("no such database"))
}

pub(crate) fn restore_entry(database: &mut Database, entry: Entry) -> Result<(), Malformed> {
    check_last_entry(database)?;
    if database.find(entry.key()).is_some() {
        return Err(Malformed("a key is repeated"));
    }
    database.push(entry);
    Ok(())
}

pub(crate) fn restore_part(
    database: &mut Database,
    input: &mut WireReader,
) -> Result<(), Malformed> {
    let last = database.len().checked_sub(1).ok_or(Malformed("a part has no key"))?;
    let memory_before = database.at(last).memory();
    database.value_mut(last).decode_part(input)?;
    database.account(last, memory_before);
    Ok(())
}

/// Rejects the last restored entry if it is an empty collection, because handlers assume that
/// collections are never empty.
fn check_last_entry(database: &Database) -> Result<(), Malformed> {
    let is_empty =
        database.len().checked_sub(1).is_some_and(|last| database.at(last).value().is_exhausted());
    if is_empty { Err(Malformed("a collection is empty")) } else { Ok(()) }
}

fn restore_deadline(database: &mut Database, deadline: Deadline) -> Result<(), Malformed> {
    if deadline.position >= database.len() {
        return Err(Malformed("a deadline has no key"));
    }
    database.set_deadline(deadline.position, Some(deadline.at_ms));
    Ok(())
}

impl Keyspace {
    /// Computes a hash of all replicated state. This takes as long as writing a full snapshot.
    pub fn digest(&self) -> u64 {
        let mut pending = self.begin_digest();
        loop {
            if let Some(digest) = pending() {
                return digest;
            }
        }
    }

    /// Starts to compute the digest of the current state, about 64 KiB per call. It shares chunks
    /// with the keyspace as a snapshot does.
    ///
    /// A call also covers twice the bytes that were written since the last one. That slows heavy
    /// writers down, and the old values that the digest holds stay below a third of the data.
    pub fn begin_digest(&self) -> PendingDigest {
        let mut snapshot = Snapshot::of(self);
        let mut hash = Sha1::new();
        let mut slice = Vec::new();
        let written = self.command_bytes.clone();
        let mut seen = self.command_bytes.get();
        Box::new(move || {
            let owed = 2 * (written.get() - std::mem::replace(&mut seen, written.get()));
            let is_done = (0..=owed / FRAME_BYTES).any(|_| {
                let progress = snapshot.write(FRAME_BYTES, &mut slice);
                hash.update(slice.drain(..));
                progress == Progress::Done
            });
            is_done.then(|| {
                hash.finalize_reset().iter().fold(0, |digest, byte| digest << 8 | u64::from(*byte))
            })
        })
    }

    /// Starts a snapshot of the current state, discarding any unfinished snapshot.
    pub fn begin_snapshot(&mut self) {
        self.snapshot = Some(Snapshot::of(self));
    }

    /// Appends the next slice of the snapshot to `out`. The slice is roughly `bytes` bytes long.
    pub fn snapshot_slice(&mut self, bytes: usize, out: &mut Vec<u8>) -> Progress {
        self.snapshot.take_if(|snapshot| snapshot.write(bytes, out) == Progress::Done);
        if self.snapshot.is_some() { Progress::More } else { Progress::Done }
    }

    /// Discards an unfinished snapshot.
    pub fn cancel_snapshot(&mut self) {
        self.snapshot = None;
    }

    /// Creates an empty keyspace that can stand in for this one while a snapshot is restored. It has
    /// the same users, so that clients must still authenticate.
    #[must_use]
    pub fn blank(&self) -> Self {
        let mut blank = Self::default();
        let users = WireFormat::from_bytes(&self.users.to_bytes());
        blank.users = users.expect("the users have just been encoded");
        blank
    }

    /// Restores the next slice of a snapshot, which is roughly `bytes` bytes long. The keyspace
    /// must be in its default state before the first slice. This function never reads past the end
    /// of the snapshot.
    pub fn restore_slice(
        &mut self,
        reader: &mut dyn Read,
        mut bytes: usize,
    ) -> Result<Progress, BadSnapshot> {
        if !std::mem::replace(&mut self.is_restoring, true) {
            self.restore_header(reader)?;
        }
        while let Some(frame) = Some(read_frame(reader)?).filter(|frame| !frame.is_empty()) {
            let left = bytes.checked_sub(frame.len());
            self.restore_records(frame).map_err(damaged)?;
            let Some(left) = left else { return Ok(Progress::More) };
            bytes = left;
        }
        self.databases.iter().try_for_each(check_last_entry).map_err(damaged)?;
        self.is_restoring = false;
        Ok(Progress::Done)
    }

    /// The estimated size of a snapshot in bytes.
    pub fn snapshot_bytes_estimate(&self) -> u64 {
        self.used_memory()
    }

    fn restore_header(&mut self, reader: &mut dyn Read) -> Result<(), BadSnapshot> {
        match u32::from_be_bytes(read_array(reader)?) {
            FORMAT_OF_7_2 => {}
            FORMAT_OF_7_4 => self.upgrade_to(Dialect::Redis74),
            FORMAT => self.upgrade_to(Dialect::Valkey),
            found => return Err(BadSnapshot::Version { found, known: FORMAT }),
        }
        self.decode_header(&mut WireReader::from_slice(&read_frame(reader)?)).map_err(damaged)
    }

    fn restore_records(&mut self, mut frame: Vec<u8>) -> Result<(), Malformed> {
        let input = &mut WireReader::from_slice(&frame);
        let database = &mut self.databases[decode_db(input)?];
        while !input.is_empty() {
            let tag = input.u8()?;
            if tag == ENTRY
                && frame.len() > 2 * FRAME_BYTES
                && let Some((usage, key, length)) = Entry::peek_string(input.clone())
            {
                // The frame's buffer becomes the string's.
                let key = key.to_vec();
                frame.drain(..frame.len() - length);
                frame.shrink_to_fit();
                let mut entry = Entry::new(&key, Value::String(frame));
                entry.usage = usage;
                return restore_entry(database, entry);
            }
            match tag {
                ENTRY => restore_entry(database, Entry::decode_head(input)?)?,
                PART => restore_part(database, input)?,
                DEADLINE => restore_deadline(database, Deadline::decode(input)?)?,
                _ => return Err(Malformed("unknown kind of record")),
            }
        }
        Ok(())
    }

    /// Encodes all replicated state except the databases.
    fn encode_header(&self, out: &mut WireWriter) {
        self.settings.encode(out);
        self.watches.encode(out);
        self.subscriptions.encode(out);
        self.users.encode(out);
        self.scripts.encode(out);
    }

    fn decode_header(&mut self, input: &mut WireReader) -> Result<(), Malformed> {
        self.settings = WireFormat::decode(input)?;
        self.watches = WireFormat::decode(input)?;
        self.subscriptions = WireFormat::decode(input)?;
        self.users = WireFormat::decode(input)?;
        self.scripts = WireFormat::decode(input)?;
        Ok(())
    }
}
