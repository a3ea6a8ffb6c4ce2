//! The hypervisor's part of the replicated state: the edge that owns each connection, and the
//! output that an edge may still need. Only log entries and the guest's outputs change it, so it is
//! identical on both replicas after each turn.

use std::collections::BTreeMap;

use quorate_contracts::wire_format;
use quorate_guests::Leb128;
use quorate_machine::{ConnectionId, Event, Output, Pause, WINDOW_BYTES};

use crate::message::{CONFIRM_BYTES, Down, EdgeId, Input, Signal, Socket};
use crate::retained::{Retained, continuation};

/// The maximum number of connections per guest.
pub const CONNECTIONS_MAX: usize = 4096;
/// The maximum number of edges to track. Edges without connections are evicted, oldest first.
const EDGES_MAX: usize = 2 * CONNECTIONS_MAX;
const CONSOLE_BYTES_MAX: u64 = 64 << 10;

#[derive(Default, Debug)]
pub(crate) struct Streams {
    pub(crate) turns: u64,
    /// Upstream connections that the guest has asked for and not received.
    pub(crate) dials: u64,
    pub(crate) console: Retained,
    connections: BTreeMap<u64, Connection>,
    edges: BTreeMap<EdgeId, Sockets>,
    last_id: u64,
    sent_bytes: u64,
}

wire_format!(Leb128: struct Streams { turns, dials, console, connections, edges, last_id, sent_bytes });

#[derive(Default, Debug)]
struct Sockets {
    /// The newest socket and its id. If a socket with a lower number is missing, it has been closed
    /// and must not be reopened.
    newest: (Socket, u64),
    ids: BTreeMap<Socket, u64>,
}

wire_format!(Leb128: struct Sockets { newest, ids });

#[derive(Debug)]
pub(crate) struct Connection {
    pub(crate) edge: EdgeId,
    pub(crate) is_upstream: bool,
    pub(crate) socket: Socket,
    input: Incoming,
    output: Retained,
    /// `Finish` or `Close`.
    end: Option<Signal>,
}

wire_format!(Leb128: struct Connection { edge, is_upstream, socket, input, output, end });

#[derive(Default, Debug)]
struct Incoming {
    received: u64,
    consumed: u64,
    is_finished: bool,
}

wire_format!(Leb128: struct Incoming { received, consumed, is_finished });

impl Streams {
    pub(crate) fn connections(&self) -> &BTreeMap<u64, Connection> {
        &self.connections
    }

    pub(crate) fn id(&self, edge: EdgeId, socket: Socket) -> Option<u64> {
        self.edges.get(&edge)?.ids.get(&socket).copied()
    }

    pub(crate) fn ids_of(&self, edge: EdgeId) -> BTreeMap<Socket, u64> {
        self.edges.get(&edge).map(|sockets| sockets.ids.clone()).unwrap_or_default()
    }

    pub(crate) fn digest(&self, pause: &mut Pause<'_>, part: u64) -> u64 {
        (pause.digest)(part) ^ self.sent_bytes
    }

    /// Applies an input, and returns the event to deliver to the guest. `None` means that nothing
    /// has changed, so the input need not be logged.
    pub(crate) fn apply(&mut self, input: &Input) -> Option<Event> {
        match *input {
            Input::Open { edge, socket, is_upstream } => self.open(edge, socket, is_upstream),
            Input::OpenFrom(edge, socket, peer) => self
                .open(edge, socket, false)
                .map(|_| Event::OpenedFrom(ConnectionId(self.last_id), peer)),
            Input::Reseed(seed) => Some(Event::Reseeded(seed)),
            Input::Control(_) | Input::Preempt(_) => None,
            Input::Stream(id, Signal::Reset) => {
                let connection = self.connections.remove(&id)?;
                self.edges.get_mut(&connection.edge)?.ids.remove(&connection.socket);
                Some(Event::Reset(ConnectionId(id)))
            }
            Input::Stream(id, ref signal) => {
                self.connections.get_mut(&id)?.apply(ConnectionId(id), signal)
            }
        }
    }

