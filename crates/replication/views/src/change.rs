//! The state machine that stores views by name and applies changes to them.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::io::Read;

use bytes::Bytes;
use quorate_contracts::{
    BadSnapshot, LogIndex, Malformed, NodeId, Progress, Snapshottable, StateMachine, WireFormat,
    WireReader, WireWriter, wire_format,
};
use thiserror::Error;

use crate::view::{Epoch, Member, Role, View};

/// The maximum number of members in a view. The number is limited because every update lists all
/// members.
const MEMBERS_MAX: usize = 16;
/// The maximum length of a name, in bytes.
const NAME_BYTES_MAX: usize = 100;
/// The maximum number of views. The number is limited because all views are sent with every lease
/// grant.
const VIEWS_MAX: usize = 1_000;
/// The number of retired names that the group remembers.
const RETIRED_MAX: usize = 4_096;

/// Replaces a view's members. The change is applied only if the view has the expected epoch, so a
/// duplicate or delayed request is harmless.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Change {
    /// The view's name.
    pub name: String,
    /// The expected epoch, or 0 to create a view.
    pub from: Epoch,
    /// The complete new member list, in order.
    pub members: Vec<Member>,
}

/// Why a change was rejected.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Error)]
pub enum NotChanged {
    /// The view does not have the expected epoch, because another change came first.
    #[error("the view has epoch {0} by now")]
    OtherEpoch(Epoch),
    /// The change has no serving member, lists a member twice, or exceeds a limit.
    #[error("a view needs a serving member, each node once, and at most {MEMBERS_MAX} of them")]
    InvalidMembership,
    /// The view belonged to a system that has been deleted.
    #[error("the view has been removed for good")]
    Retired,
}

/// A command in the replicated log.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Command {
    /// Changes a view's members.
    Change(Change),
    /// Records that these nodes have stopped serving the view. Each node has either acknowledged
    /// its removal or let its lease expire. `left` maps each node to the entry that removed it.
    Settle { name: String, left: BTreeMap<NodeId, LogIndex> },
    /// Removes the view of a system that has been deleted.
    Remove(String),
    /// Like `Remove`, and refuses every later change of that view.
    Retire(String),
    /// From this entry on, every leader grants only short leases.
    ShortenLeases,
}

/// All views.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Views {
    views: BTreeMap<String, View>,
    /// The index of the latest change.
    as_of: LogIndex,
    /// The names that no view may have again, oldest first.
    retired: Vec<String>,
    has_short_leases: bool,
    /// The content of the snapshot in progress.
    pending_snapshot: Option<Bytes>,
}

impl Views {
    /// All views, by name.
    pub fn all(&self) -> &BTreeMap<String, View> {
        &self.views
    }

    /// The index of the latest change to any view. A higher index means a newer state.
    pub fn as_of(&self) -> LogIndex {
        self.as_of
    }

    /// Whether the group has switched to [short](crate::LeaseTerms::short) leases. It never switches back.
    pub fn has_short_leases(&self) -> bool {
        self.has_short_leases
    }

    fn change(&mut self, at: LogIndex, change: Change) -> Result<Epoch, NotChanged> {
        let old = self.views.get(&change.name).cloned().unwrap_or_default();
        if old.epoch == Epoch(0) && self.retired.contains(&change.name) {
            return Err(NotChanged::Retired);
        }
        let mut new = old.compare_and_set(change.from, change.members)?;
        let is_full = old.epoch == Epoch(0) && self.views.len() >= VIEWS_MAX;
        if is_full || !(1..=NAME_BYTES_MAX).contains(&change.name.len()) {
            return Err(NotChanged::InvalidMembership);
        }
        let leaves = |member: &&Member| !new.members.contains(member);
        new.leaving.extend(old.serving().filter(leaves).map(|member| (member.node, at)));
        let epoch = new.epoch;
        let forgotten = old.leaving.keys().find(|node| !new.leaving.contains_key(node));
        assert!(forgotten.is_none(), "Settled views: {epoch} must still wait for {forgotten:?}");
        self.advance(at);
        self.views.insert(change.name, new);
        Ok(epoch)
    }

    fn remove(&mut self, at: LogIndex, name: &str) {
        if self.views.remove(name).is_some() {
            self.advance(at);
        }
    }

