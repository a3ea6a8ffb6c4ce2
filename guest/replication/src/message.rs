//! The messages between replicas and edges. `quorate_guests::Greeting` carries the version of this format.

use bytes::Bytes;
use quorate_contracts::{Incarnation, wire_format};
use quorate_guests::{Control, Leb128};
use quorate_machine::Address;
use quorate_views::Epoch;

/// Identifies an edge process. The id is random and is only revealed to replicas.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct EdgeId(pub u64);

/// An edge's number for a connection. Numbers start at 1 and increase.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
pub struct Socket(pub u64);

wire_format!(Leb128: struct EdgeId { 0 });
wire_format!(Leb128: struct Socket { 0 });

/// Senders end a message once its payload has reached this size.
pub(crate) const BATCH_BYTES: usize = 256 << 10;
/// A receiver confirms a stream's bytes in steps of at least this size.
pub(crate) const CONFIRM_BYTES: u64 = 16 << 10;

/// One message on a link. It is opaque outside this crate.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Message(pub(crate) Body);

wire_format!(Leb128: struct Message { 0 });

impl Message {
    /// Whether the driver may delay this message and send it with a later one, because nothing is
    /// waiting for it.
    pub fn can_wait(&self) -> bool {
        matches!(&self.0, Body::Log(it) if it.entry.is_some() && !it.is_urgent && it.relayed.is_empty())
    }

    /// What the message carries for a client's request, if anything. The lessons draw these.
    pub fn summary(&self) -> Option<&'static str> {
        let is_data = |item: &Up| matches!(item, Up::Stream(_, Signal::Data(..)));
        Some(match &self.0 {
            Body::Up(_, items) if items.iter().any(is_data) => "input",
            Body::Down(_, items) if items.iter().any(|it| it.size() > ITEM_BYTES) => "output",
            Body::Log(Frame { entry: Some(_), relayed, .. }) if relayed.is_empty() => "log entry",
            Body::Log(Frame { entry: Some(_), .. }) => "log entry and output",
            Body::Ack(_) => "ack",
            _ => return None,
        })
    }
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Body {
    /// An edge's first message, and its heartbeat.
    Attach(EdgeId),
    /// A replica's reply to `Attach`. It is also sent when the replica's role or epoch changes.
    State(ReplicaState),
    /// From an edge to the primary of this epoch.
    Up(Epoch, Vec<Up>),
    /// From the primary of this epoch to an edge.
    Down(Epoch, Vec<Down>),
    /// A primary offers the backup role. A spare accepts only if its machine code has this hash.
    Offer(u64),
    /// A spare accepts the offer.
    Accept(Incarnation),
    /// A state transfer begins. Log entries follow immediately, interleaved with the chunks.
    Transfer(Transfer),
    Chunk(Bytes),
    Log(Frame),
    Ack(Ack),
    /// A spare that could recover the guest asks whether the other replica of the view is running.
    Probe,
    /// The reply to `Probe`.
    Running(bool),
    /// The backup has compiled the module of an upgrade to machine code with this hash.
    Prepared(u64),
}

wire_format!(Leb128: enum Body {
    1 => Attach(edge), 2 => State(replica_state), 3 => Up(epoch, items), 4 => Down(epoch, items), 5 => Offer(code),
    6 => Accept(incarnation), 7 => Transfer(transfer), 8 => Chunk(bytes), 9 => Log(frame), 10 => Ack(ack),
    11 => Probe, 12 => Running(is_running), 13 => Prepared(code),
});

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum ReplicaState {
    Spare,
    Backup { epoch: Epoch },
    Primary { epoch: Epoch, run: Epoch },
}

wire_format!(Leb128: enum ReplicaState { 1 => Spare, 2 => Backup { epoch }, 3 => Primary { epoch, run } });

