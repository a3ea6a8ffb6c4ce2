//! Small named values that the system group replicates: users, settings, invitations and the
//! certificate authority. Their meaning is opaque here. Values may be secret, so `Debug` omits them.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use bytes::Bytes;
use quorate_contracts::{Malformed, NodeId, WireFormat, WireReader, WireWriter, wire_format};
use thiserror::Error;

use crate::change::NotChanged;

// These limits decide whether an entry is applied, so they are part of the log's format.
const KEY_BYTES_MAX: usize = 256;
const VALUE_BYTES_MAX: usize = 64 << 10;
const EDITS_MAX: usize = 64;
const SECTION_BYTES_MAX: usize = 2 << 20;
const BYTES_MAX: usize = 8 << 20;
/// The bytes that each record counts against the limits, besides its key and its value.
const OVERHEAD_BYTES: usize = 16;

/// A kind of record. Sections from 128 on are not sent to workers.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Section(pub u8);

impl Section {
    /// Users and their grants.
    pub const USERS: Self = Self(1);
    /// Settings that are equal on all nodes.
    pub const SETTINGS: Self = Self(2);
    /// The nodes and authorities whose certificates are refused.
    pub const REVOKED: Self = Self(3);
    /// The authority's certificates.
    pub const TRUST: Self = Self(4);
    /// When the cluster was last backed up.
    pub const BACKUPS: Self = Self(5);
    /// The cluster's level, and the operation that is under way.
    pub const CONTROLLER: Self = Self(6);
    /// The memory that each service has claimed.
    pub const MEMORY: Self = Self(7);
    /// The named instances, with the placement of their chains.
    pub const INSTANCES: Self = Self(8);
    /// The names of removed users.
    pub const REMOVED_USERS: Self = Self(9);
    /// The OpenID issuers, with their keys. It needs level 15.
    pub const ISSUERS: Self = Self(10);
    /// The keys with which every node checks sessions. It needs level 15, and is in no backup.
    pub const SESSIONS: Self = Self(11);
    /// The authority's private keys.
    pub const KEYS: Self = Self(128);
    /// The tokens with which nodes join.
    pub const TOKENS: Self = Self(129);
    /// The public keys and names of the nodes that have joined.
    pub const NODES: Self = Self(130);
    /// The key that signs sessions. It needs level 15, and is in no backup.
    pub const SESSION_SIGNER: Self = Self(131);

    /// Whether workers receive the section.
    pub fn is_shared(self) -> bool {
        self.0 < 128
    }
}

/// The common name in a node's certificates, and its key in [`Section::REVOKED`].
pub fn node_name(node: NodeId) -> String {
    format!("node {}", node.0)
}

/// A value.
#[derive(Clone, PartialEq, Eq)]
pub struct Record {
    /// The version of the records that last changed it.
    pub version: u64,
    /// Its content.
    pub value: Bytes,
}

/// A record whose value does not decode. The decoder's message is left out, since it may quote a secret.
#[derive(Clone, PartialEq, Eq, Debug, Error)]
#[error("this build cannot read the record {key:?} in section {}", section.0)]
pub struct MalformedRecord {
    /// The record's section.
    pub section: Section,
    /// Its key.
    pub key: String,
}

impl MalformedRecord {
    /// Names a record.
    pub fn new(section: Section, key: &str) -> Self {
        Self { section, key: key.to_owned() }
    }
}

/// Sets or deletes a record, provided that it has the expected version.
#[derive(Clone, PartialEq, Eq)]
pub struct RecordEdit {
    /// The record's section.
    pub section: Section,
    /// Its key.
    pub key: String,
    /// Its current version, or 0 if it must not exist.
    pub expected: u64,
    /// Its new value, or `None` to delete it.
    pub value: Option<Bytes>,
}

#[derive(Clone, PartialEq, Eq, Debug, Default)]
struct Content {
    version: u64,
    records: BTreeMap<String, Record>,
}

/// All records. Copies share their sections.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Records {
    version: u64,
    sections: BTreeMap<Section, Arc<Content>>,
}

/// The shared sections that have changed after some version.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct RecordsUpdate {
    since: u64,
    changes: Records,
}

impl Records {
    /// The number of transactions so far. It is 0 while there are no records, or none are known.
    pub fn version(&self) -> u64 {
        self.version
    }

    /// The version that last changed a section.
    pub fn section_version(&self, section: Section) -> u64 {
        self.sections.get(&section).map_or(0, |it| it.version)
    }

    /// Looks up a record.
    pub fn get(&self, section: Section, key: &str) -> Option<&Record> {
        self.sections.get(&section)?.records.get(key)
    }

    /// Whether a node or a CA is revoked.
    pub fn is_revoked(&self, key: &str) -> bool {
        self.get(Section::REVOKED, key).is_some()
    }

    /// A section's records, in the order of their keys.
    pub fn list(&self, section: Section) -> impl Iterator<Item = (&str, &Record)> {
        let records = self.sections.get(&section).into_iter().flat_map(|it| &it.records);
        records.map(|(key, record)| (key.as_str(), record))
    }

    /// The section and the key of every record.
    pub fn keys(&self) -> impl Iterator<Item = (Section, &str)> {
        self.sections.keys().flat_map(|&section| self.list(section).map(move |it| (section, it.0)))
    }

