//! Adds a backup to a repository.

use std::collections::BTreeSet;
use std::io::{self, Read};
use std::sync::Mutex;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::time::Duration;

use quorate_contracts::WireFormat;
use quorate_namespace::Namespace;

use super::listing::{complete_key, manifest_keys};
use super::pieces::piece_key;
use super::sealing::Format;
use super::sharing::RUNNING;
use super::{
    BACKUPS, JOURNALS, Journal, Manifest, PIECE_BYTES, Part, PieceId, Pieces, Repository, key_of,
};
use crate::Fault::{Unreadable, Unwritable};
use crate::{FILES, Fault, PartWriter, StoreKind, lock};

const ANNOUNCE_EVERY: Duration = Duration::from_secs(60);

/// A backup that is being added.
pub struct NewBackup<'a> {
    pub(crate) repository: &'a Repository,
    /// The maximum number of ranges in the manifest, and in memory at once.
    pub ranges_per_list: usize,
    /// Whether the backup goes on if the repository is in a bucket of the cluster that is saved.
    pub may_be_inside_cluster: bool,
    id: u64,
    /// The pieces that need not be written.
    present: Mutex<BTreeSet<PieceId>>,
    /// The pieces that were marked as damaged at the start.
    marked: BTreeSet<PieceId>,
    is_inside_cluster: AtomicBool,
    announced_at: Mutex<Duration>,
    rate: Option<u64>,
    /// The time at which the rate limit has caught up with the bytes read so far.
    allowed_at: Mutex<Duration>,
    read: AtomicU64,
    added: AtomicU64,
}

impl Repository {
    /// Begins a backup that takes at most `rate` bytes a second. This needs [`super::Access::Add`].
    pub fn begin(&self, id: u64, rate: Option<u64>) -> Result<NewBackup<'_>, Fault> {
        let now = self.shell.now();
        self.announce(id).map_err(Unwritable)?;
        let endangered = self.keys_in_any_notice().map_err(Unreadable)?;
        let pieces = self.pieces().map_err(Unreadable)?;
        let mut present = outside(&pieces, &endangered);
        present.retain(|id| !pieces.marked.contains(id));
        Ok(NewBackup {
            repository: self,
            ranges_per_list: super::ranges::RANGES_PER_LIST,
            may_be_inside_cluster: false,
            id,
            present: present.into(),
            marked: pieces.marked,
            is_inside_cluster: false.into(),
            announced_at: now.into(),
            rate,
            allowed_at: now.into(),
            read: 0.into(),
            added: 0.into(),
        })
    }

    fn announce(&self, id: u64) -> io::Result<()> {
        match self.format {
            Format::Directory => Ok(()),
            Format::Bucket => self.store.put(&key_of(RUNNING, id), &[]),
        }
    }

    fn usable_pieces(&self, condemned: &BTreeSet<String>) -> Result<BTreeSet<PieceId>, Fault> {
        Ok(outside(&self.pieces().map_err(Unreadable)?, condemned))
    }
}

/// The pieces that have at least one copy whose key is not in `keys`.
fn outside(pieces: &Pieces, keys: &BTreeSet<String>) -> BTreeSet<PieceId> {
    pieces.objects().filter(|it| !keys.contains(&it.key())).map(|it| it.id).collect()
}

