//! The order in which scripts and encoders iterate over a table.
//!
//! Lua's native order is not deterministic: it depends on every key that the table has ever held,
//! and some keys are hashed by address. This module therefore sorts the keys and inserts them into
//! a new table, whose order depends only on those keys. Arrays keep their order.

use mlua::{Error, Result, Table, Value};

use crate::lua::native::{Call, as_number};
use crate::lua::run::STEPS_PER_VALUE;

/// The base cost of ordering a table. Each key is charged separately.
const STEPS_PER_TABLE: usize = 200;

/// Returns a table that has the keys of `table` in the canonical order.
pub(in crate::lua) fn keys(call: &Call, table: &Table) -> Result<Table> {
    call.run.spend(STEPS_PER_TABLE)?;
    let mut numbers = Vec::new();
    let mut strings = Vec::new();
    let mut booleans = Vec::new();
    let mut unordered = false;
    // Visit every key before reporting an unsupported one, so that the cost does not depend on
    // Lua's iteration order.
    table.for_each(|key: Value, _: Value| {
        match (as_number(&key), key) {
            (Some(number), _) => numbers.push(number),
            (_, Value::String(text)) => strings.push(text.as_bytes().to_vec()),
            (_, Value::Boolean(boolean)) => booleans.push(boolean),
            _ => unordered = true,
        }
        call.run.spend(2 * STEPS_PER_VALUE)
    })?;
    call.run.spend_bytes(strings.iter().map(Vec::len).sum())?;
    if unordered {
        return Err(Error::runtime(
            "cannot iterate over a table with keys other than strings, numbers and booleans",
        ));
    }
    numbers.sort_unstable_by(f64::total_cmp);
    strings.sort_unstable();
    booleans.sort_unstable();
    let keys = call.lua.create_table_with_capacity(numbers.len(), strings.len())?;
    numbers.iter().try_for_each(|&key| keys.raw_set(key, true))?;
    strings.iter().try_for_each(|key| keys.raw_set(call.new_string(key)?, true))?;
    booleans.iter().try_for_each(|&key| keys.raw_set(key, true))?;
    Ok(keys)
}

/// Like `keys`, but reuses the order in `known` unless the table has a new key. This lets a script
/// delete keys while it iterates.
pub(super) fn refresh(call: &Call, table: &Table, known: &Table) -> Result<Table> {
    let mut complete = true;
    table.for_each(|key: Value, _: Value| {
        complete &= known.raw_get::<bool>(key)?;
        call.run.spend(STEPS_PER_VALUE)
    })?;
    if complete { Ok(known.clone()) } else { keys(call, table) }
}
