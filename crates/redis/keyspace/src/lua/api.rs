//! The `redis` table, through which scripts call commands.

use std::ops::Range;

use mlua::{Result, Value};
use quorate_contracts::hex;
use sha1::{Digest, Sha1};

use super::convert::{from_reply, tagged};
use super::failure::error_reply;
use super::native::{Call, Library, as_integer, as_number};
use crate::number::{format_double, format_shortest};
use crate::{Args, Protocol};

/// The base cost of a command. Its arguments and its reply are charged separately.
const STEPS_PER_COMMAND: usize = 50;

const CONSTANTS: [(&str, i32); 10] = [
    ("LOG_DEBUG", 0),
    ("LOG_VERBOSE", 1),
    ("LOG_NOTICE", 2),
    ("LOG_WARNING", 3),
    ("REPL_NONE", 0),
    ("REPL_AOF", 1),
    ("REPL_SLAVE", 2),
    ("REPL_REPLICA", 2),
    ("REPL_ALL", 3),
    ("REDIS_VERSION_NUM", 0x07_02_00),
];

type CallBody = fn(&Call, &mut dyn Commands) -> Result<Value>;

/// The functions of the `redis` table that need the keyspace.
pub(super) const CALLS: [(&str, CallBody); 3] =
    [("call", call), ("pcall", pcall), ("acl_check_cmd", acl_check_cmd)];

/// The interface through which a script accesses the keyspace. `words` is never empty.
pub(super) trait Commands {
    /// Runs a command and returns its reply.
    fn call(&mut self, words: Words, protocol: Protocol) -> Result<&[u8]>;

    /// Notes that the last reply has been converted to a Lua value.
    fn release(&mut self) {}

    /// Whether the script's user may run a command, or `None` if there is no such command.
    fn may_call(&mut self, words: Words) -> Result<Option<bool>>;
}

/// Strings in one buffer, such as the arguments of a command.
pub(crate) struct Words {
    bytes: Vec<u8>,
    ranges: Vec<Range<usize>>,
}

impl Words {
    pub(crate) fn iter(&self) -> impl ExactSizeIterator<Item = &[u8]> {
        self.ranges.iter().map(|range| &self.bytes[range.clone()])
    }

    pub(crate) fn to_args(&self) -> Vec<&[u8]> {
        self.iter().collect()
    }
}

impl From<Args<'_>> for Words {
    fn from(args: Args) -> Self {
        let mut end = 0;
        let ranges = args.iter().map(|arg| {
            end += arg.len();
            end - arg.len()..end
        });
        Self { bytes: args.concat(), ranges: ranges.collect() }
    }
}

/// Returns the hexadecimal SHA-1 digest, which identifies a script in the cache.
pub(crate) fn sha1_hex(bytes: &[u8]) -> String {
    hex(&Sha1::digest(bytes))
}

pub(super) fn install(library: &Library) -> Result<()> {
    CONSTANTS.iter().try_for_each(|&(name, value)| library.table.raw_set(name, value))?;
    library.table.raw_set("REDIS_VERSION", "7.2.0")?;
    library.define("sha1hex", sha1hex)?;
    library.define("status_reply", |call| reply_table(call, "ok", <[u8]>::to_vec))?;
    library.define("error_reply", |call| reply_table(call, "err", with_error_code))?;
    library.define("setresp", setresp)?;
    library.define("set_repl", set_repl)?;
    library.define("log", log)?;
    library.define("replicate_commands", |_| Ok(true))?;
    // These debugger functions return the same values as they do in Redis when no debugging session
    // is active.
    library.define("breakpoint", |_| Ok(false))?;
    library.define("debug", |_| Ok(()))
}

pub(super) fn call(call: &Call, commands: &mut dyn Commands) -> Result<Value> {
    let words = words(call)?.map_err(error_reply)?;
    let value = match commands.call(words, call.run.protocol.get())? {
        [b'-', text @ .., b'\r', b'\n'] => Err(error_reply(&String::from_utf8_lossy(text))),
        mut reply => from_reply(call, &mut reply),
    };
    commands.release();
    value
}

pub(super) fn pcall(call: &Call, commands: &mut dyn Commands) -> Result<Value> {
    let value = match words(call)? {
        Ok(words) => from_reply(call, &mut commands.call(words, call.run.protocol.get())?),
        Err(text) => tagged(call, "err", text),
    };
    commands.release();
    value
}

pub(super) fn acl_check_cmd(call: &Call, commands: &mut dyn Commands) -> Result<Value> {
    commands
        .may_call(words(call)?.map_err(error_reply)?)?
        .map(Value::Boolean)
        .ok_or_else(|| error_reply("ERR Invalid command passed to redis.acl_check_cmd()"))
}

