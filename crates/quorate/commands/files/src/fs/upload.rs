//! Uploads. A large file is sent as numbered parts, which the master concatenates without copying
//! any data.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, Read, Seek, SeekFrom};
use std::ops::Range;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use quorate_client::files::{Create, Delete, Files, Result, Status, join, parent};

use super::progress::Progress;
use super::session::{at, invalid};
use super::transfer::{Direction, fingerprint, staging_path};

const PARTS_MAX: u64 = 10_000;
/// The maximum total length of the source paths in a CONCAT request. The limit is needed because
/// the paths are sent in the URL.
const SOURCES_BYTES_MAX: usize = 4_000;

/// A transfer from this machine to the cluster.
pub(crate) struct Upload<'a> {
    pub(crate) files: &'a Files,
    pub(crate) replication: Option<u16>,
    pub(crate) part_bytes: u64,
}

impl Upload<'_> {
    /// The default size of a part: four chunks.
    pub(crate) const PART_BYTES: u64 = 256 << 20;

    /// Returns the status of each local file or directory.
    pub(crate) fn sources(paths: &[String]) -> Result<Vec<Status>> {
        let source = |given: &String| {
            let path = Path::new(given);
            let absolute = match path.file_name() {
                Some(_) => std::path::absolute(path),
                None => fs::canonicalize(path),
            };
            describe(absolute.map_err(at(given))?.components().as_path())
        };
        paths.iter().map(source).collect()
    }

    /// Uploads stdin.
    pub(crate) fn stdin(&self, to: &str, overwrite: bool) -> Result<Progress> {
        let mut writer = self.files.create(to, self.how(overwrite));
        super::streams::pump(&mut io::stdin(), &mut writer, &Progress::default())?;
        Ok(Progress { files: 1.into(), moved: writer.finish()?.into(), ..Progress::default() })
    }

    fn how(&self, overwrite: bool) -> Create {
        Create { overwrite, replication: self.replication, permission: None }
    }

    fn send(
        &self,
        from: &str,
        range: Range<u64>,
        to: &str,
        overwrite: bool,
        progress: &Progress,
    ) -> Result<()> {
        let mut file = File::open(from).map_err(at(from))?;
        file.seek(SeekFrom::Start(range.start)).map_err(at(from))?;
        let length = range.end - range.start;
        let mut part = Part { bytes: file.take(length), uncounted: length, progress };
        self.files
            .upload(to, &mut part, self.how(overwrite))
            .map_err(|error| at(from)(error.into()))
    }

    /// Uploads any missing parts into `staging`, and concatenates the parts onto the first one.
    /// Returns the path of the combined file.
    fn send_parts(&self, file: &Status, staging: &str, progress: &Progress) -> Result<String> {
        let size = self.part_bytes.max(file.length.div_ceil(PARTS_MAX));
        let stem = join(staging, &fingerprint(std::slice::from_ref(file)));
        self.files.mkdirs(staging)?;
        let present: BTreeMap<String, u64> =
            self.files.list(staging)?.into_iter().map(|part| (part.path, part.length)).collect();
        let (mut parts, mut start) = (Vec::new(), 0);
        while start < file.length {
            let path = format!("{stem}-{start}");
            if let Some(&length @ 1..) = present.get(&path) {
                progress.skip(length);
                start += length;
            } else {
                let end = file.length.min(start + size);
                self.send(&file.path, start..end, &path, true, progress)?;
                start = end;
            }
            parts.push(path);
        }
        let whole = parts.remove(0);
        for sources in parts.chunks(SOURCES_BYTES_MAX.div_ceil(whole.len())) {
            self.files.concat(&whole, sources)?;
        }
        if self.files.status(&whole)?.length != file.length {
            self.files.delete(staging, Delete::FOR_GOOD)?;
            return Err(invalid(&file.path, "Another upload of this file interfered; try again"));
        }
        Ok(whole)
    }
}

impl Direction for Upload<'_> {
    fn scan(&self, top: Status) -> Result<Vec<Status>> {
        let (mut stack, mut entries) = (vec![top], Vec::new());
        while let Some(entry) = stack.pop() {
            if entry.is_directory {
                let first = stack.len();
                for child in fs::read_dir(&entry.path).map_err(at(&entry.path))? {
                    stack.push(describe(&child.map_err(at(&entry.path))?.path())?);
                }
                stack[first..].sort_by(|a, b| b.path.cmp(&a.path));
            }
            entries.push(entry);
        }
        Ok(entries)
    }

    fn is_directory(&self, path: &str) -> Result<Option<bool>> {
        Ok(self.files.find(path)?.map(|found| found.is_directory))
    }

    fn mkdirs(&self, path: &str) -> Result<()> {
        self.files.mkdirs(path)
    }

    fn publish(&self, staged: &str, to: &str) -> Result<()> {
        self.files.rename(staged, to)?;
        self.files.delete(parent(staged), Delete::FOR_GOOD).map(drop)
    }

    fn copy(&self, file: &Status, to: &str, overwrite: bool, progress: &Progress) -> Result<()> {
        // If the directory's path contains a comma, upload the file in one piece, because CONCAT
        // uses commas to separate paths.
        if file.length <= self.part_bytes || parent(to).contains(',') {
            return self.send(&file.path, 0..file.length, to, overwrite, progress);
        }
        let staging = staging_path(to);
        let whole = self.send_parts(file, &staging, progress)?;
        if overwrite { self.files.replace(&whole, to) } else { self.files.rename(&whole, to) }?;
        self.files.delete(&staging, Delete::FOR_GOOD).map(drop)
    }
}

/// Returns the status of a local file or directory. Symbolic links are followed.
fn describe(path: &Path) -> Result<Status> {
    let not_text = || invalid(&path.to_string_lossy(), "The name is not UTF-8");
    let path = path.to_str().ok_or_else(not_text)?;
    let found = fs::metadata(path).map_err(at(path))?;
    if !found.is_dir() && !found.is_file() {
        return Err(invalid(
            path,
            "Is not a regular file; the source `-` reads a stream from stdin",
        ));
    }
    let mut status = Status::default();
    (status.path, status.is_directory) = (path.to_owned(), found.is_dir());
    if found.is_file() {
        (status.id, status.length) = (found.ino(), found.len());
        status.modified_ms = (found.mtime() * 1_000 + found.mtime_nsec() / 1_000_000) as u64;
    }
    Ok(status)
}

/// A range of a local file. Progress reporting counts each byte only once, even if the upload
/// restarts.
struct Part<'a> {
    bytes: io::Take<File>,
    uncounted: u64,
    progress: &'a Progress,
}

impl Read for Part<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.bytes.read(buffer)?;
        if count == 0 && self.bytes.limit() > 0 {
            return Err(io::Error::other("the file shrank during the upload"));
        }
        let new = self.uncounted.saturating_sub(self.bytes.limit());
        self.uncounted -= new;
        self.progress.advance(new as usize);
        Ok(count)
    }
}

impl Seek for Part<'_> {
    fn seek(&mut self, to: SeekFrom) -> io::Result<u64> {
        self.bytes.seek(to)
    }
}
