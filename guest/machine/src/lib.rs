//! The interface between a guest and its hypervisor.
//!
//! A guest runs in *turns*. Between two turns it hands over its outputs and receives the time and
//! the events of the next turn. The guest has no other input, so the turns alone determine
//! everything that it does, including where each turn ends.

use core::net::{IpAddr, Ipv6Addr, SocketAddr};

use bytes::Bytes;
use quorate_contracts::wire_format;
use quorate_guests::{Condition, Control, Leb128, Tree};

/// A live guest that reads the clock gets a new turn if its turn is older than this.
pub const CLOCK_STEP: std::time::Duration = std::time::Duration::from_millis(1);

/// The maximum number of unconsumed bytes per connection, in each direction.
pub const WINDOW_BYTES: usize = 256 << 10;

/// Identifies a connection within one run of a guest. Ids are never reused.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct ConnectionId(pub u64);

/// A client's address.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Address {
    /// An IPv6 address, or a mapped IPv4 address.
    pub ip: [u8; 16],
    /// The TCP port.
    pub port: u16,
}

impl From<SocketAddr> for Address {
    fn from(address: SocketAddr) -> Self {
        let ip = match address.ip() {
            IpAddr::V4(ip) => ip.to_ipv6_mapped(),
            IpAddr::V6(ip) => ip,
        };
        Self { ip: ip.octets(), port: address.port() }
    }
}

impl From<Address> for SocketAddr {
    fn from(address: Address) -> Self {
        Self::new(Ipv6Addr::from(address.ip).to_canonical(), address.port)
    }
}

/// An input to a guest. The guest ignores events on connections that it has closed.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Event {
    /// A client has connected. The guest may send [`WINDOW_BYTES`].
    Opened(ConnectionId),
    /// Like [`Event::Opened`], for a client whose address is known.
    OpenedFrom(ConnectionId, Address),
    /// A connection to the upstream server is ready, in answer to [`Output::Dial`].
    Dialled(ConnectionId),
    /// The peer has sent bytes.
    Received(ConnectionId, Bytes),
    /// The peer has closed its sending side.
    Finished(ConnectionId),
    /// The connection is broken in both directions.
    Reset(ConnectionId),
    /// The guest may send this many more bytes.
    Room(ConnectionId, u32),
    /// The guest continues from a saved state. A new seed keeps it from repeating random numbers.
    Reseeded([u8; 32]),
}

/// An output from a guest.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Output {
    /// Sends bytes, within the connection's send window.
    Send(ConnectionId, Bytes),
    /// The guest has read this many more bytes, so the peer may send the same amount again.
    Consumed(ConnectionId, u32),
    /// Closes the sending side.
    Finish(ConnectionId),
    /// Closes the connection. Bytes that were sent are still delivered.
    Close(ConnectionId),
    /// Asks for one connection to the upstream server. The hypervisor tries until it succeeds.
    Dial,
    /// Bytes on standard output or standard error.
    Print(Bytes),
}

/// The input of one turn.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Turn {
    /// The ordinal of the host call before which the turn begins.
    pub call: u64,
    /// Nanoseconds since the guest started. Never decreases.
    pub time_ns: u64,
    /// The events, in order.
    pub events: Vec<Event>,
    /// An input for the guest's supervisor. Such a turn has no events.
    pub control: Option<Control>,
    /// For a turn from the log, the reading of the clock at which the primary ended it.
    pub preempted_at: Option<u64>,
}

/// The initial inputs of a run, besides its module and arguments.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Origin {
    /// The seed of the guest's random numbers.
    pub seed: [u8; 32],
    /// The time of day when `time_ns` was 0.
    pub unix_ns: u64,
}

/// A guest between two turns.
pub struct Pause<'a> {
    /// The ordinal of the current host call.
    pub call: u64,
    /// The guest is idle until this `time_ns`, unless an event arrives. The value is 0 if the guest
    /// is busy, and `u64::MAX` if it has no timer.
    pub idle_until_ns: u64,
    /// Whether the guest's state can be captured here.
    pub can_capture: bool,
    /// The outputs since the last pause. The hypervisor drains them.
    pub outputs: &'a mut Vec<Output>,
    /// Hashes a bounded part of the guest's state. The argument selects the part, and consecutive
    /// values cycle through the whole state.
    pub digest: &'a mut dyn FnMut(u64) -> u64,
    /// Whether this instance has waited for a client.
    pub has_listened: bool,
    /// Copies the files at a path, if it exists.
    pub files: &'a dyn Fn(&str) -> Option<Tree>,
}

/// How a guest continues after a pause.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Next {
    /// The guest runs the turn.
    Run,
    /// The guest passes its state to [`Hypervisor::captured`], and repeats the same pause without
    /// outputs. A guest that is restored from this state begins with that repeated pause.
    Capture,
    /// The guest stops.
    Halt,
}

/// A guest's interface to the outside world. Its methods are called on the guest's thread.
pub trait Hypervisor {
    /// Takes the outputs, waits for the next turn, and writes it to `turn`.
    fn pause(&mut self, pause: Pause<'_>, turn: &mut Turn) -> Next;

    /// Decides whether the turn ends before this host call, which reads the clock. A replay must
    /// decide as the original run did.
    fn preempt(&mut self, _call: u64) -> bool {
        false
    }

    /// Notes that the guest has read from or written to a connection.
    fn note_progress(&mut self) {}

    /// Receives the state of a supervised program, before the first pause and after each change.
    fn observe(&mut self, _: &Condition) {}

    /// Returns a buffer, to which the next capture is appended.
    fn capture_buffer(&mut self) -> Vec<u8> {
        Vec::new()
    }

    /// Receives the guest's state, or the reason why it could not be captured.
    fn captured(&mut self, state: Result<Bytes, String>);
}

wire_format!(struct ConnectionId { 0 });
wire_format!(struct Address { ip, port });
wire_format!(Leb128: struct Address { ip, port });
wire_format!(struct Origin { seed, unix_ns });
wire_format!(struct Turn { call, time_ns, events; control, preempted_at });
wire_format!(enum Event {
    1 => Opened(id), 2 => Dialled(id), 3 => Received(id, bytes), 4 => Finished(id), 5 => Reset(id), 6 => Room(id, bytes),
    7 => Reseeded(seed), 8 => OpenedFrom(id, peer),
});

#[cfg(test)]
mod tests {
    use quorate_contracts::WireFormat;

    use super::*;

    #[test]
    fn turns_keep_their_encoding() {
        let id = ConnectionId(3);
        let events = vec![
            Event::Opened(id),
            Event::Dialled(id),
            Event::Received(id, "in".into()),
            Event::Finished(id),
            Event::Reset(id),
            Event::Room(id, 4),
        ];
        let encoded = [Turn::default(), Turn { call: 1, time_ns: 2, events, ..Turn::default() }]
            .map(|value| {
                let bytes = value.to_bytes();
                assert_eq!(Turn::from_bytes(&bytes), Ok(value));
                quorate_contracts::hex(&bytes)
            });
        let expected = [
            "0000000000000000000000000000000000000000",
            "000000000000000100000000000000020000000601000000000000000302000000000000000303000000\
             000000000300000002696e04000000000000000305000000000000000306000000000000000300000004",
        ];
        assert_eq!(encoded, expected);
    }
}
