//! Lists the sources of a transfer, and chooses where each entry goes.

use std::collections::{BTreeMap, BTreeSet};

use quorate_client::files::{Result, Status, join, parent};

use super::staging::{fingerprint, staging_path};
use super::{Existing, Transfer};

/// An entry to copy.
pub(super) struct Item {
    pub(super) source: Status,
    pub(super) to: String,
    /// Whether this entry was given on the command line, rather than found below one that was.
    pub(super) is_top: bool,
    /// Whether `to` is in a new tree that still has a hidden name.
    pub(super) is_staged: bool,
    /// If this is a directory that could be listed, the names in it, including those that are not copied.
    pub(super) names: Option<BTreeSet<String>>,
}

#[derive(Default)]
pub(super) struct Plan {
    /// The directories, by their depth below the sources.
    pub(super) levels: Vec<Vec<Item>>,
    pub(super) files: Vec<Item>,
    /// The final path of each new tree, by its staging path.
    pub(super) staged: BTreeMap<String, String>,
}

impl Plan {
    pub(super) fn new(transfer: &Transfer<'_>, pairs: Vec<(Status, String)>) -> Result<Self> {
        let mut plan = Self::default();
        for (top, target) in pairs {
            transfer.problems.tolerate(plan.add(transfer, top, target))?;
        }
        Ok(plan)
    }

    fn add(&mut self, transfer: &Transfer<'_>, top: Status, mut target: String) -> Result<()> {
        // `sync` needs no staging, because the next run detects and copies any missing entries.
        let is_staged = top.is_directory
            && transfer.options.existing != Existing::Update
            && transfer.destination().find(&target)?.is_none();
        let prefix = top.path.len();
        let entries = scan(transfer, top)?;
        if is_staged {
            let staged = join(&staging_path(&target), &fingerprint(entries.iter().map(|it| &it.0)));
            self.staged.insert(staged.clone(), std::mem::replace(&mut target, staged));
        }
        for (source, depth, names) in entries {
            let to = join(&target, source.path[prefix..].trim_start_matches('/'));
            let item = Item { source, to, is_top: depth == 0, is_staged, names };
            if item.source.is_directory {
                self.levels.resize_with(self.levels.len().max(depth + 1), Vec::new);
                self.levels[depth].push(item);
            } else {
                self.files.push(item);
            }
        }
        Ok(())
    }

    /// The destination directories of the entries on the command line, each with the names of the files that
    /// it receives.
    pub(super) fn receiving_directories(&self) -> BTreeMap<&str, BTreeSet<String>> {
        let of_trees = self.staged.values().map(|to| (parent(to), BTreeSet::new()));
        let mut directories = BTreeMap::from_iter(of_trees);
        for Item { to, .. } in self.files.iter().filter(|item| item.is_top) {
            directories
                .entry(parent(to))
                .or_default()
                .extend(to.rsplit('/').next().map(str::to_owned));
        }
        directories
    }

    /// Rewrites an error message so that it names the entry, and does not mention a staging path.
    pub(super) fn explain(&self, item: &Item, mut message: String) -> String {
        for (staged, to) in &self.staged {
            message = message.replace(staged, to).replace(parent(staged), to);
        }
        if message.starts_with('`') {
            message
        } else {
            format!("`{}': {message}", item.source.path)
        }
    }
}

/// An entry, its depth, and the names in it.
type Scanned = (Status, usize, Option<BTreeSet<String>>);

/// Lists a tree in pre-order, without the entries that cannot be copied.
fn scan(transfer: &Transfer<'_>, top: Status) -> Result<Vec<Scanned>> {
    let mut stack = vec![(top, 0)];
    let mut entries = Vec::new();
    while let Some((entry, depth)) = stack.pop() {
        let listing = entry.is_directory.then(|| transfer.direction.source().list(&entry.path));
        let listing = transfer.problems.value(listing.transpose())?.flatten();
        let names = listing.as_ref().map(|all| all.iter().map(|(name, _)| name.clone()).collect());
        for (_, child) in listing.into_iter().flatten().rev() {
            stack.extend(transfer.problems.value(child)?.map(|child| (child, depth + 1)));
        }
        entries.push((entry, depth, names));
    }
    Ok(entries)
}
