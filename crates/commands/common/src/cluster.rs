//! A cluster that runs on this machine. Its directory contains one subdirectory per node and a
//! `cluster.json` file that lists the nodes' pids and addresses.

pub mod ports;

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use quorate_contracts::NodeId;
use quorate_management::api;
use quorate_management::calls::ClusterStatus;
pub use quorate_management::roles::Role;
use quorate_runtime::disk::write_atomically;
use quorate_runtime::status::{ClientsStatus, NodeStatus};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::admin::Address;
use crate::data_dir::unwritable;
use crate::failure::{Failure, Kind};
use crate::request;
use crate::target::learn_voters;

/// The directory in which `quorate up` stores a cluster if `--dir` is not given.
pub const DEFAULT_DIRECTORY: &str = "quorate-data";

/// The configuration in the directory of a node that `init` or `join` has made.
pub const NODE_CONFIG: &str = "quorate.toml";

/// The contents of `cluster.json`.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct ClusterFile {
    /// The nodes, in the order of their ids.
    pub nodes: Vec<NodeEntry>,
    /// The pid of `quorate up`, if it is running.
    #[serde(default)]
    pub up_pid: Option<u32>,
    /// How many of the last nodes were first started as workers.
    #[serde(default)]
    pub workers: u16,
    /// The administrator's folder of a cluster from `quorate up --secure`, relative to its directory.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub admin_folder: Option<PathBuf>,
    /// The `--listen` with which that cluster was made.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub listen: Option<std::net::IpAddr>,
}

/// A node's entry in `cluster.json`.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct NodeEntry {
    /// The node's id.
    pub id: NodeId,
    /// The id of the node's process.
    pub pid: u32,
    /// The node's role. A worker's ZooKeeper and etcd ports are reserved, and open only after a promotion.
    #[serde(default)]
    pub role: Role,
    /// The node's rack, if `quorate up` has assigned racks.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rack: Option<String>,
    /// The ZooKeeper port.
    pub zookeeper: SocketAddr,
    /// The ZooKeeper port with TLS.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub zookeeper_tls: Option<SocketAddr>,
    /// The etcd port.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub etcd: Option<SocketAddr>,
    /// The Redis port.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub redis: Option<SocketAddr>,
    /// The Redis Sentinel port.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sentinel: Option<SocketAddr>,
    /// The WebHDFS port.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub webhdfs: Option<SocketAddr>,
    /// The S3 port.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub s3: Option<SocketAddr>,
    /// The admin port.
    pub admin: SocketAddr,
    /// The address that the other members dial.
    pub member: SocketAddr,
    /// The address that `quorate guest edge` connects to.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub guests: Option<SocketAddr>,
    /// The address on which the node actually listens for other members. It is set when
    /// `quorate up --playground` runs a relay on the `member` address.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub member_listen: Option<SocketAddr>,
}

impl NodeEntry {
    /// Creates an entry with placeholder addresses, which `ports::Layout` fills in later.
    pub fn without_ports(id: NodeId) -> Self {
        let unset = ports::loopback(0);
        Self {
            id,
            pid: 0,
            role: Role::Voter,
            rack: None,
            zookeeper: unset,
            zookeeper_tls: None,
            etcd: None,
            redis: None,
            sentinel: None,
            webhdfs: None,
            s3: None,
            admin: unset,
            member: unset,
            guests: None,
            member_listen: None,
        }
    }
}

impl ClusterFile {
    /// The file's path in a cluster's directory.
    pub fn path(directory: &Path) -> PathBuf {
        directory.join("cluster.json")
    }

    /// Returns the directory given with `--dir`. Without that option, returns the default directory
    /// if it contains a cluster.
    pub fn locate(given: Option<&Path>) -> Option<&Path> {
        given.or_else(|| {
            Some(Path::new(DEFAULT_DIRECTORY)).filter(|default| Self::path(default).exists())
        })
    }

    /// Reads the file from a cluster's directory.
    pub fn read(directory: &Path) -> Result<Self, Failure> {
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

    /// Changes the file under a lock, so that concurrent commands do not overwrite each other's changes.
    pub fn update(directory: &Path, change: impl FnOnce(&mut Self)) -> Result<(), Failure> {
        let lock = std::fs::File::open(directory).and_then(|it| it.lock().map(|()| it));
        let _lock = lock.map_err(|error| unwritable(directory, error))?;
        let mut cluster = Self::read(directory)?;
        change(&mut cluster);
        cluster.write(directory)
    }

    /// Records the process of a node.
    pub fn set_pid(directory: &Path, id: NodeId, pid: u32) -> Result<(), Failure> {
        Self::update(directory, |cluster| {
            cluster.nodes.iter_mut().filter(|node| node.id == id).for_each(|node| node.pid = pid);
        })
    }

    /// The voters and learners.
    pub fn members(&self) -> impl Iterator<Item = &NodeEntry> {
        self.nodes.iter().filter(|node| node.role != Role::Worker)
    }

    /// Replaces the file atomically.
    pub fn write(&self, directory: &Path) -> Result<(), Failure> {
        let path = Self::path(directory);
        let text = serde_json::to_vec_pretty(self).unwrap_or_default();
        write_atomically(&path, &text).map_err(|error| unwritable(&path, error))
    }
}

/// The directory of a node.
pub fn node_directory(directory: &Path, id: NodeId) -> PathBuf {
    directory.join(id.to_string())
}

/// Whether `init` or `join` has made a node, as in a cluster from `quorate up --secure`.
pub fn is_enrolled(directory: &Path, id: NodeId) -> bool {
    node_directory(directory, id).join(NODE_CONFIG).exists()
}

/// The data directory of a node.
pub fn node_data(directory: &Path, id: NodeId) -> PathBuf {
    let node = node_directory(directory, id);
    if is_enrolled(directory, id) { node.join("data") } else { node }
}

/// The configuration file of a node.
pub fn node_config(directory: &Path, id: NodeId) -> PathBuf {
    let name = if is_enrolled(directory, id) { NODE_CONFIG } else { "serve.toml" };
    node_directory(directory, id).join(name)
}

/// The few fields of the services' status that load generators and testers need. This type saves them a
/// dependency on the services' crates.
#[derive(Default, Deserialize)]
#[serde(default)]
pub struct Readiness {
    /// Whether the node serves ZooKeeper clients.
    pub serving: bool,
    /// The number of ZooKeeper sessions.
    pub sessions: usize,
    kv: ClientsStatus,
}

impl Readiness {
    /// Whether the node serves both ZooKeeper and etcd clients.
    pub fn serves_all(&self) -> bool {
        self.serving && self.kv.serving
    }
}

/// Fetches a node's status. `S` is the type of the services' parts.
pub fn ask_status<S: Default + DeserializeOwned>(
    admin: SocketAddr,
) -> std::io::Result<NodeStatus<S>> {
    ask_status_within(admin, Duration::from_secs(2))
}

/// Fetches a node's status with the given timeout.
pub fn ask_status_within<S: Default + DeserializeOwned>(
    admin: impl Into<Address>,
    timeout: Duration,
) -> std::io::Result<NodeStatus<S>> {
    Ok(request::send(&admin.into(), &api::NODE_STATUS.read_as(), timeout)?)
}

/// Fetches the status of all members through one node.
pub fn ask_cluster<S: Default + DeserializeOwned>(
    admin: impl Into<Address>,
) -> std::io::Result<ClusterStatus<NodeStatus<S>>> {
    let admin = admin.into();
    let cluster = request::send(&admin, &api::CLUSTER.read_as(), Duration::from_secs(4))?;
    learn_voters(&admin, &cluster);
    Ok(cluster)
}
