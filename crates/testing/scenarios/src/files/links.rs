//! The links between workers and voters. A link is ordered and loses nothing until it breaks. Each
//! end notices the break at its own time, and the worker dials again.

use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

use quorate_contracts::{NodeId, Time, WireFormat};
use quorate_files::{FromVoter, Request, ToVoter};

use super::deployment::{Deployment, Event};
use crate::Failure;

/// The longest time until an end notices that a link has broken, or until the worker dials again.
const NOTICE_MS_MAX: u64 = 600;

#[derive(Default)]
pub(super) struct Link {
    worker: NodeId,
    voter: NodeId,
    is_broken: Cell<bool>,
    /// Whether the voter has been told of the break.
    is_forgotten: Cell<bool>,
    /// The latest scheduled arrival at the voter and at the worker.
    last_arrivals: [Cell<Time>; 2],
}

pub(super) enum LinkEvent {
    Dial(NodeId),
    ToVoter(Rc<Link>, ToVoter),
    ToWorker(Rc<Link>, FromVoter),
    VoterNotices(Rc<Link>),
    WorkerNotices(Rc<Link>),
}

/// The messages that are not a chunk's bytes, or requests for them.
#[derive(Clone, Copy, Default)]
pub(super) struct Traffic {
    pub(super) messages: u64,
    pub(super) bytes: u64,
}

impl Traffic {
    pub(super) fn count(&mut self, bytes: usize) {
        self.messages += 1;
        self.bytes += bytes as u64;
    }
}

impl Deployment {
    /// The worker and the voter of each link that a node has.
    pub(super) fn links_of(&self, node: NodeId) -> Vec<(NodeId, NodeId)> {
        self.links
            .keys()
            .copied()
            .filter(|(worker, voter)| [worker, voter].contains(&&node))
            .collect()
    }

    pub(super) fn dial_voters(&mut self, worker: NodeId) {
        for voter in self.world.ids() {
            let at = self.after(10);
            self.schedule(at, worker, Event::Link(LinkEvent::Dial(voter)));
        }
    }

    /// Breaks a link. The messages that are on their way are lost.
    pub(super) fn break_link(&mut self, ends: (NodeId, NodeId)) {
        let Some(link) =
            self.links.get(&ends).filter(|link| !link.is_broken.replace(true)).cloned()
        else {
            return;
        };
        let [first, second] = [3, NOTICE_MS_MAX].map(|ms| self.after(ms));
        let is_reset = self.random.chance_ppm(500_000);
        self.schedule(second, link.voter, Event::Link(LinkEvent::VoterNotices(link.clone())));
        let at = if is_reset { first } else { self.after(NOTICE_MS_MAX) };
        self.schedule(at, link.worker, Event::Link(LinkEvent::WorkerNotices(link)));
    }

    pub(super) fn send_to_voter(&mut self, worker: NodeId, voter: NodeId, message: &ToVoter) {
        if let Some((link, at, message)) = self.transmit((worker, voter), 0, message) {
            self.schedule(at, voter, Event::Link(LinkEvent::ToVoter(link, message)));
        }
    }

    pub(super) fn send_to_worker(&mut self, voter: NodeId, worker: NodeId, message: &FromVoter) {
        if let Some((link, at, message)) = self.transmit((worker, voter), 1, message) {
            self.schedule(at, worker, Event::Link(LinkEvent::ToWorker(link, message)));
        }
    }

    fn transmit<M: WireFormat>(
        &mut self,
        ends: (NodeId, NodeId),
        direction: usize,
        message: &M,
    ) -> Option<(Rc<Link>, Time, M)> {
        let link = self.links.get(&ends)?.clone();
        if self.is_cut(ends.0, ends.1) || self.random.chance_ppm(self.link_fault_ppm) {
            self.break_link(ends);
        }
        let bytes = message.to_bytes();
        self.control.count(bytes.len());
        let at = self.after(3).max(link.last_arrivals[direction].get());
        link.last_arrivals[direction].set(at);
        Some((link, at, M::from_bytes(&bytes).expect("a message decodes")))
    }

    pub(super) fn on_link(&mut self, node: NodeId, event: LinkEvent) -> Result<(), Failure> {
        match event {
            LinkEvent::Dial(voter) => self.dial(node, voter),
            LinkEvent::ToVoter(link, _) | LinkEvent::ToWorker(link, _) if link.is_broken.get() => {}
            LinkEvent::ToVoter(link, message) => {
                self.ask_master(node, Request::Worker(link.worker, message))?
            }
            LinkEvent::ToWorker(link, message) => {
                self.drive(node, |driver, _| driver.voter_sent(link.voter, message));
            }
            LinkEvent::VoterNotices(link) if link.is_forgotten.replace(true) => {}
            LinkEvent::VoterNotices(link) => {
                self.ask_master(node, Request::WorkerLost(link.worker))?
            }
            LinkEvent::WorkerNotices(link) => {
                self.drive(node, |driver, _| driver.voter_lost(link.voter));
                let at = self.after(50);
                self.schedule(at, node, Event::Link(LinkEvent::Dial(link.voter)));
            }
        }
        Ok(())
    }

    fn dial(&mut self, worker: NodeId, voter: NodeId) {
        let is_paused = self.world.now() < self.hosts[&voter].paused_until;
        let is_listed = self.topology.nodes.contains_key(&worker);
        if self.is_cut(worker, voter) || !self.is_up(voter) || is_paused || !is_listed {
            let at = self.after(NOTICE_MS_MAX) + Duration::from_millis(20);
            return self.schedule(at, worker, Event::Link(LinkEvent::Dial(voter)));
        }
        let link = Rc::new(Link { worker, voter, ..Link::default() });
        if let Some(old) = self.links.insert((worker, voter), link) {
            self.schedule(self.world.now(), voter, Event::Link(LinkEvent::VoterNotices(old)));
        }
        self.drive(worker, |driver, _| driver.voter_connected(voter));
    }
}
