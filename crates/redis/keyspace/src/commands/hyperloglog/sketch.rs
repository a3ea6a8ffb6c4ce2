//! A HyperLogLog sketch as a string, in Redis' format.
//!
//! ```text
//! "HYLL" | encoding: u8 | 3 zero bytes | cached cardinality: u64, little-endian | registers
//! ```
//!
//! The top bit of the cache marks it as stale. Dense registers have 6 bits each, least significant
//! bit first. Clients can write any bytes to a string, so a sketch must be validated with [`check`]
//! before any other function reads it.

use super::registers::{self, REGISTERS, Registers};
use super::sparse::{self, Run};

const HEADER_BYTES: usize = 16;
const DENSE_BYTES: usize = HEADER_BYTES + REGISTERS * 6 / 8;
const DENSE: u8 = 0;
const SPARSE: u8 = 1;
/// The bit that marks the cache as stale, in the last byte of the header.
const STALE: u8 = 0x80;

/// Checks that a string is a valid sketch. On failure, returns the error message for the client.
pub(super) fn check(sketch: &[u8]) -> Result<(), &'static str> {
    match (sketch.strip_prefix(b"HYLL"), sketch.len()) {
        (Some([DENSE, ..]), DENSE_BYTES) => Ok(()),
        (Some([SPARSE, ..]), HEADER_BYTES..) if sparse::is_valid(body(sketch)) => Ok(()),
        (Some([SPARSE, ..]), HEADER_BYTES..) => Err("INVALIDOBJ Corrupted HLL object detected"),
        _ => Err("WRONGTYPE Key is not a valid HyperLogLog string value."),
    }
}

pub(super) fn empty() -> Vec<u8> {
    with_header(SPARSE, &sparse::encode([Run { value: 0, len: REGISTERS }]))
}

pub(super) fn is_sparse(sketch: &[u8]) -> bool {
    sketch[4] == SPARSE
}

/// The encoded registers.
pub(super) fn body(sketch: &[u8]) -> &[u8] {
    &sketch[HEADER_BYTES..]
}

/// Adds an element and returns whether the sketch changed. A sparse sketch that outgrows
/// `sparse_bytes_max` is converted to the dense encoding.
pub(super) fn add(sketch: &mut Vec<u8>, element: &[u8], sparse_bytes_max: usize) -> bool {
    let (index, value) = registers::observe(element);
    if is_sparse(sketch) && value > sparse::VALUE_MAX {
        make_dense(sketch);
    }
    if is_sparse(sketch) {
        let Some((place, runs)) = sparse::raise(body(sketch), index, value) else { return false };
        sketch.splice(HEADER_BYTES + place.start..HEADER_BYTES + place.end, runs);
        if sketch.len() > sparse_bytes_max {
            make_dense(sketch);
        }
    } else {
        let group = &mut sketch[HEADER_BYTES..].as_chunks_mut().0[index / 4];
        let mut values = unpack(*group);
        if values[index % 4] >= value {
            return false;
        }
        values[index % 4] = value;
        *group = pack(values);
    }
    sketch[HEADER_BYTES - 1] |= STALE;
    true
}

/// Merges `sketch` into `registers`, keeping the larger value for each register.
pub(super) fn merge_into(sketch: &[u8], registers: &mut Registers) {
    if is_sparse(sketch) {
        return sparse::merge_into(body(sketch), registers);
    }
    for (old, &group) in registers.as_chunks_mut().0.iter_mut().zip(body(sketch).as_chunks().0) {
        let [a, b, c, d] = *old;
        let [e, f, g, h] = unpack(group);
        *old = [a.max(e), b.max(f), c.max(g), d.max(h)];
    }
}

pub(super) fn decode(sketch: &[u8]) -> Registers {
    let mut registers = [0; REGISTERS];
    merge_into(sketch, &mut registers);
    registers
}

/// Encodes a sparse sketch if it fits in `sparse_bytes_max`, and a dense one otherwise.
pub(super) fn encode(registers: &Registers, sparse_bytes_max: usize) -> Vec<u8> {
    if registers.iter().all(|&value| value <= sparse::VALUE_MAX) {
        let runs = sparse::encode(registers.iter().map(|&value| Run { value, len: 1 }));
        if HEADER_BYTES + runs.len() <= sparse_bytes_max {
            return with_header(SPARSE, &runs);
        }
    }
    encode_dense(registers)
}

pub(super) fn make_dense(sketch: &mut Vec<u8>) {
    *sketch = encode_dense(&decode(sketch));
}

fn encode_dense(registers: &Registers) -> Vec<u8> {
    let groups: Vec<_> = registers.as_chunks().0.iter().copied().map(pack).collect();
    with_header(DENSE, groups.as_flattened())
}

fn with_header(encoding: u8, body: &[u8]) -> Vec<u8> {
    [b"HYLL".as_slice(), &[encoding], &[0; 10], &[STALE], body].concat()
}

fn pack([a, b, c, d]: [u8; 4]) -> [u8; 3] {
    [a | b << 6, b >> 2 | c << 4, c >> 4 | d << 2]
}

fn unpack([a, b, c]: [u8; 3]) -> [u8; 4] {
    [a & 63, (a >> 6 | b << 2) & 63, (b >> 4 | c << 4) & 63, c >> 2]
}

#[cfg(test)]
mod tests {
    use quorate_contracts::Random;

    use super::*;

    #[test]
    fn sparse_and_dense_encodings_hold_the_same_registers() {
        let mut sparse = empty();
        let mut dense = empty();
        for element in (0..2_000_u32).map(u32::to_le_bytes) {
            assert_eq!(add(&mut sparse, &element, usize::MAX), add(&mut dense, &element, 0));
        }
        assert_eq!((is_sparse(&sparse), is_sparse(&dense)), (true, false));
        assert_eq!(decode(&sparse), decode(&dense));
        assert_eq!(encode(&decode(&dense), usize::MAX), sparse);
    }

    #[test]
    fn the_estimate_is_within_three_percent() {
        let mut sketch = empty();
        for count in 1..=1_u64 << 17 {
            add(&mut sketch, &count.to_le_bytes(), 300);
            if count.is_power_of_two() {
                let estimate = registers::estimate(&decode(&sketch)) as u64;
                assert!(
                    estimate.abs_diff(count) <= (count * 3).div_ceil(100),
                    "{estimate} for {count}"
                );
            }
        }
    }

    #[test]
    fn a_damaged_sketch_is_refused_or_stays_valid() {
        let mut random = Random::new(1);
        let mut intact = empty();
        for element in 0..20 {
            add(&mut intact, &[element], 3_000);
        }
        for _ in 0..2_000 {
            let mut sketch = intact.clone();
            sketch[random.below(intact.len() as u64) as usize] = random.next_u64() as u8;
            sketch.truncate(random.below(4 * intact.len() as u64) as usize);
            if check(&sketch).is_ok() {
                add(&mut sketch, &random.next_u64().to_le_bytes(), 3_000);
                assert_eq!(check(&sketch), Ok(()));
            }
        }
    }
}
