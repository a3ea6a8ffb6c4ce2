//! Converts a guest's outputs into system calls, and socket input into events.

use std::collections::BTreeMap;
use std::io::{self, Write};
use std::mem::MaybeUninit;
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::os::fd::OwnedFd;
use std::time::{Duration, Instant};

use quorate_machine::{ConnectionId, Event, Output, WINDOW_BYTES};
use rustix::event::epoll::{self, CreateFlags, EventData, EventFlags};

use super::connection::Connection;

const LISTENER: u64 = 0;
const DIAL_INTERVAL: Duration = Duration::from_millis(250);
/// How long clients have to read the last output of a guest that has ended.
const DRAIN_TIME: Duration = Duration::from_secs(5);
const WAIT_MAX: Duration = Duration::from_secs(3600);

pub(super) struct Sockets {
    epoll: OwnedFd,
    listener: TcpListener,
    upstream: Option<SocketAddr>,
    next_dial: Option<Instant>,
    connections: BTreeMap<ConnectionId, Connection>,
    last_id: u64,
    buffer: Vec<u8>,
    events: Vec<Event>,
}

impl Sockets {
    pub(super) fn new(listener: TcpListener, upstream: Option<SocketAddr>) -> io::Result<Self> {
        let epoll = epoll::create(CreateFlags::CLOEXEC)?;
        listener.set_nonblocking(true)?;
        // Edge-triggered, so that running out of descriptors does not cause a busy loop.
        epoll::add(
            &epoll,
            &listener,
            EventData::new_u64(LISTENER),
            EventFlags::IN | EventFlags::ET,
        )?;
        let connections = BTreeMap::new();
        let buffer = vec![0; WINDOW_BYTES];
        let events = Vec::new();
        Ok(Self {
            epoll,
            listener,
            upstream,
            next_dial: None,
            connections,
            last_id: LISTENER,
            buffer,
            events,
        })
    }

    pub(super) fn execute(&mut self, outputs: &mut Vec<Output>) {
        for output in outputs.drain(..) {
            match output {
                Output::Send(id, bytes) => self.change(id, |it| it.unsent.push_back(bytes)),
                Output::Consumed(id, bytes) => self.change(id, |it| it.credit += bytes as usize),
                Output::Finish(id) => self.change(id, |it| it.finishing = true),
                Output::Close(id) => self.change(id, |it| it.closing = true),
                Output::Dial => self.next_dial = Some(Instant::now()),
                Output::Print(bytes) => {
                    _ = io::stdout().write_all(&bytes).and_then(|()| io::stdout().flush())
                }
            }
        }
    }

    /// Waits until something happens or the timeout passes.
    pub(super) fn wait(&mut self, timeout: Option<Duration>, events: &mut Vec<Event>) {
        self.dial();
        let limits = [
            timeout,
            self.next_dial.map(|_| DIAL_INTERVAL),
            self.events.first().map(|_| Duration::ZERO),
        ];
        let timeout =
            limits.into_iter().flatten().min().and_then(|time| time.min(WAIT_MAX).try_into().ok());
        let mut ready = [MaybeUninit::uninit(); 256];
        // The only possible error is an interruption by a signal.
        for event in epoll::wait(&self.epoll, &mut ready, timeout.as_ref()).unwrap_or_default().0 {
            match { event.data }.u64() {
                LISTENER => self.accept(),
                id => self.serve(ConnectionId(id), true),
            }
        }
        events.append(&mut self.events);
    }

    pub(super) fn drain(&mut self, outputs: &mut Vec<Output>) {
        self.execute(outputs);
        let began = Instant::now();
        while let Some(left) = DRAIN_TIME.checked_sub(began.elapsed())
            && self.connections.values().any(|connection| !connection.unsent.is_empty())
        {
            self.wait(Some(left), &mut Vec::new());
        }
    }

    fn accept(&mut self) {
        while let Ok((socket, peer)) = self.listener.accept() {
            self.add(socket, |id| Event::OpenedFrom(id, peer.into()));
        }
    }

    fn dial(&mut self) {
        if self.next_dial.take_if(|due| *due <= Instant::now()).is_none() {
            return;
        }
        let Some(address) = self.upstream else { return };
        match TcpStream::connect_timeout(&address, DIAL_INTERVAL) {
            Ok(socket) => self.add(socket, Event::Dialled),
            Err(_) => self.next_dial = Some(Instant::now() + DIAL_INTERVAL),
        }
    }

    fn add(&mut self, socket: TcpStream, event: impl FnOnce(ConnectionId) -> Event) {
        self.last_id += 1;
        let id = ConnectionId(self.last_id);
        self.events.push(event(id));
        match Connection::new(id, socket) {
            Ok(connection) => _ = self.connections.insert(id, connection),
            Err(_) => self.events.push(Event::Reset(id)),
        }
        self.serve(id, false);
    }

    fn change(&mut self, id: ConnectionId, change: impl FnOnce(&mut Connection)) {
        self.connections.get_mut(&id).map(change);
        self.serve(id, false);
    }

    fn serve(&mut self, id: ConnectionId, is_ready: bool) {
        let Some(connection) = self.connections.get_mut(&id) else { return };
        let received =
            if is_ready { connection.receive(&mut self.buffer, &mut self.events) } else { Ok(()) };
        let sent = received.and_then(|()| connection.send(&mut self.events));
        if sent.and_then(|()| connection.update_interest(&self.epoll)).is_err() {
            self.events.push(Event::Reset(id));
            self.connections.remove(&id);
        } else if connection.closing && connection.unsent.is_empty() {
            self.connections.remove(&id);
        }
    }
}
