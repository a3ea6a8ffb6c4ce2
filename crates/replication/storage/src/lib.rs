//! Durable storage for a node's Raft groups. It consists of one shared write-ahead log and each
//! group's snapshots.
//!
//! A state that outgrows the memory keeps its tables in [`pages`].
//!
//! ```text
//!   persist ─▶ queue ─flush─▶ one batch ─▶ Disk: one write + one fdatasync ─▶ Persisted for all
//!                      ▲                                                        │
//!                      └── records queued meanwhile: the next batch ◀───────────┘
//! ```
//!
//! [`Storage`] is sans-IO: it submits [`Operation`]s to a [`Disk`] and receives their [`Completion`]s.
//! `docs/internals/storage.md` describes the disk format.
//!
//! Invariants: a batch is written only after the previous one is durable, and its header records
//! that fact. An unreadable batch is considered damaged if a later write shows that it was once
//! durable. Otherwise it is considered a torn write. Each segment starts with every group's term,
//! vote, base and last entry, so older segments are needed only for their entries. The log writes
//! only to preallocated space and never retries a failed write. After a restart, writing always
//! continues in a new segment, which may be a recycled file.
//!
//! This crate uses no files, threads or clocks directly. The `raft` crate is responsible for
//! repairing damaged data with copies from other members.
//!
//! Out of scope: real files.

mod batch;
mod content;
mod disk;
mod index;
mod inspect;
mod log_scan;
mod marks;
pub mod pages;
mod recovery;
mod retention;
mod reuse;
mod segment;
mod snapshot;
mod space;
mod storage;

pub use content::{SnapshotContent, SnapshotFile};
pub use disk::{Completion, Disk, FileInfo, Operation, Ticket, is_shortage};
pub use inspect::{
    GroupReport, Inspection, Problem, SegmentReport, SnapshotReport, Start, TornReport, inspect,
};
pub use log_scan::Damage;
pub use recovery::OpenError;
pub use snapshot::{diverged_name, finished_name};
pub use space::SpaceReport;
pub use storage::{Counters, Identity, Storage, StorageEvent, StorageOptions};
