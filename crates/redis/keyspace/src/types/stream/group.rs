//! A consumer group: its position in the stream, its consumers, and the entries that await an acknowledgement.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::rc::Rc;

use quorate_contracts::{Malformed, WireFormat, WireReader, WireWriter};

use super::id_map::IdMap;
use super::{Entries, StreamId};
use crate::undo::Undoable;

pub(crate) const GROUP_BYTES: usize = 160;
pub(crate) const CONSUMER_BYTES: usize = 128;
pub(crate) const DELIVERY_BYTES: usize = 112;
/// The length of a pending entry in a snapshot.
pub(super) const ENCODED_DELIVERY_BYTES: usize = 32;

/// Invariant: an ID is pending in the group if and only if it is pending for the consumer that last
/// received it.
#[derive(Clone, Default)]
pub(crate) struct Group {
    pub(crate) last_delivered_id: StreamId,
    /// The number of entries ever added with IDs up to `last_delivered_id`, if known.
    pub(crate) entries_read: Option<i64>,
    pending: IdMap<Delivery>,
    consumers: BTreeMap<Rc<[u8]>, Consumer>,
    consumers_memory: usize,
    journal: Option<Box<Journal>>,
}

/// The before-images of the items that have changed. `None` stands for an item that did not exist. Such an
/// image is dropped when its item is removed again.
#[derive(Clone)]
struct Journal {
    position: (StreamId, Option<i64>),
    pending: BTreeMap<StreamId, Option<Delivery>>,
    consumers: BTreeMap<Rc<[u8]>, Option<ConsumerTimes>>,
}

/// A consumer's `seen_ms` and `active_ms`.
type ConsumerTimes = (i64, Option<i64>);

/// Records that the item at `key` was added. Its original may have been removed before.
fn save_added<K: Ord, V>(images: &mut BTreeMap<K, Option<V>>, key: K) {
    images.entry(key).or_insert(None);
}

/// Records that the item at `key` was removed.
fn save_removed<K: Ord, V>(images: &mut BTreeMap<K, Option<V>>, key: K, item: V) {
    match images.entry(key) {
        Entry::Vacant(image) => _ = image.insert(Some(item)),
        Entry::Occupied(image) if image.get().is_none() => _ = image.remove(),
        Entry::Occupied(_) => {}
    }
}

/// The most recent delivery of an unacknowledged entry.
#[derive(Clone)]
pub(crate) struct Delivery {
    pub(crate) consumer: Rc<[u8]>,
    pub(crate) at_ms: i64,
    /// How many times the entry was delivered.
    pub(crate) count: i64,
}

#[derive(Clone, Default)]
pub(crate) struct Consumer {
    /// When the consumer last tried to read or claim entries.
    pub(crate) seen_ms: i64,
    /// When the consumer last received a new or a claimed entry.
    pub(crate) active_ms: Option<i64>,
    pub(crate) pending: IdMap<()>,
}

impl Group {
    pub(crate) fn new(last_delivered_id: StreamId, entries_read: Option<i64>) -> Self {
        Self { last_delivered_id, entries_read, ..Self::default() }
    }

    /// The pending entries list (PEL).
    pub(crate) fn pending(&self) -> &IdMap<Delivery> {
        &self.pending
    }

