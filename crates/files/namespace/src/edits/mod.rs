//! Edits requested by users. Each edit completes all its checks before writing anything, so a
//! refused edit has no effect.

mod attributes;
mod creating;
mod files;
mod renaming;
mod snapshots;
mod trash;

pub(crate) use attributes::check_replication;

use crate::command::{Change, Edit, Outcome};
use crate::objects::Terms;
use crate::state::Namespace;

impl Namespace {
    pub(crate) fn edit(&mut self, edit: &Edit, is_step: bool) -> Outcome {
        let caller = &edit.caller;
        attributes::check_principal(&caller.user)?;
        let trail = self.trail(caller, &edit.path);
        match &edit.change {
            Change::Create { options, extents } => self.create(edit, trail?, *options, extents),
            Change::Append { record, extents } => self.append(edit, trail?, *record, extents),
            Change::MakeDirectory { mode } => self.make_directory(edit, trail?, *mode),
            Change::Rename { destination, mode } => self.rename(edit, trail?, destination, *mode),
            Change::Delete { recursive, keep_ms } => {
                self.delete(edit, trail?, *recursive, *keep_ms)
            }
            Change::Undelete { id, destination } => {
                self.undelete(edit, *id, destination.as_deref())
            }
            Change::Expunge => trail.and_then(|_| self.expunge(edit)),
            Change::Concat { sources } => self.concat(edit, trail?, sources, is_step),
            Change::Truncate { length } => self.truncate(edit, trail?, *length, is_step),
            Change::Clone { destination } | Change::Copy { destination } => {
                self.clone_file(edit, destination, is_step)
            }
            Change::SetReplication { replication } => {
                self.set_replication(edit, trail?, *replication, is_step)
            }
            Change::SetOwner { owner, group } => {
                self.set_owner(trail?, owner.as_deref(), group.as_deref())
            }
            Change::SetPermission { permission } => self.set_permission(trail?, *permission),
            Change::SetTimes { modified_ms, accessed_ms } => {
                self.set_times(edit, trail?, *modified_ms, *accessed_ms)
            }
            Change::SetAcl(change) => self.set_acl(trail?, change),
            Change::SetQuota { names, space } => self.set_quota(trail?, *names, *space),
            Change::AllowSnapshots { allowed } => self.allow_snapshots(trail?, *allowed),
            Change::CreateSnapshot { name } => self.create_snapshot(edit, trail?, name),
            Change::RenameSnapshot { old, new } => self.rename_snapshot(&trail?, old, new),
            Change::DeleteSnapshot { name } => self.delete_snapshot(trail?, name),
            Change::Xattr { name, change } => self.change_xattr(trail?, name, change),
            Change::Object(change) => self.change_object(edit, change, &Terms::default(), is_step),
            Change::ObjectWith { change, terms } => {
                self.change_object(edit, change, terms, is_step)
            }
            Change::Refill { ranges, extents } => self.refill(edit, ranges, extents),
            Change::Import { inode, extents } => {
                self.import(self.any_trail(caller, &edit.path)?, inode, extents)
            }
        }
    }
}
