//! Copies trees to, from and within the cluster.
//!
//! As in rsync, an entry that cannot be copied is skipped and reported, and the rest is copied. Only a
//! failure that would also affect the next entry, such as a full disk, ends the transfer.
//!
//! | file | what it does |
//! | --- | --- |
//! | `plan` | lists the sources, and chooses where each entry goes |
//! | `staging` | the hidden names under which a copy is kept until it is complete |
//! | `side`, `local`, `cluster`, `accounts` | directories and attributes at either end |
//! | `upload`, `download`, `clone` | the content of one file |

mod accounts;
mod clone;
mod cluster;
mod download;
mod local;
mod plan;
mod side;
mod staging;
mod upload;

use std::collections::BTreeSet;
use std::sync::Mutex;

use quorate_cli::failure::print_message;
use quorate_cli::terminal::Progress;
use quorate_client::files::{Result, Status, join, parent};

use super::problems::{Problems, is_fatal, reworded};
use super::session::{exists, invalid};
pub(crate) use clone::Cloning;
pub(crate) use download::Download;
pub(crate) use local::{absolute, local_sources};
use plan::{Item, Plan};
use side::{Attributes, Side};
pub(crate) use upload::Upload;

/// How many files are transferred at once by default.
pub(crate) const THREADS: u8 = 16;

/// The operations that differ between uploads, downloads and clones. All paths are absolute.
pub(crate) trait Direction: Sync {
    fn source(&self) -> &dyn Side;
    fn destination(&self) -> &dyn Side;
    /// Copies one file atomically. Only a fatal error may leave a partial copy behind.
    fn copy(&self, file: &Status, to: &NewFile<'_>, progress: &Progress) -> Result<()>;
}

/// Where and how to create a copy.
pub(crate) struct NewFile<'a> {
    path: &'a str,
    overwrite: bool,
    /// The mode at creation, before the umask and the attributes are applied.
    mode: u16,
    attributes: Attributes,
}

/// What to do if a file exists at the destination.
#[derive(Clone, Copy, PartialEq, Eq, Default)]
pub(crate) enum Existing {
    #[default]
    Refuse,
    Skip,
    Overwrite,
    /// Overwrite it if its size or modification time differs. Copies keep that time.
    Update,
}

/// The flags of a transfer.
#[derive(Clone, Copy, Default)]
pub(crate) struct Options {
    pub(crate) existing: Existing,
    pub(crate) threads: u8,
    /// Whether copies get all attributes of their sources.
    pub(crate) preserve: bool,
    /// Whether new entries get the modes 644 and 755 even if their sources are private, as in Hadoop.
    pub(crate) plain_modes: bool,
    /// Whether to delete entries that the source lacks.
    pub(crate) delete: bool,
    /// Whether to only record the changes.
    pub(crate) dry_run: bool,
}

/// One `put`, `get`, `cp` or `sync`.
pub(crate) struct Transfer<'a> {
    direction: &'a dyn Direction,
    options: Options,
    problems: &'a Problems,
    /// The directories that could not be created. Their contents are skipped.
    failed: Mutex<BTreeSet<String>>,
    /// What a `sync` has done: `copy` or `delete`, and the path at the destination.
    changes: Mutex<Vec<(&'static str, String)>>,
}

impl<'a> Transfer<'a> {
    pub(crate) fn new(
        direction: &'a dyn Direction,
        options: Options,
        problems: &'a Problems,
    ) -> Self {
        Self { direction, options, problems, failed: Mutex::default(), changes: Mutex::default() }
    }

    /// Copies the sources into the directory `to`. If there is only one source, and `to` is neither
    /// an existing directory nor written like one (`dir/` or `.`), the copy itself is named `to`.
    pub(crate) fn run(&self, sources: Vec<Status>, to: &str, typed: &str) -> Result<Progress> {
        let is_inside = typed.ends_with('/')
            || typed == "."
            || sources.len() + self.problems.count() > 1
            || self.destination().find(to)?.is_some_and(|found| found.is_directory);
        let mut names = BTreeSet::new();
        if let Some(second) = sources.iter().find(|source| !names.insert(source.name())) {
            return Err(invalid(&second.path, "Another source has the same name"));
        }
        let pair = |source: Status| {
            let target = join(to, if is_inside { source.name() } else { "" });
            (source, target)
        };
        self.run_exactly(sources.into_iter().map(pair).collect())
    }

