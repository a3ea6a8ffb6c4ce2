//! The `bit` library, with the interface of Lua BitOp: operations on signed 32-bit integers.

use mlua::Result;

use super::native::{Call, Library};

pub(super) fn install(library: &Library) -> Result<()> {
    library.define("tobit", |call| word(call, 0))?;
    library.define("bnot", |call| Ok(!word(call, 0)?))?;
    library.define("bswap", |call| Ok(word(call, 0)?.swap_bytes()))?;
    library.define("band", |call| fold(call, |a, b| a & b))?;
    library.define("bor", |call| fold(call, |a, b| a | b))?;
    library.define("bxor", |call| fold(call, |a, b| a ^ b))?;
    library.define("lshift", |call| shift(call, i32::wrapping_shl))?;
    library
        .define("rshift", |call| shift(call, |word, by| (word as u32).wrapping_shr(by) as i32))?;
    library.define("arshift", |call| shift(call, i32::wrapping_shr))?;
    library.define("rol", |call| shift(call, i32::rotate_left))?;
    library.define("ror", |call| shift(call, i32::rotate_right))?;
    library.define("tohex", tohex)
}

fn word(call: &Call, index: usize) -> Result<i32> {
    Ok(call.number(index)?.round_ties_even() as i64 as i32)
}

fn fold(call: &Call, combine: fn(i32, i32) -> i32) -> Result<i32> {
    (1..call.values.len())
        .try_fold(word(call, 0)?, |result, index| Ok(combine(result, word(call, index)?)))
}

fn shift(call: &Call, operation: fn(i32, u32) -> i32) -> Result<i32> {
    Ok(operation(word(call, 0)?, word(call, 1)? as u32))
}

/// Formats a number in hexadecimal. A negative digit count selects upper case.
fn tohex(call: &Call) -> Result<String> {
    let word = word(call, 0)?;
    let digits = call.integer_or(1, 8)?;
    let mut text = if digits < 0 { format!("{word:08X}") } else { format!("{word:08x}") };
    Ok(text.split_off(8 - digits.unsigned_abs().min(8) as usize))
}
