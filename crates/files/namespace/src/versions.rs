//! Directory entries with a copy-on-write history, which allows snapshots to be taken in constant
//! time.
//!
//! A snapshot *pins* its directory at the current epoch and starts a new epoch. If an entry is
//! visible at a pinned epoch, it is copied to the table of old entries before it is changed. If the
//! entry is a subdirectory, the copy pins that subdirectory in turn.
//!
//! **Every change rewrites the entries on its path from the root downwards.** Pins therefore
//! propagate to a directory before it is modified. It also follows that if an entry is unchanged,
//! so is its whole subtree. The cost of a change depends on the depth of its path, not on the size
//! of the directories. Files outside a snapshot are never retained.

use std::ops::Range;

use crate::codec::encoded;
use crate::inode::{Inode, Kind};
use crate::schema::{self, Garbage};
use crate::state::Namespace;

/// The epoch at which to read a directory's current entries.
pub(crate) const CURRENT: u64 = u64::MAX;

/// An inode, and the epoch at which to read its entries.
pub(crate) type Version = (Inode, u64);

impl Namespace {
    pub(crate) fn child(&self, directory: u64, epoch: u64, name: &str) -> Option<Version> {
        let current = self.store.get(&schema::entries(directory).name(name));
        if let Some(inode) = current.filter(|inode| inode.born <= epoch) {
            return Some((inode, CURRENT));
        }
        let later = encoded(&epoch.checked_add(1)?);
        let row = self.store.scan(schema::old_entries(directory).name(name), &later).next()?;
        Some((row.value(), row.key())).filter(|(inode, _)| inode.born <= epoch)
    }

    /// The entries with names greater than `after`, in order.
    pub(crate) fn children<'a>(
        &'a self,
        directory: u64,
        epoch: u64,
        after: &str,
    ) -> impl Iterator<Item = (String, Version)> + use<'a> {
        let start = successor(after);
        let current = self.store.scan(schema::entries(directory), &start);
        let mut current =
            current.map(|row| (row.name().to_owned(), (row.value(), CURRENT))).peekable();
        let old = self.store.scan(schema::old_entries(directory), &start);
        let old = old.take_while(move |_| epoch != CURRENT);
        let mut old = old
            .map(|row| (row.name().to_owned(), (row.value(), row.number_after_name())))
            .peekable();
        let merged = std::iter::from_fn(move || {
            let next = current.peek().map(|(name, _)| name);
            old.next_if(|(name, _)| next.is_none_or(|next| name < next)).or_else(|| current.next())
        });
        merged.filter(move |(_, (inode, end))| {
            inode.born <= epoch && (epoch < *end || *end == CURRENT)
        })
    }

    /// Writes or removes an entry. If it exists, the caller must `preserve` it first.
    pub(crate) fn set_entry(&mut self, directory: u64, name: &str, inode: Option<Inode>) {
        let key = schema::entries(directory).name(name);
        match inode.map(|inode| Inode { born: self.counters.epoch, ..inode }) {
            Some(inode) if inode.is_directory() => self.store.put_hot(&key, &inode),
            Some(inode) => self.store.put(&key, &inode),
            None => self.store.remove(&key),
        }
    }

    /// Saves a copy of an entry that is about to change, if the entry is visible in a snapshot.
    pub(crate) fn preserve(&mut self, directory: u64, name: &str, inode: &Inode) {
        let epoch = self.counters.epoch;
        if self.is_pinned(directory, inode.born..epoch) {
            let key = schema::old_entries(directory).name(name).number(epoch);
            assert!(
                self.store.get(&key).is_none(),
                "Frozen snapshots: {name:?} in directory {directory} is saved only once in epoch {epoch}"
            );
            self.store.put(&key, inode);
            match inode.kind {
                Kind::File(file) => self.share_content(file),
                Kind::Directory(_) => self.pin(inode.id),
            }
        }
    }

    /// Pins a directory at the current epoch.
    pub(crate) fn pin(&mut self, directory: u64) {
        self.store.put(&schema::pins(directory).number(self.counters.epoch), &());
        self.counters.epoch += 1;
    }

    pub(crate) fn unpin(&mut self, directory: u64, epoch: u64) {
        self.store.remove(&schema::pins(directory).number(epoch));
        self.discard(&Garbage::OldEntries { directory, start: Vec::new() });
    }

    pub(crate) fn is_pinned(&self, directory: u64, epochs: Range<u64>) -> bool {
        let first = || self.store.scan(schema::pins(directory), &encoded(&epochs.start)).next();
        !epochs.is_empty() && first().is_some_and(|pin| epochs.contains(&pin.key()))
    }
}

/// The first key suffix that sorts after all suffixes with this name.
pub(crate) fn successor(name: &str) -> Vec<u8> {
    [name.as_bytes(), &[1]].concat()
}
