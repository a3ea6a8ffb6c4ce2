//! Sending under flow control (RFC 9113, sections 5.2 and 8.1).
//!
//! Headers are serialized immediately, and so is any data that fits in the send window. The
//! remaining data is queued on its stream. Streams that are ready take turns sending one frame
//! each. If the peer stops reading, at most [`OUTPUT_BYTES`] of data is moved from the queues to
//! the output buffer.

use bytes::Bytes;

use crate::http2::fields::{Field, FieldList};
use crate::http2::frame::{ErrorCode, FrameHead, HEAD_BYTES, flag, kind, put};
use crate::http2::stream::{End, PeerState, Stream};
use crate::http2::{Connection, Event, StreamId};

/// Data stays in its stream's queue while the pending output exceeds this size.
const OUTPUT_BYTES: usize = 256 << 10;
/// The output buffer shrinks to this capacity when it drains.
const KEPT_BYTES: usize = 64 << 10;

impl Connection {
    /// The bytes that are waiting to be written to the peer.
    pub fn pending(&self) -> &[u8] {
        &self.output[self.written..]
    }

    /// Reports how many of the pending bytes were written.
    pub fn wrote(&mut self, bytes: usize) {
        self.written += bytes;
        if self.written == self.output.len() {
            self.written = 0;
            self.output.clear();
            self.output.shrink_to(KEPT_BYTES);
            self.pump();
        }
    }

    /// The total number of bytes queued on all streams.
    pub fn queued_bytes(&self) -> usize {
        self.queued_bytes
    }

    /// The number of bytes queued on one stream.
    pub fn stream_queued_bytes(&self, stream: StreamId) -> usize {
        self.streams.get(&stream).map_or(0, Stream::queued_bytes)
    }

    /// The number of bytes that a stream cannot send until the peer opens its flow-control window.
    pub fn held_back_bytes(&self, stream: StreamId) -> usize {
        let held_back = |state: &&Stream| state.send_window.min(self.send_window) <= 0;
        let state = self.streams.get(&stream).filter(held_back);
        state.map_or(0, Stream::queued_bytes)
    }

    /// Whether a stream's send queue is empty. This is true for a closed stream.
    pub fn has_room(&self, stream: StreamId) -> bool {
        self.streams.get(&stream).is_none_or(|state| state.queue.is_empty())
    }

    /// Whether a stream is open or half-closed.
    pub fn is_open(&self, stream: StreamId) -> bool {
        self.streams.contains_key(&stream)
    }

    /// Whether a new stream would be accepted. Until the peer's settings arrive, this assumes the
    /// lowest limit that section 6.5.2 recommends.
    pub fn can_open(&self) -> bool {
        self.has_free_stream() && (self.has_peer_settings || self.streams.len() < 100)
    }

    /// Whether a GOAWAY has ruled out new streams.
    pub fn is_leaving(&self) -> bool {
        self.is_leaving
    }

