//! A file's content is an append-only list of extents. Old versions of the file share this list,
//! and each version reads only up to its own length. Truncation must therefore create a new list.

use std::collections::BTreeMap;
use std::ops::Range;

use crate::chunks::Place;
use crate::codec::encoded;
use crate::error::{Result, ensure};
use crate::extent::Extent;
use crate::inode::File;
use crate::schema::{self, Garbage};
use crate::state::Namespace;

/// The maximum number of extents that one command may copy. This limits how long a command can
/// block the state machine.
pub(crate) const COPIED_EXTENTS_MAX: usize = 32_768;

impl Namespace {
    /// Returns the extents that overlap a byte range of the file, trimmed to that range.
    pub fn extents(&self, file: File, range: Range<u64>) -> impl Iterator<Item = Extent> {
        let rows = self.store.scan(schema::extents(file.content), &encoded(&(range.start + 1)));
        rows.map_while(move |row| {
            let end = row.key::<u64>();
            let extent = row.value();
            let start = end - u64::from(extent.length);
            let from = start.max(range.start);
            let to = end.min(range.end);
            let offset = extent.offset + (from - start) as u32;
            (from < to).then(|| Extent { offset, length: (to - from) as u32, ..extent })
        })
    }

    /// Returns all extents of the given files. Fails if there are too many for one command.
    pub(crate) fn all_extents(&self, files: &[File]) -> Result<Vec<Extent>> {
        let extents = files.iter().flat_map(|&file| self.extents(file, 0..file.length));
        let extents: Vec<_> = extents.take(COPIED_EXTENTS_MAX + 1).collect();
        ensure!(
            extents.len() <= COPIED_EXTENTS_MAX,
            Other,
            "This operation handles at most {COPIED_EXTENTS_MAX} extents; copy the data to a new file instead"
        );
        Ok(extents)
    }

    /// Returns a file that has the attributes of `like` and consists of `extents`.
    pub(crate) fn new_content(&mut self, like: File, extents: &[Extent]) -> File {
        let empty = File { content: self.new_id(), length: 0, ..like };
        self.extend_content(empty, extents)
    }

    pub(crate) fn extend_content(&mut self, mut file: File, extents: &[Extent]) -> File {
        let File { content, length, .. } = file;
        let later = self.store.scan(schema::extents(content), &encoded(&(length + 1))).next();
        let end = later.map(|row| row.key::<u64>());
        assert!(
            end.is_none(),
            "Append only: content {content} must end at {length}, and has an extent up to {end:?}"
        );
        for &extent in extents.iter().filter(|extent| extent.length > 0) {
            self.push_extent(file, extent);
            file.length += u64::from(extent.length);
        }
        file
    }

    /// Appends an extent, merging it with the previous one if they are adjacent.
    fn push_extent(&mut self, file: File, extent: Extent) {
        let last = self.store.get(&schema::extents(file.content).number(file.length));
        let last = last.filter(|last| last.is_followed_by(extent));
        let merged =
            last.map_or(extent, |last| Extent { length: last.length + extent.length, ..last });
        let end = file.length + u64::from(extent.length);
        // Add the new extent before removing the old one. Otherwise a sealed chunk could be freed
        // in between.
        self.put_extent(Place { content: file.content, end }, merged, file.replication);
        if let Some(last) = last {
            self.remove_extent(Place { content: file.content, end: file.length }, last);
        }
    }

    pub(crate) fn put_extent(&mut self, place: Place, extent: Extent, replication: u16) {
        self.store.put(&schema::extents(place.content).number(place.end), &extent);
        self.add_use(place, extent, replication);
    }

    pub(crate) fn remove_extent(&mut self, place: Place, extent: Extent) {
        self.store.remove(&schema::extents(place.content).number(place.end));
        self.remove_use(place, extent);
    }

    pub(crate) fn share_content(&mut self, file: File) {
        let key = schema::shares(file.content);
        self.store.put(&key, &(self.store.get(&key).unwrap_or(0) + 1));
    }

    pub(crate) fn release_content(&mut self, file: File) {
        let key = schema::shares(file.content);
        match self.store.get(&key) {
            None => self.discard(&Garbage::Extents(file.content)),
            Some(1) => self.store.remove(&key),
            Some(shares) => self.store.put(&key, &(shares - 1)),
        }
    }

    /// Applies a file's replication factor to its chunks. The factor of a shared chunk is never
    /// lowered.
    pub(crate) fn replicate_content(&mut self, file: File, extents: &[Extent]) {
        let shared = self.store.get(&schema::shares(file.content)).is_some();
        let mut bytes = BTreeMap::new();
        for extent in extents {
            *bytes.entry(extent.chunk).or_insert(0) += u64::from(extent.length);
        }
        for (id, bytes) in bytes {
            self.update_chunk(id, |chunk| {
                if file.replication > chunk.replication || (!shared && chunk.live_bytes == bytes) {
                    chunk.replication = file.replication;
                }
            });
        }
    }
}
