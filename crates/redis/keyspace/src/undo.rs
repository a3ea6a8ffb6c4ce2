//! Undoes everything that a script, a command or a transaction has done to the replicated state.
//!
//! Each layer keeps a journal of before-images. It saves a part when that part first changes, so a
//! journal grows with the amount of original state that has changed. It does not grow with the
//! size of a collection or with the number of commands.
//!
//! | Layer | What it saves |
//! | --- | --- |
//! | this file | flushed databases |
//! | `watch.rs` | invalidated watches |
//! | `store/database/journal.rs` | entries, deadlines, small values and pages of strings |
//! | `types/` | the items, nodes and deliveries of large collections |
//!
//! Settings, users, subscriptions and the script cache have no journal, because scripts cannot
//! change them.

use quorate_contracts::Random;

use crate::command::flag::NO_SCRIPT;
use crate::store::Database;
use crate::{Command, Keyspace, Route};

/// A collection that can keep a journal of its changes.
pub(crate) trait Undoable {
    /// Whether the value's current representation keeps a journal. Other representations are
    /// copied whole, which costs about as much as changing them.
    fn can_record(&self) -> bool {
        true
    }

    /// Starts a journal.
    fn record(&mut self);

    /// Drops the journal, if there is one.
    fn keep_changes(&mut self);

    /// Returns to the state in which the journal was started, and drops the journal.
    fn undo(&mut self);

    /// Estimates the size of the journal, in constant time.
    fn journal_bytes(&self) -> usize;
}

/// The state that the keyspace needs for an undo, apart from the journals of its parts.
pub(crate) struct Undo {
    /// The original databases that have been flushed, each with its journal.
    flushed: Vec<Database>,
    /// The number of flushes and swaps.
    replacements: u64,
    random: Random,
    used_memory: u64,
    changes: u64,
    expired_keys: u64,
}

/// A point in time between `Keyspace::begin_undo` and its end.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct UndoMark {
    replacements: u64,
    edits: u64,
}

impl Command {
    /// Whether the command changes nothing but keys, so that [`Keyspace::undo`] can revert it. A script does
    /// not count, because it keeps a journal of its own.
    pub fn is_undoable(&self) -> bool {
        self.route != Route::WriteAny || !self.has(NO_SCRIPT)
    }
}

impl Keyspace {
    /// Starts recording changes, until [`keep_changes`](Self::keep_changes) or
    /// [`undo`](Self::undo). See [`Command::is_undoable`].
    pub fn begin_undo(&mut self) {
        self.keep_changes();
        self.watches.record();
        self.feed.get_mut().iter_mut().for_each(|feed| feed.begin_undo());
        self.undo = Some(Undo {
            flushed: Vec::new(),
            replacements: 0,
            random: self.random.get_mut().clone(),
            used_memory: self.used_memory(),
            changes: self.counters.changes.get(),
            expired_keys: self.counters.expired_keys.get(),
        });
    }

    /// Stops recording, and keeps the changes.
    pub fn keep_changes(&mut self) {
        let Some(undo) = self.undo.take() else { return };
        self.watches.keep_changes();
        self.databases.iter_mut().for_each(|database| database.keep_changes(&self.garbage));
        undo.flushed.into_iter().for_each(|database| self.garbage.add_database(database));
    }

    /// Returns to the state at [`begin_undo`](Self::begin_undo), including that of the random
    /// number generator. The caller must discard the events of the undone commands.
    pub fn undo(&mut self) {
        let Some(Undo { flushed: mut changed, random, changes, expired_keys, .. }) =
            self.undo.take()
        else {
            return;
        };
        let recording = self.databases.iter_mut().filter(|database| database.is_recording());
        changed.extend(recording.map(std::mem::take));
        let mut returned = Vec::new();
        for mut database in changed {
            match database.undo(&mut returned) {
                Some(home) => self.databases[home] = database,
                None => self.garbage.add_database(database),
            }
        }
        returned.into_iter().for_each(|value| value.put_back(&mut self.databases));
        self.watches.undo();
        self.feed.get_mut().iter_mut().for_each(|feed| feed.undo());
        self.random = random.into();
        self.counters.changes.set(changes);
        self.counters.expired_keys.set(expired_keys);
    }

    /// Estimates the memory that is held only for an undo. This includes deleted values, so it can
    /// reach the size that the data had at [`begin_undo`](Self::begin_undo).
    pub fn undo_bytes(&self) -> usize {
        let flushed = self.undo.iter().flat_map(|undo| &undo.flushed);
        flushed.map(|database| database.memory() + database.journal_bytes()).sum::<usize>()
            + self.databases.iter().map(Database::journal_bytes).sum::<usize>()
    }

    /// The part of [`undo_bytes`](Self::undo_bytes) that is not deleted data. Keeping deleted data takes
    /// no more memory than before.
    pub fn undo_extra_bytes(&self) -> usize {
        let before = self.undo.as_ref().map_or(0, |undo| undo.used_memory);
        self.undo_bytes().saturating_sub(before.saturating_sub(self.used_memory()) as usize)
    }

    /// Marks the present state for [`has_changed_since`](Self::has_changed_since).
    pub fn undo_mark(&self) -> UndoMark {
        UndoMark {
            replacements: self.undo.as_ref().map_or(0, |undo| undo.replacements),
            edits: self.databases.iter().map(Database::edits).sum(),
        }
    }

    /// Returns false only if the digest is certainly the same as at `mark`. A read can change it,
    /// by recording an access or by deleting an expired key. Drawing a random number does not.
    pub fn has_changed_since(&self, mark: UndoMark) -> bool {
        self.undo.is_none() || self.undo_mark() != mark
    }

    /// Returns a database for modification.
    #[inline]
    pub(crate) fn database_mut(&mut self, db: usize) -> &mut Database {
        let database = &mut self.databases[db];
        if self.undo.is_some() && !database.is_recording() {
            database.record(Some(db));
        }
        database
    }

    pub(crate) fn flush_database(&mut self, db: usize) {
        let mut old = std::mem::take(self.database_mut(db));
        let Some(undo) = &mut self.undo else { return self.garbage.add_database(old) };
        undo.replacements += 1;
        self.databases[db].record(None);
        if old.is_original() {
            undo.flushed.push(old);
        } else {
            self.databases[db].inherit_loans(&mut old);
            self.garbage.add_database(old);
        }
    }

    pub(crate) fn swap_databases(&mut self, first: usize, second: usize) {
        // A journal remembers the index that its database had when the journal was started.
        self.database_mut(first);
        self.database_mut(second);
        self.databases.swap(first, second);
        if let Some(undo) = &mut self.undo {
            undo.replacements += 1;
        }
    }
}
