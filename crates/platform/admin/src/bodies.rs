//! Reads the bodies of requests, for as long as their clients keep the minimum rate, and streams the
//! bodies of responses.

use std::future::poll_fn;
use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use axum::body::{Body, HttpBody};
use bytes::Bytes;
use http_body::{Frame, SizeHint};
use quorate_runtime::net::TimeCredit;
use tokio::sync::mpsc;

/// How long a client may pause in a body.
const PAUSE_MAX: Duration = Duration::from_secs(60);

/// Why a body was not read.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum BodyError {
    /// The client has stalled, or the connection has failed.
    Incomplete,
    /// The body exceeds its limit.
    TooLarge,
}

/// The unread part of a request's body.
pub struct BodyReader {
    body: Body,
    credit: TimeCredit,
}

impl BodyReader {
    /// Starts to read a body.
    pub fn new(body: Body) -> Self {
        Self { body, credit: TimeCredit::new(PAUSE_MAX) }
    }

    /// Returns the next bytes, or `None` at the end.
    pub async fn next(&mut self) -> Result<Option<Bytes>, BodyError> {
        let frame = poll_fn(|context| Pin::new(&mut self.body).poll_frame(context));
        let frame = self.credit.wait(frame).await.ok_or(BodyError::Incomplete)?;
        let Some(frame) = frame else { return Ok(None) };
        let bytes = frame.map_err(|_| BodyError::Incomplete)?.into_data().unwrap_or_default();
        self.credit.earn(bytes.len() as u64);
        Ok(Some(bytes))
    }
}

/// Reads a whole body.
pub async fn read_body(body: Body, bytes_max: usize) -> Result<Bytes, BodyError> {
    let mut whole = Vec::with_capacity(bytes_max.min(body.size_hint().lower() as usize));
    let mut reader = BodyReader::new(body);
    while let Some(bytes) = reader.next().await? {
        if whole.len() + bytes.len() > bytes_max {
            return Err(BodyError::TooLarge);
        }
        whole.extend_from_slice(&bytes);
    }
    Ok(whole.into())
}

/// Reads up to `left` bytes of a refused request's body without keeping them, because a client reads
/// the refusal only after it has sent everything.
pub async fn discard_body(body: Body, mut left: usize) {
    let mut reader = BodyReader::new(body);
    while left > 0
        && let Ok(Some(bytes)) = reader.next().await
    {
        left = left.saturating_sub(bytes.len());
    }
}

/// A response's body, whose pieces come from another task or thread.
pub(crate) struct StreamedBody {
    pub(crate) pieces: mpsc::Receiver<io::Result<Bytes>>,
    /// The number of bytes to come, if it is known.
    pub(crate) left: Option<u64>,
}

impl HttpBody for StreamedBody {
    type Data = Bytes;
    type Error = io::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<io::Result<Frame<Bytes>>>> {
        self.pieces.poll_recv(context).map(|piece| {
            let piece = piece?;
            let read = piece.as_ref().map_or(0, |piece| piece.len() as u64);
            self.left = self.left.map(|left| left.saturating_sub(read));
            Some(piece.map(Frame::data))
        })
    }

    fn size_hint(&self) -> SizeHint {
        self.left.map(SizeHint::with_exact).unwrap_or_default()
    }
}
