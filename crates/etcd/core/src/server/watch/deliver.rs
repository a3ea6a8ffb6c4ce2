//! Delivers new events to up-to-date watches.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::{WatchRef, WatchRegistry, event_bytes};
use crate::messages::etcdserverpb as pb;
use crate::messages::mvccpb::Event;
use crate::server::{Server, Step};
use crate::store::{Mvcc, Store, VersionId};
use crate::{KeyRange, Revision};

/// The maximum number of matches of keys against watches for one log entry. If an entry needs more, its
/// watches are marked as lagging and get the events from the history instead.
const MATCHES_MAX: usize = 200_000;

impl Server {
    /// Delivers the events of newly written revisions.
    pub(in crate::server) fn deliver_written(&mut self, step: &mut Step<'_>) {
        let first = self.watch_registry.delivered.next();
        self.watch_registry.delivered = step.store.revision();
        if self.watch_registry.by_key.is_empty() && self.watch_registry.by_range.is_empty() {
            return;
        }
        let mut matches = 0;
        let wanted = self.watch_registry.wanted(first, step.store.mvcc(), &mut matches);
        self.applying.add(step.now, matches as u64);
        let Some(wanted) = wanted else {
            let work = self.watch_registry.fall_behind(first, step.store.mvcc());
            return self.applying.add(step.now, work as u64);
        };
        self.applying.add(step.now, 4 * wanted.len() as u64);
        let header = self.header(step.store.revision());
        for (to, events) in wanted {
            let Some(stream) = self.watch_registry.streams.get_mut(&to.0) else { continue };
            let has_room = stream.has_room();
            let Some(watch) = stream.watches.get_mut(&to.1) else { continue };
            if has_room {
                watch.notified_at = step.now;
                stream.send_events(to, header, events, self.config.request_bytes_max, step.out);
            } else {
                // The stream's buffer is full, so the watch must catch up later.
                watch.next = watch.next.max(first);
                stream.lagging.insert(to.1);
            }
        }
    }

    /// Makes watches catch up from the store's history after a snapshot has been restored.
    pub(in crate::server) fn catch_up_after_restore(&mut self, store: &Store) {
        let next = self.watch_registry.delivered.next();
        self.watch_registry.delivered = store.revision();
        let ids: Vec<_> = self.watch_registry.streams.keys().copied().collect();
        for id in ids {
            if let Some(stream) = self.watch_registry.streams.get_mut(&id) {
                for (watch_id, watch) in &mut stream.watches {
                    if !stream.lagging.contains(watch_id) {
                        watch.next = watch.next.max(next);
                        if watch.next <= store.revision() {
                            stream.lagging.insert(*watch_id);
                        }
                    }
                }
            }
            self.watch_registry.mark_ready(id);
        }
    }

    /// Sends progress notifications to idle watches that requested them.
    pub(in crate::server) fn notify_progress(&mut self, step: &mut Step<'_>) {
        let newest = step.store.revision();
        let header = Some(self.header(newest));
        if self.watch_registry.events.room() == 0 {
            return;
        }
        let quiet = Duration::from_millis(self.config.progress_notify_ms);
        for (to, stream) in
            self.watch_registry.streams.iter_mut().filter(|(_, stream)| stream.has_room())
        {
            let mut due = Vec::new();
            for (id, watch) in &mut stream.watches {
                let up_to_date = !stream.lagging.contains(id) && watch.has_begun(newest);
                if watch.progress_notify && up_to_date && step.now.since(watch.notified_at) >= quiet
                {
                    watch.notified_at = step.now;
                    due.push(*id);
                }
            }
            for watch_id in due {
                let response = pb::WatchResponse { header, watch_id, ..Default::default() };
                stream.send(*to, response, step.out);
            }
        }
    }
}

