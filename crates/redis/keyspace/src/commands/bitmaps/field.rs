//! An integer of 1 to 64 bits at any bit offset of a string. Arithmetic uses `i128`, so
//! intermediate results cannot overflow.

use std::ops::Range;

#[derive(Clone, Copy)]
pub(super) struct Field {
    pub(super) offset: usize,
    pub(super) width: usize,
    pub(super) is_signed: bool,
}

/// What happens to a value that does not fit its field.
#[derive(Clone, Copy)]
pub(super) enum Overflow {
    Wrap,
    Saturate,
    Fail,
}

impl Field {
    /// The range of bytes that the field overlaps. A field spans at most nine bytes.
    pub(super) fn bytes(self) -> Range<usize> {
        self.offset / 8..(self.offset + self.width).div_ceil(8)
    }

    /// Reads the field. Bits beyond the end of the string are read as zero.
    pub(super) fn get(self, string: &[u8]) -> i128 {
        self.wrap(self.window(string) >> self.shift())
    }

    /// Writes the field. The string must already be long enough to hold it.
    pub(super) fn set(self, string: &mut [u8], value: i128) {
        let others = self.window(string) & !(self.mask() << self.shift());
        let window = others | (value & self.mask()) << self.shift();
        string[self.bytes()].copy_from_slice(&window.to_be_bytes()[16 - self.bytes().len()..]);
    }

    pub(super) fn fit(self, value: i128, overflow: Overflow) -> Option<i128> {
        match overflow {
            Overflow::Wrap => Some(self.wrap(value)),
            Overflow::Saturate => Some(value.clamp(self.min(), self.min() + self.mask())),
            Overflow::Fail => (self.wrap(value) == value).then_some(value),
        }
    }

    /// The field's bytes as one big-endian number.
    fn window(self, string: &[u8]) -> i128 {
        self.bytes()
            .fold(0, |window, at| window << 8 | string.get(at).map_or(0, |&byte| i128::from(byte)))
    }

    /// The number of bits between the end of the field and the end of its last byte.
    fn shift(self) -> usize {
        self.bytes().end * 8 - self.offset - self.width
    }

    fn mask(self) -> i128 {
        (1 << self.width) - 1
    }

    fn min(self) -> i128 {
        if self.is_signed { -(1 << (self.width - 1)) } else { 0 }
    }

    fn wrap(self, value: i128) -> i128 {
        ((value - self.min()) & self.mask()) + self.min()
    }
}
