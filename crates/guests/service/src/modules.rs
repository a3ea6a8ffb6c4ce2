//! Stores guests' modules and images on disk. The registry holds only their hashes, and nodes fetch
//! the files from each other.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::{self, ErrorKind, Read, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use quorate_contracts::NodeId;
use quorate_guests::{Greeting, Hash};
use quorate_runtime::net::Channel;
use quorate_runtime::os::random_u64;
use quorate_runtime::threads::tasks::spawn_blocking;
use ring::digest::{Context, SHA256};
use tokio::time::{sleep, timeout};

use super::budget::check_disk;
use super::local_guests::{Guest, LocalGuests};
use super::source::{PIECE_TIMEOUT, Source};

const ANSWER_TIMEOUT: Duration = Duration::from_secs(3);
const FETCH_INTERVAL: Duration = Duration::from_millis(500);
/// How many earlier modules stay. A recovery needs one if no checkpoint has followed an upgrade.
const OLD_MODULES: usize = 3;
/// How long to keep a directory that belongs to no known guest. It is not deleted immediately,
/// because the guest may be about to be created.
const UNCLAIMED: Duration = Duration::from_secs(600);

fn finish(hasher: Context) -> Hash {
    hasher.finish().as_ref().try_into().expect("SHA-256 has 32 bytes")
}

/// A file that is being received. It is deleted unless it has been renamed.
struct Partial {
    path: PathBuf,
    file: File,
    hasher: Context,
    bytes: u64,
}

impl Partial {
    fn create(beside: &Path) -> io::Result<Self> {
        beside.parent().map(fs::create_dir_all).transpose()?;
        let path = beside.with_extension(format!("{:x}.partial", random_u64()?));
        let file = File::options().write(true).create_new(true).mode(0o600).open(&path)?;
        Ok(Self { path, file, hasher: Context::new(&SHA256), bytes: 0 })
    }

    fn append(mut self, piece: &[u8]) -> io::Result<Self> {
        self.hasher.update(piece);
        self.file.write_all(piece)?;
        quorate_bulk::sync_behind(&self.file, self.bytes..self.bytes + piece.len() as u64)?;
        self.bytes += piece.len() as u64;
        Ok(self)
    }

    fn rename(self, path: &Path, expected: Option<Hash>) -> io::Result<Hash> {
        let hash = finish(self.hasher.clone());
        if expected.is_some_and(|expected| hash != expected) {
            return Err(io::Error::new(ErrorKind::InvalidData, "it does not have its hash"));
        }
        self.file.sync_data()?;
        fs::rename(&self.path, path)?;
        path.ancestors().skip(1).take(3).try_for_each(|it| File::open(it)?.sync_all())?;
        Ok(hash)
    }
}

impl Drop for Partial {
    fn drop(&mut self) {
        _ = fs::remove_file(&self.path);
    }
}

/// Writes the next `bytes` of a source to a file in a guest's directory, and returns their hash.
pub(super) async fn store(
    path: PathBuf,
    source: &mut Source,
    mut bytes: u64,
    expected: Option<Hash>,
) -> io::Result<Hash> {
    let beside = path.clone();
    let mut partial = spawn_blocking(move || Partial::create(&beside)).await??;
    while let Some(piece) = source.piece(&mut bytes).await? {
        partial = spawn_blocking(move || partial.append(&piece)).await??;
    }
    spawn_blocking(move || partial.rename(&path, expected)).await?
}

/// Opens a file, and returns it with its length.
pub(super) fn open(path: &Path) -> io::Result<(Source, u64)> {
    let file = File::open(path)?;
    let bytes = file.metadata()?.len();
    Ok((Source::File(file.into()), bytes))
}

/// Checks that a new guest's module fits in the service's share of the disk.
pub(super) async fn check_room(local_guests: &LocalGuests, bytes: u64) -> io::Result<()> {
    let Some(disk) = local_guests.budget.disk.clone() else { return Ok(()) };
    let directory = local_guests.directory.clone();
    spawn_blocking(move || check_disk(&disk, &directory, bytes)).await?
}

fn hash_file(path: &Path) -> io::Result<Hash> {
    let mut file = File::open(path)?;
    let mut hasher = Context::new(&SHA256);
    let mut piece = vec![0; 64 << 10];
    while let length @ 1.. = file.read(&mut piece)? {
        hasher.update(&piece[..length]);
    }
    Ok(finish(hasher))
}

