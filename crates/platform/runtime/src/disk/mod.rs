//! Runs file I/O on two threads. One serves the log, and the other does background work such as
//! writing snapshots and creating or deleting segments. Operations on the same file run in order.
//! Dropping the disk handle blocks until all submitted operations have finished.

mod appending;
mod data_dir;
mod member_state;
mod private;
mod stored_level;

use std::collections::HashMap;
use std::fs::{self, File, OpenOptions};
use std::io::{self, BufReader, Read, Seek, SeekFrom};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{Receiver, Sender, channel};
use std::sync::{Arc, Mutex};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use bytes::Bytes;
pub use quorate_bulk::open_pinned;
use quorate_bulk::{LogGate, free_deleted, shrink, step};
use quorate_contracts::Histogram;
use quorate_storage::{Completion, Disk, FileInfo, Operation, Ticket};
use rustix::fs::{Advice, FallocateFlags, fadvise, fallocate};
use rustix::io::Errno;

use crate::threads::supervision::spawn_essential_thread;
use crate::threads::sync::lock;
use appending::Appender;

pub use data_dir::Generation;
pub use data_dir::{
    DataDir, DataDirError, LockError, RESTORED_USERS, absolute, lock_file, write_atomically,
    write_privately,
};
pub use member_state::MemberState;
pub use private::make_private_directory;
pub use quorate_bulk::{rename_durably, sync_parent, write_then_rename};
pub use quorate_storage::is_shortage;
pub use stored_level::StoredLevel;

/// A disk that is backed by a directory in the real file system.
#[derive(Debug)]
pub struct RealDisk {
    directory: PathBuf,
    log: Lane,
    background: Lane,
    gauge: DiskGauge,
    urgency: Arc<Urgency>,
}

/// Marks the log appends that a client is waiting for. The disk's gate throttles bulk I/O if it delays them.
#[derive(Debug, Default)]
struct Urgency {
    next: AtomicBool,
    all: AtomicBool,
}

/// A larger append is slow because of its size, so its latency does not show whether bulk I/O interferes.
const URGENT_BYTES_MAX: usize = 64 << 10;
/// The physical sector of current disks: the unit in which they lose data.
pub const SECTOR_BYTES: u64 = 4 << 10;
/// How long a thread waits before it retries an operation that failed for lack of descriptors or memory.
const SHORTAGE_DELAY: Duration = Duration::from_millis(10);
const READ_ATTEMPTS: usize = 3;
/// The number of open files at which a thread closes those that it can open again.
const OPEN_FILES_MAX: usize = 6;

type Submitted = (Ticket, Operation);

/// A worker thread, which runs until its queue is closed.
#[derive(Debug)]
struct Lane {
    submit: Option<Sender<Submitted>>,
    thread: Option<JoinHandle<()>>,
}

impl Drop for Lane {
    fn drop(&mut self) {
        self.submit = None;
        if let Some(thread) = self.thread.take() {
            // Ignore the result, because the thread has exited even if it panicked.
            let _ = thread.join();
        }
    }
}

/// Statistics of a disk.
#[derive(Clone, Debug, Default)]
pub struct DiskGauge {
    directory: PathBuf,
    syncs: Arc<Mutex<Histogram>>,
    /// When the log append that is in progress began.
    busy_since: Arc<Mutex<Option<Instant>>>,
}

/// The number and total size of the files of one kind.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Files {
    /// The number of files.
    pub count: usize,
    /// Their total size.
    pub bytes: u64,
}

impl DiskGauge {
    /// A log append that takes longer than this counts as hung. Even a heavily loaded disk needs only a few
    /// seconds.
    pub const HANGS_AFTER: Duration = Duration::from_secs(5);

    /// The histogram of data sync latencies.
    pub fn syncs(&self) -> Histogram {
        *lock(&self.syncs)
    }

    /// How long the current log append has been running. A hung append never completes, so no histogram shows
    /// it.
    pub fn busy_for(&self) -> Duration {
        lock(&self.busy_since).map_or(Duration::ZERO, |since| since.elapsed())
    }

    /// Counts the readable files with this suffix.
    pub fn files(&self, end: &str) -> Files {
        let entries = fs::read_dir(&self.directory).into_iter().flatten().flatten();
        let ours = entries.filter(|entry| entry.file_name().to_string_lossy().ends_with(end));
        ours.filter_map(|entry| entry.metadata().ok()).fold(Files::default(), |sum, file| Files {
            count: sum.count + 1,
            bytes: sum.bytes + file.len(),
        })
    }
}

