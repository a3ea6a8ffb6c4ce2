//! The `struct` library, which packs and unpacks binary records according to a format string.
//! Native types have their x86-64 sizes on every platform.

use mlua::{Error, MultiValue, Result, Value};

use super::native::{Call, Library, as_number, push_result};
use super::run::STEPS_PER_VALUE;

const INTEGER_BYTES_MAX: usize = 32;

pub(super) fn install(library: &Library) -> Result<()> {
    library.define("pack", pack)?;
    library.define("unpack", unpack)?;
    library.define("size", size)
}

#[derive(Clone, Copy, PartialEq)]
enum Kind {
    Signed,
    Unsigned,
    Float,
    Padding,
    /// `c`: a fixed-length string. When packing, a size of 0 means the whole string. When
    /// unpacking, it means that the previous value gives the length.
    Characters,
    /// `s`: a zero-terminated string.
    Terminated,
}

struct Field {
    kind: Kind,
    size: usize,
    alignment: usize,
    big_endian: bool,
}

impl Field {
    fn encode(&self, number: f64) -> Vec<u8> {
        let bits = match (self.kind, self.size) {
            (Kind::Float, 4) => (number as f32).to_bits().into(),
            (Kind::Float, _) => number.to_bits(),
            _ => number as i128 as u64,
        };
        let mut bytes = bits.to_le_bytes().to_vec();
        bytes.resize(self.size, 0);
        if self.big_endian {
            bytes.reverse();
        }
        bytes
    }

    fn decode(&self, bytes: &[u8]) -> f64 {
        let push = |bits: u64, &byte: &u8| bits << 8 | u64::from(byte);
        let bits =
            if self.big_endian { bytes.iter().fold(0, push) } else { bytes.iter().rfold(0, push) };
        match (self.kind, self.size) {
            (Kind::Float, 4) => f32::from_bits(bits as u32).into(),
            (Kind::Float, _) => f64::from_bits(bits),
            (Kind::Signed, size) => {
                let unused = 64 - 8 * size.clamp(1, 8);
                ((bits << unused) as i64 >> unused) as f64
            }
            _ => bits as f64,
        }
    }
}

/// Parses the format, which is the first argument.
fn fields(call: &Call) -> Result<Vec<Field>> {
    let format = call.string(0)?;
    let mut format = &*format.as_bytes();
    call.run.spend(format.len() * STEPS_PER_VALUE)?;
    call.run.check_buffer(format.len() * size_of::<Field>())?;
    let mut fields = Vec::new();
    let mut big_endian = false;
    let mut alignment_max = 1;
    while let Some(&letter) = format.split_off_first() {
        match letter {
            b' ' => {}
            b'<' | b'>' => big_endian = letter == b'>',
            b'!' => match take_size(&mut format, 8)? {
                size if size.is_power_of_two() => alignment_max = size,
                size => {
                    return Err(Error::runtime(format!("alignment {size} is not a power of 2")));
                }
            },
            _ => {
                let (kind, size) = take_type(call, letter, &mut format)?;
                let alignment =
                    if kind == Kind::Characters { 1 } else { size.clamp(1, alignment_max) };
                fields.push(Field { kind, size, alignment, big_endian });
            }
        }
    }
    Ok(fields)
}

fn take_type(call: &Call, letter: u8, format: &mut &[u8]) -> Result<(Kind, usize)> {
    let integer = if letter.is_ascii_lowercase() { Kind::Signed } else { Kind::Unsigned };
    Ok(match letter {
        b'b' | b'B' => (integer, 1),
        b'h' | b'H' => (integer, 2),
        b'l' | b'L' | b'T' => (integer, 8),
        b'i' | b'I' => match take_size(format, 4)? {
            size @ ..=INTEGER_BYTES_MAX => (integer, size),
            size => {
                return Err(Error::runtime(format!(
                    "integral size {size} is larger than limit of {INTEGER_BYTES_MAX}"
                )));
            }
        },
        b'f' => (Kind::Float, 4),
        b'd' => (Kind::Float, 8),
        b'x' => (Kind::Padding, 1),
        b'c' => (Kind::Characters, take_size(format, 1)?),
        b's' => (Kind::Terminated, 0),
        _ => {
            return Err(
                call.bad_argument(0, &format!("invalid format option '{}'", char::from(letter)))
            );
        }
    })
}

