//! Detects the resources that are available to a process: memory, file descriptors and disk space.

use std::fmt;
use std::fs::read_to_string;
use std::path::{Path, PathBuf};

/// The address space that holds no data: the program, thread stacks and the unused ends of heaps.
const ADDRESS_SPACE_UNUSABLE: u64 = 384 << 20;

/// The resources that a node and its child processes share.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Resources {
    /// The memory.
    pub memory_bytes: u64,
    /// Which limit decided `memory_bytes`.
    pub memory_source: MemorySource,
    /// The hard limit on open files.
    pub descriptors: usize,
    /// The size of the file system that holds the data directory, if it is known.
    pub disk_bytes: Option<u64>,
}

/// A limit on memory.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum MemorySource {
    /// The host's memory.
    Host,
    /// The limit of the process's cgroup, or of one above it.
    Cgroup,
    /// `RLIMIT_AS`.
    AddressSpace,
    /// `RLIMIT_DATA`.
    Data,
    /// The node's configuration.
    Configuration,
}

impl fmt::Display for MemorySource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Host => "the host's memory",
            Self::Cgroup => "the cgroup's limit",
            Self::AddressSpace => "the limit on address space (`ulimit -v`)",
            Self::Data => "the limit on data (`ulimit -d`)",
            Self::Configuration => "`memory_bytes` of `[budget]`",
        })
    }
}

impl Resources {
    /// Detects the resources of a process, by default this one. The process shares its host and its cgroup
    /// with `nodes_per_host - 1` other nodes.
    pub fn read(pid: Option<u32>, data_dir: &Path, nodes_per_host: u64) -> Self {
        let process = pid.map_or("/proc/self".into(), |pid| format!("/proc/{pid}"));
        let file = |name: &str| read_to_string(format!("{process}/{name}")).unwrap_or_default();
        let limits = file("limits");
        let host = rustix::system::sysinfo();
        let host = (host.totalram as u64).saturating_mul(host.mem_unit.into());
        let cgroup =
            cgroup_limit(&file("cgroup"), &file("mountinfo"), |it| read_to_string(it).ok());
        let (memory_bytes, memory_source) = least_memory(host, cgroup, &limits, nodes_per_host);
        let descriptors = rlimit(&limits, "Max open files", HARD)
            .or(rustix::process::getrlimit(rustix::process::Resource::Nofile).maximum);
        let disk = data_dir.ancestors().find_map(|path| rustix::fs::statvfs(path).ok());
        Self {
            memory_bytes,
            memory_source,
            descriptors: descriptors.unwrap_or(u64::MAX).min(u32::MAX.into()) as usize,
            disk_bytes: disk.map(|disk| disk.f_blocks.saturating_mul(disk.f_frsize)),
        }
    }
}

fn least_memory(host: u64, cgroup: Option<u64>, limits: &str, nodes: u64) -> (u64, MemorySource) {
    let usable = |space: u64| space.saturating_sub(ADDRESS_SPACE_UNUSABLE).max(space / 3);
    let others = [
        (cgroup.map(|bytes| bytes / nodes.max(1)), MemorySource::Cgroup),
        (rlimit(limits, "Max address space", SOFT).map(usable), MemorySource::AddressSpace),
        (rlimit(limits, "Max data size", SOFT), MemorySource::Data),
    ];
    let others = others.into_iter().filter_map(|(bytes, source)| Some((bytes?, source)));
    others.fold((host / nodes.max(1), MemorySource::Host), |least, other| {
        if other.0 < least.0 { other } else { least }
    })
}

/// The columns of `/proc/PID/limits`, after the name.
const SOFT: usize = 0;
const HARD: usize = 1;

/// Returns `None` for `unlimited`.
fn rlimit(limits: &str, name: &str, column: usize) -> Option<u64> {
    let line = limits.lines().find_map(|line| line.strip_prefix(name))?;
    line.split_whitespace().nth(column)?.parse().ok()
}

