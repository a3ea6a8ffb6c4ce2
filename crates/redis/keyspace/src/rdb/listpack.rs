//! A listpack consists of its size, an item count, the items and an end marker. Each item is
//! followed by its own size, so that the list can be read backwards.

use super::compact::{Cursor, END, signed_decimal};
use super::input::Input;
use super::{Items, Result};

const HEADER_BYTES: usize = 6;

pub(super) fn read(input: &mut Input) -> Result<Items> {
    input.compact(read_items, "invalid listpack")
}

pub(super) fn read_items(bytes: &[u8], items_max: usize) -> Option<Items> {
    let mut input = Cursor(bytes);
    input.unsigned(4).filter(|size| *size == bytes.len())?;
    input.items(items_max, |input| {
        let before = input.0.len();
        let item = read_item(input)?;
        input.take(trailer_width(before - input.0.len())).map(|_| item)
    })
}

fn read_item(input: &mut Cursor) -> Option<Vec<u8>> {
    let length = match input.unsigned(1)? {
        tag @ ..0x80 => return Some(tag.to_string().into_bytes()),
        tag @ 0x80..0xc0 => tag & 0x3f,
        tag @ 0xc0..0xe0 => {
            return Some(signed_decimal((tag << 8 | input.unsigned(1)?) as u64, 13));
        }
        tag @ 0xe0..0xf0 => (tag & 0x0f) << 8 | input.unsigned(1)?,
        0xf0 => input.unsigned(4)?,
        tag @ 0xf1..=0xf4 => return input.decimal([2, 3, 4, 8][tag - 0xf1]),
        _ => return None,
    };
    input.take(length).map(<[u8]>::to_vec)
}

/// Returns the number of bytes in an item's size trailer, which stores seven bits per byte. For
/// widths above two bytes, Redis' size thresholds are one lower than necessary.
fn trailer_width(size: usize) -> usize {
    1 + [1 << 7, (1 << 14) - 1, (1 << 21) - 1, (1 << 28) - 1]
        .iter()
        .filter(|&&limit| size >= limit)
        .count()
}

#[derive(Default)]
pub(super) struct Builder {
    items: Vec<u8>,
    count: u16,
}

impl Builder {
    pub(super) fn integer(&mut self, value: i64) {
        match value {
            0..0x80 => self.push(&[value as u8], &[]),
            -0x80_0000..0x80_0000 => self.push(&[0xf2], &value.to_le_bytes()[..3]),
            _ => self.push(&[0xf4], &value.to_le_bytes()),
        }
    }

    pub(super) fn string(&mut self, text: &[u8]) {
        let [a, b, c, d] = (text.len() as u32).to_le_bytes();
        match text.len() {
            ..0x40 => self.push(&[0x80 | a], text),
            0x40..0x1000 => self.push(&[0xe0 | b, a], text),
            _ => self.push(&[0xf0, a, b, c, d], text),
        }
    }

    pub(super) fn finish(self) -> Vec<u8> {
        let size = (HEADER_BYTES + self.items.len() + 1) as u32;
        [&size.to_le_bytes()[..], &self.count.to_le_bytes(), &self.items, &[END]].concat()
    }

    fn push(&mut self, tag: &[u8], data: &[u8]) {
        let size = tag.len() + data.len();
        let highest = trailer_width(size) - 1;
        self.items.extend_from_slice(tag);
        self.items.extend_from_slice(data);
        self.items.push((size >> (7 * highest)) as u8);
        self.items.extend((0..highest).rev().map(|place| 0x80 | (size >> (7 * place)) as u8));
        self.count = self.count.saturating_add(1);
    }
}