    /// Iterates over one consumer's pending entries, starting at the ID `first`.
    pub(crate) fn pending_of<'a>(
        &'a self,
        consumer: &[u8],
        first: StreamId,
    ) -> impl Iterator<Item = (&'a StreamId, &'a Delivery)> + use<'a> {
        let ids = self
            .consumers
            .get(consumer)
            .into_iter()
            .flat_map(move |consumer| consumer.pending.since(first));
        ids.filter_map(|(id, ())| Some((id, self.pending.get(*id)?)))
    }

    /// The consumers, keyed by name.
    pub(crate) fn consumers(&self) -> &BTreeMap<Rc<[u8]>, Consumer> {
        &self.consumers
    }

    /// Returns the number of entries that have not been delivered to the group yet. This number may
    /// be unknown if entries have been deleted.
    pub(crate) fn lag(&self, entries: &Entries) -> Option<i64> {
        if entries.len() == 0 {
            return Some(0);
        }
        let read =
            self.reliable_count(entries).or_else(|| entries.added_up_to(self.last_delivered_id))?;
        Some(entries.added.saturating_sub(read))
    }

    /// Moves the group's position to the next entry, which has the ID `id`.
    pub(crate) fn advance(&mut self, entries: &Entries, id: StreamId) {
        let counted = self.reliable_count(entries).map(|read| read.saturating_add(1));
        self.entries_read = counted.or_else(|| entries.added_up_to(id));
        self.last_delivered_id = id;
    }

    /// Updates a consumer's timestamps, creating the consumer if necessary. If `active_ms` is
    /// `None`, the last activity time is left unchanged.
    pub(crate) fn record_consumer(&mut self, name: &[u8], seen_ms: i64, active_ms: Option<i64>) {
        let (_, consumer) = self.consumer_or_new(name);
        consumer.seen_ms = seen_ms;
        consumer.active_ms = active_ms.or(consumer.active_ms);
    }

    /// Removes a consumer. Returns the number of pending entries that it had, or `None` if it did
    /// not exist.
    pub(crate) fn remove_consumer(&mut self, name: &[u8]) -> Option<usize> {
        let (name, consumer) = self.consumers.remove_entry(name)?;
        self.consumers_memory -= CONSUMER_BYTES + name.len();
        consumer.pending.iter().for_each(|(id, ())| _ = self.remove_pending(*id));
        if let Some(journal) = &mut self.journal {
            save_removed(&mut journal.consumers, name, (consumer.seen_ms, consumer.active_ms));
        }
        Some(consumer.pending.len())
    }

    /// Marks an entry as pending for `consumer`, and removes it from its previous owner, if any.
    pub(crate) fn deliver(&mut self, id: StreamId, consumer: &[u8], at_ms: i64, count: i64) {
        self.acknowledge(id);
        let (name, consumer) = self.consumer_or_new(consumer);
        consumer.pending.add(id, ());
        self.pending.add(id, Delivery { consumer: name, at_ms, count });
        if let Some(journal) = &mut self.journal {
            save_added(&mut journal.pending, id);
        }
    }

    /// Acknowledges an entry, and returns whether it was pending.
    pub(crate) fn acknowledge(&mut self, id: StreamId) -> bool {
        let consumer = self.remove_pending(id).and_then(|name| self.consumers.get_mut(&name));
        consumer.is_some_and(|consumer| consumer.pending.remove(id).is_some())
    }

    /// The memory that the group grows by if `consumer` receives this many new entries.
    pub(crate) fn growth(&self, consumer: &[u8], deliveries: usize) -> usize {
        let is_new = !self.consumers.contains_key(consumer);
        deliveries * DELIVERY_BYTES + if is_new { CONSUMER_BYTES + consumer.len() } else { 0 }
    }

    pub(super) fn memory(&self) -> usize {
        GROUP_BYTES + self.consumers_memory + self.pending.len() * DELIVERY_BYTES
    }

    /// See [`Heap::shed`](crate::heap::Heap::shed).
    pub(super) fn shed(&mut self) -> bool {
        self.pending.shed();
        if let Some(mut consumer) = self.consumers.last_entry()
            && !consumer.get_mut().pending.shed()
        {
            consumer.remove();
        }
        !self.consumers.is_empty() || !self.pending.is_empty()
    }

    /// Returns `entries_read`, or `None` if entries that the group has not read yet may have been
    /// trimmed or deleted.
    fn reliable_count(&self, entries: &Entries) -> Option<i64> {
        let position = self.last_delivered_id;
        let count = self.entries_read?;
        if position >= entries.first_id().max(entries.max_deleted_id) { Some(count) } else { None }
    }

    /// Removes an entry from the group's list only, and returns the name of its consumer.
    fn remove_pending(&mut self, id: StreamId) -> Option<Rc<[u8]>> {
        let delivery = self.pending.remove(id)?;
        if let Some(journal) = &mut self.journal {
            save_removed(&mut journal.pending, id, delivery.clone());
        }
        Some(delivery.consumer)
    }

    fn consumer_or_new(&mut self, name: &[u8]) -> (Rc<[u8]>, &mut Consumer) {
        let (name, times) = match self.consumers.get_key_value(name) {
            Some((name, old)) => (Rc::clone(name), Some((old.seen_ms, old.active_ms))),
            None => {
                self.consumers_memory += CONSUMER_BYTES + name.len();
                (name.into(), None)
            }
        };
        if let Some(journal) = &mut self.journal {
            journal.consumers.entry(Rc::clone(&name)).or_insert(times);
        }
        (Rc::clone(&name), self.consumers.entry(name).or_default())
    }
}

