//! Gives command handlers write access to the keyspace, and does the bookkeeping for each change.
//!
//! After changing a key, a handler calls [`Context::changed`] before it changes the next one. That
//! call updates the memory usage, deletes the key if its collection is empty, and wakes blocked
//! clients if the key is new. Expired keys among the command's arguments are deleted before the
//! handler runs.

use std::ops::Range;

use crate::bounds::KEY_BYTES;
use crate::error::{Error, Result};
use crate::notify::Class;
use crate::settings::Limits;
use crate::store::{Database, Entry, Loan};
use crate::value::{Value, ValueRef, Variant};
use crate::view::View;
use crate::{Args, Block, Caller, ClientId, Event, Keyspace, Reply};

pub(crate) struct Context<'a> {
    pub(crate) keyspace: &'a mut Keyspace,
    pub(crate) caller: Caller<'a>,
    pub(crate) events: &'a mut Vec<Event>,
    open: Option<Open>,
}

/// A value that the handler is changing in place.
struct Open {
    position: usize,
    memory_before: usize,
    journal_before: usize,
    is_new: bool,
}

impl<'a> Context<'a> {
    pub(crate) fn new(
        keyspace: &'a mut Keyspace,
        caller: Caller<'a>,
        events: &'a mut Vec<Event>,
    ) -> Self {
        Self { keyspace, caller, events, open: None }
    }

