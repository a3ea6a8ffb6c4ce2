//! Handles requests to create and cancel watches.

use bytes::Bytes;

use super::{Stream, Watch};
use crate::messages::etcdserverpb as pb;
use crate::messages::etcdserverpb::watch_create_request::FilterType;
use crate::messages::etcdserverpb::watch_request::RequestUnion;
use crate::server::call::{Context, StreamId};
use crate::server::{ClientReply, Outputs, Server, Step};
use crate::{KeyRange, RangeEnd, Refusal, Revision};

/// The placeholder id for responses that do not belong to any watch.
const NO_WATCH: i64 = -1;
/// Extra memory for the responses to watch requests, so that they can be sent while events fill the budget.
const OVERDRAFT_BYTES: u64 = 1 << 20;
const DUPLICATE_ID: &str = "mvcc: duplicate watch ID provided on the WatchStream";
const EMPTY_RANGE: &str = "mvcc: watcher range is empty";

impl Server {
    pub(in crate::server) fn watch_opened(
        &mut self,
        stream: StreamId,
        context: Context,
        step: &mut Step<'_>,
    ) {
        if context.requires_leader && self.is_cut_off(step.now) {
            return step.reply(ClientReply::End { stream, refusal: Refusal::NoLeader });
        }
        let events = self.watch_registry.events.clone();
        self.watch_registry.streams.insert(stream, Stream { context, events, ..Stream::default() });
    }

    pub(in crate::server) fn watch_asked(
        &mut self,
        stream: StreamId,
        request: pb::WatchRequest,
        step: &mut Step<'_>,
    ) {
        // Events can exceed their budget by at most one response. Any use beyond that comes from responses
        // to watch requests, which never wait for memory, so the stream that sends further requests is
        // closed.
        let events = &self.watch_registry.events;
        if events.used() > (events.limit() + self.replies.limit()).saturating_add(OVERDRAFT_BYTES)
            && self.watch_registry.streams.contains_key(&stream)
        {
            events.count_refusal();
            self.watch_registry.close(stream);
            return step.reply(ClientReply::End { stream, refusal: Refusal::EventsFull });
        }
        // Skip the revisions that were written while there were no watches.
        if self.watch_registry.delivered < step.store.revision() && self.watch_registry.len() == 0 {
            self.watch_registry.delivered = step.store.revision();
        }
        match request.request_union {
            Some(RequestUnion::CreateRequest(create)) => self.create(stream, create, step),
            Some(RequestUnion::CancelRequest(cancel)) => self.cancel(stream, cancel.watch_id, step),
            Some(RequestUnion::ProgressRequest(_)) => {
                if let Some(stream) = self.watch_registry.streams.get_mut(&stream) {
                    stream.progress_wanted = true;
                }
                self.answer_progress(stream, step.out);
            }
            None => {}
        }
    }

    /// Ends the streams that watch keys of an unfinished import. Clients reconnect after a stream ends,
    /// whereas they would not retry a cancelled watch.
    pub(in crate::server) fn end_fenced_watches(&mut self, step: &mut Step<'_>) {
        if step.store.fence().is_none() {
            return;
        }
        let streams = self.watch_registry.streams.iter();
        let is_fenced = |watch: &Watch| step.store.is_fenced(watch.keys());
        let fenced = streams.filter(|(_, stream)| stream.watches.values().any(is_fenced));
        for stream in fenced.map(|(id, _)| *id).collect::<Vec<_>>() {
            self.end_fenced_stream(stream, step);
        }
    }

    fn end_fenced_stream(&mut self, stream: StreamId, step: &mut Step<'_>) {
        self.watch_registry.close(stream);
        step.reply(ClientReply::End { stream, refusal: Refusal::Importing });
    }

    fn create(&mut self, to: StreamId, create: pb::WatchCreateRequest, step: &mut Step<'_>) {
        if step.store.is_fenced(KeyRange::of(&create.key, &create.range_end)) {
            return self.end_fenced_stream(to, step);
        }
        let response = match self.set(to, create, step) {
            Ok(watch_id) => pb::WatchResponse { watch_id, created: true, ..Default::default() },
            Err(cancel_reason) => pb::WatchResponse {
                watch_id: NO_WATCH,
                created: true,
                canceled: true,
                cancel_reason,
                ..Default::default()
            },
        };
        let header = Some(self.header(step.store.revision()));
        if let Some(stream) = self.watch_registry.streams.get_mut(&to) {
            stream.send(to, pb::WatchResponse { header, ..response }, step.out);
        }
        self.watch_registry.mark_ready(to);
    }

