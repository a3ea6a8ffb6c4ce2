//! The files that hold the namespace's pages. A thread of their own syncs and deletes them.

use std::collections::VecDeque;
use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::mpsc::{Sender, TryRecvError, channel};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use quorate_runtime::threads::supervision::spawn_essential_thread;
use quorate_runtime::threads::sync::lock;
use quorate_storage::is_shortage;
use quorate_storage::pages::{PageVolume, PendingSync, SegmentId};
use rustix::fs::statvfs;

use crate::page_cache;

const DIRECTORY: &str = "namespace";
/// The maximum number of open page files. It is low because opening a file is much faster than reading from
/// the disk.
const OPEN_FILES_MAX: usize = 4;
const SHORTAGE_PAUSE: Duration = Duration::from_millis(20);

type Job = Box<dyn FnOnce() + Send>;

pub(crate) struct PageFiles {
    data_dir: PathBuf,
    /// The free space that the log needs.
    reserve_bytes: u64,
    open: Mutex<VecDeque<(SegmentId, Arc<File>)>>,
    /// The thread starts with its first job.
    jobs: Mutex<Option<Sender<Job>>>,
    is_failing: AtomicBool,
    /// The kernel reports a failed write only once, so this keeps it for the next sync.
    lost_write: Arc<Mutex<Option<io::Error>>>,
}

impl PageFiles {
    pub(crate) fn new(data_dir: &Path, reserve_bytes: u64) -> Self {
        let (open, jobs, is_failing, lost_write) = Default::default();
        Self { data_dir: data_dir.into(), reserve_bytes, open, jobs, is_failing, lost_write }
    }

    /// Deletes the pages of a node that has become a worker, and has given up its log.
    pub(crate) fn discard(&self) -> io::Result<()> {
        self.list().map(|all| all.into_iter().for_each(|(segment, _)| self.remove(segment)))
    }

    fn directory(&self) -> PathBuf {
        self.data_dir.join(DIRECTORY)
    }

    fn path(&self, segment: SegmentId) -> PathBuf {
        self.directory().join(format!("{segment:08}.pages"))
    }

    fn file(&self, segment: SegmentId) -> io::Result<Arc<File>> {
        if let Some((_, file)) = lock(&self.open).iter().find(|(id, _)| *id == segment) {
            return Ok(file.clone());
        }
        let file = Arc::new(retry_on_shortage(|| File::open(self.path(segment)))?);
        let mut open = lock(&self.open);
        open.push_front((segment, file.clone()));
        open.truncate(OPEN_FILES_MAX);
        Ok(file)
    }

    fn close(&self, segment: SegmentId) {
        lock(&self.open).retain(|(id, _)| *id != segment);
    }

    fn write(&self, segment: SegmentId, offset: u64, bytes: &[u8]) -> io::Result<()> {
        let is_new = offset == 0;
        if is_new {
            fs::create_dir_all(self.directory())?;
        }
        let file =
            File::options().write(true).create(is_new).truncate(is_new).open(self.path(segment))?;
        file.write_all_at(bytes, offset)?;
        self.write_behind(segment, offset..offset + bytes.len() as u64);
        Ok(())
    }

    /// Starts the write-back on the background thread, because the group's thread must not wait at the disk's
    /// gate.
    fn write_behind(&self, segment: SegmentId, appended: Range<u64>) {
        if quorate_bulk::completed_steps(appended.clone()).is_empty() {
            return;
        }
        let path = self.path(segment);
        let lost = self.lost_write.clone();
        self.in_background(move || {
            let written = File::open(path).map(|file| quorate_bulk::write_behind(&file, appended));
            if let Ok(Err(error)) = written {
                lock(&lost).get_or_insert(error);
            }
        });
    }

    fn in_background(&self, job: impl FnOnce() + Send + 'static) {
        let mut jobs = lock(&self.jobs);
        if jobs.is_none() {
            let (sender, queue) = channel::<Job>();
            let run = move || queue.into_iter().for_each(|job| job());
            *jobs = spawn_essential_thread("files pages", run).ok().map(|_| sender);
        }
        match &*jobs {
            Some(jobs) => _ = jobs.send(Box::new(job)),
            None => job(),
        }
    }
}

/// A lack of descriptors or memory says nothing about the pages, so it must not fail the replica.
fn retry_on_shortage<T>(mut call: impl FnMut() -> io::Result<T>) -> io::Result<T> {
    loop {
        match call() {
            Err(error) if is_shortage(&error) => std::thread::sleep(SHORTAGE_PAUSE),
            result => return result,
        }
    }
}

