//! Finds out whether the kernel kills the node together with a task that exhausts the memory, as it
//! does in a Kubernetes container by default. Tasks must not borrow memory then.

use std::fs::read_to_string;
use std::path::{Path, PathBuf};

const HIERARCHY: &str = "/sys/fs/cgroup";

/// Whether the node's cgroup, or one above it, has `memory.oom.group` set.
pub(super) fn is_in_oom_group() -> bool {
    let cgroups = read_to_string("/proc/self/cgroup").unwrap_or_default();
    kills_together(&cgroups, |path| read_to_string(path).ok())
}

/// `cgroups` is the text of `/proc/PID/cgroup`. Only version 2 has the setting.
fn kills_together(cgroups: &str, read: impl Fn(PathBuf) -> Option<String>) -> bool {
    let own = cgroups.lines().find_map(|line| line.strip_prefix("0::/"));
    let mut groups = own.into_iter().flat_map(|own| Path::new(own).ancestors());
    groups.any(|group| {
        let setting = read(Path::new(HIERARCHY).join(group).join("memory.oom.group"));
        setting.is_some_and(|text| text.trim() == "1")
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_setting_counts_in_the_nodes_cgroup_and_above_it() {
        for (cgroups, set_in, expected) in [
            ("0::/\n", "/sys/fs/cgroup", true),
            ("0::/pod/node\n", "/sys/fs/cgroup/pod", true),
            ("0::/pod/node\n", "/sys/fs/cgroup/other", false),
            ("4:memory:/pod\n", "/sys/fs/cgroup/pod", false),
        ] {
            let read = |path: PathBuf| {
                Some(if path.parent() == Some(Path::new(set_in)) { "1\n" } else { "0\n" }.into())
            };
            assert_eq!(kills_together(cgroups, read), expected, "{cgroups} {set_in}");
        }
    }
}
