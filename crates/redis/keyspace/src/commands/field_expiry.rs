//! Commands that set and read the deadlines of hash fields.

use super::expiry::{
    ABSOLUTE, Conditions, MILLISECONDS, RELATIVE, SECONDS, TimeFormat, invalid_time,
};
use crate::args::{Options, at_least, integer, is, shown};
use crate::command::Access::{Read, ReadUpdate, Take, Update};
use crate::command::flag::{DENY_OOM, FAST, SINCE_7_4};
use crate::command::{Command, read, write};
use crate::context::Context;
use crate::error::{Error, Result};
use crate::notify::Class;
use crate::types::Hash;
use crate::view::View;
use crate::{Args, Reply};

const FLAGS: u32 = FAST | SINCE_7_4;
const GROWS: u32 = FLAGS | DENY_OOM;

pub(super) const COMMANDS: &[Command] = &[
    write("hexpire", -6, hexpire::<SECONDS, RELATIVE>).key(1, Update).flags(GROWS),
    write("hpexpire", -6, hexpire::<MILLISECONDS, RELATIVE>).key(1, Update).flags(GROWS),
    write("hexpireat", -6, hexpire::<SECONDS, ABSOLUTE>).key(1, Update).flags(GROWS),
    write("hpexpireat", -6, hexpire::<MILLISECONDS, ABSOLUTE>).key(1, Update).flags(GROWS),
    write("hpersist", -5, hpersist).key(1, Update).flags(FLAGS),
    read("httl", -5, httl::<SECONDS, RELATIVE>).key(1, Read).flags(FLAGS),
    read("hpttl", -5, httl::<MILLISECONDS, RELATIVE>).key(1, Read).flags(FLAGS),
    read("hexpiretime", -5, httl::<SECONDS, ABSOLUTE>).key(1, Read).flags(FLAGS),
    read("hpexpiretime", -5, httl::<MILLISECONDS, ABSOLUTE>).key(1, Read).flags(FLAGS),
    write("hgetdel", -5, hgetdel).key(1, Take).flags(FLAGS),
    write("hgetex", -5, hgetex).key(1, ReadUpdate).flags(FLAGS),
    write("hsetex", -6, hsetex).key(1, Update).flags(GROWS),
];

/// The reply codes for one field.
const NO_FIELD: i64 = -2;
const NO_DEADLINE: i64 = -1;
const UNCHANGED: i64 = 0;
const CHANGED: i64 = 1;
const DELETED: i64 = 2;

const NOT_POSITIVE: &str = "ERR Number of fields must be a positive integer";

/// Parses `FIELDS count field...`.
fn parse_fields<'a>(args: Args<'a>, bad_count: &'static str) -> Result<Args<'a>> {
    if !is(args[0], "fields") {
        return Err("ERR Mandatory argument FIELDS is missing or not at the right position".into());
    }
    if at_least(args[1], 1, bad_count)? != args.len() - 2 {
        return Err("ERR The `numfields` parameter must match the number of arguments".into());
    }
    Ok(&args[2..])
}

fn parse_deadline(format: TimeFormat, time: &[u8], now_ms: i64, command: &[u8]) -> Result<i64> {
    let time @ 0.. = integer(time)? else {
        return Err("ERR invalid expire time, must be >= 0".into());
    };
    let deadline_ms = format.deadline(time, now_ms).filter(|it| *it <= Hash::DEADLINE_MAX_MS);
    deadline_ms.ok_or_else(|| invalid_time(command))
}

fn reply_codes(codes: &[i64], reply: &mut Reply) {
    reply.array(codes.len());
    codes.iter().for_each(|code| reply.integer(*code));
}

fn hexpire<const UNIT_MS: i64, const IS_RELATIVE: bool>(
    context: &mut Context,
    args: Args,
    reply: &mut Reply,
) -> Result {
    context.view().get::<Hash>(args[1])?;
    let format = TimeFormat::new(UNIT_MS, IS_RELATIVE);
    let deadline_ms = parse_deadline(format, args[2], context.clock_ms(), args[0])?;
    let (conditions, rest) = match Conditions::parse(&args[3..4]) {
        Ok(conditions) => (conditions, &args[4..]),
        Err(_) => (Conditions::default(), &args[3..]),
    };
    let fields = parse_fields(rest, "ERR Parameter `numFields` should be greater than 0")?;
    reply_codes(&context.expire_fields(args[1], fields, deadline_ms, &conditions)?, reply);
    Ok(())
}

