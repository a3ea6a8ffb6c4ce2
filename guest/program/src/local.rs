//! Code shared by the commands that run a guest without a node.

use std::env::var_os;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use rustix::time::{ClockId, clock_gettime};

pub(crate) type Outcome = Result<ExitCode, Box<dyn std::error::Error>>;

pub(crate) fn read(path: &Path) -> Result<Vec<u8>, String> {
    std::fs::read(path).map_err(|error| format!("cannot read {}: {error}", path.display()))
}

/// Where compiled modules are kept.
pub(crate) fn cache() -> Option<PathBuf> {
    let below =
        |name, rest| Some(Path::new(&var_os(name).filter(|path| !path.is_empty())?).join(rest));
    below("QUORATE_GUEST_CACHE", "")
        .or_else(|| below("XDG_CACHE_HOME", "quorate-guest"))
        .or_else(|| below("HOME", ".cache/quorate-guest"))
}

/// Ends the process if the guest computes for too long. Unlike the engine's fuel or epochs, the
/// watchdog does not slow the guest down.
pub(crate) struct Watchdog(Arc<AtomicBool>);

impl Watchdog {
    pub(crate) fn start(limit_seconds: u64) -> Self {
        let progress = Arc::new(AtomicBool::new(false));
        let watchdog = Self(progress.clone());
        std::thread::spawn(move || {
            let mut since = cpu_time();
            while (cpu_time() - since).as_secs() < limit_seconds {
                std::thread::sleep(Duration::from_millis(250));
                if progress.swap(false, Ordering::Relaxed) {
                    since = cpu_time();
                }
            }
            eprintln!(
                "error: the guest computed for {limit_seconds} s without waiting, reading or answering, and may be in an endless \
                 loop. Raise --cpu if it needs longer"
            );
            std::process::exit(1);
        });
        watchdog
    }

    pub(crate) fn note_progress(&self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

fn cpu_time() -> Duration {
    clock_gettime(ClockId::ProcessCPUTime).try_into().unwrap_or_default()
}
