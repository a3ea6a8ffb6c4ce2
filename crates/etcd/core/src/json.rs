//! Splits a stream of concatenated JSON values, as sent by gateway clients.
//!
//! ```text
//! {"create_request":{"key":"YQ=="}} {"progress_request":{}}
//! ```
//!
//! The values are not parsed or validated.

use bytes::{Buf, Bytes, BytesMut};

use crate::Refusal;
use crate::grpc::KEPT_BYTES_MAX;

/// Splits a stream into JSON values in a single pass. An incomplete value is buffered as long as it
/// is within the size limit.
#[derive(Debug)]
pub struct Values {
    buffer: BytesMut,
    /// The number of bytes scanned in the current value.
    read: usize,
    /// The current nesting depth.
    depth: usize,
    place: Place,
    value_bytes_max: usize,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Place {
    /// Before a value, or between two parts of an object or an array.
    Between,
    Text,
    /// After a backslash.
    Escape,
    /// Inside a number or a bare literal such as `true`.
    Word,
}

impl Values {
    /// Creates a splitter with the given value size limit.
    pub fn new(value_bytes_max: usize) -> Self {
        Self { buffer: BytesMut::new(), read: 0, depth: 0, place: Place::Between, value_bytes_max }
    }

    /// Appends bytes from the stream.
    pub fn push(&mut self, bytes: &[u8]) {
        self.buffer.extend_from_slice(bytes);
    }

    /// The number of bytes in the buffer.
    pub fn buffered(&self) -> usize {
        self.buffer.len()
    }

    /// Returns the next value, or `None` if it is not complete yet.
    pub fn next_value(&mut self) -> Result<Option<Bytes>, Refusal> {
        if self.read == 0 {
            let blank = self.buffer.iter().take_while(|byte| byte.is_ascii_whitespace()).count();
            self.buffer.advance(blank);
        }
        while let Some(byte) = self.buffer.get(self.read).copied() {
            if self.place == Place::Word && self.depth == 0 && ends_word(byte) {
                return Ok(Some(self.cut()));
            }
            self.read += 1;
            if self.ends_with(byte) {
                return Ok(Some(self.cut()));
            }
        }
        if self.buffer.len() > self.value_bytes_max {
            return Err(Refusal::RequestTooLarge);
        }
        Ok(None)
    }

    /// Returns the text that is left at the end of the stream, unless it is only whitespace. This
    /// text is either a bare literal or an unterminated value.
    pub fn rest(&mut self) -> Option<Bytes> {
        self.read = self.buffer.len();
        Some(self.cut()).filter(|rest| !rest.trim_ascii().is_empty())
    }

    /// Scans one byte and returns whether it ends the value.
    fn ends_with(&mut self, byte: u8) -> bool {
        self.place = match (self.place, byte) {
            (Place::Text, b'\\') => Place::Escape,
            (Place::Text, b'"') => {
                self.place = Place::Between;
                return self.depth == 0;
            }
            (Place::Text | Place::Escape, _) => Place::Text,
            (_, b'"') => Place::Text,
            (_, b'{' | b'[') => {
                self.depth += 1;
                Place::Between
            }
            (_, b'}' | b']') => {
                self.depth = self.depth.saturating_sub(1);
                self.place = Place::Between;
                return self.depth == 0;
            }
            (_, b',' | b':') => Place::Between,
            (_, byte) if byte.is_ascii_whitespace() => Place::Between,
            _ => Place::Word,
        };
        false
    }

    fn cut(&mut self) -> Bytes {
        let value = self.buffer.split_to(self.read).freeze();
        if value.len() > KEPT_BYTES_MAX.max(self.buffer.len()) {
            self.buffer = BytesMut::from(&self.buffer[..]);
        }
        self.read = 0;
        self.depth = 0;
        self.place = Place::Between;
        value
    }
}

fn ends_word(byte: u8) -> bool {
    byte.is_ascii_whitespace() || matches!(byte, b'{' | b'[' | b'"')
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Feeds `text` in chunks of the given size, and returns the values and the remainder.
    fn values(text: &str, piece_bytes: usize) -> (Vec<String>, Option<String>) {
        let mut values = Values::new(100);
        let mut found = Vec::new();
        let string = |bytes: Bytes| String::from_utf8_lossy(&bytes).into_owned();
        for piece in text.as_bytes().chunks(piece_bytes) {
            values.push(piece);
            while let Some(value) = values.next_value().expect("it is short") {
                found.push(string(value));
            }
        }
        (found, values.rest().map(string))
    }

    /// KV-8: a value ends at its closing bracket, regardless of chunk boundaries.
    #[test]
    fn a_json_stream_is_split_at_value_boundaries() {
        let cases: [(&str, &[&str], Option<&str>); 8] = [
            (r#" {"a":{"b":[1]}} {"c":2}"#, &[r#"{"a":{"b":[1]}}"#, r#"{"c":2}"#], None),
            (r#"{"a":1}{}"#, &[r#"{"a":1}"#, "{}"], None),
            (r#"{"}":"\"}"}"#, &[r#"{"}":"\"}"}"#], None),
            (r#""a\\" "b""#, &[r#""a\\""#, r#""b""#], None),
            ("null 12", &["null"], Some("12")),
            ("x{}", &["x", "{}"], None),
            (r#"{"a": tr"#, &[], Some(r#"{"a": tr"#)),
            (" \n", &[], None),
        ];
        for (text, expected, rest) in cases {
            for piece_bytes in [1, 2, 7, 100] {
                let (found, left) = values(text, piece_bytes);
                assert_eq!(
                    (&found[..], left.as_deref()),
                    (&expected.iter().map(ToString::to_string).collect::<Vec<_>>()[..], rest),
                    "{text}"
                );
            }
        }
    }

    /// KV-7: memory use stays bounded even if a value never ends.
    #[test]
    fn an_oversized_json_value_is_refused() {
        let mut values = Values::new(10);
        values.push(br#"{"a":"#);
        assert_eq!(values.next_value(), Ok(None));
        values.push(b"[[[[[[");
        assert_eq!(values.next_value(), Err(Refusal::RequestTooLarge));
    }
}
