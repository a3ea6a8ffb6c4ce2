//! Changes to owners, permissions, times, replication and quotas.

use crate::access::WRITE;
use crate::acl::AclChange;
use crate::command::{DONE, Done, Edit, Outcome};
use crate::error::{Result, ensure, error};
use crate::inode::{Directory, File, Inode, Kind};
use crate::resolve::{NAME_BYTES_MAX, ResolvedPath};
use crate::state::Namespace;

const REPLICATION_MAX: u16 = 512;

pub(crate) fn check_replication(replication: u16, path: &str) -> Result<()> {
    ensure!(replication > 0, InvalidArgument, "The replication of {path} must be at least 1");
    ensure!(
        replication <= REPLICATION_MAX,
        Other,
        "Requested replication factor of {replication} exceeds maximum of {REPLICATION_MAX} for {path}"
    );
    Ok(())
}

/// Checks the name of a user or group.
pub(super) fn check_principal(name: &str) -> Result<()> {
    let short = name.len() <= NAME_BYTES_MAX;
    ensure!(short, InvalidArgument, "A user or group name has more than {NAME_BYTES_MAX} bytes");
    Ok(())
}

impl ResolvedPath<'_> {
    /// Returns the target, after checking that the caller owns it.
    pub(super) fn owned(&self) -> Result<&Inode> {
        let path = self.path();
        let inode = self
            .target()
            .ok_or_else(|| error!(NotFound, "Directory/File does not exist {path}"))?;
        self.caller.check_owner(inode, path).map(|()| inode)
    }

    pub(super) fn directory(&self) -> Result<Directory> {
        let directory = self.existing()?.directory();
        directory.ok_or_else(|| error!(NotDirectory, "{} (is not a directory)", self.path()))
    }
}

impl Namespace {
    pub(super) fn set_owner(
        &mut self,
        trail: ResolvedPath<'_>,
        owner: Option<&str>,
        group: Option<&str>,
    ) -> Outcome {
        let inode = trail.owned()?;
        let caller = trail.caller;
        let user = &trail.caller.user;
        let owner = owner.unwrap_or(&inode.owner);
        let group = group.unwrap_or(&inode.group);
        check_principal(owner)?;
        check_principal(group)?;
        ensure!(caller.acts_for(owner), Denied, "Non-super user cannot change owner: user={user}");
        let member = caller.superuser || group == inode.group || caller.is_in(group);
        ensure!(member, Denied, "User {user} does not belong to {group}");
        let names = (owner.into(), group.into());
        self.update(trail, |inode| (inode.owner, inode.group) = names);
        DONE
    }

    pub(super) fn set_permission(&mut self, trail: ResolvedPath<'_>, bits: u16) -> Outcome {
        trail.owned()?;
        self.update(trail, |inode| inode.permission = bits & 0o1777);
        DONE
    }

    pub(super) fn set_acl(&mut self, trail: ResolvedPath<'_>, change: &AclChange) -> Outcome {
        let inode = trail.owned()?;
        let path = trail.path();
        change.entries().iter().try_for_each(|entry| check_principal(&entry.name))?;
        let (permission, acl) = change.apply(inode.permission, &inode.acl)?;
        let fits = inode.is_directory() || acl.iter().all(|entry| !entry.default);
        ensure!(fits, Acl, "Invalid ACL: only directories may have a default ACL. Path: {path}");
        self.update(trail, |inode| (inode.permission, inode.acl) = (permission, acl));
        DONE
    }

    pub(super) fn set_times(
        &mut self,
        edit: &Edit,
        trail: ResolvedPath<'_>,
        modified_ms: Option<i64>,
        accessed_ms: Option<i64>,
    ) -> Outcome {
        let path = trail.path();
        ensure!(trail.target().is_some(), NotFound, "File/Directory {path} does not exist.");
        trail.caller.check(trail.existing()?, WRITE, path)?;
        trail.check_unversioned()?;
        let keeps_age = modified_ms.is_some() && self.is_protected();
        self.update(trail, |inode| {
            if keeps_age && !inode.is_directory() {
                inode.arrive(inode.modified_ms.min(edit.unix_ms));
            }
            inode.modified_ms = modified_ms.unwrap_or(inode.modified_ms);
            inode.accessed_ms = accessed_ms.unwrap_or(inode.accessed_ms);
        });
        DONE
    }

    pub(super) fn set_replication(
        &mut self,
        edit: &Edit,
        trail: ResolvedPath<'_>,
        replication: u16,
        is_step: bool,
    ) -> Outcome {
        check_replication(replication, trail.path())?;
        if trail.existing()?.is_directory() {
            return Ok(Done::Bool(false));
        }
        let old = trail.file(WRITE)?;
        if replication < old.replication {
            trail.check_unversioned()?;
        }
        let file = File { replication, ..old };
        trail.check_quota(Kind::File(file).usage(), &[])?;
        if self.needs_steps(&[file], is_step) {
            return self.replicate_in_steps(edit, trail, file);
        }
        let extents = self.all_extents(&[file])?;
        self.update(trail, |inode| inode.kind = Kind::File(file));
        self.replicate_content(file, &extents);
        DONE
    }

    /// Changes the replication factor of a file with many extents, in several steps. The inode never shows a
    /// higher factor than its chunks have, even if the edit is abandoned.
    fn replicate_in_steps(&mut self, edit: &Edit, trail: ResolvedPath<'_>, file: File) -> Outcome {
        let is_lower = file.replication < trail.file(WRITE)?.replication;
        let mut has_begun = false;
        let finished = self.take_step(edit, &[file], |names, unused, extents| {
            names.replicate_content(file, extents);
            has_begun = true;
            unused
        });
        if finished.is_ok() || (is_lower && has_begun) {
            self.update(trail, |inode| inode.kind = Kind::File(file));
        }
        finished?;
        DONE
    }

    pub(super) fn set_quota(
        &mut self,
        trail: ResolvedPath<'_>,
        names: Option<Option<u64>>,
        space: Option<Option<u64>>,
    ) -> Outcome {
        trail.caller.check_superuser(if space.is_some() { "setSpaceQuota" } else { "setQuota" })?;
        let old = trail.directory()?;
        let name_quota = names.unwrap_or(old.name_quota);
        let space_quota = space.unwrap_or(old.space_quota);
        self.set_directory(trail, Directory { name_quota, space_quota, ..old });
        DONE
    }

    pub(super) fn set_directory(&mut self, trail: ResolvedPath<'_>, directory: Directory) {
        self.update(trail, |inode| inode.kind = Kind::Directory(directory));
    }
}
