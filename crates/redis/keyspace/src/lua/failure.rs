//! Converts errors into the form that a script's `pcall` or the client expects.
//!
//! mlua wraps Rust errors in userdata and attaches a traceback. Both must be hidden from scripts,
//! so every caught error is passed through `explain`.

use std::rc::Rc;

use mlua::{Error, Lua, Result, Value};

use super::deterministic::limits::SHARED_BYTES_MAX;
use super::native::Library;
use super::run::Run;

/// The error message that Lua raises when an allocation fails.
const NO_MEMORY: &str = "not enough memory";

/// The memory of an error beside its message. Most of it is a traceback.
const ERROR_BYTES: usize = 1024;

/// How far up the call stack to look for the script's own code.
const FRAMES_MAX: usize = 12;

/// The reason why a script failed.
#[derive(Clone)]
pub(crate) enum Failure {
    Syntax(String),
    /// `message` starts with an error code. `position` has the form `user_script:3`.
    Raised {
        message: String,
        position: Option<String>,
    },
    OutOfSteps,
    OutOfMemory,
    /// The effects and the reply are too large.
    OutputTooLarge,
    /// The script keeps so many calls nested that it cannot be paused.
    TooDeep,
    /// The caller has stopped the script.
    Interrupted,
}

impl Failure {
    /// Whether we stopped the script, as opposed to an error of its own.
    pub(crate) fn is_stop(&self) -> bool {
        !matches!(self, Self::Syntax(_) | Self::Raised { .. })
    }
}

impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        match cause(&error) {
            Error::MemoryError(_) | Error::StackError => Self::OutOfMemory,
            Error::SyntaxError { message, .. } => Self::Syntax(message.clone()),
            other => Self::Raised { message: format!("ERR {other}"), position: None },
        }
    }
}

/// An error that reaches the client with its own code, such as `WRONGTYPE`.
pub(super) fn error_reply(text: &str) -> Error {
    Error::external(text)
}

/// The error that ends a script. The `Run` records the reason.
pub(super) fn limit_error() -> Error {
    Error::runtime("the script exceeded a limit")
}

fn cause(error: &Error) -> &Error {
    match error {
        Error::CallbackError { cause: inner, .. } => cause(inner),
        other => other,
    }
}

/// Returns the current line of the innermost stack frame that belongs to the script.
fn position(lua: &Lua) -> Option<String> {
    (0..FRAMES_MAX).find_map(|level| {
        lua.inspect_stack(level, |frame| {
            let name = frame.source().short_src.filter(|name| name.starts_with("user_"))?;
            Some(format!("{name}:{}", frame.current_line()?))
        })?
    })
}

fn with_position(lua: &Lua, message: &str) -> String {
    position(lua).map_or_else(|| message.to_owned(), |at| format!("{at}: {message}"))
}

/// Adds the caller's position to the error of a native function, as Lua does for its own functions.
pub(super) fn locate(lua: &Lua, error: Error) -> Error {
    let called_by_lua = lua.inspect_stack(1, |frame| frame.source().what != "C") == Some(true);
    match error {
        Error::RuntimeError(message) if called_by_lua => {
            Error::runtime(with_position(lua, &message))
        }
        other => other,
    }
}

/// Converts a caught error to the value that the script would see in Redis. Also records whether an
/// allocation failed.
fn explain(lua: &Lua, run: &Run, caught: Value) -> Result<Value> {
    // When Lua cannot double the size of a stack, it reports an ordinary error instead of a memory
    // error. That can happen only once the heap is about half full, so treat any error on a large
    // shared heap as an out-of-memory error.
    if run.is_shared && lua.used_memory() > SHARED_BYTES_MAX / 3 {
        run.out_of_memory.set(true);
    }
    if let (Some(slices), Value::Error(error)) = (&run.slices, &caught) {
        slices.count_error(lua, ERROR_BYTES + cause(error).to_string().len());
    }
    let text = match &caught {
        Value::Error(error) => match cause(error) {
            Error::ExternalError(reply) => {
                return lua.create_table_from([("err", reply.to_string())]).map(Value::Table);
            }
            Error::RuntimeError(message) => message.clone(),
            Error::MemoryError(_) => NO_MEMORY.to_owned(),
            Error::StackError if run.is_shared => NO_MEMORY.to_owned(),
            other => other.to_string(),
        },
        Value::String(text) if *text == NO_MEMORY => NO_MEMORY.to_owned(),
        Value::String(text) if text.as_bytes().starts_with(b"sandbox:") => {
            let text = text.to_string_lossy();
            with_position(lua, text.split_once(": ").map_or(&text, |(_, message)| message))
        }
        _ => return Ok(caught),
    };
    if text == NO_MEMORY {
        run.out_of_memory.set(true);
    }
    lua.create_string(text).map(Value::String)
}

/// Describes an error that ends the script.
fn describe(lua: &Lua, run: &Run, caught: Value) -> Result<Failure> {
    let (code, text) = match explain(lua, run, caught)? {
        Value::Table(table) => ("", table.raw_get("err")?),
        other => ("ERR ", other),
    };
    let message = match lua.coerce_string(text)? {
        Some(text) => format!("{code}{}", text.to_string_lossy()),
        None => "ERR unknown error".to_owned(),
    };
    Ok(Failure::Raised { message, position: position(lua) })
}

fn record_uncaught(lua: &Lua, run: &Run, caught: Value) -> Result<()> {
    run.uncaught.set(Some(describe(lua, run, caught)?));
    Ok(())
}

/// Installs the two functions that run in error handlers. They work even when the script must end.
pub(super) fn install_handlers(library: &Library) -> Result<()> {
    let Library { lua, table, .. } = library;
    let run = Rc::clone(library.run);
    let explain =
        move |lua: &Lua, caught| Ok((explain(lua, &run, caught)?, run.exceeded().is_some()));
    table.raw_set("explain", lua.create_function(explain)?)?;
    let run = Rc::clone(library.run);
    table.raw_set(
        "record_uncaught",
        lua.create_function(move |lua, caught| record_uncaught(lua, &run, caught))?,
    )
}

/// Takes the results of an `xpcall` whose handler is `record_uncaught`. After an error, the run has
/// recorded it and the result is nil.
pub(super) fn conclude(lua: &Lua, run: &Run, ok: bool, result: Value) -> Result<Value> {
    // The error handler returns nil, so any other value means that it did not run. Lua skips the
    // handler when it runs out of memory or C stack.
    if ok || result.is_nil() {
        return Ok(result);
    }
    record_uncaught(lua, run, result).map(|()| Value::Nil)
}
