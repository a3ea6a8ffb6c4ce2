//! Roster changes and the state machine that applies them.

use std::collections::{BTreeMap, BTreeSet};
use std::io::Read;
use std::sync::Arc;

use bytes::Bytes;
use quorate_contracts::{
    BadSnapshot, GroupId, LogIndex, Malformed, NodeId, Progress, Proposal, RequestId,
    Snapshottable, StateMachine, WireFormat, WireReader, WireWriter, wire_format,
};
use thiserror::Error;

use crate::list::{List, Roster, RosterVersion};
use crate::placement::{Table, TableEdit};
use crate::plan::Convergence;
use crate::records::{RecordEdit, Records};
use crate::roles::RoleChange;

/// The maximum number of members in a cluster. The number is limited because every voter takes part
/// in every write.
const MEMBERS_MAX: usize = 64;
/// The number of table edits to remember, so that a retry does not apply one twice.
const RECENT_EDITS: usize = 1_024;

/// A requested roster change.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Change {
    /// The expected roster version. `None` matches any version.
    pub from: Option<RosterVersion>,
    /// What to change.
    pub edit: Edit,
}

impl Change {
    /// Checks that a node may propose this change. `convergence` says how far the node's groups have applied
    /// its current roster. `heard` holds the node itself, and the members that it hears.
    pub fn may_begin(
        &self,
        roster: &Roster,
        convergence: Convergence,
        heard: &BTreeSet<NodeId>,
    ) -> Result<(), NotChanged> {
        // Removing only unreachable members is allowed during another change, which may be stuck waiting for
        // them.
        let removes_silent = matches!(&self.edit,
            Edit::Merge { joining, leaving } if joining.is_empty() && leaving.is_disjoint(heard));
        if convergence == Convergence::Unsettled && !removes_silent {
            return Err(NotChanged::InProgress);
        }
        if self.from.is_some_and(|from| from != roster.version) {
            return Err(NotChanged::OtherVersion);
        }
        Ok(())
    }
}

/// A modification of the roster.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Edit {
    /// Removes `leaving`, then adds or updates `joining`.
    Merge {
        /// The members to add or update.
        joining: List,
        /// The members to remove. Unknown ids are ignored.
        leaving: BTreeSet<NodeId>,
    },
    /// Replaces all members.
    Replace(List),
    /// Updates the details that services publish about a member.
    Publish {
        /// The member to update.
        member: NodeId,
        /// The new text for each service. Services that are not listed keep their current text.
        published: BTreeMap<String, String>,
        /// Whether the update creates a new roster version.
        another: bool,
    },
    /// Starts new Raft groups in an existing cluster. Every member must run a build that supports
    /// both this kind of edit and the new groups.
    Bootstrap {
        /// The groups to start.
        groups: Vec<GroupId>,
        /// The initial membership of these groups, as encoded by the `raft` crate.
        members: Bytes,
    },
    /// Changes the placement table, and leaves the roster as it is.
    Table(TableEdit),
    /// Moves a node between the roster and the workers.
    Role(RoleChange),
    /// Changes records, and leaves the roster as it is.
    Records(Vec<RecordEdit>),
}

/// The initial members of each group that was added after the cluster was created.
pub type InitialMembers = BTreeMap<GroupId, Bytes>;

impl Edit {
    /// The members after this edit, or `None` if they would be invalid. A change of roles needs the
    /// table, and is ignored.
    pub fn applied_to(&self, members: &List) -> Option<List> {
        edited(members.clone(), self.clone())
    }
}

/// A removal of nodes, as the services that keep data on them see it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Departure {
    /// The nodes that leave.
    pub leaving: BTreeSet<NodeId>,
    /// The leaving nodes that are down.
    pub down: BTreeSet<NodeId>,
    /// The running nodes that stay.
    pub staying: BTreeSet<NodeId>,
}

