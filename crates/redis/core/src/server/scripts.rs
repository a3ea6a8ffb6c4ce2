//! Scripts that run for longer than one time slice: `BUSY`, `SCRIPT KILL` and the time limit. Also runs
//! read-only scripts, which never leave the node that received them.
//!
//! A node announces a long script to the others. They then hold new writes back if the script
//! occupies the head, answer `BUSY` once it is overdue, and can ask for it to be killed.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use quorate_contracts::{NodeId, ServiceOutput, Time, wire_format};
use quorate_keyspace::{Args, Caller, Command, RunningScript, ScriptEngine, ScriptLimits};

use super::connection::Wait;
use super::executor::{Stop, Turn};
use super::pipeline::Pending;
use super::{ConnectionId, Outputs, Server};
use crate::Store;
use crate::entry::Operation;

/// How long a script runs before the node does other work.
const SLICE_US: u64 = 1_000;
/// How soon and how often a script is announced.
const ANNOUNCE_EVERY: Duration = Duration::from_millis(100);
/// Another node's script counts as ended after this time without an announcement.
const FORGET_AFTER: Duration = Duration::from_secs(1);
/// A delay that lets the current round of the driver end.
pub(super) const NEXT_ROUND: Duration = Duration::from_nanos(1);

/// How many arguments of a script are announced, and how much of each.
const SHOWN_ARGS: usize = 32;
const SHOWN_BYTES: usize = 128;

const KILLED: &str = "ERR Script killed by user with SCRIPT KILL...";

/// A message between the servers of two nodes.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Message {
    /// The sender is running a long script.
    Running(Announcement),
    /// The sender's script has ended.
    Ended,
    /// Stops the receiver's script, if it is still the run with this number.
    Kill(u64),
}

/// What other nodes know about a long script.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Announcement {
    run: u64,
    is_function: bool,
    /// Whether the script's node is the head, so that no write can be executed.
    blocks_writes: bool,
    /// Whether the script has run for longer than `busy-reply-threshold`.
    is_overdue: bool,
    duration_ms: u64,
    /// The beginning of the command, for `FUNCTION STATS`.
    command: Vec<Bytes>,
}

wire_format!(struct Announcement { run, is_function, blocks_writes, is_overdue, duration_ms, command });
wire_format!(enum Message { 1 => Running(announcement), 2 => Ended, 3 => Kill(run) });

pub(super) struct Scripts {
    pub(super) engine: ScriptEngine,
    /// The script that has paused on this node.
    own: Option<Run>,
    /// The same script, if it is read-only.
    reading: Option<Reading>,
    /// The announced scripts of all nodes, including this one.
    long: BTreeMap<NodeId, LongScript>,
    /// The connections that wait for a script to end or to become overdue.
    waiting: BTreeSet<ConnectionId>,
    /// When this node's last paused script ended, until the next round.
    ended_at: Option<Time>,
    /// Whether that script was read-only. If so, pending entries are applied before the next script begins.
    has_just_read: bool,
}

struct Run {
    number: u64,
    is_function: bool,
    command: Vec<Bytes>,
    since: Time,
    announce_at: Time,
    is_killed: bool,
}

struct Reading {
    script: RunningScript,
    connection: ConnectionId,
    command: &'static Command,
    resume_at: Time,
}

struct LongScript {
    announcement: Announcement,
    heard_at: Time,
    is_killed: bool,
}

impl Scripts {
    pub(super) fn new(stopwatch_us: fn() -> u64) -> Self {
        let (own, reading, long, waiting, ended_at, has_just_read) = Default::default();
        Self {
            engine: ScriptEngine::new(stopwatch_us),
            own,
            reading,
            long,
            waiting,
            ended_at,
            has_just_read,
        }
    }

    /// Whether a script of this node has paused and not ended.
    pub(super) fn has_paused(&self) -> bool {
        self.own.is_some()
    }

    pub(super) fn is_reading(&self) -> bool {
        self.reading.is_some()
    }

    pub(super) fn is_any_long(&self) -> bool {
        !self.long.is_empty()
    }

    /// Whether a long script keeps the head from executing writes.
    pub(super) fn blocks_writes(&self) -> bool {
        self.long.values().any(|long| long.announcement.blocks_writes)
    }

