//! The file operations that jobs need, and their implementation for the local disk.
//!
//! Paths are absolute. Those on the local disk start with [`LOCAL`].

use std::fs::{self, File};
use std::io::{self, BufReader, ErrorKind, Read, Seek, SeekFrom, Write};
use std::ops::Range;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use crate::error::{IoContext, Result};

/// The prefix of paths on the local disk.
pub const LOCAL: &str = "file:";

/// An open file.
pub type Reader = Box<dyn Read + Send>;

/// The payloads of framed records.
pub type Records = Box<dyn Iterator<Item = io::Result<Vec<u8>>> + Send>;

/// A file or folder.
#[derive(Clone, Debug)]
pub struct Entry {
    /// The full path.
    pub path: String,
    /// Whether the entry is a folder.
    pub is_folder: bool,
    /// A file's size in bytes.
    pub length: u64,
    /// An id that does not change when the entry is renamed.
    pub id: u64,
}

/// A file that is being written.
pub trait NewFile: Write + Send {
    /// Completes the file and makes it durable.
    fn finish(self: Box<Self>) -> io::Result<()>;
}

/// A file system.
pub trait Storage: Sync {
    /// The entry at a path, if any.
    fn find(&self, path: &str) -> io::Result<Option<Entry>>;

    /// The entries of a folder, sorted by name.
    fn list(&self, folder: &str) -> io::Result<Vec<Entry>>;

    /// Opens a file at the start of `range`. The caller may read a little past the end of the
    /// range.
    fn open(&self, path: &str, range: Range<u64>) -> io::Result<Reader>;

    /// Creates or replaces a file, and creates its parent folders.
    fn create(&self, path: &str, replication: Option<u16>) -> io::Result<Box<dyn NewFile>>;

    /// Renames atomically. Fails if `to` exists or its parent does not.
    fn rename(&self, from: &str, to: &str) -> io::Result<()>;

    /// Deletes a folder with its contents, if it exists.
    fn delete(&self, folder: &str) -> io::Result<()>;

    /// Returns the entries that match a pattern. The default implementation does not support
    /// wildcards.
    fn glob(&self, pattern: &str) -> io::Result<Vec<Entry>> {
        Ok(self.find(pattern)?.into_iter().collect())
    }

    /// The offset of each chunk of a file, with the nodes that store it.
    fn chunks(&self, _path: &str) -> io::Result<Vec<(u64, Vec<u64>)>> {
        Ok(Vec::new())
    }

    /// Decodes the framed records that start in `range`. `file` is positioned at the start of the range.
    fn records(&self, _file: Reader, _range: Range<u64>) -> io::Result<Records> {
        Err(io::Error::new(ErrorKind::Unsupported, "this file system has no record append"))
    }
}

/// The last component of a path.
pub fn name(path: &str) -> &str {
    let path = path.strip_prefix(LOCAL).unwrap_or(path).trim_end_matches('/');
    path.rsplit_once('/').map_or(path, |(_, name)| name)
}

/// A path in the same folder as `path`.
pub fn sibling(path: &str, name: &str) -> String {
    format!("{}/{name}", path.rsplit_once('/').map_or("", |(parent, _)| parent))
}

/// Copies a file, or a folder and its contents.
pub fn copy(storage: &dyn Storage, from: &Entry, to: &str) -> Result<()> {
    if from.is_folder {
        let children = storage.list(&from.path).doing("list", &from.path)?;
        return children
            .iter()
            .try_for_each(|child| copy(storage, child, &format!("{to}/{}", name(&child.path))));
    }
    let source = storage.open(&from.path, 0..u64::MAX).doing("read", &from.path)?;
    let mut target = storage.create(to, None).doing("create", to)?;
    io::copy(&mut BufReader::with_capacity(1 << 18, source), &mut target)
        .and_then(|_| target.finish())
        .doing("copy", &from.path)
}

/// The local disk.
pub struct LocalDisk;

fn local(path: &str) -> &Path {
    Path::new(path.strip_prefix(LOCAL).unwrap_or(path))
}

fn entry(path: String) -> io::Result<Entry> {
    let found = fs::metadata(local(&path))?;
    if !found.is_dir() && !found.is_file() {
        return Err(io::Error::other(format!("{path} is neither a regular file nor a folder")));
    }
    Ok(Entry { path, is_folder: found.is_dir(), length: found.len(), id: found.ino() })
}

/// Turns "not found" into `None`.
pub(crate) fn if_found<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        result => result.map(Some),
    }
}

impl Storage for LocalDisk {
    fn find(&self, path: &str) -> io::Result<Option<Entry>> {
        if_found(entry(path.to_owned()))
    }

    fn list(&self, folder: &str) -> io::Result<Vec<Entry>> {
        let children = fs::read_dir(local(folder))?;
        let children =
            children.map(|child| entry(format!("{folder}/{}", child?.file_name().display())));
        let mut children = children.collect::<io::Result<Vec<_>>>()?;
        children.sort_unstable_by(|a, b| a.path.cmp(&b.path));
        Ok(children)
    }

    fn open(&self, path: &str, range: Range<u64>) -> io::Result<Reader> {
        let mut file = File::open(local(path))?;
        file.seek(SeekFrom::Start(range.start))?;
        Ok(Box::new(file))
    }

    fn create(&self, path: &str, _: Option<u16>) -> io::Result<Box<dyn NewFile>> {
        local(path).parent().map_or(Ok(()), fs::create_dir_all)?;
        Ok(Box::new(File::create(local(path))?))
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        if local(to).try_exists()? {
            return Err(ErrorKind::AlreadyExists.into());
        }
        fs::rename(local(from), local(to))?;
        local(to).parent().map_or(Ok(()), |parent| File::open(parent)?.sync_all())
    }

    fn delete(&self, folder: &str) -> io::Result<()> {
        if_found(fs::remove_dir_all(local(folder))).map(drop)
    }
}

impl NewFile for File {
    fn finish(self: Box<Self>) -> io::Result<()> {
        self.sync_data()
    }
}
