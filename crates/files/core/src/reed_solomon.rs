//! Computes parity and restores fragments, a range at a time. All *shards* of one call are the same range of different
//! fragments. That range must be aligned to [`FRAGMENT_ALIGNMENT`].
//!
//! Decoding does not detect wrong input, so decoded bytes must pass a [`HashCheck`] before they are stored.

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;
use quorate_namespace::{FRAGMENT_ALIGNMENT, FragmentHash, Layout};
use reed_solomon_simd::{ReedSolomonDecoder, ReedSolomonEncoder};

const VALID: &str = "the layout is valid, and the shards have one aligned length";

/// Keeps the library's buffers between calls.
#[derive(Default)]
pub(crate) struct Codec {
    encoder: Option<ReedSolomonEncoder>,
    decoder: Option<ReedSolomonDecoder>,
}

fn shape(layout: Layout, shard: &Bytes) -> (usize, usize, usize) {
    let length = shard.len();
    assert!(
        length.is_multiple_of(FRAGMENT_ALIGNMENT as usize),
        "Aligned shards: {length} bytes would give other parity than the whole fragments"
    );
    (layout.data.into(), layout.parity.into(), length)
}

impl Codec {
    /// Returns the parity shards.
    pub(crate) fn encode(&mut self, layout: Layout, data: &[Bytes]) -> Vec<Bytes> {
        let (originals, parities, length) = shape(layout, &data[0]);
        let create = || ReedSolomonEncoder::new(originals, parities, length).expect(VALID);
        let encoder = self.encoder.get_or_insert_with(create);
        encoder.reset(originals, parities, length).expect(VALID);
        for shard in data {
            encoder.add_original_shard(shard).expect(VALID);
        }
        encoder.encode().expect(VALID).recovery_iter().map(Bytes::copy_from_slice).collect()
    }

    /// Returns the data shards. `shards` maps positions to shards, and must have at least as many as there
    /// are data shards.
    pub(crate) fn decode(&mut self, layout: Layout, shards: &BTreeMap<usize, Bytes>) -> Vec<Bytes> {
        let (originals, parities, length) = shape(layout, shards.values().next().expect(VALID));
        if shards.range(..originals).count() == originals {
            return shards.values().take(originals).cloned().collect();
        }
        let create = || ReedSolomonDecoder::new(originals, parities, length).expect(VALID);
        let decoder = self.decoder.get_or_insert_with(create);
        decoder.reset(originals, parities, length).expect(VALID);
        for (&index, shard) in shards {
            match index.checked_sub(originals) {
                None => decoder.add_original_shard(index, shard).expect(VALID),
                Some(parity) => decoder.add_recovery_shard(parity, shard).expect(VALID),
            }
        }
        let result = decoder.decode().expect(VALID);
        let shard = |index| match result.restored_original(index) {
            Some(restored) => Bytes::copy_from_slice(restored),
            None => shards[&index].clone(),
        };
        (0..originals).map(shard).collect()
    }

    /// Reconstructs one data shard or parity shard.
    pub(crate) fn restore(
        &mut self,
        layout: Layout,
        shards: &BTreeMap<usize, Bytes>,
        index: usize,
    ) -> Bytes {
        let mut data = self.decode(layout, shards);
        match index.checked_sub(data.len()) {
            None => data.swap_remove(index),
            Some(parity) => self.encode(layout, &data).swap_remove(parity),
        }
    }
}

pub(crate) fn finish_hash(hasher: &blake3::Hasher) -> FragmentHash {
    FragmentHash(hasher.finalize().into())
}

/// Compares the bytes of consecutive fragments with their hashes.
pub(crate) struct HashCheck {
    expected: VecDeque<FragmentHash>,
    fragment_bytes: u64,
    hasher: blake3::Hasher,
    has_mismatch: bool,
}

