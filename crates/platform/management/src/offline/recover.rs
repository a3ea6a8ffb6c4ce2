//! Rebuilds a cluster from one surviving member after a majority has been permanently lost. This is
//! an administrator's override of the membership (Raft thesis, section 4). The survivor becomes the
//! only member of a cluster with a new id. Other nodes can then be added as new members.
//!
//! Raft cannot do this safely, since acknowledged entries may exist only on the lost members.
//! Recovery therefore runs offline, and the operator must list the lost members explicitly.
//!
//! Recovery copies each group's log and appends the new membership to it. It also appends the new
//! member list to the system group's log. The copy forms a new incarnation of the data directory.
//! It is activated by replacing a single file, so a crash leaves either the old state or the new
//! one. If a lost member comes back, it cannot connect, because the cluster id has changed.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io::{self, Read};
use std::net::{TcpStream, ToSocketAddrs};
use std::path::PathBuf;
use std::time::Duration;

use bytes::Bytes;
use quorate_contracts::{
    ClusterId, Entry, EntryId, EntryKind, GroupId, HardState, LogIndex, NodeId, Record, Recovered,
    RequestId, SnapshotMeta, Term, WireFormat, WriteMark,
};
use quorate_manager::roles::StoredSkips;
use quorate_raft::{Membership, Skip};
use quorate_roster::{List, Member, Roster, RosterVersion, replacement};
use quorate_runtime::catalog::{Catalog, TokenJump};
use quorate_runtime::cluster::views;
use quorate_runtime::config::NodeConfig;
use quorate_runtime::disk::{DataDir, DataDirError, Generation, MemberState, StoredLevel};
use quorate_storage::{SnapshotContent, StorageOptions, finished_name};
use thiserror::Error;

use crate::offline::log::{Offline, OfflineError};
use crate::offline::rejoin::successor;
use crate::skip_file;

/// The chunk size in bytes for copying logs and snapshots.
const PIECE_BYTES: usize = 1 << 20;
/// The approximate size of a log entry in bytes, excluding its data.
const ENTRY_BYTES: usize = 32;
/// The connect timeout when checking that a member is really down.
const TIMEOUT: Duration = Duration::from_secs(2);

/// Why the recovery failed. The directory is unchanged.
#[derive(Debug, Error)]
#[expect(missing_docs, reason = "the messages say it")]
pub enum RecoverError {
    #[error(transparent)]
    DataDir(#[from] DataDirError),
    #[error(transparent)]
    Offline(#[from] OfflineError),
    #[error("{path}: {error}")]
    Io { path: PathBuf, error: io::Error },
    #[error("the other members are {}, not {}", names(.others), names(.named))]
    OtherMembers { others: Vec<NodeId>, named: Vec<NodeId> },
    #[error("member {member} answers at {address}: it is not lost")]
    Answers { member: NodeId, address: String },
    #[error("the node is a worker, which holds no log")]
    Worker,
    #[error("cluster {:x} was not recovered from this node's cluster, {:x}", .new.0, .old.0)]
    Unrelated { old: ClusterId, new: ClusterId },
}

fn names(ids: &[NodeId]) -> String {
    let names: Vec<String> = ids.iter().map(|id| id.0.to_string()).collect();
    if names.is_empty() { "none".to_owned() } else { names.join(",") }
}

/// Describes where a group's log ends on this member.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct LogEnd {
    /// The group's id.
    pub group: GroupId,
    /// The group's latest term.
    pub term: Term,
    /// The last entry in the log. Any later writes are lost, even if they were acknowledged. This
    /// entry and all earlier ones take effect, even if they were never acknowledged.
    pub last: EntryId,
}

/// The surviving member.
pub struct Survivor {
    catalog: Catalog,
    data_dir: DataDir,
    old: Offline,
    groups: BTreeMap<GroupId, Recovered>,
    roster: Roster,
    own: Member,
}

/// The result of a recovery.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Recovery {
    /// The new cluster id.
    pub cluster: ClusterId,
    /// The previous incarnation's files, which can be deleted once the cluster is healthy.
    pub old_files: Vec<PathBuf>,
}

