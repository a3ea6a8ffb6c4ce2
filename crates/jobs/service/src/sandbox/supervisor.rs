//! Decides the system calls that the filter holds back. A task may change the files that it may
//! write, and signal, limit and schedule its own processes.
//!
//! The kernel looks a path up again after the decision. That suffices against bugs, but a hostile
//! program could swap the path in between.

use std::ffi::OsString;
use std::fs::{self, File};
use std::io;
use std::os::fd::AsRawFd;
use std::os::unix::ffi::OsStringExt;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::mpsc;

use landlock::ABI;
use libc::c_long;
use rustix::fs::{Mode, OFlags};
use rustix::io::Errno;
use rustix::process::{getpid, set_child_subreaper};

use super::calls::{self, Rule, Target};
use super::filter::{self, Listener, Notification};
use super::processes::Processes;
use super::{Sandbox, TEMPORARY, real};

const PATH_BYTES_MAX: usize = 4096;

struct SyscallSupervisor {
    rules: Vec<(c_long, Rule)>,
    writable: Vec<PathBuf>,
    hidden: Vec<PathBuf>,
}

/// Filters the calling thread. The supervisor's thread starts first, so it is not filtered.
pub(super) fn start(sandbox: &Sandbox, landlock: ABI) -> io::Result<()> {
    if landlock == ABI::Unsupported {
        return Ok(());
    }
    // Orphans stay descendants of this process, which may then read their arguments.
    set_child_subreaper(Some(getpid()))?;
    let mut rules = calls::rules(landlock);
    if sandbox.port_rules.is_some() {
        rules.extend(calls::other_connections());
    }
    let supervisor = SyscallSupervisor {
        rules: rules.clone(),
        writable: real(&sandbox.writable),
        hidden: real(&sandbox.hidden),
    };
    let (sender, receiver) = mpsc::channel::<Listener>();
    std::thread::Builder::new().spawn(move || {
        let Ok(listener) = receiver.recv() else { return };
        // If the listener is closed, the calls fail.
        while let Ok(call) = listener.receive() {
            listener.answer(&call, supervisor.decide(&call));
        }
    })?;
    sender
        .send(filter::install(&rules)?)
        .map_err(|_| io::Error::other("the supervisor has stopped"))
}

impl SyscallSupervisor {
    fn decide(&self, call: &Notification) -> Result<(), Errno> {
        let rule = self.rules.iter().find(|(number, _)| *number == c_long::from(call.data.nr));
        let Some(&(_, Rule::Ask(target))) = rule else { return Err(Errno::NOSYS) };
        let [first, second, ..] = call.data.args.map(|argument| argument as i32);
        let caller = Caller(call.pid);
        let arguments = call.data.args;
        let file = match target {
            Target::Signalled => return Processes::of_signal(first).check_own(),
            Target::Process => return Processes::One(first).check_own(),
            Target::Group => return Processes::Group(second).check_own(),
            Target::Selected { process } => {
                let selected = match first.wrapping_sub(process) {
                    0 => Processes::One(second),
                    1 => Processes::Group(second),
                    _ => Processes::All,
                };
                return selected.check_own();
            }
            Target::Descriptor => caller.find(first, 0, true),
            Target::Path => caller.find(libc::AT_FDCWD, arguments[0], true),
            Target::Link => caller.find(libc::AT_FDCWD, arguments[0], false),
            Target::At { flags } => {
                let flags = flags.map_or(0, |at| arguments[at] as i32);
                caller.find(first, arguments[1], flags & libc::AT_SYMLINK_NOFOLLOW == 0)
            }
        };
        if self.may_change(&file?) { Ok(()) } else { Err(Errno::ACCESS) }
    }

    /// An attempt's folder is inside the hidden data directory, and a hidden path may be inside
    /// `/tmp`. The folders above a hidden path are protected too.
    fn may_change(&self, file: &Path) -> bool {
        let is_private = |folder: &Path| {
            self.hidden
                .iter()
                .any(|it| it.starts_with(folder) && (file.starts_with(it) || it.starts_with(file)))
        };
        let is_shared = TEMPORARY.iter().any(|folder| file == Path::new(folder));
        // Pipes, sockets and files in memory have no place in the file system.
        let is_anonymous =
            !file.is_absolute() || file.as_os_str().as_encoded_bytes().starts_with(b"/memfd:");
        is_anonymous
            || (!is_shared
                && self.writable.iter().any(|it| file.starts_with(it) && !is_private(it)))
    }
}

/// The thread that made a call.
struct Caller(u32);

impl Caller {
    /// The real path of the file that the caller means. If its path is null or empty, that is the
    /// file of the descriptor.
    fn find(&self, folder: i32, path_address: u64, follows: bool) -> Result<PathBuf, Errno> {
        let own = PathBuf::from(format!("/proc/{}", self.0));
        let folder = if folder == libc::AT_FDCWD {
            own.join("cwd")
        } else {
            own.join(format!("fd/{folder}"))
        };
        let path = if path_address == 0 {
            PathBuf::new()
        } else {
            read_path(&own, path_address).ok_or(Errno::PERM)?
        };
        if path.as_os_str().is_empty() {
            return fs::read_link(folder).map_err(|_| Errno::BADF);
        }
        // For the supervisor, these names would lead to its own descriptors.
        let aliases = [
            ("/proc/self", own.clone()),
            ("/proc/thread-self", own.clone()),
            ("/dev/fd", own.join("fd")),
        ];
        let aliased = aliases
            .iter()
            .find_map(|(name, meant)| Some(meant.join(path.strip_prefix(name).ok()?)));
        let flags = OFlags::PATH
            | OFlags::CLOEXEC
            | if follows { OFlags::empty() } else { OFlags::NOFOLLOW };
        let file =
            rustix::fs::open(aliased.unwrap_or_else(|| folder.join(path)), flags, Mode::empty())?;
        fs::read_link(format!("/proc/self/fd/{}", file.as_raw_fd())).map_err(|_| Errno::PERM)
    }
}

fn read_path(process: &Path, address: u64) -> Option<PathBuf> {
    let mut bytes = vec![0; PATH_BYTES_MAX];
    // The read ends early at memory that is not mapped.
    let count = File::open(process.join("mem")).ok()?.read_at(&mut bytes, address).ok()?;
    bytes.truncate(bytes[..count].iter().position(|byte| *byte == 0)?);
    Some(OsString::from_vec(bytes).into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_task_may_change_only_what_it_may_write() {
        let paths = |all: &[&str]| all.iter().map(PathBuf::from).collect();
        let writable = paths(&["/tmp", "/tmp/up/n1/jobs/7"]);
        let hidden = paths(&["/tmp/up/n1", "/etc/key"]);
        let supervisor = SyscallSupervisor { rules: Vec::new(), writable, hidden };
        for file in ["/tmp/mine", "/tmp/up/n1/jobs/7/work/a", "/tmp/up/n10", "pipe:[7]"] {
            assert!(supervisor.may_change(Path::new(file)), "{file}");
        }
        for file in [
            "/tmp",
            "/tmp/up",
            "/tmp/up/n1",
            "/tmp/up/n1/log/1",
            "/tmp/up/n1/jobs/8",
            "/etc/passwd",
        ] {
            assert!(!supervisor.may_change(Path::new(file)), "{file}");
        }
    }
}
