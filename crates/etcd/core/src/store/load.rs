//! Imports or restores keys into a running store (`contracts::load`), and encodes the keys of a prefix as
//! items for such a load.
//!
//! The history is ordered by revision, so keys are written at new revisions. They keep their
//! `create_revision` and `version`. An import ends with a compaction, because a watch that resumes
//! at one of the source's revisions would otherwise miss deletions.
//!
//! Until the import ends, clients cannot use its leases, and they do not expire. This includes a lease
//! that is also attached to keys outside the imported prefix.

use std::ops::{Bound, ControlFlow};

use bytes::Bytes;
use quorate_contracts::load::{self, Action, Destination, ITEMS_MAX, Merged, State, Step};
use quorate_contracts::{Malformed, Progress, WireReader, WireWriter};

use super::index::Order;
use super::lease::Lease;
use super::txn::Transaction;
use super::version::{Position, Version};
use super::{Store, VersionId};
use crate::command::Event;
use crate::messages::mvccpb::KeyValue;
use crate::{KeyRange, LeaseId, Limits, Revision, prefix_end};

/// The memory that a stored key takes in addition to the size of its encoded item.
pub const ITEM_OVERHEAD_BYTES: u64 = 256;
/// The limit on the revision of an import's source. It leaves half of the revisions for later writes.
const REVISION_MAX: u64 = 1 << 62;

/// Encodes a key-value pair as an item of a load, under the name `key`. `ttl` is the TTL of its lease, or
/// `None` if there is no such lease.
pub fn encode_item(key: &[u8], found: &KeyValue, ttl: Option<i64>) -> Bytes {
    let mut out = WireWriter::default();
    out.bytes(key);
    out.bytes(&found.value);
    let lease = ttl.map_or(0, |_| found.lease);
    for number in [found.create_revision, found.version, lease, ttl.unwrap_or(0)] {
        out.u64(number as u64);
    }
    out.finish_tight()
}

/// Marks an item so that its key may be attached to an existing lease with the same id and TTL. This needs
/// `Feature::SixthRelease`, because older builds ignore the mark.
pub fn sharing_lease(item: &[u8]) -> Bytes {
    [item, &[1]].concat().into()
}

/// The lease fields of an item.
struct ItemLease {
    ttl: i64,
    may_share: bool,
}

/// Decodes a key and its lease. Its position is not part of the item.
fn decode_item(item: &[u8]) -> Result<(Version<'_>, ItemLease), Malformed> {
    let mut input = WireReader::from_slice(item);
    let version = Version {
        key: input.bytes()?,
        value: input.bytes()?,
        created: Revision(input.u64()? as i64),
        version: input.u64()?,
        lease: LeaseId(input.u64()? as i64),
        at: Position::default(),
    };
    let is_sound = !version.key.is_empty()
        && version.created.0 > 0
        && (1..REVISION_MAX).contains(&version.version);
    let lease = ItemLease { ttl: input.u64()? as i64, may_share: input.bool().unwrap_or(false) };
    if is_sound { Ok((version, lease)) } else { Err(Malformed("out of range")) }
}

fn read_item(item: &[u8]) -> Result<(Version<'_>, ItemLease), String> {
    decode_item(item).map_err(|error| format!("a key is {error}"))
}

fn name(key: &[u8]) -> String {
    String::from_utf8_lossy(key).into()
}

fn is_below(lease: &Lease, root: &str) -> bool {
    let mut keys =
        lease.keys.range::<[u8], _>((Bound::Included(root.as_bytes()), Bound::Unbounded));
    keys.next().is_some_and(|key| key.starts_with(root.as_bytes()))
}

impl Store {
    /// The prefix of an unfinished import, if any. It is fenced: clients cannot access its keys.
    #[inline]
    pub fn fence(&self) -> Option<&str> {
        self.load.fence()
    }

    #[inline]
    pub(crate) fn is_fenced(&self, keys: KeyRange<'_>) -> bool {
        let meets = |root: &[u8]| keys.meets(&KeyRange::of(root, &prefix_end(root)));
        self.fence().map(str::as_bytes).is_some_and(meets)
    }

