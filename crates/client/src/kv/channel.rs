//! A gRPC channel to one server. It connects lazily and reconnects after a failure.

use std::fmt;
use std::time::Duration;

use bytes::Bytes;
use quorate_etcd::grpc::{DONE_BEFORE_KEY, Left, Status, Unframer, frame};
use quorate_etcd::http2::Event;
use tokio::sync::{Mutex, mpsc};

use super::connection::{Connection, LIMITS, MESSAGE_BYTES_MAX, outcome, status};
use super::multiplexer::{self, Call, Feedback, Handle, Requests};
use crate::Tls;

/// The connection timeout.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// Consumed bytes are reported in batches of this size, so a small reply needs no report.
const REPORT_BYTES: usize = LIMITS.stream_window_bytes as usize / 8;

/// A call's metadata, as name/value pairs. Names are lowercase.
pub type Metadata = Vec<(&'static str, String)>;

/// The reason why a call did not return a reply.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum CallError {
    /// There was no connection, so the call was not sent.
    NotSent(String),
    /// The connection was lost. The call may have taken effect.
    Lost(String),
    /// The server returned an error status.
    Refused(Status),
}

impl fmt::Display for CallError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NotSent(cause) | Self::Lost(cause) => f.write_str(cause),
            Self::Refused(status) => status.fmt(f),
        }
    }
}

/// A channel to one server.
pub struct Channel {
    address: String,
    tls: Option<Tls>,
    connection: Mutex<Option<Handle>>,
}

/// The reply to a call.
#[derive(Debug)]
pub struct Reply {
    /// The protobuf-encoded message.
    pub message: Bytes,
    /// If the server had already executed this call, its cached summary of the original reply.
    pub left: Option<Left>,
}

impl Channel {
    /// Creates a channel to `HOST:PORT` or a URL. It connects on the first call.
    pub fn new(address: &str) -> Self {
        let address = address.trim_start_matches("http://").trim_start_matches("https://");
        let address = address.trim_end_matches('/').to_string();
        Self { address, tls: None, connection: Mutex::new(None) }
    }

    /// Enables TLS if `tls` is set.
    pub fn through(self, tls: Option<Tls>) -> Self {
        Self { tls: tls.map(|tls| tls.speaking(b"h2")), ..self }
    }

    /// The server's address.
    pub fn address(&self) -> &str {
        &self.address
    }

    /// Makes a unary call.
    pub async fn unary(
        &self,
        method: &str,
        metadata: &Metadata,
        message: &[u8],
    ) -> Result<Reply, CallError> {
        let requests = Requests::Once(frame(message));
        let mut responses = self.begin(method, metadata, requests).await?;
        let left = responses.left;
        let message = responses.next().await.ok_or_else(nothing)??;
        // Read once more to get the status, which gRPC sends after the message.
        match responses.next().await {
            None => Ok(Reply { message, left }),
            Some(Err(error)) => Err(error),
            Some(Ok(_)) => Err(CallError::Lost("the server sent two replies".to_string())),
        }
    }

    /// Starts a bidirectional streaming call.
    pub(super) async fn stream(
        &self,
        method: &str,
        metadata: &Metadata,
        requests: mpsc::Receiver<Bytes>,
    ) -> Result<Responses, CallError> {
        self.begin(method, metadata, Requests::Stream(requests)).await
    }

    async fn begin(
        &self,
        method: &str,
        metadata: &Metadata,
        requests: Requests,
    ) -> Result<Responses, CallError> {
        let is_text = |text: &str| !text.bytes().any(|byte| byte.is_ascii_control());
        if !is_text(method) || !metadata.iter().all(|(_, value)| is_text(value)) {
            let cause = format!("{}{method}: a header has a control character", self.address);
            return Err(CallError::NotSent(cause));
        }
        let Handle { calls, feedback } = self.connection().await.map_err(CallError::NotSent)?;
        let (events, received) = mpsc::unbounded_channel();
        let call = Call { method: method.to_owned(), metadata: metadata.clone(), requests, events };
        let closed = |_| CallError::NotSent(format!("{}: the connection was closed", self.address));
        calls.send(call).map_err(closed)?;
        let mut responses = Responses {
            events: received,
            feedback,
            unframer: Unframer::new(MESSAGE_BYTES_MAX),
            unreported: 0,
            end: None,
            left: None,
        };
        // Wait for the response headers.
        responses.receive().await;
        match responses.end {
            Some(Err(ref error)) => Err(error.clone()),
            _ => Ok(responses),
        }
    }

    async fn connection(&self) -> Result<Handle, String> {
        let mut connection = self.connection.lock().await;
        if let Some(open) = connection.as_ref().filter(|open| !open.calls.is_closed()) {
            return Ok(open.clone());
        }
        let dial = Connection::dial(&self.address, self.tls.clone());
        match tokio::time::timeout(CONNECT_TIMEOUT, dial).await {
            Ok(Ok(open)) => Ok(connection.insert(multiplexer::spawn(open)).clone()),
            Ok(Err(error)) => Err(format!("{}: {error}", self.address)),
            Err(_) => Err(format!("{}: it does not answer in time", self.address)),
        }
    }
}

fn nothing() -> CallError {
    CallError::Lost("the server ended the call without a reply".to_string())
}

/// The response stream of a call. Dropping it cancels the call.
pub(super) struct Responses {
    events: mpsc::UnboundedReceiver<Result<Event, CallError>>,
    feedback: mpsc::UnboundedSender<Feedback>,
    unframer: Unframer,
    unreported: usize,
    /// The call's status, once it has ended.
    end: Option<Result<(), CallError>>,
    left: Option<Left>,
}

impl Responses {
    /// Returns the next message, or `None` at the end of the stream. This method is cancel-safe.
    pub(super) async fn next(&mut self) -> Option<Result<Bytes, CallError>> {
        loop {
            if let Some(message) = self.unframer.next_message().transpose() {
                return Some(message.map_err(CallError::Refused));
            }
            if let Some(end) = &mut self.end {
                return std::mem::replace(end, Ok(())).err().map(Err);
            }
            self.receive().await;
        }
    }

    /// Waits for one event and handles it.
    async fn receive(&mut self) {
        let gone = || Err(CallError::Lost("the connection was closed".to_string()));
        let event = match self.events.recv().await.unwrap_or_else(gone) {
            Ok(event) => event,
            Err(error) => return self.end = Some(Err(error)),
        };
        self.end = outcome(&event).map(|(_, outcome)| outcome);
        match event {
            Event::Head { fields, .. } if fields.text(":status") != Some("200") => {
                self.end = Some(status(&fields));
                self.cancel();
            }
            Event::Head { fields, .. } => self.left = fields.get(DONE_BEFORE_KEY).map(Left::parse),
            Event::Data { stream, data, .. } => {
                self.unframer.push(&data);
                self.unreported += data.len();
                if self.unreported >= REPORT_BYTES {
                    let bytes = std::mem::take(&mut self.unreported);
                    let _ = self.feedback.send(Feedback::Consumed(stream, bytes));
                }
            }
            _ => {}
        }
    }

    fn cancel(&mut self) {
        self.events.close();
        let _ = self.feedback.send(Feedback::Cancelled);
    }
}

impl Drop for Responses {
    fn drop(&mut self) {
        if self.end.is_none() {
            self.cancel();
        }
    }
}
