//! Commands that set and read the deadlines of keys.

use crate::args::{Keyword, integer, shown};
use crate::command::Access::{Read, Update};
use crate::command::flag::{FAST, NO_TOUCH};
use crate::command::{Command, read, write};
use crate::context::Context;
use crate::error::{Error, Result};
use crate::notify::Class;
use crate::view::View;
use crate::{Args, Reply};

pub(super) const COMMANDS: &[Command] = &[
    write("expire", -3, expire::<SECONDS, RELATIVE>).key(1, Update).flags(FAST),
    write("pexpire", -3, expire::<MILLISECONDS, RELATIVE>).key(1, Update).flags(FAST),
    write("expireat", -3, expire::<SECONDS, ABSOLUTE>).key(1, Update).flags(FAST),
    write("pexpireat", -3, expire::<MILLISECONDS, ABSOLUTE>).key(1, Update).flags(FAST),
    write("persist", 2, persist).key(1, Update).flags(FAST),
    read("ttl", 2, ttl::<SECONDS, RELATIVE>).key(1, Read).flags(FAST | NO_TOUCH),
    read("pttl", 2, ttl::<MILLISECONDS, RELATIVE>).key(1, Read).flags(FAST | NO_TOUCH),
    read("expiretime", 2, ttl::<SECONDS, ABSOLUTE>).key(1, Read).flags(FAST | NO_TOUCH),
    read("pexpiretime", 2, ttl::<MILLISECONDS, ABSOLUTE>).key(1, Read).flags(FAST | NO_TOUCH),
];

pub(super) const SECONDS: i64 = 1000;
pub(super) const MILLISECONDS: i64 = 1;
pub(super) const RELATIVE: bool = true;
pub(super) const ABSOLUTE: bool = false;

/// The format in which a client specifies a deadline.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct TimeFormat {
    unit_ms: i64,
    is_relative: bool,
}

impl TimeFormat {
    pub(super) const fn new(unit_ms: i64, is_relative: bool) -> Self {
        Self { unit_ms, is_relative }
    }

    pub(super) fn of_option(word: &str) -> Option<Self> {
        match word {
            "ex" => Some(Self::new(SECONDS, RELATIVE)),
            "px" => Some(Self::new(MILLISECONDS, RELATIVE)),
            "exat" => Some(Self::new(SECONDS, ABSOLUTE)),
            "pxat" => Some(Self::new(MILLISECONDS, ABSOLUTE)),
            _ => None,
        }
    }

    /// Parses a deadline for SET and GETEX, which reject zero and negative times.
    pub(super) fn positive_deadline(self, time: &[u8], now_ms: i64, command: &[u8]) -> Result<i64> {
        let time = integer(time)?;
        if time <= 0 {
            return Err(invalid_time(command));
        }
        self.deadline(time, now_ms).ok_or_else(|| invalid_time(command))
    }

    pub(super) fn deadline(self, time: i64, now_ms: i64) -> Option<i64> {
        time.checked_mul(self.unit_ms)?.checked_add(self.origin(now_ms))
    }

    /// Converts a deadline to this format, rounding to the nearest unit.
    fn time(self, deadline_ms: i64, now_ms: i64) -> i64 {
        (deadline_ms - self.origin(now_ms)).saturating_add(self.unit_ms / 2) / self.unit_ms
    }

    pub(super) fn origin(self, now_ms: i64) -> i64 {
        if self.is_relative { now_ms } else { 0 }
    }
}

pub(super) fn invalid_time(command: &[u8]) -> Error {
    format!("ERR invalid expire time in '{}' command", Keyword::new(command).as_str()).into()
}

/// The options of EXPIRE.
#[derive(Default)]
pub(super) struct Conditions {
    nx: bool,
    xx: bool,
    gt: bool,
    lt: bool,
}

impl Conditions {
    pub(super) fn parse(args: Args) -> Result<Self> {
        let mut given = Self::default();
        for arg in args {
            match Keyword::new(arg).as_str() {
                "nx" => given.nx = true,
                "xx" => given.xx = true,
                "gt" => given.gt = true,
                "lt" => given.lt = true,
                _ => return Err(format!("ERR Unsupported option {}", shown(arg)).into()),
            }
        }
        if given.nx && (given.xx || given.gt || given.lt) {
            return Err(
                "ERR NX and XX, GT or LT options at the same time are not compatible".into()
            );
        }
        if given.gt && given.lt {
            return Err("ERR GT and LT options at the same time are not compatible".into());
        }
        Ok(given)
    }

    pub(super) fn allow(&self, old: Option<i64>, new: i64) -> bool {
        match old {
            None => !self.xx && !self.gt,
            Some(old) => !self.nx && (!self.gt || new > old) && (!self.lt || new < old),
        }
    }
}

fn expire<const UNIT_MS: i64, const IS_RELATIVE: bool>(
    context: &mut Context,
    args: Args,
    reply: &mut Reply,
) -> Result {
    let conditions = Conditions::parse(&args[3..])?;
    let deadline_ms = TimeFormat::new(UNIT_MS, IS_RELATIVE)
        .deadline(integer(args[2])?, context.clock_ms())
        .ok_or_else(|| invalid_time(args[0]))?;
    let applies =
        context.view().deadline(args[1]).is_some_and(|old| conditions.allow(old, deadline_ms));
    if applies {
        context.touch(args[1]);
        context.expire_at(args[1], deadline_ms);
    }
    reply.integer(applies.into());
    Ok(())
}

fn persist(context: &mut Context, args: Args, reply: &mut Reply) -> Result {
    reply.integer(context.persist(args[1]).into());
    Ok(())
}

fn ttl<const UNIT_MS: i64, const IS_RELATIVE: bool>(
    view: View,
    args: Args,
    reply: &mut Reply,
) -> Result {
    reply.integer(match view.deadline(args[1]) {
        None => -2,
        Some(None) => -1,
        Some(Some(at_ms)) => TimeFormat::new(UNIT_MS, IS_RELATIVE).time(at_ms, view.caller.now_ms),
    });
    Ok(())
}

impl Context<'_> {
    /// Sets the key's deadline, or deletes the key if the deadline is not in the future.
    pub(super) fn expire_at(&mut self, key: &[u8], deadline_ms: i64) {
        if deadline_ms <= self.caller.now_ms {
            self.delete(key);
        } else {
            self.set_deadline(key, Some(deadline_ms));
            self.changed(Class::Generic, "expire", key);
        }
    }

    /// Removes the key's deadline, and returns whether it had one.
    pub(super) fn persist(&mut self, key: &[u8]) -> bool {
        let was_volatile = self.view().deadline(key).flatten().is_some();
        if was_volatile {
            self.set_deadline(key, None);
            self.changed(Class::Generic, "persist", key);
        }
        was_volatile
    }
}
