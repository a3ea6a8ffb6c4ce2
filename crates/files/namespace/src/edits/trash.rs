//! Lazy deletion (GFS paper, 4.4). A deleted inode moves to the trash with its whole subtree, and can be restored until
//! it expires.

use crate::access::{EXECUTE, READ, WRITE};
use crate::command::{Caller, DONE, Done, Edit, Outcome};
use crate::error::{Result, ensure, error};
use crate::inode::Inode;
use crate::query::Trashed;
use crate::resolve::ResolvedPath;
use crate::schema::{self, Expunge, Garbage};
use crate::state::Namespace;
use crate::store::Key;
use crate::versions::CURRENT;

/// A recursive deletion checks the permissions of at most this many entries. The check is skipped
/// for superusers.
const CHECKED_ENTRIES_MAX: u64 = 100_000;

/// The maximum number of entries in a trash listing. A listing examines the first `SEARCHED_MAX`
/// entries in path order, and returns the newest of them.
const LISTED_MAX: usize = 10_000;
const SEARCHED_MAX: usize = 200_000;

/// The number of garbage collection steps that an expunge runs before replying, enough for about a
/// thousand small files. The rest is freed in the background.
const EXPUNGE_STEPS: usize = 4_096;

impl Namespace {
    pub(super) fn delete(
        &mut self,
        edit: &Edit,
        trail: ResolvedPath<'_>,
        recursive: bool,
        keep_ms: u64,
    ) -> Outcome {
        let path = trail.path();
        let caller = &edit.caller;
        let allowed = recursive || !trail.target().is_some_and(Inode::has_children);
        ensure!(allowed, NotEmpty, "`{path} is non empty': Directory is not empty");
        if path == "/" {
            return Ok(Done::Bool(false));
        }
        let Some(inode) = trail.target() else {
            return Ok(Done::Bool(false));
        };
        trail.check_entry()?;
        trail.check_no_snapshots()?;
        if inode.has_children() && !caller.superuser {
            self.check_subtree(caller, inode, path)?;
        }
        if keep_ms == 0 {
            self.overwrite(trail, None, edit.unix_ms);
        } else if let Some(inode) = self.write(trail, None, edit.unix_ms) {
            let id = self.new_id();
            let path = path.to_owned();
            let user = caller.user.clone();
            let expires_ms = edit.unix_ms.max(0).saturating_add_unsigned(keep_ms);
            self.put_in_trash(&Trashed {
                id,
                path,
                user,
                deleted_ms: edit.unix_ms,
                expires_ms,
                inode,
            });
        }
        DONE
    }

    /// Checks that the caller has permission to empty every directory in the subtree. Files in a
    /// leaf directory are visited only if the sticky bit applies.
    fn check_subtree(&self, caller: &Caller, top: &Inode, top_path: &str) -> Result<()> {
        // A pending directory has the length of its parent's path and its own name, because whole
        // paths could take a hundred times the memory.
        let mut pending = vec![(top.clone(), top_path.len(), None::<String>)];
        let mut checked = 0;
        let mut path = top_path.to_owned();
        while let Some((directory, parent_length, name)) = pending.pop() {
            path.truncate(parent_length);
            path.extend(name.iter().flat_map(|name| ["/", name]));
            caller.check(&directory, READ | WRITE | EXECUTE, &path)?;
            if directory.usage().directories == 1 && !caller.is_held_by_sticky_bit(&directory) {
                continue;
            }
            checked += directory.directory().map_or(0, |directory| directory.children);
            ensure!(
                checked <= CHECKED_ENTRIES_MAX,
                Other,
                "{top_path} has too many entries to check their permissions; delete it in parts or as a superuser"
            );
            let length = path.len();
            for (name, (child, _)) in self.children(directory.id, CURRENT, "") {
                path.extend(["/", &name]);
                caller.check_sticky((&directory, &path[..length]), (&child, &path))?;
                path.truncate(length);
                pending.extend(child.has_children().then_some((child, length, Some(name))));
            }
        }
        Ok(())
    }

    pub(super) fn undelete(
        &mut self,
        edit: &Edit,
        id: Option<u64>,
        destination: Option<&str>,
    ) -> Outcome {
        let entry = self.find_in_trash(&edit.caller, &edit.path, id);
        let entry =
            entry.ok_or_else(|| error!(NotFound, "{} does not exist in the trash", edit.path))?;
        let trail = self.trail(&edit.caller, destination.unwrap_or(&entry.path))?;
        ensure!(trail.target().is_none(), Exists, "{} already exists", trail.path());
        trail.check_entry()?;
        trail.check_quota(entry.inode.usage(), &[])?;
        self.take_from_trash(entry.id);
        let inode = self.arriving(entry.inode, edit.unix_ms);
        // The original parent directories may have been private, so recreate them as private.
        self.attach(edit, trail, inode, 0o700.into())
    }

    fn find_in_trash(&self, caller: &Caller, path: &str, id: Option<u64>) -> Option<Trashed> {
        let mut newest_first = self.store.scan(schema::trash_below(path).name(""), &[]);
        let id = id.or_else(|| {
            Some(!newest_first.find(|row| caller.acts_for(&row.value()))?.key::<u64>())
        })?;
        self.store.get(&schema::trash().number(id)).filter(|entry| caller.acts_for(&entry.user))
    }

    pub(super) fn expunge(&mut self, Edit { caller, path, .. }: &Edit) -> Outcome {
        let user = (!caller.superuser).then(|| caller.user.clone());
        let id_max = self.counters.id;
        self.discard(&Garbage::Trash(Expunge {
            path: path.clone(),
            user,
            id_max,
            start: Vec::new(),
        }));
        self.collect(EXPUNGE_STEPS, None);
        DONE
    }

    pub(crate) fn list_trash(&self, caller: &Caller, path: &str) -> Vec<Trashed> {
        let rows = self.store.scan(schema::trash_below(path), &[]).take(SEARCHED_MAX);
        let own = rows.filter(|row| caller.acts_for(&row.value()));
        let mut ids: Vec<_> = own.map(|row| !row.number_after_name()).collect();
        ids.sort_unstable();
        let newest = ids.into_iter().rev().take(LISTED_MAX);
        newest.filter_map(|id| self.store.get(&schema::trash().number(id))).collect()
    }

    fn put_in_trash(&mut self, entry: &Trashed) {
        self.store.put(&schema::trash().number(entry.id), entry);
        self.store.put(&by_path(entry), &entry.user);
        self.store.put(&by_expiry(entry), &());
    }

    pub(crate) fn take_from_trash(&mut self, id: u64) -> Option<Trashed> {
        let entry = self.store.take(&schema::trash().number(id))?;
        self.store.remove(&by_path(&entry));
        self.store.remove(&by_expiry(&entry));
        Some(entry)
    }
}

fn by_path(entry: &Trashed) -> Key<String> {
    schema::trash_below(&entry.path).name("").number(!entry.id)
}

fn by_expiry(entry: &Trashed) -> Key<()> {
    schema::expiries().number(entry.expires_ms.cast_unsigned()).number(entry.id)
}
