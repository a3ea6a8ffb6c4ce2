//! Collects backups from a running cluster, keeps them in a repository, and restores them
//! (docs/internals/backup-repository.md). Only `system` does I/O. The rest reaches the world through
//! [`LiveCluster`], [`RestoreTarget`], [`RepositoryStore`], [`S3Transport`] and [`Shell`].
//! `tests/simulation` checks these rules:
//!
//! 1. A listed backup is complete, even if other commands run concurrently, stall or crash.
//! 2. A backup holds the bytes that each file had at its snapshot, or names the file as omitted.
//! 3. A backup that has succeeded stays until a rule of retention removes it.
//! 4. A backup reuses no piece that was marked as damaged before it began.
//! 5. A restore can be interrupted and repeated, and names each file that it leaves out.
//!
//! | file | what it does |
//! | --- | --- |
//! | `store`, `shell`, `fault` | the traits for I/O, and the errors |
//! | `repository` | the format, and how commands share a repository |
//! | `collector` | takes a backup, for a repository or for a single file |
//! | `prune`, `retention` | removes old backups |
//! | `verify` | finds damage, and marks it for the next backup |
//! | `restore` | chooses a backup, and brings its files and guests into a running cluster |
//! | `s3` | a store in a bucket |
//! | `system` | real I/O: a store in a directory, and the connections to an S3 server |

mod collector;
mod fault;
mod prune;
mod repository;
mod restore;
mod retention;
mod s3;
mod shell;
mod store;
mod system;
mod verify;

pub use collector::{
    Collected, Collector, FILES, INSTANCE_PREFIX, Instance, LiveCluster, PartWriter, Step,
    StepFailure,
};
use collector::{files_lacking, joined};
pub use fault::Fault;
pub use prune::{Pruned, prune};
pub use repository::{
    Access, BACKUPS, CONFIG, COPIES, Index, JOURNALS, Manifest, NewBackup, PIECE_BYTES, PIECES,
    Part, PieceId, Repository, SCHEDULED, Stored, Survey,
};
pub use restore::{RestoreError, RestoreEvent, RestoreTarget, Restored, Restorer, WriteRequest};
pub use retention::Retention;
pub use s3::{Bucket, Reply, S3Store, S3Transport, Variables};
pub use shell::{Shell, Transfer, Work};
pub use store::{
    LockedDirectory, ObjectInfo, RepositoryStore, SharedBucket, StoreError, StoreKind,
};
pub use system::{Directory, HttpTransport, is_url, open};
pub use verify::{Verified, VerifyOptions, verify};

/// Locks a mutex and ignores poisoning, because a panic on another thread ends the command anyway.
fn lock<T>(mutex: &std::sync::Mutex<T>) -> std::sync::MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(std::sync::PoisonError::into_inner)
}
