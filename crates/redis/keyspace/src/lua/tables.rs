//! Table traversal for the encoders.

use mlua::{Result, Table, Value};

use super::deterministic::order;
use super::native::Call;
use super::run::STEPS_PER_VALUE;

/// Visits the entries of `table` in Lua's own order, or in the deterministic executor's.
pub(super) fn for_each(
    call: &Call,
    table: &Table,
    visit: &mut dyn FnMut(Value, Value) -> Result<()>,
) -> Result<()> {
    if call.run.slices.is_some() {
        return table
            .pairs()
            .try_for_each(|entry| entry.and_then(|(key, value)| visit(key, value)));
    }
    for entry in order::keys(call, table)?.pairs::<Value, bool>() {
        let (key, _) = entry?;
        let value = table.raw_get(&key)?;
        visit(key, value)?;
    }
    Ok(())
}

/// The information that an encoder needs to choose between an array and a map.
pub(super) struct Shape {
    pub entries: usize,
    /// The highest key, if all keys are positive integers.
    pub last_index: Option<usize>,
}

pub(super) fn shape(call: &Call, table: &Table) -> Result<Shape> {
    let mut shape = Shape { entries: 0, last_index: Some(0) };
    table.for_each(|key: Value, _: Value| {
        let index = key.as_usize().filter(|&index| index > 0);
        shape.entries += 1;
        shape.last_index = shape.last_index.zip(index).map(|(last, index)| last.max(index));
        call.run.spend(STEPS_PER_VALUE)
    })?;
    Ok(shape)
}
