//! etcd's database file format, as used by `etcdctl snapshot save` and `snapshot restore`.
//!
//! | file | what it does |
//! | --- | --- |
//! | `pages` | writes pages and trees sequentially |
//! | `read` | reads pages and trees |
//! | `sorting` | sorts versions by revision in bounded memory |
//! | `export` | converts a snapshot to a database |
//! | `import` | converts a database to a store |
//! | `wal` | reads the entries in etcd's log that the database lacks |
//! | `replay` | applies those entries to the store |
//!
//! ```text
//! page 0, 1   meta pages: the newer valid one points to the current root
//! page 2      the freelist, which is empty
//! page 3...   leaves and branches, children before parents; last comes the root, which lists the buckets
//! ```
//!
//! Each bucket is stored as a tree. The `key` bucket holds all key versions, ordered by revision.
//! The remaining state is in the `meta`, `lease`, `alarm`, `auth`, `authUsers`, `authRoles` and
//! `members` buckets. Pages use version 2 of bbolt's format. Numbers are little-endian, which is
//! the byte order that bbolt uses on all supported machines.
//!
//! This module does not open files or update a database in place.

mod export;
mod import;
mod pages;
mod read;
mod replay;
mod sorting;
mod wal;

use thiserror::Error;

pub use export::{Exported, Origin, export};
pub use import::{Member, import, import_prefix, member};
pub use read::Database;
pub use replay::{HashPassword, LoggedPassword, Replayed};
pub use wal::{Wal, WalError, wal_files};

/// Bucket names.
mod bucket {
    pub(super) const ALARM: &[u8] = b"alarm";
    pub(super) const AUTH: &[u8] = b"auth";
    pub(super) const ROLES: &[u8] = b"authRoles";
    pub(super) const USERS: &[u8] = b"authUsers";
    pub(super) const CLUSTER: &[u8] = b"cluster";
    pub(super) const KEY: &[u8] = b"key";
    pub(super) const LEASE: &[u8] = b"lease";
    pub(super) const MEMBERS: &[u8] = b"members";
    pub(super) const REMOVED: &[u8] = b"members_removed";
    pub(super) const META: &[u8] = b"meta";
}

/// Keys in the `meta`, `cluster` and `auth` buckets.
mod name {
    pub(super) const APPLIED: &[u8] = b"consistent_index";
    pub(super) const CLUSTER_VERSION: &[u8] = b"clusterVersion";
    pub(super) const COMPACTING: &[u8] = b"scheduledCompactRev";
    pub(super) const COMPACTED: &[u8] = b"finishedCompactRev";
    pub(super) const ENABLED: &[u8] = b"authEnabled";
    pub(super) const REVISION: &[u8] = b"authRevision";
    pub(super) const STORAGE_VERSION: &[u8] = b"storageVersion";
    pub(super) const TERM: &[u8] = b"term";
    pub(super) const VOTERS: &[u8] = b"confState";
}

/// The size of a revision key: `main 8 | _ | sub 8`, big-endian. A tombstone's key has an additional `t` suffix.
const REVISION_BYTES: usize = 17;

fn revision_name(at: crate::store::Position) -> [u8; REVISION_BYTES] {
    let mut name = [b'_'; REVISION_BYTES];
    name[..8].copy_from_slice(&at.revision.0.to_be_bytes());
    name[9..].copy_from_slice(&i64::from(at.sub).to_be_bytes());
    name
}

/// The file is not an etcd database, or is damaged.
#[derive(Debug, Error)]
#[expect(missing_docs, reason = "the messages say it")]
pub enum DbError {
    #[error("{0}")]
    Io(#[from] std::io::Error),
    #[error("not an etcd database: neither meta page is valid")]
    NoDatabase,
    #[error("page {page}: {what}")]
    Damaged { page: u64, what: &'static str },
    #[error("the database contains data that this build cannot import: {0}")]
    Content(String),
}
