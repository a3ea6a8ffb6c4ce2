//! Runs a [`Process`] on each of the cluster's hosts, with a disk for its records. A crash loses
//! unsynced records.
//!
//! Snapshots and reading entries back are not supported. A process that needs files brings its own
//! [`SimDisk`](crate::SimDisk).

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_contracts::{
    Input, LogIndex, NodeId, Process, Random, SnapshotOutput, Time, When, WriteMark,
};
use quorate_node::{GatedProcess, OutputSink};

use crate::{Cluster, HostEvent, Mailbox, WriteQueue};

/// The maximum write latency.
const WRITE_MAX: Duration = Duration::from_millis(4);

/// An event for a host's current process.
enum Event<R> {
    Request(R),
    Written,
    Wake,
}

/// A host's process, and its disk.
struct Host<P: Process> {
    process: Option<GatedProcess<P>>,
    /// Every durable record, oldest first.
    records: Vec<P::Record>,
    /// The newest durable mark.
    mark: WriteMark,
    writes: WriteQueue<(WriteMark, P::Record)>,
    /// The earliest wake-up that is scheduled.
    wake_at: Option<Time>,
}

/// The processes of one protocol.
pub struct Processes<P: Process> {
    hosts: BTreeMap<NodeId, Host<P>>,
    host_events: Mailbox<HostEvent>,
    events: Mailbox<Event<P::Request>>,
    messages: Mailbox<(NodeId, P::Message)>,
    disks: Random,
    outputs: Outputs<P>,
    replies: Vec<(NodeId, P::Reply)>,
}

/// The outputs of one step.
struct Outputs<P: Process> {
    records: Vec<(WriteMark, P::Record)>,
    messages: Vec<(NodeId, P::Message)>,
    replies: Vec<P::Reply>,
}

impl<P: Process> OutputSink<P> for Outputs<P> {
    fn persist(&mut self, _: &P, mark: WriteMark, record: P::Record) {
        self.records.push((mark, record));
    }

    fn send(&mut self, _: When, to: NodeId, message: P::Message) {
        self.messages.push((to, message));
    }

    fn reply(&mut self, _: When, reply: P::Reply) {
        self.replies.push(reply);
    }

    fn read_log(&mut self, _: LogIndex, _: LogIndex, _: usize) {
        unreachable!("such a process needs a log that can be read back");
    }

    fn snapshot(&mut self, _: SnapshotOutput) {
        unreachable!("such a process needs snapshot files");
    }
}

impl<P: Process<Message: Clone + 'static, Request: 'static>> Processes<P> {
    /// Gives each host an empty disk. The processes start with the first [`poll`](Self::poll).
    pub fn new(seed: u64, cluster: &mut Cluster) -> Self {
        let host = || Host {
            process: None,
            records: Vec::new(),
            mark: WriteMark(0),
            writes: WriteQueue::default(),
            wake_at: None,
        };
        Self {
            hosts: cluster.ids().into_iter().map(|id| (id, host())).collect(),
            host_events: cluster.watch_hosts(),
            events: Mailbox::default(),
            messages: Mailbox::default(),
            disks: Random::new(seed).derive("disks"),
            outputs: Outputs { records: Vec::new(), messages: Vec::new(), replies: Vec::new() },
            replies: Vec::new(),
        }
    }

    /// A host's process, if it is up.
    pub fn process(&self, id: NodeId) -> Option<&P> {
        self.hosts[&id].process.as_ref().map(GatedProcess::process)
    }

    /// The durable records on a host's disk.
    pub fn records(&self, id: NodeId) -> &[P::Record] {
        &self.hosts[&id].records
    }

    /// Returns the replies since the last call, each with its host.
    pub fn take_replies(&mut self) -> Vec<(NodeId, P::Reply)> {
        std::mem::take(&mut self.replies)
    }

