//! An order-preserving byte encoding for typed keys and values.

use std::cmp::Reverse;

use crate::fields::{encode_text, invert};

/// A key or value that can be encoded. To support your own type, convert it to a tuple and encode
/// that.
pub trait Encode {
    /// Appends bytes that sort in the same order as the value. Unless `is_last` is set, the
    /// encoding must also be self-delimiting.
    fn encode(&self, out: &mut Vec<u8>, is_last: bool);

    /// Returns what `encode` writes with `is_last`. Strings return their own bytes, because
    /// copying each key would slow a simple mapper noticeably.
    #[doc(hidden)]
    #[inline]
    fn borrow_or_encode<'a>(&'a self, scratch: &'a mut Vec<u8>) -> &'a [u8] {
        scratch.clear();
        self.encode(scratch, true);
        scratch
    }
}

/// A key or value that can be decoded.
pub trait Decode: Encode + Sized {
    /// Decodes a value written by [`Encode::encode`] from the start of `bytes`, and advances past
    /// it.
    fn decode(bytes: &mut &[u8], is_last: bool) -> Option<Self>;
}

macro_rules! integers {
    ($($type:ty),*) => {$(
        impl Encode for $type {
            #[inline]
            fn encode(&self, out: &mut Vec<u8>, _: bool) {
                // Flipping the sign bit puts negative numbers first.
                out.extend((self ^ Self::MIN).to_be_bytes());
            }
        }

        impl Decode for $type {
            #[inline]
            fn decode(bytes: &mut &[u8], _: bool) -> Option<Self> {
                let number = bytes.split_off(..size_of::<Self>())?.try_into().ok()?;
                Some(Self::from_be_bytes(number) ^ Self::MIN)
            }
        }
    )*};
}
integers!(u8, u16, u32, u64, u128, i8, i16, i32, i64, i128);

macro_rules! tuple {
    ($($type:ident $at:tt),*; $last:ident $end:tt) => {
        impl<$($type: Encode,)* $last: Encode> Encode for ($($type,)* $last) {
            fn encode(&self, out: &mut Vec<u8>, is_last: bool) {
                $(self.$at.encode(out, false);)*
                self.$end.encode(out, is_last);
            }
        }

        impl<$($type: Decode,)* $last: Decode> Decode for ($($type,)* $last) {
            fn decode(bytes: &mut &[u8], is_last: bool) -> Option<Self> {
                Some(($($type::decode(bytes, false)?,)* $last::decode(bytes, is_last)?))
            }
        }
    };
}
tuple!(A 0; B 1);
tuple!(A 0, B 1; C 2);
tuple!(A 0, B 1, C 2; D 3);

impl Encode for () {
    fn encode(&self, _: &mut Vec<u8>, _: bool) {}
}

impl Decode for () {
    fn decode(_: &mut &[u8], _: bool) -> Option<Self> {
        Some(())
    }
}

/// Converts between a float's bits and an integer that sorts as [`f64::total_cmp`] does.
fn flip_negative(bits: i64) -> i64 {
    if bits < 0 { bits ^ i64::MAX } else { bits }
}

impl Encode for f64 {
    fn encode(&self, out: &mut Vec<u8>, is_last: bool) {
        flip_negative(self.to_bits().cast_signed()).encode(out, is_last);
    }
}

impl Decode for f64 {
    fn decode(bytes: &mut &[u8], is_last: bool) -> Option<Self> {
        Some(Self::from_bits(flip_negative(i64::decode(bytes, is_last)?).cast_unsigned()))
    }
}

macro_rules! strings {
    ($($type:ty),*) => {$(
        impl Encode for $type {
            #[inline]
            fn encode(&self, out: &mut Vec<u8>, is_last: bool) {
                if is_last { out.extend_from_slice(self.as_ref()) } else { encode_text(self.as_ref(), out) }
            }

            #[inline]
            fn borrow_or_encode<'a>(&'a self, _: &'a mut Vec<u8>) -> &'a [u8] {
                self.as_ref()
            }
        }
    )*};
}
strings!([u8], Vec<u8>, str, String);

impl Decode for Vec<u8> {
    fn decode(bytes: &mut &[u8], is_last: bool) -> Option<Self> {
        if is_last {
            return Some(std::mem::take(bytes).to_vec());
        }
        let mut text = Vec::new();
        loop {
            let byte = *bytes.split_off_first()?;
            if byte == 0 && *bytes.split_off_first()? == 0 {
                return Some(text);
            }
            text.push(byte);
        }
    }
}

impl Decode for String {
    fn decode(bytes: &mut &[u8], is_last: bool) -> Option<Self> {
        Self::from_utf8(Vec::decode(bytes, is_last)?).ok()
    }
}

impl<T: Encode> Encode for Reverse<T> {
    fn encode(&self, out: &mut Vec<u8>, _: bool) {
        let start = out.len();
        self.0.encode(out, false);
        invert(&mut out[start..]);
    }
}

impl<T: Decode> Decode for Reverse<T> {
    fn decode(bytes: &mut &[u8], _: bool) -> Option<Self> {
        let mut plain = bytes.to_vec();
        invert(&mut plain);
        let mut rest = plain.as_slice();
        let value = T::decode(&mut rest, false)?;
        *bytes = &bytes[bytes.len() - rest.len()..];
        Some(Self(value))
    }
}

#[cfg(test)]
mod tests {
    use quorate_contracts::Random;

    use super::*;

    type Key = (String, Reverse<(i32, String)>, f64, String);

    fn key(random: &mut Random) -> (Key, Vec<u8>) {
        let mut pick = || random.below(4) as usize;
        let texts = ["", "\0", "\0\x01", "é"];
        let reversed = Reverse(([i32::MIN, -1, 0, 300][pick()], texts[pick()].into()));
        let key: Key =
            (texts[pick()].into(), reversed, [-2.5, -1.0, 0.0, 1e9][pick()], texts[pick()].into());
        let mut bytes = Vec::new();
        key.encode(&mut bytes, true);
        (key, bytes)
    }

    #[test]
    fn borrowing_gives_the_same_bytes_as_encoding() {
        let values: [&dyn Encode; 4] =
            [&"a\0é".to_owned(), &vec![0, 255], &-1, &("\0".to_owned(), 7)];
        for value in values {
            let mut encoded = Vec::new();
            value.encode(&mut encoded, true);
            assert_eq!(value.borrow_or_encode(&mut b"stale".to_vec()), encoded);
        }
    }

    #[test]
    fn encoding_keeps_values_and_their_order() {
        let mut random = Random::new(1);
        for _ in 0..5000 {
            let (a, a_bytes) = key(&mut random);
            let (b, b_bytes) = key(&mut random);
            assert_eq!(a.partial_cmp(&b), a_bytes.partial_cmp(&b_bytes), "{a:?} and {b:?}");
            assert_eq!(Key::decode(&mut a_bytes.as_slice(), true), Some(a));
        }
    }
}
