//! Migrates a client from an instance's old shards to its new ones.
//!
//! The client sends nothing more to the old shards, and waits for all their replies. Some of those hand a request back
//! (see [`crate::moved`]). These requests then run at the new shards, in their order, before any later one.

use std::time::Duration;

use bytes::Bytes;
use quorate_keyspace::{Reply, lookup};

use super::client::Client;
use super::dispatch::{Stop, is};
use super::replies::Merge;
use super::shards::{ShardSet, Shards};
use crate::moved::{self, Words};

/// A client is disconnected if its node has not heard of the new shards after this long.
const MAP_WITHIN: Duration = Duration::from_secs(10);

/// One item of a client's unfinished work at the old shards.
pub(super) enum Redo {
    /// A reply that had to wait for an earlier request.
    Reply(Vec<u8>),
    Request(Words),
    /// A request that runs again without a reply, because the client has already received one, such as `QUEUED`.
    Replay(Words),
    /// The next `EXEC` must fail, as if a watched key had changed.
    LoseWatch,
    /// A command of the open transaction was refused.
    AbortTransaction,
    Close,
}

impl Client {
    /// Holds back the shards' replies to a request if any shard has handed that request back, or an earlier
    /// one. Otherwise returns `merge`, and the caller answers the client.
    pub(super) fn hold_back(
        &mut self,
        merge: Merge,
        from: ShardSet,
        parts: &[Bytes],
    ) -> Option<Merge> {
        match (merge, parts.iter().find_map(|part| moved::decode(part))) {
            (Merge::Reopen, Some(mut commands)) => {
                commands.pop();
                self.returned.extend(commands.into_iter().map(Redo::Replay));
            }
            (Merge::Reopen, None) => {
                let end =
                    if parts[0][0] == b'-' { Redo::AbortTransaction } else { Redo::LoseWatch };
                self.returned.extend([Redo::Replay(vec![b"MULTI".to_vec()]), end]);
            }
            (merge, Some(mut commands)) => {
                let mut last = commands.pop()?;
                if matches!(merge, Merge::Scan { .. }) && last.len() > 1 {
                    // The returned request has the shard's own cursor. The cursor 1 belongs to no map
                    // version, so the scan starts again.
                    last[1] = b"1".to_vec();
                }
                self.returned.extend(commands.into_iter().map(Redo::Replay));
                self.returned.push_back(Redo::Request(last));
            }
            (merge, None) if self.returned.is_empty() => return Some(merge),
            (Merge::Close, None) => self.returned.push_back(Redo::Close),
            (merge, None) => {
                let start = self.output.len();
                self.merge(merge, from, parts);
                self.returned.push_back(Redo::Reply(self.output.split_off(start)));
            }
        }
        None
    }

    /// Asks the old shards to hand back the client's unfinished work. Returns whether they have answered
    /// everything.
    pub(super) fn leave(&mut self, old: &mut Shards) -> bool {
        if !std::mem::replace(&mut self.is_leaving, true) {
            // The shard is frozen for good, so it hands the transaction back instead of running it.
            if let Some(transaction) = self.transaction.take_if(|it| it.shard.is_some()) {
                let to = transaction.shard.map(ShardSet::of).unwrap_or_default();
                let verb: &[u8] = if transaction.is_aborted { b"DISCARD" } else { b"EXEC" };
                let merge = if transaction.is_aborted { Merge::Drop } else { Merge::Reopen };
                self.send(to, &[verb], merge, old);
                self.transaction = transaction.is_aborted.then(|| transaction.without_shard());
            }
            let subscribed = self.sessions.iter().filter(|(_, it)| it.is_subscribed);
            let subscribed = subscribed.map(|(shard, _)| *shard).collect();
            self.send(subscribed, &[b"QUORATE", b"HANDOVER"], Merge::Drop, old);
        }
        self.answer();
        self.pending.is_empty()
    }

