//! Messages between a node and the two processes that it starts for each guest: the replica and the edge.
//!
//! The messages are sent as packets over a Unix socket that serves as the process's standard input.
//! The node authenticates connections to other members and then passes the file descriptors to the
//! processes, so the processes do not need any secrets.

use bytes::Bytes;
use quorate_contracts::{Malformed, NodeId, WireFormat, WireReader, wire_format};

use crate::Leb128;
use crate::image::Export;
use crate::record::{NAME_BYTES_MAX, Record};
use crate::registry::Action;
use crate::role::ReplicaRole;

/// The version of the control protocol. The node passes it to each process on the command line.
pub const CONTROL_VERSION: u32 = 3;
/// The maximum packet size.
pub const CONTROL_BYTES_MAX: usize = 96 << 10;

/// A message from a node to a process.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Order {
    /// The guest's record and the cluster's members. The node sends this message first, and sends
    /// it again after each change.
    Update(Box<Record>, Vec<NodeId>),
    /// A new connection. The packet carries its file descriptor. If the process must encrypt the link, a
    /// Unix socket follows, which holds the link's key and must stay open for as long as the link.
    Link(Peer),
    /// Asks the primary to write an image to the socket that the packet carries.
    Export(Export),
    /// The node is shutting down. The replica writes a checkpoint and exits.
    Stop,
}

wire_format!(Leb128: enum Order { 1 => Update(record, nodes), 2 => Link(peer), 3 => Export(what), 4 => Stop });

/// The other end of a connection.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Peer {
    /// The replica on the given node, connected in response to [`Report::Dial`].
    Dialled(NodeId),
    /// A process on the given member.
    Member(NodeId),
    /// An edge outside the cluster. It has only the privileges of an ordinary client.
    Remote,
}

wire_format!(Leb128: enum Peer { 1 => Dialled(node), 2 => Member(node), 3 => Remote });

/// A message from a process to its node.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Report {
    /// Asks for a connection to the guest's replica on a node. There is no reply if the connection
    /// attempt fails.
    Dial(NodeId),
    /// Asks for a change to the record. The proposal may be lost.
    Propose(Action),
    /// The replica's statistics.
    Figures(ReplicaStats),
    /// The edge has opened its port.
    Listening,
    /// The guest's standard output and error.
    Printed(Bytes),
    /// Describes a problem that prevents the process from working.
    Problem(String),
}

wire_format!(Leb128: enum Report { 1 => Dial(node), 2 => Propose(action), 3 => Figures(stats), 4 => Listening, 5 => Printed(bytes), 6 => Problem(text) });

/// A replica's statistics.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct ReplicaStats {
    /// The replica's role.
    pub role: ReplicaRole,
    /// The number of turns that the guest has run.
    pub turns: u64,
    /// The number of connections that the guest has open.
    pub connections: u64,
    /// How far the backup's execution lags behind the primary's.
    pub lag_us: u64,
    /// The size of the output that is waiting for the backup's acknowledgement.
    pub gate_bytes: u64,
    /// The size of the entries that this process has sent to backups.
    pub log_bytes: u64,
    /// How long the last state capture paused the guest.
    pub pause_us: u64,
    /// Why the primary has no backup.
    pub unprotected: Option<String>,
}

wire_format!(Leb128: struct ReplicaStats { role, turns, connections, lag_us, gate_bytes, log_bytes, pause_us, unprotected });

/// The first message on a connection to a node. It states the purpose of the connection.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Greeting {
    /// A link to the replica of the guest with this name.
    Replica(String),
    /// A request for the module or the image with this hash.
    Module([u8; 32]),
    /// A request to the primary of the guest with this name. A 16-bit length and an [`Export`] follow.
    Export(String),
    /// Like `Replica`, but the two processes take the connection over from TLS, with a key of its own. From level 15 on.
    KeyedReplica(String),
}

wire_format!(Leb128: enum Greeting { 1 => Replica(name), 2 => Module(hash), 3 => Export(name), 4 => KeyedReplica(name) });

impl Greeting {
    /// The size of an encoded greeting. It is fixed so that the node cannot accidentally consume
    /// bytes that are meant for the replica.
    pub const BYTES: usize = NAME_BYTES_MAX + 16;
    /// The prefix of every greeting. The last byte is the version of the protocol between replicas
    /// and edges.
    const MAGIC: &[u8] = b"QRTG\x01";

    /// Encodes the greeting and pads it to its fixed size.
    pub fn to_padded(&self) -> Vec<u8> {
        let mut bytes = Vec::from(Self::MAGIC);
        self.append_to(&mut bytes);
        bytes.resize(Self::BYTES, 0);
        bytes
    }

    /// The inverse of [`Self::to_padded`].
    pub fn from_padded(bytes: &[u8]) -> Result<Self, Malformed> {
        let body =
            bytes.strip_prefix(Self::MAGIC).ok_or(Malformed("unknown protocol or version"))?;
        Self::decode(&mut WireReader::from_slice(body))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reports_keep_their_encoding() {
        let stats = ReplicaStats {
            role: ReplicaRole::Primary,
            turns: u64::MAX,
            lag_us: 128,
            ..ReplicaStats::default()
        };
        let encoded = [
            Report::Dial(NodeId(300)),
            Report::Propose(Action::Remove),
            Report::Figures(stats),
            Report::Listening,
            Report::Printed("out".into()),
            Report::Problem("bad".into()),
        ]
        .map(|value| {
            let bytes = value.encoded();
            assert_eq!(Report::from_slice(&bytes), Ok(value));
            quorate_contracts::hex(&bytes)
        });
        let expected = [
            "01ac02",
            "0202",
            "03000000077072696d617279ffffffffffffffffff0100800100000000",
            "04",
            "05000000036f7574",
            "0600000003626164",
        ];
        assert_eq!(encoded, expected);
    }
}