    pub(crate) fn view(&self) -> View<'_> {
        View {
            keyspace: self.keyspace,
            caller: &self.caller,
            random: &self.keyspace.random,
            counts: false,
        }
    }

    /// The time that a command records, and from which relative lifetimes count. It differs from the
    /// caller's only during a replay, in which nothing may expire.
    pub(crate) fn clock_ms(&self) -> i64 {
        self.keyspace.replayed_at_ms.unwrap_or(self.caller.now_ms)
    }

    pub(crate) fn limits(&self) -> Limits {
        self.keyspace.settings.limits
    }

    /// Runs `work` with another database selected.
    pub(crate) fn in_database<T>(&mut self, db: usize, work: impl FnOnce(&mut Self) -> T) -> T {
        self.close();
        let selected = std::mem::replace(&mut self.caller.db, db);
        let result = work(self);
        self.close();
        self.caller.db = selected;
        result
    }

    pub(crate) fn get_mut<T: Variant>(&mut self, key: &[u8]) -> Result<Option<&mut T>> {
        let position = self.find_typed(key, |value| T::of(value).is_some())?;
        Ok(position.and_then(|position| T::of_mut(self.open(position, false))))
    }

    /// Returns the collection at `key`, creating it if necessary. If the handler leaves a new
    /// collection empty, the key is removed as if it had never been created.
    pub(crate) fn get_or_create<T: Variant>(&mut self, key: &[u8]) -> Result<&mut T> {
        let found = self.find_typed(key, |value| T::of(value).is_some())?;
        let position = found.unwrap_or_else(|| self.create(Entry::new(key, T::default().into())));
        T::of_mut(self.open(position, found.is_none())).ok_or(Error::WRONG_TYPE)
    }

    /// Returns the string at `key` for in-place modification. A missing key is created, and is kept
    /// even if the string stays empty.
    pub(crate) fn string_mut(&mut self, key: &[u8]) -> Result<&mut Vec<u8>> {
        self.open_string(key, 0, std::iter::once(0..usize::MAX))
    }

    /// Like [`string_mut`](Self::string_mut), but the caller may change only these `parts`. The
    /// string is first padded with zeros to at least `length` bytes. Also returns its old length.
    pub(crate) fn string_parts_mut(
        &mut self,
        key: &[u8],
        length: usize,
        parts: impl Iterator<Item = Range<usize>>,
    ) -> Result<(&mut [u8], usize)> {
        let bytes = self.open_string(key, length, parts)?;
        let old_length = bytes.len();
        if length > bytes.capacity() {
            // Spare capacity is not counted as used memory, so there must be little of it.
            bytes.reserve_exact((length - old_length).max(16 + old_length / 8));
        }
        bytes.resize(old_length.max(length), 0);
        Ok((bytes, old_length))
    }

    fn open_string(
        &mut self,
        key: &[u8],
        length: usize,
        parts: impl Iterator<Item = Range<usize>>,
    ) -> Result<&mut Vec<u8>> {
        let found = self.find_typed(key, |value| value.as_string().is_some())?;
        let old =
            found.and_then(|position| self.view().database().at(position).value().as_string());
        // Smaller growth is already covered by the check of the command's arguments.
        if let growth @ KEY_BYTES.. = length.saturating_sub(old.map_or(0, <[u8]>::len)) {
            self.keyspace.room().check(growth + KEY_BYTES + key.len())?;
        }
        let position = found.unwrap_or_else(|| self.create(Entry::string(key, b"")));
        self.open(position, found.is_none());
        self.database().save_pages(position, parts);
        match self.database().value_mut(position) {
            Value::String(bytes) => Ok(bytes),
            _ => Err(Error::WRONG_TYPE),
        }
    }

    /// Replaces the key's value, whatever its type, and keeps the deadline.
    pub(crate) fn replace_string(&mut self, key: &[u8], bytes: &[u8]) {
        self.put(Entry::string(key, bytes));
    }

    /// Replaces both the value and the deadline of a key, regardless of the old value's type.
    pub(crate) fn insert(&mut self, entry: Entry, deadline_ms: Option<i64>) {
        let position = self.put(entry);
        self.database().set_deadline(position, deadline_ms);
    }

    /// Stores the result of a command such as SUNIONSTORE and reports the change. If the result is
    /// empty, the key is deleted instead.
    pub(crate) fn store(&mut self, key: &[u8], value: impl Into<Value>, class: Class, event: &str) {
        let value = value.into();
        if value.borrowed().is_exhausted() {
            self.delete(key);
        } else {
            self.insert(Entry::new(key, value), None);
            self.changed(class, event, key);
        }
    }

    /// Deletes the key and reports the change. Returns whether it existed.
    pub(crate) fn delete(&mut self, key: &[u8]) -> bool {
        let existed = self.remove(key);
        if existed {
            self.changed(Class::Generic, "del", key);
        }
        existed
    }

    /// Removes the key, and returns whether it existed. The caller must report the change.
    pub(crate) fn remove(&mut self, key: &[u8]) -> bool {
        let Some(position) = self.find(key) else { return false };
        let entry = self.remove_at(position);
        self.keyspace.garbage.discard(entry);
        true
    }

    fn remove_at(&mut self, position: usize) -> Entry {
        let entry = self.database().remove(position);
        self.wake_stream_readers(&entry);
        entry
    }

    /// Like [`remove`](Self::remove), for a value that moves to another key. After inserting the
    /// value there, the caller must pass the loan to [`Database::continue_loan`].
    pub(crate) fn take(&mut self, key: &[u8]) -> Option<(Entry, Option<Loan>)> {
        let position = self.find(key)?;
        let loan = self.database().take_loan(position);
        Some((self.remove_at(position), loan))
    }

    pub(crate) fn set_deadline(&mut self, key: &[u8], deadline_ms: Option<i64>) {
        if let Some(position) = self.find(key) {
            self.database().set_deadline(position, deadline_ms);
        }
    }

    /// Records an access for LRU and LFU. Returns whether the key exists.
    pub(crate) fn touch(&mut self, key: &[u8]) -> bool {
        self.find(key).map(|position| self.touch_at(position)).is_some()
    }

    /// Reports a change to a key. This aborts any transactions that watch the key, and sends
    /// `event` as a keyspace notification.
    pub(crate) fn changed(&mut self, class: Class, event: &str, key: &[u8]) {
        let emptied = self.close();
        self.keyspace.counters.changes.update(|count| count + 1);
        self.keyspace.watches.invalidate(self.caller.db, key);
        let writer =
            if matches!(event, "hexpired" | "evicted") { None } else { self.keyspace.writer };
        self.report_change(key, writer);
        self.notify(class, event, key);
        if emptied {
            self.notify(Class::Generic, "del", key);
        }
    }

    /// Tells the clients that cache the key, if this replica has any.
    #[inline]
    pub(crate) fn report_change(&mut self, key: &[u8], writer: Option<ClientId>) {
        if self.keyspace.reports_changes.get() {
            self.events.push(Event::Changed { key: key.to_vec(), writer });
        }
    }

    /// Sends a keyspace notification without aborting transactions.
    pub(crate) fn notify(&mut self, class: Class, event: &str, key: &[u8]) {
        self.keyspace.settings.notifications.send(class, event, self.caller.db, key, self.events);
    }

    /// Wakes the clients that are blocked on the key, so that they retry.
    pub(crate) fn wake(&mut self, key: &[u8]) {
        self.events.push(Event::Ready { db: self.caller.db, key: key.to_vec() });
    }

    /// Blocks the command until one of `keys` has data. Inside a transaction or a script, the
    /// command instead replies immediately, as if it had timed out.
    pub(crate) fn block(&self, keys: Args, timeout_ms: Option<u64>, reply: &mut Reply) -> Result {
        if !self.caller.may_block {
            reply.null_array();
            return Ok(());
        }
        let keys = keys.iter().map(|key| key.to_vec()).collect();
        Err(Error::Blocked(Box::new(Block { keys, timeout_ms, retry: None, group: None })))
    }

    /// Deletes the key if it has expired, and otherwise its expired fields.
    pub(crate) fn delete_if_expired(&mut self, key: &[u8]) {
        if self.view().database().holds_expired(key, self.caller.now_ms) {
            self.remove(key);
            self.keyspace.feed.get_mut().iter_mut().for_each(|feed| feed.add_deletion(key));
            self.keyspace.counters.expired_keys.update(|count| count + 1);
            self.keyspace.watches.expire(self.caller.db, key);
            self.report_change(key, None);
            self.notify(Class::Expired, "expired", key);
        } else if self.view().database().has_expired_fields(self.caller.now_ms) {
            self.delete_expired_fields(key, usize::MAX);
        }
    }

    /// Deletes up to `fields_max` expired fields, and returns how many. This is not an access.
    pub(crate) fn delete_expired_fields(&mut self, key: &[u8], fields_max: usize) -> usize {
        let now_ms = self.caller.now_ms;
        let first_ms = self.view().database().expiring_hashes().get(key);
        let due = first_ms.filter(|at_ms| *at_ms < now_ms).and_then(|_| self.find(key));
        let Some(Value::Hash(hash)) = due.map(|position| self.open_untouched(position, false))
        else {
            return 0;
        };
        let deleted = hash.remove_expired(now_ms, fields_max);
        if let Some(feed) = self.keyspace.feed.get_mut() {
            feed.add_expired_fields(key, now_ms, deleted);
        }
        self.keyspace.counters.expired_fields.update(|count| count + deleted as u64);
        self.changed(Class::Hash, "hexpired", key);
        deleted
    }

    /// Finishes an in-place change. Returns `true` if the key was deleted because the handler
    /// emptied its collection.
    pub(crate) fn close(&mut self) -> bool {
        let Some(Open { position, memory_before, journal_before, is_new }) = self.open.take()
        else {
            return false;
        };
        self.database().account(position, memory_before);
        self.database().count_value_journal(position, journal_before);
        if self.database().at(position).value().is_exhausted() {
            self.database().remove(position);
            return !is_new;
        }
        if is_new {
            self.announce(position, true);
        }
        false
    }

    pub(crate) fn database(&mut self) -> &mut Database {
        self.keyspace.database_mut(self.caller.db)
    }

    pub(crate) fn find(&mut self, key: &[u8]) -> Option<usize> {
        self.close();
        self.database().find(key)
    }

    fn find_typed(&mut self, key: &[u8], fits: fn(ValueRef) -> bool) -> Result<Option<usize>> {
        match self.find(key) {
            Some(position) if !fits(self.database().at(position).value()) => Err(Error::WRONG_TYPE),
            found => Ok(found),
        }
    }

    fn open(&mut self, position: usize, is_new: bool) -> &mut Value {
        if !is_new {
            self.touch_at(position);
        }
        self.open_untouched(position, is_new)
    }

    fn open_untouched(&mut self, position: usize, is_new: bool) -> &mut Value {
        let memory_before = self.database().at(position).memory();
        let journal_before = self.database().record_value(position);
        self.open = Some(Open { position, memory_before, journal_before, is_new });
        self.database().value_mut(position)
    }

    fn create(&mut self, mut entry: Entry) -> usize {
        entry.usage = self.first_usage();
        self.database().push(entry)
    }

    fn put(&mut self, entry: Entry) -> usize {
        let Some(position) = self.find(entry.key()) else {
            let position = self.create(entry);
            self.announce(position, true);
            return position;
        };
        let old = self.database().replace(position, entry);
        self.wake_stream_readers(&old);
        self.keyspace.garbage.discard(old);
        self.touch_at(position);
        self.announce(position, false);
        position
    }

    /// Tells blocked clients and subscribers that a key has a new value.
    fn announce(&mut self, position: usize, is_new_key: bool) {
        let db = self.caller.db;
        let entry = self.keyspace.databases[db].at(position);
        if entry.value().can_be_awaited() {
            self.events.push(Event::Ready { db, key: entry.key().to_vec() });
        }
        if is_new_key {
            self.keyspace.settings.notifications.send(
                Class::New,
                "new",
                db,
                entry.key(),
                self.events,
            );
        }
    }

    /// Wakes the clients blocked on a removed stream, so that a blocked XREADGROUP returns an
    /// error.
    fn wake_stream_readers(&mut self, removed: &Entry) {
        if matches!(removed.value(), ValueRef::Stream(_)) {
            self.wake(removed.key());
        }
    }
}
