//! Decides which users' nodes a command may use by default. A node's folder determines where requests are
//! sent, including files, passwords and backups. Another person's node is therefore never chosen.

use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::process::Command;

use super::processes::Process;
use crate::cluster::NODE_CONFIG;

const ROOT: u32 = 0;
/// Debian and Red Hat give lower ids to system accounts.
const FIRST_USER_ID: u32 = 1_000;

/// The user who runs the command.
pub(super) struct Caller {
    user: u32,
    /// The user who has become root with sudo.
    sudo_user: Option<u32>,
}

/// The ownership and permissions of one directory on a path.
struct Step {
    owner: u32,
    is_world_writable: bool,
    holds_node: bool,
}

impl Caller {
    pub(super) fn current() -> Self {
        let user = rustix::process::geteuid().as_raw();
        let sudo_user = std::env::var("SUDO_UID").ok().and_then(|it| it.parse().ok());
        Self { user, sudo_user: if user == ROOT { sudo_user } else { None } }
    }

    fn is_own(&self, user: u32) -> bool {
        [Some(ROOT), Some(self.user), self.sudo_user].contains(&Some(user))
    }

    /// Whether the caller trusts a process, and the directory of its configuration.
    pub(super) fn trusts_process(&self, process: &Process) -> bool {
        let Ok(config) = process.config.canonicalize() else { return false };
        let directory = config.parent().unwrap_or(&config);
        let is_owner = directory.metadata().is_ok_and(|it| it.uid() == process.user);
        let is_service = || self.user == ROOT && is_service_account(process.user);
        process.config.is_absolute()
            && self.trusts(directory)
            && (is_owner || self.is_own(process.user) || is_service())
    }

    /// Whether the caller trusts what is in a directory, given by its canonical path.
    pub(super) fn trusts(&self, directory: &Path) -> bool {
        let step = |path: &Path| {
            let found = path.metadata().ok()?;
            let holds_node = path.join(NODE_CONFIG).exists();
            Some(Step {
                owner: found.uid(),
                is_world_writable: found.mode() & 0o002 != 0,
                holds_node,
            })
        };
        let steps: Option<Vec<_>> = directory.ancestors().map(step).collect();
        steps.is_some_and(|steps| self.trusts_path(&steps, is_service_account))
    }

    /// `steps` are a directory and its ancestors. Root also trusts a service account, but only in a directory
    /// that root has assigned to it. That excludes /tmp, and the task directories inside a node's directory.
    fn trusts_path(&self, steps: &[Step], is_service: impl Fn(u32) -> bool) -> bool {
        let Some((own, above)) = steps.split_first().filter(|(own, _)| !own.is_world_writable)
        else {
            return false;
        };
        if above.iter().any(|step| step.holds_node && step.owner == own.owner) {
            return false;
        }
        let (given, roots) =
            above.split_at(above.iter().take_while(|it| it.owner == own.owner).count());
        let is_given = roots.iter().all(|step| step.owner == ROOT)
            && given.iter().chain(roots.first()).all(|step| !step.is_world_writable);
        self.is_own(own.owner) || (self.user == ROOT && is_given && is_service(own.owner))
    }
}

/// Whether this is a system account, or one with which nobody can log in.
fn is_service_account(user: u32) -> bool {
    const NO_ENTRY: i32 = 2;
    let has_no_shell = || {
        let found = Command::new("getent").args(["passwd", &user.to_string()]).output().ok()?;
        let entry = found.stdout.trim_ascii_end();
        Some(
            found.status.code() == Some(NO_ENTRY)
                || entry.ends_with(b"/nologin")
                || entry.ends_with(b"/false"),
        )
    };
    user < FIRST_USER_ID || has_no_shell() == Some(true)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A path lists the owners of its directories. `+` marks one that all can write, and `*` a node's.
    #[test]
    fn only_own_nodes_and_those_that_root_has_set_up_are_trusted() {
        let id = |name: &str| {
            ["root", "service", "ann", "bob"].iter().position(|it| *it == name).unwrap() as u32
        };
        for (caller, sudo_user, path, expected) in [
            ("root", None, "root/root*", true),
            ("root", None, "root/root/service*", true),
            ("root", None, "root/service/service*", true),
            ("root", None, "root/root+/root/service*", true),
            ("root", None, "root/root+/service*", false),
            ("root", None, "root/root+*", false),
            ("root", None, "root/ann/service*", false),
            ("root", None, "root/service*/service/service*", false),
            ("root", None, "root/root/ann*", false),
            ("root", Some("ann"), "root/root/ann*", true),
            ("root", Some("bob"), "root/root/ann*", false),
            ("service", None, "root/root+/service*", true),
            ("service", None, "root/service*/service/service*", false),
            ("ann", None, "root/root/service*", false),
            ("ann", None, "root/root/bob*", false),
        ] {
            let step = |text: &str| Step {
                owner: id(text.trim_end_matches(['+', '*'])),
                is_world_writable: text.contains('+'),
                holds_node: text.contains('*'),
            };
            let steps: Vec<_> = path.rsplit('/').map(step).collect();
            let who = Caller { user: id(caller), sudo_user: sudo_user.map(id) };
            assert_eq!(
                who.trusts_path(&steps, |user| user == id("service")),
                expected,
                "{caller}: {path}"
            );
        }
    }
}
