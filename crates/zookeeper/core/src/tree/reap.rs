//! Automatically deletes expired TTL znodes and containers that have become empty (ZK-2).
//!
//! The tree tracks which znodes can be deleted, and the leader proposes their deletion. The
//! condition is checked again when the command is applied. As a result, a znode survives if it
//! gains a child in the meantime, and all servers delete the same znodes.

use std::collections::BTreeSet;

use super::node::{Kind, Node, Slot};
use super::{CommandStamp, Tree};
use crate::command::{Event, Zxid};

/// The candidates for deletion. They are derived from the znodes, so they are not included in the
/// digest or in snapshots.
#[derive(Debug, Default)]
pub(super) struct Reapable {
    /// Containers whose last child was deleted.
    spent: BTreeSet<Slot>,
    /// Childless TTL znodes, ordered by expiry time in Unix milliseconds.
    due: BTreeSet<(i64, Slot)>,
}

impl Reapable {
    pub(super) fn len(&self) -> usize {
        self.spent.len() + self.due.len()
    }
}

/// Returns the expiry time of a TTL znode that has no children, or `None` for any other znode.
fn due(node: &Node) -> Option<i64> {
    match node.kind() {
        Kind::Ttl(ttl) if node.children() == 0 => Some(node.mtime.saturating_add(ttl)),
        _ => None,
    }
}

fn is_spent(node: &Node) -> bool {
    node.kind() == Kind::Container && node.children() == 0 && node.created() > 0
}

impl Tree {
    /// Removes a znode from the candidates for deletion. This is called before the znode is changed
    /// or deleted.
    pub(super) fn unmark_reapable(&mut self, slot: Slot) {
        let node = self.nodes.node(slot);
        if is_spent(node) {
            self.reapable.spent.remove(&slot);
        }
        if let Some(due) = due(node) {
            self.reapable.due.remove(&(due, slot));
        }
    }

    /// Marks a new or changed znode as a candidate for deletion if it is eligible.
    pub(super) fn mark_reapable(&mut self, slot: Slot) {
        let node = self.nodes.node(slot);
        if is_spent(node) {
            self.reapable.spent.insert(slot);
        }
        if let Some(due) = due(node) {
            self.reapable.due.insert((due, slot));
        }
    }

    /// Returns the znodes that can be deleted at the given time, up to `limit` containers and
    /// `limit` TTL znodes.
    pub fn reapable(&self, unix_ms: i64, limit: usize) -> Vec<(&str, Zxid)> {
        let due = self.reapable.due.iter().take_while(|(due, _)| *due < unix_ms);
        let is_open = |slot: &&Slot| !self.is_fenced(self.nodes.node(**slot).path());
        let due = due.map(|(_, slot)| slot).filter(is_open).take(limit);
        let slots = self.reapable.spent.iter().filter(is_open).take(limit).chain(due);
        slots.map(|slot| self.nodes.node(*slot)).map(|node| (node.path(), node.czxid)).collect()
    }

    /// Deletes a znode if it is still eligible for automatic deletion. Returns whether it was
    /// deleted.
    pub(super) fn reap(
        &mut self,
        at: CommandStamp,
        path: &str,
        czxid: Zxid,
        events: &mut Vec<Event>,
    ) -> bool {
        let may_go = !self.is_fenced(path)
            && self.nodes.get(path).is_some_and(|node| {
                node.czxid == czxid
                    && (is_spent(node) || due(node).is_some_and(|due| due < at.unix_ms))
            });
        if may_go {
            self.perform_delete(at, path, events);
        }
        may_go
    }
}
