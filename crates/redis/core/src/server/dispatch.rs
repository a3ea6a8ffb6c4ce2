//! Validates each command and decides whether it is replicated through the log, served from local
//! state, or handled by the connection itself.

use std::time::Duration;

use quorate_contracts::Object;
use quorate_keyspace::{Args, Caller, Command, Dialect, Outcome, Protocol, Route, lookup};

use super::Port;
use super::blocking::may_block;
use super::connection::{Access, Wait, own};
use super::executor::{Stop, Turn};
use super::local::{is, number};
use super::modes::Replies;
use super::pipeline::Pending;
use super::transaction::Transaction;
use crate::entry::{Operation, key_hash};

const TAG_BYTES_MAX: usize = 128;

impl Turn<'_> {
    /// Runs, proposes or rejects a command. Returns `Err` if the command has to wait.
    pub(super) fn dispatch(&mut self, args: Args<'_>) -> Result<(), Wait> {
        if self.connection.replies == Replies::On && self.connection.tracking.is_none() {
            return self.dispatch_plainly(args);
        }
        self.dispatch_in_mode(args)
    }

    pub(super) fn dispatch_plainly(&mut self, args: Args<'_>) -> Result<(), Wait> {
        let found = self.look_up(args);
        let command = found.as_ref().ok().copied();
        let result = match found {
            _ if args.is_empty() => Err(self.too_large()),
            _ if self.connection.peer.port == Port::Mover => self.run_order(args),
            _ if self.connection.peer.port == Port::Sentinel => self.run_sentinel(command, args),
            Ok(command) => self.route(command, args),
            Err(_) if is(args[0], "quorate") => self.run_extension(args),
            Err(_) if is(args[0], "cluster") && self.server.config.instance.slots.is_some() => {
                self.run_slot_query(args)
            }
            // Close connections that look like HTTP. A malicious web page could otherwise make a
            // browser send commands in a request body.
            Err(_) if is(args[0], "post") || is(args[0], "host:") => {
                self.connection.close();
                Ok(())
            }
            Err(error) => Err(error.into()),
        };
        match result {
            Ok(()) => {}
            Err(Stop::Wait(wait)) => return Err(wait),
            Err(Stop::Error(_)) if self.connection.in_flight > 0 => return Err(Wait::Results),
            Err(Stop::Error(error)) => self.reject(command, &error),
        }
        Ok(())
    }

    fn look_up(&mut self, args: Args<'_>) -> Result<&'static Command, String> {
        match self.last_lookup {
            Some((last, count)) if count == args.len() && is(args[0], last.name) => Ok(last),
            _ => lookup(args).inspect(|found| {
                let is_top_level = found.name.len() == args[0].len();
                self.last_lookup = is_top_level.then_some((found, args.len()));
            }),
        }
    }

    /// The error for a request that the parser has discarded.
    pub(super) fn too_large(&self) -> Stop {
        let limit = self.server.request_bytes_max();
        let is_fixed = limit < self.server.config.limits.buffer_bytes / 8 * 7;
        let hint = if is_fixed { "" } else { self.server.limit_hint() };
        format!("ERR a request is limited to {limit} bytes{hint}").into()
    }

    fn reject(&mut self, command: Option<&'static Command>, error: &str) {
        self.release_stage();
        self.server.statistics.count_rejection(command, error);
        if !self.abort_transaction(command, error) {
            self.connection.reply.error(error);
        }
    }

    pub(super) fn route(&mut self, command: &'static Command, args: Args<'_>) -> Result<(), Stop> {
        self.connection.labels.last_command = Some(command.name);
        self.authorize(command, args)?;
        self.require_not_busy(command)?;
        self.require_not_paused(command)?;
        self.require_remote_retries(command, args)?;
        if self.queues(command) {
            return self.enqueue(command, args);
        }
        match command.route {
            Route::Connection => self.run_local(command, args)?,
            Route::ReadAny if command.name.ends_with("|kill") => {
                self.kill_scripts(command.name == "function|kill")?;
            }
            Route::ReadAny
                if command.name == "function|stats" && self.describe_running_function()? => {}
            Route::Read | Route::ReadAny if !self.follows_writes() => self.read(command, args)?,
            Route::Read | Route::ReadAny
                if self.connection.leaves_keys_untouched || self.may_reply_much(command, args) =>
            {
                self.require_answered()?;
                self.read(command, args)?;
            }
            Route::WriteAny if self.is_read_only_script(command, args) => {
                self.run_read_only_script(command, args)?;
            }
            _ => self.propose(command, args)?,
        }
        self.feed_monitors(command, args);
        Ok(())
    }

    pub(super) fn require_authenticated(&self) -> Result<(), Stop> {
        let is_open = || self.default_access() == Access::Authenticated;
        let is_admitted =
            self.connection.access == Access::Authenticated || is_open() || self.is_open_sentinel();
        if is_admitted && !self.connection.is_locked_out {
            return Ok(());
        }
        Err("NOAUTH Authentication required.".into())
    }

    fn authorize(&mut self, command: &'static Command, args: Args<'_>) -> Result<(), Stop> {
        if !command.allows_no_auth() {
            self.require_authenticated()?;
            self.check_permissions(command, args)?;
            self.check_slots(command, args)?;
        }
        if !self.store.keyspace().dialect().has(command) {
            if self.server.chain.known_dialect.has(command) {
                self.require_writable()?;
            }
            return Err(Dialect::refusal(command).into());
        }
        let name = command.name;
        if self.server.config.is_memory_only && name == "config|set" && asks_for_disk(&args[2..]) {
            return Err(
                "ERR the durability of this instance is `memory`, and CONFIG SET cannot change \
                it; copy the data into an instance from `quorate redis create`"
                    .into(),
            );
        }
        let only_listens =
            self.connection.reply.protocol == Protocol::Resp2 && self.connection.is_subscribed();
        if only_listens
            && !name.ends_with("subscribe")
            && !matches!(name, "ping" | "quit" | "reset")
        {
            return Err(Stop::Error(format!(
                "ERR Can't execute '{name}': only (P|S)SUBSCRIBE / (P|S)UNSUBSCRIBE / PING / QUIT / RESET \
                 are allowed in this context"
            )));
        }
        Ok(())
    }

    /// Whether a read would have to wait for pending writes. Such a read is sent through the log as
    /// well, which preserves the order of commands without an extra round trip.
    fn follows_writes(&self) -> bool {
        let is_open = |batch| !self.server.pipeline.has_applied(batch);
        self.connection.in_flight > 0 || self.connection.reads_after_batch.is_some_and(is_open)
    }

    /// Whether a read could make the replies of the open batch too large. A local read has no such
    /// problem, because it waits until the client has taken the earlier replies.
    fn may_reply_much(&mut self, command: &Command, args: Args<'_>) -> bool {
        let keyspace = self.store.keyspace();
        let db = self.connection.db;
        let mut bytes = 0;
        command.for_each_key(args, |key| bytes += keyspace.key_bytes(db, key));
        !self.server.pipeline.expect_reply(bytes, self.server.config.limits.reply_bytes / 2)
    }

    fn is_read_only_script(&self, command: &Command, args: Args<'_>) -> bool {
        command.runs_script() && self.store.keyspace().is_read_only_script(command, args)
    }

    fn read(&mut self, command: &'static Command, args: Args<'_>) -> Result<(), Stop> {
        if self.server.head.has_partial_batch() {
            return Err(self.wait_for_script());
        }
        self.require_fresh(|| only_key(command, args))?;
        if self.store.is_fenced() {
            return self.propose(command, args);
        }
        let timer =
            self.read_ends_us.0.map_or_else(|| self.start_timer(), |us| self.timer_from(us));
        let now_ms = self.server.unix_ms(self.server.now);
        let keyspace = self.store.keyspace();
        let connection = &mut *self.connection;
        let caller = Caller { db: connection.db, user: &connection.user, now_ms, may_block: true };
        let start = connection.reply.bytes.len();
        match keyspace.read(&caller, command, args, &mut connection.reply) {
            Outcome::Done => self.require_room_for_reply(start)?,
            Outcome::NeedsLog | Outcome::Blocked(_) => return self.propose(command, args),
        }
        self.read_ends_us.1 = Some(self.record(timer, command, args));
        self.server.trackers.remember_read(self.connection, command, args);
        let touches = command.touches_keys() && !self.connection.leaves_keys_untouched;
        if keyspace.may_evict() && touches && self.server.accepts_writes() {
            self.touch(command, args, now_ms);
        }
        Ok(())
    }

    /// Tells all replicas that keys were read, so that they agree on which keys are least recently
    /// used.
    fn touch(&mut self, command: &Command, args: Args<'_>, now_ms: i64) {
        command.for_each_key(args, |key| {
            if self.store.keyspace().wants_touch(self.connection.db, key, now_ms) {
                let batch = self.server.pipeline.add(self.connection, Pending::Nothing);
                batch.touch_key(key);
                batch.push(Operation::Touch, &[b"TOUCH", key]);
            }
        });
    }

    pub(super) fn propose(
        &mut self,
        command: &'static Command,
        args: Args<'_>,
    ) -> Result<(), Stop> {
        self.require_writable()?;
        if self.exceeds_entry(args) {
            return self.propose_staged(command, args);
        }
        self.yield_to_waiters(command, args)?;
        if may_block(command, args) {
            self.server.start_blocking(self.connection, command, own(args));
        } else {
            let batch = self.server.pipeline.add(self.connection, Pending::Reply(command));
            batch.push_command(command, args);
        }
        self.track_when_applied(command, args);
        Ok(())
    }

    fn exceeds_entry(&self, args: Args<'_>) -> bool {
        Transaction::bytes_of(args) > self.server.config.entry_bytes
    }

    /// Handles `QUORATE ONCE client sequence command...` (CR-9) and
    /// `QUORATE STALENESS milliseconds|ANY` (CR-6).
    fn run_extension(&mut self, args: Args<'_>) -> Result<(), Stop> {
        self.require_authenticated()?;
        match args {
            _ if self.connection.transaction.is_some() => {
                Err("ERR Command not allowed inside a transaction".into())
            }
            [_, verb, _, _, _, ..] if is(verb, "once") => self.propose_tagged(&args[2..]),
            [_, verb] if is(verb, "handover") => self.confirm_handover(),
            [_, verb, bound] if is(verb, "staleness") => {
                self.require_answered()?;
                self.connection.staleness_max = if is(bound, "any") {
                    Duration::MAX
                } else {
                    Duration::from_millis(number(bound)?)
                };
                // Later reads need a new barrier, because the last one used the old staleness
                // bound.
                self.connection.fresh_until = self.request_end;
                self.connection.reply.ok();
                Ok(())
            }
            _ => Err("ERR use QUORATE ONCE client sequence command [arg ...] \
                      or QUORATE STALENESS milliseconds|ANY"
                .into()),
        }
    }

    fn propose_tagged(&mut self, tagged: Args<'_>) -> Result<(), Stop> {
        let client = tagged[0];
        let sequence = tagged[1];
        let args = &tagged[2..];
        if client.len() > TAG_BYTES_MAX {
            return Err(format!("ERR a client's name is limited to {TAG_BYTES_MAX} bytes").into());
        }
        number::<u64>(sequence)?;
        let command = lookup(args)?;
        if matches!(command.route, Route::Connection) {
            return Err(format!("ERR '{}' cannot be sent with QUORATE ONCE", command.name).into());
        }
        self.authorize(command, args)?;
        self.require_not_busy(command)?;
        self.require_not_paused(command)?;
        self.require_remote_retries(command, args)?;
        if self.exceeds_entry(tagged) {
            let limit = self.server.config.entry_bytes;
            return Err(format!("ERR QUORATE ONCE is limited to {limit} bytes").into());
        }
        self.require_writable()?;
        self.yield_to_waiters(command, args)?;
        let batch = self.server.pipeline.add(self.connection, Pending::Reply(command));
        batch.touch_keys(command, args);
        batch.push(Operation::Tagged, tagged);
        self.feed_monitors(command, args);
        Ok(())
    }
}

/// Whether the arguments of `CONFIG SET` turn on Redis' persistence.
fn asks_for_disk(settings: Args<'_>) -> bool {
    let (pairs, _) = settings.as_chunks();
    pairs.iter().any(|[name, value]| {
        (is(name, "appendonly") && is(value, "yes")) || (is(name, "save") && !value.is_empty())
    })
}

/// The object that a command reads, if it reads exactly one.
fn only_key(command: &Command, args: Args<'_>) -> Option<Object> {
    let mut count = 0;
    let mut hash = 0;
    command.for_each_key(args, |key| (count, hash) = (count + 1, key_hash(key)));
    (count == 1 && matches!(command.route, Route::Read)).then_some(Object(hash.into()))
}
