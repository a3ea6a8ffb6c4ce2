//! Hexadecimal encoding of bytes, used in displayed text and in headers.

use data_encoding::{HEXLOWER, HEXLOWER_PERMISSIVE};

/// Encodes each byte as two lower-case hexadecimal digits.
pub fn hex(bytes: &[u8]) -> String {
    HEXLOWER.encode(bytes)
}

/// Decodes pairs of hexadecimal digits in either case. Returns `None` for any other text.
pub fn from_hex(text: &str) -> Option<Vec<u8>> {
    HEXLOWER_PERMISSIVE.decode(text.as_bytes()).ok()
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
