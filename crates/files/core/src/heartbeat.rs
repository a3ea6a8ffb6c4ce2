//! The messages that chunkservers and masters exchange outside the log (GFS-2).
//!
//! Every node reports to every voter, so all their masters know the chunk locations and a new leader can
//! act immediately. A node resends each change until the master acknowledges it. A new session
//! starts with a full report of the node's replicas.

use quorate_contracts::{Malformed, NodeId, WireFormat, WireReader, WireWriter, wire_format};
use quorate_namespace::{ChunkId, FragmentHash, Layout};

use crate::health::DiskHealth;
use crate::places::StripeMap;

/// The state of a chunkserver's replica of one chunk.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Holding {
    /// The length of the prefix that has no known damage.
    pub(crate) length: u32,
    /// Whether the primary may still append to the replica. If so, `length` may be out of date.
    pub(crate) growing: bool,
}

/// A fencing token that orders the leaders' instructions. A chunkserver ignores instructions unless
/// they are newer than the last ones it followed.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
pub(crate) struct Fence {
    pub(crate) term: u64,
    pub(crate) serial: u64,
}

#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct Heartbeat {
    /// A random number that changes when the node restarts.
    pub(crate) boot: u64,
    pub(crate) sequence: u64,
    /// The id of the master's session with this node, or 0 to start a new session.
    pub(crate) session: u64,
    /// The fencing token of the latest instructions that the node followed before sending this
    /// heartbeat.
    pub(crate) obeyed: Fence,
    pub(crate) rack: String,
    pub(crate) disks: Vec<DiskHealth>,
    /// The replicas that have changed. `None` means that the replica was deleted.
    pub(crate) changes: Vec<(ChunkId, Option<Holding>)>,
    /// Whether `changes` includes all pending changes.
    pub(crate) complete: bool,
    /// The open chunks and stripes that this node is writing, followed by the chunks that its clients are
    /// reading.
    pub(crate) leases: Vec<ChunkId>,
    /// The chunks and fragments for which the node is executing a [`WorkOrder`].
    pub(crate) copying: Vec<ChunkId>,
}

/// In `leases`, this separates the chunks being written from those being read. No chunk has this id.
const END_OF_WRITTEN: ChunkId = ChunkId(0);

impl Heartbeat {
    pub(crate) fn list_leases(mut written: Vec<ChunkId>, read: &[ChunkId]) -> Vec<ChunkId> {
        written.extend((!written.is_empty()).then_some(END_OF_WRITTEN));
        written.extend(read);
        written
    }

    /// The leases that delay the deletion of a freed chunk. Writers' leases do not count, because an idle
    /// writer would then delay the erasure of a chunk that the leader has sealed.
    pub(crate) fn leases_of_readers(&self) -> &[ChunkId] {
        self.leases.rsplit(|chunk| *chunk == END_OF_WRITTEN).next().unwrap_or_default()
    }
}

/// The answer to a heartbeat. Only the leader gives instructions.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct Orders {
    pub(crate) boot: u64,
    pub(crate) sequence: u64,
    pub(crate) session: u64,
    pub(crate) fence: Fence,
    pub(crate) delete: Vec<ChunkId>,
    pub(crate) copy: Vec<WorkOrder>,
    /// The live nodes that take forwarded records, sorted by id. If empty, the last list applies.
    pub(crate) live: Vec<NodeId>,
}

/// A background job for a chunkserver. It counts towards the server's limit on concurrent copies.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum WorkOrder {
    Copy(CopyOrder),
    Restore(RestoreOrder),
    Encode(EncodeOrder),
}

/// Tells a chunkserver to get a fragment, or a copy of the whole chunk, from a stripe.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct RestoreOrder {
    /// The id of the fragment or of the chunk.
    pub(crate) chunk: ChunkId,
    pub(crate) source: StripeMap,
    /// The hashes of all fragments.
    pub(crate) hashes: Vec<FragmentHash>,
}

/// Tells a node to turn a sealed chunk into a stripe.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct EncodeOrder {
    pub(crate) chunk: ChunkId,
    pub(crate) length: u32,
    pub(crate) layout: Layout,
    /// The server for each fragment.
    pub(crate) hosts: Vec<NodeId>,
}

impl WorkOrder {
    /// The id that the node lists in its heartbeats while it executes this order.
    pub(crate) fn subject(&self) -> ChunkId {
        match self {
            Self::Copy(CopyOrder { chunk, .. })
            | Self::Restore(RestoreOrder { chunk, .. })
            | Self::Encode(EncodeOrder { chunk, .. }) => *chunk,
        }
    }
}

impl RestoreOrder {
    pub(crate) fn length(&self) -> u32 {
        let stripe = &self.source.stripe;
        if self.chunk == stripe.chunk { stripe.length } else { stripe.fragment_bytes() }
    }
}

