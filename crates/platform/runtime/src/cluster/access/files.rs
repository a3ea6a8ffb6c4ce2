//! The files of the access log. Each is named by the *position* of its first byte in the whole log, so a
//! position stays valid while old files are deleted.

use std::fs::{self, DirBuilder, File, OpenOptions};
use std::io::{self, ErrorKind, Write};
use std::os::unix::fs::{DirBuilderExt, FileExt, OpenOptionsExt};
use std::path::PathBuf;

use rustix::fs::statvfs;

use crate::config::NodeConfig;

const DIRECTORY: &str = "access";
/// By default, the log may use `1 / DISK_PARTS` of the disk, and at most [`DEFAULT_BYTES_MAX`].
const DISK_PARTS: u64 = 50;
const DEFAULT_BYTES_MAX: u64 = 4 << 30;
/// The number of files of a full log.
const SEGMENTS: u64 = 16;

/// One file.
#[derive(Clone)]
pub(super) struct Segment {
    pub(super) path: PathBuf,
    pub(super) start: u64,
    pub(super) bytes: u64,
}

impl Segment {
    pub(super) fn end(&self) -> u64 {
        self.start + self.bytes
    }
}

pub(super) struct Files {
    directory: PathBuf,
    pub(super) bytes_max: u64,
    /// The free space that the log leaves on its disk.
    reserve_bytes: u64,
    /// The newest file, or `None` if the next append must open it.
    newest: Option<(File, Segment)>,
}

impl Files {
    pub(super) fn new(config: &NodeConfig) -> Self {
        let of_disk = || statvfs(&config.data_dir).ok().map(|it| it.f_blocks * it.f_frsize);
        let disk_bytes = config.budget.disk_bytes.or_else(of_disk).unwrap_or(u64::MAX);
        let bytes_max =
            config.access_log_bytes.unwrap_or(DEFAULT_BYTES_MAX.min(disk_bytes / DISK_PARTS));
        Self::at(config.data_dir.join(DIRECTORY), bytes_max, config.disk_reserve_bytes())
    }

    pub(super) fn at(directory: PathBuf, bytes_max: u64, reserve_bytes: u64) -> Self {
        Self { directory, bytes_max, reserve_bytes, newest: None }
    }

    /// All files, the oldest first.
    pub(super) fn segments(&self) -> io::Result<Vec<Segment>> {
        let entries = match fs::read_dir(&self.directory) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(Vec::new()),
            entries => entries?,
        };
        let segment = |entry: fs::DirEntry| {
            let start = entry.file_name().to_str()?.strip_suffix(".log")?.parse().ok()?;
            Some(Segment { path: entry.path(), start, bytes: entry.metadata().ok()?.len() })
        };
        let mut all = Vec::from_iter(entries.flatten().filter_map(segment));
        all.sort_by_key(|it| it.start);
        Ok(all)
    }

    /// Appends whole lines, or none.
    pub(super) fn append(&mut self, lines: &[u8]) -> io::Result<()> {
        if lines.is_empty() {
            return Ok(());
        }
        let bytes = lines.len() as u64;
        let has_room = |(_, it): &(File, Segment)| self.has_room(it, bytes) && it.path.exists();
        let is_usable = self.newest.as_ref().is_some_and(has_room);
        if !is_usable {
            self.newest = None;
        }
        let (mut file, mut segment) = match self.newest.take() {
            Some(newest) => newest,
            None => self.open(bytes)?,
        };
        let disk = statvfs(&self.directory)?;
        if disk.f_bavail.saturating_mul(disk.f_frsize) < self.reserve_bytes.saturating_add(bytes) {
            return Err(io::Error::other("the disk is nearly full"));
        }
        file.write_all(lines).inspect_err(|_| _ = file.set_len(segment.bytes))?;
        _ = quorate_bulk::write_behind(&file, segment.bytes..segment.bytes + bytes);
        segment.bytes += bytes;
        self.newest = Some((file, segment));
        Ok(())
    }

    fn has_room(&self, segment: &Segment, bytes: u64) -> bool {
        segment.bytes == 0 || segment.bytes + bytes <= self.bytes_max / SEGMENTS
    }

    /// Opens the file for the next append of `bytes`, and deletes the oldest files to stay within the size
    /// limit.
    fn open(&self, bytes: u64) -> io::Result<(File, Segment)> {
        DirBuilder::new().recursive(true).mode(0o700).create(&self.directory)?;
        let mut older = self.segments()?;
        let start = older.last().map_or(0, Segment::end);
        let new =
            Segment { path: self.directory.join(format!("{start:016}.log")), start, bytes: 0 };
        let segment = older.pop_if(|it| self.has_room(it, bytes) && is_whole(it)).unwrap_or(new);
        let file = OpenOptions::new().create(true).append(true).mode(0o600).open(&segment.path)?;
        let room = self.bytes_max.saturating_sub(bytes.max(self.bytes_max / SEGMENTS));
        for old in older.iter().filter(|it| segment.start - it.start > room) {
            let deleted = OpenOptions::new().write(true).open(&old.path);
            fs::remove_file(&old.path)?;
            deleted.into_iter().for_each(quorate_bulk::free_deleted);
        }
        Ok((file, segment))
    }
}

/// Whether a file ends with a complete line. A crash can leave a torn line, and nothing may be appended to
/// that.
fn is_whole(segment: &Segment) -> bool {
    let mut last = [0];
    let read = |at| File::open(&segment.path).and_then(|file| file.read_exact_at(&mut last, at));
    segment.bytes.checked_sub(1).map(read).is_none_or(|read| read.is_ok() && last == *b"\n")
}