impl RealDisk {
    /// Creates a disk that keeps its files in `directory`. `completed` is called on the disk's
    /// threads.
    pub fn new(
        directory: &Path,
        completed: impl Fn(Completion) + Clone + Send + 'static,
    ) -> io::Result<Self> {
        Self::delayed(directory, None, completed)
    }

    /// Like [`new`](Self::new), but can simulate a slow disk. If `delay` is set, each sync is
    /// delayed by the number of milliseconds stored in that file.
    pub fn delayed(
        directory: &Path,
        delay: Option<&Path>,
        completed: impl Fn(Completion) + Clone + Send + 'static,
    ) -> io::Result<Self> {
        let gauge = DiskGauge { directory: directory.to_path_buf(), ..DiskGauge::default() };
        let urgency = Arc::<Urgency>::default();
        let spawn = |name: &'static str, background: Option<Sender<Submitted>>| {
            let (submit, submitted) = channel();
            let mut worker = Worker {
                directory: directory.to_path_buf(),
                open: HashMap::new(),
                gauge: gauge.clone(),
                delay: delay.map(Path::to_path_buf),
                background,
                appender: None,
                urgency: urgency.clone(),
                gate: None,
            };
            let completed = completed.clone();
            let thread = spawn_essential_thread(name, move || worker.run(&submitted, &completed))?;
            Ok::<_, io::Error>(Lane { submit: Some(submit), thread: Some(thread) })
        };
        let background = spawn("beside the log", None)?;
        let log = spawn("log", background.submit.clone())?;
        Ok(Self { directory: directory.to_path_buf(), log, background, gauge, urgency })
    }

    /// Marks the next log append as urgent, because a client is waiting for it.
    pub(crate) fn make_next_urgent(&self) {
        self.urgency.next.store(true, Ordering::Relaxed);
    }

    /// Marks all log appends as urgent.
    pub fn make_all_urgent(&self) {
        self.urgency.all.store(true, Ordering::Relaxed);
    }

    /// The disk's statistics.
    pub fn gauge(&self) -> DiskGauge {
        self.gauge.clone()
    }
}

impl Disk for RealDisk {
    fn list(&self) -> io::Result<Vec<FileInfo>> {
        let mut files = Vec::new();
        for entry in fs::read_dir(&self.directory)? {
            let entry = entry?;
            if let (Ok(name), true) =
                (entry.file_name().into_string(), entry.file_type()?.is_file())
            {
                files.push(FileInfo { name, bytes: entry.metadata()?.len() });
            }
        }
        Ok(files)
    }

    fn sync_existing(&self, name: &str) -> io::Result<()> {
        File::open(&self.directory)?.sync_all()?;
        let file = File::open(self.directory.join(name))?;
        file.sync_data()?;
        // After a failed sync, the kernel keeps the unwritten pages and marks them clean. Drop the
        // cache to read what is really on disk. This is best effort, because the kernel may
        // silently ignore the request.
        let _ = fadvise(&file, 0, None, Advice::DontNeed);
        Ok(())
    }

    fn free_bytes(&self) -> io::Result<u64> {
        let found = rustix::fs::statvfs(&self.directory)?;
        Ok(found.f_bavail.saturating_mul(found.f_frsize))
    }

    fn read_at(&self, name: &str, offset: u64, length: usize) -> io::Result<Vec<u8>> {
        read(&File::open(self.directory.join(name))?, offset, length)
    }

    fn open_at(&self, name: &str, offset: u64) -> io::Result<Box<dyn Read + Send>> {
        let mut file = open_pinned(&self.directory.join(name))?;
        file.seek(SeekFrom::Start(offset))?;
        Ok(Box::new(BufReader::new(file)))
    }

    fn submit(&mut self, ticket: Ticket, operation: Operation) {
        let lane = if operation.is_background() { &self.background } else { &self.log };
        if let Some(submit) = &lane.submit {
            // Sending cannot fail, because the thread exits only after this sender is dropped.
            let _ = submit.send((ticket, operation));
        }
    }
}

fn read(file: &File, offset: u64, length: usize) -> io::Result<Vec<u8>> {
    let left = file.metadata()?.len().saturating_sub(offset);
    let length = length.min(usize::try_from(left).unwrap_or(usize::MAX));
    let mut bytes = vec![0; length];
    repeat_read(|| file.read_exact_at(&mut bytes, offset))?;
    Ok(bytes)
}

/// Retries a read of the log. A failed read would stop the node, and unlike a sync, a read is safe to retry.
fn repeat_read(mut read: impl FnMut() -> io::Result<()>) -> io::Result<()> {
    for _ in 1..READ_ATTEMPTS {
        let Err(error) = read() else { return Ok(()) };
        tracing::warn!(%error, "a read has failed, and is tried again; check the disk");
    }
    read()
}

