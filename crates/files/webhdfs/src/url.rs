//! Percent-encoding. Java sends `+ ; = & ,` and UTF-8 unescaped in paths, so `+` is decoded as a
//! space only in the query string.

use std::borrow::Cow;
use std::fmt::Write;

/// Decodes each `%XX` once. A stray `%` is kept, and invalid UTF-8 becomes U+FFFD, as in HDFS.
pub(crate) fn decode_path(text: &str) -> Cow<'_, str> {
    let Some((plain, rest)) = text.split_once('%') else { return text.into() };
    let mut bytes = plain.as_bytes().to_vec();
    for part in rest.split('%').map(str::as_bytes) {
        let (byte, plain) = hex_prefix(part).unwrap_or((b'%', part));
        bytes.push(byte);
        bytes.extend_from_slice(plain);
    }
    String::from_utf8_lossy(&bytes).into_owned().into()
}

fn hex_prefix(bytes: &[u8]) -> Option<(u8, &[u8])> {
    let (digits, rest) = bytes.split_first_chunk()?;
    let [high, low] = digits.map(|digit| char::from(digit).to_digit(16));
    Some(((high? << 4 | low?) as u8, rest))
}

pub(crate) fn decode_value(text: &str) -> Cow<'_, str> {
    if text.contains('+') {
        return decode_path(&text.replace('+', " ")).into_owned().into();
    }
    decode_path(text)
}

/// Appends text, escaping everything but unreserved characters and those in `keep`.
pub(crate) fn encode(text: &str, keep: &[u8], out: &mut String) {
    for byte in text.bytes() {
        if byte.is_ascii_alphanumeric() || b"-._~".contains(&byte) || keep.contains(&byte) {
            out.push(byte.into());
        } else {
            _ = write!(out, "%{byte:02X}");
        }
    }
}
