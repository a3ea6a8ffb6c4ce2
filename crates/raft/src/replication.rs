//! The leader's side of log replication: sending entries and handling responses (section 5.3; thesis, 10.2.1).
//!
//! The leader probes for the match index with one append at a time, then streams entries within a window. An
//! unresponsive follower gets only heartbeats, regardless of the write load.

use quorate_contracts::{Entry, EntryId, LogIndex, NodeId, Output, Room, Time, When};

use crate::log::{Slice, cost};
use crate::node::{Outputs, Raft, Role};
use crate::progress::{Feed, Progress, Window};
use crate::{Body, Limits};

impl Raft {
    pub(crate) fn feed_everyone(&mut self, now: Time, out: &mut Outputs) {
        for to in self.others() {
            self.feed(now, to, out);
        }
        let last = self.log.last().index;
        if let Role::Leader(leader) = &mut self.role {
            leader.offered = last;
        }
    }

    /// The ids of all followers.
    pub(crate) fn others(&self) -> Vec<NodeId> {
        match &self.role {
            Role::Leader(leader) => leader.progress.keys().copied().collect(),
            _ => Vec::new(),
        }
    }

    fn window(&self) -> Window {
        let Limits { window_messages, window_bytes, .. } = self.config.limits;
        Window { messages: window_messages, bytes: window_bytes }
    }

    /// Sends a follower as many entries as its window allows, or at least the commit index. A lagging follower gets its
    /// backlog over several steps, because sending a full window at once would delay other writes.
    fn feed(&mut self, now: Time, to: NodeId, out: &mut Outputs) {
        let (window, Limits { append_bytes, feed_bytes, .. }) = (self.window(), self.config.limits);
        let mut old_bytes = 0;
        loop {
            let offered = self.offered();
            let Some(progress) = self.progress_mut(to) else { return };
            let (next, room) = (progress.next, progress.has_room(window));
            if !room || next > self.log.last().index {
                break;
            }
            let is_old = next <= offered;
            if is_old && old_bytes >= feed_bytes {
                if let Role::Leader(leader) = &mut self.role {
                    leader.feed_again_at = Some(now.next());
                }
                break;
            }
            let bytes_max = if is_old { append_bytes.min(feed_bytes) } else { append_bytes };
            match self.log.slice(next, self.log.last().index, bytes_max) {
                Slice::Entries(entries) => old_bytes += self.send_entries(to, entries, out),
                Slice::OnDisk => {
                    self.read_for(next, out);
                    break;
                }
                Slice::Compacted => return self.start_snapshot(now, to, out),
            }
        }
        self.tell_commit(to, out);
    }

    /// The last entry that everybody could have been sent before now.
    fn offered(&self) -> LogIndex {
        match &self.role {
            Role::Leader(leader) => leader.offered,
            _ => LogIndex::ZERO,
        }
    }

    /// Sends entries to a follower and returns their size in bytes.
    fn send_entries(&mut self, to: NodeId, entries: Vec<Entry>, out: &mut Outputs) -> usize {
        let (Some(first), Some(last)) = (entries.first(), entries.last()) else { return 0 };
        let (first, last) = (first.id.index, last.id.index);
        let bytes = entries.iter().map(cost).sum();
        self.send_append(to, LogIndex(first.0 - 1), entries, out);
        if let Some(progress) = self.progress_mut(to) {
            progress.sent(last, bytes);
        }
        bytes
    }

    /// Sends an append that follows `prev`, without waiting for the leader's own disk.
    fn send_append(&mut self, to: NodeId, prev: LogIndex, entries: Vec<Entry>, out: &mut Outputs) {
        // If the term of `prev` is unknown, the message only shows that the leader is alive.
        let prev = self.log.term_at(prev).map_or(EntryId::ZERO, |term| EntryId::new(prev, term));
        let commit = self.commit;
        let Role::Leader(leader) = &mut self.role else { return };
        let round = leader.rounds.newest();
        if let Some(progress) = leader.progress.get_mut(&to) {
            progress.told_commit = commit;
            progress.told_round = round;
        }
        self.send(out, When::Now, to, Body::AppendEntries { prev, entries, commit, round });
    }

