//! Tracks the number of subscribers on each node, so that PUBLISH and PUBSUB can report
//! cluster-wide counts.

use std::collections::BTreeMap;

use quorate_contracts::{Malformed, WireFormat, WireReader, WireWriter};

use crate::Keyspace;
use crate::bounds::listener_bytes;

/// The kind of a subscription.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum Subscription {
    /// SUBSCRIBE.
    Channel,
    /// PSUBSCRIBE.
    Pattern,
    /// SSUBSCRIBE.
    Shard,
}

/// Subscriber counts by kind, name and node. Zero counts and names without subscribers are never
/// stored.
#[derive(Default)]
pub(crate) struct Subscriptions {
    names: [BTreeMap<Vec<u8>, BTreeMap<u64, u64>>; 3],
    bytes: usize,
}

impl Subscriptions {
    pub(crate) fn names(&self, kind: Subscription) -> impl ExactSizeIterator<Item = &Vec<u8>> {
        self.names[kind as usize].keys()
    }

    pub(crate) fn count(&self, kind: Subscription, name: &[u8]) -> usize {
        self.names[kind as usize].get(name).map_or(0, |nodes| nodes.values().sum::<u64>() as usize)
    }

    pub(crate) fn forget_node(&mut self, node: u64) {
        for names in &mut self.names {
            names.retain(|_, nodes| nodes.remove(&node).is_none() || !nodes.is_empty());
        }
        self.recount();
    }

    /// Estimates the memory of the names. Further subscribers to a name cost next to nothing here.
    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    fn recount(&mut self) {
        let names = self.names.iter().flat_map(BTreeMap::keys);
        self.bytes = names.map(|name| listener_bytes(1, name.len())).sum();
    }
}

impl Keyspace {
    /// Adds `delta` to the number of subscribers that `node` has for a channel or a pattern.
    pub fn subscribe(&mut self, node: u64, kind: Subscription, name: &[u8], delta: i64) {
        let names = &mut self.subscriptions.names[kind as usize];
        let nodes = names.entry(name.to_vec()).or_default();
        if nodes.is_empty() {
            self.subscriptions.bytes += listener_bytes(1, name.len());
        }
        let count = nodes.remove(&node).unwrap_or(0).saturating_add_signed(delta);
        if count > 0 {
            nodes.insert(node, count);
        } else if nodes.is_empty() {
            names.remove(name);
            self.subscriptions.bytes -= listener_bytes(1, name.len());
        }
    }
}

impl WireFormat for Subscriptions {
    fn encode(&self, out: &mut WireWriter) {
        for names in &self.names {
            out.u32(names.values().map(|nodes| nodes.len() as u32).sum());
            for (name, nodes) in names {
                for (node, count) in nodes {
                    out.bytes(name);
                    out.u64(*node);
                    out.u64(*count);
                }
            }
        }
    }

    fn decode(input: &mut WireReader<'_>) -> Result<Self, Malformed> {
        let mut all = Self::default();
        for names in &mut all.names {
            for _ in 0..input.count(1)? {
                names
                    .entry(input.bytes()?.to_vec())
                    .or_default()
                    .insert(input.u64()?, input.u64()?);
            }
        }
        all.recount();
        Ok(all)
    }
}
