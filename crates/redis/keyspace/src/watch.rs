//! WATCH. Watches are replicated, so that every replica reaches the same decision at EXEC.

use std::collections::{BTreeMap, BTreeSet};

use quorate_contracts::{Malformed, WireFormat, WireReader, WireWriter};

use crate::bounds::listener_bytes;
use crate::snapshot::decode_db;
use crate::store::Database;
use crate::{DATABASES, Keyspace};

/// Identifies a connection uniquely across the cluster.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct ClientId {
    /// The node that holds the connection.
    pub node: u64,
    /// The connection's number on that node.
    pub client: u64,
}

/// The watchers of one key, and whether the key existed when each watch began.
type Watchers = BTreeMap<ClientId, bool>;

#[derive(Default)]
pub(crate) struct Watches {
    by_client: BTreeMap<ClientId, BTreeSet<(usize, Vec<u8>)>>,
    /// The watches that have not been invalidated. Changing a key removes its watchers from this
    /// map.
    intact: [BTreeMap<Vec<u8>, Watchers>; DATABASES],
    bytes: usize,
    /// The watches that have been invalidated since [`Keyspace::begin_undo`].
    journal: Option<Journal>,
}

type Journal = Vec<(usize, Vec<u8>, Watchers)>;

/// Removes the watchers for which `is_invalid(existed)` holds.
fn invalidate_some(
    db: usize,
    key: &[u8],
    watchers: &mut Watchers,
    journal: &mut Option<Journal>,
    is_invalid: impl Fn(bool) -> bool,
) {
    let invalid: Watchers;
    (invalid, *watchers) = std::mem::take(watchers).into_iter().partition(|it| is_invalid(it.1));
    if let Some(journal) = journal.as_mut()
        && !invalid.is_empty()
    {
        journal.push((db, key.to_vec(), invalid));
    }
}

impl Watches {
    pub(crate) fn invalidate(&mut self, db: usize, key: &[u8]) {
        if let Some((key, watchers)) = self.intact[db].remove_entry(key)
            && let Some(journal) = &mut self.journal
        {
            journal.push((db, key, watchers));
        }
    }

    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    pub(crate) fn record(&mut self) {
        self.journal = Some(Vec::new());
    }

    pub(crate) fn keep_changes(&mut self) {
        self.journal = None;
    }

    pub(crate) fn undo(&mut self) {
        for (db, key, watchers) in self.journal.take().unwrap_or_default() {
            self.intact[db].entry(key).or_default().extend(watchers);
        }
    }

    /// Invalidates the watches on an expired key. A watch stays valid if the key had already
    /// expired when the watch began.
    pub(crate) fn expire(&mut self, db: usize, key: &[u8]) {
        if let Some(watchers) = self.intact[db].get_mut(key) {
            invalidate_some(db, key, watchers, &mut self.journal, |existed| existed);
        }
    }

    /// Invalidates watches after a database is flushed or swapped. A watch stays valid only if its
    /// key exists in neither the old database nor the new one.
    pub(crate) fn replace_database(&mut self, db: usize, new: &Database, now_ms: i64) {
        for (key, watchers) in &mut self.intact[db] {
            let exists = new.holds_live(key, now_ms);
            invalidate_some(db, key, watchers, &mut self.journal, |existed| existed || exists);
        }
    }

    /// Adds a watch. `existed` is `None` if the watch has already been invalidated.
    fn add(&mut self, client: ClientId, db: usize, key: &[u8], existed: Option<bool>) {
        let is_new = self.by_client.entry(client).or_default().insert((db, key.to_vec()));
        self.bytes += if is_new { listener_bytes(1, key.len()) } else { 0 };
        if is_new && let Some(existed) = existed {
            self.intact[db].entry(key.to_vec()).or_default().insert(client, existed);
        }
    }

    fn take_intact(&mut self, client: ClientId, db: usize, key: &[u8]) -> Option<bool> {
        let watchers = self.intact[db].get_mut(key)?;
        let existed = watchers.remove(&client);
        if watchers.is_empty() {
            self.intact[db].remove(key);
        }
        existed
    }
}

impl Keyspace {
    /// Starts watching a key for the client's next transaction.
    pub fn watch(&mut self, client: ClientId, db: usize, key: &[u8], now_ms: i64) {
        self.watches.add(client, db, key, Some(self.databases[db].holds_live(key, now_ms)));
    }

    /// Whether the client is watching any keys. [`forget_node`](Self::forget_node) removes the
    /// watches of all clients on a node.
    pub fn is_watching(&self, client: ClientId) -> bool {
        self.watches.by_client.contains_key(&client)
    }

    /// Removes the client's watches, and returns whether any watched key has changed or expired.
    pub fn unwatch(&mut self, client: ClientId, now_ms: i64) -> bool {
        let mut changed = false;
        for (db, key) in self.watches.by_client.remove(&client).unwrap_or_default() {
            self.watches.bytes -= listener_bytes(1, key.len());
            let exists = self.databases[db].holds_live(&key, now_ms);
            changed |= self.watches.take_intact(client, db, &key) != Some(exists);
        }
        changed
    }

    /// Drops the watches and subscriptions of a node that has lost its connections.
    pub fn forget_node(&mut self, node: u64) {
        let clients = ClientId { node, client: 0 }..=ClientId { node, client: u64::MAX };
        while let Some((client, _)) = self.watches.by_client.range(clients.clone()).next() {
            self.unwatch(*client, 0);
        }
        self.subscriptions.forget_node(node);
    }
}

impl WireFormat for Watches {
    fn encode(&self, out: &mut WireWriter) {
        out.u32(self.by_client.values().map(|keys| keys.len() as u32).sum());
        for (client, keys) in &self.by_client {
            for (db, key) in keys {
                let existed = self.intact[*db].get(key).and_then(|watchers| watchers.get(client));
                out.u64(client.node);
                out.u64(client.client);
                out.u8(*db as u8);
                out.bytes(key);
                out.bool(existed.is_some());
                out.bool(existed == Some(&true));
            }
        }
    }

    fn decode(input: &mut WireReader<'_>) -> Result<Self, Malformed> {
        let mut watches = Self::default();
        for _ in 0..input.count(1)? {
            let client = ClientId { node: input.u64()?, client: input.u64()? };
            watches.add(
                client,
                decode_db(input)?,
                input.bytes()?,
                input.bool()?.then_some(input.bool()?),
            );
        }
        Ok(watches)
    }
}
