//! The configuration of a node in a local cluster.

use std::path::{Path, PathBuf};

use quorate_cli::cluster::{NodeEntry, Role, node_directory};
use quorate_contracts::NodeId;
use quorate_server::{ETCD_PORT, MemberAddress, ServeConfig, ZOOKEEPER_PORT, ZOOKEEPER_TLS_PORT};

/// Configures a node to share this machine with the other nodes. Each node gets task slots for its
/// share of the cores, and its share of the memory. All data directories are hidden from tasks.
fn share_machine(config: &mut ServeConfig, directory: &Path, nodes: usize) {
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    let ServeConfig { own, services } = config;
    own.budget.nodes_per_host.get_or_insert(nodes as u64);
    let jobs = &mut services.jobs;
    jobs.slots.get_or_insert(cores.div_ceil(nodes) as u32);
    for disk in services.files.directories.iter().map(PathBuf::as_path).chain([directory]) {
        jobs.hidden.extend((1..=nodes as u64).map(|id| node_directory(disk, NodeId(id))));
    }
    jobs.hidden.push(crate::up::s3::environment_file(directory));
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
            worker: entry.role == Role::Worker,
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
    base.services.guests.port_offset = entry.id.0.saturating_sub(1) as u16;
    base.services.redis.listen = entry.redis;
    base.services.redis.sentinel_listen = entry.sentinel;
    base.services.files.listen = entry.webhdfs;
    base.services.files.s3.listen = entry.s3;
    for disk in &mut base.services.files.directories {
        *disk = node_directory(disk, entry.id);
    }
    base.node = entry.id;
    base.data_dir = node_directory(directory, entry.id);
    base.own.rack = entry.rack.clone().or(base.own.rack.take());
    let listed = all.iter().filter(|node| node.role != Role::Worker || node.id == entry.id);
    base.members = listed.map(member).collect();
    base
}
