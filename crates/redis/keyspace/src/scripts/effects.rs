//! A script's changes, in a form that other replicas apply without Lua. Logs store it.
//!
//! ```text
//! effects = nothing | VERSION:u8 seed:u64 user:bytes record*
//! record  = COMMAND:u8 db:u8 count:u32 argument:bytes*   a command that changed something
//!         | EXPIRED:u8 db:u8 key:bytes                   a read met this expired key
//!         | MISSED:u8  db:u8 key:bytes                   a read must send `keymiss`
//!         | TOUCHED:u8 db:u8 key:bytes                   a read counts for LRU or LFU
//!         | SCRIPT:u8  text:bytes                        EVAL adds this text to the cache
//! bytes   = length:u32 byte*
//! ```
//!
//! Integers are big-endian. Record number `n`, counted from 0, draws its random numbers from a
//! generator with the seed `seed + n`. The keyspace's own generator is left as it was.

use quorate_contracts::{Malformed, Random, WireReader, WireWriter};

use crate::context::Context;
use crate::notify::Class;
use crate::snapshot::decode_db;
use crate::{Args, Caller, Command, Event, Keyspace, Reply, lookup};

const VERSION: u8 = 1;
const COMMAND: u8 = 1;
const EXPIRED: u8 = 2;
const MISSED: u8 = 3;
const TOUCHED: u8 = 4;
const SCRIPT: u8 = 5;

/// A side effect of a read on a key.
#[derive(Clone, Copy)]
#[repr(u8)]
pub(super) enum KeyEffect {
    Expired = EXPIRED,
    Missed = MISSED,
    Touched = TOUCHED,
}

impl KeyEffect {
    fn apply(self, context: &mut Context, key: &[u8]) {
        match self {
            Self::Expired => context.delete_if_expired(key),
            Self::Missed => context.notify(Class::Miss, "keymiss", key),
            Self::Touched => drop(context.touch(key)),
        }
    }
}

/// Changes the keyspace for a script, and records the changes.
pub(super) struct Recorder {
    pub(super) bytes: Vec<u8>,
    seed: u64,
    records: u64,
}

impl Recorder {
    pub(super) fn new(seed: u64) -> Self {
        Self { bytes: Vec::new(), seed, records: 0 }
    }

    /// Runs a command that may write. It is recorded only if it changes something.
    pub(super) fn run(
        &mut self,
        keyspace: &mut Keyspace,
        caller: &mut Caller,
        command: &'static Command,
        args: Args,
        reply: &mut Reply,
        events: &mut Vec<Event>,
    ) {
        let db = caller.db;
        let mark = keyspace.undo_mark();
        let events_before = events.len();
        keyspace.with_seed(self.next_seed(), |it| it.run(caller, command, args, reply, events));
        if keyspace.has_changed_since(mark) || events.len() > events_before {
            self.record(caller.user, COMMAND, |out| {
                out.u8(db as u8);
                out.u32(args.len() as u32);
                args.iter().for_each(|arg| out.bytes(arg));
            });
        }
    }

    pub(super) fn affect_key(
        &mut self,
        keyspace: &mut Keyspace,
        caller: Caller,
        effect: KeyEffect,
        key: &[u8],
        events: &mut Vec<Event>,
    ) {
        keyspace.with_seed(self.next_seed(), |keyspace| {
            effect.apply(&mut Context::new(keyspace, caller, events), key);
        });
        self.record(caller.user, effect as u8, |out| {
            out.u8(caller.db as u8);
            out.bytes(key);
        });
    }

    /// Only records the text. Caching cannot be undone, so the caller does it last.
    pub(super) fn record_script(&mut self, user: &str, text: &[u8]) {
        self.record(user, SCRIPT, |out| out.bytes(text));
    }

    fn next_seed(&self) -> u64 {
        self.seed.wrapping_add(self.records)
    }

    fn record(&mut self, user: &str, kind: u8, write: impl FnOnce(&mut WireWriter)) {
        WireWriter::append(&mut self.bytes, |out| {
            if self.records == 0 {
                out.u8(VERSION);
                out.u64(self.seed);
                out.bytes(user.as_bytes());
            }
            out.u8(kind);
            write(out);
        });
        self.records += 1;
    }
}

impl Keyspace {
    /// Reproduces, without Lua, exactly the changes and events of the run that recorded `effects`.
    /// The keyspace and `now_ms` must be as they were when that run began.
    pub fn apply_effects(
        &mut self,
        effects: &[u8],
        now_ms: i64,
        events: &mut Vec<Event>,
    ) -> Result<(), Malformed> {
        let input = &mut WireReader::from_slice(effects);
        if input.is_empty() {
            return Ok(());
        }
        if input.u8()? != VERSION {
            return Err(Malformed("unknown version of a script's effects"));
        }
        let mut seed = input.u64()?;
        let user = input.str()?;
        let caller = Caller { db: 0, user, now_ms, may_block: false };
        let mut reply = Reply::default();
        while !input.is_empty() {
            self.with_seed(seed, |it| it.apply_record(input, caller, &mut reply, events))?;
            reply.bytes.clear();
            seed = seed.wrapping_add(1);
        }
        Ok(())
    }

    fn apply_record(
        &mut self,
        input: &mut WireReader,
        mut caller: Caller,
        reply: &mut Reply,
        events: &mut Vec<Event>,
    ) -> Result<(), Malformed> {
        let effect = match input.u8()? {
            COMMAND => {
                caller.db = decode_db(input)?;
                let (command, args) = decode_command(input)?;
                self.run(&mut caller, command, &args, reply, events);
                return Ok(());
            }
            SCRIPT => return input.bytes().map(|text| self.cache_script(text)),
            EXPIRED => KeyEffect::Expired,
            MISSED => KeyEffect::Missed,
            TOUCHED => KeyEffect::Touched,
            _ => return Err(Malformed("unknown kind of effect")),
        };
        caller.db = decode_db(input)?;
        effect.apply(&mut Context::new(self, caller, events), input.bytes()?);
        Ok(())
    }

    fn with_seed<T>(&mut self, seed: u64, work: impl FnOnce(&mut Self) -> T) -> T {
        let own = self.random.replace(Random::new(seed));
        let result = work(self);
        self.random.replace(own);
        result
    }
}

pub(crate) fn decode_command<'a>(
    input: &mut WireReader<'a>,
) -> Result<(&'static Command, Vec<&'a [u8]>), Malformed> {
    let args = (0..input.count(4)?).map(|_| input.bytes()).collect::<Result<Vec<_>, _>>()?;
    let command = args.first().and_then(|_| lookup(&args).ok());
    let command = command.filter(|command| !command.runs_script());
    Ok((command.ok_or(Malformed("an effect is not a command"))?, args))
}
