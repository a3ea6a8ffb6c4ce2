//! Resolves a path for an edit, runs the checks that depend on its ancestors, and writes the result
//! back along the path.

use crate::access::{EXECUTE, WRITE};
use crate::command::Caller;
use crate::error::{Result, ensure, error};
use crate::inode::{File, Inode, Kind, Usage};
use crate::objects::is_hidden;
use crate::schema::ABOVE_ROOT;
use crate::state::Namespace;
use crate::versions::CURRENT;

/// The virtual directory that lists a directory's snapshots.
pub(crate) const SNAPSHOTS: &str = ".snapshot";

pub(crate) const NAME_BYTES_MAX: usize = 255;
const PATH_BYTES_MAX: usize = 8_000;
const DEPTH_MAX: usize = 1_000;

/// One component of a path.
#[derive(Clone, Copy)]
pub(crate) struct Step<'a> {
    pub(crate) name: &'a str,
    /// The path up to and including the name.
    pub(crate) path: &'a str,
}

/// Splits an absolute path into components, starting with the root. Trailing slashes are ignored.
pub(crate) fn steps(path: &str) -> Result<Vec<Step<'_>>> {
    let depth = path.bytes().filter(|byte| *byte == b'/').count();
    let short = path.len() <= PATH_BYTES_MAX && depth <= DEPTH_MAX;
    ensure!(short, Other, "Pathname too long. Limit {PATH_BYTES_MAX} bytes, {DEPTH_MAX} levels.");
    ensure!(path.starts_with('/') && !path.contains('\0'), InvalidPath, "Invalid path name {path}");
    let mut steps = Vec::with_capacity(depth + 1);
    let mut start = 0;
    for name in path.trim_end_matches('/').as_bytes().split(|byte| *byte == b'/') {
        let end = start + name.len();
        steps.push(Step { name: &path[start..end], path: &path[..end.max(1)] });
        start = end + 1;
    }
    Ok(steps)
}

/// Checks a new name in the directory `parent`. Errors mention `path`.
pub(crate) fn check_name(name: &str, parent: &str, path: &str) -> Result<()> {
    let legal = !matches!(name, "" | "." | "..") && !name.contains([':', '/', '\0']);
    ensure!(legal, InvalidPath, "Invalid path name Invalid file name: {path}");
    let reserved = name == SNAPSHOTS || (name, parent) == (".reserved", "/");
    ensure!(!reserved, InvalidArgument, "\"{name}\" is a reserved name.");
    ensure!(
        name.len() <= NAME_BYTES_MAX,
        NameTooLong,
        "The maximum path component name limit of {name} in directory {parent} is exceeded: \
         limit={NAME_BYTES_MAX} length={}",
        name.len()
    );
    Ok(())
}

/// A path together with the inodes of its existing components. Writing through one trail
/// invalidates all others.
pub(crate) struct ResolvedPath<'a> {
    /// The user for whom the path was resolved, and whose permissions are checked.
    pub(crate) caller: &'a Caller,
    pub(crate) steps: Vec<Step<'a>>,
    /// The existing inodes along the path, starting with the root.
    pub(crate) inodes: Vec<Inode>,
}

impl<'a> ResolvedPath<'a> {
    pub(crate) fn last(&self) -> Step<'a> {
        self.steps[self.steps.len() - 1]
    }

    pub(crate) fn path(&self) -> &'a str {
        self.last().path
    }

    pub(crate) fn target(&self) -> Option<&Inode> {
        self.inodes.get(self.steps.len() - 1)
    }

    pub(crate) fn existing(&self) -> Result<&Inode> {
        self.target().ok_or_else(|| error!(NotFound, "File does not exist: {}", self.path()))
    }

    /// Returns the target, after checking that it is a file and that the caller has the `wanted`
    /// permissions.
    pub(crate) fn file(&self, wanted: u8) -> Result<File> {
        open_file(self.existing()?, self.caller, wanted, self.path())
    }

    /// Returns the depth of the entry that a write would change. This entry is the target, or else
    /// the first missing component.
    pub(crate) fn level(&self) -> usize {
        self.inodes.len().min(self.steps.len() - 1)
    }

    pub(crate) fn missing_parents(&self) -> u64 {
        (self.steps.len() - 1 - self.level()) as u64
    }

    /// The deepest existing ancestor, and its path.
    pub(crate) fn parent(&self) -> Result<(&Inode, &'a str)> {
        ensure!(self.level() > 0, Other, "The root directory cannot be moved or replaced");
        Ok((&self.inodes[self.level() - 1], self.steps[self.level() - 1].path))
    }

    pub(crate) fn passes_through(&self, inode: &Inode) -> bool {
        self.inodes.iter().any(|passed| passed.id == inode.id)
    }

    /// Checks that the caller may create, replace or remove the entry.
    pub(crate) fn check_entry(&self) -> Result<()> {
        self.check_unversioned()?;
        for pair in self.steps[self.inodes.len() - 1..].windows(2) {
            check_name(pair[1].name, pair[0].path, self.path())?;
        }
        let (parent, path) = self.parent()?;
        ensure!(parent.is_directory(), NotDirectory, "{path} (is not a directory)");
        self.caller.check(parent, WRITE, path)?;
        self.target().map_or(Ok(()), |target| {
            self.caller.check_sticky((parent, path), (target, self.path()))
        })
    }

    pub(crate) fn check_parent_exists(&self) -> Result<()> {
        let parent = self.steps[self.steps.len().saturating_sub(2)].path;
        ensure!(self.missing_parents() == 0, NotFound, "Parent directory doesn't exist: {parent}");
        Ok(())
    }

    /// Checks that an edit would not exceed any ancestor's quota. The edit changes the target's
    /// usage to `new`, and removes the targets of `leaving`.
    pub(crate) fn check_quota(&self, mut new: Usage, leaving: &[ResolvedPath<'_>]) -> Result<()> {
        new.directories += self.missing_parents();
        for (inode, Step { path, .. }) in self.inodes[..self.level()].iter().zip(&self.steps) {
            let Some(directory) = inode.directory() else { continue };
            let before = directory.usage;
            let mut after = before.replacing(Usage::of(self.target()), new);
            for source in leaving.iter().filter(|source| source.passes_through(inode)) {
                after = after.replacing(Usage::of(source.target()), Usage::default());
            }
            let quota = directory.name_quota.unwrap_or(u64::MAX);
            let names = after.names();
            ensure!(
                names <= quota.max(before.names()),
                NameQuota,
                "The NameSpace quota (directories and files) of directory {path} is exceeded: \
                 quota={quota} file count={names}"
            );
            let quota = directory.space_quota.unwrap_or(u64::MAX);
            let space = after.space;
            ensure!(
                space <= quota.max(before.space),
                SpaceQuota,
                "The DiskSpace quota of {path} is exceeded: quota = {quota} B but diskspace consumed = {space} B"
            );
        }
        Ok(())
    }
}

