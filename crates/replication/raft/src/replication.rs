//! The leader's side of log replication: sending entries and handling responses (section 5.3; thesis, 10.2.1).
//!
//! The leader first finds a follower's match index by sending one append at a time. It then streams
//! entries, limited by a flow control window. An unresponsive follower gets only heartbeats,
//! regardless of the write load.

use quorate_contracts::{DiskSpace, Entry, EntryId, LogIndex, NodeId, Output, Time, Window};

use crate::context::Context;
use crate::leader::Leader;
use crate::log::{Slice, cost};
use crate::node::Outputs;
use crate::progress::{Progress, ReplicationMode};
use crate::{Body, Limits};

impl Leader {
    pub(crate) fn feed_everyone(&mut self, cx: &Context<'_>, now: Time, out: &mut Outputs) {
        for to in self.others() {
            self.feed(cx, now, to, out);
        }
        self.offered = cx.log.last().index;
    }

    /// The ids of all followers.
    pub(crate) fn others(&self) -> Vec<NodeId> {
        self.progress.keys().copied().collect()
    }

    /// Sends a follower as many entries as its window allows. If no entries can be sent, the
    /// follower may still be sent the new commit index. A lagging follower gets its backlog over
    /// several steps, because sending a full window at once would delay other writes.
    fn feed(&mut self, cx: &Context<'_>, now: Time, to: NodeId, out: &mut Outputs) {
        let window = cx.window();
        let Limits { append_bytes, feed_bytes, .. } = cx.config.limits;
        let mut old_bytes = 0;
        loop {
            let Some(progress) = self.progress.get_mut(&to) else { return };
            let next = progress.next;
            let room = progress.has_room(window);
            if !room || next > cx.log.last().index {
                break;
            }
            let is_old = next <= self.offered;
            if is_old && old_bytes >= feed_bytes {
                self.feed_again_at = Some(now.next());
                break;
            }
            let bytes_max = if is_old { append_bytes.min(feed_bytes) } else { append_bytes };
            match cx.log.slice(next, cx.log.last().index, bytes_max) {
                Slice::Entries(entries) => old_bytes += self.send_entries(cx, to, entries, out),
                Slice::OnDisk => {
                    self.read_for(cx, next, out);
                    break;
                }
                Slice::Compacted => return self.start_snapshot(cx, now, to, out),
            }
        }
        self.send_commit(cx, to, out);
    }

    /// Sends entries to a follower and returns their size in bytes.
    fn send_entries(
        &mut self,
        cx: &Context<'_>,
        to: NodeId,
        entries: Vec<Entry>,
        out: &mut Outputs,
    ) -> usize {
        let (Some(first), Some(last)) = (entries.first(), entries.last()) else { return 0 };
        let first = first.id.index;
        let last = last.id.index;
        let bytes = entries.iter().map(cost).sum();
        self.send_append(cx, to, LogIndex(first.0 - 1), entries, out);
        if let Some(progress) = self.progress.get_mut(&to) {
            progress.record_sent(last, bytes);
        }
        bytes
    }

    /// Sends an append with the entries after `prev`, without waiting for the leader's own disk.
    fn send_append(
        &mut self,
        cx: &Context<'_>,
        to: NodeId,
        prev: LogIndex,
        entries: Vec<Entry>,
        out: &mut Outputs,
    ) {
        // If the term of `prev` is unknown, use the zero id. The message then only tells the
        // follower that the leader is alive.
        let prev = cx.log.term_at(prev).map_or(EntryId::ZERO, |term| EntryId::new(prev, term));
        let commit = *cx.commit;
        let round = self.rounds.newest();
        if let Some(progress) = self.progress.get_mut(&to) {
            progress.announced_commit = commit;
            progress.announced_round = round;
        }
        cx.send(out, to, Body::AppendEntries { prev, entries, commit, round });
    }

    /// Sends a new commit index promptly, because the follower's clients are waiting for it (RAFT-8). The message
    /// reuses the latest round, so a follower that has acknowledged that round need not respond.
    fn send_commit(&mut self, cx: &Context<'_>, to: NodeId, out: &mut Outputs) {
        let commit = *cx.commit;
        let Some(progress) = self.progress.get_mut(&to) else { return };
        if progress.wants_commit(commit) {
            self.send_heartbeat(cx, to, out);
        }
    }