impl Departure {
    /// Whether data with replicas on `holders` would lose a replica, and keep none on a running node.
    pub fn takes_last_of(&self, holders: impl IntoIterator<Item = NodeId>) -> bool {
        let holders = BTreeSet::from_iter(holders);
        !holders.is_disjoint(&self.leaving) && holders.is_disjoint(&self.staying)
    }
}

/// The reason why a roster change failed. Except with `Unknown`, nothing was changed.
#[derive(Clone, PartialEq, Eq, Debug, Error)]
pub enum NotChanged {
    /// The roster does not have the expected version.
    #[error("the member list has changed in the meantime")]
    OtherVersion,
    /// The change is invalid. Either it publishes details for a member that does not exist, or the
    /// new roster would have too many members, a duplicate address or no voters.
    #[error(
        "a cluster needs at least one voter, a distinct address for each member, and at most {MEMBERS_MAX} members"
    )]
    InvalidMembership,
    /// A member's address would not be usable from other hosts.
    #[error("a member needs an address that the other members can reach, not 0.0.0.0")]
    NoAddress,
    /// A majority of the new voters is unreachable or too far behind.
    #[error("a majority of the new voters is unreachable or too far behind")]
    NoQuorum,
    /// A service still needs a member that would be removed. The text explains what to do.
    #[error("{0}")]
    StillNeeded(String),
    /// The placement table does not allow the change.
    #[error("{0}")]
    Refused(&'static str),
    /// Another change is in progress.
    #[error("another membership change is in progress")]
    InProgress,
    /// No quorum responded, in the system group or in another one. The change may be pending.
    #[error("no majority of the members responded; the change may still take effect")]
    Unknown,
}

/// A change as stored in the log. The `by` and `nonce` fields are used to detect duplicates.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Command {
    pub(crate) by: NodeId,
    pub(crate) nonce: RequestId,
    /// The members listed in the proposing node's configuration. They are used as the initial
    /// roster if none is stored yet.
    pub(crate) base: List,
    pub(crate) change: Change,
}

/// Encodes a log entry that unconditionally replaces all members. It is used to recover from a
/// permanent loss of quorum. All other changes go through [`Registrar`](crate::Registrar).
pub fn replacement(by: NodeId, nonce: RequestId, members: &List) -> Bytes {
    let change = Change { from: None, edit: Edit::Replace(members.clone()) };
    let command = Command { by, nonce, base: members.clone(), change };
    Proposal::encode(by, nonce, |out| command.encode(out)).into_data()
}

wire_format!(enum Edit {
    1 => Merge { joining, leaving },
    2 => Replace(list),
    3 => Publish { member, another, published },
    4 => Bootstrap { groups, members },
    5 => Table(edit),
    6 => Role(change),
    7 => Records(edits),
});

impl WireFormat for Command {
    fn encode(&self, out: &mut WireWriter) {
        out.u8(1); // version
        out.u64(self.by.0);
        out.u64(self.nonce.0);
        out.put(&self.base);
        out.bool(self.change.from.is_some());
        out.u64(self.change.from.map_or(0, |version| version.0));
        out.put(&self.change.edit);
    }

    fn decode(input: &mut WireReader<'_>) -> Result<Self, Malformed> {
        if input.u8()? != 1 {
            return Err(Malformed("unknown membership change version"));
        }
        let by = NodeId(input.u64()?);
        let nonce = RequestId(input.u64()?);
        let base = input.get()?;
        let given = input.bool()?;
        let version = RosterVersion(input.u64()?);
        let edit = input.get()?;
        Ok(Self { by, nonce, base, change: Change { from: given.then_some(version), edit } })
    }
}

/// The state machine that stores the roster. It is empty until the first change is applied.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct SystemState {
    roster: Option<Roster>,
    /// The proposer and nonce of the last change, which are used to detect duplicates.
    last: Option<(NodeId, RequestId)>,
    initial_members: InitialMembers,
    table: Arc<Table>,
    records: Arc<Records>,
    /// The proposer and nonce of recent edits of the table and the records, and whether each was accepted.
    recent_edits: Vec<((NodeId, RequestId), bool)>,
    /// The content of the snapshot in progress.
    pending_snapshot: Option<Bytes>,
}

