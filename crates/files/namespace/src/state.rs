//! Defines the `Namespace` struct. Most of its methods are in the other modules.

use std::collections::BTreeSet;
use std::fmt;
use std::sync::Arc;

use quorate_storage::pages::Pool;

use crate::extent::ChunkId;
use crate::inode::{Inode, Kind, Usage};
use crate::schema::{self, ABOVE_ROOT, Counters, Garbage};
use crate::snapshot::{SnapshotStream, Source};
use crate::store::Store;

/// The root's file id, as in HDFS.
const ROOT_ID: u64 = 16_385;

/// The directory tree, the trash and the chunk table.
#[derive(Clone)]
pub struct Namespace {
    pub(crate) store: Store,
    pub(crate) counters: Counters,
    /// The whole snapshot in progress.
    pub(crate) saving: Option<Box<SnapshotStream>>,
    pub(crate) source: Option<Source>,
    /// See [`Self::take_changed_chunks`].
    pub(crate) changed_chunks: BTreeSet<ChunkId>,
}

impl Default for Namespace {
    fn default() -> Self {
        Self::new(None)
    }
}

impl fmt::Debug for Namespace {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.debug_tuple("Namespace").field(&self.counters).field(self.pages()).finish()
    }
}

impl Namespace {
    /// Creates an empty namespace. Without a pool, it stays in memory.
    pub fn new(pool: Option<Arc<Pool>>) -> Self {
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
        let mut store = Store::new(pool);
        store.put(&schema::entries(ABOVE_ROOT).name(""), &root);
        let counters = Counters { id: ROOT_ID, ..Counters::default() };
        Self { store, counters, saving: None, source: None, changed_chunks: BTreeSet::new() }
    }

    /// The tables as raw rows.
    pub fn pages(&self) -> &quorate_storage::pages::Store {
        &self.store.pages
    }

    /// See [`quorate_storage::pages::Store::maintain`].
    pub fn maintain(&mut self) {
        self.store.pages.maintain();
    }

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

    pub(crate) fn protect(&mut self, unix_ms: i64) {
        if !self.is_protected() {
            self.store.put(&schema::protected_since(), &unix_ms);
            if self.usage().length == 0 {
                self.store.put(&schema::codes_by_default(), &());
            }
        }
    }

    /// Whether [`Command::Protect`](crate::Command::Protect) has been applied. Edits that precede it
    /// in the log keep their earlier effect.
    pub fn is_protected(&self) -> bool {
        self.store.get(&schema::protected_since()).is_some()
    }

    /// Schedules rows for garbage collection.
    pub(crate) fn discard(&mut self, garbage: &Garbage) {
        let height = self.store.count(&schema::garbage());
        self.store.put(&schema::garbage().number(height), garbage);
    }
}
