//! The follower's side of log replication and snapshot transfer (sections 5.3 and 7).

use std::collections::VecDeque;

use bytes::Bytes;
use quorate_contracts::{
    DiskSpace, Entry, EntryId, EntryKind, LogIndex, NodeId, Output, Record, SnapshotInput,
    SnapshotMeta, SnapshotOutput, Term, Time,
};

use crate::Body;
use crate::durability::AckedRound;
use crate::node::{Outputs, Raft, decode_membership};

/// A snapshot that is being received.
#[derive(Debug)]
pub(crate) struct Incoming {
    meta: SnapshotMeta,
    from: NodeId,
    /// The term and round in which the leader sent the latest chunk. Round numbers restart in each
    /// term.
    asked_in: (Term, u64),
    /// The number of snapshot bytes written to the file so far.
    written: u64,
    /// The end of the chunks received so far. Those beyond `written` are being written or waiting.
    received: u64,
    /// The chunks that wait for the disk, each with whether it is the last.
    waiting: VecDeque<(Bytes, bool)>,
    /// The state of the file.
    stage: Stage,
}

impl Incoming {
    /// Whether this transfer has the given sender and snapshot.
    fn is(&self, from: NodeId, meta: &SnapshotMeta) -> bool {
        self.from == from && self.meta == *meta
    }

    /// Whether the transfer can be abandoned. This is the case if no disk operation is pending and
    /// this server has already committed all entries that the snapshot covers.
    fn is_needless(&self, commit: LogIndex) -> bool {
        self.stage == Stage::Idle && self.meta.last.index <= commit
    }

    /// Starts writing the next waiting chunk, unless the disk is busy.
    fn write_next(&mut self, out: &mut Outputs) {
        if self.stage == Stage::Idle
            && let Some((bytes, done)) = self.waiting.pop_front()
        {
            self.stage = Stage::Writing { done };
            out.push(Output::Snapshot(SnapshotOutput::Write { offset: self.written, bytes }));
        }
    }
}

/// The state of an incoming snapshot's file.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Stage {
    /// Waiting for the next chunk.
    Idle,
    /// A chunk is being written. `done` is true if it is the last chunk.
    Writing { done: bool },
    /// Syncing and renaming the file.
    Finishing,
}

impl Raft {
    /// Handles `AppendEntries` (section 5.3; Figure 2, receiver rules 2 to 5).
    #[expect(clippy::too_many_arguments, reason = "the fields of one message")]
    pub(crate) fn append_entries(
        &mut self,
        now: Time,
        from: NodeId,
        prev: EntryId,
        entries: Vec<Entry>,
        commit: LogIndex,
        round: u64,
        out: &mut Outputs,
    ) {
        self.accept_leader(now, from);
        self.leader_commit = commit;
        if self.request_repair(from, prev, round, out) {
            return;
        }
        // Entries covered by the snapshot are committed, so they match every leader's log.
        if prev.index >= self.log.base().index && !self.log.holds(prev) {
            let when = self.gate_on_term(out);
            let hint = self.log.last_not_above(prev.index, prev.term);
            self.send(out, when, from, Body::Rejected { prev: prev.index, hint, round });
            return;
        }
        let brings_nothing = entries.is_empty();
        let entries = self.with_room_for(entries);
        let agreed = LogIndex(prev.index.0 + entries.len() as u64);
        let heartbeat = entries.is_empty();
        self.store(entries, out);
        let agreed = self.log_repair.whole_up_to(agreed);
        self.confirm(agreed, out);
        self.commit_up_to(commit.min(agreed));
        // A heartbeat response acknowledges only durable entries, so it never waits for the disk.
        let matched = if heartbeat { agreed.min(self.durability.index()) } else { agreed };
        let when = self.gate_on_log(matched, out);
        let asked = AckedRound { term: self.term(), round, room: self.room };
        // Answer an empty append only if the response carries new information. Under light load,
        // the leader sends the commit index after every write, and answering those messages would
        // double the packet count. The next heartbeat makes up for a lost response, because a new
        // round is always answered.
        if self.durability.record_ack(asked, matched) || !brings_nothing {
            self.send(out, when, from, self.acceptance(matched, round));
        }
    }

