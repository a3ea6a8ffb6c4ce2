//! Reads and writes frames on a data connection. Payloads move directly between the socket and
//! their buffers, without an extra copy.
//!
//! ```text
//! header bytes 4 | payload bytes 4 | CRC-32C 4 | header | payload
//! ```
//!
//! A frame's checksum covers only its length fields and its header. The payload has separate
//! checksums, which are stored in the header.

use std::collections::VecDeque;
use std::io::{self, ErrorKind, IoSlice};

use bytes::{Buf, Bytes, BytesMut};
use crc32c::{crc32c, crc32c_append};
use quorate_runtime::net::Channel;
use quorate_runtime::threads::bulk::spawn_bulk;

use super::buffers::{Buffer, Buffers};

const PREFIX_BYTES: usize = 12;
const PART_BYTES_MAX: usize = 4 << 20;
const READ_BYTES: usize = 32 << 10;
const SLICES_MAX: usize = 64;

#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Frame {
    pub(super) header: Bytes,
    pub(super) payload: Bytes,
}

/// Frames that are waiting to be written to the socket.
#[derive(Default)]
pub(super) struct SendQueue {
    parts: VecDeque<Bytes>,
    bytes: usize,
}

impl SendQueue {
    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    pub(super) fn push(&mut self, Frame { header, payload }: Frame) {
        let lengths = [&header, &payload].map(|part| (part.len() as u32).to_be_bytes());
        let checksum = crc32c_append(crc32c(lengths.as_flattened()), &header);
        let head = [lengths.as_flattened(), &checksum.to_be_bytes(), &header].concat();
        self.bytes += head.len() + payload.len();
        self.parts.extend([head.into(), payload]);
    }

    pub(super) fn append(&mut self, mut later: Self) {
        self.parts.append(&mut later.parts);
        self.bytes += later.bytes;
    }

    /// Writes as much as the socket accepts. Returns whether everything was written.
    pub(super) fn write_to(&mut self, channel: &Channel) -> io::Result<bool> {
        while self.bytes > 0 {
            let slices: Vec<_> =
                self.parts.iter().take(SLICES_MAX).map(|part| IoSlice::new(part)).collect();
            match channel.try_write_vectored(&slices) {
                Err(error) if error.kind() == ErrorKind::WouldBlock => return Ok(false),
                written => self.advance(written?),
            }
        }
        channel.try_flush()
    }

    fn advance(&mut self, mut written: usize) {
        self.bytes -= written;
        while let Some(part) = self.parts.pop_front_if(|part| part.len() <= written) {
            written -= part.len();
        }
        if let Some(part) = self.parts.front_mut() {
            part.advance(written);
        }
    }
}

pub(super) struct FrameReader {
    /// `None` while a bulk thread reads.
    channel: Option<Channel>,
    buffered: BytesMut,
    buffers: Buffers,
}

impl FrameReader {
    pub(super) fn new(channel: Channel, buffers: Buffers) -> Self {
        Self { channel: Some(channel), buffered: BytesMut::new(), buffers }
    }

    /// Reads the next frame. Fails with `InvalidData` if the frame is corrupt. `offloads` says whether a
    /// bulk thread reads so many bytes.
    pub(super) async fn next(&mut self, offloads: &dyn Fn(usize) -> bool) -> io::Result<Frame> {
        let prefix = self.take(PREFIX_BYTES, false).await?;
        let [header_bytes, payload_bytes, checksum] = [0, 4, 8].map(|at| (&prefix[at..]).get_u32());
        if header_bytes.max(payload_bytes) as usize > PART_BYTES_MAX {
            return Err(io::Error::new(ErrorKind::InvalidData, "a frame is too long"));
        }
        let header = self.take(header_bytes as usize, false).await?;
        if crc32c_append(crc32c(&prefix[..8]), &header) != checksum {
            return Err(io::Error::new(ErrorKind::InvalidData, "a frame fails its checksum"));
        }
        let length = payload_bytes as usize;
        Ok(Frame { header, payload: self.take(length, offloads(length)).await? })
    }

