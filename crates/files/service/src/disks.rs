//! Manages the chunk directories and the threads that perform their disk I/O.
//!
//! A master deletes any chunks that it does not recognize. To prevent data loss, each directory is
//! stamped with its cluster id, and a node refuses to use a directory that belongs to another
//! cluster.

use std::fs::{self, DirBuilder, File, TryLockError};
use std::io::{self, ErrorKind};
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::sync::{Arc, Mutex, PoisonError};

use quorate_files::{DiskDone, DiskJob, Input};
use quorate_runtime::config::ConfigError;
use quorate_runtime::disk::{DataDir, write_atomically};
use serde::{Deserialize, Serialize};
use tokio::task::{spawn_blocking, spawn_local};

use super::buffers::Buffers;
use super::config::{Config, service_dir};
use super::data_path::DataPath;
use super::volume::{ChunkFiles, classified};

const STAMP_FILE: &str = "identity.json";
const FORMAT: u32 = 1;

pub(super) struct Disks(Vec<Arc<Disk>>);

struct Disk {
    path: PathBuf,
    /// The service's directory. It keeps its original stamp even after `quorate recover` gives the
    /// cluster a new id.
    service_dir: PathBuf,
    stamp: Stamp,
    /// The handle that holds the directory's lock, or `None` until the directory has been claimed.
    lock: Mutex<Option<File>>,
}

#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
struct Stamp {
    format: u32,
    cluster: u64,
}

impl Disks {
    /// Checks the configured disks without writing to them. A broken disk is tolerated, but a disk
    /// that belongs to another cluster prevents the node from starting.
    pub(super) fn new(config: &Config, data_dir: &DataDir) -> Result<Self, ConfigError> {
        let service_dir = service_dir(data_dir.path());
        let earlier = Stamp::read(&service_dir).ok().filter(|_| data_dir.was_recovered());
        let cluster = earlier.map_or(data_dir.identity().cluster.0, |stamp| stamp.cluster);
        let stamp = Stamp { format: FORMAT, cluster };
        let disks = config.chunk_directories(data_dir.path()).into_iter().map(|path| {
            if let Ok(found) = Stamp::read(&path) {
                stamp.check(found, &path).map_err(ConfigError::Invalid)?;
            }
            let (service_dir, lock) = (service_dir.clone(), Mutex::default());
            Ok(Arc::new(Disk { path, service_dir, stamp, lock }))
        });
        disks.collect::<Result<_, _>>().map(Self)
    }

    pub(super) fn count(&self) -> usize {
        self.0.len()
    }

    pub(super) fn were_used(&self) -> bool {
        self.0.first().is_some_and(|disk| disk.service_dir.exists())
    }

    pub(super) fn start(&self, job: DiskJob, data_path: Rc<DataPath>) {
        let (disk, buffers) = (self.0[job.disk()].clone(), data_path.buffers.clone());
        spawn_local(async move {
            let done = match disk.read_from_cache(job, &buffers) {
                Ok(done) => done,
                Err(job) => {
                    let work = move || {
                        job.run(&mut ChunkFiles::new(disk.claim().map_err(classified), &buffers))
                    };
                    spawn_blocking(work).await.expect("disk jobs return their errors")
                }
            };
            data_path.wake().input(Input::Disk(done));
        });
    }
}

impl Disk {
    fn read_from_cache(&self, job: DiskJob, buffers: &Buffers) -> Result<DiskDone, DiskJob> {
        if !job.is_small_read() || !self.lock.try_lock().is_ok_and(|lock| lock.is_some()) {
            return Err(job);
        }
        job.try_read(&mut ChunkFiles::cache_only(&self.path, buffers))
    }

    /// Creates, locks and stamps the directory, unless it has already been claimed.
    fn claim(&self) -> io::Result<&Path> {
        let mut lock = self.lock.lock().unwrap_or_else(PoisonError::into_inner);
        if lock.is_none() {
            let directory = create_durably(&self.path)?;
            directory.try_lock().map_err(|error| match error {
                TryLockError::Error(error) => error,
                TryLockError::WouldBlock => {
                    io::Error::other(format!("{} is in use by another node", self.path.display()))
                }
            })?;
            match Stamp::read(&self.path) {
                Err(error) if error.kind() == ErrorKind::NotFound => {
                    self.stamp.write(&self.path)?
                }
                found => self.stamp.check(found?, &self.path).map_err(io::Error::other)?,
            }
            self.stamp_service_dir()?;
            *lock = Some(directory);
        }
        Ok(&self.path)
    }

    fn stamp_service_dir(&self) -> io::Result<()> {
        static ONE_AT_A_TIME: Mutex<()> = Mutex::new(());
        let _guard = ONE_AT_A_TIME.lock();
        if Stamp::read(&self.service_dir).ok() == Some(self.stamp) {
            return Ok(());
        }
        create_durably(&self.service_dir).and_then(|_| self.stamp.write(&self.service_dir))
    }
}

/// Opens a directory, creating it and its parents if they are missing. New directories are
/// accessible only to the current user.
fn create_durably(path: &Path) -> io::Result<File> {
    let path = std::path::absolute(path)?;
    let missing = path.ancestors().take_while(|directory| !directory.exists()).count();
    DirBuilder::new().recursive(true).mode(0o700).create(&path)?;
    path.ancestors().skip(1).take(missing).try_for_each(|parent| File::open(parent)?.sync_all())?;
    File::open(path)
}

impl Stamp {
    fn read(directory: &Path) -> io::Result<Self> {
        let path = directory.join(STAMP_FILE);
        serde_json::from_slice(&fs::read(&path)?)
            .map_err(|error| io::Error::other(format!("{}: {error}", path.display())))
    }

    fn write(self, directory: &Path) -> io::Result<()> {
        write_atomically(&directory.join(STAMP_FILE), &serde_json::to_vec(&self)?)
    }

    fn check(self, found: Self, directory: &Path) -> Result<(), String> {
        let (Self { format, cluster }, directory) = (found, directory.display());
        if format != self.format {
            Err(format!(
                "{directory} has format {format}, and this build reads {FORMAT}: use a newer build"
            ))
        } else if cluster != self.cluster {
            Err(format!(
                "{directory} holds the chunks of another cluster ({cluster:x}), which this one would delete: move it away, or change `directories` in `[files]`"
            ))
        } else {
            Ok(())
        }
    }
}
