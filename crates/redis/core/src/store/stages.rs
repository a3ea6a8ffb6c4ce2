//! The long arguments of a request that does not fit into one log entry. They pass through the log
//! in pieces, so that no message between replicas is large and other writes continue meanwhile.
//! Each node has one stage. Only the entry with the command itself changes the keyspace.

use std::collections::BTreeMap;
use std::rc::Rc;

use quorate_contracts::{Malformed, NodeId, WireFormat, WireReader, WireWriter};
use quorate_keyspace::Args;

/// All stages together must fit into the tables of a snapshot.
const TOTAL_BYTES_MAX: u64 = 2 << 30;

#[derive(Default)]
pub(super) struct Stages(BTreeMap<NodeId, Stage>);

struct Stage {
    /// The size that `bytes` will reach.
    size: u64,
    bytes: Rc<Vec<u8>>,
}

/// Where an argument of a staged command is.
#[derive(Clone, Copy)]
pub(crate) struct Place {
    /// The argument's position in the command.
    pub(crate) position: u32,
    pub(crate) offset: u32,
    pub(crate) length: u32,
}

impl Place {
    pub(crate) fn to_bytes(self) -> impl Iterator<Item = u8> {
        [self.position, self.offset, self.length].into_iter().flat_map(u32::to_be_bytes)
    }
}

/// Puts the staged arguments in their places. Returns `None` if the stage lacks any.
pub(super) fn assemble<'a>(
    stage: &'a [u8],
    places: &[u8],
    others: Args<'a>,
) -> Option<Vec<&'a [u8]>> {
    let mut args = others.to_vec();
    for place in places.as_chunks::<4>().0.as_chunks::<3>().0 {
        let [position, offset, length] = place.map(|it| u32::from_be_bytes(it) as usize);
        *args.get_mut(position)? = stage.get(offset..offset + length)?;
    }
    Some(args)
}

impl Stages {
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn get(&self, node: NodeId) -> Rc<Vec<u8>> {
        self.0.get(&node).map(|stage| stage.bytes.clone()).unwrap_or_default()
    }

    pub(super) fn clear(&mut self, node: NodeId) {
        self.0.remove(&node);
    }

    /// Adds a piece. A piece that does not fit, or does not directly follow the previous one, is ignored, and
    /// its command then fails.
    pub(super) fn add(&mut self, node: NodeId, offset: u64, size: u64, piece: &[u8]) {
        if offset == 0 {
            self.clear(node);
            if self.0.values().map(|stage| stage.size).sum::<u64>() + size <= TOTAL_BYTES_MAX {
                self.0.insert(node, Stage { size, bytes: Rc::default() });
            }
        }
        if let Some(stage) = self.0.get_mut(&node).filter(|it| it.bytes.len() as u64 == offset) {
            let bytes = Rc::make_mut(&mut stage.bytes);
            bytes.reserve_exact(stage.size.saturating_sub(offset) as usize);
            bytes.extend_from_slice(piece);
        }
    }
}

impl WireFormat for Stages {
    fn encode(&self, out: &mut WireWriter) {
        out.u32(self.0.len() as u32);
        for (node, stage) in &self.0 {
            out.u64(node.0);
            out.u64(stage.size);
            out.bytes(&stage.bytes);
        }
    }

    fn decode(input: &mut WireReader<'_>) -> Result<Self, Malformed> {
        let stage = |input: &mut WireReader<'_>| {
            let node = NodeId(input.u64()?);
            let size = input.u64()?.min(TOTAL_BYTES_MAX);
            Ok((node, Stage { size, bytes: input.bytes()?.to_vec().into() }))
        };
        (0..input.count(20)?).map(|_| stage(input)).collect::<Result<_, _>>().map(Self)
    }
}

#[cfg(test)]
mod tests {
    use quorate_contracts::{Progress, Snapshottable, StateMachine};

    use super::*;
    use crate::Store;

    /// The tables of a snapshot of version 3, in which node 2 has staged two of four bytes.
    const TABLES: &[u8] = b"\0\0\0\x03\0\0\0\x26\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\x01\
        \0\0\0\0\0\0\0\x02\0\0\0\0\0\0\0\x04\0\0\0\x02ab";

    #[test]
    fn a_stage_survives_a_snapshot() {
        let mut store = Store::default();
        let mut snapshot = Vec::new();
        store.stages.add(NodeId(2), 0, 4, b"ab");
        store.begin_snapshot();
        while store.snapshot_slice(1 << 20, &mut snapshot) == Progress::More {}
        assert!(snapshot.starts_with(TABLES), "{}", snapshot[..80].escape_ascii());
        let mut copy = Store::restore(&mut &snapshot[..]).unwrap();
        assert_eq!(copy.digest(), store.digest());
        copy.stages.add(NodeId(2), 3, 4, b"x");
        copy.stages.add(NodeId(2), 2, 4, b"cd");
        assert_eq!(*copy.stages.get(NodeId(2)), b"abcd");
    }
}
