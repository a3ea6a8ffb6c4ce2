//! Our settings for `ureq`, the blocking HTTP/1.1 client.
//!
//! A request is sent at most once, and only to the server that the caller has named. Every status is
//! a [`Response`], and a [`SendError`] says whether the server may have the request.
//!
//! | module | what it is |
//! | --- | --- |
//! | `connector` | opens connections for `ureq`, and moves their bytes |
//! | `tls` | the TLS settings of all our clients |
//!
//! Out of scope: retries, redirects, proxies.

mod connector;
#[cfg(test)]
mod tests;
mod tls;

use std::fmt;
use std::io::{self, ErrorKind, Read};
use std::net::TcpStream;
use std::time::Duration;

use ureq::config::AutoHeaderValue;
use ureq::http::header::{AUTHORIZATION, CONTENT_LENGTH, HOST};
use ureq::http::{HeaderMap, Request};
use ureq::unversioned::transport::Connector;
use ureq::{Agent, BodyReader, SendBody};

use connector::{Dialler, EarlyReply, NoLookup};
pub use connector::{Layer, Server};
pub use tls::{Tls, Wire, is_distrust, through};

/// The size of each of a connection's two buffers, and the limit on a response's head.
const BUFFER_BYTES: usize = 256 << 10;
const IDLE_CONNECTIONS_MAX: usize = 64;
/// How long a connection may be idle and still be reused. Servers eventually close idle
/// connections, and a request that crosses the close has an unknown outcome.
const IDLE_TIME_MAX: Duration = Duration::from_secs(5);

/// The head of a request.
pub type Head = ureq::http::request::Builder;

/// Starts a request for an encoded path and query, with a bearer token if there is one.
pub fn head(method: &str, target: &str, token: Option<&str>) -> Head {
    // The connector knows the server, so the URL needs no real name.
    let head = Request::builder().method(method).uri(format!("http://server{target}"));
    token.into_iter().fold(head, |head, it| head.header(AUTHORIZATION, format!("Bearer {it}")))
}

/// Why a request has no response.
#[derive(Debug, thiserror::Error)]
pub enum SendError {
    /// The connection or its TLS handshake has failed, so nothing was sent.
    #[error(transparent)]
    NotSent(io::Error),
    /// The head is invalid, or the body cannot be read. The server does not have the whole request.
    #[error(transparent)]
    Local(io::Error),
    /// The server may have the request.
    #[error(transparent)]
    Unknown(io::Error),
}

impl From<SendError> for io::Error {
    fn from(error: SendError) -> Self {
        let (SendError::NotSent(cause) | SendError::Local(cause) | SendError::Unknown(cause)) =
            error;
        cause
    }
}

impl From<SendError> for ureq::Error {
    fn from(error: SendError) -> Self {
        Self::Other(Box::new(error))
    }
}

impl From<ureq::Error> for SendError {
    fn from(error: ureq::Error) -> Self {
        use ureq::Error::{BodyStalled, Io, LargeResponseHeader, Other, Protocol};
        Self::Unknown(match error {
            Other(error) => match error.downcast() {
                Ok(ours) => return *ours,
                Err(error) => io::Error::other(error),
            },
            Protocol(_) | LargeResponseHeader(..) => malformed(),
            // Socket and body errors arrive as `Other`, so these two can only mean EOF.
            Io(_) | BodyStalled => {
                io::Error::new(ErrorKind::UnexpectedEof, "the server closed the connection")
            }
            error => error.into_io(),
        })
    }
}

/// A client of one server. Its clones share the idle connections.
#[derive(Clone, Debug)]
pub struct Client {
    agent: Agent,
    host: String,
}

impl Client {
    /// Creates a client that connects on first use.
    pub fn new(server: Server) -> Self {
        Self { host: server.address.clone(), agent: agent(Dialler::new(server, None)) }
    }

    /// Creates a client whose first request uses a socket from [`Server::connect`].
    pub fn over(socket: TcpStream, server: Server) -> Self {
        Self { host: server.address.clone(), agent: agent(Dialler::new(server, Some(socket))) }
    }

    /// Sends a request, and reads the head of the response.
    pub fn send(&self, head: Head, mut body: &[u8]) -> Result<Response, SendError> {
        self.stream(head, Some(body.len() as u64), &mut body)
    }

