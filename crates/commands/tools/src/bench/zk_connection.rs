//! The load generators' connection to a ZooKeeper server. It does not retry or fail over.

use std::io;

use bytes::{Bytes, BytesMut};
use quorate_client::Stream;
use quorate_zookeeper::wire::framing::{Frame, Framer};
use quorate_zookeeper::wire::{ConnectRequest, ConnectResponse, JuteWriter};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

pub(super) struct Connection {
    stream: Stream,
    framer: Framer,
    input: BytesMut,
    /// The space to reserve before each read.
    read_bytes: usize,
}

impl Connection {
    pub(super) fn new(stream: Stream, read_bytes: usize) -> Self {
        Self { stream, framer: Framer::new(1 << 20), input: BytesMut::new(), read_bytes }
    }

    /// Opens or resumes a session.
    pub(super) async fn greet(&mut self, request: &ConnectRequest) -> io::Result<ConnectResponse> {
        self.send(&request.encode()).await?;
        ConnectResponse::decode(&self.packet().await?).map_err(io::Error::other)
    }

    pub(super) async fn send(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.stream.write_all(bytes).await?;
        self.stream.flush().await
    }

    /// Sends a request that has no body.
    pub(super) async fn send_header(&mut self, xid: i32, opcode: i32) -> io::Result<()> {
        let mut packet = JuteWriter::with_capacity(16);
        packet.int(xid);
        packet.int(opcode);
        self.send(&packet.finish()).await
    }

    /// Reads the next packet. Cancel-safe.
    pub(super) async fn packet(&mut self) -> io::Result<Bytes> {
        loop {
            if let Some(packet) = self.packet_at_hand()? {
                return Ok(packet);
            }
            self.input.reserve(self.read_bytes);
            if self.stream.read_buf(&mut self.input).await? == 0 {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
        }
    }

    pub(super) fn packet_at_hand(&mut self) -> io::Result<Option<Bytes>> {
        match self.framer.next(&mut self.input).map_err(io::Error::other)? {
            Some(Frame::Packet(packet)) => Ok(Some(packet)),
            _ => Ok(None),
        }
    }
}
