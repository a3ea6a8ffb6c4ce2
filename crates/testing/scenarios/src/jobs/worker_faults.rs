//! The faults of workers and of their links. They are drawn before the run, as the members' are.

use std::collections::VecDeque;
use std::time::Duration;

use quorate_contracts::{NodeId, Time};

use super::harness::Harness;
use crate::Failure;
use crate::raft::STORM;

const RACKS: u64 = 3;

#[derive(Clone, Copy, Debug)]
enum Fault {
    Crash {
        is_noticed: bool,
    },
    Restart,
    Pause(Duration),
    /// The link to a member breaks, and cannot connect for a while.
    Cut {
        member: NodeId,
        period: Duration,
        is_noticed: bool,
    },
    /// The link to a member delivers late, so the worker may hear from a leader that is long deposed.
    Stall {
        member: NodeId,
        period: Duration,
    },
    /// The link to the leader breaks, and its next connection delivers late.
    StallLeader(Duration),
    /// The worker begins or ceases to drain.
    Drain(bool),
    /// All workers in this one's rack are lost for good, unless it is the first worker's rack.
    LoseRack,
}

pub(super) struct WorkerFaults {
    plan: VecDeque<(Time, NodeId, Fault)>,
    survivors: Vec<NodeId>,
}

impl WorkerFaults {
    /// Puts the workers into racks, and draws their faults.
    pub(super) fn draw(harness: &mut Harness) -> Self {
        let workers = harness.workers.ids();
        let members = harness.world.ids().len() as u64;
        let mut random = harness.random.derive("worker faults");
        let mut plan = Vec::new();
        for &node in &workers {
            harness.edit_table(node, |it| it.rack = format!("r{}", node.0 % RACKS));
            harness.hosts.deferral_ppm = 50_000;
            for _ in 0..random.below(30) {
                let at = Time::from_millis(random.below(STORM.as_millis() as u64));
                let period = Duration::from_millis(random.between(10, 3_900));
                let member = NodeId(1 + random.below(members));
                let is_noticed = random.below(2) == 0;
                let (fault, ending) = match random.below(100) {
                    0 => (Fault::LoseRack, None),
                    1..15 => (Fault::Crash { is_noticed }, Some(Fault::Restart)),
                    15..20 => (Fault::Pause(period), None),
                    20..25 => (Fault::Drain(true), Some(Fault::Drain(false))),
                    25..55 => (Fault::Cut { member, period, is_noticed }, None),
                    55..75 => (Fault::Stall { member, period }, None),
                    _ => (Fault::StallLeader(period), None),
                };
                plan.push((at, node, fault));
                plan.extend(ending.map(|ending| (at + period, node, ending)));
            }
        }
        plan.sort_by_key(|(at, ..)| *at);
        Self { plan: plan.into(), survivors: workers }
    }

    /// Runs the harness, and injects the faults that are due meanwhile.
    pub(super) fn run_until(&mut self, harness: &mut Harness, end: Time) -> Result<(), Failure> {
        while let Some((at, node, fault)) = self.plan.pop_front_if(|(at, ..)| *at <= end) {
            harness.run_until(at)?;
            if self.survivors.contains(&node) {
                harness.world.annotate(None, || format!("worker {node}: {fault:?}"));
                self.inject(harness, node, fault);
            }
        }
        harness.run_until(end)
    }

    /// Brings back the workers that are not lost for good.
    pub(super) fn stop(&self, harness: &mut Harness) {
        for &node in &self.survivors {
            harness.workers.restart(node);
            harness.edit_table(node, |it| it.is_draining = false);
        }
    }

    fn inject(&mut self, harness: &mut Harness, node: NodeId, fault: Fault) {
        let now = harness.world.now();
        let Harness { workers, hosts, .. } = &mut *harness;
        match fault {
            Fault::Crash { is_noticed } => workers.crash(now, hosts, node, is_noticed),
            Fault::Restart => workers.restart(node),
            Fault::Pause(period) => workers.pause(node, now + period),
            Fault::Cut { member, period, is_noticed } => {
                workers.cut(now, (node, member), now + period, is_noticed);
            }
            Fault::Stall { member, period } => workers.stall((node, member), now + period),
            Fault::StallLeader(period) => {
                if let Some(leader) = harness.world.leader() {
                    harness.workers.cut(now, (node, leader), now, true);
                    harness.workers.stall_updates((node, leader), now + period);
                }
            }
            Fault::Drain(is_draining) => {
                harness.edit_table(node, |it| it.is_draining = is_draining)
            }
            Fault::LoseRack if node.0 % RACKS == self.survivors[0].0 % RACKS => {}
            Fault::LoseRack => {
                for lost in self.survivors.extract_if(.., |it| it.0 % RACKS == node.0 % RACKS) {
                    workers.crash(now, hosts, lost, false);
                }
            }
        }
    }
}