impl WatchRegistry {
    /// Collects the matching events for each up-to-date watch, starting at revision `first`.
    /// Returns `None` if that takes too much work or memory.
    fn wanted(
        &self,
        first: Revision,
        mvcc: &Mvcc,
        matches: &mut usize,
    ) -> Option<BTreeMap<WatchRef, Vec<Event>>> {
        let mut room = self.events.room();
        let mut wanted: BTreeMap<WatchRef, Vec<Event>> = BTreeMap::new();
        let mut watching = Vec::new();
        for id in mvcc.written_since(first) {
            let mut shared_events = SharedEvents::new(mvcc, id);
            let (key, at) = mvcc.key_and_position(id);
            if *matches > MATCHES_MAX {
                return None;
            }
            watching.extend(self.by_key.get(key).into_iter().flatten().copied());
            *matches += 1 + self.by_range.containing(key, |to| watching.push(to)) / 8;
            for to in watching.drain(..) {
                *matches += 1;
                let Some(stream) =
                    self.streams.get(&to.0).filter(|stream| !stream.lagging.contains(&to.1))
                else {
                    continue;
                };
                if let Some(watch) = stream.watches.get(&to.1)
                    && watch.wants(id.is_live(), at.revision)
                {
                    let event = shared_events.event(watch.prev_kv);
                    room = room.checked_sub(event_bytes(&event))?;
                    wanted.entry(to).or_default().push(event);
                }
            }
        }
        Some(wanted)
    }

    /// Marks the watches on keys that were written since `first` as lagging. Returns the work that this
    /// took, which grows with the sum of keys and watches and not with their product.
    fn fall_behind(&mut self, first: Revision, mvcc: &Mvcc) -> usize {
        let (mut work, watches) = if first == self.delivered && mvcc.is_bulk_deletion(first) {
            self.touched_by_deletion(first, mvcc)
        } else {
            self.touched_since(first, mvcc)
        };
        for (to, id) in &watches {
            work += 1;
            let Some(stream) = self.streams.get_mut(to) else { continue };
            if let Some(watch) = stream.watches.get_mut(id).filter(|it| it.next <= self.delivered)
                && stream.lagging.insert(*id)
            {
                watch.next = watch.next.max(first);
                if stream.has_room() {
                    self.ready.insert(*to);
                }
            }
        }
        work
    }

    /// Finds the watches on keys that were written since `first`. Returns the work done, and the watches.
    fn touched_since(&self, first: Revision, mvcc: &Mvcc) -> (usize, Vec<WatchRef>) {
        let keys: BTreeSet<_> =
            mvcc.written_since(first).map(|id| mvcc.key_and_position(id).0).collect();
        let of_ranges = self.by_range.all().filter(|(start, end, _)| {
            let next = keys.range::<&[u8], _>(*start..).next();
            next.is_some_and(|key| KeyRange::of(start, end).contains(key))
        });
        let of_keys = keys.iter().filter_map(|key| self.by_key.get(*key));
        let watches = of_ranges.map(|(.., watches)| watches).chain(of_keys).flatten();
        (keys.len() + self.by_range.all().count(), watches.copied().collect())
    }

    /// Like [`touched_since`](Self::touched_since), for a bulk deletion. The work does not grow with the
    /// number of deleted keys.
    fn touched_by_deletion(&self, revision: Revision, mvcc: &Mvcc) -> (usize, Vec<WatchRef>) {
        let touches = mvcc.deleted_in(revision);
        let ranges = self.by_range.all().map(|(start, end, all)| (KeyRange::of(start, end), all));
        let keys = self.by_key.iter().map(|(key, all)| (KeyRange::of(key, &[]), all));
        let watches =
            ranges.chain(keys).filter(|(keys, _)| touches(*keys)).flat_map(|(_, all)| all);
        (self.by_range.all().count() + self.by_key.len(), watches.copied().collect())
    }
}

/// The events for one key version. They are built once and shared by all watchers.
pub(super) struct SharedEvents<'a> {
    mvcc: &'a Mvcc,
    id: VersionId,
    plain: Option<Event>,
    with_previous: Option<Event>,
}

impl<'a> SharedEvents<'a> {
    pub(super) fn new(mvcc: &'a Mvcc, id: VersionId) -> Self {
        Self { mvcc, id, plain: None, with_previous: None }
    }

    pub(super) fn event(&mut self, with_previous: bool) -> Event {
        let mvcc = self.mvcc;
        let id = self.id;
        let plain = self.plain.get_or_insert_with(|| mvcc.event(id));
        if !with_previous {
            return plain.clone();
        }
        let make = || Event { prev_kv: mvcc.previous(id), ..plain.clone() };
        self.with_previous.get_or_insert_with(make).clone()
    }
}
