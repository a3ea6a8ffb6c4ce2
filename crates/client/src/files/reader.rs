//! Streaming reads. If a node fails, the read continues at the same offset on another one. The new
//! request includes the inode number, so that the rest of the data comes from the same file.

use std::io::{self, Read};
use std::ops::Range;

use quorate_http1::Response;

use super::error::{Error, Result};
use super::replies::Status;
use super::request::Request;
use super::transport::{Files, RETRY_PAUSE, malformed};

/// The number of bytes to request when a reader first goes past the end of its split. The size
/// doubles with each further request.
const OVERRUN_BYTES: u64 = 64 << 10;

/// A reader for a byte range of a file. It buffers up to 256 KiB.
#[derive(Debug)]
pub struct Reader {
    files: Files,
    path: String,
    file_id: Option<u64>,
    /// The unread part of the current response.
    range: Range<u64>,
    /// The number of bytes to request once `range` has been read.
    overrun: u64,
    /// The current response, and the index of its server.
    response: Option<(usize, Response)>,
}

impl Files {
    /// Reads a whole file into memory.
    pub fn read(&self, path: &str) -> Result<Vec<u8>> {
        let mut content = Vec::new();
        self.open(path)?.read_to_end(&mut content)?;
        Ok(content)
    }

    /// Opens a file for reading up to its current end.
    pub fn open(&self, path: &str) -> Result<Reader> {
        self.open_range(path, 0..u64::MAX)
    }

    /// Opens a range of a file. The range may extend past the end of the file.
    pub fn open_range(&self, path: &str, range: Range<u64>) -> Result<Reader> {
        Reader::new(self, path, range).start()
    }

    /// Opens a range of the file that `status` describes. Fails if the file has since been
    /// replaced.
    pub fn open_same(&self, status: &Status, range: Range<u64>) -> Result<Reader> {
        Reader { file_id: Some(status.id), ..Reader::new(self, &status.path, range) }.start()
    }

    /// Opens a byte range, but allows reading past its end by fetching more data on demand. A task
    /// needs this when its last record crosses the end of the split.
    pub fn open_split(&self, path: &str, split: Range<u64>) -> Result<Reader> {
        Reader { overrun: OVERRUN_BYTES, ..Reader::new(self, path, split) }.start()
    }
}

impl Reader {
    fn new(files: &Files, path: &str, range: Range<u64>) -> Self {
        let files = files.clone();
        let path = path.to_owned();
        Self { files, path, file_id: None, range, overrun: 0, response: None }
    }

    fn start(mut self) -> Result<Self> {
        self.extend(self.range.end.saturating_sub(self.range.start))?;
        Ok(self)
    }

    /// Requests the next `wanted` bytes. The response is shorter if the file ends first.
    fn extend(&mut self, wanted: u64) -> Result<()> {
        let length = self.request(wanted)?;
        self.range.end = self.range.start + length;
        if length < wanted {
            self.overrun = 0;
        }
        Ok(())
    }

    /// Requests the rest of an interrupted response.
    fn resume(&mut self) -> Result<()> {
        let wanted = self.range.end - self.range.start;
        if self.request(wanted)? < wanted {
            self.response = None;
            let message = format!("{} was truncated while it was being read", self.path);
            return Err(Error::refused("EOFException", message));
        }
        Ok(())
    }

    /// Requests up to `wanted` bytes from the current offset, and returns the length of the
    /// response.
    fn request(&mut self, wanted: u64) -> Result<u64> {
        let files = &self.files;
        let offset = self.range.start;
        let is_bounded = i64::try_from(offset.saturating_add(wanted)).is_ok();
        let request = Request::new("GET", &self.path, "OPEN")
            .with("data", true)
            .with("offset", offset)
            .with_some("length", is_bounded.then_some(wanted))
            .with_some("fileid", self.file_id);
        let opened = files.retry(&request, |server, client| {
            Ok(files.successful(client.send(files.head(&request), &[]))?.map(|it| (server, it)))
        });
        let (server, response) = match opened {
            // WebHDFS rejects a read that starts at the end of the file, so treat this error as
            // EOF.
            Err(Error::Refused { message, .. }) if message.starts_with("Offset=") => return Ok(0),
            opened => opened?,
        };
        let length = response.length().filter(|length| *length <= wanted);
        let length = length.ok_or_else(|| Error::Unreachable(malformed()))?;
        self.file_id = self.file_id.or_else(|| response.header("x-file-id")?.parse().ok());
        self.response = Some((server, response));
        Ok(length)
    }
}

impl Read for Reader {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if self.range.is_empty() && self.overrun > 0 {
            self.extend(self.overrun)?;
            self.overrun = self.overrun.saturating_mul(2);
        }
        let mut failing_since = None;
        while !self.range.is_empty() {
            let Some((server, response)) = &mut self.response else {
                self.resume()?;
                continue;
            };
            let error = match response.read(buffer) {
                Ok(count) => {
                    self.range.start += count as u64;
                    return Ok(count);
                }
                Err(error) => self.files.fail_over(*server, error),
            };
            self.response = None;
            if failing_since.is_some() {
                std::thread::sleep(RETRY_PAUSE);
            }
            if self.files.record_failure_and_check_timeout(&mut failing_since) {
                return Err(Error::Unreachable(error).into());
            }
        }
        Ok(0)
    }
}
