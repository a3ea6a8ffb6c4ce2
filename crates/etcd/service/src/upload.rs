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
use quorate_etcd::{Buffers, Code, Held, Refusal};
use quorate_runtime::net::time_for;
use tokio::sync::mpsc;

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
    async fn next(&mut self) -> Option<Result<Bytes, Refusal>> {
        match self {
            Self::Http1(body) => loop {
                let frame = poll_fn(|context| Pin::new(&mut *body).poll_frame(context)).await?;
                match frame.map(|frame| frame.into_data()) {
                    Ok(Ok(data)) => return Some(Ok(data)),
                    Ok(Err(_)) => {} // trailers
                    Err(_) => return Some(Err(Refusal::Stopped)),
                }
            },
            Self::Http2(body) => body.next().await,
            Self::WebSocket(messages) => messages.recv().await.map(Ok),
            Self::Whole(body) => body.take().map(Ok),
        }
    }

    /// Reads the whole body. A WebSocket cannot half-close, so its first message is treated as the
    /// whole body.
    pub(super) async fn whole(
        mut self,
        bytes_max: usize,
        memory: &Buffers,
    ) -> Result<Bytes, Status> {
        if let Self::Whole(Some(body)) = self {
            return Some(body)
                .filter(|it| it.len() <= bytes_max)
                .ok_or(Refusal::RequestTooLarge.into());
        }
        if let Self::WebSocket(messages) = &mut self {
            return Ok(messages.recv().await.unwrap_or_default());
        }
        let mut whole = Vec::new();
        let mut held = memory.hold(0);
        while let Some(piece) = self.next().await {
            whole.extend_from_slice(&piece?);
            if whole.len() > bytes_max {
                return Err(Refusal::RequestTooLarge.into());
            }
            grow(&mut held, whole.len())?;
        }
        Ok(held.attach(whole.into()))
    }
}

fn grow(held: &mut Held, bytes: usize) -> Result<(), Status> {
    if held.try_resize(bytes) { Ok(()) } else { Err(Refusal::RequestsFull.into()) }
}

/// Parses JSON messages from a request body as the data arrives.
pub(super) struct JsonMessages {
    upload: Upload,
    values: Values,
    message: MessageDescriptor,
    memory: Buffers,
    /// The memory of `values`, and of the last message.
    held: Held,
}

impl JsonMessages {
    pub(super) fn new(
        upload: Upload,
        message: MessageDescriptor,
        value_bytes_max: usize,
        memory: Buffers,
    ) -> Self {
        Self { upload, values: Values::new(value_bytes_max), message, held: memory.hold(0), memory }
    }

    /// Reads the next message. Returns `None` at the end of the body. This method is cancel safe.
    pub(super) async fn next(&mut self) -> Option<Result<Bytes, Status>> {
        loop {
            if let Err(status) = grow(&mut self.held, self.values.buffered()) {
                return Some(Err(status));
            }
            match self.values.next_value() {
                Ok(None) => {}
                Ok(Some(value)) => return Some(json::parse(&value, &self.message, &self.memory)),
                Err(refusal) => return Some(Err(refusal.into())),
            }
            match self.upload.next().await {
                Some(Ok(piece)) => self.values.push(&piece),
                Some(Err(Refusal::Stopped)) => return None,
                Some(Err(refusal)) => return Some(Err(refusal.into())),
                None => {
                    let rest = self.values.rest()?;
                    return Some(json::parse(&rest, &self.message, &self.memory));
                }
            }
        }
    }
}

/// A gRPC message may exceed the request size limit by this many bytes.
const OVERHEAD_BYTES: usize = 512 << 10;

/// How long to wait for the request message of a unary call. The timeout restarts if the client has been
/// sending at the minimum transfer rate or faster.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(60);

/// The messages of a request.
pub(super) enum Requests {
    /// Messages in gRPC frames. `held` is the memory of `unframer`, and of the last message.
    Framed { body: RequestBody, unframer: Unframer, held: Held },
    /// Messages in JSON.
    Json(JsonMessages),
}

impl Requests {
    pub(super) fn new(body: RequestBody, request_bytes_max: usize, memory: &Buffers) -> Self {
        let unframer = Unframer::new(request_bytes_max + OVERHEAD_BYTES);
        Self::Framed { body, unframer, held: memory.hold(0) }
    }

    /// Reads the next message. Returns `None` at the end of the request. This method is cancel
    /// safe.
    pub(super) async fn next(&mut self) -> Option<Result<Bytes, Status>> {
        let (body, unframer, held) = match self {
            Self::Framed { body, unframer, held } => (body, unframer, held),
            Self::Json(messages) => return messages.next().await,
        };
        loop {
            if let Err(status) = grow(held, unframer.buffered()) {
                return Some(Err(status));
            }
            match unframer.next_message() {
                Ok(None) => {}
                complete => return complete.transpose(),
            }
            match body.next().await {
                Some(Ok(data)) => unframer.push(&data),
                Some(Err(Refusal::Stopped)) => return None,
                Some(Err(refusal)) => return Some(Err(refusal.into())),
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

    /// The number of bytes of the next message that have arrived.
    fn buffered(&self) -> usize {
        match self {
            Self::Framed { unframer, .. } => unframer.buffered(),
            Self::Json(messages) => messages.values.buffered(),
        }
    }

    /// Reads the request message of a call that expects exactly one message.
    pub(super) async fn only(&mut self) -> Result<Bytes, Status> {
        let next = loop {
            let before = self.buffered();
            if let Ok(next) = tokio::time::timeout(REQUEST_TIMEOUT, self.next()).await {
                break next;
            }
            if time_for(self.buffered().saturating_sub(before) as u64) < REQUEST_TIMEOUT {
                let late = "grpc: timed out waiting for the request";
                return Err(Status::new(Code::DeadlineExceeded, late));
            }
        };
        match (next, self) {
            (Some(message), _) => message,
            // Treat an empty body as an empty message.
            (None, Self::Json(_)) => Ok(Bytes::new()),
            (None, Self::Framed { .. }) => {
                Err(Status::new(Code::Internal, "grpc: the call has no request"))
            }
        }
    }
}
