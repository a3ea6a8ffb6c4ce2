//! Replays the store's history to lagging watches, one slice at a time.

use prost::Message;

use super::deliver::SharedEvents;
use super::{Watch, WatchRef};
use crate::messages::etcdserverpb as pb;
use crate::messages::mvccpb::Event;
use crate::server::{Server, Step};
use crate::store::Mvcc;
use crate::{Revision, server::call::StreamId};

/// The maximum number of versions scanned per step, across all watches.
const VERSIONS_PER_STEP: usize = 4_000;
/// The size limit for the events in one response. A response may be larger, because a revision is
/// never split.
const RESPONSE_BYTES: usize = 256 << 10;

/// A watch's events from one slice of history.
struct Slice {
    events: Vec<Event>,
    /// The first revision that was not scanned.
    next: Revision,
    looked_at: usize,
}

impl Server {
    /// Advances lagging watches, serving streams in round-robin order.
    pub(in crate::server) fn catch_up_watches(&mut self, step: &mut Step<'_>) {
        let mut budget = VERSIONS_PER_STEP;
        while budget > 0 {
            let Some(stream) = self.watch_registry.next_ready() else { return };
            self.watch_registry.helped = Some(stream);
            let Some(watch) =
                self.watch_registry.streams.get(&stream).and_then(|s| s.lagging.first().copied())
            else {
                self.watch_registry.mark_ready(stream);
                continue;
            };
            let looked_at = self.help((stream, watch), budget, step);
            budget = budget.saturating_sub(looked_at.max(1));
            self.watch_registry.mark_ready(stream);
        }
    }

    /// Sends one slice of history to a lagging watch and returns the number of versions scanned.
    fn help(&mut self, to: WatchRef, budget: usize, step: &mut Step<'_>) -> usize {
        let Some(watch) =
            self.watch_registry.streams.get(&to.0).and_then(|stream| stream.watches.get(&to.1))
        else {
            return 0;
        };
        if watch.next < step.store.compacted() {
            self.end_compacted(to, step);
            return 0;
        }
        let slice = slice(watch, step.store.mvcc(), budget);
        // Everything before `next` has been delivered, so the client can resume from there.
        let header = self.header(Revision(slice.next.0 - 1));
        let piece_bytes = self.config.request_bytes_max;
        let delivered = self.watch_registry.delivered;
        let Some(stream) = self.watch_registry.streams.get_mut(&to.0) else { return 0 };
        if let Some(watch) = stream.watches.get_mut(&to.1) {
            watch.next = slice.next;
            watch.told_at = step.now;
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

    /// Cancels a watch because the next revision that it needs has been compacted. The response
    /// includes the compaction revision.
    fn end_compacted(&mut self, to: WatchRef, step: &mut Step<'_>) {
        self.watch_registry.remove(to);
        let header = Some(self.header(Revision(0)));
        let compact_revision = step.store.compacted().0;
        if let Some(stream) = self.watch_registry.streams.get_mut(&to.0) {
            let response = pb::WatchResponse {
                header,
                watch_id: to.1,
                canceled: true,
                compact_revision,
                ..Default::default()
            };
            stream.send(to.0, response, step.out);
        }
        self.answer_progress(to.0, step.out);
    }
}

impl super::WatchRegistry {
    /// The next ready stream in round-robin order.
    fn next_ready(&self) -> Option<StreamId> {
        let after = self.helped.map_or(StreamId(0), |helped| StreamId(helped.0.wrapping_add(1)));
        self.ready.range(after..).next().or_else(|| self.ready.first()).copied()
    }
}

/// Collects a watch's events from the next slice of history. The slice ends at a revision boundary,
/// so that a revision is never split across responses.
fn slice(watch: &Watch, mvcc: &Mvcc, budget: usize) -> Slice {
    let mut slice = Slice { events: Vec::new(), next: watch.next, looked_at: 0 };
    let mut bytes = 0;
    for id in mvcc.written_since(watch.next) {
        let (key, at) = mvcc.key_and_position(id);
        if at.revision >= slice.next {
            if slice.looked_at >= budget || bytes >= RESPONSE_BYTES {
                slice.next = at.revision;
                return slice;
            }
            slice.next = at.revision.next();
        }
        slice.looked_at += 1;
        if watch.keys().contains(key) && watch.wants(id.is_live(), at.revision) {
            let event = SharedEvents::new(mvcc, id).event(watch.prev_kv);
            bytes += event.encoded_len();
            slice.events.push(event);
        }
    }
    slice.next = mvcc.current().next();
    slice
}
