//! Incoming and outgoing header fields.

use crate::http2::hpack::TABLE_BYTES;

/// The maximum size of a header list. Each field counts an extra 32 bytes, as it does for
/// `SETTINGS_MAX_HEADER_LIST_SIZE` (RFC 9113, 6.5.2).
pub(crate) const LIST_BYTES_MAX: usize = 64 << 10;
const OVERHEAD_BYTES: usize = 32;
/// The number of bytes by which a block may grow when its table references are expanded. This
/// allows a block to refer to every table entry twice.
const TABLE_EXPANSION_BYTES: usize = 2 * TABLE_BYTES;
/// The number of decoded bytes allowed for each compressed byte. The ratio leaves room for the
/// fixed overhead of short fields.
const BYTES_PER_PACKED: usize = 4;

/// The fields of a header block, stored in order in a single buffer. Field names are lowercase.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Fields {
    /// The concatenated names and values.
    bytes: Vec<u8>,
    /// The end offsets of each name and value.
    ends: Vec<(u32, u32)>,
    /// Whether the size limit was exceeded.
    overflowed: bool,
}

impl Fields {
    pub(crate) fn with_room() -> Self {
        Self { bytes: Vec::with_capacity(256), ends: Vec::with_capacity(12), overflowed: false }
    }

    /// The value of the first field with this name.
    pub fn get(&self, name: &str) -> Option<&[u8]> {
        self.iter().find(|(other, _)| *other == name.as_bytes()).map(|(_, value)| value)
    }

    /// The value of the first field with this name, if it is text.
    pub fn text(&self, name: &str) -> Option<&str> {
        self.get(name).and_then(|value| std::str::from_utf8(value).ok())
    }

    /// Iterates over the fields as name-value pairs.
    pub fn iter(&self) -> impl Iterator<Item = (&[u8], &[u8])> {
        let mut from = 0;
        self.ends.iter().map(move |(name, value)| {
            let name_at = from;
            let name = *name as usize;
            let value = *value as usize;
            from = value;
            (&self.bytes[name_at..name], &self.bytes[name..value])
        })
    }

    /// Whether the size limit was exceeded.
    pub(crate) fn has_overflowed(&self) -> bool {
        self.overflowed
    }

    /// Whether the fields are disproportionately large for their compressed size. Without this
    /// check, one byte could expand to thousands of bytes that stay in memory while the request is
    /// pending.
    pub(crate) fn exceeds_expansion_limit(&self, packed_bytes: usize) -> bool {
        self.cost() > TABLE_EXPANSION_BYTES + BYTES_PER_PACKED * packed_bytes
    }

    /// The total size of the fields, including 32 bytes of overhead for each one.
    pub(crate) fn cost(&self) -> usize {
        self.bytes.len() + OVERHEAD_BYTES * self.ends.len()
    }

    /// Whether no field has been added yet.
    pub(crate) fn is_untouched(&self) -> bool {
        self.ends.is_empty() && !self.overflowed
    }

    pub(crate) fn push(&mut self, name: &[u8], value: &[u8]) {
        let mut field = self.begin();
        field.bytes().extend_from_slice(name);
        field.name_ends();
        field.bytes().extend_from_slice(value);
        field.end();
    }

    /// Starts a field that is decoded directly into the buffer.
    pub(crate) fn begin(&mut self) -> Unfinished<'_> {
        let from = self.bytes.len();
        Unfinished { fields: self, from, name_end: from }
    }
}

/// A partially decoded field. Dropping it leaves stray bytes in the buffer, so the whole block must then be discarded.
pub(crate) struct Unfinished<'a> {
    fields: &'a mut Fields,
    from: usize,
    name_end: usize,
}

impl Unfinished<'_> {
    /// The buffer to append to.
    pub(crate) fn bytes(&mut self) -> &mut Vec<u8> {
        &mut self.fields.bytes
    }

    pub(crate) fn name_ends(&mut self) {
        self.name_end = self.fields.bytes.len();
    }

    pub(crate) fn parts(&self) -> (&[u8], &[u8]) {
        self.fields.bytes[self.from..].split_at(self.name_end - self.from)
    }

    pub(crate) fn end(self) {
        let Fields { bytes, ends, overflowed } = self.fields;
        if bytes.len() + OVERHEAD_BYTES * (ends.len() + 1) > LIST_BYTES_MAX {
            bytes.truncate(self.from);
            *overflowed = true;
        } else {
            ends.push((self.name_end as u32, bytes.len() as u32));
        }
    }
}

/// A field to be sent.
#[derive(Clone, Copy, Debug)]
pub struct Field<'a> {
    pub(crate) name: &'a str,
    pub(crate) value: &'a [u8],
    /// Whether to add the field to the dynamic table.
    pub(crate) keep: bool,
}

impl<'a> Field<'a> {
    /// Creates a field that is added to the dynamic table, so that sending it again on the same
    /// connection takes only a byte or two. The name must be lowercase.
    pub const fn new(name: &'a str, value: &'a [u8]) -> Self {
        Self { name, value, keep: true }
    }

    /// Creates a field that is never added to the dynamic table. Use it for secrets, and for values
    /// that do not repeat.
    pub const fn once(name: &'a str, value: &'a [u8]) -> Self {
        Self { name, value, keep: false }
    }
}

/// Fields to be sent as one block.
#[derive(Clone, Copy, Debug)]
pub enum FieldList<'a> {
    /// A constant list. The connection caches its encoding, using the list's memory address as the
    /// key.
    Fixed(&'static [Field<'static>]),
    /// Any other list.
    Any(&'a [Field<'a>]),
}

impl<'a> FieldList<'a> {
    pub(crate) fn get(self) -> &'a [Field<'a>] {
        match self {
            Self::Fixed(fields) => fields,
            Self::Any(fields) => fields,
        }
    }
}

impl<'a> From<&'a [Field<'a>]> for FieldList<'a> {
    fn from(fields: &'a [Field<'a>]) -> Self {
        Self::Any(fields)
    }
}

impl<'a> From<&'a Vec<Field<'a>>> for FieldList<'a> {
    fn from(fields: &'a Vec<Field<'a>>) -> Self {
        Self::Any(fields)
    }
}

impl<'a, const N: usize> From<&'a [Field<'a>; N]> for FieldList<'a> {
    fn from(fields: &'a [Field<'a>; N]) -> Self {
        Self::Any(fields)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lookup_by_name_returns_the_first_match() {
        let mut fields = Fields::default();
        for (name, value) in [("a", "1"), ("b", ""), ("a", "2")] {
            fields.push(name.as_bytes(), value.as_bytes());
        }
        assert_eq!(fields.text("a"), Some("1"));
        assert_eq!(fields.text("b"), Some(""));
        assert_eq!(fields.text("c"), None);
        assert_eq!(fields.iter().count(), 3);
    }

    /// The size limit applies to a header list no matter how well the list compresses.
    #[test]
    fn fields_over_the_size_limit_are_dropped_and_flagged() {
        let mut fields = Fields::default();
        for _ in 0..100 {
            fields.push(b"name", &[b'x'; 1000]);
        }
        assert!(fields.has_overflowed());
        assert!(fields.bytes.len() <= LIST_BYTES_MAX);
    }
}