/// The state of one I/O thread, including its open files.
#[derive(Default)]
struct Worker {
    directory: PathBuf,
    open: HashMap<String, File>,
    gauge: DiskGauge,
    /// See `RealDisk::delayed`.
    delay: Option<PathBuf>,
    /// The background worker that frees disk space on behalf of this worker.
    background: Option<Sender<Submitted>>,
    appender: Option<Appender>,
    urgency: Arc<Urgency>,
    gate: Option<LogGate>,
}

impl Worker {
    fn run(&mut self, operations: &Receiver<Submitted>, completed: &impl Fn(Completion)) {
        while let Ok((ticket, operation)) = operations.recv() {
            if let Some(background) = &self.background
                && operation.frees_space()
            {
                // A deleted file's space is freed when its last handle is closed. Close our handle
                // first, so that the background thread does that work.
                self.open.remove(operation.file());
                let _ = background.send((ticket, operation)); // cannot fail; see `submit`
                continue;
            }
            let is_log_append = operation.is_log_append();
            if is_log_append {
                *lock(&self.gauge.busy_since) = Some(Instant::now());
            }
            let result = self.execute_with_retries(&operation);
            if is_log_append {
                *lock(&self.gauge.busy_since) = None;
            }
            completed(Completion { ticket, result });
        }
    }

    /// Retries an operation for as long as it fails for lack of descriptors or memory.
    fn execute_with_retries(&mut self, operation: &Operation) -> io::Result<Bytes> {
        let mut is_first = true;
        loop {
            match self.execute(operation) {
                Err(error) if is_shortage(&error) && is_first => {
                    tracing::warn!(%error, file = operation.file(), "the log is short of descriptors or memory, and tries again; raise the node's limits");
                    self.close_files();
                }
                Err(error) if is_shortage(&error) => thread::sleep(SHORTAGE_DELAY),
                result => return result,
            }
            is_first = false;
        }
    }

    /// Closes all files but unfinished snapshots, which may have writes that are not synced.
    fn close_files(&mut self) {
        self.open.retain(|name, _| name.ends_with(".unfinished"));
    }

    /// Runs an operation. The call is safe to retry if it fails for lack of descriptors or memory.
    fn execute(&mut self, operation: &Operation) -> io::Result<Bytes> {
        match *operation {
            Operation::Create { ref name, bytes } => {
                self.open.remove(name);
                self.create(name, bytes)?;
            }
            Operation::Write { ref name, offset, ref data, sync } if operation.is_log_append() => {
                self.append(name, offset, data, sync)?;
            }
            Operation::Write { ref name, offset, ref data, sync } => {
                self.file(name)?.write_all_at(data, offset)?;
                let file = &self.open[name];
                if sync {
                    step(file, data.len() as u64, |_| self.sync(file))?;
                }
            }
            Operation::Read { ref name, offset, length } => {
                return read(self.file(name)?, offset, length).map(Bytes::from);
            }
            Operation::Rename { ref from, ref to } => {
                self.open.remove(from);
                self.open.remove(to);
                // Open the directory first, because the rename is not idempotent: nothing after it may need a
                // retry.
                let directory = File::open(&self.directory)?;
                fs::rename(self.directory.join(from), self.directory.join(to))?;
                directory.sync_all().map_err(non_retryable)?;
            }
            Operation::Trim { ref name, bytes } => {
                // Ignore errors, because shrinking is optional and can fail on a full disk.
                let _ = shrink(self.file(name)?, bytes);
                self.open.remove(name);
            }
            Operation::Remove { ref name } => {
                // Remove the file even if it cannot be opened.
                _ = self.file(name);
                let file = self.open.remove(name);
                fs::remove_file(self.directory.join(name)).or_else(ignore_missing)?;
                file.into_iter().for_each(free_deleted);
            }
        }
        Ok(Bytes::new())
    }

    fn append(&mut self, name: &str, offset: u64, data: &[u8], sync: bool) -> io::Result<()> {
        let began = Instant::now();
        self.file(name)?;
        let file = &self.open[name];
        let known = self.appender.take().filter(|it| it.name == *name);
        let appender = known.map_or_else(|| Appender::new(name, file), Ok)?;
        self.appender.insert(appender).append(file, offset, data)?;
        if !sync {
            return Ok(());
        }
        let Urgency { next, all } = &*self.urgency;
        let is_urgent = next.swap(false, Ordering::Relaxed) || all.load(Ordering::Relaxed);
        self.sync(file)?;
        if is_urgent && data.len() <= URGENT_BYTES_MAX {
            self.gate = self.gate.or_else(|| LogGate::of(file));
            self.gate.inspect(|gate| gate.record_sync(began.elapsed()));
        }
        Ok(())
    }

