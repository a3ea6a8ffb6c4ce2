//! Named, read-only snapshots of a directory (GFS paper, 3.4). `versions.rs` implements the
//! copy-on-write. Chunks are append-only, so no data is ever copied.

use crate::command::{DONE, Done, Edit, Outcome};
use crate::error::{Result, ensure, error};
use crate::inode::{Directory, Inode, Kind, Usage};
use crate::resolve::{ResolvedPath, check_name};
use crate::schema;
use crate::state::Namespace;

const SNAPSHOTS_MAX: u64 = 65_536;

impl ResolvedPath<'_> {
    pub(crate) fn check_no_snapshots(&self) -> Result<()> {
        let count = Usage::of(self.target()).snapshots;
        let path = self.path();
        ensure!(
            count == 0,
            Snapshot,
            "The directory {path} cannot be deleted: it holds {count} snapshot(s)"
        );
        Ok(())
    }

    /// Returns the directory's id and attributes, after checking that the caller may manage its
    /// snapshots.
    fn snapshottable(&self) -> Result<(u64, Directory)> {
        let id = self.owned()?.id;
        let directory = self.directory()?;
        let path = self.path();
        ensure!(
            directory.snapshottable,
            Snapshot,
            "Directory is not a snapshottable directory: {path}"
        );
        Ok((id, directory))
    }
}

impl Namespace {
    pub(super) fn allow_snapshots(&mut self, trail: ResolvedPath<'_>, allowed: bool) -> Outcome {
        trail.caller.check_superuser(if allowed { "allowSnapshot" } else { "disallowSnapshot" })?;
        let directory = trail.directory()?;
        let path = trail.path();
        let unused = self.store.first(schema::snapshots(trail.existing()?.id)).is_none();
        ensure!(
            allowed || unused,
            Snapshot,
            "The directory {path} has snapshot(s). Delete them first."
        );
        self.set_directory(trail, Directory { snapshottable: allowed, ..directory });
        DONE
    }

    pub(super) fn create_snapshot(
        &mut self,
        edit: &Edit,
        trail: ResolvedPath<'_>,
        name: &str,
    ) -> Outcome {
        let (id, mut directory) = trail.snapshottable()?;
        self.check_snapshot_name(id, name, trail.path())?;
        let room = self.usage().snapshots < SNAPSHOTS_MAX;
        ensure!(room, Snapshot, "Failed to add snapshot: there are already {SNAPSHOTS_MAX}.");
        let kind = Kind::Directory(Directory { snapshottable: false, ..directory });
        let frozen = Inode { kind, modified_ms: edit.unix_ms, ..trail.existing()?.clone() };
        directory.usage.snapshots += 1;
        self.set_directory(trail, directory);
        self.store.put(&schema::snapshots(id).name(name), &(frozen, self.counters.epoch));
        self.pin(id);
        Ok(Done::Snapshot(edit.unix_ms))
    }

    pub(super) fn rename_snapshot(
        &mut self,
        trail: &ResolvedPath<'_>,
        old: &str,
        new: &str,
    ) -> Outcome {
        let (id, _) = trail.snapshottable()?;
        let path = trail.path();
        let key = schema::snapshots(id).name(old);
        let missing = || error!(Snapshot, "The snapshot {old} does not exist for directory {path}");
        let snapshot = self.store.get(&key).ok_or_else(missing)?;
        if old != new {
            self.check_snapshot_name(id, new, path)?;
            self.store.remove(&key);
            self.store.put(&schema::snapshots(id).name(new), &snapshot);
        }
        DONE
    }

    pub(super) fn delete_snapshot(&mut self, trail: ResolvedPath<'_>, name: &str) -> Outcome {
        let (id, mut directory) = trail.snapshottable()?;
        let path = trail.path();
        let (_, epoch) = self.store.take(&schema::snapshots(id).name(name)).ok_or_else(|| {
            error!(
                Snapshot,
                "Cannot delete snapshot {name} from path {path}: the snapshot does not exist."
            )
        })?;
        directory.usage.snapshots -= 1;
        self.set_directory(trail, directory);
        self.unpin(id, epoch);
        DONE
    }

    fn check_snapshot_name(&self, directory: u64, name: &str, path: &str) -> Result<()> {
        check_name(name, path, name)?;
        ensure!(
            self.store.get(&schema::snapshots(directory).name(name)).is_none(),
            Snapshot,
            "Failed to add snapshot: there is already a snapshot with the same name \"{name}\"."
        );
        Ok(())
    }
}
