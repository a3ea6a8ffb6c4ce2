//! Units of disk work. This module determines the order of writes and syncs, so the simulator can
//! interrupt a job at any step.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

use bytes::Bytes;
use quorate_contracts::NodeId;
use quorate_namespace::{ChunkId, Extent};

use super::layout::{self, HEADER_BYTES, Header, STAGED_SUFFIX, Verified, file_name};
use super::volume::{Space, Volume};
use crate::config::{BLOCK_BYTES, CHUNK_BYTES_MAX};
use crate::piece::Piece;

/// Blocking work on one disk.
#[derive(Clone, Debug)]
pub struct DiskJob {
    pub(crate) id: u64,
    pub(crate) disk: usize,
    pub(crate) work: Work,
}

#[derive(Clone, Debug)]
pub(crate) enum Work {
    /// Lists the chunks and unfinished copies.
    Scan,
    /// Measures the free space. If the disk has failed or hangs, a test write is attempted first.
    Probe {
        test: bool,
    },
    /// Compares the directory with the id, serial and size of each expected replica.
    Inventory {
        replicas: Arc<[(ChunkId, u64, u32)]>,
    },
    /// Appends to a replica and syncs it.
    Append {
        chunk: ChunkId,
        slot: usize,
        pieces: Vec<Piece>,
    },
    /// Appends to a temporary copy of a chunk. After the last piece, the file is synced and given
    /// its final name.
    Stage {
        chunk: ChunkId,
        name: String,
        piece: Piece,
        last: bool,
    },
    /// Reads from a replica. `serial` identifies the replica, because a repair may replace it
    /// during the read.
    Read {
        range: Extent,
        serial: u64,
        purpose: Purpose,
    },
    /// Cuts off the remains of a torn append.
    Truncate {
        chunk: ChunkId,
        size: u32,
    },
    Remove {
        chunk: ChunkId,
        name: String,
    },
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Purpose {
    Serve { to: NodeId, id: u64 },
    Scrub { size: u32 },
}

/// A finished [`DiskJob`].
#[derive(Debug)]
pub struct DiskDone {
    pub(crate) job: DiskJob,
    pub(crate) result: io::Result<Done>,
}

#[derive(Debug)]
pub(crate) enum Done {
    Changed,
    Measured {
        capacity: u64,
        free: u64,
        listing: Listing,
    },
    Read(Verified),
    /// The replica files that are missing, or do not have the expected size.
    Resized(Vec<Resized>),
}

#[derive(Debug)]
pub(crate) struct Resized {
    pub(crate) chunk: ChunkId,
    pub(crate) serial: u64,
    pub(crate) size: u32,
    /// Whether the file is shorter than it was known to be before the listing.
    pub(crate) has_shrunk: bool,
}

#[derive(Debug, Default)]
pub(crate) struct Listing {
    /// Each chunk with its size.
    pub(crate) chunks: Vec<(ChunkId, u32)>,
    pub(crate) staged: Vec<(ChunkId, String)>,
}

impl DiskJob {
    /// The disk's position in the node's configuration.
    pub fn disk(&self) -> usize {
        self.disk
    }

    /// Whether the job is read-only. Read-only jobs should not be queued behind syncs.
    pub fn is_read(&self) -> bool {
        matches!(self.work, Work::Read { .. } | Work::Inventory { .. })
    }

    /// Whether the job reads at most a block for a client.
    pub fn is_small_read(&self) -> bool {
        matches!(self.work, Work::Read { range, purpose: Purpose::Serve { .. }, .. } if range.length <= BLOCK_BYTES)
    }

    /// Whether the job is bulk work: it transfers at least `bytes_min` bytes for a client, or it is
    /// background work other than a scan or a probe.
    pub fn is_bulk(&self, bytes_min: usize) -> bool {
        match &self.work {
            Work::Scan | Work::Probe { .. } => false,
            Work::Append { .. } => self.work.bytes() >= bytes_min,
            Work::Read { range, purpose: Purpose::Serve { .. }, .. } => {
                range.length as usize >= bytes_min
            }
            Work::Read { .. }
            | Work::Inventory { .. }
            | Work::Stage { .. }
            | Work::Truncate { .. }
            | Work::Remove { .. } => true,
        }
    }

    /// Runs a read on a volume that may refuse it. If the read fails for any reason, the job can be run again
    /// on another volume.
    #[expect(
        clippy::result_large_err,
        reason = "it returns the job, which a box would allocate for each read"
    )]
    pub fn try_read(self, volume: &mut dyn Volume) -> Result<DiskDone, Self> {
        assert!(self.is_read(), "only a read can be repeated");
        let done = self.run(volume);
        if done.result.is_ok() { Ok(done) } else { Err(done.job) }
    }

    /// Runs the job on a volume.
    pub fn run(self, volume: &mut dyn Volume) -> DiskDone {
        let result = self.work.run(volume);
        DiskDone { job: self, result }
    }
}

