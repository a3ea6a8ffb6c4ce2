//! Replicates the log. Entries travel down the chain to the tail, which commits them, and
//! acknowledgements travel back up.
//!
//! A replica forwards entries before syncing them, so that all disks work in parallel. It also
//! forwards the highest index that it and all its predecessors have synced. The tail uses that
//! index to commit only entries that are on every disk.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_contracts::{ChainService, Entry, EntryId, LogIndex, NodeId, Output, Time, WriteMark};

use crate::link::{AckedPosition, Successor};
use crate::{Body, Replica};

/// How long to wait before requesting missing entries, in case they were merely reordered in
/// transit.
const REORDER_WAIT: Duration = Duration::from_millis(5);

/// The maximum number of buffered out-of-order entries.
const EARLY_MAX: usize = 10_000;

/// The predecessor's progress in this epoch.
#[derive(Debug, Default)]
pub(crate) struct Predecessor {
    /// The highest index that all predecessors have synced.
    pub(crate) synced: LogIndex,
    /// The last index that the predecessor has sent.
    seen: LogIndex,
    /// When to ask for entries that are missing.
    pub(crate) ask_at: Option<Time>,
    /// Entries that arrived out of order.
    early: BTreeMap<LogIndex, Entry>,
}

impl Predecessor {
    /// Returns the initial state for the head, which has no predecessor.
    pub(crate) fn nobody() -> Self {
        Self { synced: LogIndex(u64::MAX), ..Self::default() }
    }

    /// Buffers entries, and returns those that follow `last` without a gap.
    fn in_order(&mut self, last: LogIndex, entries: Vec<Entry>) -> Vec<Entry> {
        let new = entries.into_iter().filter(|entry| entry.id.index > last);
        self.early.extend(new.map(|entry| (entry.id.index, entry)));
        while self.early.len() > EARLY_MAX {
            self.early.pop_last();
        }
        let mut next = last;
        let follows = std::iter::from_fn(|| {
            next = next.next();
            self.early.remove(&next)
        });
        follows.collect()
    }
}

impl<S: ChainService> Replica<S> {
    /// The highest index that this replica and all its predecessors have synced.
    pub(crate) fn synced(&self) -> LogIndex {
        self.predecessor.synced.min(self.log.durable()).min(self.reported_max)
    }

    /// Appends the predecessor's entries. Duplicates are dropped, and entries after a gap are
    /// buffered until the gap is filled.
    pub(crate) fn append(
        &mut self,
        now: Time,
        prev: EntryId,
        entries: Vec<Entry>,
        synced: LogIndex,
        commit: LogIndex,
        out: &mut Vec<Output<Self>>,
    ) {
        if !self.accepts_entries() {
            return;
        }
        self.check_prefix(prev, &entries);
        self.predecessor.synced = self.predecessor.synced.max(synced);
        self.predecessor.seen =
            self.predecessor.seen.max(entries.last().map_or(prev, |entry| entry.id).index);
        let entries = self.predecessor.in_order(self.log.last().index, entries);
        if !entries.is_empty() {
            self.extend(now, entries, out);
        }
        if self.log.last().index >= self.predecessor.seen {
            self.predecessor.ask_at = None;
        } else {
            self.predecessor.ask_at.get_or_insert(now + REORDER_WAIT);
        }
        if self.replica_state.is_following() {
            self.commit = self.commit.max(commit.min(self.log.last().index));
        }
    }

    /// Asserts that the two logs agree where they overlap.
    fn check_prefix(&self, prev: EntryId, entries: &[Entry]) {
        for id in [prev].into_iter().chain(entries.iter().map(|entry| entry.id)) {
            let known = self.log.id_at(id.index).unwrap_or(id);
            assert_eq!(known, id, "Update Propagation: entry {id} is {known} here");
        }
    }

    /// Reports progress to the predecessor.
    pub(crate) fn acknowledge(&self, resend: bool, out: &mut Vec<Output<Self>>) {
        if let (Some(to), true) = (self.place.predecessor, self.accepts_entries()) {
            let last = self.log.last().index;
            let synced = self.log.durable();
            self.send(to, Body::Ack { last, synced, commit: self.commit, resend }, out);
        }
    }

    /// Handles the successor's acknowledgement.
    pub(crate) fn acknowledged(
        &mut self,
        now: Time,
        from: NodeId,
        AckedPosition { last, synced }: AckedPosition,
        commit: LogIndex,
        resend: bool,
        out: &mut Vec<Output<Self>>,
    ) {
        let own = self.log.last().index;
        let base = self.first_sendable();
        let Some(link) = self.successor.as_mut().filter(|link| link.to == from) else { return };
        link.postpone_probe(now);
        let resend = resend && link.may_resend(now);
        if link.joins && last < base {
            // The newcomer needs entries that have been discarded, so tell it to start over. Skip
            // this if a newer acknowledgement shows that it already has them.
            if link.acked.is_none_or(|acked| acked.last < base) {
                self.send(from, Body::CopyAgain { last }, out);
            }
            return;
        }
        // A full member has every committed entry, so an index below the commit index must come
        // from a stale acknowledgement.
        let last = if link.joins { last } else { last.max(self.commit) };
        assert!(
            last <= own,
            "Inprocess Requests: {from} has entry {last}, and the last here is {own}"
        );
        link.acknowledged(AckedPosition { last, synced }, resend);
        if !link.joins && commit > self.commit {
            self.commit = commit;
            self.acknowledge(false, out);
        }
    }

