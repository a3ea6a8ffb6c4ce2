//! A non-blocking connection, in plaintext or with TLS. Callers wait with [`Channel::readable`] and
//! [`Channel::writable`].
//!
//! When TLS is enabled, the channel passes data between the socket and the rustls state machine.
//! TLS control messages (key updates) are sent with the next write or read.

use std::cell::{Cell, OnceCell, RefCell};
use std::io::{self, ErrorKind, IoSlice, Write};
use std::os::fd::{AsFd, OwnedFd};
use std::sync::{Arc, Weak};

use bytes::{BufMut, BytesMut};
use rustls::pki_types::{CertificateDer, ServerName};
use rustls::{ClientConfig, Connection, ServerConfig};
use tokio::net::TcpStream;
use tokio_rustls::{TlsAcceptor, TlsConnector};

use super::Stream;
use super::reading::{read_plain, read_tls};

/// The number of bytes that the TLS layer may buffer while the socket's send buffer is full.
const TLS_BUFFER_BYTES: usize = 64 << 10;

/// A connection.
#[derive(Debug)]
pub struct Channel {
    stream: TcpStream,
    tls: Option<RefCell<Connection>>,
    /// A duplicate of the socket's descriptor, which lives as long as the connection.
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

    /// Whether the connection is encrypted.
    pub fn has_tls(&self) -> bool {
        self.tls.is_some()
    }

    /// Whether the TLS layer holds input, so that a read succeeds even if the socket is not readable.
    pub fn may_hold_more(&self) -> bool {
        self.tls.as_ref().is_some_and(|tls| !tls.borrow().wants_read())
    }

    /// The underlying socket, for access to socket options.
    pub fn socket(&self) -> &TcpStream {
        &self.stream
    }

    /// Returns a weak handle that can shut the socket down, even after the connection has moved to another
    /// thread or process.
    pub(crate) fn share(&self) -> io::Result<Weak<OwnedFd>> {
        let copy = self.stream.as_fd().try_clone_to_owned()?;
        Ok(Arc::downgrade(self.shared.get_or_init(|| Arc::new(copy))))
    }

    /// Returns a strong reference that keeps the handles from [`Self::share`] valid after the channel is
    /// dropped.
    pub(crate) fn shared(&self) -> Option<Arc<OwnedFd>> {
        self.shared.get().cloned()
    }

    /// Returns the socket, and drops the TLS session without sending `close_notify`.
    pub(crate) fn into_socket(self) -> TcpStream {
        self.stream
    }

    /// Whether the TLS handshake has chosen this application protocol.
    pub(crate) fn has_protocol(&self, protocol: &[u8]) -> bool {
        self.tls.as_ref().is_some_and(|tls| tls.borrow().alpn_protocol() == Some(protocol))
    }

    /// A secret that only the two ends of the TLS session know.
    pub(crate) fn export_key(&self, label: &[u8]) -> io::Result<[u8; 32]> {
        let tls = self.tls.as_ref().ok_or(ErrorKind::InvalidInput)?.borrow();
        tls.export_keying_material([0; 32], label, None).map_err(io::Error::other)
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
    /// `WouldBlock` if no data is available. Do not wait for [`readable`](Self::readable) while the
    /// channel [may hold more](Self::may_hold_more).
    pub fn try_read(&self, buffer: &mut BytesMut) -> io::Result<usize> {
        let Some(tls) = &self.tls else { return read_plain(&self.stream, buffer) };
        let room = buffer.capacity() - buffer.len();
        self.try_decrypt(tls, &mut buffer.limit(room))
    }

    /// Like [`Self::try_read`], and safe on any thread.
    pub fn try_read_slice(&self, mut out: &mut [u8]) -> io::Result<usize> {
        let Some(tls) = &self.tls else { return self.stream.try_read(out) };
        self.try_decrypt(tls, &mut out)
    }

    fn try_decrypt(&self, tls: &RefCell<Connection>, out: &mut dyn BufMut) -> io::Result<usize> {
        let read = match &mut *tls.borrow_mut() {
            Connection::Client(tls) => read_tls(&self.stream, tls, out),
            Connection::Server(tls) => read_tls(&self.stream, tls, out),
        };
        // Ignore a failure here, because the next write reports it.
        _ = self.try_flush();
        read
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

    /// Like `try_write`, for packets with a four-byte length prefix. A TLS record never spans two packets.
    /// `left` carries the number of unwritten bytes of a partly written packet from call to call.
    pub(super) fn try_write_packets(&self, bytes: &[u8], left: &Cell<usize>) -> io::Result<usize> {
        let Some(tls) = &self.tls else { return self.stream.try_write(bytes) };
        if !self.try_flush()? {
            return Err(ErrorKind::WouldBlock.into());
        }
        let mut rest = bytes;
        while !rest.is_empty() {
            let packet = match (left.get(), rest.first_chunk()) {
                (0, Some(length)) => 4 + u32::from_be_bytes(*length) as usize,
                (0, None) => rest.len(),
                (left, _) => left,
            };
            let written = tls.borrow_mut().writer().write(&rest[..packet.min(rest.len())])?;
            rest = &rest[written..];
            left.set(packet - written);
            if written < packet {
                break;
            }
        }
        self.try_flush()?;
        Ok(bytes.len() - rest.len())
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
}

/// Adapts the socket to `Write`, for rustls.
struct NonBlocking<'a>(&'a TcpStream);

impl Write for NonBlocking<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.try_write(bytes)
    }

