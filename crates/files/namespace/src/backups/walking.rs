//! Walks a namespace without paging or permissions, for tools that hold a whole copy of it.

use crate::command::Caller;
use crate::error::Result;
use crate::inode::Inode;
use crate::query::{Ask, Query};
use crate::resolve::SNAPSHOTS;
use crate::schema;
use crate::state::Namespace;
use crate::versions::{CURRENT, Version};

impl Namespace {
    /// The entry at a path and all entries below it, each with the rest of its path. A directory
    /// precedes its entries.
    pub fn subtree<'a>(
        &'a self,
        path: &str,
    ) -> Result<impl Iterator<Item = (String, Inode)> + use<'a>> {
        let query = Query { caller: Caller::superuser(""), path: path.into(), ask: Ask::Status };
        Ok(self.below(String::new(), self.find(&query)?))
    }

    /// All entries of the tree, of its snapshots and of the trash.
    pub fn everything(&self) -> impl Iterator<Item = (String, Inode)> {
        let tree = || self.below(String::new(), (self.root(), CURRENT));
        let snapshots = tree().flat_map(move |(path, inode)| {
            let rows = self.store.scan(schema::snapshots(inode.id), &[]);
            rows.flat_map(move |row| {
                self.below(format!("{path}/{SNAPSHOTS}/{}", row.name()), row.value())
            })
        });
        let trash = self.store.scan(schema::trash(), &[]).map(|row| row.value());
        let trash =
            trash.flat_map(|it| self.below(format!("trash:{}", it.path), (it.inode, CURRENT)));
        tree().chain(snapshots).chain(trash)
    }

    fn below(&self, path: String, top: Version) -> impl Iterator<Item = (String, Inode)> {
        let mut pending = vec![(path, top)];
        std::iter::from_fn(move || {
            let (path, (inode, epoch)) = pending.pop()?;
            let (first, children) = (pending.len(), self.children(inode.id, epoch, ""));
            pending.extend(children.map(|(name, child)| (format!("{path}/{name}"), child)));
            pending[first..].reverse();
            Some((path, inode))
        })
    }
}