#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Up {
    /// Starts a session. `sockets` lists all of the edge's sockets, each with the offset of the
    /// output that it needs next.
    Resume {
        sockets: Vec<(Socket, u64)>,
        reaches_backup: bool,
    },
    Open {
        socket: Socket,
        is_upstream: bool,
    },
    Stream(Socket, Signal),
    /// Opens a client's connection with its address. Only a supervised guest's primary knows this.
    OpenFrom(Socket, Address),
}

wire_format!(Leb128: enum Up { 1 => Resume { sockets, reaches_backup }, 2 => Open { socket, is_upstream }, 3 => Stream(socket, signal), 4 => OpenFrom(socket, peer) });

#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Down {
    Stream(Socket, Signal),
    /// Asks for a connection to the upstream server.
    Dial,
    /// The guest's standard output and error, starting at this offset.
    Print(u64, Bytes),
}

wire_format!(Leb128: enum Down { 1 => Stream(socket, signal), 2 => Dial, 3 => Print(offset, bytes) });

/// An update about a connection, in either direction. Repeating a signal has no effect.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Signal {
    /// Data that starts at this offset.
    Data(u64, Bytes),
    /// The stream ends at this offset.
    Finish(u64),
    /// The stream ends at this offset, and the guest will not read any more input.
    Close(u64),
    /// The opposite stream's bytes before this offset will never be needed again.
    Confirm(u64),
    /// The sender does not have the connection.
    Reset,
}

wire_format!(Leb128: enum Signal { 1 => Data(offset, bytes), 2 => Finish(offset), 3 => Close(offset), 4 => Confirm(offset), 5 => Reset });

/// The approximate size of an item without its data.
const ITEM_BYTES: usize = 16;

impl Up {
    pub(crate) fn size(&self) -> usize {
        match self {
            Self::Stream(_, Signal::Data(_, bytes)) => ITEM_BYTES + bytes.len(),
            Self::Resume { sockets, .. } => ITEM_BYTES * (1 + sockets.len()),
            _ => ITEM_BYTES,
        }
    }
}

impl Down {
    pub(crate) fn size(&self) -> usize {
        match self {
            Self::Stream(_, Signal::Data(_, bytes)) | Self::Print(_, bytes) => {
                ITEM_BYTES + bytes.len()
            }
            _ => ITEM_BYTES,
        }
    }
}

/// Removes one message's worth of items from the front of the list.
pub(crate) fn take_batch<T>(items: &mut Vec<T>, size: fn(&T) -> usize) -> Option<Vec<T>> {
    let mut bytes = 0;
    let fits = items.iter().take_while(|item| {
        let has_room = bytes < BATCH_BYTES;
        bytes += size(item);
        has_room
    });
    let rest = items.split_off(fits.count());
    (!items.is_empty()).then(|| std::mem::replace(items, rest))
}

/// The log's record of one turn.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Entry {
    pub(crate) call: u64,
    pub(crate) time_ns: u64,
    pub(crate) digest: Option<Digest>,
    pub(crate) inputs: Vec<Input>,
}

wire_format!(Leb128: struct Entry { call, time_ns, digest, inputs });

/// The hash of one part of the state before a turn.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Digest {
    pub(crate) part: u64,
    pub(crate) hash: u64,
}

wire_format!(Leb128: struct Digest { part, hash });

