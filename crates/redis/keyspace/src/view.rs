//! A read-only view of the keyspace for a particular caller and point in time.

use std::borrow::Cow;
use std::cell::RefCell;
use std::collections::BTreeMap;

use quorate_contracts::Random;

use crate::error::{Error, Result};
use crate::store::{Database, Entry};
use crate::value::{ValueRef, Variant};
use crate::{Caller, Keyspace};

/// The expired keys that a command has encountered. A key is stored once, however often it is
/// looked up, along with its database and the number of keys that came before it.
#[derive(Default)]
pub(crate) struct Overdue(BTreeMap<(usize, Vec<u8>), usize>);

impl Overdue {
    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The keys with their databases, in the order in which they were first encountered.
    pub(crate) fn into_keys(self) -> impl Iterator<Item = (usize, Vec<u8>)> {
        let mut keys = Vec::from_iter(self.0);
        keys.sort_unstable_by_key(|(_, order)| *order);
        keys.into_iter().map(|(key, _)| key)
    }

    fn add(&mut self, db: usize, key: &[u8]) {
        let order = self.0.len();
        self.0.entry((db, key.to_vec())).or_insert(order);
    }
}

#[derive(Clone, Copy)]
pub(crate) struct View<'a> {
    pub(crate) keyspace: &'a Keyspace,
    pub(crate) caller: &'a Caller<'a>,
    /// The random number generator. Commands from the log use the replicated generator, and other
    /// commands use a local one.
    pub(crate) random: &'a RefCell<Random>,
    /// Whether lookups update the hit and miss statistics.
    pub(crate) counts: bool,
}

impl<'a> View<'a> {
    pub(crate) fn database(self) -> &'a Database {
        &self.keyspace.databases[self.caller.db]
    }

    /// Returns whether the entry is still live. If it has expired, records that the key must be
    /// deleted through the log.
    pub(crate) fn check_deadline(self, entry: &Entry) -> bool {
        let expired = self.database().is_expired(entry, self.caller.now_ms);
        if expired {
            self.keyspace.overdue.borrow_mut().add(self.caller.db, entry.key());
        }
        !expired
    }

    /// Like [`check_deadline`](Self::check_deadline), for the fields of a hash. The entry is live
    /// while any field is.
    fn check_fields(self, entry: &Entry) -> bool {
        let now_ms = self.caller.now_ms;
        let Some(hash) = entry.expiring_hash().filter(|it| it.has_expired_fields(now_ms)) else {
            return true;
        };
        self.keyspace.overdue.borrow_mut().add(self.caller.db, entry.key());
        !hash.has_expired(now_ms)
    }

    pub(crate) fn entry(self, key: &[u8]) -> Option<&'a Entry> {
        let entry = self.database().get(key);
        let entry = entry.filter(|entry| self.check_deadline(entry) && self.check_fields(entry));
        if self.counts {
            self.keyspace.counters.count_lookup(entry.is_some());
        }
        entry
    }

    pub(crate) fn exists(self, key: &[u8]) -> bool {
        self.entry(key).is_some()
    }

    pub(crate) fn value(self, key: &[u8]) -> Option<ValueRef<'a>> {
        self.entry(key).map(Entry::value)
    }

    pub(crate) fn string(self, key: &[u8]) -> Result<Option<&'a [u8]>> {
        self.value(key).map(|value| value.as_string().ok_or(Error::WRONG_TYPE)).transpose()
    }

    pub(crate) fn get<T: Variant>(self, key: &[u8]) -> Result<Option<&'a T>> {
        self.value(key).map(|value| T::of(value).ok_or(Error::WRONG_TYPE)).transpose()
    }

    pub(crate) fn get_or_empty<T: Variant>(self, key: &[u8]) -> Result<Cow<'a, T>> {
        Ok(self.get(key)?.map_or_else(Cow::default, Cow::Borrowed))
    }

    /// Returns the key's deadline. The result is `None` if the key is missing, and `Some(None)` if
    /// it never expires.
    pub(crate) fn deadline(self, key: &[u8]) -> Option<Option<i64>> {
        self.entry(key).map(|entry| self.database().deadline(entry))
    }

    /// A random number below `bound`.
    pub(crate) fn random_below(self, bound: usize) -> usize {
        self.random.borrow_mut().below(bound as u64) as usize
    }
}
