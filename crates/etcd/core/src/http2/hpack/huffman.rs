//! The Huffman code for header strings (RFC 7541, appendix B).
//!
//! HPACK uses a canonical Huffman code. Codes of the same length are consecutive numbers, assigned
//! in symbol order, and the codes of each length start where the shorter ones end. The code lengths
//! are therefore enough to reconstruct every code, and the decoder only has to find the length of
//! the next code.

use super::HpackError;

/// The EOS symbol, which must not appear in a string.
const END_OF_STRING: usize = 256;
const LENGTH_MAX: usize = 30;

/// Each symbol's code length in bits.
#[rustfmt::skip]
const LENGTHS: [u8; 257] = [
    13, 23, 28, 28, 28, 28, 28, 28, 28, 24, 30, 28, 28, 30, 28, 28, 28, 28, 28, 28, 28, 28, 30, 28, 28, 28, 28, 28, 28, 28, 28, 28,
    6, 10, 10, 12, 13, 6, 8, 11, 10, 10, 8, 11, 8, 6, 6, 6, 5, 5, 5, 6, 6, 6, 6, 6, 6, 6, 7, 8, 15, 6, 12, 10,
    13, 6, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7, 8, 7, 8, 13, 19, 13, 14, 6,
    15, 5, 6, 5, 6, 5, 6, 6, 6, 5, 7, 7, 6, 6, 6, 5, 6, 7, 6, 5, 5, 6, 7, 7, 7, 7, 7, 15, 11, 14, 13, 28,
    20, 22, 20, 20, 22, 22, 22, 23, 22, 23, 23, 23, 23, 23, 24, 23, 24, 24, 22, 23, 24, 23, 23, 23, 23, 21, 22, 23, 22, 23, 23, 24,
    22, 21, 20, 22, 22, 23, 23, 21, 23, 22, 22, 24, 21, 22, 23, 23, 21, 21, 22, 21, 23, 22, 23, 23, 20, 22, 22, 22, 23, 22, 22, 23,
    26, 26, 20, 19, 22, 23, 22, 25, 26, 26, 26, 27, 27, 26, 24, 25, 19, 21, 26, 27, 27, 26, 27, 24, 21, 21, 26, 26, 28, 27, 27, 27,
    20, 24, 20, 21, 22, 21, 21, 23, 22, 22, 25, 25, 24, 24, 26, 23, 26, 27, 26, 26, 27, 27, 27, 27, 27, 28, 27, 27, 27, 27, 27, 26,
    30,
];

/// All Huffman codes that have the same length.
#[derive(Clone, Copy)]
struct Group {
    bits: u8,
    /// The first code in this group and the first code after it, both left-aligned to 32 bits.
    first: u64,
    end: u64,
    /// The index of this group's first symbol in `Code::symbols`.
    symbols: usize,
}

/// The decoding table. It lists the symbols, sorted by code length and then by value. It also has
/// one group for each code length in use.
struct Code {
    symbols: [u16; 257],
    groups: [Group; LENGTH_MAX],
    lengths: usize,
}

const CODE: Code = code();

const fn code() -> Code {
    let empty = Group { bits: 0, first: 0, end: 0, symbols: 0 };
    let mut code = Code { symbols: [0; 257], groups: [empty; LENGTH_MAX], lengths: 0 };
    let mut bits = 1;
    let mut next = 0u64;
    let mut at = 0;
    while bits <= LENGTH_MAX {
        let first = next;
        let symbols = at;
        let mut symbol = 0;
        while symbol < LENGTHS.len() {
            if LENGTHS[symbol] as usize == bits {
                code.symbols[at] = symbol as u16;
                at += 1;
                next += 1;
            }
            symbol += 1;
        }
        if at > symbols {
            let left = 32 - bits;
            let group =
                Group { bits: bits as u8, first: first << left, end: next << left, symbols };
            code.groups[code.lengths] = group;
            code.lengths += 1;
        }
        next <<= 1;
        bits += 1;
    }
    code
}

/// Decodes a string and appends it to `out`.
pub(super) fn decode(coded: &[u8], out: &mut Vec<u8>) -> Result<(), HpackError> {
    static TABLE: Code = CODE;
    let mut window = 0u64;
    let mut held = 0u32;
    let mut rest = coded.iter();
    loop {
        while held <= 32 {
            let Some(byte) = rest.next() else { break };
            window |= u64::from(*byte) << (56 - held);
            held += 8;
        }
        let code = window >> 32;
        let group = TABLE.groups[..TABLE.lengths].iter().find(|group| code < group.end);
        let Some(group) = group.filter(|group| u32::from(group.bits) <= held) else {
            return padding(window, held);
        };
        let at = group.symbols + ((code - group.first) >> (32 - group.bits)) as usize;
        let symbol = TABLE.symbols[at];
        let Ok(byte) = u8::try_from(symbol) else { return Err(HpackError::Huffman) };
        out.push(byte);
        window <<= group.bits;
        held -= u32::from(group.bits);
    }
}

/// Checks that the padding is a prefix of EOS: fewer than eight bits, all ones.
fn padding(window: u64, held: u32) -> Result<(), HpackError> {
    let ones = held == 0 || window >> (64 - held) == (1 << held) - 1;
    if held < 8 && ones { Ok(()) } else { Err(HpackError::Huffman) }
}

const _: () =
    assert!(CODE.symbols[256] as usize == END_OF_STRING, "the longest code, and the last");

#[cfg(test)]
mod tests {
    use super::*;

    fn decoded(coded: &[u8]) -> Result<String, HpackError> {
        let mut out = Vec::new();
        decode(coded, &mut out)?;
        Ok(String::from_utf8_lossy(&out).into_owned())
    }

    /// Decodes the examples in RFC 7541, appendices C.4 and C.6.
    #[test]
    fn rfc_7541_huffman_examples_decode() {
        for (coded, text) in [
            (
                &[0xf1, 0xe3, 0xc2, 0xe5, 0xf2, 0x3a, 0x6b, 0xa0, 0xab, 0x90, 0xf4, 0xff][..],
                "www.example.com",
            ),
            (&[0xa8, 0xeb, 0x10, 0x64, 0x9c, 0xbf], "no-cache"),
            (&[0x64, 0x02], "302"),
            (&[0xae, 0xc3, 0x77, 0x1a, 0x4b], "private"),
        ] {
            assert_eq!(decoded(coded).as_deref(), Ok(text));
        }
    }

    /// Section 5.2: a string is invalid if it contains the EOS symbol, or if its padding is longer
    /// than seven bits or contains a zero bit.
    #[test]
    fn invalid_huffman_codes_and_padding_are_rejected() {
        assert_eq!(decoded(&[]).as_deref(), Ok(""));
        assert_eq!(decoded(&[0b0001_1111]).as_deref(), Ok("a"), "five bits and three of padding");
        for coded in [&[0b0001_1000][..], &[0b0001_1111, 0xff], &[0xff, 0xff, 0xff, 0xff]] {
            assert_eq!(decoded(coded), Err(HpackError::Huffman), "{coded:?}");
        }
    }
}
