//! Turns a key into the commands that create it on a running server.
//!
//! A value that is too large for one `RESTORE` is built by ordinary writes, as in Redis' rewrite of
//! an append-only file. That keeps everything but the times at which consumers were last seen.

use std::collections::BTreeSet;

use super::payload;
use crate::Dialect;
use crate::bounds::MemoryAllowance;
use crate::error::Error;
use crate::number::format_shortest;
use crate::settings::Limits;
use crate::types::stream::{Group, StreamId};
use crate::types::{Hash, Stream};
use crate::value::ValueRef;

/// The most elements in one command.
const ELEMENTS_MAX: usize = 1_000;

/// Visits the commands that create a [`Record::Key`](super::Record::Key), which must not exist yet. A command
/// has more than `bytes_max` of data only if a single element is that large.
pub fn rewrite(
    key: &[u8],
    deadline_ms: Option<i64>,
    payload: Vec<u8>,
    bytes_max: usize,
    visit: &mut dyn FnMut(Vec<&[u8]>),
) -> Result<(), String> {
    let mut out = Writer { key, bytes_max, visit };
    let deadline = text(deadline_ms.unwrap_or(0));
    if payload.len() <= bytes_max {
        out.write("RESTORE", [deadline, payload, "ABSTTL".into()]);
        return Ok(());
    }
    let room = MemoryAllowance::UNLIMITED;
    let value = match payload::to_value(&payload, Limits::default(), room, Dialect::Redis74) {
        Ok(value) => value,
        Err(Error::Message(text)) => return Err(text.into_owned()),
        Err(Error::Blocked(_)) => unreachable!("a parser does not block"),
    };
    drop(payload);
    out.value(value.borrowed());
    if deadline_ms.is_some() {
        out.write("PEXPIREAT", [deadline]);
    }
    Ok(())
}

struct Writer<'a> {
    key: &'a [u8],
    bytes_max: usize,
    visit: &'a mut dyn FnMut(Vec<&[u8]>),
}

impl Writer<'_> {
    /// Adds a command, whose key comes between its name and `args`.
    fn write(&mut self, name: &str, args: impl IntoIterator<Item = Vec<u8>>) {
        let args = Vec::from_iter(args);
        let start = name.split(' ').map(str::as_bytes).chain([self.key]);
        (self.visit)(start.chain(args.iter().map(Vec::as_slice)).collect());
    }

    /// Adds elements of `N` arguments each, with as few commands as the limits allow.
    fn write_all<const N: usize>(&mut self, name: &str, all: impl Iterator<Item = [Vec<u8>; N]>) {
        let mut args = Vec::new();
        let mut bytes = 0;
        for element in all {
            let size: usize = element.iter().map(Vec::len).sum();
            if !args.is_empty() && (bytes + size > self.bytes_max || args.len() == N * ELEMENTS_MAX)
            {
                self.write(name, args.drain(..));
                bytes = 0;
            }
            args.extend(element);
            bytes += size;
        }
        if !args.is_empty() {
            self.write(name, args);
        }
    }

    fn value(&mut self, value: ValueRef) {
        match value {
            ValueRef::String(bytes) => {
                self.write("SET", [Vec::new()]);
                bytes.chunks(self.bytes_max).for_each(|part| self.write("APPEND", [part.to_vec()]));
            }
            ValueRef::List(list) => self.write_all("RPUSH", list.iter().map(|it| [it.to_vec()])),
            ValueRef::Set(set) => self.write_all("SADD", set.iter().map(|it| [it.to_vec()])),
            ValueRef::Hash(hash) => self.hash(hash),
            ValueRef::SortedSet(set) => {
                let pairs =
                    set.iter().map(|(it, score)| [format_shortest(score).into(), it.to_vec()]);
                self.write_all("ZADD", pairs);
            }
            ValueRef::Stream(stream) => self.stream(stream),
        }
    }

    fn hash(&mut self, hash: &Hash) {
        self.write_all("HSET", hash.iter().map(|(field, value)| [field.to_vec(), value.to_vec()]));
        for (field, _) in hash.iter() {
            if let Some(at_ms) = hash.deadline(field) {
                self.write("HPEXPIREAT", [text(at_ms), "FIELDS".into(), text(1), field.to_vec()]);
            }
        }
    }

    /// Only an existing entry can be claimed, so a deleted entry that is still pending is added
    /// as a placeholder, and deleted again.
    fn stream(&mut self, stream: &Stream) {
        let entries = &stream.entries;
        let pending = stream.groups().values().flat_map(|it| it.pending().iter()).map(|it| *it.0);
        let deleted = BTreeSet::from_iter(pending.filter(|id| entries.get(*id).is_none()));
        let placeholder = |id: &StreamId| [id.text(), Vec::new(), Vec::new()];
        let mut placeholders = deleted.iter().peekable();
        for entry in entries.iter() {
            while let Some(id) = placeholders.next_if(|id| **id < entry.id) {
                self.write("XADD", placeholder(id));
            }
            self.write("XADD", [entry.id.text()].into_iter().chain(entry.items().map(Vec::from)));
        }
        placeholders.for_each(|id| self.write("XADD", placeholder(id)));
        if entries.len() == 0 && deleted.is_empty() {
            self.write("XADD", placeholder(&StreamId { ms: 0, sequence: 1 }));
        }
        stream.groups().iter().for_each(|(name, group)| self.group(name, group));
        // Unlike XDEL, trimming leaves no trace in the stream's counters.
        let inner = deleted.iter().filter(|id| entries.len() > 0 && **id > entries.first_id());
        self.write_all("XDEL", inner.map(|id| [id.text()]));
        self.write("XTRIM", ["MAXLEN".into(), text(entries.len())]);
        let added = ["ENTRIESADDED".into(), text(entries.added)];
        let max_deleted = ["MAXDELETEDID".into(), entries.max_deleted_id.text()];
        self.write("XSETID", [entries.last_id.text()].into_iter().chain(added).chain(max_deleted));
    }

    fn group(&mut self, name: &[u8], group: &Group) {
        let read = text(group.entries_read.unwrap_or(-1));
        let position = group.last_delivered_id.text();
        self.write("XGROUP CREATE", [name.to_vec(), position, "ENTRIESREAD".into(), read]);
        for consumer in group.consumers().keys() {
            self.write("XGROUP CREATECONSUMER", [name.to_vec(), consumer.to_vec()]);
        }
        for (id, delivery) in group.pending().iter() {
            let claim = [name.to_vec(), delivery.consumer.to_vec(), text(0), id.text()];
            let options =
                format!("TIME {} RETRYCOUNT {} FORCE JUSTID", delivery.at_ms, delivery.count);
            self.write("XCLAIM", claim.into_iter().chain(options.split(' ').map(Vec::from)));
        }
    }
}

fn text(number: impl ToString) -> Vec<u8> {
    number.to_string().into_bytes()
}
