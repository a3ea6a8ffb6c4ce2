//! Sends the contents of files from a repository to a running cluster. Each pass compares the backup
//! with the cluster's namespace and sends what is missing, so a restore resumes anywhere.

use std::cell::{Cell, OnceCell};
use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, BufReader};
use std::sync::Mutex;

use quorate_backup::{StoreError, files_lacking, joined};
use quorate_cli::data_dir::random_id;
use quorate_cli::failure::{Failure, Kind, print_message};
use quorate_cli::terminal::Progress;
use quorate_files_service::{LoadError, load_snapshot};
use quorate_http1::{Connection, Head};
use quorate_namespace::objects::is_bucket_name;
use quorate_namespace::{
    CallId, Caller, Change, ChunkId, Edit, Extent, Inode, Namespace, RenameMode,
};
use quorate_runtime::os::unix_ms;
use quorate_runtime::threads::sync::lock;
use quorate_s3::{Paused, pause_bucket, pause_rules_for};

use super::nodes::{RequestError, successful};
use super::options::unreadable;
use super::privacy::Privacy;
use super::restore::{Report, Restoring, not_in_backup};
use super::saved::{namespace_of, not_loaded};
use super::waiting::{self, TIMEOUT, request_snapshot};
use super::{FILES, paused};
use crate::repository::{Index, PieceId, Stored, THREADS};

/// The most extents that one edit moves, unless files share them.
const EXTENTS_PER_EDIT: usize = 4_096;
const EDITS_PER_REQUEST: usize = 128;
const BYTES_PER_REQUEST: u64 = 16 << 20;
/// Tiny files take the masters far longer than their bytes suggest, and a request must not time out.
const MOVES_PER_REQUEST: usize = 4 * EXTENTS_PER_EDIT;
/// The memory for writes that wait to be sent.
const BATCH_BYTES: usize = 48 << 20;

/// An edit, and the bytes that it commits.
struct Write {
    edit: Edit,
    replication: u16,
    content: Vec<Stored>,
    /// The number of extents that the edit moves.
    moves: usize,
}

impl Write {
    fn new(path: &str, change: Change) -> Self {
        let unix_ms = unix_ms().cast_signed();
        let caller = Caller::superuser("hdfs");
        let edit = Edit { id: None, unix_ms, caller, path: path.into(), change };
        Self { edit, replication: 1, content: Vec::new(), moves: 0 }
    }

    fn length(&self) -> u64 {
        self.content.iter().map(|stored| u64::from(stored.range.length)).sum()
    }

    fn head(&self) -> Vec<u8> {
        let edit = self.edit.to_versioned();
        let size = (edit.len() as u32).to_be_bytes();
        [&size[..], &self.replication.to_be_bytes(), &self.length().to_be_bytes(), &edit].concat()
    }
}

/// Writes that wait to be sent, by round. A write depends only on earlier rounds and batches.
#[derive(Default)]
struct Batch {
    rounds: BTreeMap<usize, Vec<Write>>,
    bytes: usize,
}

impl Batch {
    /// Adds a write, and gives up all of them once they take too much memory.
    fn add(&mut self, round: usize, write: Write) -> Option<Self> {
        self.bytes += size_of::<(Write, Inode)>() + write.head().len();
        self.bytes += write.content.capacity() * size_of::<Stored>();
        self.rounds.entry(round).or_default().push(write);
        (self.bytes >= BATCH_BYTES).then(|| std::mem::take(self))
    }
}

/// Divides writes among requests, each with the size of its contents.
fn requests(mut writes: &[Write]) -> Vec<(&[Write], u64)> {
    let mut requests = Vec::new();
    while !writes.is_empty() {
        let mut count = 0;
        let mut bytes = 0;
        let mut moves = 0;
        while count < writes.len().min(EDITS_PER_REQUEST)
            && bytes < BYTES_PER_REQUEST
            && moves < MOVES_PER_REQUEST
        {
            bytes += writes[count].length();
            moves += writes[count].moves;
            count += 1;
        }
        requests.push((&writes[..count], bytes));
        writes = &writes[count..];
    }
    requests
}

/// The pieces that could not be read.
type Damaged = Mutex<BTreeSet<PieceId>>;

fn left_out(path: String) -> String {
    format!("{path}: the repository lacks some of its bytes")
}

