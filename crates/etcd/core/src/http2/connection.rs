//! Connection state and the handling of received frames (RFC 9113, sections 3.4, 5 and 6).

use std::collections::VecDeque;
use std::sync::Arc;

use bytes::Bytes;
use rustc_hash::FxHashMap;

use crate::http2::StreamId;
use crate::http2::block_cache::{BlockCache, Role};
use crate::http2::fields::{Fields, LIST_BYTES_MAX};
use crate::http2::frame::{
    ErrorCode, FrameHead, HEAD_BYTES, PAYLOAD_BYTES_MAX, PREFACE, WINDOW_BYTES, WINDOW_BYTES_MAX,
    flag, kind, put, setting,
};
use crate::http2::head;
use crate::http2::hpack::{Decoder, Encoder};
use crate::http2::stream::{PeerState, Stream, Window};

/// The number of streams to remember after we reset them, so that we can ignore frames that were
/// already in flight.
const RESET_STREAMS_MAX: usize = 128;
/// The maximum compressed size of a header block.
const BLOCK_BYTES_MAX: usize = LIST_BYTES_MAX;
/// How many times the peer may change the initial window size. Clients do this a few times while estimating bandwidth.
const WINDOW_CHANGES_MAX: u32 = 1_000;
const CONNECTION: StreamId = StreamId(0);

/// Limits imposed on the peer.
#[derive(Clone, Copy, Debug)]
pub struct Limits {
    /// The maximum number of concurrent streams that the peer may open.
    pub streams: u32,
    /// The receive window of each stream. It limits how many bytes the peer may send before the
    /// caller [consumes](Connection::taken) them.
    pub stream_window_bytes: u32,
    /// The receive window for the whole connection, in bytes.
    pub connection_window_bytes: u32,
}

/// An event that the connection reports after it receives a frame or sends queued data.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Event {
    /// Request headers on a server, or response headers on a client.
    Head {
        /// The stream that the headers belong to. Each request opens a new stream.
        stream: StreamId,
        /// The fields, including `:method`, `:path` and `:scheme`, or `:status`.
        fields: Arc<Fields>,
        /// Whether this ends the stream.
        end: bool,
    },
    /// A chunk of the body. Call [`Connection::taken`] after consuming it, so that the peer can
    /// send more.
    Data {
        /// The stream.
        stream: StreamId,
        /// The bytes.
        data: Bytes,
        /// Whether this ends the stream.
        end: bool,
    },
    /// Trailers, which end the stream.
    Trailers {
        /// The stream.
        stream: StreamId,
        /// The trailer fields.
        fields: Arc<Fields>,
    },
    /// The stream was reset, and its queued data was discarded.
    Reset {
        /// The stream.
        stream: StreamId,
        /// The reason for the reset.
        code: ErrorCode,
    },
    /// All data queued on the stream has moved to the output buffer. If the caller has ended the
    /// stream, the final frame is in that buffer too.
    Room {
        /// The stream.
        stream: StreamId,
    },
    /// The peer accepts no new streams.
    GoAway {
        /// The reason for the shutdown.
        code: ErrorCode,
    },
}

/// A connection error.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Fatal(pub(crate) ErrorCode, pub(crate) &'static str);

type FrameResult = Result<(), Fatal>;

/// A header block that continues in another frame.
struct Block {
    stream: StreamId,
    end: bool,
    /// Whether the stream names itself as its priority dependency, which is a stream error. The
    /// error is reported only after the block is decoded, because HPACK must process every block.
    depends_on_itself: bool,
    packed: Vec<u8>,
}

/// A decoded header block.
struct Unpacked {
    fields: Arc<Fields>,
    role: Role,
    /// The number of times the dynamic table had changed before this block was decoded.
    changes: u64,
    /// Whether the block came from the cache and is already validated.
    is_known: bool,
}