    fn open(&mut self, edge: EdgeId, socket: Socket, is_upstream: bool) -> Option<Event> {
        let is_new = self.edges.get(&edge).is_none_or(|sockets| socket > sockets.newest.0);
        if !is_new || self.connections.len() >= CONNECTIONS_MAX {
            return None;
        }
        self.dials = self.dials.checked_sub(is_upstream.into())?;
        self.last_id += 1;
        let id = self.last_id;
        let sockets = self.edges.entry(edge).or_default();
        sockets.newest = (socket, id);
        sockets.ids.insert(socket, id);
        let (input, output, end) = Default::default();
        self.connections.insert(id, Connection { edge, is_upstream, socket, input, output, end });
        if self.edges.len() > EDGES_MAX {
            let unused = self.edges.values().filter(|sockets| sockets.ids.is_empty());
            let oldest = unused.map(|sockets| sockets.newest.1).min();
            self.edges.retain(|_, sockets| Some(sockets.newest.1) != oldest);
        }
        Some(if is_upstream { Event::Dialled } else { Event::Opened }(ConnectionId(id)))
    }

    /// Records an output of the guest, and returns the update to send to an edge, if any.
    pub(crate) fn absorb(&mut self, output: Output) -> Option<(EdgeId, Down)> {
        match output {
            Output::Send(id, bytes) => {
                self.sent_bytes += bytes.len() as u64;
                self.signal(id, |it| Some(Signal::Data(it.output.push(&bytes), bytes)))
            }
            Output::Consumed(id, count) => self.signal(id, |it| it.input.consume(count)),
            Output::Finish(id) => self.signal(id, |it| it.end_with(Signal::Finish)),
            Output::Close(id) => self.signal(id, |it| it.end_with(Signal::Close)),
            Output::Dial => {
                self.dials += 1;
                None
            }
            Output::Print(bytes) => {
                self.console.push(&bytes);
                self.console.confirm(self.console.end().saturating_sub(CONSOLE_BYTES_MAX));
                None
            }
        }
    }

    fn signal(
        &mut self,
        id: ConnectionId,
        change: impl FnOnce(&mut Connection) -> Option<Signal>,
    ) -> Option<(EdgeId, Down)> {
        let connection = self.connections.get_mut(&id.0)?;
        Some((connection.edge, Down::Stream(connection.socket, change(connection)?)))
    }

    /// Resends this connection's signals to an edge that has received its output up to `offset`.
    pub(crate) fn repeat(&mut self, id: u64, offset: u64, out: &mut Vec<Down>) {
        let Some(connection) = self.connections.get_mut(&id) else { return };
        let data = connection.output.since(offset).map(|(at, bytes)| Signal::Data(at, bytes));
        let signals =
            [data, connection.end.clone(), Some(Signal::Confirm(connection.input.consumed))];
        out.extend(signals.into_iter().flatten().map(|it| Down::Stream(connection.socket, it)));
    }
}

impl Connection {
    pub(crate) fn is_window_full(&self) -> bool {
        self.end.is_none() && self.output.len() >= WINDOW_BYTES
    }

    fn apply(&mut self, id: ConnectionId, signal: &Signal) -> Option<Event> {
        let input = &mut self.input;
        match signal {
            Signal::Data(offset, bytes) if !input.is_finished => {
                let room = WINDOW_BYTES - (input.received - input.consumed) as usize;
                let new =
                    continuation(input.received, *offset, bytes).filter(|new| new.len() <= room)?;
                input.received += new.len() as u64;
                Some(Event::Received(id, new))
            }
            Signal::Finish(offset) if !input.is_finished && *offset == input.received => {
                input.is_finished = true;
                Some(Event::Finished(id))
            }
            Signal::Confirm(offset) => {
                let freed = self.output.confirm(*offset);
                (freed > 0).then_some(Event::Room(id, freed as u32))
            }
            _ => None,
        }
    }

    fn end_with(&mut self, signal: fn(u64) -> Signal) -> Option<Signal> {
        let is_closed = matches!(self.end, Some(Signal::Close(_)));
        (!is_closed).then(|| self.end.insert(signal(self.output.end())).clone())
    }
}

impl Incoming {
    fn consume(&mut self, count: u32) -> Option<Signal> {
        let step = self.consumed / CONFIRM_BYTES;
        self.consumed += u64::from(count);
        // The edge drops confirmed input.
        let Self { received, consumed, .. } = *self;
        assert!(
            consumed <= received,
            "Safe confirmation: the guest received {received} bytes, and consumed {consumed}"
        );
        (self.consumed / CONFIRM_BYTES > step).then_some(Signal::Confirm(self.consumed))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    #[should_panic(expected = "Safe confirmation: the guest received 4 bytes, and consumed 5")]
    fn confirming_input_that_has_not_arrived_panics() {
        let mut streams = Streams::default();
        streams.apply(&Input::Open { edge: EdgeId(5), socket: Socket(1), is_upstream: false });
        streams.apply(&Input::Stream(1, Signal::Data(0, "ping".into())));
        streams.absorb(Output::Consumed(ConnectionId(1), 5));
    }
}
