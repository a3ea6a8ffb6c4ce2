//! Uploads and appends. Both are atomic: new content becomes visible only after the cluster has
//! received the whole request body.

use std::io::{self, Read, Seek, SeekFrom, Write};

use quorate_http1::Connection;

use super::error::{Error, Result};
use super::request::{Request, RequestId};
use super::transport::{Files, decode};

/// The maximum size of one record append, which is a quarter of a chunk.
pub const APPEND_BYTES_MAX: usize = 16 << 20;
/// A [`Writer`] starts sending once it has buffered this many bytes.
const BUFFER_BYTES: usize = 1 << 20;
/// The block size for copying upload data, chosen to fit in the CPU cache.
const PIECE_BYTES: u64 = 256 << 10;

/// Options for creating a file. Missing parent directories are always created.
#[derive(Clone, Copy, Debug, Default)]
pub struct Create {
    /// Whether to replace an existing file.
    pub overwrite: bool,
    /// The number of replicas, or `None` for the cluster's default.
    pub replication: Option<u16>,
    /// The mode bits, or `None` for `0o644`.
    pub permission: Option<u16>,
}

impl Create {
    /// The default options, except that an existing file is replaced.
    pub const OVERWRITE: Self = Self { overwrite: true, replication: None, permission: None };

    fn request(self, path: &str) -> Request {
        Request::new("PUT", path, "CREATE")
            .with("data", true)
            .with("overwrite", self.overwrite)
            .with_some("replication", self.replication)
            .with_some("permission", self.permission.map(|bits| format!("{bits:o}")))
    }
}

impl Files {
    /// Creates a file with this content.
    pub fn write(&self, path: &str, content: &[u8], how: Create) -> Result<()> {
        self.change(how.request(path), content).map(drop)
    }

    /// Creates a file with the remaining contents of `source`. If a node fails, the upload restarts
    /// on another node.
    pub fn upload(&self, path: &str, source: &mut (impl Read + Seek), how: Create) -> Result<()> {
        self.send_from(how.request(path), source)
    }

    /// Starts writing a file of unknown size. The file becomes visible when [`Writer::finish`]
    /// succeeds.
    pub fn create(&self, path: &str, how: Create) -> Writer {
        let files = self.clone();
        let request = how.request(path);
        Writer { files, request, buffer: Vec::new(), length: 0, state: State::Buffering }
    }

    /// Appends bytes to an existing file.
    pub fn append(&self, path: &str, bytes: &[u8]) -> Result<()> {
        self.change(append(path), bytes).map(drop)
    }

    /// Appends the remaining contents of `source` to an existing file.
    pub fn append_from(&self, path: &str, source: &mut (impl Read + Seek)) -> Result<()> {
        self.send_from(append(path), source)
    }

    /// Appends a record atomically and exactly once, even if other clients are appending
    /// concurrently. Creates the file if necessary, and returns the record's offset. No framing is
    /// added, so use a self-delimiting format such as lines of text (GFS-5).
    pub fn append_record(&self, path: &str, record: &[u8]) -> Result<u64> {
        if !(1..=APPEND_BYTES_MAX).contains(&record.len()) {
            return Err(Error::invalid(format!(
                "a record must have 1 to {APPEND_BYTES_MAX} bytes"
            )));
        }
        let send = || self.change(Request::record_append(path), record);
        let mut reply = match send() {
            Err(error) if error.is_not_found() => {
                self.create_if_missing(path).and_then(|()| send())
            }
            reply => reply,
        }?;
        decode(&mut reply, "/Record/offset").map_err(Error::Unknown)
    }

    /// Like [`Files::append_record`], but with an id chosen by the caller, so that another process
    /// can repeat the call. The file must exist. `writer` must be unique in the cluster and
    /// nonzero. `sequence` must start at 1 and increase with each record.
    ///
    /// Nothing is added if the writer has already appended to this file with the same or a higher
    /// sequence number.
    pub fn append_record_as(
        &self,
        path: &str,
        writer: u64,
        sequence: u64,
        record: &[u8],
    ) -> Result<()> {
        let id = RequestId { client: writer, sequence };
        self.call(&Request::new("POST", path, "RECORDAPPEND").with_id(id), record).map(drop)
    }

