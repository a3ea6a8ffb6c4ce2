//! BITFIELD, GETBIT and SETBIT. The last two are treated as operations on a one-bit field.

use super::field::{Field, Overflow};
use crate::args::{Keyword, Options, integer};
use crate::context::Context;
use crate::error::{Error, Result};
use crate::notify::Class;
use crate::number::parse_integer;
use crate::view::View;
use crate::{Args, Reply};

const INVALID_TYPE: Error = Error::new(
    "ERR Invalid bitfield type. Use something like i16 u8. Note that u64 is not supported but i64 is.",
);

#[derive(Clone, Copy)]
enum Action {
    Get,
    Set(i128, Overflow),
    Increment(i128, Overflow),
}

pub(super) fn getbit(view: View, args: Args, reply: &mut Reply) -> Result {
    read_fields(view, args[1], &[(parse_bit(view, args[2])?, Action::Get)], reply)
}

pub(super) fn setbit(context: &mut Context, args: Args, reply: &mut Reply) -> Result {
    let field = parse_bit(context.view(), args[2])?;
    let Some(bit @ (0 | 1)) = parse_integer(args[3]) else {
        return Err("ERR bit is not an integer or out of range".into());
    };
    update_fields(context, args[1], &[(field, Action::Set(bit.into(), Overflow::Wrap))], reply)
}

pub(super) fn bitfield_ro(view: View, args: Args, reply: &mut Reply) -> Result {
    let steps = parse_steps(view, &args[2..])?;
    if written_len(&steps).is_some() {
        return Err("ERR BITFIELD_RO only supports the GET subcommand".into());
    }
    reply.array(steps.len());
    read_fields(view, args[1], &steps, reply)
}

pub(super) fn bitfield(context: &mut Context, args: Args, reply: &mut Reply) -> Result {
    let steps = parse_steps(context.view(), &args[2..])?;
    reply.array(steps.len());
    update_fields(context, args[1], &steps, reply)
}

fn read_fields(view: View, key: &[u8], steps: &[(Field, Action)], reply: &mut Reply) -> Result {
    let string = view.string(key)?.unwrap_or_default();
    steps.iter().for_each(|(field, _)| reply.integer(field.get(string) as i64));
    Ok(())
}

fn update_fields(
    context: &mut Context,
    key: &[u8],
    steps: &[(Field, Action)],
    reply: &mut Reply,
) -> Result {
    let Some(len) = written_len(steps) else {
        return read_fields(context.view(), key, steps, reply);
    };
    let parts = steps.iter().map(|(field, _)| field.bytes());
    let (string, old_len) = context.string_parts_mut(key, len, parts)?;
    let mut changed = old_len < len;
    for &(field, action) in steps {
        let old = field.get(string);
        let new = match action {
            Action::Get => Some(old),
            Action::Set(value, overflow) => field.fit(value, overflow),
            Action::Increment(by, overflow) => field.fit(old + by, overflow),
        };
        let Some(new) = new else {
            reply.null();
            continue;
        };
        if new != old {
            field.set(string, new);
            changed = true;
        }
        reply.integer(if matches!(action, Action::Set(..)) { old } else { new } as i64);
    }
    if changed {
        context.changed(Class::String, "setbit", key);
    }
    Ok(())
}

/// Returns the string length needed to hold all writes in `steps`, or `None` if there are no
/// writes.
fn written_len(steps: &[(Field, Action)]) -> Option<usize> {
    steps
        .iter()
        .filter(|(_, action)| !matches!(action, Action::Get))
        .map(|(field, _)| field.bytes().end)
        .max()
}

fn parse_steps(view: View, args: Args) -> Result<Vec<(Field, Action)>> {
    let mut options = Options::new(args);
    let mut overflow = Overflow::Wrap;
    let mut steps = Vec::new();
    while let Some(word) = options.keyword() {
        match word.as_str() {
            "overflow" => overflow = parse_overflow(options.value()?)?,
            "get" => steps.push((parse_field(view, options.values(2)?)?, Action::Get)),
            word @ ("set" | "incrby") => {
                let args = options.values(3)?;
                let field = parse_field(view, args)?;
                let value = integer(args[2])?;
                let action = match word {
                    "incrby" => Action::Increment(value.into(), overflow),
                    _ if field.is_signed => Action::Set(value.into(), overflow),
                    // Redis treats a negative value for an unsigned field as an overflow, not an
                    // underflow.
                    _ => Action::Set(value.cast_unsigned().into(), overflow),
                };
                steps.push((field, action));
            }
            _ => return Err(Error::SYNTAX),
        }
    }
    Ok(steps)
}

fn parse_overflow(arg: &[u8]) -> Result<Overflow> {
    match Keyword::new(arg).as_str() {
        "wrap" => Ok(Overflow::Wrap),
        "sat" => Ok(Overflow::Saturate),
        "fail" => Ok(Overflow::Fail),
        _ => Err("ERR Invalid OVERFLOW type specified".into()),
    }
}

/// Parses `type offset`. An offset that starts with `#` is measured in field widths instead of
/// bits.
fn parse_field(view: View, args: Args) -> Result<Field> {
    let (&sign, width) = args[0].split_first().ok_or(INVALID_TYPE)?;
    let width = match (sign, parse_integer(width)) {
        (b'i', Some(width @ 1..=64)) | (b'u', Some(width @ 1..=63)) => width as usize,
        _ => return Err(INVALID_TYPE),
    };
    let (offset, unit) = args[1].strip_prefix(b"#").map_or((args[1], 1), |index| (index, width));
    Ok(Field { offset: parse_offset(view, offset, unit)?, width, is_signed: sign == b'i' })
}

fn parse_bit(view: View, offset: &[u8]) -> Result<Field> {
    Ok(Field { offset: parse_offset(view, offset, 1)?, width: 1, is_signed: false })
}

fn parse_offset(view: View, arg: &[u8], unit: usize) -> Result<usize> {
    let offset =
        parse_integer(arg).and_then(|index| usize::try_from(index).ok()?.checked_mul(unit));
    let offset = offset.filter(|offset| offset / 8 < view.keyspace.settings.limits.string_bytes);
    Ok(offset.ok_or("ERR bit offset is not an integer or out of range")?)
}
