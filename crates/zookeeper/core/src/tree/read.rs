//! Methods for reading the tree while no command is being applied.

use std::ops::Bound;

use quorate_contracts::LogIndex;

use super::node::Kind;
use super::{Node, Session, Tree, masked, permits, perms};
use crate::command::{AclEntry, CreateMode, ErrorCode, Identity, SessionId, Stat, Zxid};

/// A read-only view of a znode.
#[derive(Clone, Copy, Debug)]
pub struct Znode<'t> {
    tree: &'t Tree,
    node: &'t Node,
}

impl<'t> Znode<'t> {
    /// The znode's data, or `None` if the data is null.
    pub fn data(&self) -> Option<&'t [u8]> {
        self.node.data()
    }

    /// The create mode that recreates this znode at the same path. It is never sequential.
    pub fn mode(&self) -> CreateMode {
        match self.node.kind() {
            Kind::Persistent => CreateMode::Persistent,
            Kind::Ephemeral(_) => CreateMode::Ephemeral,
            Kind::Container => CreateMode::Container,
            Kind::Ttl(ttl) => CreateMode::Ttl(ttl),
        }
    }

    /// The znode's Stat.
    pub fn stat(&self) -> Stat {
        self.node.stat()
    }

    /// The znode's access control list.
    pub fn acl(&self) -> &'t [AclEntry] {
        self.tree.acl(self.node.acl)
    }

    /// Returns the znode if the caller may read it.
    pub(crate) fn readable_by(self, identities: &[Identity]) -> Result<Self, ErrorCode> {
        if permits(self.acl(), identities, perms::READ) { Ok(self) } else { Err(ErrorCode::NoAuth) }
    }

    /// Returns the ACL in the form that the caller is allowed to see. The caller needs READ or
    /// ADMIN permission.
    pub fn acl_for(&self, identities: &[Identity]) -> Result<Vec<AclEntry>, ErrorCode> {
        if permits(self.acl(), identities, perms::ADMIN) {
            Ok(self.acl().to_vec())
        } else if permits(self.acl(), identities, perms::READ) {
            Ok(masked(self.acl()))
        } else {
            Err(ErrorCode::NoAuth)
        }
    }

    /// The names of the znode's children, newest first.
    pub fn children(&self) -> impl Iterator<Item = &'t str> + use<'t> {
        let tree = self.tree;
        let slot = tree.slot(self.node.path());
        tree.nodes.children(slot).map(|child| crate::path::name(child.path()))
    }

    /// Returns the names that follow `name` in the list of children, or `None` if there is no child
    /// with that name.
    pub fn children_after(&self, name: &str) -> Option<impl Iterator<Item = &'t str> + use<'t>> {
        let tree = self.tree;
        let child = match self.node.path() {
            "/" => format!("/{name}"),
            path => format!("{path}/{name}"),
        };
        if name.contains('/') || tree.nodes.get(&child).is_none() {
            return None;
        }
        let older = tree.nodes.older_siblings(tree.slot(&child));
        Some(older.map(|child| crate::path::name(child.path())))
    }

    /// The number of descendants.
    pub fn descendants(&self) -> usize {
        self.node.descendants() as usize
    }
}

impl Tree {
    /// The timestamp of the last command.
    pub(crate) fn newest_ms(&self) -> i64 {
        self.newest_ms
    }

    /// The znode at `path`.
    pub fn znode(&self, path: &str) -> Option<Znode<'_>> {
        // ZooKeeper treats an empty path as the root.
        let path = if path.is_empty() { "/" } else { path };
        self.nodes.get(path).map(|node| Znode { tree: self, node })
    }

    /// The znode at `path`, if it exists and the caller may read it.
    pub fn readable(&self, path: &str, identities: &[Identity]) -> Result<Znode<'_>, ErrorCode> {
        self.znode(path).ok_or(ErrorCode::NoNode)?.readable_by(identities)
    }

    /// The last transaction applied.
    pub fn last_zxid(&self) -> Zxid {
        self.last_zxid
    }

    /// The zxid of the log entry at `index`.
    pub fn zxid_at(&self, index: LogIndex) -> Zxid {
        Zxid(index.0 as i64 + self.zxid_offset)
    }

    /// Looks up a session by id.
    pub fn session(&self, id: SessionId) -> Option<&Session> {
        self.sessions.get(&id)
    }

    /// All sessions, ordered by id.
    pub fn sessions(&self) -> impl ExactSizeIterator<Item = (SessionId, &Session)> {
        self.sessions.iter().map(|(id, session)| (*id, session))
    }

    /// Lists a session's ephemeral znodes, including only the paths that start with `prefix`.
    pub fn ephemerals_of(&self, id: SessionId, prefix: &str) -> Vec<&str> {
        let from = (Bound::Included(prefix), Bound::Unbounded);
        self.sessions.get(&id).map_or(Vec::new(), |session| {
            let below = session.ephemerals.range::<str, _>(from);
            below.map(|path| &**path).take_while(|path| path.starts_with(prefix)).collect()
        })
    }

    /// The number of znodes.
    pub fn znodes(&self) -> usize {
        self.nodes.len()
    }

    /// The number of ephemeral znodes.
    pub fn ephemerals(&self) -> u64 {
        self.ephemerals
    }

    /// The total size of all paths and data, in bytes.
    pub fn data_bytes(&self) -> u64 {
        self.bytes
    }
}
