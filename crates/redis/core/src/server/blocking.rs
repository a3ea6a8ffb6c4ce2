//! `BLPOP` and the other blocking commands.
//!
//! The set of blocked clients is not replicated, so elements are not handed to clients of a node
//! that has died. When a key receives data, each node retries the commands of its own blocked
//! clients, oldest first. Retries are proposed in small groups, called waves, so that a single
//! element does not wake thousands of clients. Each consumer group of a stream has waves of its own,
//! which end when one of its consumers finds no entry.
//!
//! A pipeline may add an element and then remove it. Its node therefore puts the retries of its own
//! blocked clients between the two commands, without waiting for the result of the first. For the
//! clients of other nodes it must wait (see `remote_waiters`).

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use quorate_contracts::Time;
use quorate_keyspace::{Args, Block, Caller, Command, Reply, Route, lookup};

use super::connection::{Connection, DEFAULT_USER, OwnedArgs, Wait, borrow};
use super::executor::{Stop, Turn};
use super::local::{is, number};
use super::pipeline::Pending;
use super::{ConnectionId, Server};
use crate::Store;
use crate::store::Ending;

const WAVE_CLIENTS: usize = 8;
/// The memory for waiting for one key, apart from three copies of its name.
pub(super) const WAITED_KEY_BYTES: usize = 400;
/// A stream that is trimmed to fewer entries could lose one before another node has retried.
const STREAM_LENGTH_MIN: usize = 100;
/// Longer timeouts are treated as infinite.
const TIMEOUT_MAX_MS: u64 = 1 << 40;

/// A database and a key in it.
pub(super) type Key = (usize, Vec<u8>);
/// The name of a consumer group, or `None` for the clients of all other commands.
pub(super) type Group = Option<Vec<u8>>;
/// A waiter's sequence number, assigned in order of arrival and starting at 1.
type Ticket = u64;

/// For each key, how many elements may have been added.
pub(super) type FedKeys = BTreeMap<Key, usize>;

/// A round of retries for one group of the clients blocked on a key, starting with the ticket `from`.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct RetryRound {
    key: Key,
    group: Group,
    from: Ticket,
}

struct Waiter {
    command: &'static Command,
    args: OwnedArgs,
    ticket: Ticket,
    /// The keys that the client is blocked on. The list is empty until the first attempt has found
    /// no data.
    keys: Vec<Key>,
    group: Group,
    deadline: Option<Time>,
    /// Whether an attempt is in flight. The waiter must not time out until the result arrives,
    /// because the attempt may pop an element.
    is_trying: bool,
}

#[derive(Default)]
pub(super) struct Waiters {
    all: BTreeMap<ConnectionId, Waiter>,
    by_key: BTreeMap<Key, BTreeMap<Group, BTreeMap<Ticket, ConnectionId>>>,
    deadlines: BTreeSet<(Time, ConnectionId)>,
    waves: Vec<RetryRound>,
    last_ticket: Ticket,
}

impl Waiters {
    pub(super) fn count_blocked(&self) -> usize {
        self.all.values().filter(|waiter| !waiter.keys.is_empty()).count()
    }

    pub(super) fn deadline(&self) -> Option<Time> {
        self.deadlines.first().map(|(at, _)| *at)
    }

    pub(super) fn start_wave(&mut self, db: usize, key: &[u8]) {
        if !self.by_key.is_empty() {
            self.waves.extend(self.first_waves(&(db, key.to_vec())));
        }
    }

    pub(super) fn start_all_waves(&mut self) {
        self.waves.extend(Vec::from_iter(self.by_key.keys().flat_map(|key| self.first_waves(key))));
    }

    fn first_waves(&self, key: &Key) -> Vec<RetryRound> {
        let groups = self.by_key.get(key).into_iter().flat_map(BTreeMap::keys);
        groups.map(|group| RetryRound { key: key.clone(), group: group.clone(), from: 0 }).collect()
    }

    /// Starts the wave that has waited for the result of an attempt. The wave is dropped if the attempt found
    /// no entry left for its consumer group.
    pub(super) fn continue_wave(&mut self, wave: Option<Box<RetryRound>>, is_blocked: bool) {
        self.waves
            .extend(wave.filter(|wave| !is_blocked || wave.group.is_none()).map(|wave| *wave));
    }

