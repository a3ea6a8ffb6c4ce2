//! Encodes the keys of database 0 as they were at one moment, in short steps. Like a snapshot, it shares the
//! database's chunks, and releases each one when it is done with it.

use std::collections::VecDeque;
use std::rc::Rc;

use sha1::{Digest, Sha1};

use super::{KEY, PIECE_BYTES_MAX, Piece};
use crate::parts::Frame;
use crate::store::{Chunks, Deadline, Entry, Garbage};
use crate::{Keyspace, Slots, slot_of};

/// How much detail the head of a key's record includes.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Detail {
    Everything,
    /// Omits the time of the last access, and how a string is stored. Reads and failed commands change those,
    /// and are not forwarded.
    Contents,
}

pub(super) struct Walk {
    detail: Detail,
    /// The number of new shards.
    targets: usize,
    chunks: VecDeque<Rc<Vec<Entry>>>,
    deadlines: Chunks<Deadline>,
    /// The position in the first chunk, and where that key's value continues.
    position: usize,
    cursor: Option<usize>,
    garbage: Garbage,
}

impl Walk {
    pub(super) fn new(keyspace: &Keyspace, targets: usize, detail: Detail) -> Self {
        let (entries, deadlines) = keyspace.databases[0].freeze();
        let chunks = entries.into_chunks().into();
        let garbage = keyspace.garbage.clone();
        Self { detail, targets, chunks, deadlines, position: 0, cursor: None, garbage }
    }

    pub(super) fn is_done(&self) -> bool {
        self.chunks.is_empty()
    }

    /// Passes the pieces of about this many bytes to `visit`.
    pub(super) fn step(&mut self, bytes: usize, mut visit: impl FnMut(Piece<'_>)) {
        let mut frame = Frame::new(PIECE_BYTES_MAX);
        let mut done_bytes = 0;
        while done_bytes < bytes
            && let Some(chunk) = self.chunks.front()
        {
            let entry = &chunk[self.position];
            frame.out.truncate(0);
            if self.cursor.is_none() {
                self.encode_head(entry, &mut frame);
            }
            self.cursor = entry.value().encode_parts(self.cursor.unwrap_or(0), &mut frame);
            let target = Slots::shard_of(slot_of(entry.key()), self.targets) as u8;
            done_bytes += frame.out.len();
            visit(Piece { target, is_last: self.cursor.is_none(), bytes: frame.out.buffer() });
            self.position += usize::from(self.cursor.is_none());
            if self.position == chunk.len() {
                self.position = 0;
                let entries = self.chunks.pop_front().and_then(Rc::into_inner);
                entries.into_iter().flatten().for_each(|entry| self.garbage.discard(entry));
            }
        }
    }

    fn encode_head(&self, entry: &Entry, Frame { out, .. }: &mut Frame) {
        out.u8(KEY);
        out.put(&entry.deadline_slot().map(|slot| self.deadlines[slot].at_ms.cast_unsigned()));
        if self.detail == Detail::Everything {
            return entry.encode_head(out);
        }
        out.bytes(entry.key());
        entry.value().encode_head(out);
    }
}

impl Drop for Walk {
    fn drop(&mut self) {
        self.chunks.drain(..).for_each(|chunk| self.garbage.add_chunk(chunk));
    }
}

/// For each new shard, the sum of its keys' hashes. It does not depend on the order of the keys, and the sums of
/// several sources can be added.
pub struct KeyDigest {
    walk: Walk,
    hash: Sha1,
    sums: Vec<u64>,
}

impl KeyDigest {
    /// Begins the digest of the present state.
    pub fn new(keyspace: &Keyspace, targets: usize) -> Self {
        let walk = Walk::new(keyspace, targets, Detail::Contents);
        Self { walk, hash: Sha1::new(), sums: vec![0; targets] }
    }

    /// Hashes about this many bytes. Returns the sums once all keys are in them.
    pub fn step(&mut self, bytes: usize) -> Option<Vec<u64>> {
        let Self { walk, hash, sums } = self;
        walk.step(bytes, |piece| {
            hash.update(piece.bytes);
            if piece.is_last {
                let hash =
                    hash.finalize_reset().iter().fold(0, |all, it| all << 8 | u64::from(*it));
                let sum = &mut sums[usize::from(piece.target)];
                *sum = sum.wrapping_add(hash);
            }
        });
        walk.is_done().then(|| sums.clone())
    }
}
