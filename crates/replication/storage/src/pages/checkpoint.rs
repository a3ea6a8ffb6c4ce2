//! A checkpoint writes the dirty pages, syncs the new segments, and yields a small *manifest* with the
//! roots. The owner stores that durably, and then publishes the checkpoint.

use std::io;
use std::sync::Arc;

use quorate_contracts::{BadSnapshot, WireFormat, wire_format};

use crate::pages::page::{Address, PageRef};
use crate::pages::pool::Durability;
use crate::pages::segments::Segment;
use crate::pages::tree::Tree;
use crate::pages::{PendingSync, Pool, SegmentId, Store, Totals};

struct Manifest {
    tables: Vec<Table>,
    segments: Vec<Usage>,
}

struct Table {
    root: Address,
    height: u32,
    totals: Totals,
}

struct Usage {
    id: SegmentId,
    bytes: u32,
    live_bytes: u32,
}

wire_format!(struct Manifest { tables, segments });
wire_format!(struct Table { root, height, totals });
wire_format!(struct Usage { id, bytes, live_bytes });

/// The state of a store at one moment, with no dirty page. A store has one unfinished checkpoint at a
/// time, and its owner must wait for that one's manifest before it begins the next.
pub struct Checkpoint {
    store: Store,
    syncing: Option<(Vec<SegmentId>, PendingSync)>,
}

impl Checkpoint {
    /// The state.
    pub fn store(&self) -> &Store {
        &self.store
    }

    /// Returns the manifest once all pages are durable. After an error, the store may have lost pages,
    /// and must be replaced by the last published checkpoint.
    pub fn poll(&mut self) -> io::Result<Option<Vec<u8>>> {
        let pager = &self.store.pager;
        if let Some((segments, sync)) = &mut self.syncing {
            let Some(result) = sync() else { return Ok(None) };
            if result.is_ok() {
                pager.pool().set_durability(segments, Durability::Synced);
            }
            self.syncing = None;
            result?;
        }
        if !self.store.segments_that_are(Durability::InDoubt).is_empty() {
            return Err(io::Error::other("an earlier sync of the pages has not succeeded"));
        }
        pager.pool().protect(|id| pager.segments.contains(id));
        Ok(Some(self.store.manifest().encoded()))
    }

    /// Declares that the manifest is durable and that no older one will be opened, so the segments that only
    /// older checkpoints use can be deleted.
    pub fn publish(&self) {
        let pager = &self.store.pager;
        pager.pool().protect_only(|id| pager.segments.contains(id));
    }
}

impl Store {
    /// Begins a checkpoint of a store with a pool. After an error, the store remains usable.
    pub fn begin_checkpoint(&mut self) -> io::Result<Checkpoint> {
        self.flush();
        if let Some(error) = &self.write_error {
            return Err(io::Error::new(error.kind(), error.clone()));
        }
        self.changes = 0;
        self.pager.segments.seal();
        let new = self.segments_that_are(Durability::Unsynced);
        self.pager.pool().set_durability(&new, Durability::InDoubt);
        let sync = self.pager.pool().volume.sync(new.clone());
        Ok(Checkpoint { store: self.for_streaming(), syncing: Some((new, sync)) })
    }

    /// Opens the newest durable checkpoint, and deletes the segments that were written after it. It reads no
    /// page, except to recheck one that was unreadable before.
    pub fn open(pool: Arc<Pool>, tables: usize, manifest: &[u8]) -> Result<Self, BadSnapshot> {
        let manifest = Manifest::from_slice(manifest).map_err(|it| BadSnapshot::Malformed(it.0))?;
        if manifest.tables.len() != tables {
            return Err(BadSnapshot::Malformed("wrong number of tables"));
        }
        let mut store = Self::new(0, Some(pool.clone()));
        for Usage { id, bytes, live_bytes } in manifest.segments {
            let lost = || io::Error::other(format!("{id:08}.pages is missing or too short"));
            let _pin = pool.adopt(id, bytes).ok_or_else(lost)?;
            store.pager.segments.by_id.insert(id, Segment { bytes, live_bytes, _pin });
        }
        for Table { root, height, totals } in manifest.tables {
            store.trees.push(Tree { root: PageRef::Stored(root), height, totals });
        }
        pool.check_suspect(|id| store.pager.segments.contains(id)).map_err(io::Error::other)?;
        store.opened_checkpoint().publish();
        Ok(store)
    }

    /// The checkpoint of a store that has not changed since [`Self::open`].
    pub fn opened_checkpoint(&self) -> Checkpoint {
        assert_eq!(self.dirty_bytes(), 0, "a checkpoint has no dirty pages");
        Checkpoint { store: self.for_streaming(), syncing: None }
    }

    fn segments_that_are(&self, durability: Durability) -> Vec<SegmentId> {
        let ids = self.pager.segments.by_id.keys().copied();
        ids.filter(|id| self.pager.pool().durability(*id) == durability).collect()
    }

    fn manifest(&self) -> Manifest {
        let tables = self.trees.iter().map(|tree| Table {
            root: tree.root.address().expect("a checkpoint has no dirty pages"),
            height: tree.height,
            totals: tree.totals,
        });
        let segments = self.pager.segments.by_id.iter();
        let segments =
            segments.map(|(&id, it)| Usage { id, bytes: it.bytes, live_bytes: it.live_bytes });
        Manifest { tables: tables.collect(), segments: segments.collect() }
    }
}
