//! Decides which processes a task may signal, limit and schedule: its own.
//!
//! With systemd's `ProtectProc`, Landlock hides the node in `/proc`. A process that is missing from `/proc`
//! must therefore not be assumed to be nonexistent.

use std::fs;

use rustix::io::Errno;
use rustix::process::getpid;

/// The processes that a system call acts on. The id 0 stands for the caller's.
#[derive(Clone, Copy, Debug)]
pub(super) enum Processes {
    /// A process, or a thread.
    One(i32),
    Group(i32),
    /// All processes of a user.
    All,
}

impl Processes {
    /// The meaning of the first argument of `kill`.
    pub(super) fn of_signal(target: i32) -> Self {
        match target {
            -1 => Self::All,
            ..0 => Self::Group(target.saturating_neg()),
            _ => Self::One(target),
        }
    }

    /// Fails unless they belong to the task. A group has either only the task's processes or none,
    /// because a task cannot join another group.
    pub(super) fn check_own(self) -> Result<(), Errno> {
        match self {
            Self::One(0) | Self::Group(0) => Ok(()),
            Self::One(id) | Self::Group(id) if is_own(id) => Ok(()),
            Self::One(id) if group_of(id).is_none() => Err(Errno::SRCH),
            Self::Group(group) => {
                let member = visible().find(|id| group_of(*id) == Some(group));
                if is_own(member.ok_or(Errno::SRCH)?) { Ok(()) } else { Err(Errno::PERM) }
            }
            Self::One(_) | Self::All => Err(Errno::PERM),
        }
    }
}

fn visible() -> impl Iterator<Item = i32> {
    let entries = fs::read_dir("/proc").into_iter().flatten().flatten();
    entries.filter_map(|entry| entry.file_name().to_str()?.parse().ok())
}

/// The group's id is 0 if its leader is outside this process's namespace.
fn group_of(process: i32) -> Option<i32> {
    #[expect(unsafe_code, reason = "rustix takes every group's id for positive")]
    // SAFETY: the call takes only a number.
    let group = unsafe { libc::getpgid(process) };
    (group >= 0).then_some(group)
}

/// Whether a process or thread is this process, or descends from it.
fn is_own(mut process: i32) -> bool {
    let task = getpid().as_raw_nonzero().get();
    let field = |status: &str, name: &str| {
        status.lines().find_map(|it| it.strip_prefix(name)?.trim().parse().ok())
    };
    while let Ok(status) = fs::read_to_string(format!("/proc/{process}/status")) {
        if field(&status, "Tgid:") == Some(task) {
            return true;
        }
        process = field(&status, "PPid:").unwrap_or(0);
    }
    false
}

#[cfg(test)]
mod tests {
    use std::os::unix::process::{CommandExt, parent_id};
    use std::process::{Command, Stdio};

    use super::Processes::{All, Group, One};
    use super::*;

    #[test]
    fn a_task_reaches_only_its_own_processes() {
        let mut child = Command::new("cat").stdin(Stdio::piped()).process_group(0).spawn().unwrap();
        let own = child.id() as i32;
        let parent = parent_id() as i32;
        for (processes, expected) in [
            (One(0), Ok(())),
            (One(own), Ok(())),
            (Group(own), Ok(())),
            (One(parent), Err(Errno::PERM)),
            (All, Err(Errno::PERM)),
            (One(i32::MAX), Err(Errno::SRCH)),
            (Group(i32::MAX), Err(Errno::SRCH)),
        ] {
            assert_eq!(processes.check_own(), expected, "{processes:?}");
        }
        child.wait().unwrap();
    }
}