    fn retire(&mut self, at: LogIndex, name: String) {
        self.remove(at, &name);
        if name.len() <= NAME_BYTES_MAX && !self.retired.contains(&name) {
            self.retired.drain(..self.retired.len().saturating_sub(RETIRED_MAX - 1));
            self.retired.push(name);
        }
    }

    /// Records a change's index. A holder acknowledges all changes up to an index, so a change with
    /// an old index would count as acknowledged before any node had seen it.
    fn advance(&mut self, at: LogIndex) {
        assert!(at > self.as_of, "Ordered views: entry {at} must come after entry {}", self.as_of);
        self.as_of = at;
    }

    /// Records that the given nodes have stopped serving the view. A node is skipped if a later
    /// entry has removed it again.
    fn record_stopped(&mut self, at: LogIndex, name: &str, left: &BTreeMap<NodeId, LogIndex>) {
        let Some(view) = self.views.get_mut(name) else { return };
        let before = view.leaving.len();
        view.leaving.retain(|node, since| left.get(node) != Some(since));
        if view.leaving.len() < before {
            self.advance(at);
        }
    }
}

impl View {
    /// Returns the next view, provided that this view's epoch equals `from`. If the caller uses
    /// leases, it must add the removed members to `leaving`.
    pub fn compare_and_set(&self, from: Epoch, members: Vec<Member>) -> Result<Self, NotChanged> {
        if from != self.epoch {
            return Err(NotChanged::OtherEpoch(self.epoch));
        }
        if !is_valid(&members) {
            return Err(NotChanged::InvalidMembership);
        }
        Ok(Self { epoch: self.epoch.next(), members, leaving: self.leaving.clone() })
    }
}

fn is_valid(members: &[Member]) -> bool {
    let mut nodes: Vec<NodeId> = members.iter().map(|member| member.node).collect();
    nodes.sort_unstable();
    nodes.dedup();
    nodes.len() == members.len()
        && nodes.len() <= MEMBERS_MAX
        && members.iter().any(|member| member.role == Role::Serving)
}

impl StateMachine for Views {
    type Outcome = Result<Epoch, NotChanged>;
    type Event = Infallible;

    fn apply(&mut self, at: LogIndex, command: &[u8], _: &mut Vec<Infallible>) -> Self::Outcome {
        let command = Command::decode(&mut WireReader::from_slice(command))
            .unwrap_or_else(|error| panic!("entry {at} changes no view: {error}"));
        match command {
            Command::Change(change) => self.change(at, change),
            Command::Settle { name, left } => {
                self.record_stopped(at, &name, &left);
                Ok(self.views.get(&name).map_or(Epoch(0), |view| view.epoch))
            }
            Command::Remove(name) => {
                self.remove(at, &name);
                Ok(Epoch(0))
            }
            Command::Retire(name) => {
                self.retire(at, name);
                Ok(Epoch(0))
            }
            Command::ShortenLeases => {
                self.has_short_leases = true;
                Ok(Epoch(0))
            }
        }
    }

    fn digest(&self) -> u64 {
        u64::from(crc32c::crc32c(&self.to_bytes()))
    }
}

impl Snapshottable for Views {
    fn begin_snapshot(&mut self) {
        self.pending_snapshot = Some(self.to_bytes());
    }

    fn snapshot_slice(&mut self, _bytes: usize, out: &mut Vec<u8>) -> Progress {
        out.extend_from_slice(&self.pending_snapshot.take().unwrap_or_default());
        Progress::Done
    }

    fn restore_slice(&mut self, from: &mut dyn Read, _: usize) -> Result<Progress, BadSnapshot> {
        let mut bytes = Vec::new();
        from.read_to_end(&mut bytes)?;
        *self = Self::from_bytes(&bytes.into())
            .map_err(|Malformed(what)| BadSnapshot::Malformed(what))?;
        Ok(Progress::Done)
    }

    fn snapshot_bytes_estimate(&self) -> u64 {
        100 * (self.views.len() + self.retired.len()) as u64
    }
}

