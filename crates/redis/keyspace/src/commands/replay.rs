//! Applies the writes of another server, as a replica of that server would. Imports and restores use it.
//!
//! ```text
//! REPLAY slot stream first writes
//! write = db:u8 time:u64 count:u32 (length:u32 byte*)*
//! ```
//!
//! The writes of a stream are numbered from 0, and `first` is the number of the first one in `writes`.
//! The keyspace stores how many it has applied, so a batch can be repeated, also after it has failed
//! halfway. `slot` selects the shard. The reply has the number of keys and their memory.
//!
//! Nothing expires during a replay, because a later write may extend the life of a key. The source
//! sends a deletion instead. An empty batch ends the replay, and keys then expire again.

use quorate_contracts::{Malformed, WireReader, WireWriter};

use crate::args::{integer, shown};
use crate::command::flag::{ADMIN, INTERNAL, NO_MULTI, NO_SCRIPT};
use crate::command::{Command, control};
use crate::context::Context;
use crate::error::{Error, OUT_OF_MEMORY, Result};
use crate::snapshot::decode_db;
use crate::{Args, Caller, DATABASES, Event, Keyspace, Reply, lookup};

pub(super) const COMMANDS: &[Command] =
    &[control("replay", 5, replay).flags(ADMIN | NO_SCRIPT | NO_MULTI | INTERNAL)];

/// The time against which replayed writes check deadlines. No deadline is earlier, so nothing expires.
const BEFORE_ALL_DEADLINES_MS: i64 = 0;

/// A command that another server has run.
pub struct Replayed<'a> {
    /// The database in which it ran.
    pub db: usize,
    /// The Unix time from which relative lifetimes and idle times count.
    pub at_ms: i64,
    /// The command and its arguments.
    pub args: Vec<&'a [u8]>,
}

impl<'a> Replayed<'a> {
    /// Finds the command, or says why it cannot run here.
    pub fn command(&self) -> Result<&'static Command, String> {
        if self.db >= DATABASES {
            let last = DATABASES - 1;
            return Err(format!("it is in database {}, and Quorate has only 0 to {last}", self.db));
        }
        lookup(&self.args)
    }

    /// Appends the write to the last argument of a `REPLAY`.
    pub fn encode(&self, batch: &mut Vec<u8>) {
        WireWriter::append(batch, |out| {
            out.u8(self.db as u8);
            out.u64(self.at_ms.cast_unsigned());
            out.u32(self.args.len() as u32);
            self.args.iter().for_each(|arg| out.bytes(arg));
        });
    }

    pub(super) fn decode_all(batch: &'a [u8]) -> Result<Vec<Self>, Malformed> {
        let input = &mut WireReader::from_slice(batch);
        let mut writes = Vec::new();
        while !input.is_empty() {
            let db = decode_db(input)?;
            let at_ms = input.u64()?;
            if at_ms >= 1 << 48 {
                return Err(Malformed("a time is out of range"));
            }
            let args = (0..input.count(4)?).map(|_| input.bytes()).collect::<Result<_, _>>()?;
            writes.push(Self { db, at_ms: at_ms.cast_signed(), args });
        }
        Ok(writes)
    }

    /// The command and its first argument, for an error.
    pub fn summary(&self) -> String {
        let words = self.args.iter().take(2).map(|arg| shown(arg));
        format!("{:?}", Vec::from_iter(words).join(" "))
    }
}

impl Keyspace {
    /// Applies a command of another server to a keyspace that is not replicated. Nothing expires.
    pub fn replay(&mut self, write: &Replayed) -> Result<(), String> {
        self.run_replayed("default", write.command()?, write, &mut Vec::new())
    }

    fn run_replayed(
        &mut self,
        user: &str,
        command: &Command,
        write: &Replayed,
        events: &mut Vec<Event>,
    ) -> Result<(), String> {
        let caller =
            Caller { db: write.db, user, now_ms: BEFORE_ALL_DEADLINES_MS, may_block: false };
        let mut unread = Reply::default();
        unread.begin_command(0, self.dialect);
        self.reclaim_for_command();
        self.replayed_at_ms = Some(write.at_ms);
        let result = Context::new(self, caller, events).dispatch(command, &write.args, &mut unread);
        self.replayed_at_ms = None;
        result.map_err(|error| match error {
            Error::Message(text) => text.into_owned(),
            Error::Blocked(_) => unreachable!("the caller may not block"),
        })
    }
}

fn replay(context: &mut Context, args: Args, reply: &mut Reply) -> Result {
    let stream = integer(args[2])?;
    let first = integer(args[3])?;
    let writes = Replayed::decode_all(args[4]).map_err(|Malformed(what)| format!("ERR {what}"))?;
    let (known_stream, applied) =
        context.keyspace.settings.replay_position().unwrap_or((stream, 0));
    if known_stream != stream {
        return Err("ERR another import or restore has written to this instance".into());
    }
    if !(0..=applied).contains(&first) {
        return Err(format!("ERR the batch starts at write {first}, but {applied} is next").into());
    }
    let mut next = applied;
    let result = writes.iter().skip((applied - first) as usize).try_for_each(|write| {
        apply(context, write).map_err(|error| format!("{error} (in {})", write.summary()))?;
        next += 1;
        Ok::<_, String>(())
    });
    let keyspace = &mut *context.keyspace;
    if next > applied {
        keyspace.settings.set_replay_position(stream, next);
        keyspace.settings.expires_actively = false;
    } else if writes.is_empty() && first == applied {
        keyspace.settings.expires_actively = true;
    }
    result?;
    reply.array(2);
    reply.count(keyspace.databases.iter().map(|database| database.len()).sum());
    reply.count(keyspace.used_memory() as usize);
    Ok(())
}

fn apply(context: &mut Context, write: &Replayed) -> Result<(), String> {
    let command = write.command()?;
    let Context { keyspace, caller, events, .. } = context;
    if !command.is_write() {
        return Err("ERR only writes can be replayed".into());
    }
    keyspace.users.check(caller.user, command, &write.args)?;
    if command.denies_oom() && keyspace.is_out_of_memory() {
        return Err(OUT_OF_MEMORY.into());
    }
    keyspace.run_replayed(caller.user, command, write, events)
}
