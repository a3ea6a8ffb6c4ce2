//! Lets a command load a namespace that is larger than its memory. The pages go to one file without a
//! name, so their space comes back when the state is dropped or the process is killed.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, ErrorKind, Read};
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::path::PathBuf;
use std::sync::Mutex;

use quorate_contracts::{Progress, Snapshottable};
use quorate_files::State;
use quorate_runtime::threads::sync::lock;
use quorate_storage::SnapshotContent;
use quorate_storage::pages::{Options, PageVolume, PendingSync, Pool, SegmentId, Store};
use rustix::fs::{Access, access};
use tempfile::tempfile_in;

/// Segments take the file's space in blocks of this size.
const BLOCK_BYTES: u64 = 1 << 20;

/// Why a snapshot was not loaded.
#[derive(Debug)]
pub enum LoadError {
    /// The snapshot is unreadable, damaged or incomplete.
    Snapshot(io::Error),
    /// The temporary file cannot be written. The error names its directory.
    Scratch(io::Error),
}

impl From<LoadError> for io::Error {
    fn from((LoadError::Snapshot(error) | LoadError::Scratch(error)): LoadError) -> Self {
        error
    }
}

/// Reads and verifies a whole snapshot file, in bounded memory.
pub fn load_snapshot(file: &mut dyn Read) -> Result<State, LoadError> {
    load(file, directory(), Options::default())
}

/// Sorted tables that move to a temporary file once they exceed the cache.
pub fn temporary_tables(tables: usize, cache_bytes: usize) -> io::Result<Store> {
    let options = Options { cache_bytes, ..Options::default() };
    Ok(Store::new(tables, Some(Pool::open(Scratch::new(directory()), options)?)))
}

fn load(file: &mut dyn Read, directory: PathBuf, options: Options) -> Result<State, LoadError> {
    let pool = Pool::open(Scratch::new(directory), options).map_err(LoadError::Scratch)?;
    let mut state = State::with_pool(pool);
    let Err(error) = fill(&mut state, file) else { return Ok(state) };
    Err(match state.namespace().pages().blocked_by() {
        Some(cause) => LoadError::Scratch(io::Error::new(cause.kind(), cause.to_string())),
        None => LoadError::Snapshot(error),
    })
}

fn fill(state: &mut State, file: &mut dyn Read) -> io::Result<()> {
    let (_, _, mut content) = SnapshotContent::open(file)?;
    while state.restore_slice(&mut content, usize::MAX).map_err(io::Error::other)? == Progress::More
    {
    }
    // Only the trailer proves that the file is complete.
    io::copy(&mut content, &mut io::sink()).map(drop)
}

/// `/tmp` is the last choice, because it is often in memory.
fn directory() -> PathBuf {
    match std::env::var_os("TMPDIR").filter(|it| !it.is_empty()) {
        Some(chosen) => chosen.into(),
        None if access("/var/tmp", Access::WRITE_OK).is_ok() => "/var/tmp".into(),
        None => "/tmp".into(),
    }
}

/// A private file without a name, for data that a command reads more than once.
pub fn temporary_file() -> io::Result<File> {
    tempfile_in(directory())
}

struct Scratch {
    directory: PathBuf,
    blocks: Mutex<Blocks>,
}

#[derive(Default)]
struct Blocks {
    /// The first append creates it.
    file: Option<File>,
    by_segment: BTreeMap<SegmentId, Vec<u64>>,
    /// The blocks of removed segments, which are used before the file grows.
    free: Vec<u64>,
    count: u64,
}

/// Cuts a range of a segment at the ends of blocks. Yields each part's position in the file, if it has
/// a block, and its bounds within the range.
fn spans(
    blocks: &[u64],
    offset: u64,
    length: usize,
) -> impl Iterator<Item = (io::Result<u64>, Range<usize>)> {
    let mut done = 0;
    std::iter::from_fn(move || {
        let start = done;
        let at = offset + done as u64;
        done = length.min(start + (BLOCK_BYTES - at % BLOCK_BYTES) as usize);
        let block = blocks.get((at / BLOCK_BYTES) as usize).ok_or(ErrorKind::UnexpectedEof.into());
        (start < done).then(|| (block.map(|it| it * BLOCK_BYTES + at % BLOCK_BYTES), start..done))
    })
}

impl Scratch {
    fn new(directory: PathBuf) -> Self {
        Self { directory, blocks: Mutex::default() }
    }