impl SystemState {
    /// The roster, or `None` before the first change.
    pub fn roster(&self) -> Option<&Roster> {
        self.roster.as_ref()
    }

    /// The groups added after the cluster was created.
    pub fn initial_members(&self) -> &InitialMembers {
        &self.initial_members
    }

    /// The placement table.
    pub fn table(&self) -> &Arc<Table> {
        &self.table
    }

    /// The state of a new cluster that begins with records.
    pub fn of_records(records: Records) -> Self {
        Self { records: Arc::new(records), ..Self::default() }
    }

    /// The records.
    pub fn records(&self) -> &Arc<Records> {
        &self.records
    }

    /// Applies an edit, unless it is a retry.
    fn edit_once(
        &mut self,
        id: (NodeId, RequestId),
        edit: impl FnOnce(&mut Self) -> Result<(), NotChanged>,
    ) -> Result<(), NotChanged> {
        if let Some((_, accepted)) = self.recent_edits.iter().find(|(known, _)| *known == id) {
            return if *accepted { Ok(()) } else { Err(NotChanged::OtherVersion) };
        }
        let outcome = edit(self);
        if self.recent_edits.len() == RECENT_EDITS {
            self.recent_edits.remove(0);
        }
        self.recent_edits.push((id, outcome.is_ok()));
        outcome
    }

    /// Returns the new members, and adjusts the table to them.
    fn edit_roster(
        &mut self,
        at: LogIndex,
        before: &List,
        Change { from, edit }: Change,
    ) -> Result<List, NotChanged> {
        let mut table = Table::clone(&self.table);
        let members = if let Edit::Role(change) = edit {
            let mut members = before.clone();
            change.apply(at, &mut members, &mut table).map_err(NotChanged::Refused)?;
            Some(members).filter(is_valid).ok_or(NotChanged::InvalidMembership)?
        } else {
            // Disaster recovery skips the check against the workers: a survivor's log may end before its own
            // promotion, so the table may still list it as a worker.
            let is_recovery = from.is_none() && matches!(edit, Edit::Replace(_));
            let members = edited(before.clone(), edit).ok_or(NotChanged::InvalidMembership)?;
            if !is_recovery {
                table.admits_members(before, &members).map_err(NotChanged::Refused)?;
            }
            table.remove_members(at, before, &members);
            members
        };
        table.end_promotion(at, &members);
        self.table = Arc::new(table);
        Ok(members)
    }

    fn change(&mut self, at: LogIndex, command: Command) -> Result<Roster, NotChanged> {
        if let (Some(roster), true) = (&self.roster, self.last == Some((command.by, command.nonce)))
        {
            return Ok(roster.clone());
        }
        let current = self
            .roster
            .clone()
            .unwrap_or(Roster { version: RosterVersion(0), members: command.base });
        if command.change.from.is_some_and(|from| from != current.version) {
            return Err(NotChanged::OtherVersion);
        }
        if let Edit::Bootstrap { groups, members } = command.change.edit {
            for group in groups {
                self.initial_members.entry(group).or_insert_with(|| members.clone());
            }
            return Ok(current);
        }
        let id = (command.by, command.nonce);
        if let Edit::Records(edits) = command.change.edit {
            self.edit_once(id, |it| Arc::make_mut(&mut it.records).apply(edits))?;
            return Ok(current);
        }
        if let Edit::Table(edit) = command.change.edit {
            self.edit_once(id, |it| {
                let table = Arc::make_mut(&mut it.table);
                table.apply(at, &current.members, edit).map_err(NotChanged::Refused)
            })?;
            return Ok(current);
        }
        let stays = matches!(command.change.edit, Edit::Publish { another: false, .. });
        let members = self.edit_roster(at, &current.members, command.change)?;
        let version = if stays { current.version } else { RosterVersion(at.0) };
        let roster = Roster { version, members };
        self.roster = Some(roster.clone());
        self.last = Some((command.by, command.nonce));
        Ok(roster)
    }

