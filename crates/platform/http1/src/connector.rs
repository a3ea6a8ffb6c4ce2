//! Opens connections for `ureq` with our TLS settings, and moves their bytes.

use std::io::{self, ErrorKind, Read, Write};
use std::net::{TcpStream, ToSocketAddrs};
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use rustix::io::Errno;
use rustix::net::{RecvFlags, recv};
use ureq::config::Config;
use ureq::http::{Response, Uri};
use ureq::unversioned::resolver::{ResolvedSocketAddrs, Resolver};
use ureq::unversioned::transport::{
    Buffers, ConnectionDetails, Connector, LazyBuffers, NextTimeout, Transport,
};
use ureq::{Body, Error, Timeout};

use crate::{BUFFER_BYTES, SendError, Tls, Wire, agent, malformed, through, uninterrupted};

/// The kernel accepts connections even for a process that hangs, so the handshake gets less time than
/// a slow request may need.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
/// A request up to this size is sent in one write.
const HELD_BYTES_MAX: usize = 32 << 10;

/// Wraps each connection after its handshake.
pub trait Layer: std::fmt::Debug + Send + Sync {
    /// Returns the wrapped connection, which the client uses in place of `wire`.
    fn wrap(&self, wire: Box<dyn Wire>) -> Box<dyn Wire>;
}

/// How to reach a server.
#[derive(Debug)]
pub struct Server {
    /// `HOST:PORT`. The name is resolved for each new connection.
    pub address: String,
    /// TLS settings, or `None` for plaintext.
    pub tls: Option<Tls>,
    /// The connect timeout for each address that the name resolves to.
    pub connect_timeout: Duration,
    /// A read or write fails with `WouldBlock` if it makes no progress for this long.
    pub timeout: Duration,
    /// An optional wrapper for each connection.
    pub layer: Option<Box<dyn Layer>>,
}

impl Server {
    /// A server without TLS.
    pub fn new(address: impl ToString, connect_timeout: Duration, timeout: Duration) -> Self {
        Self { address: address.to_string(), tls: None, connect_timeout, timeout, layer: None }
    }

    /// Connects to the first address that accepts.
    pub fn connect(&self) -> io::Result<TcpStream> {
        let mut socket = Err(io::Error::other("the name has no address"));
        for address in self.address.to_socket_addrs()? {
            socket = socket.or_else(|_| TcpStream::connect_timeout(&address, self.connect_timeout));
        }
        socket
    }
}

/// A resolver that leaves DNS lookups to [`Server::connect`]. `ureq` would otherwise resolve the name for
/// each request, before it tries its connection pool.
#[derive(Debug)]
pub(crate) struct NoLookup;

impl Resolver for NoLookup {
    fn resolve(&self, _: &Uri, _: &Config, _: NextTimeout) -> Result<ResolvedSocketAddrs, Error> {
        Ok(self.empty())
    }
}

#[derive(Debug)]
pub(crate) struct Dialler {
    server: Server,
    first: Mutex<Option<TcpStream>>,
}

impl Dialler {
    pub(crate) fn new(server: Server, first: Option<TcpStream>) -> Self {
        Self { server, first: Mutex::new(first) }
    }

    /// Connects to the server. This also completes the TLS handshake, so that its failure is not mistaken for
    /// an unknown outcome.
    fn dial(&self) -> io::Result<HttpTransport> {
        let Server { address, tls, timeout, layer, .. } = &self.server;
        let first = self.first.lock().unwrap_or_else(PoisonError::into_inner).take();
        let socket = first.map_or_else(|| self.server.connect(), Ok)?;
        socket.set_nodelay(true)?;
        socket.set_write_timeout(Some(*timeout))?;
        socket.set_read_timeout(Some(HANDSHAKE_TIMEOUT.min(*timeout)))?;
        let mut wire = through(tls.as_ref(), address, socket.try_clone()?)?;
        wire.flush()?;
        socket.set_read_timeout(Some(*timeout))?;
        Ok(HttpTransport::new(layer.iter().fold(wire, |wire, it| it.wrap(wire)), Some(socket)))
    }
}

impl Connector for Dialler {
    type Out = HttpTransport;

    fn connect(
        &self,
        _: &ConnectionDetails<'_>,
        _: Option<()>,
    ) -> Result<Option<HttpTransport>, Error> {
        Ok(Some(self.dial().map_err(SendError::NotSent)?))
    }
}

