//! Checks the free space, file system type and sync latency of the disks that store the log and the
//! chunks.

use std::fs::OpenOptions;
use std::io::{self, ErrorKind};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use quorate_server::ServeConfig;

use super::{Findings, IF_ACCESS_DENIED};

/// The number of writes in the latency test. This is enough to compute a percentile, yet takes only
/// seconds on a slow disk.
const WRITES: usize = 200;
const TIMEOUT: Duration = Duration::from_secs(10);
/// The approximate size of a group commit.
const BLOCK_BYTES: usize = 4096;
/// The latency above which syncs are considered slow. The threshold comes from etcd's
/// documentation.
const SLOW: Duration = Duration::from_millis(10);
/// A sync latency below this value means that some layer is ignoring syncs, because no real device
/// is this fast.
const TOO_FAST: Duration = Duration::from_micros(8);
/// `statfs` magic numbers (linux/magic.h).
const KINDS: [(u64, &str); 3] = [(0x0102_1994, "tmpfs"), (0x6969, "nfs"), (0xff53_4d42, "cifs")];

pub(super) fn examine(config: &ServeConfig) -> Findings {
    let mut found = Findings::about("disk");
    let directory = existing(&config.data_dir);
    room(&mut found, config, &directory);
    kind(&mut found, &directory);
    let file = directory.join(format!(".quorate-doctor-{}", std::process::id()));
    let timed = time_syncs(&file);
    let _ = std::fs::remove_file(&file);
    match timed {
        Ok(times) => speed(&mut found, config, &times),
        Err(error) => {
            let what = format!("cannot write in {}: {error}", directory.display());
            found.bad(what, remedy(&error, &directory));
        }
    }
    let files = &config.services.files;
    for directory in files.chunk_directories(&config.data_dir) {
        chunks(&mut found, &existing(&directory), files.reserve_bytes);
    }
    found
}

/// Checks a disk that stores chunks. Problems are reported only as warnings, because the node can
/// start without the disk.
fn chunks(found: &mut Findings, directory: &Path, reserve_bytes: u64) {
    let writable = rustix::fs::access(directory, rustix::fs::Access::WRITE_OK);
    let space = writable.and_then(|()| rustix::fs::statvfs(directory));
    let place = directory.display();
    match space.map(|space| space.f_bavail.saturating_mul(space.f_frsize)) {
        Err(error) => found.warn(
            format!("cannot store chunks in {place}: {error}"),
            remedy(&error.into(), directory),
        ),
        Ok(free) if free <= reserve_bytes => found.warn(
            format!("no space for chunks at {place}"),
            "free some space, or lower `reserve_bytes` in `[files]`",
        ),
        Ok(free) => {
            found.ok(format!("{} MiB free for chunks at {place}", (free - reserve_bytes) >> 20))
        }
    }
}

fn remedy(error: &io::Error, directory: &Path) -> String {
    match error.kind() {
        ErrorKind::ReadOnlyFilesystem => format!(
            "mount it for writing; the systemd unit lets the node write in /var/lib/quorate alone, unless `systemctl edit quorate` adds \
             `ReadWritePaths={}` to [Service]; `systemctl restart quorate` applies that",
            directory.display()
        ),
        ErrorKind::StorageFull | ErrorKind::QuotaExceeded => "make room".to_string(),
        _ => IF_ACCESS_DENIED.to_string(),
    }
}

/// Returns the path if it exists, or otherwise its nearest existing ancestor.
fn existing(path: &Path) -> PathBuf {
    let path = std::path::absolute(path).unwrap_or_else(|_| path.to_path_buf());
    path.ancestors().find(|path| path.is_dir()).unwrap_or(Path::new("/")).to_path_buf()
}

fn room(found: &mut Findings, config: &ServeConfig, directory: &Path) {
    let Ok(space) = rustix::fs::statvfs(directory) else { return };
    let free = space.f_bavail.saturating_mul(space.f_frsize);
    let mib = free >> 20;
    let needed = config.disk_free_bytes_min + 2 * config.segment_bytes;
    let what = format!("{mib} MiB free at {}", directory.display());
    if free < needed {
        let remedy =
            format!("free some space: with less than {} MiB the node refuses writes", needed >> 20);
        found.bad(what, remedy);
    } else if free < needed * 4 {
        found.warn(what, "a snapshot needs as much space as the data: provide more");
    } else {
        found.ok(what);
    }
    if space.f_files > 0 && space.f_favail < 1_000 {
        found.bad(format!("{} inodes free", space.f_favail), "remove files: each segment is one");
    }
}