    /// Sends a new commit index promptly, because the follower's clients are waiting for it (RAFT-8). The message
    /// reuses the latest round, so a follower that has acknowledged that round need not respond.
    fn tell_commit(&mut self, to: NodeId, out: &mut Outputs) {
        let commit = self.commit;
        let Some(progress) = self.progress_mut(to) else { return };
        if progress.wants_commit(commit) {
            self.send_heartbeat(to, out);
        }
    }

    /// Starts a new round and sends the heartbeats that are due.
    pub(crate) fn heartbeat(&mut self, now: Time, out: &mut Outputs) {
        let timing = self.config.timing;
        let base = self.log.base().index;
        self.forget_those_that_left(now);
        let receivers = self.heartbeat_for(now, out);
        let next_at = now + self.heartbeat_interval();
        let Role::Leader(leader) = &mut self.role else { return };
        leader.heartbeat_at = next_at;
        if receivers.is_empty() {
            return;
        }
        leader.rounds.begin(now);
        for progress in leader.progress.values_mut().filter(|p| p.feed == Feed::Replicate) {
            // Streamed entries may have been compacted since. A heartbeat could not detect their loss, because the term
            // of the preceding entry is unknown.
            let compacted = progress.next <= base;
            // Stop streaming to an unresponsive follower.
            let silent = progress.heard + timing.election_min <= now;
            if compacted || silent {
                progress.probe(progress.matched.next());
            }
        }
        for to in receivers {
            self.send_heartbeat(to, out);
            self.retry_snapshot(now, to, out);
        }
    }

    /// Sends an empty append, which checks that the logs match just before the next index.
    pub(crate) fn send_heartbeat(&mut self, to: NodeId, out: &mut Outputs) {
        let Some(progress) = self.progress_mut(to) else { return };
        let prev = LogIndex(progress.next.0 - 1);
        self.send_append(to, prev, Vec::new(), out);
    }

    /// Handles `Accepted`: the follower's log matches and is durable up to `matched`.
    pub(crate) fn accepted(
        &mut self,
        now: Time,
        from: NodeId,
        matched: LogIndex,
        round: u64,
        out: &mut Outputs,
    ) {
        let last = self.log.last().index;
        let Some(progress) = self.progress_mut(from) else { return };
        progress.disk = Room::Enough;
        if round >= progress.believed_since {
            self.vouched(from, matched);
        }
        self.answered(now, from, round, out);
        self.transfer_heard(from);
        // Pending entries and the commit index are sent on the wake-up after this batch.
        if let Role::Leader(leader) = &mut self.role {
            leader.feed_due |= leader.progress.get(&from).is_some_and(|p| p.next <= last);
        }
    }

    /// Records a valid acknowledgement and advances the commit index if possible.
    fn vouched(&mut self, from: NodeId, matched: LogIndex) {
        let last = self.log.last().index;
        let Some(progress) = self.progress_mut(from) else { return };
        assert!(matched <= last, "{from} has {matched}, which the leader never had (last {last})");
        let news = progress.accepted(matched);
        if progress.may_stream(matched) {
            progress.replicate();
        }
        if news {
            self.proven(from);
            self.advance_commit();
        }
    }

    fn proven(&mut self, from: NodeId) {
        let Role::Leader(leader) = &mut self.role else { return };
        let round = leader.rounds.newest();
        if let Some(progress) = leader.progress.get_mut(&from) {
            progress.proven_in = round;
        }
    }

    /// Handles `Rejected` by probing further back, one term at a time (RAFT-10).
    pub(crate) fn rejected(
        &mut self,
        now: Time,
        from: NodeId,
        prev: LogIndex,
        hint: EntryId,
        round: u64,
        out: &mut Outputs,
    ) {
        let next = self.next_after(hint);
        let Role::Leader(leader) = &mut self.role else { return };
        let Some(progress) = leader.progress.get_mut(&from) else { return };
        if progress.has_reverted(prev, round) {
            self.tell_reverted(from, round, out);
            return self.answered(now, from, round, out);
        }
        // After a gap, the follower rejects the rest of the window. Act only on the first rejection, or each one would
        // resend the window.
        if progress.is_news(prev) && round >= progress.probing_since {
            progress.probing_since = leader.rounds.begin(now);
            progress.probe(next);
            leader.feed_due = true;
        }
        self.answered(now, from, round, out);
    }

