//! Commands that delete, free or count many keys. They run in slices, so that the node's other work
//! continues meanwhile. The size of a slice has no effect on the result.

use std::collections::BTreeSet;

use bytes::Bytes;
use quorate_contracts::Progress;

use super::prefixes::Counting;
use super::txn::{Path, Transaction};
use super::{Store, cost};
use crate::LeaseId;
use crate::command::{Body, Command, Event, Reply};

/// The number of keys in a slice, which takes a few milliseconds.
pub(super) const SLICE_KEYS: usize = 4_096;

/// A command that is partly applied.
#[derive(Debug)]
pub(super) struct Unfinished {
    pub(super) command: Command,
    pub(super) work: Work,
}

/// The progress of a partly applied command.
#[derive(Debug)]
pub(super) enum Work {
    /// A deletion or a transaction, with its reply so far and the number of its writes.
    Write { reply: Reply, path: Path, written: u32 },
    /// A lease's revocation or expiry, with the keys that are still to be deleted.
    EndLease { lease: LeaseId, keys: BTreeSet<Bytes>, written: u32 },
    /// The last step of a compaction, with the number of keys that it has visited.
    FinishCompaction { visited: usize },
    /// The scan that measures newly tracked prefixes.
    Count(Counting),
}

/// The state of a command that was admitted.
pub(super) enum Performed {
    Done(Reply),
    Partly(Work),
}

impl Store {
    /// Does the next slice of a command's work.
    pub(super) fn resume(&mut self, body: &Body, work: Work, events: &mut Vec<Event>) -> Performed {
        let slice_keys = self.slice_keys.unwrap_or(SLICE_KEYS);
        match work {
            Work::Write { mut reply, path, written } => {
                let mut txn = Transaction::resume(&mut self.mvcc, &mut self.leases, written);
                txn.pause_after(slice_keys);
                let progress = match (body, &mut reply) {
                    (Body::Txn(request), Reply::Txn(reply)) => txn.txn(request, &path, reply),
                    (Body::DeleteRange(request), Reply::DeleteRange(reply)) => {
                        txn.delete_range(request, reply)
                    }
                    _ => unreachable!("a reply has the kind of its request"),
                };
                if progress == Progress::More {
                    return Performed::Partly(Work::Write { reply, path, written: txn.written() });
                }
                txn.commit();
                Performed::Done(reply)
            }
            Work::EndLease { lease, mut keys, written } => {
                let mut txn = Transaction::resume(&mut self.mvcc, &mut self.leases, written);
                let slice = std::iter::from_fn(|| keys.pop_first()).take(slice_keys);
                slice.for_each(|key| txn.delete(&key));
                if !keys.is_empty() {
                    let written = txn.written();
                    return Performed::Partly(Work::EndLease { lease, keys, written });
                }
                txn.commit();
                events.push(Event::LeaseEnded(lease));
                Performed::Done(Reply::Done)
            }
            Work::Count(counting) => match counting.resume(&mut self.mvcc, slice_keys) {
                Some(rest) => Performed::Partly(Work::Count(rest)),
                None => Performed::Done(Reply::Done),
            },
            Work::FinishCompaction { visited } => {
                let keys = self.mvcc.finish_compaction(visited, slice_keys);
                self.last_work = keys as u64 * cost::WRITE_WORK;
                if keys == slice_keys {
                    return Performed::Partly(Work::FinishCompaction { visited: visited + keys });
                }
                events.push(Event::CompactionFinished);
                Performed::Done(Reply::Done)
            }
        }
    }
}