pub(crate) fn open_file(inode: &Inode, caller: &Caller, wanted: u8, path: &str) -> Result<File> {
    caller.check(inode, wanted, path)?;
    inode.file().ok_or_else(|| error!(NotFound, "Path is not a file: {path}"))
}

impl Namespace {
    /// Resolves a path in the current tree. The caller must have permission to traverse every
    /// directory in the path.
    pub(crate) fn trail<'a>(&self, caller: &'a Caller, path: &'a str) -> Result<ResolvedPath<'a>> {
        let trail = self.any_trail(caller, path)?;
        let hides = trail.steps[..trail.inodes.len()].iter().any(|step| is_hidden(step.name));
        ensure!(!hides, Denied, "Permission denied: only S3 can change {path}");
        Ok(trail)
    }

    /// Like [`Self::trail`], also through the hidden entries of a bucket.
    pub(crate) fn any_trail<'a>(
        &self,
        caller: &'a Caller,
        path: &'a str,
    ) -> Result<ResolvedPath<'a>> {
        let steps = steps(path)?;
        let frozen = steps.iter().rev().skip(1).any(|step| step.name == SNAPSHOTS);
        ensure!(!frozen, ReadOnly, "Modification on a read-only snapshot is disallowed");
        let trail = self.follow(caller, steps);
        for (inode, step) in trail.inodes[..trail.level()].iter().zip(&trail.steps) {
            caller.check(inode, if inode.is_directory() { EXECUTE } else { 0 }, step.path)?;
        }
        Ok(trail)
    }

    /// Resolves a path without any checks. This is also used to refresh a trail after a write.
    pub(crate) fn follow<'a>(&self, caller: &'a Caller, steps: Vec<Step<'a>>) -> ResolvedPath<'a> {
        let mut inodes = Vec::with_capacity(steps.len());
        inodes.extend(steps.iter().scan(ABOVE_ROOT, |parent, step| {
            let (inode, _) = self.child(*parent, CURRENT, step.name)?;
            *parent = inode.id;
            Some(inode)
        }));
        ResolvedPath { caller, inodes, steps }
    }

    /// Sets the entry at the trail's level, updates its ancestors, and returns the previous inode.
    pub(crate) fn write(
        &mut self,
        mut trail: ResolvedPath<'_>,
        new: Option<Inode>,
        unix_ms: i64,
    ) -> Option<Inode> {
        let level = trail.level();
        let old = trail.inodes.drain(level..).next();
        let replaced = old.as_ref().map(|old| old.id) != new.as_ref().map(|new| new.id);
        let mut parent = ABOVE_ROOT;
        for (at, mut inode) in trail.inodes.into_iter().enumerate() {
            let name = trail.steps[at].name;
            self.preserve(parent, name, &inode);
            if let Kind::Directory(directory) = &mut inode.kind {
                directory.usage =
                    directory.usage.replacing(Usage::of(old.as_ref()), Usage::of(new.as_ref()));
                if replaced && at + 1 == level {
                    directory.children += u64::from(new.is_some());
                    directory.children -= u64::from(old.is_some());
                    inode.modified_ms = unix_ms;
                }
            }
            self.set_entry(std::mem::replace(&mut parent, inode.id), name, Some(inode));
        }
        old.iter().for_each(|old| self.preserve(parent, trail.steps[level].name, old));
        self.set_entry(parent, trail.steps[level].name, new);
        old
    }

    /// Like `write`, but frees the previous inode.
    pub(crate) fn overwrite(&mut self, trail: ResolvedPath<'_>, new: Option<Inode>, unix_ms: i64) {
        if let Some(old) = self.write(trail, new, unix_ms) {
            self.destroy(&old);
        }
    }

    /// Changes the attributes of an existing target.
    pub(crate) fn update(&mut self, trail: ResolvedPath<'_>, change: impl FnOnce(&mut Inode)) {
        let mut inode = trail.target().expect("the edit has checked its target").clone();
        change(&mut inode);
        self.write(trail, Some(inode), 0);
    }
}
