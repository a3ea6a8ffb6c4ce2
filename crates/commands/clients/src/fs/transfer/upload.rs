//! Uploads. A large file is sent as numbered parts, which the master concatenates without copying
//! any data.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, Read, Seek, SeekFrom};
use std::ops::Range;
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

use quorate_cli::terminal::Progress;
use quorate_client::files::{Create, Files, Result, Status, join, parent};
use rustix::fs::OFlags;

use super::cluster::UMASK;
use super::local::{Local, describe};
use super::side::{Attributes, Side};
use super::staging::{fingerprint, staging_path};
use super::{Direction, NewFile};
use crate::fs::problems::is_fatal;
use crate::fs::session::{at, invalid};
use crate::fs::streams::pump;

/// A file of up to this size is read until EOF, regardless of its reported size. The kernel's virtual files
/// report 0 or 4,096 bytes.
const SMALL_BYTES: u64 = 256 << 10;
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

    /// Uploads stdin. If that replaces a file, the new file inherits its access rights.
    pub(crate) fn stdin(&self, to: &str, overwrite: bool) -> Result<Progress> {
        let old = if overwrite { self.files.find(to)? } else { None };
        let attributes =
            old.map_or(Ok(Attributes::default()), |old| self.files.access_rights(&old))?;
        let new = NewFile {
            path: to,
            overwrite,
            mode: attributes.first_mode().unwrap_or(0o644),
            attributes,
        };
        let progress = Progress::default();
        self.stream(&mut io::stdin(), &new, &progress)?;
        progress.count_file();
        self.files.apply(to, &new.attributes).map(|()| progress)
    }

    fn how(&self, to: &NewFile<'_>) -> Create {
        Create {
            overwrite: to.overwrite,
            replication: self.replication,
            permission: Some(to.mode & !UMASK),
        }
    }

    fn stream(&self, from: &mut dyn Read, to: &NewFile<'_>, progress: &Progress) -> Result<()> {
        let mut writer = self.files.create(to.path, self.how(to));
        pump(from, &mut writer, progress)?;
        writer.finish().map(drop)
    }

    fn send(
        &self,
        from: &str,
        range: Range<u64>,
        to: &str,
        how: Create,
        progress: &Progress,
    ) -> Result<()> {
        let mut file = open(from)?;
        file.seek(SeekFrom::Start(range.start)).map_err(at(from))?;
        let length = range.end - range.start;
        let mut part = Part { bytes: file.take(length), uncounted: length, progress };
        self.files.upload(to, &mut part, how).map_err(|error| at(from)(error.into()))
    }

    fn send_large(&self, file: &Status, to: &NewFile<'_>, progress: &Progress) -> Result<()> {
        // If the directory's path contains a comma, upload the file in one piece, because CONCAT
        // uses commas to separate paths.
        if file.length <= self.part_bytes || parent(to.path).contains(',') {
            return self.send(&file.path, 0..file.length, to.path, self.how(to), progress);
        }
        let staging = staging_path(to.path);
        let how = Create { overwrite: true, ..self.how(to) };
        let publish = |whole: String| match to.overwrite {
            true => self.files.replace(&whole, to.path),
            false => self.files.rename(&whole, to.path),
        };
        match self.send_parts(file, &staging, how, progress).and_then(publish) {
            Err(error) if is_fatal(&error) => Err(error),
            sent => sent.and(self.files.discard(&staging)),
        }
    }

    /// Uploads any missing parts into `staging`, and concatenates the parts onto the first one.
    /// Returns the path of the combined file.
    fn send_parts(
        &self,
        file: &Status,
        staging: &str,
        how: Create,
        progress: &Progress,
    ) -> Result<String> {
        let size = self.part_bytes.max(file.length.div_ceil(PARTS_MAX));
        let stem = join(staging, &fingerprint([file]));
        self.files.mkdirs(staging)?;
        let present: BTreeMap<String, u64> =
            self.files.list(staging)?.into_iter().map(|part| (part.path, part.length)).collect();
        let mut parts = Vec::new();
        let mut start = 0;
        while start < file.length {
            let path = format!("{stem}-{start}");
            if let Some(&length @ 1..) = present.get(&path) {
                progress.skip(length);
                start += length;
            } else {
                let end = file.length.min(start + size);
                self.send(&file.path, start..end, &path, how, progress)?;
                start = end;
            }
            parts.push(path);
        }
        let whole = parts.remove(0);
        for sources in parts.chunks(SOURCES_BYTES_MAX.div_ceil(whole.len())) {
            self.files.concat(&whole, sources)?;
        }
        if self.files.status(&whole)?.length != file.length {
            return Err(invalid(&file.path, "Another upload of this file interfered; try again"));
        }
        Ok(whole)
    }
}

impl Direction for Upload<'_> {
    fn source(&self) -> &dyn Side {
        &Local
    }

    fn destination(&self) -> &dyn Side {
        self.files
    }

    fn copy(&self, file: &Status, to: &NewFile<'_>, progress: &Progress) -> Result<()> {
        if file.length <= SMALL_BYTES.min(self.part_bytes) {
            let sent = self.stream(&mut open(&file.path)?, to, progress);
            sent.map_err(|error| at(&file.path)(error.into()))?;
            return self.files.apply(to.path, &to.attributes);
        }
        self.send_large(file, to, progress)?;
        self.files.apply(to.path, &to.attributes)?;
        // A file that has only grown, such as a log, was copied as it was at the start.
        let is_intact = |now: Status| {
            now.id == file.id && (now.modified_ms == file.modified_ms || now.length > file.length)
        };
        if describe(Path::new(&file.path)).is_ok_and(|now| !is_intact(now)) {
            return Err(invalid(&file.path, "The file changed during the upload; copy it again"));
        }
        Ok(())
    }
}

/// Opens a source without blocking, in case it has been replaced by a pipe or is one of the kernel's streams.
fn open(path: &str) -> Result<File> {
    File::options()
        .read(true)
        .custom_flags(OFlags::NONBLOCK.bits().cast_signed())
        .open(path)
        .map_err(at(path))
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
