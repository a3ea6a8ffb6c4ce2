//! The sandbox for task processes. A task process enters the sandbox before it runs any of the
//! job's code, and its child processes inherit the restrictions.
//!
//! Landlock rules grant access to whole directory trees and cannot exclude a path inside one. To
//! hide a path, the sandbox therefore grants access only to that path's siblings and to the
//! siblings of its ancestors.
//!
//! Landlock does not cover a file's mode, owner, times and attributes, or a process's limits and
//! scheduling. It covers truncation only from Linux 6.2, and signals only from 6.12. A seccomp filter
//! sends those system calls to a supervisor, which applies the same rules.

mod calls;
mod filter;
mod keeper;
mod ports;
mod processes;
mod readable;
mod supervisor;

use std::collections::HashSet;
use std::io::{self, Write};
use std::path::{Path, PathBuf};

use landlock::{
    ABI, Access, AccessFs, LandlockStatus, Ruleset, RulesetAttr, RulesetCreatedAttr, RulesetError,
    Scope, path_beneath_rules,
};
use quorate_jobs::task::TaskOrder;
use rustix::process::{Resource, Rlimit, setrlimit};
use rustix::thread::{CapabilitySet, CapabilitySets, capabilities, set_capabilities};
use serde::{Deserialize, Serialize};

pub(crate) use ports::ClosedPorts;
pub use ports::can_close_ports;
pub(crate) use readable::usual_paths;

/// Temporary directories that programs expect to be writable, regardless of TMPDIR. `mrjob` keeps a
/// lock file in `/tmp`, and Python's `multiprocessing` keeps its semaphores in `/dev/shm`.
const TEMPORARY: [&str; 2] = [TMP, "/dev/shm"];
const TMP: &str = "/tmp";
/// The devices that tasks may use. The rest of `/dev` is hidden, because the node's data could also
/// be read through a block device.
const DEVICES: [&str; 5] = ["/dev/null", "/dev/zero", "/dev/full", "/dev/random", "/dev/urandom"];

/// The paths that a task may access.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Sandbox {
    pub(super) hidden: Vec<PathBuf>,
    /// Paths that are readable, apart from what is hidden.
    pub(super) readable: Vec<PathBuf>,
    /// The job's files, which are readable although they are inside a hidden folder.
    pub(super) job_folder: Option<PathBuf>,
    pub(super) writable: Vec<PathBuf>,
    /// Those of `writable` in which a task can only create and write files.
    pub(super) write_only: Vec<PathBuf>,
    pub(super) allow_unconfined: bool,
    /// Whether jobs come from users who must not gain the node's rights. No gap is tolerated then.
    pub(super) is_strict: bool,
    /// Whether the admin ports must be closed, and the inherited rules that do so.
    pub(super) closes_ports: bool,
    pub(super) port_rules: Option<std::os::fd::RawFd>,
    /// Whether the process gets further orders on its stdin. Otherwise that is empty.
    pub(super) takes_more_orders: bool,
    /// Where the task finds the gates of the node's disks, before it is confined.
    pub(super) disk_gates: Option<String>,
}

/// What the node sends to a task process: the rules, whether the process may call `seccomp`, and
/// the work.
pub(super) type Instructions<Order> = (Sandbox, bool, Order);

/// Starts the line with which a task process tells the node what it cannot confine.
pub(super) const GAP: &str = "not confined: ";

/// Reads the task description from stdin and returns in a sandboxed child of this process. This
/// function must be called before any thread is started. The child and all its descendants are killed
/// when stdin is closed.
pub fn enter_task() -> io::Result<TaskOrder> {
    let mut line = String::new();
    io::stdin().read_line(&mut line)?;
    let (sandbox, may_filter, order): Instructions<TaskOrder> = serde_json::from_str(&line)?;
    setrlimit(Resource::Core, Rlimit { current: Some(0), maximum: Some(0) })?;
    sandbox.disk_gates.iter().for_each(|path| quorate_bulk::join_gates(path, true));
    keeper::start(sandbox.takes_more_orders)?;
    // Ignore errors, because some containers forbid changing the OOM score. The node still enforces
    // the memory limit.
    _ = std::fs::write("/proc/self/oom_score_adj", "1000");
    let landlock = sandbox.restrict().map_err(io::Error::other)?;
    if landlock == ABI::Unsupported && !sandbox.allow_unconfined {
        return Err(io::Error::other(
            "this kernel has no Landlock, so a task could read the node's data and secrets; \
             enable Landlock (Linux 5.19 or later), or set `allow_unconfined = true` in `[jobs]`",
        ));
    }
    sandbox.port_rules.map(ports::close).transpose()?;
    drop_capabilities()?;
    let filtered = if may_filter {
        supervisor::start(&sandbox, landlock)
    } else {
        Err(io::Error::other(
            "the service manager forbids it; add `seccomp` to the unit's `SystemCallFilter`",
        ))
    };
    let open_ports =
        (sandbox.closes_ports && sandbox.port_rules.is_none()).then(|| ports::GAP.into());
    if let Some(gap) = gap(landlock, filtered.err()).or(open_ports) {
        if sandbox.is_strict {
            return Err(io::Error::other(format!(
                "this cluster runs only confined tasks, but {gap}"
            )));
        }
        writeln!(io::stdout(), "{GAP}{gap}")?;
    }
    Ok(order)
}

