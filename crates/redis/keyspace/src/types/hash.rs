//! The hash type. A small hash is packed in insertion order, and is converted to a hash table when
//! it exceeds the size limits.

mod deadlines;
mod expiring;

use std::ops::Range;

use quorate_contracts::{Malformed, WireReader, WireWriter};

use self::deadlines::Deadlines;
use self::expiring::{EXPIRING_OVERHEAD, Expiring};
use super::either;
use super::packed::Packed;
use crate::heap::Heap;
use crate::parts::{Frame, Parts};
use crate::settings::Limits;
use crate::store::{Images, Keyed, Table};
use crate::undo::Undoable;
use crate::value::Collection;

const PACKED_OVERHEAD: usize = 56;
const TABLE_OVERHEAD: usize = 320;
const PAIR_OVERHEAD: usize = 48;

/// The forms in a snapshot.
const TABLE: u8 = 0;
const PACKED: u8 = 1;
const EXPIRING: u8 = 2;

#[derive(Clone)]
pub(crate) struct Hash(Form);

const _: () = assert!(size_of::<Hash>() == size_of::<Packed>());

#[derive(Clone)]
enum Form {
    /// Fields and values alternate.
    Packed(Packed),
    Table {
        pairs: Box<Table<Pair>>,
        memory: usize,
        journal: Option<Box<Journal>>,
    },
    Expiring(Box<Expiring>),
}

#[derive(Clone)]
struct Journal {
    pairs: Images<Pair>,
    /// The hash's original memory usage.
    memory: usize,
    saved_bytes: usize,
}

impl Journal {
    fn save(&mut self, pairs: &Table<Pair>, position: usize) {
        self.pairs.save(position, || {
            self.saved_bytes += pairs.at(position).bytes.len();
            pairs.at(position).clone()
        });
    }
}

#[derive(Clone)]
struct Pair {
    bytes: Box<[u8]>,
    field_length: usize,
}

impl Pair {
    fn new(field: &[u8], value: &[u8]) -> Self {
        Self { bytes: [field, value].concat().into(), field_length: field.len() }
    }

    fn parts(&self) -> (&[u8], &[u8]) {
        self.bytes.split_at(self.field_length)
    }

    fn memory(&self) -> usize {
        PAIR_OVERHEAD + self.bytes.len()
    }
}

impl Keyed for Pair {
    fn key(&self) -> &[u8] {
        self.parts().0
    }
}

impl Default for Hash {
    fn default() -> Self {
        Self(Form::Packed(Packed::default()))
    }
}

impl Hash {
    fn table() -> Self {
        Self(Form::Table { pairs: Box::default(), memory: TABLE_OVERHEAD, journal: None })
    }

    pub(crate) fn len(&self) -> usize {
        match &self.0 {
            Form::Packed(packed) => packed.len() / 2,
            Form::Table { pairs, .. } => pairs.len(),
            Form::Expiring(expiring) => expiring.plain.len(),
        }
    }

    pub(crate) fn is_compact(&self) -> bool {
        matches!(self.plain(), Form::Packed(_))
    }

    /// The form that holds the fields and values.
    fn plain(&self) -> &Form {
        if let Form::Expiring(expiring) = &self.0 { &expiring.plain.0 } else { &self.0 }
    }