    /// Keeps the announcements of a node that is too busy to repeat them.
    pub(super) fn postpone_timeouts(&mut self, now: Time) {
        self.long.values_mut().for_each(|long| long.heard_at = now);
    }

    pub(super) fn deadline(&self) -> Option<Time> {
        let forget_at = self.long.values().map(|long| long.heard_at + FORGET_AFTER).min();
        let announce_at = self.own.as_ref().map(|run| run.announce_at);
        let resume_at = self.reading.as_ref().map(|reading| reading.resume_at);
        let ended_at = self.ended_at.map(|at| at + NEXT_ROUND);
        [forget_at, announce_at, resume_at, ended_at].into_iter().flatten().min()
    }
}

impl Server {
    pub(super) fn script_limits(&self) -> ScriptLimits {
        let super::Limits { script_bytes, reply_bytes, .. } = self.config.limits;
        ScriptLimits { heap_bytes: script_bytes, effects_bytes: script_bytes, reply_bytes }
    }

    /// Returns a function that says when a script's slice has ended.
    pub(super) fn script_slice(&self) -> impl FnMut() -> bool + use<> {
        let stopwatch_us = self.config.stopwatch_us;
        let mut left = self.config.script_slice;
        let mut start_us = None;
        move || {
            let now_us = stopwatch_us();
            left = left.saturating_sub(1);
            left == 0 || now_us - *start_us.get_or_insert(now_us) >= SLICE_US
        }
    }

    /// The error with which this node's paused script must be stopped, if it must.
    pub(super) fn reason_to_stop(&self) -> Option<String> {
        let run = self.scripts.own.as_ref()?;
        let limit = self.settings.script_timeout;
        if run.is_killed {
            return Some(KILLED.into());
        }
        (self.now.since(run.since) >= limit).then(|| {
            format!(
                "ERR Script stopped: it ran for longer than 'script-timeout' ({} ms). \
                 None of its writes remain.",
                limit.as_millis()
            )
        })
    }

    pub(super) fn script_has_paused(&mut self, script: &RunningScript, args: Args<'_>) {
        let announce_at = self.now + ANNOUNCE_EVERY.min(self.settings.busy_after);
        let shown = |arg: &&[u8]| Bytes::copy_from_slice(&arg[..arg.len().min(SHOWN_BYTES)]);
        self.scripts.own.get_or_insert_with(|| Run {
            number: self.random.next_u64(),
            is_function: script.is_function(),
            command: args.iter().take(SHOWN_ARGS).map(shown).collect(),
            since: self.now,
            announce_at,
            is_killed: false,
        });
    }

    pub(super) fn script_has_ended(&mut self) {
        if self.scripts.own.take().is_some() {
            self.scripts.ended_at = Some(self.now);
            self.wake_script_waiters();
        }
    }

    pub(super) fn run_script_timers(&mut self, store: &Store, out: &mut Outputs) {
        let now = self.now;
        let node = self.config.node;
        self.continue_reading(store, out);
        if self.scripts.ended_at.take_if(|at| *at < now).is_some() {
            self.scripts.has_just_read = false;
            if self.scripts.long.contains_key(&node) {
                self.broadcast(Message::Ended, out);
            }
            self.wake_script_waiters();
        }
        if let Some(run) = self.scripts.own.as_mut().filter(|run| run.announce_at <= now) {
            let overdue_at = run.since + self.settings.busy_after;
            let is_overdue = overdue_at <= now;
            run.announce_at = now + ANNOUNCE_EVERY;
            if !is_overdue {
                run.announce_at = run.announce_at.min(overdue_at);
            }
            let announcement = Announcement {
                run: run.number,
                is_function: run.is_function,
                blocks_writes: self.chain.head == Some(node),
                is_overdue,
                duration_ms: now.since(run.since).as_millis() as u64,
                command: run.command.clone(),
            };
            self.broadcast(Message::Running(announcement), out);
        }
        let before = self.scripts.long.len();
        self.scripts.long.retain(|_, long| now < long.heard_at + FORGET_AFTER);
        if self.scripts.long.len() < before {
            self.wake_script_waiters();
        }
    }

    fn broadcast(&mut self, message: Message, out: &mut Outputs) {
        let others = self.chain.serving.iter().filter(|to| **to != self.config.node);
        out.extend(others.map(|to| ServiceOutput::Send { to: *to, message: message.clone() }));
        self.receive(self.config.node, message, out);
    }

