//! Saves the namespace, and the ranges of chunks that the repository lacks. The bytes of a chunk
//! never change, so a range that an earlier backup has stored is not read again.

use std::io;
use std::sync::Mutex;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::mpsc::{RecvTimeoutError, channel};
use std::time::{Duration, Instant};

use quorate_cli::terminal::Progress;
use quorate_contracts::{Fixed, WireFormat};
use quorate_namespace::{ChunkId, Extent, Namespace};
use quorate_runtime::sync::lock;

use super::nodes::Miss;
use super::options::{unreadable, unwritable};
use super::save::Saving;
use super::saved::{files_lacking, namespace_of};
use super::{FILES, THREADS};
use crate::repository::{Index, Journal, Manifest, PIECE_BYTES, Stored};

const RENEW_EVERY: Duration = Duration::from_secs(60);
const JOURNAL_EVERY: Duration = Duration::from_secs(1);
const RANGES_PER_PIECE_MAX: usize = 4_096;

impl Saving {
    pub(super) fn save_files(&self, manifest: &mut Manifest) -> Result<(), Miss> {
        let (backup, members) = (manifest.id, &self.cluster.members);
        let lease =
            |below| members.call(&format!("POST /backup/files/lease/{backup}/{below}"), &[]);
        if lease(u64::MAX)?.is_none() {
            return Ok(());
        }
        let below = &AtomicU64::new(u64::MAX);
        let saved = std::thread::scope(|scope| {
            let (_running, ended) = channel::<()>();
            scope.spawn(move || {
                while ended.recv_timeout(RENEW_EVERY) == Err(RecvTimeoutError::Timeout) {
                    // Without the lease, a read can fail, but it cannot return other bytes.
                    _ = lease(below.load(Relaxed));
                }
            });
            self.save_snapshot(FILES, manifest)?;
            members.call(&format!("POST /backup/files/mark/{backup}"), &[])?;
            let names = namespace_of(&self.repository, manifest)?;
            below.store(names.next_chunk_id().0, Relaxed);
            self.save_chunks(&names, manifest)
        });
        _ = lease(0); // otherwise it expires
        saved
    }

    /// What the latest backup of this namespace has stored, and the interrupted ones after it.
    fn stored_before(&self, names: &Namespace) -> io::Result<Vec<Stored>> {
        let ids = self.repository.backup_ids()?.into_iter().filter(|id| names.descends_from(*id));
        // Manifests can be large, so only one is in memory at a time.
        let manifest = |id| self.repository.manifest(id).ok();
        let latest = ids.filter_map(|id| Some((manifest(id)?.begun_ms, id))).max();
        let mut all = latest.and_then(|(_, id)| manifest(id)).unwrap_or_default().chunks;
        let journals = self.repository.journals()?.filter(|it| names.descends_from(it.backup));
        all.extend(journals.flat_map(|it| it.chunks));
        let present = self.repository.piece_ids()?;
        all.retain(|stored| present.contains(&stored.piece));
        Ok(all)
    }

    /// Adds the live ranges that the repository has to the manifest, and returns the others.
    fn reuse_ranges(&self, names: &Namespace, manifest: &mut Manifest) -> io::Result<Vec<Extent>> {
        let stored = self.stored_before(names)?;
        let (before, mut new) = (Index::from_iter(&stored), Vec::new());
        for (chunk, _) in names.chunks_from(ChunkId(0)) {
            for part in
                joined(names.live_extents(chunk, 0)).into_iter().flat_map(|it| before.find(it))
            {
                match part {
                    Ok(stored) => manifest.chunks.push(stored),
                    Err(range) => new.push(range),
                }
            }
        }
        Ok(new)
    }

    fn save_chunks(&self, names: &Namespace, manifest: &mut Manifest) -> Result<(), Miss> {
        let pieces = pack(self.reuse_ranges(names, manifest).map_err(unreadable)?);
        manifest.chunks.reserve_exact(pieces.iter().map(Vec::len).sum());
        let journal = Journal { backup: manifest.id, chunks: Vec::new() };
        let done = Mutex::new((&mut manifest.chunks, journal, Instant::now()));
        Progress::run(
            "pieces",
            pieces.iter().map(|it| Extent::total(it)),
            THREADS,
            &|at, progress| {
                let stored = self.save_piece(&pieces[at])?;
                progress.advance(Extent::total(&pieces[at]) as usize);
                progress.count_file();
                let (chunks, journal, written) = &mut *lock(&done);
                chunks.extend(&stored);
                journal.chunks.extend(stored);
                if written.elapsed() >= JOURNAL_EVERY {
                    self.repository.add_journal(journal).map_err(unwritable)?;
                    (journal.chunks, *written) = (Vec::new(), Instant::now());
                }
                Ok::<_, Miss>(())
            },
        )?;
        let index = Index::from_iter(&manifest.chunks);
        if !pieces.iter().flatten().all(|range| index.covers(*range)) {
            let lost = files_lacking(names, &index);
            manifest.omitted.extend(lost.map(|path| format!("{path}: no replica can be read")));
        }
        Ok(())
    }

    /// Leaves out the chunks that are lost, so that one of them does not prevent every backup.
    fn save_piece(&self, ranges: &[Extent]) -> Result<Vec<Stored>, Miss> {
        let request = WireFormat::<Fixed>::encoded(&ranges.to_vec());
        let read = || self.cluster.gateways.call("POST /backup/files/read", &request);
        let again = |miss| if matches!(miss, Miss::Refused(410, _)) { read() } else { Err(miss) };
        let bytes = match read().or_else(again) {
            Err(Miss::Refused(410, _)) => {
                let chunks =
                    ranges.chunk_by(|a, b| a.chunk == b.chunk).filter(|it| it.len() < ranges.len());
                return Ok(chunks
                    .map(|it| self.save_piece(it))
                    .collect::<Result<Vec<_>, _>>()?
                    .concat());
            }
            bytes => bytes?.unwrap_or_default(),
        };
        if bytes.len() as u64 != Extent::total(ranges) {
            return Err(Miss::Transient("a node has sent a wrong number of bytes".into()));
        }
        let (piece, mut end) = (self.store(bytes)?, 0);
        let place = |&range: &Extent| {
            end += range.length;
            Stored { range, piece, offset: end - range.length }
        };
        Ok(ranges.iter().map(place).collect())
    }
}

/// Joins adjacent ranges of one chunk.
pub(super) fn joined(ranges: impl Iterator<Item = Extent>) -> Vec<Extent> {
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
    let (mut pieces, mut shared, mut shared_bytes) = (Vec::new(), Vec::new(), 0);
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
