//! Gathers the bytes of an upload into pieces. A large piece is passed on after a second even if it
//! is not full, so a slow or stalled client holds no memory of the budget.

use std::time::Duration;

use bytes::{Buf, Bytes};
use quorate_runtime::net::Reserved;
use tokio::time::{Instant, timeout_at};

use super::api::Api;
use super::pace::{Pace, PieceAllowance};
use crate::buffers::Buffer;

const FILL_TIME_MAX: Duration = Duration::from_secs(1);

pub(super) struct Pieces {
    /// The most bytes that have yet to arrive.
    expected: u64,
    pace: Pace,
    filling: Option<PartialPiece>,
}

struct PartialPiece {
    buffer: Buffer,
    filled: usize,
    memory: Option<Reserved>,
    began: Instant,
}

/// Bytes to write. Keep the piece until the data path has room for more.
#[derive(Default)]
pub(super) struct Piece {
    pub(super) bytes: Bytes,
    memory: Option<Reserved>,
}

impl Piece {
    /// The bytes, which keep the piece's memory reserved until their last clone is dropped.
    pub(super) fn into_reserved_bytes(self) -> Bytes {
        self.memory.into_iter().fold(self.bytes, |bytes, memory| memory.attach(bytes))
    }
}

impl Pieces {
    pub(super) fn new(expected: u64, first_bytes_max: u32) -> Self {
        Self { expected, pace: Pace::assuming(first_bytes_max), filling: None }
    }

    /// Consumes `bytes`, and returns `None`. If they do not all fit, returns the full piece, and must
    /// be called again. So the last piece is always left for [`Self::finish`].
    pub(super) fn fill(&mut self, api: &Api, bytes: &mut Bytes) -> Option<Piece> {
        if bytes.is_empty() {
            return None;
        }
        let PartialPiece { buffer, filled, .. } = self.filling.get_or_insert_with(|| {
            let left = self.expected.max(bytes.len() as u64);
            let PieceAllowance { bytes, memory } = self.pace.reserve(&api.budget.buffers, left);
            let buffer = api.data_path.buffers.take(bytes);
            PartialPiece { buffer, filled: 0, memory, began: Instant::now() }
        });
        let room = &mut buffer.as_mut()[*filled..];
        let count = bytes.len().min(room.len());
        bytes.copy_to_slice(&mut room[..count]);
        *filled += count;
        self.expected = self.expected.saturating_sub(count as u64);
        if bytes.is_empty() {
            // Release the connection's buffer, so that the next read can reuse it.
            *bytes = Bytes::new();
            return None;
        }
        Some(self.finish())
    }

    /// Waits for the client. If a large piece becomes overdue meanwhile, returns that instead.
    pub(super) async fn wait<T>(&mut self, client: impl Future<Output = T>) -> Result<T, Piece> {
        let Some(large) = self.filling.as_ref().filter(|it| it.memory.is_some()) else {
            return Ok(client.await);
        };
        timeout_at(large.began + FILL_TIME_MAX, client).await.map_err(|_| {
            let Piece { bytes, mut memory } = self.finish();
            memory.iter_mut().for_each(|memory| memory.shrink_to(bytes.len()));
            Piece { bytes: Bytes::copy_from_slice(&bytes), memory }
        })
    }

    /// Takes the bytes that have been gathered, if any.
    pub(super) fn finish(&mut self) -> Piece {
        let Some(PartialPiece { buffer, filled, memory, began }) = self.filling.take() else {
            return Piece::default();
        };
        self.pace.record(filled, began.elapsed());
        Piece { bytes: buffer.freeze().slice(..filled), memory }
    }
}
