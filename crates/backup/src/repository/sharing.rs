//! Removes pieces from a bucket, where other commands may run, stall or crash at any moment.
//!
//! Each side first writes what it intends, and then reads what the other side intends:
//!
//! - A prune writes a *notice* with the keys that it may delete. It then reads every manifest,
//!   listed or not, and spares their pieces. It removes the notice after its last deletion.
//! - A backup writes its manifest. It then reads the notices, and after them the list of pieces. It
//!   lists itself only if each of its pieces has an object that no notice names.
//!
//! So the prune sees the manifest, or the backup sees the notice or its effect. A piece's key has the id of
//! the backup that wrote it, so a late deletion cannot hit a later copy. The manifest of a crashed backup is
//! removed by the same protocol. There, the backup's intent is the object that lists it.
//!
//! Running backups also announce themselves, and avoid the keys in all notices. A notice counts for the rules
//! above only once it is *final*, which it becomes if no backup is announced after it was written.
//! Announcements only keep backups from failing. Safety does not depend on them, so wrongly assuming that a
//! backup has crashed damages nothing.

use std::collections::BTreeSet;
use std::io::{self, ErrorKind};

use quorate_contracts::{Fixed, WireFormat};

use super::listing::manifest_keys;
use super::sealing::{Format, damaged};
use super::{Pieces, Repository, read};
use crate::Fault::{Unreadable, Unwritable};
use crate::{Fault, ObjectInfo, StoreKind};

pub(super) const RUNNING: &str = "running";
const NOTICES: &str = "notices";
/// The suffix of the empty object that makes a notice final.
const FINAL: &str = ".final";
/// A backup's announcement expires after this time. It is long because a backup may wait 10 minutes for a
/// snapshot, and does not renew its announcement meanwhile.
const RUNNING_FOR_MS: u64 = 30 * 60_000;
/// How long the notice of a crashed prune is kept at least. Only a write that stalled for this long could
/// still recreate a key that the notice names.
const NOTICE_KEPT_FOR_MS: u64 = 7 * 86_400_000;

impl Repository {
    fn age_ms(&self, object: &ObjectInfo) -> u64 {
        match self.store.kind() {
            StoreKind::Bucket(bucket) => bucket.now_ms().saturating_sub(object.modified_ms),
            StoreKind::Directory(_) => u64::MAX,
        }
    }

    fn objects_in(&self, folder: &str) -> io::Result<Vec<ObjectInfo>> {
        let all = if self.format == Format::Bucket { self.store.list(folder)? } else { Vec::new() };
        Ok(all.into_iter().filter(|it| !it.key.ends_with('/')).collect())
    }

    pub(crate) fn is_backup_running(&self) -> io::Result<bool> {
        Ok(self.objects_in(RUNNING)?.iter().any(|it| self.age_ms(it) < RUNNING_FOR_MS))
    }

    /// The keys in final notices, which some prune may delete.
    pub(super) fn condemned(&self) -> io::Result<BTreeSet<String>> {
        self.keys_in(self.objects_in(NOTICES)?.iter().filter_map(|it| it.key.strip_suffix(FINAL)))
    }

    /// The keys in all notices, which a new backup avoids.
    pub(super) fn keys_in_any_notice(&self) -> io::Result<BTreeSet<String>> {
        self.keys_in(self.notices()?.iter().map(|it| it.key.as_str()))
    }

    fn notices(&self) -> io::Result<Vec<ObjectInfo>> {
        Ok(self.objects_in(NOTICES)?.into_iter().filter(|it| !it.key.ends_with(FINAL)).collect())
    }