    pub(crate) fn get(&self, field: &[u8]) -> Option<&[u8]> {
        match &self.0 {
            Form::Packed(packed) => unpack(packed).find(|pair| pair.0 == field).map(|pair| pair.1),
            Form::Table { pairs, .. } => pairs.get(field).map(|pair| pair.parts().1),
            Form::Expiring(expiring) => expiring.plain.get(field),
        }
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (&[u8], &[u8])> {
        self.range(0..self.len())
    }

    pub(crate) fn range(&self, range: Range<usize>) -> impl Iterator<Item = (&[u8], &[u8])> {
        match self.plain() {
            Form::Expiring(_) => unreachable!("this form is never nested"),
            Form::Packed(packed) => {
                either(Some(unpack(packed).take(range.end).skip(range.start)), None)
            }
            Form::Table { pairs, .. } => {
                either(None, Some(range.map(|position| pairs.at(position).parts())))
            }
        }
    }

    pub(crate) fn at(&self, position: usize) -> (&[u8], &[u8]) {
        self.range(position..position + 1).next().unwrap_or_default()
    }

    /// Sets a field, and returns whether it is new. The field keeps its deadline.
    pub(crate) fn insert(&mut self, field: &[u8], value: &[u8], limits: Limits) -> bool {
        if let Form::Expiring(expiring) = &mut self.0 {
            let is_new = expiring.plain.insert(field, value, limits);
            if is_new {
                expiring.deadlines.push();
            }
            return is_new;
        }
        let found = self.find(field);
        let length = self.len() + usize::from(found.is_none());
        if self.is_compact()
            && (length > limits.hash_entries || field.len().max(value.len()) > limits.hash_value)
        {
            let packed = std::mem::replace(self, Self::table());
            packed.iter().for_each(|(field, value)| self.push(field, value));
        }
        match found {
            Some(position) => self.replace(position, field, value),
            None => self.push(field, value),
        }
        found.is_none()
    }

    /// Removes a field, and returns whether it existed.
    pub(crate) fn remove(&mut self, field: &[u8]) -> bool {
        self.find(field).map(|position| self.remove_at(position)).is_some()
    }

    pub(super) fn remove_at(&mut self, position: usize) {
        match &mut self.0 {
            Form::Packed(packed) => packed.remove(2 * position..2 * position + 2),
            Form::Table { pairs, memory, journal } => {
                if let Some(journal) = journal {
                    journal.save(pairs, position);
                    journal.save(pairs, pairs.len() - 1);
                }
                *memory -= pairs.swap_remove(position).memory();
            }
            Form::Expiring(expiring) => expiring.deadlines.remove(&mut expiring.plain, position),
        }
    }

    pub(super) fn find(&self, field: &[u8]) -> Option<usize> {
        match &self.0 {
            Form::Packed(packed) => unpack(packed).position(|pair| pair.0 == field),
            Form::Table { pairs, .. } => pairs.find(field),
            Form::Expiring(expiring) => expiring.plain.find(field),
        }
    }

    fn push(&mut self, field: &[u8], value: &[u8]) {
        match &mut self.0 {
            Form::Packed(packed) => [field, value].iter().for_each(|item| packed.push(item)),
            Form::Expiring(expiring) => {
                expiring.plain.push(field, value);
                expiring.deadlines.push();
            }
            Form::Table { pairs, memory, .. } => {
                let position = pairs.push(Pair::new(field, value));
                *memory += pairs.at(position).memory();
            }
        }
    }

    fn replace(&mut self, position: usize, field: &[u8], value: &[u8]) {
        match &mut self.0 {
            Form::Packed(packed) => {
                packed.remove(2 * position + 1..2 * position + 2);
                packed.insert(2 * position + 1, value);
            }
            Form::Expiring(expiring) => expiring.plain.replace(position, field, value),
            Form::Table { pairs, memory, journal } => {
                if let Some(journal) = journal {
                    journal.save(pairs, position);
                }
                *memory -=
                    std::mem::replace(pairs.at_mut(position), Pair::new(field, value)).memory();
                *memory += pairs.at(position).memory();
            }
        }
    }
}

fn unpack(packed: &Packed) -> impl Iterator<Item = (&[u8], &[u8])> {
    let mut items = packed.iter();
    std::iter::from_fn(move || items.next().zip(items.next()))
}

impl Undoable for Hash {
    fn can_record(&self) -> bool {
        !self.is_compact()
    }

    fn record(&mut self) {
        if let Form::Expiring(expiring) = &mut self.0 {
            expiring.plain.record();
            expiring.deadlines.record();
        }
        if let Form::Table { pairs, memory, journal } = &mut self.0 {
            let pairs = Images::new(pairs.len());
            *journal = Some(Box::new(Journal { pairs, memory: *memory, saved_bytes: 0 }));
        }
    }

