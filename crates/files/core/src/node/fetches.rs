//! Fetches byte ranges from the nearest replica, and falls back to the next one after a failure
//! (GFS-3). A range of a stripe comes from the one fragment that has it, or else is decoded from others.
//!
//! Outdated locations are harmless: a server either returns correct data or reports that it does
//! not have the range.

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;
use quorate_contracts::{NodeId, Time};
use quorate_namespace::{ChunkId, Extent};

use super::context::{Context, join};
use super::decoding::Decodings;
use crate::error::Error;
use crate::link::Call;
use crate::message::Head;
use crate::places::{Holder, Places, StripeMap};

const CACHED_MAX: usize = 4096;
/// How long a fetch waits in the queues of busy servers, as a multiple of the timeout.
const QUEUED_TIMEOUTS_MAX: u32 = 3;

/// The servers that a fetch may ask.
#[derive(Clone)]
pub(super) enum Sources {
    Nearest,
    /// The servers that the leader chose for a copy.
    Among(Places),
    /// The server whose replica is being checked.
    Only(NodeId),
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Step {
    Locating,
    Asking(NodeId, Time),
    /// The range is being decoded from other fragments. The field is the key of the decoding.
    Decoding(u64),
    Pausing(Time),
}

/// Reports that a fetch which spans several fragments was split. A new fetch covers the rest of its range.
pub(super) struct Split {
    pub(super) key: u64,
    pub(super) rest_key: u64,
    pub(super) rest: Extent,
}

struct Fetch {
    /// The caller's identifier for the whole range.
    key: u64,
    /// The part of the range that is still missing. A damaged replica may return only a prefix of
    /// it.
    range: Extent,
    parts: Vec<Bytes>,
    sources: Sources,
    tried: Vec<NodeId>,
    has_decoded: bool,
    step: Step,
    began: Time,
    /// Whether a server has declined for lack of resources, so that a later attempt may succeed.
    was_declined: bool,
    /// Whether one of the servers in `tried` is working, but has not answered yet.
    is_queued: bool,
    /// Whether a server in `tried` has timed out, and whether one has replied that it lacks the bytes.
    is_unanswered: bool,
    was_denied: bool,
}

#[derive(Default)]
pub(super) struct Fetches {
    running: BTreeMap<u64, Fetch>,
    /// The cached locations of each chunk. An entry is `None` while a lookup at the master is
    /// pending.
    locations: BTreeMap<ChunkId, Option<Places>>,
    /// When each cached stripe first needed decoding. Its locations must be refreshed after a while, because
    /// the missing fragment may be back, or may be on another server.
    decoded_at: BTreeMap<ChunkId, Time>,
    decodings: Decodings,
    /// When each server last sent bytes. This tells a busy server from a dead one.
    served_at: BTreeMap<NodeId, Time>,
    /// The splits that the caller must handle before it handles `ended`.
    pub(super) splits: VecDeque<Split>,
    pub(super) ended: Vec<(u64, Result<Bytes, Error>)>,
}

impl Fetches {
    pub(super) fn is_empty(&self) -> bool {
        self.running.is_empty()
    }

    /// The memory of the fragments that are being fetched for decoding.
    pub(super) fn decoding_bytes(&self) -> usize {
        self.decodings.bytes
    }

    /// Starts a fetch, and returns the key that identifies its result.
    pub(super) fn start(
        &mut self,
        cx: &mut Context,
        range: Extent,
        is_local: bool,
        sources: Sources,
    ) -> u64 {
        let key = cx.serial();
        let fetch = self.running.entry(key).or_insert(Fetch::new(cx, key, range, sources));
        if is_local && !matches!(fetch.sources, Sources::Only(_)) {
            fetch.ask(cx, key, cx.node, range)
        } else {
            self.advance(cx, key)
        }
        key
    }

    /// Sends the request to the next server. If all servers have failed, the fetch pauses and then
    /// restarts with fresh locations.
    fn advance(&mut self, cx: &mut Context, id: u64) {
        let Some(fetch) = self.running.get_mut(&id) else { return };
        let chunk = fetch.range.chunk;
        if self.decoded_at.get(&chunk).is_some_and(|at| *at + cx.config.heartbeat <= cx.now) {
            self.decoded_at.remove(&chunk);
            self.locations.remove(&chunk);
        }
        let locate = || {
            cx.call(Call::Locate(chunk));
            None
        };
        fetch.step = Step::Locating;
        let places = match &fetch.sources {
            Sources::Nearest => self.locations.entry(chunk).or_insert_with(locate).as_ref(),
            Sources::Among(places) => Some(places),
            Sources::Only(node) => Some(&Places::Replicas(vec![*node])),
        };
        let sources = match places {
            None => return,
            Some(Places::Stripe(map)) => {
                let map = map.clone();
                return self.read_stripe(cx, id, map);
            }
            Some(Places::Replicas(sources)) => sources,
        };
        let untried = sources.iter().copied().filter(|node| !fetch.tried.contains(node));
        if let Some(next) = untried.min_by_key(|node| cx.suspects(*node)) {
            return fetch.ask(cx, id, next, fetch.range);
        }
        self.pause_or_fail(cx, id, Error::Unreadable(chunk));
    }

