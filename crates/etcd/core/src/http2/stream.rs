//! The state of a stream (RFC 9113, section 5), including its flow-control windows, its send queue
//! and which sides are still open.

use std::collections::VecDeque;

use bytes::Bytes;

use crate::http2::fields::Field;

/// The state of the peer's side of a stream.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum PeerState {
    /// The client has opened the stream and is waiting for the response headers.
    Awaited,
    /// The peer's headers have arrived.
    Begun,
    /// The peer has ended its side.
    Ended,
}

/// What to send after the queued data.
#[derive(Debug)]
pub(crate) enum End {
    /// More data may follow.
    Open,
    /// The stream ends without trailers.
    Plain,
    /// The stream ends with these trailers. They are not encoded until they are sent, because HPACK
    /// blocks must be sent in the order in which they were encoded.
    Trailers(Vec<(String, Vec<u8>, bool)>),
}

impl End {
    pub(crate) fn trailers(fields: &[Field<'_>]) -> Self {
        let owned = |field: &Field<'_>| (field.name.to_string(), field.value.to_vec(), field.keep);
        Self::Trailers(fields.iter().map(owned).collect())
    }
}

/// A receive window. It tracks how many more bytes the peer may send, and how many bytes have been
/// consumed since the last window update.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Window {
    size: u32,
    left: i64,
    taken: u32,
}

impl Window {
    pub(crate) fn new(size: u32) -> Self {
        Self { size, left: i64::from(size), taken: 0 }
    }

    /// Subtracts received bytes from the window. Returns false if the peer has sent more than the
    /// window allows.
    #[must_use]
    pub(crate) fn consume(&mut self, bytes: usize) -> bool {
        self.left -= bytes as i64;
        self.left >= 0
    }

    /// Records that the caller has consumed some bytes. Returns the window increment once enough
    /// bytes have accumulated to be worth a `WINDOW_UPDATE` frame.
    pub(crate) fn taken(&mut self, bytes: usize) -> Option<u32> {
        self.taken += u32::try_from(bytes).unwrap_or(u32::MAX);
        if self.taken < self.size / 2 {
            return None;
        }
        let allowed = std::mem::take(&mut self.taken);
        self.left += i64::from(allowed);
        Some(allowed)
    }
}

/// An open or half-closed stream.
#[derive(Debug)]
pub(crate) struct Stream {
    pub(crate) theirs: PeerState,
    /// Whether we have ended our side.
    pub(crate) ours_ended: bool,
    pub(crate) receiving: Window,
    /// The number of body bytes still expected, if a content length was given.
    pub(crate) length_left: Option<u64>,
    /// The send window. A settings change can make it negative.
    pub(crate) send_window: i64,
    /// Data waiting for flow-control credit.
    pub(crate) queue: VecDeque<Bytes>,
    pub(crate) end: End,
    /// Whether the stream is in the connection's ready queue.
    pub(crate) is_in_ready_queue: bool,
    /// Whether data had to be queued. If so, the caller gets an event when the queue drains.
    pub(crate) has_waited: bool,
}

impl Stream {
    pub(crate) fn new(theirs: PeerState, receive_window: u32, send_window: i64) -> Self {
        Self {
            theirs,
            ours_ended: false,
            receiving: Window::new(receive_window),
            length_left: None,
            send_window,
            queue: VecDeque::new(),
            end: End::Open,
            is_in_ready_queue: false,
            has_waited: false,
        }
    }

    /// The number of queued bytes.
    pub(crate) fn queued_bytes(&self) -> usize {
        self.queue.iter().map(Bytes::len).sum()
    }

    /// Whether the stream still has to send queued data or its final frame.
    pub(crate) fn is_waiting(&self) -> bool {
        !self.queue.is_empty() || (!self.ours_ended && !matches!(self.end, End::Open))
    }

    /// Counts received body bytes. Returns false if the body does not match the declared content
    /// length.
    #[must_use]
    pub(crate) fn body(&mut self, bytes: usize, end: bool) -> bool {
        let Some(left) = &mut self.length_left else { return true };
        match left.checked_sub(bytes as u64) {
            Some(rest) => {
                *left = rest;
                !end || rest == 0
            }
            None => false,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Section 6.9: window updates are batched to limit their overhead.
    #[test]
    fn a_window_update_is_due_once_half_the_window_is_consumed() {
        let mut window = Window::new(100);
        assert!(window.consume(100));
        assert_eq!(window.taken(49), None);
        assert_eq!(window.taken(1), Some(50));
        assert!(window.consume(50));
        assert!(!window.consume(1), "more than was allowed");
    }
}
