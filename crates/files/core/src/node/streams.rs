//! All streams of a node. A large upload has its own stream. Small uploads share a stream, called a
//! *lane*, and therefore share chunks and syncs.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use quorate_contracts::{NodeId, Time};
use quorate_namespace::{ChunkId, Extent};

use super::context::Context;
use super::leases::Leases;
use super::stream::Stream;
use crate::error::Error;
use crate::link::Job;

const LANES_MAX: usize = 64;
const WATCHED_FILES_MAX: usize = 1024;
/// A file gets its own lane after this many consecutive appends that are less than one lease period
/// apart.
const HOT_APPENDS: u32 = 3;
/// With more busy streams than this, a piece may be queued for a long time even at a healthy disk.
const CROWD: usize = 32;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Lane {
    Small,
    /// A lane dedicated to one file, identified by the hash of its path. Appends are stored
    /// contiguously, so their extents can be merged.
    File(u32),
    Compaction,
}

#[derive(Default)]
pub(super) struct Streams {
    all: BTreeMap<u64, Stream>,
    lanes: BTreeMap<(Lane, u16), u64>,
    appends: BTreeMap<u32, (u32, Time)>,
    due: BTreeSet<u64>,
    /// When each server last synced a piece, if that was recently.
    synced_at: BTreeMap<NodeId, Time>,
    pub(super) leases: Leases,
    /// The uploads that failed because their stream stopped retrying.
    pub(super) failed: Vec<(Job, Error)>,
}

impl Streams {
    pub(super) fn is_due(&self) -> bool {
        !self.due.is_empty()
    }

    pub(super) fn create(&mut self, cx: &mut Context, replication: u16) -> u64 {
        let id = cx.serial();
        self.all.insert(id, Stream::new(id, replication));
        id
    }

    /// Returns the id of the stream to use for a lane.
    pub(super) fn share(&mut self, cx: &mut Context, lane: Lane, replication: u16) -> u64 {
        if let Some(id) = self.lanes.get(&(lane, replication)) {
            return *id;
        }
        if matches!(lane, Lane::File(file) if !self.count_append(cx.now, file)) {
            return self.share(cx, Lane::Small, replication);
        }
        let id = self.create(cx, replication);
        self.lanes.insert((lane, replication), id);
        id
    }

    /// Counts an append, and returns whether the file should get its own lane.
    fn count_append(&mut self, now: Time, file: u32) -> bool {
        if self.appends.len() >= WATCHED_FILES_MAX {
            self.appends.clear();
        }
        let count = self.appends.get(&file).map_or(1, |(count, _)| count.saturating_add(1));
        self.appends.insert(file, (count, now));
        count >= HOT_APPENDS && self.lanes.len() < LANES_MAX
    }

    pub(super) fn push(&mut self, now: Time, id: u64, job: Job, bytes: Bytes) {
        if let Some(stream) = self.all.get_mut(&id)
            && !bytes.is_empty()
        {
            stream.push(now, job, bytes);
            self.due.insert(id);
        }
    }

    pub(super) fn flush(&mut self, cx: &mut Context) {
        while let Some(id) = self.due.pop_first() {
            let Some(stream) = self.all.get_mut(&id) else { continue };
            if !stream.is_idle() && stream.should_give_up(cx) {
                self.fail(cx, id, Error::Interrupted);
            } else {
                stream.close_if_full(cx, &mut self.leases);
                stream.flush(cx);
            }
        }
    }

    pub(super) fn remove(&mut self, cx: &mut Context, id: u64) {
        self.all.remove(&id).iter_mut().for_each(|stream| stream.close(cx, &mut self.leases));
        self.lanes.retain(|_, stream| *stream != id);
    }

    fn fail(&mut self, cx: &mut Context, id: u64, error: Error) {
        let jobs = self.all.get(&id).into_iter().flat_map(Stream::jobs);
        self.failed.extend(jobs.map(|job| (job, error)));
        self.remove(cx, id);
    }

    pub(super) fn allocated(
        &mut self,
        cx: &mut Context,
        id: u64,
        chunk: ChunkId,
        chain: Vec<NodeId>,
    ) {
        self.leases.hold(chunk, id);
        self.due.insert(id);
        match self.all.get_mut(&id) {
            Some(stream) => stream.open(cx, chunk, chain),
            None => self.leases.release(cx, chunk),
        }
    }