    /// Returns an edit that sets a record, unless it has changed since this copy.
    pub fn put(&self, section: Section, key: &str, value: impl Into<Bytes>) -> RecordEdit {
        RecordEdit { value: Some(value.into()), ..self.delete(section, key) }
    }

    /// Returns an edit that deletes a record, unless it has changed since this copy.
    pub fn delete(&self, section: Section, key: &str) -> RecordEdit {
        let expected = self.get(section, key).map_or(0, |record| record.version);
        RecordEdit { section, key: key.to_owned(), expected, value: None }
    }

    /// Checks the size of a transaction, so that an oversized one need not reach the log.
    pub fn check(edits: &[RecordEdit]) -> Result<(), NotChanged> {
        let is_large = |it: &RecordEdit| it.value.as_ref().map_or(0, Bytes::len) > VALUE_BYTES_MAX;
        Err(NotChanged::Refused(if edits.len() > EDITS_MAX {
            "a transaction may change at most 64 records"
        } else if edits.iter().any(|edit| edit.key.len() > KEY_BYTES_MAX) {
            "a record's name may have at most 256 bytes"
        } else if edits.iter().any(is_large) {
            "a record may have at most 64 KiB"
        } else {
            return Ok(());
        }))
    }

    /// Applies all edits or none. Fails with [`NotChanged::OtherVersion`] after a conflict.
    pub fn apply(&mut self, edits: Vec<RecordEdit>) -> Result<(), NotChanged> {
        Self::check(&edits)?;
        if edits.iter().any(|it| self.delete(it.section, &it.key).expected != it.expected) {
            return Err(NotChanged::OtherVersion);
        }
        let mut next = Self { version: self.version + 1, ..self.clone() };
        edits.into_iter().for_each(|edit| next.write(edit));
        if next.sections.values().any(|it| it.bytes() > SECTION_BYTES_MAX) {
            return Err(NotChanged::Refused("the records of this kind have reached 2 MiB"));
        }
        if next.bytes() > BYTES_MAX {
            return Err(NotChanged::Refused("the cluster's records have reached 8 MiB"));
        }
        *self = next;
        Ok(())
    }

    fn write(&mut self, RecordEdit { section, key, value, .. }: RecordEdit) {
        let version = self.version;
        let content = self.sections.entry(section).or_default();
        let content = Arc::make_mut(content);
        content.version = version;
        // A slice of the entry would keep the log's whole buffer in memory.
        match value.map(|value| Bytes::copy_from_slice(&value)) {
            Some(value) => content.records.insert(key, Record { version, value }),
            None => content.records.remove(&key),
        };
    }

    /// The size that counts against the limit.
    pub fn bytes(&self) -> usize {
        self.sections.values().map(|it| it.bytes()).sum()
    }

    /// A copy with only some sections.
    pub fn filtered(&self, keep: impl Fn(Section) -> bool) -> Self {
        let mut copy = self.clone();
        copy.sections.retain(|section, _| keep(*section));
        copy
    }

    /// A copy without the sections that stay on the voters and learners.
    pub fn shared(&self) -> Self {
        self.filtered(Section::is_shared)
    }

    /// Returns the changes that a worker's copy at version `since` lacks.
    pub fn since(&self, since: u64) -> RecordsUpdate {
        let changes = self.filtered(|it| it.is_shared() && self.section_version(it) > since);
        RecordsUpdate { since, changes }
    }

    /// Returns the records after an update, or `None` if the update is old or leaves a gap.
    pub fn updated(&self, RecordsUpdate { since, changes }: RecordsUpdate) -> Option<Self> {
        let sections = self.sections.clone().into_iter().chain(changes.sections).collect();
        (since <= self.version && self.version < changes.version)
            .then_some(Self { version: changes.version, sections })
    }
}

impl Content {
    fn bytes(&self) -> usize {
        self.records.iter().map(|(key, it)| key.len() + it.value.len() + OVERHEAD_BYTES).sum()
    }
}

impl fmt::Debug for Record {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{} bytes at version {}", self.value.len(), self.version)
    }
}

impl fmt::Debug for RecordEdit {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let verb = if self.value.is_some() { "put" } else { "delete" };
        write!(out, "{verb} {:?} in {:?} at version {}", self.key, self.section, self.expected)
    }
}

impl WireFormat for Records {
    fn encode(&self, out: &mut WireWriter) {
        out.u64(self.version);
        out.u32(self.sections.len() as u32);
        for (section, content) in &self.sections {
            out.put(section);
            out.put(&**content);
        }
    }

    fn decode(input: &mut WireReader<'_>) -> Result<Self, Malformed> {
        let version = input.u64()?;
        let count = input.u32()?;
        let sections = (0..count).map(|_| Ok((input.get()?, Arc::new(input.get()?))));
        Ok(Self { version, sections: sections.collect::<Result<_, Malformed>>()? })
    }
}

wire_format!(struct Section { 0 });
wire_format!(struct Record { version, value });
wire_format!(struct RecordEdit { section, key, expected, value });
wire_format!(struct Content { version, records });
wire_format!(struct RecordsUpdate { since, changes });
