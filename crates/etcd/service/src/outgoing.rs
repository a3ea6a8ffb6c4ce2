//! The response side of one gRPC call.

use std::cell::Cell;
use std::fmt::Write as _;
use std::rc::Rc;

use bytes::Bytes;
use quorate_etcd::Held;
use quorate_etcd::grpc::{DONE_BEFORE_KEY, Left, Status, escape, frame};
use quorate_etcd::http2::{ErrorCode, Field, FieldList, StreamId};
use quorate_etcd::methods::frame_response;
use quorate_etcd::server::Response;
use tokio::sync::Notify;

use super::connection_state::{ConnectionState, Disconnected};
use super::counters::CallInFlight;
use super::reply_limit::{ReplyPermit, with_permit};

const OK: Field<'static> = Field::new(":status", b"200");
const GRPC: Field<'static> = Field::new("content-type", b"application/grpc");
/// The headers of a response.
static HEAD: [Field<'static>; 2] = [OK, GRPC];
/// The trailers of a successful response.
static OK_TRAILERS: [Field<'static>; 1] = [Field::new("grpc-status", b"0")];

/// Answers a unary call.
pub(super) fn reply(wire: &ConnectionState, stream: StreamId, reply: Result<Reply, Status>) {
    match reply {
        Ok(Reply { framed, left, permit }) => {
            let mut http = wire.output();
            match left {
                None => http.send_head(stream, FieldList::Fixed(&HEAD), false),
                Some(left) => {
                    let left = Field::new(DONE_BEFORE_KEY, left.text().as_bytes());
                    http.send_head(stream, &[OK, GRPC, left], false);
                }
            }
            http.send_data_with(stream, with_permit(framed, permit), false, |data| {
                wire.count(data)
            });
            http.send_trailers(stream, FieldList::Fixed(&OK_TRAILERS));
        }
        Err(status) => refuse(wire, stream, &status),
    }
}

/// Sends an error as a trailers-only response.
fn refuse(wire: &ConnectionState, stream: StreamId, status: &Status) {
    with_status(status, |code, text| {
        wire.output().send_head(stream, &[OK, GRPC, code, text], true)
    });
}

fn with_status(status: &Status, send: impl FnOnce(Field<'_>, Field<'_>)) {
    let mut code = String::new();
    let _ = write!(code, "{}", status.code as u16);
    let message = crate::outage::explain(status);
    let text = escape(&message);
    send(Field::new("grpc-status", code.as_bytes()), Field::once("grpc-message", text.as_bytes()));
}

/// The response stream of one call. Dropping it ends the stream with status OK.
pub(super) struct Outgoing {
    wire: Rc<ConnectionState>,
    stream: StreamId,
    waker: Rc<Notify>,
    begun: Cell<bool>,
    counted: CallInFlight,
}

impl Outgoing {
    pub(super) fn new(wire: Rc<ConnectionState>, stream: StreamId, counted: CallInFlight) -> Self {
        Self { waker: wire.subscribe(stream), wire, stream, begun: Cell::new(false), counted }
    }

    /// Sends the response headers, unless they were sent already.
    pub(super) fn begin(&self) {
        if !self.begun.replace(true) {
            self.wire.output().send_head(self.stream, FieldList::Fixed(&HEAD), false);
        }
    }

    /// Sends a unary reply. If the reply is large, waits until it is sent or the client stalls.
    pub(super) async fn reply(self, with: Result<Reply, Status>) {
        self.begun.set(false);
        self.counted.finish(with.as_ref().err().map(|status| status.code));
        let is_large = with.as_ref().is_ok_and(|reply| reply.permit.is_some());
        reply(&self.wire, self.stream, with);
        if is_large {
            let _ = self.wire.wait_sent(self.stream, &self.waker).await; // the client may have gone
        }
    }

    /// Queues a framed message without waiting. Returns false if flow control prevents it from
    /// being sent immediately.
    pub(super) fn put(&self, framed: Bytes, held: Held) -> bool {
        self.begin();
        let mut http = self.wire.output();
        http.send_data_with(self.stream, framed, false, |data| held.attach(data));
        http.has_room(self.stream)
    }

    /// Whether none of the stream's data is blocked by flow control.
    pub(super) fn has_room(&self) -> bool {
        self.wire.state().has_room(self.stream)
    }

    /// The number of bytes that wait to be sent.
    pub(super) fn queued_bytes(&self) -> usize {
        self.wire.state().stream_queued_bytes(self.stream)
    }

    /// Resets the stream and frees its data. gRPC clients report `ResourceExhausted`.
    pub(super) fn shed(&self) {
        self.wire.output().reset(self.stream, ErrorCode::ENHANCE_YOUR_CALM);
    }

    /// Wakes the task that waits in [`change`](Self::change).
    pub(super) fn notify(&self) {
        self.waker.notify_waiters();
    }

    /// Whether the stream is still open.
    pub(super) fn is_open(&self) -> bool {
        self.wire.state().is_open(self.stream)
    }

    /// Waits until the stream becomes writable or closes.
    pub(super) async fn change(&self) {
        self.waker.notified().await;
    }

    /// Sends a chunk of an already framed message.
    pub(super) async fn send_piece(&self, piece: Bytes) -> Result<(), Disconnected> {
        self.begin();
        self.wire.send_data(self.stream, piece, false);
        self.wire.wait_sent(self.stream, &self.waker).await
    }

    /// Ends the stream with an error.
    pub(super) fn fail(&self, status: &Status) {
        self.counted.finish(Some(status.code));
        if self.begun.replace(false) {
            with_status(status, |code, text| {
                self.wire.output().send_trailers(self.stream, &[code, text])
            });
        } else {
            refuse(&self.wire, self.stream, status);
        }
        self.wire.notify(self.stream);
    }

    /// Waits until the client disconnects.
    pub(super) async fn closed(&self) {
        self.wire.wait_closed(self.stream, &self.waker).await;
    }
}

impl Drop for Outgoing {
    fn drop(&mut self) {
        if self.begun.get() {
            if self.is_open() {
                self.counted.finish(None);
            }
            self.wire.output().send_trailers(self.stream, FieldList::Fixed(&OK_TRAILERS));
        }
        self.wire.unsubscribe(self.stream);
    }
}

/// The reply to a unary call. If the call is a duplicate and the original reply was too large to
/// cache in full, `left` indicates which part was kept.
#[derive(Debug)]
pub(super) struct Reply {
    /// The message, including its frame prefix.
    pub(super) framed: Bytes,
    pub(super) left: Option<Left>,
    /// The permit of a large reply, held until the reply is sent.
    pub(super) permit: Option<ReplyPermit>,
}

impl From<Vec<u8>> for Reply {
    fn from(message: Vec<u8>) -> Self {
        Self { framed: frame(&message), left: None, permit: None }
    }
}

impl From<&Response> for Reply {
    fn from(response: &Response) -> Self {
        let left = match response {
            Response::DoneBefore(left) if matches!(**left, Response::Done(_)) => Some(Left::Header),
            Response::DoneBefore(_) => Some(Left::Outcome),
            _ => None,
        };
        Self { framed: frame_response(response), left, permit: None }
    }
}
