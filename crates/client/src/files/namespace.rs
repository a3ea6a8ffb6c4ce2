//! Operations on the directory tree and on file attributes.

use serde_json::Value;

use super::error::{Error, Result};
use super::path::join;
use super::replies::{Block, Status, Summary};
use super::request::Request;
use super::transport::{Files, decode, malformed};

/// Options for a deletion.
#[derive(Clone, Copy, Debug, Default)]
pub struct Delete {
    /// Whether to allow deleting a non-empty directory.
    pub recursive: bool,
    /// Whether to bypass the trash and reclaim the space immediately. If set, [`Files::undelete`]
    /// cannot restore the files.
    pub skip_trash: bool,
}

impl Delete {
    /// Deletes a whole tree permanently.
    pub const FOR_GOOD: Self = Self { recursive: true, skip_trash: true };
}

impl Files {
    /// Returns the name of the user that this client is authenticated as. The identity in a token
    /// or certificate takes precedence over the configured user name.
    pub fn authenticated_user(&self) -> Result<String> {
        let home: String = self.query(Request::new("GET", "/", "GETHOMEDIRECTORY"), "/Path")?;
        Ok(home.strip_prefix("/user/").unwrap_or(&home).to_owned())
    }

    /// Returns the attributes of a path.
    pub fn status(&self, path: &str) -> Result<Status> {
        let status = self.query(Request::new("GET", path, "GETFILESTATUS"), "/FileStatus")?;
        Ok(Status { path: path.to_owned(), ..status })
    }

    /// Returns the attributes of a path, or `None` if it does not exist.
    pub fn find(&self, path: &str) -> Result<Option<Status>> {
        match self.status(path) {
            Err(error) if error.is_not_found() => Ok(None),
            found => found.map(Some),
        }
    }

    /// Lists a directory, sorted by name. If the path is a file, returns only that file.
    pub fn list(&self, path: &str) -> Result<Vec<Status>> {
        self.list_pages(path, false, |status, _| status)
    }

    /// Like [`Files::list`], with the totals of each file and of each directory that the user may list.
    pub fn list_with_totals(&self, path: &str) -> Result<Vec<(Status, Option<Summary>)>> {
        self.list_pages(path, true, |status, totals| {
            let Status { length, replication, .. } = status;
            let space_consumed = length.saturating_mul(replication.into());
            let of_file = Summary { files: 1, length, space_consumed, ..Summary::default() };
            if status.is_directory { (status, totals) } else { (status, Some(of_file)) }
        })
    }

    fn list_pages<T>(
        &self,
        path: &str,
        totals: bool,
        make: fn(Status, Option<Summary>) -> T,
    ) -> Result<Vec<T>> {
        let mut entries = Vec::new();
        let mut after = None;
        loop {
            let request =
                Request::new("GET", path, "LISTSTATUS_BATCH").with_some("startAfter", after.take());
            let mut listing: Value = self
                .query(request.with_some("totals", totals.then_some(true)), "/DirectoryListing")?;
            let batch =
                listing.pointer_mut("/partialListing/FileStatuses/FileStatus").map(Value::take);
            let Some(Value::Array(batch)) = batch else {
                return Err(Error::Unreachable(malformed()));
            };
            for mut entry in batch {
                let totals = entry
                    .get("ContentSummary")
                    .is_some()
                    .then(|| decode(&mut entry, "/ContentSummary").ok());
                let status: Status = decode(&mut entry, "").map_err(Error::Unreachable)?;
                let located = join(path, after.insert(status.path.clone()).as_str());
                entries.push(make(Status { path: located, ..status }, totals.flatten()));
            }
            if after.is_none() || listing["remainingEntries"] == 0 {
                return Ok(entries);
            }
        }
    }

