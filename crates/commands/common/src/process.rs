//! Signals to processes on this machine, their resource usage, and this process's async runtime.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use std::{fs, io};

use rustix::process::{Pid, Signal, kill_process, test_kill_process};

/// Whether a process is running.
pub fn is_alive(pid: u32) -> bool {
    // Check the process state too, because signalling a zombie succeeds even though it has exited.
    kernel_pid(pid).is_some_and(|pid| test_kill_process(pid).is_ok()) && state(pid) != Some('Z')
}

/// Returns the letter for a process's state (proc(5)). It follows the process name, which may
/// contain any character.
pub fn state(pid: u32) -> Option<char> {
    fs::read_to_string(format!("/proc/{pid}/stat")).ok()?.rsplit_once(") ")?.1.chars().next()
}

/// Converts a pid for system calls. Returns `None` if no process can have it.
pub fn kernel_pid(pid: u32) -> Option<Pid> {
    i32::try_from(pid).ok().and_then(Pid::from_raw)
}

/// Sends SIGINT, which stops a node without transferring leadership. A transfer would be pointless,
/// because the whole cluster is shutting down.
pub fn interrupt(pid: u32) {
    send(pid, Signal::INT);
}

/// Sends a signal, and ignores a process that has exited.
pub fn send(pid: u32, signal: Signal) {
    if let Some(pid) = kernel_pid(pid) {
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

/// Builds a single-threaded async runtime.
pub fn runtime() -> io::Result<tokio::runtime::Runtime> {
    tokio::runtime::Builder::new_current_thread().enable_all().build()
}

/// A flag that is set when this process is told to stop.
pub struct Stop(Arc<AtomicBool>);

impl Stop {
    /// Installs signal handlers that set the flag instead of terminating the process.
    pub fn install_handlers(signals: [i32; 2]) -> io::Result<Self> {
        let stop = Arc::new(AtomicBool::new(false));
        for signal in signals {
            signal_hook::flag::register(signal, stop.clone())?;
        }
        Ok(Self(stop))
    }

    /// Whether one of the signals has arrived.
    pub fn is_wanted(&self) -> bool {
        self.0.load(Ordering::Relaxed)
    }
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
