//! Low-traffic watchers that each watch a few keys and periodically request progress notifications
//! (KV-1).
//!
//! A progress response acts as a bookmark: it promises that all events up to its revision have been
//! delivered. No earlier event may arrive afterwards. A watcher that resumes from the bookmark must
//! not miss any events, even on another server.

use std::collections::BTreeMap;
use std::ops::Range;

use quorate_contracts::{NodeId, Random};
use quorate_etcd::messages::etcdserverpb as pb;
use quorate_etcd::messages::etcdserverpb::watch_request::RequestUnion;
use quorate_etcd::server::{ClientReply, ClientRequest, Context, Server, StreamId};
use quorate_etcd::{KeyRange, prefix_end};
use quorate_sim::{Cluster, Handle, Violation};

use super::watchers::RevisionChanges;
use crate::Failure;

/// The first stream id of this workload. Other workloads use lower ids.
const FIRST_STREAM: u64 = 1 << 32;
/// The watched keys, each with a flag that says whether it is watched as a prefix.
const WATCHED: [(&str, bool); 4] =
    [("register/1", false), ("log/0", false), ("account/", true), ("leased/", true)];

struct Reader {
    key: Vec<u8>,
    range_end: Vec<u8>,
    /// The watcher's stream and the server that it is connected to.
    stream: Option<(StreamId, NodeId)>,
    /// The first revision not yet received.
    next: i64,
    /// The events received.
    received: BTreeMap<i64, RevisionChanges>,
    /// Revisions that were compacted before delivery.
    missed: Vec<Range<i64>>,
    unread: usize,
}

/// All bookmark watchers in a run.
pub(super) struct Readers {
    all: Vec<Reader>,
    random: Random,
    next_stream: u64,
    group: Handle<Server>,
    /// The probability per tick that a watcher disconnects, in parts per million.
    pub(super) leaves_ppm: u32,
}

impl Readers {
    pub(super) fn new(group: Handle<Server>, random: Random) -> Self {
        let reader = |(key, is_prefix): (&str, bool)| Reader {
            key: key.into(),
            range_end: if is_prefix { prefix_end(key.as_bytes()) } else { Vec::new() },
            stream: None,
            next: 2,
            received: BTreeMap::new(),
            missed: Vec::new(),
            unread: 0,
        };
        let all = WATCHED.map(reader).into();
        Self { all, random, next_stream: FIRST_STREAM, group, leaves_ppm: 4_000 }
    }

    /// Runs one tick. Each watcher creates its watch if necessary, reads events, requests progress
    /// notifications and occasionally disconnects.
    pub(super) fn run(&mut self, cluster: &mut Cluster) -> Result<(), Violation> {
        for reader in &mut self.all {
            if self.random.chance_ppm(self.leaves_ppm)
                && let Some((stream, node)) = reader.stream.take()
            {
                cluster.request(&self.group, node, ClientRequest::StreamClosed { stream })?;
            }
            let Some((stream, node)) = reader.stream else {
                self.next_stream += 1;
                let node = cluster.any_member(&mut self.random);
                reader.begin(&self.group, StreamId(self.next_stream), node, cluster)?;
                continue;
            };
            if reader.unread > 0 {
                let bytes = std::mem::take(&mut reader.unread);
                cluster.request(&self.group, node, ClientRequest::WatchSent { stream, bytes })?;
            }
            if self.random.chance_ppm(20_000) {
                let progress = RequestUnion::ProgressRequest(pb::WatchProgressRequest {});
                let request = pb::WatchRequest { request_union: Some(progress) };
                cluster.request(&self.group, node, ClientRequest::Watch { stream, request })?;
            }
        }
        Ok(())
    }

    /// Drops the streams of a crashed server.
    pub(super) fn crashed(&mut self, node: NodeId) {
        for reader in &mut self.all {
            reader.stream.take_if(|(_, at)| *at == node);
        }
    }