impl Undoable for Group {
    fn record(&mut self) {
        let position = (self.last_delivered_id, self.entries_read);
        let (pending, consumers) = Default::default();
        self.journal = Some(Box::new(Journal { position, pending, consumers }));
    }

    fn keep_changes(&mut self) {
        self.journal = None;
    }

    fn undo(&mut self) {
        let Some(journal) = self.journal.take() else { return };
        (self.last_delivered_id, self.entries_read) = journal.position;
        for (id, delivery) in journal.pending {
            match delivery {
                Some(Delivery { consumer, at_ms, count }) => {
                    self.deliver(id, &consumer, at_ms, count)
                }
                None => _ = self.acknowledge(id),
            }
        }
        for (name, times) in journal.consumers {
            if let Some(times) = times {
                let (_, consumer) = self.consumer_or_new(&name);
                (consumer.seen_ms, consumer.active_ms) = times;
            } else {
                self.remove_consumer(&name);
            }
        }
    }

    fn journal_bytes(&self) -> usize {
        self.journal.as_ref().map_or(0, |journal| {
            journal.pending.len() * DELIVERY_BYTES + journal.consumers.len() * CONSUMER_BYTES
        })
    }
}

impl Group {
    /// Encodes the group. `encode_pending` writes the pending entries of each consumer.
    pub(super) fn encode_with(
        &self,
        out: &mut WireWriter,
        mut encode_pending: impl FnMut(&mut WireWriter, &Rc<[u8]>),
    ) {
        self.last_delivered_id.encode(out);
        encode_optional(self.entries_read, out);
        out.u32(self.consumers.len() as u32);
        for (name, consumer) in &self.consumers {
            out.bytes(name);
            out.u64(consumer.seen_ms as u64);
            encode_optional(consumer.active_ms, out);
            out.u32(consumer.pending.len() as u32);
            encode_pending(out, name);
        }
    }
}

pub(super) fn encode_delivery(id: StreamId, delivery: &Delivery, out: &mut WireWriter) {
    id.encode(out);
    out.u64(delivery.at_ms as u64);
    out.u64(delivery.count as u64);
}

impl WireFormat for Group {
    fn encode(&self, out: &mut WireWriter) {
        self.encode_with(out, |out, consumer| {
            let pending = self.pending_of(consumer, StreamId::MIN);
            pending.for_each(|(id, delivery)| encode_delivery(*id, delivery, out));
        });
    }

    fn decode(input: &mut WireReader<'_>) -> Result<Self, Malformed> {
        let mut group = Self::new(StreamId::decode(input)?, decode_optional(input)?);
        for _ in 0..input.u32()? {
            let name = input.bytes()?;
            group.record_consumer(name, input.u64()? as i64, decode_optional(input)?);
            for _ in 0..input.u32()? {
                group.deliver(
                    StreamId::decode(input)?,
                    name,
                    input.u64()? as i64,
                    input.u64()? as i64,
                );
            }
        }
        Ok(group)
    }
}

fn encode_optional(value: Option<i64>, out: &mut WireWriter) {
    out.bool(value.is_some());
    out.u64(value.unwrap_or_default() as u64);
}

fn decode_optional(input: &mut WireReader<'_>) -> Result<Option<i64>, Malformed> {
    Ok(input.bool()?.then_some(input.u64()? as i64))
}
