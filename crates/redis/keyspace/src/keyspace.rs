//! The replicated state. A command runs on it either as a local read or as part of a log entry.

use std::cell::{Cell, RefCell};
use std::rc::Rc;

use quorate_contracts::Random;

use crate::acl::Users;
use crate::command::Handler;
use crate::context::Context;
use crate::error::{Error, OUT_OF_MEMORY, Result};
use crate::feed::Feed;
use crate::notify::Class;
use crate::scripts::Scripts;
use crate::settings::Settings;
use crate::snapshot::Snapshot;
use crate::store::{Database, Garbage};
use crate::subscriptions::Subscriptions;
use crate::undo::Undo;
use crate::view::{Overdue, View};
use crate::watch::Watches;
use crate::{Args, Bounds, ClientId, Command, Dialect, Reply};

/// The number of databases.
pub const DATABASES: usize = 16;

/// The memory usage reported for an empty keyspace.
const EMPTY_BYTES: usize = 4096;

/// The context in which a command runs, including the user and the current time.
#[derive(Clone, Copy, Debug)]
pub struct Caller<'a> {
    /// The index of the selected database, which must be less than [`DATABASES`].
    pub db: usize,
    /// The ACL user, whose permissions apply within scripts.
    pub user: &'a str,
    /// The current Unix time. For a command from the log, it must be the same on every replica.
    pub now_ms: i64,
    /// Whether the command may block. This is false inside a transaction or a script.
    pub may_block: bool,
}

impl Caller<'_> {
    /// The internal caller used for expiry and eviction.
    pub(crate) fn internal(db: usize, now_ms: i64) -> Self {
        Self { db, user: "default", now_ms, may_block: false }
    }
}

/// The outcome of a command. A reply has been written only if the outcome is `Done`.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Outcome {
    /// The command has written its reply, which may be an error reply.
    Done,
    /// The command must go through the log, for example because it encountered an expired key.
    NeedsLog,
    /// The command must wait for data.
    Blocked(Block),
}

/// Describes the keys that a blocked command is waiting for. Run the command again after an
/// [`Event::Ready`] for one of the keys.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Block {
    /// Keys in the caller's database.
    pub keys: Vec<Vec<u8>>,
    /// The timeout, or `None` to wait indefinitely.
    pub timeout_ms: Option<u64>,
    /// Replacement arguments for the next attempt, if any. XREAD uses this to replace `$` with a
    /// concrete ID.
    pub retry: Option<Vec<Vec<u8>>>,
    /// The consumer group of XREADGROUP. The group's other consumers would have found no entry either.
    pub group: Option<Vec<u8>>,
}

/// An effect of a command on other clients.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Event {
    /// Clients that are blocked on a key must try again.
    Ready {
        /// The key's database.
        db: usize,
        /// The key.
        key: Vec<u8>,
    },
    /// Databases were swapped or flushed, so all blocked clients must try again.
    Swapped,
    /// A key has changed, in any database. See [`Keyspace::report_changes`].
    Changed {
        /// The key.
        key: Vec<u8>,
        /// The client that changed it. Expiry and eviction have none.
        writer: Option<ClientId>,
    },
    /// A published message or a keyspace notification.
    Message {
        /// The channel.
        channel: Vec<u8>,
        /// The message.
        payload: Vec<u8>,
        /// Whether the message was sent with SPUBLISH.
        sharded: bool,
    },
}

/// Statistics for INFO and metrics. The counters are local to this replica.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Stats {
    /// The bytes that count towards `maxmemory`.
    pub used_memory: u64,
    /// The number of keys deleted because they expired.
    pub expired_keys: u64,
    /// The number of hash fields deleted because they expired.
    pub expired_fields: u64,
    /// Keys deleted to free memory.
    pub evicted_keys: u64,
    /// Reads that found their key.
    pub hits: u64,
    /// Reads that did not find their key.
    pub misses: u64,
    /// Changes to keys.
    pub changes: u64,
    /// Scripts in the cache.
    pub cached_scripts: usize,
    /// The size of the Lua interpreter's heap, including uncollected garbage.
    pub lua_bytes: usize,
    /// The index, key count and number of expiring keys of each non-empty database.
    pub databases: Vec<(usize, usize, usize)>,
}