    /// Asserts the invariants of the state and of one step. The cost grows with the cluster.
    fn check_change(&self, before: &Self, is_accepted: bool) {
        let is_same = (&self.roster, &self.table, &self.records, &self.initial_members)
            == (&before.roster, &before.table, &before.records, &before.initial_members);
        assert!(is_accepted || is_same, "Atomic changes: a refused change must have no effect");
        self.table.check_change(&before.table);
        let Some(new @ Roster { version, members }) = &self.roster else { return };
        assert!(
            is_valid(members),
            "Valid roster: {members:?} must have a voter and distinct addresses"
        );
        if let Some(old) = &before.roster {
            let has_same_roles = (old.voters(), old.observers()) == (new.voters(), new.observers());
            assert!(
                *version > old.version || (*version == old.version && has_same_roles),
                "Versioned roster: {members:?} must have a version above {:?}",
                old.version
            );
        }
        if let Some(promotion) = self.table.promotion {
            assert!(
                members.get(&promotion.candidate).is_some_and(|it| !it.votes),
                "Learners first: the candidate of {promotion:?} must be a learner in {members:?}"
            );
        }
    }
}

/// Applies an edit, or returns `None` if the result is invalid.
fn edited(mut members: List, edit: Edit) -> Option<List> {
    match edit {
        Edit::Replace(list) => members = list,
        Edit::Merge { joining, leaving } => {
            members.retain(|id, _| !leaving.contains(id));
            members.extend(joining);
        }
        Edit::Publish { member, published, .. } => {
            members.get_mut(&member)?.published.extend(published);
        }
        Edit::Bootstrap { .. } | Edit::Table(_) | Edit::Role(_) | Edit::Records(_) => {}
    }
    is_valid(&members).then_some(members)
}

fn is_valid(members: &List) -> bool {
    let addresses: BTreeSet<&str> = members.values().map(|member| &*member.address).collect();
    members.values().any(|member| member.votes)
        && members.len() <= MEMBERS_MAX
        && addresses.len() == members.len()
}

impl StateMachine for SystemState {
    type Outcome = Result<Roster, NotChanged>;
    /// The new roster.
    type Event = Roster;

    fn apply(&mut self, at: LogIndex, command: &[u8], events: &mut Vec<Roster>) -> Self::Outcome {
        let command = Command::decode(&mut WireReader::from_slice(command))
            .unwrap_or_else(|error| panic!("entry {at} is no change of members: {error}"));
        let before = cfg!(debug_assertions).then(|| self.clone());
        let outcome = self.change(at, command);
        if let Some(before) = before {
            self.check_change(&before, outcome.is_ok());
        }
        events.extend(outcome.as_ref().ok().cloned());
        outcome
    }

    fn digest(&self) -> u64 {
        u64::from(crc32c::crc32c(&self.to_bytes()))
    }
}

impl Snapshottable for SystemState {
    fn begin_snapshot(&mut self) {
        self.pending_snapshot = Some(self.to_bytes());
    }

    fn snapshot_slice(&mut self, _bytes: usize, out: &mut Vec<u8>) -> Progress {
        out.extend_from_slice(&self.pending_snapshot.take().unwrap_or_default());
        Progress::Done
    }

    fn restore_slice(
        &mut self,
        reader: &mut dyn Read,
        _bytes: usize,
    ) -> Result<Progress, BadSnapshot> {
        let mut bytes = Vec::new();
        reader.read_to_end(&mut bytes)?;
        *self = Self::from_bytes(&bytes.into())
            .map_err(|Malformed(what)| BadSnapshot::Malformed(what))?;
        Ok(Progress::Done)
    }

    fn snapshot_bytes_estimate(&self) -> u64 {
        let members = self.roster.as_ref().map_or(0, |roster| roster.members.len());
        let rows = 200 * (members + self.table.nodes.len()) + 100 * self.initial_members.len();
        (rows + self.records.bytes()) as u64
    }
}