    /// Creates an empty file, unless the path exists.
    pub fn create_if_missing(&self, path: &str) -> Result<()> {
        if self.find(path)?.is_some() {
            return Ok(());
        }
        match self.write(path, &[], Create::default()) {
            Err(error) if error.is_already_exists() => Ok(()),
            outcome => outcome,
        }
    }

    fn send_from(&self, request: Request, source: &mut (impl Read + Seek)) -> Result<()> {
        let start = source.stream_position()?;
        let length = source.seek(SeekFrom::End(0))?.saturating_sub(start);
        let mut buffer = vec![0; length.min(PIECE_BYTES) as usize];
        self.with_id(|id| {
            let request = request.with_id(id);
            self.retry(&request, |mut connection| {
                source.seek(SeekFrom::Start(start))?;
                let head = self.head(&connection, &request).encode_with_body(Some(length));
                let mut sent = connection.send(&head);
                let mut left = length;
                while sent.is_ok() && left > 0 {
                    let piece = &mut buffer[..left.min(PIECE_BYTES) as usize];
                    source.read_exact(piece)?;
                    sent = connection.send(piece);
                    left -= piece.len() as u64;
                }
                Ok(self.reply(connection.receive(sent))?.map(drop))
            })
        })
    }
}

fn append(path: &str) -> Request {
    Request::new("POST", path, "APPEND").with("data", true)
}

/// A writer that streams data into a new file. If it is dropped before [`Writer::finish`] is
/// called, the file system is left unchanged.
///
/// The writer buffers only 1 MiB, so it cannot resend a larger file if the node dies. Use
/// [`Files::upload`] if the upload must survive a node failure.
#[derive(Debug)]
#[must_use = "the file appears only after `finish`"]
pub struct Writer {
    files: Files,
    request: Request,
    buffer: Vec<u8>,
    length: u64,
    state: State,
}

#[derive(Debug)]
enum State {
    Buffering,
    Streaming(Connection),
    Failed,
}

impl Writer {
    /// Makes the file durable and visible, and returns its length.
    pub fn finish(mut self) -> Result<u64> {
        if let State::Buffering = self.state {
            return self.files.change(self.request, &self.buffer).map(|_| self.length);
        }
        let mut connection = self.send_buffer()?;
        let server = connection.server;
        let sent = connection.send_chunk(&[]);
        match self.files.reply(connection.receive(sent))? {
            Ok(_) => Ok(self.length),
            Err(error) => Err(Error::Unknown(self.files.fail_over(server, error))),
        }
    }

    /// Sends the buffered data and returns the connection. The writer is marked as failed until the
    /// caller stores the connection in `state` again.
    fn send_buffer(&mut self) -> Result<Connection> {
        let mut connection = match std::mem::replace(&mut self.state, State::Failed) {
            State::Buffering => self.connect()?,
            State::Streaming(connection) => connection,
            State::Failed => return Err(io::Error::other("an earlier write failed").into()),
        };
        if let Err(error) = connection.send_chunk(&self.buffer) {
            let server = connection.server;
            let kind = error.kind();
            let error = self.files.reply(connection.receive(Err(error)))?.err();
            return Err(Error::Unreachable(
                self.files.fail_over(server, error.unwrap_or(kind.into())),
            ));
        }
        self.buffer.clear();
        Ok(connection)
    }

    /// Opens a new connection with the full timeout. A streamed body cannot be resent, so this
    /// first checks that the node responds.
    fn connect(&self) -> Result<Connection> {
        let files = &self.files;
        let probe = Request::new("GET", "/", "GETFILESTATUS");
        files.retry(&probe, |probed| {
            let server = probed.server;
            Ok(files.reply(files.exchange(probed, &probe, &[]))?.and_then(|_| {
                let mut connection = files.dial(server, files.options().timeout)?;
                connection.send(&files.head(&connection, &self.request).encode_with_body(None))?;
                Ok(connection)
            }))
        })
    }
}

impl Write for Writer {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        // Send a full buffer only when more data follows. Otherwise the next chunk could be empty,
        // which would terminate the body.
        if self.buffer.len() == BUFFER_BYTES && !bytes.is_empty() {
            self.state = State::Streaming(self.send_buffer()?);
        }
        let count = bytes.len().min(BUFFER_BYTES - self.buffer.len());
        self.buffer.extend_from_slice(&bytes[..count]);
        self.length += count as u64;
        Ok(count)
    }

    /// Does nothing, because the file is not visible to readers until `finish` is called.
    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