    /// Accepts `from` as the leader of this term and resets the election timer.
    pub(crate) fn accept_leader(&mut self, now: Time, from: NodeId) {
        assert!(
            !self.is_leader() && self.leader.is_none_or(|leader| leader == from),
            "Election Safety: {from} leads term {} and so does {:?}",
            self.term(),
            self.leader
        );
        self.become_follower(now, self.term(), Some(from));
        self.leader_heard_at = now;
        self.last_leader = Some(from);
        self.campaigns = 0;
        self.sleeping = false;
        self.reset_election(now);
        self.postpone_stranded(now);
    }

    /// Appends the given entries, skipping those that are already in the log. Truncates the log
    /// only on a conflict (rule 3), and never removes a committed entry.
    fn store(&mut self, entries: Vec<Entry>, out: &mut Outputs) {
        let base = self.log.base().index;
        let known = entries
            .iter()
            .take_while(|entry| entry.id.index <= base || self.log.holds(entry.id))
            .count();
        self.repair(&entries[..known], out);
        let new: Vec<Entry> = entries.into_iter().skip(known).collect();
        let Some(first) = new.first() else { return };
        let mut record = Record::default();
        if first.id.index <= self.log.last().index {
            record.truncate_from = Some(first.id.index);
            self.truncate_from(first.id.index);
        }
        for entry in &new {
            self.append(entry.clone());
        }
        record.entries = new;
        self.persist(record, out);
    }

    fn truncate_from(&mut self, index: LogIndex) {
        assert!(
            index > self.commit,
            "Leader Completeness: entry {index} is committed (up to {}) and would be removed",
            self.commit
        );
        self.log.truncate_from(index);
        self.log_repair.truncate_from(index);
        self.memberships.truncate_from(index);
        self.durability.cut(LogIndex(index.0 - 1));
    }

    /// Appends an entry to the in-memory log. A membership entry takes effect immediately (section 6).
    fn append(&mut self, entry: Entry) {
        if entry.kind == EntryKind::Membership {
            self.memberships.append(entry.id.index, &entry.data);
        }
        self.log.append(entry);
    }

    /// Advances the commit index to `index`.
    pub(crate) fn commit_up_to(&mut self, index: LogIndex) {
        assert!(index <= self.log.last().index, "{index} is committed but not in the log");
        self.commit = self.commit.max(index);
        // Abandon a snapshot transfer that is no longer needed. Otherwise it would prevent this
        // server from taking its own snapshots, and it would never finish if the sender has lost
        // leadership.
        let is_needless =
            |it: &Incoming| it.is_needless(self.commit) && !self.is_replacement(&it.meta);
        if self.incoming.as_ref().is_some_and(is_needless) {
            self.incoming = None;
        }
    }

    /// Handles `InstallSnapshot` (Figure 13). Chunks are accepted only in order. If the snapshot is
    /// stale, the follower replies with its match index instead.
    #[expect(clippy::too_many_arguments, reason = "the fields of one message")]
    pub(crate) fn install_snapshot(
        &mut self,
        now: Time,
        from: NodeId,
        meta: SnapshotMeta,
        offset: u64,
        bytes: Bytes,
        done: bool,
        round: u64,
        out: &mut Outputs,
    ) {
        self.accept_leader(now, from);
        if self.is_replacement(&meta) {
            self.postpone_rebuild_request(now);
        } else if meta.last.index <= self.commit {
            let matched = self.commit.min(self.durability.index());
            let when = self.gate_on_term(out);
            self.send(out, when, from, Body::Accepted { matched, round });
            return;
        }
        if self.snapshot_file_busy || !self.prepare_piece(from, &meta, offset, out) {
            return;
        }
        if let Some(incoming) = &mut self.incoming {
            incoming.asked_in = (self.hard_state.term, round);
            incoming.received += bytes.len() as u64;
            incoming.waiting.push_back((bytes, done));
            incoming.write_next(out);
        }
    }