    /// Starts a new round and sends the heartbeats that are due.
    pub(crate) fn send_heartbeats(&mut self, cx: &Context<'_>, now: Time, out: &mut Outputs) {
        let timing = cx.config.timing;
        let base = cx.log.base().index;
        self.forget_removed(cx, now);
        let receivers = self.advance_sleep(cx, now, out);
        let next_at = now + self.heartbeat_interval(cx);
        self.heartbeat_at = next_at;
        if receivers.is_empty() {
            return;
        }
        self.rounds.begin(now);
        for progress in self.progress.values_mut().filter(|p| p.feed == ReplicationMode::Replicate)
        {
            // Go back to probing if the streamed entries have since been compacted. A heartbeat
            // cannot check whether the follower received them, because the term of the preceding
            // entry is no longer known.
            let compacted = progress.next <= base;
            // Stop streaming to an unresponsive follower.
            let silent = progress.heard + timing.election_min <= now;
            if compacted || silent {
                progress.probe(progress.matched.next());
            }
        }
        for to in receivers {
            if self.progress.get(&to).is_some_and(Progress::has_backlog) {
                self.send_sign_of_life(cx, to, out);
            }
            self.send_heartbeat(cx, to, out);
            self.retry_snapshot(cx, now, to, out);
        }
    }

    /// Sends a heartbeat that checks no entry, so it need not wait behind those in flight. On a slow
    /// link, they can take longer than an election timeout.
    fn send_sign_of_life(&self, cx: &Context<'_>, to: NodeId, out: &mut Outputs) {
        let prev = EntryId::ZERO;
        let entries = Vec::new();
        let round = self.rounds.newest();
        cx.send(out, to, Body::AppendEntries { prev, entries, commit: *cx.commit, round });
    }

    /// Sends an empty append, which checks that the follower has the entry just before its next
    /// index.
    pub(crate) fn send_heartbeat(&mut self, cx: &Context<'_>, to: NodeId, out: &mut Outputs) {
        let Some(progress) = self.progress.get_mut(&to) else { return };
        let prev = LogIndex(progress.next.0 - 1);
        self.send_append(cx, to, prev, Vec::new(), out);
    }

    /// Handles `Accepted`: the follower's log matches and is durable up to `matched`.
    pub(crate) fn handle_accepted(
        &mut self,
        cx: &mut Context<'_>,
        from: NodeId,
        matched: LogIndex,
        round: u64,
    ) {
        let last = cx.log.last().index;
        let Some(progress) = self.progress.get_mut(&from) else { return };
        progress.disk = DiskSpace::Enough;
        if round >= progress.trusted_since {
            self.update_match(cx, from, matched);
        }
        self.check_transfer_target(cx, from);
        // Pending entries and the commit index are sent at the next wake-up, after the current
        // batch of inputs has been handled.
        self.feed_due |= self.progress.get(&from).is_some_and(|p| p.next <= last);
    }

    /// Records a valid acknowledgement and advances the commit index if possible.
    fn update_match(&mut self, cx: &mut Context<'_>, from: NodeId, matched: LogIndex) {
        let last = cx.log.last().index;
        let Some(progress) = self.progress.get_mut(&from) else { return };
        assert!(matched <= last, "{from} has {matched}, which the leader never had (last {last})");
        let has_advanced = progress.record_match(matched);
        if progress.may_stream(matched) {
            progress.replicate();
        }
        progress.is_catching_up &=
            progress.feed != ReplicationMode::Replicate || progress.next <= last;
        if has_advanced {
            progress.proven_in = self.rounds.newest();
            self.advance_commit(cx);
        }
    }

    /// Handles `Rejected` by probing further back, one term at a time (RAFT-10).
    pub(crate) fn handle_rejected(
        &mut self,
        cx: &Context<'_>,
        now: Time,
        from: NodeId,
        prev: LogIndex,
        hint: EntryId,
        round: u64,
    ) {
        let next = cx.next_after(hint);
        let Some(progress) = self.progress.get_mut(&from) else { return };
        // After a gap, the follower rejects the rest of the window. Act only on the first
        // rejection. Otherwise the leader would resend the window for each one.
        if progress.is_new(prev) && round >= progress.probing_since {
            progress.probing_since = self.rounds.begin(now);
            progress.probe(next);
            self.feed_due = true;
        }
    }

