//! Copies trees to or from the cluster.
//!
//! Each file or new directory is copied under a hidden name and renamed once it is complete. The
//! hidden name includes a fingerprint of the source. Running the command again therefore resumes
//! the copy, unless the source has changed.

use std::collections::BTreeSet;

use quorate_client::files::{Result, Status, join, parent};
use ring::digest::{Context, SHA256};

use super::progress::Progress;
use super::session::{exists, invalid};

/// How many files are transferred at once by default.
pub(crate) const THREADS: u8 = 16;

/// The operations that differ between uploads and downloads. All paths are absolute.
pub(crate) trait Direction: Sync {
    /// Lists a source directory tree in pre-order.
    fn scan(&self, top: Status) -> Result<Vec<Status>>;
    /// Whether a path at the destination is a directory, or `None` if it does not exist.
    fn is_directory(&self, path: &str) -> Result<Option<bool>>;
    fn mkdirs(&self, path: &str) -> Result<()>;
    /// Renames a staged tree, and removes the staging directory that contained it.
    fn publish(&self, staged: &str, to: &str) -> Result<()>;
    /// Copies one file atomically.
    fn copy(&self, file: &Status, to: &str, overwrite: bool, progress: &Progress) -> Result<()>;
}

/// What to do if a file exists at the destination.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Existing {
    Refuse,
    Skip,
    Overwrite,
}

/// One `put` or `get`.
pub(crate) struct Transfer<'a> {
    pub(crate) direction: &'a dyn Direction,
    pub(crate) existing: Existing,
    pub(crate) threads: u8,
}

#[derive(Default)]
struct Plan {
    files: Vec<(Status, String, Existing)>,
    /// The staging path and the final path of each new directory.
    staged: Vec<(String, String)>,
}

impl Transfer<'_> {
    /// Copies the sources into the directory `to`. If there is only one source, and `to` is neither
    /// an existing directory nor written like one (`dir/` or `.`), the copy itself is named `to`.
    pub(crate) fn run(&self, sources: Vec<Status>, to: &str, typed: &str) -> Result<Progress> {
        let is_inside = typed.ends_with('/')
            || typed == "."
            || sources.len() > 1
            || self.direction.is_directory(to)? == Some(true);
        let mut names = BTreeSet::new();
        if let Some(second) = sources.iter().find(|source| !names.insert(source.name())) {
            return Err(invalid(&second.path, "Another source has the same name"));
        }
        let mut plan = Plan::default();
        for source in sources {
            let target = join(to, if is_inside { source.name() } else { "" });
            self.prepare(source, target, &mut plan)?;
        }
        let files: Vec<&Status> = plan.files.iter().map(|(file, ..)| file).collect();
        let progress = Progress::run(&files, self.threads, &|index, progress| {
            let (file, to, existing) = &plan.files[index];
            self.copy(file, to, *existing, progress)
        })?;
        plan.staged.iter().try_for_each(|(staged, to)| self.direction.publish(staged, to))?;
        Ok(progress)
    }

    fn prepare(&self, top: Status, mut target: String, plan: &mut Plan) -> Result<()> {
        let is_new_directory = top.is_directory && self.direction.is_directory(&target)?.is_none();
        let (prefix, mut existing) = (top.path.len(), self.existing);
        let entries = self.direction.scan(top)?;
        if is_new_directory {
            let staged = join(&staging_path(&target), &fingerprint(&entries));
            plan.staged.push((staged.clone(), target));
            (target, existing) = (staged, Existing::Skip);
        }
        let mut entries = entries.into_iter().peekable();
        while let Some(entry) = entries.next() {
            let to = join(&target, entry.path[prefix..].trim_start_matches('/'));
            if !entry.is_directory {
                plan.files.push((entry, to, existing));
            } else if entries.peek().is_none_or(|next| parent(&next.path) != entry.path) {
                // Non-empty directories are created implicitly when their first entry is copied.
                self.direction.mkdirs(&to)?;
            }
        }
        Ok(())
    }

    fn copy(&self, file: &Status, to: &str, existing: Existing, progress: &Progress) -> Result<()> {
        match (self.direction.is_directory(to)?, existing) {
            (Some(true), _) => Err(invalid(to, "Is a directory")),
            (Some(false), Existing::Refuse) => Err(exists(to)),
            (Some(false), Existing::Skip) => {
                progress.skip(file.length);
                Ok(())
            }
            _ => match self.direction.copy(file, to, existing == Existing::Overwrite, progress) {
                Err(error) if error.is_already_exists() && existing == Existing::Skip => Ok(()),
                copied => copied,
            },
        }
    }
}

/// Returns a hidden path next to `target`, where the copy is kept until it is complete. MapReduce
/// jobs and Spark ignore names that start with a dot.
pub(crate) fn staging_path(target: &str) -> String {
    join(parent(target), &format!(".partial-{}", digest([target.to_owned()])))
}

/// Returns a hash that changes whenever one of the files changes.
pub(super) fn fingerprint(entries: &[Status]) -> String {
    digest(entries.iter().map(|Status { path, id, length, modified_ms, .. }| {
        format!("{path}\0{id} {length} {modified_ms}\0")
    }))
}

fn digest(texts: impl IntoIterator<Item = String>) -> String {
    let mut context = Context::new(&SHA256);
    texts.into_iter().for_each(|text| context.update(text.as_bytes()));
    context.finish().as_ref()[..8].iter().map(|byte| format!("{byte:02x}")).collect()
}
