//! Saves and loads the namespace as *frames*. A frame is a four-byte length followed by that many bytes.
//!
//! ```text
//! whole snapshot   header (1, counters, checksum) | rows ... | empty frame
//! checkpoint       header (2, counters, checksum) | the manifest of the pages
//! rows             table | key, value ...          each with its length
//! ```
//!
//! A load stops at the last frame, so either can be embedded in a larger snapshot. Where frames end
//! depends only on the rows.

use std::io::{self, Read};

use bytes::Bytes;
use quorate_contracts::{
    BadSnapshot, Checkpoint, Encoding, Export, Malformed, Progress, WireFormat, WireReader,
    WireWriter,
};
use quorate_storage::pages::{Cursor, ReadError};

use crate::codec::Ordered;
use crate::schema::Counters;
use crate::state::Namespace;
use crate::store::{Store, TABLES};

const WHOLE: u32 = 1;
const CHECKPOINT: u32 = 2;
/// A frame ends with the row that reaches this size.
const FRAME_BYTES: usize = 2 << 10;
const FRAME_BYTES_MAX: u32 = 16 << 20;

/// The part of a snapshot that precedes the rows or the manifest.
struct Header {
    /// The bytes that the enclosing snapshot puts before the namespace's.
    preamble: Bytes,
    counters: Counters,
    checksum: u64,
}

impl Header {
    fn encode(&self, format: u32) -> Vec<u8> {
        let mut out = self.preamble.to_vec();
        write_frame(&mut out, |out| (format, (self.counters, self.checksum)).encode(out));
        out
    }
}

/// Produces a whole snapshot. Pages are copy-on-write, so later changes do not affect it.
#[derive(Clone)]
pub(crate) struct SnapshotStream {
    pages: quorate_storage::pages::Store,
    table: usize,
    cursor: Option<Cursor>,
    frame: io::Cursor<Vec<u8>>,
}

impl SnapshotStream {
    fn new(header: &Header, pages: &quorate_storage::pages::Store) -> Self {
        let frame = io::Cursor::new(header.encode(WHOLE));
        Self { pages: pages.for_streaming(), table: 0, cursor: None, frame }
    }

    /// Appends whole frames, of about `bytes` in all. Do not mix this with reads.
    pub(crate) fn write_slice(
        &mut self,
        bytes: usize,
        out: &mut Vec<u8>,
    ) -> Result<Progress, ReadError> {
        out.append(self.frame.get_mut());
        let end = out.len().saturating_add(bytes.max(1));
        while self.table <= TABLES && out.len() < end {
            self.write_next(out)?;
        }
        Ok(if self.table <= TABLES { Progress::More } else { Progress::Done })
    }

    fn write_next(&mut self, out: &mut Vec<u8>) -> Result<(), ReadError> {
        if self.table == TABLES {
            self.table += 1;
            write_frame(out, |_| {});
            return Ok(());
        }
        let table = self.table;
        let rows = self.next_rows()?;
        if !rows.is_empty() {
            write_frame(out, |out| {
                Ordered::write_count(table, out);
                let parts = rows.iter().flat_map(|row| [row.key(), row.value()]);
                parts.for_each(|bytes| Ordered::write_bytes(bytes, out));
            });
        }
        Ok(())
    }

    /// The rows of the next frame. At the end of a table, moves on to the next one.
    fn next_rows(&mut self) -> Result<Vec<quorate_storage::pages::Row>, ReadError> {
        let first = || Cursor::seek(&self.pages, self.table, &[]);
        let mut cursor = self.cursor.take().map_or_else(first, Ok)?;
        let mut rows = Vec::new();
        let mut bytes = 0;
        while let Some(row) = cursor.advance(&self.pages)? {
            bytes += row.key().len() + row.value().len();
            rows.push(row);
            if bytes >= FRAME_BYTES {
                self.cursor = Some(cursor);
                return Ok(rows);
            }
        }
        self.table += 1;
        Ok(rows)
    }
}

impl Read for SnapshotStream {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        while self.frame.position() == self.frame.get_ref().len() as u64 && self.table <= TABLES {
            let mut frame = std::mem::take(&mut self.frame).into_inner();
            frame.clear();
            self.write_next(&mut frame).map_err(io::Error::other)?;
            self.frame = io::Cursor::new(frame);
        }
        self.frame.read(out)
    }
}

struct NamespaceCheckpoint {
    header: Header,
    pages: quorate_storage::pages::Checkpoint,
}

impl Checkpoint for NamespaceCheckpoint {
    fn poll(&mut self) -> io::Result<Option<Bytes>> {
        let Some(manifest) = self.pages.poll()? else { return Ok(None) };
        let mut out = self.header.encode(CHECKPOINT);
        write_frame(&mut out, |out| out.raw(&manifest));
        Ok(Some(out.into()))
    }

    fn publish(&self) {
        self.pages.publish();
    }

