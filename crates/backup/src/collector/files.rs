//! Saves the namespace, and the ranges of chunks that the repository lacks. The bytes of a chunk
//! never change, so a range that an earlier backup has stored is not read again.

use std::io;
use std::sync::Mutex;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use quorate_namespace::{ChunkId, Extent, Namespace};

use super::{Collected, Collector, FILES, LiveCluster};
use crate::repository::Journal;
use crate::store::reached;
use crate::{Fault, Index, Manifest, NewBackup, PIECE_BYTES, Shell, Stored, lock};

const RENEW_EVERY: Duration = Duration::from_secs(60);
const RANGES_PER_PIECE_MAX: usize = 4_096;
/// The status of a read that no replica can serve.
const GONE: u16 = 410;

pub(super) struct FileSaver<'a> {
    pub(super) cluster: &'a dyn LiveCluster,
    pub(super) backup: &'a NewBackup<'a>,
}

/// The ranges that are stored, and how many of them need no journal.
struct Saved {
    all: Vec<Stored>,
    journaled: usize,
    journaled_at: Duration,
}

impl FileSaver<'_> {
    fn shell(&self) -> &dyn Shell {
        self.backup.repository.shell()
    }

    pub(super) fn save(&self, manifest: &mut Manifest) -> Result<(), Fault> {
        let id = manifest.id;
        if !self.cluster.lease(id, ChunkId(u64::MAX))? {
            return Ok(());
        }
        let below = AtomicU64::new(u64::MAX);
        // Without the lease, a read can fail, but it cannot return other bytes.
        let renew = || _ = self.cluster.lease(id, ChunkId(below.load(Relaxed)));
        let saved = self.shell().with_timer(RENEW_EVERY, &renew, &mut || {
            let names = self.save_namespace(manifest)?;
            below.store(names.next_chunk_id().0, Relaxed);
            self.save_chunks(&names, manifest)
        });
        _ = self.cluster.lease(id, ChunkId(0)); // otherwise it expires
        saved
    }

    fn save_namespace(&self, manifest: &mut Manifest) -> Result<Namespace, Fault> {
        let collector =
            Collector { cluster: self.cluster, writer: self.backup, shell: self.shell() };
        let mut collected = Collected::default();
        collector.download(FILES, &mut collected)?;
        manifest.parts.append(&mut collected.parts);
        self.cluster.mark(manifest.id)?;
        self.backup
            .repository
            .namespace_of(manifest)
            .map_err(|it| self.backup.explain(it, manifest))
    }

    /// The ranges of the latest backup of this namespace.
    fn latest_ranges(&self, names: &Namespace) -> io::Result<Vec<Stored>> {
        let repository = self.backup.repository;
        let manifest = |id| reached(repository.manifest(id)).map(Result::ok);
        // Manifests can be large, so only one is in memory at a time.
        let mut latest = None;
        for id in repository.backup_ids()?.into_iter().filter(|id| names.descends_from(*id)) {
            latest = latest.max(manifest(id)?.map(|it| (it.begun_ms, id)));
        }
        let Some((_, id)) = latest else { return Ok(Vec::new()) };
        Ok(manifest(id)?.unwrap_or_default().chunks)
    }

    /// What the latest backup of this namespace has stored, and the interrupted ones after it.
    fn stored_before(&self, names: &Namespace) -> io::Result<Vec<Stored>> {
        let mut all = self.latest_ranges(names)?;
        let journals = self.backup.repository.journals()?.into_iter();
        all.extend(journals.filter(|it| names.descends_from(it.backup)).flat_map(|it| it.chunks));
        all.retain(|stored| self.backup.has(&stored.piece));
        Ok(all)
    }

    /// Adds the live ranges that the repository has to the manifest, and returns the others.
    fn reuse_ranges(&self, names: &Namespace, manifest: &mut Manifest) -> io::Result<Vec<Extent>> {
        let stored = self.stored_before(names)?;
        let before = Index::from_iter(&stored);
        let live = |(chunk, _)| joined(names.live_extents(chunk, 0));
        let mut new = Vec::new();
        for part in names.chunks_from(ChunkId(0)).flat_map(live).flat_map(|it| before.find(it)) {
            match part {
                Ok(stored) => manifest.chunks.push(stored),
                Err(range) => new.push(range),
            }
        }
        Ok(new)
    }

    fn save_chunks(&self, names: &Namespace, manifest: &mut Manifest) -> Result<(), Fault> {
        self.backup.look_for_itself(names);
        let pieces = pack(self.reuse_ranges(names, manifest).map_err(Fault::Unreadable)?);
        self.save_pieces(&pieces, manifest)?;
        let index = Index::from_iter(&manifest.chunks);
        if !pieces.iter().flatten().all(|range| index.covers(*range)) {
            let lost = files_lacking(names, &index);
            manifest.omitted.extend(lost.map(|path| format!("{path}: no replica can be read")));
        }
        Ok(())
    }

    fn save_pieces(&self, pieces: &[Vec<Extent>], manifest: &mut Manifest) -> Result<(), Fault> {
        let mut all = std::mem::take(&mut manifest.chunks);
        all.reserve_exact(pieces.iter().map(Vec::len).sum());
        let saved =
            Mutex::new(Saved { journaled: all.len(), all, journaled_at: self.shell().now() });
        let sizes = Vec::from_iter(pieces.iter().map(|it| Extent::total(it)));
        let id = manifest.id;
        self.shell().for_each_piece(&sizes, &|at| {
            let stored = self.save_piece(&pieces[at])?;
            self.record(id, stored, &mut lock(&saved)).map_err(Fault::Unwritable)
        })?;
        manifest.chunks = std::mem::take(&mut lock(&saved).all);
        Ok(())
    }

    fn record(&self, backup: u64, stored: Vec<Stored>, saved: &mut Saved) -> io::Result<()> {
        saved.all.extend(stored);
        if self.shell().now() >= saved.journaled_at + self.backup.journal_period() {
            self.backup
                .add_journal(&Journal { backup, chunks: saved.all[saved.journaled..].into() })?;
            saved.journaled = saved.all.len();
            saved.journaled_at = self.shell().now();
        }
        Ok(())
    }

    /// Leaves out the chunks that are lost, so that one of them does not prevent every backup.
    fn save_piece(&self, ranges: &[Extent]) -> Result<Vec<Stored>, Fault> {
        let Some(bytes) = self.read(ranges)? else {
            let chunks =
                ranges.chunk_by(|a, b| a.chunk == b.chunk).filter(|it| it.len() < ranges.len());
            return Ok(chunks
                .map(|it| self.save_piece(it))
                .collect::<Result<Vec<_>, _>>()?
                .concat());
        };
        let piece = self.backup.add(bytes)?;
        let mut end = 0;
        let place = |&range: &Extent| {
            end += range.length;
            Stored { range, piece, offset: end - range.length }
        };
        Ok(ranges.iter().map(place).collect())
    }

    /// Returns `None` if two attempts find that a chunk is lost.
    fn read(&self, ranges: &[Extent]) -> Result<Option<Vec<u8>>, Fault> {
        for _ in 0..2 {
            match self.cluster.read(ranges) {
                Err(Fault::Refused(GONE, _)) => {}
                Ok(bytes) if bytes.len() as u64 != Extent::total(ranges) => {
                    return Err(Fault::Unavailable(
                        "a node has sent a wrong number of bytes".into(),
                    ));
                }
                bytes => return bytes.map(Some),
            }
        }
        Ok(None)
    }
}

