//! The watches on this server. A watch is dropped when its connection closes, and the client sets
//! it again after reconnecting.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::ConnectionId;
use crate::path::{self, ByPath};

/// The kinds of watches.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub(super) enum Table {
    /// A one-shot watch set by getData or exists.
    Data,
    /// A one-shot watch set by getChildren.
    Child,
    /// A persistent watch on data and children.
    Persistent,
    /// A persistent watch on a subtree. It does not receive children-changed events.
    Recursive,
}

/// Event types, numbered as in the protocol.
const DELETED: i32 = 2;
const CHILDREN_CHANGED: i32 = 4;

/// The watcher type that stands for all kinds.
const ANY: i32 = 3;

/// Returns the watch tables for a watcher type. The types are 1 (children), 2 (data), 3 (any), 4
/// (persistent) and 5 (recursive).
fn tables(kind: i32) -> &'static [Table] {
    match kind {
        1 => &[Table::Child],
        2 => &[Table::Data],
        ANY => &[Table::Data, Table::Child, Table::Persistent, Table::Recursive],
        4 => &[Table::Persistent],
        5 => &[Table::Recursive],
        _ => &[],
    }
}

/// The approximate amount of memory that a watch uses, excluding its path.
const OVERHEAD: usize = 320;

/// All watches of a server.
#[derive(Debug, Default)]
pub(super) struct Watches {
    by_path: ByPath<Arc<str>, BTreeSet<(Table, ConnectionId)>>,
    by_connection: BTreeMap<ConnectionId, ConnectionWatches>,
    count: usize,
    recursive: usize,
    bytes: usize,
}

/// The watches of one connection and their memory usage.
#[derive(Debug, Default)]
struct ConnectionWatches {
    watches: BTreeSet<(Table, Arc<str>)>,
    bytes: usize,
}

impl Watches {
    pub(super) fn len(&self) -> usize {
        self.count
    }

    /// The approximate amount of memory that all watches use.
    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Whether a connection has this watch.
    pub(super) fn contains(&self, connection: ConnectionId, table: Table, path: &str) -> bool {
        self.by_path.get(path).is_some_and(|all| all.contains(&(table, connection)))
    }

    /// The watches of one kind on exactly this path.
    fn in_table(&self, table: Table, path: &str) -> impl Iterator<Item = (Table, ConnectionId)> {
        let range = (table, ConnectionId(0))..=(table, ConnectionId(u64::MAX));
        self.by_path.get(path).map(|all| all.range(range)).into_iter().flatten().copied()
    }

    /// The number of connections that have watches.
    pub(super) fn connection_count(&self) -> usize {
        self.by_connection.len()
    }

    /// The number of watched paths.
    pub(super) fn path_count(&self) -> usize {
        self.by_path.len()
    }

    /// The watches on exactly this path.
    pub(super) fn at(&self, path: &str) -> impl Iterator<Item = (Table, ConnectionId)> {
        self.by_path.get(path).into_iter().flatten().copied()
    }

    /// The distinct paths that each connection watches.
    pub(super) fn by_connection(
        &self,
    ) -> impl Iterator<Item = (ConnectionId, impl Iterator<Item = Arc<str>>)> {
        self.by_connection.iter().map(|(connection, own)| {
            let paths: BTreeSet<Arc<str>> =
                own.watches.iter().map(|(_, path)| path.clone()).collect();
            (*connection, paths.into_iter())
        })
    }

    /// The distinct watchers of each path, ordered by path.
    pub(super) fn by_path(&self) -> impl Iterator<Item = (Arc<str>, BTreeSet<ConnectionId>)> {
        let paths: BTreeSet<Arc<str>> = self.by_path.keys().cloned().collect();
        paths.into_iter().map(|path| {
            let watchers = self.at(&path).map(|(_, connection)| connection).collect();
            (path, watchers)
        })
    }

    /// How many watches a connection has.
    pub(super) fn count_of(&self, connection: ConnectionId) -> usize {
        self.by_connection.get(&connection).map_or(0, |own| own.watches.len())
    }

    /// The approximate amount of memory that a connection's watches use.
    pub(super) fn bytes_of(&self, connection: ConnectionId) -> usize {
        self.by_connection.get(&connection).map_or(0, |own| own.bytes)
    }

    pub(super) fn add(&mut self, connection: ConnectionId, table: Table, path: &str) {
        let known = self.by_path.get_key_value(path).map(|(path, _)| path.clone());
        let path = known.unwrap_or_else(|| path.into());
        let watchers = self.by_path.entry(path.clone()).or_default();
        if watchers.insert((table, connection)) {
            self.count += 1;
            self.bytes += path.len() + OVERHEAD;
            self.recursive += usize::from(table == Table::Recursive);
            let own = self.by_connection.entry(connection).or_default();
            own.bytes += path.len() + OVERHEAD;
            own.watches.insert((table, path));
        }
    }