    #[inline]
    pub(crate) fn is_lease_fenced(&self, id: LeaseId) -> bool {
        self.fence().is_some_and(|root| self.lease(id).is_some_and(|lease| is_below(lease, root)))
    }

    /// The first keys with a prefix.
    pub(super) fn first_keys(&self, prefix: &[u8], count: usize) -> Vec<VersionId> {
        let mut found = Vec::new();
        self.mvcc.walk(KeyRange::of(prefix, &prefix_end(prefix)), None, Order::Ascending, |id| {
            found.push(id);
            if found.len() < count { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
        });
        found
    }

    fn all_keys(&self, prefix: &[u8]) -> Result<Vec<VersionId>, String> {
        match self.is_fenced(KeyRange::of(prefix, &prefix_end(prefix))) {
            true => Err(format!("the import into {} is unfinished", self.load.root)),
            false => Ok(self.first_keys(prefix, usize::MAX)),
        }
    }

    /// The items for the keys with the prefix `from`, which is replaced by `to`, in the order of their
    /// creation. Also counts the keys that have a lease.
    pub fn items(&self, from: &[u8], to: &[u8]) -> Result<(Vec<Bytes>, usize), String> {
        let mut keys = self.all_keys(from)?;
        keys.sort_by_cached_key(|id| self.mvcc.get(*id).created);
        let mut leased = 0;
        let items = Vec::from_iter(keys.into_iter().map(|id| {
            let found = self.mvcc.key_value(id);
            let ttl = self.lease(LeaseId(found.lease)).map(|lease| lease.ttl);
            leased += usize::from(ttl.is_some());
            encode_item(&[to, &found.key[from.len()..]].concat(), &found, ttl)
        }));
        Ok((items, leased))
    }

    /// The largest key with this prefix, and its size with its value.
    pub fn largest_key(&self, prefix: &[u8]) -> Option<(&[u8], usize)> {
        let keys = self.first_keys(prefix, usize::MAX).into_iter().map(|id| self.mvcc.get(id));
        keys.map(|it| (it.key, it.key.len() + it.value.len())).max_by_key(|it| it.1)
    }

    pub(super) fn apply_load(&mut self, step: &Step, limits: &Limits, events: &mut Vec<Event>) {
        let items = step.action.items();
        let fits = |overhead, used, limit| {
            step.action.has_room(load::memory_bytes(items, overhead), used, limit)
        };
        let has_room = fits(ITEM_OVERHEAD_BYTES, self.memory_bytes(), limits.data_memory_bytes)
            && fits(0, self.bytes(), limits.quota_bytes);
        let refused = Step { after: step.after, action: Action::NoRoom };
        let mut state = std::mem::take(&mut self.load);
        let reply = state
            .apply(if has_room { step } else { &refused }, &mut Loader { store: self, events });
        self.load = state;
        events.push(Event::Loaded(Box::new(reply)));
    }
}

struct Loader<'a> {
    store: &'a mut Store,
    events: &'a mut Vec<Event>,
}

impl Loader<'_> {
    fn raise_revision(&mut self, above: u64) -> Result<(), String> {
        if above >= REVISION_MAX {
            return Err(format!("the revision {above} is too high"));
        }
        self.store.mvcc.current = self.store.revision().max(Revision(above as i64).next());
        Ok(())
    }

    fn compact(&mut self) {
        self.store.skip_revisions(1);
        self.events.push(Event::Compacted(self.store.compacted()));
    }

    fn insert(&mut self, root: &str, item: &[u8], at: Position) -> Result<(), String> {
        let (version, ItemLease { ttl, may_share }) = read_item(item)?;
        let Version { key, lease, created, .. } = version;
        let Store { mvcc, leases, .. } = &mut *self.store;
        if !key.starts_with(root.as_bytes()) || mvcc.newest(key).is_some() || created >= at.revision
        {
            return Err(format!("{} is outside {root}, repeated, or too new", name(key)));
        }
        let is_shared = |it: &Lease| may_share && it.ttl == ttl && !it.keys.is_empty();
        let exists = leases.get(lease).is_some_and(|it| is_below(it, root) || is_shared(it));
        if lease != LeaseId::NONE && !exists {
            leases.grant(lease, ttl).map_err(|refusal| format!("the lease {lease}: {refusal}"))?;
        }
        leases.move_key(key, LeaseId::NONE, lease);
        mvcc.write(&Version { at, ..version });
        mvcc.current = at.revision;
        Ok(())
    }
}

