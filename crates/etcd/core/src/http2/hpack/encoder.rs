//! The HPACK encoder (RFC 7541, section 6).

use super::TABLE_BYTES;
use super::table::Table;
use crate::http2::fields::{Field, FieldList};
use crate::http2::recent::Recent;

/// The number of blocks to cache. This is enough for the few methods that a client calls, or for a
/// server's headers and trailers.
const CACHED_MAX: usize = 4;
/// The maximum size of a cached block. Each indexed field takes one byte.
const CACHED_BYTES: usize = 15;

/// The encoding state for one direction of a connection.
pub(crate) struct Encoder {
    table: Table,
    /// The smallest table size since the last block, if the size has changed.
    smallest: Option<usize>,
    /// The cached encodings of constant field lists. They are valid until the dynamic table
    /// changes.
    cache: Recent<CachedBlock, CACHED_MAX>,
}

/// A cached block. Its cache key is the memory address of its field list.
struct CachedBlock {
    fields: &'static [Field<'static>],
    packed: [u8; CACHED_BYTES],
    length: u8,
}

impl Encoder {
    pub(crate) fn new() -> Self {
        Self { table: Table::new(TABLE_BYTES), smallest: None, cache: Recent::default() }
    }

    /// Applies the peer's limit on the table size. The table never grows beyond the default size,
    /// even if the peer allows more.
    pub(crate) fn table_bytes_max(&mut self, bytes: usize) {
        let bytes = bytes.min(TABLE_BYTES);
        if bytes != self.table.cost_max() {
            self.smallest = Some(bytes.min(self.smallest.unwrap_or(bytes)));
        }
        self.table.resize(bytes);
        self.cache.clear();
    }

    /// Encodes the fields as a header block and appends it to `out`.
    pub(crate) fn encode(&mut self, fields: FieldList<'_>, out: &mut Vec<u8>) {
        // The peer must evict as much as this table did, so the smallest size comes first (4.2).
        if let Some(smallest) = self.smallest.take() {
            number(5, 0x20, smallest, out);
            if smallest < self.table.cost_max() {
                number(5, 0x20, self.table.cost_max(), out);
            }
        }
        let FieldList::Fixed(fixed) = fields else {
            for field in fields.get() {
                self.field(field, out);
            }
            return;
        };
        if let Some(cache) = self.cache.iter().find(|cache| std::ptr::eq(cache.fields, fixed)) {
            return out.extend_from_slice(&cache.packed[..cache.length.into()]);
        }
        let from = out.len();
        if fixed.iter().filter(|field| self.field(field, out)).count() == fixed.len() {
            self.remember(fixed, &out[from..]);
        }
    }

    fn remember(&mut self, fields: &'static [Field<'static>], block: &[u8]) {
        if block.len() > CACHED_BYTES {
            return;
        }
        let mut packed = [0; CACHED_BYTES];
        packed[..block.len()].copy_from_slice(block);
        self.cache.push(CachedBlock { fields, packed, length: block.len() as u8 });
    }

    /// Encodes a field. Returns true if its name and value were already in the table.
    fn field(&mut self, field: &Field<'_>, out: &mut Vec<u8>) -> bool {
        let name = field.name.as_bytes();
        let value = field.value;
        if field.keep
            && let Some(index) = self.table.find(name, value)
        {
            number(7, 0x80, index, out);
            return true;
        }
        let index = self.table.find_name(name).unwrap_or(0);
        // The never-indexed form also stops intermediaries from indexing the field.
        let (bits, form) = if field.keep { (6, 0x40) } else { (4, 0x10) };
        number(bits, form, index, out);
        if index == 0 {
            string(name, out);
        }
        string(value, out);
        if field.keep {
            self.table.insert(name, value);
            self.cache.clear();
        }
        false
    }
}

/// Encodes a prefixed integer (section 5.1).
fn number(bits: u32, form: u8, number: usize, out: &mut Vec<u8>) {
    let mask = (1usize << bits) - 1;
    if number < mask {
        return out.push(form | number as u8);
    }
    out.push(form | mask as u8);
    let mut rest = number - mask;
    while rest >= 0x80 {
        out.push(0x80 | (rest & 0x7f) as u8);
        rest >>= 7;
    }
    out.push(rest as u8);
}

fn string(text: &[u8], out: &mut Vec<u8>) {
    number(7, 0, text.len(), out);
    out.extend_from_slice(text);
}