    /// Whether a rejection proves that `from` has lost acknowledged entries.
    pub(crate) fn has_reverted(&self, from: NodeId, prev: LogIndex, round: u64) -> bool {
        self.progress.get(&from).is_some_and(|progress| progress.has_reverted(prev, round))
    }

    /// Tells a follower that it has lost acknowledged entries. The leader resends them only after
    /// the follower confirms that it has stopped voting.
    pub(crate) fn send_reverted(
        &self,
        cx: &Context<'_>,
        to: NodeId,
        round: u64,
        out: &mut Outputs,
    ) {
        let Some(matched) = self.progress.get(&to).map(|progress| progress.matched) else { return };
        if let Some(term) = cx.log.term_at(matched) {
            let last = EntryId::new(matched, term);
            cx.send(out, to, Body::Reverted { last, round });
        }
    }

    /// Handles `Damaged`. The leader resends the affected entries and stops counting the follower's
    /// copies towards a quorum.
    pub(crate) fn handle_damaged(
        &mut self,
        cx: &Context<'_>,
        now: Time,
        from: NodeId,
        hint: EntryId,
        round: u64,
    ) {
        let next = cx.next_after(hint);
        let Some(progress) = self.progress.get_mut(&from) else { return };
        if round >= progress.trusted_since {
            let since = self.rounds.begin(now);
            progress.record_loss(next, since);
            if !matches!(progress.feed, ReplicationMode::Snapshot { .. }) {
                progress.probing_since = since;
                progress.probe(next);
                self.feed_due = true;
            }
        }
    }

    /// Records a response to `round`. The response proves that the follower was still in this term
    /// after the round began.
    pub(crate) fn record_response(
        &mut self,
        cx: &mut Context<'_>,
        now: Time,
        from: NodeId,
        round: u64,
        out: &mut Outputs,
    ) {
        let Some(progress) = self.progress.get_mut(&from) else { return };
        progress.heard = now;
        progress.answered_round = progress.answered_round.max(round);
        self.confirm_reads(cx, out);
    }

    /// Reads entries from disk for a lagging follower. Only one read runs at a time, and all
    /// followers share it.
    fn read_for(&mut self, cx: &Context<'_>, from: LogIndex, out: &mut Outputs) {
        let Limits { append_bytes, feed_bytes, .. } = cx.config.limits;
        let to = cx.log.last().index;
        let bytes_max = append_bytes.min(feed_bytes);
        if self.reading.is_none() {
            self.reading = Some(from);
            out.push(Output::ReadLog { from, to, bytes_max });
        }
    }

    /// Handles entries that were read from disk, by sending them to every follower that needs index
    /// `first` next.
    pub(crate) fn handle_entries_read(
        &mut self,
        cx: &Context<'_>,
        first: LogIndex,
        entries: &[Entry],
        out: &mut Outputs,
    ) {
        let window = cx.window();
        if self.reading == Some(first) {
            self.reading = None;
            self.feed_due = true;
        }
        // The log may have changed during the read. If the preceding entry was compacted, the follower needs the
        // snapshot instead.
        if cx.log.term_at(LogIndex(first.0 - 1)).is_none() {
            return;
        }
        let valid = entries.iter().take_while(|entry| cx.log.holds(entry.id)).count();
        for to in self.others() {
            let Some(progress) = self.progress.get_mut(&to) else { continue };
            if progress.next == first && progress.has_room(window) {
                self.send_entries(cx, to, entries[..valid].to_vec(), out);
            }
        }
    }
}

impl Context<'_> {
    pub(crate) fn window(&self) -> Window {
        let Limits { window_messages, window_bytes, .. } = self.config.limits;
        Window { messages: window_messages, bytes: window_bytes }
    }

    /// Returns the next index to send to a follower, given that its log may match up to `hint`. If
    /// any matching entry must already have been compacted, the returned index triggers a snapshot
    /// transfer.
    fn next_after(&self, hint: EntryId) -> LogIndex {
        let base = self.log.base();
        if hint.index <= base.index && hint != base {
            base.index
        } else {
            self.log.last_not_above(hint.index, hint.term).index.next()
        }
    }
}
