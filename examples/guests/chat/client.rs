//! A client connection that sends and receives lines of text. The first bytes received show whether
//! the client is a terminal or a browser.

use std::io::{ErrorKind, Read, Write};
use std::net::TcpStream;
use std::os::fd::AsRawFd;

use crate::system::PollFd;
use crate::websocket::{self, Frame};

const PAGE: &str = include_str!("page.html");
const LINE_BYTES_MAX: usize = 16 << 10;
/// A client that falls this far behind is disconnected.
const UNSENT_BYTES_MAX: usize = 1 << 20;

pub struct Client {
    pub name: Option<String>,
    pub leaving: bool,
    socket: TcpStream,
    input: Vec<u8>,
    output: Vec<u8>,
    /// For a WebSocket, the fragments of its current message.
    message: Option<Vec<u8>>,
}

impl Client {
    pub fn new(socket: TcpStream) -> Self {
        Self {
            name: None,
            leaving: false,
            socket,
            input: Vec::new(),
            output: Vec::new(),
            message: None,
        }
    }

    pub fn interest(&self) -> PollFd {
        PollFd::new(self.socket.as_raw_fd(), !self.leaving, !self.output.is_empty())
    }

    pub fn receive(&mut self) {
        let mut buffer = [0; 4096];
        match self.socket.read(&mut buffer) {
            Ok(length @ 1..) => self.input.extend(&buffer[..length]),
            Err(error) if error.kind() == ErrorKind::WouldBlock => {}
            _ => self.leaving = true,
        }
        self.leaving |=
            self.input.len() + self.message.as_ref().map_or(0, Vec::len) > LINE_BYTES_MAX;
    }

    /// Returns the next line. Control characters are removed, so that users cannot send escape
    /// sequences to each other's terminals.
    pub fn next_line(&mut self) -> Option<String> {
        if self.name.is_none() && self.input.starts_with(b"GET /") {
            self.answer_http()?;
        }
        let line = match self.message {
            _ if self.leaving => None,
            Some(_) => self.next_message(),
            None => self.take_through(b"\n"),
        };
        Some(String::from_utf8_lossy(&line?).replace(char::is_control, ""))
    }

    pub fn say(&mut self, line: &str) {
        match self.message {
            Some(_) => websocket::write(&mut self.output, websocket::TEXT, line.as_bytes()),
            None => self.output.extend([line, "\r\n"].concat().bytes()),
        }
    }

    /// Writes as much output as the socket accepts. Returns whether to keep the connection open.
    pub fn flush(&mut self) -> bool {
        while !self.output.is_empty() {
            match self.socket.write(&self.output) {
                Ok(length) => drop(self.output.drain(..length)),
                Err(error) => {
                    return error.kind() == ErrorKind::WouldBlock
                        && self.output.len() < UNSENT_BYTES_MAX;
                }
            }
        }
        !self.leaving
    }

    fn take_through(&mut self, end: &[u8]) -> Option<Vec<u8>> {
        let at = self.input.windows(end.len()).position(|window| window == end)?;
        Some(self.input.drain(..at + end.len()).collect())
    }

    fn answer_http(&mut self) -> Option<()> {
        let request = self.take_through(b"\r\n\r\n")?;
        if let Some(response) = websocket::handshake(&String::from_utf8_lossy(&request)) {
            self.output.extend(response.bytes());
            self.message = Some(Vec::new());
        } else {
            let head = "HTTP/1.1 200 OK\r\nContent-Type: text/html\r\nConnection: close";
            self.output
                .extend(format!("{head}\r\nContent-Length: {}\r\n\r\n{PAGE}", PAGE.len()).bytes());
            self.leaving = true;
        }
        Some(())
    }

    fn next_message(&mut self) -> Option<Vec<u8>> {
        let message = self.message.as_mut()?;
        loop {
            let Frame { opcode, is_last, payload } = Frame::take(&mut self.input)?;
            match opcode {
                websocket::PING => websocket::write(&mut self.output, websocket::PONG, &payload),
                websocket::PONG => {}
                websocket::CLOSE => {
                    websocket::write(&mut self.output, websocket::CLOSE, &payload);
                    self.leaving = true;
                    return None;
                }
                _ if is_last => return Some([std::mem::take(message), payload].concat()),
                _ => message.extend(payload),
            }
        }
    }
}
