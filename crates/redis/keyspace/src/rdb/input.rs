//! Reads RDB's lengths, numbers and strings.

use std::io::Read;

use super::compact::Cursor;
use super::{Items, Problem, Result, lzf};
use crate::number::parse_double;

/// The memory charged for holding a string or an item of a sequence, apart from its bytes.
const ITEM_BYTES: usize = 48;

/// Parses a compact encoding. It may stop once it has more items than its second argument.
type Parse = fn(&[u8], usize) -> Option<Items>;

pub(super) struct Input<'a> {
    source: &'a mut dyn Read,
    /// All bytes read so far. They are kept to compute checksums and build payloads.
    pub(super) consumed: Vec<u8>,
    /// The memory that is left for the decoded data, and for the value that is built from it.
    pub(super) room: usize,
}

impl<'a> Input<'a> {
    pub(super) fn new(source: &'a mut dyn Read) -> Self {
        Self::within(source, usize::MAX)
    }

    pub(super) fn within(source: &'a mut dyn Read, room: usize) -> Self {
        Self { source, consumed: Vec::new(), room }
    }

    /// Takes `bytes` from the room. Unlimited room stays unlimited, whatever lengths the data claims.
    pub(super) fn charge(&mut self, bytes: usize) -> Result {
        if self.room != usize::MAX {
            self.room = self.room.checked_sub(bytes).ok_or(Problem::TooLarge)?;
        }
        Ok(())
    }

    /// Reads a string that holds a compact encoding.
    pub(super) fn compact(&mut self, parse: Parse, damage: &'static str) -> Result<Items> {
        let bytes = self.string()?;
        self.items_of(&bytes, parse, damage)
    }

    pub(super) fn items_of(
        &mut self,
        bytes: &[u8],
        parse: Parse,
        damage: &'static str,
    ) -> Result<Items> {
        let items = parse(bytes, self.room / (2 * ITEM_BYTES)).ok_or(Problem::Damaged(damage))?;
        self.charge(items.len() * 2 * ITEM_BYTES).map(|()| items)
    }

    pub(super) fn bytes(&mut self, length: u64) -> Result<&[u8]> {
        let start = self.consumed.len();
        let read = (&mut self.source).take(length).read_to_end(&mut self.consumed)?;
        if read as u64 == length { Ok(&self.consumed[start..]) } else { Err(Problem::Truncated) }
    }

    pub(super) fn array<const N: usize>(&mut self) -> Result<[u8; N]> {
        self.bytes(N as u64)?.try_into().map_err(|_| Problem::Truncated)
    }

    pub(super) fn byte(&mut self) -> Result<u8> {
        self.array().map(u8::from_le_bytes)
    }

    pub(super) fn time_ms(&mut self) -> Result<i64> {
        self.array().map(i64::from_le_bytes)
    }

    pub(super) fn length(&mut self) -> Result<u64> {
        let first = self.byte()?;
        self.length_from(first)
    }

    /// A string's length is charged twice, because it is copied into the value.
    pub(super) fn string(&mut self) -> Result<Vec<u8>> {
        self.charge(ITEM_BYTES)?;
        match self.byte()? {
            first @ 0xc0..=0xc2 => {
                let bytes = self.bytes(1 << (first - 0xc0))?;
                Cursor(bytes).decimal(bytes.len()).ok_or(Problem::Truncated)
            }
            0xc3 => {
                let compressed = self.length()?;
                let original = self.length()?;
                self.charge((original as usize).saturating_mul(2))?;
                lzf::decompress(self.bytes(compressed)?, original as usize)
                    .ok_or(Problem::Damaged("invalid LZF data"))
            }
            first => {
                let length = self.length_from(first)?;
                self.charge((length as usize).saturating_mul(2))?;
                self.bytes(length).map(<[u8]>::to_vec)
            }
        }
    }

    /// Reads a score in the text format of RDB versions before 8. An invalid score becomes NaN.
    pub(super) fn text_score(&mut self) -> Result<f64> {
        Ok(match self.byte()? {
            253 => f64::NAN,
            254 => f64::INFINITY,
            255 => f64::NEG_INFINITY,
            length => parse_double(self.bytes(length.into())?).unwrap_or(f64::NAN),
        })
    }

    /// Reads a count, then that many items.
    pub(super) fn counted<T>(
        &mut self,
        mut item: impl FnMut(&mut Self) -> Result<T>,
    ) -> Result<Vec<T>> {
        (0..self.length()?).map(|_| self.charge(ITEM_BYTES).and_then(|()| item(self))).collect()
    }

    /// Reads the id at the start of a module's data. The id consists of nine 6-bit characters
    /// followed by a version.
    pub(super) fn module_name(&mut self) -> Result<String> {
        let alphabet = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-_";
        let id = self.length()?;
        Ok((1..=9)
            .map(|place| char::from(alphabet[(id >> (64 - 6 * place)) as usize % 64]))
            .collect())
    }

    /// Skips a module's data, in which each item says what kind it is. Returns the module's name.
    pub(super) fn skip_module(&mut self) -> Result<String> {
        let name = self.module_name()?;
        loop {
            match self.length()? {
                0 => return Ok(name),
                1 | 2 => _ = self.length()?,
                3 => _ = self.bytes(4)?,
                4 => _ = self.bytes(8)?,
                5 => _ = self.string()?,
                _ => return Err(Problem::Damaged("unknown kind of module data")),
            }
        }
    }

    fn length_from(&mut self, first: u8) -> Result<u64> {
        match first {
            ..0x40 => Ok(first.into()),
            0x40..0x80 => Ok(u16::from_be_bytes([first & 0x3f, self.byte()?]).into()),
            0x80 => Ok(u32::from_be_bytes(self.array()?).into()),
            0x81 => self.array().map(u64::from_be_bytes),
            _ => Err(Problem::Damaged("invalid length")),
        }
    }
}