    /// Prepares to write a chunk and returns whether it is the expected one. If it is the first
    /// chunk of a different snapshot, a new file is started. If it is out of order, the follower
    /// replies with the offset that it expects. Chunks from different senders are never combined,
    /// because two servers may encode the same state differently. While the disk is busy, up to a
    /// window of chunks can wait.
    fn prepare_piece(
        &mut self,
        from: NodeId,
        meta: &SnapshotMeta,
        offset: u64,
        out: &mut Outputs,
    ) -> bool {
        let window_bytes = self.config.limits.window_bytes as u64;
        match &mut self.incoming {
            Some(incoming) if incoming.is(from, meta) && incoming.received == offset => {
                return offset - incoming.written <= window_bytes;
            }
            Some(incoming) if incoming.stage != Stage::Idle => return false,
            Some(incoming) if incoming.is(from, meta) => {}
            _ if offset == 0 => {
                out.push(Output::Snapshot(SnapshotOutput::Begin { meta: meta.clone() }));
                self.incoming = Some(Incoming {
                    meta: meta.clone(),
                    from,
                    asked_in: (self.term(), 0),
                    written: 0,
                    received: 0,
                    waiting: VecDeque::new(),
                    stage: Stage::Idle,
                });
                return true;
            }
            _ => {}
        }
        let wanted = self.incoming.as_ref().filter(|incoming| incoming.is(from, meta));
        let next_offset = wanted.map_or(0, |incoming| incoming.written);
        let when = self.gate_on_term(out);
        self.send(out, when, from, Body::SnapshotProgress { last: meta.last, next_offset });
        false
    }

    /// Handles a completed read or write of a snapshot file.
    pub(crate) fn handle_snapshot(&mut self, now: Time, event: SnapshotInput, out: &mut Outputs) {
        match event {
            SnapshotInput::Written { end } => self.handle_piece_written(end, out),
            SnapshotInput::Finished { meta, .. } => self.adopt_snapshot(now, meta, out),
            SnapshotInput::Piece { .. } if self.is_quarantined() => {}
            SnapshotInput::Piece { meta, offset, bytes, last, to } => {
                self.lead(|leader, cx| {
                    leader.send_piece(cx, now, meta, offset, bytes, last, to, out)
                });
            }
            // No reply is needed, because the leader restarts the transfer after a timeout.
            SnapshotInput::Cancelled { .. } => self.incoming = None,
            SnapshotInput::Loaded { .. } => {}
        }
    }

    fn handle_piece_written(&mut self, end: u64, out: &mut Outputs) {
        let Some(incoming) = &mut self.incoming else { return };
        let Stage::Writing { done } = incoming.stage else { return };
        incoming.written = end;
        if done {
            incoming.stage = Stage::Finishing;
            out.push(Output::Snapshot(SnapshotOutput::Finish));
            return;
        }
        incoming.stage = Stage::Idle;
        incoming.write_next(out);
        let to = incoming.from;
        let last = incoming.meta.last;
        let when = self.gate_on_term(out);
        self.send(out, when, to, Body::SnapshotProgress { last, next_offset: end });
    }

    /// Handles a snapshot that has become durable. If it came from the leader, it is installed. If
    /// this server created it, the log is compacted.
    fn adopt_snapshot(&mut self, now: Time, meta: SnapshotMeta, out: &mut Outputs) {
        let received = self.incoming.take();
        self.snapshot = Some(meta.clone());
        match received {
            Some(incoming) => self.install(&incoming, out),
            None => self.compact(now, meta.last, out),
        }
        self.lead(|leader, cx| leader.begin_rebuild(cx, now, out));
    }

    fn install(&mut self, incoming: &Incoming, out: &mut Outputs) {
        let last = incoming.meta.last;
        if last.index > self.commit {
            let mut record = Record { base: Some(last), ..Record::default() };
            if !self.log.holds(last) {
                record.truncate_from = Some(last.index.next());
                self.log_repair.truncate_from(last.index);
                self.durability.cut(LogIndex::ZERO);
                self.memberships.restore(last.index, decode_membership(&incoming.meta));
            }
            self.log.install(last);
            self.log_repair.record_snapshot(last.index);
            self.memberships.compact(last.index);
            self.durability.record_snapshot(last.index);
            self.commit = last.index;
            self.persist(record, out);
            self.load_received(out);
        } else if self.is_replacement(&incoming.meta) {
            self.load_received(out);
        }
        let when = self.gate_on_log(last.index, out);
        let (term, round) = incoming.asked_in;
        let round = if term == self.term() { round } else { 0 };
        let matched = last.index;
        self.send(out, when, incoming.from, Body::Accepted { matched, round });
    }

    /// Handles a request from the storage layer to release the entries up to `through`. Entries
    /// already covered by a snapshot are compacted immediately.
    pub(crate) fn handle_compaction_request(
        &mut self,
        now: Time,
        through: LogIndex,
        is_urgent: bool,
        out: &mut Outputs,
    ) {
        self.compaction_requested = self.compaction_requested.max(through);
        if is_urgent {
            self.compaction_urgent = self.compaction_urgent.max(through);
        }
        if let Some(last) = self.snapshot.as_ref().map(|meta| meta.last) {
            self.compact(now, last, out);
        }
    }