impl Survivor {
    /// Opens a stopped node's data directory. Fails if the data is damaged, because no other member
    /// is left to repair it.
    pub fn open(config: &NodeConfig, catalog: Catalog) -> Result<Self, RecoverError> {
        let data_dir = DataDir::open(&config.data_dir, config.node)?;
        if config.is_worker() {
            return Err(RecoverError::Worker);
        }
        let options = StorageOptions { alone: true, ..config.storage() };
        let (old, mut groups) = Offline::open(&data_dir.log(), data_dir.identity(), options)?;
        for group in catalog.groups().chain([GroupId::SYSTEM]) {
            groups.entry(group).or_default();
        }
        groups.remove(&views::GROUP);
        let roster = data_dir.roster()?.unwrap_or_else(|| catalog.roster(&config.members));
        let listed = roster.members.get(&config.node).cloned();
        let own = listed
            .or_else(|| config.own_address().map(|own| catalog.member(own)))
            .unwrap_or_default();
        let own = Member { votes: true, ..own };
        Ok(Self { catalog, data_dir, old, groups, roster, own })
    }

    /// The member list, as this node knows it.
    pub fn members(&self) -> &List {
        &self.roster.members
    }

    /// The ids of the other members, which a recovery would remove from the cluster.
    pub fn others(&self) -> Vec<NodeId> {
        let own = self.data_dir.identity().node;
        self.roster.members.keys().filter(|id| **id != own).copied().collect()
    }

    /// The cluster that this member belongs to.
    pub fn cluster(&self) -> ClusterId {
        self.data_dir.identity().cluster
    }

    /// Returns the position at which each group's log ends.
    pub fn log_ends(&self) -> Vec<LogEnd> {
        let convergence = |(group, found): (&GroupId, &Recovered)| LogEnd {
            group: *group,
            term: found.hard_state.term,
            last: found.last,
        };
        self.groups.iter().map(convergence).collect()
    }

    /// Makes this node the only member. `given_up` must list all other members, and they must all
    /// be unreachable.
    pub fn recover(
        mut self,
        given_up: &[NodeId],
        jump: TokenJump,
    ) -> Result<Recovery, RecoverError> {
        self.check(given_up)?;
        let path = self.data_dir.log();
        let io = |error| RecoverError::Io { path: path.clone(), error };
        let cluster = successor(self.cluster()).map_err(io)?;
        let generation = self.data_dir.next_generation(cluster).map_err(io)?;
        let (mut new, _) =
            Offline::open(&generation.log(), generation.identity, StorageOptions::default())?;
        self.copy_skips(&generation)?;
        let mut version = RosterVersion(0);
        // The old views might contain only lost members. Discarding the views lets this member
        // restart each chain from its own data.
        self.groups.insert(views::GROUP, Recovered::default());
        for (group, found) in std::mem::take(&mut self.groups) {
            let end = self.copy(group, &found, &mut new, &generation, jump)?;
            if group == GroupId::SYSTEM {
                version = RosterVersion(end.0);
            }
        }
        drop(new);
        let old_files = self.data_dir.files();
        let root = self.data_dir.path().to_owned();
        let roster = Roster { version, members: self.alone() };
        self.data_dir.turn_to(&generation, &roster, MemberState::survivor())?;
        // The appended entries have this build's formats, so an older build must refuse the directory.
        if let Err(error) = StoredLevel::NEWEST.write(&root) {
            tracing::warn!(%error, "cannot store the cluster's level; start the node with this build");
        }
        Ok(Recovery { cluster, old_files })
    }

    fn check(&self, given_up: &[NodeId]) -> Result<(), RecoverError> {
        let others = self.others();
        let named = given_up.to_vec();
        let sorted = |ids: &[NodeId]| ids.iter().copied().collect::<BTreeSet<NodeId>>();
        if sorted(&others) != sorted(&named) {
            return Err(RecoverError::OtherMembers { others, named });
        }
        let own = self.data_dir.identity().node;
        for (id, member) in self.roster.members.iter().filter(|(id, _)| **id != own) {
            if accepts_connections(&member.address) {
                let address = member.address.clone();
                return Err(RecoverError::Answers { member: *id, address });
            }
        }
        Ok(())
    }

    fn alone(&self) -> List {
        List::from([(self.data_dir.identity().node, self.own.clone())])
    }

    /// Copies a skip only if the new log has the skipped entry. Otherwise, the skip could match a later
    /// entry with the same id.
    fn copy_skips(&mut self, generation: &Generation) -> Result<(), RecoverError> {
        let path = self.data_dir.skips();
        let io = |error| RecoverError::Io { path: path.clone(), error };
        let mut kept = StoredSkips::default();
        for (group, entry) in skip_file::read(&path).map_err(io)?.decided() {
            let is_in_log =
                |it: &Recovered| it.base.index < entry.index && entry.index <= it.last.index;
            if self.groups.get(&group).is_some_and(is_in_log)
                && self.read(group, entry.index, entry.index)?.iter().any(|it| it.id == entry)
            {
                kept.insert(group, entry, Skip::Decided);
            }
        }
        if kept.groups.is_empty() {
            Ok(())
        } else {
            skip_file::write(&generation.skips(), &kept).map_err(io)
        }
    }

