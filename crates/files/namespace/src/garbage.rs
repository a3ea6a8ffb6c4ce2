//! Incremental garbage collection (GFS paper, 4.4). Deleting a tree or a snapshot only pushes a
//! task onto a stack. Each step frees one row, so no command blocks for long. Trees are traversed
//! depth first, so the stack stays small.

use crate::chunks::Place;
use crate::inode::{Inode, Kind};
use crate::schema::{self, Expunge, Garbage};
use crate::state::Namespace;

impl Namespace {
    /// Returns the wall-clock time at which the next `Collect` is due, or 0 if there is already
    /// garbage to collect.
    pub fn collect_due_ms(&self) -> Option<i64> {
        let waiting = self.store.count(&schema::garbage()) > 0;
        let expiries = [self.next_expiry(), self.next_draft_expiry(), self.next_lease_expiry()];
        let expiries = expiries.into_iter().flatten();
        // An undated note of dead bytes needs a `Collect` with a real time. Return 1, because 0 means that
        // the time is unknown.
        let undated = self.next_undated_chunk().map(|_| 1);
        let due = expiries.map(|(expires_ms, _)| expires_ms).chain(undated);
        if waiting { Some(0) } else { due.min() }
    }

    /// Frees the contents of an inode that is no longer in the tree or the trash.
    pub(crate) fn destroy(&mut self, inode: &Inode) {
        let Kind::File(file) = inode.kind else { return self.destroy_directory(inode.id) };
        if self.store.first(schema::writers(inode.id)).is_some() {
            self.discard(&Garbage::Writers(inode.id));
        }
        self.release_content(file);
    }

    fn destroy_directory(&mut self, id: u64) {
        let snapshot = self.store.first(schema::snapshots(id)).map(|row| row.name().to_owned());
        assert!(
            snapshot.is_none(),
            "Frozen snapshots: directory {id} must outlive its snapshot {snapshot:?}"
        );
        self.discard(&Garbage::Entries(id));
    }

    /// Runs up to `steps` steps of garbage collection. If `unix_ms` is given, this also frees
    /// expired trash, drafts and leases, and dates the notes of dead bytes.
    pub(crate) fn collect(&mut self, steps: usize, unix_ms: Option<i64>) {
        for _ in 0..steps {
            match self.pop_garbage() {
                Some(garbage) => _ = self.step(garbage),
                None if unix_ms.and_then(|now| self.expire_one(now)).is_some() => {}
                None if unix_ms.and_then(|now| self.expire_draft(now)).is_some() => {}
                None if unix_ms.and_then(|now| self.expire_lease(now)).is_some() => {}
                None if unix_ms.and_then(|now| self.date_dead_bytes(now)).is_some() => {}
                None => break,
            }
        }
    }

    fn pop_garbage(&mut self) -> Option<Garbage> {
        let top = self.store.count(&schema::garbage()).checked_sub(1)?;
        self.store.take(&schema::garbage().number(top))
    }

    /// Processes the task's next row, and pushes the remaining work back onto the stack. Returns
    /// `None` if the task had no rows left.
    fn step(&mut self, garbage: Garbage) -> Option<()> {
        match garbage {
            Garbage::Entries(directory) => self.free_entry(directory),
            Garbage::Extents(content) => self.free_extent(content),
            Garbage::Writers(file) => self.free_writer(file),
            Garbage::OldEntries { directory, start } => self.sweep_old_entry(directory, &start),
            Garbage::Trash(expunge) => self.sweep_trash(expunge),
        }
    }

    fn free_entry(&mut self, directory: u64) -> Option<()> {
        let (name, inode) = self.store.first(schema::entries(directory))?.into_named();
        self.discard(&Garbage::Entries(directory));
        self.preserve(directory, &name, &inode);
        self.set_entry(directory, &name, None);
        self.destroy(&inode);
        Some(())
    }

    fn free_extent(&mut self, content: u64) -> Option<()> {
        let shares = self.store.get(&schema::shares(content));
        assert!(
            shares.is_none(),
            "Shared content: content {content} must be unused to be freed, and has {shares:?} shares"
        );
        let (end, extent) =
            self.store.first(schema::extents(content)).map(|row| (row.key(), row.value()))?;
        self.remove_extent(Place { content, end }, extent);
        self.discard(&Garbage::Extents(content));
        Some(())
    }

    fn free_writer(&mut self, file: u64) -> Option<()> {
        let writer = self.store.first(schema::writers(file))?.key();
        self.store.remove(&schema::writers(file).number(writer));
        self.discard(&Garbage::Writers(file));
        Some(())
    }

    fn sweep_old_entry(&mut self, directory: u64, start: &[u8]) -> Option<()> {
        let row = self.store.scan(schema::old_entries(directory), start).next()?;
        let inode = row.value();
        let replaced = row.number_after_name();
        let key = schema::old_entries(directory).bytes(row.suffix());
        let start = after(row.suffix());
        drop(row);
        self.discard(&Garbage::OldEntries { directory, start });
        if !self.is_pinned(directory, inode.born..replaced) {
            self.store.remove(&key);
            match inode.kind {
                Kind::File(file) => self.release_content(file),
                Kind::Directory(_) => self.unpin(inode.id, replaced),
            }
        }
        Some(())
    }

    fn sweep_trash(&mut self, expunge: Expunge) -> Option<()> {
        let row = self.store.scan(schema::trash_below(&expunge.path), &expunge.start).next()?;
        let id = !row.number_after_name();
        let start = after(row.suffix());
        let selected = id <= expunge.id_max && expunge.user.iter().all(|user| *user == row.value());
        drop(row);
        self.discard(&Garbage::Trash(Expunge { start, ..expunge }));
        if selected { self.free_trash(id) } else { Some(()) }
    }

    /// The time and id of the trash entry that expires first.
    fn next_expiry(&self) -> Option<(i64, u64)> {
        Some(self.store.first(schema::expiries())?.key())
    }

    fn expire_one(&mut self, unix_ms: i64) -> Option<()> {
        let (_, id) = self.next_expiry().filter(|(expires_ms, _)| *expires_ms <= unix_ms)?;
        self.free_trash(id)
    }

    fn free_trash(&mut self, id: u64) -> Option<()> {
        let entry = self.take_from_trash(id)?;
        self.destroy(&entry.inode);
        Some(())
    }
}

fn after(suffix: &[u8]) -> Vec<u8> {
    [suffix, &[0]].concat()
}
