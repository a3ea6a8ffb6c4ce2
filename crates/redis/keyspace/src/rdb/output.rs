//! Writes RDB's lengths, numbers and strings. Nothing is compressed.

use super::LIBRARY;
use crate::number::parse_integer;
use crate::scripts::Libraries;

pub(super) struct Output {
    pub(super) bytes: Vec<u8>,
    /// How much more may be written, or `None` once output has been dropped.
    room: Option<usize>,
}

impl Output {
    pub(super) fn new(bytes_max: usize) -> Self {
        Self { bytes: Vec::new(), room: Some(bytes_max) }
    }

    pub(super) fn has_overflowed(&self) -> bool {
        self.room.is_none()
    }

    pub(super) fn byte(&mut self, byte: u8) -> &mut Self {
        self.bytes(&[byte]);
        self
    }

    pub(super) fn bytes(&mut self, bytes: &[u8]) {
        self.room = self.room.and_then(|room| room.checked_sub(bytes.len()));
        if self.room.is_some() {
            self.bytes.extend_from_slice(bytes);
        }
    }

    pub(super) fn time_ms(&mut self, time_ms: i64) {
        self.bytes(&time_ms.to_le_bytes());
    }

    pub(super) fn length(&mut self, length: u64) {
        match length {
            ..0x40 => self.bytes(&[length as u8]),
            0x40..0x4000 => self.bytes(&(0x4000 | length as u16).to_be_bytes()),
            0x4000..=0xffff_ffff => self.byte(0x80).bytes(&(length as u32).to_be_bytes()),
            _ => self.byte(0x81).bytes(&length.to_be_bytes()),
        }
    }

    pub(super) fn count(&mut self, count: usize) {
        self.length(count as u64);
    }

    pub(super) fn string(&mut self, text: &[u8]) {
        match parse_integer(text).and_then(|integer| i32::try_from(integer).ok()) {
            Some(integer @ -0x80..0x80) => self.byte(0xc0).bytes(&integer.to_le_bytes()[..1]),
            Some(integer @ -0x8000..0x8000) => self.byte(0xc1).bytes(&integer.to_le_bytes()[..2]),
            Some(integer) => self.byte(0xc2).bytes(&integer.to_le_bytes()),
            None => {
                self.count(text.len());
                self.bytes(text);
            }
        }
    }

    pub(super) fn libraries(&mut self, libraries: &Libraries) {
        libraries.iter().for_each(|library| self.byte(LIBRARY).string(&library.script.text));
    }
}
