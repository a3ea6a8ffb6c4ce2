//! The parent of a task's process. It stays outside the sandbox, so the task cannot stop it.
//!
//! ```text
//! node ── stdin ──▶ keeper ──▶ task process ──▶ the job's programs, and their daemons
//! ```
//!
//! When the task's process exits or the node closes stdin, the keeper kills every descendant, also
//! one that has left the process group. Then it ends as the task's process has ended.

#![expect(unsafe_code, reason = "no safe interface forks, or resets the action of a signal")]

use std::fs::{self, File};
use std::io::{self, Write};
use std::os::fd::{AsRawFd, OwnedFd};
use std::sync::mpsc;
use std::thread;

use rustix::io::retry_on_intr;
use rustix::process::{
    Pid, Signal, WaitId, WaitIdOptions, WaitOptions, WaitStatus, getpid, kill_process,
    kill_process_group, set_child_subreaper, set_parent_process_death_signal, setpgid, waitid,
    waitpid,
};

/// Forks, and returns only in the task's process. The caller must have no other thread. With
/// `passes_stdin`, the keeper passes on what the node writes later.
pub(super) fn start(passes_stdin: bool) -> io::Result<()> {
    set_child_subreaper(Some(getpid()))?;
    // The task never gets the node's pipe. Through `/proc`, it could open that for writing, and so
    // hide its closing.
    let (task_stdin, passed): (OwnedFd, Box<dyn Write + Send>) = if passes_stdin {
        let (reader, writer) = io::pipe()?;
        (reader.into(), Box::new(writer))
    } else {
        (File::open("/dev/null")?.into(), Box::new(io::sink()))
    };
    // SAFETY: the process has one thread, so the child inherits no lock that is held.
    match checked(unsafe { libc::fork() }).map(Pid::from_raw)? {
        Some(task) => {
            drop(task_stdin);
            keep(task, passed)
        }
        None => detach(&task_stdin),
    }
}

fn checked(result: i32) -> io::Result<i32> {
    if result < 0 { Err(io::Error::last_os_error()) } else { Ok(result) }
}

fn detach(stdin: &OwnedFd) -> io::Result<()> {
    set_parent_process_death_signal(Some(Signal::KILL))?;
    setpgid(None, None)?;
    // SAFETY: both descriptors are open, and stdin stays open.
    checked(unsafe { libc::dup2(stdin.as_raw_fd(), libc::STDIN_FILENO) }).map(drop)
}

fn keep(task: Pid, passed: Box<dyn Write + Send>) -> ! {
    // Without threads, the task cannot be watched, so it is killed at once.
    _ = wait_for_the_end(task, passed);
    // The task's process has not been reaped, so no other process can have its id.
    _ = kill_process_group(task, Signal::KILL);
    let status = kill_and_reap(task);
    kill_orphans();
    if let Some(signal) = status.and_then(WaitStatus::terminating_signal) {
        // SAFETY: the calls take only numbers, and the default action runs no code of ours.
        unsafe {
            libc::signal(signal, libc::SIG_DFL);
            libc::raise(signal);
        }
    }
    std::process::exit(status.and_then(WaitStatus::exit_status).unwrap_or(1))
}

/// Waits until the task's process has exited, or the node has closed stdin or died.
fn wait_for_the_end(task: Pid, mut passed: Box<dyn Write + Send>) -> io::Result<()> {
    let (closed, end) = mpsc::channel();
    let exited = closed.clone();
    thread::Builder::new().spawn(move || {
        _ = io::copy(&mut io::stdin(), &mut passed);
        closed.send(())
    })?;
    thread::Builder::new().spawn(move || {
        let options = WaitIdOptions::EXITED | WaitIdOptions::NOWAIT;
        _ = retry_on_intr(|| waitid(WaitId::Pid(task), options));
        exited.send(())
    })?;
    end.recv().map_err(io::Error::other)
}

fn kill_and_reap(child: Pid) -> Option<WaitStatus> {
    _ = kill_process(child, Signal::KILL);
    let reaped = retry_on_intr(|| waitpid(Some(child), WaitOptions::empty()));
    reaped.ok().flatten().map(|(_, status)| status)
}

/// The children of a dead process become the keeper's, so each round kills one generation.
fn kill_orphans() {
    let list = format!("/proc/self/task/{}/children", getpid().as_raw_nonzero());
    loop {
        let text = fs::read_to_string(&list).unwrap_or_default();
        let orphans = text.split_whitespace().filter_map(|id| Pid::from_raw(id.parse().ok()?));
        let orphans: Vec<Pid> = orphans.collect();
        orphans.iter().for_each(|orphan| _ = kill_process(*orphan, Signal::KILL));
        if orphans.into_iter().filter_map(kill_and_reap).count() == 0 {
            return;
        }
    }
}
