//! Trash, snapshots, quotas and the state of the chunkservers.

use super::error::{Error, Result};
use super::replies::{Deleted, Fsck, Health, ReplicaState, Status};
use super::request::Request;
use super::transport::{Files, decode};

/// The resource that a quota limits.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Quota {
    /// The number of files and directories.
    Names,
    /// The total size of all replicas, in bytes.
    Space,
}

impl Files {
    /// Lists the trash entries that were originally at or below `path`, newest first.
    pub fn trash(&self, path: &str) -> Result<Vec<Deleted>> {
        self.query(Request::new("GET", path, "LISTTRASH"), "/Trash")
    }

    /// Restores an entry from the trash. If `id` is `None`, the entry most recently deleted from
    /// `path` is chosen. The destination `to` defaults to `path`.
    pub fn undelete(&self, path: &str, id: Option<u64>, to: Option<&str>) -> Result<()> {
        let request = Request::new("PUT", path, "UNDELETE");
        self.apply(request.with_some("id", id).with_some("destination", to))
    }

    /// Permanently removes the trash entries that were originally at or below `path`.
    pub fn expunge(&self, path: &str) -> Result<()> {
        self.apply(Request::new("DELETE", path, "EXPUNGE"))
    }

    /// Like [`Files::expunge`], but even a superuser removes only what that user has deleted.
    pub fn expunge_own(&self, path: &str) -> Result<()> {
        self.apply(Request::new("DELETE", path, "EXPUNGE").with("own", true))
    }

    /// Allows snapshots of a directory.
    pub fn allow_snapshots(&self, directory: &str) -> Result<()> {
        self.apply(Request::new("PUT", directory, "ALLOWSNAPSHOT"))
    }

    /// Takes a snapshot of a directory, and returns its path. The default name contains a
    /// timestamp.
    pub fn create_snapshot(&self, directory: &str, name: Option<&str>) -> Result<String> {
        let request = Request::new("PUT", directory, "CREATESNAPSHOT");
        let mut reply = self.change(request.with_some("snapshotname", name), &[])?;
        decode(&mut reply, "/Path").map_err(Error::Unknown)
    }

    /// Renames a snapshot of a directory.
    pub fn rename_snapshot(&self, directory: &str, from: &str, to: &str) -> Result<()> {
        let request = Request::new("PUT", directory, "RENAMESNAPSHOT");
        self.apply(request.with("oldsnapshotname", from).with("snapshotname", to))
    }

    /// Deletes a snapshot of a directory.
    pub fn delete_snapshot(&self, directory: &str, name: &str) -> Result<()> {
        self.apply(Request::new("DELETE", directory, "DELETESNAPSHOT").with("snapshotname", name))
    }

    /// Sets a quota on a directory, or removes the quota if `limit` is `None`.
    pub fn set_quota(&self, directory: &str, quota: Quota, limit: Option<u64>) -> Result<()> {
        let name = match quota {
            Quota::Names => "namespacequota",
            Quota::Space => "storagespacequota",
        };
        let limit = limit.map_or(-1, i128::from);
        self.apply(Request::new("PUT", directory, "SETQUOTA").with(name, limit))
    }

    /// Returns the state of replication and repair.
    pub fn health(&self) -> Result<Health> {
        self.query(Request::new("GET", "/", "GETHEALTH"), "/Health")
    }

    /// Counts the replicas of each chunk in a directory tree. No chunk data is read.
    pub fn fsck(&self, path: &str) -> Result<Fsck> {
        self.query(Request::new("GET", path, "FSCK"), "/Fsck")
    }

    /// Verifies one node's replica of the chunk that holds a file's byte at `offset`.
    pub fn check_replica(&self, file: &Status, offset: u64, node: u64) -> Result<ReplicaState> {
        let request = Request::new("GET", &file.path, "CHECKREPLICA").with("fileid", file.id);
        self.query(request.with("offset", offset).with("node", node), "/Replica/state")
    }

    /// Starts or cancels draining a node, which moves all of its replicas to other nodes.
    /// [`Files::health`] reports the progress.
    pub fn set_draining(&self, node: u64, is_draining: bool) -> Result<()> {
        self.apply(
            Request::new("PUT", "/", "DRAIN").with("node", node).with("cancel", !is_draining),
        )
    }
}
