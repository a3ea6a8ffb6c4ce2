//! A key with its value. A short key and a short string share one allocation.

use std::rc::Rc;

use quorate_contracts::{Malformed, WireReader, WireWriter};

use super::Keyed;
use crate::eviction::Usage;
use crate::heap::MOVED_BYTES_MAX;
use crate::number::parse_integer;
use crate::types::{Hash, Stream};
use crate::value::{STRING_TAG, Value, ValueRef};

/// The maximum length of an inline string. Longer strings are stored in a separate buffer.
const INLINE_BYTES_MAX: usize = 1024;
/// The maximum length of a string that Redis reports as `embstr`.
const EMBEDDED_BYTES_MAX: usize = 44;
/// The memory overhead charged per key. It covers the entry, its index slot and the allocator's
/// headers.
const INLINE_OVERHEAD: usize = 48;
const SHARED_OVERHEAD: usize = 128;
const NO_DEADLINE: u32 = u32::MAX;

#[derive(Clone)]
pub(crate) struct Entry {
    data: Data,
    pub(crate) usage: Usage,
    /// The entry's slot in the database's heap of deadlines.
    deadline_slot: u32,
}

const _: () = assert!(size_of::<Entry>() <= 24);

#[derive(Clone)]
enum Data {
    /// A one-byte key length, followed by the key and the string. These bytes stay shared when a
    /// chunk is copied during a snapshot.
    Inline(triomphe::Arc<[u8]>),
    /// A key and value that are shared with any snapshot in progress until they are first modified.
    Shared(Rc<(Box<[u8]>, Value)>),
}

impl Data {
    fn shared(key: &[u8], value: Value) -> Self {
        Self::Shared(Rc::new((key.into(), value)))
    }
}

impl Entry {
    pub(crate) fn new(key: &[u8], value: Value) -> Self {
        match value {
            Value::String(bytes) if bytes.len() <= INLINE_BYTES_MAX => Self::string(key, &bytes),
            value => Self::holding(Data::shared(key, value)),
        }
    }

    pub(crate) fn string(key: &[u8], bytes: &[u8]) -> Self {
        Self::holding(match u8::try_from(key.len()) {
            Ok(length) if bytes.len() <= INLINE_BYTES_MAX => {
                Data::Inline([&[length], key, bytes].concat().as_slice().into())
            }
            _ => Data::shared(key, Value::String(bytes.to_vec())),
        })
    }

    fn holding(data: Data) -> Self {
        Self { data, usage: Usage::default(), deadline_slot: NO_DEADLINE }
    }

    /// Returns an entry with the same value and a different key.
    pub(crate) fn renamed(self, key: &[u8]) -> Self {
        match self.data {
            Data::Inline(bytes) => Self::string(key, split(&bytes).1),
            Data::Shared(shared) => Self::holding(Data::shared(key, Rc::unwrap_or_clone(shared).1)),
        }
    }

    /// Returns an entry with a copy of the value, but not of its journal.
    pub(crate) fn copied(&self, key: &[u8]) -> Self {
        let mut copy = self.clone().renamed(key);
        if copy.can_record() {
            copy.value_mut().keep_changes();
        }
        copy
    }

    /// Returns this entry with an empty string as its value.
    pub(super) fn placeholder(&self) -> Self {
        Self { data: Self::string(self.key(), b"").data, ..*self }
    }

    /// Whether changes to the value can be undone without a copy of all of it.
    pub(super) fn can_record(&self) -> bool {
        matches!(&self.data, Data::Shared(shared) if shared.1.can_record())
    }

    pub(crate) fn key(&self) -> &[u8] {
        match &self.data {
            Data::Inline(bytes) => split(bytes).0,
            Data::Shared(shared) => &shared.0,
        }
    }

