//! Permission checks, following the POSIX model as HDFS does.

use crate::acl::{AclEntry, AclTag, STICKY, classes, rwx};
use crate::command::Caller;
use crate::error::{Result, ensure};
use crate::inode::Inode;

pub(crate) const READ: u8 = 4;
pub(crate) const WRITE: u8 = 2;
pub(crate) const EXECUTE: u8 = 1;

const ACTIONS: [&str; 8] =
    ["NONE", "EXECUTE", "WRITE", "WRITE_EXECUTE", "READ", "READ_EXECUTE", "READ_WRITE", "ALL"];

impl Caller {
    /// Fails unless the caller is a superuser.
    pub fn check_superuser(&self, operation: &str) -> Result<()> {
        ensure!(
            self.superuser,
            Denied,
            "Access denied for user {}. Superuser privilege is required for operation {operation}",
            self.user
        );
        Ok(())
    }

    /// Whether the caller may list this directory, and see its totals.
    pub fn may_list(&self, directory: &Inode) -> bool {
        self.superuser || self.is_granted(directory, READ | EXECUTE)
    }

    pub(crate) fn check(&self, inode: &Inode, wanted: u8, path: &str) -> Result<()> {
        ensure!(
            self.superuser || self.is_granted(inode, wanted),
            Denied,
            "Permission denied: user={}, access={}, inode={}",
            self.user,
            ACTIONS[usize::from(wanted & 7)],
            describe(inode, path)
        );
        Ok(())
    }

    pub(crate) fn check_owner(&self, inode: &Inode, path: &str) -> Result<()> {
        let owns = self.acts_for(&inode.owner);
        let user = &self.user;
        ensure!(owns, Denied, "Permission denied. user={user} is not the owner of inode={path}");
        Ok(())
    }

    /// In a sticky directory, only the entry's owner or the directory's owner may remove the entry.
    pub(crate) fn check_sticky(&self, parent: (&Inode, &str), child: (&Inode, &str)) -> Result<()> {
        ensure!(
            !self.is_held_by_sticky_bit(parent.0) || self.acts_for(&child.0.owner),
            Denied,
            "Permission denied by sticky bit: user={}, path={}, parent={}",
            self.user,
            describe(child.0, child.1),
            describe(parent.0, parent.1)
        );
        Ok(())
    }

    pub(crate) fn is_held_by_sticky_bit(&self, directory: &Inode) -> bool {
        directory.permission & STICKY != 0 && !self.acts_for(&directory.owner)
    }

    pub(crate) fn acts_for(&self, user: &str) -> bool {
        self.superuser || self.user == user
    }

    pub(crate) fn is_in(&self, group: &str) -> bool {
        self.groups.iter().any(|own| own == group)
    }

    /// Checks the permissions of the first class that matches the caller. Classes are tried in this
    /// order: owner, named users, groups, others.
    fn is_granted(&self, inode: &Inode, wanted: u8) -> bool {
        let [owner, mask, other] = classes(inode.permission);
        let grants = |bits: u8| bits & wanted == wanted;
        if self.user == inode.owner {
            return grants(owner);
        }
        let entries = || inode.acl.iter().filter(|entry| !entry.default);
        if entries().next().is_none() {
            return grants(if self.is_in(&inode.group) { mask } else { other });
        }
        let mut matching = entries().filter(|entry| self.matches(entry, inode)).peekable();
        match matching.peek() {
            None => grants(other),
            Some(named) if named.tag == AclTag::User => grants(named.bits & mask),
            Some(_) => matching.any(|group| grants(group.bits & mask)),
        }
    }

    fn matches(&self, entry: &AclEntry, inode: &Inode) -> bool {
        match entry.tag {
            AclTag::User => entry.name == self.user,
            _ if entry.name.is_empty() => self.is_in(&inode.group),
            _ => self.is_in(&entry.name),
        }
    }
}

/// Formats an inode for an error message, for example `"/tmp":hdfs:supergroup:drwxrwxrwt`.
fn describe(inode: &Inode, path: &str) -> String {
    let mut mode = classes(inode.permission).map(rwx).concat();
    if inode.permission & STICKY != 0 {
        mode.replace_range(8.., if inode.permission & 1 == 1 { "t" } else { "T" });
    }
    let kind = if inode.is_directory() { 'd' } else { '-' };
    format!("\"{path}\":{}:{}:{kind}{mode}", inode.owner, inode.group)
}