impl WireFormat for SystemState {
    fn encode(&self, out: &mut WireWriter) {
        // Each version adds fields at the end. Write the oldest one that fits, so that older builds
        // can read the snapshot.
        let version = match () {
            () if self.records.version() > 0 => 4,
            () if !self.recent_edits.is_empty() => 3,
            () if !self.initial_members.is_empty() => 2,
            () => 1,
        };
        out.u8(version);
        out.put(&self.last.unwrap_or_default());
        out.put(&self.roster);
        if version >= 2 {
            out.put(&self.initial_members);
        }
        if version >= 3 {
            out.put(&*self.table);
            out.put(&self.recent_edits);
        }
        if version >= 4 {
            out.put(&*self.records);
        }
    }

    fn decode(input: &mut WireReader<'_>) -> Result<Self, Malformed> {
        let version = input.u8()?;
        if !(1..=4).contains(&version) {
            return Err(Malformed("unknown version of the list of members"));
        }
        let (last, roster): (_, Option<Roster>) = input.get()?;
        let last = roster.is_some().then_some(last);
        let initial_members = if version == 1 { InitialMembers::new() } else { input.get()? };
        let (table, recent_edits) = if version < 3 { Default::default() } else { input.get()? };
        let records = if version < 4 { Records::default() } else { input.get()? };
        Ok(Self {
            records: Arc::new(records),
            roster,
            last,
            initial_members,
            table: Arc::new(table),
            recent_edits,
            pending_snapshot: None,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Member;

    fn list(members: &[(u64, bool)]) -> List {
        let member = |(id, votes): &(u64, bool)| {
            let address = format!("host{id}:7400");
            (NodeId(*id), Member { votes: *votes, address, ..Member::default() })
        };
        members.iter().map(member).collect()
    }

    fn founders() -> List {
        list(&[(1, true), (2, true), (3, true)])
    }

    /// Applies a change with this nonce at index `at`.
    fn apply(
        registry: &mut SystemState,
        at: u64,
        nonce: u64,
        from: Option<u64>,
        edit: Edit,
    ) -> Result<u64, NotChanged> {
        let change = Change { from: from.map(RosterVersion), edit };
        let command = Command { by: NodeId(1), nonce: RequestId(nonce), base: founders(), change };
        let outcome = registry.apply(LogIndex(at), &command.to_bytes(), &mut Vec::new());
        outcome.map(|roster| roster.version.0)
    }

    fn merge(joining: &[(u64, bool)], leaving: &[u64]) -> Edit {
        let leaving = leaving.iter().copied().map(NodeId).collect();
        Edit::Merge { joining: list(joining), leaving }
    }

    /// ZK-18: the first change is applied to the configured roster, and each change creates a new
    /// version. A change that expects an outdated version is refused.
    #[test]
    fn each_change_creates_a_version_and_stale_versions_are_refused() {
        let mut registry = SystemState::default();
        assert_eq!(registry.roster(), None);
        assert_eq!(apply(&mut registry, 5, 1, Some(0), merge(&[(4, false)], &[])), Ok(5));
        let again = apply(&mut registry, 6, 2, Some(0), merge(&[], &[4]));
        assert_eq!(again, Err(NotChanged::OtherVersion));
        assert_eq!(apply(&mut registry, 7, 3, Some(5), merge(&[(3, false)], &[1, 9])), Ok(7));
        let expected = Roster {
            version: RosterVersion(7),
            members: list(&[(2, true), (3, false), (4, false)]),
        };
        assert_eq!(registry.roster(), Some(&expected));
        assert_eq!(expected.voters(), BTreeSet::from([NodeId(2)]));
    }

    /// A late duplicate of an edit must not undo a newer edit, also after a snapshot.
    #[test]
    fn a_retried_table_edit_is_applied_once_and_stores_no_roster() {
        let set = |value: &str| Edit::Table(TableEdit::Set("key".into(), Some(value.into())));
        let mut registry = SystemState::default();
        assert_eq!(apply(&mut registry, 5, 1, None, set("old")), Ok(0));
        assert_eq!(apply(&mut registry, 6, 2, None, set("new")), Ok(0));
        let mut registry = SystemState::from_bytes(&registry.to_bytes()).unwrap();
        assert_eq!(apply(&mut registry, 7, 1, None, set("old")), Ok(0));
        assert_eq!(registry.table().settings["key"], "new");
        assert_eq!(registry.roster(), None);
    }

    /// After a record is created and deleted, its expected version is 0 again, so a retried creation would
    /// pass the version check.
    #[test]
    fn a_retried_creation_does_not_bring_a_deleted_record_back() {
        let mut registry = SystemState::default();
        let create = Edit::Records(vec![Records::default().put(crate::Section::USERS, "ann", "")]);
        assert_eq!(apply(&mut registry, 5, 1, None, create.clone()), Ok(0));
        let delete = Edit::Records(vec![registry.records().delete(crate::Section::USERS, "ann")]);
        assert_eq!(apply(&mut registry, 6, 2, None, delete), Ok(0));
        let mut registry = SystemState::from_bytes(&registry.to_bytes()).unwrap();
        assert_eq!(apply(&mut registry, 7, 1, None, create), Ok(0));
        assert_eq!((registry.records().version(), registry.records().bytes()), (2, 0));
    }

    /// A proposal takes effect only once, even if it is repeated.
    #[test]
    fn a_retried_change_is_applied_once() {
        let mut registry = SystemState::default();
        let join = || merge(&[(4, true)], &[]);
        assert_eq!(apply(&mut registry, 5, 1, None, join()), Ok(5));
        assert_eq!(apply(&mut registry, 9, 1, None, join()), Ok(5));
        assert_eq!(apply(&mut registry, 10, 2, None, join()), Ok(10));
    }

    /// Published details are merged into the member's entry, whether or not the edit creates a new
    /// roster version. Details cannot be published for a non-member.
    #[test]
    fn only_members_can_publish_service_addresses() {
        let mut registry = SystemState::default();
        let publish = |id, service: &str, another| Edit::Publish {
            member: NodeId(id),
            published: [(service.to_string(), format!("{service} at {id}"))].into(),
            another,
        };
        assert_eq!(apply(&mut registry, 5, 1, None, merge(&[(4, false)], &[])), Ok(5));
        assert_eq!(apply(&mut registry, 6, 2, None, publish(4, "etcd", false)), Ok(5));
        assert_eq!(apply(&mut registry, 7, 3, Some(5), publish(4, "zookeeper", true)), Ok(7));
        let refused = apply(&mut registry, 8, 4, None, publish(9, "etcd", false));
        assert_eq!(refused, Err(NotChanged::InvalidMembership));
        let known = &registry.roster().expect("it was changed").members[&NodeId(4)].published;
        let announced: Vec<&str> = known.values().map(|text| &**text).collect();
        assert_eq!(announced, ["etcd at 4", "zookeeper at 4"]);
    }

    /// RAFT-22: a group's initial members are set by the first bootstrap request that names the
    /// current roster version. The request does not change the roster.
    #[test]
    fn a_group_added_later_is_bootstrapped_only_once() {
        let mut registry = SystemState::default();
        let bootstrap = |groups: &[u64], members: &'static str| Edit::Bootstrap {
            groups: groups.iter().copied().map(GroupId).collect(),
            members: members.into(),
        };
        assert_eq!(apply(&mut registry, 5, 1, Some(0), bootstrap(&[3], "1 2 3")), Ok(0));
        assert_eq!(registry.roster(), None);
        assert_eq!(apply(&mut registry, 6, 2, None, merge(&[(4, true)], &[1])), Ok(6));
        let late = apply(&mut registry, 7, 3, Some(0), bootstrap(&[4], "1 2 3"));
        assert_eq!(late, Err(NotChanged::OtherVersion));
        assert_eq!(apply(&mut registry, 8, 4, Some(6), bootstrap(&[3, 4], "2 3 4")), Ok(6));
        let expected = [(GroupId(3), "1 2 3".into()), (GroupId(4), "2 3 4".into())];
        assert_eq!(*registry.initial_members(), InitialMembers::from(expected));
        let bytes = registry.to_bytes();
        assert_eq!(SystemState::from_bytes(&bytes), Ok(registry));
    }

    #[test]
    fn invalid_member_lists_are_refused() {
        let mut registry = SystemState::default();
        let twice = || {
            let mut list = list(&[(4, true)]);
            list.entry(NodeId(4)).and_modify(|member| member.address = "host1:7400".into());
            Edit::Merge { joining: list, leaving: BTreeSet::new() }
        };
        let many: Vec<(u64, bool)> = (1..=65).map(|id| (id, true)).collect();
        for edit in
            [merge(&[], &[1, 2, 3]), Edit::Replace(list(&[(1, false)])), twice(), merge(&many, &[])]
        {
            assert_eq!(apply(&mut registry, 5, 1, None, edit), Err(NotChanged::InvalidMembership));
        }
        assert_eq!(registry, SystemState::default());
    }

    #[test]
    fn the_registry_round_trips_through_a_snapshot() {
        let mut registry = SystemState::default();
        let restored = |registry: &mut SystemState| {
            let mut bytes = Vec::new();
            registry.begin_snapshot();
            assert_eq!(registry.snapshot_slice(1, &mut bytes), Progress::Done);
            SystemState::restore(&mut &bytes[..]).expect("it reads")
        };
        assert_eq!(restored(&mut registry), registry);
        apply(&mut registry, 5, 1, None, merge(&[(4, false)], &[2])).expect("it is sound");
        let again = restored(&mut registry);
        assert_eq!((again.digest(), again), (registry.digest(), registry));
    }

    #[test]
    fn commands_and_snapshots_keep_their_encoding() {
        let published = [("zk".into(), "a:1".into())].into();
        let mut registry = SystemState::default();
        let mut encoded = Vec::new();
        for (at, from, edit) in [
            (1, Some(0), merge(&[(2, false)], &[9])),
            (2, None, Edit::Replace(list(&[(1, true)]))),
            (3, None, Edit::Publish { member: NodeId(1), published, another: true }),
            (4, None, Edit::Bootstrap { groups: vec![GroupId(5)], members: "m".into() }),
        ] {
            let change = Change { from: from.map(RosterVersion), edit };
            let command =
                Command { by: NodeId(1), nonce: RequestId(at), base: list(&[(1, true)]), change };
            let bytes = command.to_bytes();
            assert_eq!(Command::from_bytes(&bytes), Ok(command));
            registry.apply(LogIndex(at), &bytes, &mut Vec::new()).expect("the change is valid");
            encoded.push(quorate_contracts::hex(&bytes));
        }
        encoded.extend(
            [SystemState::default(), registry].map(|it| quorate_contracts::hex(&it.to_bytes())),
        );
        let expected = [
            "0100000000000000010000000000000001000000010000000000000001010000000a686f7374313a3734\
             30300000000001000000000000000001000000010000000000000002000000000a686f7374323a373430\
             3000000000000000010000000000000009",
            "0100000000000000010000000000000002000000010000000000000001010000000a686f7374313a3734\
             30300000000000000000000000000002000000010000000000000001010000000a686f7374313a373430\
             3000000000",
            "0100000000000000010000000000000003000000010000000000000001010000000a686f7374313a3734\
             3030000000000000000000000000000300000000000000010100000001000000027a6b00000003613a31",
            "0100000000000000010000000000000004000000010000000000000001010000000a686f7374313a3734\
             30300000000000000000000000000004000000010000000000000005000000016d",
            "010000000000000000000000000000000000",
            "020000000000000001000000000000000301000000000000000300000001000000000000000101000000\
             0a686f7374313a3734303000000001000000027a6b00000003613a310000000100000000000000050000\
             00016d",
        ];
        assert_eq!(encoded, expected);
    }
}