fn hpersist(context: &mut Context, args: Args, reply: &mut Reply) -> Result {
    context.view().get::<Hash>(args[1])?;
    let fields = parse_fields(&args[2..], NOT_POSITIVE)?;
    reply_codes(&context.persist_fields(args[1], fields)?, reply);
    Ok(())
}

fn httl<const UNIT_MS: i64, const IS_RELATIVE: bool>(
    view: View,
    args: Args,
    reply: &mut Reply,
) -> Result {
    let hash = view.get_or_empty::<Hash>(args[1])?;
    let now_ms = view.caller.now_ms;
    let fields = parse_fields(&args[2..], NOT_POSITIVE)?;
    let origin_ms = TimeFormat::new(UNIT_MS, IS_RELATIVE).origin(now_ms);
    reply.array(fields.len());
    for field in fields {
        // Unlike TTL, this rounds up.
        reply.integer(match hash.get_live(field, now_ms).map(|_| hash.deadline(field)) {
            None => NO_FIELD,
            Some(None) => NO_DEADLINE,
            Some(Some(at_ms)) => (at_ms - origin_ms + UNIT_MS - 1) / UNIT_MS,
        });
    }
    Ok(())
}

fn hgetdel(context: &mut Context, args: Args, reply: &mut Reply) -> Result {
    let mut hash = context.get_mut::<Hash>(args[1])?;
    let fields = parse_fields(&args[2..], NOT_POSITIVE)?;
    let mut has_deleted = false;
    reply.array(fields.len());
    for field in fields {
        reply.bulk_or_null(hash.as_ref().and_then(|hash| hash.get(field)));
        has_deleted |= hash.as_mut().is_some_and(|hash| hash.remove(field));
    }
    if has_deleted {
        context.changed(Class::Hash, "hdel", args[1]);
    }
    Ok(())
}

/// The arguments of HGETEX and HSETEX.
#[derive(Default)]
struct Request<'a> {
    deadline_ms: Option<i64>,
    /// PERSIST for HGETEX, and KEEPTTL for HSETEX.
    has_keyword: bool,
    /// FXX or FNX.
    must_exist: Option<bool>,
    /// The fields, with their values for HSETEX.
    items: Args<'a>,
}

impl<'a> Request<'a> {
    fn parse(args: Args<'a>, now_ms: i64, is_set: bool) -> Result<Self> {
        let (keyword, width) = if is_set { ("KEEPTTL", 2) } else { ("PERSIST", 1) };
        let mut request = Self::default();
        let mut options = Options::new(&args[2..]);
        while let Some((arg, word)) = options.rest.first().zip(options.keyword()) {
            let format = TimeFormat::of_option(word.as_str());
            if format.is_some() || is(arg, keyword) {
                if request.deadline_ms.is_some() || request.has_keyword {
                    let choices = format!("EX, PX, EXAT, PXAT or {keyword}");
                    return Err(
                        format!("ERR Only one of {choices} arguments can be specified").into()
                    );
                }
                let parse = |format| parse_deadline(format, options.value()?, now_ms, args[0]);
                request.deadline_ms = format.map(parse).transpose()?;
                request.has_keyword = format.is_none();
            } else if is_set && (is(arg, "fxx") || is(arg, "fnx")) {
                if request.must_exist.replace(is(arg, "fxx")).is_some() {
                    return Err("ERR Only one of FXX or FNX arguments can be specified".into());
                }
            } else if is(arg, "fields") && request.items.is_empty() {
                let count = at_least(options.value()?, 1, "ERR invalid number of fields")?;
                let items = options.values(count.saturating_mul(width));
                request.items = items.or(Err("ERR wrong number of arguments"))?;
            } else {
                return Err(format!("ERR unknown argument: {}", shown(arg)).into());
            }
        }
        if request.items.is_empty() { Err(Error::SYNTAX) } else { Ok(request) }
    }
}

