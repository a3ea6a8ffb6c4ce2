//! DUMP and RESTORE. Their payloads can be exchanged with Redis.

use crate::args::{Options, integer};
use crate::command::Access::{Overwrite, Read};
use crate::command::flag::DENY_OOM;
use crate::command::{Command, category, read, write};
use crate::context::Context;
use crate::error::{Error, Result};
use crate::notify::Class;
use crate::rdb::payload;
use crate::store::Entry;
use crate::view::View;
use crate::{Args, Reply};

pub(super) const COMMANDS: &[Command] = &[
    read("dump", 2, dump).key(1, Read),
    write("restore", -4, restore).key(1, Overwrite).flags(DENY_OOM).categories(category::DANGEROUS),
];

fn dump(view: View, args: Args, reply: &mut Reply) -> Result {
    match view.value(args[1]).map(|value| payload::from_value(value, reply.room())) {
        Some(Some(payload)) => reply.bulk(&payload),
        Some(None) => reply.overflow(),
        None => reply.null(),
    }
    Ok(())
}

fn restore(context: &mut Context, args: Args, reply: &mut Reply) -> Result {
    let key = args[1];
    let options = RestoreOptions::parse(&args[4..])?;
    if !options.replace && context.view().exists(key) {
        return Err("BUSYKEY Target key name already exists.".into());
    }
    let deadline_ms = options.deadline_ms(integer(args[2])?, context.clock_ms())?;
    let value = payload::to_value(
        args[3],
        context.limits(),
        context.keyspace.room(),
        context.keyspace.dialect,
    )?;
    let entry = Entry::new(key, value);
    if deadline_ms.is_some_and(|deadline_ms| deadline_ms <= context.caller.now_ms) {
        context.delete(key);
    } else {
        context.insert(entry, deadline_ms);
        context.set_usage(key, options.idle_seconds, options.frequency);
        context.changed(Class::Generic, "restore", key);
    }
    reply.ok();
    Ok(())
}

#[derive(Default)]
struct RestoreOptions {
    replace: bool,
    absolute: bool,
    idle_seconds: Option<i64>,
    frequency: Option<u8>,
}

impl RestoreOptions {
    fn parse(args: Args) -> Result<Self> {
        let mut options = Options::new(args);
        let mut parsed = Self::default();
        while let Some(word) = options.keyword() {
            match word.as_str() {
                "replace" => parsed.replace = true,
                "absttl" => parsed.absolute = true,
                "idletime" if parsed.frequency.is_none() => match options.integer()? {
                    ..0 => return Err("ERR Invalid IDLETIME value, must be >= 0".into()),
                    seconds => parsed.idle_seconds = Some(seconds),
                },
                "freq" if parsed.idle_seconds.is_none() => match options.integer()? {
                    frequency @ 0..=255 => parsed.frequency = Some(frequency as u8),
                    _ => return Err("ERR Invalid FREQ value, must be >= 0 and <= 255".into()),
                },
                _ => return Err(Error::SYNTAX),
            }
        }
        Ok(parsed)
    }

    fn deadline_ms(&self, ttl_ms: i64, now_ms: i64) -> Result<Option<i64>> {
        match ttl_ms {
            ..0 => Err("ERR Invalid TTL value, must be >= 0".into()),
            0 => Ok(None),
            _ if self.absolute => Ok(Some(ttl_ms)),
            _ => Ok(Some(ttl_ms.saturating_add(now_ms))),
        }
    }
}