#[derive(Default)]
pub(crate) struct Counters {
    pub(crate) expired_keys: Cell<u64>,
    pub(crate) expired_fields: Cell<u64>,
    pub(crate) evicted_keys: Cell<u64>,
    pub(crate) changes: Cell<u64>,
    hits: Cell<u64>,
    misses: Cell<u64>,
}

impl Counters {
    pub(crate) fn count_lookup(&self, found: bool) {
        if found { &self.hits } else { &self.misses }.update(|count| count + 1);
    }
}

/// The replicated state of a Redis service.
pub struct Keyspace {
    // These fields are replicated, and `snapshot.rs` includes each of them in snapshots.
    pub(crate) databases: [Database; DATABASES],
    pub(crate) settings: Settings,
    pub(crate) watches: Watches,
    pub(crate) subscriptions: Subscriptions,
    pub(crate) users: Users,
    pub(crate) scripts: Scripts,
    pub(crate) dialect: Dialect,

    /// This generator is reseeded for each log entry.
    pub(crate) random: RefCell<Random>,
    /// The expired keys that the running command has encountered, with their databases.
    pub(crate) overdue: RefCell<Overdue>,
    /// These are set for each log entry.
    pub(crate) bounds: Bounds,
    /// The time of the running command, if it comes from another server.
    pub(crate) replayed_at_ms: Option<i64>,

    // These fields are local to this replica.
    local_random: RefCell<Random>,
    pub(crate) counters: Counters,
    pub(crate) garbage: Garbage,
    /// The bytes of the commands that have run while a digest shared this counter.
    pub(crate) command_bytes: Rc<Cell<usize>>,
    pub(crate) snapshot: Option<Snapshot>,
    pub(crate) feed: RefCell<Option<Box<Feed>>>,
    pub(crate) is_restoring: bool,
    pub(crate) undo: Option<Undo>,
    pub(crate) reports_changes: Cell<bool>,
    pub(crate) writer: Option<ClientId>,
}

impl Default for Keyspace {
    fn default() -> Self {
        Self {
            databases: Default::default(),
            settings: Settings::default(),
            watches: Watches::default(),
            subscriptions: Subscriptions::default(),
            users: Users::default(),
            scripts: Scripts::default(),
            random: Random::new(0).into(),
            overdue: RefCell::default(),
            bounds: Bounds::default(),
            replayed_at_ms: None,
            local_random: Random::new(1).into(),
            counters: Counters::default(),
            garbage: Garbage::default(),
            command_bytes: Rc::default(),
            snapshot: None,
            feed: RefCell::default(),
            is_restoring: false,
            undo: None,
            dialect: Dialect::default(),
            reports_changes: Cell::new(false),
            writer: None,
        }
    }
}

impl Keyspace {
    /// Runs a command at this replica only. `command` must be the result of
    /// [`lookup`](crate::lookup) for `args`.
    pub fn read(
        &self,
        caller: &Caller,
        command: &'static Command,
        args: Args,
        reply: &mut Reply,
    ) -> Outcome {
        let Handler::Read(handler) = command.handler else { return Outcome::NeedsLog };
        let Counters { hits, misses, .. } = &self.counters;
        let hits_before = hits.get();
        let misses_before = misses.get();
        let start = reply.begin_command(self.bounds.reply_bytes, self.dialect);
        let view = View { keyspace: self, caller, random: &self.local_random, counts: true };
        let result = view.check_repeats(command, args).and_then(|()| handler(view, args, reply));
        let must_notify =
            misses.get() != misses_before && self.settings.notifications.includes(Class::Miss);
        if self.overdue.borrow().is_empty() && !must_notify {
            return self.conclude(command, result, reply, start);
        }
        self.overdue.take();
        hits.set(hits_before);
        misses.set(misses_before);
        reply.discard_from(start);
        Outcome::NeedsLog
    }

    /// Like [`read`](Self::read), but treats expired keys as missing, and returns them with their
    /// databases.
    pub(crate) fn read_live_keys(
        &self,
        caller: &Caller,
        command: &Command,
        args: Args,
        reply: &mut Reply,
    ) -> Vec<(usize, Vec<u8>)> {
        if let Handler::Read(handler) = command.handler {
            let start = reply.begin_command(self.bounds.reply_bytes, self.dialect);
            let view = View { keyspace: self, caller, random: &self.local_random, counts: true };
            let result =
                view.check_repeats(command, args).and_then(|()| handler(view, args, reply));
            self.conclude(command, result, reply, start);
        }
        self.overdue.take().into_keys().collect()
    }

