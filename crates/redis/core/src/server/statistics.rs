//! Statistics on this node's clients: counters, the slow log and `MONITOR`.
//!
//! The duration of a read is its execution time. The duration of a write is the time from proposal
//! to commit.

use std::collections::{BTreeMap, VecDeque};
use std::fmt::Write;

use quorate_contracts::{Time, WireReader};
use quorate_keyspace::{Args, Command, commands};

use super::connection::{Connection, OwnedArgs};
use super::executor::Turn;
use super::latency::{Histogram, Spikes};
use super::local::{Handled, is, number};
use super::{ConnectionId, Server};
use crate::entry::{Entry, Operation, Origin};

/// The maximum number of distinct error codes to track. A limit is needed because scripts can
/// return arbitrary codes.
const ERROR_CODES_MAX: usize = 128;
const SLOW_ARGS_MAX: usize = 32;
/// The memory that the slow log may take for one entry.
const SLOW_ENTRY_BYTES: usize = 16 << 10;
const SLOW_ARG_BYTES_MAX: usize = 128;
/// The maximum number of operations from one batch that are added to the slow log. A sample is
/// enough, because all commands in a batch have the same duration.
const SLOW_OPERATIONS_MAX: usize = 16;

/// The server's counters and gauges. Counters accumulate from startup or from the last
/// `CONFIG RESETSTAT`.
#[derive(Clone, Copy, Debug, Default)]
#[expect(missing_docs, reason = "named as in INFO")]
pub struct Counters {
    pub connected_clients: usize,
    pub blocked_clients: usize,
    pub slow_log_len: usize,
    pub connections_received: u64,
    pub connections_rejected: u64,
    pub commands: u64,
    pub commands_per_second: u64,
    pub error_replies: u64,
    pub input_bytes: u64,
    pub output_bytes: u64,
    /// The memory of all clients' unanswered requests.
    pub buffered_bytes: usize,
}

#[derive(Clone, Default)]
pub(super) struct Calls {
    pub(super) durations: Histogram,
    pub(super) count: u64,
    pub(super) total_us: u64,
    pub(super) rejected: u64,
    pub(super) failed: u64,
}

#[derive(Default)]
pub(super) struct Statistics {
    pub(super) counters: Counters,
    /// Per-command statistics, indexed by `Command::index`.
    calls: Vec<Calls>,
    pub(super) errors: BTreeMap<String, u64>,
    /// The slow log, with the newest entry first.
    slow: VecDeque<Slow>,
    slow_count: i64,
    last_sample: (Time, u64),
    pub(super) spikes: Spikes,
    pub(super) usage: super::usage::UsageTable,
    /// The highest `used_memory` that has been seen.
    pub(super) peak_bytes: u64,
}

struct Slow {
    /// The entry's id, the time of day in seconds, and the duration in microseconds.
    numbers: [i64; 3],
    args: OwnedArgs,
    client: Client,
}

/// A client's address and name.
type Client = [String; 2];

/// The start time of a local command, and the offset of its reply in the output buffer.
pub(super) struct Timer {
    started_us: u64,
    reply_at: usize,
}

impl Statistics {
    pub(super) fn count_call(&mut self, command: &Command, took_us: u64, reply: &[u8]) {
        let error = reply.strip_prefix(b"-");
        self.counters.commands += 1;
        self.usage.of_current().count(Some(took_us), error.is_some());
        let calls = self.calls_mut(command);
        calls.count += 1;
        calls.total_us += took_us;
        calls.durations.add(took_us);
        if let Some(error) = error {
            calls.failed += 1;
            self.count_error(error);
        }
    }

    pub(super) fn count_rejection(&mut self, command: Option<&Command>, error: &str) {
        if let Some(command) = command {
            self.calls_mut(command).rejected += 1;
        }
        self.usage.of_current().count(None, true);
        self.count_error(error.as_bytes());
    }

