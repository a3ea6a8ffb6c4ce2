//! Replays the store's history to lagging watches, one slice at a time.

use prost::Message;
use quorate_contracts::Time;

use super::deliver::SharedEvents;
use super::requests::status_text;
use super::{Watch, WatchRef, event_bytes};
use crate::messages::etcdserverpb as pb;
use crate::messages::mvccpb::Event;
use crate::server::pacing::POLL;
use crate::server::{Server, Step};
use crate::store::{Mvcc, VersionId};
use crate::{Refusal, Revision, server::call::StreamId};

/// The maximum number of versions scanned per step, across all watches.
const VERSIONS_PER_STEP: usize = 4_000;
/// The size limit for the events in one response. A response may be larger, because a revision is
/// never split.
const RESPONSE_BYTES: usize = 256 << 10;

/// A watch's events from one slice of history.
#[derive(Default)]
struct Slice {
    events: Vec<Event>,
    /// The first revision that was not scanned.
    next: Revision,
    looked_at: usize,
    /// The memory of the events.
    memory_bytes: u64,
    /// Set if the events of the slice's first revision alone exceed a limit. The watch is then cancelled.
    refusal: Option<Refusal>,
}

impl Server {
    /// Advances lagging watches, serving streams in round-robin order.
    pub(in crate::server) fn catch_up_watches(&mut self, step: &mut Step<'_>) {
        let mut budget = VERSIONS_PER_STEP;
        while budget > 0 {
            let Some(stream) = self.watch_registry.next_ready() else { return };
            if self.watch_registry.must_pause(step.now) {
                return;
            }
            self.watch_registry.last_served = Some(stream);
            let Some(watch) =
                self.watch_registry.streams.get(&stream).and_then(|s| s.lagging.first().copied())
            else {
                self.watch_registry.mark_ready(stream);
                continue;
            };
            let looked_at = self.catch_up_watch((stream, watch), budget, step);
            budget = budget.saturating_sub(looked_at.max(1));
            self.watch_registry.catching_up.add(step.now, looked_at.max(1) as u64);
            self.watch_registry.mark_ready(stream);
        }
    }

    /// Sends one slice of history to a lagging watch and returns the number of versions scanned.
    fn catch_up_watch(&mut self, to: WatchRef, budget: usize, step: &mut Step<'_>) -> usize {
        let Some(watch) =
            self.watch_registry.streams.get(&to.0).and_then(|stream| stream.watches.get(&to.1))
        else {
            return 0;
        };
        if watch.next < step.store.compacted() {
            let compact_revision = step.store.compacted().0;
            self.end_watch(to, pb::WatchResponse { compact_revision, ..Default::default() }, step);
            return 0;
        }
        let events_max = self.config.limits.request_keys_max as usize / 4;
        let slice = slice(watch, step.store.mvcc(), budget, self.replies.limit(), events_max);
        self.watch_registry.catching_up.add(step.now, slice.memory_bytes / 256);
        if let Some(refusal) = slice.refusal {
            self.replies.count_refusal();
            let cancel_reason = status_text(refusal);
            self.end_watch(to, pb::WatchResponse { cancel_reason, ..Default::default() }, step);
            return slice.looked_at;
        }
        // Everything before `next` has been delivered, so the client can resume from there.
        let header = self.header(Revision(slice.next.0 - 1));
        let piece_bytes = self.config.request_bytes_max;
        let delivered = self.watch_registry.delivered;
        let Some(stream) = self.watch_registry.streams.get_mut(&to.0) else { return 0 };
        if let Some(watch) = stream.watches.get_mut(&to.1) {
            watch.next = slice.next;
            watch.notified_at = step.now;
        }
        if slice.next > delivered {
            stream.lagging.remove(&to.1);
        }
        if !slice.events.is_empty() {
            stream.send_events(to, header, slice.events, piece_bytes, step.out);
        }
        self.answer_progress(to.0, step.out);
        slice.looked_at
    }