    /// Without this, each TLS record would take a system call and a packet of its own.
    fn write_vectored(&mut self, records: &[IoSlice<'_>]) -> io::Result<usize> {
        match records {
            [record] => self.write(record),
            _ => self.0.try_write_vectored(records),
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use std::rc::Rc;

    use quorate_contracts::Random;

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
                let outbox = crate::net::Outbox::without_writer(channel.clone(), usize::MAX);
                outbox.push(&sent);
                outbox.close();
                outbox.flush();
                outbox.run_writer().await;
                // Keep the channel open. Closing it with unread session tickets would reset the
                // connection and drop data in flight.
                channel
            },
        );
        assert_eq!(received.len(), sent.len());
        assert!(received == sent);
    }

    /// Combines many record sizes and read sizes, including reads that leave part of a record buffered in the
    /// TLS layer.
    #[test]
    fn a_reader_that_waits_only_for_an_empty_channel_gets_every_byte() {
        let authority = Authority::new();
        let sent: Vec<u8> = (0..2_000_000_u32).map(|i| (i % 251) as u8).collect();
        let size =
            |random: &mut Random| 1 + random.below(100_000) as usize / (1 << random.below(12));
        for seed in 0..10 {
            let server = server(&authority, ClientCertificate::Need);
            let (received, _) = both(
                async |stream| {
                    let channel = Channel::accept(stream, server).await.unwrap();
                    let mut random = Random::new(seed);
                    let mut all = Vec::new();
                    while all.len() < sent.len() {
                        if !channel.may_hold_more() {
                            channel.readable().await.unwrap();
                        }
                        let mut buffer = BytesMut::with_capacity(size(&mut random));
                        let room = buffer.capacity();
                        match channel.try_read(&mut buffer) {
                            Ok(count) => {
                                assert!(count == buffer.len() && (1..=room).contains(&count))
                            }
                            Err(error) => {
                                assert_eq!(error.kind(), ErrorKind::WouldBlock, "{error}")
                            }
                        }
                        all.extend_from_slice(&buffer);
                    }
                    all
                },
                async |stream| {
                    let channel =
                        Channel::connect(stream, client(&authority), name()).await.unwrap();
                    let mut random = Random::new(!seed);
                    let mut unsent = &sent[..];
                    while !unsent.is_empty() {
                        let (part, rest) = unsent.split_at(size(&mut random).min(unsent.len()));
                        channel.write_all(part).await.unwrap();
                        unsent = rest;
                        if random.below(4) == 0 {
                            tokio::task::yield_now().await;
                        }
                    }
                    channel
                },
            );
            assert!(received == sent, "seed {seed}");
        }
    }

    /// RPC-8: the handshake fails if the client has no certificate, has a certificate from another
    /// CA, or does not use TLS.
    #[test]
    fn untrusted_and_plaintext_clients_fail_the_handshake() {
        let ours = Authority::new();
        let theirs = Authority::new();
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
