//! Commands on strings and counters.

mod lcs;

use super::expiry::TimeFormat;
use crate::args::{Options, index_range, integer, is};
use crate::command::Access::{Insert, Inspect, Overwrite, Read, ReadUpdate, Take, Update};
use crate::command::flag::{DENY_OOM, FAST, SINCE_7_4};
use crate::command::{Command, Keys, read, write};
use crate::context::Context;
use crate::error::{Error, Result};
use crate::notify::Class;
use crate::number::add_decimals;
use crate::store::Entry;
use crate::value::ValueRef;
use crate::view::View;
use crate::{Args, Reply};

const PAIRS: Keys = Keys::Fixed { first: 1, last: -1, step: 2 };

pub(super) const COMMANDS: &[Command] = &[
    read("get", 2, get).key(1, Read).flags(FAST),
    read("mget", -2, mget).keys(1, -1, Read).flags(FAST),
    read("strlen", 2, strlen).key(1, Inspect).flags(FAST),
    read("getrange", 4, getrange).key(1, Read),
    read("substr", 4, getrange).key(1, Read),
    read("lcs", -3, lcs::lcs).keys(1, 2, Read),
    write("set", -3, set).key(1, Overwrite).flags(DENY_OOM),
    write("setnx", 3, msetnx).key(1, Overwrite).flags(DENY_OOM | FAST),
    write("setex", 4, setex).key(1, Overwrite).flags(DENY_OOM),
    write("psetex", 4, psetex).key(1, Overwrite).flags(DENY_OOM),
    write("mset", -3, mset).keys_at(PAIRS, Overwrite).flags(DENY_OOM),
    write("msetnx", -3, msetnx).keys_at(PAIRS, Overwrite).flags(DENY_OOM),
    write("getset", 3, getset).key(1, ReadUpdate).flags(DENY_OOM | FAST),
    write("getdel", 2, getdel).key(1, Take).flags(FAST),
    write("delex", -2, delex).key(1, Take).flags(FAST | SINCE_7_4),
    write("delifeq", 3, delifeq).key(1, Take).flags(FAST | SINCE_7_4),
    write("getex", -2, getex).key(1, ReadUpdate).flags(FAST),
    write("append", 3, append).key(1, Insert).flags(DENY_OOM | FAST),
    write("setrange", 4, setrange).key(1, Update).flags(DENY_OOM),
    write("incr", 2, incrby).key(1, ReadUpdate).flags(DENY_OOM | FAST),
    write("decr", 2, decrby).key(1, ReadUpdate).flags(DENY_OOM | FAST),
    write("incrby", 3, incrby).key(1, ReadUpdate).flags(DENY_OOM | FAST),
    write("decrby", 3, decrby).key(1, ReadUpdate).flags(DENY_OOM | FAST),
    write("incrbyfloat", 3, incrbyfloat).key(1, ReadUpdate).flags(DENY_OOM | FAST),
];

fn get(view: View, args: Args, reply: &mut Reply) -> Result {
    reply.bulk_or_null(view.string(args[1])?);
    Ok(())
}

fn mget(view: View, args: Args, reply: &mut Reply) -> Result {
    reply.array(args.len() - 1);
    for key in &args[1..] {
        reply.bulk_or_null(view.value(key).and_then(ValueRef::as_string));
    }
    Ok(())
}

fn strlen(view: View, args: Args, reply: &mut Reply) -> Result {
    reply.count(view.string(args[1])?.unwrap_or_default().len());
    Ok(())
}

fn getrange(view: View, args: Args, reply: &mut Reply) -> Result {
    let start = integer(args[2])?;
    let stop = integer(args[3])?;
    let bytes = view.string(args[1])?.unwrap_or_default();
    // If the end position lies before the start of the string, GETRANGE clamps it to the first
    // byte. LRANGE does not do this.
    let stop = if start < 0 && start > stop { stop } else { stop.max(-(bytes.len() as i64)) };
    reply.bulk(&bytes[index_range(start, stop, bytes.len())]);
    Ok(())
}

/// The options of SET and GETEX.
#[derive(Default)]
struct SetOptions<'a> {
    /// NX or XX.
    must_exist: Option<bool>,
    comparison: Option<Comparison<'a>>,
    get: bool,
    keep_ttl: bool,
    persist: bool,
    expiry: Option<(TimeFormat, &'a [u8])>,
}

