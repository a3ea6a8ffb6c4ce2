//! Coordinates a failed replica with the rest of its group.
//!
//! - Failed replicas tell the others their [`Condition`].
//! - A failed leader transfers leadership to a healthy follower. If there is none, it continues to lead, so
//!   that every replica receives the entry, and members can still be replaced. It takes no proposals.
//! - A replica that cannot rebuild itself asks a healthy leader for its state.
//! - If a majority is stuck at one entry, the group is *parked* until a build can apply that entry or
//!   an operator skips it (`skips`). It must not pin the shared log meanwhile. When storage asks, it
//!   saves the state before the entry, and writes the later entries again at the end of the log.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use quorate_contracts::{
    Entry, EntryId, Input, LogIndex, NodeId, Output, RaftService, Record, Time, When, wire_format,
};

use crate::containment::Recovery;
use crate::{Outage, Replica, ReplicaMessage, Request};

/// How often a failed replica reports its condition, and a failed leader tries to hand over.
const REPEAT_EVERY: Duration = Duration::from_secs(1);
/// A report that is not repeated is forgotten after this long.
const VALID_FOR: Duration = Duration::from_millis(3_500);

/// The health that a replica reports to the others.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Condition {
    /// It has recovered.
    Well,
    /// It is rebuilding its state.
    Rebuilding,
    /// It cannot apply this entry.
    Stuck(EntryId),
    /// Its thread is stalled. The node sends this on the replica's behalf.
    Stalled,
}

wire_format!(enum Condition { 1 => Well, 2 => Rebuilding, 3 => Stuck(entry), 4 => Stalled });

/// One replica's knowledge of the failures in its group.
#[derive(Debug, Default)]
pub(crate) struct Parking {
    /// The failed replicas, and until when their reports count.
    failed: BTreeMap<NodeId, (Condition, Time)>,
    report_at: Option<Time>,
    hand_over_at: Time,
    /// The entries that have been read from the disk so far, to be rewritten at the end of the log.
    gathered: Option<Vec<Entry>>,
}

impl Parking {
    /// Notes that this replica has failed or recovered.
    pub(crate) fn note_change(&mut self, now: Time) {
        self.report_at = Some(now);
        self.gathered = None;
    }

    pub(crate) fn has_failed(&self, node: NodeId) -> bool {
        self.failed.contains_key(&node)
    }

    pub(crate) fn deadline(&self) -> Option<Time> {
        self.failed.values().map(|(_, until)| *until).chain(self.report_at).min()
    }

    #[inline]
    pub(crate) fn is_quiet(&self) -> bool {
        self.report_at.is_none() && self.failed.is_empty()
    }
}

impl<S: RaftService> Replica<S> {
    pub(crate) fn handle_condition(&mut self, now: Time, from: NodeId, condition: Condition) {
        match condition {
            Condition::Stalled => self.raft_step(now, Input::MemberLost { member: from }),
            Condition::Well => _ = self.parking.failed.remove(&from),
            _ => _ = self.parking.failed.insert(from, (condition, now + VALID_FOR)),
        }
        // The sender got past the entry at which this replica is stuck, so the two failures here may have
        // been transient. Try the entry again.
        if let (Condition::Stuck(later), Some(recovery)) = (condition, &mut self.recovery)
            && let Some(own) = recovery.stuck_at()
            && own.index < later.index
            && !self.skips.contains_key(&own)
        {
            recovery.is_stuck = false;
        }
    }

    /// Whether a majority is stuck at `entry`, and there is no healthy leader.
    pub(crate) fn is_parked_at(&self, entry: EntryId) -> bool {
        let failed = &self.parking.failed;
        let is_stuck = |node| {
            node == self.raft.node()
                || failed.get(&node).is_some_and(|(it, _)| *it == Condition::Stuck(entry))
        };
        self.raft.membership().is_quorum(is_stuck) && self.healthy_leader().is_none()
    }

    fn healthy_leader(&self) -> Option<NodeId> {
        self.raft.leader().filter(|it| *it != self.raft.node() && !self.parking.has_failed(*it))
    }

    /// Reports this replica's condition, asks for state, transfers leadership and releases the log, as each
    /// becomes due.
    pub(crate) fn advance_parking(&mut self, now: Time, out: &mut Vec<Output<Self>>) {
        self.parking.failed.retain(|_, (_, until)| now < *until);
        if self.parking.report_at.is_some_and(|at| at <= now) {
            self.parking.report_at = self.recovery.as_ref().map(|_| now + REPEAT_EVERY);
            self.report_condition(out);
            self.ask_for_state(now, out);
        }
        if self.recovery.is_some() {
            self.hand_over(now);
        }
        self.release_log(out);
    }

    fn report_condition(&self, out: &mut Vec<Output<Self>>) {
        let condition = match &self.recovery {
            None => Condition::Well,
            Some(recovery) => recovery.stuck_at().map_or(Condition::Rebuilding, Condition::Stuck),
        };
        let members: BTreeSet<NodeId> = self.raft.membership().everyone().into_iter().collect();
        for to in members.into_iter().filter(|it| *it != self.raft.node()) {
            out.push(Output::Send {
                when: When::Now,
                to,
                message: ReplicaMessage::Condition(condition),
            });
        }
    }

