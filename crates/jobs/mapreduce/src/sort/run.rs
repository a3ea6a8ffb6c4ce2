//! A sorted run on disk: blocks of whole records, compressed and checksummed.
//!
//! ```text
//! block = CRC-32C of the rest (u32) | length of the payload (u32) | format (u8) | payload
//! ```
//!
//! Numbers are little-endian. The format byte also serves as a version number, so a new layout must
//! use a new value.

use std::fs::{self, File};
use std::io::Write;
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use quorate_bulk::{completed_steps, free_deleted, has_urgent_neighbour, sync_behind};
use quorate_jobs::AttemptId;
use quorate_jobs::task::Segment;

use crate::context::{Context, Progress};
use crate::error::{Error, IoContext, Result};
use crate::record::{self, BATCH_BYTES, RECORD_BYTES_MAX, Source, Span};
use crate::storage::if_found;

const HEADER_BYTES: usize = 9;
const PLAIN: u8 = 1;
const SNAPPY: u8 = 2;

/// The maximum block size. It exceeds the record size limit to leave room for encoded sort fields.
const BLOCK_BYTES_MAX: usize = 4 * RECORD_BYTES_MAX;

/// If a block shrinks by less than an eighth, compression is skipped for this many subsequent
/// blocks.
const BLOCKS_UNTRIED: u32 = 31;

/// A file that contains sorted runs. A spill file is deleted when its last run is dropped.
struct RunFile {
    path: PathBuf,
    is_spill: bool,
}

impl Drop for RunFile {
    fn drop(&mut self) {
        if self.is_spill {
            // If this fails, the file is deleted later with the working folder.
            let file = File::options().write(true).open(&self.path);
            _ = fs::remove_file(&self.path).and(file).map(free_deleted);
        }
    }
}

#[derive(Clone)]
pub(crate) struct Run {
    file: Arc<RunFile>,
    range: Range<u64>,
    /// The map attempt that wrote the run, or `None` if this attempt wrote it.
    origin: Option<AttemptId>,
}

impl Run {
    pub(crate) fn fetched(segment: &Segment) -> Self {
        Self {
            file: Arc::new(RunFile { path: segment.path.clone(), is_spill: false }),
            range: segment.offset..segment.offset + segment.length,
            origin: Some(segment.map),
        }
    }

    pub(crate) fn length(&self) -> u64 {
        self.range.end - self.range.start
    }
}

/// Writes runs one after the other into a file.
pub(super) struct RunWriter<'a> {
    context: &'a Context<'a>,
    name: Arc<RunFile>,
    file: File,
    written: u64,
    /// Whether the file is written to the disk as it grows, even if no log shares the disk.
    pub(super) syncs: bool,
    /// Both buffers reserve space at the front for the block header.
    plain: Vec<u8>,
    packed: Vec<u8>,
    encoder: snap::raw::Encoder,
    untried: u32,
}

impl<'a> RunWriter<'a> {
    /// Writes to `path`, or to a spill file if no path is given.
    pub(super) fn create(context: &'a Context<'a>, path: Option<&Path>) -> Result<Self> {
        let name = RunFile {
            path: path.map_or_else(|| context.spill_path(), Path::to_owned),
            is_spill: path.is_none(),
        };
        Ok(Self {
            context,
            file: File::create(&name.path).doing("create", name.path.display())?,
            name: Arc::new(name),
            written: 0,
            syncs: true,
            plain: vec![0; HEADER_BYTES],
            packed: Vec::new(),
            encoder: snap::raw::Encoder::new(),
            untried: 0,
        })
    }

    pub(super) fn write(&mut self, sorted: &mut dyn Source) -> Result<Run> {
        let start = self.written;
        let mut count = 0;
        record::each(sorted, |key, value| {
            count += 1;
            record::encode(key, value, &mut self.plain);
            if self.plain.len() >= BATCH_BYTES { self.write_block() } else { Ok(()) }
        })?;
        if self.plain.len() > HEADER_BYTES {
            self.write_block()?;
        }
        self.context.count("Spilled Records", count);
        Ok(Run { file: self.name.clone(), range: start..self.written, origin: None })
    }

