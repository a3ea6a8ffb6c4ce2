//! The compact encoding of rows and commands.
//!
//! A number below 248 is encoded as one byte. Any other number is encoded as the byte `247 + n`,
//! followed by `n` big-endian bytes. Encoded numbers sort like their values, so they also serve as
//! keys. Strings and lists start with their length.

use quorate_contracts::{Encoding, Malformed, WireFormat, WireReader, WireWriter};
use smol_str::SmolStr;

const ONE_BYTE_MAX: u8 = 247;

/// The encoding in which numbers of every width, counts and lengths sort like their values.
pub(crate) enum Ordered {}

/// Encodes a key or a part of one.
pub(crate) fn encoded(value: &impl WireFormat<Ordered>) -> Vec<u8> {
    value.encoded()
}

/// Encodes a number. Returns a buffer, and the length of the encoding at its start.
#[inline]
pub(crate) fn encode_number(number: u64) -> ([u8; 9], usize) {
    if number <= ONE_BYTE_MAX.into() {
        return ([number as u8; 9], 1);
    }
    let zero_bytes = number.leading_zeros() / 8;
    let mut buffer = [ONE_BYTE_MAX + (8 - zero_bytes) as u8; 9];
    buffer[1..].copy_from_slice(&(number << (8 * zero_bytes)).to_be_bytes());
    (buffer, 9 - zero_bytes as usize)
}

impl Encoding for Ordered {
    #[inline]
    fn write_number(number: u64, out: &mut WireWriter) {
        if number <= ONE_BYTE_MAX.into() {
            return out.u8(number as u8);
        }
        // Copying a fixed number of bytes is faster than calling `memcpy`.
        let (buffer, length) = encode_number(number);
        let start = out.len();
        out.raw(&buffer);
        out.truncate(start + length);
    }

    #[inline]
    fn read_number(input: &mut WireReader<'_>) -> Result<u64, Malformed> {
        let first = input.u8()?;
        if first <= ONE_BYTE_MAX {
            return Ok(first.into());
        }
        let bytes = input.take((first - ONE_BYTE_MAX).into())?;
        Ok(bytes.iter().fold(0, |number, &byte| number << 8 | u64::from(byte)))
    }

    fn write_count(count: usize, out: &mut WireWriter) {
        Self::write_number(count as u64, out);
    }

    fn read_count(input: &mut WireReader<'_>) -> Result<usize, Malformed> {
        read_narrow(input)
    }

    fn write_length(length: usize, out: &mut WireWriter) {
        Self::write_count(length, out);
    }

    fn read_bytes<'a>(input: &mut WireReader<'a>) -> Result<&'a [u8], Malformed> {
        read_narrow(input).and_then(|length| input.take(length))
    }

    fn read_tag(input: &mut WireReader<'_>) -> Result<u8, Malformed> {
        read_narrow(input)
    }
}

fn read_narrow<T: TryFrom<u64>>(input: &mut WireReader<'_>) -> Result<T, Malformed> {
    Ordered::read_number(input)?.try_into().map_err(|_| Malformed("a number is out of range"))
}

macro_rules! numbers {
    ($($type:ty),*) => {$(
        impl WireFormat<Ordered> for $type {
            fn encode(&self, out: &mut WireWriter) {
                Ordered::write_number(*self as u64, out);
            }

            fn decode(input: &mut WireReader<'_>) -> Result<Self, Malformed> {
                read_narrow(input)
            }
        }
    )*};
}
numbers!(u8, u16, u32, usize);

impl WireFormat<Ordered> for SmolStr {
    fn encode(&self, out: &mut WireWriter) {
        Ordered::write_bytes(self.as_bytes(), out);
    }

    fn decode(input: &mut WireReader<'_>) -> Result<Self, Malformed> {
        Ordered::read_text(input).map(Self::new)
    }
}