/// The paths of the files with bytes that are not in the index.
pub(crate) fn files_lacking(names: &Namespace, index: &Index<'_>) -> impl Iterator<Item = String> {
    names.everything().filter_map(|(path, inode)| {
        let file = inode.file()?;
        names.extents(file, 0..file.length).any(|it| !index.covers(it)).then_some(path)
    })
}

/// Joins adjacent ranges of one chunk.
pub(crate) fn joined(ranges: impl Iterator<Item = Extent>) -> Vec<Extent> {
    let mut all: Vec<Extent> = Vec::new();
    for range in ranges {
        match all.last_mut() {
            Some(last) if last.end() == range.offset => last.length += range.length,
            _ => all.push(range),
        }
    }
    all
}

/// Divides ranges among pieces. Cuts are at fixed offsets and large ranges stay alone, so a file that
/// is uploaded again yields the same pieces.
fn pack(ranges: Vec<Extent>) -> Vec<Vec<Extent>> {
    let mut pieces = Vec::new();
    let mut shared = Vec::new();
    let mut shared_bytes = 0;
    for mut rest in ranges {
        while rest.length > 0 {
            let range = rest.take(PIECE_BYTES - rest.offset % PIECE_BYTES);
            if range.length >= PIECE_BYTES / 4 {
                pieces.push(vec![range]);
                continue;
            }
            if shared_bytes + range.length > PIECE_BYTES || shared.len() == RANGES_PER_PIECE_MAX {
                pieces.push(std::mem::take(&mut shared));
                shared_bytes = 0;
            }
            shared.push(range);
            shared_bytes += range.length;
        }
    }
    pieces.extend(Some(shared).filter(|it| !it.is_empty()));
    pieces
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn large_ranges_are_cut_at_fixed_offsets_and_small_ones_share_pieces() {
        let range = |(offset, length): (u32, u32)| Extent {
            chunk: ChunkId(1),
            offset: offset << 10,
            length: length << 10,
        };
        let pieces = pack([(2_048, 6_150)].into_iter().chain([(0, 1_000); 5]).map(range).collect());
        let kib = pieces.iter().map(|piece| Vec::from_iter(piece.iter().map(|it| it.length >> 10)));
        assert_eq!(
            Vec::from_iter(kib),
            [&[2_048][..], &[4_096], &[6, 1_000, 1_000, 1_000, 1_000], &[1_000]]
        );
    }
}