impl Work {
    /// The number of chunk bytes to write.
    pub(crate) fn bytes(&self) -> usize {
        match self {
            Self::Append { pieces, .. } => pieces.iter().map(|piece| piece.bytes.len()).sum(),
            Self::Stage { piece, .. } => piece.bytes.len(),
            _ => 0,
        }
    }

    /// Whether a healthy disk does the work in a fraction of a second.
    pub(crate) fn is_short(&self) -> bool {
        !matches!(self, Self::Scan | Self::Inventory { .. } | Self::Remove { .. })
    }

    fn run(&self, volume: &mut dyn Volume) -> io::Result<Done> {
        match self {
            Self::Scan => scan(volume),
            Self::Probe { test: false } => measure(volume, Listing::default()),
            Self::Probe { test: true } => test(volume),
            Self::Inventory { replicas } => inventory(volume, replicas),
            Self::Append { chunk, slot, pieces } => append(volume, *chunk, *slot, pieces),
            Self::Stage { chunk, name, piece, last } => {
                layout::append(volume, *chunk, name, 0, std::slice::from_ref(piece))?;
                if *last { publish(volume, *chunk, name) } else { Ok(Done::Changed) }
            }
            Self::Read { range, purpose, .. } => read(volume, *range, *purpose),
            Self::Truncate { chunk, size } => {
                layout::truncate(volume, *chunk, *size).map(|()| Done::Changed)
            }
            Self::Remove { name, .. } => remove(volume, name),
        }
    }
}

fn measure(volume: &mut dyn Volume, listing: Listing) -> io::Result<Done> {
    volume.space().map(|Space { capacity, free }| Done::Measured { capacity, free, listing })
}

fn scan(volume: &mut dyn Volume) -> io::Result<Done> {
    let mut listing = Listing::default();
    for (name, size) in volume.list()? {
        let size = size.saturating_sub(HEADER_BYTES).min(CHUNK_BYTES_MAX.into());
        match layout::chunk_of(&name) {
            Some(chunk) if name == file_name(chunk) => listing.chunks.push((chunk, size as u32)),
            Some(chunk) if name.ends_with(STAGED_SUFFIX) => listing.staged.push((chunk, name)),
            _ => {}
        }
    }
    // The previous process may have died before it synced a directory entry. Ignore the disk's
    // errors, because a read-only disk must still serve its chunks.
    match volume.sync_directory() {
        Err(error) if error.kind() == io::ErrorKind::OutOfMemory => Err(error),
        _ => measure(volume, listing),
    }
}

fn inventory(volume: &mut dyn Volume, replicas: &[(ChunkId, u64, u32)]) -> io::Result<Done> {
    let sizes = BTreeMap::from_iter(volume.list()?);
    let resized = replicas.iter().filter_map(|&(chunk, serial, size)| {
        let found = sizes.get(&file_name(chunk)).map_or(0, |it| it.saturating_sub(HEADER_BYTES));
        let found = found.min(CHUNK_BYTES_MAX.into()) as u32;
        (found != size).then_some(Resized { chunk, serial, size: found, has_shrunk: found < size })
    });
    Ok(Done::Resized(resized.collect()))
}

fn test(volume: &mut dyn Volume) -> io::Result<Done> {
    let name = layout::staged_name(ChunkId(0), 0);
    volume.create(&name)?;
    let written = volume.write(&name, 0, &[Bytes::from_static(b"probe")]);
    let synced = written.and_then(|()| volume.sync(&name));
    volume.remove(&name)?;
    synced.and_then(|()| measure(volume, Listing::default()))
}

fn append(
    volume: &mut dyn Volume,
    chunk: ChunkId,
    slot: usize,
    pieces: &[Piece],
) -> io::Result<Done> {
    let name = file_name(chunk);
    layout::append(volume, chunk, &name, slot, pieces)?;
    volume.sync(&name)?;
    if pieces.first().is_some_and(|piece| piece.offset == 0) {
        volume.sync_directory()?;
    }
    Ok(Done::Changed)
}

fn publish(volume: &mut dyn Volume, chunk: ChunkId, staged: &str) -> io::Result<Done> {
    volume.sync(staged)?;
    volume.rename(staged, &file_name(chunk))?;
    volume.sync_directory().map(|()| Done::Changed)
}

fn read(volume: &mut dyn Volume, range: Extent, purpose: Purpose) -> io::Result<Done> {
    let header = Header::read(volume, range.chunk)?;
    if matches!(purpose, Purpose::Scrub { size } if !header.is_fully_valid(range.chunk, size)) {
        return Err(io::Error::other("damaged header"));
    }
    header.fetch(volume, range).map(Done::Read)
}

fn remove(volume: &mut dyn Volume, name: &str) -> io::Result<Done> {
    match volume.remove(name) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        _ => Ok(Done::Changed),
    }
}
