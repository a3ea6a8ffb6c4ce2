//! Adaptive failure detection. As in `runtime`, each node sends keepalives to the others, and passes
//! those that it receives to `quorate_node::Detector`. Keepalives travel over TCP, so they are
//! delayed by the network but lost only on a cut link.

use std::time::Duration;

use quorate_contracts::NodeId;
use quorate_node::{Detector, Event as NodeEvent};

use crate::CoveragePoint;
use crate::nodes::cluster::Cluster;
use crate::nodes::drive::{Checked, Event};

/// The number of keepalives per election timeout.
const KEEPALIVES: u32 = 10;

/// A step of failure detection on one server.
pub(crate) enum Keepalive {
    /// The server sends a keepalive to every other server.
    Send,
    /// A member's keepalive arrives.
    Arrive(NodeId),
    /// The deadline of a member's detector passes.
    Check(NodeId),
}

impl Cluster {
    /// Starts failure detection on a newly started server.
    pub(crate) fn begin_keepalives(&mut self, id: NodeId) {
        if let Some(machine) = self.env.machines.get_mut(id)
            && self.env.options.adaptive_detection
        {
            machine.detectors.clear();
            self.schedule_keepalive(id, Duration::ZERO, Keepalive::Send);
        }
    }

    pub(crate) fn keepalive(&mut self, id: NodeId, step: Keepalive) -> Checked {
        let now = self.clock(id);
        let interval = self.env.options.timing.election_min / KEEPALIVES;
        let delay = self.env.options.network.requests.delay_max;
        let Some(machine) = self.env.machines.get_mut(id) else { return Ok(()) };
        match step {
            Keepalive::Send => {
                for to in self.ids() {
                    if to != id && !self.env.network.is_cut(id, to) {
                        self.schedule_keepalive(to, delay, Keepalive::Arrive(id));
                    }
                }
                self.schedule_keepalive(id, interval, Keepalive::Send);
            }
            Keepalive::Arrive(member) => {
                let detector = machine.detectors.entry(member);
                let detector = detector.or_insert_with(|| Detector::new(now, interval));
                detector.record_arrival(now);
                detector.record_round_trip(2 * delay);
                self.schedule_check(id, member);
            }
            Keepalive::Check(member) => {
                let is_due = |it: &&mut Detector| it.deadline().is_some_and(|due| due <= now);
                let detector = machine.detectors.get_mut(&member).filter(is_due);
                match detector.map(|detector| detector.check(now)) {
                    Some(true) => {
                        self.env.reach(CoveragePoint::FellSilent);
                        return self.notify_groups(id, || NodeEvent::MemberLost(member));
                    }
                    Some(false) => self.schedule_check(id, member),
                    None => {}
                }
            }
        }
        Ok(())
    }

    fn schedule_check(&mut self, id: NodeId, member: NodeId) {
        if let Some(machine) = self.env.machines.get(id)
            && let Some(due) = machine.detectors.get(&member).and_then(Detector::deadline)
        {
            let delay = machine.clock.global(due).since(self.env.now);
            self.schedule_keepalive(id, delay, Keepalive::Check(member));
        }
    }

    fn schedule_keepalive(&mut self, node: NodeId, delay: Duration, step: Keepalive) {
        let event = Event::Keepalive { node, generation: self.generation(node), step };
        self.env.queue.push(self.env.now + delay, event);
    }
}