    /// Returns the connections that must be notified of an event. The one-shot watches that the
    /// event triggers are removed.
    pub(super) fn fire(&mut self, kind: i32, at: &str) -> BTreeSet<ConnectionId> {
        let mut notified = BTreeSet::new();
        if self.count == 0 {
            return notified;
        }
        let fires = |table: Table| match table {
            Table::Data => kind != CHILDREN_CHANGED,
            Table::Child => kind == CHILDREN_CHANGED || kind == DELETED,
            Table::Persistent => true,
            Table::Recursive => kind != CHILDREN_CHANGED,
        };
        let watchers: Vec<(Table, ConnectionId)> = if self.by_path.contains_key(at) {
            let firing = tables(ANY).iter().filter(|table| fires(**table));
            firing.flat_map(|table| self.in_table(*table, at)).collect()
        } else {
            Vec::new()
        };
        for (table, connection) in watchers {
            notified.insert(connection);
            if matches!(table, Table::Data | Table::Child) {
                self.drop_one(connection, table, at);
            }
        }
        if self.recursive > 0 && kind != CHILDREN_CHANGED {
            self.fire_recursive(at, &mut notified);
        }
        notified
    }

    fn fire_recursive(&self, at: &str, notified: &mut BTreeSet<ConnectionId>) {
        let mut above = path::parent(at);
        while let Some(ancestor) = above {
            notified.extend(self.in_table(Table::Recursive, ancestor).map(|(_, c)| c));
            above = path::parent(ancestor);
        }
    }

    /// Removes watches that a client no longer wants. Returns whether any watch was removed.
    pub(super) fn remove(&mut self, connection: ConnectionId, path: &str, kind: i32) -> bool {
        let tables = tables(kind).iter();
        tables.filter(|table| self.drop_one(connection, **table, path)).count() > 0
    }

    /// Whether a client has a watch of the given kind on this path.
    pub(super) fn has(&self, connection: ConnectionId, path: &str, kind: i32) -> bool {
        tables(kind).iter().any(|table| self.contains(connection, *table, path))
    }

    /// Removes all watches of a connection.
    pub(super) fn forget(&mut self, connection: ConnectionId) {
        for (table, path) in self.by_connection.remove(&connection).unwrap_or_default().watches {
            self.drop_by_path(connection, table, &path);
        }
    }

    fn drop_one(&mut self, connection: ConnectionId, table: Table, path: &str) -> bool {
        if let Entry::Occupied(mut own) = self.by_connection.entry(connection)
            && own.get_mut().watches.remove(&(table, path.into()))
        {
            own.get_mut().bytes -= path.len() + OVERHEAD;
            if own.get().watches.is_empty() {
                own.remove();
            }
        }
        self.drop_by_path(connection, table, path)
    }

    fn drop_by_path(&mut self, connection: ConnectionId, table: Table, path: &str) -> bool {
        let Some(watchers) = self.by_path.get_mut(path) else { return false };
        let was_there = watchers.remove(&(table, connection));
        if was_there {
            self.count -= 1;
            self.bytes -= path.len() + OVERHEAD;
            self.recursive -= usize::from(table == Table::Recursive);
        }
        if watchers.is_empty() {
            self.by_path.remove(path);
        }
        was_there
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const A: ConnectionId = ConnectionId(1);
    const B: ConnectionId = ConnectionId(2);

    /// ZK-12: a one-shot watch fires only once. When a znode is deleted, each connection gets one
    /// notification even if it has several watches on that znode.
    #[test]
    fn a_change_fires_at_most_one_event_per_connection() {
        let mut watches = Watches::default();
        watches.add(A, Table::Data, "/x");
        watches.add(A, Table::Child, "/x");
        watches.add(B, Table::Child, "/x");
        assert_eq!(watches.fire(3, "/x"), BTreeSet::from([A]));
        assert_eq!(watches.fire(2, "/x"), BTreeSet::from([A, B]));
        assert_eq!((watches.fire(2, "/x"), watches.len()), (BTreeSet::new(), 0));
    }

    /// ZK-12: persistent watches remain set after they fire. Recursive watches cover the whole
    /// subtree but do not receive children-changed events.
    #[test]
    fn persistent_watches_fire_until_removed() {
        let mut watches = Watches::default();
        watches.add(A, Table::Persistent, "/x");
        watches.add(B, Table::Recursive, "/x");
        for _ in 0..2 {
            assert_eq!(watches.fire(4, "/x"), BTreeSet::from([A]));
            assert_eq!(watches.fire(1, "/x/y/z"), BTreeSet::from([B]));
            assert_eq!(watches.fire(3, "/x"), BTreeSet::from([A, B]));
        }
        assert!(watches.remove(B, "/x", 3) && !watches.remove(B, "/x", 3));
        watches.forget(A);
        assert_eq!(watches.len(), 0);
    }
}
