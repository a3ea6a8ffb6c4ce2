//! Keeps guests' processes, modules and descriptors within the service's share of the node.
//!
//! A guest's `--memory` is a maximum that most guests never reach, so it is not reserved. The node
//! measures the processes instead, and stops the largest one if they use too much together.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;
use std::{fs, io};

use quorate_runtime::budget::{Budgets, Meter, Share, Taken, Unit};

use crate::Config;

const MIB: u64 = 1 << 20;
/// The memory that must be free for a process to start.
const START_BYTES: u64 = 8 * MIB;
/// The node's descriptors for one process: its control socket, its handle and a link.
const PROCESS_DESCRIPTORS: u64 = 3;
/// The maximum number of external connections that have not sent their greeting yet.
const HANDSHAKES_MAX: u64 = 64;
/// The assumed rate at which a process can allocate memory. Processes are measured as often as it takes to
/// fill about a quarter of their memory at this rate.
const FILLED_BYTES_PER_MS: u64 = 2 * MIB;

pub(super) struct Budget {
    memory: Meter,
    by_process: RefCell<BTreeMap<u32, u64>>,
    /// The modules that the node itself has in memory during their upload.
    pub(super) modules: Meter,
    descriptors: Meter,
    pub(super) handshakes: Meter,
    pub(super) disk: Option<Meter>,
}

impl Budget {
    pub(super) fn new(budgets: &Budgets, service: &str, config: &Config) -> Self {
        let share = budgets.share(service);
        let (memory, modules) = memory_limits(share, config);
        let descriptors = share.descriptors as u64;
        let handshakes = HANDSHAKES_MAX.min(descriptors / 4).max(1);
        let of_processes = descriptors.saturating_sub(handshakes);
        let meter = |name, unit, limit| budgets.meter(service, name, unit, limit);
        Self {
            memory: meter("process_memory", Unit::Bytes, memory),
            by_process: RefCell::default(),
            modules: meter("module_memory", Unit::Bytes, modules),
            descriptors: meter("process_descriptors", Unit::Descriptors, of_processes),
            handshakes: meter("handshakes", Unit::Descriptors, handshakes),
            disk: share.disk_bytes.map(|limit| meter("disk", Unit::Bytes, limit)),
        }
    }

    /// Applies a new share of the node's memory.
    pub(super) fn set_share(&self, share: Share, config: &Config) {
        let (memory, modules) = memory_limits(share, config);
        self.memory.set_limit(memory);
        self.modules.set_limit(modules);
    }

    /// Checks that one more process fits, and takes the descriptors for it.
    pub(super) fn admit(&self) -> Result<Taken, String> {
        let used = self.memory.used();
        let limit = self.memory.limit();
        if used + START_BYTES > limit {
            self.memory.count_refusal();
            return Err(format!(
                "a guest's process needs {} MiB to start, guests use {} MiB, and \
                 `process_memory_bytes` of `[guests]` allows {} MiB",
                START_BYTES / MIB,
                used.div_ceil(MIB),
                limit / MIB
            ));
        }
        self.descriptors.try_take(PROCESS_DESCRIPTORS).ok_or_else(|| {
            self.descriptors.count_refusal();
            "guests use all that `descriptors` of `[budget.guests]` allows".into()
        })
    }

    /// How often to measure a process.
    pub(super) fn interval(&self) -> Duration {
        Duration::from_millis((self.memory.limit() / 4 / FILLED_BYTES_PER_MS).clamp(20, 500))
    }

    /// Starts to count a process's memory.
    pub(super) fn watch(&self, process: u32) -> Watched<'_> {
        Watched { budget: self, process }
    }

    fn change(&self, change: impl FnOnce(&mut BTreeMap<u32, u64>)) {
        let mut all = self.by_process.borrow_mut();
        change(&mut all);
        self.memory.set(all.values().sum());
    }
}