    /// Runs a command from the log. `command` must be the result of [`lookup`](crate::lookup) for
    /// `args`.
    pub fn execute(
        &mut self,
        caller: &mut Caller,
        command: &'static Command,
        args: Args,
        reply: &mut Reply,
        events: &mut Vec<Event>,
    ) -> Outcome {
        if command.denies_oom() && self.is_out_of_memory() {
            reply.error(OUT_OF_MEMORY);
            return Outcome::Done;
        }
        self.run(caller, command, args, reply, events)
    }

    /// Like [`execute`](Self::execute), but ignores `maxmemory`, because a script or transaction
    /// must not stop halfway. Only the hard stop of the [`Bounds`] applies.
    pub fn run(
        &mut self,
        caller: &mut Caller,
        command: &'static Command,
        args: Args,
        reply: &mut Reply,
        events: &mut Vec<Event>,
    ) -> Outcome {
        self.reclaim_for_command();
        if Rc::strong_count(&self.command_bytes) > 1 {
            self.command_bytes.update(|sum| args.iter().fold(sum, |sum, arg| sum + arg.len()));
        }
        let start = reply.begin_command(self.bounds.reply_bytes, self.dialect);
        let changes = self.counters.changes.get();
        let mut context = Context::new(self, *caller, events);
        let result = context.dispatch(command, args, reply);
        caller.db = context.caller.db;
        if self.feed.get_mut().is_some()
            && (!matches!(result, Err(Error::Message(_))) || self.counters.changes.get() != changes)
        {
            self.feed_command(caller, command, args, reply.bytes.get(start..).unwrap_or_default());
        }
        self.conclude(command, result, reply, start)
    }

    /// Converts a handler's result to an outcome. If the handler failed, any output that it wrote
    /// from `start` onwards is discarded.
    fn conclude(
        &self,
        command: &Command,
        result: Result,
        reply: &mut Reply,
        start: usize,
    ) -> Outcome {
        let Err(error) = result else {
            let is_write = matches!(command.handler, Handler::Write(_));
            reply.end_command(start, self.bounds.reply_bytes, is_write);
            return Outcome::Done;
        };
        reply.discard_from(start);
        match error {
            Error::Message(text) => reply.error(&text),
            Error::Blocked(block) => return Outcome::Blocked(*block),
        }
        Outcome::Done
    }

    /// Turns [`Event::Changed`] on or off at this replica.
    pub fn report_changes(&self, is_wanted: bool) {
        self.reports_changes.set(is_wanted);
    }

    /// Names the client of the commands that follow, for [`Event::Changed`].
    pub fn set_writer(&mut self, client: ClientId) {
        self.writer = Some(client);
    }

    /// Prefetches these keys into the CPU cache. This has no other effect.
    pub fn prefetch(&self, db: usize, keys: &[&[u8]]) {
        self.databases[db].prefetch(keys);
    }

    /// Seeds the random number generator used for replicated commands and eviction. Call this
    /// before applying each log entry.
    pub fn reseed(&mut self, seed: u64) {
        self.random = Random::new(seed).into();
    }

    /// The earliest time at which [`expire`](Self::expire) will have something to delete.
    pub fn next_expiry_ms(&self) -> Option<i64> {
        let of_key = self.first_to_expire().map(|(at_ms, ..)| at_ms);
        let of_field = self.first_field_to_expire().map(|(at_ms, ..)| at_ms);
        let first_ms = of_key.into_iter().chain(of_field).min()?;
        if self.settings.expires_actively { Some(first_ms.saturating_add(1)) } else { None }
    }

    /// Deletes up to `keys_max` expired keys and as many hash fields, earliest deadline first.
    pub fn expire(&mut self, now_ms: i64, keys_max: usize, events: &mut Vec<Event>) {
        let mut fields_left = if self.settings.expires_actively { keys_max } else { 0 };
        while fields_left > 0
            && let Some((_, db, key)) = self.first_field_to_expire().filter(|it| it.0 < now_ms)
        {
            let key = key.to_vec();
            let mut context = Context::new(self, Caller::internal(db, now_ms), events);
            fields_left -= context.delete_expired_fields(&key, fields_left);
        }
        for _ in 0..keys_max {
            let due = self
                .first_to_expire()
                .filter(|first| first.0 < now_ms && self.settings.expires_actively);
            let Some((_, db, position)) = due else { return };
            let key = self.databases[db].at(position).key().to_vec();
            Context::new(self, Caller::internal(db, now_ms), events).delete_if_expired(&key);
        }
    }

