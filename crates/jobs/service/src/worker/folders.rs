//! Manages the worker's files in the data directory. Only the logs are kept after a restart.
//!
//! ```text
//! jobs/logs/JOB/ATTEMPT                   the end of its stderr, if it wrote any
//! jobs/work/SESSION/JOB/shared/           side files
//! jobs/work/SESSION/JOB/ATTEMPT/          fetched input, working folder and output, until the attempt ends
//! jobs/work/SESSION/JOB/ATTEMPT.out       the output of a finished map
//! jobs/work/SESSION/JOB/ATTEMPT.index     the boundaries of its partitions, 8 bytes each
//! ```

use std::fs::{self, File, Permissions};
use std::io;
use std::os::unix::fs::{FileExt, PermissionsExt};
use std::path::{Path, PathBuf};

use quorate_bulk::{STEP_BYTES, free_deleted};
use quorate_jobs::limits::HISTORY_JOBS_MAX;
use quorate_jobs::task::Segment;
use quorate_jobs::{AttemptId, JobId};
use quorate_runtime::disk::absolute;
use rustix::fs::{Mode, OFlags};

/// The maximum number of files that one deletion keeps open.
const OPEN_FILES_MAX: usize = 256;

pub(super) struct Folders {
    work: PathBuf,
    logs: PathBuf,
}

impl Folders {
    /// Sets up the folders for this session. Files left by earlier sessions are deleted in the
    /// background.
    pub(super) fn open(data_dir: &Path, session: u64) -> io::Result<Self> {
        let root = absolute(data_dir).join("jobs");
        let earlier: Vec<_> = entries(&root.join("work")).map(|entry| entry.path()).collect();
        if !earlier.is_empty() {
            std::thread::Builder::new().spawn(move || earlier.iter().for_each(|it| remove(it)))?;
        }
        Ok(Self { work: root.join(format!("work/{session:x}")), logs: root.join("logs") })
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
        let (mut end, mut index) = (0u64, vec![0; 8]);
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

    pub(super) fn segment(&self, map: AttemptId, partition: u32) -> io::Result<Segment> {
        let mut bounds = [[0; 8]; 2];
        let index = File::open(self.beside(map, "index"))?;
        index.read_exact_at(bounds.as_flattened_mut(), 8 * u64::from(partition))?;
        let ([offset, end], path) = (bounds.map(u64::from_be_bytes), self.beside(map, "out"));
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

    /// Deletes all of a job's files except its logs. Also deletes the logs of much older jobs.
    pub(super) fn release(&self, job: JobId) {
        discard(self.job(job));
        let is_old = |other: JobId| {
            job.saturating_sub(other) > HISTORY_JOBS_MAX as u64 && !self.job(other).exists()
        };
        let old = entries(&self.logs)
            .filter(|it| it.file_name().to_string_lossy().parse().is_ok_and(is_old));
        old.for_each(|entry| discard(entry.path()));
    }
}

/// Lists a folder's entries, skipping any that cannot be read.
pub(super) fn entries(folder: &Path) -> impl Iterator<Item = fs::DirEntry> + use<> {
    fs::read_dir(folder).into_iter().flatten().flatten()
}

/// Recursively visits all entries in a folder. Each folder is visited before its contents, and
/// symbolic links are not followed.
pub(super) fn walk(root: &Path, mut visit: impl FnMut(&Path, &fs::Metadata)) {
    let mut paths = vec![root.to_path_buf()];
    while let Some(path) = paths.pop() {
        let Ok(metadata) = path.symlink_metadata() else { continue };
        visit(&path, &metadata);
        if metadata.is_dir() {
            paths.extend(entries(&path).map(|entry| entry.path()));
        }
    }
}

/// Deletes a folder in the background.
pub(super) fn discard(folder: PathBuf) {
    tokio::task::spawn_blocking(move || remove(&folder));
}

/// Deletes a folder, and frees the space of its large files gradually. The files are opened first,
/// because their space would otherwise be freed at once.
fn remove(folder: &Path) {
    let mut large = Vec::new();
    walk(folder, |path, file| {
        if file.is_file() && file.len() > STEP_BYTES && large.len() < OPEN_FILES_MAX {
            // A background process started by the task could have replaced the file with a link or
            // a pipe.
            let flags = OFlags::WRONLY | OFlags::NOFOLLOW | OFlags::NONBLOCK | OFlags::CLOEXEC;
            large.extend(rustix::fs::open(path, flags, Mode::empty()).map(File::from));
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
    large.into_iter().for_each(free_deleted);
}
