//! The operations that a transfer needs on its source and its destination, each of which is this machine or
//! the cluster.

use std::collections::{BTreeMap, BTreeSet};

use quorate_client::files::{Result, Status};
use serde::{Deserialize, Serialize};

use crate::fs::session::invalid;

/// A tree of files. All paths are absolute.
pub(crate) trait Side: Sync {
    /// The name of each entry in a source directory, and its status or why it cannot be copied.
    fn list(&self, directory: &str) -> Result<Vec<(String, Result<Status>)>>;
    /// All attributes of a source.
    fn attributes(&self, entry: &Status) -> Result<Attributes>;

    /// Returns the entry at a destination path. Fails if a copy must not replace that entry.
    fn find(&self, path: &str) -> Result<Option<Status>>;
    fn is_link(&self, _path: &str) -> bool {
        false
    }
    /// The names in a directory of the destination, which may not exist.
    fn names(&self, directory: &str) -> Result<Vec<String>>;
    /// The attributes that decide who may use a file: its mode, owner, group and ACL.
    fn access_rights(&self, file: &Status) -> Result<Attributes>;
    /// Sets attributes. Owners and quotas are set only where that is permitted.
    fn apply(&self, path: &str, attributes: &Attributes) -> Result<()>;
    /// Makes a directory and its parents. The mode is subject to the umask.
    fn make_directory(&self, path: &str, mode: u16) -> Result<()>;
    fn rename(&self, from: &str, to: &str) -> Result<()>;
    /// Deletes a user's file or tree, through the trash if there is one.
    fn delete(&self, path: &str) -> Result<()>;
    /// Deletes a staging directory permanently, bypassing the trash.
    fn discard(&self, path: &str) -> Result<()>;
    /// Makes a directory's entries durable, and removes the outdated partial copies of these names.
    fn sync_directory(&self, _directory: &str, _names: &BTreeSet<String>) -> Result<()> {
        Ok(())
    }
}

/// The attributes to give to a copy. `None` leaves an attribute as it is.
#[derive(Default)]
pub(crate) struct Attributes {
    pub(super) mode: Option<u16>,
    pub(super) modified_ms: Option<u64>,
    pub(super) accessed_ms: Option<u64>,
    pub(super) xattrs: BTreeMap<String, Vec<u8>>,
    pub(super) control: Control,
    /// The attributes of the source that the copy cannot store.
    pub(super) lost: Vec<&'static str>,
}

/// The attributes that have no exact equivalent on this machine.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Control {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) owner: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) group: Option<String>,
    /// The ACL entries that the mode cannot express.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(super) acl: Vec<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) name_quota: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) space_quota: Option<u64>,
}

impl Attributes {
    /// The mode with which to create a file. Until the file has its group and its ACL, it must
    /// grant a group no more than everyone else.
    pub(super) fn first_mode(&self) -> Option<u16> {
        let is_plain = self.control.acl.is_empty() && self.xattrs.is_empty();
        self.mode
            .map(|mode| if is_plain { mode & (0o707 | (mode & 7) << 3) | 0o600 } else { 0o600 })
    }

    pub(super) fn check_complete(&self, source: &str) -> Result<()> {
        match self.lost.is_empty() {
            true => Ok(()),
            false => Err(invalid(source, &format!("Copied without {}", self.lost.join(" and ")))),
        }
    }
}
