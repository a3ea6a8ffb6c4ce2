//! Watches, which notify clients of changes to keys (KV-1).
//!
//! A watch receives each event once, in revision order. All matching events of a revision arrive in
//! one response, which may be fragmented if the watch allows it. A watch can start as far back as
//! the last compaction. Progress notifications confirm that the watch has not missed any events.
//!
//! Events are not queued for each watch, so a slow consumer cannot cause unbounded memory growth.
//! Delivery pauses while the consumer's send buffer is full. The watch later catches up from the
//! store's history (`lagging`). If the required history has been compacted, the watch is cancelled
//! with an error. Delivery also pauses while the unsent responses of all streams fill their memory,
//! and a revision with a large fan-out is delivered by catching up, which takes several rounds.
//!
//! | file | what it does |
//! | --- | --- |
//! | `requests` | creates and cancels watches |
//! | `deliver` | delivers new events to up-to-date watches |
//! | `ranges` | finds the watched ranges that contain a key |
//! | `catch_up` | catches up lagging watches from history |

mod catch_up;
mod deliver;
mod ranges;
mod requests;

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use prost::Message;
use quorate_contracts::{ServiceOutput, Time};

use super::Outputs;
use super::call::{ClientReply, Context, StreamId};
use super::round::Round;
use crate::messages::etcdserverpb as pb;
use crate::messages::mvccpb::{Event, KeyValue};
use crate::{Buffers, KeyRange, Revision};
use ranges::Ranges;

/// The maximum number of unsent bytes per stream. Above this limit, delivery to the stream's
/// watches is paused.
const UNSENT_BYTES_MAX: usize = 1 << 20;

/// The memory of a watch, besides its keys.
const WATCH_BYTES: u64 = 512;

/// The memory that an event takes, first as a message and then in its encoding.
fn event_bytes(event: &Event) -> u64 {
    let of = |kv: &Option<KeyValue>| kv.as_ref().map_or(0, |kv| kv.key.len() + kv.value.len());
    320 + 2 * (of(&event.kv) + of(&event.prev_kv)) as u64
}

/// Identifies a watch by stream and watch id.
type WatchRef = (StreamId, i64);

/// All watches of one server.
#[derive(Debug, Default)]
pub(super) struct WatchRegistry {
    streams: BTreeMap<StreamId, Stream>,
    /// Single-key watches, grouped by key.
    by_key: BTreeMap<Bytes, BTreeSet<WatchRef>>,
    by_range: Ranges,
    /// Streams that have a lagging watch and also have free space in their send buffer.
    ready: BTreeSet<StreamId>,
    /// The stream that was served last during catch-up.
    last_served: Option<StreamId>,
    /// The latest revision that has been delivered to all up-to-date watches.
    delivered: Revision,
    /// The number of watches.
    count: usize,
    pub(super) memory_bytes: u64,
    /// The number of watches that were refused for lack of memory.
    pub(super) refused: u64,
    /// The memory of unsent responses.
    pub(super) events: Buffers,
    pub(super) catching_up: Round,
    /// When lagging watches may continue.
    resume_at: Time,
}

/// The watches of one client.
#[derive(Debug, Default)]
struct Stream {
    context: Context,
    events: Buffers,
    watches: BTreeMap<i64, Watch>,
    lagging: BTreeSet<i64>,
    next_id: i64,
    /// The number of bytes queued for sending.
    unsent: usize,
    /// Whether a progress request is waiting for lagging watches to catch up.
    progress_wanted: bool,
}

#[derive(Debug)]
struct Watch {
    key: Bytes,
    range_end: Bytes,
    /// The first revision not yet delivered.
    next: Revision,
    no_put: bool,
    no_delete: bool,
    prev_kv: bool,
    fragment: bool,
    progress_notify: bool,
    notified_at: Time,
}

impl WatchRegistry {
    pub(super) fn new(events: Buffers) -> Self {
        Self { events, ..Self::default() }
    }

    pub(super) fn len(&self) -> usize {
        self.count
    }

    /// The watched keys and ranges with their watch counts. The range end is empty for a single-key
    /// watch.
    pub(super) fn watched(&self) -> impl Iterator<Item = (&[u8], &[u8], usize)> {
        let keys = self.by_key.iter().map(|(key, all)| (&key[..], &[][..], all.len()));
        keys.chain(self.by_range.all().map(|(key, end, all)| (key, end, all.len())))
    }

    /// The streams whose clients require a leader.
    pub(super) fn requiring_leader(&self) -> Vec<StreamId> {
        let requires = self.streams.iter().filter(|(_, stream)| stream.context.requires_leader);
        requires.map(|(id, _)| *id).collect()
    }

    /// When a lagging watch can make progress.
    pub(super) fn deadline(&self) -> Option<Time> {
        (!self.ready.is_empty()).then_some(self.resume_at)
    }