    /// Compacts the log up to a snapshot. Keeps some trailing entries so that slightly lagging followers do not need
    /// the snapshot, unless storage has asked to release them. Keeps all that the receiver of a snapshot still needs,
    /// unless that request was urgent.
    fn compact(&mut self, now: Time, last: EntryId, out: &mut Outputs) {
        let trailing = LogIndex(last.index.0.saturating_sub(self.config.limits.trailing_entries));
        let keeps_all = self.keeps_log && self.room == DiskSpace::Enough;
        let trailing = if keeps_all { LogIndex::ZERO } else { trailing };
        let mut index = trailing.max(self.compaction_requested.min(last.index));
        if self.room == DiskSpace::Enough
            && let Some(matched) =
                self.as_leader().and_then(|it| it.catching_up_from(&self.config, now))
        {
            index = index.min(matched.max(self.compaction_urgent));
        }
        if index <= self.log.base().index {
            return;
        }
        let Some(term) = self.log.term_at(index) else { return };
        let base = EntryId::new(index, term);
        self.log.compact(base);
        self.memberships.compact(index);
        self.persist(Record { base: Some(base), ..Record::default() }, out);
    }

    /// Whether a snapshot is being received.
    pub fn is_receiving_snapshot(&self) -> bool {
        self.incoming.is_some()
    }

    /// Continues the work that was waiting for writes to become durable.
    pub(crate) fn handle_persisted(&mut self, now: Time, out: &mut Outputs) {
        self.count_own_vote(now, out);
        self.lead(|leader, cx| leader.advance_commit(cx));
        if self.durability.is_durable(self.rewritten) {
            let keep = self.config.limits.memory_bytes;
            self.log.shed(keep, self.durability.index().min(self.commit));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Config, Message};
    use quorate_contracts::{Incarnation, Input, Process, Recovered};

    fn receive(raft: &mut Raft, from: NodeId, term: u64, body: Body) {
        let message = Message { term: Term(term), incarnation: Incarnation::FOUNDER, body };
        raft.step(Time::ZERO, Input::Received { from, message }, &mut Vec::new());
    }

    /// RAFT-18: a leader dies while sending its snapshot, and its successor still has the missing entries. If the
    /// follower kept waiting for the next chunk, it would never take a snapshot and its log would grow without bound.
    #[test]
    fn a_partial_snapshot_is_abandoned_once_the_log_catches_up() {
        let servers = [1, 2, 3].map(NodeId);
        let mut raft = Raft::new(Config::new(servers[1], servers), Recovered::default(), 1);
        let noop = |index| {
            let id = EntryId::new(LogIndex(index), Term(1));
            Entry::new(id, EntryKind::Noop, Bytes::new())
        };
        let meta = SnapshotMeta { last: noop(2).id, membership: Bytes::new() };
        let offset = 0;
        let bytes = Bytes::from_static(b"piece");
        let first = Body::InstallSnapshot { meta, offset, bytes, done: false, round: 1 };
        receive(&mut raft, servers[0], 1, first);
        let written = Input::Snapshot(SnapshotInput::Written { end: 5 });
        raft.step(Time::ZERO, written, &mut Vec::new());
        let append = |commit| {
            let prev = EntryId::ZERO;
            let entries = vec![noop(1), noop(2)];
            Body::AppendEntries { prev, entries, commit: LogIndex(commit), round: 1 }
        };
        receive(&mut raft, servers[2], 2, append(1));
        assert!(raft.is_receiving_snapshot(), "it may be needed yet");
        receive(&mut raft, servers[2], 2, append(2));
        assert!(!raft.is_receiving_snapshot());
    }

    /// eBay/NuRaft 531: a second leader in one term must not be ignored. It means that a server voted twice, and
    /// continuing would spread the damage.
    #[test]
    #[should_panic(expected = "Election Safety")]
    fn a_follower_panics_on_a_second_leader_in_one_term() {
        let servers = [1, 2, 3].map(NodeId);
        let mut raft = Raft::new(Config::new(servers[1], servers), Recovered::default(), 1);
        for leader in [servers[0], servers[2]] {
            let prev = EntryId::ZERO;
            let commit = LogIndex::ZERO;
            let body = Body::AppendEntries { prev, entries: Vec::new(), commit, round: 1 };
            receive(&mut raft, leader, 1, body);
        }
    }
}