impl HashCheck {
    pub(crate) fn new(expected: Vec<FragmentHash>, fragment_bytes: u32) -> Self {
        Self {
            expected: expected.into(),
            fragment_bytes: fragment_bytes.into(),
            hasher: blake3::Hasher::new(),
            has_mismatch: false,
        }
    }

    pub(crate) fn update(&mut self, mut bytes: &[u8]) {
        while !bytes.is_empty() {
            let (part, rest) = bytes.split_at(self.room().min(bytes.len()));
            self.hasher.update(part);
            if self.room() == 0 {
                self.has_mismatch |= self.expected.pop_front() != Some(finish_hash(&self.hasher));
                self.hasher.reset();
            }
            bytes = rest;
        }
    }

    /// Pads the bytes with zeros, as the end of a chunk is, and returns whether all fragments match.
    pub(crate) fn finish(mut self) -> bool {
        while !self.expected.is_empty() {
            self.update(&vec![0; self.room()]);
        }
        !self.has_mismatch
    }

    fn room(&self) -> usize {
        (self.fragment_bytes - self.hasher.count()) as usize
    }
}

#[cfg(test)]
mod tests {
    use quorate_contracts::{Random, hex};

    use super::*;

    fn fragments(layout: Layout, length: usize) -> Vec<Bytes> {
        let mut random = Random::new(1);
        let mut noise = || Bytes::from_iter((0..length).map(|_| random.next_u64() as u8));
        let data = Vec::from_iter((0..layout.data).map(|_| noise()));
        let parity = Codec::default().encode(layout, &data);
        [data, parity].concat()
    }

    #[test]
    fn any_enough_fragments_give_each_other_one_in_any_aligned_range() {
        let mut codec = Codec::default();
        for (data, parity) in [(2, 1), (2, 2), (3, 2), (4, 1), (4, 2), (5, 3)] {
            let layout = Layout { data, parity };
            let all = fragments(layout, 256);
            let choices =
                (0..1_u32 << layout.width()).filter(|it| it.count_ones() == u32::from(data));
            for present in choices {
                let is_present = |index: &usize| present >> index & 1 == 1;
                let shard = |index: usize| (index, all[index].slice(64..192));
                let shards = (0..all.len()).filter(is_present).map(shard).collect();
                for (index, expected) in (0..all.len()).filter(|it| !is_present(it)).map(shard) {
                    assert_eq!(codec.restore(layout, &shards, index), expected, "{layout}");
                }
            }
        }
    }

    /// Stored stripes depend on these bytes.
    #[test]
    fn parity_keeps_its_format() {
        let line = |(data, parity)| {
            let layout = Layout { data, parity };
            let shard = |index: u8| Bytes::from_iter((0..64).map(|at| at * 3 + index));
            let shards = Vec::from_iter((0..data).map(shard));
            let parity = Codec::default().encode(layout, &shards);
            format!("{layout} {}\n", hex(&parity.concat()))
        };
        let found =
            [(2, 1), (3, 1), (4, 1), (2, 2), (3, 2), (4, 2), (6, 2), (8, 3), (16, 4)].map(line);
        assert_eq!(found.concat(), include_str!("../fixtures/parity-1"));
    }

    #[test]
    fn a_hash_check_pads_the_end_and_notices_any_other_byte() {
        let hash = |bytes: &[u8]| finish_hash(blake3::Hasher::new().update(bytes));
        let hashes = vec![hash(b"abcd"), hash(b"ef\0\0"), hash(&[0; 4])];
        for (parts, is_right) in [
            (["abc", "def"], true),
            (["abcdef", ""], true),
            (["abcd", "eg"], false),
            (["xbc", "def"], false),
            (["abc", "de"], false),
        ] {
            let mut check = HashCheck::new(hashes.clone(), 4);
            parts.iter().for_each(|part| check.update(part.as_bytes()));
            assert_eq!(check.finish(), is_right, "{parts:?}");
        }
    }
}
