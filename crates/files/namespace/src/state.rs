//! Defines the `Namespace` struct. Most of its methods are in the other modules.

use std::collections::BTreeSet;

use crate::extent::ChunkId;
use crate::inode::{Inode, Kind, Usage};
use crate::schema::{self, ABOVE_ROOT, Counters, Garbage};
use crate::store::{Image, Store};

/// The root's file id, as in HDFS.
const ROOT_ID: u64 = 16_385;

/// The directory tree, the trash and the chunk table.
#[derive(Clone, Debug)]
pub struct Namespace {
    pub(crate) store: Store,
    pub(crate) counters: Counters,
    /// The header and the pages that a snapshot has yet to write.
    pub(crate) saving: (Vec<u8>, Image),
    /// The checksum of the snapshot that is being restored.
    pub(crate) restoring: Option<u64>,
    /// See [`Self::take_changed_chunks`].
    pub(crate) changed_chunks: BTreeSet<ChunkId>,
}

impl Default for Namespace {
    fn default() -> Self {
        let root = Inode {
            born: 0,
            id: ROOT_ID,
            owner: "hdfs".into(),
            group: "supergroup".into(),
            permission: 0o755,
            acl: Vec::new(),
            modified_ms: 0,
            accessed_ms: 0,
            kind: Kind::empty_directory(),
            xattrs: Default::default(),
        };
        let mut store = Store::default();
        store.put(&schema::entries(ABOVE_ROOT).name(""), &root);
        let counters = Counters { id: ROOT_ID, ..Counters::default() };
        let (saving, restoring, changed_chunks) = Default::default();
        Self { store, counters, saving, restoring, changed_chunks }
    }
}

impl Namespace {
    /// The totals of the whole tree.
    pub fn usage(&self) -> Usage {
        self.root().usage()
    }

    pub(crate) fn root(&self) -> Inode {
        self.store.get(&schema::entries(ABOVE_ROOT).name("")).expect("the root cannot be deleted")
    }

    pub(crate) fn new_id(&mut self) -> u64 {
        self.counters.id += 1;
        self.counters.id
    }

    /// Schedules rows for garbage collection.
    pub(crate) fn discard(&mut self, garbage: &Garbage) {
        let height = self.store.count(&schema::garbage());
        self.store.put(&schema::garbage().number(height), garbage);
    }
}
