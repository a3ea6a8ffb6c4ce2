//! Simulated clients that watch all keys. When a server crashes, its watchers reconnect to another
//! server and resume from the last revision they received.
//!
//! The watchers build a shared record of each revision's events and must agree on it. Each revision
//! must arrive in full, in order and only once. A gap is allowed only after a compaction error.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_contracts::{NodeId, Random, Time};
use quorate_etcd::messages::etcdserverpb as pb;
use quorate_etcd::messages::etcdserverpb::watch_request::RequestUnion;
use quorate_etcd::messages::mvccpb::Event;
use quorate_etcd::server::{ClientReply, ClientRequest, Context, Server, StreamId};
use quorate_sim::{Cluster, Handle, Violation};

use crate::Failure;

/// The changes in one revision. Each is a key and its new value, or `None` if the key was deleted.
pub(crate) type RevisionChanges = Vec<(Vec<u8>, Option<Vec<u8>>)>;

struct Watcher {
    /// The watcher's stream and the server that it is connected to.
    stream: Option<(StreamId, NodeId)>,
    /// The first revision not yet received.
    next: i64,
    /// Whether events were compacted before the watcher received them. If so, a gap before its next
    /// event is allowed.
    overtaken: bool,
    /// The watcher stops reading until this time, to simulate a slow consumer.
    busy_until: Time,
    unread: usize,
}

/// All watchers of a run.
pub(crate) struct Watchers {
    all: Vec<Watcher>,
    /// The changes at each revision that any watcher has received.
    pub(crate) event_log: BTreeMap<i64, RevisionChanges>,
    random: Random,
    next_stream: u64,
    group: Handle<Server>,
    /// The probability per tick that a watcher disconnects, in parts per million.
    pub(crate) leaves_ppm: u32,
}

impl Watchers {
    pub(crate) fn new(count: usize, group: Handle<Server>, random: Random) -> Self {
        let watcher = |_| Watcher {
            stream: None,
            next: 2,
            overtaken: false,
            busy_until: Time::ZERO,
            unread: 0,
        };
        let all = (0..count).map(watcher).collect();
        Self { all, event_log: BTreeMap::new(), random, next_stream: 0, group, leaves_ppm: 2_000 }
    }

    /// Runs one tick. Each watcher creates its watch if necessary, reads events and occasionally
    /// disconnects.
    pub(crate) fn run(&mut self, cluster: &mut Cluster) -> Result<(), Violation> {
        for index in 0..self.all.len() {
            if self.random.chance_ppm(self.leaves_ppm) {
                self.leave(index, cluster)?;
            }
            match self.all[index].stream {
                None => self.begin(index, cluster)?,
                Some((stream, node)) => self.read(index, stream, node, cluster)?,
            }
        }
        Ok(())
    }

    fn leave(&mut self, index: usize, cluster: &mut Cluster) -> Result<(), Violation> {
        if let Some((stream, node)) = self.all[index].stream.take() {
            cluster.request(&self.group, node, ClientRequest::StreamClosed { stream })?;
        }
        Ok(())
    }