    async fn take(&mut self, length: usize, is_offloaded: bool) -> io::Result<Bytes> {
        if length > self.buffered.len() + READ_BYTES {
            let mut buffer = self.buffers.take(length);
            let mut filled = self.buffered.len();
            self.buffered.copy_to_slice(&mut buffer.as_mut()[..filled]);
            if !is_offloaded {
                self.channel()?.read_exact(&mut buffer.as_mut()[filled..]).await?;
                return Ok(buffer.freeze());
            }
            loop {
                (buffer, filled) = self.read_on_bulk_thread(buffer, filled).await?;
                if filled == length {
                    return Ok(buffer.freeze());
                }
                self.channel()?.readable().await?;
            }
        }
        let channel = self.channel.as_ref().ok_or(ErrorKind::BrokenPipe)?;
        while self.buffered.len() < length {
            self.buffered.reserve(READ_BYTES);
            match channel.try_read(&mut self.buffered) {
                Ok(0) => return Err(ErrorKind::UnexpectedEof.into()),
                Err(error) if error.kind() == ErrorKind::WouldBlock => channel.readable().await?,
                read => _ = read?,
            }
        }
        // Copy the bytes, so that a small payload does not keep the whole buffer alive.
        let bytes = Bytes::copy_from_slice(&self.buffered[..length]);
        self.buffered.advance(length);
        Ok(bytes)
    }

    fn channel(&self) -> io::Result<&Channel> {
        Ok(self.channel.as_ref().ok_or(ErrorKind::BrokenPipe)?)
    }

    /// Fills the buffer with what has arrived, and returns it with its new length.
    async fn read_on_bulk_thread(
        &mut self,
        mut buffer: Buffer,
        mut filled: usize,
    ) -> io::Result<(Buffer, usize)> {
        let channel = self.channel.take().ok_or(ErrorKind::BrokenPipe)?;
        let read = move || {
            while filled < buffer.as_ref().len() {
                match channel.try_read_slice(&mut buffer.as_mut()[filled..]) {
                    Ok(0) => return Err(io::Error::from(ErrorKind::UnexpectedEof)),
                    Err(error) if error.kind() == ErrorKind::WouldBlock => break,
                    count => filled += count?,
                }
            }
            Ok((channel, buffer, filled))
        };
        let (channel, buffer, filled) = spawn_bulk(read).await??;
        self.channel = Some(channel);
        Ok((buffer, filled))
    }
}

#[cfg(test)]
mod tests {
    use quorate_contracts::Random;
    use quorate_runtime::threads::event_loop::local_runtime;
    use tokio::net::{TcpListener, TcpStream};

    use super::*;

    /// Sends the queued frames. Returns the frames that were received and the error that ended the
    /// stream.
    fn transmit(mut queue: SendQueue) -> (Vec<Frame>, ErrorKind) {
        let receive = async |stream| {
            let mut reader = FrameReader::new(Channel::plain(stream), Buffers::default());
            let mut frames = Vec::new();
            loop {
                match reader.next(&|length| length % 2 == 0).await {
                    Ok(frame) => frames.push(frame),
                    Err(error) => return (frames, error.kind()),
                }
            }
        };
        let mut send = async |stream| {
            let channel = Channel::plain(stream);
            while !queue.write_to(&channel).unwrap() {
                channel.writable().await.unwrap();
            }
        };
        local_runtime("test").unwrap().block_on(async {
            let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
            let sender = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
            tokio::join!(receive(listener.accept().await.unwrap().0), send(sender)).0
        })
    }

    #[test]
    fn frames_of_any_size_arrive_in_order() {
        let mut random = Random::new(1);
        let source: Bytes = (0..1_u32 << 20).map(|at| (at % 251) as u8).collect();
        let mut part = || {
            let length = random.between(0, 1 << 20) >> random.between(0, 20);
            source.slice(source.len() - length as usize..)
        };
        let frames: Vec<Frame> =
            (0..200).map(|_| Frame { header: part(), payload: part() }).collect();
        let mut queue = SendQueue::default();
        frames.iter().for_each(|frame| queue.push(frame.clone()));
        assert!(transmit(queue) == (frames, ErrorKind::UnexpectedEof));
    }

    #[test]
    fn a_flipped_bit_before_the_payload_ends_the_connection() {
        for bit in 0..8 * (PREFIX_BYTES + "header".len()) {
            let mut queue = SendQueue::default();
            queue.push(Frame { header: "header".into(), payload: "payload".into() });
            let mut head = queue.parts[0].to_vec();
            head[bit / 8] ^= 1 << (bit % 8);
            queue.parts[0] = head.into();
            assert_eq!(transmit(queue).0, [], "bit {bit}");
        }
    }
}