    /// Like [`Self::send`], with a body that is read as it is sent. Without a length, it is chunked.
    pub fn stream(
        &self,
        mut head: Head,
        length: Option<u64>,
        body: &mut dyn Read,
    ) -> Result<Response, SendError> {
        if head.headers_ref().is_some_and(|it| !it.contains_key(HOST)) {
            head = head.header(HOST, &self.host);
        }
        if let Some(length) = length {
            head = head.header(CONTENT_LENGTH, length);
        }
        let mut source = Source { body, left: length };
        let request = head.body(SendBody::from_reader(&mut source)).map_err(|error| {
            let cause = format!("the request is not valid: {error}");
            SendError::Local(io::Error::new(ErrorKind::InvalidInput, cause))
        })?;
        let response = match self.agent.run(request) {
            Err(ureq::Error::Other(error)) if error.is::<EarlyReply>() => {
                error.downcast::<EarlyReply>().expect("it has this type").parse()?
            }
            response => response?,
        };
        let (head, body) = response.into_parts();
        Ok(Response {
            status: head.status.as_u16(),
            headers: head.headers,
            body: body.into_reader(),
        })
    }
}

fn agent(connector: impl Connector) -> Agent {
    let config = Agent::config_builder()
        .proxy(None)
        .max_redirects(0)
        .http_status_as_error(false)
        .user_agent(AutoHeaderValue::None)
        .accept(AutoHeaderValue::None)
        .max_response_header_size(BUFFER_BYTES)
        .max_idle_connections(IDLE_CONNECTIONS_MAX)
        .max_idle_connections_per_host(IDLE_CONNECTIONS_MAX)
        .max_idle_age(IDLE_TIME_MAX)
        // The real timeouts are set on the sockets. This one never fires; it only tells the connector that
        // `ureq` is waiting for a response's head.
        .timeout_recv_response(Some(Duration::from_secs(u32::MAX.into())));
    Agent::with_parts(config.build(), connector, NoLookup)
}

/// Wraps a request's body, so that its errors are not mistaken for those of the connection.
struct Source<'a> {
    body: &'a mut dyn Read,
    left: Option<u64>,
}

impl Read for Source<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let room = self.left.unwrap_or(u64::MAX);
        let error = match uninterrupted(|| self.body.take(room).read(buffer)) {
            Ok(0) if self.left > Some(0) => {
                io::Error::new(ErrorKind::UnexpectedEof, "the data ended before its length")
            }
            Ok(count) => {
                self.left = self.left.map(|left| left - count as u64);
                return Ok(count);
            }
            Err(error) => error,
        };
        Err(ureq::Error::from(SendError::Local(error)).into_io())
    }
}

fn uninterrupted(mut read: impl FnMut() -> io::Result<usize>) -> io::Result<usize> {
    loop {
        match read() {
            Err(error) if error.kind() == ErrorKind::Interrupted => {}
            result => return result,
        }
    }
}

/// A response. Reading from it yields the body, and fails if the body is truncated. After the body's
/// last byte, the client can reuse the connection.
pub struct Response {
    /// The status code.
    pub status: u16,
    headers: HeaderMap,
    body: BodyReader<'static>,
}

impl Response {
    /// Whether the status is 2xx.
    pub fn is_success(&self) -> bool {
        self.status / 100 == 2
    }

    /// The value of the first header with this name.
    pub fn header(&self, name: &str) -> Option<&str> {
        str::from_utf8(self.headers.get(name)?.as_bytes()).ok()
    }

    /// The length of the body, if the head states it.
    pub fn length(&self) -> Option<u64> {
        if self.is_chunked() { None } else { self.header("content-length")?.parse().ok() }
    }

    /// Whether the body is sent in chunks.
    pub fn is_chunked(&self) -> bool {
        self.headers.contains_key("transfer-encoding")
    }
}

impl Read for Response {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.body.read(buffer).map_err(|error| SendError::from(ureq::Error::from(error)).into())
    }
}

impl fmt::Debug for Response {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.debug_struct("Response").field("status", &self.status).finish_non_exhaustive()
    }
}

#[derive(Debug, thiserror::Error)]
#[error("the reply is not valid HTTP")]
struct Malformed;

/// Whether the error means that the server's reply is not HTTP. Its kind is then `InvalidData`.
pub fn is_malformed(error: &io::Error) -> bool {
    error.get_ref().is_some_and(|cause| cause.is::<Malformed>())
}

fn malformed() -> io::Error {
    io::Error::new(ErrorKind::InvalidData, Malformed)
}
