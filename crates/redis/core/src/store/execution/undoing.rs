//! Undoes a write or a transaction that has exceeded the limit on replies or on memory. Otherwise a command
//! that removes data and returns it could lose that data, because its reply is never sent.
//!
//! Only the head keeps a journal. After an undo, it logs an error in place of each command, as it logs
//! the reply of a script. So the other replicas never run these commands, whatever their build.
//!
//! A script, and a change of settings, users or libraries, cannot be undone once it has ended. A transaction
//! is undone back to the last of these.

use quorate_keyspace::Event;

use super::{Call, Execution, SMALL_REPLY_BYTES, STAGES_FULL, Step};
use crate::Store;

/// The journal's size is checked after this many commands of a transaction.
const CHECK_EVERY: usize = 64;
/// Later commands get a bare error, so that the entry stays about as large as the proposal.
const EXPLAINED_COMMANDS: usize = 100;

/// The state that an undo restores besides the keyspace.
pub(super) struct Savepoint {
    /// The offset of the first operation that it reverts.
    offset: usize,
    db: usize,
    reply_bytes: usize,
    events: usize,
    /// The position in the transaction.
    position: usize,
}

/// The error for the remaining commands of a transaction.
pub(super) struct Refusal {
    error: String,
    /// The position of the first of them.
    from: usize,
}

impl Execution {
    /// Keeps a journal during a command if it may have to be undone.
    pub(super) fn prepare_undo(&mut self, store: &mut Store, events: &[Event], call: Call<'_>) {
        let Call { offset, command, args, staged_at } = call;
        let may_overflow = || {
            let room = self.reply.limit.saturating_sub(self.reply.bytes.len());
            staged_at.is_some()
                || store.keyspace.write_reply_bytes_max(self.db, command, args) > room
        };
        let is_needed = self.transaction.is_some() || (command.is_write() && may_overflow());
        if is_needed && command.is_undoable() {
            self.set_savepoint(store, events, offset);
        } else {
            self.release_savepoint(store);
        }
    }

    /// Starts a journal before the operation at `offset`, unless the transaction has one.
    fn set_savepoint(&mut self, store: &mut Store, events: &[Event], offset: usize) {
        let position = self.transaction.as_ref().map_or(0, |it| it.position);
        // The journal must fit in the process, so it may be as large as a reply.
        let limit = self.stamp.bounds.unwrap_or_default().reply_bytes;
        let is_full =
            || position.is_multiple_of(CHECK_EVERY) && store.keyspace.undo_extra_bytes() > limit;
        if self.savepoint.is_some() && !is_full() {
            return;
        }
        store.keyspace.begin_undo();
        self.savepoint = Some(Savepoint {
            offset,
            db: self.db,
            reply_bytes: self.reply.bytes.len(),
            events: events.len(),
            position,
        });
    }

    pub(super) fn release_savepoint(&mut self, store: &mut Store) {
        if self.savepoint.take().is_some() {
            store.keyspace.keep_changes();
        }
    }

    /// Returns to the savepoint if the reply that begins at `reply_at` reports a limit.
    pub(super) fn undo_at_limit(
        &mut self,
        store: &mut Store,
        events: &mut Vec<Event>,
        reply_at: usize,
    ) -> Option<Step> {
        self.savepoint.as_ref()?;
        let lacks_stage = self.reply.bytes[reply_at..]
            .strip_prefix(b"-")
            .is_some_and(|error| error.starts_with(STAGES_FULL.as_bytes()));
        let error =
            if lacks_stage { STAGES_FULL.into() } else { self.reply.limit_error(reply_at)? };
        let savepoint = self.savepoint.take()?;
        store.keyspace.undo();
        events.truncate(savepoint.events);
        self.db = savepoint.db;
        self.reply.bytes.truncate(savepoint.reply_bytes);
        let Some(transaction) = &mut self.transaction else {
            return Some(Step::Intercept(Some(format!("{error}; the command has had no effect"))));
        };
        transaction.position = savepoint.position;
        transaction.gaps.retain(|gap| gap.position < savepoint.position);
        self.refuse_rest(&error);
        Some(Step::Rewind(savepoint.offset))
    }

    /// The most that the next reply may take if it is part of a transaction. A client with more unread output
    /// is disconnected, and would lose the data that the earlier commands have removed and returned.
    pub(crate) fn room_in_transaction(&self) -> usize {
        let room = self.reply.limit.saturating_sub(self.reply.bytes.len());
        self.transaction.as_ref().map_or(usize::MAX, |_| room.max(SMALL_REPLY_BYTES))
    }

    /// Refuses the commands that are left of the current transaction, if there is one.
    pub(crate) fn refuse_rest(&mut self, cause: &str) {
        if let Some(transaction) = &mut self.transaction {
            let error =
                format!("{cause}; this command and the rest of the transaction have had no effect");
            transaction.refusal = Some(Refusal { error, from: transaction.position });
        }
    }

    /// The error for the current command, if the rest of its transaction is refused.
    pub(super) fn refusal_of_rest(&self) -> Option<String> {
        let transaction = self.transaction.as_ref()?;
        let Refusal { error, from } = transaction.refusal.as_ref()?;
        let is_explained = transaction.position < from + EXPLAINED_COMMANDS;
        Some(if is_explained { error.clone() } else { "ERR".into() })
    }
}