impl Destination for Loader<'_> {
    fn is_occupied(&self, root: &str) -> bool {
        !self.store.first_keys(root.as_bytes(), 1).is_empty()
    }

    fn begin(&mut self, root: &str, above: u64) -> Result<bool, String> {
        if root.is_empty() {
            return Err("the prefix is empty".into());
        }
        self.raise_revision(above).map(|()| false)
    }

    fn add(&mut self, root: &str, items: &[Bytes]) -> Result<(), String> {
        let revision = self.store.revision().next();
        let mut numbered = items.iter().zip(0..);
        numbered.try_for_each(|(item, sub)| self.insert(root, item, Position { revision, sub }))
    }

    fn end(&mut self, root: &str, _: Option<&Bytes>, above: u64) -> Result<(), String> {
        self.raise_revision(above)?;
        self.compact();
        let leases = self.store.leases.iter().filter(|(_, lease)| is_below(lease, root));
        self.events.extend(leases.map(|(id, _)| Event::LeaseGranted(id)));
        Ok(())
    }

    fn clear(&mut self, import: &State) -> Progress {
        let keys = self.store.first_keys(import.root.as_bytes(), ITEMS_MAX).into_iter();
        let owned = |version: Version<'_>| (version.key.to_vec(), version.lease);
        let keys: Vec<_> = keys.map(|id| owned(self.store.mvcc.get(id))).collect();
        let Store { mvcc, leases, .. } = &mut *self.store;
        let mut transaction = Transaction::begin(mvcc, leases);
        keys.iter().for_each(|(key, _)| transaction.delete(key));
        transaction.commit();
        for (_, id) in &keys {
            match leases.get(*id) {
                Some(lease) if lease.keys.is_empty() => {
                    _ = leases.revoke(*id);
                    self.events.push(Event::LeaseEnded(*id));
                }
                // Restart the timer of a lease that has keys outside the import. It may have passed its
                // deadline while it was fenced.
                Some(lease) if !is_below(lease, &import.root) => {
                    self.events.push(Event::LeaseGranted(*id));
                }
                _ => {}
            }
        }
        if keys.len() == ITEMS_MAX {
            return Progress::More;
        }
        // Compact, so that no watch or historical read can see a part of the removed import.
        if import.count > 0 {
            self.compact();
        }
        Progress::Done
    }

    fn merge(
        &mut self,
        items: &[Bytes],
        overwrite: bool,
        fence: Option<&str>,
    ) -> Result<Merged, String> {
        let mut merged = Merged::default();
        let Store { mvcc, leases, .. } = &mut *self.store;
        for item in items {
            let (version, _) = read_item(item)?;
            let Version { key, value, .. } = version;
            if let Some(root) = fence.filter(|root| key.starts_with(root.as_bytes())) {
                return Err(format!("an import into {root} is unfinished"));
            }
            let at = Position { revision: mvcc.current.next(), sub: 0 };
            match mvcc.newest(key).map(|id| mvcc.get(id).value == value) {
                _ if version.lease != LeaseId::NONE => continue,
                Some(true) => continue,
                Some(false) if !overwrite => {
                    merged.differing.push(name(key));
                    continue;
                }
                Some(false) => {
                    let old = mvcc.put(at, key, value, LeaseId::NONE);
                    leases.move_key(key, old, LeaseId::NONE);
                }
                None => mvcc.write(&Version { at, created: at.revision, ..version }),
            }
            mvcc.current = at.revision;
            merged.written += 1;
        }
        Ok(merged)
    }
}
