//! A non-blocking connection, in plaintext or with TLS. Callers wait with [`Channel::readable`] and
//! [`Channel::writable`].
//!
//! When TLS is enabled, the channel passes data between the socket and the rustls state machine.
//! TLS control messages (key updates) are sent with the next write or read.

use std::cell::{OnceCell, RefCell};
use std::io::{self, ErrorKind, IoSlice, Read, Write};
use std::os::fd::{AsFd, OwnedFd};
use std::sync::{Arc, Weak};

use bytes::BytesMut;
use rustls::pki_types::{CertificateDer, ServerName};
use rustls::{ClientConfig, Connection, ServerConfig};
use tokio::io::Interest;
use tokio::net::TcpStream;
use tokio_rustls::{TlsAcceptor, TlsConnector};

use super::Stream;

/// The number of bytes that the TLS layer may buffer while the socket's send buffer is full.
const TLS_BUFFER_BYTES: usize = 64 << 10;

/// A connection.
#[derive(Debug)]
pub struct Channel {
    stream: TcpStream,
    tls: Option<RefCell<Connection>>,
    /// A second descriptor of the socket, which lives as long as the connection.
    shared: OnceCell<Arc<OwnedFd>>,
}

/// A connection that is being moved to another thread.
pub struct Detached {
    stream: std::net::TcpStream,
    tls: Option<RefCell<Connection>>,
    shared: OnceCell<Arc<OwnedFd>>,
}

impl Detached {
    /// Returns the socket, or `None` if the connection uses TLS.
    pub fn as_plain(&self) -> Option<&std::net::TcpStream> {
        self.tls.is_none().then_some(&self.stream)
    }

    /// Registers the connection with the current thread's runtime.
    pub fn attach(self) -> io::Result<Channel> {
        Ok(Channel {
            stream: TcpStream::from_std(self.stream)?,
            tls: self.tls,
            shared: self.shared,
        })
    }
}

impl From<Stream> for Channel {
    fn from(stream: Stream) -> Self {
        match stream {
            Stream::Plain(stream) => Self::plain(stream),
            Stream::Tls(stream) => {
                let (stream, tls) = stream.into_inner();
                Self::with_tls(stream, tls.into())
            }
        }
    }
}

impl Channel {
    /// Prepares the connection for a move to another thread.
    pub fn detach(self) -> io::Result<Detached> {
        Ok(Detached { stream: self.stream.into_std()?, tls: self.tls, shared: self.shared })
    }

    /// Creates a channel without TLS.
    pub fn plain(stream: TcpStream) -> Self {
        Self { stream, tls: None, shared: OnceCell::new() }
    }

    /// Runs the server's side of the TLS handshake.
    pub async fn accept(stream: TcpStream, config: Arc<ServerConfig>) -> io::Result<Self> {
        Ok(Stream::Tls(Box::new(TlsAcceptor::from(config).accept(stream).await?)).into())
    }

    /// Runs the client's side of the TLS handshake.
    pub async fn connect(
        stream: TcpStream,
        config: Arc<ClientConfig>,
        name: ServerName<'static>,
    ) -> io::Result<Self> {
        let (stream, tls) = TlsConnector::from(config).connect(name, stream).await?.into_inner();
        Ok(Self::with_tls(stream, tls.into()))
    }

    fn with_tls(stream: TcpStream, mut tls: Connection) -> Self {
        tls.set_buffer_limit(Some(TLS_BUFFER_BYTES));
        Self { stream, tls: Some(RefCell::new(tls)), shared: OnceCell::new() }
    }

    /// Whether data may be buffered even though the socket is not readable.
    pub fn may_hold_more(&self) -> bool {
        self.tls.is_some()
    }

    /// The underlying socket, for access to socket options.
    pub fn socket(&self) -> &TcpStream {
        &self.stream
    }

    /// Returns a handle with which the socket can be shut down, wherever the connection has moved.
    pub(crate) fn share(&self) -> io::Result<Weak<OwnedFd>> {
        let copy = self.stream.as_fd().try_clone_to_owned()?;
        Ok(Arc::downgrade(self.shared.get_or_init(|| Arc::new(copy))))
    }