/// Tells a chunkserver to fetch a sealed chunk.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct CopyOrder {
    pub(crate) chunk: ChunkId,
    pub(crate) length: u32,
    /// The servers to copy from, best first. Damaged replicas are included, because their intact
    /// blocks are usable.
    pub(crate) sources: Vec<NodeId>,
}

wire_format!(struct Holding { length, growing });
wire_format!(struct Fence { term, serial });
wire_format!(struct Heartbeat { boot, sequence, session, obeyed, rack, disks, changes, complete, leases, copying });
wire_format!(struct Orders { boot, sequence, session, fence, delete, copy, live });
wire_format!(struct CopyOrder { chunk, length, sources });
wire_format!(struct RestoreOrder { chunk, source, hashes });
wire_format!(struct EncodeOrder { chunk, length, layout, hosts });

/// Level 14 has only copy orders, which are encoded without a tag. All other orders start with the chunk id 0
/// as a marker, because no chunk has that id.
const TAGGED: u64 = 0;
const RESTORE: u8 = 1;
const ENCODE: u8 = 2;

impl WireFormat for WorkOrder {
    fn encode(&self, out: &mut WireWriter) {
        match self {
            Self::Copy(order) => out.put(order),
            Self::Restore(order) => {
                out.put(&(TAGGED, RESTORE));
                out.put(order);
            }
            Self::Encode(order) => {
                out.put(&(TAGGED, ENCODE));
                out.put(order);
            }
        }
    }

    fn decode(input: &mut WireReader<'_>) -> Result<Self, Malformed> {
        if input.clone().u64()? != TAGGED {
            return input.get().map(Self::Copy);
        }
        match input.get::<(u64, u8)>()? {
            (_, RESTORE) => input.get().map(Self::Restore),
            (_, ENCODE) => input.get().map(Self::Encode),
            _ => Err(Malformed("unknown order")),
        }
    }
}

/// The disk states, as encoded in the last byte of a [`DiskHealth`].
const WORKS: u8 = 0;
const FAILED: u8 = 1;
const HANGS: u8 = 2;

impl WireFormat for DiskHealth {
    fn encode(&self, out: &mut WireWriter) {
        [self.capacity, self.free, self.used].into_iter().for_each(|bytes| out.u64(bytes));
        out.bool(self.full);
        out.u8(match self {
            Self { failed: true, .. } => FAILED,
            Self { hangs: true, .. } => HANGS,
            _ => WORKS,
        });
    }

    fn decode(input: &mut WireReader<'_>) -> Result<Self, Malformed> {
        let [capacity, free, used] = [input.u64()?, input.u64()?, input.u64()?];
        let full = input.bool()?;
        let state = input.u8()?;
        if state > HANGS {
            return Err(Malformed("unknown state of a disk"));
        }
        Ok(Self { capacity, free, used, full, failed: state == FAILED, hangs: state == HANGS })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_orders_about_stripes_keep_their_encoding() {
        let chunk = ChunkId(7);
        let layout = Layout { data: 2, parity: 1 };
        let state = quorate_namespace::StripeState::Current;
        let stripe = quorate_namespace::Stripe {
            chunk,
            first: ChunkId(8),
            layout,
            length: 5,
            state,
            serial: 6,
        };
        let holders = vec![None, None, Some(crate::Holder { node: NodeId(2), is_ready: true })];
        let source = StripeMap { stripe, holders };
        for (order, expected) in [
            (
                WorkOrder::Encode(EncodeOrder { chunk, length: 5, layout, hosts: vec![NodeId(2)] }),
                "0000000000000000020000000000000007000000050201000000010000000000000002",
            ),
            (
                WorkOrder::Restore(RestoreOrder { chunk, source, hashes: Vec::new() }),
                "0000000000000000010000000000000007000000000000000700000000000000080201000000050200\
                 000000000000060000000300000100000000000000020100000000",
            ),
        ] {
            assert_eq!(quorate_contracts::hex(&order.to_bytes()), expected);
            assert_eq!(WorkOrder::from_bytes(&order.to_bytes()), Ok(order));
        }
    }

    #[test]
    fn the_states_of_a_disk_keep_their_encoding() {
        let works = DiskHealth { capacity: 3, free: 2, used: 1, ..DiskHealth::default() };
        for (disk, flags) in [
            (works, "0000"),
            (DiskHealth { full: true, failed: true, ..works }, "0101"),
            (DiskHealth { hangs: true, ..works }, "0002"),
        ] {
            let bytes = <DiskHealth as WireFormat>::to_bytes(&disk);
            let sizes = "000000000000000300000000000000020000000000000001";
            assert_eq!(quorate_contracts::hex(&bytes), format!("{sizes}{flags}"));
            assert_eq!(WireReader::from_slice(&bytes).get(), Ok(disk));
        }
    }
}
