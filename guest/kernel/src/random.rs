//! A guest's random numbers: the ChaCha20 key stream of its seed. Guests may derive keys from them.

use chacha20::ChaCha20Rng;
use chacha20::rand_core::{Rng, SeedableRng};

const BLOCK_BYTES: usize = 64;

/// Fills `out` with the key stream, starting at block `counter`, and advances the counter.
pub(crate) fn fill(seed: &[u8; 32], counter: &mut u64, out: &mut [u8]) {
    let mut stream = ChaCha20Rng::from_seed(*seed);
    stream.set_block_pos(*counter);
    stream.fill_bytes(out);
    *counter += out.len().div_ceil(BLOCK_BYTES) as u64;
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The stream must never change, because stored recordings replay only with the same one.
    #[test]
    fn the_stream_is_that_of_the_releases() {
        let seed = std::array::from_fn(|at| at as u8);
        for (start, length, blocks, end) in [
            (0, 8, 1, 0x39fd_2b7d_d9c5_196a),
            (0, 64, 1, 0xc227_62a0_485b_410c),
            (1, 65, 2, 0x2a4a_7f31_955a_cd42),
            (3, 1001, 16, 0x4915_4e29_2042_5011),
            ((1 << 32) - 1, 128, 2, 0x537c_dcf2_cd61_0ea2),
            (1 << 40, 13, 1, 0x4516_dacf_fc29_dcf7),
        ] {
            let mut counter = start;
            let mut out = vec![0xff; length];
            fill(&seed, &mut counter, &mut out);
            fill(&seed, &mut counter, &mut []);
            assert_eq!(u64::from_be_bytes(*out.last_chunk().unwrap()), end, "block {start}");
            assert_eq!(counter, start + blocks);
        }
    }
}
