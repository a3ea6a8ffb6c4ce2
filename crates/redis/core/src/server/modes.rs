//! `CLIENT REPLY`, which silences one connection, and `CLIENT PAUSE`, which stops all connections of
//! this replica.

use std::time::Duration;

use quorate_contracts::Time;
use quorate_keyspace::{Args, Command, Reply, Route};

use super::Server;
use super::clients::split_local;
use super::connection::{Connection, Wait};
use super::executor::{Stop, Turn};
use super::interface::Port;
use super::local::{Handled, SYNTAX, is, number};

/// A longer pause is clamped to this, so that its end time cannot overflow.
const PAUSE_MAX_MS: u64 = 1 << 40;

/// Which commands are answered. The mode changes only while no reply is outstanding.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Replies {
    On,
    Off,
    /// The next command gets no reply.
    SkipNext,
    /// The command whose reply is skipped has begun.
    Skipping,
}

#[derive(Clone, Copy)]
pub(super) struct Pause {
    pub(super) until: Time,
    includes_reads: bool,
}

impl Connection {
    /// Drops the reply that begins at `start`, if the client does not want it.
    pub(super) fn mute_from(&mut self, start: usize) {
        if self.replies != Replies::On {
            self.reply.bytes.truncate(start);
        }
    }

    /// Writes a reply that has had to wait.
    pub(super) fn write_reply(&mut self, write: impl FnOnce(&mut Reply)) {
        let start = self.reply.bytes.len();
        write(&mut self.reply);
        self.mute_from(start);
    }
}

impl Server {
    pub(super) fn end_pause_if_due(&mut self) {
        if self.pause.is_some_and(|pause| pause.until <= self.now) {
            self.end_pause();
        }
    }

    pub(super) fn end_pause(&mut self) {
        self.pause = None;
        for id in self.select(|it| it.wait == Wait::Pause) {
            self.update(id, |connection| connection.resume(Wait::Pause));
        }
    }
}

impl Turn<'_> {
    /// Dispatches a command, and applies the connection's `CLIENT REPLY` mode to its reply.
    pub(super) fn dispatch_in_mode(&mut self, args: Args<'_>) -> Result<(), Wait> {
        if self.connection.replies == Replies::Skipping {
            if self.connection.in_flight > 0 {
                return Err(Wait::Results);
            }
            self.connection.replies = Replies::On;
        }
        let start = self.connection.reply.bytes.len();
        let before = self.connection.replies;
        self.dispatch_plainly(args)?;
        let name = self.connection.labels.last_command.unwrap_or_default();
        // Subscriptions are confirmed by messages, which are not replies.
        if !name.ends_with("subscribe") || self.connection.reply.bytes[start..].starts_with(b"-") {
            self.connection.mute_from(start);
        }
        if before == Replies::SkipNext
            && name != "client|reply"
            && self.connection.replies == before
        {
            self.connection.replies = Replies::Skipping;
        }
        if name != "client|caching" {
            self.end_caching_choice();
        }
        Ok(())
    }

    pub(super) fn set_replies(&mut self, mode: &[u8]) -> Handled {
        self.connection.replies = match &mode.to_ascii_lowercase()[..] {
            b"on" => Replies::On,
            b"off" => Replies::Off,
            b"skip" if self.connection.replies == Replies::Off => Replies::Off,
            b"skip" => Replies::SkipNext,
            _ => return Err(SYNTAX.into()),
        };
        self.connection.write_reply(Reply::ok);
        Ok(())
    }

    /// A second pause can only extend the first.
    pub(super) fn pause(&mut self, args: Args<'_>) -> Handled {
        let (args, is_local) = split_local(args);
        let includes_reads = match args {
            [_] => true,
            [_, mode] if is(mode, "all") || is(mode, "write") => is(mode, "all"),
            _ => return Err("ERR CLIENT PAUSE mode must be WRITE or ALL".into()),
        };
        let ms: i64 = number(args[0]).or(Err("ERR timeout is not an integer or out of range"))?;
        let ms = u64::try_from(ms).or(Err("ERR timeout is negative"))?.min(PAUSE_MAX_MS);
        self.require_all_clients("PAUSE", is_local)?;
        let until = self.server.now + Duration::from_millis(ms);
        let pause = self.server.pause.get_or_insert(Pause { until, includes_reads });
        pause.until = pause.until.max(until);
        pause.includes_reads |= includes_reads;
        self.ok()
    }

    pub(super) fn require_not_paused(&self, command: &Command) -> Result<(), Stop> {
        let Some(pause) = self.server.pause else { return Ok(()) };
        let writes = |command: &Command| {
            matches!(command.route, Route::Write | Route::WriteAny)
                && !command.is_admin()
                && !command.name.ends_with("_ro")
        };
        let queued = self.connection.transaction.iter().flat_map(|it| &it.commands);
        let commits = command.name == "exec" && queued.map(|it| it.0).any(writes);
        let is_data = self.connection.peer.port == Port::Data;
        if is_data && (pause.includes_reads || writes(command) || commits) {
            return Err(Stop::Wait(Wait::Pause));
        }
        Ok(())
    }
}
