//! Reads request bodies from HTTP/1.1, HTTP/2 or a WebSocket, and splits them into gRPC or JSON messages.

use std::future::poll_fn;
use std::pin::Pin;
use std::time::Duration;

use bytes::Bytes;
use http_body::Body as _;
use hyper::body::Incoming;
use prost_reflect::MessageDescriptor;
use quorate_etcd::grpc::{Status, Unframer};
use quorate_etcd::json::Values;
use quorate_etcd::{Code, Refusal};
use tokio::sync::mpsc;

use super::connection_state::Disconnected;
use super::incoming::RequestBody;
use super::json;

/// The source of a request body.
pub(super) enum Upload {
    Http1(Incoming),
    Http2(RequestBody),
    /// Each WebSocket message is one chunk.
    WebSocket(mpsc::Receiver<Bytes>),
    /// A body that was already read.
    Whole(Option<Bytes>),
}

impl From<Bytes> for Upload {
    fn from(body: Bytes) -> Self {
        Self::Whole(Some(body))
    }
}

impl Upload {
    /// Reads the next chunk. Returns `None` at the end of the body. This method is cancel safe.
    async fn next(&mut self) -> Option<Result<Bytes, Disconnected>> {
        match self {
            Self::Http1(body) => loop {
                let frame = poll_fn(|context| Pin::new(&mut *body).poll_frame(context)).await?;
                match frame.map(|frame| frame.into_data()) {
                    Ok(Ok(data)) => return Some(Ok(data)),
                    Ok(Err(_)) => {} // trailers
                    Err(_) => return Some(Err(Disconnected)),
                }
            },
            Self::Http2(body) => body.next().await,
            Self::WebSocket(messages) => messages.recv().await.map(Ok),
            Self::Whole(body) => body.take().map(Ok),
        }
    }

    /// Reads the whole body. A WebSocket cannot half-close, so its first message is treated as the
    /// whole body.
    pub(super) async fn whole(mut self, bytes_max: usize) -> Result<Bytes, Status> {
        if let Self::WebSocket(messages) = &mut self {
            return Ok(messages.recv().await.unwrap_or_default());
        }
        let mut whole = Vec::new();
        while let Some(piece) = self.next().await {
            whole.extend_from_slice(&piece.map_err(|Disconnected| Refusal::Stopped)?);
            if whole.len() > bytes_max {
                return Err(Refusal::RequestTooLarge.into());
            }
        }
        Ok(whole.into())
    }
}

/// Parses JSON messages from a request body as the data arrives.
pub(super) struct JsonMessages {
    upload: Upload,
    values: Values,
    message: MessageDescriptor,
}

impl JsonMessages {
    pub(super) fn new(upload: Upload, message: MessageDescriptor, value_bytes_max: usize) -> Self {
        Self { upload, values: Values::new(value_bytes_max), message }
    }

    /// Reads the next message. Returns `None` at the end of the body. This method is cancel safe.
    pub(super) async fn next(&mut self) -> Option<Result<Bytes, Status>> {
        loop {
            match self.values.next_value() {
                Ok(None) => {}
                Ok(Some(value)) => return Some(json::parse(&value, &self.message)),
                Err(refusal) => return Some(Err(refusal.into())),
            }
            match self.upload.next().await {
                Some(Ok(piece)) => self.values.push(&piece),
                Some(Err(Disconnected)) => return None,
                None => {
                    let rest = self.values.rest()?;
                    return Some(json::parse(&rest, &self.message));
                }
            }
        }
    }
}

/// A gRPC message may exceed the request size limit by this many bytes.
const OVERHEAD_BYTES: usize = 512 << 10;

/// How long to wait for the request message of a unary call.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(60);

/// The messages of a request.
pub(super) enum Requests {
    /// Messages in gRPC frames.
    Framed { body: RequestBody, unframer: Unframer },
    /// Messages in JSON.
    Json(JsonMessages),
}

impl Requests {
    pub(super) fn new(body: RequestBody, request_bytes_max: usize) -> Self {
        Self::Framed { body, unframer: Unframer::new(request_bytes_max + OVERHEAD_BYTES) }
    }

    /// Reads the next message. Returns `None` at the end of the request. This method is cancel
    /// safe.
    pub(super) async fn next(&mut self) -> Option<Result<Bytes, Status>> {
        let (body, unframer) = match self {
            Self::Framed { body, unframer } => (body, unframer),
            Self::Json(messages) => return messages.next().await,
        };
        loop {
            match unframer.next_message() {
                Ok(None) => {}
                complete => return complete.transpose(),
            }
            match body.next().await {
                Some(Ok(data)) => unframer.push(&data),
                Some(Err(_)) => return None,
                None if unframer.is_empty() => return None,
                None => {
                    let status = Status::new(
                        Code::Internal,
                        "grpc: the request ended in the middle of a message",
                    );
                    return Some(Err(status));
                }
            }
        }
    }

    /// Reads the request message of a call that expects exactly one message.
    pub(super) async fn only(&mut self) -> Result<Bytes, Status> {
        let next = tokio::time::timeout(REQUEST_TIMEOUT, self.next()).await;
        let late =
            || Status::new(Code::DeadlineExceeded, "grpc: timed out waiting for the request");
        match (next.map_err(|_| late())?, self) {
            (Some(message), _) => message,
            // Treat an empty body as an empty message.
            (None, Self::Json(_)) => Ok(Bytes::new()),
            (None, Self::Framed { .. }) => {
                Err(Status::new(Code::Internal, "grpc: the call has no request"))
            }
        }
    }
}
