//! One row of the command table: arity, route, flags, ACL categories, key positions and handler.

use std::ops::Range;

use crate::context::Context;
use crate::error::Result;
use crate::number::parse_integer;
use crate::view::View;
use crate::{Args, Reply};

/// The state that a command can access, which determines where the command runs.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Route {
    /// The command acts on the connection or the node instead of the replicated state.
    Connection,
    /// The command reads only the keys in its arguments.
    Read,
    /// The command can read any replicated state.
    ReadAny,
    /// The command changes only the keys in its arguments, although they may be in any database.
    Write,
    /// The command can change any replicated state.
    WriteAny,
}

/// Command flags, as bits.
pub(crate) mod flag {
    pub(crate) const WRITE: u32 = 1 << 0;
    pub(crate) const READONLY: u32 = 1 << 1;
    pub(crate) const DENY_OOM: u32 = 1 << 2;
    pub(crate) const ADMIN: u32 = 1 << 3;
    pub(crate) const PUBSUB: u32 = 1 << 4;
    pub(crate) const NO_SCRIPT: u32 = 1 << 5;
    pub(crate) const BLOCKING: u32 = 1 << 6;
    pub(crate) const FAST: u32 = 1 << 7;
    pub(crate) const NO_AUTH: u32 = 1 << 8;
    pub(crate) const NO_MULTI: u32 = 1 << 9;
    /// Running the command does not count as an access to its keys.
    pub(crate) const NO_TOUCH: u32 = 1 << 10;
    /// The command is missing from the first [`Dialect`](crate::Dialect).
    pub(crate) const SINCE_7_4: u32 = 1 << 11;
    /// The command does not exist in Redis, so `COMMAND` does not list it, and no ACL rule can name it.
    pub(crate) const INTERNAL: u32 = 1 << 12;

    /// The flag names that COMMAND shows, indexed by bit position.
    pub(crate) const NAMES: [&str; 10] = [
        "write", "readonly", "denyoom", "admin", "pubsub", "noscript", "blocking", "fast",
        "no_auth", "no_multi",
    ];
}

/// ACL categories, as bits.
pub(crate) mod category {
    pub(crate) const KEYSPACE: u32 = 1 << 0;
    pub(crate) const READ: u32 = 1 << 1;
    pub(crate) const WRITE: u32 = 1 << 2;
    pub(crate) const SET: u32 = 1 << 3;
    pub(crate) const SORTED_SET: u32 = 1 << 4;
    pub(crate) const LIST: u32 = 1 << 5;
    pub(crate) const HASH: u32 = 1 << 6;
    pub(crate) const STRING: u32 = 1 << 7;
    pub(crate) const BITMAP: u32 = 1 << 8;
    pub(crate) const HYPERLOGLOG: u32 = 1 << 9;
    pub(crate) const GEO: u32 = 1 << 10;
    pub(crate) const STREAM: u32 = 1 << 11;
    pub(crate) const PUBSUB: u32 = 1 << 12;
    pub(crate) const ADMIN: u32 = 1 << 13;
    pub(crate) const FAST: u32 = 1 << 14;
    pub(crate) const SLOW: u32 = 1 << 15;
    pub(crate) const BLOCKING: u32 = 1 << 16;
    pub(crate) const DANGEROUS: u32 = 1 << 17;
    pub(crate) const CONNECTION: u32 = 1 << 18;
    pub(crate) const TRANSACTION: u32 = 1 << 19;
    pub(crate) const SCRIPTING: u32 = 1 << 20;

    /// The category names, indexed by bit position.
    pub(crate) const NAMES: [&str; 21] = [
        "keyspace",
        "read",
        "write",
        "set",
        "sortedset",
        "list",
        "hash",
        "string",
        "bitmap",
        "hyperloglog",
        "geo",
        "stream",
        "pubsub",
        "admin",
        "fast",
        "slow",
        "blocking",
        "dangerous",
        "connection",
        "transaction",
        "scripting",
    ];

    pub(crate) fn named(name: &[u8]) -> Option<u32> {
        NAMES.iter().position(|known| crate::args::is(name, known)).map(|bit| 1 << bit)
    }
}