/// One end of a connection.
pub struct Connection {
    pub(crate) is_client: bool,
    pub(crate) limits: Limits,
    /// The bytes of the client's connection preface that have not arrived yet.
    preface: &'static [u8],
    /// Whether the peer's settings have arrived.
    pub(crate) has_peer_settings: bool,
    /// A partially received frame.
    held: Vec<u8>,
    block: Option<Block>,
    decoder: Decoder,
    known: BlockCache,
    pub(crate) encoder: Encoder,
    /// The open streams. This is a hash map because most connections have one stream at a time, and
    /// a B-tree would keep allocating and freeing a large node. An attacker gains little from hash
    /// collisions, because `limits` caps the number of streams.
    pub(crate) streams: FxHashMap<StreamId, Stream>,
    /// The id of the last stream that the peer opened, and the id of the next one that we will
    /// open.
    last_theirs: StreamId,
    pub(crate) next_ours: StreamId,
    pub(crate) forgotten: VecDeque<StreamId>,
    receiving: Window,
    pub(crate) send_window: i64,
    pub(crate) peer: PeerSettings,
    window_changes: u32,
    pub(crate) is_leaving: bool,
    over: Option<Fatal>,
    pub(crate) events: VecDeque<Event>,
    pub(crate) output: Vec<u8>,
    pub(crate) written: usize,
    /// The queue of streams that have data to send. A stream appears at most once.
    pub(crate) line: VecDeque<StreamId>,
    pub(crate) queued_bytes: usize,
}

/// The peer's settings.
pub(crate) struct PeerSettings {
    pub(crate) window: u32,
    pub(crate) payload_max: usize,
    pub(crate) streams: u32,
}

impl Connection {
    /// Creates the server side of a connection.
    pub fn server(limits: Limits) -> Self {
        Self::new(false, limits)
    }

    /// Creates the client side of a connection.
    pub fn client(limits: Limits) -> Self {
        let mut connection = Self::new(true, limits);
        connection.output.splice(0..0, *PREFACE);
        connection
    }

    fn new(is_client: bool, limits: Limits) -> Self {
        let mut output = Vec::new();
        let settings = [
            (setting::ENABLE_PUSH, 0),
            (setting::MAX_CONCURRENT_STREAMS, limits.streams),
            (setting::INITIAL_WINDOW_SIZE, limits.stream_window_bytes),
            (setting::MAX_HEADER_LIST_SIZE, LIST_BYTES_MAX as u32),
        ];
        // Only clients send the push setting.
        let settings = &settings[usize::from(!is_client)..];
        let pair = |(number, value): &(u16, u32)| {
            [&number.to_be_bytes()[..], &value.to_be_bytes()].concat()
        };
        let payload: Vec<u8> = settings.iter().flat_map(pair).collect();
        put(kind::SETTINGS, 0, CONNECTION, &payload, &mut output);
        let more = limits.connection_window_bytes.saturating_sub(WINDOW_BYTES);
        put(kind::WINDOW_UPDATE, 0, CONNECTION, &more.max(1).to_be_bytes(), &mut output);
        Self {
            is_client,
            limits,
            preface: if is_client { b"" } else { PREFACE },
            has_peer_settings: false,
            held: Vec::new(),
            block: None,
            decoder: Decoder::new(),
            known: BlockCache::default(),
            encoder: Encoder::new(),
            streams: FxHashMap::default(),
            last_theirs: CONNECTION,
            next_ours: StreamId(1),
            forgotten: VecDeque::new(),
            receiving: Window::new(WINDOW_BYTES + more.max(1)),
            send_window: i64::from(WINDOW_BYTES),
            peer: PeerSettings {
                window: WINDOW_BYTES,
                payload_max: PAYLOAD_BYTES_MAX,
                streams: u32::MAX,
            },
            window_changes: 0,
            is_leaving: false,
            over: None,
            events: VecDeque::new(),
            output,
            written: 0,
            line: VecDeque::new(),
            queued_bytes: 0,
        }
    }