    pub(super) fn remove(&mut self, id: ConnectionId) {
        let Some(waiter) = self.all.remove(&id) else { return };
        if let Some(at) = waiter.deadline {
            self.deadlines.remove(&(at, id));
        }
        for key in waiter.keys {
            let Some(groups) = self.by_key.get_mut(&key) else { continue };
            if let Some(queue) = groups.get_mut(&waiter.group)
                && queue.remove(&waiter.ticket).is_some()
                && queue.is_empty()
            {
                groups.remove(&waiter.group);
            }
            if groups.is_empty() {
                self.by_key.remove(&key);
            }
        }
    }

    /// Parks a waiter after an attempt found no data. The first attempt determines the keys to wait
    /// for.
    fn park(&mut self, now: Time, connection: &Connection, block: Option<Box<Block>>) {
        let id = connection.id;
        let Some(waiter) = self.all.get_mut(&id) else { return };
        if let Some(block) = block
            && waiter.keys.is_empty()
        {
            waiter.deadline = deadline_of(&block, now);
            waiter.keys = block.keys.into_iter().map(|key| (connection.db, key)).collect();
            waiter.group = block.group;
            for key in &waiter.keys {
                let groups = self.by_key.entry(key.clone()).or_default();
                groups.entry(waiter.group.clone()).or_default().insert(waiter.ticket, id);
            }
            if let Some(args) = block.retry {
                waiter.args = args;
            }
        }
        waiter.is_trying = false;
        self.deadlines.extend(waiter.deadline.map(|at| (at, id)));
    }

    /// The clients of a wave and of all that follow it, oldest first.
    fn queue(&self, wave: &RetryRound) -> impl Iterator<Item = (&Ticket, &ConnectionId)> {
        let queue = self.by_key.get(&wave.key).and_then(|groups| groups.get(&wave.group));
        let from = wave.from;
        queue.into_iter().flat_map(move |it| it.range(from..))
    }

    /// Returns the waiters to wake, and the next wave if more remain. The clients of `XREAD` do not
    /// count towards the wave's size, because they can all read the same entry.
    fn split(
        &self,
        wave: &RetryRound,
        size: usize,
    ) -> (Vec<ConnectionId>, Option<Box<RetryRound>>) {
        let mut woken = Vec::new();
        let mut consumers = 0;
        for (ticket, id) in self.queue(wave) {
            if consumers == size {
                let next =
                    RetryRound { key: wave.key.clone(), group: wave.group.clone(), from: *ticket };
                return (woken, Some(Box::new(next)));
            }
            if let Some(waiter) = self.all.get(id).filter(|waiter| !waiter.is_trying) {
                consumers += usize::from(waiter.command.name != "xread");
                woken.push(*id);
            }
        }
        (woken, None)
    }
}

impl Server {
    /// Proposes the first attempt of a blocking command.
    pub(super) fn start_blocking(
        &mut self,
        connection: &mut Connection,
        command: &'static Command,
        args: OwnedArgs,
    ) {
        self.pipeline
            .add(connection, Pending::Blocking(None))
            .push_command(command, &borrow(&args));
        connection.wait = Wait::Blocked;
        connection.blocked_bytes = args.iter().map(|arg| 3 * arg.len() + WAITED_KEY_BYTES).sum();
        self.waiters.last_ticket += 1;
        let ticket = self.waiters.last_ticket;
        let waiter = Waiter {
            command,
            args,
            ticket,
            keys: Vec::new(),
            group: None,
            deadline: None,
            is_trying: true,
        };
        self.waiters.all.insert(connection.id, waiter);
    }