    /// Copies a group's snapshot and log, and appends the new membership. Returns the new end of the log.
    fn copy(
        &mut self,
        group: GroupId,
        found: &Recovered,
        new: &mut Offline,
        generation: &Generation,
        jump: TokenJump,
    ) -> Result<LogIndex, RecoverError> {
        let voters = Membership::of_voters([generation.identity.node]).to_bytes();
        let mut marks = (1..).map(WriteMark);
        let mut base = EntryId::ZERO;
        if let Some((meta, _)) = &found.snapshot {
            self.copy_snapshot(group, meta, &voters, new)?;
            base = meta.last;
        }
        let record = Record { base: Some(base), ..Record::default() };
        new.persist(group, marks.next().unwrap_or_default(), record)?;
        let mut next = base.index.next();
        while next <= found.last.index {
            let entries = self.read(group, next, found.last.index)?;
            next = entries.last().map_or(next, |entry| entry.id.index.next());
            let record = Record { entries, ..Record::default() };
            new.persist(group, marks.next().unwrap_or_default(), record)?;
        }
        let record = self.recovery_record(group, found, voters, generation, jump);
        let end = record.entries.last().map_or(found.last.index, |entry| entry.id.index);
        new.persist(group, marks.next().unwrap_or_default(), record)?;
        Ok(end)
    }

    /// Reads up to one chunk of entries, starting at `from`. Reading in chunks allows small records
    /// to be rewritten in batches.
    fn read(
        &mut self,
        group: GroupId,
        from: LogIndex,
        to: LogIndex,
    ) -> Result<Vec<Entry>, RecoverError> {
        let mut all = Vec::new();
        let mut next = from;
        let mut bytes = 0;
        while next <= to && bytes < PIECE_BYTES {
            let entries = self.old.read(group, next, to, PIECE_BYTES - bytes)?;
            let Some(last) = entries.last().map(|entry| entry.id.index) else {
                let error = io::Error::other(format!("group {group} has no entry {next}"));
                return Err(RecoverError::Io { path: self.data_dir.log(), error });
            };
            bytes += entries.iter().map(|entry| ENTRY_BYTES + entry.data.len()).sum::<usize>();
            all.extend(entries);
            next = last.next();
        }
        Ok(all)
    }

    fn copy_snapshot(
        &self,
        group: GroupId,
        meta: &SnapshotMeta,
        voters: &Bytes,
        new: &mut Offline,
    ) -> Result<(), RecoverError> {
        let path = self.data_dir.log().join(finished_name(group, meta.last));
        let io = |error| RecoverError::Io { path: path.clone(), error };
        let file = File::open(&path).map_err(io)?;
        let (_, _, mut content) = SnapshotContent::open(io::BufReader::new(file)).map_err(io)?;
        new.begin_snapshot(group, SnapshotMeta { last: meta.last, membership: voters.clone() });
        loop {
            let mut piece = Vec::new();
            let read = content.by_ref().take(PIECE_BYTES as u64 / 4).read_to_end(&mut piece);
            if read.map_err(io)? == 0 {
                break;
            }
            new.write_snapshot(group, piece.into())?;
        }
        Ok(new.finish_snapshot(group)?)
    }

    /// Builds the record that recovery appends to a group's log. The record starts a new term and
    /// contains that term's entries.
    fn recovery_record(
        &self,
        group: GroupId,
        found: &Recovered,
        voters: Bytes,
        generation: &Generation,
        jump: TokenJump,
    ) -> Record {
        let node = generation.identity.node;
        let term = found.hard_state.term.next();
        let mut entries = vec![(EntryKind::Membership, voters)];
        if group == GroupId::SYSTEM {
            let nonce = RequestId(generation.identity.incarnation.0);
            entries.push((EntryKind::Command, replacement(node, nonce, &self.alone())));
        }
        let commands = self
            .catalog
            .services()
            .filter_map(|service| (service.recovery_entry)(group, node, jump));
        entries.extend(commands.map(|command| (EntryKind::Command, command)));
        let mut index = found.last.index;
        let entries = entries.into_iter().map(|(kind, data)| {
            index = index.next();
            Entry::new(EntryId::new(index, term), kind, data)
        });
        let hard_state = HardState { term, voted_for: Some(node) };
        Record { hard_state: Some(hard_state), entries: entries.collect(), ..Record::default() }
    }
}

