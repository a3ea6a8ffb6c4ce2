//! Response bodies. A body is either a complete text or a stream of messages, which are encoded as
//! gRPC frames or JSON lines.

use std::convert::Infallible;
use std::future::poll_fn;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use http_body::{Frame, SizeHint};
use hyper::header::{CONTENT_TYPE, HeaderValue};
use hyper::{Response, StatusCode};
use quorate_etcd::grpc::{Status, frame};
use tokio::sync::mpsc;

use super::connection_state::Disconnected;
use super::outgoing::Outgoing;

/// A text body is passed to the transport in chunks of this size, so that the transport never has
/// to copy the whole body at once.
const PIECE_BYTES: usize = 256 << 10;
/// How many messages a stream can buffer before its producer must wait.
const MESSAGES_AHEAD: usize = 1;

/// A stream of messages that may end with an error.
pub(super) type Messages = mpsc::Receiver<Result<Bytes, Status>>;

/// The sending half of a response stream. A slow client applies backpressure to the sender.
pub(super) enum Sender {
    /// Sends messages as JSON lines.
    JsonLines(mpsc::Sender<Result<Bytes, Status>>),
    /// Sends messages as gRPC frames.
    Grpc(Outgoing),
}

impl Sender {
    /// Sends a message, or ends the stream with an error.
    pub(super) async fn send(&self, message: Result<Bytes, Status>) -> Result<(), Disconnected> {
        match (self, message) {
            (Self::JsonLines(lines), message) => {
                lines.send(message).await.map_err(|_| Disconnected)
            }
            (Self::Grpc(out), Ok(message)) => {
                let framed = frame(&message);
                drop(message);
                out.send_piece(framed).await
            }
            (Self::Grpc(out), Err(status)) => {
                out.fail(&status);
                Ok(())
            }
        }
    }

    /// Waits until the client disconnects.
    pub(super) async fn closed(&self) {
        match self {
            Self::JsonLines(lines) => lines.closed().await,
            Self::Grpc(out) => out.closed().await,
        }
    }

    /// Sends the response headers early, because some clients wait for them before they send
    /// requests.
    pub(super) fn begin(&self) {
        if let Self::Grpc(out) = self {
            out.begin();
        }
    }
}

/// Creates the channel for a stream of JSON lines.
pub(super) fn lines() -> (mpsc::Sender<Result<Bytes, Status>>, Messages) {
    mpsc::channel(MESSAGES_AHEAD)
}

/// The output format of a stream.
pub(super) trait Encoding {
    /// Encodes one message.
    fn message(&self, message: Bytes) -> Bytes;
    /// Encodes the end of the stream.
    fn end(&self, status: Option<&Status>) -> Option<Bytes>;
}

/// A reply's body.
pub(super) enum Body {
    /// A complete body.
    Whole(Option<Bytes>),
    /// A streamed body.
    Stream(Written),
}

/// A stream of encoded messages.
pub(super) struct Written {
    /// The first message. It is read before the headers are sent, so that an early failure can
    /// still be reported as an HTTP error status.
    first: Option<Bytes>,
    messages: Messages,
    encoding: Box<dyn Encoding>,
    has_ended: bool,
}

impl Written {
    /// Waits for the first message or the end of the stream. Fails if the call was refused.
    pub(super) async fn begin(
        mut messages: Messages,
        encoding: Box<dyn Encoding>,
    ) -> Result<Self, Status> {
        let first = messages.recv().await.transpose()?;
        let has_ended = first.is_none();
        Ok(Self { first, messages, encoding, has_ended })
    }

    /// Returns the next chunk of the body.
    pub(super) async fn next(&mut self) -> Option<Bytes> {
        poll_fn(|context| self.poll_next(context)).await
    }

    fn poll_next(&mut self, context: &mut Context<'_>) -> Poll<Option<Bytes>> {
        if let Some(first) = self.first.take() {
            return Poll::Ready(Some(self.encoding.message(first)));
        }
        if self.has_ended {
            return Poll::Ready(None);
        }
        Poll::Ready(match ready!(self.messages.poll_recv(context)) {
            Some(Ok(message)) => Some(self.encoding.message(message)),
            ended => {
                self.has_ended = true;
                self.encoding.end(ended.and_then(Result::err).as_ref())
            }
        })
    }
}

impl Body {
    /// A complete text body.
    pub(super) fn text(text: impl Into<Bytes>) -> Self {
        Self::Whole(Some(text.into()))
    }
}

fn next_piece(text: &mut Option<Bytes>) -> Option<Bytes> {
    let mut rest = text.take()?;
    let piece = rest.split_to(rest.len().min(PIECE_BYTES));
    *text = Some(rest).filter(|rest| !rest.is_empty());
    Some(piece)
}

impl http_body::Body for Body {
    type Data = Bytes;
    type Error = Infallible;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Infallible>>> {
        let next = match &mut *self {
            Self::Whole(text) => next_piece(text),
            Self::Stream(written) => ready!(written.poll_next(context)),
        };
        Poll::Ready(next.map(|data| Ok(Frame::data(data))))
    }

    fn is_end_stream(&self) -> bool {
        matches!(self, Self::Whole(None))
    }

    fn size_hint(&self) -> SizeHint {
        match self {
            Self::Whole(data) => {
                SizeHint::with_exact(data.as_ref().map_or(0, |data| data.len() as u64))
            }
            Self::Stream(_) => SizeHint::default(),
        }
    }
}

/// A plain-text response.
pub(super) fn plain(code: StatusCode, text: impl Into<Bytes>) -> Response<Body> {
    response(code, "text/plain; charset=utf-8", Body::text(text))
}

/// A JSON response.
pub(super) fn json(code: StatusCode, body: Body) -> Response<Body> {
    response(code, "application/json", body)
}

fn response(code: StatusCode, content_type: &'static str, body: Body) -> Response<Body> {
    let mut response = Response::new(body);
    *response.status_mut() = code;
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(content_type));
    response
}

#[cfg(test)]
mod tests {
    use super::*;

    /// KV-8: chunking preserves the text.
    #[test]
    fn a_large_body_is_split_into_chunks() {
        let text = Bytes::from(vec![7_u8; 2 * PIECE_BYTES + 1]);
        let mut left = Some(text.clone());
        let pieces: Vec<Bytes> = std::iter::from_fn(|| next_piece(&mut left)).collect();
        assert_eq!(pieces.len(), 3);
        assert!(pieces.into_iter().flatten().eq(text));
    }
}
