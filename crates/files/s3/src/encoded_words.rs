//! The encoded words of RFC 2047, in which Amazon S3 returns metadata that is not plain ASCII.
//! A value is stored as it was sent, so copies and extended attributes have the same bytes.

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use encoding_rs::Encoding;
use percent_encoding::{NON_ALPHANUMERIC, percent_decode_str, utf8_percent_encode};

/// A word has at most 75 characters, of which 12 are its frame.
const PAYLOAD_BYTES_MAX: usize = 63;

/// The header for a stored value. Bytes that are not UTF-8 are read as Latin-1.
pub(crate) fn header_value(stored: &[u8]) -> String {
    let text = str::from_utf8(stored)
        .map_or_else(|_| stored.iter().copied().map(char::from).collect(), str::to_owned);
    let is_plain = |text: &str| text.bytes().all(|byte| matches!(byte, b' '..=b'~' | b'\t'));
    match decode(&text) {
        // Return it unencoded only if a client would neither decode it a second time nor strip spaces from
        // its ends.
        Some(it) if is_plain(&it) && !it.contains("=?") && it.trim() == it => it,
        Some(decoded) => encode(&decoded),
        None if is_plain(&text) => text,
        None => encode(&text),
    }
}

/// The meaning of a text that consists only of valid words.
fn decode(text: &str) -> Option<String> {
    text.starts_with("=?").then(|| text.split_ascii_whitespace().map(decode_word).collect())?
}

fn decode_word(word: &str) -> Option<String> {
    let ["=", charset, form, payload, "="] = Vec::from_iter(word.split('?'))[..] else {
        return None;
    };
    let bytes = match form {
        "B" | "b" => BASE64_STANDARD.decode(payload).ok()?,
        "Q" | "q" => {
            percent_decode_str(&payload.replace('%', "%25").replace('=', "%").replace('_', " "))
                .collect()
        }
        _ => return None,
    };
    let encoding = Encoding::for_label_no_replacement(charset.as_bytes())?;
    encoding.decode_without_bom_handling_and_without_replacement(&bytes).map(Into::into)
}

/// Text that is mostly ASCII stays readable. No character is split between two words.
fn encode(text: &str) -> String {
    let is_mostly_ascii = 2 * text.bytes().filter(u8::is_ascii).count() > text.chars().count();
    let payload = |part: &str| match is_mostly_ascii {
        true => {
            let escaped = utf8_percent_encode(part, NON_ALPHANUMERIC).to_string();
            escaped.replace("%20", "_").replace('%', "=")
        }
        false => BASE64_STANDARD.encode(part),
    };
    let form = if is_mostly_ascii { 'Q' } else { 'B' };
    let mut words = Vec::new();
    let mut rest = text;
    while !rest.is_empty() {
        let mut end = rest.floor_char_boundary(PAYLOAD_BYTES_MAX);
        while payload(&rest[..end]).len() > PAYLOAD_BYTES_MAX {
            end = rest.floor_char_boundary(end * 3 / 4);
        }
        words.push(format!("=?UTF-8?{form}?{}?=", payload(&rest[..end])));
        rest = &rest[end..];
    }
    words.join(" ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_value_comes_back_as_ascii_and_stays_the_same_when_it_is_sent_again() {
        for (stored, expected) in [
            (&b""[..], ""),
            (b"50% =? a_b", "50% =? a_b"),
            ("Jo Müller".as_bytes(), "=?UTF-8?Q?Jo_M=C3=BCller?="),
            (b"M\xfcller", "=?UTF-8?Q?M=C3=BCller?="),
            ("東京".as_bytes(), "=?UTF-8?B?5p2x5Lqs?="),
            (b"a\r\nb: c", "=?UTF-8?Q?a=0D=0Ab=3A_c?="),
            (b"=?iso-8859-1?q?M=FC?= =?utf-8?b?bGxlcg==?=", "=?UTF-8?Q?M=C3=BCller?="),
            (b"=?UTF-8?Q?50%41_a?=", "50%41 a"),
            (b"=?UTF-8?Q?_a?=", "=?UTF-8?Q?_a?="),
            (b"=?UTF-8?Q?=3D=3F?=", "=?UTF-8?Q?=3D=3F?="),
            (b"=?UTF-8?B?!?=", "=?UTF-8?B?!?="),
            (b"=?UTF-8?Q?=FF?=", "=?UTF-8?Q?=FF?="),
            (b"=?other?Q?a?=", "=?other?Q?a?="),
            (b"Dr. =?UTF-8?Q?M=C3=BCller?=", "Dr. =?UTF-8?Q?M=C3=BCller?="),
        ] {
            assert_eq!(header_value(stored), expected);
            assert_eq!(header_value(expected.as_bytes()), expected);
        }
    }

    #[test]
    fn a_long_value_is_split_between_characters() {
        for text in ["a😀?".repeat(99), "東".repeat(99), "a".repeat(200) + "ü"] {
            let header = header_value(text.as_bytes());
            assert!(header.split(' ').all(|word| word.len() <= 75), "{header}");
            assert_eq!(decode(&header), Some(text));
        }
    }
}