/// What a command does with a key.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Access {
    /// Reveals only metadata, as STRLEN does.
    Inspect,
    /// Reveals the value, as GET does.
    Read,
    /// Adds to the value, as LPUSH does.
    Insert,
    /// Changes the value, as HSET does.
    Update,
    /// Changes and reveals the value, as INCR does.
    ReadUpdate,
    /// Deletes from the value, as HDEL does.
    Delete,
    /// Deletes from the value and returns the deleted data, as LPOP does.
    Take,
    /// Replaces the value, as SET does.
    Overwrite,
    /// Deletes the key, as DEL does.
    Remove,
}

impl Access {
    /// Whether a user needs read permission for the key.
    pub(crate) fn reads(self) -> bool {
        matches!(self, Self::Read | Self::ReadUpdate | Self::Take)
    }

    /// Whether a user needs write permission for the key.
    pub(crate) fn writes(self) -> bool {
        !matches!(self, Self::Inspect | Self::Read)
    }
}

/// The positions of the keys among a command's arguments.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Keys {
    /// The keys are at fixed positions. A negative `last` counts from the end.
    Fixed { first: usize, last: isize, step: usize },
    /// The argument at this position says how many keys follow it.
    Counted(usize),
    /// The positions depend on the command's options, and this function finds them.
    Found(fn(Args) -> Range<usize>),
}

impl Keys {
    /// Yields no positions if the declared key count exceeds the number of keys given.
    fn positions(self, args: Args) -> impl Iterator<Item = usize> {
        let (range, step) = match self {
            Self::Fixed { first, last: last @ 0.., step } => (first..last as usize + 1, step),
            Self::Fixed { first, last, step } => {
                (first..args.len().saturating_add_signed(last + 1), step)
            }
            Self::Counted(at) => {
                let count = args.get(at).and_then(|arg| parse_integer(arg)).unwrap_or(0);
                (at + 1..at + 1 + count.clamp(0, args.len() as i64) as usize, 1)
            }
            Self::Found(find) => (find(args), 1),
        };
        if range.end <= args.len() { range } else { 0..0 }.step_by(step)
    }
}

/// A handler can assume that the argument count has been checked against the command's arity.
pub(crate) type ReadHandler = fn(View, Args, &mut Reply) -> Result;
pub(crate) type WriteHandler = fn(&mut Context, Args, &mut Reply) -> Result;

#[derive(Clone, Copy, Debug)]
pub(crate) enum Handler {
    /// The connection layer implements the command.
    None,
    Read(ReadHandler),
    Write(WriteHandler),
}

/// A command or a subcommand.
#[derive(Clone, Copy, Debug)]
pub struct Command {
    /// The lower-case name, such as `get`, or `client|list` for a subcommand.
    pub name: &'static str,
    /// Where the command runs.
    pub route: Route,
    /// The number of arguments, including the command name. An arity of `-n` means at least `n`
    /// arguments.
    pub(crate) arity: i32,
    pub(crate) flags: u32,
    /// The command's ACL categories. The family's category and any categories implied by the flags
    /// are added when the table is built.
    pub(crate) categories: u32,
    pub(crate) key_specs: [Option<(Keys, Access)>; 3],
    pub(crate) handler: Handler,
    pub(crate) index: usize,
}

/// Defines a command that reads the keys in its arguments.
pub(crate) const fn read(name: &'static str, arity: i32, handler: ReadHandler) -> Command {
    inspect(name, arity, handler).route(Route::Read).flags(flag::READONLY)
}

/// Defines a command that changes the keys in its arguments.
pub(crate) const fn write(name: &'static str, arity: i32, handler: WriteHandler) -> Command {
    control(name, arity, handler).route(Route::Write).flags(flag::WRITE)
}

/// Defines a command that reads replicated state but is not in `@read`, such as CONFIG GET.
pub(crate) const fn inspect(name: &'static str, arity: i32, handler: ReadHandler) -> Command {
    Command { route: Route::ReadAny, handler: Handler::Read(handler), ..connection(name, arity) }
}

/// Defines a command that goes through the log but is not in `@write`, such as CONFIG SET or EVAL.
pub(crate) const fn control(name: &'static str, arity: i32, handler: WriteHandler) -> Command {
    Command { route: Route::WriteAny, handler: Handler::Write(handler), ..connection(name, arity) }
}