    /// Proposes the retries that are due, and returns whether there were any.
    pub(super) fn run_waves(&mut self, store: &Store) -> bool {
        let mut seen = BTreeSet::new();
        let mut has_retried = false;
        for wave in &std::mem::take(&mut self.waiters.waves) {
            // A paused script may have deleted the key, and may still be undone. The consumers of a
            // deleted stream must all get an error.
            let may_end = wave.from > 0 && wave.group.is_none();
            let is_gone = || may_end && !self.head.has_partial_batch() && !exists(store, &wave.key);
            if !seen.insert(wave) || is_gone() {
                continue;
            }
            let (woken, mut next) = self.waiters.split(wave, WAVE_CLIENTS);
            for id in &woken {
                self.retry(*id, next.take_if(|_| woken.last() == Some(id)));
                has_retried = true;
            }
        }
        has_retried
    }

    /// Proposes the command of every blocked client again.
    pub(super) fn retry_all_waiters(&mut self) {
        let parked = self.waiters.all.iter().filter(|(_, waiter)| !waiter.is_trying);
        let mut parked = Vec::from_iter(parked.map(|(id, waiter)| (waiter.ticket, *id)));
        parked.sort();
        parked.into_iter().for_each(|(_, id)| self.retry(id, None));
    }

    fn retry(&mut self, id: ConnectionId, next: Option<Box<RetryRound>>) {
        if let Some((waiter, connection)) =
            self.waiters.all.get_mut(&id).zip(self.connections.get_mut(&id))
        {
            waiter.is_trying = true;
            connection.active_at = self.now;
            let batch = self.pipeline.add(connection, Pending::Blocking(next));
            batch.push_command(waiter.command, &borrow(&waiter.args));
        }
    }

    pub(super) fn time_out_waiters(&mut self) {
        while let Some(&(at, id)) = self.waiters.deadlines.first().filter(|(at, _)| *at <= self.now)
        {
            self.waiters.deadlines.remove(&(at, id));
            self.unblock(id, Reply::null_array);
        }
    }

    /// Unblocks a client and sends it a reply. Returns `false` if the client is not blocked or has
    /// an attempt in flight.
    pub(super) fn unblock(&mut self, id: ConnectionId, write: impl FnOnce(&mut Reply)) -> bool {
        let Some(waiter) = self.waiters.all.get(&id).filter(|it| !it.is_trying) else {
            return false;
        };
        self.statistics.usage.current = self.connections.get(&id).map_or(0, |it| it.usage_row);
        self.statistics.count_call(waiter.command, 0, b"");
        self.waiters.remove(id);
        let now = self.now;
        self.update(id, |connection| {
            connection.write_reply(write);
            connection.active_at = now;
            connection.resume(Wait::Blocked);
        });
        true
    }
}

