//! Exposes Rust functions in a Lua library. Argument checks use Lua's error messages, and each call
//! is charged to the budget.
//!
//! A native function never calls back into Lua and never triggers a metamethod.

use std::rc::Rc;

use mlua::{Error, IntoLuaMulti, Lua, LuaString, MultiValue, Result, Table, Value};

use super::failure::locate;
use super::run::{Run, STEPS_PER_VALUE};

/// The maximum number of values that one call returns, as in stock Lua 5.1.
pub(super) const RESULTS_MAX: usize = 8000;

/// A table that is being filled with native functions.
pub(super) struct Library<'a> {
    pub lua: &'a Lua,
    pub run: &'a Rc<Run>,
    pub table: Table,
}

impl Library<'_> {
    pub(super) fn define<R: IntoLuaMulti>(
        &self,
        name: &'static str,
        body: impl Fn(&Call) -> Result<R> + 'static,
    ) -> Result<()> {
        self.define_boxed(name, Box::new(move |call| body(call)?.into_lua_multi(call.lua)))
    }

    /// This function is deliberately not generic, so that mlua's glue code is compiled only once.
    fn define_boxed(&self, name: &'static str, body: Box<Body>) -> Result<()> {
        let run = Rc::clone(self.run);
        let function = self.lua.create_function(move |lua, values| {
            body(&Call::new(lua, &run, name, values)?).map_err(|error| locate(lua, error))
        })?;
        self.table.raw_set(name, function)
    }
}

type Body = dyn Fn(&Call) -> Result<MultiValue>;

/// One call of a native function. Arguments are indexed from 0.
pub(super) struct Call<'a> {
    pub lua: &'a Lua,
    pub run: &'a Run,
    pub values: MultiValue,
    name: &'static str,
}

impl<'a> Call<'a> {
    pub(super) fn new(
        lua: &'a Lua,
        run: &'a Run,
        name: &'static str,
        values: MultiValue,
    ) -> Result<Self> {
        run.spend((1 + values.len()) * STEPS_PER_VALUE)?;
        Ok(Self { lua, run, values, name })
    }

    /// Returns the argument at `index`, or `None` if it is missing or nil.
    pub(super) fn given(&self, index: usize) -> Option<&Value> {
        self.values.get(index).filter(|value| !value.is_nil())
    }

    pub(super) fn number(&self, index: usize) -> Result<f64> {
        let value = self.given(index).cloned().unwrap_or_default();
        self.lua.coerce_number(value)?.ok_or_else(|| self.expected(index, "number"))
    }

    pub(super) fn integer(&self, index: usize) -> Result<i64> {
        Ok(self.number(index)? as i64)
    }

    pub(super) fn integer_or(&self, index: usize, default: i64) -> Result<i64> {
        self.given(index).map_or(Ok(default), |_| self.integer(index))
    }

    pub(super) fn string(&self, index: usize) -> Result<LuaString> {
        let value = self.given(index).cloned().unwrap_or_default();
        self.lua.coerce_string(value)?.ok_or_else(|| self.expected(index, "string"))
    }

    pub(super) fn table(&self, index: usize) -> Result<&Table> {
        self.given(index).and_then(Value::as_table).ok_or_else(|| self.expected(index, "table"))
    }

    /// Creates a Lua string and charges its cost to the step budget.
    pub(super) fn new_string(&self, bytes: &[u8]) -> Result<Value> {
        self.run.spend_bytes(bytes.len())?;
        self.lua.create_string(bytes).map(Value::String)
    }

    pub(super) fn bad_argument(&self, index: usize, problem: &str) -> Error {
        Error::runtime(format!("bad argument #{} to '{}' ({problem})", index + 1, self.name))
    }

    fn expected(&self, index: usize, wanted: &str) -> Error {
        let found = self.values.get(index).map_or("no value", type_name);
        self.bad_argument(index, &format!("{wanted} expected, got {found}"))
    }
}

/// Appends a value to a call's results. Fails if there would be too many results.
pub(super) fn push_result(results: &mut MultiValue, value: Value) -> Result<()> {
    if results.len() >= RESULTS_MAX {
        return Err(Error::runtime("stack overflow (too many results)"));
    }
    results.push_back(value);
    Ok(())
}

/// Lua 5.1 has a single number type, which mlua represents as either an integer or a float.
pub(super) fn as_number(value: &Value) -> Option<f64> {
    match *value {
        Value::Integer(integer) => Some(integer as f64),
        Value::Number(number) => Some(number),
        _ => None,
    }
}

/// The number as an integer, if the conversion is lossless.
pub(super) fn as_integer(number: f64) -> Option<i64> {
    (number < i64::MAX as f64 && number as i64 as f64 == number).then_some(number as i64)
}

/// The type name, as Lua's `type` function returns it.
pub(super) fn type_name(value: &Value) -> &'static str {
    match value {
        Value::Integer(_) => "number",
        Value::LightUserData(_) => "userdata",
        other => other.type_name(),
    }
}
