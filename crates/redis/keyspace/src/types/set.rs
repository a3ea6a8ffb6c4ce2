//! The set type. A small set of integers is stored as a sorted vector. Any other set is stored as a
//! hash with empty values.

use std::borrow::Cow;
use std::ops::Range;

use quorate_contracts::{Malformed, WireReader, WireWriter};

use super::{Hash, either};
use crate::heap::{Heap, reserve_one, shrink_if_sparse};
use crate::number::parse_integer;
use crate::parts::{Frame, Parts};
use crate::settings::Limits;
use crate::undo::Undoable;
use crate::value::Collection;

const INTEGERS_OVERHEAD: usize = 56;

#[derive(Clone)]
pub(crate) enum Set {
    Integers(Vec<i64>),
    Strings(Hash),
}

impl Default for Set {
    fn default() -> Self {
        Self::Integers(Vec::new())
    }
}

impl Set {
    pub(crate) fn len(&self) -> usize {
        match self {
            Self::Integers(numbers) => numbers.len(),
            Self::Strings(hash) => hash.len(),
        }
    }

    pub(crate) fn is_compact(&self) -> bool {
        match self {
            Self::Integers(_) => true,
            Self::Strings(hash) => hash.is_compact(),
        }
    }

    pub(crate) fn contains(&self, member: &[u8]) -> bool {
        self.find(member).is_some()
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = Cow<'_, [u8]>> {
        self.range(0..self.len())
    }

    pub(crate) fn range(&self, range: Range<usize>) -> impl Iterator<Item = Cow<'_, [u8]>> {
        let spell = |number: &i64| Cow::Owned(number.to_string().into_bytes());
        match self {
            Self::Integers(numbers) => either(Some(numbers[range].iter().map(spell)), None),
            Self::Strings(hash) => {
                either(None, Some(hash.range(range).map(|pair| Cow::Borrowed(pair.0))))
            }
        }
    }

    pub(crate) fn at(&self, position: usize) -> Cow<'_, [u8]> {
        self.range(position..position + 1).next().unwrap_or_default()
    }

    /// Adds a member, and returns whether it is new.
    pub(crate) fn insert(&mut self, member: &[u8], limits: Limits) -> bool {
        let numbers = match self {
            Self::Integers(numbers) => numbers,
            Self::Strings(hash) => {
                let limits = Limits {
                    hash_entries: limits.set_entries,
                    hash_value: limits.set_value,
                    ..limits
                };
                return hash.insert(member, b"", limits);
            }
        };
        match parse_integer(member).map(|number| (number, numbers.binary_search(&number))) {
            Some((_, Ok(_))) => return false,
            Some((number, Err(at))) if numbers.len() < limits.intset_entries => {
                reserve_one(numbers);
                numbers.insert(at, number)
            }
            _ => {
                let integers = std::mem::replace(self, Self::Strings(Hash::default()));
                self.extend(integers.iter().chain([member.into()]), limits);
            }
        }
        true
    }

    /// Adds the members, and returns how many of them are new.
    pub(crate) fn extend(
        &mut self,
        members: impl IntoIterator<Item: AsRef<[u8]>>,
        limits: Limits,
    ) -> usize {
        members.into_iter().filter(|member| self.insert(member.as_ref(), limits)).count()
    }

    /// Removes a member, and returns whether it existed.
    pub(crate) fn remove(&mut self, member: &[u8]) -> bool {
        self.find(member).map(|position| self.remove_at(position)).is_some()
    }

    pub(crate) fn remove_at(&mut self, position: usize) {
        match self {
            Self::Integers(numbers) => {
                numbers.remove(position);
                shrink_if_sparse(numbers);
            }
            Self::Strings(hash) => hash.remove_at(position),
        }
    }

    fn find(&self, member: &[u8]) -> Option<usize> {
        match self {
            Self::Integers(numbers) => numbers.binary_search(&parse_integer(member)?).ok(),
            Self::Strings(hash) => hash.find(member),
        }
    }
}

impl Undoable for Set {
    fn can_record(&self) -> bool {
        !self.is_compact()
    }

    fn record(&mut self) {
        if let Self::Strings(hash) = self {
            hash.record();
        }
    }

    fn keep_changes(&mut self) {
        if let Self::Strings(hash) = self {
            hash.keep_changes();
        }
    }

    fn undo(&mut self) {
        if let Self::Strings(hash) = self {
            hash.undo();
        }
    }

    fn journal_bytes(&self) -> usize {
        if let Self::Strings(hash) = self { hash.journal_bytes() } else { 0 }
    }
}

impl Heap for Set {
    fn shed(&mut self) -> bool {
        if let Self::Strings(hash) = self { hash.shed() } else { false }
    }

    fn relocate(&mut self, part: usize) -> bool {
        if let Self::Strings(hash) = self { hash.relocate(part) } else { false }
    }
}

impl Collection for Set {
    /// A packed set of strings is reported as `hashtable`, because Redis 7.0 has no such packed
    /// encoding.
    fn encoding(&self) -> &'static str {
        if matches!(self, Self::Integers(_)) { "intset" } else { "hashtable" }
    }

    fn memory(&self) -> usize {
        match self {
            Self::Integers(numbers) => INTEGERS_OVERHEAD + size_of_val(&numbers[..]),
            Self::Strings(hash) => hash.memory(),
        }
    }

    fn is_exhausted(&self) -> bool {
        self.len() == 0
    }
}

impl Parts for Set {
    fn encode_head(&self, out: &mut WireWriter) {
        out.bool(matches!(self, Self::Strings(_)));
        if let Self::Strings(hash) = self {
            hash.encode_head(out);
        }
    }

    fn encode_parts(&self, cursor: usize, frame: &mut Frame) -> Option<usize> {
        match self {
            Self::Integers(numbers) => frame
                .fill((cursor..).zip(&numbers[cursor..]), |out, number| out.u64(*number as u64)),
            Self::Strings(hash) => hash.encode_parts(cursor, frame),
        }
    }

    fn decode_head(input: &mut WireReader) -> Result<Self, Malformed> {
        if input.bool()? {
            let members = Some(Hash::decode_head(input)?).filter(|it| it.deadlines().is_none());
            members.map(Self::Strings).ok_or(Malformed("a set has deadlines"))
        } else {
            Ok(Self::default())
        }
    }

    fn decode_part(&mut self, input: &mut WireReader) -> Result<(), Malformed> {
        match self {
            Self::Integers(numbers) => {
                reserve_one(numbers);
                input.u64().map(|number| numbers.push(number as i64))
            }
            Self::Strings(hash) => hash.decode_part(input),
        }
    }
}
