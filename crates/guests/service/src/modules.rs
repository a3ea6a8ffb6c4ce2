//! Stores guest modules on disk. The registry holds only a module's hash, and nodes fetch the
//! module itself from each other.

use std::collections::BTreeSet;
use std::fs;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::time::Duration;

use bytes::Bytes;
use quorate_contracts::NodeId;
use quorate_guests::{Greeting, MODULE_BYTES_MAX};
use quorate_runtime::budget::Taken;
use quorate_runtime::disk::write_atomically;
use quorate_runtime::net::Channel;
use ring::digest::{SHA256, digest};
use tokio::task::spawn_blocking;
use tokio::time::timeout;

use super::budget::{Budget, check_disk};
use super::local_guests::{Guest, LocalGuests};

const FILE: &str = "module.wasm";
const PIECE_BYTES: usize = 64 << 10;
const PIECE_TIMEOUT: Duration = Duration::from_secs(3);
/// How long to keep a directory that belongs to no known guest. It is not deleted immediately,
/// because the guest may be about to be created.
const UNCLAIMED: Duration = Duration::from_secs(600);

fn verify(module: &[u8], hash: [u8; 32]) -> io::Result<()> {
    let is_intact = digest(&SHA256, module).as_ref() == hash;
    is_intact.then_some(()).ok_or(io::Error::other("the module does not have its hash"))
}

pub(super) async fn store(directory: PathBuf, hash: [u8; 32], module: Bytes) -> io::Result<()> {
    spawn_blocking(move || {
        verify(&module, hash)?;
        fs::create_dir_all(&directory)?;
        write_atomically(&directory.join(FILE), &module)?;
        directory.ancestors().skip(1).take(2).try_for_each(|it| fs::File::open(it)?.sync_all())
    })
    .await?
}

/// Checks that a new guest's module fits in the service's share of the disk.
pub(super) async fn check_room(local_guests: &LocalGuests, bytes: usize) -> io::Result<()> {
    let Some(disk) = local_guests.budget.disk.clone() else { return Ok(()) };
    let directory = local_guests.directory.clone();
    spawn_blocking(move || check_disk(&disk, &directory, bytes as u64)).await?
}

async fn load(budget: &Budget, directory: &Path, hash: [u8; 32]) -> io::Result<(Vec<u8>, Taken)> {
    let path = directory.join(FILE);
    let taken = budget.module_memory(path.metadata()?.len()).await;
    let read = move || fs::read(path).and_then(|it| verify(&it, hash).map(|()| (it, taken)));
    spawn_blocking(read).await?
}

/// Returns the path of the guest's module. If the local copy is missing or damaged, fetches the
/// module from another node.
pub(super) async fn obtain(local_guests: &LocalGuests, guest: &Guest) -> io::Result<PathBuf> {
    let (hash, path) = (guest.record.borrow().spec.module, guest.directory.join(FILE));
    if load(&local_guests.budget, &guest.directory, hash).await.is_ok() {
        return Ok(path);
    }
    // A member that is draining is no host, but it may have received the module.
    let mut sources: BTreeSet<_> = guest.hosts.borrow().iter().copied().collect();
    sources.extend(local_guests.placement.borrow().roster.members.keys());
    for node in sources.into_iter().filter(|node| *node != local_guests.node()) {
        if let Ok((module, _taken)) = fetch(local_guests, node, hash).await {
            return store(guest.directory.clone(), hash, module).await.map(|()| path);
        }
    }
    Err(io::Error::other("no reachable node has the module"))
}

async fn fetch(
    local_guests: &LocalGuests,
    from: NodeId,
    hash: [u8; 32],
) -> io::Result<(Bytes, Taken)> {
    let (channel, mut length) = (local_guests.dial(from, &Greeting::Module(hash)).await?, [0; 4]);
    timeout(PIECE_TIMEOUT, channel.read_exact(&mut length)).await??;
    let length = MODULE_BYTES_MAX.min(u32::from_be_bytes(length) as usize);
    let taken = timeout(PIECE_TIMEOUT, local_guests.budget.module_memory(length as u64)).await?;
    let mut module = vec![0; length];
    for piece in module.chunks_mut(PIECE_BYTES) {
        timeout(PIECE_TIMEOUT, channel.read_exact(piece)).await??;
        tokio::task::yield_now().await;
    }
    Ok((module.into(), taken))
}

pub(super) async fn send(
    local_guests: &LocalGuests,
    hash: [u8; 32],
    channel: &Channel,
) -> io::Result<()> {
    let guests: Vec<_> = local_guests.guests.borrow().values().cloned().collect();
    for guest in guests.iter().filter(|it| it.record.borrow().spec.module == hash) {
        let Ok((module, _taken)) = load(&local_guests.budget, &guest.directory, hash).await else {
            continue;
        };
        channel.write_all(&(module.len() as u32).to_be_bytes()).await?;
        for piece in module.chunks(PIECE_BYTES) {
            timeout(PIECE_TIMEOUT, channel.write_all(piece)).await??;
        }
        return Ok(());
    }
    Err(ErrorKind::NotFound.into())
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
