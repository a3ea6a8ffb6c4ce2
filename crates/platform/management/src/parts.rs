//! Notices that a part of the data directory is gone, as happens when its disk is not mounted. The
//! node would otherwise create it again: a member would forget its votes and entries, and a service
//! would fill the wrong disk.

use std::collections::BTreeSet;
use std::fs;
use std::io::{self, ErrorKind};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::time::Duration;

use quorate_runtime::disk::{DataDir, DataDirError, write_atomically};
use quorate_runtime::threads::tasks::spawn_blocking;
use serde::{Deserialize, Serialize};

const FILE: &str = "parts.json";
const FORMAT: u32 = 1;
const CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// The parts that a node expects to find in its data directory.
#[derive(PartialEq, Eq, Debug, Serialize, Deserialize)]
struct Parts {
    format: u32,
    /// The identity under which the node has written a log. A promotion or a recovery changes that identity,
    /// and the old log is then no longer expected.
    log_of: Option<LogOwner>,
    /// The subdirectories, and their logs, that are on a file system of their own.
    mounts: BTreeSet<PathBuf>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
struct LogOwner {
    directory: u64,
    member: u64,
}

/// Checks that the parts which an earlier run has recorded are there.
pub(crate) fn check(data_dir: &DataDir, has_log: bool) -> Result<(), DataDirError> {
    let Some(parts) = Parts::read(&data_dir.path().join(FILE))? else { return Ok(()) };
    if has_log && parts.log_of == Some(log_owner(data_dir)) && is_empty(&data_dir.log()) {
        return Err(DataDirError::LogGone { path: data_dir.log() });
    }
    let mut mounts = parts.mounts.iter().map(|name| data_dir.path().join(name));
    // A former mount point that is not empty is fine: its files have been copied to the data directory's
    // disk.
    let unmounted = mounts.find(|path| !is_mount(path) && is_empty(path));
    unmounted.map_or(Ok(()), |path| Err(DataDirError::NotMounted { path }))
}

/// Records the parts, once the log has its first segment.
pub(crate) async fn keep_recorded(data_dir: Rc<DataDir>, has_log: bool) {
    let log_of = has_log.then(|| log_owner(&data_dir));
    loop {
        let path = data_dir.path().to_path_buf();
        let log = data_dir.log();
        let record = move || (!has_log || has_segment(&log)).then(|| record(&path, log_of));
        match spawn_blocking(record).await {
            Ok(None) => tokio::time::sleep(CHECK_INTERVAL).await,
            Ok(Some(Err(error))) => {
                return tracing::warn!(%error, "cannot write {FILE}; the next start tries again");
            }
            _ => return,
        }
    }
}

fn log_owner(data_dir: &DataDir) -> LogOwner {
    LogOwner { directory: data_dir.identity().incarnation.0, member: data_dir.incarnation().0 }
}

impl Parts {
    fn read(file: &Path) -> Result<Option<Self>, DataDirError> {
        let path = file.to_path_buf();
        let parts: Self = match fs::read(file) {
            Ok(text) => serde_json::from_slice(&text)
                .map_err(|error| DataDirError::Unreadable { path: path.clone(), error })?,
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
            Err(error) => return Err(DataDirError::Io { path, error }),
        };
        match parts.format {
            FORMAT => Ok(Some(parts)),
            found => Err(DataDirError::Version { path, found }),
        }
    }
}

fn record(data_dir: &Path, log_of: Option<LogOwner>) -> io::Result<()> {
    let names = fs::read_dir(data_dir)?.flatten().map(|entry| PathBuf::from(entry.file_name()));
    let mounts = names.flat_map(|name| [name.join("log"), name]);
    let mounts = mounts.filter(|name| is_mount(&data_dir.join(name))).collect();
    let parts = Parts { format: FORMAT, log_of, mounts };
    let file = data_dir.join(FILE);
    if Parts::read(&file).is_ok_and(|stored| stored.as_ref() == Some(&parts)) {
        return Ok(());
    }
    write_atomically(&file, &serde_json::to_vec(&parts)?)
}

/// Whether a directory, or the target of a link, is on another file system than its parent.
fn is_mount(path: &Path) -> bool {
    let device = |path: &Path| fs::metadata(path).ok().filter(|it| it.is_dir()).map(|it| it.dev());
    device(path).zip(path.parent().and_then(device)).is_some_and(|(own, parent)| own != parent)
}

/// Whether a directory is missing, or has nothing but what `mkfs` leaves.
fn is_empty(path: &Path) -> bool {
    match fs::read_dir(path) {
        Ok(mut entries) => entries.all(|it| it.is_ok_and(|it| it.file_name() == "lost+found")),
        Err(error) => error.kind() == ErrorKind::NotFound,
    }
}

fn has_segment(log: &Path) -> bool {
    let mut files = fs::read_dir(log).into_iter().flatten().flatten();
    files.any(|file| file.path().extension().is_some_and(|it| it == "log"))
}

#[cfg(test)]
mod tests {
    use quorate_contracts::{ClusterId, NodeId};
    use quorate_roster::Roster;

    use super::*;
    use tempfile::TempDir;

    const FORMAT_1: &str =
        r#"{"format":1,"log_of":{"directory":7,"member":0},"mounts":["cache","cache/log"]}"#;

    fn new_directory() -> TempDir {
        let scratch = TempDir::new().unwrap();
        DataDir::format(scratch.path(), ClusterId(7), NodeId(1)).unwrap();
        scratch
    }

    #[test]
    fn a_member_whose_log_is_gone_does_not_start_but_a_promoted_worker_does() {
        let scratch = new_directory();
        let path = scratch.path();
        let open = || DataDir::open(path, NodeId(1)).unwrap();
        let segment = path.join("log/000001.log");
        check(&open(), true).unwrap();
        fs::write(&segment, "votes").unwrap();
        record(path, Some(log_owner(&open()))).unwrap();
        check(&open(), true).unwrap();

        fs::remove_file(&segment).unwrap();
        fs::create_dir(path.join("log/lost+found")).unwrap();
        assert!(matches!(check(&open(), true), Err(DataDirError::LogGone { .. })));

        open().switch(true, &Roster::default()).unwrap();
        check(&open(), false).unwrap();
        open().switch(false, &Roster::default()).unwrap();
        check(&open(), true).unwrap();
    }

    #[test]
    fn an_empty_mount_point_stops_the_node_but_a_copy_of_its_files_does_not() {
        let scratch = new_directory();
        let path = scratch.path();
        let check = || check(&DataDir::open(path, NodeId(1)).unwrap(), true);
        fs::write(path.join(FILE), FORMAT_1).unwrap();
        for (made, missing) in [("cache", "cache"), ("cache/log", "cache/log")] {
            fs::create_dir(path.join(made)).unwrap();
            let error = check().unwrap_err();
            assert!(matches!(&error, DataDirError::NotMounted { path } if path.ends_with(missing)));
        }
        fs::write(path.join("cache/log/000001.log"), "entries").unwrap();
        check().unwrap();
    }
}
