//! Automatic deletion of emptied containers and expired TTL znodes (ZK-2).
//!
//! The tree tracks the candidates, the leader proposes their deletion, and the condition is checked
//! again on apply. A znode therefore survives if it gains a child in the meantime, and all servers
//! delete the same znodes.

use std::collections::BTreeSet;

use super::node::{Kind, Node, Slot};
use super::{At, Tree};
use crate::command::{Event, Zxid};

/// The candidates for deletion. Derived from the znodes, so not part of the digest or snapshot.
#[derive(Debug, Default)]
pub(super) struct Reapable {
    /// Containers whose last child was deleted.
    spent: BTreeSet<Slot>,
    /// Childless TTL znodes, ordered by expiry time in Unix milliseconds.
    due: BTreeSet<(i64, Slot)>,
}

/// The expiry time of a childless TTL znode. `None` for all other znodes.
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
    /// Removes a znode from the candidates before it is changed or deleted.
    pub(super) fn unmark_reapable(&mut self, slot: Slot) {
        let node = self.nodes.node(slot);
        if is_spent(node) {
            self.reapable.spent.remove(&slot);
        }
        if let Some(due) = due(node) {
            self.reapable.due.remove(&(due, slot));
        }
    }

    /// Adds a new or changed znode to the candidates if it qualifies.
    pub(super) fn mark_reapable(&mut self, slot: Slot) {
        let node = self.nodes.node(slot);
        if is_spent(node) {
            self.reapable.spent.insert(slot);
        }
        if let Some(due) = due(node) {
            self.reapable.due.insert((due, slot));
        }
    }

    /// The znodes that can be deleted at this time, at most `limit` of each kind.
    pub fn reapable(&self, unix_ms: i64, limit: usize) -> Vec<(&str, Zxid)> {
        let due = self.reapable.due.iter().take_while(|(due, _)| *due < unix_ms);
        let slots =
            self.reapable.spent.iter().take(limit).chain(due.map(|(_, slot)| slot).take(limit));
        slots.map(|slot| self.nodes.node(*slot)).map(|node| (node.path(), node.czxid)).collect()
    }

    /// Deletes a znode if it still qualifies. Returns whether it was deleted.
    pub(super) fn reap(
        &mut self,
        at: At,
        path: &str,
        czxid: Zxid,
        events: &mut Vec<Event>,
    ) -> bool {
        let may_go = self.nodes.get(path).is_some_and(|node| {
            node.czxid == czxid && (is_spent(node) || due(node).is_some_and(|due| due < at.unix_ms))
        });
        if may_go {
            self.perform_delete(at, path, events);
        }
        may_go
    }
}
