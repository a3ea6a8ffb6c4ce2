//! A simulator for protocols other than Raft, with one process per server. It runs in virtual time
//! and models clock drift, clock jumps, wrong wall clocks, message loss and process pauses. A crash loses
//! unsynced records. For Raft groups, use [`Cluster`](crate::Cluster).
//!
//! Snapshots and reading entries back are not supported. A process that needs files brings its own
//! [`SimDisk`](crate::SimDisk).

mod tracer;

use std::collections::VecDeque;
use std::time::Duration;

use quorate_contracts::{
    Input, LogIndex, NodeId, Process, Random, SnapshotOutput, Time, When, WriteMark,
};
use quorate_node::{GatedProcess, OutputSink};

use self::tracer::Tracer;
use crate::WriteQueue;
use crate::nodes::queue::Queue;
use crate::nodes::servers::Servers;
use crate::{Clock, Network, NetworkOptions, NodeState, TraceEvent, TraceEventKind};

/// The true Unix time at which a simulation starts, in 2001.
const START_UNIX_MS: i64 = 1_000_000_000_000;

/// The maximum write latency.
const WRITE_MAX: Duration = Duration::from_millis(4);

/// Builds a server's process from the records on its disk.
type Factory<P> = Box<dyn Fn(NodeId, &[<P as Process>::Record]) -> P>;

/// An event scheduled on a server. It is dropped if the server restarts in the meantime.
enum Event<P: Process> {
    Deliver { from: NodeId, number: u64, message: P::Message },
    Request { request: P::Request },
    WallClock,
    Written { generation: u64 },
    Wake { generation: u64 },
}

/// A server. Its disk survives process crashes.
struct Peer<P: Process> {
    process: Option<GatedProcess<P>>,
    generation: u64,
    /// Every durable record, oldest first.
    records: Vec<P::Record>,
    /// The newest durable mark.
    mark: WriteMark,
    writes: WriteQueue<(WriteMark, P::Record)>,
    clock: Clock,
    /// How far the wall clock is ahead of the true time, if the server has one.
    wall_ahead_ms: Option<i64>,
    /// The events queued during a pause, or `None` if the server is not paused.
    paused: Option<VecDeque<Event<P>>>,
    /// The earliest wake-up that is scheduled.
    wake_at: Option<Time>,
}

/// Servers that run one protocol.
pub struct Peers<P: Process> {
    peers: Servers<Peer<P>>,
    make: Factory<P>,
    world: World<P>,
    steps: u64,
}

/// The environment shared by the processes.
struct World<P: Process> {
    at: NodeId,
    now: Time,
    queue: Queue<(NodeId, Event<P>)>,
    network: Network,
    disks: Random,
    persisted: Vec<(WriteMark, P::Record)>,
    replies: Vec<(NodeId, P::Reply)>,
    sent: u64,
    tracer: Option<Tracer<P>>,
}

impl<P: Process> OutputSink<P> for World<P>
where
    P::Message: Clone,
{
    fn persist(&mut self, _: &P, mark: WriteMark, record: P::Record) {
        self.persisted.push((mark, record));
    }

    fn send(&mut self, _: When, to: NodeId, message: P::Message) {
        self.sent += 1;
        let delays = self.network.arrivals(self.at, to, true).into_iter().flatten();
        if let Some(tracer) = &mut self.tracer {
            let arrives = delays.clone().map(|delay| self.now + delay).collect();
            let from = self.at;
            let about = (tracer.describe)(&message);
            tracer.note(
                self.now,
                TraceEventKind::Sent { message: self.sent, from, to, about, arrives },
            );
        }
        for delay in delays {
            let event =
                Event::Deliver { from: self.at, number: self.sent, message: message.clone() };
            self.queue.push(self.now + delay, (to, event));
        }
    }

    fn reply(&mut self, _: When, reply: P::Reply) {
        self.replies.push((self.at, reply));
    }

    fn read_log(&mut self, _: LogIndex, _: LogIndex, _: usize) {
        unreachable!("such a process needs a log that can be read back");
    }

    fn snapshot(&mut self, _: SnapshotOutput) {
        unreachable!("such a process needs snapshot files");
    }
}

