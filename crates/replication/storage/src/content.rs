//! Reads and produces snapshot files as streams, so that a large snapshot does not have to fit in memory.

use std::io::{self, Read};

use bytes::Bytes;
use quorate_contracts::{ClusterId, GroupId, Incarnation, NodeId, SnapshotMeta};

use crate::Identity;
use crate::snapshot::{
    PIECE_HEADER_BYTES, end_frame, header, piece_frame, read_header, read_piece,
};

/// The combined size of the fixed header fields: magic, cluster, group, index, term and membership
/// length.
const FIXED_HEADER_BYTES: usize = 44;
/// The maximum size of an encoded membership.
const MEMBERSHIP_BYTES_MAX: usize = 1 << 16;
/// The size of the chunks that nodes write.
const PIECE_BYTES: usize = 256 << 10;
/// The maximum chunk size accepted.
const PIECE_BYTES_MAX: usize = 64 << 20;

/// Reads a state machine's snapshot data, verifying each chunk before returning it. End of file is reported only after
/// a valid trailer.
#[derive(Debug)]
pub struct SnapshotContent<R> {
    file: R,
    piece: Bytes,
    /// The number of content bytes read so far.
    total: u64,
    ended: bool,
}

impl<R: Read> SnapshotContent<R> {
    /// Reads the header and returns the group, the metadata and a reader for the content.
    pub fn open(mut file: R) -> io::Result<(GroupId, SnapshotMeta, Self)> {
        let mut header = vec![0; FIXED_HEADER_BYTES];
        file.read_exact(&mut header)?;
        let number =
            |at: usize| u64::from_be_bytes(header[at..at + 8].try_into().unwrap_or_default());
        let cluster = ClusterId(number(8));
        let membership = (number(FIXED_HEADER_BYTES - 8) as u32) as usize;
        if membership > MEMBERSHIP_BYTES_MAX {
            return Err(damaged("its header is unreadable"));
        }
        header.resize(FIXED_HEADER_BYTES + membership + 4, 0);
        file.read_exact(&mut header[FIXED_HEADER_BYTES..])?;
        let identity = Identity { cluster, node: NodeId(0), incarnation: Incarnation(0) };
        let (group, meta, _) =
            read_header(&header, &identity).ok_or(damaged("its header is unreadable"))?;
        Ok((group, meta, Self { file, piece: Bytes::new(), total: 0, ended: false }))
    }

    /// Reads the next chunk or the trailer.
    fn advance(&mut self) -> io::Result<()> {
        let mut frame = vec![0; PIECE_HEADER_BYTES as usize];
        self.file.read_exact(&mut frame)?;
        let bytes = u32::from_be_bytes([frame[0], frame[1], frame[2], frame[3]]) as usize;
        if bytes > PIECE_BYTES_MAX {
            return Err(damaged("a piece has an impossible length"));
        }
        // The trailer holds the total size in place of chunk data.
        frame.resize(frame.len() + if bytes == 0 { 8 } else { bytes }, 0);
        self.file.read_exact(&mut frame[PIECE_HEADER_BYTES as usize..])?;
        if bytes == 0 {
            self.ended = frame[..] == end_frame(self.total);
            return if self.ended {
                Ok(())
            } else {
                Err(damaged("its trailer does not match its content"))
            };
        }
        self.piece = read_piece(&frame.into()).ok_or(damaged("a piece fails its checksum"))?;
        self.total += self.piece.len() as u64;
        Ok(())
    }
}

impl<R: Read> Read for SnapshotContent<R> {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        while self.piece.is_empty() && !self.ended {
            self.advance()?;
        }
        let bytes = self.piece.len().min(out.len());
        out[..bytes].copy_from_slice(&self.piece.split_to(bytes));
        Ok(bytes)
    }
}

/// Turns a state machine's snapshot data into the bytes of a snapshot file.
#[derive(Debug)]
pub struct SnapshotFile<R> {
    /// `None` once the trailer has been produced.
    content: Option<R>,
    frame: Bytes,
    total: u64,
}

impl<R: Read> SnapshotFile<R> {
    /// Begins with the header.
    pub fn new(cluster: ClusterId, group: GroupId, meta: &SnapshotMeta, content: R) -> Self {
        Self { content: Some(content), frame: header(cluster, group, meta), total: 0 }
    }

    fn next_frame(&mut self) -> io::Result<Bytes> {
        let Some(content) = &mut self.content else { return Ok(Bytes::new()) };
        let mut piece = Vec::with_capacity(PIECE_BYTES);
        self.total += content.take(PIECE_BYTES as u64).read_to_end(&mut piece)? as u64;
        if piece.is_empty() {
            self.content = None;
            return Ok(Bytes::copy_from_slice(&end_frame(self.total)));
        }
        Ok(piece_frame(&piece))
    }
}

impl<R: Read> Read for SnapshotFile<R> {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        if self.frame.is_empty() {
            self.frame = self.next_frame()?;
        }
        self.frame.split_to(self.frame.len().min(out.len())).as_ref().read(out)
    }
}

fn damaged(what: &str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, format!("the snapshot file is damaged: {what}"))
}
