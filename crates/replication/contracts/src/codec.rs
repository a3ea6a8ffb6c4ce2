//! The trait for values with a binary format, and the macro that implements it.
//!
//! All formats are composed in the same way. A struct or a tuple is its fields in order. An enum is
//! a one-byte tag and the variant's fields. An option is a boolean and the value, if there is one.
//! A collection is a count and its items. Formats differ only in how they write numbers, counts and
//! lengths, which an [`Encoding`] defines.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::convert::Infallible;

use bytes::Bytes;

use crate::{
    ClusterId, Entry, EntryId, EntryKind, GroupId, Incarnation, LogIndex, Malformed, NodeId,
    Refusal, RequestId, SnapshotMeta, Term, WireReader, WireWriter,
};

/// A value with a binary format in the encoding `E`. Most types implement it for one encoding, with
/// [`wire_format!`](crate::wire_format). For a type that has several, such as `u64`, the caller
/// names one: `WireFormat::<Fixed>::encoded(&7u64)`.
pub trait WireFormat<E: Encoding = Fixed>: Sized {
    /// Appends the value.
    fn encode(&self, out: &mut WireWriter);
    /// Decodes a value, leaving any subsequent bytes in the reader.
    fn decode(input: &mut WireReader<'_>) -> Result<Self, Malformed>;

    /// Encodes the value into a new reference-counted buffer.
    fn to_bytes(&self) -> Bytes {
        let mut out = WireWriter::default();
        self.encode(&mut out);
        out.finish()
    }

    /// Encodes the value into a new vector.
    fn encoded(&self) -> Vec<u8> {
        let mut out = Vec::with_capacity(128);
        self.append_to(&mut out);
        out
    }

    /// Appends the value to a vector.
    fn append_to(&self, out: &mut Vec<u8>) {
        WireWriter::append(out, |out| self.encode(out));
    }

    /// Reads a buffer that holds exactly one value. Byte strings in the value share the buffer.
    fn from_bytes(bytes: &Bytes) -> Result<Self, Malformed> {
        WireReader::new(bytes).read_all(Self::decode)
    }

    /// Reads a slice that holds exactly one value.
    fn from_slice(bytes: &[u8]) -> Result<Self, Malformed> {
        WireReader::from_slice(bytes).read_all(Self::decode)
    }

    /// Appends the items of a vector. `u8` overrides this to copy them all at once.
    fn encode_items(items: &[Self], out: &mut WireWriter) {
        items.iter().for_each(|item| item.encode(out));
    }

    /// Decodes the items of a vector. The vector grows as items are decoded, so a false count
    /// cannot cause a large allocation.
    fn decode_items(count: usize, input: &mut WireReader<'_>) -> Result<Vec<Self>, Malformed> {
        (0..count).map(|_| Self::decode(input)).collect()
    }
}

/// Defines how a format writes its primitives. The provided methods are those of [`Fixed`].
pub trait Encoding {
    /// Writes a 64-bit number.
    #[inline]
    fn write_number(number: u64, out: &mut WireWriter) {
        out.u64(number);
    }
    /// Reads a 64-bit number.
    #[inline]
    fn read_number(input: &mut WireReader<'_>) -> Result<u64, Malformed> {
        input.u64()
    }
    /// Writes the number of items in a collection.
    #[inline]
    fn write_count(count: usize, out: &mut WireWriter) {
        out.u32(count as u32);
    }
    /// Reads the number of items in a collection.
    #[inline]
    fn read_count(input: &mut WireReader<'_>) -> Result<usize, Malformed> {
        input.count(1)
    }
    /// Writes the length of a text or a byte string.
    #[inline]
    fn write_length(length: usize, out: &mut WireWriter) {
        out.u32(u32::try_from(length).expect("a byte string is shorter than 4 GiB"));
    }
    /// Reads a text or a byte string: its length, then its bytes.
    #[inline]
    fn read_bytes<'a>(input: &mut WireReader<'a>) -> Result<&'a [u8], Malformed> {
        input.bytes()
    }
    /// Reads a boolean or an enum's tag. Every encoding writes them as one byte.
    #[inline]
    fn read_tag(input: &mut WireReader<'_>) -> Result<u8, Malformed> {
        input.u8()
    }

    /// Writes a byte string with its length.
    #[inline]
    fn write_bytes(bytes: &[u8], out: &mut WireWriter) {
        Self::write_length(bytes.len(), out);
        out.raw(bytes);
    }
    /// Reads a boolean, which must be 0 or 1.
    #[inline]
    fn read_bool(input: &mut WireReader<'_>) -> Result<bool, Malformed> {
        match Self::read_tag(input)? {
            0 => Ok(false),
            1 => Ok(true),
            _ => Err(Malformed("a truth value is 0 or 1")),
        }
    }
    /// Reads a byte string that must be UTF-8.
    #[inline]
    fn read_text<'a>(input: &mut WireReader<'a>) -> Result<&'a str, Malformed> {
        str::from_utf8(Self::read_bytes(input)?).map_err(|_| Malformed("text is not UTF-8"))
    }
}