impl<P: Process> Peers<P>
where
    P::Message: Clone,
{
    /// Creates `count` servers with empty disks. `make` builds a process from the records on its disk.
    pub fn new(
        seed: u64,
        count: u64,
        network: NetworkOptions,
        make: impl Fn(NodeId, &[P::Record]) -> P + 'static,
    ) -> Self {
        let random = Random::new(seed);
        let peer = |_| Peer {
            process: None,
            generation: 0,
            records: Vec::new(),
            mark: WriteMark(0),
            writes: WriteQueue::default(),
            clock: Clock::default(),
            wall_ahead_ms: None,
            paused: None,
            wake_at: None,
        };
        let world = World {
            at: NodeId(1),
            now: Time::ZERO,
            queue: Queue::new(),
            network: Network::new(network, count, &random.derive("network")),
            disks: random.derive("disks"),
            persisted: Vec::new(),
            replies: Vec::new(),
            sent: 0,
            tracer: None,
        };
        let peers = Servers::new(count, peer);
        let mut peers = Self { peers, make: Box::new(make), world, steps: 0 };
        (1..=count).map(NodeId).for_each(|id| peers.restart(id));
        peers
    }

    /// Starts recording messages and state changes.
    pub fn start_trace(
        &mut self,
        describe: fn(&P::Message) -> String,
        state: fn(NodeId, &P) -> NodeState,
    ) {
        self.world.tracer =
            Some(Tracer { describe, state, shown: Default::default(), events: Vec::new() });
    }

    /// The events since [`Self::start_trace`].
    pub fn trace(&self) -> &[TraceEvent] {
        self.world.tracer.as_ref().map_or(&[], |tracer| &tracer.events)
    }

    /// The true simulation time. By default, every server's clock shows this time.
    pub fn now(&self) -> Time {
        self.world.now
    }

    /// The total number of steps on all servers.
    pub fn steps(&self) -> u64 {
        self.steps
    }

    /// The number of messages sent.
    pub fn messages(&self) -> u64 {
        self.world.sent
    }

    /// The links between the servers.
    pub fn network(&mut self) -> &mut Network {
        &mut self.world.network
    }

    /// A server's process, if it is up.
    pub fn process(&self, id: NodeId) -> Option<&P> {
        self.peers.get(id).and_then(|peer| peer.process.as_ref()).map(GatedProcess::process)
    }

    /// The durable records on a server's disk.
    pub fn records(&self, id: NodeId) -> &[P::Record] {
        self.peers.get(id).map_or(&[], |peer| &peer.records)
    }

    /// Returns the replies sent since the last call, each paired with the server that sent it.
    pub fn take_replies(&mut self) -> Vec<(NodeId, P::Reply)> {
        std::mem::take(&mut self.world.replies)
    }

    /// Submits a client request. It is dropped if the server is down.
    pub fn request(&mut self, id: NodeId, request: P::Request) {
        self.happen(id, Event::Request { request });
    }

    /// Crashes a server. Any prefix of its unsynced records may survive.
    pub fn crash(&mut self, id: NodeId) {
        let Some(peer) = self.peers.get_mut(id) else { return };
        let survivors = peer.writes.crash(&mut self.world.disks);
        peer.make_durable(survivors);
        peer.process = None;
        peer.generation += 1;
        peer.paused = None;
        peer.wake_at = None;
    }

    /// If a server is down, restarts it from the state on its disk.
    pub fn restart(&mut self, id: NodeId) {
        let Some(peer) = self.peers.get_mut(id).filter(|peer| peer.process.is_none()) else {
            return;
        };
        let process = (self.make)(id, &peer.records);
        peer.process = Some(GatedProcess::new(process, peer.mark));
        self.happen(id, Event::WallClock);
        self.finish_step(id);
    }

    /// Pauses a server. Its messages are queued and its clock keeps running.
    pub fn pause(&mut self, id: NodeId) {
        if let Some(peer) = self.peers.get_mut(id).filter(|peer| peer.process.is_some()) {
            peer.paused.get_or_insert_default();
        }
    }

    /// Whether a server is paused.
    pub fn is_paused(&self, id: NodeId) -> bool {
        self.peers.get(id).is_some_and(|peer| peer.paused.is_some())
    }

    /// Resumes a paused server. Queued messages are delivered before its timers fire.
    pub fn resume(&mut self, id: NodeId) {
        let waiting = self.peers.get_mut(id).and_then(|peer| peer.paused.take());
        let is_wake = |event: &Event<P>| matches!(event, Event::Wake { .. });
        let (wakes, others): (Vec<_>, Vec<_>) = waiting.into_iter().flatten().partition(is_wake);
        others.into_iter().chain(wakes).for_each(|event| self.happen(id, event));
    }

    /// Sets a server's clock.
    pub fn set_clock(&mut self, id: NodeId, clock: Clock) {
        self.peers.get_mut(id).into_iter().for_each(|peer| peer.clock = clock);
        self.finish_step(id);
    }

    /// Moves a server's clock forward.
    pub fn jump_clock(&mut self, id: NodeId, by: Duration) {
        self.peers.get_mut(id).into_iter().for_each(|peer| peer.clock.jump(by));
        self.finish_step(id);
    }

    /// Sets a server's wall clock ahead of the true time, or behind it. The clock stays wrong across
    /// crashes. The process reads it at once, and whenever it starts.
    pub fn set_wall_clock(&mut self, id: NodeId, ahead_ms: i64) {
        self.peers.get_mut(id).into_iter().for_each(|peer| peer.wall_ahead_ms = Some(ahead_ms));
        self.happen(id, Event::WallClock);
    }

    /// The Unix time that a right wall clock shows, in milliseconds.
    pub fn true_unix_ms(&self) -> i64 {
        START_UNIX_MS + (self.world.now.as_nanos() / 1_000_000).cast_signed()
    }

    /// What a server's monotonic clock shows.
    pub fn local_time(&self, id: NodeId) -> Time {
        self.peers.get(id).map_or(self.world.now, |peer| peer.clock.local(self.world.now))
    }

    /// Advances the simulation by `duration`.
    pub fn run_for(&mut self, duration: Duration) {
        let until = self.world.now + duration;
        while let Some((at, (id, event))) = self.world.queue.pop_until(until) {
            self.world.now = at;
            self.happen(id, event);
        }
        self.world.now = until;
    }

    fn happen(&mut self, id: NodeId, event: Event<P>) {
        let Some(peer) = self.peers.get_mut(id) else { return };
        if let Some(waiting) = &mut peer.paused {
            return waiting.push_back(event);
        }
        let current = peer.generation;
        match event {
            Event::Deliver { from, number, message } => {
                if let (Some(tracer), Some(_)) = (&mut self.world.tracer, &peer.process) {
                    tracer
                        .note(self.world.now, TraceEventKind::Arrived { message: number, to: id });
                }
                self.step(id, Input::Received { from, message });
            }
            Event::Request { request } => self.step(id, Input::Requested(request)),
            Event::WallClock => {
                if let Some(ahead_ms) = peer.wall_ahead_ms {
                    self.step(id, Input::WallClock { unix_ms: self.true_unix_ms() + ahead_ms });
                }
            }
            Event::Written { generation } if generation == current => self.written(id),
            Event::Wake { generation } if generation == current => self.wake(id),
            Event::Written { .. } | Event::Wake { .. } => {}
        }
    }

    /// Wakes a process if its deadline has been reached.
    fn wake(&mut self, id: NodeId) {
        let now = self.world.now;
        let Some(peer) = self.peers.get_mut(id) else { return };
        peer.wake_at = peer.wake_at.filter(|at| *at > now);
        if peer.due().is_some_and(|at| at <= now) {
            self.step(id, Input::Wake);
        } else {
            self.finish_step(id);
        }
    }

    fn step(&mut self, id: NodeId, input: Input<P>) {
        let Some(peer) = self.peers.get_mut(id) else { return };
        let Some(process) = &mut peer.process else { return };
        self.world.at = id;
        self.steps += 1;
        process.step(peer.clock.local(self.world.now), input, &mut self.world);
        self.finish_step(id);
    }

    fn written(&mut self, id: NodeId) {
        let Some(peer) = self.peers.get_mut(id) else { return };
        let written = peer.writes.complete();
        peer.make_durable(written);
        let Some(process) = &mut peer.process else { return };
        self.world.at = id;
        self.steps += 1;
        process.persisted(peer.clock.local(self.world.now), peer.mark, &mut self.world);
        self.finish_step(id);
    }

    /// At the end of a step, starts the next disk write and schedules the next wake-up.
    fn finish_step(&mut self, id: NodeId) {
        let World { now, queue, disks, persisted, tracer, .. } = &mut self.world;
        let Some(peer) = self.peers.get_mut(id) else { return };
        let now = *now;
        let generation = peer.generation;
        if let (Some(tracer), Some(gated)) = (tracer, &peer.process) {
            tracer.observe(now, id, gated.process());
        }
        peer.writes.queued.extend(persisted.drain(..));
        if peer.writes.begin() {
            let took = Duration::from_nanos(disks.between(1, WRITE_MAX.as_nanos() as u64));
            queue.push(now + took, (id, Event::Written { generation }));
        }
        let Some(at) = peer.due().map(|at| at.max(now)) else { return };
        if peer.wake_at.is_none_or(|scheduled| at < scheduled) {
            peer.wake_at = Some(at);
            queue.push(at, (id, Event::Wake { generation }));
        }
    }
}

impl<P: Process> Peer<P> {
    fn make_durable(&mut self, records: Vec<(WriteMark, P::Record)>) {
        for (mark, record) in records {
            self.mark = mark;
            self.records.push(record);
        }
    }

    /// The process's next deadline, in true time.
    fn due(&self) -> Option<Time> {
        let deadline = self.process.as_ref().and_then(|process| process.process().deadline());
        deadline.map(|(at, _)| self.clock.global(at))
    }
}
