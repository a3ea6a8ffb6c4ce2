//! A blocking HTTP/1.1 client (RFC 9112), on the parser that hyper uses.
//!
//! It needs no runtime, so it works on any thread. Large reads and writes go straight between the
//! socket and the caller's buffer. Callers add TLS, pooling, retries and redirects as they need.
//!
//! Out of scope: TLS, pooling, retries.

#[cfg(test)]
mod tests;
mod tls;

use std::fmt;
use std::io::{self, BufRead, BufReader, ErrorKind, Read, Write};
use std::net::{TcpStream, ToSocketAddrs};
use std::time::Duration;

pub use tls::{Tls, Wire, is_distrust, through};

const HEAD_BYTES_MAX: usize = 256 << 10;
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
/// A body up to this size is sent in the same write as the request headers.
const INLINE_BYTES_MAX: usize = 32 << 10;

/// Connects to the first address that accepts within `connect_timeout`. A read or write on the
/// socket fails with `WouldBlock` if it makes no progress for `timeout`.
pub fn connect(
    addresses: impl ToSocketAddrs,
    connect_timeout: Duration,
    timeout: Duration,
) -> io::Result<TcpStream> {
    let mut socket = Err(ErrorKind::AddrNotAvailable.into());
    for address in addresses.to_socket_addrs()? {
        socket = socket.or_else(|_| TcpStream::connect_timeout(&address, connect_timeout));
    }
    let socket = socket?;
    socket.set_nodelay(true)?;
    socket.set_read_timeout(Some(timeout))?;
    socket.set_write_timeout(Some(timeout))?;
    Ok(socket)
}

/// The head of a request. No part of it may contain a line break.
#[derive(Debug)]
pub struct Head(String);

impl Head {
    /// Starts a request such as `GET /status`.
    pub fn new(request: impl fmt::Display, host: impl fmt::Display) -> Self {
        Self(format!("{request} HTTP/1.1\r\nHost: {host}\r\n"))
    }

    /// Adds a header.
    pub fn with(mut self, name: &str, value: &str) -> Self {
        self.0.extend([name, ": ", value, "\r\n"]);
        self
    }

    /// Adds a bearer token, if there is one.
    pub fn with_token(self, token: Option<&str>) -> Self {
        let Some(token) = token else { return self };
        self.with("Authorization", &format!("Bearer {token}"))
    }

    /// Encodes the head of a request without a body.
    pub fn encode(self) -> Vec<u8> {
        (self.0 + "\r\n").into_bytes()
    }

    /// Encodes the head of a request with a body. A body of unknown length must be sent in chunks.
    pub fn encode_with_body(self, length: Option<u64>) -> Vec<u8> {
        match length {
            Some(length) => self.with("Content-Length", &length.to_string()).encode(),
            None => self.with("Transfer-Encoding", "chunked").encode(),
        }
    }
}

/// A connection that is ready for a request.
#[derive(Debug)]
pub struct Connection {
    wire: BufReader<Box<dyn Wire>>,
    /// The server's position in the caller's list, if the caller has one.
    pub server: usize,
}

impl Connection {
    /// Completes the TLS handshake, if any, so that its failure is not mistaken for a request with
    /// an unknown outcome.
    pub fn new(mut wire: Box<dyn Wire>) -> io::Result<Self> {
        wire.flush()?;
        Ok(Self { wire: BufReader::new(wire), server: 0 })
    }

    /// Like [`Self::new`], for the wire that `wrap` makes of a socket. The kernel accepts connections
    /// even for a process that hangs, so the handshake gets less time than a slow request may need.
    pub fn over(
        socket: TcpStream,
        wrap: impl FnOnce(TcpStream) -> io::Result<Box<dyn Wire>>,
    ) -> io::Result<Self> {
        let timeout = socket.read_timeout()?;
        socket.set_read_timeout(Some(timeout.unwrap_or(Duration::MAX).min(HANDSHAKE_TIMEOUT)))?;
        let connection = Self::new(wrap(socket.try_clone()?)?)?;
        socket.set_read_timeout(timeout)?;
        Ok(connection)
    }