    /// Closes the sessions at the old shards, and continues at the new ones.
    pub(super) fn migrate(&mut self, old: &mut Shards, new: &mut Shards) {
        let subscribed = (self.subscriptions.shards() & self.open_shards()).first();
        let mut state =
            subscribed.and_then(|shard| old.gateway(shard).state_of(self.sessions[&shard].id));
        let has_missed_a_change = new.map.switches != self.switches + 1;
        if has_missed_a_change {
            // The messages of the shards in between are lost. A subscriber without a state is disconnected.
            state = None;
        }
        self.close_sessions(old.all(), old);
        self.switches = new.map.switches;
        self.is_leaving = false;
        self.returned_at = None;
        self.setup.set_home(new.own().first().unwrap_or_default());
        // A cluster client must learn the new map, or its commands on all keys could miss a primary.
        let follows_map = !self.mapped.is_empty() && self.is_cluster_client(new);
        self.mapped = if follows_map { new.all() } else { ShardSet::default() };
        self.move_subscriptions(state, new);
        if self.setup.is_tracking() {
            self.output.extend_from_slice(b">2\r\n$10\r\ninvalidate\r\n_\r\n");
        }
        let waited = new.now.since(self.blocked_at);
        for redo in &mut self.returned {
            if let Redo::Request(words) = redo {
                shorten_timeout(words, waited);
            }
        }
        self.returned.extend(self.watched.take().map(|_| Redo::LoseWatch));
        self.returned.append(&mut self.redo);
        self.redo = std::mem::take(&mut self.returned);
    }

    /// Resends the requests that the old shards have handed back. Returns why the client's next request must
    /// wait, if it must.
    pub(super) fn send_again(&mut self, shards: &mut Shards) -> Option<Stop> {
        if self.is_leaving {
            return Some(Stop::Replies);
        }
        if !self.returned.is_empty() {
            self.is_closing |=
                shards.now.since(*self.returned_at.get_or_insert(shards.now)) > MAP_WITHIN;
            return Some(Stop::Link);
        }
        // The client may have begun a transaction after these requests.
        if !self.redo.is_empty() && !self.is_redoing {
            self.is_redoing = true;
            self.later_transaction = self.transaction.take();
        }
        while let Some(redo) = self.redo.pop_front() {
            self.is_fenced &= !self.pending.is_empty();
            let stop =
                if self.is_fenced { Err(Stop::Replies) } else { self.redo_one(&redo, shards) };
            if let Err(stop) = stop {
                self.redo.push_front(redo);
                return Some(stop);
            }
        }
        if std::mem::take(&mut self.is_redoing) {
            self.transaction = self.later_transaction.take().or(self.transaction.take());
            self.answer();
        }
        None
    }

    fn redo_one(&mut self, redo: &Redo, shards: &mut Shards) -> Result<(), Stop> {
        match redo {
            Redo::Reply(bytes) => self.owe(ShardSet::default(), Merge::Own(bytes.clone())),
            Redo::Request(words) | Redo::Replay(words) => {
                let before = self.pending.len();
                self.dispatch(&Vec::from_iter(words.iter().map(Vec::as_slice)), shards)?;
                if matches!(redo, Redo::Replay(_))
                    && let Some(last) = self.pending.range_mut(before..).next_back()
                {
                    last.merge = Merge::Drop;
                }
            }
            Redo::LoseWatch => self.has_lost_watch = true,
            Redo::AbortTransaction => {
                self.transaction.iter_mut().for_each(|it| it.is_aborted = true)
            }
            Redo::Close => self.close_after_replies(),
        }
        Ok(())
    }

    /// Aborts a transaction at `EXEC`, because the new shards cannot tell whether a watched key has changed.
    pub(super) fn refuse_exec(&mut self, at: ShardSet, shards: &mut Shards) {
        self.send(at, &[b"DISCARD"], Merge::Drop, shards);
        self.reply(Reply::null_array);
    }
}

/// Reduces a blocking command's timeout by the time that it has already waited.
fn shorten_timeout(words: &mut Words, waited: Duration) -> Option<()> {
    let args = Vec::from_iter(words.iter().map(Vec::as_slice));
    let command = lookup(&args).ok().filter(|command| command.is_blocking())?;
    let is_in_ms = command.name.starts_with("xread");
    let at = match command.name {
        _ if is_in_ms => {
            let options = args.iter().take_while(|it| !is(it, "streams"));
            options.enumerate().filter(|(_, it)| is(it, "block")).last()?.0 + 1
        }
        "blmpop" | "bzmpop" => 1,
        _ => args.len() - 1,
    };
    let unit_ms = if is_in_ms { 1.0 } else { 1_000.0 };
    let timeout: f64 = str::from_utf8(args.get(at)?).ok()?.parse().ok().filter(|it| *it > 0.0)?;
    let left_ms = (timeout * unit_ms - waited.as_millis() as f64).ceil().max(1.0);
    words[at] = (left_ms / unit_ms).to_string().into_bytes();
    Some(())
}
