//! Operating system interfaces other than sockets and files.

mod allocator;
mod clock;
pub(crate) mod log_rate_limit;
pub mod open_files;
mod service_manager;

use std::fmt::Display;
use std::io;
use std::path::Path;
use std::time::SystemTime;

pub use allocator::{fit_allocator_to_limits, release_free_memory};
pub use clock::since_boot;
pub use clock::{
    Uptime, boot_clock, cluster_time, file_date_ms, file_expiry_ms, plausible_unix_s, read_clocks,
    set_cluster_time, unix_ms, wait_for_voters,
};
pub(crate) use clock::{read_ms, since_1970, wall_ms};
pub use open_files::raise_open_files;
pub use service_manager::notify_service_manager;

/// A file's modification time and size, which reveal that it has changed.
pub(crate) type Stamp = (SystemTime, u64);

pub(crate) fn stamp(path: &Path) -> Option<Stamp> {
    let file = std::fs::metadata(path).ok()?;
    Some((file.modified().ok()?, file.len()))
}

/// Returns 64 random bits from the operating system.
pub fn random_u64() -> io::Result<u64> {
    getrandom::u64().map_err(io::Error::other)
}

/// The CPU time of all threads in milliseconds, or 0 if it is unavailable.
pub(crate) fn cpu_ms() -> u64 {
    cpu_ms_of("self")
}

/// Like [`cpu_ms`], for the process with this name in `/proc`.
pub fn cpu_ms_of(process: impl Display) -> u64 {
    // Linux reports CPU time in ticks. There are 100 ticks per second on all common machines.
    const TICK_MS: u64 = 10;
    let stat = std::fs::read_to_string(format!("/proc/{process}/stat")).unwrap_or_default();
    // Skip the process name, which may contain any character. `utime` and `stime` are the 12th and
    // 13th fields after the name.
    let fields = stat.rsplit_once(") ").map_or("", |(_, fields)| fields).split_whitespace();
    fields.skip(11).take(2).filter_map(|ticks| ticks.parse::<u64>().ok()).sum::<u64>() * TICK_MS
}

/// The resident memory of this process, or 0 if it is unavailable.
pub(crate) fn resident_bytes() -> u64 {
    MemoryUse::of("self").resident
}

/// A process's memory, in bytes.
#[derive(Clone, Copy, Debug, Default)]
pub struct MemoryUse {
    pub(crate) resident: u64,
    /// The anonymous resident memory. It excludes the executable's pages, which processes share.
    pub anonymous: u64,
    /// The writable mappings, resident or not.
    pub mapped: u64,
}

impl MemoryUse {
    /// Reads the memory of the process with this name in `/proc`. It is 0 if it is unavailable.
    pub fn of(process: impl Display) -> Self {
        let statm = std::fs::read_to_string(format!("/proc/{process}/statm")).unwrap_or_default();
        let field = |at| {
            let pages = statm.split_whitespace().nth(at).and_then(|it| it.parse::<u64>().ok());
            pages.unwrap_or(0) * rustix::param::page_size() as u64
        };
        Self { resident: field(1), anonymous: field(1).saturating_sub(field(2)), mapped: field(5) }
    }
}