    /// Opens a stream. Returns `None` if the peer does not currently accept new streams.
    pub fn open<'a>(&mut self, fields: impl Into<FieldList<'a>>, end: bool) -> Option<StreamId> {
        if !self.has_free_stream() {
            return None;
        }
        let stream = self.next_ours;
        self.next_ours.0 += 2;
        let window = self.limits.stream_window_bytes;
        self.streams
            .insert(stream, Stream::new(PeerState::Awaited, window, i64::from(self.peer.window)));
        self.send_head(stream, fields, end);
        Some(stream)
    }

    fn has_free_stream(&self) -> bool {
        let full =
            self.streams.len() >= self.peer.streams as usize || self.next_ours.0 > (1 << 31) - 1;
        !full && !self.is_leaving && self.is_over().is_none() && self.is_client
    }

    /// Sends response or request headers.
    pub fn send_head<'a>(&mut self, stream: StreamId, fields: impl Into<FieldList<'a>>, end: bool) {
        let Some(state) = self.streams.get_mut(&stream).filter(|state| !state.ours_ended) else {
            return;
        };
        state.ours_ended = end;
        self.put_block(stream, fields.into(), end);
        if end {
            self.close_if_done(stream);
        }
    }

    /// Sends a chunk of the body.
    pub fn send_data(&mut self, stream: StreamId, data: Bytes, end: bool) {
        self.send_data_with(stream, data, end, |data| data);
    }

    /// Sends a chunk of the body. If the chunk must be queued, it first passes through `queue`, so
    /// the caller can track its memory.
    pub fn send_data_with(
        &mut self,
        stream: StreamId,
        data: Bytes,
        end: bool,
        queue: impl FnOnce(Bytes) -> Bytes,
    ) {
        let Some(state) = self.streams.get_mut(&stream).filter(|state| !state.ours_ended) else {
            return;
        };
        let window = state.send_window.min(self.send_window).max(0) as usize;
        let can_send_now = state.queue.is_empty()
            && self.line.is_empty()
            && data.len() <= window.min(self.peer.payload_max)
            && self.output.len() - self.written < OUTPUT_BYTES;
        if can_send_now {
            state.send_window -= data.len() as i64;
            self.send_window -= data.len() as i64;
            state.ours_ended = end;
            let flags = if end { flag::END_STREAM } else { 0 };
            put(kind::DATA, flags, stream, &data, &mut self.output);
            if end {
                self.close_if_done(stream);
            }
            return;
        }
        self.queued_bytes += data.len();
        state.queue.push_back(queue(data));
        if end {
            state.end = End::Plain;
        }
        self.try_to_send(stream);
    }

    /// Ends the body with trailers.
    pub fn send_trailers<'a>(&mut self, stream: StreamId, fields: impl Into<FieldList<'a>>) {
        let Some(state) = self.streams.get_mut(&stream).filter(|state| !state.ours_ended) else {
            return;
        };
        if state.queue.is_empty() {
            return self.send_head(stream, fields, true);
        }
        state.end = End::trailers(fields.into().get());
    }

    /// Resets a stream.
    pub fn reset(&mut self, stream: StreamId, code: ErrorCode) {
        if self.is_open(stream) {
            self.gone(stream, code);
            self.events.pop_back(); // the caller needs no event for its own reset
            self.forget(stream, code);
        }
    }

    fn try_to_send(&mut self, stream: StreamId) {
        let Some(state) = self.streams.get_mut(&stream) else { return };
        if !std::mem::replace(&mut state.is_in_ready_queue, true) {
            self.line.push_back(stream);
        }
        self.pump();
        if let Some(state) = self.streams.get_mut(&stream) {
            state.has_waited |= !state.queue.is_empty();
        }
    }

    /// Sends queued data from each stream in turn, until the send window is exhausted or the output
    /// buffer is full.
    pub(crate) fn pump(&mut self) {
        while self.output.len() - self.written < OUTPUT_BYTES
            && let Some(stream) = self.line.pop_front()
        {
            if !self.turn(stream) {
                self.line.push_front(stream);
                return;
            }
        }
    }

    /// Lets one stream send a frame. Returns false if the connection's send window is exhausted.
    fn turn(&mut self, stream: StreamId) -> bool {
        let Some(state) = self.streams.get_mut(&stream) else { return true };
        let needs_window = state.queue.iter().any(|data| !data.is_empty());
        if needs_window && self.send_window <= 0 {
            return false;
        }
        if needs_window && state.send_window <= 0 {
            // The stream is requeued when its window opens.
            state.is_in_ready_queue = false;
            return true;
        }
        let allowed = state.send_window.min(self.send_window).max(0) as usize;
        let sent = put_data(stream, state, allowed.min(self.peer.payload_max), &mut self.output);
        state.send_window -= sent as i64;
        self.send_window -= sent as i64;
        self.queued_bytes -= sent;
        if !state.queue.is_empty() {
            self.line.push_back(stream);
            return true;
        }
        state.is_in_ready_queue = false;
        self.emptied(stream);
        true
    }

    /// Handles a stream whose send queue has drained.
    fn emptied(&mut self, stream: StreamId) {
        let Some(state) = self.streams.get_mut(&stream) else { return };
        if std::mem::take(&mut state.has_waited) {
            self.events.push_back(Event::Room { stream });
        }
        match std::mem::replace(&mut state.end, End::Open) {
            End::Open => {}
            End::Plain => {
                state.ours_ended = true;
                self.close_if_done(stream);
            }
            End::Trailers(fields) => {
                let fields: Vec<Field<'_>> = fields
                    .iter()
                    .map(|(name, value, keep)| Field { name, value, keep: *keep })
                    .collect();
                self.send_head(stream, &fields, true);
            }
        }
    }

    /// Writes a header block, splitting it into frames as needed.
    fn put_block(&mut self, stream: StreamId, fields: FieldList<'_>, end: bool) {
        let head_at = self.output.len();
        self.output.extend_from_slice(&[0; HEAD_BYTES]);
        self.encoder.encode(fields, &mut self.output);
        let length = self.output.len() - head_at - HEAD_BYTES;
        let end_stream = if end { flag::END_STREAM } else { 0 };
        if length <= self.peer.payload_max {
            let flags = flag::END_HEADERS | end_stream;
            let head = FrameHead { length, kind: kind::HEADERS, flags, stream };
            self.output[head_at..head_at + HEAD_BYTES].copy_from_slice(&head.write());
            return;
        }
        let block = self.output.split_off(head_at + HEAD_BYTES);
        self.output.truncate(head_at);
        let parts = block.chunks(self.peer.payload_max);
        let last = parts.len() - 1;
        for (number, part) in parts.enumerate() {
            let (kind, first) =
                if number == 0 { (kind::HEADERS, end_stream) } else { (kind::CONTINUATION, 0) };
            let flags = first | if number == last { flag::END_HEADERS } else { 0 };
            put(kind, flags, stream, part, &mut self.output);
        }
    }
}

/// Writes one DATA frame of up to `allowed` bytes and returns its payload size. If this is the
/// stream's last frame, its `END_STREAM` flag is set.
fn put_data(stream: StreamId, state: &mut Stream, allowed: usize, out: &mut Vec<u8>) -> usize {
    let Some(mut data) = state.queue.pop_front() else { return 0 };
    let now = data.split_to(data.len().min(allowed));
    if !data.is_empty() {
        state.queue.push_front(data);
    }
    let is_last = state.queue.is_empty() && matches!(state.end, End::Plain);
    put(kind::DATA, if is_last { flag::END_STREAM } else { 0 }, stream, &now, out);
    now.len()
}