impl PageVolume for PageFiles {
    fn list(&self) -> io::Result<Vec<(SegmentId, u64)>> {
        let entries = match fs::read_dir(self.directory()) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(Vec::new()),
            entries => entries?,
        };
        let mut segments = Vec::new();
        for entry in entries {
            let path = entry?.path();
            let id = path.file_stem().and_then(|stem| stem.to_str()?.parse().ok());
            if let Some(id) = id.filter(|id| self.path(*id) == path) {
                segments.push((id, path.metadata()?.len()));
            }
        }
        Ok(segments)
    }

    fn read(&self, segment: SegmentId, offset: u64, buffer: &mut [u8]) -> io::Result<()> {
        let file = self.file(segment)?;
        retry_on_shortage(|| file.read_exact_at(buffer, offset))
    }

    fn try_read(
        &self,
        segment: SegmentId,
        offset: u64,
        buffer: &mut [u8],
    ) -> Option<io::Result<()>> {
        match self.file(segment).and_then(|file| page_cache::read_or_load(&file, buffer, offset)) {
            Ok(is_cached) => is_cached.then_some(Ok(())),
            // Some file systems cannot read without waiting.
            Err(_) => Some(self.read(segment, offset, buffer)),
        }
    }

    fn append(&self, segment: SegmentId, offset: u64, bytes: &[u8]) -> io::Result<()> {
        let written = self.write(segment, offset, bytes);
        let was_failing = self.is_failing.swap(written.is_err(), Relaxed);
        if !was_failing && let Err(error) = &written {
            let file = self.path(segment);
            tracing::warn!(file = %file.display(), %error, "the namespace's pages cannot be written");
        }
        written
    }

    fn sync(&self, segments: Vec<SegmentId>) -> PendingSync {
        let mut paths = Vec::from_iter(segments.into_iter().map(|segment| self.path(segment)));
        paths.extend([self.directory(), self.data_dir.clone()]);
        let (sender, result) = channel();
        let sync = |path| retry_on_shortage(|| File::open(&path))?.sync_all();
        let lost = self.lost_write.clone();
        self.in_background(move || {
            let earlier = lock(&lost).take().map_or(Ok(()), Err);
            _ = sender.send(earlier.and_then(|()| paths.into_iter().try_for_each(sync)));
        });
        Box::new(move || match result.try_recv() {
            Err(TryRecvError::Empty) => None,
            result => Some(result.unwrap_or_else(|error| Err(io::Error::other(error)))),
        })
    }

    fn remove(&self, segment: SegmentId) {
        self.close(segment);
        let path = self.path(segment);
        self.in_background(move || {
            let file = File::options().write(true).open(&path);
            // After a failure, the next start deletes the file.
            _ = fs::remove_file(&path);
            file.into_iter().for_each(quorate_bulk::free_deleted);
        });
    }

    fn free_bytes(&self) -> u64 {
        let space = statvfs(self.directory()).or_else(|_| statvfs(&self.data_dir));
        space.map_or(0, |it| it.f_bavail * it.f_frsize).saturating_sub(self.reserve_bytes)
    }
}

#[cfg(test)]
mod tests {
    use quorate_contracts::{Progress, Snapshottable, StateMachine};
    use quorate_files::State;
    use quorate_storage::SnapshotContent;
    use quorate_storage::pages::{Options, Pool};

    use super::*;

    /// The first build with checkpoints wrote these files, and they must never change.
    const MANIFEST: &[u8] = include_bytes!("../fixtures/checkpoint/snapshot");
    const PAGES: &[u8] = include_bytes!("../fixtures/checkpoint/00000001.pages");

    fn load(data_dir: &Path, mut content: impl io::Read) -> State {
        let pool = Pool::open(PageFiles::new(data_dir, 0), Options::default()).unwrap();
        let mut state = State::with_pool(pool);
        while state.restore_slice(&mut content, 1).unwrap() == Progress::More {}
        state
    }

    fn paths(state: &State) -> Vec<String> {
        state.namespace().everything().map(|(path, _)| path).collect()
    }

    #[test]
    fn a_stored_checkpoint_opens_and_its_export_becomes_one_again() {
        let root = tempfile::tempdir().unwrap();
        let [old, new] = ["old", "new"].map(|name| root.path().join(name));
        PageFiles::new(&old, 0).append(1, 0, PAGES).unwrap();
        let stored = load(&old, SnapshotContent::open(MANIFEST).unwrap().2);
        let names = (0..46).map(|number| format!("/d/{number:0200}"));
        let expected = Vec::from_iter(["", "/d"].map(String::from).into_iter().chain(names));
        assert_eq!(paths(&stored), expected);

        let mut converted = load(&new, stored.export().unwrap());
        let mut checkpoint = converted.on_disk().unwrap().begin_checkpoint().unwrap();
        let manifest = std::iter::repeat_with(|| checkpoint.poll().unwrap()).flatten().next();
        let reopened = load(&new, &manifest.unwrap()[..]);
        assert_eq!((paths(&reopened), reopened.digest()), (expected, stored.digest()));
    }
}
