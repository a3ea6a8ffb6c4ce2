//! Reads modules and images in pieces, so that the node never holds a whole image in memory.

use std::fs::File;
use std::io::{self, ErrorKind, Read};
use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use bytes::Bytes;
use quorate_admin::BodyReader;
use quorate_runtime::net::Channel;
use quorate_runtime::threads::tasks::spawn_blocking;
use tokio::io::AsyncReadExt;
use tokio::net::UnixStream;
use tokio::task::yield_now;
use tokio::time::timeout;

const PIECE_BYTES: u64 = 256 << 10;
pub(super) const PIECE_TIMEOUT: Duration = Duration::from_secs(30);

pub(super) enum Source {
    File(Arc<File>),
    Member(Box<Channel>),
    Process(UnixStream),
    /// A request's body, and the unread rest of its last frame.
    Body(BodyReader, Bytes),
}

impl Source {
    pub(super) fn body(body: impl Into<Body>) -> Self {
        Self::Body(BodyReader::new(body.into()), Bytes::new())
    }

    /// Reads the next piece of the `left` remaining bytes.
    pub(super) async fn piece(&mut self, left: &mut u64) -> io::Result<Option<Vec<u8>>> {
        let length = PIECE_BYTES.min(*left);
        *left -= length;
        if length == 0 { Ok(None) } else { self.read(length as usize).await.map(Some) }
    }

    pub(super) async fn array<const N: usize>(&mut self) -> io::Result<[u8; N]> {
        Ok(self.read(N).await?.try_into().expect("the length is exact"))
    }

    pub(super) async fn read(&mut self, length: usize) -> io::Result<Vec<u8>> {
        yield_now().await;
        match self {
            // No timeout is needed here: a client may be slow, and the body's reader gives up when it stalls.
            Self::Body(..) => self.fill(vec![0; length]).await,
            _ => timeout(PIECE_TIMEOUT, self.fill(vec![0; length])).await?,
        }
    }

    async fn fill(&mut self, mut piece: Vec<u8>) -> io::Result<Vec<u8>> {
        match self {
            Self::File(file) => {
                let mut file = file.clone();
                return spawn_blocking(move || file.read_exact(&mut piece).map(|()| piece)).await?;
            }
            Self::Member(channel) => channel.read_exact(&mut piece).await?,
            Self::Process(socket) => _ = socket.read_exact(&mut piece).await?,
            Self::Body(frames, rest) => {
                let mut filled = 0;
                while filled < piece.len() {
                    if rest.is_empty() {
                        *rest =
                            frames.next().await.ok().flatten().ok_or(ErrorKind::UnexpectedEof)?;
                    }
                    let part = rest.split_to(rest.len().min(piece.len() - filled));
                    piece[filled..][..part.len()].copy_from_slice(&part);
                    filled += part.len();
                }
            }
        }
        Ok(piece)
    }
}