    pub(crate) fn value(&self) -> ValueRef<'_> {
        match &self.data {
            Data::Inline(bytes) => ValueRef::String(split(bytes).1),
            Data::Shared(shared) => shared.1.borrowed(),
        }
    }

    /// The value, if it is a hash in which fields can expire.
    #[inline]
    pub(crate) fn expiring_hash(&self) -> Option<&Hash> {
        let Data::Shared(shared) = &self.data else { return None };
        let Value::Hash(hash) = &shared.1 else { return None };
        hash.deadlines().map(|_| &**hash)
    }

    /// Returns the value for modification. An inline string is first moved into a growable buffer.
    pub(super) fn value_mut(&mut self) -> &mut Value {
        match self.data {
            Data::Shared(ref mut shared) => &mut Rc::make_mut(shared).1,
            Data::Inline(ref bytes) => {
                let (key, string) = split(bytes);
                self.data = Data::shared(key, Value::String(string.to_vec()));
                self.value_mut()
            }
        }
    }

    pub(super) fn swap_values(&mut self, other: &mut Self) {
        std::mem::swap(&mut self.data, &mut other.data);
    }

    pub(crate) fn encoding(&self) -> &'static str {
        match &self.data {
            Data::Inline(bytes) if parse_integer(split(bytes).1).is_some() => "int",
            Data::Inline(bytes) if split(bytes).1.len() <= EMBEDDED_BYTES_MAX => "embstr",
            Data::Inline(_) => "raw",
            Data::Shared(shared) => shared.1.encoding(),
        }
    }

    pub(crate) fn memory(&self) -> usize {
        match &self.data {
            Data::Inline(bytes) => INLINE_OVERHEAD + bytes.len(),
            Data::Shared(shared) => SHARED_OVERHEAD + shared.0.len() + shared.1.memory(),
        }
    }

    /// Returns the value if it is a collection that nothing else shares.
    pub(super) fn into_collection(self) -> Option<Value> {
        let Data::Shared(shared) = self.data else { return None };
        Rc::into_inner(shared).map(|it| it.1).filter(|value| !matches!(value, Value::String(_)))
    }

    /// See [`Heap::relocate`](crate::heap::Heap::relocate).
    pub(crate) fn relocate_part(&mut self, part: usize) -> bool {
        let Data::Shared(shared) = &mut self.data else { return false };
        Rc::get_mut(shared).is_some_and(|(_, value)| value.relocate(part))
    }

    /// Moves the key, and the allocations of a small value other than its parts. Returns the old entry.
    pub(crate) fn relocate(&mut self) -> Option<Self> {
        let data = match &self.data {
            Data::Inline(bytes) if bytes.is_unique() => Data::Inline(bytes[..].into()),
            Data::Shared(it) if Rc::strong_count(it) == 1 && self.memory() <= MOVED_BYTES_MAX => {
                Data::shared(&it.0, it.1.clone())
            }
            _ => return None,
        };
        Some(Self::holding(std::mem::replace(&mut self.data, data)))
    }

    pub(crate) fn deadline_slot(&self) -> Option<usize> {
        (self.deadline_slot != NO_DEADLINE).then_some(self.deadline_slot as usize)
    }

    pub(super) fn set_deadline_slot(&mut self, slot: Option<usize>) {
        self.deadline_slot = slot.map_or(NO_DEADLINE, |slot| slot as u32);
    }
}

fn split(inline: &[u8]) -> (&[u8], &[u8]) {
    inline[1..].split_at(inline[0].into())
}

impl Keyed for Entry {
    fn key(&self) -> &[u8] {
        self.key()
    }
}

/// Snapshot encoding. An entry is written as a head, followed by the parts of its value.
impl Entry {
    pub(crate) fn encode_head(&self, out: &mut WireWriter) {
        self.encode_key(out);
        match &self.data {
            Data::Inline(bytes) => out.bytes(split(bytes).1),
            Data::Shared(shared) => shared.1.borrowed().encode_head(out),
        }
    }

    /// Encodes the head of a string that is not inline, up to the string's bytes.
    pub(crate) fn encode_string_prefix(&self, length: usize, out: &mut WireWriter) {
        self.encode_key(out);
        out.u8(STRING_TAG);
        out.u32(length as u32);
    }

    /// Encodes the head of this entry's stream, up to its groups.
    pub(crate) fn encode_stream_prefix(&self, stream: &Stream, out: &mut WireWriter) {
        self.encode_key(out);
        out.u8(self.value().tag());
        stream.encode_counters(out);
    }

    /// If the input consists of the head of a string that is not inline, returns its usage, its
    /// key and the string's length.
    pub(crate) fn peek_string<'a>(mut input: WireReader<'a>) -> Option<(Usage, &'a [u8], usize)> {
        let usage = Usage(input.u32().ok()?);
        let key = input.bytes().ok()?;
        let is_string = !input.bool().ok()? && input.u8().ok()? == STRING_TAG;
        let length = is_string.then(|| input.bytes().ok())??.len();
        (input.is_empty() && length > INLINE_BYTES_MAX).then_some((usage, key, length))
    }

    fn encode_key(&self, out: &mut WireWriter) {
        out.u32(self.usage.0);
        out.bytes(self.key());
        out.bool(matches!(self.data, Data::Inline(_)));
    }

    pub(crate) fn decode_head(input: &mut WireReader<'_>) -> Result<Self, Malformed> {
        let usage = Usage(input.u32()?);
        let key = input.bytes()?;
        let is_inline = input.bool()?;
        let entry = if is_inline {
            Self::string(key, input.bytes()?)
        } else {
            Self::holding(Data::shared(key, Value::decode_head(input)?))
        };
        Ok(Self { usage, ..entry })
    }
}
