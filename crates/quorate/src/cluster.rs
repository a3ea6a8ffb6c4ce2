//! A cluster that runs on this machine. Its directory contains one subdirectory per node and a
//! `cluster.json` file that lists the nodes' pids and addresses.

pub(crate) mod ports;

use std::io::ErrorKind;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use quorate_server::{
    ClusterStatus, ETCD_PORT, MemberAddress, NodeStatus, ServeConfig, ZOOKEEPER_PORT,
    ZOOKEEPER_TLS_PORT, write_atomically,
};
use serde::{Deserialize, Serialize};

use crate::admin::{self, Address};
use crate::failure::{Failure, Kind};

/// The directory in which `quorate up` stores a cluster if `--dir` is not given.
pub(crate) const DEFAULT_DIRECTORY: &str = "quorate-data";

/// The contents of `cluster.json`.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct ClusterFile {
    pub(crate) nodes: Vec<NodeEntry>,
    /// The pid of `quorate up`, if it is running.
    #[serde(default)]
    pub(crate) up_pid: Option<u32>,
}

/// A node's entry in `cluster.json`.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct NodeEntry {
    pub(crate) id: u64,
    pub(crate) pid: u32,
    pub(crate) zookeeper: SocketAddr,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) zookeeper_tls: Option<SocketAddr>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) etcd: Option<SocketAddr>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) redis: Option<SocketAddr>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) sentinel: Option<SocketAddr>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) webhdfs: Option<SocketAddr>,
    pub(crate) admin: SocketAddr,
    pub(crate) member: SocketAddr,
    /// The address that `quorate guest edge` connects to.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) guests: Option<SocketAddr>,
    /// The address on which the node actually listens for other members. It is set when
    /// `quorate up --playground` runs a relay on the `member` address.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) member_listen: Option<SocketAddr>,
}

impl NodeEntry {
    /// Creates an entry with placeholder addresses, which `ports::Layout` fills in later.
    pub(crate) fn without_ports(id: u64) -> Self {
        let unset = ports::loopback(0);
        Self {
            id,
            pid: 0,
            zookeeper: unset,
            zookeeper_tls: None,
            etcd: None,
            redis: None,
            sentinel: None,
            webhdfs: None,
            admin: unset,
            member: unset,
            guests: None,
            member_listen: None,
        }
    }
}

impl ClusterFile {
    pub(crate) fn path(directory: &Path) -> PathBuf {
        directory.join("cluster.json")
    }

    /// Returns the directory given with `--dir`. Without that option, returns the default directory
    /// if it contains a cluster.
    pub(crate) fn locate(given: Option<&Path>) -> Option<&Path> {
        given.or_else(|| {
            Some(Path::new(DEFAULT_DIRECTORY)).filter(|default| Self::path(default).exists())
        })
    }

    pub(crate) fn read(directory: &Path) -> Result<Self, Failure> {
        let path = Self::path(directory);
        let what = format!("read {}", path.display());
        let text = std::fs::read(&path).map_err(|error| {
            Failure::new(
                Kind::Data,
                &what,
                error,
                "start a cluster with `quorate up --dir DIR` first",
            )
        })?;
        serde_json::from_slice(&text).map_err(|error| {
            Failure::new(
                Kind::BadInput,
                &what,
                error,
                "`quorate up` writes it again at its next start",
            )
        })
    }

    pub(crate) fn write(&self, directory: &Path) -> Result<(), Failure> {
        let path = Self::path(directory);
        let text = serde_json::to_vec_pretty(self).unwrap_or_default();
        write_atomically(&path, &text).map_err(|error| {
            let what = format!("write {}", path.display());
            Failure::new(
                Kind::Data,
                what,
                error,
                "is the directory writable, and is there free space?",
            )
        })
    }
}

/// The data directory of a node.
pub(crate) fn node_directory(directory: &Path, id: u64) -> PathBuf {
    directory.join(format!("n{id}"))
}

/// The configuration file of a node.
pub(crate) fn node_config(directory: &Path, id: u64) -> PathBuf {
    node_directory(directory, id).join("serve.toml")
}