    pub(super) fn receive(&mut self, from: NodeId, message: Message, out: &mut Outputs) {
        match message {
            Message::Running(announcement) => {
                let known = self.scripts.long.get(&from);
                let is_killed =
                    known.is_some_and(|it| it.is_killed && it.announcement.run == announcement.run);
                if is_killed {
                    self.kill(from, announcement.run, out);
                }
                self.scripts
                    .long
                    .insert(from, LongScript { announcement, heard_at: self.now, is_killed });
                self.waits_since = self.now;
            }
            Message::Ended => _ = self.scripts.long.remove(&from),
            Message::Kill(number) => {
                if let Some(run) = self.scripts.own.as_mut().filter(|run| run.number == number) {
                    run.is_killed = true;
                }
            }
        }
        self.wake_script_waiters();
    }

    fn kill(&mut self, to: NodeId, run: u64, out: &mut Outputs) {
        match to == self.config.node {
            true => self.receive(to, Message::Kill(run), out),
            false => out.push(ServiceOutput::Send { to, message: Message::Kill(run) }),
        }
    }

    fn wake_script_waiters(&mut self) {
        for id in std::mem::take(&mut self.scripts.waiting) {
            self.update(id, |connection| connection.resume(Wait::Script));
        }
    }

    fn continue_reading(&mut self, store: &Store, out: &mut Outputs) {
        let now = self.now;
        let Some(mut reading) = self.scripts.reading.take_if(|it| it.resume_at <= now) else {
            return;
        };
        let stop = self.reason_to_stop();
        let mut slice = self.script_slice();
        let engine = &mut self.scripts.engine;
        let output = match stop {
            Some(error) => reading.script.stop(engine, None, &error),
            None => match reading.script.resume_read_only(engine, store.keyspace(), &mut slice) {
                Some(output) => output,
                None => {
                    reading.resume_at = now + self.config.script_pause;
                    self.scripts.reading = Some(reading);
                    return;
                }
            },
        };
        let took = self.scripts.own.as_ref().map_or(Duration::ZERO, |run| now.since(run.since));
        self.statistics.usage.current =
            self.connections.get(&reading.connection).map_or(0, |it| it.usage_row);
        self.statistics.count_call(reading.command, took.as_micros() as u64, &output.reply);
        self.script_has_ended();
        self.scripts.has_just_read = true;
        Turn::with(self, reading.connection, store, out, |turn| {
            turn.connection.write_reply(|reply| reply.bytes.extend_from_slice(&output.reply));
            turn.connection.resume(Wait::OwnScript);
        });
        self.update(reading.connection, |connection| connection.active_at = now);
    }

    /// Stops the read-only script, because the store is about to be replaced.
    pub(super) fn abandon_reading(&mut self) {
        if let Some(Reading { script, connection, .. }) = self.scripts.reading.take() {
            script.stop(&mut self.scripts.engine, None, KILLED);
            self.script_has_ended();
            self.update(connection, |connection| connection.close());
        }
    }

    /// Whether a long read-only script keeps this node from applying entries.
    pub(super) fn is_stuck_reading(&self) -> bool {
        self.scripts.is_reading() && self.scripts.long.contains_key(&self.config.node)
    }
}

