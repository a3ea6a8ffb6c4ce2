//! Splits a byte stream into packets and detects four-letter commands.

use bytes::{Buf, Bytes, BytesMut};
use thiserror::Error;

/// ZooKeeper's own default for `jute.maxbuffer`.
pub const PACKET_BYTES_MAX: usize = 0xf_ffff;

/// A packet above this size gets a buffer of its own. The server keeps that buffer until it has
/// answered the request, so the driver can limit the memory of all large requests.
pub const LARGE_PACKET_BYTES: usize = 16 << 10;

/// A unit of client input.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Frame {
    /// One packet, without its length prefix.
    Packet(Bytes),
    /// A four-letter admin command, sent as the first four bytes of a connection.
    FourLetterWord([u8; 4]),
}

/// A fatal framing error.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Error)]
pub enum BadFrame {
    /// A packet's length prefix is negative.
    #[error("a packet of {0} bytes was announced")]
    Negative(i32),
    /// A packet's length exceeds the limit.
    #[error("a packet of {length} bytes was announced; {limit} are allowed (jute.maxbuffer)")]
    TooLong {
        /// The declared length.
        length: usize,
        /// The limit.
        limit: usize,
    },
}

/// Splits a connection's byte stream into frames.
#[derive(Debug)]
pub struct Framer {
    limit: usize,
    /// True until the first frame has been read. Only the first frame can be a four-letter command.
    fresh: bool,
}

impl Framer {
    /// Creates a framer that rejects packets larger than `limit` bytes.
    pub fn new(limit: usize) -> Self {
        Self { limit, fresh: true }
    }

    /// Changes the limit for the packets that have not been returned yet.
    pub fn set_limit(&mut self, limit: usize) {
        self.limit = limit;
    }

    /// After [`Self::next`] has found no complete frame: the length of the packet that has begun to
    /// arrive, with its prefix.
    pub fn awaited_bytes(input: &[u8]) -> Option<usize> {
        Some(4 + u32::from_be_bytes(*input.first_chunk()?) as usize)
    }

    /// Removes the next complete frame from `input`. An invalid length is rejected before the body is buffered.
    pub fn next(&mut self, input: &mut BytesMut) -> Result<Option<Frame>, BadFrame> {
        let Some(head) = input.first_chunk::<4>().copied() else { return Ok(None) };
        if self.fresh && head.iter().all(u8::is_ascii_lowercase) {
            input.advance(4);
            return Ok(Some(Frame::FourLetterWord(head)));
        }
        let length = i32::from_be_bytes(head);
        let bytes = usize::try_from(length).map_err(|_| BadFrame::Negative(length))?;
        if bytes > self.limit {
            return Err(BadFrame::TooLong { length: bytes, limit: self.limit });
        }
        if input.len() < 4 + bytes {
            return Ok(None);
        }
        self.fresh = false;
        input.advance(4);
        Ok(Some(Frame::Packet(input.split_to(bytes).freeze())))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn frames(bytes: &[u8]) -> Result<Vec<Frame>, BadFrame> {
        let mut framer = Framer::new(100);
        let mut input = BytesMut::from(bytes);
        let mut out = Vec::new();
        while let Some(frame) = framer.next(&mut input)? {
            out.push(frame);
        }
        Ok(out)
    }

    #[test]
    fn complete_packets_are_returned_and_partial_ones_buffered() {
        let packet = |text: &'static str| Frame::Packet(Bytes::from_static(text.as_bytes()));
        assert_eq!(
            frames(b"\0\0\0\x02ab\0\0\0\x01c\0\0\0\x05xy"),
            Ok(vec![packet("ab"), packet("c")])
        );
        assert_eq!(frames(b"\0\0"), Ok(vec![]));
        assert_eq!(frames(b"ruok"), Ok(vec![Frame::FourLetterWord(*b"ruok")]));
    }

    /// ZK-4, ZK-20: if a length prefix is too large or negative, the connection is closed before
    /// any memory is allocated for the packet.
    #[test]
    fn a_length_beyond_the_limit_is_refused_at_once() {
        assert_eq!(frames(b"\0\0\0\x65"), Err(BadFrame::TooLong { length: 101, limit: 100 }));
        assert_eq!(frames(b"\xff\xff\xff\xff"), Err(BadFrame::Negative(-1)));
        assert!(frames(b"GET / HTTP/1.1").is_err(), "HTTP is no ZooKeeper packet");
    }
}
