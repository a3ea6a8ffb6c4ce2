//! A gRPC channel to one server. It connects lazily and reconnects after a failure.

use std::convert::Infallible;
use std::fmt;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use http_body::{Body as _, Frame};
use hyper::body::Incoming;
use hyper::client::conn::http2::{SendRequest, handshake};
use hyper::header::{CONTENT_TYPE, HeaderName, HeaderValue, TE};
use hyper::{HeaderMap, Request, Response, Uri};
use hyper_util::rt::{TokioExecutor, TokioIo};
use quorate_etcd::Code;
use quorate_etcd::grpc::{DONE_BEFORE_KEY, Status, Unframer, frame, unescape};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::{Mutex, mpsc};

use crate::stream::Stream;
use crate::tls::Tls;

/// The connection timeout.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// The maximum size of a received message.
const MESSAGE_BYTES_MAX: usize = 1 << 30;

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
    connection: Mutex<Option<SendRequest<Requests>>>,
}

/// The reply to a call.
#[derive(Debug)]
pub struct Reply {
    /// The protobuf-encoded message.
    pub message: Bytes,
    /// If the server had already executed this call, its cached summary of the original reply.
    pub left: Option<quorate_etcd::grpc::Left>,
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
        let requests = Requests::Once(Some(frame(message)));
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
        let mut connection = self.connection().await.map_err(CallError::NotSent)?;
        let request = self.request(method, metadata, requests).map_err(CallError::NotSent)?;
        let lost = |error: hyper::Error| CallError::Lost(error.to_string());
        let response = connection.send_request(request).await.map_err(lost)?;
        Responses::new(response)
    }

    fn request(
        &self,
        method: &str,
        metadata: &Metadata,
        requests: Requests,
    ) -> Result<Request<Requests>, String> {
        let failed = |error: &dyn fmt::Display| format!("{}{method}: {error}", self.address);
        let scheme = if self.tls.is_some() { "https" } else { "http" };
        let uri = format!("{scheme}://{}{method}", self.address);
        let uri: Uri = uri.parse().map_err(|error| failed(&error))?;
        let mut request = Request::post(uri).body(requests).map_err(|error| failed(&error))?;
        let headers = request.headers_mut();
        headers.insert(CONTENT_TYPE, HeaderValue::from_static("application/grpc"));
        headers.insert(TE, HeaderValue::from_static("trailers"));
        for (name, value) in metadata {
            let value = HeaderValue::from_str(value).map_err(|error| failed(&error))?;
            headers.insert(HeaderName::from_static(name), value);
        }
        Ok(request)
    }

    async fn connection(&self) -> Result<SendRequest<Requests>, String> {
        let mut connection = self.connection.lock().await;
        if let Some(open) = connection.as_ref().filter(|open| !open.is_closed()) {
            return Ok(open.clone());
        }
        let open = tokio::time::timeout(CONNECT_TIMEOUT, connect(&self.address, self.tls.clone()));
        let open = open.await.map_err(|_| "it does not answer in time".to_string()).flatten();
        let open = open.map_err(|cause| format!("{}: {cause}", self.address))?;
        Ok(connection.insert(open).clone())
    }
}

async fn connect(address: &str, tls: Option<Tls>) -> Result<SendRequest<Requests>, String> {
    match Stream::dial(address.to_string(), tls).await.map_err(|error| error.to_string())? {
        Stream::Plain(socket) => greet(socket).await,
        Stream::Tls(stream) => greet(stream).await,
    }
}

async fn greet<S>(stream: S) -> Result<SendRequest<Requests>, String>
where
    S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
{
    let shaken = handshake(TokioExecutor::new(), TokioIo::new(stream)).await;
    let (sender, connection) = shaken.map_err(|error| error.to_string())?;
    // The task exits when the last handle to the connection is dropped. Its result can be ignored,
    // because the affected calls report any error.
    tokio::spawn(async move { drop(connection.await) });
    Ok(sender)
}

fn nothing() -> CallError {
    CallError::Lost("the server ended the call without a reply".to_string())
}

/// The request body of a call.
pub(super) enum Requests {
    Once(Option<Bytes>),
    Stream(mpsc::Receiver<Bytes>),
}

impl http_body::Body for Requests {
    type Data = Bytes;
    type Error = Infallible;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Infallible>>> {
        let next = match &mut *self {
            Self::Once(message) => Poll::Ready(message.take()),
            Self::Stream(messages) => {
                messages.poll_recv(context).map(|message| message.map(|message| frame(&message)))
            }
        };
        next.map(|message| message.map(|message| Ok(Frame::data(message))))
    }

    fn is_end_stream(&self) -> bool {
        matches!(self, Self::Once(None))
    }
}

/// The response stream of a call.
pub(super) struct Responses {
    body: Incoming,
    unframer: Unframer,
    ended: bool,
    left: Option<quorate_etcd::grpc::Left>,
}

impl Responses {
    fn new(response: Response<Incoming>) -> Result<Self, CallError> {
        let (head, body) = response.into_parts();
        if let Some(status) = status(&head.headers) {
            return Err(CallError::Refused(status));
        }
        if !head.status.is_success() {
            return Err(CallError::Lost(format!("the server answers {}", head.status)));
        }
        let left = head
            .headers
            .get(DONE_BEFORE_KEY)
            .map(|left| quorate_etcd::grpc::Left::parse(left.as_bytes()));
        Ok(Self { body, unframer: Unframer::new(MESSAGE_BYTES_MAX), ended: false, left })
    }

    /// Returns the next message, or `None` at the end of the stream. This method is cancel-safe.
    pub(super) async fn next(&mut self) -> Option<Result<Bytes, CallError>> {
        loop {
            match self.unframer.next_message() {
                Ok(None) if self.ended => return None,
                Ok(None) => {}
                Ok(Some(message)) => return Some(Ok(message)),
                Err(status) => return Some(Err(CallError::Refused(status))),
            }
            let body = &mut self.body;
            match std::future::poll_fn(|context| Pin::new(&mut *body).poll_frame(context)).await {
                None => {
                    self.ended = true;
                    return Some(Err(CallError::Lost("the stream ended without a status".into())));
                }
                Some(Err(error)) => {
                    self.ended = true;
                    return Some(Err(CallError::Lost(error.to_string())));
                }
                Some(Ok(frame)) => match frame.into_data() {
                    Ok(data) => self.unframer.push(&data),
                    Err(frame) => {
                        self.ended = true;
                        let status = frame.trailers_ref().and_then(status);
                        if let Some(status) = status {
                            return Some(Err(CallError::Refused(status)));
                        }
                    }
                },
            }
        }
    }
}

/// Extracts the error status, if any, from headers or trailers.
fn status(headers: &HeaderMap) -> Option<Status> {
    let text = |name| headers.get(name).and_then(|value| value.to_str().ok());
    let code: u8 = text("grpc-status")?.parse().unwrap_or(Code::Unknown as u8);
    let message = unescape(text("grpc-message").unwrap_or_default());
    (code != 0).then(|| Status::new(Code::from_number(code), message))
}