    fn explain(&self, error: &io::Error) -> io::Error {
        let cause = format!("a temporary file in {}: {error}", self.directory.display());
        io::Error::new(error.kind(), cause)
    }
}

impl PageVolume for Scratch {
    /// A pool asks only when it is opened.
    fn list(&self) -> io::Result<Vec<(SegmentId, u64)>> {
        Ok(Vec::new())
    }

    fn read(&self, segment: SegmentId, offset: u64, buffer: &mut [u8]) -> io::Result<()> {
        let Blocks { file, by_segment, .. } = &*lock(&self.blocks);
        let (file, blocks) =
            file.as_ref().zip(by_segment.get(&segment)).ok_or(ErrorKind::NotFound)?;
        spans(blocks, offset, buffer.len())
            .try_for_each(|(at, part)| file.read_exact_at(&mut buffer[part], at?))
            .map_err(|error| self.explain(&error))
    }

    fn append(&self, segment: SegmentId, offset: u64, bytes: &[u8]) -> io::Result<()> {
        let Blocks { file, by_segment, free, count } = &mut *lock(&self.blocks);
        let file = match file {
            Some(file) => file,
            None => file.insert(tempfile_in(&self.directory).map_err(|it| self.explain(&it))?),
        };
        let blocks = by_segment.entry(segment).or_default();
        while (blocks.len() as u64) * BLOCK_BYTES < offset + bytes.len() as u64 {
            let block = free.pop().unwrap_or(*count);
            *count = (block + 1).max(*count);
            blocks.push(block);
        }
        spans(blocks, offset, bytes.len())
            .try_for_each(|(at, part)| file.write_all_at(&bytes[part], at?))
            .map_err(|error| self.explain(&error))
    }

    fn sync(&self, _: Vec<SegmentId>) -> PendingSync {
        Box::new(|| Some(Ok(())))
    }

    fn remove(&self, segment: SegmentId) {
        let Blocks { by_segment, free, .. } = &mut *lock(&self.blocks);
        free.extend(by_segment.remove(&segment).unwrap_or_default());
    }

    fn free_bytes(&self) -> u64 {
        rustix::fs::statvfs(&self.directory).map_or(0, |it| it.f_bavail.saturating_mul(it.f_frsize))
    }
}

#[cfg(test)]
mod tests {
    use quorate_contracts::{ClusterId, SnapshotMeta};
    use quorate_storage::SnapshotFile;

    use super::*;
    use crate::adapter::GROUP;

    fn snapshot() -> Vec<u8> {
        let content = State::default().export().unwrap();
        let mut bytes = Vec::new();
        let mut file = SnapshotFile::new(ClusterId(1), GROUP, &SnapshotMeta::default(), content);
        file.read_to_end(&mut bytes).unwrap();
        bytes
    }

    #[test]
    fn segments_span_blocks_and_reuse_those_of_removed_ones() {
        let scratch = Scratch::new(directory());
        let bytes = |segment| Vec::from_iter((0..1_400_000).map(|at| (at % 251 + segment) as u8));
        for (segment, at) in [(1, 0), (2, 0), (1, 700_000), (2, 700_000)] {
            scratch.append(segment, at as u64, &bytes(segment)[at..][..700_000]).unwrap();
        }
        scratch.remove(1);
        scratch.append(3, 0, &bytes(3)).unwrap();
        assert_eq!(lock(&scratch.blocks).count, 4);
        assert!(scratch.read(1, 0, &mut [0]).is_err());
        for segment in [2, 3] {
            let mut found = vec![0; 1_399_995];
            scratch.read(segment, 5, &mut found).unwrap();
            assert!(found == bytes(segment)[5..]);
        }
    }

    #[test]
    fn only_a_namespace_beyond_the_cache_needs_the_directory() {
        let file = snapshot();
        let tiny = Options { cache_bytes: 0, ..Options::default() };
        let missing = directory().join("quorate-missing");
        load(&mut &file[..], missing.clone(), Options::default()).unwrap();
        let error = load(&mut &file[..], missing, tiny).err();
        assert!(
            matches!(error, Some(LoadError::Scratch(it)) if it.to_string().contains("quorate-missing"))
        );
        assert_eq!(
            load(&mut &file[..], directory(), tiny).unwrap().namespace().everything().count(),
            1
        );
    }

    #[test]
    fn a_truncated_snapshot_is_an_error() {
        let file = snapshot();
        for cut in 0..file.len() {
            assert!(
                matches!(load_snapshot(&mut &file[..cut]), Err(LoadError::Snapshot(_))),
                "{cut}"
            );
        }
    }
}
