//! Connections and their buffers. All data that a guest sends on a connection during one turn
//! becomes one output.

use std::collections::{BTreeMap, VecDeque};
use std::mem::{replace, take};

use quorate_contracts::wire_format;
use quorate_machine::{Address, ConnectionId, Event, Output, WINDOW_BYTES};

use crate::abi::{Errno, require};
use crate::added::Added;

/// The size of the accept backlog. New clients are disconnected while it is full.
const BACKLOG_MAX: usize = 4096;

/// Consumed bytes are reported in steps of this size. The peer keeps the rest of its window, so it
/// cannot stall.
const CONSUMED_STEP: u64 = WINDOW_BYTES as u64 / 4;

#[derive(Default)]
pub(crate) struct Connection {
    received: VecDeque<u8>,
    /// The number of bytes that the guest has read but that have not been reported yet.
    consumed: u64,
    room: u64,
    input_ended: bool,
    output_ended: bool,
    reset: bool,
    unsent: Vec<u8>,
}
wire_format!(struct Connection { received, consumed, room, input_ended, output_ended, reset; unsent });

/// The state of a descriptor that is ready for an operation.
#[derive(Default)]
pub(crate) struct Ready {
    pub(crate) bytes: u64,
    pub(crate) hung_up: bool,
}

impl Connection {
    pub(crate) fn readable(&self) -> Option<Ready> {
        let bytes = self.received.len() as u64;
        (bytes > 0 || self.input_ended).then_some(Ready { bytes, hung_up: bytes == 0 })
    }

    pub(crate) fn writable(&self) -> Option<Ready> {
        (self.room > 0 || self.output_ended)
            .then_some(Ready { bytes: self.room, hung_up: self.reset })
    }

    /// Copies received bytes starting at `offset`, without consuming them.
    pub(crate) fn peek(&self, offset: usize, buffer: &mut [u8]) -> Result<usize, Errno> {
        if offset == self.received.len() && !buffer.is_empty() {
            require(!self.reset, Errno::ConnectionReset)?;
            require(self.input_ended, Errno::Again)?;
        }
        let (front, back) = self.received.as_slices();
        let mut copied = 0;
        for part in [&front[offset.min(front.len())..], &back[offset.saturating_sub(front.len())..]]
        {
            let length = part.len().min(buffer.len() - copied);
            buffer[copied..][..length].copy_from_slice(&part[..length]);
            copied += length;
        }
        Ok(copied)
    }

    pub(crate) fn end_input(&mut self) {
        self.input_ended = true;
    }

    fn break_off(&mut self) {
        self.input_ended = true;
        self.output_ended = true;
        self.reset = true;
    }
}

#[derive(Default)]
pub(crate) struct Network {
    /// The clients' addresses, as far as they are known.
    peers: Added<Address>,
    connections: BTreeMap<u64, Connection>,
    /// Clients waiting to be accepted, oldest first.
    backlog: Vec<u64>,
    pub(crate) listener_closed: bool,
    /// Whether an upstream connection was requested and has not been accepted yet.
    dialling: bool,
    dialled: Option<u64>,
    /// The connections with unsent bytes.
    sending: Vec<u64>,
    pub(crate) outputs: Vec<Output>,
    /// Whether this instance has looked for a client.
    pub(crate) has_listened: bool,
    /// Whether the guest has transferred bytes since this was last cleared.
    pub(crate) has_progressed: bool,
}
wire_format!(struct Network { peers, connections, backlog, listener_closed, dialling, dialled; sending, outputs, has_listened, has_progressed });

