//! A connection with async reads and writes, in plaintext or with TLS.

use std::io::{self, ErrorKind, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use rustls::pki_types::CertificateDer;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;
use tokio_rustls::server::TlsStream;

use super::reading::read_tls;

/// A client's connection.
pub enum Stream {
    /// A connection without TLS.
    Plain(TcpStream),
    /// A connection whose TLS handshake is complete.
    Tls(Box<TlsStream<TcpStream>>),
}

impl Stream {
    /// The underlying socket.
    pub fn socket(&self) -> &TcpStream {
        match self {
            Self::Plain(socket) => socket,
            Self::Tls(stream) => stream.get_ref().0,
        }
    }

    /// The client's verified certificate.
    pub fn peer_certificate(&self) -> Option<&CertificateDer<'static>> {
        let Self::Tls(stream) = self else { return None };
        stream.get_ref().1.peer_certificates()?.first()
    }
}

/// Implements a `poll` method by calling it on whichever stream is in use.
macro_rules! delegate {
    ($method:ident($($argument:ident: $kind:ty)?) -> $output:ty) => {
        #[inline]
        fn $method(self: Pin<&mut Self>, cx: &mut Context<'_>, $($argument: $kind)?) -> Poll<io::Result<$output>> {
            match self.get_mut() {
                Self::Plain(socket) => Pin::new(socket).$method(cx, $($argument)?),
                Self::Tls(stream) => Pin::new(stream).$method(cx, $($argument)?),
            }
        }
    };
}

impl AsyncRead for Stream {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let stream = match self.get_mut() {
            Self::Plain(socket) => return Pin::new(socket).poll_read(cx, buffer),
            Self::Tls(stream) => stream,
        };
        let (socket, tls) = stream.get_mut();
        loop {
            if tls.wants_read() {
                ready!(socket.poll_read_ready(cx))?;
            }
            match read_tls(socket, tls, buffer) {
                Err(error) if error.kind() == ErrorKind::WouldBlock => {}
                read => return Poll::Ready(read.map(drop)),
            }
        }
    }
}

impl AsyncWrite for Stream {
    delegate!(poll_write(bytes: &[u8]) -> usize);
    delegate!(poll_write_vectored(parts: &[IoSlice<'_>]) -> usize);
    delegate!(poll_flush() -> ());
    delegate!(poll_shutdown() -> ());

    fn is_write_vectored(&self) -> bool {
        true
    }
}
