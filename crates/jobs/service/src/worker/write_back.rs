//! Writes map output to the disk late, and in small steps.
//!
//! Map output need not be durable, and a short job deletes it before it reaches the disk. But it cannot be
//! left to the kernel, which would write it all at once and stall the log's syncs. So the worker writes the
//! oldest output itself, once it is older than [`DELAY`] or the backlog is too large. While clients are
//! waiting for a log on the same disk, output is written without delay, because any `sync` would flush the
//! whole backlog.

use std::collections::VecDeque;
use std::fs::File;
use std::io;
use std::ops::Range;
use std::os::fd::AsRawFd;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use quorate_bulk::{STEP_BYTES, has_urgent_neighbour, step};
use quorate_runtime::threads::bulk::spawn_bulk;
use quorate_runtime::threads::sync::{Mutex, lock};
use rustix::fs::{Mode, OFlags};

/// How long output may stay unwritten. The kernel starts its own write-back after 30 s, and the remaining
/// time is enough to write the largest backlog.
const DELAY: Duration = Duration::from_secs(10);
const CHECK_EVERY: Duration = Duration::from_secs(2);

/// A part of a file that is only in the page cache.
#[derive(Clone, Debug)]
struct Unwritten {
    path: PathBuf,
    range: Range<u64>,
    due: Instant,
}

impl Unwritten {
    fn bytes(&self) -> u64 {
        self.range.end - self.range.start
    }

    fn write(&self) -> io::Result<()> {
        // A task could have replaced the file with a link or a pipe.
        let flags = OFlags::RDONLY | OFlags::NOFOLLOW | OFlags::NONBLOCK | OFlags::CLOEXEC;
        let file = File::from(rustix::fs::open(&self.path, flags, Mode::empty())?);
        let folder = self.path.parent().ok_or(io::ErrorKind::NotFound)?;
        let folder =
            File::from(rustix::fs::open(folder, flags | OFlags::DIRECTORY, Mode::empty())?);
        step(&file, self.bytes(), |_| {
            self.write_range(&file)?;
            // This empties the disk's own cache, which the log's next sync would have to do otherwise.
            folder.sync_data()
        })
    }

    fn write_range(&self, file: &File) -> io::Result<()> {
        let offset = self.range.start.cast_signed();
        let length = self.bytes().cast_signed();
        let mode = libc::SYNC_FILE_RANGE_WRITE | libc::SYNC_FILE_RANGE_WAIT_AFTER;
        #[expect(unsafe_code, reason = "rustix cannot sync a part of a file")]
        // SAFETY: the call takes only numbers, and the file is open.
        if unsafe { libc::sync_file_range(file.as_raw_fd(), offset, length, mode) } != 0 {
            return Err(io::Error::last_os_error());
        }
        Ok(())
    }
}

/// All unwritten parts, oldest first.
#[derive(Default)]
struct Backlog {
    parts: VecDeque<Unwritten>,
    bytes: u64,
}

impl Backlog {
    fn push(&mut self, path: &Path, range: Range<u64>, now: Instant) {
        if !range.is_empty() {
            self.bytes += range.end - range.start;
            self.parts.push_back(Unwritten { path: path.into(), range, due: now + DELAY });
        }
    }

    /// Takes the next step to write from the oldest part, if that part is due or the backlog exceeds
    /// `bytes_max`.
    fn take_step(&mut self, now: Option<Instant>, bytes_max: u64) -> Option<Unwritten> {
        let is_full = self.bytes > bytes_max;
        let oldest = self.parts.front_mut().filter(|part| is_full || Some(part.due) <= now)?;
        let end = oldest.range.end.min(oldest.range.start + STEP_BYTES);
        let step = Unwritten { range: oldest.range.start..end, ..oldest.clone() };
        oldest.range.start = end;
        self.parts.pop_front_if(|part| part.range.is_empty());
        self.bytes -= step.bytes();
        Some(step)
    }

    fn forget(&mut self, folder: &Path) {
        self.parts.retain(|part| !part.path.starts_with(folder));
        self.bytes = self.parts.iter().map(Unwritten::bytes).sum();
    }
}

pub(super) struct WriteBack {
    backlog: Mutex<Backlog>,
    /// A folder on the output's disk.
    root: PathBuf,
}

impl WriteBack {
    pub(super) fn new(root: PathBuf) -> Self {
        Self { backlog: Mutex::default(), root }
    }

    /// Adds the whole steps that an append has completed, so small files are left to the kernel. Then waits
    /// until at most `bytes_max` are unwritten, which throttles a writer to the disk's speed.
    pub(super) async fn add(&self, path: &Path, appended: Range<u64>, bytes_max: u64) {
        lock(&self.backlog).push(path, quorate_bulk::completed_steps(appended), Instant::now());
        while self.write_step(None, bytes_max).await {}
    }

    /// Drops the files in a folder that is being deleted.
    pub(super) fn forget(&self, folder: &Path) {
        lock(&self.backlog).forget(folder);
    }

    /// Writes each part when it is due.
    pub(super) async fn run(&self) {
        loop {
            tokio::time::sleep(CHECK_EVERY).await;
            while self.write_step(Some(Instant::now()), u64::MAX).await {}
        }
    }

    /// Returns whether there was a step to write.
    async fn write_step(&self, now: Option<Instant>, bytes_max: u64) -> bool {
        let is_shared = File::open(&self.root).is_ok_and(|root| has_urgent_neighbour(&root));
        let bytes_max = if is_shared { 0 } else { bytes_max };
        let Some(step) = lock(&self.backlog).take_step(now, bytes_max) else { return false };
        // If the disk loses the bytes, the reduce task finds a wrong checksum, and the map runs again.
        if let Ok(Err(error)) = spawn_bulk(move || step.write()).await {
            tracing::debug!(%error, "did not write map output to the disk");
        }
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const STEP: u64 = STEP_BYTES;

    #[test]
    fn the_oldest_output_is_written_when_it_is_due_or_too_much_waits() {
        let second = Duration::from_secs(1);
        for (age, bytes_max, deleted, expected) in [
            (second, 3 * STEP, "/none", ""),
            (second, 2 * STEP, "/none", "/1/a:0"),
            (second, 0, "/none", "/1/a:0 /1/a:1 /12/b:5"),
            (DELAY, 3 * STEP, "/none", "/1/a:0 /1/a:1"),
            (DELAY, STEP, "/1", ""),
            (DELAY + second, STEP, "/1", "/12/b:5"),
        ] {
            let start = Instant::now();
            let mut backlog = Backlog::default();
            backlog.push(Path::new("/1/a"), 0..2 * STEP, start);
            backlog.push(Path::new("/12/b"), 5 * STEP..6 * STEP, start + second);
            backlog.forget(Path::new(deleted));
            let steps = std::iter::from_fn(|| backlog.take_step(Some(start + age), bytes_max));
            let steps = steps.map(|it| format!("{}:{}", it.path.display(), it.range.start / STEP));
            assert_eq!(Vec::from_iter(steps).join(" "), expected, "{age:?} {bytes_max} {deleted}");
        }
    }

    #[test]
    fn a_file_is_written_and_a_link_is_not_followed() {
        let root = tempfile::tempdir().unwrap();
        let folder = root.path();
        std::fs::write(folder.join("file"), "output").unwrap();
        std::os::unix::fs::symlink("file", folder.join("link")).unwrap();
        let part = |name| Unwritten { path: folder.join(name), range: 0..6, due: Instant::now() };
        assert_eq!(["file", "link"].map(|name| part(name).write().is_ok()), [true, false]);
    }
}