    /// The peer's verified certificate.
    pub fn peer_certificate(&self) -> Option<CertificateDer<'static>> {
        let tls = self.tls.as_ref()?.borrow();
        tls.peer_certificates()?.first().map(|certificate| certificate.clone().into_owned())
    }

    /// Waits until the connection is readable.
    pub async fn readable(&self) -> io::Result<()> {
        self.stream.readable().await
    }

    /// Waits until the connection is writable.
    pub async fn writable(&self) -> io::Result<()> {
        self.stream.writable().await
    }

    /// Reads into the buffer's spare capacity. Returns 0 at the end of the stream, and fails with
    /// `WouldBlock` if no data is available. The TLS layer may hold more data, so keep reading
    /// until you get `WouldBlock` before you wait for [`readable`](Self::readable).
    pub fn try_read(&self, buffer: &mut BytesMut) -> io::Result<usize> {
        if self.tls.is_none() {
            return self.try_read_plain(buffer);
        }
        let mut plain = [0; 8 << 10];
        let room = plain.len().min(buffer.capacity() - buffer.len());
        let count = self.try_read_slice(&mut plain[..room])?;
        buffer.extend_from_slice(&plain[..count]);
        Ok(count)
    }

    fn try_read_slice(&self, out: &mut [u8]) -> io::Result<usize> {
        let Some(tls) = &self.tls else { return self.stream.try_read(out) };
        loop {
            match tls.borrow_mut().reader().read(out) {
                Err(error) if error.kind() == ErrorKind::WouldBlock => {}
                read => return read,
            }
            if self.take_ciphertext()? == 0 {
                return Ok(0);
            }
            self.try_flush()?;
        }
    }

    /// Reads from a plaintext connection. A short read means that the socket is drained, so this
    /// clears its readiness flag to save a system call. No wake-up is lost, because new data raises
    /// a new event and only this thread handles events.
    fn try_read_plain(&self, buffer: &mut BytesMut) -> io::Result<usize> {
        let room = buffer.capacity() - buffer.len();
        let count = self.stream.try_read_buf(buffer)?;
        if (1..room).contains(&count) {
            let empty = || Err::<(), _>(ErrorKind::WouldBlock.into());
            let _ = self.stream.try_io(Interest::READABLE, empty);
        }
        Ok(count)
    }

    /// Writes as much as possible without blocking.
    pub(crate) fn try_write(&self, bytes: &[u8]) -> io::Result<usize> {
        match self.tls {
            None => self.stream.try_write(bytes),
            Some(_) => self.try_write_vectored(&[IoSlice::new(bytes)]),
        }
    }

    /// Like `try_write`, but writes several buffers in order.
    pub fn try_write_vectored(&self, parts: &[IoSlice<'_>]) -> io::Result<usize> {
        let Some(tls) = &self.tls else { return self.stream.try_write_vectored(parts) };
        if !self.try_flush()? {
            return Err(ErrorKind::WouldBlock.into());
        }
        let written = tls.borrow_mut().writer().write_vectored(parts)?;
        self.try_flush()?;
        Ok(written)
    }

    /// Writes the output that the TLS layer has buffered. Returns whether all of it was written.
    pub fn try_flush(&self) -> io::Result<bool> {
        let Some(tls) = &self.tls else { return Ok(true) };
        let mut tls = tls.borrow_mut();
        while tls.wants_write() {
            match tls.write_tls(&mut NonBlocking(&self.stream)) {
                Ok(_) => {}
                Err(error) if error.kind() == ErrorKind::WouldBlock => return Ok(false),
                Err(error) => return Err(error),
            }
        }
        Ok(true)
    }

    /// Reads until the buffer is full.
    pub async fn read_exact(&self, out: &mut [u8]) -> io::Result<()> {
        let mut filled = 0;
        while filled < out.len() {
            match self.try_read_slice(&mut out[filled..]) {
                Ok(0) => return Err(ErrorKind::UnexpectedEof.into()),
                Ok(count) => filled += count,
                Err(error) if error.kind() == ErrorKind::WouldBlock => self.readable().await?,
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    /// Writes all of `bytes`, waiting for the socket as needed.
    pub async fn write_all(&self, mut bytes: &[u8]) -> io::Result<()> {
        loop {
            match self.try_write(bytes) {
                Ok(written) => bytes = &bytes[written..],
                Err(error) if error.kind() == ErrorKind::WouldBlock => {}
                Err(error) => return Err(error),
            }
            if bytes.is_empty() && self.try_flush()? {
                return Ok(());
            }
            self.writable().await?;
        }
    }

    /// Queues a TLS `close_notify` alert, which the next flush sends.
    pub(crate) fn close_notify(&self) {
        if let Some(tls) = &self.tls {
            tls.borrow_mut().send_close_notify();
            let _ = self.try_flush();
        }
    }

    fn take_ciphertext(&self) -> io::Result<usize> {
        let Some(tls) = &self.tls else { return Ok(0) };
        let mut tls = tls.borrow_mut();
        let count = tls.read_tls(&mut NonBlocking(&self.stream))?;
        tls.process_new_packets().map_err(|error| io::Error::new(ErrorKind::InvalidData, error))?;
        Ok(count)
    }
}

/// Adapts the socket to `Read` and `Write`, for rustls.
struct NonBlocking<'a>(&'a TcpStream);

impl Read for NonBlocking<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.0.try_read(buffer)
    }
}

