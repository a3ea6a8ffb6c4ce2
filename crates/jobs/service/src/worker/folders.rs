//! Manages the worker's files in the data directory. Only the logs are kept after a restart.
//!
//! ```text
//! jobs/logs/JOB/ATTEMPT                   the end of its stderr, if it wrote any
//! jobs/work/SESSION/JOB/shared/           side files
//! jobs/work/SESSION/JOB/ATTEMPT/          fetched input, working folder and output, until the attempt ends
//! jobs/work/SESSION/JOB/ATTEMPT.idle/     the emptied folder, while its process waits for another map
//! jobs/work/SESSION/JOB/ATTEMPT.out       the output of a finished map
//! jobs/work/SESSION/JOB/ATTEMPT.index     the boundaries of its partitions, 8 bytes each
//! ```

use std::fs::{self, File, Permissions};
use std::io;
use std::os::unix::fs::{FileExt, MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use quorate_bulk::{STEP_BYTES, free_deleted};
use quorate_jobs::limits::HISTORY_JOBS_MAX;
use quorate_jobs::task::Segment;
use quorate_jobs::{AttemptId, JobId};
use quorate_runtime::budget::Meter;
use quorate_runtime::disk::absolute;
use quorate_runtime::threads::bulk::spawn_bulk;
use quorate_runtime::threads::supervision::spawn_temporary_thread;
use quorate_runtime::threads::sync::{Mutex, lock};
use rustix::fs::{Mode, OFlags};

use super::write_back::WriteBack;
use crate::budget::{Limits, Meters};

/// How long a measurement of all the worker's files is used.
const MEASURED_FOR: Duration = Duration::from_secs(1);

pub(super) struct Folders {
    work: PathBuf,
    logs: PathBuf,
    log_bytes_max: u64,
    open_files: Meter,
    /// The service's share of the disk, if it has one, and when to measure its use again.
    disk: Option<(Meter, Mutex<Instant>)>,
    pub(super) write_back: WriteBack,
}

impl Folders {
    /// Sets up the folders for this session. Files left by earlier sessions are deleted in the
    /// background.
    pub(super) fn open(
        data_dir: &Path,
        session: u64,
        limits: &Limits,
        meters: &Meters,
    ) -> io::Result<Self> {
        let root = absolute(data_dir).join("jobs");
        let earlier: Vec<_> = entries(&root.join("work")).map(|entry| entry.path()).collect();
        if !earlier.is_empty() {
            let files = meters.open_files.clone();
            spawn_temporary_thread("jobs cleanup", move || {
                earlier.iter().for_each(|it| remove(it, &files))
            })?;
        }
        Ok(Self {
            work: root.join(format!("work/{session:x}")),
            logs: root.join("logs"),
            log_bytes_max: limits.log_disk_bytes,
            open_files: meters.open_files.clone(),
            disk: meters.disk.clone().map(|meter| (meter, Mutex::new(Instant::now()))),
            write_back: WriteBack::new(root),
        })
    }

    /// The meter of the space that all the worker's files take, if the service has a share of the disk.
    pub(super) fn measure(&self) -> Option<&Meter> {
        let (meter, due) = self.disk.as_ref()?;
        let mut due = lock(due);
        if *due <= Instant::now() {
            meter.set(size(&self.work) + size(&self.logs));
            *due = Instant::now() + MEASURED_FOR;
        }
        Some(meter)
    }

    /// Deletes a folder in the background.
    pub(super) fn discard(&self, folder: PathBuf) {
        self.write_back.forget(&folder);
        let open_files = self.open_files.clone();
        spawn_bulk(move || remove(&folder, &open_files));
    }

    pub(super) fn job(&self, job: JobId) -> PathBuf {
        self.work.join(job.to_string())
    }

    pub(super) fn attempt(&self, id: AttemptId) -> PathBuf {
        self.job(id.job).join(id.to_string())
    }

    fn beside(&self, id: AttemptId, extension: &str) -> PathBuf {
        self.attempt(id).with_added_extension(extension)
    }

    /// Moves a map task's output to a place where the task cannot modify it. Links are refused,
    /// because the node would follow them with its own privileges.
    pub(super) fn keep_output(
        &self,
        id: AttemptId,
        output: &Path,
        sizes: &[u64],
    ) -> io::Result<()> {
        let mut end = 0u64;
        let mut index = vec![0; 8];
        for size in sizes {
            end = end.saturating_add(*size);
            index.extend(end.to_be_bytes());
        }
        if end > 0 {
            let kept = self.beside(id, "out");
            fs::rename(output, &kept)?;
            if !kept.symlink_metadata().is_ok_and(|file| file.is_file() && file.len() >= end) {
                return Err(io::Error::other(
                    "the map's output is not a file of the reported size",
                ));
            }
        }
        fs::write(self.beside(id, "index"), index)
    }

    /// Schedules the write-back of an attempt's kept output, if it has any.
    pub(super) async fn write_back_output(&self, id: AttemptId, unwritten_bytes_max: u64) {
        let path = self.beside(id, "out");
        if let Ok(file) = path.symlink_metadata() {
            // A task can make a sparse file of any length.
            let bytes = file.len().min(file.blocks() * 512);
            self.write_back.add(&path, 0..bytes, unwritten_bytes_max).await;
        }
    }

    pub(super) fn segment(&self, map: AttemptId, partition: u32) -> io::Result<Segment> {
        let mut bounds = [[0; 8]; 2];
        let index = File::open(self.beside(map, "index"))?;
        index.read_exact_at(bounds.as_flattened_mut(), 8 * u64::from(partition))?;
        let [offset, end] = bounds.map(u64::from_be_bytes);
        let path = self.beside(map, "out");
        if end < offset || (end > offset && path.metadata()?.len() < end) {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        Ok(Segment { map, path, offset, length: end - offset })
    }

    pub(super) fn write_log(&self, id: AttemptId, log: &[u8]) -> io::Result<()> {
        let folder = self.logs.join(id.job.to_string());
        fs::create_dir_all(&folder)?;
        fs::write(folder.join(id.to_string()), log)
    }

    pub(super) fn read_log(&self, id: AttemptId) -> io::Result<Vec<u8>> {
        match fs::read(self.logs.join(format!("{}/{id}", id.job))) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Vec::new()),
            read => read,
        }
    }

    /// Deletes all of a job's files except its logs. Also deletes the logs of much older jobs, and of
    /// the oldest ones while the logs take too much space.
    pub(super) fn release(&self, job: JobId) {
        self.discard(self.job(job));
        let is_old = |other: JobId| {
            job.saturating_sub(other) > HISTORY_JOBS_MAX as u64 && !self.job(other).exists()
        };
        let old = entries(&self.logs)
            .filter(|it| it.file_name().to_string_lossy().parse().is_ok_and(is_old));
        old.for_each(|entry| self.discard(entry.path()));
        let logs = self.logs.clone();
        let bytes_max = self.log_bytes_max;
        spawn_bulk(move || trim_logs(&logs, job, bytes_max));
    }
}

