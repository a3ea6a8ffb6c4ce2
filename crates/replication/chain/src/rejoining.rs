//! Lets a newcomer that has been a member keep its data, and fetch only the entries that it lacks.
//!
//! ```text
//!   newcomer                                        tail
//!   WantEntries(outline of its log) ──────────────▶ finds the last entry that both logs have
//!   truncates its log after that entry ◀─────────── Resume (or the first piece of a copy)
//!   loads its snapshot, replays its log
//!   Ack ──────────────────────────────────────────▶ sends the rest, from memory or from its disk
//! ```
//!
//! Replicas forward entries before they sync them, so a newcomer's log may end with entries that the
//! chain has lost or replaced. It applies an entry only once the tail reports it as committed. If
//! its state already contains such an entry, it gets a copy (`state_transfer`).

use quorate_contracts::{
    ChainService, DiskSpace, Entry, EntryId, LogIndex, NodeId, Output, Snapshottable, Time,
};
use quorate_views::View;

use crate::outline::Outline;
use crate::proposing::changes;
use crate::reason::{CopyCause, Reason, Transfer};
use crate::replica::now_reply;
use crate::view_change::ReplicaState;
use crate::{Body, ChainReply, Replica};

/// A replica's state for its own joins and those of other replicas.
#[derive(Debug, Default)]
pub(crate) struct Joins {
    /// Why this replica has given up its join in this epoch.
    pub(crate) abandoned: Option<Reason>,
    /// The number of consecutive copies that did not fit on the disk.
    pub(crate) failed_copies: u32,
    /// Until when the log is kept for a member that has left.
    keep_log_until: Time,
    /// The value of `Log::appended_bytes` when this epoch began.
    appended_before: u64,
    /// Whether entries are being read from the disk.
    is_reading: bool,
}

impl<S: ChainService> Replica<S> {
    /// Resets the state of joins. `view` is about to replace the current view.
    pub(crate) fn end_joins(&mut self, now: Time, view: &View) {
        if self.view().serving().any(|member| !view.members.contains(member)) {
            self.joins.keep_log_until = now + self.config.absence_max;
        }
        self.joins.abandoned = None;
        self.joins.appended_before = self.log.appended_bytes();
        self.end_copy();
    }

    /// The request that lets this newcomer keep its log, unless it must ask for a copy.
    pub(crate) fn request_for_entries(&self) -> Option<Body<S::Message>> {
        if self.log.last() == EntryId::ZERO {
            return None;
        }
        let mut log = self.log.outline().clone();
        log.begin_after(self.applied);
        let executed = self.executed.index;
        let offline = self.log.written_offline();
        Some(Body::WantEntries { log, executed, offline })
    }

    /// Tells the newcomer how much of its log it can keep, or sends it a copy.
    pub(crate) fn give_entries(
        &mut self,
        now: Time,
        to: NodeId,
        log: &Outline,
        executed: LogIndex,
        offline: LogIndex,
        out: &mut Vec<Output<Self>>,
    ) {
        if self.newcomer() != Some(to) {
            return;
        }
        let offline = offline.max(self.log.written_offline());
        let cause = match self.log.outline().last_shared(log) {
            _ if log.last.index < self.first_sendable() => CopyCause::EntriesGone,
            None => CopyCause::StateDiffers,
            Some(last) if last.index < self.first_sendable() => CopyCause::EntriesGone,
            Some(last) if last.index < executed => CopyCause::StateDiffers,
            Some(last) if last.index <= offline && offline > LogIndex::ZERO => {
                CopyCause::WrittenOffline
            }
            Some(last) => return self.send(to, Body::Resume { last, commit: self.commit }, out),
        };
        self.give_copy(now, to, log.base.index, cause, (None, 0), out);
    }

    /// Keeps the log up to `last`, which the tail has too. The newcomer repeats its request until
    /// it has replayed its log, because it needs the tail's commit index for that.
    pub(crate) fn resume(
        &mut self,
        now: Time,
        last: EntryId,
        commit: LogIndex,
        out: &mut Vec<Output<Self>>,
    ) {
        // A copy from an abandoned transfer may be about to replace the log.
        let fits = !self.files.receiving
            && self.log.outline().holds(last)
            && last.index >= self.executed.index;
        let ReplicaState::Copying(copying) = &mut self.replica_state else { return };
        if !fits || copying.has_begun() {
            return;
        }
        if !std::mem::replace(&mut copying.matches_tail, true) {
            self.truncate(now, last, out);
            self.begin_replay(now);
            out.push(now_reply(ChainReply::Transfer(Transfer::Resumes(last))));
        }
        self.commit = self.commit.max(commit).min(self.log.last().index);
    }

