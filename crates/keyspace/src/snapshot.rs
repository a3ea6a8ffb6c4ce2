//! Snapshots, written and restored in slices, and the digest.
//!
//! A snapshot shares the databases' copy-on-write chunks, so writes go on while it is written. It releases each chunk
//! as soon as that is written. A slice holds whole keys, so it is at least as large as its largest value.
//!
//! ```text
//! snapshot = format:u32 frame(header) frame(db:u8 ENTRIES entry* | db:u8 DEADLINES deadline*)* frame()
//! frame(x) = length:u64 x
//! ```
//!
//! Entries and deadlines keep their order, because SCAN and random picks depend on it.

use std::collections::VecDeque;
use std::io::{self, Read};
use std::rc::Rc;

use quorate_contracts::{BadSnapshot, Malformed, Progress, Wire, WireReader, WireWriter};
use sha1::{Digest, Sha1};

use crate::store::{Database, Deadline, Entry};
use crate::{DATABASES, Keyspace};

const FORMAT: u32 = 1;
const ENTRIES: u8 = 1;
const DEADLINES: u8 = 2;
/// A frame ends with the item that takes it past this size.
const FRAME_BYTES: usize = 64 << 10;

/// What is left to write.
pub(crate) struct Snapshot {
    header: Vec<u8>,
    chunks: VecDeque<(u8, Chunk)>,
    /// How many items of the first chunk are written.
    written: usize,
}

enum Chunk {
    Entries(Rc<Vec<Entry>>),
    Deadlines(Rc<Vec<Deadline>>),
}

impl Snapshot {
    fn of(keyspace: &Keyspace) -> Self {
        let mut header = FORMAT.to_be_bytes().to_vec();
        write_frame(&mut header, |out| keyspace.encode_header(out));
        let mut chunks = VecDeque::new();
        for (db, (entries, deadlines)) in (0..).zip(keyspace.databases.iter().map(Database::freeze))
        {
            chunks
                .extend(entries.into_chunks().into_iter().map(|chunk| (db, Chunk::Entries(chunk))));
            chunks.extend(
                deadlines.into_chunks().into_iter().map(|chunk| (db, Chunk::Deadlines(chunk))),
            );
        }
        Self { header, chunks, written: 0 }
    }

    fn write(&mut self, bytes: usize, out: &mut Vec<u8>) -> Progress {
        let end = out.len().saturating_add(bytes.max(1));
        out.append(&mut self.header);
        while let room @ 1.. = end.saturating_sub(out.len()) {
            if write_frame(out, |frame| self.fill(frame, room.min(FRAME_BYTES))) == 0 {
                return Progress::Done;
            }
        }
        Progress::More
    }

    /// Leaves the frame empty when everything is written.
    fn fill(&mut self, frame: &mut WireWriter, bytes: usize) {
        let Some((db, chunk)) = self.chunks.front() else { return };
        frame.u8(*db);
        let next = match chunk {
            Chunk::Entries(items) => encode_items(ENTRIES, items, self.written, bytes, frame),
            Chunk::Deadlines(items) => encode_items(DEADLINES, items, self.written, bytes, frame),
        };
        self.written = next.unwrap_or(0);
        if next.is_none() {
            self.chunks.pop_front();
        }
    }
}

/// Encodes at least one item, and returns the first that did not fit.
fn encode_items(
    kind: u8,
    items: &[impl Wire],
    first: usize,
    bytes: usize,
    frame: &mut WireWriter,
) -> Option<usize> {
    frame.u8(kind);
    for (index, item) in items.iter().enumerate().skip(first) {
        if index > first && frame.len() >= bytes {
            return Some(index);
        }
        item.encode(frame);
    }
    None
}

/// Returns the length of the frame's contents.
fn write_frame(out: &mut Vec<u8>, fill: impl FnOnce(&mut WireWriter)) -> usize {
    let mut frame = WireWriter::default();
    fill(&mut frame);
    let frame = frame.finish();
    out.extend((frame.len() as u64).to_be_bytes());
    out.extend_from_slice(&frame);
    frame.len()
}

fn read_array<const N: usize>(reader: &mut dyn Read) -> io::Result<[u8; N]> {
    let mut bytes = [0; N];
    reader.read_exact(&mut bytes).map(|()| bytes)
}

/// Takes memory as the bytes arrive, since the length can be damaged.
fn read_frame(reader: &mut dyn Read) -> io::Result<Vec<u8>> {
    let length = u64::from_be_bytes(read_array(reader)?);
    let mut frame = Vec::with_capacity(length.min(FRAME_BYTES as u64) as usize);
    let read = reader.take(length).read_to_end(&mut frame)?;
    if read as u64 == length { Ok(frame) } else { Err(io::ErrorKind::UnexpectedEof.into()) }
}

