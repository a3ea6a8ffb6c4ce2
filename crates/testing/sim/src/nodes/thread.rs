//! Runs a group as if on a thread of its own, behind the production `quorate_node::Proxy`. Its inputs
//! wait in a queue, and it can be stalled while the rest of its server continues.

use std::any::Any;
use std::collections::VecDeque;
use std::time::Duration;

use bytes::Bytes;
use quorate_contracts::{GroupId, Input, Malformed, NodeId, RaftService, Time};
use quorate_node::{Delivery, DeliveryQueue, Event, Hosted, Proxy, Summary};
use quorate_raft::{Raft, ReplicaRequest};
use quorate_roster::{Convergence, Roster};

use crate::Cluster;
use crate::nodes::environment::SimEnvironment;
use crate::nodes::group::{AnyGroup, Simulated};

#[derive(Default)]
struct Letters {
    waiting: VecDeque<Delivery>,
    handled: u64,
}

impl DeliveryQueue for Letters {
    fn post(&mut self, delivery: Delivery) {
        self.waiting.push_back(delivery);
    }

    fn handled(&self) -> u64 {
        self.handled
    }
}

pub(crate) struct Threaded<S: RaftService> {
    pub(crate) group: Simulated<S>,
    proxy: Proxy<Letters>,
    summary: Summary,
    requests: Vec<S::Request>,
    has_letters: bool,
    /// The end of the current stall, on the server's local clock.
    stalled_until: Time,
}

impl<S: RaftService> Threaded<S> {
    pub(crate) fn new(group: Simulated<S>) -> Self {
        let mut summary = Summary::default();
        group.summarize(&mut summary);
        let proxy = Proxy::new(
            Hosted::<SimEnvironment>::id(&group),
            group.replica().raft().node(),
            summary.clone(),
            Letters::default(),
        );
        let (requests, has_letters, stalled_until) = Default::default();
        Self { group, proxy, summary, requests, has_letters, stalled_until }
    }

    pub(crate) fn request(&mut self, now: Time, request: S::Request, env: &mut SimEnvironment) {
        self.requests.push(request);
        self.run(now, env);
    }

    fn hosted(&self) -> &dyn Hosted<SimEnvironment> {
        &self.proxy
    }

    /// One round of the group's thread.
    fn run(&mut self, now: Time, env: &mut SimEnvironment) {
        if now < self.stalled_until {
            return;
        }
        self.has_letters = false;
        while let Some(delivery) = self.proxy.queue().waiting.pop_front() {
            self.group.deliver(now, delivery, env).expect("members understand each other");
            self.proxy.queue().handled += 1;
        }
        for request in std::mem::take(&mut self.requests) {
            self.group.input(now, Input::Requested(ReplicaRequest::Client(request)), env);
        }
        if Hosted::<SimEnvironment>::deadline(&self.group).is_some_and(|at| at <= now) {
            self.group.step(now, Event::Wake, env);
        }
        if self.group.summarize(&mut self.summary) {
            self.proxy.update(self.summary.clone());
        }
    }
}

impl<S: RaftService> Hosted<SimEnvironment> for Threaded<S> {
    fn id(&self) -> GroupId {
        self.hosted().id()
    }

    fn deadline(&self) -> Option<Time> {
        let has_input = self.has_letters || !self.requests.is_empty();
        let own =
            has_input.then_some(Time::ZERO).or(Hosted::<SimEnvironment>::deadline(&self.group));
        let proxy = Hosted::<SimEnvironment>::deadline(&self.proxy);
        own.map(|at| at.max(self.stalled_until)).into_iter().chain(proxy).min()
    }

    fn step(&mut self, now: Time, event: Event, env: &mut SimEnvironment) {
        let is_wake = matches!(event, Event::Wake);
        self.has_letters |= !is_wake;
        self.proxy.step(now, event, env);
        if is_wake {
            self.run(now, env);
        }
    }

    fn received(
        &mut self,
        now: Time,
        from: NodeId,
        body: &Bytes,
        env: &mut SimEnvironment,
    ) -> Result<(), Malformed> {
        self.has_letters = true;
        self.proxy.received(now, from, body, env)
    }

    fn convergence(&self, wanted: &Roster) -> Convergence {
        self.hosted().convergence(wanted)
    }

    fn has_converged(&self, wanted: &Roster) -> bool {
        self.hosted().has_converged(wanted)
    }

    fn is_led(&self) -> bool {
        self.hosted().is_led()
    }

    fn follow(&mut self, now: Time, wanted: &Roster, may_remove: bool, env: &mut SimEnvironment) {
        self.has_letters = true;
        self.proxy.follow(now, wanted, may_remove, env);
    }

    fn is_waiting(&self) -> bool {
        self.hosted().is_waiting()
    }

    fn is_known_by(&self, now: Time, others: &[NodeId]) -> bool {
        self.hosted().is_known_by(now, others)
    }
}

impl<S: RaftService + 'static> AnyGroup for Threaded<S> {
    fn raft(&self) -> &Raft {
        self.group.replica().raft()
    }

    fn stall(&mut self, until: Time) {
        self.stalled_until = until;
    }
}

/// Downcasts a group that has a thread.
pub(crate) fn threaded<S: RaftService + 'static>(
    group: &mut dyn AnyGroup,
) -> Option<&mut Threaded<S>> {
    (group as &mut dyn Any).downcast_mut()
}

impl Cluster {
    /// Whether the services' groups have threads of their own.
    pub fn has_threads(&self) -> bool {
        self.env.options.threads
    }

    /// Stalls the thread of one group on one server. A group without a thread is not affected.
    pub fn stall(&mut self, group: GroupId, id: NodeId, duration: Duration) {
        self.annotate(Some(id), || format!("group {group} stalls for {duration:?}"));
        let until = self.clock(id) + duration;
        let node = self.nodes.get_mut(id).and_then(Option::as_mut);
        if let Some(group) = node.and_then(|node| node.group_mut(group)) {
            group.stall(until);
        }
    }
}