    fn truncate(&mut self, now: Time, last: EntryId, out: &mut Vec<Output<Self>>) {
        let executed = self.executed.index;
        assert!(
            executed <= last.index,
            "a truncation after {last} removes the executed {executed}"
        );
        if last == self.log.last() {
            return;
        }
        let (removed, (mark, record)) = self.log.truncate(now, last);
        out.push(Output::Persist { mark, record });
        for entry in &removed {
            changes::<S>(entry, |object| self.dirty.remove(object));
            self.in_flight_bytes -= entry.data.len();
        }
    }

    /// Starts to accept the tail's entries, once the log matches the tail's and the state is loaded.
    pub(crate) fn follow_when_ready(&mut self, out: &mut Vec<Output<Self>>) {
        if matches!(&self.replica_state, ReplicaState::Copying(it) if it.matches_tail)
            && self.files.is_usable()
        {
            self.replica_state = ReplicaState::Following;
            self.joins.failed_copies = 0;
            self.acknowledge(true, out);
        }
    }

    /// The replica that is joining behind this one.
    pub(crate) fn newcomer(&self) -> Option<NodeId> {
        self.successor.as_ref().filter(|link| link.joins).map(|link| link.to)
    }

    /// The entries after this index can be sent to a newcomer.
    pub(crate) fn first_sendable(&self) -> LogIndex {
        if self.config.stores_log { self.log.outline().base.index } else { self.log.base().index }
    }

    /// Reads the entries after `last` that are only on the disk, unless a read is pending.
    pub(crate) fn read_after(&mut self, last: LogIndex, out: &mut Vec<Output<Self>>) {
        if !std::mem::replace(&mut self.joins.is_reading, true) {
            let from = last.next();
            let to = self.log.base().index;
            out.push(Output::ReadLog { from, to, bytes_max: self.config.append_bytes });
        }
    }

    /// Uses entries from the disk, if they are still in the log and are still needed.
    pub(crate) fn take_read(&mut self, mut entries: Vec<Entry>, out: &mut Vec<Output<Self>>) {
        self.joins.is_reading = false;
        entries.retain(|entry| self.log.outline().holds(entry.id));
        let Some(before) = entries.first().and_then(|entry| entry.id.index.prev()) else { return };
        let Some(prev) = self.log.outline().id_at(before) else { return };
        let synced = self.synced();
        let commit = self.commit;
        if let Some(link) = &mut self.successor
            && link.takes_more()
            && link.sent == before
        {
            link.record_sent(&entries);
            let to = link.to;
            let entries = entries.clone();
            self.send(to, Body::Append { prev, entries, synced, commit }, out);
        }
        if prev == self.applied {
            self.files.queue_for_replay(entries);
        }
    }

    /// Evicts applied entries from memory. All full members have them, and a newcomer gets them from
    /// the disk. If the log is not stored, they stay until the newcomer has them.
    pub(crate) fn release_entries(&mut self) {
        let applied = self.applied.index;
        let kept_bytes = self.config.kept_bytes;
        match self.successor.as_ref().filter(|link| link.joins) {
            None => self.log.release(applied, kept_bytes),
            // Keep more in memory. Otherwise entries would be evicted as fast as the newcomer reads them from
            // the disk, and it would never reach the end of the log.
            Some(_) if self.config.stores_log => {
                self.log.release(applied, kept_bytes + 2 * self.config.append_bytes);
            }
            Some(link) => {
                let acked = link.acked.map_or(LogIndex::ZERO, |acked| acked.last);
                self.log.release(applied.min(acked), kept_bytes);
            }
        }
    }

    /// How much the log may grow while it is retained for a newcomer or an absent member.
    fn log_growth_max(&self) -> u64 {
        (16 * self.config.in_flight_bytes_max as u64).max(self.machine.snapshot_bytes_estimate())
    }

    /// Whether the entries that are kept for the newcomer take too much disk space or memory.
    pub(crate) fn is_newcomer_too_slow(&self) -> bool {
        if self.config.stores_log {
            return self.log.appended_bytes() - self.joins.appended_before > self.log_growth_max();
        }
        self.log.memory_bytes() > self.config.join_memory_bytes + self.in_flight_bytes
    }

    /// Whether the entries that a snapshot covers stay on the disk, because a member that is joining
    /// or has just left may need them.
    pub(crate) fn keeps_covered_entries(&self, now: Time) -> bool {
        let bytes_max = self.log_growth_max().saturating_add(self.snapshot_due_bytes() as u64);
        (self.newcomer().is_some() || now < self.joins.keep_log_until)
            && self.config.stores_log
            && self.room == DiskSpace::Enough
            && self.log.stored_bytes() as u64 <= bytes_max
    }
}