/// IFEQ or IFNE.
#[derive(Clone, Copy)]
struct Comparison<'a> {
    must_equal: bool,
    value: &'a [u8],
}

impl Comparison<'_> {
    fn holds(self, old: Option<&[u8]>) -> bool {
        (old == Some(self.value)) == self.must_equal
    }
}

impl<'a> SetOptions<'a> {
    fn parse(args: Args<'a>, may_compare: bool) -> Result<Self> {
        let mut parsed = Self::default();
        let mut options = Options::new(args);
        while let Some(word) = options.keyword() {
            match word.as_str() {
                "nx" if parsed.must_exist != Some(true) => parsed.must_exist = Some(false),
                "xx" if parsed.must_exist != Some(false) => parsed.must_exist = Some(true),
                word @ ("ifeq" | "ifne") if may_compare && parsed.comparison.is_none() => {
                    let must_equal = word == "ifeq";
                    let value = options.value()?;
                    parsed.comparison = Some(Comparison { must_equal, value });
                }
                "get" => parsed.get = true,
                "keepttl" if parsed.expiry.is_none() => parsed.keep_ttl = true,
                "persist" if parsed.expiry.is_none() => parsed.persist = true,
                other => {
                    let format =
                        TimeFormat::of_option(other).filter(|format| parsed.allows(*format));
                    parsed.expiry = Some((format.ok_or(Error::SYNTAX)?, options.value()?));
                }
            }
        }
        Ok(parsed)
    }

    fn allows(&self, format: TimeFormat) -> bool {
        !self.keep_ttl && !self.persist && self.expiry.is_none_or(|(given, _)| given == format)
    }

    fn deadline(&self, now_ms: i64, command: &[u8]) -> Result<Option<i64>> {
        self.expiry
            .map(|(format, time)| format.positive_deadline(time, now_ms, command))
            .transpose()
    }
}

fn set(context: &mut Context, args: Args, reply: &mut Reply) -> Result {
    let key = args[1];
    let options = SetOptions::parse(&args[3..], context.keyspace.speaks_7_4())?;
    if options.persist || (options.comparison.is_some() && options.must_exist.is_some()) {
        return Err(Error::SYNTAX);
    }
    let deadline_ms = options.deadline(context.clock_ms(), args[0])?;
    let applies = match options.comparison {
        Some(comparison) => comparison.holds(context.view().string(key)?),
        None => options.must_exist.is_none_or(|wanted| wanted == context.view().exists(key)),
    };
    match (options.get, applies) {
        (true, _) => get(context.view(), args, reply)?,
        (false, true) => reply.ok(),
        (false, false) => reply.null(),
    }
    if applies && options.keep_ttl {
        context.replace_string(key, args[2]);
        context.changed(Class::String, "set", key);
    } else if applies {
        overwrite(context, key, args[2], deadline_ms);
    }
    Ok(())
}

fn overwrite(context: &mut Context, key: &[u8], value: &[u8], deadline_ms: Option<i64>) {
    context.insert(Entry::string(key, value), deadline_ms);
    context.changed(Class::String, "set", key);
    if deadline_ms.is_some() {
        context.notify(Class::Generic, "expire", key);
    }
}

fn setex(context: &mut Context, args: Args, reply: &mut Reply) -> Result {
    set(context, &[args[0], args[1], args[3], b"ex", args[2]], reply)
}

fn psetex(context: &mut Context, args: Args, reply: &mut Reply) -> Result {
    set(context, &[args[0], args[1], args[3], b"px", args[2]], reply)
}

fn getset(context: &mut Context, args: Args, reply: &mut Reply) -> Result {
    set(context, &[args[0], args[1], args[2], b"get"], reply)
}

fn mset(context: &mut Context, args: Args, reply: &mut Reply) -> Result {
    let (pairs, []) = args[1..].as_chunks() else { return Err(Error::arity("mset")) };
    pairs.iter().for_each(|[key, value]| overwrite(context, key, value, None));
    reply.ok();
    Ok(())
}

fn msetnx(context: &mut Context, args: Args, reply: &mut Reply) -> Result {
    let (pairs, []) = args[1..].as_chunks() else { return Err(Error::arity("msetnx")) };
    let all_new = !pairs.iter().any(|[key, _]| context.view().exists(key));
    if all_new {
        pairs.iter().for_each(|[key, value]| overwrite(context, key, value, None));
    }
    reply.integer(all_new.into());
    Ok(())
}

