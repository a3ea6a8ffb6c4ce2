//! Changes to the placement table.

use std::collections::BTreeMap;

use quorate_contracts::{GroupId, LogIndex, NodeId, wire_format};

use super::{GroupRow, NodeRow, Registration, Removal, Table};
use crate::list::List;
use crate::roles::Promotion;

/// The maximum number of nodes in the table.
pub const NODES_MAX: usize = 2_000;
/// The number of removed nodes to remember.
pub(super) const REMOVALS_MAX: usize = 2_000;
const SETTINGS_MAX: usize = 256;

/// Why a removed node cannot register.
pub const REMOVED: &str =
    "this node was removed from the cluster; to add it again, format a new data directory";
const UNKNOWN_NODE: &str = "the cluster has no such node";

/// A change to the table. Propose one only after every member runs a build that can read it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum TableEdit {
    /// Adds or updates workers. A worker that [`Table::admits`] refuses is left out.
    RegisterWorkers(BTreeMap<NodeId, Registration>),
    /// Adds or updates a node of the roster, and adds the groups that have no row yet.
    RegisterMember {
        /// The member.
        node: NodeId,
        /// The details that it reports about itself.
        registration: Box<Registration>,
        /// The groups that it hosts.
        groups: BTreeMap<GroupId, GroupRow>,
    },
    /// Starts or stops draining a node.
    Drain(NodeId, bool),
    /// Removes a worker. Its data directory cannot register again.
    RemoveWorker(NodeId),
    /// Replaces a group's row, provided that it is still `from`.
    PlaceGroup {
        /// The group.
        group: GroupId,
        /// The expected row.
        from: Option<GroupRow>,
        /// The new row.
        to: GroupRow,
    },
    /// Sets a setting, or removes it.
    Set(String, Option<String>),
}

impl Table {
    /// Checks whether a node may be a worker. A worker whose disk was replaced keeps its id, as long
    /// as it keeps its address.
    pub fn admits(
        &self,
        members: &List,
        node: NodeId,
        new: &Registration,
    ) -> Result<(), &'static str> {
        let known = self.nodes.get(&node).map(|row| &row.registration);
        let is_same = known.is_some_and(|known| known.incarnation == new.incarnation);
        let rows = self.nodes.iter().map(|(id, row)| (id, &row.registration.address));
        let mut addresses = rows.chain(members.iter().map(|(id, it)| (id, &it.address)));
        let removal = self.removed.get(&node);
        Err(if !is_same && removal.is_some_and(|it| it.incarnation == new.incarnation) {
            REMOVED
        } else if members.contains_key(&node) && !is_same {
            "a voter or learner has this node id; give this node another one"
        } else if !is_same && known.is_some_and(|known| known.address != new.address) {
            "another worker has this node id; give this node another one, or remove that worker"
        } else if addresses.any(|(id, address)| *id != node && *address == new.address) {
            "another node has this member address; choose another one, or remove that node"
        } else if known.is_none() && self.nodes.len() >= NODES_MAX {
            "the cluster has 2,000 nodes, which is the limit"
        } else {
            return Ok(());
        })
    }

    /// Applies the edit of entry `at`. A refused edit changes nothing.
    pub(crate) fn apply(
        &mut self,
        at: LogIndex,
        members: &List,
        edit: TableEdit,
    ) -> Result<(), &'static str> {
        match edit {
            TableEdit::RegisterWorkers(workers) => {
                for (node, registration) in workers {
                    if self.admits(members, node, &registration).is_ok() {
                        self.register(at, node, registration, !members.contains_key(&node));
                    }
                }
            }
            TableEdit::RegisterMember { node, .. } if !members.contains_key(&node) => {
                return Err("the node is neither a voter nor a learner");
            }
            TableEdit::RegisterMember { node, registration, mut groups } => {
                self.register(at, node, *registration, false);
                groups.retain(|group, _| !self.groups.contains_key(group));
                if !groups.is_empty() {
                    self.groups.append(&mut groups);
                    self.version = at;
                }
            }
            TableEdit::Drain(node, is_draining) => self.row(at, node)?.is_draining = is_draining,
            TableEdit::RemoveWorker(node) if members.contains_key(&node) => {
                return Err("the node is a voter or a learner; use `quorate node remove`");
            }
            TableEdit::RemoveWorker(node) => self.remove(at, node).ok_or(UNKNOWN_NODE)?,
            TableEdit::PlaceGroup { group, from, .. }
                if self.groups.get(&group) != from.as_ref() =>
            {
                return Err("the group's placement has changed in the meantime");
            }
            TableEdit::PlaceGroup { group, to, .. } => {
                self.groups.insert(group, to);
                self.version = at;
            }
            TableEdit::Set(key, value) => self.set(at, key, value)?,
        }
        Ok(())
    }

    /// Checks that no new or moved member has a worker's id or address.
    pub(crate) fn admits_members(&self, before: &List, after: &List) -> Result<(), &'static str> {
        let mut workers = self.nodes.iter().filter(|(id, _)| !before.contains_key(id));
        let is_taken = |(id, row): (&NodeId, &NodeRow)| {
            after.contains_key(id)
                || after.values().any(|it| it.address == row.registration.address)
        };
        match workers.any(is_taken) {
            true => Err("a worker has this id or address; use `quorate node promote`, or first \
                         `quorate node remove`"),
            false => Ok(()),
        }
    }

    /// Removes the members that entry `at` has taken out of the cluster.
    pub(crate) fn remove_members(&mut self, at: LogIndex, before: &List, after: &List) {
        for node in before.keys().filter(|id| !after.contains_key(id)) {
            self.remove(at, *node);
        }
    }

    pub(crate) fn set_promotion(&mut self, at: LogIndex, promotion: Option<Promotion>) {
        self.promotion = promotion;
        self.version = at;
    }

    /// Ends the promotion once its candidate is not a learner, for whatever reason.
    pub(crate) fn end_promotion(&mut self, at: LogIndex, members: &List) {
        let is_over = |it: Promotion| members.get(&it.candidate).is_none_or(|it| it.votes);
        if self.promotion.is_some_and(is_over) {
            self.set_promotion(at, None);
        }
    }

    fn register(&mut self, at: LogIndex, node: NodeId, new: Registration, may_work: bool) {
        let row = self.nodes.entry(node).or_default();
        if row.registration != new {
            row.registration = new;
            row.may_work |= may_work;
            row.changed = at;
            self.version = at;
        }
    }

    pub(crate) fn row(&mut self, at: LogIndex, node: NodeId) -> Result<&mut NodeRow, &'static str> {
        let row = self.nodes.get_mut(&node).ok_or(UNKNOWN_NODE)?;
        row.changed = at;
        self.version = at;
        Ok(row)
    }

    /// Takes a node out of the cluster at entry `at`, if it has registered.
    pub fn remove(&mut self, at: LogIndex, node: NodeId) -> Option<()> {
        let incarnation = self.nodes.remove(&node)?.registration.incarnation;
        self.removed.insert(node, Removal { incarnation, at });
        self.version = at;
        self.forget_oldest_removals();
        Some(())
    }

    pub(super) fn forget_oldest_removals(&mut self) {
        while self.removed.len() > REMOVALS_MAX
            && let Some((at, oldest)) = self.removed.iter().map(|(id, it)| (it.at, *id)).min()
        {
            self.removed.remove(&oldest);
            self.forgotten = at;
        }
    }

    fn set(
        &mut self,
        at: LogIndex,
        key: String,
        value: Option<String>,
    ) -> Result<(), &'static str> {
        match value {
            Some(_) if self.settings.len() >= SETTINGS_MAX && !self.settings.contains_key(&key) => {
                return Err("the cluster has 256 settings, which is the limit");
            }
            Some(value) => self.settings.insert(key, value),
            None => self.settings.remove(&key),
        };
        self.version = at;
        Ok(())
    }
}

