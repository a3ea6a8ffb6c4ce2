//! Runs the jobs of the chunk directories, on threads that may block.

use std::fs::File;
use std::rc::Rc;
use std::sync::Arc;

use quorate_files::{DiskDone, DiskJob, Input};
use quorate_runtime::config::ConfigError;
use quorate_runtime::disk::DataDir;
use quorate_runtime::threads::bulk::{BULK_BYTES, spawn_bulk};
use quorate_runtime::threads::tasks::{spawn_blocking, spawn_essential};

use super::buffers::Buffers;
use super::chunk_directory::ChunkDirectory;
use super::config::Config;
use super::data_path::DataPath;
use super::volume::{ChunkFiles, classified};

#[derive(Clone)]
pub(super) struct Disks {
    directories: Vec<Arc<ChunkDirectory>>,
    pub(super) data_dir: Arc<File>,
}

impl Disks {
    pub(super) fn new(config: &Config, data_dir: &DataDir) -> Result<Self, ConfigError> {
        let paths = config.chunk_directories(data_dir.path());
        let cluster = data_dir.identity().cluster.0;
        let all =
            ChunkDirectory::check_all(paths, data_dir.path(), cluster, data_dir.was_recovered());
        let directories = all.map_err(ConfigError::Invalid)?.into_iter().map(Arc::new).collect();
        let unreadable = |error| ConfigError::Invalid(format!("cannot open `data_dir`: {error}"));
        let data_dir = File::open(data_dir.path()).map_err(unreadable)?.into();
        Ok(Self { directories, data_dir })
    }

    pub(super) fn count(&self) -> usize {
        self.directories.len()
    }

    pub(super) fn names(&self) -> Vec<String> {
        self.directories.iter().map(|directory| directory.path.display().to_string()).collect()
    }

    pub(super) fn were_used(&self) -> bool {
        self.directories.first().is_some_and(|directory| directory.was_any_used())
    }

    pub(super) fn start(&self, job: DiskJob, data_path: Rc<DataPath>) {
        let directory = self.directories[job.disk()].clone();
        let buffers = data_path.buffers.clone();
        spawn_essential("disk job", async move {
            let done = match read_from_cache(&directory, job, &buffers) {
                Ok(done) => done,
                Err(job) => {
                    let is_bulk = job.is_bulk(BULK_BYTES);
                    let work = move || {
                        let claimed = directory.claim().map_err(classified);
                        job.run(&mut ChunkFiles::new(claimed, &directory.spreading, &buffers))
                    };
                    let running = if is_bulk { spawn_bulk(work) } else { spawn_blocking(work) };
                    running.await.expect("disk jobs return their errors")
                }
            };
            data_path.wake().input(Input::Disk(done));
        });
    }
}

#[expect(clippy::result_large_err, reason = "it returns the job, like `DiskJob::try_read`")]
fn read_from_cache(
    directory: &ChunkDirectory,
    job: DiskJob,
    buffers: &Buffers,
) -> Result<DiskDone, DiskJob> {
    if !job.is_small_read() || !directory.is_claimed() {
        return Err(job);
    }
    job.try_read(&mut ChunkFiles::cache_only(&directory.path, &directory.spreading, buffers))
}
