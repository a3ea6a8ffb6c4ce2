//! The feed at a replica of an old shard. It is not replicated, so it ends with its process.
//!
//! Changes wait in memory until they are pulled. Writers spend a byte *credit* on their changes, and each
//! pull refills it by a fraction of the bytes pulled. So the feed catches up even while clients write as fast
//! as they can.

use std::ops::RangeInclusive;

use quorate_contracts::{WireReader, WireWriter};

use super::walk::{Detail, Walk};
use super::{COMMAND, DELETED, END, FIELDS, MoveFailure, Piece, SETTINGS};
use crate::command::Handler;
use crate::{Args, Caller, Command, Keyspace, Slots, slot_of};

/// The bytes of changes that may be queued before writers are slowed down.
const CREDIT_BYTES: i64 = 4 << 20;
/// How many bytes must be pulled to earn one byte of credit: while keys are pulled, and while changes are.
const KEYS_PER_CREDIT: usize = 8;
const CHANGES_PER_CREDIT: usize = 2;

const OTHER_DATABASE: &str = "it has keys in other databases than 0";
const CROSSING: &str = "a script or command has written keys that belong to different new shards; \
    give its keys a common {tag}";

pub(crate) struct Feed {
    /// The new shards that get keys from this one, and the total number of new shards.
    own_targets: RangeInclusive<usize>,
    targets: usize,
    /// The pieces that go first, and then the keys.
    start: Vec<u8>,
    keys: Walk,
    /// The pieces of the changes. The first `pulled` bytes have been handed out.
    changes: Vec<u8>,
    pulled: usize,
    credit: i64,
    /// Where the changes of the running script or transaction begin, and their target.
    undo_from: usize,
    undo_target: Option<u8>,
    settings_version: u64,
    has_ended: bool,
    failure: Option<MoveFailure>,
    record: WireWriter,
}

/// The next part of a feed.
pub struct Pulled {
    /// Whole [`Piece`]s.
    pub pieces: Vec<u8>,
    /// Whether the targets will then have the keyspace's present state.
    pub is_drained: bool,
}

impl Feed {
    fn target_of(&self, key: &[u8]) -> u8 {
        Slots::shard_of(slot_of(key), self.targets) as u8
    }

    fn fail(&mut self, failure: MoveFailure) {
        self.failure.get_or_insert(failure);
    }

    fn add(&mut self, target: u8, kind: u8, write: impl FnOnce(&mut WireWriter)) {
        if self.has_ended || self.failure.is_some() {
            return;
        }
        self.record.truncate(0);
        self.record.u8(kind);
        write(&mut self.record);
        self.credit -= self.record.len() as i64;
        Piece { target, is_last: true, bytes: self.record.buffer() }.encode(&mut self.changes);
    }

    pub(crate) fn begin_undo(&mut self) {
        self.undo_from = self.changes.len();
        self.undo_target = None;
    }

    pub(crate) fn undo(&mut self) {
        self.changes.truncate(self.undo_from);
    }

    /// Records the deletion of a key that has expired or was evicted.
    pub(crate) fn add_deletion(&mut self, key: &[u8]) {
        self.add(self.target_of(key), DELETED, |out| out.bytes(key));
    }

    pub(crate) fn add_expired_fields(&mut self, key: &[u8], now_ms: i64, count: usize) {
        self.add(self.target_of(key), FIELDS, |out| {
            out.u64(now_ms.cast_unsigned());
            out.u64(count as u64);
            out.bytes(key);
        });
    }

    fn add_command(&mut self, target: u8, now_ms: i64, args: Args) {
        self.add(target, COMMAND, |out| {
            out.u64(now_ms.cast_unsigned());
            out.u32(args.len() as u32);
            args.iter().for_each(|arg| out.bytes(arg));
        });
    }

    /// Takes whole pieces of changes, of about this size together.
    fn take_changes(&mut self, bytes: usize, out: &mut Vec<u8>) {
        let waiting = &self.changes[self.pulled..];
        let mut rest = WireReader::from_slice(waiting);
        let mut length = 0;
        while length < bytes && Piece::decode(&mut rest).is_ok() {
            length = waiting.len() - rest.clone().rest().len();
        }
        out.extend_from_slice(&waiting[..length]);
        self.pulled += length;
        self.credit += (length / CHANGES_PER_CREDIT) as i64;
        if 2 * self.pulled >= self.changes.len() {
            self.changes.drain(..std::mem::take(&mut self.pulled));
        }
    }
}

/// The members in the reply to `SPOP`.
fn popped(mut reply: &[u8]) -> impl Iterator<Item = &[u8]> {
    std::iter::from_fn(move || {
        loop {
            let (line, rest) = reply.split_at(reply.iter().position(|it| *it == b'\n')? + 1);
            reply = rest;
            if let Some(length) = line.strip_prefix(b"$") {
                let length = str::from_utf8(length).ok()?.trim_end().parse().ok()?;
                reply = rest.get(length + 2..)?;
                return rest.get(..length);
            }
        }
    })
}

