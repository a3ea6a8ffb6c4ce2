//! Messages between the data paths of two nodes. The payload is kept separate from the header, so
//! it is never copied.

use bytes::Bytes;
use crc32c::crc32c;
use quorate_contracts::{Malformed, NodeId, WireReader, WireWriter, wire_format};
use quorate_namespace::{ChunkId, Extent};

use crate::config::PIECE_BYTES_MAX;
use crate::heartbeat::{Heartbeat, Orders};
use crate::piece::Tail;
use crate::remote::{FromVoter, ToVoter};

const FORMAT: u8 = 1;

/// A message for another node's data path.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Message {
    pub(crate) head: Head,
    pub(crate) payload: Bytes,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Head {
    /// Appends the payload to a chunk.
    Append {
        route: Route,
        offset: u32,
        sums: Vec<u32>,
        tail: Tail,
    },
    /// Tells the primary how much of the sender's replica is durable.
    Synced {
        chunk: ChunkId,
        length: u32,
    },
    /// Tells the primary that a replica cannot continue.
    Broken {
        chunk: ChunkId,
        at: NodeId,
    },
    /// The primary has finished appending to the chunk.
    Finish {
        chunk: ChunkId,
    },
    Fetch {
        id: u64,
        range: Extent,
    },
    /// The payload is a prefix of the requested range. It is empty if the sender has no intact
    /// bytes. If the sender is only short of memory or descriptors, it first sends an empty reply
    /// whose id has all bits inverted. A build that does not expect that reply ignores it.
    Fetched {
        id: u64,
    },
    /// Asks a file's primary to append the payload as a record, and to commit it using the encoded
    /// edit.
    Record {
        id: u64,
        replication: u32,
        edit: Bytes,
    },
    /// The record's offset, and whether it was a duplicate. If `appended` is `None`, `in_doubt`
    /// says whether the append may still take effect.
    Recorded {
        id: u64,
        appended: Option<(u64, bool)>,
        in_doubt: bool,
    },
    Heartbeat {
        heartbeat: Heartbeat,
    },
    Orders {
        orders: Orders,
    },
    /// The last message on an idle connection. Only builds that support workers can decode this variant and
    /// the next two.
    Goodbye,
    /// A learner's message for a voter's master.
    ToVoter {
        message: Box<ToVoter>,
    },
    FromVoter {
        message: Box<FromVoter>,
    },
}

/// The origin of a piece and the servers that it must reach.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Route {
    pub(crate) chunk: ChunkId,
    pub(crate) primary: NodeId,
    /// The servers that follow the receiver in the chain.
    pub(crate) rest: Vec<NodeId>,
}

wire_format!(struct Tail { length, sum });
wire_format!(struct Route { chunk, primary, rest });
wire_format!(enum Head {
    1 => Append { route, offset, sums, tail },
    2 => Synced { chunk, length },
    3 => Broken { chunk, at },
    4 => Finish { chunk },
    5 => Fetch { id, range },
    6 => Fetched { id },
    7 => Record { id, replication, edit },
    8 => Recorded { id, appended, in_doubt },
    9 => Heartbeat { heartbeat },
    10 => Orders { orders },
    11 => Goodbye,
    12 => ToVoter { message },
    13 => FromVoter { message },
});

impl Message {
    /// Whether the message is about chunkservers or connections, and not about a chunk's bytes.
    pub fn is_control(&self) -> bool {
        use Head::{FromVoter, Goodbye, Heartbeat, Orders, ToVoter};
        matches!(
            self.head,
            Heartbeat { .. } | Orders { .. } | Goodbye | ToVoter { .. } | FromVoter { .. }
        )
    }

    /// Returns the header and the payload. The header contains the payload's checksums, but the
    /// transport must ensure the integrity of the header itself.
    pub fn encode(&self) -> (Bytes, Bytes) {
        let mut header = WireWriter::with_capacity(160);
        header.u8(FORMAT);
        header.put(&self.head);
        header.u32(self.payload_sum());
        (header.finish(), self.payload.clone())
    }