/// Keeps the logs of as many of the newest jobs as fit. Those of `last` and later jobs are always kept.
fn trim_logs(logs: &Path, last: JobId, bytes_max: u64) {
    let mut jobs: Vec<JobId> =
        entries(logs).filter_map(|it| it.file_name().to_str()?.parse().ok()).collect();
    jobs.sort_unstable();
    let mut bytes = 0;
    for job in jobs.into_iter().rev() {
        let folder = logs.join(job.to_string());
        bytes += size(&folder);
        if bytes > bytes_max && job < last {
            _ = fs::remove_dir_all(folder); // the next job tries again
        }
    }
}

/// The disk space that a folder takes.
pub(super) fn size(folder: &Path) -> u64 {
    let mut bytes = 0_u64;
    walk(folder, |_, file| bytes = bytes.saturating_add(file.blocks() * 512));
    bytes
}

/// Lists a folder's entries, skipping any that cannot be read.
pub(super) fn entries(folder: &Path) -> impl Iterator<Item = fs::DirEntry> + use<> {
    fs::read_dir(folder).into_iter().flatten().flatten()
}

/// Recursively visits all entries in a folder. Each folder is visited before its contents, and
/// symbolic links are not followed.
fn walk(root: &Path, mut visit: impl FnMut(&Path, &fs::Metadata)) {
    let mut paths = vec![root.to_path_buf()];
    while let Some(path) = paths.pop() {
        let Ok(metadata) = path.symlink_metadata() else { continue };
        visit(&path, &metadata);
        if metadata.is_dir() {
            paths.extend(entries(&path).map(|entry| entry.path()));
        }
    }
}

/// Deletes a folder, and frees the space of its large files gradually. The files are opened first,
/// because their space would otherwise be freed at once.
fn remove(folder: &Path, open_files: &Meter) {
    let mut large = Vec::new();
    walk(folder, |path, file| {
        if file.is_file()
            && file.len() > STEP_BYTES
            && let Some(taken) = open_files.try_take(1)
        {
            // A background process started by the task could have replaced the file with a link or
            // a pipe.
            let flags = OFlags::WRONLY | OFlags::NOFOLLOW | OFlags::NONBLOCK | OFlags::CLOEXEC;
            large.extend(
                rustix::fs::open(path, flags, Mode::empty()).map(|it| (File::from(it), taken)),
            );
        }
    });
    let removed = fs::remove_dir_all(folder).or_else(|_| {
        // Make all folders writable and retry, because unpacked archives often contain read-only
        // folders.
        walk(folder, |path, it| {
            _ = it.is_dir().then(|| fs::set_permissions(path, Permissions::from_mode(0o700)))
        });
        fs::remove_dir_all(folder)
    });
    if let Some(error) = removed.err().filter(|error| error.kind() != io::ErrorKind::NotFound) {
        tracing::warn!(?folder, %error, "cannot delete the files of a job");
    }
    large.into_iter().for_each(|(file, _taken)| free_deleted(file));
}