impl Write for NonBlocking<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.try_write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use std::rc::Rc;

    use super::*;
    use crate::tls::ClientCertificate;
    use crate::tls::subject;
    use crate::tls::tests::Authority;
    use crate::tls::tests::client;
    use crate::tls::tests::server;

    /// Runs both ends of a connection on one thread, and returns their results.
    pub(crate) fn both<A, B>(
        dialled: impl AsyncFnOnce(TcpStream) -> A,
        dials: impl AsyncFnOnce(TcpStream) -> B,
    ) -> (A, B) {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        runtime.block_on(async {
            let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
            let address = listener.local_addr().unwrap();
            tokio::join!(async { dialled(listener.accept().await.unwrap().0).await }, async {
                dials(TcpStream::connect(address).await.unwrap()).await
            },)
        })
    }

    fn name() -> ServerName<'static> {
        "127.0.0.1".try_into().unwrap()
    }

    async fn read_all(channel: &Channel) -> Vec<u8> {
        let mut all = BytesMut::new();
        loop {
            all.reserve(8 << 10);
            match channel.try_read(&mut all) {
                Ok(0) => return all.to_vec(),
                Ok(_) => {}
                Err(error) if error.kind() == ErrorKind::WouldBlock => {
                    channel.readable().await.unwrap();
                }
                Err(error) => panic!("{error}"),
            }
        }
    }

    /// RPC-8: a transfer larger than any buffer arrives intact, and the peer is identified.
    #[test]
    fn megabytes_pass_through_tls_and_the_peer_is_known() {
        let authority = Authority::new();
        let server = server(&authority, ClientCertificate::Need);
        let client = client(&authority);
        let sent: Vec<u8> = (0..3_000_000_u32).map(|i| (i % 251) as u8).collect();
        let (received, _) = both(
            async |stream| {
                let channel = Channel::accept(stream, server).await.unwrap();
                assert_eq!(
                    subject(&channel.peer_certificate().unwrap()).as_deref(),
                    Some("CN=client,O=Quorate\\, tests")
                );
                read_all(&channel).await
            },
            async |stream| {
                let channel = Channel::connect(stream, client, name()).await.unwrap();
                let channel = Rc::new(channel);
                let outbox = crate::net::Outbox::start_alone(channel.clone(), usize::MAX);
                outbox.push(&sent);
                outbox.close();
                outbox.flush();
                outbox.write_late().await;
                // Keep the channel open. Closing it with unread session tickets would reset the
                // connection and drop data in flight.
                channel
            },
        );
        assert_eq!(received.len(), sent.len());
        assert!(received == sent);
    }

    /// RPC-8: the handshake fails if the client has no certificate, has a certificate from another
    /// CA, or does not use TLS.
    #[test]
    fn untrusted_and_plaintext_clients_fail_the_handshake() {
        let (ours, theirs) = (Authority::new(), Authority::new());
        for (need, dials, taken) in [
            (ClientCertificate::Need, client(&ours), true),
            (ClientCertificate::Need, crate::tls::tests::client_without_certificate(&ours), false),
            (ClientCertificate::Want, crate::tls::tests::client_without_certificate(&ours), true),
            (ClientCertificate::None, crate::tls::tests::client_without_certificate(&ours), true),
            (ClientCertificate::Need, crate::tls::tests::client_of(&theirs, &ours), false),
        ] {
            let server = server(&ours, need);
            let (accepted, _) = both(
                async |stream| Channel::accept(stream, server).await.is_ok(),
                async |stream| Channel::connect(stream, dials, name()).await.is_ok(),
            );
            assert_eq!(accepted, taken, "{need:?}");
        }
        let server = server(&ours, ClientCertificate::None);
        let (accepted, _) = both(
            async |stream| Channel::accept(stream, server).await.map(drop),
            async |stream| {
                stream.writable().await.unwrap();
                let _ = stream.try_write(b"ruok and more than a record's head");
                stream
            },
        );
        assert_eq!(accepted.unwrap_err().kind(), ErrorKind::InvalidData);
    }
}