    fn write_block(&mut self) -> Result<()> {
        if self.plain.len() > BLOCK_BYTES_MAX {
            return Err(Error::BadData("a record is too long to be sorted".into()));
        }
        let (format, block) = match self.compress() {
            Some(length) => (SNAPPY, &mut self.packed[..HEADER_BYTES + length]),
            None => (PLAIN, &mut self.plain[..]),
        };
        let length = (block.len() - HEADER_BYTES) as u32;
        block[4..8].copy_from_slice(&length.to_le_bytes());
        block[8] = format;
        let checksum = crc32c::crc32c(&block[4..]);
        block[..4].copy_from_slice(&checksum.to_le_bytes());
        let start = self.written;
        self.written += block.len() as u64;
        self.file.write_all(block).doing("write", self.name.path.display())?;
        let ends_step = !completed_steps(start..self.written).is_empty();
        if ends_step && (self.syncs || has_urgent_neighbour(&self.file)) {
            sync_behind(&self.file, start..self.written)
                .doing("write", self.name.path.display())?;
        }
        self.plain.truncate(HEADER_BYTES);
        self.context.progress.touch();
        Ok(())
    }

    /// Returns the compressed length if compression saves enough space.
    fn compress(&mut self) -> Option<usize> {
        if self.untried > 0 {
            self.untried -= 1;
            return None;
        }
        let plain = &self.plain[HEADER_BYTES..];
        self.packed.resize(HEADER_BYTES + snap::raw::max_compress_len(plain.len()), 0);
        let length = self.encoder.compress(plain, &mut self.packed[HEADER_BYTES..]).ok()?;
        let pays = length < plain.len() - plain.len() / 8;
        if !pays && plain.len() > BATCH_BYTES / 2 {
            self.untried = BLOCKS_UNTRIED;
        }
        pays.then_some(length)
    }
}

pub(super) struct RunReader<'a> {
    /// The part of the run that has not been read yet.
    run: Run,
    file: File,
    progress: &'a Progress,
    block: Vec<u8>,
    current: Span,
}

impl<'a> RunReader<'a> {
    pub(super) fn open(run: &Run, progress: &'a Progress) -> Result<Self> {
        let file = if_found(File::open(&run.file.path)).doing("open", run.file.path.display())?;
        let file = file.ok_or(Error::Damaged(run.origin))?;
        Ok(Self { run: run.clone(), file, progress, block: Vec::new(), current: Span::default() })
    }

    /// Returns `None` if the block is unreadable or damaged.
    fn read_block(&mut self) -> Option<()> {
        let mut header = [0; HEADER_BYTES];
        self.file.read_exact_at(&mut header, self.run.range.start).ok()?;
        let length = u32::from_le_bytes(*header[4..].first_chunk()?) as usize;
        if length > BLOCK_BYTES_MAX || (HEADER_BYTES + length) as u64 > self.run.length() {
            return None;
        }
        self.block.resize(length, 0);
        self.block.shrink_to(2 * BATCH_BYTES);
        self.file
            .read_exact_at(&mut self.block, self.run.range.start + HEADER_BYTES as u64)
            .ok()?;
        let checksum = crc32c::crc32c_append(crc32c::crc32c(&header[4..]), &self.block);
        match header[8] {
            _ if header[..4] != checksum.to_le_bytes() => return None,
            PLAIN => {}
            SNAPPY => self.block = snap::raw::Decoder::new().decompress_vec(&self.block).ok()?,
            _ => return None,
        }
        self.run.range.start += (HEADER_BYTES + length) as u64;
        self.progress.add(HEADER_BYTES + length);
        Some(())
    }
}

impl Source for RunReader<'_> {
    #[inline]
    fn advance(&mut self) -> Result<bool> {
        let next = if self.current.value.end < self.block.len() {
            Span::decode(&self.block, self.current.value.end)
        } else if self.run.range.is_empty() {
            return Ok(false);
        } else {
            self.read_block().and_then(|()| Span::decode(&self.block, 0))
        };
        let Some(next) = next else { return Err(Error::Damaged(self.run.origin)) };
        self.current = next;
        Ok(true)
    }

    #[inline]
    fn record(&self) -> (&[u8], &[u8]) {
        self.current.of(&self.block)
    }
}