/// Configures a node to share this machine with the other nodes. Each node gets task slots for its
/// share of the cores, and all data directories are hidden from tasks.
fn share_machine(config: &mut ServeConfig, directory: &Path, nodes: usize) {
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    let ServeConfig { own, services } = config;
    let jobs = &mut services.jobs;
    jobs.slots.get_or_insert(cores.div_ceil(nodes) as u32);
    for disk in services.files.directories.iter().map(PathBuf::as_path).chain([directory]) {
        jobs.hidden.extend((1..=nodes as u64).map(|id| node_directory(disk, id)));
    }
    jobs.hidden.extend(own.source.clone());
}

/// Builds a local node's configuration by adding its id, its data directory and the member list to
/// `base`.
pub(crate) fn local_config(
    base: &ServeConfig,
    directory: &Path,
    entry: &NodeEntry,
    all: &[NodeEntry],
) -> ServeConfig {
    let member = |entry: &NodeEntry| {
        MemberAddress {
            id: entry.id,
            member: entry.member.to_string(),
            member_listen: entry.member_listen.map(|at| at.to_string()),
            clients: Default::default(),
            admin: entry.admin,
            observer: false,
        }
        .with_ports([
            (ZOOKEEPER_PORT, Some(entry.zookeeper)),
            (ZOOKEEPER_TLS_PORT, entry.zookeeper_tls),
            (ETCD_PORT, entry.etcd),
        ])
    };
    let mut base = base.clone();
    share_machine(&mut base, directory, all.len());
    base.services.guests.listen = entry.guests;
    base.services.guests.port_offset = entry.id.saturating_sub(1) as u16;
    base.services.redis.listen = entry.redis;
    base.services.redis.sentinel_listen = entry.sentinel;
    base.services.files.listen = entry.webhdfs;
    for disk in &mut base.services.files.directories {
        *disk = node_directory(disk, entry.id);
    }
    base.node = entry.id;
    base.data_dir = node_directory(directory, entry.id);
    base.members = all.iter().map(member).collect();
    base
}

/// Fetches a node's status.
pub(crate) fn ask_status(admin: SocketAddr) -> std::io::Result<NodeStatus> {
    ask_status_within(admin, Duration::from_secs(2))
}

/// Fetches a node's status with the given timeout.
pub(crate) fn ask_status_within(
    admin: impl Into<Address>,
    timeout: Duration,
) -> std::io::Result<NodeStatus> {
    let answer = admin::request(admin, "GET /status", timeout)?;
    if matches!(answer.status, 401 | 403) {
        return Err(ErrorKind::PermissionDenied.into());
    }
    serde_json::from_str(&answer.text()?).map_err(std::io::Error::other)
}

/// Fetches the status of all members through one node.
pub(crate) fn ask_cluster(admin: impl Into<Address>) -> std::io::Result<ClusterStatus> {
    let (_, body) = ask_admin(admin, "GET /cluster", Duration::from_secs(4))?;
    serde_json::from_str(&body).map_err(std::io::Error::other)
}

/// Sends a request to an admin port. Returns a success flag and the response body.
pub(crate) fn ask_admin(
    admin: impl Into<Address>,
    request: &str,
    timeout: Duration,
) -> std::io::Result<(bool, String)> {
    let answer = admin::request(admin, request, timeout)?;
    Ok((answer.is_success(), answer.text()?))
}

/// Whether a process is running.
pub(crate) fn is_alive(pid: u32) -> bool {
    let Some(process) = i32::try_from(pid).ok().and_then(rustix::process::Pid::from_raw) else {
        return false;
    };
    // Check the process state too, because signalling a zombie succeeds even though it has exited.
    let state = std::fs::read_to_string(format!("/proc/{pid}/stat")).unwrap_or_default();
    let is_zombie = state.rsplit_once(") ").is_some_and(|(_, rest)| rest.starts_with('Z'));
    rustix::process::test_kill_process(process).is_ok() && !is_zombie
}
