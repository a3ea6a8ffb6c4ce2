//! An edge's listening socket, and the connections that the edge proxies.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, ErrorKind, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::time::Duration;

use quorate_contracts::Time;
use quorate_machine::WINDOW_BYTES;
use quorate_owner::{look_up, search};
use quorate_replication::{CONNECTIONS_MAX, Edge, Socket};
use rustix::event::epoll::EventFlags;
use rustix::net::{Shutdown, shutdown, sockopt};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

use super::tls::{Certificate, Session};
use crate::stream::Stream;
use crate::system::{Poller, Token, now};

const REFUSAL_LOG_INTERVAL: Duration = Duration::from_secs(10);
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
/// Beyond this number, a new handshake displaces the oldest.
const HANDSHAKES_MAX: usize = 1024;

/// A client's address, and the address to which it has connected.
type Ends = (SocketAddr, SocketAddr);

/// A client whose TLS handshake is in progress. The guest does not see it yet.
struct Handshake {
    stream: Stream,
    session: Session,
    ends: Ends,
    deadline: Time,
}

/// The header of version 1 of HAProxy's PROXY protocol.
fn proxy_header((client, own): Ends) -> String {
    let [from, to] = [client, own].map(|it| it.ip().to_canonical());
    let family = if from.is_ipv4() { 4 } else { 6 };
    format!("PROXY TCP{family} {from} {to} {} {}\r\n", client.port(), own.port())
}

pub(super) struct Sockets {
    pub(super) certificate: Option<Certificate>,
    pub(super) tells_addresses: bool,
    pub(super) proxy_protocol: bool,
    pub(super) is_owner_only: bool,
    /// When the next refusal of another Unix user may be logged.
    next_refusal_log: Time,
    handshakes: BTreeMap<u64, Handshake>,
    last_handshake: u64,
    sessions: BTreeMap<Socket, Session>,
    poller: Poller,
    listener: TcpListener,
    /// The epoll interest for the listener. It is empty while the process is out of file
    /// descriptors.
    accepting: EventFlags,
    streams: BTreeMap<Socket, Stream>,
    unflushed: BTreeSet<Socket>,
    buffer: Vec<u8>,
}

impl Sockets {
    pub(super) fn listen(address: SocketAddr, poller: Poller) -> io::Result<Self> {
        let maximum = getrlimit(Resource::Nofile).maximum;
        _ = setrlimit(Resource::Nofile, Rlimit { current: maximum, maximum });
        let listener = TcpListener::bind(address).map_err(|error| {
            io::Error::new(error.kind(), format!("cannot listen on {address}: {error}"))
        })?;
        rustix::net::listen(&listener, CONNECTIONS_MAX as i32)?;
        listener.set_nonblocking(true)?;
        let (streams, unflushed) = Default::default();
        Ok(Self {
            certificate: None,
            tells_addresses: false,
            proxy_protocol: false,
            is_owner_only: false,
            next_refusal_log: Time::ZERO,
            handshakes: BTreeMap::new(),
            last_handshake: 0,
            sessions: BTreeMap::new(),
            poller,
            listener,
            accepting: EventFlags::empty(),
            streams,
            unflushed,
            buffer: vec![0; WINDOW_BYTES],
        })
    }

    pub(super) fn tick(&mut self) {
        let now = now();
        self.handshakes.retain(|_, handshake| now < handshake.deadline);
        self.set_accepting(EventFlags::IN);
    }

    fn set_accepting(&mut self, flags: EventFlags) {
        if self.poller.change(&self.listener, Token::Listener, self.accepting, flags).is_ok() {
            self.accepting = flags;
        }
    }

