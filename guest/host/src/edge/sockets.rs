//! An edge's listening socket, and the connections that the edge proxies.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, ErrorKind};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::time::Duration;

use quorate_machine::WINDOW_BYTES;
use quorate_replication::{CONNECTIONS_MAX, Edge, Socket};
use rustix::event::epoll::EventFlags;
use rustix::net::{Shutdown, shutdown, sockopt};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

use crate::stream::Stream;
use crate::system::{Poller, Token};

pub(super) struct Sockets {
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
            poller,
            listener,
            accepting: EventFlags::empty(),
            streams,
            unflushed,
            buffer: vec![0; WINDOW_BYTES],
        })
    }

    pub(super) fn set_accepting(&mut self, flags: EventFlags) {
        if self.poller.change(&self.listener, Token::Listener, self.accepting, flags).is_ok() {
            self.accepting = flags;
        }
    }

    pub(super) fn accept(&mut self, edge: &mut Edge) {
        match self.listener.accept() {
            Ok((stream, _)) => self.add(edge, stream, false),
            Err(error)
                if matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::ConnectionAborted) => {
            }
            Err(_) => self.set_accepting(EventFlags::empty()),
        }
    }

    pub(super) fn add(&mut self, edge: &mut Edge, stream: TcpStream, is_upstream: bool) {
        if self.streams.len() >= CONNECTIONS_MAX {
            return;
        }
        _ = sockopt::set_socket_keepalive(&stream, true);
        let socket = edge.open(is_upstream);
        match Stream::new(stream.into(), &self.poller, Token::Socket(socket)) {
            Ok(stream) => _ = self.streams.insert(socket, stream),
            Err(_) => edge.forget(socket),
        }
    }

    /// Reads as much as the window allows.
    pub(super) fn ready(&mut self, edge: &mut Edge, socket: Socket) {
        let Some(stream) = self.streams.get_mut(&socket) else { return };
        self.unflushed.extend((stream.backlog() > 0).then_some(socket));
        let read = match edge.room(socket) {
            0 => Ok(None),
            room => stream.read(&mut self.buffer[..room]),
        };
        if let Ok(Some(bytes)) = read {
            edge.read(socket, bytes);
        }
        if read.is_err() || stream.watch(EventFlags::IN, edge.room(socket) > 0).is_err() {
            self.abort(edge, socket);
        }
    }

    pub(super) fn write(&mut self, socket: Socket, bytes: &[u8]) {
        self.streams.entry(socket).and_modify(|stream| stream.output.extend_from_slice(bytes));
        self.unflushed.insert(socket);
    }

    pub(super) fn flush(&mut self, edge: &mut Edge) {
        while let Some(socket) = self.unflushed.pop_first() {
            match self.streams.get_mut(&socket).map(Stream::flush) {
                Some(Ok(count)) => edge.written(socket, count),
                _ => self.abort(edge, socket),
            }
        }
    }

    pub(super) fn finish(&mut self, socket: Socket) {
        self.streams.entry(socket).and_modify(|stream| _ = shutdown(&stream.fd, Shutdown::Write));
    }

    pub(super) fn release(&mut self, socket: Socket) {
        self.streams.remove(&socket);
    }

    /// Resets the connection, so that the client cannot mistake a broken stream for a complete one.
    pub(super) fn abort(&mut self, edge: &mut Edge, socket: Socket) {
        if let Some(stream) = self.streams.remove(&socket) {
            _ = sockopt::set_socket_linger(&stream.fd, Some(Duration::ZERO));
        }
        edge.forget(socket);
    }
}