impl Turn<'_> {
    /// Must be called before a command is proposed. If it could take or see the elements that the
    /// connection's unanswered commands add, the clients that are blocked on those keys go first.
    pub(super) fn yield_to_waiters(
        &mut self,
        command: &Command,
        args: Args<'_>,
    ) -> Result<(), Stop> {
        if !self.server.waiters.by_key.is_empty() || !self.server.remote_waiters.is_empty() {
            self.yield_awaited_keys(command, args)?;
        }
        self.connection.has_proposed_script = command.runs_script();
        Ok(())
    }

    /// A script that follows a script never waits for blocked clients, because a queue's producers could
    /// otherwise send only one script per round trip.
    pub(super) fn follows_script(&self, command: &Command) -> bool {
        command.runs_script() && self.connection.has_proposed_script
    }

    fn yield_awaited_keys(&mut self, command: &Command, args: Args<'_>) -> Result<(), Stop> {
        let db = self.connection.db;
        let mut awaited = BTreeSet::new();
        command.for_each_key(args, |key| {
            let key = (db, key.to_vec());
            let is_awaited = self.server.waiters.by_key.contains_key(&key)
                || self.server.remote_waiters.awaits(&key);
            awaited.extend(is_awaited.then_some(key));
        });
        let is_any = matches!(command.route, Route::ReadAny | Route::WriteAny);
        let spared = spared_elements(command, args);
        let fed = self.connection.fed_keys.iter();
        let fed = fed.filter(|(key, count)| **count > spared && (is_any || awaited.contains(key)));
        for (key, elements) in Vec::from_iter(fed.map(|(key, count)| (key.clone(), *count))) {
            self.retry_waiters(key, elements, command)?;
        }
        if command.is_write() || command.runs_script() {
            for key in awaited {
                *self.connection.fed_keys.entry(key).or_default() += args.len() - 1;
            }
        }
        Ok(())
    }

    /// An attempt in flight may have run before the elements came, so `next` must wait for its
    /// result. It also waits if another node has a client blocked on the key.
    fn retry_waiters(&mut self, key: Key, elements: usize, next: &Command) -> Result<(), Stop> {
        let waiters = &self.server.waiters;
        let waves = waiters.first_waves(&key);
        let mut oldest = waves.iter().flat_map(|wave| waiters.queue(wave).take(elements));
        let is_trying = oldest.any(|(_, id)| waiters.all.get(id).is_some_and(|it| it.is_trying));
        drop(oldest);
        if !self.follows_script(next) && (is_trying || self.server.remote_waiters.awaits(&key)) {
            self.require_answered()?;
        }
        self.connection.fed_keys.remove(&key);
        let size = if self.follows_script(next) { 1 } else { elements };
        for wave in &waves {
            let (woken, _) = self.server.waiters.split(wave, size);
            woken.into_iter().for_each(|id| self.server.retry(id, None));
        }
        Ok(())
    }

    pub(super) fn finish_attempt(&mut self, reply: &[u8], ending: Ending) {
        let Server { waiters, statistics, now, .. } = self.server;
        let Some(waiter) = waiters.all.get(&self.connection.id) else { return };
        // A WRONGTYPE error on a retry normally leaves the client blocked. The exceptions are a
        // move to a destination of the wrong type, and an XREADGROUP on a stream that has been
        // replaced.
        let is_other_type = !waiter.keys.is_empty()
            && reply.starts_with(b"-WRONGTYPE")
            && !matches!(waiter.command.name, "blmove" | "brpoplpush" | "xreadgroup");
        match ending {
            Ending::Blocked(block) => waiters.park(*now, self.connection, Some(block)),
            _ if is_other_type => waiters.park(*now, self.connection, None),
            _ => {
                statistics.count_call(waiter.command, 0, reply);
                waiters.remove(self.connection.id);
                self.connection.reply.bytes.extend_from_slice(reply);
                self.connection.resume(Wait::Blocked);
            }
        }
    }
}

/// Whether a command may have to wait. `XREADGROUP` does so only if it is asked to.
pub(super) fn may_block(command: &Command, args: Args<'_>) -> bool {
    command.is_blocking()
        && (command.name != "xreadgroup" || args.iter().any(|arg| is(arg, "block")))
}

pub(super) fn deadline_of(block: &Block, now: Time) -> Option<Time> {
    block.timeout_ms.filter(|ms| *ms < TIMEOUT_MAX_MS).map(|ms| now + Duration::from_millis(ms))
}

/// How many of a key's newest elements a command neither removes nor shows. A long stream counts
/// half its length, which leaves the other half as a margin for other nodes' retries.
pub(super) fn spared_elements(command: &Command, args: Args<'_>) -> usize {
    match command.name {
        "lpush" | "rpush" | "zadd" => usize::MAX,
        "xadd" => match &args[2 + usize::from(is(args[2], "nomkstream"))..] {
            [option, b"~" | b"=", length, ..] | [option, length, ..] if is(option, "maxlen") => {
                number::<usize>(length).ok().filter(|it| *it >= STREAM_LENGTH_MIN).unwrap_or(0) / 2
            }
            [option, ..] if is(option, "minid") => 0,
            _ => usize::MAX,
        },
        _ => 0,
    }
}

pub(super) fn empties_database(command: &Command) -> bool {
    matches!(command.name, "flushall" | "flushdb" | "swapdb")
}

pub(super) fn exists(store: &Store, (db, key): &Key) -> bool {
    let args = [b"EXISTS", &key[..]];
    let mut reply = Reply::default();
    let caller = Caller { db: *db, user: DEFAULT_USER, now_ms: 0, may_block: false };
    let command = lookup(&args).expect("EXISTS takes one key");
    store.keyspace().read(&caller, command, &args, &mut reply);
    reply.bytes == b":1\r\n"
}