    pub(super) fn accept(&mut self, edge: &mut Edge) {
        match self.listener.accept() {
            Ok((stream, client)) => _ = self.admit(edge, stream, client),
            Err(error)
                if matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::ConnectionAborted) => {
            }
            Err(_) => self.set_accepting(EventFlags::empty()),
        }
    }

    fn admit(&mut self, edge: &mut Edge, stream: TcpStream, client: SocketAddr) -> io::Result<()> {
        let ends = (client, stream.local_addr()?);
        if self.is_owner_only && !self.is_from_owner(ends) {
            return Ok(());
        }
        let Some(certificate) = &mut self.certificate else {
            self.add(edge, Some(ends), |poller, token| Stream::new(stream.into(), poller, token));
            return Ok(());
        };
        if self.handshakes.len() >= HANDSHAKES_MAX {
            self.handshakes.pop_first();
        }
        self.last_handshake += 1;
        let stream =
            Stream::new(stream.into(), &self.poller, Token::Handshake(self.last_handshake))?;
        let session = Session::new(certificate.current()?)?;
        let deadline = now() + HANDSHAKE_TIMEOUT;
        self.handshakes.insert(self.last_handshake, Handshake { stream, session, ends, deadline });
        Ok(())
    }

    /// Whether a connection is from this Unix user or root. A refusal is logged, because the client
    /// only sees its connection close.
    fn is_from_owner(&mut self, (client, server): (SocketAddr, SocketAddr)) -> bool {
        let socket = look_up(client, server).or_else(|| search(client, server));
        if socket.is_some_and(quorate_owner::Socket::is_trusted) {
            return true;
        }
        if let Some(quorate_owner::Socket::Open { uid }) = socket
            && now() >= self.next_refusal_log
        {
            self.next_refusal_log = now() + REFUSAL_LOG_INTERVAL;
            // The node's log is this process's standard error.
            let line = format!(
                "a guest refused a connection that is not from this Unix user or root; \
                 `quorate up --trust-local-users` admits all uid={uid} port={}\n",
                server.port()
            );
            _ = io::stderr().write_all(line.as_bytes());
        }
        false
    }

    pub(super) fn advance_handshake(&mut self, edge: &mut Edge, number: u64) -> Option<()> {
        let mut handshake = self.handshakes.remove(&number)?;
        if !handshake.session.advance_handshake(&mut handshake.stream).ok()? {
            self.handshakes.insert(number, handshake);
            return None;
        }
        let Handshake { mut stream, session, ends, .. } = handshake;
        let socket =
            self.add(edge, Some(ends), |_, token| stream.set_token(token).map(|()| stream))?;
        self.sessions.insert(socket, session);
        self.ready(edge, socket);
        Some(())
    }

    pub(super) fn add_upstream(&mut self, edge: &mut Edge, stream: TcpStream) {
        self.add(edge, None, |poller, token| Stream::new(stream.into(), poller, token));
    }

    fn add(
        &mut self,
        edge: &mut Edge,
        client: Option<Ends>,
        register: impl FnOnce(&Poller, Token) -> io::Result<Stream>,
    ) -> Option<Socket> {
        let peer = if self.tells_addresses { client.map(|ends| ends.0.into()) } else { None };
        let header = if self.proxy_protocol { client.map(proxy_header) } else { None };
        let socket =
            (self.streams.len() < CONNECTIONS_MAX).then(|| edge.open(client.is_none(), peer))?;
        let stream = register(&self.poller, Token::Socket(socket))
            .inspect_err(|_| edge.forget(socket))
            .ok()?;
        _ = sockopt::set_socket_keepalive(&stream.fd, true);
        self.streams.insert(socket, stream);
        header.iter().for_each(|header| edge.read(socket, header.as_bytes()));
        Some(socket)
    }

    pub(super) fn ready(&mut self, edge: &mut Edge, socket: Socket) {
        if self.read(edge, socket).is_err() {
            self.abort(edge, socket);
        }
    }

    /// Reads as much as the window allows.
    fn read(&mut self, edge: &mut Edge, socket: Socket) -> io::Result<()> {
        let Some(stream) = self.streams.get_mut(&socket) else { return Ok(()) };
        if let Some(session) = self.sessions.get_mut(&socket) {
            while let room @ 1.. = edge.room(socket)
                && let Some(bytes) = session.read(stream, &mut self.buffer[..room])?
            {
                edge.read(socket, bytes);
            }
        } else if let room @ 1.. = edge.room(socket)
            && let Some(bytes) = stream.read(&mut self.buffer[..room])?
        {
            edge.read(socket, bytes);
        }
        self.unflushed.extend((stream.backlog() > 0).then_some(socket));
        stream.watch(EventFlags::IN, edge.room(socket) > 0)
    }

    pub(super) fn write(&mut self, socket: Socket, bytes: &[u8]) {
        self.streams.entry(socket).and_modify(|stream| match self.sessions.get_mut(&socket) {
            Some(session) => session.write(stream, bytes),
            None => stream.output.extend_from_slice(bytes),
        });
        self.unflushed.insert(socket);
    }

    pub(super) fn flush(&mut self, edge: &mut Edge) {
        while let Some(socket) = self.unflushed.pop_first() {
            let flush = |stream: &mut Stream| match self.sessions.get_mut(&socket) {
                Some(session) => session.flush(stream),
                None => stream.flush(),
            };
            match self.streams.get_mut(&socket).map(flush) {
                Some(Ok(count)) => edge.written(socket, count),
                _ => self.abort(edge, socket),
            }
        }
    }

    pub(super) fn finish(&mut self, socket: Socket) {
        self.streams.entry(socket).and_modify(|stream| match self.sessions.get_mut(&socket) {
            Some(session) => session.close(stream),
            None => _ = shutdown(&stream.fd, Shutdown::Write),
        });
    }

    pub(super) fn release(&mut self, socket: Socket) {
        if let (Some(mut stream), Some(mut session)) =
            (self.streams.remove(&socket), self.sessions.remove(&socket))
        {
            session.close(&mut stream);
        }
    }

    /// Resets the connection, so that the client cannot mistake a broken stream for a complete one.
    pub(super) fn abort(&mut self, edge: &mut Edge, socket: Socket) {
        self.sessions.remove(&socket);
        if let Some(stream) = self.streams.remove(&socket) {
            _ = sockopt::set_socket_linger(&stream.fd, Some(Duration::ZERO));
        }
        edge.forget(socket);
    }
}
