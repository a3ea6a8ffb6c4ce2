//! Field-by-field encoding of this crate's messages and log entries.

use bytes::Bytes;
use quorate_contracts::{Malformed, NodeId, WireReader, WireWriter};
use quorate_namespace::{ChunkId, Extent};

/// A local equivalent of `contracts::WireFormat`. Defining the trait here lets us implement it for
/// numbers, lists and id types from other crates.
pub(crate) trait Field: Sized {
    fn put(&self, out: &mut WireWriter);
    fn get(input: &mut WireReader<'_>) -> Result<Self, Malformed>;
}

/// Implements `Field`. A struct is encoded as the listed fields, and an enum as a tag followed by
/// the listed fields.
macro_rules! fields {
    (struct $type:ty { $($field:tt),* }) => {
        impl $crate::codec::Field for $type {
            fn put(&self, out: &mut quorate_contracts::WireWriter) {
                $($crate::codec::Field::put(&self.$field, out);)*
            }
            fn get(input: &mut quorate_contracts::WireReader<'_>) -> Result<Self, quorate_contracts::Malformed> {
                Ok(Self { $($field: $crate::codec::Field::get(input)?),* })
            }
        }
    };
    (enum $type:ty { $($tag:literal => $variant:ident { $($field:ident),* },)* }) => {
        impl $crate::codec::Field for $type {
            fn put(&self, out: &mut quorate_contracts::WireWriter) {
                match self {
                    $(Self::$variant { $($field),* } => {
                        out.u8($tag);
                        $($crate::codec::Field::put($field, out);)*
                    })*
                }
            }
            fn get(input: &mut quorate_contracts::WireReader<'_>) -> Result<Self, quorate_contracts::Malformed> {
                match input.u8()? {
                    $($tag => Ok(Self::$variant { $($field: $crate::codec::Field::get(input)?),* }),)*
                    _ => Err(quorate_contracts::Malformed("unknown tag")),
                }
            }
        }
    };
}
pub(crate) use fields;

macro_rules! primitives {
    ($($type:ident),*) => {$(
        impl Field for $type {
            fn put(&self, out: &mut WireWriter) {
                out.$type(*self);
            }
            fn get(input: &mut WireReader<'_>) -> Result<Self, Malformed> {
                input.$type()
            }
        }
    )*};
}

primitives!(bool, u8, u32, u64);
fields!(struct NodeId { 0 });
fields!(struct ChunkId { 0 });
fields!(struct Extent { chunk, offset, length });

impl Field for String {
    fn put(&self, out: &mut WireWriter) {
        out.bytes(self.as_bytes());
    }
    fn get(input: &mut WireReader<'_>) -> Result<Self, Malformed> {
        input.str().map(str::to_owned)
    }
}

impl Field for Bytes {
    fn put(&self, out: &mut WireWriter) {
        out.bytes(self);
    }
    fn get(input: &mut WireReader<'_>) -> Result<Self, Malformed> {
        input.shared()
    }
}

impl<T: Field> Field for Vec<T> {
    fn put(&self, out: &mut WireWriter) {
        out.u32(self.len() as u32);
        self.iter().for_each(|item| item.put(out));
    }
    fn get(input: &mut WireReader<'_>) -> Result<Self, Malformed> {
        (0..input.count(1)?).map(|_| T::get(input)).collect()
    }
}

impl<T: Field> Field for Option<T> {
    fn put(&self, out: &mut WireWriter) {
        out.bool(self.is_some());
        self.iter().for_each(|value| value.put(out));
    }
    fn get(input: &mut WireReader<'_>) -> Result<Self, Malformed> {
        input.bool()?.then(|| T::get(input)).transpose()
    }
}

impl<A: Field, B: Field> Field for (A, B) {
    fn put(&self, out: &mut WireWriter) {
        self.0.put(out);
        self.1.put(out);
    }
    fn get(input: &mut WireReader<'_>) -> Result<Self, Malformed> {
        Ok((A::get(input)?, B::get(input)?))
    }
}
