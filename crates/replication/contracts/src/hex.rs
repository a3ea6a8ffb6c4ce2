//! Hexadecimal encoding of bytes, used in displayed text and in headers.

/// Encodes each byte as two lower-case hexadecimal digits.
pub fn hex(bytes: &[u8]) -> String {
    let nibbles = bytes.iter().flat_map(|byte| [byte >> 4, byte & 0x0f]);
    let mut text = String::with_capacity(2 * bytes.len());
    text.extend(nibbles.map(|nibble| char::from(b"0123456789abcdef"[usize::from(nibble)])));
    text
}

/// Decodes pairs of hexadecimal digits in either case. Returns `None` for any other text.
pub fn from_hex(text: &str) -> Option<Vec<u8>> {
    let digit = |byte: &u8| char::from(*byte).to_digit(16);
    let byte = |pair: &[u8]| Some((digit(pair.first()?)? << 4 | digit(pair.get(1)?)?) as u8);
    text.as_bytes().chunks(2).map(byte).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_pairs_of_digits_are_decoded() {
        let all = Vec::from_iter(0..=u8::MAX);
        assert_eq!(from_hex(&hex(&all)), Some(all));
        assert_eq!(from_hex("aBF0"), Some(vec![0xab, 0xf0]));
        for text in ["a", "abc", "+1", "0x", "é"] {
            assert_eq!(from_hex(text), None, "{text}");
        }
    }
}