    /// Puts a layer around the wire of an idle connection.
    pub fn wrapped<W: Wire + 'static>(self, wrap: impl FnOnce(Box<dyn Wire>) -> W) -> Self {
        Self { wire: BufReader::new(Box::new(wrap(self.wire.into_inner()))), server: self.server }
    }

    /// Sends a whole request, and reads the response headers.
    pub fn exchange(mut self, head: Head, body: &[u8]) -> io::Result<Response> {
        let mut start = head.encode_with_body(Some(body.len() as u64));
        let (inline, rest) = body.split_at(body.len().min(INLINE_BYTES_MAX));
        start.extend_from_slice(inline);
        let sent = self.send(&start).and_then(|()| self.send(rest));
        self.receive(sent)
    }

    /// Sends a part of a request.
    pub fn send(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.wire.get_mut().write_all(bytes)?;
        self.wire.get_mut().flush()
    }

    /// Sends one chunk of a chunked body. An empty chunk ends the body.
    pub fn send_chunk(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.send(format!("{:x}\r\n", bytes.len()).as_bytes())?;
        self.send(bytes)?;
        self.send(b"\r\n")
    }

    /// Reads the response headers. This is worth trying even if the request could not be sent in
    /// full, because the server may have replied early and closed the connection.
    pub fn receive(self, sent: io::Result<()>) -> io::Result<Response> {
        match sent {
            Ok(()) => self.read_response(),
            Err(error) if error.kind() == ErrorKind::WouldBlock => Err(error),
            Err(error) => {
                self.read_response().map(|early| Response { closes: true, ..early }).or(Err(error))
            }
        }
    }

    /// Reads the headers of the final response, and skips interim ones.
    fn read_response(mut self) -> io::Result<Response> {
        let mut text = Vec::with_capacity(256);
        loop {
            let start = text.len();
            self.read_line(&mut text)?;
            // Another protocol, such as TLS, may never send an empty line.
            if !text[start..].trim_ascii_start().iter().zip(b"HTTP/1.").all(|(a, b)| a == b) {
                return Err(malformed());
            }
            self.read_to_empty_line(&mut text)?;
            let lines = text[start..].iter().filter(|byte| **byte == b'\n').count();
            let mut headers = vec![httparse::EMPTY_HEADER; lines];
            let mut head = httparse::Response::new(&mut headers);
            // A client must accept folded lines (5.2). Browsers also accept the other faults.
            httparse::ParserConfig::default()
                .allow_obsolete_multiline_headers_in_responses(true)
                .allow_spaces_after_header_name_in_responses(true)
                .allow_multiple_spaces_in_response_status_delimiters(true)
                .ignore_invalid_headers_in_responses(true)
                .parse_response(&mut head, &text[start..])
                .map_err(|_| malformed())?;
            match head.code.ok_or_else(malformed)? {
                100..200 => {}
                status => return Response::new(self, status, head.headers),
            }
        }
    }

    fn read_to_empty_line(&mut self, text: &mut Vec<u8>) -> io::Result<()> {
        while !text.ends_with(b"\n\r\n") && !text.ends_with(b"\n\n") {
            self.read_line(text)?;
        }
        Ok(())
    }

    fn read_line(&mut self, text: &mut Vec<u8>) -> io::Result<()> {
        let room = HEAD_BYTES_MAX - text.len();
        match self.wire.by_ref().take(room as u64).read_until(b'\n', text)? {
            0 if room == 0 => Err(malformed()),
            0 => Err(closed()),
            _ => Ok(()),
        }
    }
}

/// How the end of a body is marked.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Framing {
    /// The body has this many bytes.
    Length(u64),
    /// The body ends with an empty chunk.
    Chunked,
    /// The body ends with the connection, so truncation cannot be detected.
    Close,
}

/// A response. Reading from it yields the body, and fails if the body is truncated.
#[derive(Debug)]
pub struct Response {
    /// The status code.
    pub status: u16,
    /// How the end of the body is marked.
    pub framing: Framing,
    headers: Vec<(String, String)>,
    connection: Connection,
    /// The number of bytes left in the body, or in the current chunk if the body is chunked.
    left: u64,
    has_more_chunks: bool,
    closes: bool,
}