fn getdel(context: &mut Context, args: Args, reply: &mut Reply) -> Result {
    get(context.view(), args, reply)?;
    context.delete(args[1]);
    Ok(())
}

fn delex(context: &mut Context, args: Args, reply: &mut Reply) -> Result {
    let applies = match args[1..] {
        [_] => true,
        [key, _, _] if !context.view().exists(key) => false,
        [key, word, value] => {
            let not_string = "ERR Key should be of string type if conditions are specified";
            let old = context.view().string(key).or(Err(not_string))?;
            if !is(word, "ifeq") && !is(word, "ifne") {
                return Err("ERR Invalid condition. Use IFEQ or IFNE".into());
            }
            Comparison { must_equal: is(word, "ifeq"), value }.holds(old)
        }
        _ => return Err(Error::arity("delex")),
    };
    reply.integer((applies && context.delete(args[1])).into());
    Ok(())
}

fn delifeq(context: &mut Context, args: Args, reply: &mut Reply) -> Result {
    let is_equal = context.view().string(args[1])? == Some(args[2]);
    reply.integer((is_equal && context.delete(args[1])).into());
    Ok(())
}

fn getex(context: &mut Context, args: Args, reply: &mut Reply) -> Result {
    let key = args[1];
    let options = SetOptions::parse(&args[2..], false)?;
    if options.must_exist.is_some() || options.get || options.keep_ttl {
        return Err(Error::SYNTAX);
    }
    get(context.view(), args, reply)?;
    if !context.touch(key) {
        return Ok(());
    }
    if let Some(deadline_ms) = options.deadline(context.clock_ms(), args[0])? {
        context.expire_at(key, deadline_ms);
    } else if options.persist {
        context.persist(key);
    }
    Ok(())
}

fn append(context: &mut Context, args: Args, reply: &mut Reply) -> Result {
    let key = args[1];
    let suffix = args[2];
    if let Some(length) = context.view().string(key)?.map(<[u8]>::len) {
        reply.count(write_at(context, key, length, suffix)?);
    } else {
        context.replace_string(key, suffix);
        reply.count(suffix.len());
    }
    context.changed(Class::String, "append", key);
    Ok(())
}

fn setrange(context: &mut Context, args: Args, reply: &mut Reply) -> Result {
    let offset = usize::try_from(integer(args[2])?).or(Err("ERR offset is out of range"))?;
    if args[3].is_empty() {
        return strlen(context.view(), args, reply);
    }
    context.view().string(args[1])?;
    reply.count(write_at(context, args[1], offset, args[3])?);
    context.changed(Class::String, "setrange", args[1]);
    Ok(())
}

/// Writes `part` at `offset`, padding the string with zeros if necessary. Returns the string's new
/// length.
fn write_at(context: &mut Context, key: &[u8], offset: usize, part: &[u8]) -> Result<usize> {
    let end = offset.saturating_add(part.len());
    if end > context.limits().string_bytes {
        return Err("ERR string exceeds maximum allowed size (proto-max-bulk-len)".into());
    }
    let (bytes, _) = context.string_parts_mut(key, end, std::iter::once(offset..end))?;
    bytes[offset..end].copy_from_slice(part);
    Ok(bytes.len())
}

fn incrby(context: &mut Context, args: Args, reply: &mut Reply) -> Result {
    add(context, args[1], amount(args)?, reply)
}

fn decrby(context: &mut Context, args: Args, reply: &mut Reply) -> Result {
    add(context, args[1], amount(args)?.checked_neg().ok_or("ERR decrement would overflow")?, reply)
}

fn amount(args: Args) -> Result<i64> {
    args.get(2).map_or(Ok(1), |arg| integer(arg))
}

fn add(context: &mut Context, key: &[u8], amount: i64, reply: &mut Reply) -> Result {
    let old = context.view().string(key)?.map_or(Ok(0), integer)?;
    let sum = old.checked_add(amount).ok_or(Error::OVERFLOW)?;
    context.replace_string(key, itoa::Buffer::new().format(sum).as_bytes());
    context.changed(Class::String, "incrby", key);
    reply.integer(sum);
    Ok(())
}

fn incrbyfloat(context: &mut Context, args: Args, reply: &mut Reply) -> Result {
    let sum = add_decimals(context.view().string(args[1])?.unwrap_or(b"0"), args[2])?;
    context.replace_string(args[1], sum.as_bytes());
    context.changed(Class::String, "incrbyfloat", args[1]);
    reply.bulk(sum.as_bytes());
    Ok(())
}
