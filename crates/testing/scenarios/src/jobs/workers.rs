//! Simulates the nodes without Raft state, and their links to the members. Each direction of a link
//! is a queue: it delays messages but keeps their order, and a broken link loses what it holds.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use quorate_contracts::{NodeId, Random, Time};
use quorate_jobs::{
    Config, LinkInput, RemoteOutput, RemoteWorker, Request, Server, Update, WorkerMessage,
};
use quorate_sim::World;

use super::hosts::Hosts;
use crate::Failure;

const LATENCY: Duration = Duration::from_millis(1);
/// How often broken links are dialled again.
const REDIAL: Duration = Duration::from_millis(100);
/// How long it takes to notice that a peer has vanished.
const SILENCE: Duration = Duration::from_secs(4);

/// A worker and a member.
type Ends = (NodeId, NodeId);

pub(super) struct Workers {
    slots: BTreeMap<NodeId, u32>,
    running: BTreeMap<NodeId, RemoteWorker>,
    paused: BTreeMap<NodeId, Time>,
    /// The process generation of each member that is up.
    members: BTreeMap<NodeId, u64>,
    connected: BTreeSet<Ends>,
    /// The links that cannot connect before some time.
    blocked: BTreeMap<Ends, Time>,
    up: Pipes<WorkerMessage>,
    down: Pipes<Update>,
    redial_at: Time,
    /// The number of messages sent in both directions.
    pub(super) messages: u64,
    random: Random,
}

/// One direction of all links.
struct Pipes<M> {
    queues: BTreeMap<Ends, VecDeque<(Time, LinkInput<M>)>>,
    /// The links that deliver nothing before some time.
    stalled: BTreeMap<Ends, Time>,
}

impl<M: Clone> Pipes<M> {
    fn new() -> Self {
        Self { queues: BTreeMap::new(), stalled: BTreeMap::new() }
    }

    fn push(&mut self, now: Time, ends: Ends, input: LinkInput<M>) {
        let at = self.stalled.get(&ends).map_or(now, |until| now.max(*until)) + LATENCY;
        self.queues.entry(ends).or_default().push_back((at, input));
    }

    /// Ends a connection, and loses its messages that are on their way.
    fn close(&mut self, noticed_at: Time, ends: Ends) {
        let queue = self.queues.entry(ends).or_default();
        while queue.pop_back_if(|(_, it)| matches!(it, LinkInput::Message(_))).is_some() {}
        queue.push_back((noticed_at, LinkInput::Lost));
    }

    /// Makes a new connection replace the old one at once, as the runtime does.
    fn open(&mut self, now: Time, ends: Ends) {
        self.queues.entry(ends).or_default().iter_mut().for_each(|(at, _)| *at = now);
        self.push(now, ends, LinkInput::Connected);
    }

    /// Offers the inputs that are due, until the receiver does not take one.
    fn deliver(
        &mut self,
        now: Time,
        mut take: impl FnMut(Ends, LinkInput<M>) -> Result<bool, Failure>,
    ) -> Result<(), Failure> {
        for (ends, queue) in &mut self.queues {
            while let Some((at, input)) = queue.front_mut().filter(|(at, _)| *at <= now) {
                if take(*ends, input.clone())? {
                    queue.pop_front();
                } else {
                    *at = now + REDIAL;
                }
            }
        }
        self.queues.retain(|_, queue| !queue.is_empty());
        Ok(())
    }

    fn deadline(&self) -> Option<Time> {
        self.queues.values().filter_map(|queue| Some(queue.front()?.0)).min()
    }
}

impl Workers {
    /// Starts workers with these numbers of slots. Their ids follow those of the members.
    pub(super) fn new(members: u64, slots: &[u32], random: Random) -> Self {
        let slots = (members + 1..).map(NodeId).zip(slots.iter().copied()).collect();
        let (running, paused, members, connected, blocked, redial_at, messages) =
            Default::default();
        let up = Pipes::new();
        let down = Pipes::new();
        let mut workers = Self {
            slots,
            running,
            paused,
            members,
            connected,
            blocked,
            up,
            down,
            redial_at,
            messages,
            random,
        };
        workers.ids().into_iter().for_each(|node| workers.restart(node));
        workers
    }

    pub(super) fn ids(&self) -> Vec<NodeId> {
        self.slots.keys().copied().collect()
    }

    /// Starts a worker if it is down.
    pub(super) fn restart(&mut self, node: NodeId) {
        let session = self.random.next_u64();
        let worker_timeout = Duration::from_secs(3);
        let config = Config { node, session, slots: self.slots[&node], worker_timeout };
        self.running.entry(node).or_insert_with(|| RemoteWorker::new(config));
    }

