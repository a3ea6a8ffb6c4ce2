//! The placement table of a run. It stands for the system group: edits arrive late and are applied
//! in one order, and each node follows the versions at its own pace.

use std::collections::BTreeMap;
use std::sync::Arc;

use quorate_chain::{ChainKey, Published};
use quorate_contracts::{GroupId, NodeId, Random};
use quorate_roster::{Member, NodeRow, Placement, Table, TableEdit};

use super::server::Setting;

pub(super) const KEY: ChainKey = ChainKey { service: "registers", group: GroupId(100) };

pub(super) struct SimTable {
    versions: Vec<Placement>,
    /// The version that each node has.
    known: BTreeMap<NodeId, usize>,
    /// Edits that are on their way to the log.
    proposed: Vec<TableEdit>,
}

impl SimTable {
    /// Registers all nodes. Most runs have racks.
    pub(super) fn new(setting: &Setting, random: &mut Random) -> Self {
        let mut placement = Placement::default();
        let mut table = Table::default();
        let racks = random.below(5);
        for node in setting.members() {
            let mut row = NodeRow { may_work: true, ..NodeRow::default() };
            row.registration.services.insert(KEY.service.into());
            if racks > 0 {
                row.registration.rack = random.below(racks).to_string();
            }
            table.nodes.insert(node, row);
        }
        let voter = |node| (node, Member { votes: true, ..Member::default() });
        placement.roster.members = setting.voters().map(voter).collect();
        placement.table = Arc::new(table);
        let known = setting.members().map(|node| (node, 0)).collect();
        Self { versions: vec![placement], known, proposed: Vec::new() }
    }

    pub(super) fn newest(&self) -> &Placement {
        &self.versions[self.versions.len() - 1]
    }

    /// A node's copy.
    pub(super) fn at(&self, node: NodeId) -> &Placement {
        &self.versions[self.known[&node]]
    }

    /// Gives a node the next version, if there is one.
    pub(super) fn advance(&mut self, node: NodeId) {
        self.known.insert(node, (self.known[&node] + 1).min(self.versions.len() - 1));
    }

    /// Sets a node back by some versions, as a restart does until the log is replayed.
    pub(super) fn rewind(&mut self, node: NodeId, versions: u64) {
        self.known.insert(node, self.known[&node].saturating_sub(versions as usize));
    }

    pub(super) fn propose(&mut self, edit: TableEdit) {
        if !self.proposed.contains(&edit) {
            self.proposed.push(edit);
        }
    }

    /// Applies one of the proposed edits. Returns whether the chain's row has changed.
    pub(super) fn apply_one(&mut self, random: &mut Random) -> bool {
        if self.proposed.is_empty() {
            return false;
        }
        match self.proposed.swap_remove(random.below(self.proposed.len() as u64) as usize) {
            TableEdit::PlaceGroup { group, from, to }
                if self.newest().table.groups.get(&group) == from.as_ref() =>
            {
                self.change(|table| _ = table.groups.insert(group, to));
                return true;
            }
            TableEdit::Set(key, Some(value)) => {
                self.change(|table| _ = table.settings.insert(key, value));
            }
            _ => {}
        }
        false
    }

    pub(super) fn set_draining(&mut self, node: NodeId, is_draining: bool) {
        self.change(|table| table.nodes.entry(node).or_default().is_draining = is_draining);
    }

    /// Sets the chain's length in the configuration of a node.
    pub(super) fn set_length(&mut self, node: NodeId, length: u32) {
        let published =
            KEY.publish(Published { length: Some(length), length_min: 1, stored: None });
        self.change(|table| {
            table.nodes.entry(node).or_default().registration.published = published
        });
    }

    fn change(&mut self, change: impl FnOnce(&mut Table)) {
        let mut next = self.newest().clone();
        change(Arc::make_mut(&mut next.table));
        if next != *self.newest() {
            self.versions.push(next);
        }
    }
}