impl Restoring {
    /// Fills the files of a cluster that was created from this backup.
    pub(super) fn refill(&self) -> Result<Report, Failure> {
        let damaged = Damaged::default();
        let mut before = None;
        let mut sent = 0;
        while self.manifest.part(FILES).is_some() {
            let live = self.live_namespace()?;
            let index = self.index(&damaged);
            let first_new = self.check_origin(&live)?;
            let chunks = || live.chunks_from(ChunkId(0)).take_while(|(id, _)| *id < first_new);
            let missing: u64 = chunks().map(|(_, chunk)| chunk.live_bytes).sum();
            let state = Some((missing, lock(&damaged).len()));
            if missing == 0 {
                break;
            } else if std::mem::replace(&mut before, state) == state {
                drop(live);
                let saved = namespace_of(&self.repository, &self.manifest)?;
                let left_out = files_lacking(&saved, &index).map(left_out).collect();
                return Ok(Report {
                    restored: vec![("byte", sent)],
                    left_out,
                    ..Report::default()
                });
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
                    let write = Write::new("/", Change::Refill { ranges, extents: Vec::new() });
                    let write = Write { replication: chunk.replication, content, moves, ..write };
                    if let Some(full) = batch.add(0, write) {
                        sent += self.send_refills(&full, &damaged)?;
                    }
                }
            }
            sent += self.send_refills(&batch, &damaged)?;
        }
        Ok(Report { restored: vec![("byte", sent)], ..Report::default() })
    }

    fn check_origin(&self, live: &Namespace) -> Result<ChunkId, Failure> {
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
        Err(Failure::new(Kind::Refused, "finish the restore", cause, help))
    }

    /// Builds a subtree in a private directory, and then moves it to its place.
    pub(super) fn restore_path(&self, from: &str, to: &str) -> Result<Report, Failure> {
        let saved = namespace_of(&self.repository, &self.manifest)?;
        let entries = || saved.subtree(&format!("{from}/")).map_err(|_| not_in_backup(from));
        // What is staged is only as closed as its destination needs.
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
            let index = self.index(&damaged);
            check_destination(&live, to)?;
            let mut privacy = Privacy::check(&saved, &live, from, to)?;
            paused_around.extend(self.pause_rules_around(&live, to)?);
            let resumes = live.subtree(&top).is_ok();
            let staged = resumes.then_some(live);
            let mut report = Report::default();
            let mut count = 0;
            let known = lock(&damaged).len();
            let private = Write::new(&staging, Change::MakeDirectory { mode: 0o700.into() });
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
                    // The cluster refuses a malformed directory.
                    _ => count += 1,
                }
                let path = format!("{top}{rest}");
                if staged.as_ref().is_none_or(|live| live.subtree(&path).is_err()) {
                    let round = if file.is_some() { usize::MAX } else { rest.matches('/').count() };
                    let write = Write::new(
                        &path,
                        Change::Import { inode: inode.into(), extents: Vec::new() },
                    );
                    let replication = file.map_or(1, |file| file.replication);
                    if let Some(full) = batch.add(round, Write { replication, content, ..write }) {
                        self.send_imports(full, &damaged)?;
                    }
                }
            }
            self.send_imports(batch, &damaged)?;
            if lock(&damaged).len() == known {
                self.publish(&staging, (count > 0).then_some(&top), to)?;
                privacy.announce();
                break Report { restored: vec![("path", count)], ..report };
            }
        };
        paused::announce(&report.paused);
        report.paused.extend(paused_around);
        if entries()?.next().is_some_and(|(_, inode)| inode.usage().snapshots > 0)
            && !from.contains("/.snapshot/")
        {
            print_message(
                "its snapshots are left out; --path DIRECTORY/.snapshot/NAME restores one as a directory",
            );
        }
        Ok(report)
    }

    /// Pauses the rules of the running cluster that could delete what is restored to a path. They are
    /// announced at once, because the restore may still fail.
    fn pause_rules_around(&self, live: &Namespace, to: &str) -> Result<Option<Paused>, Failure> {
        let Some((change, rules)) = pause_rules_for(live, to) else { return Ok(None) };
        let write = Write::new(&rules.path, Change::Object(change.into()));
        self.send_all(&[write], &Damaged::default())?;
        paused::announce(std::slice::from_ref(&rules));
        Ok(Some(rules))
    }

    fn publish(&self, staging: &str, top: Option<&String>, to: &str) -> Result<(), Failure> {
        let rename = top.map(|top| {
            Write::new(top, Change::Rename { destination: to.into(), mode: RenameMode::Exact })
        });
        let delete = Write::new(staging, Change::Delete { recursive: false, keep_ms: 0 });
        for mut write in rename.into_iter().chain([delete]) {
            write.edit.id = Some(CallId { client: random_id("restore")?, sequence: 1 });
            self.send_all(&[write], &Damaged::default())?;
        }
        Ok(())
    }

    fn index(&self, damaged: &Damaged) -> Index<'_> {
        let damaged = lock(damaged);
        self.manifest.chunks.iter().filter(|it| !damaged.contains(&it.piece)).collect()
    }

    fn live_namespace(&self) -> Result<Namespace, Failure> {
        let read = self.cluster.members.retry(|node| {
            let response = successful(request_snapshot(node, "GET /backup/services/files"))?;
            match load_snapshot(&mut BufReader::new(response)) {
                Ok(state) => Ok(state.namespace().clone()),
                Err(LoadError::Snapshot(error)) => Err(error.into()),
                Err(local) => Err(not_loaded(local).into()),
            }
        });
        read.map_err(|miss| miss.into_failure("list the cluster's files"))
    }

    fn send_refills(&self, batch: &Batch, damaged: &Damaged) -> Result<u64, Failure> {
        batch.rounds.values().map(|writes| self.send_all(writes, damaged)).sum()
    }

    fn send_imports(&self, batch: Batch, damaged: &Damaged) -> Result<(), Failure> {
        for mut writes in batch.rounds.into_values() {
            // Small files that share a piece go into the same request.
            writes.sort_by_key(|write| write.content.first().map(|it| (it.piece, it.offset)));
            self.send_all(&writes, damaged)?;
        }
        Ok(())
    }

    /// Returns the number of bytes sent. A request ends early if it needs a damaged piece.
    fn send_all(&self, writes: &[Write], damaged: &Damaged) -> Result<u64, Failure> {
        let requests = requests(writes);
        let progress =
            Progress::run("requests", requests.iter().map(|it| it.1), THREADS, &|at, progress| {
                let sent = self.send(requests[at].0, damaged, progress);
                sent.map(|()| progress.count_file())
                    .map_err(|miss| miss.into_failure("restore files"))
            })?;
        Ok(progress.moved.into_inner())
    }

    fn send(
        &self,
        writes: &[Write],
        damaged: &Damaged,
        progress: &Progress,
    ) -> Result<(), RequestError> {
        let length = writes.iter().map(|write| write.head().len() as u64 + write.length()).sum();
        let is_unread = Cell::new(false);
        let store_error = OnceCell::new();
        let read = |id: &PieceId| {
            self.repository.piece(id).inspect_err(|error| {
                is_unread.set(true);
                match StoreError::of(error) {
                    Some(error) => _ = store_error.set(error.clone()),
                    None => {
                        _ = lock(damaged).insert(*id).then(|| print_message(&error.to_string()))
                    }
                }
            })
        };
        let exchange = |mut connection: Connection, head: Head| {
            let sent = connection.send(&head.encode_with_body(Some(length)));
            match sent.and_then(|()| stream(writes, &read, &mut connection, progress)) {
                Err(error) if is_unread.get() => Err(error),
                sent => connection.receive(sent),
            }
        };
        self.cluster.gateways.retry(|node| {
            let response = waiting::send(node, "POST /backup/files/write", TIMEOUT, &exchange);
            match store_error.get() {
                Some(error) => Err(unreadable(error.clone().into()).into()),
                None if is_unread.get() => Ok(()),
                None => successful(response).map(drop),
            }
        })
    }
}

