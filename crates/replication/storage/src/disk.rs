//! The interface through which the storage layer accesses the disk.

use std::io::{self, Read};

use bytes::Bytes;

/// A directory of files. Recovery, tools and snapshot loading use blocking reads. All other
/// operations are asynchronous.
pub trait Disk {
    /// Lists all files, in no particular order. This call blocks.
    fn list(&self) -> io::Result<Vec<FileInfo>>;

    /// Syncs a file's current content and the directory's entries to disk. This is needed after a
    /// process crash, because the page cache may still hold writes that were never synced
    /// successfully. This call blocks.
    fn sync_existing(&self, name: &str) -> io::Result<()>;

    /// The last known free space in bytes. Does not block.
    fn free_bytes(&self) -> io::Result<u64>;

    /// Reads `length` bytes at `offset`, or fewer if the file ends first. This call blocks.
    fn read_at(&self, name: &str, offset: u64, length: usize) -> io::Result<Vec<u8>>;

    /// Opens a file for streaming from `offset`. The reader keeps working if the file is renamed or
    /// removed. This call blocks.
    fn open_at(&self, name: &str, offset: u64) -> io::Result<Box<dyn Read + Send>>;

    /// Starts an operation. Operations on the same file run in the order in which they were
    /// submitted. Operations on different files may be reordered.
    ///
    /// An operation never completes with a [shortage](is_shortage). The disk repeats it instead, and
    /// later operations on the file wait. A failed sync is not a shortage, whatever its cause.
    fn submit(&mut self, ticket: Ticket, operation: Operation);
}

/// A file in the directory.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct FileInfo {
    /// The file name.
    pub name: String,
    /// The file size in bytes.
    pub bytes: u64,
}

/// Identifies a submitted operation.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct Ticket(pub u64);

/// An asynchronous file operation.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Operation {
    /// Creates or replaces a file. On failure, no file with this name remains. If `bytes` is
    /// nonzero, the directory entry is also made durable. In that case, an existing file keeps its
    /// allocated space and may keep its content.
    Create {
        /// The file.
        name: String,
        /// The size to preallocate.
        bytes: u64,
    },
    /// Writes data. If `sync` is set, the write completes only after `fdatasync` has returned.
    Write {
        /// The file.
        name: String,
        /// The offset in the file.
        offset: u64,
        /// The data to write.
        data: Bytes,
        /// Whether to wait until the data is durable.
        sync: bool,
    },
    /// Reads `length` bytes, or fewer if the file ends first.
    Read {
        /// The file.
        name: String,
        /// The offset in the file.
        offset: u64,
        /// The number of bytes to read.
        length: usize,
    },
    /// Renames a file, replacing any existing target, and syncs the directory. The old name is not reused.
    Rename {
        /// The old name.
        from: String,
        /// The new name.
        to: String,
    },
    /// Truncates a file to free unused space. The truncation is best effort and is not synced, so a
    /// crash may undo it.
    Trim {
        /// The file.
        name: String,
        /// The number of bytes to keep.
        bytes: u64,
    },
    /// Removes a file if it exists. The removal is not synced, so a crash may undo it. A removed
    /// segment's name is never used again.
    Remove {
        /// The file.
        name: String,
    },
}

impl Operation {
    /// The name of the file that the operation acts on. For a rename, this is the old name.
    pub fn file(&self) -> &str {
        let (Self::Create { name, .. }
        | Self::Write { name, .. }
        | Self::Read { name, .. }
        | Self::Trim { name, .. }
        | Self::Rename { from: name, .. }
        | Self::Remove { name }) = self;
        name
    }

    /// Whether the operation only releases space that the log no longer needs. Releasing space can
    /// be slow, so the disk may run such an operation in the background once earlier operations
    /// have completed.
    pub fn frees_space(&self) -> bool {
        match self {
            Self::Remove { .. } | Self::Trim { .. } => true,
            Self::Rename { to, .. } => to.ends_with(".prepared"),
            _ => false,
        }
    }

    /// Whether the operation writes at the end of the log. The rest of that file holds nothing that
    /// is needed, so the disk may overwrite it with zeros.
    pub fn is_log_append(&self) -> bool {
        matches!(self, Self::Write { name, .. } if name.ends_with(".log"))
    }

    /// Whether the operation can run in parallel with log writes. This applies to snapshot I/O and segment
    /// preallocation.
    pub fn is_background(&self) -> bool {
        matches!(self, Self::Create { .. }) || self.file().starts_with("snapshot-")
    }
}

/// The result of an operation.
#[derive(Debug)]
pub struct Completion {
    /// The operation's ticket.
    pub ticket: Ticket,
    /// The data that was read. Empty for other operations.
    pub result: io::Result<Bytes>,
}

/// Whether an error means that the disk is full or the user's quota is exhausted.
pub(crate) fn is_full(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)
}

/// Whether an error means that the process or the system is out of descriptors or memory. Such an
/// error says nothing about the disk or the data, and the same call may succeed later.
pub fn is_shortage(error: &io::Error) -> bool {
    const ENFILE: i32 = 23;
    const EMFILE: i32 = 24;
    error.kind() == io::ErrorKind::OutOfMemory
        || matches!(error.raw_os_error(), Some(ENFILE | EMFILE))
}
