//! The interface to a directory of chunk files on one disk. Both the server and the simulator
//! implement it.

use std::io;

use bytes::Bytes;

/// The space on a file system, in bytes.
#[derive(Clone, Copy, Debug)]
pub struct Space {
    /// The total size.
    pub capacity: u64,
    /// What is still available.
    pub free: u64,
}

/// A flat directory with blocking operations. Several threads may use one directory at a time.
///
/// `StorageFull` and `QuotaExceeded` mark the disk as full. `OutOfMemory` stands for any shortage
/// of memory or descriptors, and says nothing about the disk or the file. `NotConnected` means
/// that the directory is not the disk's, as after an unmount. It says nothing about the file either,
/// and the disk is out of service until it can be listed again. Other write errors take the disk out
/// of service until a test write succeeds.
pub trait Volume {
    /// The name and size of every file.
    fn list(&mut self) -> io::Result<Vec<(String, u64)>>;
    /// Measures the file system that holds the directory.
    fn space(&mut self) -> io::Result<Space>;
    /// Creates an empty file, replacing any existing file with that name.
    fn create(&mut self, name: &str) -> io::Result<()>;
    /// Writes consecutive buffers to an existing file.
    fn write(&mut self, name: &str, offset: u64, parts: &[Bytes]) -> io::Result<()>;
    /// Reads `length` bytes, or fewer if the file ends first.
    fn read(&mut self, name: &str, offset: u64, length: usize) -> io::Result<Bytes>;
    /// Shortens a file.
    fn truncate(&mut self, name: &str, size: u64) -> io::Result<()>;
    /// Makes a file's content and size durable.
    fn sync(&mut self, name: &str) -> io::Result<()>;
    /// Makes the names of all files durable.
    fn sync_directory(&mut self) -> io::Result<()>;
    /// Renames a file, replacing any existing file with the new name.
    fn rename(&mut self, from: &str, to: &str) -> io::Result<()>;
    /// Deletes a file.
    fn remove(&mut self, name: &str) -> io::Result<()>;
}