    /// Creates a watch and returns its id or an error message.
    fn set(
        &mut self,
        to: StreamId,
        create: pb::WatchCreateRequest,
        step: &Step<'_>,
    ) -> Result<i64, String> {
        // Copy the keys, because they share the buffer of the whole request.
        let key = Bytes::copy_from_slice(if create.key.is_empty() { &[0] } else { &create.key });
        self.check_watch(to, &create, &key, step)?;
        let delivered = self.watch_registry.delivered;
        let stream = self.watch_registry.streams.get_mut(&to);
        let stream = stream.ok_or_else(|| Refusal::WatchCanceled.to_string())?;
        let id = if create.watch_id != 0 { create.watch_id } else { stream.free_id() };
        if stream.watches.contains_key(&id) {
            return Err(DUPLICATE_ID.to_string());
        }
        let filtered = |kind: FilterType| create.filters.contains(&kind.into());
        let next = if create.start_revision > 0 {
            Revision(create.start_revision)
        } else {
            delivered.next()
        };
        let watch = Watch {
            key,
            no_put: filtered(FilterType::Noput),
            no_delete: filtered(FilterType::Nodelete),
            range_end: Bytes::copy_from_slice(&create.range_end),
            next,
            prev_kv: create.prev_kv,
            fragment: create.fragment,
            progress_notify: create.progress_notify,
            notified_at: step.now,
        };
        if self.watch_memory_bytes() + watch.memory_bytes() > self.config.watch_memory_bytes {
            self.watch_registry.refused += 1;
            return Err(status_text(Refusal::WatchesFull));
        }
        self.watch_registry.list((to, id), watch);
        Ok(id)
    }

    fn check_watch(
        &mut self,
        to: StreamId,
        create: &pb::WatchCreateRequest,
        key: &[u8],
        step: &Step<'_>,
    ) -> Result<(), String> {
        // As in etcd, the start revision is checked before the caller's permissions.
        if create.start_revision < 0 {
            return Err(Refusal::Compacted.to_string());
        }
        let stream = self.watch_registry.streams.get(&to);
        let context = stream.map(|stream| stream.context.clone()).unwrap_or_default();
        let range = KeyRange::of(key, &create.range_end);
        let request = pb::RangeRequest {
            key: Bytes::copy_from_slice(key),
            range_end: create.range_end.clone(),
            ..Default::default()
        };
        context.check(|user| user.may_read(key, &create.range_end)).map_err(status_text)?;
        self.caller(step.now, &context, step.store)
            .and_then(|caller| step.store.may_range(caller.as_ref(), &request))
            .map_err(status_text)?;
        match range.end {
            RangeEnd::Before(end) if end <= range.start => Err(EMPTY_RANGE.to_string()),
            _ => Ok(()),
        }
    }

    fn cancel(&mut self, to: StreamId, watch_id: i64, step: &mut Step<'_>) {
        if !self.watch_registry.remove((to, watch_id)) {
            return;
        }
        let header = Some(self.header(step.store.revision()));
        if let Some(stream) = self.watch_registry.streams.get_mut(&to) {
            let response =
                pb::WatchResponse { header, watch_id, canceled: true, ..Default::default() };
            stream.send(to, response, step.out);
        }
        self.answer_progress(to, step.out);
    }

    /// Answers a progress request once no watch on the stream is lagging. As in etcd, no answer is
    /// sent while any watch has a start revision in the future. An answer would make the client
    /// resume that watch before its start revision.
    pub(super) fn answer_progress(&mut self, to: StreamId, out: &mut Outputs) {
        let delivered = self.watch_registry.delivered;
        let header = Some(self.header(delivered));
        let Some(stream) = self.watch_registry.streams.get_mut(&to) else { return };
        if stream.progress_wanted && stream.lagging.is_empty() {
            stream.progress_wanted = false;
            if stream.watches.values().all(|watch| watch.has_begun(delivered)) {
                let response =
                    pb::WatchResponse { header, watch_id: NO_WATCH, ..Default::default() };
                stream.send(to, response, out);
            }
        }
    }
}

impl Stream {
    /// Allocates a watch id that is unused on this stream.
    fn free_id(&mut self) -> i64 {
        while self.watches.contains_key(&self.next_id) {
            self.next_id += 1;
        }
        self.next_id += 1;
        self.next_id - 1
    }
}

/// Formats an error in the same way that Go formats a gRPC status. Go's client matches this exact
/// text to decide when to reauthenticate.
pub(super) fn status_text(refusal: Refusal) -> String {
    format!("rpc error: code = {:?} desc = {refusal}", refusal.code())
}
