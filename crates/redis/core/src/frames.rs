//! The protocol between a gateway and a replica. One connection, the link, carries all clients of
//! the gateway.
//!
//! ```text
//! frame   length of the message 4 | client 8 | message
//! ```
//!
//! Requests are identified by their offsets in the client's input. Each [`Output`] is a checkpoint:
//! it says up to which offset the requests are answered, and what state the connection had there. The
//! gateway can resume the connection from its last checkpoint at any replica.

use std::net::SocketAddr;

use bytes::{Buf, Bytes, BytesMut};
use quorate_contracts::{
    LogIndex, Malformed, NodeId, WireFormat, WireReader, WireWriter, wire_format,
};

use crate::{Peer, Port};

const HEADER_BYTES: usize = 12;
/// The client number of frames that concern the whole link.
pub(crate) const NO_CLIENT: u64 = 0;
/// How much input a gateway may send beyond what the replica has room for.
pub(crate) const WINDOW_BYTES: u64 = 64 << 10;

/// A message from a gateway.
pub(crate) enum ToReplica {
    Heartbeat,
    /// Begins or resumes a client's connection.
    Open(Box<Open>),
    Input {
        received: Received,
        bytes: Bytes,
    },
    /// The client has closed its sending side.
    Ended,
    Closed,
    /// The answer to [`ToGateway::AwaitWritable`].
    Writable,
    /// Limits the large replies on this link. A replica that never gets it sends all replies at once.
    OutputWindow(OutputWindow),
}

/// How much output a gateway can hold for its clients.
#[derive(Clone, Copy)]
pub(crate) struct OutputWindow {
    /// The offset in the link's output up to which it has room.
    pub(crate) until: u64,
    /// A larger reply needs only this much room, because more may never be free.
    pub(crate) needed_max: u64,
}

/// A message from a replica.
pub(crate) enum ToGateway {
    /// The replica is serving. The list names the chain's serving replicas.
    Heartbeat(Vec<NodeId>),
    Output(Box<Output>),
    AwaitWritable,
    /// Ends the connection without further output.
    Close,
    /// Large replies wait for the next [`ToReplica::OutputWindow`].
    AwaitRoom,
}

/// The output that has reached the gateway.
#[derive(Clone, Copy, Default)]
pub(crate) struct Received {
    /// The number of [`Output`] messages since [`Open`].
    pub(crate) outputs: u64,
    pub(crate) answered: u64,
}

pub(crate) struct Open {
    pub(crate) peer: Peer,
    pub(crate) guards: Guards,
    /// The number of the attempt to resume. Each attempt has a higher one.
    pub(crate) attempt: u64,
    pub(crate) checkpoint: Checkpoint,
    pub(crate) state: State,
    /// The kinds and names of the subscriptions.
    pub(crate) subscriptions: Vec<(u8, Bytes)>,
    /// The input that earlier replicas were sent, from `checkpoint.needed_from` on.
    pub(crate) input: Bytes,
}

/// The security requirements that a gateway's configuration puts on clients.
#[derive(Clone, Copy, Default, Debug)]
pub struct Guards {
    /// The ports use TLS.
    pub needs_tls: bool,
    /// The default user has a password.
    pub needs_password: bool,
    /// Clients from other hosts may connect while the default user has no password.
    pub allows_anonymous: bool,
}

#[derive(Clone, Copy, Default)]
pub(crate) struct Checkpoint {
    /// The requests before this offset are answered.
    pub(crate) answered: u64,
    /// Where the queued transaction begins. Without one, this equals `answered`.
    pub(crate) needed_from: u64,
    /// The client has been sent the published messages of all entries up to this one.
    pub(crate) published: LogIndex,
}

pub(crate) struct Output {
    pub(crate) bytes: Vec<u8>,
    pub(crate) checkpoint: Checkpoint,
    /// The state at the checkpoint, if it has changed.
    pub(crate) state: Option<State>,
    /// The subscriptions that have been added (`true`) or removed.
    pub(crate) subscriptions: Vec<((u8, Bytes), bool)>,
    /// The gateway may send input up to this offset.
    pub(crate) room_until: u64,
    /// A write waits until the gateway has confirmed this message.
    pub(crate) needs_receipt: bool,
    /// The connection ends after this output, and must not be resumed.
    pub(crate) is_last: bool,
}

/// Identifies a connection's replies in the replicated state.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) struct Ticket {
    pub(crate) session: u64,
    pub(crate) connection: u64,
}

/// The state of a connection, apart from its subscriptions and its queued commands.
#[derive(Clone, PartialEq, Eq, Default)]
pub(crate) struct State {
    /// No write is proposed until the gateway has confirmed that it knows the ticket.
    pub(crate) ticket: Option<Ticket>,
    /// The user, if the client has been admitted as one.
    pub(crate) user: Option<String>,
    pub(crate) is_provisional: bool,
    pub(crate) db: u8,
    pub(crate) is_resp3: bool,
    /// The name, the library and its version.
    pub(crate) labels: (String, (String, String)),
    pub(crate) staleness_ms: u64,
    /// Whether the open transaction is aborted, if there is one.
    pub(crate) transaction: Option<bool>,
    pub(crate) is_watching: bool,
    /// A blocking command has found no data.
    pub(crate) is_blocked: bool,
    pub(crate) is_monitor: bool,
    /// The master that a Sentinel client has last been told of.
    pub(crate) master: Option<NodeId>,
}

