//! The HyperLogLog algorithm: hashing an element to a register, and estimating a cardinality from the registers.
//!
//! The estimator is the improved raw estimator of Ertl, "New cardinality estimation algorithms for
//! HyperLogLog sketches" (2017). The hash function and all parameters are the same as in Redis, so
//! sketches from the two systems can be merged.

use std::f64::consts::LN_2;

const INDEX_BITS: usize = 14;
const RUN_BITS: usize = 64 - INDEX_BITS;
pub(super) const REGISTERS: usize = 1 << INDEX_BITS;

/// A decoded sketch, with one byte per register. Every value is below 64.
pub(super) type Registers = [u8; REGISTERS];

/// Returns the register that an element hashes to, and the minimum value that this register must
/// then have.
pub(super) fn observe(element: &[u8]) -> (usize, u8) {
    let hash = murmur64a(element, 0xadc8_3b19);
    let zeros = (hash >> INDEX_BITS | 1 << RUN_BITS).trailing_zeros();
    (hash as usize % REGISTERS, zeros as u8 + 1)
}

/// The estimated number of distinct elements. The standard error is 0.81 %.
pub(super) fn estimate(registers: &Registers) -> i64 {
    let mut histogram = [0_u32; 64];
    for &value in registers {
        histogram[usize::from(value)] += 1;
    }
    let histogram = histogram.map(f64::from);
    let m = REGISTERS as f64;
    let saturated = m * tau(1.0 - histogram[RUN_BITS + 1] / m);
    let nonzero = histogram[1..=RUN_BITS].iter().rfold(saturated, |sum, count| (sum + count) / 2.0);
    (m * m / (2.0 * LN_2) / (nonzero + m * sigma(histogram[0] / m))).round() as i64
}

/// The correction for empty registers: x + Σ x^(2^k) 2^(k-1).
fn sigma(x: f64) -> f64 {
    if x == 1.0 {
        return f64::INFINITY;
    }
    let mut power = x;
    let mut weight = 0.5;
    converge(x, || {
        power *= power;
        weight *= 2.0;
        power * weight
    })
}

/// The correction for saturated registers: (1 - x - Σ (1 - x^(2^-k))² 2^-k) / 3.
fn tau(x: f64) -> f64 {
    let mut root = x;
    let mut weight = 1.0;
    let sum = converge(1.0 - x, || {
        root = root.sqrt();
        weight /= 2.0;
        -(1.0 - root) * (1.0 - root) * weight
    });
    sum / 3.0
}

/// Adds terms to `sum` until one is too small to change it.
fn converge(mut sum: f64, mut next_term: impl FnMut() -> f64) -> f64 {
    loop {
        let next = sum + next_term();
        if next == sum {
            return sum;
        }
        sum = next;
    }
}

/// Austin Appleby's MurmurHash64A, with little-endian words.
fn murmur64a(bytes: &[u8], seed: u64) -> u64 {
    let multiply = |word: u64| word.wrapping_mul(0xc6a4_a793_5bd1_e995);
    let mix = |word: u64| word ^ word >> 47;
    let (words, tail) = bytes.as_chunks::<8>();
    let mut hash = seed ^ multiply(bytes.len() as u64);
    for &word in words {
        hash = multiply(hash ^ multiply(mix(multiply(u64::from_le_bytes(word)))));
    }
    if !tail.is_empty() {
        hash = multiply(hash ^ tail.iter().rfold(0, |word, &byte| word << 8 | u64::from(byte)));
    }
    mix(multiply(mix(hash)))
}
