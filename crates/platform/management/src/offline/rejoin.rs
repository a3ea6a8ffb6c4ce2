//! After `quorate recover`, lets a stopped node of the old cluster join the recovered one as a worker. The
//! node keeps its chunks.
//!
//! A master deletes the chunks that it does not know, so a node must never join any other cluster. The lower
//! half of a recovered cluster's id is a checksum over the old id, which proves that it is the successor.

use std::io;

use quorate_contracts::ClusterId;
use quorate_roster::RosterVersion;
use quorate_runtime::catalog::Catalog;
use quorate_runtime::chain_directory::Directory;
use quorate_runtime::config::NodeConfig;
use quorate_runtime::disk::{DataDir, MemberState};
use quorate_runtime::os::random_u64;

use super::chain_log::distrust_entries;
use super::{RecoverError, Recovery};

/// Generates the id for a cluster that is recovered from `old`.
pub(super) fn successor(old: ClusterId) -> io::Result<ClusterId> {
    Ok(with_checksum(ClusterId(random_u64()?), old))
}

fn with_checksum(new: ClusterId, old: ClusterId) -> ClusterId {
    let upper = new.0 >> 32 << 32;
    let checksum = crc32c::crc32c([old.0.to_be_bytes(), upper.to_be_bytes()].as_flattened());
    ClusterId(upper | u64::from(checksum))
}

/// Turns a worker of the old cluster, or a member that the recovery gave up, into a worker of the recovered
/// cluster.
pub fn rejoin(
    config: &NodeConfig,
    catalog: Catalog,
    cluster: ClusterId,
) -> Result<Recovery, RecoverError> {
    let data_dir = DataDir::open(&config.data_dir, config.node)?;
    let old = data_dir.identity().cluster;
    if old == cluster {
        return Ok(Recovery { cluster, old_files: Vec::new() });
    }
    if with_checksum(cluster, old) != cluster {
        return Err(RecoverError::Unrelated { old, new: cluster });
    }
    // A recovery resets the chains' epochs, so an entry in this node's logs may have the id of a different,
    // new entry.
    for service in catalog.services() {
        for directory in Directory::all_of_service(data_dir.path(), service.name) {
            distrust_entries(&directory, data_dir.identity())?;
        }
    }
    // List every former member as a voter, because any of them may be the survivor. Reset the version,
    // because the survivor's roster may have a lower one.
    let mut roster = catalog.roster(&config.members);
    roster.members.extend(data_dir.roster()?.into_iter().flat_map(|stored| stored.members));
    roster.members.remove(&config.node);
    roster.members.values_mut().for_each(|member| member.votes = true);
    roster.version = RosterVersion(0);

    let io = |error| RecoverError::Io { path: config.data_dir.clone(), error };
    let generation = data_dir.next_generation(cluster).map_err(io)?;
    let old_files = data_dir.files();
    data_dir.turn_to(&generation, &roster, MemberState::worker().map_err(io)?)?;
    Ok(Recovery { cluster, old_files })
}

#[cfg(test)]
mod tests {
    use quorate_contracts::NodeId;

    use super::*;

    #[test]
    fn a_node_joins_only_a_cluster_that_was_recovered_from_its_own() {
        let scratch = tempfile::tempdir().unwrap();
        let data_dir = scratch.path();
        DataDir::format(data_dir, ClusterId(7), NodeId(4)).unwrap();
        let config =
            NodeConfig { node: NodeId(4), data_dir: data_dir.into(), ..NodeConfig::default() };
        let recovered = successor(ClusterId(7)).unwrap();
        for (cluster, belongs_to) in [
            (ClusterId(8), ClusterId(7)),
            (successor(ClusterId(8)).unwrap(), ClusterId(7)),
            (recovered, recovered),
            (recovered, recovered),
        ] {
            assert_eq!(rejoin(&config, Catalog(&[]), cluster).is_ok(), cluster == belongs_to);
            assert_eq!(DataDir::identity_of(data_dir).unwrap().cluster, belongs_to);
        }
        assert_eq!(DataDir::is_worker_at(data_dir), Some(true));
    }
}