impl Network {
    pub(crate) fn apply(&mut self, event: &Event) {
        match *event {
            Event::Opened(id) if !self.listener_closed && self.backlog.len() < BACKLOG_MAX => {
                self.open(id);
                self.backlog.push(id.0);
            }
            Event::OpenedFrom(id, peer) => {
                self.apply(&Event::Opened(id));
                self.peers.0.extend(self.connections.contains_key(&id.0).then_some((id.0, peer)));
            }
            Event::Dialled(id) if self.dialling && self.dialled.is_none() => {
                self.open(id);
                self.dialled = Some(id.0);
            }
            Event::Opened(id) | Event::Dialled(id) => self.outputs.push(Output::Close(id)),
            Event::Received(id, ref bytes) => self.update(id, |it| it.received.extend(&bytes[..])),
            Event::Reseeded(_) => {}
            Event::Finished(id) => self.update(id, Connection::end_input),
            Event::Reset(id) => self.update(id, Connection::break_off),
            Event::Room(id, bytes) => self.update(id, |it| it.room += u64::from(bytes)),
        }
    }

    fn open(&mut self, id: ConnectionId) {
        self.connections
            .insert(id.0, Connection { room: WINDOW_BYTES as u64, ..Connection::default() });
    }

    fn update(&mut self, id: ConnectionId, change: impl FnOnce(&mut Connection)) {
        self.connections.get_mut(&id.0).map(change);
    }

    pub(crate) fn get(&mut self, id: u64) -> Result<&mut Connection, Errno> {
        self.connections.get_mut(&id).ok_or(Errno::NotConnected)
    }

    pub(crate) fn peer(&self, id: u64) -> Address {
        self.peers.0.get(&id).copied().unwrap_or_default()
    }

    pub(crate) fn look_for_client(&mut self) -> bool {
        self.has_listened = true;
        !self.backlog.is_empty()
    }

    pub(crate) fn accept_client(&mut self) -> Option<u64> {
        self.look_for_client().then(|| self.backlog.remove(0))
    }

    /// Requests an upstream connection unless a request is pending. Returns whether the connection
    /// is ready.
    pub(crate) fn dial(&mut self) -> bool {
        if !replace(&mut self.dialling, true) {
            self.outputs.push(Output::Dial);
        }
        self.dialled.is_some()
    }

    pub(crate) fn accept_upstream(&mut self) -> Option<u64> {
        self.dialling = !self.dial();
        self.dialled.take()
    }

    pub(crate) fn receive(&mut self, id: u64, buffer: &mut [u8]) -> Result<usize, Errno> {
        let connection = self.get(id)?;
        let length = connection.peek(0, buffer)?;
        connection.received.drain(..length);
        connection.consumed += length as u64;
        if connection.consumed >= CONSUMED_STEP {
            let bytes = take(&mut connection.consumed) as u32;
            self.outputs.push(Output::Consumed(ConnectionId(id), bytes));
        }
        self.has_progressed |= length > 0;
        Ok(length)
    }

    pub(crate) fn send(&mut self, id: u64, bytes: &[u8]) -> Result<usize, Errno> {
        let connection = self.get(id)?;
        require(!connection.output_ended, Errno::BrokenPipe)?;
        require(connection.room > 0 || bytes.is_empty(), Errno::Again)?;
        let length = bytes.len().min(connection.room as usize);
        connection.room -= length as u64;
        connection.unsent.extend_from_slice(&bytes[..length]);
        if length > 0 && connection.unsent.len() == length {
            self.sending.push(id);
        }
        self.has_progressed |= length > 0;
        Ok(length)
    }

    pub(crate) fn finish(&mut self, id: u64) -> Result<(), Errno> {
        if !replace(&mut self.get(id)?.output_ended, true) {
            self.flush();
            self.outputs.push(Output::Finish(ConnectionId(id)));
        }
        Ok(())
    }

    pub(crate) fn close(&mut self, id: u64) {
        self.flush();
        self.connections.remove(&id);
        self.peers.0.remove(&id);
        self.outputs.push(Output::Close(ConnectionId(id)));
    }

    pub(crate) fn close_listener(&mut self) {
        self.listener_closed = true;
        take(&mut self.backlog).into_iter().for_each(|id| self.close(id));
    }

    /// Turns unsent bytes into outputs.
    pub(crate) fn flush(&mut self) {
        for id in self.sending.drain(..) {
            let unsent =
                self.connections.get_mut(&id).map(|connection| take(&mut connection.unsent));
            self.outputs.extend(unsent.map(|bytes| Output::Send(ConnectionId(id), bytes.into())));
        }
    }
}
