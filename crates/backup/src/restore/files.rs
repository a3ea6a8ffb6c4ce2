//! Sends the contents of files from a repository to a running cluster. Each pass compares the backup
//! with the cluster's namespace and sends what is missing, so a restore resumes anywhere.

use quorate_namespace::objects::is_bucket_name;
use quorate_namespace::{CallId, Change, ChunkId, Namespace, RenameMode};
use quorate_s3::{Paused, pause_bucket, pause_rules_for};

use super::privacy::Privacy;
use super::sending::{Batch, Damaged, EXTENTS_PER_EDIT, Write};
use super::{RestoreError, RestoreEvent, Restored, Restorer, failed};
use crate::shell::random_u64;
use crate::{FILES, Fault, Index, files_lacking, joined, lock};

fn left_out(path: String) -> String {
    format!("{path}: the repository lacks some of its bytes")
}

impl Restorer<'_> {
    /// Fills the files of a cluster that was created from this backup.
    pub fn refill(&self) -> Result<Restored, RestoreError> {
        let damaged = Damaged::default();
        let mut before = None;
        let mut sent = 0;
        while self.manifest.part(FILES).is_some() {
            let live = self.live_namespace()?;
            let index = self.index(&damaged)?;
            let first_new = self.check_origin(&live)?;
            let chunks = || live.chunks_from(ChunkId(0)).take_while(|(id, _)| *id < first_new);
            let missing: u64 = chunks().map(|(_, chunk)| chunk.live_bytes).sum();
            let state = Some((missing, lock(&damaged).len()));
            if missing == 0 {
                break;
            } else if std::mem::replace(&mut before, state) == state {
                drop(live);
                let saved = self.saved_namespace()?;
                let left_out = files_lacking(&saved, &index).map(left_out).collect();
                return Ok(Restored { count: sent, left_out, ..Restored::default() });
            }
            let mut batch = Batch::default();
            for (id, chunk) in chunks() {
                let mut extents = live.live_extents(id, 0).peekable();
                while extents.peek().is_some() {
                    let some = Vec::from_iter(extents.by_ref().take(EXTENTS_PER_EDIT));
                    let moves = some.len();
                    let ranges = joined(some.into_iter()).into_iter();
                    let content = Vec::from_iter(ranges.flat_map(|it| index.find(it).flatten()));
                    let ranges = joined(content.iter().map(|stored| stored.range));
                    let write = self.write("/", Change::Refill { ranges, extents: Vec::new() });
                    let write = Write { replication: chunk.replication, content, moves, ..write };
                    if let Some(full) = batch.add(0, write) {
                        sent += self.send_refills(&full, &damaged)?;
                    }
                }
            }
            sent += self.send_refills(&batch, &damaged)?;
        }
        Ok(Restored { count: sent, ..Restored::default() })
    }

    fn check_origin(&self, live: &Namespace) -> Result<ChunkId, RestoreError> {
        let (cause, help) = match live.origin() {
            Some((backup, first_new)) if backup == self.manifest.id => return Ok(first_new),
            Some((other, _)) => (
                format!("the cluster was created from backup {other:016x}"),
                "name that one in --backup",
            ),
            None => (
                "the cluster was not created from this backup".into(),
                "check --cluster, or restore a part with --path",
            ),
        };
        Err(RestoreError::Refused { what: "finish the restore".into(), cause, help })
    }

    /// Builds a subtree in a private directory, and then moves it to its place.
    pub fn restore_path(&self, from: &str, to: &str) -> Result<Restored, RestoreError> {
        let saved = self.saved_namespace()?;
        let entries = || {
            saved.subtree(&format!("{from}/")).map_err(|_| RestoreError::NotInBackup(from.into()))
        };
        // The staging directory's name includes the destination, because staged files get the permissions
        // that suit that destination, and must not be reused for another.
        let paths = if from == to { from.into() } else { format!("{from}:{to}") };
        let staging = format!(
            "/.restoring-{}-{:08x}",
            self.manifest.name(),
            crc32c::crc32c(paths.as_bytes())
        );
        let top = format!("{staging}/top");
        let damaged = Damaged::default();
        let mut paused_around = Vec::new();
        let mut report = loop {
            let entries = entries()?;
            let live = self.live_namespace()?;
            let index = self.index(&damaged)?;
            check_destination(&live, to)?;
            let mut privacy = Privacy::check(&saved, &live, from, to)?;
            paused_around.extend(self.pause_rules_around(&live, to)?);
            let resumes = live.subtree(&top).is_ok();
            let staged = resumes.then_some(live);
            let mut report = Restored::default();
            let mut count = 0;
            let known = lock(&damaged).len();
            let private = self.write(&staging, Change::MakeDirectory { mode: 0o700.into() });
            self.send_all(&[private], &damaged)?;
            let mut batch = Batch::default();
            for (rest, mut inode) in entries {
                report.paused.extend(pause_bucket(&format!("{to}{rest}"), &mut inode));
                let file = inode.file();
                let extents = file.into_iter().flat_map(|file| saved.extents(file, 0..file.length));
                let Ok(content) = extents.flat_map(|it| index.find(it)).collect() else {
                    report.left_out.push(left_out(format!("{from}{rest}")));
                    continue;
                };
                match privacy.protect(&rest, &mut inode) {
                    Err(error) if file.is_some() => {
                        report.left_out.push(format!("{from}{rest}: {error}"));
                        continue;
                    }
                    // A malformed directory is sent anyway, and the cluster then refuses it.
                    _ => count += 1,
                }
                let path = format!("{top}{rest}");
                if staged.as_ref().is_none_or(|live| live.subtree(&path).is_err()) {
                    let round = if file.is_some() { usize::MAX } else { rest.matches('/').count() };
                    let write = self
                        .write(&path, Change::Import { inode: inode.into(), extents: Vec::new() });
                    let replication = file.map_or(1, |file| file.replication);
                    if let Some(full) = batch.add(round, Write { replication, content, ..write }) {
                        self.send_imports(full, &damaged)?;
                    }
                }
            }
            self.send_imports(batch, &damaged)?;
            if lock(&damaged).len() == known {
                self.publish(&staging, (count > 0).then_some(&top), to)?;
                privacy.announce(self.announce);
                break Restored { count, ..report };
            }
        };
        (self.announce)(RestoreEvent::Paused(&report.paused));
        report.paused.extend(paused_around);
        if entries()?.next().is_some_and(|(_, inode)| inode.usage().snapshots > 0)
            && !from.contains("/.snapshot/")
        {
            (self.announce)(RestoreEvent::SnapshotsLeftOut);
        }
        Ok(report)
    }

    /// Pauses the running cluster's lifecycle rules that could delete the objects restored to a path. The
    /// operator is told at once, because the restore may still fail.
    fn pause_rules_around(
        &self,
        live: &Namespace,
        to: &str,
    ) -> Result<Option<Paused>, RestoreError> {
        let Some((change, rules)) = pause_rules_for(live, to) else { return Ok(None) };
        let write = self.write(&rules.path, Change::Object(change.into()));
        self.send_all(&[write], &Damaged::default())?;
        (self.announce)(RestoreEvent::Paused(std::slice::from_ref(&rules)));
        Ok(Some(rules))
    }

    fn publish(&self, staging: &str, top: Option<&String>, to: &str) -> Result<(), RestoreError> {
        let rename = top.map(|top| {
            self.write(top, Change::Rename { destination: to.into(), mode: RenameMode::Exact })
        });
        let delete = self.write(staging, Change::Delete { recursive: false, keep_ms: 0 });
        for mut write in rename.into_iter().chain([delete]) {
            let client = random_u64(self.repository.shell()).map_err(RestoreError::NoRandomness)?;
            write.edit.id = Some(CallId { client, sequence: 1 });
            self.send_all(&[write], &Damaged::default())?;
        }
        Ok(())
    }

    fn index(&self, damaged: &Damaged) -> Result<Index, RestoreError> {
        let damaged = lock(damaged).clone();
        let index = self.repository.index_of(self.manifest, &|piece| !damaged.contains(piece));
        index.map_err(Fault::Unreadable).map_err(failed("read the list of ranges"))
    }

    fn live_namespace(&self) -> Result<Namespace, RestoreError> {
        self.cluster.namespace().map_err(failed("list the cluster's files"))
    }

    fn saved_namespace(&self) -> Result<Namespace, RestoreError> {
        self.repository.namespace_of(self.manifest).map_err(failed("load the namespace"))
    }

    fn write(&self, path: &str, change: Change) -> Write {
        Write::new(path, change, self.repository.shell().unix_ms().cast_signed())
    }

    fn send_refills(&self, batch: &Batch, damaged: &Damaged) -> Result<u64, RestoreError> {
        batch.rounds.values().map(|writes| self.send_all(writes, damaged)).sum()
    }

    fn send_imports(&self, batch: Batch, damaged: &Damaged) -> Result<(), RestoreError> {
        for mut writes in batch.rounds.into_values() {
            // Small files that share a piece go into the same request.
            writes.sort_by_key(|write| write.content.first().map(|it| (it.piece, it.offset)));
            self.send_all(&writes, damaged)?;
        }
        Ok(())
    }
}

fn check_destination(live: &Namespace, to: &str) -> Result<(), RestoreError> {
    let find = |path: &str| live.subtree(&format!("{path}/")).ok()?.next();
    let parent = to.rsplit_once('/').unwrap_or_default().0;
    let bucket = to.split('/').nth(1).filter(|name| is_bucket_name(name));
    let is_versioned =
        bucket.and_then(|name| find(&format!("/{name}"))).is_some_and(|it| it.1.has_versioning());
    let (cause, help) = match (find(to), find(parent)) {
        _ if is_versioned => (
            "only S3 can change a bucket with versioning",
            "restore to a new bucket with --as, and copy from there; or use `quorate fs rewind`",
        ),
        (None, Some((_, inode))) if inode.is_directory() && !to.contains("/.snapshot/") => {
            return Ok(());
        }
        (Some(_), _) => ("it exists", "choose another path with --as, or move it away first"),
        (None, _) => (
            "its parent is not a writable directory",
            "restore the parent, or choose another path with --as",
        ),
    };
    let to = if to.is_empty() { "/" } else { to };
    Err(RestoreError::Refused { what: format!("restore to {to}"), cause: cause.into(), help })
}
