//! Measures an attempt's resource usage by sampling. Unlike cgroups, sampling needs no privileges.
//! Unlike `RLIMIT_AS`, it does not break runtimes that reserve a lot of address space.

use std::fs;
use std::path::Path;

use quorate_jobs::task::Assignment;

use super::definition;
use super::folders::{entries, size};
use super::setup::Setup;

/// The memory that an attempt gets if its job asks for more than a slot has. A configured
/// `task_memory_bytes` is the node's limit.
pub(super) fn extra_memory(setup: &Setup, work: &Assignment) -> Option<u64> {
    let asked = definition::memory_bytes(&work.definition, work.id.kind)?;
    let limits = setup.limits();
    let limit = if limits.is_task_memory_set {
        limits.task_memory_bytes
    } else {
        limits.asked_memory_bytes
    };
    Some(asked.min(limit)).filter(|bytes| *bytes > limits.slot_memory_bytes())
}

/// Returns an error message if the processes exceed the memory limit.
pub(super) fn check_memory(setup: &Setup, process: u32, extra: Option<u64>) -> Result<(), String> {
    let bytes = memory_bytes(process);
    let limits = setup.limits();
    let limit = limits.task_memory_bytes.max(extra.unwrap_or(0));
    if limits.is_task_memory_set {
        check("memory", bytes, limit)?;
    } else if bytes > limit && limit < limits.asked_memory_bytes {
        return Err(format!(
            "the task needed {} MiB of memory, and has {} MiB; ask for more with --memory, \
             mapreduce.map.memory.mb or mapreduce.reduce.memory.mb, or set `task_memory_bytes` of `[jobs]`",
            bytes.div_ceil(1 << 20),
            limit >> 20
        ));
    }
    setup.memory.record(process, bytes)
}

/// Returns an error message if adding `more` bytes to the folder's current size would exceed a disk
/// space limit.
pub(super) fn check_disk(setup: &Setup, folder: &Path, more: u64) -> Result<(), String> {
    let used = size(folder).saturating_add(more);
    check("disk", used, setup.limits().task_disk_bytes)?;
    // Tasks that use little disk space, including cleanup tasks, may continue on a nearly full
    // disk.
    if used > 1 << 20 { check_space(setup, folder, more) } else { Ok(()) }
}

/// Returns an error message if `more` bytes do not fit in the service's share or on the disk.
pub(super) fn check_space(setup: &Setup, folder: &Path, more: u64) -> Result<(), String> {
    if let Some(all) =
        setup.folders.measure().filter(|it| it.used().saturating_add(more) > it.limit())
    {
        all.count_refusal();
        return Err(format!(
            "the tasks of node {} use {} MiB of disk, and `disk_bytes` of `[budget.jobs]` allows {} MiB",
            setup.node.0,
            all.used().div_ceil(1 << 20),
            all.limit() >> 20
        ));
    }
    let free = rustix::fs::statvfs(folder).map_or(u64::MAX, |disk| disk.f_bavail * disk.f_frsize);
    if free.saturating_sub(more) < setup.free_bytes_min {
        return Err(format!(
            "the disk of node {} is nearly full, with {} MiB free",
            setup.node.0,
            free >> 20
        ));
    }
    Ok(())
}

fn check(what: &str, used: u64, limit: u64) -> Result<(), String> {
    if used <= limit {
        return Ok(());
    }
    let used = used.div_ceil(1 << 20);
    let limit = limit >> 20;
    Err(format!(
        "the task needed {used} MiB of {what}, and `task_{what}_bytes` of `[jobs]` allows {limit} MiB"
    ))
}

/// The resident memory of a keeper's descendants, excluding mapped files.
fn memory_bytes(keeper: u32) -> u64 {
    let mut processes = children(keeper.into());
    let mut pages = 0;
    while let Some(process) = processes.pop() {
        let sizes = numbers(Path::new(&format!("/proc/{process}/statm")));
        if let [_, resident, mapped, ..] = sizes[..] {
            pages += resident.saturating_sub(mapped);
        }
        processes.extend(children(process));
    }
    pages * rustix::param::page_size() as u64
}

fn children(process: u64) -> Vec<u64> {
    let threads = entries(Path::new(&format!("/proc/{process}/task")));
    threads.flat_map(|thread| numbers(&thread.path().join("children"))).collect()
}

/// Reads the numbers in a `/proc` file. The result is empty if the process has exited.
fn numbers(path: &Path) -> Vec<u64> {
    let text = fs::read_to_string(path).unwrap_or_default();
    text.split_whitespace().filter_map(|word| word.parse().ok()).collect()
}
