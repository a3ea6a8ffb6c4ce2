//! The faults of workers and of their links to the members.

use std::fmt;
use std::ops::Range;
use std::time::Duration;

use quorate_contracts::{NodeId, Random, Time};
use quorate_sim::Cluster;

use super::plan::{Action, Planned};

/// A worker's rack is its id modulo this number.
pub(crate) const RACKS: u64 = 3;

/// A fault of a worker, other than a crash or a pause.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum WorkerFault {
    /// The link to a member breaks, and the worker dials again.
    BreakLink { member: NodeId, noticed: bool },
    /// The worker can reach a member again after a cut.
    Join { member: NodeId },
    /// The link to a member delays its messages, so the worker may hear from a leader that was deposed long
    /// ago.
    Stall { member: NodeId, duration: Duration },
    /// The link to the leader breaks, and its next connection delivers late.
    StallLeader { duration: Duration },
    /// The worker starts or stops draining. The workload changes the topology.
    Drain(bool),
    /// The worker is lost permanently.
    Lose,
}

impl WorkerFault {
    pub(super) fn inject(self, cluster: &mut Cluster, worker: NodeId) {
        let now = cluster.now();
        match self {
            Self::BreakLink { member, noticed: true } => cluster.reset_link(worker, member),
            Self::BreakLink { member, noticed: false } => cluster.break_link(worker, member),
            Self::Join { member } => cluster.join(worker, member),
            Self::Stall { member, duration } => {
                cluster.stall_link(worker, member, now + duration);
                cluster.stall_link(member, worker, now + duration);
            }
            Self::StallLeader { duration } => {
                if let Some(leader) = cluster.leader() {
                    cluster.reset_link(worker, leader);
                    cluster.stall_link(leader, worker, now + duration);
                }
            }
            Self::Drain(_) => {}
            Self::Lose => cluster.switch_off(worker),
        }
    }
}

/// Draws up to 30 faults for each worker. The members have the ids below the workers'. The first
/// worker's rack is never lost.
pub(crate) fn draw(random: &mut Random, workers: Range<u64>, storm: Duration) -> Vec<Planned> {
    let mut plan = Vec::new();
    for node in workers.clone().map(NodeId) {
        let of_node = |fault| Action::Worker { node, fault };
        for _ in 0..random.below(30) {
            let at = Time::from_millis(random.below(storm.as_millis() as u64));
            let duration = Duration::from_millis(random.between(10, 3_900));
            let member = NodeId(1 + random.below(workers.start - 1));
            let noticed = random.below(2) == 0;
            let (faults, ending) = match random.below(100) {
                0 if node.0 % RACKS == workers.start % RACKS => continue,
                0 => {
                    let rack = workers.clone().filter(|id| id % RACKS == node.0 % RACKS);
                    let lose = |id| Action::Worker { node: NodeId(id), fault: WorkerFault::Lose };
                    (rack.map(lose).collect(), None)
                }
                1..15 => (vec![Action::Crash { node, noticed }], Some(Action::Restart { node })),
                15..20 => (vec![Action::Stop { node, duration }], None),
                20..25 => (
                    vec![of_node(WorkerFault::Drain(true))],
                    Some(of_node(WorkerFault::Drain(false))),
                ),
                25..55 => {
                    let cut = Action::CutOneWay { from: node, to: member };
                    let faults = vec![of_node(WorkerFault::BreakLink { member, noticed }), cut];
                    (faults, Some(of_node(WorkerFault::Join { member })))
                }
                55..75 => (vec![of_node(WorkerFault::Stall { member, duration })], None),
                _ => (vec![of_node(WorkerFault::StallLeader { duration })], None),
            };
            plan.extend(faults.into_iter().map(|action| Planned { at, action }));
            plan.extend(ending.map(|action| Planned { at: at + duration, action }));
        }
    }
    plan
}

impl fmt::Display for WorkerFault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::BreakLink { member, noticed } => {
                let how = if *noticed { "noticed" } else { "silently" };
                write!(f, "the link to {member} breaks, {how}")
            }
            Self::Join { member } => write!(f, "reaches {member} again"),
            Self::Stall { member, duration } => {
                write!(f, "the link to {member} stalls for {duration:?}")
            }
            Self::StallLeader { duration } => {
                write!(f, "the link to the leader breaks, and stalls for {duration:?}")
            }
            Self::Drain(true) => f.write_str("begins to drain"),
            Self::Drain(false) => f.write_str("stops draining"),
            Self::Lose => f.write_str("is lost for good"),
        }
    }
}
