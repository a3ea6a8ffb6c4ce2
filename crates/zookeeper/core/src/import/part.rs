//! Extracts one subtree, either as items to import into a running cluster or as a standalone tree.

use std::collections::BTreeSet;

use bytes::Bytes;

use super::{ImportedTree, ImportedZnode, Owner};
use crate::command::{AclEntry, AclList, Identity};
use crate::path::{self, is_below};
use crate::tree::{anyone, encode_item, perms};

impl ImportedTree {
    /// Drops the znodes outside the subtree at `top`, and all ephemeral znodes. Returns the number of
    /// ephemeral znodes that were in the subtree.
    pub fn keep_subtree(&mut self, top: &str) -> usize {
        self.znodes.retain(|path, _| is_below(path, top));
        let before = self.znodes.len();
        self.znodes.retain(|_, znode| !matches!(znode.owner, Owner::Session(_)));
        self.sessions.clear();
        self.ephemerals.clear();
        before - self.znodes.len()
    }

    /// Encodes the znodes as import items, with the path prefix `from` replaced by `to`. Parents come
    /// first.
    pub fn items(&self, from: &str, to: &str) -> Vec<Bytes> {
        let [from, to] = [from, to].map(|top| top.trim_end_matches('/'));
        let item = |(path, znode): (&String, _)| {
            let moved = format!("{to}{}", &path.trim_end_matches('/')[from.len()..]);
            encode_item(if moved.is_empty() { "/" } else { &moved }, znode)
        };
        self.znodes.iter().map(item).collect()
    }

    /// The largest znode, and the size of its path and data.
    pub fn largest_znode(&self) -> Option<(&[u8], usize)> {
        let size =
            |path: &str, it: &ImportedZnode| path.len() + it.data.as_ref().map_or(0, Vec::len);
        self.znodes.iter().map(|(path, it)| (path.as_bytes(), size(path, it))).max_by_key(|it| it.1)
    }

    /// The identities in the ACLs.
    pub fn identities(&self) -> BTreeSet<&Identity> {
        let lists = self.znodes.values().filter_map(|znode| znode.acl.as_deref());
        lists.flatten().map(|entry| &entry.identity).collect()
    }

    /// Replaces an identity in all ACLs.
    pub fn replace_identity(&mut self, old: &Identity, new: &Identity) {
        let replace = |entry: &AclEntry| {
            let identity = if entry.identity == *old { new } else { &entry.identity };
            AclEntry { perms: entry.perms, identity: identity.clone() }
        };
        for list in self.znodes.values_mut().filter_map(|znode| znode.acl.as_mut()) {
            if list.iter().any(|entry| entry.identity == *old) {
                *list = list.iter().map(replace).collect();
            }
        }
    }

    /// Adds the ancestors of `top` and ZooKeeper's system znodes if they are missing. They get no data and
    /// an open ACL.
    pub fn add_ancestors(&mut self, top: &str) {
        let acl = Some(AclList::from([AclEntry { perms: perms::ALL, identity: anyone() }]));
        let ancestors = std::iter::successors(path::parent(top), |it| path::parent(it));
        for path in ancestors.chain(["/zookeeper", "/zookeeper/quota"]) {
            let created = u64::from(is_below(top, path));
            let data = Some(Vec::new());
            let empty = ImportedZnode { data, acl: acl.clone(), created, ..Default::default() };
            self.znodes.entry(path.into()).or_insert(empty);
        }
    }
}