/// Version 2 ends with the retired names. Version 3 has the same layout, and means that leases are short. The
/// lowest sufficient version is written, because builds of level 14 read only version 1.
impl WireFormat for Views {
    fn encode(&self, out: &mut WireWriter) {
        let version = match (self.has_short_leases, self.retired.is_empty()) {
            (false, true) => 1,
            (false, false) => 2,
            (true, _) => 3,
        };
        out.u8(version);
        out.u64(self.as_of.0);
        out.put(&self.views);
        if version >= 2 {
            out.put(&self.retired);
        }
    }

    fn decode(input: &mut WireReader<'_>) -> Result<Self, Malformed> {
        let version = input.u8()?;
        if !matches!(version, 1..=3) {
            return Err(Malformed("unknown version of the views"));
        }
        let as_of = LogIndex(input.u64()?);
        let views = input.get()?;
        let retired = if version >= 2 { input.get()? } else { Vec::new() };
        Ok(Self { views, as_of, retired, has_short_leases: version == 3, pending_snapshot: None })
    }
}

wire_format!(struct Change { name, from, members });
wire_format!(enum Command {
    1 => Change(change),
    2 => Settle { name, left },
    3 => Remove(name),
    4 => Retire(name),
    5 => ShortenLeases,
});

#[cfg(test)]
mod tests {
    use quorate_contracts::Incarnation;

    use super::*;

    fn members(nodes: &[u64]) -> Vec<Member> {
        let member = |node: &u64| Member {
            node: NodeId(*node),
            incarnation: Incarnation(7),
            role: Role::Serving,
        };
        nodes.iter().map(member).collect()
    }

    fn apply(views: &mut Views, at: u64, command: &Command) -> Result<Epoch, NotChanged> {
        views.apply(LogIndex(at), &command.to_bytes(), &mut Vec::new())
    }

    fn change(views: &mut Views, at: u64, from: u64, nodes: &[u64]) -> Result<Epoch, NotChanged> {
        let name = "chain".to_owned();
        let from = Epoch(from);
        apply(views, at, &Command::Change(Change { name, from, members: members(nodes) }))
    }

    fn leaving(views: &Views) -> Vec<(u64, u64)> {
        views.views["chain"].leaving.iter().map(|(node, since)| (node.0, since.0)).collect()
    }

    #[test]
    fn the_first_format_of_a_removal_removes_the_view() {
        let mut views = Views::default();
        change(&mut views, 1, 0, &[1]).expect("it is new");
        views.apply(LogIndex(2), b"\x03\0\0\0\x05chain", &mut Vec::new()).expect("it is known");
        assert_eq!((views.all().len(), views.as_of()), (0, LogIndex(2)));
    }

    #[test]
    fn leases_stay_short_after_a_snapshot() {
        let mut views = Views::default();
        views.apply(LogIndex(1), b"\x05", &mut Vec::new()).expect("it is known");
        let snapshot = b"\x03\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0";
        assert_eq!(views.to_bytes(), snapshot[..]);
        assert!(Views::restore(&mut &snapshot[..]).expect("it reads").has_short_leases());
    }

    /// A node that has missed an instance's deletion asks to create its chain again.
    #[test]
    fn a_retired_view_is_not_created_again_even_after_a_snapshot() {
        let mut views = Views::default();
        change(&mut views, 1, 0, &[1]).expect("it is new");
        views.apply(LogIndex(2), b"\x04\0\0\0\x05chain", &mut Vec::new()).expect("it is known");
        let snapshot = b"\x02\0\0\0\0\0\0\0\x02\0\0\0\0\0\0\0\x01\0\0\0\x05chain";
        assert_eq!(views.to_bytes(), snapshot[..]);
        let mut restored = Views::restore(&mut &snapshot[..]).expect("it reads");
        assert_eq!(change(&mut restored, 3, 0, &[1]), Err(NotChanged::Retired));
        let other = Change { name: "other".into(), from: Epoch(0), members: members(&[1]) };
        assert_eq!(apply(&mut restored, 4, &Command::Change(other)), Ok(Epoch(1)));
    }

    #[test]
    fn only_the_newest_retired_names_are_kept() {
        let mut views = Views::default();
        for number in [0].into_iter().chain(0..=RETIRED_MAX) {
            apply(&mut views, 1, &Command::Retire(number.to_string())).expect("it cannot fail");
        }
        assert_eq!((views.retired.len(), views.retired[0].as_str()), (RETIRED_MAX, "1"));
    }