/// The least memory limit of a process's cgroup and of those above it, in either version of
/// cgroups. The texts are those of `/proc/PID/cgroup` and `/proc/PID/mountinfo`.
fn cgroup_limit(
    cgroups: &str,
    mounts: &str,
    read: impl Fn(PathBuf) -> Option<String>,
) -> Option<u64> {
    let has_memory = |list: &str| list.split(',').any(|name| name == "memory");
    let of_mount = |line: &str| {
        let (mount, file_system) = line.split_once(" - ")?;
        let mut mount = mount.split(' ').skip(3);
        let mut file_system = file_system.split(' ');
        let root = mount.next()?;
        let point = Path::new(mount.next()?);
        let (is_v2, files): (_, &[&str]) = match (file_system.next()?, file_system.nth(1)?) {
            ("cgroup2", _) => (true, &["memory.max", "memory.high"]),
            ("cgroup", options) if has_memory(options) => (false, &["memory.limit_in_bytes"]),
            _ => return None,
        };
        let own = cgroups.lines().find_map(|line| {
            let (controllers, path) = line.split_once(':')?.1.split_once(':')?;
            (if is_v2 { controllers.is_empty() } else { has_memory(controllers) }).then_some(path)
        })?;
        // A container sees only its own part of the hierarchy.
        let own = point.join(Path::new(own).strip_prefix(root).unwrap_or(Path::new("")));
        let groups = own.ancestors().take_while(|group| group.starts_with(point));
        let paths = groups.flat_map(|group| files.iter().map(move |file| group.join(file)));
        paths.filter_map(|path| read(path)?.trim().parse::<u64>().ok()).min()
    };
    mounts.lines().filter_map(of_mount).min()
}

#[cfg(test)]
mod tests {
    use super::*;

    const V2: &str = "30 23 0:26 / /cg rw,nosuid shared:4 - cgroup2 cgroup2 rw,nsdelegate";

    fn limit(cgroups: &str, mounts: &str, files: &[(&str, &str)]) -> Option<u64> {
        cgroup_limit(cgroups, mounts, |path| {
            files.iter().find(|(name, _)| path == Path::new(name)).map(|it| it.1.to_owned())
        })
    }

    #[test]
    fn the_least_limit_up_the_hierarchy_counts() {
        let files = [
            ("/cg/a/b/memory.max", "max\n"),
            ("/cg/a/memory.max", "500\n"),
            ("/cg/memory.max", "900\n"),
            ("/cg/other/memory.max", "1\n"),
        ];
        assert_eq!(limit("0::/a/b\n", V2, &files), Some(500));
        assert_eq!(limit("0::/\n", V2, &files), Some(900));
        assert_eq!(limit("0::/a/b\n", V2, &files[..1]), None);
    }

    #[test]
    fn a_container_finds_its_limit_in_version_1() {
        let mounts = "1 2 0:3 /docker/x /cg/cpu ro - cgroup cgroup rw,cpu\n\
                      1 2 0:4 /docker/x /cg/memory ro - cgroup cgroup rw,memory";
        let files = [("/cg/memory/memory.limit_in_bytes", "700\n")];
        assert_eq!(limit("5:cpu:/y\n4:memory:/docker/x\n0::/\n", mounts, &files), Some(700));
    }

    #[test]
    fn nodes_share_their_host_and_cgroup_but_not_their_rlimits() {
        let data = "Max data size    500    unlimited    bytes\n\
                    Max address space    unlimited    unlimited    bytes\n";
        assert_eq!(least_memory(9_000, None, "", 3), (3_000, MemorySource::Host));
        assert_eq!(least_memory(9_000, Some(1_200), data, 3), (400, MemorySource::Cgroup));
        assert_eq!(least_memory(9_000, None, data, 3), (500, MemorySource::Data));
        let space = format!("Max address space    {0}    {0}    bytes\n", 900 << 20);
        assert_eq!(least_memory(1 << 40, None, &space, 1), (516 << 20, MemorySource::AddressSpace));
    }
}