    fn begin(&mut self, index: usize, cluster: &mut Cluster) -> Result<(), Violation> {
        let node = cluster.any_member(&mut self.random);
        self.next_stream += 1;
        let stream = StreamId(self.next_stream);
        if !cluster.request(
            &self.group,
            node,
            ClientRequest::WatchOpened { stream, context: Context::default() },
        )? {
            return Ok(());
        }
        let watcher = &mut self.all[index];
        watcher.stream = Some((stream, node));
        watcher.unread = 0;
        let create = pb::WatchCreateRequest {
            key: vec![0].into(),
            range_end: vec![0].into(),
            start_revision: watcher.next,
            ..Default::default()
        };
        let request = pb::WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) };
        cluster.request(&self.group, node, ClientRequest::Watch { stream, request })?;
        Ok(())
    }

    /// Reads pending responses, unless the watcher is currently simulating a slow consumer.
    fn read(
        &mut self,
        index: usize,
        stream: StreamId,
        node: NodeId,
        cluster: &mut Cluster,
    ) -> Result<(), Violation> {
        let now = cluster.now();
        if self.random.chance_ppm(3_000) {
            self.all[index].busy_until = now + Duration::from_millis(self.random.below(3_000));
        }
        let watcher = &mut self.all[index];
        if watcher.unread > 0 && watcher.busy_until <= now {
            let bytes = std::mem::take(&mut watcher.unread);
            cluster.request(&self.group, node, ClientRequest::WatchSent { stream, bytes })?;
        }
        Ok(())
    }

    /// Drops the streams of a crashed server.
    pub(crate) fn crashed(&mut self, node: NodeId) {
        for watcher in &mut self.all {
            if watcher.stream.is_some_and(|(_, at)| at == node) {
                watcher.stream = None;
            }
        }
    }

    /// Handles a server's reply.
    pub(crate) fn replied(&mut self, reply: &ClientReply) -> Result<(), Failure> {
        let ClientReply::Watch { stream, response, bytes, .. } = reply else { return Ok(()) };
        let is_reader = |watcher: &Watcher| watcher.stream.is_some_and(|(own, _)| own == *stream);
        let Some(index) = self.all.iter().position(is_reader) else { return Ok(()) };
        self.all[index].unread += bytes;
        if response.canceled {
            let watcher = &mut self.all[index];
            watcher.stream = None;
            watcher.next = watcher.next.max(response.compact_revision);
            watcher.overtaken = response.compact_revision > 0;
            return Ok(());
        }
        self.handle_events(index, &response.events)
    }

    fn handle_events(&mut self, index: usize, events: &[Event]) -> Result<(), Failure> {
        let mut by_revision: BTreeMap<i64, RevisionChanges> = BTreeMap::new();
        let mut last = 0;
        for event in events {
            let Some(kv) = &event.kv else { continue };
            if kv.mod_revision < last {
                return Err(wrong(
                    "ordered",
                    format!("revision {} arrives after {last}", kv.mod_revision),
                ));
            }
            last = kv.mod_revision;
            let value = (event.r#type == 0).then(|| kv.value.to_vec());
            by_revision.entry(kv.mod_revision).or_default().push((kv.key.to_vec(), value));
        }
        by_revision
            .into_iter()
            .try_for_each(|(revision, actions)| self.check_revision(index, revision, actions))
    }

    fn check_revision(
        &mut self,
        index: usize,
        revision: i64,
        actions: RevisionChanges,
    ) -> Result<(), Failure> {
        let watcher = &mut self.all[index];
        if revision < watcher.next {
            let what = format!(
                "watcher {index} receives revision {revision}, but expects {}",
                watcher.next
            );
            return Err(wrong("each revision once and whole", what));
        }
        if revision > watcher.next && !watcher.overtaken {
            let what = format!(
                "watcher {index} receives revision {revision}, and has missed {}",
                watcher.next
            );
            return Err(wrong("no gap", what));
        }
        watcher.next = revision + 1;
        watcher.overtaken = false;
        match self.event_log.get(&revision) {
            Some(known) if *known != actions => {
                let what = format!(
                    "revision {revision} is {known:?} to one, {actions:?} to watcher {index}"
                );
                Err(wrong("the same to all", what))
            }
            Some(_) => Ok(()),
            None => {
                self.event_log.insert(revision, actions);
                Ok(())
            }
        }
    }

    /// Finds a watcher that has not reached this revision.
    pub(crate) fn behind(&self, revision: i64) -> Option<usize> {
        self.all.iter().position(|watcher| watcher.next != revision + 1)
    }
}

fn wrong(property: &str, what: String) -> Failure {
    Failure::safety(&format!("watch, {property}"), what)
}