    /// Tells a follower that it has lost acknowledged entries. They are resent only after it confirms that it has
    /// stopped voting.
    fn tell_reverted(&mut self, to: NodeId, round: u64, out: &mut Outputs) {
        let Some(matched) = self.progress_mut(to).map(|progress| progress.matched) else { return };
        if let Some(term) = self.log.term_at(matched) {
            let last = EntryId::new(matched, term);
            self.send(out, When::Now, to, Body::Reverted { last, round });
        }
    }

    /// Handles `Damaged`: stops counting the affected entries and resends them.
    pub(crate) fn damaged(
        &mut self,
        now: Time,
        from: NodeId,
        hint: EntryId,
        round: u64,
        out: &mut Outputs,
    ) {
        let next = self.next_after(hint);
        let Role::Leader(leader) = &mut self.role else { return };
        let Some(progress) = leader.progress.get_mut(&from) else { return };
        if round >= progress.believed_since {
            let since = leader.rounds.begin(now);
            progress.lost(next, since);
            if !matches!(progress.feed, Feed::Snapshot { .. }) {
                progress.probing_since = since;
                progress.probe(next);
                leader.feed_due = true;
            }
        }
        self.answered(now, from, round, out);
    }

    /// The next index for a follower whose log may match up to `hint`. If any match lies in the compacted prefix, the
    /// result triggers a snapshot.
    fn next_after(&self, hint: EntryId) -> LogIndex {
        let base = self.log.base();
        if hint.index <= base.index && hint != base {
            base.index
        } else {
            self.log.last_not_above(hint.index, hint.term).index.next()
        }
    }

    /// Records a response to `round`, which proves that the follower was in this term after the round began.
    pub(crate) fn answered(&mut self, now: Time, from: NodeId, round: u64, out: &mut Outputs) {
        let Some(progress) = self.progress_mut(from) else { return };
        progress.heard = now;
        progress.answered_round = progress.answered_round.max(round);
        self.confirm_reads(out);
    }

    /// Reads entries from disk for a lagging follower. All followers share one read at a time.
    fn read_for(&mut self, from: LogIndex, out: &mut Outputs) {
        let Limits { append_bytes, feed_bytes, .. } = self.config.limits;
        let (to, bytes_max) = (self.log.last().index, append_bytes.min(feed_bytes));
        let Role::Leader(leader) = &mut self.role else { return };
        if leader.reading.is_none() {
            leader.reading = Some(from);
            out.push(Output::ReadLog { from, to, bytes_max });
        }
    }

    /// Sends entries read from disk to every follower whose next index is `first`.
    pub(crate) fn entries_read(&mut self, first: LogIndex, entries: &[Entry], out: &mut Outputs) {
        let window = self.window();
        let Role::Leader(leader) = &mut self.role else { return };
        if leader.reading == Some(first) {
            leader.reading = None;
            leader.feed_due = true;
        }
        // The log may have changed during the read. If the preceding entry was compacted, the follower needs the
        // snapshot instead.
        if self.log.term_at(LogIndex(first.0 - 1)).is_none() {
            return;
        }
        let valid = entries.iter().take_while(|entry| self.log.holds(entry.id)).count();
        for to in self.others() {
            let Some(progress) = self.progress_mut(to) else { continue };
            if progress.next == first && progress.has_room(window) {
                self.send_entries(to, entries[..valid].to_vec(), out);
            }
        }
    }

    pub(crate) fn progress_mut(&mut self, of: NodeId) -> Option<&mut Progress> {
        match &mut self.role {
            Role::Leader(leader) => leader.progress.get_mut(&of),
            _ => None,
        }
    }
}
