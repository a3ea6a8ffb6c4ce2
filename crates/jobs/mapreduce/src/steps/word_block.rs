//! Counts the words between ASCII spaces, many lines at a time.
//!
//! A loop over the bytes of a line mispredicts a branch at each end of each word. Here, the spaces
//! of 64 bytes become the bits of one number, and each word is read with one load of fixed size.

use crate::table::{BATCH_KEYS, ShortKey, Table};

/// A block is counted once it has this many bytes. Longer lines should not be copied into one.
pub(super) const BLOCK_BYTES: usize = 16 << 10;
const MASK_BYTES: usize = u64::BITS as usize;

#[inline]
pub(super) fn is_space(byte: u8) -> bool {
    (byte == b' ') | (byte.wrapping_sub(b'\t') <= b'\r' - b'\t')
}

/// A buffer of lines that are waiting to be counted.
#[derive(Default)]
pub(super) struct WordBlock {
    text: Vec<u8>,
    /// The start and the end of each word, in turn.
    edges: Vec<u32>,
}

impl WordBlock {
    /// Adds a line, and returns whether the block is full.
    #[inline]
    pub(super) fn push(&mut self, line: &[u8]) -> bool {
        self.text.extend_from_slice(line);
        self.text.push(b' ');
        self.text.len() >= BLOCK_BYTES
    }

    /// Counts the words, and empties the block.
    pub(super) fn count_into(&mut self, table: &mut Table<i64>) {
        let add = |sum: &mut i64, one| *sum += one;
        let padded = self.text.len().next_multiple_of(MASK_BYTES) + ShortKey::BYTES;
        self.text.resize(padded, b' ');
        self.find_edges();
        let mut keys = [ShortKey::default(); BATCH_KEYS];
        for words in self.edges.as_chunks().0.chunks(BATCH_KEYS) {
            let mut count = 0;
            for &[start, end] in words {
                let rest = &self.text[start as usize..];
                let length = (end - start) as usize;
                match rest.first_chunk() {
                    Some(window) if length < ShortKey::BYTES => {
                        keys[count] = ShortKey::starting(*window, length);
                        count += 1;
                    }
                    _ => table.add(&rest[..length], 1, add),
                }
            }
            table.add_batch(&keys[..count], 1, add);
        }
        self.text.clear();
    }

    fn find_edges(&mut self) {
        self.edges.clear();
        let mut follows_space = 1;
        for (bytes, offset) in self.text.as_chunks().0.iter().zip((0..).step_by(MASK_BYTES)) {
            let spaces = space_mask(bytes);
            let mut edges = spaces ^ (spaces << 1 | follows_space);
            follows_space = spaces >> 63;
            self.edges.extend((0..edges.count_ones()).map(|_| {
                let at = edges.trailing_zeros();
                edges &= edges.wrapping_sub(1);
                offset + at
            }));
        }
    }
}

/// Bit n is set if byte n is a space.
#[inline]
fn space_mask(bytes: &[u8; MASK_BYTES]) -> u64 {
    /// Multiplying by this moves the lowest bit of each of eight bytes into the highest byte.
    const GATHER: u64 = 0x0102_0408_1020_4080;
    let mut flags = [0; MASK_BYTES];
    flags.iter_mut().zip(bytes).for_each(|(flag, byte)| *flag = u8::from(is_space(*byte)));
    let bits = |eight: &[u8; 8]| u64::from_le_bytes(*eight).wrapping_mul(GATHER) >> 56;
    flags.as_chunks().0.iter().rev().fold(0, |mask, eight| mask << 8 | bits(eight))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use quorate_contracts::Random;

    use super::*;

    /// The words have every length around that of a short key, and zeros, which pad one.
    #[test]
    fn the_counts_are_those_of_a_plain_split() {
        let random = &mut Random::new(1);
        let (mut block, mut table) = (WordBlock::default(), Table::new());
        let mut expected = BTreeMap::<Vec<u8>, i64>::new();
        for _ in 0..5_000 {
            let mut line = Vec::new();
            for _ in 0..random.below(12) {
                line.extend((0..random.below(20)).map(|_| b"a\0\xff"[random.below(3) as usize]));
                line.push(b" \t\n\x0b\x0c\r\x08\x0e"[random.below(8) as usize]);
            }
            line.pop();
            let words = line.split(|byte| b" \t\n\x0b\x0c\r".contains(byte));
            for word in words.filter(|word| !word.is_empty()) {
                *expected.entry(word.to_vec()).or_default() += 1;
            }
            if block.push(&line) {
                block.count_into(&mut table);
            }
        }
        block.count_into(&mut table);
        // A word is the same key whichever way it was added.
        for (word, count) in &mut expected {
            table.add(word, 1, |sum, one| *sum += one);
            *count += 1;
        }
        let mut counts = BTreeMap::new();
        table.drain(|word, count| counts.insert(word.to_vec(), count).map_or(Ok(()), Err)).unwrap();
        assert_eq!(counts, expected);
    }
}
