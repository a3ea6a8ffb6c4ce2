//! The traits for deterministic, replicated state machines and their snapshots.

use std::convert::Infallible;
use std::io::{self, Read};

use bytes::Bytes;
use thiserror::Error;

use crate::{DiskState, Export, LogIndex};

/// State that every replica computes identically from the same commands.
///
/// `apply` cannot fail. A rejection (`NoNode`, `BadVersion`) is a normal outcome and must be the same on every replica.
/// Time, random bytes, password hashes and the caller's identity must be passed inside commands. Hash map iteration
/// order must not affect outcomes, events, the digest or the state that a snapshot represents.
pub trait StateMachine: Snapshottable {
    /// The result of a command.
    type Outcome;
    /// A notification for watchers. Events are emitted in the order in which they occur.
    type Event;

    /// The version of the digest. Replicas compare digests only if their versions are equal, so
    /// this number must increase whenever a build computes another digest from the same log.
    const DIGEST_VERSION: u32 = 1;

    /// Applies the command at log index `at`. The index increases with each call, but skips no-op
    /// and membership entries. `command` excludes the proposal's header.
    fn apply(
        &mut self,
        at: LogIndex,
        command: &[u8],
        events: &mut Vec<Self::Event>,
    ) -> Self::Outcome;

    /// Like [`apply`](Self::apply), but returns `None` after a bounded part of the work. A Raft replica
    /// then repeats the call with the same arguments. Until there is an outcome, it only continues a
    /// snapshot in progress, and [`digest`](Self::digest) must describe the state before the command.
    /// The state must keep no part of `command`, which would keep a larger buffer alive.
    fn apply_slice(
        &mut self,
        at: LogIndex,
        command: &Bytes,
        events: &mut Vec<Self::Event>,
    ) -> Option<Self::Outcome> {
        Some(self.apply(at, command, events))
    }

    /// A hash of the whole state. Equal states have equal digests on every replica, regardless of
    /// the commands that produced them.
    fn digest(&self) -> u64;

    /// Starts to compute the digest of the current state. The state may change in the meantime, and
    /// a snapshot may be in progress. A machine that does not maintain its digest incrementally
    /// must override this method.
    fn begin_digest(&self) -> PendingDigest {
        let digest = self.digest();
        Box::new(move || Some(digest))
    }
}

/// State that can be saved and restored in slices. The default value is the initial state.
pub trait Snapshottable: Default {
    /// Whether a chain replica should take a snapshot, however short its log is.
    fn wants_snapshot(&self) -> bool {
        false
    }

    /// Starts a snapshot of the current state, discarding any unfinished one. While the snapshot is
    /// in progress, the state machine saves each item's old value before modifying it for the first
    /// time (copy-on-write).
    fn begin_snapshot(&mut self);

    /// Appends roughly the next `bytes` bytes of the snapshot to `out`. The work per call is bounded, regardless of the
    /// state's size.
    fn snapshot_slice(&mut self, bytes: usize, out: &mut Vec<u8>) -> Progress;

    /// Discards an unfinished snapshot, so that it holds no more memory.
    fn cancel_snapshot(&mut self) {}

    /// Restores roughly the next `bytes` bytes from `reader`, which supplies the whole snapshot.
    /// The work per call is bounded, regardless of the state's size. The caller must start from the
    /// default state, and must not use the state machine until the last slice has been restored.
    fn restore_slice(
        &mut self,
        reader: &mut dyn Read,
        bytes: usize,
    ) -> Result<Progress, BadSnapshot>;

    /// Creates an empty state machine into which a snapshot can be restored. The new machine uses
    /// the same local resources as this one, such as scratch storage.
    #[must_use]
    fn blank(&self) -> Self {
        Self::default()
    }

    /// The machine's own files, if it keeps its state on disk. Only Raft groups support that.
    fn on_disk(&mut self) -> Option<&mut dyn DiskState> {
        None
    }

    /// Starts an export of the current state. A machine on disk must support this.
    fn export(&self) -> Option<Export> {
        None
    }

    /// Restores a whole snapshot in one call.
    fn restore(reader: &mut dyn Read) -> Result<Self, BadSnapshot> {
        let mut state = Self::default();
        while state.restore_slice(reader, usize::MAX)? == Progress::More {}
        Ok(state)
    }

    /// The estimated size of a snapshot in bytes, used to decide when to take one.
    fn snapshot_bytes_estimate(&self) -> u64;
}

/// A digest that is being computed. Each call does a bounded amount of work, and the last call
/// returns the digest.
pub type PendingDigest = Box<dyn FnMut() -> Option<u64>>;

/// A state machine that ignores all commands, for groups that store nothing.
#[derive(Clone, Copy, Debug, Default)]
pub struct NoState;

impl StateMachine for NoState {
    type Outcome = ();
    type Event = Infallible;

    fn apply(&mut self, _: LogIndex, _: &[u8], _: &mut Vec<Infallible>) {}

    fn digest(&self) -> u64 {
        0
    }
}

impl Snapshottable for NoState {
    fn begin_snapshot(&mut self) {}

    fn snapshot_slice(&mut self, _: usize, _: &mut Vec<u8>) -> Progress {
        Progress::Done
    }

    fn restore_slice(&mut self, _: &mut dyn Read, _: usize) -> Result<Progress, BadSnapshot> {
        Ok(Progress::Done)
    }

    fn snapshot_bytes_estimate(&self) -> u64 {
        0
    }
}

/// Whether an incremental task has finished.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Progress {
    /// More work remains, so the caller must call again.
    More,
    /// The task is complete.
    Done,
}

/// A snapshot could not be read.
#[derive(Debug, Error)]
pub enum BadSnapshot {
    /// The file could not be read, or ended early.
    #[error("cannot read the snapshot: {0}")]
    Io(#[from] io::Error),
    /// This build does not support the file's format version.
    #[error("the snapshot has format {found}; this build reads up to {known}")]
    Version {
        /// The format of the file.
        found: u32,
        /// The newest format version that this build can read.
        known: u32,
    },
    /// The content is malformed.
    #[error("the snapshot is damaged: {0}")]
    Malformed(&'static str),
}