    /// Copies each source to the path that it is paired with.
    pub(crate) fn run_exactly(&self, pairs: Vec<(Status, String)>) -> Result<Progress> {
        let plan = Plan::new(self, pairs)?;
        self.execute(&plan).inspect_err(|_| {
            for staged in plan.staged.keys() {
                print_message(&format!(
                    "{} keeps what was copied; repeat the command to resume",
                    parent(staged)
                ));
            }
        })
    }

    /// Returns what a `sync` has done, in the order of the paths.
    pub(crate) fn into_changes(self) -> Vec<(&'static str, String)> {
        let mut changes = self.changes.into_inner().expect("no thread has panicked");
        changes.sort_by(|a, b| a.1.cmp(&b.1));
        changes
    }

    fn destination(&self) -> &dyn Side {
        self.direction.destination()
    }

    /// Directories get their attributes last, because creating an entry changes the directory's modification
    /// time and requires write permission on it.
    fn execute(&self, plan: &Plan) -> Result<Progress> {
        for level in &plan.levels {
            self.each(plan, level, &|item, _| {
                self.make_directory(item).inspect_err(|_| self.pass_over(&item.to))
            })?;
        }
        let progress = self.each(plan, &plan.files, &|item, progress| self.copy(item, progress))?;
        for level in plan.levels.iter().rev() {
            self.each(plan, level, &|item, _| self.finish_directory(plan, item))?;
        }
        if !self.options.dry_run {
            for (directory, names) in plan.receiving_directories() {
                self.problems.tolerate(self.destination().sync_directory(directory, &names))?;
            }
        }
        Ok(progress)
    }

    fn each(
        &self,
        plan: &Plan,
        items: &[Item],
        work: &(dyn Fn(&Item, &Progress) -> Result<()> + Sync),
    ) -> Result<Progress> {
        let sources: Vec<&Status> = items.iter().map(|item| &item.source).collect();
        Progress::run(
            "files",
            sources.iter().map(|file| file.length),
            self.options.threads,
            &|index, progress| {
                let item = &items[index];
                if self.has_failed(parent(&item.to)) || self.has_failed(&item.to) {
                    item.source.is_directory.then(|| self.pass_over(&item.to));
                    return Ok(());
                }
                let explain = |error| reworded(error, |message| plan.explain(item, message));
                self.problems.tolerate(work(item, progress).map_err(explain))
            },
        )
    }

    fn pass_over(&self, directory: &str) {
        self.failed.lock().expect("no thread has panicked").insert(directory.to_owned());
    }

    fn has_failed(&self, directory: &str) -> bool {
        self.failed.lock().expect("no thread has panicked").contains(directory)
    }

    /// Records a change, and returns whether to make it.
    fn decide(&self, change: &'static str, path: &str) -> bool {
        if self.options.existing == Existing::Update {
            self.changes.lock().expect("no thread has panicked").push((change, path.to_owned()));
        }
        !self.options.dry_run
    }

    fn delete(&self, path: &str) -> Result<()> {
        if self.decide("delete", path) { self.destination().delete(path) } else { Ok(()) }
    }

    /// Returns the existing entry at an item's destination. It must be of the same type as the item (file or
    /// directory). With `delete`, an entry of the other type is deleted.
    fn existing_entry(&self, item: &Item) -> Result<Option<Status>> {
        let may_delete = self.options.delete && !item.is_top;
        if may_delete && self.destination().is_link(&item.to) {
            return self.delete(&item.to).map(|()| None);
        }
        match self.destination().find(&item.to)? {
            Some(found) if found.is_directory == item.source.is_directory => Ok(Some(found)),
            Some(_) if may_delete => self.delete(&item.to).map(|()| None),
            Some(found) if found.is_directory => Err(invalid(&item.to, "Is a directory")),
            Some(_) => Err(invalid(&item.to, "Is not a directory")),
            None => Ok(None),
        }
    }

    fn make_directory(&self, item: &Item) -> Result<()> {
        let side = self.destination();
        let Options { preserve, dry_run, .. } = self.options;
        match self.existing_entry(item)? {
            Some(found) if preserve && !dry_run && found.permission & 0o700 != 0o700 => side.apply(
                &item.to,
                &Attributes { mode: Some(found.permission | 0o700), ..Attributes::default() },
            ),
            None if self.decide("copy", &item.to) => {
                if item.is_top && item.is_staged {
                    side.make_directory(parent(parent(&item.to)), 0o777)?;
                    side.make_directory(parent(&item.to), 0o700)?;
                } else if item.is_top {
                    side.make_directory(parent(&item.to), 0o777)?;
                }
                side.make_directory(&item.to, if preserve { 0o700 } else { self.usual_mode(item) })
            }
            _ => Ok(()),
        }
    }

