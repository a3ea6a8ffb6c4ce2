//! A stream: a log of entries with ascending IDs, and the consumer groups that read it.

mod encoding;
mod entries;
mod group;
mod id;
mod id_map;
mod node;

use std::collections::BTreeMap;

use quorate_contracts::{Malformed, WireFormat, WireReader, WireWriter};

pub(crate) use self::encoding::EncodedGroups;
use self::entries::Counters;
pub(crate) use self::entries::{Entries, Threshold};
pub(crate) use self::group::{
    CONSUMER_BYTES, Consumer, DELIVERY_BYTES, Delivery, GROUP_BYTES, Group,
};
pub(crate) use self::id::StreamId;
pub(crate) use self::node::StreamEntry;
use crate::heap::Heap;
use crate::parts::{Frame, Parts};
use crate::undo::Undoable;
use crate::value::Collection;

#[derive(Clone, Default)]
pub(crate) struct Stream {
    pub(crate) entries: Entries,
    groups: BTreeMap<Box<[u8]>, Group>,
    groups_memory: usize,
    journal: Option<Box<Journal>>,
}

#[derive(Clone)]
struct Journal {
    counters: Counters,
    groups_memory: usize,
    /// How each group has changed, by name.
    groups: BTreeMap<Box<[u8]>, GroupChange>,
    /// The memory of the removed groups and of the groups' journals.
    groups_bytes: usize,
}

#[derive(Clone)]
enum GroupChange {
    /// There was no such group.
    Added,
    /// The group has a journal.
    Changed,
    /// The original group, which may have a journal. Another group may have taken its name.
    Removed(Group),
}

impl Journal {
    fn save_removed(&mut self, name: &[u8], group: Group) {
        match self.groups.get(name) {
            Some(GroupChange::Added) => _ = self.groups.remove(name),
            Some(GroupChange::Removed(_)) => {}
            Some(GroupChange::Changed) | None => {
                self.groups_bytes += group.memory();
                self.groups.insert(name.into(), GroupChange::Removed(group));
            }
        }
    }
}

impl Stream {
    /// The consumer groups, keyed by name.
    pub(crate) fn groups(&self) -> &BTreeMap<Box<[u8]>, Group> {
        &self.groups
    }

    /// Adds a consumer group. Returns false if a group with that name already exists.
    pub(crate) fn add_group(&mut self, name: &[u8], group: Group) -> bool {
        let is_new = !self.groups.contains_key(name);
        if is_new {
            self.groups_memory += name.len() + group.memory();
            self.groups.insert(name.into(), group);
            if let Some(journal) = &mut self.journal {
                journal.groups.entry(name.into()).or_insert(GroupChange::Added);
            }
        }
        is_new
    }

    /// Removes a consumer group, and returns whether it existed.
    pub(crate) fn remove_group(&mut self, name: &[u8]) -> bool {
        let Some(group) = self.groups.remove(name) else { return false };
        self.groups_memory -= name.len() + group.memory();
        if let Some(journal) = &mut self.journal {
            journal.save_removed(name, group);
        }
        true
    }

    /// Applies `change` to the group, if it exists.
    pub(crate) fn update_group<T>(
        &mut self,
        name: &[u8],
        change: impl FnOnce(&Entries, &mut Group) -> T,
    ) -> Option<T> {
        let group = self.groups.get_mut(name)?;
        if let Some(journal) = &mut self.journal {
            journal.groups_bytes -= group.journal_bytes();
            if !journal.groups.contains_key(name) {
                journal.groups.insert(name.into(), GroupChange::Changed);
                group.record();
            }
        }
        self.groups_memory -= group.memory();
        let result = change(&self.entries, group);
        self.groups_memory += group.memory();
        if let Some(journal) = &mut self.journal {
            journal.groups_bytes += group.journal_bytes();
        }
        Some(result)
    }
}

impl Undoable for Stream {
    fn record(&mut self) {
        self.journal = Some(Box::new(Journal {
            counters: self.entries.record(),
            groups_memory: self.groups_memory,
            groups: BTreeMap::new(),
            groups_bytes: 0,
        }));
    }

    fn keep_changes(&mut self) {
        let Some(journal) = self.journal.take() else { return };
        self.entries.keep_changes();
        for name in journal.groups.keys() {
            self.groups.get_mut(name).into_iter().for_each(Group::keep_changes);
        }
    }

    fn undo(&mut self) {
        let Some(journal) = self.journal.take() else { return };
        self.entries.undo(journal.counters);
        self.groups_memory = journal.groups_memory;
        for (name, fate) in journal.groups {
            match fate {
                GroupChange::Added => _ = self.groups.remove(&name),
                GroupChange::Changed => {}
                GroupChange::Removed(group) => _ = self.groups.insert(name.clone(), group),
            }
            self.groups.get_mut(&name).into_iter().for_each(Group::undo);
        }
    }

    fn journal_bytes(&self) -> usize {
        self.entries.journal_bytes() + self.journal.as_ref().map_or(0, |it| it.groups_bytes)
    }
}

impl Heap for Stream {
    fn shed(&mut self) -> bool {
        let Some(mut group) = self.groups.last_entry() else { return self.entries.shed() };
        if !group.get_mut().shed() {
            group.remove();
        }
        true
    }

    fn relocate(&mut self, part: usize) -> bool {
        self.entries.relocate(part)
    }
}

impl Collection for Stream {
    fn encoding(&self) -> &'static str {
        "stream"
    }

    fn memory(&self) -> usize {
        128 + self.entries.memory() + self.groups_memory
    }

    fn is_exhausted(&self) -> bool {
        false
    }
}

impl Parts for Stream {
    fn encode_head(&self, out: &mut WireWriter) {
        self.entries.encode_head(out);
        out.u32(self.groups.len() as u32);
        for (name, group) in &self.groups {
            out.bytes(name);
            group.encode(out);
        }
    }

    fn encode_parts(&self, cursor: usize, frame: &mut Frame) -> Option<usize> {
        self.entries.encode_parts(cursor, frame)
    }

    fn decode_head(input: &mut WireReader) -> Result<Self, Malformed> {
        let mut stream = Self { entries: Entries::decode_head(input)?, ..Self::default() };
        for _ in 0..input.u32()? {
            stream.add_group(input.bytes()?, Group::decode(input)?);
        }
        Ok(stream)
    }

    fn decode_part(&mut self, input: &mut WireReader) -> Result<(), Malformed> {
        self.entries.decode_part(input)
    }
}
