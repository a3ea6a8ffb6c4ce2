//! The messages that chunkservers and masters exchange outside the log (GFS-2).
//!
//! Every node reports to every voter, so all their masters know the chunk locations and a new leader can
//! act immediately. A node resends each change until the master acknowledges it. A new session
//! starts with a full report of the node's replicas.

use quorate_contracts::{Malformed, NodeId, WireFormat, WireReader, WireWriter, wire_format};
use quorate_namespace::ChunkId;

use crate::health::DiskHealth;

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
    /// The open chunks for which this node is the primary, and the chunks that its clients are reading.
    pub(crate) leases: Vec<ChunkId>,
    pub(crate) copying: Vec<ChunkId>,
}

/// The answer to a heartbeat. Only the leader gives instructions.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct Orders {
    pub(crate) boot: u64,
    pub(crate) sequence: u64,
    pub(crate) session: u64,
    pub(crate) fence: Fence,
    pub(crate) delete: Vec<ChunkId>,
    pub(crate) copy: Vec<CopyOrder>,
    /// The live nodes that take forwarded records, sorted by id. If empty, the last list applies.
    pub(crate) live: Vec<NodeId>,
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

/// The last byte of a [`DiskHealth`].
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
