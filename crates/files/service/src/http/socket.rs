//! A client's socket. While the node also serves small requests, bulk threads do most of the system calls and
//! the encryption of a large body, so that the data thread stays free for small requests.
//!
//! Only the data thread waits for the socket. It moves a little itself, and if that succeeds, lends
//! the socket to a bulk thread, which goes on until it would have to wait.
//!
//! While many transfers run, nothing is lent and reads become small. hyper's buffers grow to the size of
//! its reads, and an upload that waits for the disks keeps three of them full. With small reads, the rest
//! waits in the kernel, which slows the client down.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll, Waker, ready};

use bytes::{Buf, Bytes};
use quorate_runtime::net::Stream;
use quorate_runtime::threads::bulk::{BULK_BYTES, spawn_bulk};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::task::JoinHandle;

use super::api::Api;

/// The buffers that one upload can fill: three in hyper, and one on a bulk thread.
const BUFFERS_PER_UPLOAD: usize = 4;
/// hyper doubles a buffer that a read has filled, so this is just below a power of two.
const SMALL_BYTES: usize = 16_000;

/// The socket and its buffers, which are lent to a bulk thread together.
struct Parts {
    stream: Stream,
    /// Bytes that hyper has yet to read.
    received: Bytes,
    /// Bytes that hyper has written, and that the socket has yet to take.
    unsent: Bytes,
}

impl Parts {
    /// Errors are left for the data thread's next call to find.
    fn read_ahead(&mut self, bytes_max: usize) {
        let mut memory = vec![0; bytes_max];
        let mut buffer = ReadBuf::new(&mut memory);
        let mut before = usize::MAX;
        while buffer.remaining() > 0 && buffer.remaining() < before {
            before = buffer.remaining();
            let context = &mut Context::from_waker(Waker::noop());
            _ = Pin::new(&mut self.stream).poll_read(context, &mut buffer);
        }
        let length = buffer.filled().len();
        memory.truncate(length);
        self.received = memory.into();
    }

    fn poll_send(&mut self, context: &mut Context<'_>, bytes_max: usize) -> Poll<io::Result<()>> {
        let part = &self.unsent[..self.unsent.len().min(bytes_max)];
        let count = ready!(Pin::new(&mut self.stream).poll_write(context, part))?;
        self.unsent.advance(count);
        if self.unsent.is_empty() {
            self.unsent = Bytes::new();
        }
        Poll::Ready(if count == 0 { Err(io::ErrorKind::WriteZero.into()) } else { Ok(()) })
    }

    fn send(&mut self) {
        let context = &mut Context::from_waker(Waker::noop());
        while !self.unsent.is_empty()
            && matches!(self.poll_send(context, usize::MAX), Poll::Ready(Ok(())))
        {}
    }
}

pub(super) struct Socket<'a> {
    api: &'a Api,
    /// `None` while a bulk thread has them.
    parts: Option<Parts>,
    lent: Option<JoinHandle<Parts>>,
    /// The bytes that have been read since the last write.
    request_bytes: usize,
}

impl<'a> Socket<'a> {
    pub(super) fn new(stream: Stream, api: &'a Api) -> Self {
        let parts = Some(Parts { stream, received: Bytes::new(), unsent: Bytes::new() });
        Self { api, parts, lent: None, request_bytes: 0 }
    }

    /// Whether there are so many transfers that their full socket buffers could exceed the memory budget for
    /// large pieces.
    fn is_crowded(&self) -> bool {
        let Api { data_path, budget, .. } = self.api;
        let transfers = data_path.driver.borrow().transfer_count();
        transfers * BUFFERS_PER_UPLOAD * budget.limits.connection_bytes
            > budget.buffers.limit() as usize
    }

    /// How much a bulk thread may move at a time, if a body of this length is worth lending it the socket.
    fn bulk_bytes(&self, length: usize) -> Option<usize> {
        let bytes = self.api.budget.limits.connection_bytes;
        let should_offload = self.api.data_path.neighbours.should_offload(length.min(bytes));
        (should_offload && !self.is_crowded()).then_some(bytes)
    }

    fn lend(&mut self, work: impl FnOnce(&mut Parts) + Send + 'static) {
        self.lent = self.parts.take().map(|mut parts| {
            spawn_bulk(move || {
                work(&mut parts);
                parts
            })
        });
    }

    fn poll_parts(&mut self, context: &mut Context<'_>) -> Poll<io::Result<&mut Parts>> {
        if let Some(lent) = &mut self.lent {
            self.parts = ready!(Pin::new(lent).poll(context)).ok();
            self.lent = None;
        }
        Poll::Ready(self.parts.as_mut().ok_or(io::ErrorKind::BrokenPipe.into()))
    }

    /// Returns the stream, once it has taken all that was written before.
    fn poll_sent(&mut self, context: &mut Context<'_>) -> Poll<io::Result<Pin<&mut Stream>>> {
        loop {
            let parts = ready!(self.poll_parts(context))?;
            if parts.unsent.is_empty() {
                return self.poll_parts(context).map_ok(|parts| Pin::new(&mut parts.stream));
            }
            ready!(parts.poll_send(context, SMALL_BYTES))?;
            if parts.unsent.len() >= BULK_BYTES {
                self.lend(Parts::send);
            }
        }
    }
}

impl AsyncRead for Socket<'_> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let bulk_bytes = self.bulk_bytes(self.request_bytes);
        let is_limited =
            buffer.remaining() > SMALL_BYTES && (bulk_bytes.is_some() || self.is_crowded());
        let Parts { stream, received, .. } = ready!(self.poll_parts(context))?;
        if !received.is_empty() {
            let count = received.len().min(buffer.remaining());
            buffer.put_slice(&received.split_to(count));
            if received.is_empty() {
                *received = Bytes::new();
            }
            return Poll::Ready(Ok(()));
        }
        let before = buffer.remaining();
        if !is_limited {
            ready!(Pin::new(stream).poll_read(context, buffer))?;
        } else {
            let mut part = ReadBuf::new(buffer.initialize_unfilled_to(SMALL_BYTES));
            ready!(Pin::new(stream).poll_read(context, &mut part))?;
            let count = part.filled().len();
            buffer.advance(count);
        }
        let count = before - buffer.remaining();
        self.request_bytes += count;
        if let Some(bytes_max) = bulk_bytes
            && count >= SMALL_BYTES / 2
        {
            self.lend(move |parts| parts.read_ahead(bytes_max));
        }
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for Socket<'_> {
    fn poll_write(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(context, &[IoSlice::new(bytes)])
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.request_bytes = 0;
        let length: usize = slices.iter().map(|slice| slice.len()).sum();
        let length = length.min(self.bulk_bytes(length).unwrap_or(0));
        let stream = ready!(self.poll_sent(context))?;
        if length == 0 {
            return stream.poll_write_vectored(context, slices);
        }
        let mut copy = Vec::with_capacity(length);
        for slice in slices {
            copy.extend_from_slice(&slice[..slice.len().min(length - copy.len())]);
        }
        self.lend(|parts| {
            parts.unsent = copy.into();
            parts.send();
        });
        Poll::Ready(Ok(length))
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(self.poll_sent(context))?.poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(self.poll_sent(context))?.poll_shutdown(context)
    }
}