fn damaged(error: Malformed) -> BadSnapshot {
    BadSnapshot::Malformed(error.0)
}

pub(crate) fn decode_db(input: &mut WireReader) -> Result<usize, Malformed> {
    Some(input.u8()?.into()).filter(|db| *db < DATABASES).ok_or(Malformed("no such database"))
}

fn restore_entry(database: &mut Database, entry: Entry) -> Result<(), Malformed> {
    if database.find(entry.key()).is_some() || entry.value().is_exhausted() {
        return Err(Malformed("a key is repeated or holds an empty collection"));
    }
    database.push(entry);
    Ok(())
}

fn restore_deadline(database: &mut Database, deadline: Deadline) -> Result<(), Malformed> {
    if deadline.position >= database.len() {
        return Err(Malformed("a deadline has no key"));
    }
    database.set_deadline(deadline.position, Some(deadline.at_ms));
    Ok(())
}

impl Keyspace {
    /// A hash of all replicated state. It takes as long as writing a whole snapshot.
    pub fn digest(&self) -> u64 {
        let (mut snapshot, mut hash, mut slice) = (Snapshot::of(self), Sha1::new(), Vec::new());
        while snapshot.write(FRAME_BYTES, &mut slice) == Progress::More {
            hash.update(slice.drain(..));
        }
        hash.chain_update(slice)
            .finalize()
            .iter()
            .fold(0, |digest, byte| digest << 8 | u64::from(*byte))
    }

    /// Starts a snapshot of the current state, and discards an unfinished one.
    pub fn begin_snapshot(&mut self) {
        self.snapshot = Some(Snapshot::of(self));
    }

    /// Appends about `bytes` more of the snapshot to `out`.
    pub fn snapshot_slice(&mut self, bytes: usize, out: &mut Vec<u8>) -> Progress {
        self.snapshot.take_if(|snapshot| snapshot.write(bytes, out) == Progress::Done);
        if self.snapshot.is_some() { Progress::More } else { Progress::Done }
    }

    /// Reads about `bytes` more of a snapshot into a keyspace that was the default before the first slice. It never
    /// reads past the snapshot's end.
    pub fn restore_slice(
        &mut self,
        reader: &mut dyn Read,
        mut bytes: usize,
    ) -> Result<Progress, BadSnapshot> {
        if !std::mem::replace(&mut self.is_restoring, true) {
            self.restore_header(reader)?;
        }
        while let frame @ [_, ..] = &read_frame(reader)?[..] {
            self.restore_items(&mut WireReader::from_slice(frame)).map_err(damaged)?;
            let Some(left) = bytes.checked_sub(frame.len()) else { return Ok(Progress::More) };
            bytes = left;
        }
        self.is_restoring = false;
        Ok(Progress::Done)
    }

    /// About how many bytes a snapshot would take.
    pub fn snapshot_bytes_estimate(&self) -> u64 {
        self.used_memory()
    }

    fn restore_header(&mut self, reader: &mut dyn Read) -> Result<(), BadSnapshot> {
        match u32::from_be_bytes(read_array(reader)?) {
            FORMAT => self
                .decode_header(&mut WireReader::from_slice(&read_frame(reader)?))
                .map_err(damaged),
            found => Err(BadSnapshot::Version { found, known: FORMAT }),
        }
    }

    fn restore_items(&mut self, input: &mut WireReader) -> Result<(), Malformed> {
        let (database, kind) = (&mut self.databases[decode_db(input)?], input.u8()?);
        while !input.is_empty() {
            match kind {
                ENTRIES => restore_entry(database, Entry::decode(input)?)?,
                DEADLINES => restore_deadline(database, Deadline::decode(input)?)?,
                _ => return Err(Malformed("unknown kind of frame")),
            }
        }
        Ok(())
    }

    /// All replicated state except the databases.
    fn encode_header(&self, out: &mut WireWriter) {
        self.settings.encode(out);
        self.watches.encode(out);
        self.subscriptions.encode(out);
        self.users.encode(out);
        self.scripts.encode(out);
    }

    fn decode_header(&mut self, input: &mut WireReader) -> Result<(), Malformed> {
        self.settings = Wire::decode(input)?;
        self.watches = Wire::decode(input)?;
        self.subscriptions = Wire::decode(input)?;
        self.users = Wire::decode(input)?;
        self.scripts = Wire::decode(input)?;
        Ok(())
    }
}
