//! gRPC framing, status codes and Quorate's metadata, shared by servers and clients.
//!
//! ```text
//! compressed: u8, always 0 here | length: u32 BE | message
//! ```
//!
//! HTTP/2 and sockets are handled elsewhere.

use std::borrow::Cow;
use std::fmt;

use bytes::{Buf, Bytes, BytesMut};
use percent_encoding::{AsciiSet, CONTROLS, percent_decode_str, utf8_percent_encode};
use prost::Message;

use crate::command::Tag;
use crate::{ClientId, Code, Refusal, Sequence};

/// The size of the prefix before each message.
const PREFIX_BYTES: usize = 5;
/// A stream frees its buffer after a message larger than this, because it may then stay idle for a long
/// time.
pub(crate) const KEPT_BYTES_MAX: usize = 4 << 10;

/// The metadata key for the client id. The value consists of 32 hexadecimal digits (KV-3).
pub const CLIENT_ID_KEY: &str = "quorate-client-id";
/// The metadata key for a call's sequence number. The value is `N/U`, where N is the number of this
/// call and U is the number of the client's first unanswered call. A plain `N` is short for `N/N`
/// (KV-4).
pub const SEQUENCE_KEY: &str = "quorate-sequence";
/// The metadata key that is set on the response to a duplicate call if the original reply was too
/// large to cache. The value indicates how much of that reply was kept ([`Left`]).
pub const DONE_BEFORE_KEY: &str = "quorate-done-before";
/// The gRPC method that registers a client id. The id is passed in the call's metadata.
pub const OPEN_CLIENT: &str = "/quorate.Clients/Open";

/// How much of an oversized reply was kept, as reported in [`DONE_BEFORE_KEY`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Left {
    /// The call's outcome, without the data it read.
    Outcome,
    /// Only the call's revision.
    Header,
}

impl Left {
    /// The metadata value.
    pub fn text(self) -> &'static str {
        match self {
            Self::Outcome => "outcome",
            Self::Header => "1",
        }
    }

    /// Parses a metadata value. An unknown value is treated as `Header`, which gives the weakest
    /// guarantee.
    pub fn parse(text: &[u8]) -> Self {
        if text == Self::Outcome.text().as_bytes() { Self::Outcome } else { Self::Header }
    }
}

/// A gRPC error status.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Status {
    /// The status code.
    pub code: Code,
    /// The error message.
    pub message: Cow<'static, str>,
}

impl Status {
    /// Creates a status.
    pub fn new(code: Code, message: impl Into<Cow<'static, str>>) -> Self {
        Self { code, message: message.into() }
    }

    /// The etcd error that matches this status, if any.
    pub fn refusal(&self) -> Option<Refusal> {
        Refusal::ALL.iter().copied().find(|refusal| refusal.text() == self.message)
    }
}

impl From<Refusal> for Status {
    fn from(refusal: Refusal) -> Self {
        Self::new(refusal.code(), refusal.text())
    }
}

impl fmt::Display for Status {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.message)
    }
}

impl std::error::Error for Status {}

/// Wraps a message in a frame.
pub fn frame(message: &[u8]) -> Bytes {
    let mut framed = begin_frame(message.len());
    framed.extend_from_slice(message);
    framed.into()
}

/// Starts a frame by writing the prefix for a message of the given size.
pub(crate) fn begin_frame(message_bytes: usize) -> Vec<u8> {
    let mut framed = Vec::with_capacity(PREFIX_BYTES + message_bytes);
    framed.push(0);
    framed.extend_from_slice(&u32::try_from(message_bytes).unwrap_or(u32::MAX).to_be_bytes());
    framed
}

/// Returns the message if the stream consists of exactly one complete, uncompressed frame.
pub fn only_message(stream: &Bytes) -> Option<Bytes> {
    let [compressed, length @ ..] = *stream.first_chunk::<PREFIX_BYTES>()?;
    let whole = stream.len() - PREFIX_BYTES == u32::from_be_bytes(length) as usize;
    (compressed == 0 && whole).then(|| stream.slice(PREFIX_BYTES..))
}

/// Decodes a protobuf message.
pub fn decode<M: Message + Default>(bytes: Bytes) -> Result<M, Status> {
    M::decode(bytes).map_err(|error| {
        let text = format!("grpc: error unmarshalling request: {error}");
        Status::new(Code::Internal, text)
    })
}

/// Splits a byte stream into messages. An incomplete message is buffered as long as it is within
/// the size limit.
#[derive(Debug)]
pub struct Unframer {
    buffer: BytesMut,
    message_bytes_max: usize,
}

impl Unframer {
    /// Creates an unframer with the given message size limit.
    pub fn new(message_bytes_max: usize) -> Self {
        Self { buffer: BytesMut::new(), message_bytes_max }
    }

    /// Appends bytes from the stream.
    pub fn push(&mut self, bytes: &[u8]) {
        self.buffer.extend_from_slice(bytes);
    }

    /// The number of bytes in the buffer.
    pub fn buffered(&self) -> usize {
        self.buffer.len()
    }

    /// Whether the buffer is empty.
    pub fn is_empty(&self) -> bool {
        self.buffer.is_empty()
    }

    /// Returns the next complete message. An oversized message is rejected as soon as its length
    /// prefix arrives.
    pub fn next_message(&mut self) -> Result<Option<Bytes>, Status> {
        let Some(prefix) = self.buffer.first_chunk::<PREFIX_BYTES>() else { return Ok(None) };
        let [compressed, length @ ..] = *prefix;
        if compressed != 0 {
            let text = "grpc: Decompressor is not installed for grpc-encoding";
            return Err(Status::new(Code::Unimplemented, text));
        }
        let length = u32::from_be_bytes(length) as usize;
        let max = self.message_bytes_max;
        if length > max {
            let text = format!("grpc: received message larger than max ({length} vs. {max})");
            return Err(Status::new(Code::ResourceExhausted, text));
        }
        if self.buffer.len() < PREFIX_BYTES + length {
            return Ok(None);
        }
        self.buffer.advance(PREFIX_BYTES);
        let message = self.buffer.split_to(length).freeze();
        if length > KEPT_BYTES_MAX.max(self.buffer.len()) {
            self.buffer = BytesMut::from(&self.buffer[..]);
        }
        Ok(Some(message))
    }
}

