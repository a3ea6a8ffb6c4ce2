//! Collects backups from a running cluster, and keeps them in a repository
//! (docs/internals/backup-repository.md). All I/O is behind three traits: [`LiveCluster`],
//! [`RepositoryStore`] and [`Shell`]. `tests/simulation` checks these rules:
//!
//! 1. A listed backup is complete, whichever commands run beside it, stall or crash.
//! 2. A backup holds the bytes that each file had at its snapshot, or names the file as omitted.
//! 3. A backup that has succeeded stays until a rule of retention removes it.
//! 4. A backup reuses no piece that was marked as damaged before it began.
//!
//! | file | what it does |
//! | --- | --- |
//! | `store`, `shell`, `fault` | the traits for I/O, and the errors |
//! | `repository` | the format, and how commands share a repository |
//! | `collector` | takes a backup, for a repository or for a single file |
//! | `prune`, `retention` | removes old backups |
//! | `verify` | finds damage, and marks it for the next backup |

mod collector;
mod fault;
mod prune;
mod repository;
mod retention;
mod shell;
mod store;
mod verify;

pub use collector::{
    Collected, Collector, FILES, INSTANCE_PREFIX, Instance, LiveCluster, PartWriter, Step,
    StepFailure, files_lacking, joined,
};
pub use fault::Fault;
pub use prune::{Pruned, prune};
pub use repository::{
    Access, BACKUPS, CONFIG, COPIES, Index, JOURNALS, Manifest, NewBackup, PIECE_BYTES, PIECES,
    Part, PieceId, Repository, Stored, Survey,
};
pub use retention::Retention;
pub use shell::{Shell, Work};
pub use store::{
    LockedDirectory, ObjectInfo, RepositoryStore, SharedBucket, StoreError, StoreKind,
};
pub use verify::{Verified, VerifyOptions, verify};

/// A panic of another thread ends the command anyway.
fn lock<T>(mutex: &std::sync::Mutex<T>) -> std::sync::MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(std::sync::PoisonError::into_inner)
}
