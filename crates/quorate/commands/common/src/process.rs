//! Signals to processes on this machine, and their resource usage.

use std::time::Duration;
use std::{fs, io};

use rustix::process::{Pid, Signal, kill_process};

/// Whether a process is running.
pub fn is_alive(pid: u32) -> bool {
    let Some(process) = i32::try_from(pid).ok().and_then(Pid::from_raw) else {
        return false;
    };
    // Check the process state too, because signalling a zombie succeeds even though it has exited.
    let state = fs::read_to_string(format!("/proc/{pid}/stat")).unwrap_or_default();
    let is_zombie = state.rsplit_once(") ").is_some_and(|(_, rest)| rest.starts_with('Z'));
    rustix::process::test_kill_process(process).is_ok() && !is_zombie
}

/// Sends SIGINT, which stops a node without transferring leadership. A transfer would be pointless,
/// because the whole cluster is shutting down.
pub fn interrupt(pid: u32) {
    send(pid, Signal::INT);
}

/// Sends a signal, and ignores a process that has exited.
pub fn send(pid: u32, signal: Signal) {
    if let Some(pid) = i32::try_from(pid).ok().and_then(Pid::from_raw) {
        let _ = kill_process(pid, signal);
    }
}

/// Returns the total user and system CPU time of the given processes. Processes that have exited
/// are ignored.
pub fn cpu_seconds(pids: &[u32]) -> f64 {
    pids.iter().filter_map(|pid| cpu_time(*pid).ok()).sum::<Duration>().as_secs_f64()
}

/// Returns a process's user and system CPU time, from fields 14 and 15 of `/proc/PID/stat`
/// (proc(5)). The second field may contain spaces, so fields are counted from its closing
/// parenthesis.
pub fn cpu_time(pid: u32) -> io::Result<Duration> {
    let stat = fs::read_to_string(format!("/proc/{pid}/stat"))?;
    let fields = stat.rsplit_once(") ").map_or("", |(_, fields)| fields).split(' ');
    let ticks: u64 = fields.skip(11).take(2).filter_map(|ticks| ticks.parse::<u64>().ok()).sum();
    Ok(Duration::from_secs_f64(ticks as f64 / rustix::param::clock_ticks_per_second() as f64))
}

/// Returns a process's resident memory in bytes, computed from the page count in the second field
/// of `/proc/PID/statm`.
pub fn resident_bytes(pid: u32) -> u64 {
    let statm = fs::read_to_string(format!("/proc/{pid}/statm")).unwrap_or_default();
    let pages = statm.split(' ').nth(1).and_then(|pages| pages.parse::<u64>().ok());
    pages.unwrap_or_default() * rustix::param::page_size() as u64
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cpu_time_and_resident_memory_of_a_process_can_be_read() {
        assert!(cpu_time(std::process::id()).is_ok());
        assert!(resident_bytes(std::process::id()) > 1 << 20);
        assert_eq!(resident_bytes(0), 0);
    }
}
