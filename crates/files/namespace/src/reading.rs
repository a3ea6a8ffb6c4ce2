//! Answers queries about the current tree and its snapshots.

use std::collections::BTreeSet;

use crate::access::{EXECUTE, READ};
use crate::budget::entry_bytes;
use crate::command::{CallId, Caller, Change};
use crate::error::{Result, ensure, error};
use crate::extent::Extent;
use crate::inode::File;
use crate::objects::is_hidden;
use crate::query::{Answer, Query, QueryKind, Slice, WalkedFile};
use crate::resolve::{SNAPSHOTS, open_file, steps};
use crate::schema;
use crate::state::Namespace;
use crate::versions::{CURRENT, Version, successor};

const PAGE_ENTRIES: usize = 1_000;
const PAGE_BYTES: usize = 1 << 20;
const PAGE_EXTENTS: usize = 16_384;

/// A sentinel epoch that marks a `.snapshot` directory. Such a directory uses its parent's inode.
const SNAPSHOT_LIST: u64 = CURRENT - 1;

type Entries<'a> = Box<dyn Iterator<Item = (String, Version)> + 'a>;

impl Namespace {
    /// Answers a query from the local state.
    pub fn query(&self, query: &Query) -> Result<Answer> {
        let Query { caller, path, ask } = query;
        match ask {
            QueryKind::Status | QueryKind::Summary | QueryKind::Access { .. } => self.status(query),
            QueryKind::List { after } => self.list(query, after),
            QueryKind::Read { offset, length, file_id } => {
                self.read(query, *offset, *length, *file_id)
            }
            QueryKind::Trash => steps(path).map(|_| Answer::Trash(self.list_trash(caller, path))),
            QueryKind::Walk { after } => self.walk(query, after),
            QueryKind::Admit { id, change } => self.admit(query, *id, change),
            QueryKind::Object(ask) => self.ask_objects(caller, path, ask).map(Answer::Object),
            QueryKind::ObjectUnder { policy, ask } => {
                self.check_policy(path, policy)?;
                self.ask_objects(caller, path, ask).map(Answer::Object)
            }
        }
    }

    fn status(&self, query: &Query) -> Result<Answer> {
        let (inode, _) = self.find(query)?;
        let wanted = match query.ask {
            QueryKind::Access { bits } => bits,
            QueryKind::Summary if inode.is_directory() => READ | EXECUTE,
            _ => 0,
        };
        query.caller.check(&inode, wanted, &query.path).map(|()| Answer::Status(inode))
    }

    pub(crate) fn find(&self, Query { caller, path, ask }: &Query) -> Result<Version> {
        let mut version = (self.root(), CURRENT);
        for pair in steps(path)?.windows(2) {
            if version.0.is_directory() {
                caller.check(&version.0, EXECUTE, pair[0].path)?;
            }
            let entered = self.enter(&version, pair[1].name);
            let is_visible = caller.superuser || !is_hidden(pair[1].name);
            let entered = if is_visible { entered } else { None };
            version = entered.ok_or_else(|| match ask {
                QueryKind::List { .. } => error!(NotFound, "File {path} does not exist."),
                QueryKind::Access { .. } => error!(NotFound, "Path not found: {path}"),
                _ => error!(NotFound, "File does not exist: {path}"),
            })?;
            // A snapshot does not contain the snapshots of its subdirectories.
            let nested = pair[1].name == SNAPSHOTS && pair[0].path.contains("/.snapshot/");
            ensure!(!nested, NotFound, "File does not exist: {path}");
        }
        Ok(version)
    }

    fn enter(&self, (inode, epoch): &Version, name: &str) -> Option<Version> {
        match (*epoch, name) {
            (SNAPSHOT_LIST, _) => self.store.get(&schema::snapshots(inode.id).name(name)),
            (_, SNAPSHOTS) => {
                inode.directory()?.snapshottable.then(|| (inode.clone(), SNAPSHOT_LIST))
            }
            _ => self.child(inode.id, *epoch, name),
        }
    }