    /// Walks a directory tree in pre-order. If a directory cannot be listed, the iterator yields
    /// the directory and then an error.
    pub fn walk(&self, top: Status) -> impl Iterator<Item = Result<Status>> + '_ {
        let mut stack = vec![top];
        let mut unlisted = None::<String>;
        std::iter::from_fn(move || {
            match unlisted.take().map(|directory| self.list(&directory)) {
                Some(Ok(entries)) => stack.extend(entries.into_iter().rev()),
                Some(Err(error)) => return Some(Err(error)),
                None => {}
            }
            let next = stack.pop()?;
            unlisted = next.is_directory.then(|| next.path.clone());
            Some(Ok(next))
        })
    }

    /// Returns the usage totals and quotas of a directory tree.
    pub fn summary(&self, path: &str) -> Result<Summary> {
        self.query(Request::new("GET", path, "GETCONTENTSUMMARY"), "/ContentSummary")
    }

    /// Returns the locations of a file's blocks.
    pub fn blocks(&self, path: &str) -> Result<Vec<Block>> {
        let request = Request::new("GET", path, "GETFILEBLOCKLOCATIONS").with("nodes", true);
        self.query(request, "/BlockLocations/BlockLocation")
    }

    /// Returns the file's HDFS-compatible checksum as an algorithm name and a hexadecimal value.
    pub fn checksum(&self, path: &str) -> Result<(String, String)> {
        let request = Request::new("GET", path, "GETFILECHECKSUM").with("data", true);
        let mut reply = self.query(request, "/FileChecksum")?;
        let mut field = |pointer| decode(&mut reply, pointer).map_err(Error::Unreachable);
        let algorithm: String = field("/algorithm")?;
        let padded: String = field("/bytes")?;
        let length: u16 = decode(&mut reply, "/length").map_err(Error::Unreachable)?;
        Ok((algorithm, padded.chars().take(2 * usize::from(length)).collect()))
    }

    /// Creates a directory and any missing parents. Succeeds if the directory already exists.
    pub fn mkdirs(&self, path: &str) -> Result<()> {
        self.apply(Request::new("PUT", path, "MKDIRS"))
    }

    /// Like [`Files::mkdirs`], with these mode bits instead of `0o755`.
    pub fn mkdirs_with(&self, path: &str, permission: u16) -> Result<()> {
        self.apply(
            Request::new("PUT", path, "MKDIRS").with("permission", format!("{permission:o}")),
        )
    }

    /// Moves a file or tree to the path `to`, which must not exist.
    pub fn rename(&self, from: &str, to: &str) -> Result<()> {
        self.apply(rename(from, to, "NONE"))
    }

    /// Moves a file to the path `to`, and atomically replaces any file there.
    pub fn replace(&self, from: &str, to: &str) -> Result<()> {
        self.apply(rename(from, to, "OVERWRITE"))
    }

    /// Like [`Files::rename`], but moves the file only if its inode number is `id`. The call also
    /// succeeds if that inode is already at `to`.
    pub fn rename_once(&self, from: &str, id: u64, to: &str) -> Result<()> {
        self.apply(rename(from, to, "NONE").with("fileid", id))
    }

    /// Copies a file to the path `to`, which must not exist. The two files share their chunks.
    pub fn copy(&self, from: &str, to: &str) -> Result<()> {
        self.apply(Request::new("PUT", from, "CLONE").with("destination", to))
    }

    /// Deletes a path, and returns whether it existed.
    pub fn delete(&self, path: &str, how: Delete) -> Result<bool> {
        let request = Request::new("DELETE", path, "DELETE").with("recursive", how.recursive);
        Ok(self.change(request.with("skiptrash", how.skip_trash), &[])?["boolean"] == true)
    }

    /// Moves the contents of `sources` to the end of `target` without copying, and removes the sources.
    pub fn concat(&self, target: &str, sources: &[impl AsRef<str>]) -> Result<()> {
        let sources: Vec<&str> = sources.iter().map(AsRef::as_ref).collect();
        if let Some(source) = sources.iter().find(|source| source.contains(',')) {
            return Err(Error::invalid(format!("a source cannot contain a comma: {source}")));
        }
        self.apply(Request::new("POST", target, "CONCAT").with("sources", sources.join(",")))
    }

    /// Truncates a file to the given length.
    pub fn truncate(&self, path: &str, length: u64) -> Result<()> {
        self.apply(Request::new("POST", path, "TRUNCATE").with("newlength", length))
    }

    /// Sets the mode bits.
    pub fn set_permission(&self, path: &str, permission: u16) -> Result<()> {
        let request = Request::new("PUT", path, "SETPERMISSION");
        self.apply(request.with("permission", format!("{permission:o}")))
    }

    /// Sets the owner, the group, or both.
    pub fn set_owner(&self, path: &str, owner: Option<&str>, group: Option<&str>) -> Result<()> {
        let request = Request::new("PUT", path, "SETOWNER");
        self.apply(request.with_some("owner", owner).with_some("group", group))
    }

    /// Sets a file's replication factor.
    pub fn set_replication(&self, path: &str, replication: u16) -> Result<()> {
        self.apply(Request::new("PUT", path, "SETREPLICATION").with("replication", replication))
    }

    /// Sets the modification time, in milliseconds since the Unix epoch.
    pub fn set_modified(&self, path: &str, unix_ms: u64) -> Result<()> {
        self.set_times(path, unix_ms, None)
    }

    /// Applies a change that returns no value. WebHDFS reports some failures by replying `false`,
    /// so that reply is converted to an error.
    pub(super) fn apply(&self, request: Request) -> Result<()> {
        if self.change(request, &[])?["boolean"] == false {
            let message = "the operation does not apply to this path".to_owned();
            return Err(Error::refused("IOException", message));
        }
        Ok(())
    }
}

fn rename(from: &str, to: &str, option: &str) -> Request {
    Request::new("PUT", from, "RENAME").with("destination", to).with("renameoptions", option)
}