    /// The inverse of [`encode`](Self::encode).
    pub fn decode(header: &[u8], payload: Bytes) -> Result<Self, Malformed> {
        let mut input = WireReader::from_slice(header);
        if input.u8()? != FORMAT {
            return Err(Malformed("unknown format of a chunkserver's message"));
        }
        if payload.len() > PIECE_BYTES_MAX as usize {
            return Err(Malformed("the payload is too long"));
        }
        let message = Self { head: input.get()?, payload };
        let is_intact = input.u32()? == message.payload_sum();
        is_intact.then_some(message).ok_or(Malformed("the payload fails its checksum"))
    }

    /// Returns the payload's checksum. An append does not need one, because the receiver verifies
    /// its block checksums.
    fn payload_sum(&self) -> u32 {
        if matches!(self.head, Head::Append { .. }) { 0 } else { crc32c(&self.payload) }
    }
}

#[cfg(test)]
mod tests {
    use quorate_contracts::Random;

    use super::*;
    use crate::heartbeat::{CopyOrder, Holding, WorkOrder};

    #[test]
    fn a_mutated_header_is_refused_or_re_encodes_to_the_same_bytes() {
        let route = Route { chunk: ChunkId(7), primary: NodeId(1), rest: vec![NodeId(2)] };
        let heartbeat = Heartbeat { changes: vec![(ChunkId(7), None)], ..Heartbeat::default() };
        let heads = [
            Head::Append { route, offset: 0, sums: vec![1, 2], tail: Tail::default() },
            Head::Record { id: 1, replication: 3, edit: "edit".into() },
            Head::Heartbeat { heartbeat },
            Head::Orders { orders: Orders { delete: vec![ChunkId(7)], ..Orders::default() } },
        ];
        let mut random = Random::new(1);
        for head in heads.iter().cycle().take(4_000).cloned() {
            let message = Message { head, payload: "payload".into() };
            let (header, payload) = message.encode();
            let decode = |header: &[u8]| Message::decode(header, payload.clone());
            assert_eq!(decode(&header), Ok(message));
            let mut header = header.to_vec();
            let at = random.below(header.len() as u64) as usize;
            assert!(decode(&header[..at]).is_err());
            header[at] = random.next_u64() as u8;
            assert!(decode(&header).iter().all(|other| header.starts_with(&other.encode().0)));
        }
    }

    #[test]
    fn headers_keep_their_encoding() {
        let chunk = ChunkId(7);
        let nodes = || vec![NodeId(2)];
        let route = Route { chunk, primary: NodeId(1), rest: nodes() };
        let changes = vec![(chunk, Some(Holding { length: 5, growing: true }))];
        let heartbeat =
            Heartbeat { boot: 1, sequence: 2, rack: "r".into(), changes, ..Heartbeat::default() };
        let copy = vec![WorkOrder::Copy(CopyOrder { chunk, length: 5, sources: nodes() })];
        let encoded = [
            Head::Append { route, offset: 3, sums: vec![4], tail: Tail { length: 5, sum: 6 } },
            Head::Synced { chunk, length: 5 },
            Head::Broken { chunk, at: NodeId(2) },
            Head::Finish { chunk },
            Head::Fetch { id: 1, range: Extent { chunk, offset: 300, length: 5 } },
            Head::Fetched { id: 1 },
            Head::Record { id: 1, replication: 3, edit: "edit".into() },
            Head::Recorded { id: 1, appended: Some((9, true)), in_doubt: false },
            Head::Heartbeat { heartbeat },
            Head::Orders { orders: Orders { boot: 1, session: 3, copy, ..Orders::default() } },
        ]
        .map(|head| {
            quorate_contracts::hex(&Message { head, payload: "payload".into() }.encode().0)
        });
        let expected = [
            "010100000000000000070000000000000001000000010000000000000002000000030000000100000004\
             000000050000000600000000",
            "0102000000000000000700000005f4e36970",
            "010300000000000000070000000000000002f4e36970",
            "01040000000000000007f4e36970",
            "0105000000000000000100000000000000070000012c00000005f4e36970",
            "01060000000000000001f4e36970",
            "01070000000000000001000000030000000465646974f4e36970",
            "010800000000000000010100000000000000090100f4e36970",
            "010900000000000000010000000000000002000000000000000000000000000000000000000000000000\
             000000017200000000000000010000000000000007010000000501000000000000000000f4e36970",
            "010a00000000000000010000000000000000000000000000000300000000000000000000000000000000\
             000000000000000100000000000000070000000500000001000000000000000200000000f4e36970",
        ];
        assert_eq!(encoded, expected);
    }
}