    fn finish_directory(&self, plan: &Plan, item: &Item) -> Result<()> {
        let side = self.destination();
        if self.options.delete
            && let Some(names) = &item.names
        {
            for name in side.names(&item.to)?.iter().filter(|name| !names.contains(*name)) {
                self.problems.tolerate(self.delete(&join(&item.to, name)))?;
            }
        }
        if self.options.dry_run {
            return Ok(());
        }
        side.sync_directory(&item.to, item.names.as_ref().unwrap_or(&BTreeSet::new()))?;
        let mut path = &item.to;
        if item.is_top
            && let Some(final_path) = plan.staged.get(&item.to)
        {
            self.publish(&item.to, final_path)?;
            path = final_path;
        }
        if self.options.preserve {
            let attributes = self.attributes(item, None)?;
            side.apply(path, &attributes)?;
            attributes.check_complete(&item.source.path)?;
        }
        Ok(())
    }

    /// Renames a staged tree to its final path, and removes the staging directory that contained it.
    fn publish(&self, staged: &str, to: &str) -> Result<()> {
        let side = self.destination();
        match side.rename(staged, to) {
            Err(error) if is_fatal(&error) => Err(error),
            renamed => renamed.and(side.discard(parent(staged))),
        }
    }

    fn copy(&self, item: &Item, progress: &Progress) -> Result<()> {
        let existing = if item.is_staged { Existing::Skip } else { self.options.existing };
        let file = &item.source;
        let found = self.existing_entry(item)?;
        let is_same = |it: &Status| (it.length, it.modified_ms) == (file.length, file.modified_ms);
        match (&found, existing) {
            (Some(_), Existing::Refuse) => return Err(exists(&item.to)),
            (Some(found), Existing::Update) if is_same(found) => {
                return self.keep(item, found, progress);
            }
            (Some(found), Existing::Skip) => self.keep(item, found, progress)?,
            _ if self.decide("copy", &item.to) => {
                self.create(item, found.as_ref(), existing, progress)?
            }
            _ => {}
        }
        progress.count_file();
        Ok(())
    }

    /// Skips the content of a file. A copy from an earlier run may still lack its attributes.
    fn keep(&self, item: &Item, found: &Status, progress: &Progress) -> Result<()> {
        progress.skip(item.source.length);
        let is_copy = item.is_staged || self.options.existing == Existing::Update;
        if !is_copy || !self.options.preserve || self.options.dry_run {
            return Ok(());
        }
        let attributes = self.attributes(item, Some(found))?;
        self.destination().apply(&item.to, &attributes)?;
        attributes.check_complete(&item.source.path)
    }

    fn create(
        &self,
        item: &Item,
        old: Option<&Status>,
        existing: Existing,
        progress: &Progress,
    ) -> Result<()> {
        let attributes = self.attributes(item, old)?;
        let mode = attributes.first_mode().unwrap_or(self.usual_mode(item));
        let overwrite = matches!(existing, Existing::Overwrite | Existing::Update);
        let new = NewFile { path: &item.to, overwrite, mode, attributes };
        match self.direction.copy(&item.source, &new, progress) {
            Err(error) if error.is_already_exists() && existing == Existing::Skip => Ok(()),
            copied => copied.and(new.attributes.check_complete(&item.source.path)),
        }
    }

    /// The mode of a new entry. As with `cp`, a copy is no more public than its source.
    fn usual_mode(&self, Item { source, .. }: &Item) -> u16 {
        let (own, plain) = if source.is_directory { (0o700, 0o755) } else { (0o600, 0o644) };
        if self.options.plain_modes { plain } else { source.permission & 0o777 | own }
    }

    /// The attributes for a copy. Unless the source's attributes are preserved, a copy inherits those of the
    /// file that it replaces.
    fn attributes(&self, item: &Item, old: Option<&Status>) -> Result<Attributes> {
        let mut attributes = match old {
            _ if self.options.preserve => self.direction.source().attributes(&item.source)?,
            Some(old) => self.destination().access_rights(old)?,
            None => Attributes::default(),
        };
        if self.options.existing == Existing::Update {
            attributes.modified_ms = Some(item.source.modified_ms);
        }
        Ok(attributes)
    }
}
