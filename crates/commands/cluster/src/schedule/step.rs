//! Ties a process of a scheduled backup to its node.

use std::convert::Infallible;
use std::ffi::OsString;
use std::io;
use std::os::unix::process::CommandExt;
use std::process::Command;

use clap::Args;
use quorate_cli::failure::{Failure, Kind};
use rustix::process::{Pid, Signal, getppid, set_parent_process_death_signal};

#[derive(Args)]
pub(super) struct Step {
    /// The node's process
    node_pid: i32,

    /// The arguments of `quorate backup`
    #[arg(last = true)]
    words: Vec<OsString>,
}

impl Step {
    /// Replaces this process by `quorate backup`. It returns only on failure.
    pub(super) fn run(&self) -> Failure {
        let Err(error) = self.become_backup();
        Failure::new(Kind::Refused, "start a scheduled backup", error, "the cluster tries again")
    }

    fn become_backup(&self) -> io::Result<Infallible> {
        set_parent_process_death_signal(Some(Signal::KILL))?;
        if Pid::as_raw(getppid()) != self.node_pid {
            return Err(io::Error::other("the node has exited"));
        }
        // If memory runs out, the OOM killer should choose the backup first. Errors are ignored, because some
        // containers forbid this.
        _ = std::fs::write("/proc/self/oom_score_adj", "1000");
        Err(Command::new("/proc/self/exe").arg0("quorate").arg("backup").args(&self.words).exec())
    }
}