    pub(crate) fn persisted(&mut self, mark: WriteMark, out: &mut Vec<Output<Self>>) {
        self.log.persisted(mark);
        if self.replica_state.is_following() {
            self.acknowledge(false, out);
        }
    }

    /// Commits the entries that all replicas have synced. Nothing is committed while any replica
    /// can still serve reads under an older view.
    pub(crate) fn commit_at_tail(&mut self, now: Time) {
        let may_commit = self.leased_view.view.is_settled();
        if !self.is_tail() || !may_commit {
            return;
        }
        let Some(synced) = self.synced_under_lease(now) else { return };
        // A newcomer that is about to become the tail must have every committed entry.
        let newcomer = self.successor.as_ref().filter(|link| link.is_close);
        let bound = newcomer.map_or(LogIndex(u64::MAX), Successor::synced);
        self.commit = self.commit.max(synced.min(bound));
        self.knows_commits |= self.commit >= self.inherited;
    }

    /// Returns the index that all replicas had synced at a time that a lease covers. On a slow network or a
    /// busy host, every short lease may have expired by the time its grant arrives. The tail then commits the
    /// entries that were synced when it began to wait. That is equivalent to having committed them at that
    /// time, and having been paused since.
    fn synced_under_lease(&mut self, now: Time) -> Option<LogIndex> {
        let has_work = self.commit < self.log.last().index || !self.knows_commits;
        self.needs_lease |= has_work;
        let waited = self.awaits_lease.filter(|(since, _)| self.has_lease(*since));
        if waited.is_some() {
            self.awaits_lease = None;
        }
        let synced = self.synced();
        if self.has_lease(now) {
            return Some(synced);
        }
        if synced > self.commit || !self.knows_commits {
            self.awaits_lease.get_or_insert((now, synced));
        }
        waited.map(|(_, synced_then)| synced_then.min(synced))
    }

    /// Returns the newcomer if it is ready to become the tail. This requires that it has all committed
    /// entries and that new commits wait for it. The old tail can keep committing until the view changes,
    /// because the new tail commits only entries that this replica forwards in the new view. If the tail
    /// cannot commit its inherited entries, because its disk is full, the newcomer must have all of those
    /// too.
    pub(crate) fn next_tail(&self) -> Option<NodeId> {
        let newcomer = self.successor.as_ref().filter(|link| link.is_close)?;
        let inherited = if self.knows_commits { LogIndex::ZERO } else { self.inherited };
        (newcomer.synced() >= self.commit.max(inherited)).then_some(newcomer.to)
    }

    /// Sends new entries and positions to the successor.
    pub(crate) fn send_down(&mut self, out: &mut Vec<Output<Self>>) {
        let Some(mut link) = self.successor.take() else { return };
        let mut announced = (self.synced(), self.commit);
        if !link.joins {
            announced.1 = LogIndex::ZERO;
        }
        while link.takes_more()
            && (link.sent < self.log.last().index || link.announced != announced)
        {
            let Some(prev) = self.log.id_at(link.sent) else {
                assert!(
                    link.joins,
                    "{} lacks entries after {}, and is no newcomer",
                    link.to, link.sent
                );
                if link.sent >= self.first_sendable() {
                    self.read_after(link.sent, out);
                    break;
                }
                link.acked = None;
                self.send(link.to, Body::CopyAgain { last: link.sent }, out);
                break;
            };
            let entries = self.log.after(link.sent, self.config.append_bytes);
            link.record_sent(&entries);
            link.announced = announced;
            self.send(
                link.to,
                Body::Append { prev, entries, synced: announced.0, commit: announced.1 },
                out,
            );
        }
        link.is_close |= link.joins && link.acked.is_some() && link.sent == self.log.last().index;
        self.successor = Some(link);
    }

    /// How long the entries in flight to the successor may need to get there.
    pub(crate) fn transit_time(&self) -> Duration {
        // A newcomer also gets entries that are committed, one message at a time.
        let newcomer = self.successor.as_ref().filter(|link| link.joins);
        self.config.transfer_time(newcomer.map_or(self.in_flight_bytes, |link| link.message_bytes))
    }

    /// Probes the successor if an acknowledgement is overdue. The answer makes this replica resend
    /// all that the successor lacks, so a probe waits for the entries in transit. Otherwise
    /// duplicates would fill a slow link.
    pub(crate) fn probe(&mut self, now: Time, out: &mut Vec<Output<Self>>) {
        let owes = self.commit < self.log.last().index;
        let again = self.config.retry_interval;
        let transit_time = self.transit_time();
        let Some(link) = &mut self.successor else { return };
        let is_overdue = (owes || link.joins || link.acked.is_none()) && link.is_quiet(now, again);
        if is_overdue && (link.acked.is_none() || link.mark_overdue(now) >= transit_time) {
            link.probed(now);
            let to = link.to;
            self.send(to, Body::Probe, out);
        }
    }
}
