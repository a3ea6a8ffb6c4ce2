//! The keeper is the parent process of a command that runs under a lock. It is a subreaper, so it adopts the
//! command's orphans and can find all descendants, even those that have left the process group. It exits
//! after the last of them.
//!
//! The keeper reads the lock's expiry time from its socket to `quorate`. It may answer with one byte:
//! [`OTHERS_RUN`], or the errno that kept the command from starting.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::io::{self, ErrorKind, Read, Write};
use std::os::fd::{FromRawFd, RawFd};
use std::os::unix::net::UnixStream;
use std::process::{Command, ExitCode};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use rustix::io::{Errno, FdFlags, fcntl_setfd};
use rustix::process::{Signal, WaitOptions, getpid, set_child_subreaper, setsid, wait};

use super::POLL;
use super::term::{GRACE_MAX, Moment};
use crate::process::{kernel_pid, send};

/// The program name under which the binary is a keeper.
pub(super) const NAME: &str = "quorate-lock-keeper";

/// The command has exited, but not all of its descendants.
pub(super) const OTHERS_RUN: u8 = 0;

// The exit codes.
pub(super) const SUCCEEDED: u8 = 0;
const FAILED: u8 = 1;
pub(super) const TERM_ENDED: u8 = 2;

/// If this process was started as a keeper, runs its command and returns the exit code.
pub fn run_if_keeper() -> Option<ExitCode> {
    if std::env::args_os().next()? != NAME {
        return None;
    }
    let words = Vec::from_iter(std::env::args_os());
    let [_, link, grace_ms, program, arguments @ ..] = &words[..] else { return None };
    let grace = Duration::from_millis(grace_ms.to_str()?.parse().ok()?);
    let link: RawFd = link.to_str()?.parse().ok()?;
    #[expect(unsafe_code, reason = "no safe interface takes over an inherited descriptor")]
    // SAFETY: the parent has left this descriptor open, and nothing else in this process owns it.
    let mut link = unsafe { UnixStream::from_raw_fd(link) };
    Some(ExitCode::from(keep(&mut link, grace, program, arguments).unwrap_or_else(|error| {
        let code = error.raw_os_error().unwrap_or(Errno::INVAL.raw_os_error());
        _ = link.write_all(&[code as u8]);
        FAILED
    })))
}

/// Fails only before the command has started.
fn keep(
    link: &mut UnixStream,
    grace: Duration,
    program: &OsString,
    arguments: &[OsString],
) -> io::Result<u8> {
    fcntl_setfd(&*link, FdFlags::CLOEXEC)?;
    link.set_nonblocking(true)?;
    set_child_subreaper(Some(getpid()))?;
    let caught = Arc::new(AtomicUsize::new(0));
    for signal in [Signal::INT, Signal::TERM].map(Signal::as_raw) {
        signal_hook::flag::register_usize(signal, caught.clone(), signal as usize)?;
    }
    let mut end = Moment::PAST;
    if !read_ends(link, &mut end) || Moment::now().after(grace) >= end {
        return Ok(TERM_ENDED);
    }
    let command = kernel_pid(Command::new(program).args(arguments).spawn()?.id());
    // Start a new session, because a signal to the command's process group must neither kill nor stop the
    // keeper. A new group in the same session would not be enough. Under a daemon, the command's exit would
    // orphan the original group, and the kernel sends SIGHUP to an orphaned group that contains a stopped
    // process.
    _ = setsid();

    let mut code = FAILED;
    let mut is_term_over = false;
    let mut kill_at = None;
    loop {
        let mut has_exited = false;
        loop {
            match wait(WaitOptions::NOHANG) {
                Ok(Some((pid, status))) if Some(pid) == command => {
                    has_exited = true;
                    code = if status.exit_status() == Some(0) { SUCCEEDED } else { FAILED };
                }
                Ok(Some(_)) | Err(Errno::INTR) => {}
                Ok(None) => break,
                Err(_) => return Ok(if is_term_over { TERM_ENDED } else { code }),
            }
        }
        if has_exited && kill_at.is_none() {
            _ = link.write_all(&[OTHERS_RUN]);
        }

        let is_linked = read_ends(link, &mut end);
        let now = Moment::now();
        is_term_over |= now.after(grace) >= end;
        if now >= end || kill_at.is_some_and(|at| now >= at) {
            kill_descendants();
            return Ok(if is_term_over { TERM_ENDED } else { FAILED });
        }
        let signal = match Signal::from_named_raw(caught.load(Ordering::Relaxed) as i32) {
            _ if kill_at.is_some() => None,
            None if is_term_over => Some(Signal::INT),
            None if !is_linked => Some(Signal::TERM),
            signal => signal,
        };
        if let Some(signal) = signal {
            // Only a command that handles the signal itself can still succeed.
            code = FAILED;
            kill_at = Some(now.after(GRACE_MAX));
            signal_descendants(signal);
        }
        std::thread::sleep(POLL);
    }
}

/// Reads all messages that have arrived. Returns whether the link is open.
fn read_ends(link: &mut UnixStream, end: &mut Moment) -> bool {
    let mut bytes = [0; 8];
    loop {
        match link.read_exact(&mut bytes) {
            Ok(()) => *end = Moment::from_bytes(bytes),
            Err(error) => return error.kind() == ErrorKind::WouldBlock,
        }
    }
}

/// Kills descendants until none is left. This takes several rounds, because a process may fork before it is
/// killed.
pub(super) fn kill_descendants() {
    loop {
        signal_descendants(Signal::KILL);
        loop {
            match wait(WaitOptions::NOHANG) {
                Ok(Some(_)) | Err(Errno::INTR) => {}
                Ok(None) => break,
                Err(_) => return,
            }
        }
        std::thread::sleep(POLL / 4);
    }
}

/// Signals parents before their children, so that a script does not go on to its next command.
fn signal_descendants(signal: Signal) {
    let mut children = BTreeMap::<u32, Vec<u32>>::new();
    for entry in std::fs::read_dir("/proc").into_iter().flatten().flatten() {
        let Some(pid) = entry.file_name().to_str().and_then(|it| it.parse().ok()) else { continue };
        if let Some(parent) = parent_of(pid) {
            children.entry(parent).or_default().push(pid);
        }
    }
    let mut pending = children.remove(&std::process::id()).unwrap_or_default();
    while let Some(pid) = pending.pop() {
        send(pid, signal);
        pending.extend(children.remove(&pid).unwrap_or_default());
    }
}

/// The parent's id is the second field after the process's name, which may hold any bytes.
fn parent_of(pid: u32) -> Option<u32> {
    let stat = std::fs::read(format!("/proc/{pid}/stat")).ok()?;
    String::from_utf8_lossy(&stat).rsplit_once(") ")?.1.split(' ').nth(1)?.parse().ok()
}
