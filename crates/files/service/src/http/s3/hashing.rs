//! Hashes a body on a bulk thread, while the data thread receives and sends the next piece.

use bytes::Bytes;
use quorate_runtime::threads::bulk::spawn_bulk;
use quorate_s3::Digests;
use tokio::task::JoinHandle;

use crate::http::api::SMALL_BYTES;

/// The digests of a body so far. At most one piece is being hashed.
pub(super) enum Hashing {
    Idle(Option<Box<Digests>>),
    Running(JoinHandle<Box<Digests>>),
}

impl Hashing {
    pub(super) fn new(digests: Digests) -> Self {
        Self::Idle(Some(digests.into()))
    }

    /// Waits for the previous piece, and starts on this one.
    pub(super) async fn add(&mut self, bytes: Bytes) {
        let mut digests = self.finish().await;
        let is_small = bytes.len() <= SMALL_BYTES;
        let work = move || {
            digests.update(&bytes);
            digests
        };
        *self = if is_small { Self::Idle(Some(work())) } else { Self::Running(spawn_bulk(work)) };
    }

    /// Takes the digests of all pieces.
    pub(super) async fn finish(&mut self) -> Box<Digests> {
        match std::mem::replace(self, Self::Idle(None)) {
            Self::Idle(digests) => digests.unwrap_or_default(),
            Self::Running(task) => task.await.expect("hashing cannot fail"),
        }
    }
}