    fn keys_in<'a>(&self, notices: impl Iterator<Item = &'a str>) -> io::Result<BTreeSet<String>> {
        let mut keys = BTreeSet::new();
        for notice in notices {
            keys.extend(self.notice(notice)?);
        }
        Ok(keys)
    }

    fn remove_notice(&self, notice: &str) -> io::Result<()> {
        self.store.delete(&format!("{notice}{FINAL}"))?;
        self.store.delete(notice)
    }

    fn notice(&self, key: &str) -> io::Result<Vec<String>> {
        let parse = |file: Vec<u8>| {
            WireFormat::<Fixed>::from_slice(&self.keys.unseal(file)?).map_err(|_| damaged())
        };
        match read(&*self.store, key, &parse) {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(Vec::new()),
            keys => keys,
        }
    }

    /// Deletes those of these pieces that no backup needs by now, and returns their size. Returns
    /// `None` if a backup seems to be running.
    pub(crate) fn sweep(&self, unused: Pieces) -> Result<Option<u64>, Fault> {
        if self.format == Format::Directory {
            return self.delete_pieces(&unused).map(Some);
        }
        let unlisted = self.unlisted().map_err(Unreadable)?;
        if self.is_backup_running().map_err(Unreadable)? {
            return Ok(None);
        }
        let notice = self.give_notice(&unlisted, &unused).map_err(Unwritable)?;
        // Check again, because a backup that started after the first check may have missed the notice.
        let is_running = self.is_backup_running().map_err(Unreadable)?;
        let freed =
            (!is_running).then(|| self.carry_out(&notice, &unlisted, unused)).transpose()?;
        self.remove_notice(&notice).map_err(Unwritable)?;
        self.remove_crash_leftovers().map_err(Unwritable)?;
        Ok(freed)
    }

    /// The manifests of backups that have not finished, or that a prune has begun to remove.
    fn unlisted(&self) -> io::Result<Vec<u64>> {
        Ok(self.folders()?.into_iter().filter(|(_, it)| !it.is_listed).map(|(id, _)| id).collect())
    }

    fn give_notice(&self, unlisted: &[u64], unused: &Pieces) -> io::Result<String> {
        let manifests = unlisted.iter().flat_map(|id| manifest_keys(*id));
        let keys = Vec::from_iter(manifests.chain(unused.objects().map(|it| it.key())));
        let notice = self.new_key(NOTICES)?;
        self.store.put(&notice, &self.seal(WireFormat::<Fixed>::encoded(&keys))?)?;
        Ok(notice)
    }

    fn carry_out(&self, notice: &str, unlisted: &[u64], mut unused: Pieces) -> Result<u64, Fault> {
        self.store.put(&format!("{notice}{FINAL}"), &[]).map_err(Unwritable)?;
        let still_unlisted = self.unlisted().map_err(Unreadable)?;
        let abandoned = unlisted.iter().filter(|id| still_unlisted.contains(id));
        let mut manifests = abandoned.flat_map(|id| manifest_keys(*id));
        manifests.try_for_each(|key| self.store.delete(&key)).map_err(Unwritable)?;
        let backups = Vec::from_iter(self.folders().map_err(Unreadable)?.into_keys());
        self.spare_pieces_of(&backups, &mut unused).map_err(Unreadable)?;
        self.delete_pieces(&unused)
    }

    fn delete_pieces(&self, pieces: &Pieces) -> Result<u64, Fault> {
        let objects = Vec::from_iter(pieces.objects());
        let sizes = Vec::from_iter(objects.iter().map(|it| it.bytes));
        let delete = |at: usize| self.store.delete(&objects[at].key()).map_err(Unwritable);
        self.shell.for_each_piece(&sizes, &delete).map(|()| pieces.bytes())
    }

    /// Removes the announcements and notices of commands that have crashed.
    fn remove_crash_leftovers(&self) -> io::Result<()> {
        for it in self.objects_in(RUNNING)?.iter().filter(|it| self.age_ms(it) >= RUNNING_FOR_MS) {
            self.store.delete(&it.key)?;
        }
        for notice in self.notices()? {
            if self.age_ms(&notice) >= NOTICE_KEPT_FOR_MS && self.is_carried_out(&notice.key)? {
                self.remove_notice(&notice.key)?;
            }
        }
        Ok(())
    }

    /// Whether all objects that a notice names are gone. The prune that wrote it can then do no harm if it
    /// resumes.
    fn is_carried_out(&self, notice: &str) -> io::Result<bool> {
        let keys = BTreeSet::from_iter(self.notice(notice)?);
        let pieces = self.pieces()?;
        let manifests = self.folders()?.into_keys().flat_map(manifest_keys);
        let mut present = manifests.chain(pieces.objects().map(|it| it.key()));
        Ok(!present.any(|key| keys.contains(&key)))
    }
}
