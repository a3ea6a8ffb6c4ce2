//! Reads the bodies of requests, for as long as their clients keep the minimum rate.

use std::future::poll_fn;
use std::pin::Pin;
use std::time::Duration;

use axum::body::{Body, HttpBody};
use bytes::Bytes;
use quorate_runtime::net::TimeCredit;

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
