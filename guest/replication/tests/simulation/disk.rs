//! A disk on which writes take time. A write that has not been synced may be lost with its process.

use quorate_contracts::Random;
use quorate_replication::{Replica, Stored, Write};

use crate::network::Network;

#[derive(Default)]
pub(crate) struct Disk {
    pub(crate) synced: Option<Stored>,
    pub(crate) compactions: u64,
    pub(crate) hangs_until_ms: u64,
    /// Writes with the time at which they complete.
    pending: Vec<(u64, Write)>,
}

impl Disk {
    pub(crate) fn submit(&mut self, write: Write, network: &mut Network) {
        let longest_ms = match write {
            Write::Append(_) if network.one_in(8) => 120,
            Write::Append(_) => 6,
            Write::Replace(_) | Write::Compact(_) => 600,
        };
        self.pending.push((network.now_ms + network.random.below(longest_ms), write));
    }

    pub(crate) fn step(&mut self, now_ms: u64, replica: &mut Replica) {
        let is_due = |(at, _): &mut (u64, _)| now_ms >= self.hangs_until_ms.max(*at);
        for (_, write) in self.pending.extract_if(.., is_due).collect::<Vec<_>>() {
            match write {
                Write::Compact(_) => replica.compacted(),
                _ => replica.synced(),
            }
            self.apply(write);
        }
    }

    pub(crate) fn crash(&mut self, random: &mut Random) {
        let survivors =
            std::mem::take(&mut self.pending).into_iter().filter(|_| random.below(4) == 0);
        survivors.for_each(|(_, write)| self.apply(write));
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
