//! Code shared by the file commands: path arguments, output, and errors that are found before a
//! request is sent.

use std::io;

use quorate_cli::failure::print_result;
use quorate_client::files::{Delete, Error, Files, Result, Status, Summary, join, parent};
use serde_json::Value;

use super::problems::Problems;
use super::transfer::THREADS;

/// The state of one invocation of a file command.
pub(crate) struct Session {
    pub(crate) files: Files,
    pub(crate) json: bool,
    pub(crate) problems: Problems,
    /// Whether every path must name its host. This is the case if a URI has selected a cluster other than the
    /// default one, to which a path without a host refers.
    pub(crate) needs_hosts: bool,
}

impl Session {
    pub(crate) fn new(files: Files, json: bool) -> Self {
        Self { files, json, problems: Problems::default(), needs_hosts: false }
    }

    /// Converts an argument to an absolute path. An empty argument is rejected rather than treated
    /// as the home directory, because it probably comes from an unset shell variable.
    pub(crate) fn path(&self, argument: &str) -> Result<String> {
        if argument.is_empty() {
            return Err(invalid(argument, "The path is empty"));
        }
        if argument
            .split_once(":/")
            .is_some_and(|(scheme, _)| !scheme.contains('/') && !scheme.ends_with("hdfs"))
        {
            return Err(invalid(argument, "Only hdfs:// and webhdfs:// are supported here"));
        }
        if self.needs_hosts && !argument.contains("webhdfs://") {
            return Err(invalid(argument, "Another path is in another cluster; use one at a time"));
        }
        self.files.resolve(argument)
    }

    /// Returns the files that an argument refers to. The argument is treated as a glob pattern only
    /// if no file has exactly that name.
    pub(crate) fn matches(&self, argument: &str) -> Result<Vec<Status>> {
        let path = self.path(argument)?;
        match self.files.status(&path) {
            Ok(found) => Ok(vec![found]),
            Err(Error::Refused { .. }) if path.contains(['*', '?', '[', '{', '\\']) => {
                self.files.glob(&path)
            }
            Err(error) if error.is_not_found() => Ok(Vec::new()),
            Err(error) => Err(error),
        }
    }

    /// Resolves the arguments to files. Each argument must match at least one file.
    pub(crate) fn existing(&self, arguments: &[String]) -> Result<Vec<Status>> {
        let mut all = Vec::new();
        for argument in arguments {
            let found = self.matches(argument)?;
            if found.is_empty() {
                return Err(missing(argument));
            }
            all.extend(found);
        }
        Ok(all)
    }

    /// Like [`existing`](Self::existing), but an argument without a match is recorded as a problem, and the
    /// command continues.
    pub(crate) fn available(&self, arguments: &[String]) -> Result<Vec<Status>> {
        let mut all = Vec::new();
        for argument in arguments {
            all.extend(
                self.problems
                    .value(self.existing(std::slice::from_ref(argument)))?
                    .into_iter()
                    .flatten(),
            );
        }
        Ok(all)
    }

    /// Returns the totals of `top`, or of each entry in it. A listing has most of them already.
    pub(crate) fn totals(&self, top: Status, summarize: bool) -> Result<Vec<(Status, Summary)>> {
        let is_single = summarize || !top.is_directory;
        let entries =
            if is_single { vec![(top, None)] } else { self.files.list_with_totals(&top.path)? };
        let complete = |(entry, known): (Status, Option<Summary>)| {
            let summary = known.map_or_else(|| self.files.summary(&entry.path), Ok);
            self.problems.value(summary.map(|summary| (entry, summary))).transpose()
        };
        entries.into_iter().filter_map(complete).collect()
    }

    /// Visits `top` and, if `recursive` is set, everything below it. If an entry fails, the error is recorded
    /// as a problem and the walk continues.
    pub(crate) fn visit(
        &self,
        top: Status,
        recursive: bool,
        act: &mut dyn FnMut(Status) -> Result<()>,
    ) -> Result<()> {
        let mut entries = self.files.walk(top).take(if recursive { usize::MAX } else { 1 });
        entries.try_for_each(|entry| self.problems.tolerate(entry.and_then(&mut *act)))
    }

