//! The body of a non-gRPC request, streamed from HTTP/1.1, HTTP/2 or a WebSocket.

use std::future::poll_fn;
use std::pin::Pin;

use bytes::Bytes;
use http_body::Body as _;
use hyper::body::Incoming;
use prost_reflect::MessageDescriptor;
use quorate_etcd::Refusal;
use quorate_etcd::grpc::Status;
use quorate_etcd::json::Values;
use tokio::sync::mpsc;

use super::http2::Gone;
use super::incoming::RequestBody;
use super::json;

/// Where a body comes from.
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
    /// Reads the next chunk; `None` at the end of the body. Cancel safe.
    async fn next(&mut self) -> Option<Result<Bytes, Gone>> {
        match self {
            Self::Http1(body) => loop {
                let frame = poll_fn(|context| Pin::new(&mut *body).poll_frame(context)).await?;
                match frame.map(|frame| frame.into_data()) {
                    Ok(Ok(data)) => return Some(Ok(data)),
                    Ok(Err(_)) => {} // trailers
                    Err(_) => return Some(Err(Gone)),
                }
            },
            Self::Http2(body) => body.next().await,
            Self::WebSocket(messages) => messages.recv().await.map(Ok),
            Self::Whole(body) => body.take().map(Ok),
        }
    }

    /// Reads the whole body. A WebSocket cannot half-close, so its first message counts as the body.
    pub(super) async fn whole(mut self, bytes_max: usize) -> Result<Bytes, Status> {
        if let Self::WebSocket(messages) = &mut self {
            return Ok(messages.recv().await.unwrap_or_default());
        }
        let mut whole = Vec::new();
        while let Some(piece) = self.next().await {
            whole.extend_from_slice(&piece.map_err(|Gone| Refusal::Stopped)?);
            if whole.len() > bytes_max {
                return Err(Refusal::RequestTooLarge.into());
            }
        }
        Ok(whole.into())
    }
}

/// Parses a body into JSON messages as they arrive.
pub(super) struct JsonMessages {
    upload: Upload,
    values: Values,
    message: MessageDescriptor,
}

impl JsonMessages {
    pub(super) fn new(upload: Upload, message: MessageDescriptor, value_bytes_max: usize) -> Self {
        Self { upload, values: Values::new(value_bytes_max), message }
    }

    /// Reads the next message; `None` at the end of the body. Cancel safe.
    pub(super) async fn next(&mut self) -> Option<Result<Bytes, Status>> {
        loop {
            match self.values.next_value() {
                Ok(None) => {}
                Ok(Some(value)) => return Some(json::parse(&value, &self.message)),
                Err(refusal) => return Some(Err(refusal.into())),
            }
            match self.upload.next().await {
                Some(Ok(piece)) => self.values.push(&piece),
                Some(Err(Gone)) => return None,
                None => {
                    let rest = self.values.rest()?;
                    return Some(json::parse(&rest, &self.message));
                }
            }
        }
    }
}