/// The default encoding. Numbers are big-endian and have their type's width. Counts and lengths
/// take four bytes.
#[derive(Debug)]
pub enum Fixed {}

impl Encoding for Fixed {}

/// Implements [`WireFormat`] from a list of a struct's fields, or of an enum's tags and variants.
/// The list determines the binary format. Fields after a semicolon are not encoded, and are decoded
/// as their default. The encoding is [`Fixed`], unless another one is named first.
///
/// ```
/// use quorate_contracts::{Fixed, WireFormat, wire_format};
///
/// struct Point { x: u8, y: u8, is_selected: bool }
/// wire_format!(struct Point { x, y; is_selected });
///
/// enum Shape { Empty, Dot(Point), Circle { centre: Point, radius: u32 } }
/// wire_format!(Fixed: enum Shape { 1 => Empty, 2 => Dot(at), 3 => Circle { centre, radius } });
///
/// assert_eq!(Shape::Dot(Point { x: 8, y: 9, is_selected: true }).encoded(), [2, 8, 9]);
/// ```
#[macro_export]
macro_rules! wire_format {
    (struct $($rest:tt)*) => { $crate::wire_format!($crate::Fixed: struct $($rest)*); };
    (enum $($rest:tt)*) => { $crate::wire_format!($crate::Fixed: enum $($rest)*); };
    ($encoding:ty: struct $name:ident { $($field:tt),* $(,)? $(; $($skipped:ident),*)? }) => {
        impl $crate::WireFormat<$encoding> for $name {
            fn encode(&self, out: &mut $crate::WireWriter) {
                $($crate::WireFormat::<$encoding>::encode(&self.$field, out);)*
            }

            fn decode(input: &mut $crate::WireReader<'_>) -> ::core::result::Result<Self, $crate::Malformed> {
                Ok(Self {
                    $($field: $crate::WireFormat::<$encoding>::decode(input)?,)*
                    $($($skipped: Default::default(),)*)?
                })
            }
        }
    };
    ($encoding:ty: enum $name:ident $(<$parameter:ident>)? {
        $($tag:literal => $variant:ident $({ $($field:ident),* })? $(($($item:ident),*))?),* $(,)?
    }) => {
        impl<$($parameter: $crate::WireFormat<$encoding>)?> $crate::WireFormat<$encoding> for $name<$($parameter)?> {
            fn encode(&self, out: &mut $crate::WireWriter) {
                match self {
                    $(Self::$variant $({ $($field),* })? $(($($item),*))? => {
                        out.u8($tag);
                        $($($crate::WireFormat::<$encoding>::encode($field, out);)*)?
                        $($($crate::WireFormat::<$encoding>::encode($item, out);)*)?
                    })*
                }
            }

            fn decode(input: &mut $crate::WireReader<'_>) -> ::core::result::Result<Self, $crate::Malformed> {
                match <$encoding as $crate::Encoding>::read_tag(input)? {
                    $($tag => {
                        $($(let $field = $crate::WireFormat::<$encoding>::decode(input)?;)*)?
                        $($(let $item = $crate::WireFormat::<$encoding>::decode(input)?;)*)?
                        Ok(Self::$variant $({ $($field),* })? $(($($item),*))?)
                    })*
                    _ => Err($crate::Malformed(concat!("unknown ", stringify!($name)))),
                }
            }
        }
    };
}

