//! A replica's checkpoint and batches, behind the simulator's queues of unsynced writes.

use quorate_contracts::Random;
use quorate_replication::{Replica, Stored, Write};
use quorate_sim::WriteQueue;

use crate::network::Network;

/// One node's disk.
#[derive(Default)]
pub struct Disk {
    /// What survives a crash.
    pub synced: Option<Stored>,
    /// The number of compactions so far.
    pub compactions: u64,
    /// No write completes before this time.
    pub hangs_until_ms: u64,
    /// The log's write and the compaction, each with the time at which it completes.
    lanes: [(u64, WriteQueue<Write>); 2],
}

impl Disk {
    pub(crate) fn submit(&mut self, write: Write, network: &mut Network) {
        let longest_ms = match write {
            Write::Append(_) if network.one_in(8) => 120,
            Write::Append(_) => 6,
            Write::Replace(_) | Write::Compact(_) => 600,
        };
        let (done_ms, lane) = &mut self.lanes[usize::from(matches!(write, Write::Compact(_)))];
        *done_ms = network.now_ms + network.random.below(longest_ms);
        lane.queued.push_back(write);
        assert!(lane.begin(), "One write at a time: the last one has not completed");
    }

    pub(crate) fn step(&mut self, now_ms: u64, replica: &mut Replica) {
        let due = self.lanes.iter_mut().filter(|(at, _)| now_ms >= self.hangs_until_ms.max(*at));
        for write in Vec::from_iter(due.flat_map(|(_, lane)| lane.complete())) {
            match write {
                Write::Compact(_) => replica.compacted(),
                _ => replica.synced(),
            }
            self.apply(write);
        }
    }

    /// Each unsynced write may or may not survive.
    pub fn crash(&mut self, random: &mut Random) {
        let survivors = self.lanes.each_mut().map(|(_, lane)| lane.crash(random));
        survivors.into_iter().flatten().for_each(|write| self.apply(write));
    }

    fn apply(&mut self, write: Write) {
        match (write, &mut self.synced) {
            (Write::Replace(checkpoint), all) => {
                *all = Some(Stored { checkpoint, batches: Vec::new() })
            }
            (Write::Append(batch), Some(stored)) => stored.batches.push(batch),
            (Write::Compact(checkpoint), Some(stored)) => {
                let needed = stored.batches.iter().rposition(|it| it.after <= checkpoint.turns);
                stored.batches.drain(..needed.unwrap_or(0));
                stored.checkpoint = checkpoint;
                self.compactions += 1;
            }
            (_, None) => panic!("Checkpoint first: the disk is empty"),
        }
    }
}