/// The bytes that the server sent before a write failed. The server may have refused the request and closed
/// the connection, but `ureq` reads nothing after a failed write.
#[derive(Debug, thiserror::Error)]
#[error("{cause}")]
pub(crate) struct EarlyReply {
    cause: io::Error,
    received: Vec<u8>,
}

impl EarlyReply {
    /// Parses the received bytes, by replaying them to `ureq` as the reply to a dummy request.
    pub(crate) fn parse(self) -> Result<Response<Body>, SendError> {
        let reply = agent(Recorded(self.received)).get("http://server/").call();
        reply.map_err(|_| SendError::Unknown(self.cause))
    }
}

#[derive(Debug)]
struct Recorded(Vec<u8>);

impl Connector for Recorded {
    type Out = HttpTransport;

    fn connect(
        &self,
        _: &ConnectionDetails<'_>,
        _: Option<()>,
    ) -> Result<Option<HttpTransport>, Error> {
        let mut link = HttpTransport::new(Box::new(io::empty()), None);
        let count = self.0.as_slice().read(link.buffers.input_append_buf())?;
        link.buffers.input_appended(count);
        Ok(Some(link))
    }
}

/// A connection.
#[derive(Debug)]
pub(crate) struct HttpTransport {
    /// The connection. The mutex is only there to make this type `Sync`.
    wire: Mutex<Box<dyn Wire>>,
    socket: Option<TcpStream>,
    buffers: LazyBuffers,
    /// Buffered output. `ureq` writes a head and its body separately, and this joins them into one write.
    held: Vec<u8>,
    /// The bytes of this response's heads. `ureq` limits each head, but not the number of interim ones.
    head_bytes: usize,
}

impl HttpTransport {
    fn new(wire: Box<dyn Wire>, socket: Option<TcpStream>) -> Self {
        let buffers = LazyBuffers::new(BUFFER_BYTES, BUFFER_BYTES);
        Self { wire: Mutex::new(wire), socket, buffers, held: Vec::new(), head_bytes: 0 }
    }

    /// Writes the held bytes, and then the start of the output buffer.
    fn write(&mut self, amount: usize) -> Result<(), Error> {
        let wire = self.wire.get_mut().unwrap_or_else(PoisonError::into_inner);
        let parts = [&self.held[..], &self.buffers.output()[..amount]];
        let written = parts.iter().try_for_each(|it| wire.write_all(it));
        self.held.clear();
        match written.and_then(|()| wire.flush()) {
            Ok(()) => Ok(()),
            Err(cause) if cause.kind() == ErrorKind::WouldBlock => {
                Err(SendError::Unknown(cause).into())
            }
            Err(cause) => {
                let mut received = Vec::new();
                _ = wire.take(BUFFER_BYTES as u64).read_to_end(&mut received);
                Err(Error::Other(Box::new(EarlyReply { cause, received })))
            }
        }
    }
}

impl Transport for HttpTransport {
    fn buffers(&mut self) -> &mut dyn Buffers {
        &mut self.buffers
    }

    fn transmit_output(&mut self, amount: usize, _: NextTimeout) -> Result<(), Error> {
        self.head_bytes = 0;
        if self.held.len() + amount > HELD_BYTES_MAX {
            return self.write(amount);
        }
        self.held.extend_from_slice(&self.buffers.output()[..amount]);
        Ok(())
    }

    fn await_input(&mut self, timeout: NextTimeout) -> Result<bool, Error> {
        if !self.held.is_empty() {
            self.write(0)?;
        }
        let is_head = timeout.reason == Timeout::RecvResponse;
        if is_head && self.head_bytes >= BUFFER_BYTES {
            return Err(SendError::Unknown(malformed()).into());
        }
        let wire = self.wire.get_mut().unwrap_or_else(PoisonError::into_inner);
        let input = self.buffers.input_append_buf();
        // Wrap the error, because `ureq` would treat a reset in an `Error::Io` as the normal end of a body.
        let count = uninterrupted(|| wire.read(input)).map_err(SendError::Unknown)?;
        self.buffers.input_appended(count);
        self.head_bytes += if is_head { count } else { 0 };
        Ok(count > 0)
    }

    /// Whether an idle connection can be reused. That is so if a read would block: there is neither data nor
    /// an EOF.
    fn is_open(&mut self) -> bool {
        let peek = |socket| recv(socket, &mut [0_u8; 1], RecvFlags::PEEK | RecvFlags::DONTWAIT);
        self.socket.as_ref().is_some_and(|it| peek(it).is_err_and(|error| error == Errno::AGAIN))
    }
}