fn take_size(format: &mut &[u8], default: usize) -> Result<usize> {
    let digits;
    (digits, *format) =
        format.split_at(format.iter().take_while(|byte| byte.is_ascii_digit()).count());
    if digits.is_empty() {
        return Ok(default);
    }
    let size = String::from_utf8_lossy(digits).parse::<i32>();
    size.map(|size| size as usize).map_err(|_| Error::runtime("integral size overflow"))
}

fn pack(call: &Call) -> Result<Value> {
    let mut out = Vec::new();
    let mut index = 0;
    for field in fields(call)? {
        out.resize(out.len().next_multiple_of(field.alignment), 0);
        index += usize::from(field.kind != Kind::Padding);
        match field.kind {
            Kind::Padding => out.push(0),
            Kind::Characters | Kind::Terminated => {
                let text = call.string(index)?;
                let text = text.as_bytes();
                let wanted = text.get(..if field.size == 0 { text.len() } else { field.size });
                call.run.append(
                    &mut out,
                    wanted.ok_or_else(|| call.bad_argument(index, "string too short"))?,
                )?;
                out.extend((field.kind == Kind::Terminated).then_some(0));
            }
            _ => out.extend(field.encode(call.number(index)?)),
        }
    }
    call.new_string(&out)
}

/// Returns the unpacked values, followed by the position of the first unread byte.
fn unpack(call: &Call) -> Result<MultiValue> {
    let data = call.string(1)?;
    let data = data.as_bytes();
    let offset = usize::try_from(call.integer_or(2, 1)?.saturating_sub(1));
    let mut at = offset.map_err(|_| call.bad_argument(2, "offset must be 1 or greater"))?;
    let too_short = || call.bad_argument(1, "data string too short");
    let mut results = MultiValue::new();
    for field in fields(call)? {
        at = at.next_multiple_of(field.alignment);
        let rest = data.get(at..).ok_or_else(too_short)?;
        let bytes = rest.get(..size_in(&field, rest, &mut results)?).ok_or_else(too_short)?;
        at += bytes.len() + usize::from(field.kind == Kind::Terminated);
        match field.kind {
            Kind::Padding => {}
            Kind::Characters | Kind::Terminated => {
                push_result(&mut results, call.new_string(bytes)?)?
            }
            _ => push_result(&mut results, Value::Number(field.decode(bytes)))?,
        }
    }
    results.push_back(Value::Number((at + 1) as f64));
    Ok(results)
}

fn size_in(field: &Field, data: &[u8], results: &mut MultiValue) -> Result<usize> {
    match (field.kind, field.size) {
        (Kind::Terminated, _) => {
            memchr::memchr(0, data).ok_or_else(|| Error::runtime("unfinished string in data"))
        }
        (Kind::Characters, 0) => match results.pop_back().as_ref().and_then(as_number) {
            Some(size) => Ok(size as usize),
            None => Err(Error::runtime("format 'c0' needs a previous size")),
        },
        (_, size) => Ok(size),
    }
}

fn size(call: &Call) -> Result<usize> {
    fields(call)?.iter().try_fold(0_usize, |total, field| match (field.kind, field.size) {
        (Kind::Terminated, _) => Err(call.bad_argument(0, "option 's' has no fixed size")),
        (Kind::Characters, 0) => Err(call.bad_argument(0, "option 'c0' has no fixed size")),
        (_, size) => Ok(total.next_multiple_of(field.alignment) + size),
    })
}