wire_format!(enum ToReplica {
    1 => Heartbeat, 2 => Open(open), 3 => Input { received, bytes }, 4 => Ended, 5 => Closed,
    6 => Writable, 7 => OutputWindow(room),
});
wire_format!(enum ToGateway {
    1 => Heartbeat(serving), 2 => Output(output), 3 => AwaitWritable, 4 => Close,
    5 => AwaitRoom,
});
wire_format!(struct OutputWindow { until, needed_max });
wire_format!(struct Received { outputs, answered });
wire_format!(struct Open { peer, guards, attempt, checkpoint, state, subscriptions, input });
wire_format!(struct Guards { needs_tls, needs_password, allows_anonymous });
wire_format!(struct Checkpoint { answered, needed_from, published });
wire_format!(struct Output {
    bytes, checkpoint, state, subscriptions, room_until, needs_receipt, is_last,
});
wire_format!(struct Ticket { session, connection });
wire_format!(struct State {
    ticket, user, is_provisional, db, is_resp3, labels, staleness_ms, transaction, is_watching,
    is_blocked, is_monitor, master,
});
wire_format!(enum Port { 1 => Data, 2 => Sentinel, 3 => Mover });

impl WireFormat for Peer {
    fn encode(&self, out: &mut WireWriter) {
        [self.remote, self.local].iter().for_each(|it| out.bytes(it.to_string().as_bytes()));
        out.put(&self.port);
        out.bool(self.has_certificate);
    }

    fn decode(input: &mut WireReader<'_>) -> Result<Self, Malformed> {
        let mut address =
            || input.str()?.parse::<SocketAddr>().map_err(|_| Malformed("not an address"));
        let remote = address()?;
        let local = address()?;
        Ok(Self { remote, local, port: input.get()?, has_certificate: input.bool()? })
    }
}

/// Appends a frame.
pub(crate) fn push_frame(client: u64, message: &impl WireFormat, out: &mut Vec<u8>) {
    let start = out.len();
    out.extend_from_slice(&[0; 4]);
    out.extend_from_slice(&client.to_be_bytes());
    message.append_to(out);
    let length = (out.len() - start - HEADER_BYTES) as u32;
    out[start..][..4].copy_from_slice(&length.to_be_bytes());
}

/// Splits a link's input into frames.
#[derive(Default)]
pub(crate) struct Frames {
    buffer: BytesMut,
    /// The bytes of an oversized frame that have yet to be dropped.
    skipped_bytes: usize,
    /// The total size of the frames that have been returned.
    pub(crate) taken_bytes: u64,
}

impl Frames {
    pub(crate) fn push(&mut self, bytes: &[u8]) {
        let skipped = self.skipped_bytes.min(bytes.len());
        self.skipped_bytes -= skipped;
        self.buffer.extend_from_slice(&bytes[skipped..]);
    }

    /// Returns the next frame's client and message. A message above `bytes_max` is dropped as it
    /// arrives, and returned as `None`.
    pub(crate) fn next(&mut self, bytes_max: usize) -> Option<(u64, Option<Bytes>)> {
        let mut header = self.buffer.get(..HEADER_BYTES)?;
        let length = header.get_u32() as usize;
        let client = header.get_u64();
        let missing = (HEADER_BYTES + length).saturating_sub(self.buffer.len());
        if missing > 0 && length <= bytes_max {
            return None;
        }
        self.skipped_bytes = missing;
        self.taken_bytes += (HEADER_BYTES + length) as u64;
        let message = self.buffer.split_to(HEADER_BYTES + length - missing).freeze();
        if length > WINDOW_BYTES as usize * 16 {
            // Copy the remaining bytes, which would otherwise keep the large allocation alive.
            self.buffer = self.buffer[..].into();
        }
        Some((client, (length <= bytes_max).then(|| message.slice(HEADER_BYTES..))))
    }
}

#[cfg(test)]
mod tests {
    use quorate_contracts::hex;

    use super::*;

    #[test]
    fn frames_keep_their_encoding() {
        let mut out = Vec::new();
        let received = Received { outputs: 1, answered: 2 };
        push_frame(7, &ToReplica::Input { received, bytes: "a".into() }, &mut out);
        assert_eq!(hex(&out), format!("00000016{:016x}03{:016x}{:016x}0000000161", 7, 1, 2));
        out.clear();
        push_frame(
            NO_CLIENT,
            &ToReplica::OutputWindow(OutputWindow { until: 9, needed_max: 8 }),
            &mut out,
        );
        assert_eq!(hex(&out), format!("00000011{:016x}07{:016x}{:016x}", 0, 9, 8));
    }

    #[test]
    fn a_frame_that_is_too_large_is_dropped_and_the_next_one_is_read() {
        let mut all = Vec::new();
        push_frame(1, &[1; 100], &mut all);
        push_frame(2, &[2; 3], &mut all);
        for piece_bytes in 1..=all.len() {
            let mut frames = Frames::default();
            let mut found = Vec::new();
            for piece in all.chunks(piece_bytes) {
                frames.push(piece);
                found.extend(std::iter::from_fn(|| frames.next(50)));
            }
            assert_eq!(found, [(1, None), (2, Some(vec![2; 3].into()))], "{piece_bytes}");
        }
    }
}