    /// Cancels a watch that cannot get its next revision. `why` holds the compaction revision or
    /// another reason.
    fn end_watch(&mut self, to: WatchRef, why: pb::WatchResponse, step: &mut Step<'_>) {
        self.watch_registry.remove(to);
        let header = Some(self.header(Revision(0)));
        if let Some(stream) = self.watch_registry.streams.get_mut(&to.0) {
            let response = pb::WatchResponse { header, watch_id: to.1, canceled: true, ..why };
            stream.send(to.0, response, step.out);
        }
        self.answer_progress(to.0, step.out);
    }
}

impl super::WatchRegistry {
    /// Whether catching up must wait for memory or for the next round. Sets the time to resume.
    fn must_pause(&mut self, now: Time) -> bool {
        self.resume_at = if self.events.room() == 0 {
            now + POLL
        } else {
            self.catching_up.waits_until(now).unwrap_or(Time::ZERO)
        };
        self.resume_at != Time::ZERO
    }

    /// The next ready stream in round-robin order.
    fn next_ready(&self) -> Option<StreamId> {
        let after = self
            .last_served
            .map_or(StreamId(0), |last_served| StreamId(last_served.0.wrapping_add(1)));
        self.ready.range(after..).next().or_else(|| self.ready.first()).copied()
    }
}

/// Returns the versions that may match a watch, starting at its next revision. If the watched range has few
/// keys and few changes, the versions of those keys determine which revisions to visit, and the rest of the
/// history is skipped. The cost of this search is added to `looked_at`.
fn candidates<'a>(
    watch: &'a Watch,
    mvcc: &'a Mvcc,
    budget: usize,
    looked_at: &mut usize,
) -> Box<dyn Iterator<Item = VersionId> + 'a> {
    let since = move |from| mvcc.written_since_near(from, (!watch.no_delete).then(|| watch.keys()));
    let steps_max = budget.min(mvcc.written_since(watch.next).len()) / 8;
    let (steps, revisions) = mvcc.revisions_of(watch.keys(), watch.next, steps_max);
    *looked_at += steps;
    let Some(revisions) = revisions else { return Box::new(since(watch.next)) };
    Box::new(revisions.into_iter().flat_map(move |revision| {
        since(revision).take_while(move |id| mvcc.key_and_position(*id).1.revision == revision)
    }))
}

/// Collects a watch's events from the next slice of history. The slice ends at a revision boundary,
/// so that a revision is never split across responses. If the events of one revision take more than
/// `memory_max`, or are more than `events_max`, the slice is left incomplete.
fn slice(watch: &Watch, mvcc: &Mvcc, budget: usize, memory_max: u64, events_max: usize) -> Slice {
    let mut slice = Slice { next: watch.next, ..Slice::default() };
    // `earlier` holds the number of events, and their memory, from before the revision that is being read.
    let mut bytes = 0;
    let mut earlier = (0, 0);
    for id in candidates(watch, mvcc, budget, &mut slice.looked_at) {
        let (key, at) = mvcc.key_and_position(id);
        if at.revision >= slice.next {
            if slice.looked_at >= budget || bytes >= RESPONSE_BYTES {
                slice.next = at.revision;
                return slice;
            }
            slice.next = at.revision.next();
            earlier = (slice.events.len(), slice.memory_bytes);
        }
        slice.looked_at += 1;
        if watch.keys().contains(key) && watch.wants(id.is_live(), at.revision) {
            let event = SharedEvents::new(mvcc, id).event(watch.prev_kv);
            bytes += event.encoded_len();
            slice.memory_bytes += event_bytes(&event);
            slice.events.push(event);
        }
        if slice.memory_bytes > memory_max || slice.events.len() - earlier.0 > events_max {
            if earlier.0 > 0 {
                slice.events.truncate(earlier.0);
                slice.next = at.revision;
                slice.memory_bytes = earlier.1;
            } else if slice.memory_bytes > memory_max {
                slice.refusal = Some(Refusal::RevisionTooLarge);
            } else {
                slice.refusal = Some(Refusal::TooManyEvents);
            }
            return slice;
        }
    }
    slice.next = mvcc.current().next();
    slice
}