    fn count_error(&mut self, error: &[u8]) {
        self.counters.error_replies += 1;
        let code = error.iter().take(32).take_while(|byte| byte.is_ascii_graphic());
        let code: String = code.copied().map(char::from).collect();
        if self.errors.len() < ERROR_CODES_MAX || self.errors.contains_key(&code) {
            *self.errors.entry(code).or_default() += 1;
        }
    }

    fn calls_mut(&mut self, command: &Command) -> &mut Calls {
        let index = command.index();
        if self.calls.len() <= index {
            self.calls.resize(index + 1, Calls::default());
        }
        &mut self.calls[index]
    }

    /// Returns the statistics of each command that has been used.
    pub(super) fn calls(&self) -> impl Iterator<Item = (&'static str, &Calls)> {
        let all = commands().filter_map(|it| Some((it.name, self.calls.get(it.index())?)));
        all.filter(|(_, calls)| calls.count + calls.rejected > 0)
    }

    pub(super) fn sample_rate(&mut self, now: Time) {
        let (then, before) =
            std::mem::replace(&mut self.last_sample, (now, self.counters.commands));
        let elapsed_ms = now.since(then).as_millis().max(1) as u64;
        self.counters.commands_per_second =
            self.counters.commands.saturating_sub(before) * 1_000 / elapsed_ms;
    }

    pub(super) fn sample_memory(&mut self, used_bytes: u64) {
        self.peak_bytes = self.peak_bytes.max(used_bytes);
    }

    pub(super) fn reset(&mut self) {
        (self.counters, self.calls, self.errors) = Default::default();
    }
}

impl Server {
    /// The activity counters for this node's clients.
    pub fn counters(&self) -> Counters {
        Counters {
            connected_clients: self.connections.len(),
            blocked_clients: self.waiters.count_blocked(),
            slow_log_len: self.statistics.slow.len(),
            buffered_bytes: self.buffers.input_bytes,
            ..self.statistics.counters
        }
    }

    /// Returns the name, call count and total duration in microseconds of each command that has
    /// been used.
    pub fn calls(&self) -> impl Iterator<Item = (&'static str, u64, u64)> {
        self.statistics.calls().map(|(name, calls)| (name, calls.count, calls.total_us))
    }

    fn note_duration(&mut self, took_us: u64) {
        if took_us >= self.settings.spike_us {
            self.statistics
                .spikes
                .add(self.unix_ms(self.now) / 1_000, took_us.cast_signed() / 1_000);
        }
    }

    pub(super) fn log_slow_batch(&mut self, entry: &[u8], took_us: u64) {
        self.note_duration(took_us);
        if took_us < self.settings.slow_us {
            return;
        }
        let Ok((_, Entry::Batch(batch))) = Entry::decode(entry) else { return };
        let mut input = WireReader::from_slice(batch.operations);
        let mut strings = Vec::new();
        let mut client = Client::default();
        for _ in 0..SLOW_OPERATIONS_MAX {
            match (Operation::decode(&mut input, &mut strings), &strings[..]) {
                (Ok(Operation::Origin), [numbers, user]) => {
                    let id = ConnectionId(Origin::decode(numbers, user).unwrap_or_default().client);
                    client = self.connections.get(&id).map(|it| identify(it)).unwrap_or_default();
                }
                (Ok(Operation::Command), args) => self.log_slow(args, took_us, client.clone()),
                (Ok(_), _) => {}
                (Err(_), _) => return,
            }
        }
    }

    fn log_slow(&mut self, args: Args<'_>, took_us: u64, client: Client) {
        let shown = if args.len() > SLOW_ARGS_MAX { SLOW_ARGS_MAX - 1 } else { args.len() };
        let mut kept: OwnedArgs = redact(args).take(shown).map(shorten).collect();
        if shown < args.len() {
            kept.push(format!("... ({} more arguments)", args.len() - shown).into_bytes());
        }
        let numbers =
            [self.statistics.slow_count, self.unix_ms(self.now) / 1_000, took_us.cast_signed()];
        self.statistics.slow_count += 1;
        self.statistics.slow.push_front(Slow { numbers, args: kept, client });
        let fitting = self.config.limits.buffer_bytes / SLOW_ENTRY_BYTES;
        self.statistics.slow.truncate(self.settings.slow_log_len.min(fitting));
    }
}