    /// Calls `change` for each entry, and returns the successful results in order. Entries in the same
    /// directory cannot affect each other, so they are changed concurrently, which lets the cluster batch
    /// their disk syncs.
    pub(crate) fn change_each<T: Sync>(
        &self,
        entries: &[T],
        path: fn(&T) -> &str,
        change: &(dyn Fn(&T) -> Result<String> + Sync),
    ) -> Result<Vec<String>> {
        let in_turn = |entries: &[T]| -> Result<Vec<String>> {
            entries.iter().filter_map(|it| self.problems.value(change(it)).transpose()).collect()
        };
        let are_neighbours = |a: &T, b: &T| path(a) < path(b) && parent(path(a)) == parent(path(b));
        let mut changed = Vec::new();
        for neighbours in entries.chunk_by(are_neighbours) {
            let shares = neighbours.chunks(neighbours.len().div_ceil(THREADS.into()));
            let results = std::thread::scope(|scope| {
                let threads = Vec::from_iter(shares.map(|share| scope.spawn(|| in_turn(share))));
                Vec::from_iter(threads.into_iter().map(|it| it.join().expect("no change panics")))
            });
            for result in results {
                changed.extend(result?);
            }
        }
        Ok(changed)
    }

    /// Returns the entries of `top` if it is a directory, or `top` itself if it is a file.
    pub(crate) fn contents(&self, top: Status, recursive: bool) -> Result<Vec<Status>> {
        match (top.is_directory, recursive) {
            (false, _) => Ok(vec![top]),
            (true, false) => self.files.list(&top.path),
            (true, true) => {
                let below = self.files.walk(top).skip(1);
                below.filter_map(|entry| self.problems.value(entry).transpose()).collect()
            }
        }
    }

    pub(crate) fn remove(&self, path: &str, how: Delete) -> Result<()> {
        if path == "/" {
            return Err(invalid(path, "The root cannot be removed"));
        }
        self.files.delete(path, how).map(drop)
    }

    /// Takes a snapshot of a directory, and returns the snapshot's path. If snapshots are not yet
    /// enabled for the directory, this enables them first.
    pub(crate) fn snapshot(&self, path: &str, name: Option<&str>) -> Result<String> {
        match self.files.create_snapshot(path, name) {
            Err(error) if error.exception() == Some("SnapshotException") => {
                self.files.allow_snapshots(path)?;
                self.files.create_snapshot(path, name)
            }
            created => created,
        }
    }

    /// Pairs each source with its new path, as `mv` and `cp` do.
    pub(crate) fn targets(&self, sources: &[String], to: &str) -> Result<Vec<(Status, String)>> {
        let sources = self.existing(sources)?;
        let path = self.path(to)?;
        let is_inside = self.files.find(&path)?.is_some_and(|found| found.is_directory);
        if !is_inside && (sources.len() > 1 || to.ends_with('/')) {
            return Err(invalid(to, "Is not a directory"));
        }
        let pair = |source: Status| {
            let target = join(&path, if is_inside { source.name() } else { "" });
            (source, target)
        };
        Ok(sources.into_iter().map(pair).collect())
    }

    /// Prints a result as JSON or as text. Empty text is not printed.
    pub(super) fn print(&self, json: &Value, text: &str) {
        if self.json {
            print_result(&json.to_string());
        } else if !text.is_empty() {
            print_result(text);
        }
    }
}

pub(crate) fn missing(path: &str) -> Error {
    refusal("FileNotFoundException", path, "No such file or directory")
}

pub(crate) fn exists(path: &str) -> Error {
    refusal("FileAlreadyExistsException", path, "File exists")
}

pub(crate) fn invalid(path: &str, reason: &str) -> Error {
    refusal("IllegalArgumentException", path, reason)
}

/// Builds an error that uses Hadoop's exact wording and quoting, because scripts parse these
/// messages.
fn refusal(exception: &str, path: &str, reason: &str) -> Error {
    Error::Refused { exception: exception.to_owned(), message: format!("`{path}': {reason}") }
}

/// Returns a function that adds a local path to an I/O error.
pub(crate) fn at(path: &str) -> impl Fn(io::Error) -> Error {
    move |error| match Error::from(error) {
        Error::Local(error) => {
            Error::Local(io::Error::new(error.kind(), format!("`{path}': {error}")))
        }
        remote => remote,
    }
}
