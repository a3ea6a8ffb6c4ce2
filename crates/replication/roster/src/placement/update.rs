//! Brings a worker's copy of the table up to date. An update holds only the rows of nodes that have
//! changed, so its size does not grow with the cluster. Several voters can feed the same copy.

use quorate_contracts::{LogIndex, wire_format};

use super::Table;

/// The changes of a table after some version.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct TableUpdate {
    /// The oldest version that the update applies to. With 0, it holds the whole table.
    since: LogIndex,
    changes: Table,
}

impl Table {
    /// Returns the changes that a copy at version `since` lacks.
    pub fn since(&self, since: LogIndex) -> TableUpdate {
        let since = if since < self.forgotten { LogIndex(0) } else { since };
        let nodes = self.nodes.iter().filter(|(_, row)| row.changed > since);
        let removed = self.removed.iter().filter(|(_, removal)| removal.at > since);
        let changes = Self {
            nodes: nodes.map(|(id, row)| (*id, row.clone())).collect(),
            removed: removed.map(|(id, removal)| (*id, *removal)).collect(),
            groups: self.groups.clone(),
            settings: self.settings.clone(),
            ..*self
        };
        TableUpdate { since, changes }
    }

    /// Asserts that a worker's copy of `before` becomes this table through an update.
    pub(crate) fn check_change(&self, before: &Self) {
        let copy = before.updated(self.since(before.version));
        assert!(
            copy.as_ref().unwrap_or(before) == self,
            "Versioned table: the update to {} must hold every change since {}",
            self.version,
            before.version
        );
    }

    /// Returns the table after an update, or `None` if the update is old or leaves a gap.
    pub fn updated(&self, TableUpdate { since, mut changes }: TableUpdate) -> Option<Self> {
        if since > self.version || changes.version <= self.version {
            return None;
        }
        if since > LogIndex(0) {
            for (id, row) in self.nodes.iter().filter(|(id, _)| !changes.removed.contains_key(id)) {
                changes.nodes.entry(*id).or_insert_with(|| row.clone());
            }
            for (id, removal) in self.removed.iter().filter(|(_, it)| it.at >= changes.forgotten) {
                changes.removed.entry(*id).or_insert(*removal);
            }
            // If one entry removed several nodes, the sender may have dropped only some of their tombstones,
            // so drop the same ones here.
            changes.forget_oldest_removals();
        }
        Some(changes)
    }
}

wire_format!(struct TableUpdate { since, changes });

#[cfg(test)]
mod tests {
    use quorate_contracts::{NodeId, Random};

    use super::*;
    use crate::placement::edit::REMOVALS_MAX;
    use crate::placement::edit::tests::registration;
    use crate::{List, TableEdit};

    /// Voters lag by different amounts, so an update may begin before the copy's version.
    #[test]
    fn any_update_that_covers_a_copy_gives_the_newer_table() {
        let mut random = Random::new(1);
        let mut tables = vec![Table::default()];
        for at in 1..40 {
            let id = random.between(1, 5);
            let mut table = tables[tables.len() - 1].clone();
            let edit = match random.between(0, 3) {
                0 => TableEdit::RemoveWorker(NodeId(id)),
                1 => TableEdit::Drain(NodeId(id), at % 2 == 0),
                _ => TableEdit::RegisterWorkers([(NodeId(id), registration(at, id))].into()),
            };
            if table.apply(LogIndex(at), &List::new(), edit).is_ok() {
                tables.push(table);
            }
        }
        for (from, copy, new) in (0..tables.len()).flat_map(|new| {
            (0..new).flat_map(move |copy| (0..=copy).map(move |it| (it, copy, new)))
        }) {
            let update = tables[new].since(tables[from].version);
            assert_eq!(tables[copy].updated(update.clone()).as_ref(), Some(&tables[new]));
            assert_eq!(tables[new].updated(update), None);
        }
    }

    /// One entry can remove two members, and the table then forgets one of them before the other.
    #[test]
    fn a_copy_forgets_the_same_removals_as_the_table() {
        let mut table = Table::default();
        let nobody = List::new();
        let register = |table: &mut Table, at, id| {
            let edit = TableEdit::RegisterWorkers([(NodeId(id), registration(id, id))].into());
            table.apply(LogIndex(at), &nobody, edit).unwrap();
        };
        (1..=2).for_each(|id| register(&mut table, id, id));
        let members = List::from([1, 2].map(|id| (NodeId(id), Default::default())));
        table.remove_members(LogIndex(3), &members, &nobody);
        let old = table.clone();
        for id in 3..=REMOVALS_MAX as u64 + 1 {
            register(&mut table, 2 * id, id);
            table
                .apply(LogIndex(2 * id + 1), &nobody, TableEdit::RemoveWorker(NodeId(id)))
                .unwrap();
        }
        let copy = old.updated(table.since(old.version)).unwrap();
        assert_eq!([1, 2].map(|id| table.has_removed(NodeId(id))), [false, true]);
        assert!(copy == table);
    }
}
