//! Failure detection for hibernating groups (RAFT-23). The driver must report a member as lost after an election
//! timeout of silence, regardless of group traffic (`quorate_raft`, module `hibernate`). The simulator sends no
//! keep-alives; it computes whether they would arrive.
//!
//! If hibernation is disabled, this module does nothing and elections rely only on Raft's timers.

use std::collections::BTreeMap;

use quorate_contracts::NodeId;
use quorate_node::Event as Told;

use crate::Situation;
use crate::cluster::Cluster;
use crate::drive::{Checked, Event};

/// The number of checks per silence timeout.
const LOOKS: u32 = 4;

impl Cluster {
    /// Resets the connection between two servers and notifies both.
    pub fn hang_up(&mut self, a: NodeId, b: NodeId) {
        let at = self.scene.now + self.scene.options.network.replies.delay_max;
        for (to, member) in [(a, b), (b, a)] {
            self.scene.queue.push(at, Event::Lost { to, member });
        }
    }

    /// Starts periodic connection checks on a newly started server.
    pub(crate) fn begin_looking(&mut self, id: NodeId) {
        if let Some(machine) = self.scene.machines.get_mut(id)
            && self.scene.options.timing.hibernate_after.is_some()
        {
            machine.lines.clear();
            self.scene.queue.push(self.scene.now, Event::Look { node: id, life: machine.life });
        }
    }

    /// Checks for silent members. Like `server`, it counts checks rather than time, so a long pause counts only once.
    pub(crate) fn look(&mut self, id: NodeId) -> Checked {
        let every = self.scene.options.timing.election_min / LOOKS;
        let heard: BTreeMap<NodeId, bool> = self.others_heard_by(id);
        let Some(machine) = self.scene.machines.get_mut(id) else { return Ok(()) };
        let event = Event::Look { node: id, life: machine.life };
        self.scene.queue.push(self.scene.now + every, event);
        let mut lost = Vec::new();
        for (member, heard) in heard {
            match machine.lines.get_mut(&member) {
                _ if heard => {
                    machine.lines.insert(member, 0);
                }
                Some(silent) if *silent == LOOKS => lost.push(member),
                Some(silent) => *silent += 1,
                None => {}
            }
        }
        machine.lines.retain(|member, _| !lost.contains(member));
        for member in lost {
            self.scene.reach(Situation::FellSilent);
            self.tell_all(id, || Told::MemberLost(member))?;
        }
        Ok(())
    }

    /// For each peer, whether its keep-alives would reach this server.
    fn others_heard_by(&self, id: NodeId) -> BTreeMap<NodeId, bool> {
        let others = self.scene.machines.iter().filter(|(other, _)| *other != id);
        let heard = others.map(|(other, machine)| {
            let lives = machine.is_awake(self.scene.now);
            (other, lives && !self.scene.network.is_cut(other, id))
        });
        heard.collect()
    }
}