    /// Records that bytes were sent to a client.
    pub(super) fn sent(&mut self, id: StreamId, bytes: usize) {
        if let Some(stream) = self.streams.get_mut(&id) {
            stream.unsent = stream.unsent.saturating_sub(bytes);
            self.mark_ready(id);
        }
    }

    /// Removes a stream and its watches.
    pub(super) fn close(&mut self, id: StreamId) {
        let Some(stream) = self.streams.remove(&id) else { return };
        self.ready.remove(&id);
        for (watch_id, watch) in stream.watches {
            self.unlist((id, watch_id), &watch);
        }
    }

    fn mark_ready(&mut self, id: StreamId) {
        if self.streams.get(&id).is_some_and(|it| it.has_room() && !it.lagging.is_empty()) {
            self.ready.insert(id);
        } else {
            self.ready.remove(&id);
        }
    }

    fn list(&mut self, reference: WatchRef, watch: Watch) {
        self.count += 1;
        self.memory_bytes += watch.memory_bytes();
        if watch.range_end.is_empty() {
            self.by_key.entry(watch.key.clone()).or_default().insert(reference);
        } else {
            self.by_range.insert(&watch.key, &watch.range_end, reference);
        }
        let (stream, id) = reference;
        if let Some(stream) = self.streams.get_mut(&stream) {
            if watch.next <= self.delivered {
                stream.lagging.insert(id);
            }
            stream.watches.insert(id, watch);
        }
        self.mark_ready(stream);
    }

    fn unlist(&mut self, reference: WatchRef, watch: &Watch) {
        self.count -= 1;
        self.memory_bytes -= watch.memory_bytes();
        if !watch.range_end.is_empty() {
            self.by_range.remove(&watch.key, &watch.range_end, reference);
        } else if let Some(references) = self.by_key.get_mut(&watch.key) {
            references.remove(&reference);
            if references.is_empty() {
                self.by_key.remove(&watch.key);
            }
        }
    }

    /// Removes a watch.
    fn remove(&mut self, (stream_id, id): WatchRef) -> bool {
        let Some(stream) = self.streams.get_mut(&stream_id) else { return false };
        let Some(watch) = stream.watches.remove(&id) else { return false };
        stream.lagging.remove(&id);
        self.unlist((stream_id, id), &watch);
        self.mark_ready(stream_id);
        true
    }
}

impl Stream {
    fn has_room(&self) -> bool {
        self.unsent < UNSENT_BYTES_MAX
    }

    fn send(&mut self, stream: StreamId, response: pb::WatchResponse, out: &mut Outputs) {
        let bytes = response.encoded_len();
        self.unsent += bytes;
        let held =
            self.events.hold(256 + response.events.iter().map(event_bytes).sum::<u64>() as usize);
        let response = Box::new(response);
        out.push(ServiceOutput::Reply(ClientReply::Watch { stream, response, bytes, held }));
    }

    /// Sends a response. A response that is too large is split into fragments if the watch has
    /// enabled fragmentation.
    fn send_events(
        &mut self,
        to: WatchRef,
        header: pb::ResponseHeader,
        events: Vec<Event>,
        piece_bytes: usize,
        out: &mut Outputs,
    ) {
        let fragment = self.watches.get(&to.1).is_some_and(|watch| watch.fragment);
        let mut pieces = if fragment { in_pieces(events, piece_bytes) } else { vec![events] }
            .into_iter()
            .peekable();
        while let Some(events) = pieces.next() {
            let fragment = pieces.peek().is_some();
            let response = pb::WatchResponse {
                header: Some(header),
                watch_id: to.1,
                fragment,
                events,
                ..Default::default()
            };
            self.send(to.0, response, out);
        }
    }
}

impl Watch {
    fn memory_bytes(&self) -> u64 {
        WATCH_BYTES + (self.key.len() + self.range_end.len()) as u64
    }

    fn keys(&self) -> KeyRange<'_> {
        KeyRange::of(&self.key, &self.range_end)
    }

    /// Whether the watch starts no later than the store's next revision.
    fn has_begun(&self, newest: Revision) -> bool {
        self.next <= newest.next()
    }

    fn wants(&self, is_put: bool, revision: Revision) -> bool {
        let filtered = if is_put { self.no_put } else { self.no_delete };
        !filtered && revision >= self.next
    }
}

fn in_pieces(events: Vec<Event>, piece_bytes: usize) -> Vec<Vec<Event>> {
    let mut pieces = vec![Vec::new()];
    let mut bytes = 0;
    for event in events {
        let event_bytes = event.encoded_len();
        if bytes > 0 && bytes + event_bytes > piece_bytes {
            pieces.push(Vec::new());
            bytes = 0;
        }
        bytes += event_bytes;
        pieces.last_mut().expect("there is a first piece").push(event);
    }
    pieces
}