impl Entry {
    pub(crate) fn size(&self) -> u64 {
        let data = |input: &Input| match input {
            Input::Stream(_, Signal::Data(_, bytes)) => bytes.len(),
            _ => 0,
        };
        (ITEM_BYTES * (1 + self.inputs.len()) + self.inputs.iter().map(data).sum::<usize>()) as u64
    }
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Input {
    Open {
        edge: EdgeId,
        socket: Socket,
        is_upstream: bool,
    },
    /// A signal for the connection with this id.
    Stream(u64, Signal),
    Reseed([u8; 32]),
    Control(Box<Control>),
    /// The primary ended the turn at this host call, which reads the clock.
    Preempt(u64),
    OpenFrom(EdgeId, Socket, Address),
}

wire_format!(Leb128: enum Input {
    1 => Open { edge, socket, is_upstream }, 2 => Stream(id, signal), 3 => Reseed(seed), 4 => Control(control), 5 => Preempt(call),
    6 => OpenFrom(edge, socket, peer),
});

/// A message of the log channel. An empty frame is a heartbeat.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Frame {
    pub(crate) epoch: Epoch,
    pub(crate) entry: Option<Entry>,
    /// Output that the backup relays to edges.
    pub(crate) relayed: Vec<(EdgeId, Vec<Down>)>,
    /// Whether output is waiting for the acknowledgement. If not, the backup can acknowledge in its
    /// next heartbeat.
    pub(crate) is_urgent: bool,
}

wire_format!(Leb128: struct Frame { epoch, entry, relayed, is_urgent });

#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) struct Ack {
    /// The backup holds the entries of this many turns. With `always`, it has synced them.
    pub(crate) received: u64,
    /// The size of the entries that the backup has not yet executed.
    pub(crate) queued_bytes: u64,
    /// The age of the oldest unexecuted entry, or `None` until the backup's guest is running.
    pub(crate) lag_us: Option<u64>,
    /// The number of state transfer bytes that the backup has received.
    pub(crate) transferred: u64,
}

wire_format!(Leb128: struct Ack { received, queued_bytes, lag_us, transferred });

/// The header of a state transfer. The chunks that follow hold either `Streams` and then the
/// guest's state, or all entries since the start.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Transfer {
    pub(crate) epoch: Epoch,
    pub(crate) run: Epoch,
    pub(crate) origin: ([u8; 32], u64),
    pub(crate) turns: u64,
    pub(crate) time_ns: u64,
    pub(crate) is_history: bool,
    pub(crate) bytes: u64,
}

wire_format!(Leb128: struct Transfer { epoch, run, origin, turns, time_ns, is_history, bytes });

#[cfg(test)]
mod tests {
    use quorate_contracts::WireFormat;

    use super::*;

    #[test]
    fn messages_keep_their_encoding() {
        let epoch = Epoch(3);
        let inputs = vec![Input::Stream(4, Signal::Data(5, "data".into()))];
        let entry =
            Entry { call: 1, time_ns: 1 << 40, digest: Some(Digest { part: 6, hash: 7 }), inputs };
        let transfer = Transfer {
            epoch,
            run: Epoch(2),
            origin: ([7; 32], 8),
            turns: 9,
            time_ns: 10,
            is_history: true,
            bytes: 11,
        };
        let encoded = [
            Body::State(ReplicaState::Primary { epoch, run: Epoch(2) }),
            Body::Up(
                epoch,
                vec![Up::Resume { sockets: vec![(Socket(1), 200)], reaches_backup: true }],
            ),
            Body::Down(epoch, vec![Down::Dial, Down::Stream(Socket(1), Signal::Reset)]),
            Body::Accept(Incarnation(u64::MAX)),
            Body::Transfer(transfer),
            Body::Log(Frame {
                epoch,
                entry: Some(entry),
                relayed: vec![(EdgeId(9), vec![])],
                is_urgent: true,
            }),
            Body::Ack(Ack { received: 1, queued_bytes: 2, lag_us: Some(3), transferred: 4 }),
        ]
        .map(Message)
        .map(|value| {
            let bytes = value.encoded();
            assert_eq!(Message::from_slice(&bytes), Ok(value));
            quorate_contracts::hex(&bytes)
        });
        let expected = [
            "02030302",
            "030301010101c80101",
            "04030202010105",
            "06ffffffffffffffffff01",
            "070302070707070707070707070707070707070707070707070707070707070707070708090a010b",
            "090301018080808080200106070102040105000000046461746101090001",
            "0a0102010304",
        ];
        assert_eq!(encoded, expected);
    }
}
