//! The `cmsgpack` library. As in Redis, it does not support MessagePack's binary and extension
//! types.

use mlua::{Error, MultiValue, Result, Table, Value};

use super::native::{Call, Library, as_integer, as_number, push_result};
use super::run::STEPS_PER_VALUE;
use super::tables;

/// Tables nested deeper than this are packed as nil, which also breaks cycles.
const PACK_DEPTH_MAX: usize = 16;
const DETERMINISTIC_UNPACK_DEPTH_MAX: usize = 256;

pub(super) fn install(library: &Library) -> Result<()> {
    library.define("pack", pack)?;
    library.define("unpack", |call| unpack(call, 0, 0))?;
    library.define("unpack_one", |call| unpack(call, 1, call.integer_or(1, 0)?))?;
    library.define("unpack_limit", |call| unpack(call, call.integer(1)?, call.integer_or(2, 0)?))
}

fn pack(call: &Call) -> Result<Value> {
    if call.values.is_empty() {
        return Err(call.bad_argument(0, "MessagePack pack needs input."));
    }
    let mut packer = Packer { call, out: Vec::new() };
    call.values.iter().try_for_each(|value| packer.value(value, 0))?;
    call.new_string(&packer.out)
}

/// Unpacks values from the input. If there is no limit or offset, returns all values. Otherwise,
/// returns the next offset (-1 at the end of the input) followed by the values.
fn unpack(call: &Call, limit: i64, offset: i64) -> Result<MultiValue> {
    let data = call.string(0)?;
    let data = data.as_bytes();
    if limit < 0 || offset < 0 {
        return Err(Error::runtime(format!(
            "Invalid request to unpack with offset of {offset} and limit of {limit}."
        )));
    }
    let rest = data.get(offset as usize..).ok_or_else(|| {
        Error::runtime(format!("Start offset {offset} greater than input length {}.", data.len()))
    })?;
    let mut unpacker = Unpacker { call, rest };
    let mut results = MultiValue::new();
    let all = limit == 0 && offset == 0;
    while !unpacker.rest.is_empty() && (all || results.len() < limit as usize) {
        push_result(&mut results, unpacker.value(0)?)?;
    }
    match unpacker.rest.len() {
        _ if all => {}
        0 => results.push_front(Value::Number(-1.0)),
        left => results.push_front(Value::Number((data.len() - left) as f64)),
    }
    Ok(results)
}

struct Packer<'a> {
    call: &'a Call<'a>,
    out: Vec<u8>,
}

impl Packer<'_> {
    fn value(&mut self, value: &Value, depth: usize) -> Result<()> {
        self.call.run.spend(STEPS_PER_VALUE)?;
        match (value, as_number(value)) {
            (_, Some(number)) => self.number(number),
            (Value::Boolean(boolean), _) => self.out.push(0xc2 + u8::from(*boolean)),
            (Value::String(text), _) => self.string(&text.as_bytes())?,
            (Value::Table(table), _) if depth < PACK_DEPTH_MAX => self.table(table, depth + 1)?,
            _ => self.out.push(0xc0),
        }
        self.call.run.check_buffer(self.out.len())
    }

    fn number(&mut self, number: f64) {
        match as_integer(number) {
            Some(small @ -32..128) => self.out.push(small as u8),
            Some(positive @ 0..) => self.narrowest(0xcc, positive as u64, positive as u64),
            Some(negative) => self.narrowest(0xd0, negative as u64, (!negative as u64) << 1),
            None if f64::from(number as f32) == number => {
                self.put(0xca, (number as f32).to_bits().into(), 4)
            }
            None => self.put(0xcb, number.to_bits(), 8),
        }
    }

    fn string(&mut self, text: &[u8]) -> Result<()> {
        match text.len() as u64 {
            short @ ..32 => self.out.push(0xa0 | short as u8),
            length => self.narrowest(0xd9, length, length),
        }
        self.call.run.append(&mut self.out, text)
    }

    fn table(&mut self, table: &Table, depth: usize) -> Result<()> {
        let shape = tables::shape(self.call, table)?;
        if shape.last_index == Some(shape.entries) {
            self.count(0x90, 0xdc, shape.entries);
            return table.sequence_values().try_for_each(|element| self.value(&element?, depth));
        }
        self.count(0x80, 0xde, shape.entries);
        tables::for_each(self.call, table, &mut |key, value| {
            self.value(&key, depth)?;
            self.value(&value, depth)
        })
    }

    fn count(&mut self, short_tag: u8, long_tag: u8, count: usize) {
        match count {
            ..16 => self.out.push(short_tag | count as u8),
            16..0x1_0000 => self.put(long_tag, count as u64, 2),
            _ => self.put(long_tag + 1, count as u64, 4),
        }
    }

    /// Writes `bits` using the smallest width (1, 2, 4 or 8 bytes) that can hold `magnitude`. The
    /// four widths have consecutive tags, starting at `first_tag`.
    fn narrowest(&mut self, first_tag: u8, bits: u64, magnitude: u64) {
        let width = (magnitude.ilog2() / 8 + 1).next_power_of_two();
        self.put(first_tag + width.ilog2() as u8, bits, width as usize);
    }

    fn put(&mut self, tag: u8, bits: u64, width: usize) {
        self.out.push(tag);
        self.out.extend_from_slice(&bits.to_be_bytes()[8 - width..]);
    }
}