/// Returns the path of a module or an image. If the local copy is missing or damaged, fetches the
/// file from another node.
pub(super) async fn obtain(
    local_guests: &LocalGuests,
    guest: &Guest,
    hash: Hash,
) -> io::Result<PathBuf> {
    let path = guest.path_of(hash);
    let to_check = guest.path_of(hash);
    if spawn_blocking(move || hash_file(&to_check)).await?.is_ok_and(|found| found == hash) {
        return Ok(path);
    }
    // A member that is draining is not a host, but it may have received the module.
    let mut sources: BTreeSet<_> = guest.hosts.borrow().iter().copied().collect();
    sources.extend(local_guests.placement.borrow().roster.members.keys());
    let mut cause = "no reachable node has the module or the files".to_owned();
    for node in sources.into_iter().filter(|node| *node != local_guests.node()) {
        if let Ok(Ok((mut source, bytes))) =
            timeout(ANSWER_TIMEOUT, request(local_guests, node, hash)).await
        {
            match store(path.clone(), &mut source, bytes, Some(hash)).await {
                Ok(_) => return Ok(path),
                Err(error) => cause = format!("cannot copy a file from {node}: {error}"),
            }
        }
    }
    Err(io::Error::other(cause))
}

/// The answer begins with a 32-bit length. If that is the maximum, a 64-bit length follows.
async fn request(
    local_guests: &LocalGuests,
    from: NodeId,
    hash: Hash,
) -> io::Result<(Source, u64)> {
    let mut source = Source::Member(local_guests.dial(from, &Greeting::Module(hash)).await?.into());
    let bytes = match u32::from_be_bytes(source.array().await?) {
        u32::MAX => u64::from_be_bytes(source.array().await?),
        bytes => bytes.into(),
    };
    Ok((source, bytes))
}

pub(super) async fn send(
    local_guests: &LocalGuests,
    hash: Hash,
    channel: &Channel,
) -> io::Result<()> {
    let guests: Vec<_> = local_guests.guests.borrow().values().cloned().collect();
    let mut users = guests.iter().filter(|guest| guest.files().contains(&hash));
    let (mut source, mut left) =
        users.find_map(|it| open(&it.path_of(hash)).ok()).ok_or(ErrorKind::NotFound)?;
    let short = u32::try_from(left).unwrap_or(u32::MAX);
    channel.write_all(&short.to_be_bytes()).await?;
    if short == u32::MAX {
        channel.write_all(&left.to_be_bytes()).await?;
    }
    while let Some(piece) = source.piece(&mut left).await? {
        timeout(PIECE_TIMEOUT, channel.write_all(&piece)).await??;
    }
    Ok(())
}

/// Fetches the modules of upgrades, and deletes the files that the guest has stopped using.
pub(super) async fn follow(local_guests: &LocalGuests, guest: &Guest) {
    let mut record = guest.record.subscribe();
    // The replica's supervisor fetches these.
    let mut present: Vec<_> = record.borrow().needed_files().collect();
    loop {
        let wanted = guest.files();
        if let Some(missing) = wanted.iter().find(|hash| !present.contains(hash)) {
            match obtain(local_guests, guest, *missing).await {
                Ok(_) => present.push(*missing),
                Err(_) => sleep(FETCH_INTERVAL).await,
            }
            continue;
        }
        if std::mem::replace(&mut present, wanted) != present {
            let directory = guest.directory.clone();
            let used = present.iter().map(|it| guest.path_of(*it)).collect::<Vec<_>>();
            spawn_blocking(move || {
                // Touch the modules in use, so that a file's modification time is the time of its last use.
                used.iter().for_each(|it| {
                    _ = File::open(it).and_then(|it| it.set_modified(SystemTime::now()))
                });
                prune(&directory, &used)
            });
        }
        _ = record.changed().await;
    }
}

fn prune(directory: &Path, used: &[PathBuf]) -> io::Result<()> {
    let unused =
        fs::read_dir(directory)?.flatten().map(|it| it.path()).filter(|it| !used.contains(it));
    let (mut modules, others): (Vec<_>, _) =
        unused.partition(|it| it.extension() == Some("wasm".as_ref()));
    modules.sort_by_cached_key(|path| path.metadata().and_then(|it| it.modified()).ok());
    let image = others.iter().find(|path| path.ends_with("image"));
    modules.iter().rev().skip(OLD_MODULES).chain(image).try_for_each(fs::remove_file)
}

pub(super) fn delete(directory: PathBuf) {
    spawn_blocking(move || fs::remove_dir_all(directory));
}

/// Deletes the leftover files of guests that were never created, or were removed while this node
/// was down.
pub(super) fn sweep(local_guests: &LocalGuests) {
    for entry in fs::read_dir(&local_guests.directory).into_iter().flatten().flatten() {
        let age =
            entry.metadata().and_then(|it| it.modified()).ok().and_then(|it| it.elapsed().ok());
        if age > Some(UNCLAIMED)
            && local_guests.guests.borrow().values().all(|it| it.directory != entry.path())
        {
            delete(entry.path());
        }
    }
}