    /// The earliest deadline of a hash field, with the database and the key of its hash.
    fn first_field_to_expire(&self) -> Option<(i64, usize, &[u8])> {
        let first = |db: usize| {
            self.databases[db].expiring_hashes().first().map(|(at_ms, key)| (at_ms, db, key))
        };
        (0..DATABASES).filter_map(first).min()
    }

    /// The number of hashes in a database that have fields with deadlines.
    pub fn expiring_hashes(&self, db: usize) -> usize {
        self.databases[db].expiring_hashes().len()
    }

    /// The earliest deadline, with the database and position of its key.
    pub(crate) fn first_to_expire(&self) -> Option<(i64, usize, usize)> {
        let first = |db: usize| {
            self.databases[db].volatile(0).map(|(at_ms, position)| (at_ms, db, position))
        };
        (0..DATABASES).filter_map(first).min()
    }

    pub(crate) fn used_memory(&self) -> u64 {
        (EMPTY_BYTES + self.databases.iter().map(Database::memory).sum::<usize>()) as u64
    }

    /// The memory of a key and its value, or 0 if there is no such key.
    pub fn key_bytes(&self, db: usize, key: &[u8]) -> usize {
        self.databases[db].get(key).map_or(0, |entry| entry.memory())
    }

    /// The ACL users.
    pub fn users(&self) -> &Users {
        &self.users
    }

    /// The current statistics.
    pub fn stats(&self) -> Stats {
        let sizes = self
            .databases
            .iter()
            .enumerate()
            .map(|(db, keys)| (db, keys.len(), keys.volatile_len()));
        Stats {
            used_memory: self.used_memory(),
            expired_keys: self.counters.expired_keys.get(),
            expired_fields: self.counters.expired_fields.get(),
            evicted_keys: self.counters.evicted_keys.get(),
            hits: self.counters.hits.get(),
            misses: self.counters.misses.get(),
            changes: self.counters.changes.get(),
            cached_scripts: self.scripts.cached(),
            lua_bytes: self.scripts.engine.heap_bytes(),
            databases: sizes.filter(|(_, keys, _)| *keys > 0).collect(),
        }
    }

    /// Resets the statistics counters, for CONFIG RESETSTAT.
    pub fn reset_stats(&self) {
        let Counters { expired_keys, expired_fields, evicted_keys, hits, misses, changes: _ } =
            &self.counters;
        [expired_keys, expired_fields, evicted_keys, hits, misses]
            .iter()
            .for_each(|counter| counter.set(0));
    }
}

impl Context<'_> {
    pub(crate) fn dispatch(&mut self, command: &Command, args: Args, reply: &mut Reply) -> Result {
        if !self.keyspace.dialect.has(command) {
            return Err(Dialect::refusal(command).into());
        }
        let database = self.view().database();
        let now_ms = self.caller.now_ms;
        if database.has_expired_keys(now_ms) || database.has_expired_fields(now_ms) {
            command.for_each_key(args, |key| self.delete_if_expired(key));
        }
        self.view().check_repeats(command, args)?;
        if command.denies_oom() {
            self.keyspace.check_room_for_arguments(command, args)?;
        }
        let result = match command.handler {
            Handler::Write(handler) => handler(self, args, reply),
            Handler::Read(handler) => {
                command.for_each_key(args, |key| self.record_read(command, key));
                handler(View { counts: true, ..self.view() }, args, reply)
            }
            Handler::None => {
                Err(format!("ERR '{}' is not allowed in this context", command.name).into())
            }
        };
        self.close();
        if !self.keyspace.overdue.get_mut().is_empty() {
            for (db, key) in self.keyspace.overdue.take().into_keys() {
                self.in_database(db, |context| context.delete_if_expired(&key));
            }
        }
        result
    }

    fn record_read(&mut self, command: &Command, key: &[u8]) {
        match self.find(key) {
            Some(position) if command.touches_keys() => self.touch_at(position),
            Some(_) => {}
            None => self.notify(Class::Miss, "keymiss", key),
        }
    }
}
