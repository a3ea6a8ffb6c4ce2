//! A client's socket, whose reads become small while many transfers run.
//!
//! hyper's buffers grow to the size of its reads, and an upload that waits for the disks keeps three of
//! them full. With small reads, the rest waits in the kernel, which slows the client down.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use quorate_runtime::net::Stream;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use super::api::Api;

const BUFFERS_PER_UPLOAD: usize = 3;
/// hyper doubles a buffer that a read has filled, so this is just below a power of two.
const SMALL_READ_BYTES: usize = 16_000;

pub(super) struct Socket<'a> {
    pub(super) stream: Stream,
    pub(super) api: &'a Api,
}

impl Socket<'_> {
    /// Whether the transfers' full buffers could take more memory than their large pieces may.
    fn is_crowded(&self) -> bool {
        let Api { data_path, budget, .. } = self.api;
        let transfers = data_path.driver.borrow().transfer_count();
        transfers * BUFFERS_PER_UPLOAD * budget.limits.connection_bytes
            > budget.buffers.limit() as usize
    }
}

impl AsyncRead for Socket<'_> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if buffer.remaining() <= SMALL_READ_BYTES || !self.is_crowded() {
            return Pin::new(&mut self.stream).poll_read(context, buffer);
        }
        let mut part = ReadBuf::new(buffer.initialize_unfilled_to(SMALL_READ_BYTES));
        ready!(Pin::new(&mut self.stream).poll_read(context, &mut part))?;
        let count = part.filled().len();
        buffer.advance(count);
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for Socket<'_> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(context, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        parts: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write_vectored(context, parts)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}