    /// Kills a worker with its tasks and map output. If that is noticed, its connections close.
    pub(super) fn crash(&mut self, now: Time, hosts: &mut Hosts, node: NodeId, is_noticed: bool) {
        for member in self.members.clone().into_keys() {
            self.disconnect(now, (node, member), is_noticed);
        }
        self.down.queues.retain(|(worker, _), _| *worker != node);
        self.running.remove(&node);
        self.paused.remove(&node);
        hosts.nodes.remove(&node);
    }

    /// Stops a worker's process for a while. Its tasks keep running.
    pub(super) fn pause(&mut self, node: NodeId, until: Time) {
        self.paused.insert(node, until);
    }

    /// Breaks a link, and keeps it from connecting for a while.
    pub(super) fn cut(&mut self, now: Time, ends: Ends, until: Time, is_noticed: bool) {
        self.disconnect(now, ends, is_noticed);
        self.blocked.insert(ends, until);
    }

    /// Delays the messages of a link in both directions.
    pub(super) fn stall(&mut self, ends: Ends, until: Time) {
        self.up.stalled.insert(ends, until);
        self.stall_updates(ends, until);
    }

    /// Delays only the messages to the worker.
    pub(super) fn stall_updates(&mut self, ends: Ends, until: Time) {
        self.down.stalled.insert(ends, until);
    }

    /// Sends a member's message to a worker.
    pub(super) fn send(&mut self, now: Time, member: NodeId, worker: NodeId, update: Update) {
        if self.connected.contains(&(worker, member)) {
            self.messages += 1;
            self.down.push(now, (worker, member), LinkInput::Message(update));
        }
    }

    pub(super) fn deadline(&self) -> Option<Time> {
        let awake = self.running.iter().filter(|(node, _)| !self.paused.contains_key(node));
        let timers = awake.filter_map(|(_, worker)| worker.deadline());
        timers.chain(self.up.deadline()).chain(self.down.deadline()).min()
    }

    pub(super) fn step(
        &mut self,
        world: &mut World<Server>,
        hosts: &mut Hosts,
    ) -> Result<(), Failure> {
        let now = world.now();
        self.paused.retain(|_, until| now < *until);
        self.follow_members(world);
        if self.redial_at <= now {
            self.redial(now);
        }
        self.down.deliver(now, |(node, member), input| {
            let worker = self.running.get_mut(&node).filter(|_| !self.paused.contains_key(&node));
            Ok(worker.map(|worker| worker.link(member, input)).is_some())
        })?;
        self.run(now, hosts);
        self.up.deliver(now, |(node, member), input| {
            Ok(world.request(member, Request::Link(node, input))?)
        })
    }

    /// Breaks the links of the members that have crashed.
    fn follow_members(&mut self, world: &World<Server>) {
        let up = world.ids().into_iter().filter(|id| world.is_up(*id));
        let members: BTreeMap<_, _> = up.map(|id| (id, world.generation(id))).collect();
        for (member, generation) in std::mem::replace(&mut self.members, members) {
            if self.members.get(&member) != Some(&generation) {
                let is_noticed = self.random.below(2) == 0;
                for node in self.ids() {
                    self.disconnect(world.now(), (node, member), is_noticed);
                }
                self.up.queues.retain(|(_, to), _| *to != member);
            }
        }
    }

    fn disconnect(&mut self, now: Time, ends: Ends, is_noticed: bool) {
        if self.connected.remove(&ends) {
            let noticed_at = now + if is_noticed { LATENCY } else { SILENCE };
            self.up.close(noticed_at, ends);
            self.down.close(noticed_at, ends);
        }
    }

    fn redial(&mut self, now: Time) {
        self.redial_at = now + REDIAL;
        self.blocked.retain(|_, until| now < *until);
        for node in self.running.keys().filter(|node| !self.paused.contains_key(node)) {
            for ends in self.members.keys().map(|member| (*node, *member)) {
                if !self.blocked.contains_key(&ends) && self.connected.insert(ends) {
                    self.up.open(now, ends);
                    self.down.open(now, ends);
                }
            }
        }
    }

    fn run(&mut self, now: Time, hosts: &mut Hosts) {
        for (&node, worker) in &mut self.running {
            hosts.advance(now, node);
            if self.paused.contains_key(&node) {
                continue;
            }
            for (id, event) in std::mem::take(&mut hosts.host(node).events) {
                worker.handle(now, id, event);
            }
            if worker.deadline().is_none_or(|at| now < at) {
                continue;
            }
            for output in worker.poll(now) {
                match output {
                    RemoteOutput::Action(action) => hosts.act(now, node, action),
                    RemoteOutput::Send(to, message) if self.connected.contains(&(node, to)) => {
                        self.messages += 1;
                        self.up.push(now, (node, to), LinkInput::Message(message));
                    }
                    RemoteOutput::Send(..) => {}
                }
            }
        }
    }
}
