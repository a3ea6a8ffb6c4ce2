//! A compact binary encoding. Numbers are LEB128, sequences start with their length, and enums start with a tag.

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;
use quorate_contracts::{Incarnation, NodeId, WireFormat};
pub use quorate_contracts::{Malformed, WireReader};
use quorate_views::{Epoch, Member, View};

/// A value with a binary encoding.
pub trait Codec: Sized {
    /// Appends the value.
    fn put(&self, out: &mut Vec<u8>);

    /// Reads one value.
    fn get(input: &mut WireReader<'_>) -> Result<Self, Malformed>;

    /// Encodes the value into a new buffer.
    fn encoded(&self) -> Vec<u8> {
        let mut out = Vec::new();
        self.put(&mut out);
        out
    }

    /// Decodes a value that must span all of `bytes`.
    fn parse(bytes: &[u8]) -> Result<Self, Malformed> {
        let mut input = WireReader::from_slice(bytes);
        let value = Self::get(&mut input)?;
        if input.is_empty() { Ok(value) } else { Err(Malformed("bytes left over")) }
    }
}

/// Implements [`Codec`] for a struct from a list of its fields, or for an enum from a list of its
/// tags and variants. The list determines the binary format.
#[macro_export]
macro_rules! codec {
    (struct $name:ident { $($field:tt),* $(,)? }) => {
        impl $crate::codec::Codec for $name {
            fn put(&self, out: &mut Vec<u8>) {
                $($crate::codec::Codec::put(&self.$field, out);)*
            }

            fn get(input: &mut $crate::codec::WireReader<'_>) -> Result<Self, $crate::codec::Malformed> {
                Ok(Self { $($field: $crate::codec::Codec::get(input)?),* })
            }
        }
    };
    (enum $name:ident { $($tag:literal => $variant:ident $({ $($field:ident),* })? $(($($item:ident),*))?),* $(,)? }) => {
        impl $crate::codec::Codec for $name {
            fn put(&self, out: &mut Vec<u8>) {
                match self {
                    $(Self::$variant $({ $($field),* })? $(($($item),*))? => {
                        out.push($tag);
                        $($($crate::codec::Codec::put($field, out);)*)?
                        $($($crate::codec::Codec::put($item, out);)*)?
                    })*
                }
            }

            fn get(input: &mut $crate::codec::WireReader<'_>) -> Result<Self, $crate::codec::Malformed> {
                match input.u8()? {
                    $($tag => {
                        $($(let $field = $crate::codec::Codec::get(input)?;)*)?
                        $($(let $item = $crate::codec::Codec::get(input)?;)*)?
                        Ok(Self::$variant $({ $($field),* })? $(($($item),*))?)
                    })*
                    _ => Err($crate::codec::Malformed(concat!("unknown tag of ", stringify!($name)))),
                }
            }
        }
    };
}

/// Implements [`Codec`] for each listed type, given one expression that encodes it and one that
/// decodes it.
macro_rules! primitives {
    ($($name:ty: |$value:ident, $out:ident| $put:expr, |$input:ident| $get:expr;)*) => {$(
        impl Codec for $name {
            #[inline]
            fn put(&self, $out: &mut Vec<u8>) {
                let $value = self;
                $put
            }

            #[inline]
            fn get($input: &mut WireReader<'_>) -> Result<Self, Malformed> {
                $get
            }
        }
    )*};
}

primitives! {
    u64: |value, out| put_number(*value, out), |input| get_number(input);
    u16: |value, out| out.extend(value.to_be_bytes()), |input| input.array().map(Self::from_be_bytes);
    bool: |value, out| out.push((*value).into()), |input| input.bool();
    [u8; 32]: |value, out| out.extend(value), |input| input.array();
    Bytes: |value, out| put_bytes((value, &[]), out), |input| input.shared();
    String: |value, out| put_bytes((value.as_bytes(), &[]), out), |input| input.str().map(Self::from);
    VecDeque<u8>: |value, out| put_bytes(value.as_slices(), out), |input| Ok(Vec::from(input.bytes()?).into());
    Member: |value, out| out.extend(value.to_bytes()), |input| Self::decode(input);
    View: |value, out| out.extend(value.to_bytes()), |input| Self::decode(input);
}

codec!(struct NodeId { 0 });
codec!(struct Incarnation { 0 });
codec!(struct Epoch { 0 });

#[inline]
fn put_number(mut number: u64, out: &mut Vec<u8>) {
    while number >= 0x80 {
        out.push(number as u8 | 0x80);
        number >>= 7;
    }
    out.push(number as u8);
}

#[inline]
fn get_number(input: &mut WireReader<'_>) -> Result<u64, Malformed> {
    let mut number = 0;
    for shift in (0..64).step_by(7) {
        let byte = input.u8()?;
        number |= u64::from(byte & 0x7f) << shift;
        if byte < 0x80 {
            return Ok(number);
        }
    }
    Err(Malformed("a number is too long"))
}

#[inline]
fn put_bytes((front, back): (&[u8], &[u8]), out: &mut Vec<u8>) {
    out.extend(((front.len() + back.len()) as u32).to_be_bytes());
    out.extend_from_slice(front);
    out.extend_from_slice(back);
}

impl<T: Codec> Codec for Option<T> {
    fn put(&self, out: &mut Vec<u8>) {
        self.is_some().put(out);
        self.iter().for_each(|value| value.put(out));
    }

    fn get(input: &mut WireReader<'_>) -> Result<Self, Malformed> {
        input.bool()?.then(|| T::get(input)).transpose()
    }
}

impl<T: Codec> Codec for Box<T> {
    fn put(&self, out: &mut Vec<u8>) {
        T::put(self, out);
    }

    fn get(input: &mut WireReader<'_>) -> Result<Self, Malformed> {
        T::get(input).map(Self::new)
    }
}

impl<A: Codec, B: Codec> Codec for (A, B) {
    fn put(&self, out: &mut Vec<u8>) {
        self.0.put(out);
        self.1.put(out);
    }

    fn get(input: &mut WireReader<'_>) -> Result<Self, Malformed> {
        Ok((A::get(input)?, B::get(input)?))
    }
}

/// The vector grows as items are decoded, so a bogus length cannot cause a large allocation.
impl<T: Codec> Codec for Vec<T> {
    fn put(&self, out: &mut Vec<u8>) {
        put_number(self.len() as u64, out);
        self.iter().for_each(|item| item.put(out));
    }

    fn get(input: &mut WireReader<'_>) -> Result<Self, Malformed> {
        (0..get_number(input)?).map(|_| T::get(input)).collect()
    }
}

impl<K: Codec + Ord, V: Codec> Codec for BTreeMap<K, V> {
    fn put(&self, out: &mut Vec<u8>) {
        put_number(self.len() as u64, out);
        for (key, value) in self {
            key.put(out);
            value.put(out);
        }
    }

    fn get(input: &mut WireReader<'_>) -> Result<Self, Malformed> {
        (0..get_number(input)?).map(|_| <(K, V)>::get(input)).collect()
    }
}