    /// Only one of two competing changes succeeds. Duplicate and late changes have no effect.
    #[test]
    fn a_view_changes_by_compare_and_set() {
        let mut views = Views::default();
        assert_eq!(change(&mut views, 3, 0, &[1, 2, 3]), Ok(Epoch(1)));
        assert_eq!(change(&mut views, 4, 1, &[1, 2]), Ok(Epoch(2)));
        assert_eq!(change(&mut views, 5, 1, &[2, 3]), Err(NotChanged::OtherEpoch(Epoch(2))));
        assert_eq!(change(&mut views, 6, 1, &[1, 2]), Err(NotChanged::OtherEpoch(Epoch(2))));
        assert_eq!(views.as_of(), LogIndex(4));
    }

    /// The view waits for a removed member to stop serving even if that member has been added back,
    /// because the member may have missed both changes.
    #[test]
    fn a_view_stays_unsettled_until_all_removed_members_have_left() {
        let mut views = Views::default();
        change(&mut views, 1, 0, &[1, 2, 3]).expect("it is new");
        assert!(views.views["chain"].is_settled());
        change(&mut views, 2, 1, &[1, 3]).expect("the epoch is right");
        change(&mut views, 3, 2, &[1, 3, 2]).expect("the epoch is right");
        change(&mut views, 4, 3, &[3, 2]).expect("the epoch is right");
        assert_eq!(leaving(&views), [(1, 4), (2, 2)]);
        let left = BTreeMap::from([(NodeId(2), LogIndex(2)), (NodeId(1), LogIndex(1))]);
        apply(&mut views, 5, &Command::Settle { name: "chain".to_owned(), left })
            .expect("it is there");
        assert_eq!(leaving(&views), [(1, 4)], "n1 was removed again since then");
    }

    #[test]
    fn empty_or_oversized_views_and_duplicate_members_are_refused() {
        let mut views = Views::default();
        let many: Vec<u64> = (1..=17).collect();
        for nodes in [&[][..], &[1, 1], &many] {
            assert_eq!(
                change(&mut views, 1, 0, nodes),
                Err(NotChanged::InvalidMembership),
                "{nodes:?}"
            );
        }
        assert_eq!(views, Views::default());
    }

    #[test]
    fn views_round_trip_through_a_snapshot() {
        let mut views = Views::default();
        change(&mut views, 1, 0, &[1, 2, 3]).expect("it is new");
        change(&mut views, 2, 1, &[1, 3]).expect("the epoch is right");
        let mut bytes = Vec::new();
        views.begin_snapshot();
        assert_eq!(views.snapshot_slice(1, &mut bytes), Progress::Done);
        let restored = Views::restore(&mut &bytes[..]).expect("it reads");
        assert_eq!((restored.digest(), &restored), (views.digest(), &views));
    }

    #[test]
    #[should_panic(expected = "Ordered views: entry 3 must come after entry 3")]
    fn a_change_with_an_old_index_panics() {
        let mut views = Views::default();
        change(&mut views, 3, 0, &[1, 2]).expect("it is new");
        _ = change(&mut views, 3, 1, &[1]);
    }

    #[test]
    fn commands_and_snapshots_keep_their_encoding() {
        let mut views = Views::default();
        change(&mut views, 1, 0, &[1, 2]).expect("it is new");
        change(&mut views, 2, 1, &[1]).expect("the epoch is right");
        let change = Change { name: "a".into(), from: Epoch(2), members: members(&[3]) };
        let settle = Command::Settle { name: "a".into(), left: [(NodeId(2), LogIndex(4))].into() };
        let encoded = [Command::Change(change).to_bytes(), settle.to_bytes(), views.to_bytes()]
            .map(|bytes| quorate_contracts::hex(&bytes));
        let expected = [
            "0100000001610000000000000002000000010000000000000003000000000000000701",
            "0200000001610000000100000000000000020000000000000004",
            "0100000000000000020000000100000005636861696e0000000000000002000000010000000000000001\
             0000000000000007010000000100000000000000020000000000000002",
        ];
        assert_eq!(encoded, expected);
    }
}