fn stream(
    writes: &[Write],
    read: &dyn Fn(&PieceId) -> io::Result<Vec<u8>>,
    connection: &mut Connection,
    progress: &Progress,
) -> io::Result<()> {
    // The records of a file alternate between a few chunks.
    let mut recent: [(Option<PieceId>, Vec<u8>); 4] = Default::default();
    for write in writes {
        connection.send(&write.head())?;
        for &Stored { range: Extent { length, .. }, piece, offset } in &write.content {
            let at = recent.iter().position(|(id, _)| *id == Some(piece));
            recent[at.unwrap_or(0)..].rotate_left(1);
            let [.., newest] = &mut recent;
            if at.is_none() {
                *newest = (Some(piece), read(&piece)?);
            }
            connection.send(&newest.1[offset as usize..][..length as usize])?;
            progress.advance(length as usize);
        }
    }
    Ok(())
}

fn check_destination(live: &Namespace, to: &str) -> Result<(), Failure> {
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
    Err(Failure::new(Kind::Refused, format!("restore to {}", to.max("/")), cause, help))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn write() -> Write {
        Write::new("/", Change::Refill { ranges: Vec::new(), extents: Vec::new() })
    }

    #[test]
    fn a_full_batch_gives_up_each_write_once() {
        let mut batch = Batch::default();
        let third = || Vec::with_capacity(BATCH_BYTES / 3 / size_of::<Stored>());
        let full =
            (0..7).filter_map(|round| batch.add(round, Write { content: third(), ..write() }));
        let rounds = full.map(|it| Vec::from_iter(it.rounds.into_keys()));
        assert_eq!(Vec::from_iter(rounds), [[0, 1, 2], [3, 4, 5]]);
        assert!(batch.rounds.into_keys().eq([6]));
    }

    #[test]
    fn a_request_moves_a_bounded_number_of_extents() {
        let writes = [EXTENTS_PER_EDIT; 9].map(|moves| Write { moves, ..write() });
        assert!(requests(&writes).iter().map(|it| it.0.len()).eq([4, 4, 1]));
    }
}