    /// Asks the fragment's server, unless decoding is more likely to be quick. If the chosen method fails,
    /// the other one is tried next.
    fn read_stripe(&mut self, cx: &mut Context, id: u64, map: StripeMap) {
        let Some(fetch) = self.running.get_mut(&id) else { return };
        let chunk = fetch.range.chunk;
        let Some((index, range)) = map.find(fetch.range) else {
            return self.pause_or_fail(cx, id, Error::Unreadable(chunk));
        };
        let mut rest = fetch.range;
        fetch.range = rest.take(range.length);
        let split = (rest.length > 0).then(|| (fetch.key, fetch.sources.clone()));
        let is_quick = |it: &Holder| it.is_ready && !cx.suspects(it.node);
        let can_decode_quickly = map.holders.iter().flatten().filter(|it| is_quick(it)).count()
            >= map.stripe.layout.data.into();
        match map.holders[index].filter(|it| !fetch.tried.contains(&it.node)) {
            Some(holder) if is_quick(&holder) || !can_decode_quickly || fetch.has_decoded => {
                fetch.ask(cx, id, holder.node, range);
            }
            _ if fetch.has_decoded => self.pause_or_fail(cx, id, Error::Unreadable(chunk)),
            _ => {
                if matches!(fetch.sources, Sources::Nearest) {
                    self.decoded_at.entry(chunk).or_insert(cx.now);
                }
                fetch.has_decoded = true;
                fetch.step = Step::Decoding(self.decodings.start(cx, id, map, (index, range)));
            }
        }
        if let Some((key, sources)) = split {
            let rest_key = cx.serial();
            self.splits.push_back(Split { key, rest_key, rest });
            self.running.insert(rest_key, Fetch::new(cx, rest_key, rest, sources));
            self.advance(cx, rest_key);
        }
    }

    /// Passes each finished decoding to its fetch. Returns false if none has finished.
    pub(super) fn collect_decodings(&mut self, cx: &mut Context) -> bool {
        let ended = std::mem::take(&mut self.decodings.ended);
        let has_any = !ended.is_empty();
        for (id, result) in ended {
            match (self.running.get_mut(&id), result) {
                (None, _) => {}
                (Some(_), Ok(bytes)) => self.accept(cx, id, bytes),
                (Some(fetch), Err(shortfall)) => {
                    fetch.was_declined |= shortfall.was_declined;
                    fetch.was_denied |= shortfall.was_denied;
                    fetch.is_unanswered |= shortfall.is_unanswered;
                    self.advance(cx, id);
                }
            }
        }
        has_any
    }

    /// Ends a round of attempts. `cause` is reported if the time is up and no server was busy.
    fn pause_or_fail(&mut self, cx: &Context, id: u64, cause: Error) {
        let Some(fetch) = self.running.get_mut(&id) else { return };
        self.locations.remove(&fetch.range.chunk);
        fetch.tried.clear();
        fetch.has_decoded = false;
        fetch.step = Step::Pausing(cx.now + cx.tick() * 4);
        let was_queued = std::mem::take(&mut fetch.is_queued);
        let was_denied = std::mem::take(&mut fetch.was_denied);
        let is_slow = std::mem::take(&mut fetch.is_unanswered) && !was_denied;
        let limit = match was_queued {
            true => cx.config.timeout * QUEUED_TIMEOUTS_MAX,
            false => cx.config.timeout / 2,
        };
        if cx.now.since(fetch.began) >= limit {
            let error = match fetch.sources {
                _ if fetch.was_declined => Error::Shortage,
                _ if was_queued => Error::Busy,
                Sources::Only(_) => Error::Interrupted,
                _ if is_slow => Error::Shortage,
                _ => cause,
            };
            self.ended.push((fetch.key, Err(error)));
            self.running.remove(&id);
        }
    }

    fn ids(&self, condition: impl Fn(&Fetch) -> bool) -> Vec<u64> {
        self.running.iter().filter(|(_, fetch)| condition(fetch)).map(|(id, _)| *id).collect()
    }

    fn advance_all(&mut self, cx: &mut Context, condition: impl Fn(&Fetch) -> bool) {
        for id in self.ids(condition) {
            self.advance(cx, id);
        }
    }

