//! Reads the compact encodings that we never write: intset, ziplist (before Redis 7.0) and zipmap (before 2.6).

use super::Items;

/// The end marker of a ziplist, zipmap or listpack.
pub(super) const END: u8 = 0xff;

/// Reads fields from the front of a slice. Integers are little-endian.
pub(super) struct Cursor<'a>(pub(super) &'a [u8]);

impl<'a> Cursor<'a> {
    pub(super) fn take(&mut self, length: usize) -> Option<&'a [u8]> {
        self.0.split_off(..length)
    }

    pub(super) fn unsigned(&mut self, width: usize) -> Option<usize> {
        self.bits(width).map(|bits| bits as usize)
    }

    /// Reads a signed integer of 1 to 8 bytes, and returns it as decimal text.
    pub(super) fn decimal(&mut self, width: usize) -> Option<Vec<u8>> {
        Some(signed_decimal(self.bits(width)?, 8 * width))
    }

    /// Reads a 16-bit count, then items up to the end marker. A count of `u16::MAX` means that the
    /// number of items is unknown. Stops early once there are more than `items_max`.
    pub(super) fn items(
        mut self,
        items_max: usize,
        item: fn(&mut Self) -> Option<Vec<u8>>,
    ) -> Option<Items> {
        let count = self.unsigned(2)?;
        let mut items = Vec::new();
        while self.0 != [END] {
            items.push(item(&mut self)?);
            if items.len() > items_max {
                return Some(items);
            }
        }
        (count == items.len() || count == u16::MAX.into()).then_some(items)
    }

    fn bits(&mut self, width: usize) -> Option<u64> {
        Some(self.take(width)?.iter().rfold(0, |bits, &byte| bits << 8 | u64::from(byte)))
    }

    /// Reads a length, encoded as one byte or as a marker followed by four bytes.
    fn zip_length(&mut self) -> Option<usize> {
        match self.unsigned(1)? {
            255 => None,
            254 => self.unsigned(4),
            short => Some(short),
        }
    }
}

/// Interprets the lowest `count` bits as a two's complement number, and returns it as decimal text.
pub(super) fn signed_decimal(bits: u64, count: usize) -> Vec<u8> {
    ((bits << (64 - count)) as i64 >> (64 - count)).to_string().into_bytes()
}

pub(super) fn intset(bytes: &[u8], items_max: usize) -> Option<Items> {
    let mut input = Cursor(bytes);
    let width = input.unsigned(4).filter(|width| matches!(width, 2 | 4 | 8))?;
    let count = input.unsigned(4).filter(|count| count * width == input.0.len())?;
    (0..count.min(items_max + 1)).map(|_| input.decimal(width)).collect()
}

pub(super) fn ziplist(bytes: &[u8], items_max: usize) -> Option<Items> {
    let mut input = Cursor(bytes);
    let size = input.unsigned(4)?;
    let _last_offset = input.unsigned(4)?;
    if size != bytes.len() {
        return None;
    }
    input.items(items_max, ziplist_item)
}

fn ziplist_item(input: &mut Cursor) -> Option<Vec<u8>> {
    let _previous_size = input.zip_length()?;
    let length = match input.unsigned(1)? {
        tag @ ..0x40 => tag,
        tag @ 0x40..0x80 => (tag & 0x3f) << 8 | input.unsigned(1)?,
        0x80 => (input.unsigned(4)? as u32).swap_bytes() as usize,
        0xfe => return input.decimal(1),
        0xc0 => return input.decimal(2),
        0xf0 => return input.decimal(3),
        0xd0 => return input.decimal(4),
        0xe0 => return input.decimal(8),
        tag @ 0xf1..=0xfd => return Some((tag - 0xf1).to_string().into_bytes()),
        _ => return None,
    };
    input.take(length).map(<[u8]>::to_vec)
}

pub(super) fn zipmap(bytes: &[u8], items_max: usize) -> Option<Items> {
    let mut input = Cursor(bytes.get(1..)?);
    let mut items = Vec::new();
    while input.0 != [END] && items.len() <= items_max {
        let field_length = input.zip_length()?;
        items.push(input.take(field_length)?.to_vec());
        let value_length = input.zip_length()?;
        let padding = input.unsigned(1)?;
        items.push(input.take(value_length + padding)?[..value_length].to_vec());
    }
    Some(items)
}