    fn keep_changes(&mut self) {
        if let Form::Expiring(expiring) = &mut self.0 {
            expiring.plain.keep_changes();
            expiring.deadlines.keep_changes();
            expiring.is_tentative = false;
        }
        if let Form::Table { journal, .. } = &mut self.0 {
            *journal = None;
        }
    }

    fn undo(&mut self) {
        if let Form::Expiring(expiring) = &mut self.0 {
            expiring.deadlines.undo(&mut expiring.plain);
            if expiring.is_tentative {
                *self = std::mem::take(&mut expiring.plain);
            }
        }
        if let Form::Table { pairs, memory, journal } = &mut self.0
            && let Some(journal) = journal.take()
        {
            pairs.undo(journal.pairs);
            *memory = journal.memory;
        }
    }

    fn journal_bytes(&self) -> usize {
        let Form::Table { journal: Some(journal), .. } = self.plain() else { return 0 };
        let deadlines = self.deadlines().map_or(0, Deadlines::journal_bytes);
        journal.pairs.bytes() + journal.saved_bytes + deadlines
    }
}

impl Heap for Hash {
    fn shed(&mut self) -> bool {
        match &mut self.0 {
            Form::Packed(_) => false,
            Form::Table { pairs, .. } => pairs.shed(),
            Form::Expiring(expiring) => expiring.deadlines.shed() || expiring.plain.shed(),
        }
    }

    fn relocate(&mut self, part: usize) -> bool {
        match &mut self.0 {
            Form::Packed(_) => false,
            Form::Table { pairs, .. } => pairs.relocate(part, |pair| pair.bytes.len()),
            Form::Expiring(expiring) => expiring.plain.relocate(part),
        }
    }
}

impl Collection for Hash {
    fn encoding(&self) -> &'static str {
        match self.0 {
            _ if !self.is_compact() => "hashtable",
            Form::Expiring(_) => "listpackex",
            _ => "listpack",
        }
    }

    fn memory(&self) -> usize {
        match &self.0 {
            Form::Packed(packed) => PACKED_OVERHEAD + packed.size(),
            Form::Table { memory, .. } => *memory,
            Form::Expiring(it) => EXPIRING_OVERHEAD + it.plain.memory() + it.deadlines.memory(),
        }
    }

    fn is_exhausted(&self) -> bool {
        self.len() == 0
    }
}

impl Parts for Hash {
    fn encode_head(&self, out: &mut WireWriter) {
        if self.deadlines().is_some() {
            out.u8(EXPIRING);
        }
        out.u8(if self.is_compact() { PACKED } else { TABLE });
    }

    fn encode_parts(&self, cursor: usize, frame: &mut Frame) -> Option<usize> {
        let pairs = (cursor..).zip(self.range(cursor..self.len()));
        frame.fill((cursor..).zip(pairs), |out, (position, (field, value))| {
            out.bytes(field);
            out.bytes(value);
            if let Some(deadlines) = self.deadlines() {
                out.put(&deadlines.at(position).map(i64::cast_unsigned));
            }
        })
    }

    fn decode_head(input: &mut WireReader) -> Result<Self, Malformed> {
        let plain = |form| match form {
            PACKED => Ok(Self::default()),
            TABLE => Ok(Self::table()),
            _ => Err(Malformed("unknown form of hash")),
        };
        match input.u8()? {
            EXPIRING => {
                let plain = plain(input.u8()?)?;
                let deadlines = Deadlines::new(0);
                let expiring = Expiring { plain, deadlines, is_tentative: false };
                Ok(Self(Form::Expiring(Box::new(expiring))))
            }
            form => plain(form),
        }
    }

    fn decode_part(&mut self, input: &mut WireReader) -> Result<(), Malformed> {
        let field = input.bytes()?;
        self.push(field, input.bytes()?);
        if self.deadlines().is_some() {
            self.set_deadline(field, input.get::<Option<u64>>()?.map(u64::cast_signed));
        }
        Ok(())
    }
}
