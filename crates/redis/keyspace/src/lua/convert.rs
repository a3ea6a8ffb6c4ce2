//! Conversions between RESP replies and Lua values, following the rules in Redis' Lua API
//! reference.

use std::str::FromStr;

use mlua::{Error, IntoLua, Result, Table, Value};

use super::native::{Call, as_number};
use super::run::STEPS_PER_VALUE;
use super::tables;
use crate::{Protocol, Reply};

/// Tables nested deeper than this are replaced by an error in the deterministic executor's reply.
const DETERMINISTIC_DEPTH_MAX: usize = 128;

/// The field names that mark a table as a reply type other than an array, in order of precedence.
const TAGS: [&str; 7] = ["err", "ok", "double", "big_number", "verbatim_string", "map", "set"];

/// A table with one field, such as `{ ok = "OK" }`.
pub(super) fn tagged(call: &Call, tag: &str, value: impl IntoLua) -> Result<Value> {
    call.lua.create_table_from([(tag, value)]).map(Value::Table)
}

/// Consumes one reply from the start of `input` and converts it to a Lua value.
pub(super) fn from_reply(call: &Call, input: &mut &[u8]) -> Result<Value> {
    call.run.spend(STEPS_PER_VALUE)?;
    let length = input.iter().position(|&byte| byte == b'\r').ok_or_else(malformed)?;
    match take_line(input, length)?.split_first().ok_or_else(malformed)? {
        (b'$' | b'*', b"-1") => Ok(Value::Boolean(false)),
        (b'$', length) => call.new_string(take_line(input, parse(length)?)?),
        (b':', integer) => parse(integer).map(Value::Number),
        (b'+', text) => tagged(call, "ok", call.new_string(text)?),
        (b'-', text) => tagged(call, "err", call.new_string(text)?),
        (b'_', _) => Ok(Value::Nil),
        (b'#', letter) => Ok(Value::Boolean(letter == b"t")),
        (b',', number) => tagged(call, "double", parse::<f64>(number)?),
        (b'(', digits) => tagged(call, "big_number", call.new_string(digits)?),
        (b'=', length) => from_verbatim(call, take_line(input, parse(length)?)?),
        (b'*', count) => from_array(call, input, parse(count)?),
        (b'%', count) => tagged(call, "map", from_entries(call, input, parse(count)?, from_reply)?),
        (b'~', count) => tagged(
            call,
            "set",
            from_entries(call, input, parse(count)?, |_, _| Ok(Value::Boolean(true)))?,
        ),
        _ => Err(malformed()),
    }
}

fn from_array(call: &Call, input: &mut &[u8], count: usize) -> Result<Value> {
    let array = call.lua.create_table_with_capacity(count, 0)?;
    (1..=count).try_for_each(|index| array.raw_set(index, from_reply(call, input)?))?;
    Ok(Value::Table(array))
}

fn from_entries(
    call: &Call,
    input: &mut &[u8],
    count: usize,
    value: fn(&Call, &mut &[u8]) -> Result<Value>,
) -> Result<Table> {
    let table = call.lua.create_table()?;
    (0..count).try_for_each(|_| table.raw_set(from_reply(call, input)?, value(call, input)?))?;
    Ok(table)
}

fn from_verbatim(call: &Call, body: &[u8]) -> Result<Value> {
    let (format, text) = body.split_at_checked("txt:".len()).ok_or_else(malformed)?;
    let fields = [("format", call.new_string(&format[..3])?), ("string", call.new_string(text)?)];
    tagged(call, "verbatim_string", call.lua.create_table_from(fields)?)
}

fn take_line<'a>(input: &mut &'a [u8], length: usize) -> Result<&'a [u8]> {
    Ok(&input.split_off(..length + "\r\n".len()).ok_or_else(malformed)?[..length])
}

fn parse<T: FromStr>(text: &[u8]) -> Result<T> {
    str::from_utf8(text).ok().and_then(|text| text.parse().ok()).ok_or_else(malformed)
}

fn malformed() -> Error {
    Error::runtime("a command's reply cannot be converted")
}

