//! The process's file descriptors. Each client needs one, and neither adding nor counting them may
//! stall the control thread.

use std::fs::File;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

use crate::threads::tasks::spawn_blocking;

const DIRECTORY: &str = "/proc/self/fd";
/// The initial size of the descriptor table. Each entry takes eight bytes of kernel memory.
const TABLE_ENTRIES: u64 = 32 << 10;
/// If there are more descriptors than this, they are counted on another thread.
const LISTED_INLINE_MAX: u64 = 256;

/// Raises the soft limit on open files to the hard limit, and enlarges the descriptor table. Call
/// this before starting any threads.
pub fn raise_open_files() {
    let maximum = getrlimit(Resource::Nofile).maximum;
    if let Err(error) = setrlimit(Resource::Nofile, Rlimit { current: maximum, maximum }) {
        tracing::warn!(%error, "cannot raise the limit of open files");
    }
    // Linux doubles the table on demand. If the process has several threads, each doubling blocks
    // `accept` for 5 to 20 ms. The table never shrinks, so one high descriptor prevents this.
    let highest = maximum.unwrap_or(u64::MAX).min(TABLE_ENTRIES).saturating_sub(1);
    if let Ok(file) = File::open("/dev/null") {
        _ = rustix::io::fcntl_dupfd_cloexec(file, highest as i32);
    }
}

/// Returns the number of open files.
pub fn count() -> u64 {
    // Since Linux 6.2, the directory's size is the number of descriptors.
    match std::fs::metadata(DIRECTORY).map(|directory| directory.len()) {
        Ok(count @ 1..) => count,
        _ => count_by_listing(),
    }
}

/// Counts the directory's entries. A large count is refreshed in the background, so the result is
/// one call out of date.
fn count_by_listing() -> u64 {
    static LISTED: AtomicU64 = AtomicU64::new(0);
    let list = || {
        LISTED.store(std::fs::read_dir(DIRECTORY).map_or(0, Iterator::count) as u64, Relaxed);
    };
    if LISTED.load(Relaxed) <= LISTED_INLINE_MAX {
        list();
    } else {
        spawn_blocking(list);
    }
    LISTED.load(Relaxed)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_descriptor_table_is_large_before_any_client_connects() {
        raise_open_files();
        let status = std::fs::read_to_string("/proc/self/status").unwrap();
        let size = status.lines().find_map(|line| line.strip_prefix("FDSize:")).unwrap();
        let limit = getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX);
        assert!(size.trim().parse::<u64>().unwrap() >= limit.min(TABLE_ENTRIES));
    }

    #[tokio::test]
    async fn open_files_are_counted() {
        let files: Vec<_> = (0..300).map(|_| File::open("/dev/null").unwrap()).collect();
        // The last call finds a large count and takes the background path.
        for count in [count(), count_by_listing(), count_by_listing()] {
            assert!(count >= files.len() as u64);
        }
    }
}
