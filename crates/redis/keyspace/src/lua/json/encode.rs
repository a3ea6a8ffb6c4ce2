//! Implements `cjson.encode`. Strings are treated as raw bytes and need not be valid UTF-8.

use mlua::{Error, Result, Table, Value};

use super::{Settings, depth_max};
use crate::lua::native::{Call, as_number, type_name};
use crate::lua::run::STEPS_PER_VALUE;
use crate::lua::tables::{self, Shape};
use crate::number::format_general;

pub(super) fn encode(call: &Call) -> Result<Value> {
    let mut encoder = Encoder { call, settings: call.run.json.get(), out: Vec::new() };
    encoder.value(&call.values[0], 0)?;
    call.new_string(&encoder.out)
}

struct Encoder<'a> {
    call: &'a Call<'a>,
    settings: Settings,
    out: Vec<u8>,
}

impl Encoder<'_> {
    fn value(&mut self, value: &Value, depth: usize) -> Result<()> {
        self.call.run.spend(STEPS_PER_VALUE)?;
        match (value, as_number(value)) {
            (_, Some(number)) => self.put(&self.number(number)?),
            (Value::String(text), _) => self.string(&text.as_bytes()),
            (Value::Boolean(boolean), _) => self.put(if *boolean { "true" } else { "false" }),
            (Value::Nil | Value::LightUserData(_), _) => self.put("null"),
            (Value::Table(table), _) => match self.array_length(table, depth + 1)? {
                0 => self.object(table, depth + 1),
                length => self.array(table, length, depth + 1),
            },
            _ => Err(refusal(type_name(value), "type not supported")),
        }
    }

    /// Returns the table's length as a JSON array, or 0 if the table must be encoded as an object.
    fn array_length(&self, table: &Table, depth: usize) -> Result<usize> {
        let Settings { sparse_ratio, sparse_safe, sparse_as_object, .. } = self.settings;
        if depth > self.settings.encode_depth_max.min(depth_max(self.call.run)) {
            return Err(Error::runtime(format!("Cannot serialise, excessive nesting ({depth})")));
        }
        let Shape { entries, last_index } = tables::shape(self.call, table)?;
        match last_index.unwrap_or(0) {
            length if sparse_ratio == 0 || length <= sparse_safe.max(entries * sparse_ratio) => {
                Ok(length)
            }
            _ if sparse_as_object => Ok(0),
            _ => Err(refusal("table", "excessively sparse array")),
        }
    }

    fn array(&mut self, table: &Table, length: usize, depth: usize) -> Result<()> {
        for index in 1..=length {
            self.out.push(if index == 1 { b'[' } else { b',' });
            self.value(&table.raw_get(index)?, depth)?;
        }
        self.put("]")
    }

    fn object(&mut self, table: &Table, depth: usize) -> Result<()> {
        self.out.push(b'{');
        tables::for_each(self.call, table, &mut |key, value| {
            self.key(&key)?;
            self.value(&value, depth)
        })?;
        self.put("}")
    }

    fn key(&mut self, key: &Value) -> Result<()> {
        if self.out.last() != Some(&b'{') {
            self.out.push(b',');
        }
        match (key, as_number(key)) {
            (Value::String(text), _) => self.string(&text.as_bytes())?,
            (_, Some(number)) => self.string(self.number(number)?.as_bytes())?,
            _ => return Err(refusal(type_name(key), "table key must be a number or string")),
        }
        self.put(":")
    }

    fn number(&self, number: f64) -> Result<String> {
        self.call.run.spend(4 * STEPS_PER_VALUE)?;
        match self.settings {
            Settings { precision, .. } if number.is_finite() => {
                Ok(format_general(number, precision))
            }
            Settings { encode_invalid_as_null: true, .. } => Ok("null".to_owned()),
            Settings { encode_invalid: true, .. } => Ok(number.to_string().to_lowercase()),
            _ => Err(refusal("number", "must not be NaN or Inf")),
        }
    }

    fn string(&mut self, text: &[u8]) -> Result<()> {
        self.call.run.spend_bytes(text.len())?;
        self.out.push(b'"');
        for &byte in text {
            match byte {
                b'"' | b'\\' | b'/' => self.out.extend([b'\\', byte]),
                0x08 => self.put("\\b")?,
                0x0c => self.put("\\f")?,
                b'\t' => self.put("\\t")?,
                b'\n' => self.put("\\n")?,
                b'\r' => self.put("\\r")?,
                _ if byte.is_ascii_control() => self.put(&format!("\\u{byte:04x}"))?,
                _ => self.out.push(byte),
            }
        }
        self.put("\"")
    }

    fn put(&mut self, text: &str) -> Result<()> {
        self.out.extend_from_slice(text.as_bytes());
        self.call.run.check_buffer(self.out.len())?;
        self.call.run.spend(text.len())
    }
}

fn refusal(kind: &str, reason: &str) -> Error {
    Error::runtime(format!("Cannot serialise {kind}: {reason}"))
}
