//! The `[jobs]` table of the configuration.

use std::path::{Path, PathBuf};

use quorate_runtime::config::units::MIB;
use quorate_runtime::config::{NodeConfig, Setting};
use quorate_runtime::disk::absolute;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::budget::TASK_MEMORY_BYTES_MIN;

pub(super) const SLOTS_MAX: u64 = 1_024;

/// This node's settings for running jobs.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Config {
    /// How many tasks this node runs at once; usually the number of cores, which `quorate up`
    /// divides among its nodes. If this is 0, the node accepts jobs but runs no tasks. If it is
    /// unset, the node does neither.
    pub slots: Option<u32>,
    /// An attempt fails if the resident memory of its processes exceeds this. If it is unset, an
    /// attempt has 1 GiB, and a job can ask for up to `worker_memory_bytes`. If that and the
    /// service's share are unset too, a job can ask for half of the node's memory beyond the first
    /// GiB.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub task_memory_bytes: Option<u64>,
    /// If all attempts on this node together exceed this, the largest one fails. The default is at
    /// least three quarters of the share, and at least a configured `task_memory_bytes`. The node
    /// uses at most one slot for each 16 MiB.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub worker_memory_bytes: Option<u64>,
    /// The coordinator's memory for all jobs, about 300 bytes per task. The default is a sixth of
    /// the share.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub state_memory_bytes: Option<u64>,
    /// The memory for submissions that are arriving, and for unread replies. The default is a
    /// twelfth of the share.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub request_memory_bytes: Option<u64>,
    /// An attempt fails if its local files, including fetched map output, exceed this size.
    pub task_disk_bytes: u64,
    /// The niceness of tasks and of the shuffle.
    pub task_nice: u8,
    /// If a worker is silent for this long, its tasks run again on others.
    pub worker_timeout_ms: u64,
    /// Files and directories that tasks can read, besides the system's directories and the programs
    /// on the node's `PATH`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub readable: Vec<PathBuf>,
    /// Files and directories that tasks cannot read even if they are inside readable ones, besides
    /// the node's data and secrets.
    pub hidden: Vec<PathBuf>,
    /// Directories that tasks can read and write, besides their own and `/dev/shm`.
    pub writable: Vec<PathBuf>,
    /// Whether to run tasks on a kernel without Landlock. They then have the node's access to files.
    pub allow_unconfined: bool,
}

quorate_runtime::settings!(Config {
    task_memory_bytes: Setting::bytes(TASK_MEMORY_BYTES_MIN).at_once(),
    task_disk_bytes: Setting::bytes(MIB).at_once(),
    worker_timeout_ms: Setting::ms(1_000).at_once(),
    slots: Setting::count(0).at_most(SLOTS_MAX),
    task_nice: Setting::count(0).at_most(19),
    worker_memory_bytes: Setting::bytes(TASK_MEMORY_BYTES_MIN),
    state_memory_bytes: Setting::bytes(MIB),
    request_memory_bytes: Setting::bytes(MIB),
});

impl Default for Config {
    fn default() -> Self {
        Self {
            slots: None,
            task_memory_bytes: None,
            worker_memory_bytes: None,
            state_memory_bytes: None,
            request_memory_bytes: None,
            task_disk_bytes: 64 << 30,
            task_nice: 10,
            worker_timeout_ms: 3_000,
            readable: Vec::new(),
            hidden: Vec::new(),
            writable: Vec::new(),
            allow_unconfined: false,
        }
    }
}

/// The paths that tasks must not read: the node's data, the configuration file, and the files that
/// any of the `settings` refer to.
pub(super) fn private_paths(jobs: &Config, config: &NodeConfig, settings: &Value) -> Vec<PathBuf> {
    let mut paths = jobs.hidden.clone();
    paths.push(config.data_dir.clone());
    paths.extend(config.source.clone());
    add_named_files(settings, &mut paths);
    paths.iter().map(|path| absolute(path)).collect()
}

/// Scans all settings for file names, so that secret files are hidden automatically when new
/// settings are added. CA bundles are skipped, because they are public and may be shared with the
/// whole system.
fn add_named_files(setting: &Value, paths: &mut Vec<PathBuf>) {
    match setting {
        Value::String(text) if Path::new(text).is_file() => paths.push(text.into()),
        Value::Array(list) => list.iter().for_each(|it| add_named_files(it, paths)),
        Value::Object(table) => {
            for (key, value) in table {
                match key.as_str() {
                    "ca" | "readable" | "writable" => {}
                    "directories" => {
                        paths.extend(Vec::<PathBuf>::deserialize(value).unwrap_or_default())
                    }
                    _ => add_named_files(value, paths),
                }
            }
        }
        _ => {}
    }
}