    /// Processes bytes received from the peer. The amount of buffered data stays bounded, whatever
    /// the peer sends.
    pub fn receive(&mut self, bytes: &[u8]) {
        if self.over.is_none()
            && let Err(fatal) = self.take(bytes)
        {
            self.fail(fatal);
        }
        self.pump();
    }

    /// Returns the next event.
    pub fn next_event(&mut self) -> Option<Event> {
        self.events.pop_front()
    }

    /// Returns the reason why the connection ended, or `None` if it is still open. Once the
    /// connection has ended, the caller should write the pending output and stop reading.
    pub fn is_over(&self) -> Option<&'static str> {
        self.over.map(|Fatal(_, why)| why)
    }

    /// Tells the connection that the transport has closed. This ends all streams.
    pub fn receive_end(&mut self) {
        if self.over.is_none() {
            self.fail(Fatal(ErrorCode::NO_ERROR, "the peer has gone"));
        }
    }

    /// The number of open or half-closed streams.
    pub fn streams(&self) -> usize {
        self.streams.len()
    }

    /// Reports that the caller has consumed a stream's data, which lets the peer send more.
    pub fn taken(&mut self, stream: StreamId, bytes: usize) {
        let Some(state) = self.streams.get_mut(&stream) else { return };
        if state.theirs != PeerState::Ended
            && let Some(more) = state.receiving.taken(bytes)
        {
            put(kind::WINDOW_UPDATE, 0, stream, &more.to_be_bytes(), &mut self.output);
        }
    }

    fn fail(&mut self, fatal: Fatal) {
        let Fatal(code, why) = fatal;
        self.over = Some(fatal);
        let mut gone: Vec<StreamId> = self.streams.keys().copied().collect();
        gone.sort_unstable();
        gone.into_iter().for_each(|stream| self.gone(stream, code));
        self.send_goaway(code, why);
    }

    /// Starts a graceful shutdown by sending GOAWAY. Streams that are already open can still
    /// finish.
    pub fn leave(&mut self) {
        if !std::mem::replace(&mut self.is_leaving, true) && self.over.is_none() {
            self.send_goaway(ErrorCode::NO_ERROR, "");
        }
    }

    fn send_goaway(&mut self, ErrorCode(code): ErrorCode, why: &str) {
        let last = self.last_theirs.0.to_be_bytes();
        let payload = [&last[..], &code.to_be_bytes(), why.as_bytes()].concat();
        put(kind::GOAWAY, 0, CONNECTION, &payload, &mut self.output);
    }

    /// Sends a PING.
    pub fn ping(&mut self) {
        put(kind::PING, 0, CONNECTION, b"quorate?", &mut self.output);
    }

    fn take(&mut self, bytes: &[u8]) -> FrameResult {
        let mut held = std::mem::take(&mut self.held);
        let mut rest = if held.is_empty() {
            bytes
        } else {
            held.extend_from_slice(bytes);
            &held
        };
        rest = self.past_preface(rest)?;
        while let Some(head) = FrameHead::read(rest) {
            if head.length > PAYLOAD_BYTES_MAX {
                return Err(Fatal(ErrorCode::FRAME_SIZE_ERROR, "a frame is too large"));
            }
            let Some(payload) = rest.get(HEAD_BYTES..HEAD_BYTES + head.length) else { break };
            rest = &rest[HEAD_BYTES + head.length..];
            self.frame(head, payload)?;
        }
        self.held = rest.to_vec();
        Ok(())
    }

    fn past_preface<'a>(&mut self, bytes: &'a [u8]) -> Result<&'a [u8], Fatal> {
        let (now, rest) = bytes.split_at(bytes.len().min(self.preface.len()));
        let (expected, later) = self.preface.split_at(now.len());
        if now != expected {
            return Err(Fatal(ErrorCode::PROTOCOL_ERROR, "not the preface of HTTP/2"));
        }
        self.preface = later;
        Ok(rest)
    }

    fn frame(&mut self, head: FrameHead, payload: &[u8]) -> FrameResult {
        if self.block.is_some() != (head.kind == kind::CONTINUATION) {
            return Err(protocol("a block of headers does not go on as it must"));
        }
        if !self.has_peer_settings && head.kind != kind::SETTINGS {
            return Err(protocol("the first frame is not of settings"));
        }
        match head.kind {
            kind::DATA => self.data(head, payload),
            kind::HEADERS => self.headers(head, payload),
            kind::CONTINUATION => self.continuation(head, payload),
            kind::PRIORITY => self.priority(head, payload),
            kind::RST_STREAM => self.rst_stream(head, payload),
            kind::SETTINGS => self.settings(head, payload),
            kind::PING => self.pinged(head, payload),
            kind::GOAWAY => self.go_away(head, payload),
            kind::WINDOW_UPDATE => self.window_update(head, payload),
            kind::PUSH_PROMISE => Err(protocol("a push, which was not allowed")),
            // Section 4.1: unknown frame types are ignored.
            _ => Ok(()),
        }
    }

    fn data(&mut self, head: FrameHead, payload: &[u8]) -> FrameResult {
        self.existing(head.stream)?;
        if !self.receiving.consume(payload.len()) {
            return Err(Fatal(ErrorCode::FLOW_CONTROL_ERROR, "more data than was allowed"));
        }
        // Memory use is already limited by the stream windows, so the connection window is
        // replenished immediately.
        if let Some(more) = self.receiving.taken(payload.len()) {
            put(kind::WINDOW_UPDATE, 0, CONNECTION, &more.to_be_bytes(), &mut self.output);
        }
        let data = unpadded(head, payload)?;
        let stream = head.stream;
        let end = head.has(flag::END_STREAM);
        let Some(state) = self.streams.get_mut(&stream) else {
            return self.unexpected(stream);
        };
        if state.theirs != PeerState::Begun {
            return self.refuse(stream, ErrorCode::STREAM_CLOSED);
        }
        if !state.receiving.consume(payload.len()) {
            return self.refuse(stream, ErrorCode::FLOW_CONTROL_ERROR);
        }
        if !state.body(data.len(), end) {
            return self.refuse(stream, ErrorCode::PROTOCOL_ERROR);
        }
        if end {
            state.theirs = PeerState::Ended;
        }
        let padding = payload.len() - data.len();
        let data = Bytes::copy_from_slice(data);
        self.taken(stream, padding);
        // Drop empty frames that do not end the stream. They bypass flow control and could accumulate without limit.
        if end || !data.is_empty() {
            self.events.push_back(Event::Data { stream, data, end });
        }
        self.close_if_done(stream);
        Ok(())
    }

    fn headers(&mut self, head: FrameHead, payload: &[u8]) -> FrameResult {
        if head.stream == CONNECTION || (!self.is_client && head.stream.0.is_multiple_of(2)) {
            return Err(protocol("headers of a stream that cannot be"));
        }
        if self.is_client {
            self.existing(head.stream)?;
        }
        let mut packed = unpadded(head, payload)?;
        let mut depends_on_itself = false;
        if head.has(flag::PRIORITY) {
            let cut = packed.split_first_chunk::<5>();
            let (priority, rest) = cut.ok_or(protocol("headers without their priority"))?;
            depends_on_itself = depends_on(priority, head.stream);
            packed = rest;
        }
        let stream = head.stream;
        let end = head.has(flag::END_STREAM);
        if head.has(flag::END_HEADERS) {
            return self.block(stream, end, depends_on_itself, packed);
        }
        self.block = Some(Block { stream, end, depends_on_itself, packed: packed.to_vec() });
        Ok(())
    }

    fn continuation(&mut self, head: FrameHead, payload: &[u8]) -> FrameResult {
        let Some(mut block) = self.block.take().filter(|block| block.stream == head.stream) else {
            return Err(protocol("headers of another stream between"));
        };
        if block.packed.len() + payload.len() > BLOCK_BYTES_MAX
            || (payload.is_empty() && !head.has(flag::END_HEADERS))
        {
            return Err(Fatal(ErrorCode::ENHANCE_YOUR_CALM, "a block of headers without end"));
        }
        block.packed.extend_from_slice(payload);
        if head.has(flag::END_HEADERS) {
            return self.block(block.stream, block.end, block.depends_on_itself, &block.packed);
        }
        self.block = Some(block);
        Ok(())
    }

    /// Handles a complete header block. It is decoded even for a closed stream, to keep the HPACK tables in sync.
    fn block(
        &mut self,
        stream: StreamId,
        end: bool,
        depends_on_itself: bool,
        packed: &[u8],
    ) -> FrameResult {
        let block = self.unpack(stream, packed)?;
        if self.streams.contains_key(&stream) {
            return self.second_block(stream, end, packed, block);
        }
        if self.is_client || stream <= self.last_theirs {
            let expected = self.is_client || self.forgotten.contains(&stream);
            return if expected {
                Ok(())
            } else {
                Err(Fatal(ErrorCode::STREAM_CLOSED, "headers of a closed stream"))
            };
        }
        self.last_theirs = stream;
        if self.is_leaving {
            return Ok(());
        }
        if self.streams.len() >= self.limits.streams as usize {
            return self.refuse(stream, ErrorCode::REFUSED_STREAM);
        }
        let Unpacked { fields, is_known, .. } = &block;
        // A cached block has no content length, because blocks that have one are never cached.
        let length = if *is_known { Ok(None) } else { head::content_length(fields) };
        let wrong_length = end && length != Ok(None) && length != Ok(Some(0));
        if !is_known && (fields.has_overflowed() || fields.exceeds_expansion_limit(packed.len())) {
            return self.refuse(stream, ErrorCode::ENHANCE_YOUR_CALM);
        }
        let is_request = *is_known || head::is_request(fields);
        if depends_on_itself || wrong_length || length.is_err() || !is_request {
            return self.refuse(stream, ErrorCode::PROTOCOL_ERROR);
        }
        let theirs = if end { PeerState::Ended } else { PeerState::Begun };
        let mut state =
            Stream::new(theirs, self.limits.stream_window_bytes, i64::from(self.peer.window));
        state.length_left = length.unwrap_or_default();
        self.streams.insert(stream, state);
        let fields =
            if length == Ok(None) { self.accept_block(packed, block) } else { block.fields };
        self.events.push_back(Event::Head { stream, fields, end });
        Ok(())
    }

    /// Decodes a block, using the cache if possible.
    fn unpack(&mut self, stream: StreamId, packed: &[u8]) -> Result<Unpacked, Fatal> {
        let role = match self.streams.get(&stream).map(|state| state.theirs) {
            None => Role::Request,
            Some(PeerState::Awaited) => Role::Response,
            Some(PeerState::Begun | PeerState::Ended) => Role::Trailers,
        };
        let changes = self.decoder.changes();
        if let Some(fields) = self.known.find(role, packed, changes) {
            return Ok(Unpacked { fields, role, changes, is_known: true });
        }
        let mut fields = Fields::with_room();
        let unpacked = self.decoder.decode(packed, &mut fields);
        unpacked.map_err(|_| {
            Fatal(ErrorCode::COMPRESSION_ERROR, "a block of headers cannot be unpacked")
        })?;
        Ok(Unpacked { fields: fields.into(), role, changes, is_known: false })
    }

    /// Returns the fields of a validated block. The fields are also cached, unless decoding the
    /// block changed the dynamic table.
    fn accept_block(&mut self, packed: &[u8], block: Unpacked) -> Arc<Fields> {
        let Unpacked { fields, role, changes, is_known } = block;
        if !is_known && self.decoder.changes() == changes {
            self.known.remember(role, packed, &fields, changes);
        }
        fields
    }

    /// Handles response headers or trailers.
    fn second_block(
        &mut self,
        stream: StreamId,
        end: bool,
        packed: &[u8],
        block: Unpacked,
    ) -> FrameResult {
        let Some(state) = self.streams.get_mut(&stream) else { return Ok(()) };
        let Unpacked { fields, is_known, .. } = &block;
        let good = match state.theirs {
            PeerState::Ended => return self.refuse(stream, ErrorCode::STREAM_CLOSED),
            PeerState::Awaited => *is_known || head::is_response(fields),
            PeerState::Begun => {
                end && (*is_known || head::are_trailers(fields)) && state.body(0, true)
            }
        };
        if !good || fields.has_overflowed() {
            return self.refuse(stream, ErrorCode::PROTOCOL_ERROR);
        }
        // A cached block needs no check here, because informational responses are never cached.
        let is_informational =
            !is_known && fields.get(":status").is_some_and(|status| status.starts_with(b"1"));
        let was_awaited = state.theirs == PeerState::Awaited;
        if was_awaited && is_informational {
            return Ok(());
        }
        state.theirs = if end { PeerState::Ended } else { PeerState::Begun };
        let fields = self.accept_block(packed, block);
        self.events.push_back(if was_awaited {
            Event::Head { stream, fields, end }
        } else {
            Event::Trailers { stream, fields }
        });
        self.close_if_done(stream);
        Ok(())
    }

    fn priority(&mut self, head: FrameHead, payload: &[u8]) -> FrameResult {
        if head.stream == CONNECTION {
            return Err(protocol("a priority of no stream"));
        }
        match <&[u8; 5]>::try_from(payload) {
            Err(_) => self.refuse(head.stream, ErrorCode::FRAME_SIZE_ERROR),
            Ok(priority) if depends_on(priority, head.stream) => {
                self.refuse(head.stream, ErrorCode::PROTOCOL_ERROR)
            }
            Ok(_) => Ok(()),
        }
    }

    fn rst_stream(&mut self, head: FrameHead, payload: &[u8]) -> FrameResult {
        self.existing(head.stream)?;
        let code = u32_of(payload)?;
        self.gone(head.stream, ErrorCode(code));
        Ok(())
    }

    fn settings(&mut self, head: FrameHead, payload: &[u8]) -> FrameResult {
        if head.stream != CONNECTION {
            return Err(protocol("settings of a stream"));
        }
        let is_acknowledgement = head.has(flag::ACK);
        if !payload.len().is_multiple_of(6) || (is_acknowledgement && !payload.is_empty()) {
            return Err(Fatal(ErrorCode::FRAME_SIZE_ERROR, "settings of a wrong length"));
        }
        self.has_peer_settings = true;
        if is_acknowledgement {
            return Ok(());
        }
        for pair in payload.chunks_exact(6) {
            let [n0, n1, value @ ..] = pair else { continue };
            let value = value.first_chunk().map_or(0, |value| u32::from_be_bytes(*value));
            self.set(u16::from_be_bytes([*n0, *n1]), value)?;
        }
        put(kind::SETTINGS, flag::ACK, CONNECTION, &[], &mut self.output);
        Ok(())
    }

    fn set(&mut self, number: u16, value: u32) -> FrameResult {
        match number {
            setting::HEADER_TABLE_SIZE => self.encoder.table_bytes_max(value as usize),
            setting::ENABLE_PUSH if value > 1 => return Err(protocol("pushes neither on nor off")),
            setting::MAX_CONCURRENT_STREAMS => self.peer.streams = value,
            setting::INITIAL_WINDOW_SIZE => return self.set_window(value),
            setting::MAX_FRAME_SIZE if !(1 << 14..1 << 24).contains(&value) => {
                return Err(protocol("frames of a size that cannot be"));
            }
            setting::MAX_FRAME_SIZE => self.peer.payload_max = value as usize,
            _ => {}
        }
        Ok(())
    }

    /// Sets the initial window size, and adjusts the windows of open streams to match (section
    /// 6.9.2).
    fn set_window(&mut self, value: u32) -> FrameResult {
        let by = i64::from(value) - i64::from(self.peer.window);
        let too_large = || Fatal(ErrorCode::FLOW_CONTROL_ERROR, "a window that is too large");
        if i64::from(value) > WINDOW_BYTES_MAX {
            return Err(too_large());
        }
        if by == 0 {
            return Ok(());
        }
        self.window_changes += 1;
        if self.window_changes > WINDOW_CHANGES_MAX {
            return Err(Fatal(ErrorCode::ENHANCE_YOUR_CALM, "windows that change again and again"));
        }
        self.peer.window = value;
        for (stream, state) in &mut self.streams {
            state.send_window += by;
            if state.send_window > WINDOW_BYTES_MAX {
                return Err(too_large());
            }
            if by > 0
                && state.is_waiting()
                && !std::mem::replace(&mut state.is_in_ready_queue, true)
            {
                self.line.push_back(*stream);
            }
        }
        Ok(())
    }

    fn pinged(&mut self, head: FrameHead, payload: &[u8]) -> FrameResult {
        if head.stream != CONNECTION {
            return Err(protocol("a ping of a stream"));
        }
        if payload.len() != 8 {
            return Err(Fatal(ErrorCode::FRAME_SIZE_ERROR, "a ping of a wrong length"));
        }
        if !head.has(flag::ACK) {
            put(kind::PING, flag::ACK, CONNECTION, payload, &mut self.output);
        }
        Ok(())
    }

    fn go_away(&mut self, head: FrameHead, payload: &[u8]) -> FrameResult {
        if head.stream != CONNECTION {
            return Err(protocol("the end of a connection, of a stream"));
        }
        let Some((last, rest)) = payload.split_first_chunk::<4>() else {
            return Err(Fatal(ErrorCode::FRAME_SIZE_ERROR, "the end of a connection cut short"));
        };
        let last = StreamId(u32::from_be_bytes(*last) & 0x7fff_ffff);
        let code = ErrorCode(u32_of(rest.get(..4).unwrap_or(rest))?);
        if self.is_client {
            self.is_leaving = true;
            let mut unseen: Vec<StreamId> =
                self.streams.keys().copied().filter(|stream| *stream > last).collect();
            unseen.sort_unstable();
            unseen.into_iter().for_each(|stream| self.gone(stream, ErrorCode::REFUSED_STREAM));
        }
        self.events.push_back(Event::GoAway { code });
        Ok(())
    }

    fn window_update(&mut self, head: FrameHead, payload: &[u8]) -> FrameResult {
        self.existing_or_connection(head.stream)?;
        let more = i64::from(u32_of(payload)? & 0x7fff_ffff);
        if head.stream == CONNECTION {
            self.send_window += more;
            if more == 0 {
                return Err(protocol("a window that does not grow"));
            }
            if self.send_window > WINDOW_BYTES_MAX {
                return Err(Fatal(ErrorCode::FLOW_CONTROL_ERROR, "a window that is too large"));
            }
            return Ok(());
        }
        let Some(state) = self.streams.get_mut(&head.stream) else { return Ok(()) };
        state.send_window += more;
        if more == 0 {
            return self.refuse(head.stream, ErrorCode::PROTOCOL_ERROR);
        }
        if state.send_window > WINDOW_BYTES_MAX {
            return self.refuse(head.stream, ErrorCode::FLOW_CONTROL_ERROR);
        }
        if state.is_waiting() && !std::mem::replace(&mut state.is_in_ready_queue, true) {
            self.line.push_back(head.stream);
        }
        Ok(())
    }

    /// Returns a connection error if the stream was never opened (section 5.1).
    fn existing(&self, stream: StreamId) -> FrameResult {
        let begun = if self.is_client {
            stream < self.next_ours && !stream.0.is_multiple_of(2)
        } else {
            stream <= self.last_theirs && !stream.0.is_multiple_of(2)
        };
        if begun { Ok(()) } else { Err(protocol("a frame of a stream that was never begun")) }
    }

    fn existing_or_connection(&self, stream: StreamId) -> FrameResult {
        if stream == CONNECTION { Ok(()) } else { self.existing(stream) }
    }

    /// Handles a frame on a closed stream. Such a frame is an error unless we reset that stream
    /// recently.
    fn unexpected(&mut self, stream: StreamId) -> FrameResult {
        if self.forgotten.contains(&stream) {
            return Ok(());
        }
        self.refuse(stream, ErrorCode::STREAM_CLOSED)
    }

    /// Resets a stream on which the peer has caused an error.
    fn refuse(&mut self, stream: StreamId, code: ErrorCode) -> FrameResult {
        self.gone(stream, code);
        self.forget(stream, code);
        Ok(())
    }

    /// Removes a stream and emits a reset event for it, if the stream exists.
    pub(crate) fn gone(&mut self, stream: StreamId, code: ErrorCode) {
        if let Some(state) = self.streams.remove(&stream) {
            self.queued_bytes -= state.queued_bytes();
            self.events.push_back(Event::Reset { stream, code });
        }
    }

    /// Sends `RST_STREAM` and ignores later frames on that stream.
    pub(crate) fn forget(&mut self, stream: StreamId, ErrorCode(code): ErrorCode) {
        put(kind::RST_STREAM, 0, stream, &code.to_be_bytes(), &mut self.output);
        if self.forgotten.len() == RESET_STREAMS_MAX {
            self.forgotten.pop_front();
        }
        self.forgotten.push_back(stream);
    }

    /// Closes a stream once its response is complete. If the request is still unfinished at that
    /// point, the peer is sent `RST_STREAM`.
    pub(crate) fn close_if_done(&mut self, stream: StreamId) {
        let Some(state) = self.streams.get(&stream) else { return };
        let ours = state.ours_ended;
        let theirs = state.theirs == PeerState::Ended;
        let answered = if self.is_client { theirs } else { ours };
        if answered {
            if let Some(state) = self.streams.remove(&stream) {
                self.queued_bytes -= state.queued_bytes();
            }
            if !(ours && theirs) {
                self.forget(stream, ErrorCode::NO_ERROR);
            }
        }
    }
}

fn protocol(why: &'static str) -> Fatal {
    Fatal(ErrorCode::PROTOCOL_ERROR, why)
}

fn u32_of(payload: &[u8]) -> Result<u32, Fatal> {
    let bytes = payload
        .try_into()
        .map_err(|_| Fatal(ErrorCode::FRAME_SIZE_ERROR, "a frame of a wrong length"))?;
    Ok(u32::from_be_bytes(bytes))
}

fn depends_on(priority: &[u8; 5], stream: StreamId) -> bool {
    let [s0, s1, s2, s3, _] = *priority;
    u32::from_be_bytes([s0 & 0x7f, s1, s2, s3]) == stream.0
}

/// Strips a frame's padding (section 6.1).
fn unpadded(head: FrameHead, payload: &[u8]) -> Result<&[u8], Fatal> {
    if !head.has(flag::PADDED) {
        return Ok(payload);
    }
    let (padding, rest) = payload.split_first().ok_or(protocol("padding without its length"))?;
    let data = rest.len().checked_sub(usize::from(*padding)).and_then(|bytes| rest.get(..bytes));
    data.ok_or(protocol("more padding than there is"))
}