    /// Transfers the leadership to a healthy follower, if this replica leads.
    pub(crate) fn hand_over(&mut self, now: Time) {
        self.hand_over_if(now, |_, _| true);
    }

    /// Like [`Self::hand_over`], but only to a follower that is suitable.
    pub(crate) fn hand_over_if(&mut self, now: Time, is_suitable: fn(&Self, NodeId) -> bool) {
        if !self.raft.is_leader() || now < self.parking.hand_over_at {
            return;
        }
        let voters = &self.raft.membership().voters;
        let timing = self.raft.config.timing;
        let followers = self.raft.followers().into_iter().filter(|it| {
            let is_up = it.feed == "asleep" || now < it.heard + timing.election_min;
            is_up && voters.contains(&it.node) && !self.parking.has_failed(it.node)
        });
        let followers = followers.filter(|it| is_suitable(self, it.node));
        if let Some(best) = followers.max_by_key(|it| it.matched) {
            self.parking.hand_over_at = now + timing.election_max + REPEAT_EVERY;
            self.raft_step(now, Input::Requested(Request::Transfer(Some(best.node))));
        }
    }

    fn ask_for_state(&mut self, now: Time, out: &mut Vec<Output<Self>>) {
        // The leader's state may include the entry that this replica has promised not to apply, so it must
        // not be requested.
        let is_promised =
            |it: &Recovery| it.stuck_at().is_some_and(|it| self.skips.contains_key(&it));
        let recovery = self.recovery.as_ref().filter(|it| it.needs_help() && !is_promised(it));
        let (Some(recovery), Some(to)) = (recovery, self.healthy_leader()) else { return };
        // The new snapshot must also cover this replica's own, because the log may begin there even if that
        // snapshot could never be loaded.
        let at_least = recovery.resumes_after.max(self.raft.snapshot_index().unwrap_or_default());
        let is_arriving = self.raft.wanted_snapshot.is_some_and(|(_, ask_at)| now < ask_at);
        if !is_arriving && !self.loading.is_on() {
            self.raft.wanted_snapshot = Some((at_least, now));
            let message = ReplicaMessage::Rebuild { since: at_least, at_least };
            out.push(Output::Send { when: When::Now, to, message });
        }
    }

    /// Whether the machine holds exactly the entries before the one that it is stuck at.
    pub(crate) fn has_last_good_state(&self) -> bool {
        let stuck_at = self.recovery.as_ref().and_then(Recovery::stuck_at);
        stuck_at.is_some_and(|it| it.index == self.applied.index.next())
            && self.is_between_entries()
    }

    /// Rewrites the entries after the snapshot at the end of the shared log, if storage needs to free their
    /// segments.
    fn release_log(&mut self, out: &mut Vec<Output<Self>>) {
        let Some(Outage::Parked(entry)) = self.outage() else { return self.stop_gathering() };
        let base = self.raft.base();
        let written = self.raft.durability.written();
        let is_due = self.raft.compaction_requested >= entry.index
            && base.index.next() == entry.index
            && self.raft.is_whole()
            && self.raft.durable_index() == self.raft.last().index;
        if !is_due {
            return self.stop_gathering();
        }
        let gathered = self.parking.gathered.as_ref().map_or(0, Vec::len);
        let from = LogIndex(entry.index.0 + gathered as u64);
        if from < self.raft.log.first_in_memory() {
            self.parking.gathered.get_or_insert_default();
            return self.read_committed(from, written, out);
        }
        // Keep the entries in memory, because they cannot be read from their new location before the write
        // completes.
        self.raft.log.restore_front(self.parking.gathered.take().unwrap_or_default());
        let indexes = (entry.index.0..=written.0).map(LogIndex);
        let entries = indexes.map_while(|index| self.raft.entry(index).cloned()).collect();
        let base = Some(base);
        let truncate_from = Some(entry.index);
        let record = Record { base, truncate_from, entries, ..Record::default() };
        (self.raft.compaction_requested, self.raft.compaction_urgent) = Default::default();
        self.raft.persist(record, &mut self.raft_out);
        self.raft.rewritten = self.raft.durability.mark();
    }

    fn stop_gathering(&mut self) {
        self.reading &= self.parking.gathered.take().is_none();
    }

    /// Collects the entries that [`Self::release_log`] has requested. Returns false if the entries belong to
    /// another read.
    pub(crate) fn gather(&mut self, from: LogIndex, entries: &[Entry]) -> bool {
        let Some(gathered) = &mut self.parking.gathered else { return false };
        if from.0 != self.raft.base().index.0 + 1 + gathered.len() as u64 {
            return false;
        }
        gathered.extend(entries.iter().take_while(|it| self.raft.log.holds(it.id)).cloned());
        true
    }
}
