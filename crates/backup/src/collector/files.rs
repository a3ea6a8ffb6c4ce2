//! Saves the namespace, and the ranges of chunks that the repository lacks. The bytes of a chunk
//! never change, so a range that an earlier backup has stored is not read again.

use std::io;
use std::sync::Mutex;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use quorate_namespace::{ChunkId, Extent, Namespace};

use super::{Collected, Collector, FILES, LiveCluster};
use crate::repository::{Journal, RangeWriter};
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

/// The ranges that one round has stored so far, and how many of them are already in a journal.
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
        // Ignore a failed renewal. Without the lease, a read can fail, but it cannot return wrong bytes.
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
    fn latest_ranges(&self, names: &Namespace) -> io::Result<Index> {
        let repository = self.backup.repository;
        let manifest = |id| reached(repository.manifest(id)).map(Result::ok);
        // Manifests can be large, so only one is in memory at a time.
        let mut latest = None;
        for id in repository.backup_ids()?.into_iter().filter(|id| names.descends_from(*id)) {
            latest = latest.max(manifest(id)?.map(|it| (it.begun_ms, id)));
        }
        let Some((_, id)) = latest else { return repository.empty_index() };
        repository.index_of(&manifest(id)?.unwrap_or_default(), &|piece| self.backup.has(piece))
    }

    /// Indexes the ranges that can be reused: those of the latest backup of this namespace, and those in the
    /// journals of later, interrupted backups.
    fn stored_before(&self, names: &Namespace) -> io::Result<Index> {
        let mut index = self.latest_ranges(names)?;
        self.backup.repository.for_each_journal(|Journal { backup, chunks }| {
            if names.descends_from(backup) {
                chunks.iter().filter(|it| self.backup.has(&it.piece)).for_each(|it| index.add(it));
            }
        })?;
        Ok(index)
    }

    /// Stores the ranges that the repository lacks in rounds, so that few are in memory.
    fn save_chunks(&self, names: &Namespace, manifest: &mut Manifest) -> Result<(), Fault> {
        self.backup.check_not_inside_cluster(names)?;
        let before = self.stored_before(names).map_err(Fault::Unreadable)?;
        let live = |(chunk, _)| joined(names.live_extents(chunk, 0));
        let parts = names.chunks_from(ChunkId(0)).flat_map(live).flat_map(|it| before.find(it));
        let mut parts = parts.peekable();
        let mut writer = RangeWriter::new(self.backup);
        let mut is_whole = true;
        while parts.peek().is_some() {
            let new = self.reuse_ranges(&mut parts, &mut writer)?;
            let new_bytes = Extent::total(&new);
            let stored = self.save_pieces(manifest.id, &pack(new), parts.peek().is_some())?;
            is_whole &=
                stored.iter().map(|it| u64::from(it.range.length)).sum::<u64>() == new_bytes;
            stored.into_iter().try_for_each(|it| writer.push(it))?;
        }
        writer.finish(manifest);
        if !is_whole {
            let index = self.backup.repository.index_of(manifest, &|_| true);
            let index = index.map_err(Fault::Unreadable)?;
            let lost = files_lacking(names, &index);
            manifest.omitted.extend(lost.map(|path| format!("{path}: no replica can be read")));
        }
        Ok(())
    }

    /// Adds the ranges that the repository already has to the new backup's list. Stops once it has found
    /// enough missing ranges for one round, and returns those.
    fn reuse_ranges(
        &self,
        parts: &mut impl Iterator<Item = Result<Stored, Extent>>,
        writer: &mut RangeWriter<'_>,
    ) -> Result<Vec<Extent>, Fault> {
        let mut new = Vec::new();
        let mut cuts = 0;
        while new.len() + cuts < self.backup.ranges_per_list
            && let Some(part) = parts.next()
        {
            match part {
                Ok(stored) => writer.push(stored)?,
                Err(range) => {
                    cuts += (range.length / PIECE_BYTES) as usize;
                    new.push(range);
                }
            }
        }
        Ok(new)
    }

    fn save_pieces(
        &self,
        backup: u64,
        pieces: &[Vec<Extent>],
        has_more: bool,
    ) -> Result<Vec<Stored>, Fault> {
        let saved = Saved { all: Vec::new(), journaled: 0, journaled_at: self.shell().now() };
        let saved = Mutex::new(saved);
        let sizes = Vec::from_iter(pieces.iter().map(|it| Extent::total(it)));
        self.shell().for_each_piece(&sizes, &|at| {
            let stored = self.save_piece(&pieces[at])?;
            let saved = &mut *lock(&saved);
            saved.all.extend(stored);
            let is_due = self.shell().now() >= saved.journaled_at + self.backup.journal_period();
            if is_due { self.journal(backup, saved) } else { Ok(()) }
        })?;
        let saved = &mut *lock(&saved);
        if has_more && saved.journaled < saved.all.len() {
            self.journal(backup, saved)?;
        }
        Ok(std::mem::take(&mut saved.all))
    }

    fn journal(&self, backup: u64, saved: &mut Saved) -> Result<(), Fault> {
        let chunks = saved.all[saved.journaled..].into();
        self.backup.add_journal(&Journal { backup, chunks }).map_err(Fault::Unwritable)?;
        saved.journaled = saved.all.len();
        saved.journaled_at = self.shell().now();
        Ok(())
    }

    /// Reads ranges and stores them as one piece. Lost chunks are left out, so that a single one does not
    /// make every backup fail.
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
pub(crate) fn files_lacking(names: &Namespace, index: &Index) -> impl Iterator<Item = String> {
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
