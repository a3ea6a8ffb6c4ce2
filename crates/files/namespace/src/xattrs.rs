//! Extended attributes: named byte strings that are stored in an inode, so they follow it through
//! renames, snapshots and the trash.
//!
//! | prefix | access | purpose |
//! | --- | --- | --- |
//! | `user.` | whoever may read or write the inode | users' own data, such as an object's `x-amz-meta-*` headers |
//! | `trusted.` | superusers | operators' data |
//! | `system.` | no client | what a gateway records, such as an object's ETag and content type |

use std::collections::BTreeMap;

use bytes::Bytes;
use quorate_contracts::wire_format;

use crate::access::WRITE;
use crate::acl::STICKY;
use crate::codec::Ordered;
use crate::command::{Caller, DONE, Outcome};
use crate::error::{Result, ensure};
use crate::resolve::ResolvedPath;
use crate::state::Namespace;

/// The most attributes that clients can put on one inode, as in HDFS.
const COUNT_MAX: usize = 32;
/// The limit on one name, without its prefix, and its value, as in HDFS.
const BYTES_MAX: usize = 16 << 10;
/// The limit on all names and values of an inode. An edit rewrites every inode on its path.
const TOTAL_BYTES_MAX: usize = 32 << 10;

/// The values of an inode's extended attributes, by prefixed name.
pub type Xattrs = BTreeMap<String, Bytes>;

/// A change to one extended attribute.
#[derive(Clone, PartialEq, Eq, Debug)]
#[expect(missing_docs, reason = "each variant describes its fields")]
pub enum XattrChange {
    /// Sets the value. A new attribute needs `create`, and an existing one needs `replace`.
    Set { value: Bytes, create: bool, replace: bool },
    /// Removes the attribute, which must exist.
    Remove,
}
wire_format!(Ordered: enum XattrChange { 1 => Set { value, create, replace }, 2 => Remove });

impl Caller {
    /// Fails unless the caller may use attributes with this name's prefix.
    pub fn check_xattr(&self, name: &str) -> Result<()> {
        let is_open = name.starts_with("user.") || (self.superuser && name.starts_with("trusted."));
        ensure!(is_open, Denied, "User doesn't have permission for xattr: {name}");
        Ok(())
    }
}

pub(crate) fn bytes(xattrs: &Xattrs) -> usize {
    xattrs.iter().map(|(name, value)| name.len() + value.len()).sum()
}

impl XattrChange {
    fn apply(&self, name: &str, xattrs: &mut Xattrs) -> Result<()> {
        let Self::Set { value, create, replace } = self else {
            let existed = xattrs.remove(name).is_some();
            ensure!(existed, Other, "No matching attributes found for remove operation");
            return Ok(());
        };
        let short = name.split_once('.').unwrap_or_default().1;
        check_size(short.len() + value.len())?;
        if xattrs.insert(name.to_owned(), value.clone()).is_some() {
            ensure!(
                *replace,
                Other,
                "XAttr: {short} already exists. The REPLACE flag must be specified."
            );
        } else {
            ensure!(
                *create,
                Other,
                "XAttr: {short} does not exist. The CREATE flag must be specified."
            );
        }
        check_totals(xattrs)
    }
}

fn check_size(size: usize) -> Result<()> {
    ensure!(
        size <= BYTES_MAX,
        InvalidArgument,
        "The XAttr is too big. The maximum combined size of the name and value is {BYTES_MAX}, \
         but the total size is {size}"
    );
    Ok(())
}

fn check_totals(xattrs: &Xattrs) -> Result<()> {
    let full = "Cannot add additional XAttr to inode, would exceed limit of";
    let count = xattrs.keys().filter(|name| !name.starts_with("system.")).count();
    ensure!(count <= COUNT_MAX, Other, "{full} {COUNT_MAX}");
    ensure!(bytes(xattrs) <= TOTAL_BYTES_MAX, Other, "{full} {TOTAL_BYTES_MAX} bytes");
    Ok(())
}

impl Namespace {
    pub(crate) fn change_xattr(
        &mut self,
        trail: ResolvedPath<'_>,
        name: &str,
        change: &XattrChange,
    ) -> Outcome {
        trail.caller.check_xattr(name)?;
        trail.check_unversioned()?;
        let inode = trail.existing()?;
        let path = trail.path();
        if inode.is_directory() && inode.permission & STICKY != 0 {
            trail.caller.check_owner(inode, path)?;
        } else {
            trail.caller.check(inode, WRITE, path)?;
        }
        let mut xattrs = inode.xattrs.clone();
        change.apply(name, &mut xattrs)?;
        self.update(trail, |inode| inode.xattrs = xattrs);
        DONE
    }
}