impl Keyspace {
    /// Begins a feed from the present state to `targets` new shards. This keyspace has the keys of `slots`. No script
    /// may be running.
    pub fn begin_feed(&self, slots: Slots, targets: usize) {
        let [first, last] = [slots.first, slots.last].map(|slot| Slots::shard_of(slot, targets));
        let mut settings = WireWriter::default();
        settings.u8(SETTINGS);
        settings.put(&self.settings);
        let mut start = Vec::new();
        for target in first..=last {
            Piece { target: target as u8, is_last: true, bytes: settings.buffer() }
                .encode(&mut start);
        }
        let has_other_keys = self.databases[1..].iter().any(|database| database.len() > 0);
        self.feed.replace(Some(Box::new(Feed {
            own_targets: first..=last,
            targets,
            start,
            keys: Walk::new(self, targets, Detail::Everything),
            changes: Vec::new(),
            pulled: 0,
            credit: CREDIT_BYTES,
            undo_from: 0,
            undo_target: None,
            settings_version: self.settings_version(),
            has_ended: false,
            failure: has_other_keys.then(|| MoveFailure::permanent(OTHER_DATABASE)),
            record: WireWriter::default(),
        })));
    }

    /// Ends the feed without its last record.
    pub fn drop_feed(&self) {
        self.feed.take();
    }

    /// Whether the writers must wait until more of the feed has been pulled.
    pub fn is_feed_behind(&self) -> bool {
        self.feed.borrow().as_ref().is_some_and(|feed| feed.credit < 0 && feed.failure.is_none())
    }

    /// Takes about this many bytes of the feed. No script may be running.
    pub fn pull_feed(&self, bytes: usize) -> Result<Pulled, MoveFailure> {
        let mut feed = self.feed.borrow_mut();
        let feed =
            feed.as_mut().ok_or_else(|| MoveFailure::transient("a replica has started over"))?;
        if feed.settings_version != self.settings_version() {
            feed.fail(MoveFailure::transient("its settings have changed meanwhile"));
        }
        feed.failure.clone().map_or(Ok(()), Err)?;
        let mut pieces = std::mem::take(&mut feed.start);
        feed.keys.step(bytes, |piece| piece.encode(&mut pieces));
        feed.credit += (pieces.len() / KEYS_PER_CREDIT) as i64;
        if feed.keys.is_done() {
            feed.take_changes(bytes.saturating_sub(pieces.len()), &mut pieces);
        }
        let is_drained = feed.keys.is_done() && feed.changes.is_empty();
        feed.credit = if is_drained { CREDIT_BYTES } else { feed.credit.min(CREDIT_BYTES) };
        Ok(Pulled { pieces, is_drained })
    }

    /// Adds the last records, unless the feed has them. `extra` gives the caller's own state for the targets.
    pub fn end_feed(&self, extra: impl FnOnce() -> Vec<u8>) {
        let mut feed = self.feed.borrow_mut();
        let Some(feed) = feed.as_mut().filter(|feed| !feed.has_ended) else { return };
        let extra = extra();
        for target in feed.own_targets.clone() {
            feed.add(target as u8, END, |out| {
                out.put(&self.users);
                out.put(&self.scripts);
                out.bytes(&extra);
            });
        }
        feed.has_ended = true;
    }

    /// Adds a command that has run with this reply. One that failed without changing anything must be left out,
    /// because the limit that it met may not exist at its target.
    #[cold]
    pub(crate) fn feed_command(
        &mut self,
        caller: &Caller,
        command: &Command,
        args: Args,
        reply: &[u8],
    ) {
        let is_in_script = self.undo.is_some();
        let (Some(feed), Handler::Write(_)) = (self.feed.get_mut(), command.handler) else {
            return;
        };
        let mut target = None;
        let mut is_crossing = false;
        command.for_each_key(args, |key| {
            is_crossing |= *target.get_or_insert(feed.target_of(key)) != feed.target_of(key);
        });
        let Some(target) = target else {
            let name = command.name;
            if name.starts_with("flush") || ["swapdb", "replay", "debug|populate"].contains(&name) {
                feed.fail(MoveFailure::transient(format!(
                    "a client has sent {}",
                    name.to_uppercase()
                )));
            }
            return;
        };
        if is_crossing || (is_in_script && *feed.undo_target.get_or_insert(target) != target) {
            feed.fail(MoveFailure::permanent(CROSSING));
        } else if caller.db != 0 || command.check_in_cluster(args).is_err() {
            feed.fail(MoveFailure::permanent(format!(
                "a client has sent {}, with another database or with keys of other slots",
                command.name.to_uppercase()
            )));
        } else if command.name != "spop" {
            feed.add_command(target, caller.now_ms, args);
        } else if popped(reply).next().is_some() {
            // Forward `SPOP` as `SREM`, because the target cannot draw the same random numbers.
            let args = Vec::from_iter([b"SREM", args[1]].into_iter().chain(popped(reply)));
            feed.add_command(target, caller.now_ms, &args);
        }
    }
}