struct Unpacker<'a> {
    call: &'a Call<'a>,
    rest: &'a [u8],
}

impl<'a> Unpacker<'a> {
    fn value(&mut self, depth: usize) -> Result<Value> {
        self.call.run.spend(STEPS_PER_VALUE)?;
        if depth > self.call.run.depth_max(DETERMINISTIC_UNPACK_DEPTH_MAX) {
            return Err(Error::runtime("Too many nested tables in input."));
        }
        let tag = self.take(1)?[0];
        let length = self.length(tag)?;
        match tag {
            0xc0 => Ok(Value::Nil),
            0xc2 | 0xc3 => Ok(Value::Boolean(tag == 0xc3)),
            0xa0..=0xbf | 0xd9..=0xdb => self.call.new_string(self.take(length as usize)?),
            0x90..=0x9f | 0xdc | 0xdd => self.table(length, false, depth + 1),
            0x80..=0x8f | 0xde | 0xdf => self.table(length, true, depth + 1),
            _ => self.number(tag).map(Value::Number),
        }
    }

    /// Reads the length of a string, array or map. Returns 0 for other types.
    fn length(&mut self, tag: u8) -> Result<u64> {
        match tag {
            0x80..=0x9f => Ok(u64::from(tag & 0x0f)),
            0xa0..=0xbf => Ok(u64::from(tag & 0x1f)),
            0xd9 => self.bits(1),
            0xda | 0xdc | 0xde => self.bits(2),
            0xdb | 0xdd | 0xdf => self.bits(4),
            _ => Ok(0),
        }
    }

    fn number(&mut self, tag: u8) -> Result<f64> {
        Ok(match tag {
            ..=0x7f | 0xe0.. => (tag as i8).into(),
            0xca => f32::from_bits(self.bits(4)? as u32).into(),
            0xcb => f64::from_bits(self.bits(8)?),
            0xcc..=0xcf => self.bits(1 << (tag - 0xcc))? as f64,
            0xd0 => (self.bits(1)? as i8).into(),
            0xd1 => (self.bits(2)? as i16).into(),
            0xd2 => (self.bits(4)? as i32).into(),
            0xd3 => self.bits(8)? as i64 as f64,
            _ => return Err(bad_format()),
        })
    }

    fn table(&mut self, count: u64, has_keys: bool, depth: usize) -> Result<Value> {
        let table = self.call.lua.create_table()?;
        for index in 1..=count {
            let key = if has_keys { self.value(depth)? } else { Value::Number(index as f64) };
            if key.is_nil() || as_number(&key).is_some_and(f64::is_nan) {
                return Err(bad_format());
            }
            table.raw_set(key, self.value(depth)?)?;
        }
        Ok(Value::Table(table))
    }

    fn bits(&mut self, width: usize) -> Result<u64> {
        Ok(self.take(width)?.iter().fold(0, |bits, &byte| bits << 8 | u64::from(byte)))
    }

    fn take(&mut self, length: usize) -> Result<&'a [u8]> {
        self.rest.split_off(..length).ok_or_else(|| Error::runtime("Missing bytes in input."))
    }
}

fn bad_format() -> Error {
    Error::runtime("Bad data format in input.")
}
