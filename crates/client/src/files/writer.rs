//! Uploads and appends. Both are atomic: new content becomes visible only after the cluster has
//! received the whole request body.

use std::io::{self, Cursor, Read, Seek, SeekFrom, Write};
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::thread::{self, JoinHandle};

use quorate_http1::SendError;

use super::error::{Error, Result};
use super::request::{Request, RequestId};
use super::transport::{Attempt, Files, Sent, decode, malformed};

/// The maximum size of one record append, which is a quarter of a chunk.
pub const APPEND_BYTES_MAX: usize = 16 << 20;
/// A [`Writer`] starts sending once it has buffered this many bytes.
const BUFFER_BYTES: usize = 1 << 20;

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
        self.with_id(|id| {
            let request = request.with_id(id);
            self.retry(&request, |_, client| {
                source.seek(SeekFrom::Start(start))?;
                Ok(self.reply(client.stream(self.head(&request), Some(length), source))?.map(drop))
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
/// Beyond 1 MiB, a thread sends the data as it is written, so the writer cannot resend a larger file
/// if the node dies. Use [`Files::upload`] if the upload must survive a node failure.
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
    Streaming(Upload),
    Failed,
}

impl Writer {
    /// Makes the file durable and visible, and returns its length.
    pub fn finish(mut self) -> Result<u64> {
        if let State::Buffering = self.state {
            return self.files.change(self.request, &self.buffer).map(|_| self.length);
        }
        let upload = self.send_buffer()?;
        let failure =
            if upload.pieces.send(None).is_ok() { Error::Unknown } else { Error::Unreachable };
        let server = upload.server;
        match upload.reply(&self.files)? {
            Ok(()) => Ok(self.length),
            Err(error) => Err(failure(self.files.fail_over(server, error.into()))),
        }
    }

    /// Passes on the buffered data and returns the upload. The writer is marked as failed until the
    /// caller stores the upload in `state` again.
    fn send_buffer(&mut self) -> Result<Upload> {
        let upload = match std::mem::replace(&mut self.state, State::Failed) {
            State::Buffering => self.connect()?,
            State::Streaming(upload) => upload,
            State::Failed => return Err(io::Error::other("an earlier write failed").into()),
        };
        let piece = std::mem::replace(&mut self.buffer, Vec::with_capacity(BUFFER_BYTES));
        if upload.pieces.send(Some(piece)).is_ok() {
            return Ok(upload);
        }
        let server = upload.server;
        let error = upload.reply(&self.files)?.map_or_else(Into::into, |()| malformed());
        Err(Error::Unreachable(self.files.fail_over(server, error)))
    }

    /// Opens a new connection with the full timeout. A streamed body cannot be resent, so this
    /// first checks that the node responds.
    fn connect(&self) -> Result<Upload> {
        let files = &self.files;
        let probe = Request::new("GET", "/", "GETFILESTATUS");
        files.retry(&probe, |server, probed| {
            if let Err(error) = files.reply(probed.send(files.head(&probe), &[]))? {
                return Ok(Err(error));
            }
            let upload = Upload::start(files, server, &self.request)?;
            // Send an empty piece to wait for the connection. The thread accepts its first piece only once it
            // is connected.
            if upload.pieces.send(Some(Vec::new())).is_ok() {
                return Ok(Ok(upload));
            }
            match upload.reply(files)? {
                Ok(_) => Ok(Err(SendError::Unknown(malformed()))),
                Err(error) => Ok(Err(error)),
            }
        })
    }
}

/// A chunked request on a thread of its own, because the HTTP client pulls its body.
#[derive(Debug)]
struct Upload {
    server: usize,
    /// The pieces of the body. `None` ends the body. Sending fails once the request has ended.
    pieces: SyncSender<Option<Vec<u8>>>,
    thread: JoinHandle<Sent>,
}

impl Upload {
    fn start(files: &Files, server: usize, request: &Request) -> io::Result<Self> {
        let client = files.client(server, files.options().timeout);
        let head = files.head(request);
        let (pieces, next) = sync_channel(0);
        let send =
            move || client.stream(head, None, &mut Pieces { next, piece: Cursor::default() });
        Ok(Self {
            server,
            pieces,
            thread: thread::Builder::new().name("upload".into()).spawn(send)?,
        })
    }

    fn reply(self, files: &Files) -> Attempt<()> {
        let sent = self.thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic));
        Ok(files.reply(sent)?.map(drop))
    }
}

/// The body of an [`Upload`]. It breaks off if the writer is dropped, so no file appears.
struct Pieces {
    next: Receiver<Option<Vec<u8>>>,
    piece: Cursor<Vec<u8>>,
}

impl Read for Pieces {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.piece.position() == self.piece.get_ref().len() as u64 {
            let Some(piece) = self.next.recv().map_err(io::Error::other)? else { return Ok(0) };
            self.piece = Cursor::new(piece);
        }
        self.piece.read(buffer)
    }
}

impl Write for Writer {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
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
