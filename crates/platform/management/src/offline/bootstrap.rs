//! Creates the data directories of a new cluster and fills them with initial data. This is used to
//! import data and to restore backups (ZK-19, KV-8).
//!
//! Every directory gets the same snapshots, which end at entry 1 of term 1 and include the
//! membership. Groups without a snapshot start empty. The directories are marked as usable only
//! after all snapshots are durable, so a node can never start with partially imported data.

use std::io;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use quorate_contracts::{
    ClusterId, EntryId, GroupId, HardState, LogIndex, NodeId, Progress, Record, SnapshotMeta, Term,
    WireFormat, WriteMark,
};
use quorate_raft::Membership;
use quorate_roster::SystemState;
use quorate_runtime::catalog::{Backup, Descriptor, FirstState};
use quorate_runtime::chain_directory::{ChainName, Directory};
use quorate_runtime::cluster::records::Records;
use quorate_runtime::disk::{DataDir, DataDirError, StoredLevel};
use quorate_runtime::members::Lane;
use quorate_storage::{Identity, StorageOptions};
use thiserror::Error;

use crate::offline::log::{Offline, OfflineError};
use crate::records;

/// The reason why the cluster could not be created. It is safe to remove any unfinished
/// directories.
#[derive(Debug, Error)]
#[expect(missing_docs, reason = "the messages say it")]
pub enum BootstrapError {
    #[error(transparent)]
    DataDir(#[from] DataDirError),
    #[error(transparent)]
    Offline(#[from] OfflineError),
}

/// The size of a snapshot chunk. Running nodes use the same size.
const PIECE_BYTES: usize = 256 << 10;

/// The last entry that an initial snapshot covers.
const LAST: EntryId = EntryId { term: Term(1), index: LogIndex(1) };

/// A builder for the data directories of a new cluster. A group starts empty unless an initial
/// state is added for it.
#[derive(Debug)]
pub struct Bootstrap {
    seeds: Vec<Seed>,
    /// The metadata that all the snapshots share.
    meta: SnapshotMeta,
}

impl Bootstrap {
    /// Prepares the directories. Fails if any of them is already a data directory.
    pub fn begin(
        cluster: ClusterId,
        directories: &[(NodeId, PathBuf)],
    ) -> Result<Self, BootstrapError> {
        let voters = Membership::of_voters(directories.iter().map(|(node, _)| *node));
        let meta = SnapshotMeta { last: LAST, membership: voters.to_bytes() };
        let seeds = directories.iter().map(|(node, path)| Seed::begin(path, cluster, *node));
        Ok(Self { seeds: seeds.collect::<Result<_, _>>()?, meta })
    }

    /// Continues with a single directory that an earlier process has left unsealed.
    pub(crate) fn resume(path: &Path, identity: Identity) -> Result<Self, BootstrapError> {
        let membership = Membership::of_voters([identity.node]).to_bytes();
        let (offline, _) = Offline::open(&path.join("log"), identity, StorageOptions::default())?;
        let seeds = vec![Seed { path: path.into(), identity, offline }];
        Ok(Self { seeds, meta: SnapshotMeta { last: LAST, membership } })
    }

    pub(super) fn first_identity(&self) -> Identity {
        self.seeds[0].identity
    }

    /// Writes a group's initial state.
    pub fn add(
        &mut self,
        group: GroupId,
        state: &mut dyn FirstState,
    ) -> Result<(), BootstrapError> {
        Ok(write_state(&mut self.seeds, group, &self.meta, state)?)
    }

    /// Writes a chain's initial state. The chain has no members yet, so the first node that starts
    /// creates the chain from this state.
    pub fn add_chain(
        &mut self,
        chain: ChainName,
        state: &mut dyn FirstState,
    ) -> Result<(), BootstrapError> {
        let mut seeds: Vec<Seed> =
            self.seeds.iter().map(|node| node.begin_chain(chain)).collect::<Result<_, _>>()?;
        let meta = SnapshotMeta { last: LAST, ..SnapshotMeta::default() };
        Ok(write_state(&mut seeds, chain.group, &meta, state)?)
    }

    /// Writes the state that a service has read from a backup.
    pub fn add_service(
        &mut self,
        service: &Descriptor,
        state: &mut dyn FirstState,
    ) -> Result<(), BootstrapError> {
        match service.backup {
            Backup::Group(group, _) => self.add(group, state),
            // A chain's files do not depend on its lane.
            Backup::Chain(group, _) => {
                self.add_chain(ChainName { name: service.name, group, lane: Lane(0) }, state)
            }
            Backup::Items => unreachable!("items are restored into a running cluster"),
        }
    }

    /// Writes the cluster's first records, and the level that they need.
    pub fn add_records(&mut self, records: &Records) -> Result<(), BootstrapError> {
        self.add(GroupId::SYSTEM, &mut SystemState::of_records(records.clone()))?;
        for Seed { path, .. } in &self.seeds {
            records::store(&path.join("records"), records)
                .map_err(|error| DataDirError::Io { path: path.clone(), error })?;
            StoredLevel::NEWEST.write(path)?;
        }
        Ok(())
    }

    /// Marks the directories as usable data directories once all their contents are durable.
    pub fn seal(self) -> Result<(), BootstrapError> {
        for seed in &self.seeds {
            DataDir::seal(&seed.path, seed.identity)?;
        }
        Ok(())
    }
}

fn write_state(
    seeds: &mut [Seed],
    group: GroupId,
    meta: &SnapshotMeta,
    state: &mut dyn FirstState,
) -> Result<(), OfflineError> {
    seeds.iter_mut().for_each(|seed| seed.offline.begin_snapshot(group, meta.clone()));
    state.begin();
    let mut done = false;
    while !done {
        let mut piece = Vec::new();
        done = state.slice(PIECE_BYTES, &mut piece) == Progress::Done;
        let piece = Bytes::from(piece);
        seeds.iter_mut().try_for_each(|seed| seed.offline.write_snapshot(group, piece.clone()))?;
    }
    seeds.iter_mut().try_for_each(|seed| seed.finish(group))
}

/// A data directory under construction.
#[derive(Debug)]
struct Seed {
    path: PathBuf,
    identity: Identity,
    offline: Offline,
}

impl Seed {
    fn begin(path: &Path, cluster: ClusterId, node: NodeId) -> Result<Self, BootstrapError> {
        Self::open(path.into(), path.join("log"), DataDir::prepare(path, cluster, node)?)
    }

    fn begin_chain(&self, chain: ChainName) -> Result<Self, BootstrapError> {
        let directory = Directory::new(&self.path, chain);
        let identity = directory
            .open(self.identity)
            .map_err(|error| DataDirError::Io { path: self.path.clone(), error })?;
        Self::open(self.path.clone(), directory.log(), identity)
    }

    fn open(path: PathBuf, log: PathBuf, identity: Identity) -> Result<Self, BootstrapError> {
        let io = |error| DataDirError::Io { path: path.clone(), error };
        if log.read_dir().map_err(io)?.next().is_some() {
            let error =
                io::Error::other("it holds files, and is not a data directory; remove it first");
            return Err(DataDirError::Io { path: log, error }.into());
        }
        let (offline, _) = Offline::open(&log, identity, StorageOptions::default())?;
        Ok(Self { path, identity, offline })
    }

    fn finish(&mut self, group: GroupId) -> Result<(), OfflineError> {
        self.offline.finish_snapshot(group)?;
        let hard_state = HardState { term: LAST.term, voted_for: None };
        let record = Record { hard_state: Some(hard_state), base: Some(LAST), ..Record::default() };
        self.offline.persist(group, WriteMark(1), record)
    }
}

#[cfg(test)]
mod tests {
    use quorate_etcd::store::Store;
    use quorate_storage::Storage;
    use quorate_zookeeper::command::Zxid;
    use quorate_zookeeper::import::ImportedTree;
    use quorate_zookeeper::tree::{StartPosition, Tree};

    use super::*;
    use quorate_runtime::disk::RealDisk;

    /// ZK-19, KV-8: each service's state can be recovered from every directory. A second attempt to
    /// create the cluster fails.
    #[test]
    fn founding_writes_snapshots_and_membership_to_every_directory() {
        let scratch = tempfile::tempdir().unwrap();
        let root = scratch.path();
        let directories: Vec<_> =
            (1..=3).map(|id| (NodeId(id), root.join(format!("n{id}")))).collect();
        let founding = StartPosition::after(Zxid(0x3_0000_0007));
        let imported = ImportedTree::default();
        let mut tree = Tree::bootstrap(&imported, founding).unwrap();
        let mut foundation = Bootstrap::begin(ClusterId(7), &directories).unwrap();
        foundation.add(GroupId::COORDINATION, &mut tree).unwrap();
        foundation.add(GroupId::KEY_VALUE, &mut Store::default()).unwrap();
        assert!(DataDir::open(&directories[0].1, NodeId(1)).is_err(), "not before it is sealed");
        foundation.seal().unwrap();
        for (node, path) in &directories {
            let data_dir = DataDir::open(path, *node).unwrap();
            let disk = RealDisk::new(&data_dir.log(), |_| {}).unwrap();
            let opened = Storage::open(disk, data_dir.identity(), StorageOptions::default());
            let (_, mut recovered) = opened.unwrap();
            for id in [GroupId::COORDINATION, GroupId::KEY_VALUE] {
                let group = recovered.remove(&id).unwrap();
                let (meta, _) = group.snapshot.unwrap();
                assert_eq!(founding.index, LAST.index, "zxids follow from it");
                assert_eq!((meta.last, group.last), (LAST, LAST));
                let members = Membership::from_bytes(&meta.membership).unwrap();
                assert_eq!(members, Membership::of_voters([1, 2, 3].map(NodeId)));
                assert_eq!(group.hard_state.term, Term(1));
            }
        }
        let again = Bootstrap::begin(ClusterId(7), &directories);
        assert!(
            matches!(again, Err(BootstrapError::DataDir(DataDirError::Exists { .. }))),
            "{again:?}"
        );
    }
}