    fn sync(&self, file: &File) -> io::Result<()> {
        let began = Instant::now();
        file.sync_data().map_err(non_retryable)?;
        self.delay();
        lock(&self.gauge.syncs).add(began.elapsed());
        Ok(())
    }

    fn delay(&self) {
        let Some(file) = &self.delay else { return };
        let text = fs::read_to_string(file).unwrap_or_default();
        thread::sleep(Duration::from_millis(text.trim().parse().unwrap_or(0)));
    }

    /// Creates a file and preallocates its space. If the disk is full, this call fails without
    /// leaving a usable file behind. The file size is synced too, so that later data syncs do not
    /// have to update it.
    fn create(&self, name: &str, bytes: u64) -> io::Result<()> {
        let path = self.directory.join(name);
        let reserved = reserve(&path, bytes);
        match &reserved {
            // Keep the file for the retry, because it may hold space that could not be allocated again.
            Err(error) if is_shortage(error) => {}
            Err(_) => fs::remove_file(&path).or_else(ignore_missing)?,
            Ok(()) if bytes > 0 => {
                File::open(&self.directory)?.sync_all().map_err(non_retryable)?
            }
            Ok(()) => {}
        }
        reserved
    }

    fn file(&mut self, name: &str) -> io::Result<&File> {
        if !self.open.contains_key(name) {
            if self.open.len() >= OPEN_FILES_MAX {
                self.close_files();
            }
            // The name may refer to a different file by now, so discard the appender's cached blocks.
            self.appender.take_if(|it| it.name == name);
            let path = self.directory.join(name);
            let file = OpenOptions::new().read(true).write(true).open(path)?;
            self.open.insert(name.to_string(), file);
        }
        Ok(&self.open[name])
    }
}

/// Wraps the error of a sync, so that it is never retried as a shortage. The kernel may have dropped the
/// dirty pages, so a second sync could succeed without writing them.
fn non_retryable(error: io::Error) -> io::Error {
    if is_shortage(&error) { io::Error::other(error) } else { error }
}

/// Grows a file to the given size. Any space that the file already has is kept, because it might be
/// impossible to allocate it again on a full disk. The file reaches its full size only when it is
/// ready for use.
fn reserve(path: &Path, bytes: u64) -> io::Result<()> {
    let file = OpenOptions::new().write(true).create(true).truncate(bytes == 0).open(path)?;
    if bytes > 0 {
        match fallocate(&file, FallocateFlags::KEEP_SIZE, 0, bytes) {
            // Fall back to writing zeros if the file system cannot preallocate.
            Err(Errno::OPNOTSUPP) => write_zeros(&file, bytes)?,
            result => result?,
        }
        file.set_len(bytes)?;
        file.sync_all().map_err(non_retryable)?;
    }
    Ok(())
}

/// Appends zeros until the file has the given size.
fn write_zeros(mut file: &File, bytes: u64) -> io::Result<()> {
    let there = file.seek(SeekFrom::End(0))?;
    io::copy(&mut io::repeat(0).take(bytes.saturating_sub(there)), &mut file)?;
    Ok(())
}

fn ignore_missing(error: io::Error) -> io::Result<()> {
    if error.kind() == io::ErrorKind::NotFound { Ok(()) } else { Err(error) }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// When a replica rejoins a chain, it may receive a snapshot that has the same file name as its
    /// current snapshot.
    #[test]
    fn a_replaced_file_is_opened_again() {
        let scratch = tempfile::tempdir().unwrap();
        let directory = scratch.path();
        let mut worker = Worker { directory: directory.into(), ..Worker::default() };
        for content in ["old", "new"] {
            fs::write(directory.join("a"), content).unwrap();
            worker.execute(&Operation::Rename { from: "a".into(), to: "b".into() }).unwrap();
            let read = worker.execute(&Operation::Read { name: "b".into(), offset: 0, length: 3 });
            assert_eq!(read.unwrap(), content);
        }
    }

    #[test]
    fn a_read_fails_only_if_every_attempt_does() {
        for (failures, is_read) in [(0, true), (2, true), (3, false)] {
            let mut results = (0..failures).map(|_| Err(io::Error::other("bad sector")));
            assert_eq!(repeat_read(|| results.next().unwrap_or(Ok(()))).is_ok(), is_read);
        }
    }
}