    pub(super) fn located(&mut self, cx: &mut Context, chunk: ChunkId, places: Places) {
        if self.locations.len().max(self.decoded_at.len()) >= CACHED_MAX {
            self.locations.clear();
            self.decoded_at.clear();
        }
        self.decoded_at.remove(&chunk);
        self.locations.insert(chunk, Some(places));
        self.advance_all(cx, |fetch| fetch.is_locating(chunk));
    }

    /// The masters have not answered, which says nothing about the chunk's replicas.
    pub(super) fn lookup_failed(&mut self, cx: &Context, chunk: ChunkId, error: Error) {
        self.locations.remove(&chunk);
        for id in self.ids(|fetch| fetch.is_locating(chunk)) {
            self.pause_or_fail(cx, id, error);
        }
    }

    /// Handles a reply. The bytes are accepted even if the request to that server has already timed
    /// out.
    pub(super) fn fetched(&mut self, cx: &mut Context, from: NodeId, id: u64, bytes: Bytes) {
        if !bytes.is_empty() {
            self.served_at.insert(from, cx.now);
        }
        let Some(fetch) = self.running.get_mut(&id) else {
            self.running.entry(!id).and_modify(|fetch| fetch.was_declined = true);
            return self.decodings.fetched(cx, id, bytes);
        };
        if (1..=fetch.range.length as usize).contains(&bytes.len()) {
            self.accept(cx, id, bytes);
        } else if matches!(fetch.sources, Sources::Only(_)) && !fetch.was_declined {
            self.ended.push((fetch.key, Err(Error::Unreadable(fetch.range.chunk))));
            self.running.remove(&id);
        } else if fetch.is_asking(from) {
            fetch.was_denied = true;
            if let Some(Some(Places::Replicas(cached))) = self.locations.get_mut(&fetch.range.chunk)
            {
                cached.sort_by_key(|node| *node == from);
            }
            self.advance(cx, id);
        }
    }

    fn accept(&mut self, cx: &mut Context, id: u64, bytes: Bytes) {
        let Some(mut fetch) = self.running.remove(&id) else { return };
        if let Step::Decoding(key) = fetch.step {
            self.decodings.cancel(key);
        }
        fetch.range.offset += bytes.len() as u32;
        fetch.range.length -= bytes.len() as u32;
        fetch.parts.push(bytes);
        if fetch.range.length == 0 {
            return self.ended.push((fetch.key, Ok(join(&fetch.parts))));
        }
        // Use a new id for the remaining range, so that late replies to the old request are
        // ignored.
        let id = cx.serial();
        self.running.insert(id, Fetch { tried: Vec::new(), has_decoded: false, ..fetch });
        self.advance(cx, id);
    }

    pub(super) fn lost(&mut self, cx: &mut Context, node: NodeId) {
        self.decodings.lost(cx, node);
        self.advance_all(cx, |fetch| fetch.is_asking(node));
    }

    pub(super) fn tick(&mut self, cx: &mut Context) {
        self.decodings.tick(cx);
        let now = cx.now;
        let is_due =
            |it: &Fetch| matches!(it.step, Step::Asking(_, at) | Step::Pausing(at) if at <= now);
        for fetch in self.running.values_mut().filter(|fetch| is_due(fetch)) {
            let Some(&slow) = fetch.tried.last() else { continue };
            cx.blame(slow);
            fetch.is_unanswered = true;
            let is_recent = |at: &Time| now.since(*at) < cx.config.timeout / 2;
            let serves_others = self.served_at.get(&slow).is_some_and(is_recent);
            // The local node needs no proof that it is alive, and it would have declined if its disk were
            // hanging.
            fetch.is_queued |= serves_others || (slow == cx.node && !fetch.was_declined);
        }
        self.advance_all(cx, is_due);
    }
}

impl Fetch {
    fn new(cx: &Context, key: u64, range: Extent, sources: Sources) -> Self {
        Self {
            key,
            range,
            parts: Vec::new(),
            sources,
            tried: Vec::new(),
            has_decoded: false,
            step: Step::Locating,
            began: cx.now,
            was_declined: false,
            is_queued: false,
            is_unanswered: false,
            was_denied: false,
        }
    }

    /// Sends the request to `node`. `range` is the location of the bytes on that server, in the chunk or in a
    /// fragment.
    fn ask(&mut self, cx: &mut Context, id: u64, node: NodeId, range: Extent) {
        self.tried.push(node);
        self.step = Step::Asking(node, cx.now + cx.config.slow_after);
        cx.send_head(node, Head::Fetch { id, range });
    }

    fn is_locating(&self, chunk: ChunkId) -> bool {
        self.step == Step::Locating && self.range.chunk == chunk
    }

    fn is_asking(&self, node: NodeId) -> bool {
        matches!(self.step, Step::Asking(asked, _) if asked == node)
    }
}
