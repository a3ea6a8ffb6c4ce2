//! One real socket of an unreplicated guest, with flow control in both directions.

use std::collections::VecDeque;
use std::io::{self, ErrorKind, Read, Write};
use std::net::{Shutdown, TcpStream};
use std::os::fd::OwnedFd;

use bytes::{Buf, Bytes};
use quorate_machine::{ConnectionId, Event, WINDOW_BYTES};
use rustix::event::epoll::{self, EventData, EventFlags};

pub(super) struct Connection {
    id: ConnectionId,
    socket: TcpStream,
    /// The events that epoll watches for.
    interest: EventFlags,
    input_ended: bool,
    /// The number of sent bytes that have not yet been credited to the guest's send window.
    sent: usize,
    /// How many more bytes the guest can receive.
    pub(super) credit: usize,
    pub(super) unsent: VecDeque<Bytes>,
    /// Set when the guest shuts down its sending side or closes the socket. Either takes effect
    /// once all buffered bytes have been sent.
    pub(super) finishing: bool,
    pub(super) closing: bool,
}

impl Connection {
    pub(super) fn new(id: ConnectionId, socket: TcpStream) -> io::Result<Self> {
        socket.set_nonblocking(true)?;
        socket.set_nodelay(true)?;
        Ok(Self {
            id,
            socket,
            interest: EventFlags::empty(),
            input_ended: false,
            sent: 0,
            credit: WINDOW_BYTES,
            unsent: VecDeque::new(),
            finishing: false,
            closing: false,
        })
    }

    pub(super) fn receive(&mut self, buffer: &mut [u8], events: &mut Vec<Event>) -> io::Result<()> {
        if !self.interest.contains(EventFlags::IN) {
            return Ok(());
        }
        match unless_blocked(self.socket.read(&mut buffer[..self.credit]))? {
            Some(0) => {
                self.input_ended = true;
                events.push(Event::Finished(self.id));
            }
            Some(length) => {
                self.credit -= length;
                events.push(Event::Received(self.id, Bytes::copy_from_slice(&buffer[..length])));
            }
            None => {}
        }
        Ok(())
    }

    pub(super) fn send(&mut self, events: &mut Vec<Event>) -> io::Result<()> {
        while let Some(bytes) = self.unsent.front_mut()
            && let Some(length) = unless_blocked(self.socket.write(bytes))?
        {
            bytes.advance(length);
            self.sent += length;
            self.unsent.pop_front_if(|bytes| bytes.is_empty());
        }
        if self.sent >= WINDOW_BYTES / 4 {
            events.push(Event::Room(self.id, std::mem::take(&mut self.sent) as u32));
        }
        if self.unsent.is_empty() && std::mem::take(&mut self.finishing) {
            self.socket.shutdown(Shutdown::Write)?;
        }
        Ok(())
    }

    /// A socket with an empty interest set is removed from epoll, which would otherwise keep
    /// reporting a hang-up.
    pub(super) fn update_interest(&mut self, epoll: &OwnedFd) -> io::Result<()> {
        let mut wanted = EventFlags::empty();
        let key = EventData::new_u64(self.id.0);
        wanted.set(EventFlags::IN, self.credit > 0 && !self.input_ended);
        wanted.set(EventFlags::OUT, !self.unsent.is_empty());
        match std::mem::replace(&mut self.interest, wanted) {
            old if old == wanted => {}
            old if old.is_empty() => epoll::add(epoll, &self.socket, key, wanted)?,
            _ if wanted.is_empty() => epoll::delete(epoll, &self.socket)?,
            _ => epoll::modify(epoll, &self.socket, key, wanted)?,
        }
        Ok(())
    }
}

fn unless_blocked(result: io::Result<usize>) -> io::Result<Option<usize>> {
    match result {
        Err(error) if error.kind() == ErrorKind::WouldBlock => Ok(None),
        other => other.map(Some),
    }
}
