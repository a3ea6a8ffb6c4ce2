//! Notices chunk files that were deleted or truncated, long before the scrub reaches them.

use std::collections::BTreeSet;
use std::time::Duration;

use quorate_contracts::Time;
use quorate_namespace::ChunkId;

use super::context::Context;
use super::store::{Replica, Store};
use crate::disk::{Work, file_name};

/// The pause between two inventories grows by this much per replica, so that they take a small and
/// fixed share of the time.
const PAUSE_PER_REPLICA: Duration = Duration::from_millis(2);

#[derive(Default)]
pub(super) struct Inventory {
    due: Time,
    /// The disks that are being listed.
    running: BTreeSet<usize>,
}

impl Inventory {
    /// Lists each disk that has replicas, if that is due.
    pub(super) fn wake(&mut self, cx: &mut Context, store: &mut Store) {
        if cx.now < self.due {
            return;
        }
        self.due = cx.now + PAUSE_PER_REPLICA * store.replicas.len() as u32;
        let mut by_disk = vec![Vec::new(); store.health().len()];
        for (chunk, replica) in &store.replicas {
            by_disk[replica.disk].push((*chunk, replica.serial, replica.intact));
        }
        for (disk, replicas) in by_disk.into_iter().enumerate().filter(|(_, it)| !it.is_empty()) {
            if self.running.insert(disk) {
                store.submit(cx, disk, Work::Inventory { replicas: replicas.into() });
            }
        }
    }

    /// Marks replicas as damaged. A locked one waits for the next inventory, because a copy may
    /// have been replacing its file.
    pub(super) fn finished(
        &mut self,
        cx: &mut Context,
        store: &mut Store,
        disk: usize,
        mut shrunken: Vec<(ChunkId, u64, u32)>,
    ) {
        self.running.remove(&disk);
        shrunken.retain(|(chunk, serial, size)| {
            let is_new = |it: &&Replica| it.serial == *serial && *size < it.intact;
            let replica = store.replicas.get(chunk).filter(is_new).copied();
            let Some(replica) = replica.filter(|_| !store.locked.contains(chunk)) else {
                return false;
            };
            store.set(*chunk, Some(Replica { intact: *size, growing: false, ..replica }));
            true
        });
        if let [(first, ..), ..] = shrunken[..] {
            let count = shrunken.len();
            let name = file_name(first);
            cx.warn(format!(
                "chunk files are missing or cut short, and will be repaired if needed: {count}, such as {name}"
            ));
            cx.counters.damaged_replicas += count as u64;
            store.has_changes = true;
        }
    }
}