/// Appends a script's return value to the reply.
pub(super) fn to_reply(call: &Call, value: &Value, reply: &mut Reply, depth: usize) -> Result<()> {
    call.run.spend(STEPS_PER_VALUE)?;
    match value {
        Value::String(text) => {
            call.run.spend_bytes(text.as_bytes().len())?;
            call.run.check_reply(reply.bytes.len() + text.as_bytes().len())?;
            reply.bulk(&text.as_bytes());
        }
        Value::Integer(integer) => reply.integer(*integer),
        Value::Number(number) => reply.integer(*number as i64),
        Value::Boolean(boolean) if call.run.protocol.get() == Protocol::Resp3 => {
            reply.boolean(*boolean)
        }
        Value::Boolean(true) => reply.integer(1),
        Value::Table(_) if depth == call.run.depth_max(DETERMINISTIC_DEPTH_MAX) => {
            reply.error("ERR reached lua stack limit")
        }
        Value::Table(table) => table_to_reply(call, table, reply, depth + 1)?,
        _ => reply.null(),
    }
    call.run.check_reply(reply.bytes.len())
}

fn table_to_reply(call: &Call, table: &Table, reply: &mut Reply, depth: usize) -> Result<()> {
    call.run.spend(TAGS.len() * STEPS_PER_VALUE)?;
    for tag in TAGS {
        if tagged_to_reply(call, tag, &table.raw_get(tag)?, reply, depth)? {
            return Ok(());
        }
    }
    reply.array(table.sequence_values::<Value>().count());
    table.sequence_values().try_for_each(|element| to_reply(call, &element?, reply, depth))
}

/// Returns false and appends nothing if `field` has the wrong type for its tag.
fn tagged_to_reply(
    call: &Call,
    tag: &str,
    field: &Value,
    reply: &mut Reply,
    depth: usize,
) -> Result<bool> {
    let resp3 = reply.protocol == Protocol::Resp3;
    match (tag, field, as_number(field)) {
        ("err", Value::String(text), _) => line(call, b'-', &text.as_bytes(), reply)?,
        ("ok", Value::String(text), _) => line(call, b'+', &text.as_bytes(), reply)?,
        ("double", _, Some(number)) => reply.double(number),
        ("big_number", Value::String(text), _) if resp3 => {
            line(call, b'(', &text.as_bytes(), reply)?
        }
        ("big_number", Value::String(text), _) => {
            reply.bulk(&without_line_breaks(call, &text.as_bytes())?)
        }
        ("verbatim_string", Value::Table(fields), _) => {
            return verbatim_to_reply(call, fields, reply);
        }
        ("map", Value::Table(map), _) => {
            reply.map(tables::shape(call, map)?.entries);
            tables::for_each(call, map, &mut |key, value| {
                to_reply(call, &key, reply, depth)?;
                to_reply(call, &value, reply, depth)
            })?;
        }
        ("set", Value::Table(set), _) => {
            reply.set(tables::shape(call, set)?.entries);
            tables::for_each(call, set, &mut |key, _| to_reply(call, &key, reply, depth))?;
        }
        _ => return Ok(false),
    }
    Ok(true)
}

fn verbatim_to_reply(call: &Call, fields: &Table, reply: &mut Reply) -> Result<bool> {
    let (Value::String(format), Value::String(text)) =
        (fields.raw_get("format")?, fields.raw_get("string")?)
    else {
        return Ok(false);
    };
    let text = text.as_bytes();
    call.run.spend_bytes(text.len())?;
    if reply.protocol == Protocol::Resp3 {
        line(call, b'=', ("txt:".len() + text.len()).to_string().as_bytes(), reply)?;
        reply.bytes.extend(format.as_bytes().iter().chain(b"   ").take(3).chain(b":"));
        reply.bytes.extend(text.iter().chain(b"\r\n"));
    } else {
        reply.bulk(&text);
    }
    Ok(true)
}

fn line(call: &Call, kind: u8, text: &[u8], reply: &mut Reply) -> Result<()> {
    reply.bytes.push(kind);
    reply.bytes.extend(without_line_breaks(call, text)?.iter().chain(b"\r\n"));
    Ok(())
}

fn without_line_breaks(call: &Call, text: &[u8]) -> Result<Vec<u8>> {
    call.run.spend_bytes(text.len())?;
    Ok(text.iter().map(|&byte| if matches!(byte, b'\r' | b'\n') { b' ' } else { byte }).collect())
}