fn kind(found: &mut Findings, directory: &Path) {
    let Ok(stat) = rustix::fs::statfs(directory) else { return };
    let magic = stat.f_type as u64;
    if let Some((_, name)) = KINDS.iter().find(|(known, _)| *known == magic) {
        let what = format!("{} is on {name}", directory.display());
        found.warn(what, "use a local disk: acknowledged writes must survive a power failure");
    }
}

/// Measures the latency of writing to preallocated space and syncing, which mimics the log's write
/// pattern. Returns the latencies in sorted order.
fn time_syncs(path: &Path) -> io::Result<Vec<Duration>> {
    let file = OpenOptions::new().write(true).create_new(true).open(path)?;
    let bytes = (WRITES * BLOCK_BYTES) as u64;
    rustix::fs::fallocate(&file, rustix::fs::FallocateFlags::empty(), 0, bytes)?;
    file.sync_all()?;
    let block = [0x5a; BLOCK_BYTES];
    let began = Instant::now();
    let mut times = Vec::new();
    for at in 0..WRITES {
        let one = Instant::now();
        file.write_all_at(&block, (at * BLOCK_BYTES) as u64)?;
        file.sync_data()?;
        times.push(one.elapsed());
        if began.elapsed() > TIMEOUT {
            break;
        }
    }
    times.sort_unstable();
    Ok(times)
}

fn speed(found: &mut Findings, config: &ServeConfig, times: &[Duration]) {
    let at = |share: usize| times[(times.len() * share / 100).min(times.len() - 1)];
    let half = at(50);
    let worst = at(99);
    let what = format!(
        "fdatasync of {BLOCK_BYTES} bytes: p50 {half:.1?}, p99 {worst:.1?} of {}",
        times.len()
    );
    let timeout = Duration::from_millis(config.election_timeout_min_ms);
    if config.is_worker() && worst > SLOW {
        found.warn(
            what,
            "a worker has no Raft log, but its replicas and a promotion need a faster disk",
        );
    } else if worst > timeout / 2 {
        let remedy = "followers will consider such a leader dead: use another disk, or raise `election_timeout_min_ms` and `_max_ms`";
        found.bad(what, remedy);
    } else if worst > SLOW {
        found.warn(
            what,
            "every write waits for it: use a separate disk for the log, preferably an SSD",
        );
    } else if half < TOO_FAST {
        let remedy = "no disk is that fast: check that the cache of the disk or the virtual machine is not `unsafe`";
        found.warn(what, remedy);
    } else {
        found.ok(what);
    }
}

#[cfg(test)]
mod tests {
    use super::super::Severity;
    use super::*;

    #[test]
    fn a_disk_is_rated_by_its_tail_latency() {
        let config = ServeConfig::default();
        for (half_us, worst_us, level) in [
            (300, 2_000, Severity::Advice),
            (300, 11_000, Severity::Warning),
            (300, 600_000, Severity::Error),
            (2, 20, Severity::Warning),
        ] {
            let mut times = vec![Duration::from_micros(half_us); 98];
            times.extend([Duration::from_micros(worst_us); 2]);
            let mut found = Findings::about("disk");
            speed(&mut found, &config, &times);
            assert_eq!(found.all[0].severity, level, "{:?}", found.all);
        }
    }

    /// For a read-only directory, the advice is to set `ReadWritePaths`. Changing the owner would
    /// not help, because the systemd unit mounts unlisted directories read-only.
    #[test]
    fn a_read_only_directory_suggests_systemd_read_write_paths() {
        let error = io::Error::from(ErrorKind::ReadOnlyFilesystem);
        assert!(remedy(&error, Path::new("/data/n1")).contains("`ReadWritePaths=/data/n1`"));
    }

    #[test]
    fn a_missing_directory_falls_back_to_its_nearest_existing_ancestor() {
        assert_eq!(existing(Path::new("/nonexistent/a/b")), Path::new("/"));
    }
}
