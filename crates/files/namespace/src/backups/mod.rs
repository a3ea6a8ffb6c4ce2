//! The namespace's support for backups and restores.
//!
//! A backup consists of a snapshot of the namespace, and the bytes of its extents. A *lease* keeps
//! those bytes on disk while they are read. A *mark* proves that this namespace descends from the
//! snapshot of an earlier backup, so an extent that both have holds the same bytes.

mod restoring;
mod walking;

use crate::command::{DONE, Outcome};
use crate::error::ensure;
use crate::extent::ChunkId;
use crate::schema;
use crate::state::Namespace;

const LEASES_MAX: u64 = 64;
const MARKS_MAX: u64 = 1_024;

impl Namespace {
    /// Whether a running backup may still read a chunk that has been freed.
    pub fn is_leased(&self, chunk: ChunkId) -> bool {
        self.store.scan(schema::leases(), &[]).any(|row| chunk < row.value().1)
    }

    /// Whether a recent backup with this id has saved an earlier state of this namespace.
    pub fn descends_from(&self, backup: u64) -> bool {
        self.store.scan(schema::marks(), &[]).any(|row| row.value() == backup)
    }

    pub(crate) fn lease(&mut self, backup: u64, until_ms: i64, below: ChunkId) -> Outcome {
        let key = schema::leases().number(backup);
        self.store.remove(&key);
        if below > ChunkId(0) {
            ensure!(self.store.count(&key) < LEASES_MAX, Other, "{LEASES_MAX} backups are running");
            self.store.put(&key, &(until_ms, below));
        }
        DONE
    }

    pub(crate) fn mark(&mut self, backup: u64) -> Outcome {
        let oldest = self.store.first(schema::marks()).map_or(0, |row| row.key());
        let count = self.store.count(&schema::marks());
        self.store.put(&schema::marks().number(oldest + count), &backup);
        if count == MARKS_MAX {
            self.store.remove(&schema::marks().number(oldest));
        }
        DONE
    }

    /// The time and backup of the lease that expires first.
    pub(crate) fn next_lease_expiry(&self) -> Option<(i64, u64)> {
        self.store.scan(schema::leases(), &[]).map(|row| (row.value().0, row.key())).min()
    }

    pub(crate) fn expire_lease(&mut self, unix_ms: i64) -> Option<()> {
        let (_, backup) = self.next_lease_expiry().filter(|(until_ms, _)| *until_ms <= unix_ms)?;
        self.store.take(&schema::leases().number(backup)).map(drop)
    }
}
