//! A restored namespace refers to chunks that no server has. *Refilling* points its extents at new
//! copies of their bytes, so snapshots, the trash and shared extents all stay as they were.
//! *Importing* adds a single file or directory of a backup to any namespace.

use crate::command::{Command, DONE, Edit, Outcome};
use crate::edits::check_replication;
use crate::error::ensure;
use crate::extent::{ChunkId, Extent};
use crate::inode::{Directory, Inode, Kind};
use crate::objects::{is_hidden, keep_etag};
use crate::resolve::ResolvedPath;
use crate::schema;
use crate::state::Namespace;

impl Namespace {
    /// Prepares the snapshot of a backup for a new cluster.
    pub fn reset_for_new_cluster(&mut self, backup: u64) {
        while self.expire_lease(i64::MAX).is_some() {}
        self.restart_coding();
        let chunks = self.chunks_from(ChunkId(0)).map(|(id, _)| id).collect();
        self.store.put(&schema::origin(), &(backup, self.next_chunk_id()));
        for command in [Command::Seal { chunks }, Command::SkipIds] {
            self.execute(&command).expect("these commands cannot fail");
        }
    }

    /// The backup that this namespace was restored from, and the first chunk id that the backup does not
    /// contain.
    pub fn origin(&self) -> Option<(u64, ChunkId)> {
        self.store.get(&schema::origin())
    }

    pub(crate) fn refill(&mut self, edit: &Edit, ranges: &[Extent], copy: &[Extent]) -> Outcome {
        edit.caller.check_superuser("restore")?;
        self.check_open(copy)?;
        let (_, first_new) = self.origin().unwrap_or_default();
        let fits = ranges.iter().all(|range| range.chunk < first_new)
            && Extent::total(ranges) == Extent::total(copy);
        ensure!(fits, InvalidArgument, "The bytes do not belong to the restored backup");
        self.point_at(ranges, copy);
        DONE
    }

    /// Names are not checked, because S3 stores some that no other edit can create.
    pub(crate) fn import(
        &mut self,
        trail: ResolvedPath<'_>,
        saved: &Inode,
        extents: &[Extent],
    ) -> Outcome {
        trail.caller.check_superuser("restore")?;
        trail.check_parent_exists()?;
        let (parent, path) = trail.parent()?;
        ensure!(parent.is_directory(), NotDirectory, "{path} (is not a directory)");
        if trail.target().is_some() {
            return DONE;
        }
        trail.check_unversioned()?;
        let is_misplaced = is_hidden(trail.last().name) && !saved.is_directory();
        ensure!(!is_misplaced, InvalidArgument, "{} must be a directory", trail.path());
        self.reserve_sequence(saved)?;
        let mut inode = saved.clone();
        let parent_modified_ms = parent.modified_ms;
        keep_etag(&mut inode)?;
        inode.kind = match saved.kind {
            Kind::File(file) => {
                check_replication(file.replication, trail.path())?;
                let is_whole = file.length == Extent::total(extents);
                ensure!(is_whole, InvalidArgument, "{} needs {} bytes", trail.path(), file.length);
                self.check_open(extents)?;
                Kind::File(self.new_content(file, extents))
            }
            Kind::Directory(directory) => {
                let usage = Kind::empty_directory().usage();
                Kind::Directory(Directory { children: 0, usage, ..directory })
            }
        };
        inode.id = self.new_id();
        self.write(trail, Some(inode), parent_modified_ms);
        DONE
    }
}
