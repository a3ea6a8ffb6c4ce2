//! A blocking HTTP/1.1 connection. Large reads bypass the read buffer, which avoids copying file
//! data in user space.

use std::io::{self, BufRead, BufReader, ErrorKind, Read, Write};
use std::net::{TcpStream, ToSocketAddrs};
use std::time::Duration;

use crate::tls::{Tls, Wire, through};

const HEAD_BYTES_MAX: usize = 64 << 10;
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);

/// A connection that is ready for a request.
#[derive(Debug)]
pub(super) struct Connection {
    wire: BufReader<Box<dyn Wire>>,
    /// The server's position in the client's list.
    pub(super) server: usize,
}

/// An HTTP response. Reading from it yields the body, and fails if the body is truncated.
#[derive(Debug)]
pub(super) struct Response {
    pub(super) status: u16,
    pub(super) length: Option<u64>,
    pub(super) file_id: Option<u64>,
    connection: Connection,
    /// The number of bytes left in the body, or in the current chunk if the body is chunked.
    left: u64,
    has_more_chunks: bool,
    closes: bool,
}

impl Connection {
    /// Connects to `HOST:PORT`. A read or write fails if it makes no progress for `timeout`.
    pub(super) fn dial(
        server: usize,
        address: &str,
        tls: Option<&Tls>,
        timeout: Duration,
    ) -> io::Result<Self> {
        let mut socket = Err(ErrorKind::AddrNotAvailable.into());
        for address in address.to_socket_addrs()? {
            let connect = |_| TcpStream::connect_timeout(&address, timeout.min(CONNECT_TIMEOUT));
            socket = socket.or_else(connect);
        }
        let socket = socket?;
        socket.set_nodelay(true)?;
        socket.set_read_timeout(Some(timeout))?;
        socket.set_write_timeout(Some(timeout))?;
        let mut wire = through(tls, address, socket)?;
        // Complete the TLS handshake now, so that a handshake failure is not mistaken for a request
        // with an unknown outcome.
        wire.flush()?;
        Ok(Self { wire: BufReader::new(wire), server })
    }

    pub(super) fn send(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.wire.get_mut().write_all(bytes)?;
        self.wire.get_mut().flush()
    }

    /// Sends one chunk of a chunked body. An empty chunk ends the body.
    pub(super) fn send_chunk(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.send(format!("{:x}\r\n", bytes.len()).as_bytes())?;
        self.send(bytes)?;
        self.send(b"\r\n")
    }

    /// Reads the response headers. This is worth trying even if the request could not be sent in
    /// full, because the server may have replied early and closed the connection.
    pub(super) fn receive(self, sent: io::Result<()>) -> io::Result<Response> {
        match sent {
            Ok(()) => self.read_head(),
            Err(error) if error.kind() == ErrorKind::WouldBlock => Err(error),
            Err(error) => {
                self.read_head().map(|early| Response { closes: true, ..early }).or(Err(error))
            }
        }
    }

    fn read_head(mut self) -> io::Result<Response> {
        let mut text = Vec::with_capacity(256);
        while !text.ends_with(b"\r\n\r\n") {
            self.read_line(&mut text)?;
        }
        let mut headers = [httparse::EMPTY_HEADER; 64];
        let mut head = httparse::Response::new(&mut headers);
        head.parse(&text).map_err(|_| malformed())?;
        let header = |name: &str| {
            let found = head.headers.iter().find(|header| header.name.eq_ignore_ascii_case(name));
            found.and_then(|header| str::from_utf8(header.value).ok())
        };
        let has = |name, value| header(name).is_some_and(|found| found.eq_ignore_ascii_case(value));
        let length = header("content-length").and_then(|text| text.parse().ok());
        let is_chunked = has("transfer-encoding", "chunked");
        if is_chunked == length.is_some() {
            return Err(malformed());
        }
        Ok(Response {
            status: head.code.ok_or_else(malformed)?,
            length,
            file_id: header("x-file-id").and_then(|text| text.parse().ok()),
            connection: self,
            left: length.unwrap_or(0),
            has_more_chunks: is_chunked,
            closes: has("connection", "close"),
        })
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

impl Response {
    pub(super) fn server(&self) -> usize {
        self.connection.server
    }

    /// Returns the connection if it can be reused for another request.
    pub(super) fn into_idle(self) -> Option<Connection> {
        (self.left == 0 && !self.has_more_chunks && !self.closes).then_some(self.connection)
    }

    fn start_chunk(&mut self) -> io::Result<()> {
        let mut line = Vec::new();
        while line.trim_ascii().is_empty() {
            self.connection.read_line(&mut line)?;
        }
        let size = httparse::parse_chunk_size(line.trim_ascii_start());
        let Ok(httparse::Status::Complete((_, size))) = size else { return Err(malformed()) };
        while size == 0 && !line.ends_with(b"\r\n\r\n") {
            self.connection.read_line(&mut line)?;
        }
        (self.left, self.has_more_chunks) = (size, size > 0);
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
        if count == 0 { Err(closed()) } else { Ok(count) }
    }
}

pub(super) fn malformed() -> io::Error {
    io::Error::new(ErrorKind::InvalidData, "the reply is not from a WebHDFS port of Quorate")
}

fn closed() -> io::Error {
    io::Error::new(ErrorKind::UnexpectedEof, "the server closed the connection")
}
