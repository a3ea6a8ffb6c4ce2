//! Atomic renames. Entries are keyed by their directory's id, so a rename updates only the source
//! and destination paths, however large the subtree is.

use crate::command::{DONE, Done, Edit, Outcome, RenameMode};
use crate::error::{Result, ensure, error};
use crate::inode::Inode;
use crate::objects::is_bucket_name;
use crate::resolve::ResolvedPath;
use crate::state::Namespace;

impl Namespace {
    pub(super) fn rename(
        &mut self,
        edit: &Edit,
        from: ResolvedPath<'_>,
        destination: &str,
        mode: RenameMode,
    ) -> Outcome {
        let to = self.trail(&edit.caller, destination)?;
        let has_id =
            |trail: &ResolvedPath<'_>, id| trail.target().is_some_and(|inode| inode.id == id);
        match mode {
            RenameMode::Into if to.target().is_some_and(Inode::is_directory) => {
                let inside = format!("{}/{}", destination.trim_end_matches('/'), from.last().name);
                self.rename_if_free(edit, from, self.trail(&edit.caller, &inside)?)
            }
            RenameMode::Into => self.rename_if_free(edit, from, to),
            RenameMode::Repeatable(id) if has_id(&to, id) => DONE,
            RenameMode::Repeatable(id) if !has_id(&from, id) => Err(error!(
                NotFound,
                "rename source {} with file id {id} is not found.",
                from.path()
            )),
            _ => self.move_entry(edit, from, to, mode == RenameMode::Overwrite),
        }
    }

    fn rename_if_free(
        &mut self,
        edit: &Edit,
        from: ResolvedPath<'_>,
        to: ResolvedPath<'_>,
    ) -> Outcome {
        if to.passes_through(source(&from)?) || to.target().is_some() {
            return Ok(Done::Bool(from.path() == to.path()));
        }
        self.move_entry(edit, from, to, false)
    }

    fn move_entry(
        &mut self,
        edit: &Edit,
        from: ResolvedPath<'_>,
        to: ResolvedPath<'_>,
        overwrite: bool,
    ) -> Outcome {
        let usage = source(&from)?.usage();
        from.check_entry()?;
        to.check_entry()?;
        check_destination(&from, &to, overwrite)?;
        to.check_quota(usage, std::slice::from_ref(&from))?;
        let was_bucket = is_bucket_name(&from.path()[1..]);
        let path = to.path();
        let inode = self.write(from, None, edit.unix_ms).map(|it| self.arriving(it, edit.unix_ms));
        self.overwrite(self.follow(to.caller, to.steps), inode, edit.unix_ms);
        if !was_bucket && is_bucket_name(&path[1..]) {
            self.block_public_acls(&edit.caller, path);
        }
        DONE
    }
}

fn source<'a>(from: &'a ResolvedPath<'_>) -> Result<&'a Inode> {
    from.target().ok_or_else(|| error!(NotFound, "rename source {} is not found.", from.path()))
}

fn check_destination(
    from: &ResolvedPath<'_>,
    to: &ResolvedPath<'_>,
    overwrite: bool,
) -> Result<()> {
    let moved = source(from)?;
    let old = from.path();
    let new = to.path();
    ensure!(old != new, Exists, "The source {old} and destination {new} are the same");
    ensure!(!to.passes_through(moved), Other, "Rename destination {new} is under source {old}");
    let Some(replaced) = to.target() else { return to.check_parent_exists() };
    ensure!(overwrite, Exists, "rename destination {new} already exists");
    let same_kind = moved.is_directory() == replaced.is_directory();
    ensure!(same_kind, Other, "Source {old} and destination {new} must both be directories");
    ensure!(!replaced.has_children(), NotEmpty, "rename destination directory is not empty: {new}");
    to.check_no_snapshots()
}