/// Whether the address accepts connections.
fn accepts_connections(address: &str) -> bool {
    let addresses = address.to_socket_addrs().into_iter().flatten();
    addresses.into_iter().any(|address| TcpStream::connect_timeout(&address, TIMEOUT).is_ok())
}

#[cfg(test)]
mod tests {
    use quorate_contracts::{Proposal, StateMachine};
    use quorate_roster::SystemState;
    use tempfile::TempDir;

    use super::*;
    use crate::test_support::NoStatus;
    use quorate_runtime::catalog::{Backup, Descriptor};

    const JUMP: TokenJump = TokenJump { unix_ms: 77, revisions_min: 1 };
    const CATALOG: Catalog = Catalog(&[&Descriptor {
        groups: &[GroupId::COORDINATION, GroupId::KEY_VALUE],
        recovery_entry: |group, _, jump| {
            (group == GroupId::COORDINATION).then(|| jump.unix_ms.to_string().into())
        },
        ..Descriptor::new::<NoStatus>("example", Backup::Items)
    }]);
    use quorate_runtime::config::MemberAddress;

    fn entry(index: u64, kind: EntryKind, data: &[u8]) -> Entry {
        Entry::new(EntryId::new(LogIndex(index), Term(4)), kind, Bytes::copy_from_slice(data))
    }

    /// The configuration of node 3 in a three-node cluster whose other nodes are down.
    fn config(data_dir: PathBuf) -> NodeConfig {
        let member = |id| MemberAddress {
            id: NodeId(id),
            member: format!("127.0.0.1:{id}"),
            member_listen: None,
            clients: BTreeMap::new(),
            admin: ([127, 0, 0, 1], 1).into(),
            observer: false,
            worker: false,
        };
        let members = (1..=3).map(member).collect();
        NodeConfig { node: NodeId(3), data_dir, members, ..NodeConfig::default() }
    }

    /// Creates node 3's data directory, with a snapshot for one group and log entries for two
    /// groups.
    fn directory() -> (TempDir, NodeConfig) {
        let scratch = TempDir::new().unwrap();
        let path = scratch.path().to_owned();
        DataDir::format(&path, ClusterId(7), NodeId(3)).unwrap();
        let data_dir = DataDir::open(&path, NodeId(3)).unwrap();
        let options = StorageOptions::default();
        let (mut log, _) = Offline::open(&data_dir.log(), data_dir.identity(), options).unwrap();
        let voters = Membership::of_voters([1, 2, 3].map(NodeId)).to_bytes();
        let hard_state = Some(HardState { term: Term(4), voted_for: None });
        let entries = vec![
            entry(1, EntryKind::Noop, b""),
            entry(2, EntryKind::Membership, &voters),
            entry(3, EntryKind::Command, b"kept"),
        ];
        let record = Record { hard_state, entries, ..Record::default() };
        log.persist(GroupId::COORDINATION, WriteMark(1), record).unwrap();
        let last = EntryId::new(LogIndex(9), Term(3));
        log.begin_snapshot(GroupId::KEY_VALUE, SnapshotMeta { last, membership: voters });
        log.write_snapshot(GroupId::KEY_VALUE, Bytes::from_static(b"a state")).unwrap();
        log.finish_snapshot(GroupId::KEY_VALUE).unwrap();
        let entries = vec![entry(10, EntryKind::Command, b"behind it")];
        let record = Record { hard_state, base: Some(last), entries, ..Record::default() };
        log.persist(GroupId::KEY_VALUE, WriteMark(1), record).unwrap();
        (scratch, config(path))
    }