impl Turn<'_> {
    pub(super) fn wait_for_script(&mut self) -> Stop {
        self.server.scripts.waiting.insert(self.connection.id);
        Stop::Wait(Wait::Script)
    }

    /// Answers `BUSY` while a script is overdue on this node or on the head.
    pub(super) fn require_not_busy(&mut self, command: &Command) -> Result<(), Stop> {
        if (self.server.scripts.long.is_empty() && !self.connection.is_provisional)
            || is_allowed_while_busy(command)
        {
            return Ok(());
        }
        let mut long = self.server.scripts.long.iter().filter(|(node, long)| {
            let affects_us = long.announcement.blocks_writes || **node == self.server.config.node;
            affects_us && long.announcement.is_overdue && !long.is_killed
        });
        if let Some((_, long)) = long.next() {
            return Err(busy(&long.announcement).into());
        }
        if self.connection.is_provisional {
            if self.server.is_stuck_reading() {
                return Err(self.wait_for_script());
            }
            self.require_fresh_users()?;
            self.connection.is_provisional = false;
        }
        Ok(())
    }

    /// Handles `SCRIPT KILL` and `FUNCTION KILL`, which stop the long scripts of all nodes.
    pub(super) fn kill_scripts(&mut self, is_function: bool) -> Result<(), Stop> {
        self.require_answered()?;
        let Scripts { long, own, .. } = &mut self.server.scripts;
        let mut killed = Vec::new();
        for (node, long) in
            long.iter_mut().filter(|it| it.1.announcement.is_function == is_function)
        {
            long.is_killed = true;
            killed.push((*node, long.announcement.run));
        }
        match long.values().next() {
            None if own.is_some() => return Err(self.wait_for_script()),
            None => return Err("NOTBUSY No scripts in execution right now.".into()),
            Some(other) if killed.is_empty() => return Err(busy(&other.announcement).into()),
            Some(_) => self.connection.reply.ok(),
        }
        killed.into_iter().for_each(|(node, run)| self.server.kill(node, run, self.out));
        Ok(())
    }

    /// Answers `FUNCTION STATS` while a long script runs, because the store cannot be read then.
    /// Returns false if none runs.
    pub(super) fn describe_running_function(&mut self) -> Result<bool, Stop> {
        let Some(LongScript { announcement, .. }) = self.server.scripts.long.values().next() else {
            return Ok(false);
        };
        if !announcement.is_function {
            return Err(busy(announcement).into());
        }
        self.require_answered()?;
        self.store.keyspace().describe_functions(&mut self.connection.reply, |reply| {
            reply.map(3);
            reply.field("name").bulk_or_null(announcement.command.get(1).map(|name| &name[..]));
            reply.field("command").bulks(&announcement.command);
            reply.field("duration_ms").count(announcement.duration_ms as usize);
        });
        Ok(true)
    }

    /// Starts a read-only script.
    pub(super) fn run_read_only_script(
        &mut self,
        command: &'static Command,
        args: Args<'_>,
    ) -> Result<(), Stop> {
        if self.connection.in_flight > 0 {
            return Err(Stop::Wait(Wait::Results));
        }
        if self.server.scripts.own.is_some() || self.server.scripts.has_just_read {
            return Err(self.wait_for_script());
        }
        self.require_fresh(|| None)?;
        if self.store.is_fenced() {
            return self.propose(command, args);
        }
        let timer = self.start_timer();
        let server = &mut *self.server;
        let connection = &mut *self.connection;
        let now_ms = server.unix_ms(server.now);
        let seed = server.random.next_u64();
        let caller = Caller { db: connection.db, user: &connection.user, now_ms, may_block: false };
        let keyspace = self.store.keyspace();
        let protocol = connection.reply.protocol;
        let limits = server.script_limits();
        let mut slice = server.script_slice();
        let engine = &mut server.scripts.engine;
        let mut script =
            keyspace.start_script(engine, &caller, command, args, protocol, seed, limits)?;
        server.trackers.remember_read(connection, command, args);
        if let Some(text) = script.uncached_text()
            && server.accepts_writes()
        {
            let batch = server.pipeline.add(connection, Pending::Confirmation);
            // Mark an object as dirty, so that `EVALSHA_RO` waits for this batch.
            batch.touch_key(b"");
            batch.push(Operation::CacheScript, &[text]);
        }
        if let Some(output) =
            script.resume_read_only(&mut server.scripts.engine, keyspace, &mut slice)
        {
            connection.reply.bytes.extend_from_slice(&output.reply);
            self.record(timer, command, args);
            return Ok(());
        }
        server.script_has_paused(&script, args);
        let resume_at = server.now + server.config.script_pause;
        server.scripts.reading =
            Some(Reading { script, connection: connection.id, command, resume_at });
        connection.wait = Wait::OwnScript;
        Ok(())
    }
}

fn is_allowed_while_busy(command: &Command) -> bool {
    const NAMES: [&str; 11] = [
        "auth",
        "hello",
        "quit",
        "reset",
        "multi",
        "discard",
        "watch",
        "unwatch",
        "script|kill",
        "function|kill",
        "function|stats",
    ];
    NAMES.contains(&command.name)
}

fn busy(script: &Announcement) -> String {
    let kind = if script.is_function { "FUNCTION" } else { "SCRIPT" };
    format!(
        "BUSY Redis is busy running a script. You can only call {kind} KILL or SHUTDOWN NOSAVE."
    )
}
