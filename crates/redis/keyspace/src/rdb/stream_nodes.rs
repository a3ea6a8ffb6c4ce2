//! The entries of a stream in RDB. Each node is a base ID and a listpack:
//!
//! ```text
//! node  = live_count deleted_count field_count field* 0 entry*
//! entry = flags ms_offset sequence_offset (value* | field_count (field value)*) item_count
//! ```

use super::input::Input;
use super::listpack::{self, Builder};
use super::output::Output;
use super::streams::{id_from_bytes, id_to_bytes};
use super::{Problem, Result};
use crate::number::parse_integer;
use crate::settings::Limits;
use crate::types::stream::{Entries, StreamEntry, StreamId};

const DELETED: i64 = 1;
/// Marks an entry that uses the node's shared field names and stores only its values.
const SAME_FIELDS: i64 = 2;

/// A new node is started once the current one reaches either of these limits. The values are Redis'
/// defaults.
const NODE_ENTRIES: usize = 100;
const NODE_BYTES: usize = 4096;

/// Because entries share field names, a node can expand to much more than its encoded size. This
/// constant limits the expansion factor.
const EXPANSION_MAX: usize = 2 * NODE_ENTRIES;

pub(super) fn write(entries: &Entries, out: &mut Output) {
    out.count(nodes(entries).count());
    for node in nodes(entries) {
        if out.has_overflowed() {
            return;
        }
        out.string(&id_to_bytes(node[0].id));
        out.string(&pack(&node));
    }
}

fn nodes(entries: &Entries) -> impl Iterator<Item = Vec<StreamEntry<'_>>> {
    let mut entries = entries.iter();
    std::iter::from_fn(move || {
        let mut node = Vec::new();
        let mut bytes = 0;
        while node.len() < NODE_ENTRIES
            && bytes < NODE_BYTES
            && let Some(entry) = entries.next()
        {
            bytes += entry.items().map(<[u8]>::len).sum::<usize>();
            node.push(entry);
        }
        (!node.is_empty()).then_some(node)
    })
}

fn pack(node: &[StreamEntry]) -> Vec<u8> {
    let fields: Vec<_> = node[0].items().step_by(2).collect();
    let mut out = Builder::default();
    [node.len(), 0, fields.len()].into_iter().for_each(|count| out.integer(count as i64));
    fields.iter().for_each(|field| out.string(field));
    out.integer(0);
    node.iter().for_each(|entry| pack_entry(entry, node[0].id, &fields, &mut out));
    out.finish()
}

fn pack_entry(entry: &StreamEntry, base: StreamId, fields: &[&[u8]], out: &mut Builder) {
    let has_same_fields = entry.items().step_by(2).eq(fields.iter().copied());
    let count = entry.items().len() as i64 / 2;
    out.integer(if has_same_fields { SAME_FIELDS } else { 0 });
    out.integer(entry.id.ms.wrapping_sub(base.ms) as i64);
    out.integer(entry.id.sequence.wrapping_sub(base.sequence) as i64);
    if has_same_fields {
        entry.items().skip(1).step_by(2).for_each(|value| out.string(value));
        out.integer(3 + count);
    } else {
        out.integer(count);
        entry.items().for_each(|item| out.string(item));
        out.integer(4 + 2 * count);
    }
}

pub(super) fn read(input: &mut Input, limits: Limits) -> Result<Entries> {
    let mut entries = Entries::default();
    for _ in 0..input.length()? {
        let room = input.room;
        let memory = entries.memory();
        let base = input.string()?;
        let packed = input.string()?;
        let items = input.items_of(&packed, listpack::read_items, "invalid listpack")?;
        let memory_max = memory.saturating_add(input.room);
        let node = Node { rest: &items, bytes_left: packed.len() * EXPANSION_MAX, memory_max };
        let appended = node.append_to(&mut entries, &base, limits);
        if entries.memory() > memory_max {
            return Err(Problem::TooLarge);
        }
        appended.ok_or(Problem::Damaged("invalid stream node"))?;
        // Give the node's memory back, because only its decoded entries are kept.
        input.room = room;
        input.charge(entries.memory() - memory)?;
    }
    Ok(entries)
}

struct Node<'a> {
    rest: &'a [Vec<u8>],
    bytes_left: usize,
    /// Reading stops once the entries take more memory than this.
    memory_max: usize,
}

impl<'a> Node<'a> {
    fn append_to(mut self, entries: &mut Entries, base: &[u8], limits: Limits) -> Option<()> {
        let base = id_from_bytes(base.try_into().ok()?);
        let count = self.integer()?.checked_add(self.integer()?)?;
        let fields = self.counted(1)?;
        let _zero = self.integer()?;
        for _ in 0..count {
            let flags = self.integer()?;
            let id = self.id(base)?;
            let items = self.items(flags, fields)?;
            let _item_count = self.integer()?;
            if flags & DELETED == 0 {
                (id > entries.last_id && !items.is_empty() && entries.memory() <= self.memory_max)
                    .then(|| entries.append(id, &items, limits))?;
            }
        }
        self.rest.is_empty().then_some(())
    }

    fn id(&mut self, base: StreamId) -> Option<StreamId> {
        let ms = base.ms.wrapping_add_signed(self.integer()?);
        Some(StreamId { ms, sequence: base.sequence.wrapping_add_signed(self.integer()?) })
    }

    /// Reads an entry as a list of alternating field names and values.
    fn items(&mut self, flags: i64, fields: &'a [Vec<u8>]) -> Option<Vec<&'a [u8]>> {
        if flags & SAME_FIELDS == 0 {
            return Some(self.counted(2)?.iter().map(Vec::as_slice).collect());
        }
        self.bytes_left = self.bytes_left.checked_sub(fields.iter().map(Vec::len).sum())?;
        let values = self.rest.split_off(..fields.len())?;
        Some(fields.iter().zip(values).flat_map(|(field, value)| [&field[..], value]).collect())
    }

    /// Reads a count, then that many groups of `width` items.
    fn counted(&mut self, width: usize) -> Option<&'a [Vec<u8>]> {
        let count = usize::try_from(self.integer()?).ok()?;
        self.rest.split_off(..count.checked_mul(width)?)
    }

    fn integer(&mut self) -> Option<i64> {
        parse_integer(self.rest.split_off_first()?)
    }
}