    fn entries(
        &self,
        caller: &Caller,
        (inode, epoch): &Version,
        path: &str,
        after: &str,
    ) -> Result<Entries<'_>> {
        caller.check(inode, READ | EXECUTE, path)?;
        if *epoch != SNAPSHOT_LIST {
            let sees_all = caller.superuser;
            let entries = self.children(inode.id, *epoch, after);
            return Ok(Box::new(entries.filter(move |(name, _)| sees_all || !is_hidden(name))));
        }
        let snapshots = self.store.scan(schema::snapshots(inode.id), &successor(after));
        Ok(Box::new(snapshots.map(|row| row.into_named())))
    }

    fn list(&self, query: &Query, after: &str) -> Result<Answer> {
        let version = self.find(query)?;
        if !version.0.is_directory() {
            return Ok(Answer::Listing { entries: vec![(String::new(), version.0)], remaining: 0 });
        }
        let all = self.entries(&query.caller, &version, &query.path, after)?;
        let mut all = all.filter(|(name, _)| !is_hidden(name));
        let mut entries = Vec::new();
        let mut bytes = 0;
        while entries.len() < PAGE_ENTRIES
            && bytes < PAGE_BYTES
            && let Some((name, (inode, _))) = all.next()
        {
            bytes += entry_bytes(&name, &inode);
            entries.push((name, inode));
        }
        let remaining = all.take(entries.len()).count() as u64;
        Ok(Answer::Listing { entries, remaining })
    }

    fn read(
        &self,
        query: &Query,
        offset: u64,
        length: u64,
        file_id: Option<u64>,
    ) -> Result<Answer> {
        let (inode, _) = self.find(query)?;
        let path = &query.path;
        let file = open_file(&inode, &query.caller, READ, path)?;
        let same = file_id.is_none_or(|id| id == inode.id);
        ensure!(same, NotFound, "File {path} was replaced; the old file does not exist any more");
        Ok(Answer::Slice(self.slice(inode.id, file, offset, length)))
    }

    pub(crate) fn slice(&self, file_id: u64, file: File, offset: u64, length: u64) -> Slice {
        let offset = offset.min(file.length);
        let length = length.min(file.length - offset);
        let extents = self.extents(file, offset..offset + length).take(PAGE_EXTENTS).collect();
        let file_length = file.length;
        let block_size = file.block_size;
        Slice { file_id, file_length, block_size, offset, length, extents }
    }

    /// Returns one page of a recursive walk. `after` is the last path visited, relative to the
    /// starting directory.
    fn walk(&self, query: &Query, after: &str) -> Result<Answer> {
        let top = self.find(query)?;
        let top_path = query.path.trim_end_matches('/');
        if let Some(file) = top.0.file() {
            return Ok(Answer::Walked {
                files: vec![self.walked(top_path, file, &mut 0)],
                next: None,
            });
        }
        let mut stack = self.resume_walk(&query.caller, top, top_path, after)?;
        let mut files = Vec::new();
        let mut visited = 0;
        let mut extents = 0;
        while let Some((parent, entries)) = stack.last_mut() {
            let Some((name, version)) = entries.next() else {
                stack.pop();
                continue;
            };
            let path = format!("{parent}/{name}");
            match version.0.file() {
                Some(file) => files.push(self.walked(&path, file, &mut extents)),
                None => {
                    stack.push((path.clone(), self.entries(&query.caller, &version, &path, "")?))
                }
            }
            visited += 1;
            if visited == PAGE_ENTRIES || extents >= PAGE_EXTENTS {
                return Ok(Answer::Walked {
                    files,
                    next: Some(path[top_path.len() + 1..].to_owned()),
                });
            }
        }
        Ok(Answer::Walked { files, next: None })
    }

    /// Rebuilds the stack of a walk. For each directory leading to `after`, the stack holds its
    /// path and its unvisited entries.
    fn resume_walk(
        &self,
        caller: &Caller,
        top: Version,
        path: &str,
        after: &str,
    ) -> Result<Vec<(String, Entries<'_>)>> {
        let mut stack = Vec::new();
        let mut path = path.to_owned();
        let mut next = Some(top);
        let mut names = after.split(['/', '\0']);
        while let Some(directory) = next.filter(|(inode, _)| inode.is_directory()) {
            let name = names.next().unwrap_or_default();
            stack.push((path.clone(), self.entries(caller, &directory, &path, name)?));
            path = format!("{path}/{name}");
            next = self.enter(&directory, name);
        }
        Ok(stack)
    }

    /// Describes a file, and adds the number of its extents to `count`.
    fn walked(&self, path: &str, file: File, count: &mut usize) -> WalkedFile {
        let extents = self.extents(file, 0..file.length).inspect(|_| *count += 1);
        let mut chunks = BTreeSet::new();
        chunks.extend(extents.map(|extent| extent.chunk));
        let File { length, replication, .. } = file;
        WalkedFile { path: path.to_owned(), length, replication, chunks: Vec::from_iter(chunks) }
    }

    fn admit(
        &self,
        Query { caller, path, .. }: &Query,
        id: Option<CallId>,
        change: &Change,
    ) -> Result<Answer> {
        if let Some(outcome) = id.and_then(|id| self.earlier_outcome(id)) {
            return outcome.map(Answer::Repeated);
        }
        let trail = self.trail(caller, path)?;
        let (file, record) = match change {
            Change::Create { options, extents } => {
                (trail.check_create(*options, Extent::total(extents))?, None)
            }
            Change::Append { record, .. } => (trail.check_append()?, *record),
            _ => return Err(error!(InvalidArgument, "This change has no bytes to upload")),
        };
        let earlier = record.and_then(|record| self.earlier_record(trail.target()?.id, record));
        Ok(earlier.map_or(Answer::Admitted { replication: file.replication }, Answer::Repeated))
    }
}
