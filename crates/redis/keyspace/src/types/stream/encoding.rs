//! Encodes a stream's consumer groups in slices, because they can have millions of pending entries.

use std::collections::VecDeque;
use std::rc::Rc;

use quorate_contracts::{Progress, WireWriter};

use super::group::{ENCODED_DELIVERY_BYTES, encode_delivery};
use super::{Group, Stream, StreamId};
use crate::parts::Parts;

/// The part of the encoding that has not been written. It shares its pages with the stream.
pub(crate) struct EncodedGroups {
    pieces: VecDeque<Piece>,
    /// The length of the whole encoding.
    pub(crate) bytes: usize,
}

enum Piece {
    Bytes(Vec<u8>),
    /// A consumer's pending entries, from the ID `first` on.
    Pending {
        group: Rc<Group>,
        consumer: Rc<[u8]>,
        first: StreamId,
    },
}

impl Stream {
    /// The length of the pending entries in a snapshot.
    pub(crate) fn encoded_pending_bytes(&self) -> usize {
        self.groups.values().map(|group| group.pending().len() * ENCODED_DELIVERY_BYTES).sum()
    }

    /// Encodes the part of the stream's head that precedes the groups.
    pub(crate) fn encode_counters(&self, out: &mut WireWriter) {
        self.entries.encode_head(out);
    }

    /// The groups, as they end the stream's head in a snapshot.
    pub(crate) fn encoded_groups(&self) -> EncodedGroups {
        let mut pieces = VecDeque::new();
        let mut bytes = self.encoded_pending_bytes();
        let mut end_piece = |out: &mut WireWriter| {
            bytes += out.len();
            Piece::Bytes(std::mem::take(out).finish().into())
        };
        let mut out = WireWriter::default();
        out.u32(self.groups.len() as u32);
        for (name, group) in &self.groups {
            let group = Rc::new(group.clone());
            out.bytes(name);
            group.encode_with(&mut out, |out, consumer| {
                let group = Rc::clone(&group);
                let consumer = Rc::clone(consumer);
                pieces.push_back(end_piece(out));
                pieces.push_back(Piece::Pending { group, consumer, first: StreamId::MIN });
            });
        }
        pieces.push_back(end_piece(&mut out));
        EncodedGroups { pieces, bytes }
    }
}

impl EncodedGroups {
    /// Appends about the next `bytes` bytes.
    pub(crate) fn write(&mut self, bytes: usize, out: &mut Vec<u8>) -> Progress {
        let mut slice = WireWriter::default();
        while slice.len() < bytes
            && let Some(piece) = self.pieces.pop_front()
        {
            match piece {
                Piece::Bytes(encoded) => slice.raw(&encoded),
                Piece::Pending { group, consumer, first } => {
                    let count = (bytes - slice.len()).div_ceil(ENCODED_DELIVERY_BYTES);
                    if let Some(first) = write_pending(&group, &consumer, first, count, &mut slice)
                    {
                        self.pieces.push_front(Piece::Pending { group, consumer, first });
                    }
                }
            }
        }
        out.extend_from_slice(&slice.finish());
        if self.pieces.is_empty() { Progress::Done } else { Progress::More }
    }
}

/// Writes `count` of a consumer's pending entries, and returns the ID of the next one.
fn write_pending(
    group: &Group,
    consumer: &[u8],
    first: StreamId,
    count: usize,
    out: &mut WireWriter,
) -> Option<StreamId> {
    let mut pending = group.pending_of(consumer, first);
    pending.by_ref().take(count).for_each(|(id, delivery)| encode_delivery(*id, delivery, out));
    pending.next().map(|(id, _)| *id)
}
