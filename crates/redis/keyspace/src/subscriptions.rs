//! Tracks the number of subscribers on each node, so that PUBLISH and PUBSUB can report
//! cluster-wide counts.

use std::collections::BTreeMap;

use quorate_contracts::{Malformed, WireFormat, WireReader, WireWriter};

use crate::Keyspace;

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
pub(crate) struct Subscriptions([BTreeMap<Vec<u8>, BTreeMap<u64, u64>>; 3]);

impl Subscriptions {
    pub(crate) fn names(&self, kind: Subscription) -> impl ExactSizeIterator<Item = &Vec<u8>> {
        self.0[kind as usize].keys()
    }

    pub(crate) fn count(&self, kind: Subscription, name: &[u8]) -> usize {
        self.0[kind as usize].get(name).map_or(0, |nodes| nodes.values().sum::<u64>() as usize)
    }

    pub(crate) fn forget_node(&mut self, node: u64) {
        for names in &mut self.0 {
            names.retain(|_, nodes| nodes.remove(&node).is_none() || !nodes.is_empty());
        }
    }
}

impl Keyspace {
    /// Adds `delta` to the number of subscribers that `node` has for a channel or a pattern.
    pub fn subscribe(&mut self, node: u64, kind: Subscription, name: &[u8], delta: i64) {
        let names = &mut self.subscriptions.0[kind as usize];
        let nodes = names.entry(name.to_vec()).or_default();
        let count = nodes.remove(&node).unwrap_or(0).saturating_add_signed(delta);
        if count > 0 {
            nodes.insert(node, count);
        } else if nodes.is_empty() {
            names.remove(name);
        }
    }
}

impl WireFormat for Subscriptions {
    fn encode(&self, out: &mut WireWriter) {
        for names in &self.0 {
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
        for names in &mut all.0 {
            for _ in 0..input.count(1)? {
                names
                    .entry(input.bytes()?.to_vec())
                    .or_default()
                    .insert(input.u64()?, input.u64()?);
            }
        }
        Ok(all)
    }
}