impl NewBackup<'_> {
    /// The bytes that were taken from the cluster.
    pub fn read_bytes(&self) -> u64 {
        self.read.load(Relaxed)
    }

    /// Whether the repository has turned out to be in a bucket of the cluster that is saved.
    pub fn is_inside_cluster(&self) -> bool {
        self.is_inside_cluster.load(Relaxed)
    }

    /// Detects whether the repository is inside the cluster that is being backed up. It looks for this
    /// backup's announcement among the cluster's files, which works even if a proxy hides the S3 server's
    /// address.
    pub(crate) fn check_not_inside_cluster(&self, names: &Namespace) -> Result<(), Fault> {
        if let Some(place) = self.repository.address().strip_prefix("s3://") {
            let path = format!("/{place}/{}", key_of(RUNNING, self.id));
            self.is_inside_cluster.store(names.subtree(&path).is_ok(), Relaxed);
        }
        if self.is_inside_cluster() && !self.may_be_inside_cluster {
            return Err(Fault::InsideCluster);
        }
        Ok(())
    }

    pub(crate) fn has(&self, piece: &PieceId) -> bool {
        lock(&self.present).contains(piece)
    }

    /// Stores a piece of the cluster's data, and waits as the rate limit demands.
    pub(crate) fn add(&self, bytes: Vec<u8>) -> Result<PieceId, Fault> {
        let length = bytes.len() as u64;
        let id = self.store_piece(bytes)?;
        self.read.fetch_add(length, Relaxed);
        self.pace(length);
        Ok(id)
    }

    /// Stores a piece, unless the repository already has it.
    pub(super) fn store_piece(&self, bytes: Vec<u8>) -> Result<PieceId, Fault> {
        let id = self.repository.keys.hash(&bytes);
        self.keep_announced().map_err(Unwritable)?;
        if !self.has(&id) {
            self.write_piece(id, bytes).map_err(Unwritable)?;
        }
        Ok(id)
    }

    fn write_piece(&self, id: PieceId, bytes: Vec<u8>) -> io::Result<()> {
        let writer = (self.repository.format == Format::Bucket).then_some(self.id);
        let file = self.repository.seal(bytes)?;
        self.repository.store.put(&piece_key(&id, writer), &file)?;
        if lock(&self.present).insert(id) {
            self.added.fetch_add(file.len() as u64, Relaxed);
        }
        Ok(())
    }

    fn keep_announced(&self) -> io::Result<()> {
        let now = self.repository.shell.now();
        if now < *lock(&self.announced_at) + ANNOUNCE_EVERY {
            return Ok(());
        }
        *lock(&self.announced_at) = now;
        self.repository.announce(self.id)
    }

    fn pace(&self, length: u64) {
        let Some(rate) = self.rate else { return };
        let mut allowed_at = lock(&self.allowed_at);
        let now = self.repository.shell.now();
        *allowed_at = now.max(*allowed_at + Duration::from_secs_f64(length as f64 / rate as f64));
        self.repository.shell.sleep(*allowed_at - now);
    }

    /// The interval between journal writes. It is longer in a bucket, where each journal costs later commands
    /// a slow request.
    pub(crate) fn journal_period(&self) -> Duration {
        Duration::from_secs(if self.repository.format == Format::Bucket { 5 } else { 1 })
    }

    pub(crate) fn add_journal(&self, journal: &Journal) -> io::Result<()> {
        let key = self.repository.new_key(JOURNALS)?;
        self.repository.store.put(&key, &self.repository.seal(journal.encoded())?)
    }

    /// Diagnoses a backup that cannot read back its own namespace. Either a prune has removed its pieces, or
    /// it has reused damaged ones. Damaged pieces are marked, because every later attempt would otherwise
    /// reuse them and fail too.
    pub(crate) fn explain(&self, fault: Fault, manifest: &Manifest) -> Fault {
        let is_missing = matches!(fault, Unreadable(_)) && self.repository.format == Format::Bucket;
        let usable = || self.repository.usable_pieces(&self.repository.condemned().ok()?).ok();
        let is_overtaken = is_missing
            && usable().is_some_and(|all| manifest.pieces().any(|it| !all.contains(&it)));
        if is_overtaken {
            return Fault::Overtaken;
        }
        if let (Unreadable(_), Some(part)) = (&fault, manifest.part(FILES)) {
            _ = self.repository.mark_unreadable(&part.pieces);
        }
        fault
    }

    /// Writes the manifest, and makes the backup appear in the repository's list.
    pub fn commit(&self, manifest: &mut Manifest) -> Result<(), Fault> {
        manifest.added = self.added.load(Relaxed);
        let file = self.repository.seal(manifest.encoded()).map_err(Unwritable)?;
        match self.repository.store.kind() {
            StoreKind::Directory(directory) => {
                directory.sync_pieces().map_err(Unwritable)?;
                directory.put_twice(&key_of(BACKUPS, self.id), &file).map_err(Unwritable)?;
            }
            StoreKind::Bucket(_) => self.commit_in_bucket(manifest, &file)?,
        }
        let mut stored_again = self.marked.iter().filter(|id| self.has(id));
        _ = stored_again.try_for_each(|id| self.repository.unmark(id)); // otherwise `verify` does it
        _ = self.remove_journals();
        Ok(())
    }

    fn commit_in_bucket(&self, manifest: &Manifest, file: &[u8]) -> Result<(), Fault> {
        let store = &self.repository.store;
        self.keep_announced().map_err(Unwritable)?;
        manifest_keys(self.id)
            .iter()
            .try_for_each(|key| store.put(key, file))
            .map_err(Unwritable)?;
        self.check_whole(manifest)?;
        store.put(&complete_key(self.id), &[]).map_err(Unwritable)?;
        let settled = self.repository.settled_backups().map_err(Unreadable)?;
        if settled.contains(&self.id) {
            return Ok(());
        }
        let is_listed = self.repository.backup_ids().map_err(Unreadable)?.contains(&self.id);
        Err(if is_listed { Fault::Overtaken } else { Fault::AlreadyPruned })
    }

    /// Checks that the backup is intact. A concurrent prune that did not see the manifest must not have
    /// deleted any of its objects, and must not have announced their deletion.
    fn check_whole(&self, manifest: &Manifest) -> Result<(), Fault> {
        let condemned = self.repository.condemned().map_err(Unreadable)?;
        let usable = self.repository.usable_pieces(&condemned)?;
        let folders = self.repository.folders().map_err(Unreadable)?;
        let is_whole = manifest.pieces().all(|piece| usable.contains(&piece))
            && manifest_keys(self.id).iter().all(|key| !condemned.contains(key))
            && folders.get(&self.id).is_some_and(|it| it.copies == super::COPIES.len());
        if is_whole { Ok(()) } else { Err(Fault::Overtaken) }
    }

    /// Removes all journals. They only save time, so removing those of another backup does no harm.
    fn remove_journals(&self) -> io::Result<()> {
        let store = &self.repository.store;
        store.list(JOURNALS)?.iter().try_for_each(|it| store.delete(&it.key))
    }

    /// Tells prunes that the backup has ended, whether it has succeeded or not.
    pub fn end(self) {
        if self.repository.format == Format::Bucket {
            _ = self.repository.store.delete(&key_of(RUNNING, self.id)); // otherwise it expires
        }
    }
}

impl PartWriter for NewBackup<'_> {
    fn write_part(&self, name: &str, body: &mut dyn Read) -> Result<Part, Fault> {
        let mut part = Part { name: name.into(), ..Part::default() };
        loop {
            let mut piece = Vec::new();
            match body.take(PIECE_BYTES.into()).read_to_end(&mut piece).map_err(Fault::of_reply)? {
                0 => return Ok(part),
                length => part.bytes += length as u64,
            }
            part.pieces.push(self.add(piece)?);
        }
    }
}