    pub(super) fn refused(&mut self, cx: &mut Context, id: u64, error: Error) {
        if self.all.get_mut(&id).is_some_and(|stream| !stream.should_retry(cx, error)) {
            self.fail(cx, id, error);
        }
    }

    /// Returns the stream that is still writing a chunk, and schedules it for a flush.
    fn touch(&mut self, chunk: ChunkId) -> Option<(&mut Stream, &mut Leases)> {
        let id = self.leases.stream(chunk)?;
        let stream = self.all.get_mut(&id).filter(|stream| stream.chunk() == Some(chunk))?;
        self.due.insert(id);
        Some((stream, &mut self.leases))
    }

    pub(super) fn synced(
        &mut self,
        now: Time,
        from: NodeId,
        chunk: ChunkId,
        length: u32,
    ) -> Vec<(Job, Extent)> {
        self.synced_at.insert(from, now);
        self.touch(chunk).map(|(stream, _)| stream.synced(now, from, length)).unwrap_or_default()
    }

    pub(super) fn broken(&mut self, cx: &mut Context, chunk: ChunkId, at: NodeId) {
        if let Some((stream, leases)) = self.touch(chunk) {
            cx.blame(at);
            stream.replace(cx, leases, at);
        }
    }

    /// Stops writing a chunk that the masters may have sealed.
    pub(super) fn fenced(&mut self, cx: &mut Context, chunk: ChunkId) {
        if let Some((stream, leases)) = self.touch(chunk) {
            stream.close(cx, leases);
        }
    }

    pub(super) fn lost(&mut self, cx: &mut Context, node: NodeId) {
        self.all.values_mut().for_each(|stream| stream.replace(cx, &mut self.leases, node));
        self.due.extend(self.all.keys());
    }

    /// Replaces slow replicas. If many streams are busy, a server that keeps syncing other streams is only
    /// overloaded. It is not replaced, because writing the bytes again would make its queue longer.
    fn replace_laggards(&mut self, cx: &mut Context) {
        self.synced_at.retain(|_, at| cx.now.since(*at) < cx.config.slow_after);
        let is_crowded = self.all.values().filter(|stream| !stream.is_idle()).count() > CROWD;
        for stream in self.all.values_mut() {
            let is_busy = |server| is_crowded && self.synced_at.contains_key(&server);
            if !stream.awaited_replica(cx).is_some_and(is_busy) {
                stream.replace_laggard(cx, &mut self.leases);
            }
        }
    }

    /// Replaces slow replicas, retries allocations, and closes idle lanes.
    pub(super) fn tick(&mut self, cx: &mut Context) {
        self.replace_laggards(cx);
        self.due.extend(self.all.keys());
        let is_old = |time: Time| cx.now.since(time) >= cx.config.lease;
        self.appends.retain(|_, (_, last)| !is_old(*last));
        let is_unused =
            |id: &u64| self.all.get(id).is_some_and(|it| it.is_idle() && is_old(it.active));
        for id in self.lanes.values().copied().filter(is_unused).collect::<Vec<_>>() {
            self.remove(cx, id);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    /// Gives each stream one piece, of which the server syncs one a second for ten seconds. Returns
    /// the number of replaced chains.
    fn replaced_among(count: u64, syncs: bool) -> u64 {
        let mut cx = Context::default();
        let mut streams = Streams::default();
        for number in 0..count {
            let id = streams.create(&mut cx, 1);
            streams.push(cx.now, id, Job::Client(number), "piece".into());
            streams.allocated(&mut cx, id, ChunkId(number), vec![NodeId(2)]);
        }
        streams.flush(&mut cx);
        for number in 0..10 {
            cx.now += Duration::from_secs(1);
            if syncs {
                streams.synced(cx.now, NodeId(2), ChunkId(number), 5);
            }
            streams.tick(&mut cx);
        }
        cx.counters.replaced_chains
    }

    #[test]
    fn a_crowd_of_streams_waits_for_a_busy_server_but_not_for_a_silent_one() {
        assert_eq!(replaced_among(100, true), 0);
        assert_eq!(replaced_among(100, false), 100);
        assert_eq!(replaced_among(10, true), 7);
    }
}
