//! A connection with async reads and writes, in plaintext or with TLS.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll};

use rustls::pki_types::CertificateDer;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;
use tokio_rustls::server::TlsStream;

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
    delegate!(poll_read(buffer: &mut ReadBuf<'_>) -> ());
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
