//! The compact encoding of rows, commands and queries.
//!
//! A number below 248 is encoded as one byte. Any other number is encoded as the byte `247 + n`,
//! followed by `n` big-endian bytes. Encoded numbers sort like their values, so they also serve as
//! keys. Strings and lists start with their length.

use quorate_contracts::Malformed;
use smol_str::SmolStr;

pub(crate) type Decoded<T> = Result<T, Malformed>;

const ONE_BYTE_MAX: u8 = 247;

pub(crate) trait Field: Sized {
    fn put(&self, out: &mut Vec<u8>);
    fn get(input: &mut &[u8]) -> Decoded<Self>;

    fn encoded(&self) -> Vec<u8> {
        let mut out = Vec::with_capacity(128);
        self.put(&mut out);
        out
    }

    fn decoded(mut input: &[u8]) -> Decoded<Self> {
        let value = Self::get(&mut input)?;
        if input.is_empty() { Ok(value) } else { Err(Malformed("bytes left over")) }
    }
}

fn take<'a>(input: &mut &'a [u8], bytes: usize) -> Decoded<&'a [u8]> {
    input.split_off(..bytes).ok_or(Malformed("ends early"))
}

pub(crate) fn put_bytes(bytes: &[u8], out: &mut Vec<u8>) {
    bytes.len().put(out);
    out.extend_from_slice(bytes);
}

pub(crate) fn get_bytes<'a>(input: &mut &'a [u8]) -> Decoded<&'a [u8]> {
    let length = usize::get(input)?;
    take(input, length)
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

impl Field for u64 {
    #[inline]
    fn put(&self, out: &mut Vec<u8>) {
        if *self <= ONE_BYTE_MAX.into() {
            return out.push(*self as u8);
        }
        // Copying a fixed number of bytes is faster than calling `memcpy`.
        let ((buffer, length), start) = (encode_number(*self), out.len());
        out.extend_from_slice(&buffer);
        out.truncate(start + length);
    }

    #[inline]
    fn get(input: &mut &[u8]) -> Decoded<Self> {
        let first = take(input, 1)?[0];
        if first <= ONE_BYTE_MAX {
            return Ok(first.into());
        }
        let bytes = take(input, (first - ONE_BYTE_MAX).into())?;
        Ok(bytes.iter().fold(0, |number, &byte| number << 8 | u64::from(byte)))
    }
}

macro_rules! numbers {
    ($($type:ty: $convert:expr),*) => {$(
        impl Field for $type {
            fn put(&self, out: &mut Vec<u8>) {
                (*self as u64).put(out);
            }

            fn get(input: &mut &[u8]) -> Decoded<Self> {
                u64::get(input).map($convert)?.ok_or(Malformed("a number is out of range"))
            }
        }
    )*};
}
numbers!(u8: narrow, u16: narrow, u32: narrow, usize: narrow);
numbers!(i64: |bits| Some(bits.cast_signed()), bool: |bit| (bit < 2).then_some(bit == 1));

fn narrow<T: TryFrom<u64>>(number: u64) -> Option<T> {
    number.try_into().ok()
}

impl Field for () {
    fn put(&self, _: &mut Vec<u8>) {}

    fn get(_: &mut &[u8]) -> Decoded<Self> {
        Ok(())
    }
}

impl Field for String {
    fn put(&self, out: &mut Vec<u8>) {
        put_bytes(self.as_bytes(), out);
    }

    fn get(input: &mut &[u8]) -> Decoded<Self> {
        get_text(input).map(str::to_owned)
    }
}

impl Field for SmolStr {
    fn put(&self, out: &mut Vec<u8>) {
        put_bytes(self.as_bytes(), out);
    }

    fn get(input: &mut &[u8]) -> Decoded<Self> {
        get_text(input).map(Self::new)
    }
}

fn get_text<'a>(input: &mut &'a [u8]) -> Decoded<&'a str> {
    str::from_utf8(get_bytes(input)?).map_err(|_| Malformed("text is not UTF-8"))
}

impl<T: Field> Field for Vec<T> {
    fn put(&self, out: &mut Vec<u8>) {
        self.len().put(out);
        self.iter().for_each(|item| item.put(out));
    }

    /// The list grows as items are decoded, so a corrupt length cannot cause a large allocation.
    fn get(input: &mut &[u8]) -> Decoded<Self> {
        (0..usize::get(input)?).map(|_| T::get(input)).collect()
    }
}

impl<T: Field> Field for Option<T> {
    fn put(&self, out: &mut Vec<u8>) {
        self.is_some().put(out);
        self.iter().for_each(|value| value.put(out));
    }

    fn get(input: &mut &[u8]) -> Decoded<Self> {
        bool::get(input)?.then(|| T::get(input)).transpose()
    }
}

impl<T: Field, E: Field> Field for Result<T, E> {
    fn put(&self, out: &mut Vec<u8>) {
        self.is_ok().put(out);
        match self {
            Ok(value) => value.put(out),
            Err(error) => error.put(out),
        }
    }

    fn get(input: &mut &[u8]) -> Decoded<Self> {
        Ok(if bool::get(input)? { Ok(T::get(input)?) } else { Err(E::get(input)?) })
    }
}

impl<T: Field> Field for Box<T> {
    fn put(&self, out: &mut Vec<u8>) {
        T::put(self, out);
    }

    fn get(input: &mut &[u8]) -> Decoded<Self> {
        T::get(input).map(Self::new)
    }
}

impl<A: Field, B: Field> Field for (A, B) {
    fn put(&self, out: &mut Vec<u8>) {
        self.0.put(out);
        self.1.put(out);
    }

    fn get(input: &mut &[u8]) -> Decoded<Self> {
        Ok((A::get(input)?, B::get(input)?))
    }
}

/// Encodes a struct as its fields, in the given order.
macro_rules! fields {
    ($type:ty: $($field:tt),+) => {
        impl $crate::codec::Field for $type {
            fn put(&self, out: &mut Vec<u8>) {
                $($crate::codec::Field::put(&self.$field, out);)+
            }

            fn get(input: &mut &[u8]) -> $crate::codec::Decoded<Self> {
                Ok(Self { $($field: $crate::codec::Field::get(input)?),+ })
            }
        }
    };
}

/// Encodes an enum as the number of its variant, followed by the variant's fields.
macro_rules! variants {
    ($type:ty: $($number:literal $name:ident $(($only:ident))? $({ $($field:ident),+ })?,)+) => {
        impl $crate::codec::Field for $type {
            fn put(&self, out: &mut Vec<u8>) {
                match self {$(
                    Self::$name $(($only))? $({ $($field),+ })? => {
                        out.push($number);
                        $($crate::codec::Field::put($only, out);)?
                        $($($crate::codec::Field::put($field, out);)+)?
                    }
                )+}
            }

            fn get(input: &mut &[u8]) -> $crate::codec::Decoded<Self> {
                match <u8 as $crate::codec::Field>::get(input)? {
                    $($number => {
                        $(let $only = $crate::codec::Field::get(input)?;)?
                        $($(let $field = $crate::codec::Field::get(input)?;)+)?
                        Ok(Self::$name $(($only))? $({ $($field),+ })?)
                    })+
                    _ => Err(quorate_contracts::Malformed(concat!("unknown ", stringify!($type)))),
                }
            }
        }
    };
}

pub(crate) use {fields, variants};