wire_format!(struct NodeId { 0 });
wire_format!(struct GroupId { 0 });
wire_format!(struct ClusterId { 0 });
wire_format!(struct Incarnation { 0 });
wire_format!(struct RequestId { 0 });
wire_format!(struct LogIndex { 0 });
wire_format!(struct Term { 0 });
wire_format!(struct EntryId { index, term });
wire_format!(struct SnapshotMeta { last, membership });
wire_format!(enum Refusal {
    1 => NoLeader, 2 => Busy, 3 => TooLarge, 4 => Transferring, 5 => NoRoom, 6 => TooFewReplicas,
});

impl WireFormat for Entry {
    fn encode(&self, out: &mut WireWriter) {
        out.entry_id(self.id);
        out.u8(self.kind as u8);
        out.u32(self.checksum);
        out.bytes(&self.data);
    }

    fn decode(input: &mut WireReader<'_>) -> Result<Self, Malformed> {
        Ok(Self {
            id: input.entry_id()?,
            kind: EntryKind::from_u8(input.u8()?).ok_or(Malformed("unknown kind of entry"))?,
            checksum: input.u32()?,
            data: input.shared()?,
        })
    }

    /// Allocates once. Messages carry many entries, and each takes at least 25 bytes of the input.
    fn decode_items(count: usize, input: &mut WireReader<'_>) -> Result<Vec<Self>, Malformed> {
        let mut entries = Vec::with_capacity(count.min(input.remaining() / 25));
        for _ in 0..count {
            entries.push(Self::decode(input)?);
        }
        Ok(entries)
    }
}

impl WireFormat for u8 {
    fn encode(&self, out: &mut WireWriter) {
        out.u8(*self);
    }

    fn decode(input: &mut WireReader<'_>) -> Result<Self, Malformed> {
        input.u8()
    }

    fn encode_items(items: &[Self], out: &mut WireWriter) {
        out.raw(items);
    }

    fn decode_items(count: usize, input: &mut WireReader<'_>) -> Result<Vec<Self>, Malformed> {
        input.take(count).map(Vec::from)
    }
}

/// Implements [`WireFormat`] for each listed type, from one expression that encodes it and one that
/// decodes it.
macro_rules! formats {
    ($(impl[$($generics:tt)*] $encoding:ty: $type:ty {
        |$value:pat_param, $out:pat_param| $encode:expr, |$input:pat_param| $decode:expr $(,)?
    })*) => {$(
        impl<$($generics)*> WireFormat<$encoding> for $type {
            #[inline]
            fn encode(&self, $out: &mut WireWriter) {
                let $value = self;
                $encode
            }

            #[inline]
            fn decode($input: &mut WireReader<'_>) -> Result<Self, Malformed> {
                $decode
            }
        }
    )*};
}

