//! A plaintext or TLS connection to a server. The session task uses the non-blocking methods and waits with
//! [`Stream::readable`] and [`Stream::writable`]. Other callers use it as an ordinary tokio stream.

use std::io::{self, IoSlice};
use std::pin::{Pin, pin};
use std::task::{Context, Poll, Waker};

use bytes::BytesMut;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, ReadBuf};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

use crate::Tls;

/// A connection. Flush after writing, because TLS buffers data that the socket does not accept immediately.
#[derive(Debug)]
pub enum Stream {
    /// A plaintext connection.
    Plain(TcpStream),
    /// A TLS connection.
    Tls(Box<TlsStream<TcpStream>>),
}

impl Stream {
    /// Connects to `HOST:PORT`. The name is resolved each time, because a server's address can change.
    pub async fn dial(address: String, tls: Option<Tls>) -> io::Result<Self> {
        let socket = TcpStream::connect(&address).await?;
        // Disable Nagle's algorithm, which would delay each request until the previous one is
        // acknowledged.
        let _ = socket.set_nodelay(true);
        match tls {
            None => Ok(Self::Plain(socket)),
            Some(tls) => {
                let name = tls.name_of(&address)?;
                Ok(Self::Tls(Box::new(TlsConnector::from(tls.config).connect(name, socket).await?)))
            }
        }
    }

    fn socket(&self) -> &TcpStream {
        match self {
            Self::Plain(socket) => socket,
            Self::Tls(stream) => stream.get_ref().0,
        }
    }

    /// Waits until the socket is readable.
    pub(crate) async fn readable(&self) -> io::Result<()> {
        self.socket().readable().await
    }

    /// Waits until the socket is writable.
    pub(crate) async fn writable(&self) -> io::Result<()> {
        self.socket().writable().await
    }

    /// Appends the available bytes to `input`. Returns 0 at end of stream, or `WouldBlock` if no data is available.
    pub(crate) fn try_read(&mut self, input: &mut BytesMut) -> io::Result<usize> {
        match self {
            Self::Plain(socket) => socket.try_read_buf(input),
            Self::Tls(stream) => at_once(stream.read_buf(input)),
        }
    }

    /// Whether data may be buffered even though the socket is not readable. If so, keep reading until `WouldBlock`.
    pub(crate) fn may_hold_more(&self) -> bool {
        matches!(self, Self::Tls(_))
    }

    /// Writes as much as possible without blocking.
    pub(crate) fn try_write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        match self {
            Self::Plain(socket) => socket.try_write(bytes),
            Self::Tls(stream) => at_once(stream.write(bytes)),
        }
    }

    /// Flushes as much buffered TLS data as possible without blocking.
    pub(crate) fn try_flush(&mut self) -> io::Result<()> {
        match self {
            Self::Tls(stream) if stream.get_ref().1.wants_write() => at_once(stream.flush()),
            _ => Ok(()),
        }
    }

    /// Whether buffered data remains to be sent.
    pub(crate) fn has_unflushed_output(&self) -> bool {
        matches!(self, Self::Tls(stream) if stream.get_ref().1.wants_write())
    }
}

impl AsyncRead for Stream {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        match self.get_mut() {
            Self::Plain(socket) => Pin::new(socket).poll_read(context, buffer),
            Self::Tls(stream) => Pin::new(stream).poll_read(context, buffer),
        }
    }
}

impl AsyncWrite for Stream {
    fn poll_write(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        match self.get_mut() {
            Self::Plain(socket) => Pin::new(socket).poll_write(context, bytes),
            Self::Tls(stream) => Pin::new(stream).poll_write(context, bytes),
        }
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        parts: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        match self.get_mut() {
            Self::Plain(socket) => Pin::new(socket).poll_write_vectored(context, parts),
            Self::Tls(stream) => Pin::new(stream).poll_write_vectored(context, parts),
        }
    }

    /// Advertise vectored writes, because hyper would otherwise copy each body into its buffer.
    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        match self.get_mut() {
            Self::Plain(socket) => Pin::new(socket).poll_flush(context),
            Self::Tls(stream) => Pin::new(stream).poll_flush(context),
        }
    }

    fn poll_shutdown(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        match self.get_mut() {
            Self::Plain(socket) => Pin::new(socket).poll_shutdown(context),
            Self::Tls(stream) => Pin::new(stream).poll_shutdown(context),
        }
    }
}

/// Polls a future once and returns `WouldBlock` if it is pending. No waker is registered, so callers must wait on the
/// socket.
fn at_once<T>(done: impl Future<Output = io::Result<T>>) -> io::Result<T> {
    match pin!(done).poll(&mut Context::from_waker(Waker::noop())) {
        Poll::Ready(done) => done,
        Poll::Pending => Err(io::ErrorKind::WouldBlock.into()),
    }
}