/// Converts the Lua arguments to a command. If they cannot be converted, the inner `Err` holds the
/// error reply.
fn words(call: &Call) -> Result<std::result::Result<Words, &'static str>> {
    if call.values.is_empty() {
        return Ok(Err("ERR Please specify at least one argument for this redis lib call"));
    }
    call.run.spend(STEPS_PER_COMMAND)?;
    let mut bytes = Vec::with_capacity(256);
    let mut ranges = Vec::with_capacity(call.values.len());
    for value in &call.values {
        let start = bytes.len();
        match (value, as_number(value)) {
            (Value::String(text), _) => call.run.append(&mut bytes, &text.as_bytes())?,
            (_, Some(number)) => bytes.extend_from_slice(number_argument(call, number).as_bytes()),
            _ => return Ok(Err("ERR Lua redis lib command arguments must be strings or integers")),
        }
        ranges.push(start..bytes.len());
    }
    Ok(Ok(Words { bytes, ranges }))
}

/// Formats a number as a command argument. Lua's own conversion is unsuitable because it keeps only
/// 14 digits.
fn number_argument(call: &Call, number: f64) -> String {
    let format = if call.run.slices.is_some() { format_shortest } else { format_double };
    as_integer(number).map_or_else(|| format(number), |integer| integer.to_string())
}

fn require(condition: bool, message: &str) -> Result<()> {
    if condition { Ok(()) } else { Err(error_reply(message)) }
}

fn sha1hex(call: &Call) -> Result<String> {
    require(call.values.len() == 1, "ERR wrong number of arguments")?;
    let Some(text) = call.lua.coerce_string(call.values[0].clone())? else {
        return Ok(sha1_hex(b""));
    };
    call.run.spend_bytes(text.as_bytes().len())?;
    Ok(sha1_hex(&text.as_bytes()))
}

fn reply_table(call: &Call, tag: &str, prepare: fn(&[u8]) -> Vec<u8>) -> Result<Value> {
    match (call.given(0), call.values.len()) {
        (Some(Value::String(text)), 1) => {
            tagged(call, tag, call.new_string(&prepare(&text.as_bytes()))?)
        }
        _ => tagged(call, "err", "ERR wrong number or type of arguments"),
    }
}

/// Ensures that an error message starts with an error code. If the message has several words, the
/// first is taken as the code. A single word is prefixed with `ERR`.
fn with_error_code(text: &[u8]) -> Vec<u8> {
    let text = text.strip_prefix(b"-").unwrap_or(text);
    let text = text.strip_suffix(b"\r\n").unwrap_or(text);
    if text.contains(&b' ') { text.to_vec() } else { [b"ERR ", text].concat() }
}

fn setresp(call: &Call) -> Result<()> {
    require(call.values.len() == 1, "ERR redis.setresp() requires one argument.")?;
    call.run.protocol.set(match call.integer(0) {
        Ok(2) => Protocol::Resp2,
        Ok(3) => Protocol::Resp3,
        _ => return Err(error_reply("ERR RESP version must be 2 or 3.")),
    });
    Ok(())
}

/// Validates the argument but otherwise does nothing, because every write is always replicated.
fn set_repl(call: &Call) -> Result<()> {
    require(call.values.len() == 1, "ERR redis.set_repl() requires one argument.")?;
    require(
        matches!(call.integer(0), Ok(0..=3)),
        "ERR Invalid replication flags. Use REPL_AOF, REPL_REPLICA, REPL_ALL or REPL_NONE.",
    )
}

fn log(call: &Call) -> Result<()> {
    require(call.values.len() >= 2, "ERR redis.log() requires two arguments or more.")?;
    let level = call
        .integer(0)
        .map_err(|_| error_reply("ERR First argument must be a number (log level)."))?;
    call.run.spend(20 * STEPS_PER_COMMAND)?;
    let mut words = Vec::new();
    let mut bytes = 0;
    for value in call.values.iter().skip(1) {
        if let Some(word) = call.lua.coerce_string(value.clone())? {
            call.run.spend(word.as_bytes().len())?;
            bytes += word.as_bytes().len();
            call.run.check_buffer(bytes)?;
            words.push(word.to_string_lossy());
        }
    }
    match level {
        0 | 1 => tracing::debug!(text = words.join(" "), "message from a script"),
        2 => tracing::info!(text = words.join(" "), "message from a script"),
        3 => tracing::warn!(text = words.join(" "), "message from a script"),
        _ => return Err(error_reply("ERR Invalid debug level.")),
    }
    Ok(())
}
