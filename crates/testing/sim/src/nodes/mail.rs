//! Lets a scenario run components other than Raft groups on the cluster's hosts: chains, chunkservers, clocks
//! and the nodes' management. They keep their own state, and receive their events through a [`Mailbox`]. All
//! components thus share one event queue, one network and each host's clock, and a crash or a pause affects
//! everything on a host.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::rc::Rc;

use quorate_contracts::{NodeId, Time};

use crate::Violation;
use crate::nodes::cluster::Cluster;
use crate::nodes::drive::{Event, NO_HOST};

/// Events that have happened, each with its host. [`Cluster::run_until_mail`] stops after each one.
pub struct Mailbox<T>(Rc<RefCell<VecDeque<(NodeId, T)>>>);

impl<T> Mailbox<T> {
    /// Takes the oldest event.
    pub fn pop(&self) -> Option<(NodeId, T)> {
        self.0.borrow_mut().pop_front()
    }
}

impl<T> Default for Mailbox<T> {
    fn default() -> Self {
        Self(Rc::default())
    }
}

impl<T> Clone for Mailbox<T> {
    fn clone(&self) -> Self {
        Self(self.0.clone())
    }
}

/// A change of a host's state that affects every component on it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum HostEvent {
    /// Its process has started.
    Started,
    /// Its process has ended.
    Stopped,
    /// It has a new [placement](Cluster::placement), or new [records](Cluster::records).
    Learned,
}

impl Cluster {
    /// Subscribes to the hosts' state changes. The mailbox starts with a `Started` event for each running
    /// host.
    pub fn watch_hosts(&mut self) -> Mailbox<HostEvent> {
        let mailbox = Mailbox::default();
        for node in self.ids() {
            if self.is_up(node) {
                self.deliver(node, &mailbox, HostEvent::Started);
            }
        }
        self.host_watchers.push(mailbox.clone());
        mailbox
    }

    pub(crate) fn report_host(&self, node: NodeId, event: HostEvent) {
        self.host_watchers.iter().for_each(|mailbox| self.deliver(node, mailbox, event));
    }

    /// Puts an event into a mailbox at once.
    pub fn deliver<T>(&self, node: NodeId, mailbox: &Mailbox<T>, event: T) {
        mailbox.0.borrow_mut().push_back((node, event));
        self.groups.has_mail.set(true);
    }

    /// Schedules an event, such as a timer, for a host's current process. `at` is in true time. The event is
    /// deferred while the host is paused, and a crash cancels it.
    pub fn post<T: 'static>(&mut self, at: Time, node: NodeId, mailbox: &Mailbox<T>, event: T) {
        let mailbox = mailbox.clone();
        let generation = Some(self.generation(node));
        self.schedule(at, node, generation, move |cluster| cluster.deliver(node, &mailbox, event));
    }

    /// Schedules an event of a client that runs on no host, so that no crash or pause affects it.
    pub fn post_to_client<T: 'static>(&mut self, at: Time, mailbox: &Mailbox<T>, event: T) {
        let mailbox = mailbox.clone();
        let work = move |cluster: &mut Self| cluster.deliver(NO_HOST, &mailbox, event);
        self.env.queue.push(at.max(self.env.now), Event::Client(Box::new(work)));
    }

    /// Sends a message through the network, which may lose, delay or repeat it. Returns the times of its arrivals.
    pub fn send<T: Clone + 'static>(
        &mut self,
        from: NodeId,
        to: NodeId,
        mailbox: &Mailbox<T>,
        message: T,
    ) -> [Option<Time>; 2] {
        let delays = self.env.network.arrivals(from, to, true);
        let arrivals = delays.map(|delay| delay.map(|delay| self.now() + delay));
        for at in arrivals.into_iter().flatten() {
            let mailbox = mailbox.clone();
            let message = message.clone();
            self.schedule(at, to, None, move |cluster| cluster.deliver(to, &mailbox, message));
        }
        arrivals
    }

    pub(crate) fn schedule(
        &mut self,
        at: Time,
        node: NodeId,
        generation: Option<u64>,
        work: impl FnOnce(&mut Self) + 'static,
    ) {
        let event = Event::Other { node, generation, work: Box::new(work) };
        self.env.queue.push(at.max(self.env.now), event);
    }

    /// Runs until a mailbox or a group's handle has received something, and then returns true. Otherwise it runs
    /// until `until`. The caller must empty all its mailboxes before it calls again, or injects a fault.
    pub fn run_until_mail(&mut self, until: Time) -> Result<bool, Violation> {
        self.deliver_roster_replies()?;
        while !self.groups.has_mail.get() && self.run_next_event(until)? {}
        if self.groups.has_mail.take() {
            return Ok(true);
        }
        self.env.now = self.env.now.max(until);
        Ok(false)
    }

    /// Counts a step of a component other than a Raft group, and mixes `value` into the trace hash.
    pub fn record_step(&mut self, value: u64) {
        self.env.events += 1;
        self.env.hash.mix(value);
    }
}