/// Percent-encodes a status message, escaping `%` and all bytes that are not printable ASCII.
pub fn escape(text: &str) -> String {
    const ESCAPED: &AsciiSet = &CONTROLS.add(b'%');
    utf8_percent_encode(text, ESCAPED).to_string()
}

/// Percent-decodes a status message, leaving invalid escapes unchanged.
pub fn unescape(text: &str) -> String {
    percent_decode_str(text).decode_utf8_lossy().into_owned()
}

/// Parses a client id from metadata.
pub fn parse_client_id(text: &str) -> Result<ClientId, Refusal> {
    let is_plain = text.len() == 32 && text.bytes().all(|byte| byte.is_ascii_hexdigit());
    if !is_plain {
        return Err(Refusal::BadTag);
    }
    u128::from_str_radix(text, 16).map(ClientId).map_err(|_| Refusal::BadTag)
}

/// Parses a client id and sequence number from metadata. Returns `None` if both are absent.
pub fn parse_tag(client: Option<&str>, sequence: Option<&str>) -> Result<Option<Tag>, Refusal> {
    let (client, sequence) = match (client, sequence) {
        (None, None) => return Ok(None),
        (Some(client), Some(sequence)) => (parse_client_id(client)?, sequence),
        _ => return Err(Refusal::BadTag),
    };
    // `N` is short for `N/N`, because a client that makes one call at a time has received all
    // earlier replies.
    let (own, unacknowledged) = sequence.split_once('/').unwrap_or((sequence, sequence));
    let number = |text: &str| {
        text.parse().ok().filter(|number| *number > 0).map(Sequence).ok_or(Refusal::BadTag)
    };
    Ok(Some(Tag { client, sequence: number(own)?, unacknowledged: number(unacknowledged)? }))
}

/// Formats a sequence number for metadata.
pub fn sequence_text(tag: &Tag) -> String {
    format!("{}/{}", tag.sequence.0, tag.unacknowledged.0)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Messages are decoded correctly no matter where the stream is split.
    #[test]
    fn messages_are_reassembled_wherever_the_stream_is_split() {
        let stream: Vec<u8> = [&b"one"[..], b"", b"three"].map(frame).concat();
        for cut in 0..stream.len() {
            let mut unframer = Unframer::new(5);
            let mut messages = Vec::new();
            for part in [&stream[..cut], &stream[cut..]] {
                unframer.push(part);
                while let Some(message) = unframer.next_message().unwrap() {
                    messages.push(message);
                }
            }
            assert_eq!(messages, [&b"one"[..], b"", b"three"], "cut at {cut}");
            assert!(unframer.is_empty());
        }
    }

    #[test]
    fn only_message_accepts_exactly_one_uncompressed_frame() {
        let framed = frame(b"one");
        assert_eq!(only_message(&framed).as_deref(), Some(&b"one"[..]));
        for other in [
            framed.slice(..7),
            [&framed[..], &framed].concat().into(),
            Bytes::from_static(&[1, 0, 0, 0, 0]),
        ] {
            assert_eq!(only_message(&other), None);
        }
    }

    /// KV-9: an oversized message is rejected before its body arrives.
    #[test]
    fn a_message_beyond_the_limit_is_refused_by_its_prefix() {
        let mut unframer = Unframer::new(2_097_152);
        unframer.push(&[0, 0, 0x20, 0, 1]);
        let status = unframer.next_message().unwrap_err();
        assert_eq!(status.code, Code::ResourceExhausted);
        assert_eq!(status.message, "grpc: received message larger than max (2097153 vs. 2097152)");
    }

    #[test]
    fn status_messages_round_trip_through_percent_encoding() {
        for text in ["plain", "100 % of \u{fc}ber\n", "", "%41"] {
            assert_eq!(unescape(&escape(text)), text);
        }
        assert_eq!(escape("a+b ~%\x7f\n\u{fc}"), "a+b ~%25%7F%0A%C3%BC");
        assert_eq!(unescape("5 %zz %"), "5 %zz %");
    }

    /// KV-3: a tag needs both a complete client id and a sequence number.
    #[test]
    fn a_tag_needs_a_whole_client_id_and_a_number() {
        let id = "000102030405060708090a0b0c0d0e0f";
        let tag = |sequence, unacknowledged| Tag {
            client: parse_client_id(id).unwrap(),
            sequence: Sequence(sequence),
            unacknowledged: Sequence(unacknowledged),
        };
        assert_eq!(parse_tag(None, None), Ok(None));
        assert_eq!(parse_tag(Some(id), Some("7")), Ok(Some(tag(7, 7))));
        assert_eq!(parse_tag(Some(id), Some(&sequence_text(&tag(7, 5)))), Ok(Some(tag(7, 5))));
        for (client, sequence) in [
            (Some(id), None),
            (None, Some("7")),
            (Some("12"), Some("7")),
            (Some("+0102030405060708090a0b0c0d0e0f0"), Some("7")),
            (Some(id), Some("0")),
            (Some(id), Some("7/")),
            (Some(id), Some("seven")),
        ] {
            assert_eq!(
                parse_tag(client, sequence),
                Err(Refusal::BadTag),
                "{client:?} {sequence:?}"
            );
        }
    }
}
