//! Walks a namespace without paging or permissions, for tools that hold a whole copy of it.

use crate::command::Caller;
use crate::error::Result;
use crate::inode::Inode;
use crate::query::{Query, QueryKind};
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
        let query =
            Query { caller: Caller::superuser(""), path: path.into(), ask: QueryKind::Status };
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
        let mut top = Some((path, top));
        let mut open = Vec::new();
        std::iter::from_fn(move || {
            let (path, (inode, epoch)) = top.take().or_else(|| next_entry(&mut open))?;
            if inode.is_directory() {
                open.push((path.clone(), self.children(inode.id, epoch, "")));
            }
            Some((path, inode))
        })
    }
}

/// The next entry of the deepest directory that has one, with its path.
fn next_entry(
    open: &mut Vec<(String, impl Iterator<Item = (String, Version)>)>,
) -> Option<(String, Version)> {
    loop {
        let (parent, entries) = open.last_mut()?;
        match entries.next() {
            Some((name, version)) => return Some((format!("{parent}/{name}"), version)),
            None => _ = open.pop(),
        }
    }
}