    fn export(&self) -> Export {
        Box::new(SnapshotStream::new(&self.header, self.pages.store()))
    }
}

/// The kind and the checksum of the snapshot that is being loaded, or was loaded last.
#[derive(Clone, Copy)]
pub(crate) struct Source {
    is_checkpoint: bool,
    checksum: u64,
}

impl Namespace {
    /// Starts a checkpoint of a namespace on disk. Its manifest and its exports begin with `preamble`.
    pub fn begin_checkpoint(&mut self, preamble: Bytes) -> io::Result<Box<dyn Checkpoint>> {
        let pages = self.store.pages.begin_checkpoint()?;
        Ok(Box::new(NamespaceCheckpoint { header: self.header(preamble), pages }))
    }

    /// Right after a restore, returns the checkpoint that it has opened, if it was one.
    pub fn restored_checkpoint(&self, preamble: Bytes) -> Option<Box<dyn Checkpoint>> {
        let pages = self.source?.is_checkpoint.then(|| self.store.pages.opened_checkpoint())?;
        Some(Box::new(NamespaceCheckpoint { header: self.header(preamble), pages }))
    }

    /// Streams `preamble`, and then a whole snapshot of the current state.
    pub fn export_after(&self, preamble: Bytes) -> Export {
        Box::new(self.stream(preamble))
    }

    pub(crate) fn stream(&self, preamble: Bytes) -> SnapshotStream {
        SnapshotStream::new(&self.header(preamble), &self.store.pages)
    }

    fn header(&self, preamble: Bytes) -> Header {
        Header { preamble, counters: self.counters, checksum: self.hash(None) }
    }

    pub(crate) fn load_frame(&mut self, frame: &[u8]) -> Result<Progress, BadSnapshot> {
        let Some(source) = self.source else { return self.load_header(frame) };
        if source.is_checkpoint {
            let pool = self.pages().pool().cloned();
            let pool = pool.ok_or(BadSnapshot::Malformed("a checkpoint needs its node's pages"))?;
            self.store.pages = quorate_storage::pages::Store::open(pool, TABLES, frame)?;
        } else if !frame.is_empty() {
            self.load_rows(frame).map_err(damaged)?;
            let Some(error) = self.pages().blocked_by() else { return Ok(Progress::More) };
            let cause = format!("its pages cannot be written: {error}");
            return Err(io::Error::new(error.kind(), cause).into());
        }
        let matches = source.checksum == self.hash(None);
        matches.then_some(Progress::Done).ok_or(BadSnapshot::Malformed("wrong checksum"))
    }

    fn load_header(&mut self, frame: &[u8]) -> Result<Progress, BadSnapshot> {
        let mut frame = WireReader::from_slice(frame);
        let found: u32 = WireFormat::<Ordered>::decode(&mut frame).map_err(damaged)?;
        if found != WHOLE && found != CHECKPOINT {
            return Err(BadSnapshot::Version { found, known: CHECKPOINT });
        }
        let (counters, checksum) =
            WireFormat::<Ordered>::from_slice(frame.rest()).map_err(damaged)?;
        self.store = Store::new(self.pages().pool().cloned());
        self.counters = counters;
        self.source = Some(Source { is_checkpoint: found == CHECKPOINT, checksum });
        if found == WHOLE
            && let Some(pool) = self.pages().pool()
        {
            pool.forget_checkpoints();
        }
        Ok(Progress::More)
    }

    fn load_rows(&mut self, frame: &[u8]) -> Result<(), Malformed> {
        let mut frame = WireReader::from_slice(frame);
        let table = Some(Ordered::read_count(&mut frame)?).filter(|table| *table < TABLES);
        let table = table.ok_or(Malformed("unknown table"))?;
        while !frame.is_empty() {
            let key = Ordered::read_bytes(&mut frame)?;
            u16::try_from(key.len()).map_err(|_| Malformed("a key is too long"))?;
            self.store.pages.put(table, key, Ordered::read_bytes(&mut frame)?);
        }
        Ok(())
    }
}

fn damaged(Malformed(what): Malformed) -> BadSnapshot {
    BadSnapshot::Malformed(what)
}

fn write_frame(out: &mut Vec<u8>, content: impl FnOnce(&mut WireWriter)) {
    let start = out.len() + 4;
    out.resize(start, 0);
    WireWriter::append(out, content);
    let length = (out.len() - start) as u32;
    out[start - 4..start].copy_from_slice(&length.to_be_bytes());
}

pub(crate) fn read_frame(reader: &mut dyn Read) -> Result<Vec<u8>, BadSnapshot> {
    let mut length = [0; 4];
    reader.read_exact(&mut length)?;
    let length = u32::from_be_bytes(length);
    if length > FRAME_BYTES_MAX {
        return Err(BadSnapshot::Malformed("a frame is too long"));
    }
    let mut frame = vec![0; length as usize];
    reader.read_exact(&mut frame)?;
    Ok(frame)
}