formats! {
    // The message type of services that exchange no messages.
    impl[] Fixed: Infallible { |never, _| match *never {}, |_| Err(Malformed("this service says nothing")) }
    impl[] Fixed: u16 { |number, out| out.raw(&number.to_be_bytes()), |input| input.array().map(Self::from_be_bytes) }
    impl[] Fixed: u32 { |number, out| out.u32(*number), |input| input.u32() }
    impl[E: Encoding] E: u64 { |number, out| E::write_number(*number, out), |input| E::read_number(input) }
    impl[E: Encoding] E: i64 {
        |number, out| E::write_number(number.cast_unsigned(), out),
        |input| E::read_number(input).map(u64::cast_signed),
    }
    impl[E: Encoding] E: bool { |value, out| out.bool(*value), |input| E::read_bool(input) }
    impl[E: Encoding] E: () { |_, _| (), |_| Ok(()) }
    impl[E: Encoding, const N: usize] E: [u8; N] { |bytes, out| out.raw(bytes), |input| input.array() }
    impl[E: Encoding] E: Bytes {
        |bytes, out| E::write_bytes(bytes, out),
        |input| E::read_bytes(input).map(|bytes| input.share(bytes)),
    }
    impl[E: Encoding] E: String {
        |text, out| E::write_bytes(text.as_bytes(), out),
        |input| E::read_text(input).map(Self::from),
    }
    impl[E: Encoding] E: VecDeque<u8> {
        |bytes, out| {
            E::write_length(bytes.len(), out);
            out.raw(bytes.as_slices().0);
            out.raw(bytes.as_slices().1);
        },
        |input| Ok(Vec::from(E::read_bytes(input)?).into()),
    }
    impl[E: Encoding, T: WireFormat<E>] E: Box<T> {
        |value, out| T::encode(value, out),
        |input| T::decode(input).map(Self::new),
    }
    impl[E: Encoding, T: WireFormat<E>] E: Option<T> {
        |option, out| {
            out.bool(option.is_some());
            option.iter().for_each(|value| value.encode(out));
        },
        |input| E::read_bool(input)?.then(|| T::decode(input)).transpose(),
    }
    impl[E: Encoding, T: WireFormat<E>, F: WireFormat<E>] E: Result<T, F> {
        |result, out| {
            out.bool(result.is_ok());
            match result {
                Ok(value) => value.encode(out),
                Err(error) => error.encode(out),
            }
        },
        |input| Ok(if E::read_bool(input)? { Ok(T::decode(input)?) } else { Err(F::decode(input)?) }),
    }
    impl[E: Encoding, A: WireFormat<E>, B: WireFormat<E>] E: (A, B) {
        |(first, second), out| {
            first.encode(out);
            second.encode(out);
        },
        |input| Ok((A::decode(input)?, B::decode(input)?)),
    }
    impl[E: Encoding, T: WireFormat<E>] E: Vec<T> {
        |items, out| {
            E::write_count(items.len(), out);
            T::encode_items(items, out);
        },
        |input| T::decode_items(E::read_count(input)?, input),
    }
    impl[E: Encoding, T: WireFormat<E> + Ord] E: BTreeSet<T> {
        |items, out| {
            E::write_count(items.len(), out);
            items.iter().for_each(|item| item.encode(out));
        },
        |input| (0..E::read_count(input)?).map(|_| T::decode(input)).collect(),
    }
    impl[E: Encoding, K: WireFormat<E> + Ord, V: WireFormat<E>] E: BTreeMap<K, V> {
        |map, out| {
            E::write_count(map.len(), out);
            for (key, value) in map {
                key.encode(out);
                value.encode(out);
            }
        },
        |input| (0..E::read_count(input)?).map(|_| Ok((K::decode(input)?, V::decode(input)?))).collect(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_false_count_is_refused_without_a_large_allocation() {
        let huge = [0xff; 12];
        let refused = Malformed("more items announced than bytes left");
        assert_eq!(Vec::<u8>::from_slice(&huge), Err(refused));
        assert_eq!(Vec::<NodeId>::from_slice(&huge), Err(refused));
        assert_eq!(BTreeMap::<NodeId, String>::from_slice(&huge), Err(refused));
        assert_eq!(Vec::<NodeId>::from_slice(&[0, 0, 0, 2, 7, 7]), Err(Malformed("ends early")));
    }

    #[test]
    fn unknown_tags_and_extra_bytes_are_refused() {
        assert_eq!(Refusal::from_slice(&[6]), Ok(Refusal::TooFewReplicas));
        assert_eq!(Refusal::from_slice(&[0]), Err(Malformed("unknown Refusal")));
        assert_eq!(Refusal::from_slice(&[6, 0]), Err(Malformed("bytes left over")));
        assert_eq!(Option::<u8>::from_slice(&[2, 0]), Err(Malformed("a truth value is 0 or 1")));
    }
}
