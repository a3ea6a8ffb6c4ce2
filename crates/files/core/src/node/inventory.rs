//! Notices chunk files that were deleted, truncated or lengthened, long before the scrub reaches them.

use std::collections::BTreeSet;
use std::time::Duration;

use quorate_contracts::Time;

use super::context::Context;
use super::store::{Replica, Store};
use crate::disk::{Resized, Work, file_name};

/// The pause between two inventories grows by this much per replica, so that inventories take a small, fixed
/// share of the disk's time.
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
        let mut by_disk = vec![Vec::new(); store.health(cx).len()];
        for (chunk, replica) in &store.replicas {
            by_disk[replica.disk].push((*chunk, replica.serial, replica.intact));
        }
        for (disk, replicas) in by_disk.into_iter().enumerate().filter(|(_, it)| !it.is_empty()) {
            if self.running.insert(disk) {
                store.submit(cx, disk, Work::Inventory { replicas: replicas.into() });
            }
        }
    }

    /// Marks short replicas as damaged. A locked replica waits for the next inventory, because a copy may
    /// have been replacing its file.
    ///
    /// A failed append can leave bytes behind. These bytes are reported as part of the replica, as they would
    /// be after a restart, so that the leader schedules their erasure. If a read has shown that they are a
    /// torn write, the file is truncated instead.
    pub(super) fn finished(
        &mut self,
        cx: &mut Context,
        store: &mut Store,
        disk: usize,
        resized: Vec<Resized>,
    ) {
        self.running.remove(&disk);
        let mut shrunken = Vec::new();
        for Resized { chunk, serial, size, has_shrunk } in resized {
            let is_same = |it: &&Replica| it.serial == serial && !store.locked.contains(&chunk);
            let Some(&replica) = store.replicas.get(&chunk).filter(is_same) else { continue };
            if has_shrunk && size < replica.intact {
                store.set(
                    chunk,
                    Some(Replica { intact: size, growing: false, is_torn: false, ..replica }),
                );
                shrunken.push(chunk);
            } else if size > replica.intact && replica.is_torn {
                store.locked.insert(chunk);
                store.set(chunk, Some(Replica { size: replica.intact, ..replica }));
                store.submit(cx, replica.disk, Work::Truncate { chunk, size: replica.intact });
            } else if size > replica.size && replica.intact == replica.size && !replica.growing {
                store.set(chunk, Some(Replica { size, intact: size, ..replica }));
            }
        }
        if let [first, ..] = shrunken[..] {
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
