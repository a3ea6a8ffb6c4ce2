//! The metadata of the file system, as a deterministic state machine (GFS paper, 2.6).
//!
//! A file is a list of [`Extent`]s in append-only chunks. A writer first syncs the bytes on all replicas, and then makes
//! them visible with one [`Command`]. That command fails if the chunk has been sealed in the meantime.
//!
//! These invariants are asserted before a row is written or freed, also in release builds. No
//! command can violate them, because an invalid command is refused first.
//!
//! 1. Every extent is in its chunk's index, and a chunk is freed only when that index is empty.
//! 2. Chunk ids are never reused.
//! 3. The bytes of an extent list only grow at its end. It is freed only when no version of a file
//!    shares it.
//! 4. An entry that a snapshot retains is never overwritten, and a directory is freed only when it
//!    has no snapshots.
//!
//! | layer | files |
//! | --- | --- |
//! | interface | `command.rs`, `query.rs`, `error.rs`, `inode.rs`, `extent.rs`, `machine.rs` |
//! | operations | `edits/`, `xattrs.rs`, `drafts.rs`, `reading.rs`, `retries.rs`, `garbage.rs`, `budget.rs` |
//! | buckets and objects of S3 | `objects/` |
//! | backups and restores | `backups/` |
//! | paths and permissions | `resolve.rs`, `access.rs`, `acl.rs` |
//! | directory entries, file contents, chunks | `versions.rs`, `contents.rs`, `coalescing.rs`, `moving.rs`, `chunks.rs` |
//! | erasure coding; the deadline for deleted data | `stripes.rs`, `dead_bytes.rs` |
//! | sorted tables of packed rows | `schema.rs`, `store.rs`, `hot_rows.rs`, `prefetch.rs`, `codec.rs` |
//! | snapshots and checkpoints | `snapshot.rs` |
//! | the `Namespace` itself | `state.rs` |
//!
//! Out of scope: file contents, chunk locations.

mod access;
mod acl;
mod backups;
mod budget;
mod chunks;
mod coalescing;
mod codec;
mod command;
mod contents;
mod dead_bytes;
mod drafts;
mod edits;
mod error;
mod extent;
mod garbage;
mod hot_rows;
mod inode;
#[cfg(test)]
mod invariant_tests;
mod machine;
mod moving;
pub mod objects;
mod prefetch;
mod query;
mod reading;
mod resolve;
mod retries;
mod schema;
mod snapshot;
mod state;
mod store;
mod stripes;
mod versions;
mod xattrs;

pub use acl::{AclChange, AclEntry, AclTag, parse_rwx};
pub use chunks::Place;
pub use coalescing::COALESCED_EXTENTS_MAX;
pub use command::{
    CallId, Caller, Change, Command, CreateOptions, Done, Edit, Mode, Outcome, RenameMode,
};
pub use error::{Error, ErrorKind};
pub use extent::{Chunk, ChunkId, Extent};
pub use inode::{Directory, File, Inode, Kind, Usage};
pub use query::{Answer, Query, QueryKind, Slice, Trashed, WalkedFile};
pub use state::Namespace;
pub use stripes::{FRAGMENT_ALIGNMENT, FragmentHash, Layout, Stripe, StripeState};
pub use xattrs::{XattrChange, Xattrs};