/// Says what a task can do although it should not, and why.
fn gap(landlock: ABI, filter_error: Option<io::Error>) -> Option<String> {
    let open = match landlock {
        ABI::Unsupported => {
            return Some(
                "this kernel has no Landlock, so tasks can read and change all the node's files"
                    .into(),
            );
        }
        ABI::V1 | ABI::V2 => ", truncate them, and send signals to the node",
        ABI::V3 | ABI::V4 | ABI::V5 => ", and send signals to the node",
        _ => "",
    };
    let error = filter_error?;
    Some(format!(
        "tasks can change the modes, times and attributes of the node's files{open}, and they can change \
         the node's limits and priority: seccomp is unavailable: {error}"
    ))
}

/// Drops the process's capabilities. Landlock has set `no_new_privs`, so even root cannot regain
/// them by executing a program.
fn drop_capabilities() -> io::Result<()> {
    let none = CapabilitySet::empty();
    if capabilities(None)?.permitted != none {
        set_capabilities(
            None,
            CapabilitySets { effective: none, permitted: none, inheritable: none },
        )?;
    }
    Ok(())
}

impl Sandbox {
    /// The writable folders that contain a hidden path. A task can overwrite files in these
    /// folders, but cannot read the hidden files.
    pub(super) fn exposed(&self) -> Vec<PathBuf> {
        if self.is_strict {
            return Vec::new();
        }
        let hidden = real(&self.hidden);
        real(&self.writable).into_iter().filter(|folder| contains_any(folder, &hidden)).collect()
    }

    /// Returns the version of Landlock that is in force.
    fn restrict(&self) -> Result<ABI, RulesetError> {
        let all = AccessFs::from_all(ABI::V5);
        let read = AccessFs::from_read(ABI::V5);
        let create = AccessFs::MakeReg | AccessFs::WriteFile | AccessFs::Truncate;
        let hidden = [real(&self.hidden), vec!["/dev".into()]].concat();
        let (write_only, writable): (Vec<_>, Vec<_>) =
            real(&self.writable).into_iter().partition(|it| self.write_only.contains(it));
        let writable = writable.into_iter().flat_map(|folder| around(folder, &hidden));
        let writable: HashSet<_> = writable.chain(DEVICES.map(PathBuf::from)).collect();
        let is_visible = |path: &PathBuf| !hidden.iter().any(|it| path.starts_with(it));
        let readable = real(&self.readable).into_iter().filter(is_visible);
        let read_only = readable.flat_map(|path| around(path, &hidden));
        let rules = Ruleset::default()
            .handle_access(all)?
            .scope(Scope::Signal)?
            .create()?
            .add_rules(path_beneath_rules(["/"], AccessFs::ReadDir))?
            .add_rules(path_beneath_rules(read_only, read))?
            .add_rules(path_beneath_rules(&self.job_folder, read))?
            .add_rules(path_beneath_rules(&writable, all))?
            .add_rules(path_beneath_rules([write_only, self.exposed()].concat(), create))?;
        Ok(match rules.restrict_self()?.landlock {
            LandlockStatus::Available { effective_abi, .. } => effective_abi,
            _ => ABI::Unsupported,
        })
    }
}

/// The temporary directories that tasks share. In strict mode, a directory that contains a hidden path is
/// left out. If the node's data is there, its users' folders are likely to be there too.
pub(crate) fn temporary_folders(hidden: &[PathBuf], is_strict: bool) -> Vec<PathBuf> {
    let hidden = real(hidden);
    let mut folders = real(&TEMPORARY.map(PathBuf::from));
    folders.retain(|folder| !(is_strict && contains_any(folder, &hidden)));
    folders
}

/// `/tmp` holds other people's files, so tasks can read it only if the settings list it.
pub(crate) fn write_only_folders(listed: &[PathBuf]) -> Vec<PathBuf> {
    let mut folders = real(&[TMP.into()]);
    folders.retain(|folder| !real(listed).contains(folder));
    folders
}

/// Returns the paths that exist, with symbolic links resolved.
fn real(paths: &[PathBuf]) -> Vec<PathBuf> {
    paths.iter().filter_map(|path| path.canonicalize().ok()).collect()
}

fn contains_any(folder: &Path, paths: &[PathBuf]) -> bool {
    paths.iter().any(|path| path.starts_with(folder))
}

/// Returns the largest subtrees of `root` that contain no hidden path. Symbolic links are skipped,
/// because a rule for a link would apply to its target.
fn around(root: PathBuf, hidden: &[PathBuf]) -> Vec<PathBuf> {
    if hidden.contains(&root) {
        return Vec::new();
    }
    if !contains_any(&root, hidden) {
        return vec![root];
    }
    let entries = std::fs::read_dir(root).into_iter().flatten().flatten();
    let entries = entries.filter(|entry| entry.file_type().is_ok_and(|kind| !kind.is_symlink()));
    entries.flat_map(|entry| around(entry.path(), hidden)).collect()
}