    /// Handles a server's reply.
    pub(super) fn replied(&mut self, reply: &ClientReply) -> Result<(), Failure> {
        let ClientReply::Watch { stream, response, bytes, .. } = reply else { return Ok(()) };
        let is_reader = |reader: &&mut Reader| reader.stream.is_some_and(|(own, _)| own == *stream);
        match self.all.iter_mut().find(is_reader) {
            Some(reader) => {
                reader.unread += bytes;
                reader.receive(response)
            }
            None => Ok(()),
        }
    }

    /// If any watcher has not reached this revision yet, returns a description of it.
    pub(super) fn behind(&self, revision: i64) -> Option<String> {
        let behind = self.all.iter().find(|reader| reader.next <= revision)?;
        Some(format!("the watcher of {} is at revision {}", behind.name(), behind.next - 1))
    }

    /// Compares each watcher's events with the full event history.
    pub(super) fn check(&self, event_log: &BTreeMap<i64, RevisionChanges>) -> Result<(), Failure> {
        self.all.iter().try_for_each(|reader| reader.check(event_log))
    }
}

impl Reader {
    fn name(&self) -> String {
        let more = if self.range_end.is_empty() { "" } else { "*" };
        format!("{}{more}", String::from_utf8_lossy(&self.key))
    }

    fn begin(
        &mut self,
        group: &Handle<Server>,
        stream: StreamId,
        node: NodeId,
        cluster: &mut Cluster,
    ) -> Result<(), Violation> {
        let opened = ClientRequest::WatchOpened { stream, context: Context::default() };
        if !cluster.request(group, node, opened)? {
            return Ok(());
        }
        self.stream = Some((stream, node));
        self.unread = 0;
        let create = pb::WatchCreateRequest {
            key: self.key.clone().into(),
            range_end: self.range_end.clone().into(),
            start_revision: self.next,
            ..Default::default()
        };
        let request = pb::WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) };
        cluster.request(group, node, ClientRequest::Watch { stream, request })?;
        Ok(())
    }

    fn receive(&mut self, response: &pb::WatchResponse) -> Result<(), Failure> {
        if response.canceled {
            self.stream = None;
            self.missed.push(self.next..response.compact_revision);
            self.next = self.next.max(response.compact_revision);
            return Ok(());
        }
        let mut last = self.next - 1;
        for event in &response.events {
            let Some(kv) = &event.kv else { continue };
            if kv.mod_revision < self.next || kv.mod_revision < last {
                let name = self.name();
                let what = format!("{name}: revision {} comes after {last}", kv.mod_revision);
                return Err(Failure::safety("watch, nothing before a bookmark", what));
            }
            last = kv.mod_revision;
            let value = (event.r#type == 0).then(|| kv.value.to_vec());
            self.received.entry(last).or_default().push((kv.key.to_vec(), value));
        }
        let is_bookmark = response.events.is_empty() && !response.created;
        let header = response.header.as_ref().map_or(0, |header| header.revision);
        self.next = (last + 1).max(if is_bookmark { header + 1 } else { 0 });
        Ok(())
    }

    fn check(&self, event_log: &BTreeMap<i64, RevisionChanges>) -> Result<(), Failure> {
        let keys = KeyRange::of(&self.key, &self.range_end);
        for (revision, actions) in event_log {
            let wanted: RevisionChanges =
                actions.iter().filter(|(key, _)| keys.contains(key)).cloned().collect();
            let received = self.received.get(revision).cloned().unwrap_or_default();
            let was_missed = self.missed.iter().any(|missed| missed.contains(revision));
            if received != wanted && !(was_missed && received.is_empty()) {
                let name = self.name();
                let what =
                    format!("{name}: received {received:?} of revision {revision}, not {wanted:?}");
                return Err(Failure::safety("watch, complete between bookmarks", what));
            }
        }
        Ok(())
    }
}
