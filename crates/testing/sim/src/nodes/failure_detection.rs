//! Failure detection for hibernating groups (RAFT-23). If a member is silent for an election
//! timeout, the driver must report it as lost, even if the groups are idle (see the `hibernate`
//! module of `quorate_raft`). Instead of sending keep-alives, the simulator computes whether they
//! would arrive.
//!
//! If hibernation is disabled, this module does nothing and elections rely only on Raft's timers.

use std::collections::BTreeMap;

use quorate_contracts::NodeId;
use quorate_node::Event as NodeEvent;

use crate::CoveragePoint;
use crate::nodes::cluster::Cluster;
use crate::nodes::drive::{Checked, Event};

/// How many times a connection is checked within one timeout period.
const CHECKS_PER_TIMEOUT: u32 = 4;

impl Cluster {
    /// Resets the connection between two servers and notifies both.
    pub fn hang_up(&mut self, a: NodeId, b: NodeId) {
        let at = self.env.now + self.env.options.network.replies.delay_max;
        for (to, member) in [(a, b), (b, a)] {
            self.env.queue.push(at, Event::Lost { to, member });
        }
    }

    /// Starts periodic connection checks on a newly started server.
    pub(crate) fn begin_peer_checks(&mut self, id: NodeId) {
        if let Some(machine) = self.env.machines.get_mut(id)
            && self.env.options.timing.hibernate_after.is_some()
        {
            machine.missed_checks.clear();
            self.env
                .queue
                .push(self.env.now, Event::CheckPeers { node: id, generation: machine.generation });
        }
    }

    /// Detects members that have stopped responding. As in `runtime`, the timeout is measured in
    /// checks rather than elapsed time, so a long local pause counts as only one missed check.
    pub(crate) fn check_peers(&mut self, id: NodeId) -> Checked {
        let every = self.env.options.timing.election_min / CHECKS_PER_TIMEOUT;
        let heard: BTreeMap<NodeId, bool> = self.peer_reachability(id);
        let Some(machine) = self.env.machines.get_mut(id) else { return Ok(()) };
        let event = Event::CheckPeers { node: id, generation: machine.generation };
        self.env.queue.push(self.env.now + every, event);
        let mut lost = Vec::new();
        for (member, heard) in heard {
            match machine.missed_checks.get_mut(&member) {
                _ if heard => {
                    machine.missed_checks.insert(member, 0);
                }
                Some(silent) if *silent == CHECKS_PER_TIMEOUT => lost.push(member),
                Some(silent) => *silent += 1,
                None => {}
            }
        }
        machine.missed_checks.retain(|member, _| !lost.contains(member));
        for member in lost {
            self.env.reach(CoveragePoint::FellSilent);
            self.notify_groups(id, || NodeEvent::MemberLost(member))?;
        }
        Ok(())
    }

    /// For each peer, whether its keep-alives would reach this server.
    fn peer_reachability(&self, id: NodeId) -> BTreeMap<NodeId, bool> {
        let others = self.env.machines.iter().filter(|(other, it)| *other != id && !it.is_worker);
        let heard = others.map(|(other, machine)| {
            let is_alive = machine.is_awake(self.env.now);
            (other, is_alive && !self.env.network.is_cut(other, id))
        });
        heard.collect()
    }
}
