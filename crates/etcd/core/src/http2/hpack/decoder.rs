//! The HPACK decoder (RFC 7541, section 6).

use super::table::Table;
use super::{HpackError, TABLE_BYTES, huffman};
use crate::http2::fields::Fields;

/// The maximum number of continuation bytes in an integer. Five bytes are enough for a 32-bit
/// value.
const CONTINUED_MAX: u32 = 5;

/// The decoding state for one direction of a connection.
pub(crate) struct Decoder {
    table: Table,
    /// The number of changes to the table.
    changes: u64,
}

impl Decoder {
    pub(crate) fn new() -> Self {
        Self { table: Table::new(TABLE_BYTES), changes: 0 }
    }

    /// The number of changes to the dynamic table, used for cache invalidation.
    pub(crate) fn changes(&self) -> u64 {
        self.changes
    }

    /// Decodes a block into `fields`. A field that would exceed the size limit is discarded, but
    /// the dynamic table is still updated.
    pub(crate) fn decode(&mut self, block: &[u8], fields: &mut Fields) -> Result<(), HpackError> {
        let mut rest = block;
        while let Some(first) = rest.first().copied() {
            match first {
                0x80.. => self.indexed(number(7, &mut rest)?, fields)?,
                0x40.. => self.literal(number(6, &mut rest)?, true, &mut rest, fields)?,
                0x20.. if fields.is_untouched() => self.resize(number(5, &mut rest)?)?,
                0x20.. => return Err(HpackError::TableSize),
                _ => self.literal(number(4, &mut rest)?, false, &mut rest, fields)?,
            }
        }
        Ok(())
    }

    fn indexed(&self, index: usize, fields: &mut Fields) -> Result<(), HpackError> {
        let (name, value) = self.table.get(index).ok_or(HpackError::Index)?;
        fields.push(name, value);
        Ok(())
    }

    fn literal(
        &mut self,
        index: usize,
        keep: bool,
        rest: &mut &[u8],
        fields: &mut Fields,
    ) -> Result<(), HpackError> {
        let mut field = fields.begin();
        match index {
            0 => string(rest, field.bytes())?,
            index => {
                let (name, _) = self.table.get(index).ok_or(HpackError::Index)?;
                field.bytes().extend_from_slice(name);
            }
        }
        field.name_ends();
        string(rest, field.bytes())?;
        if keep {
            self.changes += 1;
            let (name, value) = field.parts();
            self.table.insert(name, value);
        }
        field.end();
        Ok(())
    }

    fn resize(&mut self, bytes: usize) -> Result<(), HpackError> {
        if bytes > TABLE_BYTES {
            return Err(HpackError::TableSize);
        }
        self.changes += 1;
        self.table.resize(bytes);
        Ok(())
    }
}

/// Decodes a prefixed integer (section 5.1).
fn number(bits: u32, rest: &mut &[u8]) -> Result<usize, HpackError> {
    let (first, after) = rest.split_first().ok_or(HpackError::Cut)?;
    *rest = after;
    let mask = (1u64 << bits) - 1;
    let mut number = u64::from(*first) & mask;
    if number < mask {
        return Ok(number as usize);
    }
    for place in 0..CONTINUED_MAX {
        let (byte, after) = rest.split_first().ok_or(HpackError::Cut)?;
        *rest = after;
        number += u64::from(byte & 0x7f) << (7 * place);
        if byte & 0x80 == 0 {
            return u32::try_from(number)
                .map(|number| number as usize)
                .map_err(|_| HpackError::Number);
        }
    }
    Err(HpackError::Number)
}

/// Decodes a string literal (section 5.2).
fn string(rest: &mut &[u8], out: &mut Vec<u8>) -> Result<(), HpackError> {
    let is_huffman = rest.first().ok_or(HpackError::Cut)? & 0x80 != 0;
    let length = number(7, rest)?;
    let (text, after) = rest.split_at_checked(length).ok_or(HpackError::Cut)?;
    *rest = after;
    if is_huffman {
        return huffman::decode(text, out);
    }
    out.extend_from_slice(text);
    Ok(())
}