impl Turn<'_> {
    pub(super) fn start_timer(&self) -> Timer {
        self.timer_from((self.server.config.stopwatch_us)())
    }

    pub(super) fn timer_from(&self, started_us: u64) -> Timer {
        Timer { started_us, reply_at: self.connection.reply.bytes.len() }
    }

    /// Counts a command that ran on this node, and returns the stopwatch at its end.
    pub(super) fn record(&mut self, timer: Timer, command: &Command, args: Args<'_>) -> u64 {
        let took_us = (self.server.config.stopwatch_us)() - timer.started_us;
        self.server.statistics.count_call(
            command,
            took_us,
            &self.connection.reply.bytes[timer.reply_at..],
        );
        self.server.note_duration(took_us);
        if took_us >= self.server.settings.slow_us {
            self.server.log_slow(args, took_us, identify(self.connection));
        }
        timer.started_us + took_us
    }

    pub(super) fn slow_log(&mut self, verb: &str, args: Args<'_>) -> Handled {
        let slow = &mut self.server.statistics.slow;
        let reply = &mut self.connection.reply;
        match (verb, args) {
            ("len", []) => reply.integer(slow.len() as i64),
            ("reset", []) => {
                slow.clear();
                reply.ok();
            }
            ("get", [] | [_]) => {
                let count = match args.first().map_or(Ok(10_i64), |count| number(count)) {
                    Ok(-1) => slow.len(),
                    Ok(count @ 0..) => slow.len().min(count as usize),
                    _ => return Err("ERR count should be greater than or equal to -1".into()),
                };
                reply.array(count);
                for entry in slow.iter().take(count) {
                    reply.array(6);
                    entry.numbers.iter().for_each(|number| reply.integer(*number));
                    reply.bulks(&entry.args);
                    entry.client.iter().for_each(|text| reply.bulk(text.as_bytes()));
                }
            }
            _ => return Err("ERR use SLOWLOG GET [count], SLOWLOG LEN or SLOWLOG RESET".into()),
        }
        Ok(())
    }

    pub(super) fn feed_monitors(&mut self, command: &Command, args: Args<'_>) {
        if self.server.monitors.is_empty() || command.is_admin() {
            return;
        }
        let now_ms = self.server.unix_ms(self.server.now);
        let Connection { db, peer, .. } = &self.connection;
        let mut line =
            format!("{}.{:03}000 [{db} {}]", now_ms / 1_000, now_ms % 1_000, peer.remote);
        for arg in redact(args) {
            _ = write!(line, " \"{}\"", arg.escape_ascii().to_string().replace("\\'", "'"));
        }
        for id in self.server.monitors.clone() {
            self.server.push_message(id, |monitor| monitor.reply.status(&line));
        }
    }
}

fn identify(connection: &Connection) -> Client {
    [connection.peer.remote.to_string(), connection.labels.name.clone()]
}

/// Hides the arguments that may hold a password.
fn redact<'a>(args: Args<'a>) -> impl Iterator<Item = &'a [u8]> {
    let names_secret = |arg: &&[u8]| is(arg, "requirepass") || is(arg, "masterauth");
    let shown = match &args[0].to_ascii_lowercase()[..] {
        b"auth" | b"migrate" => 1,
        b"hello" | b"acl" => 2,
        b"config" => args.iter().position(names_secret).map_or(args.len(), |at| at + 1),
        _ => args.len(),
    };
    args.iter().enumerate().map(move |(at, arg)| if at < shown { *arg } else { b"(redacted)" })
}

fn shorten(arg: &[u8]) -> Vec<u8> {
    match arg.split_at(arg.len().min(SLOW_ARG_BYTES_MAX)) {
        (all, []) => all.to_vec(),
        (start, rest) => [start, format!("... ({} more bytes)", rest.len()).as_bytes()].concat(),
    }
}
