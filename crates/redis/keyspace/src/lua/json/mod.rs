//! The `cjson` library, with the interface of Lua CJSON 2.1. Its settings are reset for each run of
//! a script.

mod decode;
mod encode;

use std::ops::RangeInclusive;

use mlua::{IntoLuaMulti, Result, Value};

use super::native::{Call, Library};
use super::run::Run;

const DETERMINISTIC_DEPTH_MAX: usize = 256;

const INTEGER_MAX: usize = i32::MAX as usize;

#[derive(Clone, Copy, Default)]
pub(super) struct Settings {
    encode_depth_max: usize,
    decode_depth_max: usize,
    precision: usize,
    /// An array is too sparse if its highest index exceeds both `sparse_safe` and its entry count
    /// multiplied by `sparse_ratio`.
    sparse_ratio: usize,
    sparse_safe: usize,
    sparse_as_object: bool,
    encode_invalid: bool,
    /// Takes precedence over `encode_invalid`.
    encode_invalid_as_null: bool,
    decode_invalid: bool,
    /// This setting is accepted but has no effect.
    keep_buffer: bool,
}

impl Settings {
    pub(super) fn new(run: &Run) -> Self {
        Self {
            encode_depth_max: depth_max(run),
            decode_depth_max: depth_max(run),
            precision: 14,
            sparse_ratio: 2,
            sparse_safe: 10,
            sparse_as_object: false,
            encode_invalid: false,
            encode_invalid_as_null: false,
            decode_invalid: true,
            keep_buffer: true,
        }
    }
}

/// Limits the recursion depth regardless of the settings.
fn depth_max(run: &Run) -> usize {
    run.depth_max(DETERMINISTIC_DEPTH_MAX)
}

pub(super) fn install(library: &Library) -> Result<()> {
    library.table.raw_set("null", Value::NULL)?;
    library.table.raw_set("_NAME", "cjson")?;
    library.table.raw_set("_VERSION", "2.1.0")?;
    library.define("encode", |call| encode::encode(with_one_argument(call)?))?;
    library.define("decode", |call| decode::decode(with_one_argument(call)?))?;
    setting(library, "encode_max_depth", |call, it| {
        integer(call, 0, &mut it.encode_depth_max, 1..=INTEGER_MAX)
    })?;
    setting(library, "decode_max_depth", |call, it| {
        integer(call, 0, &mut it.decode_depth_max, 1..=INTEGER_MAX)
    })?;
    setting(library, "encode_number_precision", |call, it| {
        integer(call, 0, &mut it.precision, 1..=14)
    })?;
    setting(library, "encode_keep_buffer", |call, it| switch(call, &mut it.keep_buffer))?;
    setting(library, "decode_invalid_numbers", |call, it| switch(call, &mut it.decode_invalid))?;
    setting(library, "encode_invalid_numbers", encode_invalid_numbers)?;
    setting(library, "encode_sparse_array", encode_sparse_array)
}

fn with_one_argument<'a>(call: &'a Call<'a>) -> Result<&'a Call<'a>> {
    if call.values.len() == 1 { Ok(call) } else { Err(call.bad_argument(0, "expected 1 argument")) }
}

/// Defines a Lua function that updates a setting for each argument given, and returns the current
/// values.
fn setting<R: IntoLuaMulti + 'static>(
    library: &Library,
    name: &'static str,
    change: fn(&Call, &mut Settings) -> Result<R>,
) -> Result<()> {
    library.define(name, move |call| {
        let mut settings = call.run.json.get();
        change(call, &mut settings).inspect(|_| call.run.json.set(settings))
    })
}

fn encode_invalid_numbers(call: &Call, settings: &mut Settings) -> Result<Value> {
    if let Some(value) = call.given(0) {
        settings.encode_invalid_as_null = matches!(value, Value::String(text) if *text == "null");
    }
    if settings.encode_invalid_as_null {
        return call.new_string(b"null");
    }
    switch(call, &mut settings.encode_invalid).map(Value::Boolean)
}

fn encode_sparse_array(call: &Call, settings: &mut Settings) -> Result<(bool, usize, usize)> {
    Ok((
        switch(call, &mut settings.sparse_as_object)?,
        integer(call, 1, &mut settings.sparse_ratio, 0..=INTEGER_MAX)?,
        integer(call, 2, &mut settings.sparse_safe, 0..=INTEGER_MAX)?,
    ))
}

fn integer(
    call: &Call,
    index: usize,
    setting: &mut usize,
    range: RangeInclusive<usize>,
) -> Result<usize> {
    let value = usize::try_from(call.integer_or(index, *setting as i64)?).ok();
    *setting = value.filter(|value| range.contains(value)).ok_or_else(|| {
        call.bad_argument(
            index,
            &format!("expected integer between {} and {}", range.start(), range.end()),
        )
    })?;
    Ok(*setting)
}

fn switch(call: &Call, setting: &mut bool) -> Result<bool> {
    *setting = match call.given(0) {
        None => *setting,
        Some(Value::Boolean(on)) => *on,
        Some(_) => match call.string(0)?.to_string_lossy().as_str() {
            "on" => true,
            "off" => false,
            other => return Err(call.bad_argument(0, &format!("invalid option '{other}'"))),
        },
    };
    Ok(*setting)
}
