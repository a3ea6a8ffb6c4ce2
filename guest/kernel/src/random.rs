//! A guest's random numbers: the ChaCha20 key stream of its seed. Guests may derive keys from them.

/// The positions of each quarter round: four columns, then four diagonals.
const QUARTERS: [[usize; 4]; 8] = [
    [0, 4, 8, 12],
    [1, 5, 9, 13],
    [2, 6, 10, 14],
    [3, 7, 11, 15],
    [0, 5, 10, 15],
    [1, 6, 11, 12],
    [2, 7, 8, 13],
    [3, 4, 9, 14],
];

/// Fills `out` with the key stream, starting at block `counter`, and advances the counter.
pub(crate) fn fill(seed: &[u8; 32], counter: &mut u64, out: &mut [u8]) {
    for chunk in out.chunks_mut(64) {
        chunk.copy_from_slice(&block(seed, *counter).as_flattened()[..chunk.len()]);
        *counter += 1;
    }
}

fn block(seed: &[u8; 32], counter: u64) -> [[u8; 4]; 16] {
    let bytes = [&b"expand 32-byte k"[..], seed, &u128::from(counter).to_le_bytes()].concat();
    let input: [u32; 16] = std::array::from_fn(|at| u32::from_le_bytes(bytes.as_chunks().0[at]));
    let mut state = input;
    for [a, b, c, d] in (0..10).flat_map(|_| QUARTERS) {
        for (sum, addend, mixed, bits) in [(a, b, d, 16), (c, d, b, 12), (a, b, d, 8), (c, d, b, 7)]
        {
            state[sum] = state[sum].wrapping_add(state[addend]);
            state[mixed] = (state[mixed] ^ state[sum]).rotate_left(bits);
        }
    }
    std::array::from_fn(|at| state[at].wrapping_add(input[at]).to_le_bytes())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Stored recordings replay only with the same stream.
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