    /// RAFT-22: after an offline recovery, every group still has its state and its log, but is in a
    /// new term and has a single voter. The cluster has a new id.
    #[test]
    fn recovery_makes_the_survivor_the_only_voter_and_keeps_its_data() {
        let (_scratch, config) = directory();
        let survivor = Survivor::open(&config, CATALOG).unwrap();
        assert_eq!(survivor.others(), [NodeId(1), NodeId(2)]);
        let recovery = survivor.recover(&[NodeId(2), NodeId(1)], JUMP).unwrap();
        assert_ne!(recovery.cluster, ClusterId(7));
        let data_dir = DataDir::open(&config.data_dir, NodeId(3)).unwrap();
        assert_eq!(data_dir.identity().cluster, recovery.cluster);
        let roster = data_dir.roster().unwrap().unwrap();
        assert_eq!(roster.members.keys().copied().collect::<Vec<_>>(), [NodeId(3)]);
        let options = StorageOptions { alone: true, ..StorageOptions::default() };
        let (_, groups) = Offline::open(&data_dir.log(), data_dir.identity(), options).unwrap();
        let alone = Membership::of_voters([NodeId(3)]).to_bytes();
        for (group, found) in &groups {
            assert_eq!(found.memberships.last().unwrap().1, alone, "{group}");
        }
        let coordination = &groups[&GroupId::COORDINATION];
        assert_eq!(coordination.hard_state.term, Term(5));
        assert_eq!(coordination.tail[2].data, "kept");
        assert_eq!(coordination.last, EntryId::new(LogIndex(5), Term(5)));
        assert_eq!(coordination.tail[4].data, "77");
        assert_eq!(StoredLevel::read(&config.data_dir).unwrap(), StoredLevel::NEWEST);
        let kv = &groups[&GroupId::KEY_VALUE];
        let (meta, bytes) = kv.snapshot.clone().unwrap();
        assert_eq!((meta.last.index, bytes, meta.membership), (LogIndex(9), 7, alone));
        assert_eq!(kv.tail[0].data, "behind it");
        let system = &groups[&GroupId::SYSTEM];
        let command = Proposal::from_data(system.tail[1].data.clone()).unwrap();
        let mut registry = SystemState::default();
        registry.apply(system.last.index, command.command(), &mut Vec::new()).unwrap();
        assert_eq!(registry.roster(), Some(&roster), "as it is remembered");
    }

    #[test]
    fn recovery_keeps_only_the_decided_skips_of_entries_that_the_survivor_has() {
        let (_scratch, config) = directory();
        let path = || DataDir::open(&config.data_dir, NodeId(3)).unwrap().skips();
        let id = |index, term| EntryId::new(LogIndex(index), Term(term));
        let mut stored = StoredSkips::default();
        for entry in [id(3, 4), id(2, 3), id(5, 5)] {
            stored.insert(GroupId::COORDINATION, entry, Skip::Decided);
        }
        stored.insert(GroupId::KEY_VALUE, id(10, 4), Skip::Proposed);
        stored.insert(views::GROUP, id(2, 1), Skip::Decided);
        skip_file::write(&path(), &stored).unwrap();
        Survivor::open(&config, CATALOG).unwrap().recover(&[NodeId(1), NodeId(2)], JUMP).unwrap();
        let kept = Vec::from_iter(skip_file::read(&path()).unwrap().all());
        assert_eq!(kept, [(GroupId::COORDINATION, id(3, 4), Skip::Decided)]);
    }

    /// If a recovery is interrupted before it replaces the identity file, the old state remains
    /// intact and the recovery can be run again.
    #[test]
    fn an_interrupted_recovery_changes_nothing() {
        let (_scratch, config) = directory();
        let mut survivor = Survivor::open(&config, CATALOG).unwrap();
        let generation = survivor.data_dir.next_generation(ClusterId(8)).unwrap();
        let options = StorageOptions::default();
        let (mut new, _) = Offline::open(&generation.log(), generation.identity, options).unwrap();
        let found = survivor.groups[&GroupId::COORDINATION].clone();
        survivor.copy(GroupId::COORDINATION, &found, &mut new, &generation, JUMP).unwrap();
        drop((survivor, new));
        let again = Survivor::open(&config, CATALOG).unwrap();
        assert_eq!(again.cluster(), ClusterId(7));
        assert_eq!(again.log_ends()[1].last, EntryId::new(LogIndex(3), Term(4)));
        again.recover(&[NodeId(1), NodeId(2)], JUMP).unwrap();
        assert!(!generation.log().exists(), "what the first attempt left is gone");
    }

    /// The operator must name all other members, and none of them may be reachable.
    #[test]
    fn recovery_refuses_a_wrong_member_list_or_a_reachable_member() {
        let (_scratch, mut config) = directory();
        for named in [&[][..], &[1], &[1, 2, 3], &[1, 4]] {
            let named = Vec::from_iter(named.iter().copied().map(NodeId));
            let refused = Survivor::open(&config, CATALOG).unwrap().recover(&named, JUMP);
            assert!(matches!(refused, Err(RecoverError::OtherMembers { .. })), "{named:?}");
        }
        let there = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        config.members[1].member = there.local_addr().unwrap().to_string();
        let refused =
            Survivor::open(&config, CATALOG).unwrap().recover(&[NodeId(1), NodeId(2)], JUMP);
        assert!(matches!(refused, Err(RecoverError::Answers { member: NodeId(2), .. })));
        assert_eq!(DataDir::identity_of(&config.data_dir).unwrap().cluster, ClusterId(7));
    }
}