wire_format!(enum TableEdit {
    1 => RegisterWorkers(workers),
    2 => RegisterMember { node, registration, groups },
    3 => Drain(node, is_draining),
    4 => RemoveWorker(node),
    5 => PlaceGroup { group, from, to },
    6 => Set(key, value),
});

#[cfg(test)]
pub(super) mod tests {
    use quorate_contracts::Incarnation;

    use super::*;
    use crate::Member;

    pub(in crate::placement) fn registration(directory: u64, host: u64) -> Registration {
        let address = format!("host{host}:7400");
        Registration { incarnation: Incarnation(directory), address, ..Registration::default() }
    }

    pub(in crate::placement) fn worker(id: u64) -> TableEdit {
        TableEdit::RegisterWorkers([(NodeId(id), registration(id, id))].into())
    }

    /// Voter 1, worker 4 and the removed worker 5.
    fn cluster() -> (List, Table) {
        let voter = Member { votes: true, address: "host1:7400".into(), ..Member::default() };
        let members = List::from([(NodeId(1), voter)]);
        let mut table = Table::default();
        let node = NodeId(1);
        let registration = Box::new(registration(1, 1));
        let first = TableEdit::RegisterMember { node, registration, groups: BTreeMap::new() };
        let edits = [first, worker(4), worker(5), TableEdit::RemoveWorker(NodeId(5))];
        for (at, edit) in (1..).zip(edits) {
            table.apply(LogIndex(at), &members, edit).unwrap();
        }
        (members, table)
    }

    #[test]
    fn a_worker_needs_its_own_id_and_address() {
        let (members, table) = cluster();
        for (what, id, directory, host, refusal) in [
            ("a new worker", 6, 6, 6, None),
            ("a worker that has moved", 4, 4, 9, None),
            ("a worker with a new disk", 4, 9, 4, None),
            ("a removed worker with a new disk", 5, 9, 5, None),
            ("a removed worker", 5, 5, 5, Some("was removed")),
            ("a second node with a worker's id", 4, 9, 9, Some("another worker has")),
            ("a node with a voter's id", 1, 9, 1, Some("a voter or learner has")),
            ("a node with a voter's address", 6, 6, 1, Some("member address")),
        ] {
            let found = table.admits(&members, NodeId(id), &registration(directory, host)).err();
            let agrees = found.zip(refusal).map(|(found, part)| found.contains(part));
            assert!(agrees.unwrap_or(found == refusal), "{what}: {found:?}");
        }
    }

    #[test]
    fn a_repeated_registration_changes_nothing() {
        let (members, mut table) = cluster();
        table.apply(LogIndex(5), &members, TableEdit::Drain(NodeId(4), true)).unwrap();
        let before = table.clone();
        table.apply(LogIndex(6), &members, worker(4)).unwrap();
        assert_eq!(table, before);
    }
}
