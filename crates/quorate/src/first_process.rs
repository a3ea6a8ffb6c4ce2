//! Acts as the init process of a container, as `tini` does.
//!
//! Process 1 gets only the signals that it handles, and becomes the parent of all orphans. So the
//! command runs in a child. Process 1 forwards signals to it, reaps orphans, and exits with it.

#![expect(unsafe_code, reason = "rustix has neither `fork` nor `sigwaitinfo`")]

use std::os::unix::process::CommandExt;
use std::process::{Command, ExitCode};
use std::{env, io, mem, ptr};

use libc::{SIGCHLD, SIGHUP, SIGINT, SIGQUIT, SIGTERM, SIGUSR1, SIGUSR2, sigset_t};
use quorate_cli::failure::{Failure, Kind};
use quorate_cli::process::{kernel_pid, send};
use rustix::process::{Signal, WaitOptions, wait};

/// The program name of process 1. Its only argument is the id of the command's process.
const NAME: &str = "quorate-supervisor";

/// If this is process 1, forks a child to run the command, and returns the command's exit code. Returns
/// `None` in the process that must run the command. This must be called before any thread is started.
pub(crate) fn supervise_if_first() -> Option<ExitCode> {
    if std::process::id() != 1 {
        return None;
    }
    let (signals, former_mask) = block_signals();
    if env::args_os().next().is_some_and(|it| it == NAME) {
        return Some(supervise(env::args().nth(1)?.parse().ok()?, &signals));
    }
    // SAFETY: the process has one thread, so the child inherits no held lock.
    match u32::try_from(unsafe { libc::fork() }) {
        Ok(0) => {
            // SAFETY: the call only reads the set.
            unsafe {
                libc::sigprocmask(libc::SIG_SETMASK, &raw const former_mask, ptr::null_mut())
            };
            None
        }
        Ok(command) => {
            // Re-execute with a neutral command line, because the original may contain a token that tasks
            // could read in `/proc`. Blocked signals stay pending across `exec`. If `/proc` is not mounted,
            // there is nothing to hide.
            if let Ok(program) = env::current_exe() {
                _ = Command::new(program).arg0(NAME).arg(command.to_string()).exec();
            }
            Some(supervise(command, &signals))
        }
        Err(_) => {
            let (error, help) = (io::Error::last_os_error(), "raise the container's limits");
            Some(Failure::new(Kind::Config, "start the command", error, help).report())
        }
    }
}

/// Returns the signals that are blocked for [`supervise`], and the former mask.
fn block_signals() -> (sigset_t, sigset_t) {
    // SAFETY: a set is plain data, and the calls write only to these two.
    unsafe {
        let (mut signals, mut former_mask) = (mem::zeroed(), mem::zeroed());
        libc::sigemptyset(&raw mut signals);
        for signal in [SIGCHLD, SIGHUP, SIGINT, SIGQUIT, SIGTERM, SIGUSR1, SIGUSR2] {
            libc::sigaddset(&raw mut signals, signal);
        }
        // If SIGCHLD were inherited as ignored, the kernel would discard the command's exit code.
        libc::signal(SIGCHLD, libc::SIG_DFL);
        libc::sigprocmask(libc::SIG_BLOCK, &raw const signals, &raw mut former_mask);
        (signals, former_mask)
    }
}

fn supervise(command: u32, signals: &sigset_t) -> ExitCode {
    loop {
        while let Ok(Some((pid, status))) = wait(WaitOptions::NOHANG) {
            if Some(pid) == kernel_pid(command) {
                let code = status.exit_status().or(status.terminating_signal().map(|it| 128 + it));
                return code.map_or(ExitCode::FAILURE, |code| ExitCode::from(code as u8));
            }
        }
        // SAFETY: `siginfo_t` is plain data, and the call writes only to it.
        let (signal, origin) = unsafe {
            let mut info: libc::siginfo_t = mem::zeroed();
            (libc::sigwaitinfo(signals, &raw mut info), info.si_code)
        };
        // A terminal sends Ctrl-C to both processes, and the command must get it only once.
        if origin == libc::SI_USER
            && let Some(signal) = Signal::from_named_raw(signal)
        {
            send(command, signal);
        }
    }
}
