//! The faults of the file system's data path: chunk disks, data connections and workers' links.

use std::ops::Range;
use std::time::Duration;

use quorate_contracts::{NodeId, Random, Time};

use super::plan::{Action, Planned, TICK};
use super::workers::WorkerFault;

/// A fault of a chunkserver. The file system's workload injects it, because the effect depends on the
/// server's files and connections.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum DataFault {
    /// A bit of a chunk flips.
    Rot,
    /// The server restarts with empty chunk disks.
    Wipe,
    /// A disk is full.
    Fill,
    /// A disk fails after a few more writes.
    Break,
    /// The process runs out of descriptors.
    Starve,
    /// A disk's jobs do not end.
    Hang,
    /// A disk is unmounted.
    Unmount,
    /// All disks are slow for a few seconds.
    Stall,
    /// The chunkserver is cut off. A master on its host is not.
    Isolate,
    /// A server that is currently writing restarts. If there is none, this server does.
    Reboot,
    /// A data connection is reset.
    Reset,
    /// A data connection stops accepting messages.
    Congest,
    /// A client of this node asks for a server to be drained.
    Drain(NodeId),
    /// All faults of this node's data path end.
    Repair,
}

#[derive(Clone, Copy)]
enum Kind {
    Data(DataFault),
    Blackout,
    Drain,
    Unlink,
    Pause,
    Kill,
}

/// The kinds of faults, each with its maximum probability per tick in parts per million.
const KINDS: [(Kind, u64); 17] = [
    (Kind::Data(DataFault::Rot), 100_000),
    (Kind::Data(DataFault::Wipe), 4_000),
    (Kind::Data(DataFault::Fill), 8_000),
    (Kind::Data(DataFault::Break), 8_000),
    (Kind::Data(DataFault::Stall), 10_000),
    (Kind::Data(DataFault::Isolate), 10_000),
    (Kind::Data(DataFault::Reboot), 20_000),
    (Kind::Data(DataFault::Reset), 40_000),
    (Kind::Data(DataFault::Congest), 20_000),
    (Kind::Data(DataFault::Starve), 8_000),
    (Kind::Data(DataFault::Hang), 8_000),
    (Kind::Data(DataFault::Unmount), 8_000),
    (Kind::Blackout, 4_000),
    (Kind::Drain, 2_000),
    (Kind::Unlink, 200_000),
    (Kind::Pause, 10_000),
    (Kind::Kill, 10_000),
];
const REPAIR_PPM: u32 = 40_000;

/// The hosts that the faults can hit.
pub(crate) struct Targets {
    /// The workers' ids. The members have lower ids.
    pub(crate) workers: Range<u64>,
    pub(crate) chunkservers: Vec<NodeId>,
    /// The only node that may be drained.
    pub(crate) leaver: Option<NodeId>,
}

/// Enables about half of the kinds of faults, and draws them.
pub(crate) fn draw(random: &mut Random, targets: &Targets, storm: Duration) -> Vec<Planned> {
    let chances = KINDS.map(|(kind, max)| (kind, (random.below(2) * random.below(max)) as u32));
    let mut plan = Vec::new();
    let mut at = Time::ZERO;
    while at < Time::ZERO + storm {
        let node = NodeId(1 + random.below(targets.workers.end - 1));
        let mut actions = Vec::new();
        if random.chance_ppm(REPAIR_PPM) {
            actions.push(Action::DataPath { node, fault: DataFault::Repair, pick: 0 });
            actions.extend(targets.workers.contains(&node.0).then_some(Action::Restart { node }));
        }
        for (kind, ppm) in chances {
            if random.chance_ppm(ppm) {
                actions.extend(targets.actions(random, kind, node));
            }
        }
        plan.extend(actions.into_iter().map(|action| Planned { at, action }));
        at += TICK;
    }
    plan
}

impl Targets {
    fn actions(&self, random: &mut Random, kind: Kind, node: NodeId) -> Vec<Action> {
        let is_worker = self.workers.contains(&node.0);
        let pick = random.next_u64();
        let noticed = random.below(2) == 0;
        match kind {
            Kind::Unlink => {
                let peers = if is_worker { 1..self.workers.start } else { self.workers.clone() };
                let unlink = |peer: NodeId| {
                    let fault = WorkerFault::BreakLink { member: node.min(peer), noticed };
                    Action::Worker { node: node.max(peer), fault }
                };
                peers.map(NodeId).filter(|_| random.below(2) == 0).map(unlink).collect()
            }
            Kind::Pause | Kind::Kill if !is_worker => Vec::new(),
            Kind::Pause => {
                vec![Action::Stop { node, duration: Duration::from_millis(random.below(5_000)) }]
            }
            Kind::Kill => vec![Action::Crash { node, noticed }],
            _ if !self.chunkservers.contains(&node) => Vec::new(),
            Kind::Data(fault) => vec![Action::DataPath { node, fault, pick }],
            Kind::Blackout => {
                let reboot =
                    |node| [Action::Crash { node, noticed: true }, Action::Restart { node }];
                (1..self.workers.end).map(NodeId).flat_map(reboot).collect()
            }
            Kind::Drain => {
                Vec::from_iter(self.leaver.map(|leaver| match is_worker && random.below(2) == 0 {
                    true => Action::Worker { node: leaver, fault: WorkerFault::Drain(true) },
                    false => Action::DataPath { node, fault: DataFault::Drain(leaver), pick },
                }))
            }
        }
    }
}