    /// Submits a request. It waits for the end of a pause, and is dropped if the host is down.
    pub fn request(&self, cluster: &mut Cluster, id: NodeId, request: P::Request) {
        if cluster.is_up(id) {
            cluster.post(cluster.now(), id, &self.events, Event::Request(request));
        }
    }

    /// Empties the mailboxes. `start` builds a host's process from the records on its disk.
    pub fn poll(
        &mut self,
        cluster: &mut Cluster,
        mut start: impl FnMut(&Cluster, NodeId, &[P::Record]) -> P,
    ) {
        while let Some((id, (from, message))) = self.messages.pop() {
            self.step(cluster, id, Input::Received { from, message });
        }
        while let Some((id, event)) = self.events.pop() {
            match event {
                Event::Request(request) => self.step(cluster, id, Input::Requested(request)),
                Event::Written => self.finish_write(cluster, id),
                Event::Wake if self.due(cluster, id).is_some_and(|at| at <= cluster.now()) => {
                    self.step(cluster, id, Input::Wake);
                }
                Event::Wake => self.finish_step(cluster, id),
            }
        }
        while let Some((id, event)) = self.host_events.pop() {
            let Some(host) = self.hosts.get_mut(&id) else { continue };
            match event {
                HostEvent::Started => {
                    let process = start(cluster, id, &host.records);
                    host.process = Some(GatedProcess::new(process, host.mark));
                    self.finish_step(cluster, id);
                }
                HostEvent::Stopped => {
                    let survivors = host.writes.crash(&mut self.disks);
                    host.make_durable(survivors);
                    host.process = None;
                    host.wake_at = None;
                }
                HostEvent::Learned => {}
            }
        }
    }

    fn step(&mut self, cluster: &mut Cluster, id: NodeId, input: Input<P>) {
        let Some(Host { process: Some(process), .. }) = self.hosts.get_mut(&id) else { return };
        process.step(cluster.clock(id), input, &mut self.outputs);
        self.finish_step(cluster, id);
    }

    fn finish_write(&mut self, cluster: &mut Cluster, id: NodeId) {
        let Some(host) = self.hosts.get_mut(&id) else { return };
        let written = host.writes.complete();
        host.make_durable(written);
        let Some(process) = &mut host.process else { return };
        process.persisted(cluster.clock(id), host.mark, &mut self.outputs);
        self.finish_step(cluster, id);
    }

    /// Sends the step's outputs, starts the next disk write and schedules the next wake-up.
    fn finish_step(&mut self, cluster: &mut Cluster, id: NodeId) {
        let now = cluster.now();
        let due = self.due(cluster, id);
        let Some(host) = self.hosts.get_mut(&id) else { return };
        cluster.record_step(now.as_nanos() ^ id.0 << 56);
        for (to, message) in self.outputs.messages.drain(..) {
            cluster.send(id, to, &self.messages, (id, message));
        }
        self.replies.extend(self.outputs.replies.drain(..).map(|reply| (id, reply)));
        host.writes.queued.extend(self.outputs.records.drain(..));
        if host.writes.begin() {
            let took = Duration::from_nanos(self.disks.between(1, WRITE_MAX.as_nanos() as u64));
            cluster.post(now + took, id, &self.events, Event::Written);
        }
        if let Some(at) = due
            && host.wake_at.is_none_or(|scheduled| scheduled <= now || at < scheduled)
        {
            host.wake_at = Some(at);
            cluster.post(at, id, &self.events, Event::Wake);
        }
    }

    /// A process's next deadline, in true time.
    fn due(&self, cluster: &Cluster, id: NodeId) -> Option<Time> {
        self.process(id)?.deadline().map(|(at, _)| cluster.true_time(id, at))
    }
}

impl<P: Process> Host<P> {
    fn make_durable(&mut self, records: Vec<(WriteMark, P::Record)>) {
        for (mark, record) in records {
            self.mark = mark;
            self.records.push(record);
        }
    }
}