fn hgetex(context: &mut Context, args: Args, reply: &mut Reply) -> Result {
    let key = args[1];
    let hash = context.view().get_or_empty::<Hash>(args[1])?;
    let request = Request::parse(args, context.clock_ms(), false)?;
    reply.array(request.items.len());
    request.items.iter().for_each(|field| reply.bulk_or_null(hash.get(field)));
    match request.deadline_ms {
        Some(at_ms) => {
            _ = context.expire_fields(key, request.items, at_ms, &Conditions::default())?
        }
        None if request.has_keyword => _ = context.persist_fields(key, request.items)?,
        None => _ = context.touch(key),
    }
    Ok(())
}

fn hsetex(context: &mut Context, args: Args, reply: &mut Reply) -> Result {
    let key = args[1];
    let limits = context.limits();
    let request = Request::parse(args, context.clock_ms(), true)?;
    let fields: Vec<_> = request.items.iter().step_by(2).copied().collect();
    let hash = context.view().get_or_empty::<Hash>(key)?;
    let all_are = |exists| fields.iter().all(|field| hash.get(field).is_some() == exists);
    let applies = request.must_exist.is_none_or(all_are);
    reply.integer(applies.into());
    if !applies {
        return Ok(());
    }
    // Check the room for everything first, so that no field is set without its deadline.
    if request.deadline_ms.is_some() {
        let room =
            context.keyspace.room().after(Hash::deadline_bytes(key, fields.iter().copied()))?;
        room.check(crate::bounds::argument_bytes(args, 24))?;
    }
    let hash = context.get_or_create::<Hash>(key)?;
    for [field, value] in request.items.as_chunks().0 {
        hash.insert(field, value, limits);
        if !request.has_keyword {
            hash.set_deadline(field, None);
        }
    }
    context.changed(Class::Hash, "hset", key);
    if let Some(at_ms) = request.deadline_ms {
        context.set_field_deadlines(key, &fields, at_ms, &Conditions::default())?;
    }
    Ok(())
}

impl Context<'_> {
    /// Sets the deadline of fields, or deletes them if it is not in the future. Returns what has
    /// happened to each.
    fn expire_fields(
        &mut self,
        key: &[u8],
        fields: Args,
        deadline_ms: i64,
        conditions: &Conditions,
    ) -> Result<Vec<i64>> {
        if deadline_ms > self.caller.now_ms {
            self.keyspace.room().check(Hash::deadline_bytes(key, fields.iter().copied()))?;
        }
        self.set_field_deadlines(key, fields, deadline_ms, conditions)
    }

    fn set_field_deadlines(
        &mut self,
        key: &[u8],
        fields: Args,
        deadline_ms: i64,
        conditions: &Conditions,
    ) -> Result<Vec<i64>> {
        let is_past = deadline_ms <= self.caller.now_ms;
        self.change_fields(key, fields, if is_past { "hdel" } else { "hexpire" }, |hash, field| {
            if !conditions.allow(hash.deadline(field), deadline_ms) {
                UNCHANGED
            } else if is_past {
                hash.remove(field);
                DELETED
            } else {
                hash.set_deadline(field, Some(deadline_ms));
                CHANGED
            }
        })
    }

    fn persist_fields(&mut self, key: &[u8], fields: Args) -> Result<Vec<i64>> {
        self.change_fields(key, fields, "hpersist", |hash, field| {
            let code = if hash.deadline(field).is_some() { CHANGED } else { NO_DEADLINE };
            hash.set_deadline(field, None);
            code
        })
    }

    /// Calls `change` for each field that exists, and reports `event` if it has changed any.
    fn change_fields(
        &mut self,
        key: &[u8],
        fields: Args,
        event: &str,
        change: impl Fn(&mut Hash, &[u8]) -> i64,
    ) -> Result<Vec<i64>> {
        let Some(hash) = self.get_mut::<Hash>(key)? else {
            return Ok(vec![NO_FIELD; fields.len()]);
        };
        let code =
            |field: &&[u8]| if hash.get(field).is_some() { change(hash, field) } else { NO_FIELD };
        let codes: Vec<_> = fields.iter().map(code).collect();
        if codes.iter().any(|code| *code >= CHANGED) {
            self.changed(Class::Hash, event, key);
        }
        Ok(codes)
    }
}
