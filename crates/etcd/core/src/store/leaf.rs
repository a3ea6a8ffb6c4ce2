//! A leaf of the index: version ids in the order of their keys.
//!
//! Comparing a key costs two cache misses, because the keys are stored in `versions`. Each id
//! therefore has a fingerprint of its key, and a lookup usually compares only the key that it finds.

use super::versions::{VersionId, Versions};

#[derive(Debug, Default)]
pub(super) struct Leaf {
    ids: Vec<VersionId>,
    fingerprints: Vec<u16>,
}

fn fingerprint(key: &[u8]) -> u16 {
    crc32c::crc32c(key) as u16
}

impl Leaf {
    pub(super) fn of(ids: &[VersionId], versions: &Versions) -> Self {
        let fingerprints = ids.iter().map(|id| fingerprint(versions.key(*id))).collect();
        Self { ids: ids.to_vec(), fingerprints }
    }

    pub(super) fn ids(&self) -> &[VersionId] {
        &self.ids
    }

    /// Returns the index of a key in this leaf. If another key has the same fingerprint, the lookup falls
    /// back to a binary search.
    pub(super) fn find(&self, versions: &Versions, key: &[u8]) -> Option<usize> {
        let wanted = fingerprint(key);
        // The fold has no early exit, so that the compiler can compare a block with vector instructions.
        let lacks = |block: &&[u16; 16]| block.iter().fold(true, |all, it| all & (*it != wanted));
        let skip = 16 * self.fingerprints.as_chunks().0.iter().take_while(lacks).count();
        let at = skip + self.fingerprints[skip..].iter().position(|it| *it == wanted)?;
        if versions.key(self.ids[at]) == key {
            return Some(at);
        }
        self.ids.binary_search_by(|id| versions.key(*id).cmp(key)).ok()
    }

    /// The number of smaller keys.
    pub(super) fn rank(&self, versions: &Versions, key: &[u8]) -> usize {
        self.ids.partition_point(|id| versions.key(*id) < key)
    }

    /// The version of a key. It may be replaced by another version of the same key.
    pub(super) fn get_mut(&mut self, versions: &Versions, key: &[u8]) -> Option<&mut VersionId> {
        self.find(versions, key).map(|at| &mut self.ids[at])
    }

    pub(super) fn insert(&mut self, at: usize, key: &[u8], id: VersionId) {
        self.fingerprints.insert(at, fingerprint(key));
        self.ids.insert(at, id);
    }

    pub(super) fn remove(&mut self, at: usize) -> VersionId {
        self.fingerprints.remove(at);
        self.ids.remove(at)
    }

    pub(super) fn split_off(&mut self, at: usize) -> Self {
        Self { ids: self.ids.split_off(at), fingerprints: self.fingerprints.split_off(at) }
    }

    pub(super) fn append(&mut self, right: &mut Self) {
        self.fingerprints.append(&mut right.fingerprints);
        self.ids.append(&mut right.ids);
    }
}
