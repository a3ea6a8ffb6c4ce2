//! Computes a range of a fragment from the same range of other fragments.
//!
//! A server answers with the intact prefix of a range, and the result is as long as the shortest answer. The caller
//! asks again for the rest. So the sources are chosen anew after each damaged block, and scattered damage stays readable.

use std::collections::BTreeMap;

use bytes::Bytes;
use quorate_contracts::{NodeId, Time};
use quorate_namespace::{Extent, FRAGMENT_ALIGNMENT};

use super::context::Context;
use crate::config::BLOCK_BYTES;
use crate::message::Head;
use crate::places::StripeMap;

/// The reasons why too few fragments have arrived for decoding.
#[derive(Clone, Copy, Default)]
pub(super) struct Shortfall {
    pub(super) was_declined: bool,
    pub(super) was_denied: bool,
    pub(super) is_unanswered: bool,
}

struct Decoding {
    fetch: u64,
    map: StripeMap,
    index: usize,
    wanted: Extent,
    /// The aligned range that the other fragments are asked for.
    window: Extent,
    /// The positions of the fragments that have not been requested yet. The best candidate is last.
    untried: Vec<usize>,
    /// The timeout of each pending request, or `None` once it has expired. A late answer is still used.
    asked: BTreeMap<usize, Option<Time>>,
    shards: BTreeMap<usize, Bytes>,
    gives_up_at: Time,
    shortfall: Shortfall,
}

#[derive(Default)]
pub(super) struct Decodings {
    /// The decodings by key. The id of a request for a fragment is the decoding's key plus the fragment's
    /// position.
    running: BTreeMap<u64, Decoding>,
    /// The memory of all shards.
    pub(super) bytes: usize,
    /// The finished decodings, by fetch id. A result may cover only the start of the range.
    pub(super) ended: Vec<(u64, Result<Bytes, Shortfall>)>,
}

impl Decodings {
    /// Starts to compute `wanted`, which is a range of the fragment at `index`. Returns the decoding's key.
    pub(super) fn start(
        &mut self,
        cx: &mut Context,
        fetch: u64,
        map: StripeMap,
        (index, wanted): (usize, Extent),
    ) -> u64 {
        let offset = wanted.offset - wanted.offset % FRAGMENT_ALIGNMENT;
        let mut length = wanted.end().next_multiple_of(FRAGMENT_ALIGNMENT) - offset;
        if self.bytes >= cx.config.memory_bytes {
            length = length.min(BLOCK_BYTES);
        }
        let rank = |other: usize| {
            if other == index {
                return None;
            }
            let holder = map.holders[other]?;
            Some(((holder.is_ready, !cx.suspects(holder.node), holder.node == cx.node), other))
        };
        // Among equally ranked holders, prefer data fragments to parity fragments.
        let mut ranked = Vec::from_iter((0..map.holders.len()).rev().filter_map(rank));
        ranked.sort_by_key(|(rank, _)| *rank);
        let key = cx.serial();
        cx.last_serial += map.holders.len() as u64;
        let decoding = Decoding {
            fetch,
            map,
            index,
            wanted,
            window: Extent { offset, length, ..wanted },
            untried: ranked.into_iter().map(|(_, other)| other).collect(),
            asked: BTreeMap::new(),
            shards: BTreeMap::new(),
            gives_up_at: cx.now + cx.config.timeout / 2,
            shortfall: Shortfall::default(),
        };
        self.bytes += decoding.cost();
        self.running.insert(key, decoding);
        self.advance(cx, key);
        key
    }

    pub(super) fn cancel(&mut self, key: u64) {
        self.bytes -= self.running.remove(&key).map_or(0, |decoding| decoding.cost());
    }

    /// The key of the decoding that waits for this request, and the position of the fragment.
    fn find(&self, id: u64) -> Option<(u64, usize)> {
        let (key, decoding) = self.running.range(..=id).next_back()?;
        let index = usize::try_from(id - key).ok()?;
        decoding.asked.contains_key(&index).then_some((*key, index))
    }

    /// Handles a reply whose id belongs to no fetch, and so may belong to a decoding.
    pub(super) fn fetched(&mut self, cx: &mut Context, id: u64, mut bytes: Bytes) {
        if let Some((key, _)) = self.find(!id) {
            self.running.entry(key).and_modify(|it| it.shortfall.was_declined = true);
        }
        let Some((key, index)) = self.find(id) else { return };
        let Some(decoding) = self.running.get_mut(&key) else { return };
        decoding.asked.remove(&index);
        bytes.truncate(bytes.len() - bytes.len() % FRAGMENT_ALIGNMENT as usize);
        if (1..=decoding.window.length as usize).contains(&bytes.len()) {
            decoding.shards.insert(index, bytes);
        } else {
            decoding.shortfall.was_denied = true;
        }
        self.advance(cx, key);
    }

    pub(super) fn lost(&mut self, cx: &mut Context, node: NodeId) {
        for Decoding { asked, map, .. } in self.running.values_mut() {
            asked.retain(|index, _| map.holders[*index].is_none_or(|it| it.node != node));
        }
        self.advance_all(cx);
    }

    pub(super) fn tick(&mut self, cx: &mut Context) {
        for Decoding { asked, map, shortfall, .. } in self.running.values_mut() {
            for (index, late_at) in asked {
                if late_at.take_if(|at| *at <= cx.now).is_some() {
                    map.holders[*index].into_iter().for_each(|holder| cx.blame(holder.node));
                    shortfall.is_unanswered = true;
                }
            }
        }
        self.advance_all(cx);
    }

    fn advance_all(&mut self, cx: &mut Context) {
        for key in Vec::from_iter(self.running.keys().copied()) {
            self.advance(cx, key);
        }
    }

    fn advance(&mut self, cx: &mut Context, key: u64) {
        let Some(decoding) = self.running.get_mut(&key) else { return };
        let Decoding { shards, asked, untried, .. } = &*decoding;
        let result = if shards.len() >= decoding.needed() {
            Ok(decoding.decode(cx))
        } else if shards.len() + asked.len() + untried.len() < decoding.needed()
            || decoding.gives_up_at <= cx.now
        {
            Err(decoding.shortfall)
        } else {
            return decoding.ask_more(cx, key);
        };
        self.ended.push((decoding.fetch, result));
        self.cancel(key);
    }
}

impl Decoding {
    fn needed(&self) -> usize {
        self.map.stripe.layout.data.into()
    }

    fn cost(&self) -> usize {
        self.needed() * self.window.length.max(BLOCK_BYTES) as usize
    }

    fn ask_more(&mut self, cx: &mut Context, key: u64) {
        while self.shards.len() + self.asked.values().flatten().count() < self.needed()
            && let Some(index) = self.untried.pop()
            && let Some(holder) = self.map.holders[index]
        {
            self.asked.insert(index, Some(cx.now + cx.config.slow_after));
            let range = Extent { chunk: self.map.stripe.fragment(index), ..self.window };
            cx.send_head(holder.node, Head::Fetch { id: key + index as u64, range });
        }
    }

    fn decode(&mut self, cx: &mut Context) -> Bytes {
        let length = self.shards.values().map(Bytes::len).min().unwrap_or_default();
        self.shards.values_mut().for_each(|shard| shard.truncate(length));
        let shard = cx.codec.restore(self.map.stripe.layout, &self.shards, self.index);
        let start = (self.wanted.offset - self.window.offset) as usize;
        let bytes = shard.slice(start..length.min(start + self.wanted.length as usize));
        cx.counters.decoded_bytes += bytes.len() as u64;
        bytes
    }
}