/// The memory of processes and of modules.
fn memory_limits(share: Share, config: &Config) -> (u64, u64) {
    let memory = share.memory_bytes.min(share.granted_bytes);
    let modules = (memory / 4).min(256 * MIB);
    let processes = config.process_memory_bytes.unwrap_or(memory - modules);
    (processes, config.module_memory_bytes.unwrap_or(modules))
}

/// A process whose memory counts until this is dropped.
pub(super) struct Watched<'a> {
    budget: &'a Budget,
    process: u32,
}

impl Watched<'_> {
    /// Measures the process. Returns an error if it must be stopped.
    pub(super) fn check(&self) -> Result<(), String> {
        let text = fs::read_to_string(format!("/proc/{}/statm", self.process)).unwrap_or_default();
        let pages: Vec<u64> = text.split(' ').filter_map(|word| word.parse().ok()).collect();
        let [_, resident, mapped, ..] = pages[..] else { return Ok(()) };
        self.record(resident.saturating_sub(mapped) * rustix::param::page_size() as u64)
    }

    fn record(&self, bytes: u64) -> Result<(), String> {
        let Budget { memory, by_process, .. } = self.budget;
        self.budget.change(|all| _ = all.insert(self.process, bytes));
        if memory.used() <= memory.limit() || by_process.borrow().values().any(|it| *it > bytes) {
            return Ok(());
        }
        memory.count_refusal();
        Err(format!(
            "its process was stopped: guests needed {} MiB of memory, of which it had {} MiB, and \
             `process_memory_bytes` of `[guests]` allows {} MiB",
            memory.used().div_ceil(MIB),
            bytes.div_ceil(MIB),
            memory.limit() / MIB
        ))
    }
}

impl Drop for Watched<'_> {
    fn drop(&mut self) {
        self.budget.change(|all| _ = all.remove(&self.process));
    }
}

/// Checks that a module fits beside the files of all guests. This blocks.
pub(super) fn check_disk(disk: &Meter, directory: &Path, module_bytes: u64) -> io::Result<()> {
    disk.set(size(directory));
    if disk.used() + module_bytes <= disk.limit() {
        return Ok(());
    }
    disk.count_refusal();
    Err(io::Error::other(format!(
        "guests use {} MiB, and `disk_bytes` of `[budget.guests]` allows {} MiB",
        disk.used().div_ceil(MIB),
        disk.limit() / MIB
    )))
}

fn size(path: &Path) -> u64 {
    match path.symlink_metadata() {
        Ok(file) if !file.is_dir() => file.len(),
        _ => fs::read_dir(path).into_iter().flatten().flatten().map(|it| size(&it.path())).sum(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn budget(memory_bytes: u64) -> Budget {
        let meter = |limit| Meter::unlisted("test", Unit::Bytes, limit);
        Budget {
            memory: meter(memory_bytes),
            by_process: RefCell::default(),
            modules: meter(MIB),
            descriptors: meter(2 * PROCESS_DESCRIPTORS),
            handshakes: meter(1),
            disk: None,
        }
    }

    #[test]
    fn the_largest_process_is_stopped_and_others_wait_until_it_has_gone() {
        let budget = budget(100 * MIB);
        let large = budget.watch(1);
        let small = budget.watch(2);
        assert_eq!((large.record(70 * MIB), small.record(40 * MIB)), (Ok(()), Ok(())));
        let named = "`process_memory_bytes` of `[guests]` allows 100 MiB";
        assert!(large.record(70 * MIB).unwrap_err().ends_with(named));
        assert!(budget.admit().unwrap_err().ends_with(named));
        drop(large);
        let _started = (budget.admit().unwrap(), budget.admit().unwrap());
        assert!(budget.admit().unwrap_err().contains("`descriptors`"));
    }

    #[test]
    fn a_real_process_is_measured() {
        assert!(budget(1).watch(std::process::id()).check().is_err());
        assert_eq!(budget(1 << 40).watch(std::process::id()).check(), Ok(()));
    }
}
