//! Fetches byte ranges from the nearest replica, and falls back to the next one after a failure
//! (GFS-3).
//!
//! Outdated locations are harmless: a server either returns correct data or reports that it does
//! not have the range.

use std::collections::BTreeMap;

use bytes::Bytes;
use quorate_contracts::{NodeId, Time};
use quorate_namespace::{ChunkId, Extent};

use super::context::{Context, join};
use crate::error::Error;
use crate::link::Call;
use crate::message::Head;

const CACHED_MAX: usize = 4096;
/// How long a fetch waits in the queues of busy servers, as a multiple of the timeout.
const QUEUED_TIMEOUTS_MAX: u32 = 3;

/// The servers that a fetch may ask.
#[derive(Clone)]
pub(super) enum Sources {
    Nearest,
    /// The servers that the leader chose for a copy.
    Among(Vec<NodeId>),
    /// The server whose replica is being checked.
    Only(NodeId),
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Step {
    Locating,
    Asking(NodeId, Time),
    Pausing(Time),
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
    step: Step,
    began: Time,
    /// Whether a server has declined for lack of resources, so that a later attempt may succeed.
    was_declined: bool,
    /// Whether one of the servers in `tried` is working, but has not answered yet.
    is_queued: bool,
    /// Whether one of them has not answered in time, and whether one has said that it lacks the bytes.
    is_unanswered: bool,
    was_denied: bool,
}

#[derive(Default)]
pub(super) struct Fetches {
    running: BTreeMap<u64, Fetch>,
    /// The cached locations of each chunk. An entry is `None` while a lookup at the master is
    /// pending.
    locations: BTreeMap<ChunkId, Option<Vec<NodeId>>>,
    /// When each server last sent bytes. This tells a busy server from a dead one.
    served_at: BTreeMap<NodeId, Time>,
    pub(super) ended: Vec<(u64, Result<Bytes, Error>)>,
}

impl Fetches {
    pub(super) fn is_empty(&self) -> bool {
        self.running.is_empty()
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
        let parts = Vec::new();
        let tried = Vec::new();
        let fetch = Fetch {
            key,
            range,
            parts,
            sources,
            tried,
            step: Step::Locating,
            began: cx.now,
            was_declined: false,
            is_queued: false,
            is_unanswered: false,
            was_denied: false,
        };
        let fetch = self.running.entry(key).or_insert(fetch);
        if is_local && !matches!(fetch.sources, Sources::Only(_)) {
            fetch.ask(cx, key, cx.node)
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
        let locate = || {
            cx.call(Call::Locate(chunk));
            None
        };
        let sources = match &fetch.sources {
            Sources::Nearest => self.locations.entry(chunk).or_insert_with(locate).as_deref(),
            Sources::Among(nodes) => Some(&nodes[..]),
            Sources::Only(node) => Some(std::slice::from_ref(node)),
        };
        fetch.step = Step::Locating;
        let Some(sources) = sources else { return };
        let untried = sources.iter().copied().filter(|node| !fetch.tried.contains(node));
        if let Some(next) = untried.min_by_key(|node| cx.suspects(*node)) {
            return fetch.ask(cx, id, next);
        }
        self.pause_or_fail(cx, id, Error::Unreadable(chunk));
    }

    /// Ends a round of attempts. `cause` is reported if the time is up and no server was busy.
    fn pause_or_fail(&mut self, cx: &Context, id: u64, cause: Error) {
        let Some(fetch) = self.running.get_mut(&id) else { return };
        self.locations.remove(&fetch.range.chunk);
        fetch.tried.clear();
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

    pub(super) fn located(&mut self, cx: &mut Context, chunk: ChunkId, sources: Vec<NodeId>) {
        if self.locations.len() >= CACHED_MAX {
            self.locations.clear();
        }
        self.locations.insert(chunk, Some(sources));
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
            return;
        };
        if (1..=fetch.range.length as usize).contains(&bytes.len()) {
            self.accept(cx, id, bytes);
        } else if matches!(fetch.sources, Sources::Only(_)) && !fetch.was_declined {
            self.ended.push((fetch.key, Err(Error::Unreadable(fetch.range.chunk))));
            self.running.remove(&id);
        } else if fetch.is_asking(from) {
            fetch.was_denied = true;
            let cached = self.locations.get_mut(&fetch.range.chunk).into_iter().flatten();
            cached.for_each(|sources| sources.sort_by_key(|node| *node == from));
            self.advance(cx, id);
        }
    }

    fn accept(&mut self, cx: &mut Context, id: u64, bytes: Bytes) {
        let Some(mut fetch) = self.running.remove(&id) else { return };
        fetch.range.offset += bytes.len() as u32;
        fetch.range.length -= bytes.len() as u32;
        fetch.parts.push(bytes);
        if fetch.range.length == 0 {
            return self.ended.push((fetch.key, Ok(join(&fetch.parts))));
        }
        // Use a new id for the remaining range, so that late replies to the old request are
        // ignored.
        let id = cx.serial();
        self.running.insert(id, Fetch { tried: Vec::new(), ..fetch });
        self.advance(cx, id);
    }

    pub(super) fn lost(&mut self, cx: &mut Context, node: NodeId) {
        self.advance_all(cx, |fetch| fetch.is_asking(node));
    }

    pub(super) fn tick(&mut self, cx: &mut Context) {
        let now = cx.now;
        let is_due =
            |it: &Fetch| matches!(it.step, Step::Asking(_, at) | Step::Pausing(at) if at <= now);
        for fetch in self.running.values_mut().filter(|fetch| is_due(fetch)) {
            let Some(&slow) = fetch.tried.last() else { continue };
            cx.blame(slow);
            fetch.is_unanswered = true;
            let is_recent = |at: &Time| now.since(*at) < cx.config.timeout / 2;
            let serves_others = self.served_at.get(&slow).is_some_and(is_recent);
            // This node is alive, and declines if its disk hangs.
            fetch.is_queued |= serves_others || (slow == cx.node && !fetch.was_declined);
        }
        self.advance_all(cx, is_due);
    }
}

impl Fetch {
    fn ask(&mut self, cx: &mut Context, id: u64, node: NodeId) {
        self.tried.push(node);
        self.step = Step::Asking(node, cx.now + cx.config.slow_after);
        cx.send_head(node, Head::Fetch { id, range: self.range });
    }

    fn is_locating(&self, chunk: ChunkId) -> bool {
        self.step == Step::Locating && self.range.chunk == chunk
    }

    fn is_asking(&self, node: NodeId) -> bool {
        matches!(self.step, Step::Asking(asked, _) if asked == node)
    }
}