/// Defines a command that the connection layer implements.
pub(crate) const fn connection(name: &'static str, arity: i32) -> Command {
    let route = Route::Connection;
    let handler = Handler::None;
    Command { name, route, arity, flags: 0, categories: 0, key_specs: [None; 3], handler, index: 0 }
}

/// Builder methods for rows of the command table.
impl Command {
    pub(crate) const fn route(self, route: Route) -> Self {
        Self { route, ..self }
    }

    pub(crate) const fn flags(self, flags: u32) -> Self {
        Self { flags: self.flags | flags, ..self }
    }

    pub(crate) const fn categories(self, categories: u32) -> Self {
        Self { categories: self.categories | categories, ..self }
    }

    pub(crate) const fn key(self, at: usize, access: Access) -> Self {
        self.keys(at, at as isize, access)
    }

    pub(crate) const fn keys(self, first: usize, last: isize, access: Access) -> Self {
        self.keys_at(Keys::Fixed { first, last, step: 1 }, access)
    }

    pub(crate) const fn keys_at(mut self, keys: Keys, access: Access) -> Self {
        let mut free = 0;
        while self.key_specs[free].is_some() {
            free += 1;
        }
        self.key_specs[free] = Some((keys, access));
        self
    }
}

impl Command {
    /// The command's position in [`commands`](crate::commands()). It can differ between builds, so
    /// it must not be stored.
    pub fn index(&self) -> usize {
        self.index
    }

    /// Calls `visit` for each key in `args`.
    pub fn for_each_key<'a>(&self, args: &[&'a [u8]], mut visit: impl FnMut(&'a [u8])) {
        self.for_each_access(args, |key, _| visit(key));
    }

    pub(crate) fn for_each_access<'a>(
        &self,
        args: &[&'a [u8]],
        mut visit: impl FnMut(&'a [u8], Access),
    ) {
        for (keys, access) in self.key_specs.iter().flatten() {
            let access = self.access_by_options(args).unwrap_or(*access);
            keys.positions(args).for_each(|at| visit(args[at], access));
        }
    }

    /// Returns the access type if the command's options override the default. SET with the GET
    /// option or a comparison also reads the old value. BITFIELD is read-only unless it has a SET or INCRBY
    /// operation.
    fn access_by_options(&self, args: Args) -> Option<Access> {
        let has = |first, word| args.iter().skip(first).any(|arg| crate::args::is(arg, word));
        match self.name {
            "set" if has(3, "get") || has(3, "ifeq") || has(3, "ifne") => Some(Access::ReadUpdate),
            "bitfield" if !has(2, "set") && !has(2, "incrby") => Some(Access::Read),
            _ => None,
        }
    }

    pub(crate) fn has(&self, flag: u32) -> bool {
        self.flags & flag != 0
    }

    /// Whether [`Keyspace::execute`](crate::Keyspace::execute) can run the command.
    pub fn has_handler(&self) -> bool {
        !matches!(self.handler, Handler::None)
    }

    /// Whether Redis flags the command as `write`. To find out whether a command goes through the
    /// log, check its route instead. For example, EVAL goes through the log but lacks this flag.
    pub fn is_write(&self) -> bool {
        self.has(flag::WRITE)
    }

    /// Whether the command is refused while memory usage is over the limit.
    pub fn denies_oom(&self) -> bool {
        self.has(flag::DENY_OOM)
    }

    /// Whether the command can block to wait for data.
    pub fn is_blocking(&self) -> bool {
        self.has(flag::BLOCKING)
    }

    /// Whether a client can send the command before authenticating.
    pub fn allows_no_auth(&self) -> bool {
        self.has(flag::NO_AUTH)
    }

    /// Whether the command is allowed in a transaction.
    pub fn allows_multi(&self) -> bool {
        !self.has(flag::NO_MULTI)
    }

    /// Whether this is an administrative command, which MONITOR does not show.
    pub fn is_admin(&self) -> bool {
        self.has(flag::ADMIN)
    }

    /// Whether the command counts as an access to its keys for LRU and LFU. TTL and TYPE do not,
    /// for example.
    pub fn touches_keys(&self) -> bool {
        !self.has(flag::NO_TOUCH)
    }
}
