//! Changes to a file's content: append, record append (GFS paper, 3.3), concatenation and
//! truncation.

use std::collections::BTreeSet;

use crate::access::{READ, WRITE};
use crate::command::{CallId, Caller, DONE, Done, Edit, Outcome};
use crate::error::{Result, ensure};
use crate::extent::Extent;
use crate::inode::{File, Kind};
use crate::objects::without_digest;
use crate::resolve::ResolvedPath;
use crate::schema;
use crate::state::Namespace;
use crate::xattrs::Xattrs;

/// The maximum total number of path components in the sources of a concatenation. This limits how
/// long the command can block the state machine.
const SOURCE_NAMES_MAX: usize = 50_000;

impl ResolvedPath<'_> {
    pub(crate) fn check_append(&self) -> Result<File> {
        let path = self.path();
        ensure!(self.target().is_some(), NotFound, "File {path} not found.");
        let is_file = !self.existing()?.is_directory();
        ensure!(
            is_file,
            Exists,
            "Cannot append to directory {path}; already exists as a directory."
        );
        self.check_unversioned()?;
        self.file(WRITE)
    }

    fn check_growth(&self, file: File, bytes: u64, leaving: &[ResolvedPath<'_>]) -> Result<()> {
        let length = file.length + bytes;
        self.check_quota(Kind::File(File { length, ..file }).usage(), leaving)
    }
}

impl Namespace {
    pub(super) fn append(
        &mut self,
        edit: &Edit,
        trail: ResolvedPath<'_>,
        record: Option<CallId>,
        extents: &[Extent],
    ) -> Outcome {
        let file = trail.check_append()?;
        let id = trail.existing()?.id;
        if let Some(done) = record.and_then(|record| self.earlier_record(id, record)) {
            return Ok(done);
        }
        trail.check_growth(file, Extent::total(extents), &[])?;
        self.check_open(extents)?;
        let xattrs = without_digest(trail.existing()?)?;
        if let Some(CallId { client, sequence }) = record {
            let latest = schema::LatestRecord { sequence, offset: file.length };
            self.store.put(&schema::writers(id).number(client), &latest);
        }
        let longer = self.extend_content(file, extents);
        self.set_content(edit, trail, longer, xattrs);
        Ok(Done::Appended { offset: file.length, duplicate: false })
    }

    pub(crate) fn earlier_record(&self, file_id: u64, record: CallId) -> Option<Done> {
        let latest = self.store.get(&schema::writers(file_id).number(record.client))?;
        let done = Done::Appended { offset: latest.offset, duplicate: true };
        (record.sequence <= latest.sequence).then_some(done)
    }

    pub(super) fn truncate(
        &mut self,
        edit: &Edit,
        trail: ResolvedPath<'_>,
        length: u64,
        is_step: bool,
    ) -> Outcome {
        let file = trail.file(WRITE)?;
        trail.check_unversioned()?;
        ensure!(
            length <= file.length,
            InvalidArgument,
            "Cannot truncate to a larger file size. Current size: {}, truncate size: {length}.",
            file.length
        );
        if length < file.length {
            let xattrs = without_digest(trail.existing()?)?;
            let shorter = self.copy_of(edit, &[File { length, ..file }], is_step)?;
            self.set_content(edit, trail, shorter, xattrs);
            self.release_content(file);
        }
        DONE
    }

    pub(super) fn concat(
        &mut self,
        edit: &Edit,
        trail: ResolvedPath<'_>,
        paths: &[String],
        is_step: bool,
    ) -> Outcome {
        let file = trail.file(WRITE)?;
        trail.check_unversioned()?;
        let (sources, files) = self.concat_sources(&edit.caller, trail.path(), paths)?;
        let xattrs = without_digest(trail.existing()?)?;
        if self.needs_steps(&files, is_step) {
            trail.check_growth(file, files.iter().map(|file| file.length).sum(), &sources)?;
            let longer = self.copy_of(edit, &[&[file], &files[..]].concat(), is_step)?;
            self.set_content(edit, trail, longer, xattrs);
            self.release_content(file);
        } else {
            let extents = self.all_extents(&files)?;
            trail.check_growth(file, Extent::total(&extents), &sources)?;
            let longer = self.extend_content(file, &extents);
            self.set_content(edit, trail, longer, xattrs);
        }
        for source in sources {
            self.overwrite(self.follow(source.caller, source.steps), None, edit.unix_ms);
        }
        DONE
    }

    fn concat_sources<'a>(
        &self,
        caller: &'a Caller,
        target: &str,
        paths: &'a [String],
    ) -> Result<(Vec<ResolvedPath<'a>>, Vec<File>)> {
        let names: usize = paths.iter().map(|path| path.matches('/').count()).sum();
        ensure!(
            names <= SOURCE_NAMES_MAX,
            InvalidArgument,
            "concat: too many sources for one call"
        );
        let mut seen = BTreeSet::new();
        let sources = paths.iter().map(|path| {
            let source = self.trail(caller, path)?;
            let file = source.file(READ)?;
            let path = source.path();
            source.check_entry()?;
            ensure!(
                path != target,
                InvalidArgument,
                "concat: the src file {path} is the same with the target file {path}"
            );
            ensure!(
                seen.insert(path),
                InvalidArgument,
                "concat: at least two of the source files are the same"
            );
            Ok((source, file))
        });
        sources.collect()
    }

    fn set_content(&mut self, edit: &Edit, trail: ResolvedPath<'_>, file: File, xattrs: Xattrs) {
        self.update(trail, |inode| {
            inode.kind = Kind::File(file);
            inode.modified_ms = edit.unix_ms;
            inode.xattrs = xattrs;
        });
    }
}