impl Response {
    fn new(connection: Connection, status: u16, head: &[httparse::Header]) -> io::Result<Self> {
        let text = |bytes| String::from_utf8_lossy(bytes).replace(['\r', '\n'], " ");
        let headers: Vec<_> = head.iter().map(|it| (it.name.to_owned(), text(it.value))).collect();
        let (framing, left) = match framing(status, &headers)? {
            framing @ Framing::Length(length) => (framing, length),
            Framing::Chunked => (Framing::Chunked, 0),
            Framing::Close => (Framing::Close, u64::MAX),
        };
        let has_more_chunks = framing == Framing::Chunked;
        let closes = items(&headers, "connection").any(|it| it.eq_ignore_ascii_case("close"));
        Ok(Self { status, framing, headers, connection, left, has_more_chunks, closes })
    }

    /// Whether the status is 2xx.
    pub fn is_success(&self) -> bool {
        self.status / 100 == 2
    }

    /// The value of the first header with this name.
    pub fn header(&self, name: &str) -> Option<&str> {
        find(&self.headers, name)
    }

    /// The names and values of all headers.
    pub fn headers(&self) -> &[(String, String)] {
        &self.headers
    }

    /// Reads the whole body as text.
    pub fn text(self) -> io::Result<String> {
        io::read_to_string(self)
    }

    /// The connection's [`Connection::server`].
    pub fn server(&self) -> usize {
        self.connection.server
    }

    /// Returns the connection if it can be reused for another request.
    pub fn into_idle(self) -> Option<Connection> {
        (self.left == 0 && !self.has_more_chunks && !self.closes).then_some(self.connection)
    }

    fn start_chunk(&mut self) -> io::Result<()> {
        let mut line = Vec::new();
        self.connection.read_line(&mut line)?;
        if line == b"\r\n" {
            // This ended the previous chunk.
            line.clear();
            self.connection.read_line(&mut line)?;
        }
        let size = match httparse::parse_chunk_size(&line) {
            Ok(httparse::Status::Complete((_, size))) if line[0].is_ascii_hexdigit() => size,
            _ => return Err(malformed()),
        };
        if size == 0 {
            self.connection.read_to_empty_line(&mut line)?;
        }
        self.left = size;
        self.has_more_chunks = size > 0;
        Ok(())
    }
}

impl Read for Response {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if self.left == 0 && self.has_more_chunks {
            self.start_chunk()?;
        }
        if self.left == 0 || buffer.is_empty() {
            return Ok(0);
        }
        let count = self.connection.wire.by_ref().take(self.left).read(buffer)?;
        self.left -= count as u64;
        if count == 0 && self.framing != Framing::Close { Err(closed()) } else { Ok(count) }
    }
}

/// Decides how the body ends (6.3).
fn framing(status: u16, headers: &[(String, String)]) -> io::Result<Framing> {
    let mut lengths = items(headers, "content-length").map(|it| it.parse().ok());
    let codings =
        items(headers, "transfer-encoding").filter(|it| !it.eq_ignore_ascii_case("identity"));
    match (codings.last(), lengths.next()) {
        _ if matches!(status, 204 | 304) => Ok(Framing::Length(0)),
        (Some(last), _) if last.eq_ignore_ascii_case("chunked") => Ok(Framing::Chunked),
        (Some(_), _) | (None, None) => Ok(Framing::Close),
        (None, Some(Some(length))) if lengths.all(|it| it == Some(length)) => {
            Ok(Framing::Length(length))
        }
        (None, Some(_)) => Err(malformed()),
    }
}

/// The comma-separated items of all headers with this name.
fn items<'a>(headers: &'a [(String, String)], name: &'a str) -> impl Iterator<Item = &'a str> {
    let named = headers.iter().filter(move |(other, _)| other.eq_ignore_ascii_case(name));
    named.flat_map(|(_, value)| value.split(',')).map(str::trim)
}

fn find<'a>(headers: &'a [(String, String)], name: &str) -> Option<&'a str> {
    headers.iter().find(|(other, _)| other.eq_ignore_ascii_case(name)).map(|(_, value)| &**value)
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

fn closed() -> io::Error {
    io::Error::new(ErrorKind::UnexpectedEof, "the server closed the connection")
}
