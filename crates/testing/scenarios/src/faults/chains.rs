//! Plans the faults of chain replicas, and an operator's orders to them. The chains' workload
//! performs them, because it owns the replicas' processes and directories.

use std::collections::BTreeSet;
use std::fmt;
use std::time::Duration;

use quorate_contracts::{NodeId, Random, Time};

use super::plan::{Action, Planned};
use super::workers::WorkerFault;

const STEP: Duration = Duration::from_millis(5);

/// An action on one replica, or on its node.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum ChainAction {
    /// The clock of the node's replicas jumps. A jump on a view server would end leases early.
    Jump(Duration),
    /// Each sync takes this much longer.
    SlowDisk(Duration),
    /// The disk becomes full, or has room again.
    FillDisk(bool),
    /// A node that is down loses its disk, if the chain can do without it.
    LoseDisk,
    /// The view server's updates stop reaching the replica, or reach it again.
    HoldUpdates(bool),
    /// The replica's state changes silently.
    Corrupt(u64),
    /// A connection from a gateway stalls or is reset. The number chooses which, and how.
    GatewayLink(u64),
    /// The replica's process is killed.
    Kill,
    /// The process stalls in one round. If `ends_after` is `None`, it hangs forever.
    Hang { ends_after: Option<Duration>, is_working: bool },
    /// The process is killed, and no other can be started for this long.
    Break(Duration),
    /// The last worker in the chain's row stays down, permanently if the chain can survive without it.
    Doom,
    /// An operator tells this node to take the replica out of the chain.
    Remove { by: NodeId },
    /// An operator shuts the node down gracefully.
    Stop,
    /// An operator takes a backup.
    BackUp,
    /// An operator starts or ends a drain of the node.
    Drain(bool),
    /// An operator configures the chain's length.
    Length(u32),
}

/// The probability of each action in 5 ms, in parts per million.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct ChainRates {
    /// All nodes with replicas crash.
    pub(crate) blackout: u32,
    /// A replica is removed, and cannot learn of that for longer than a lease.
    pub(crate) strand: u32,
    /// The leader of the views is replaced right after the next view change.
    pub(crate) leader: u32,
    /// One direction of a link is cut. A chain's neighbours then disagree about each other.
    pub(crate) one_way: u32,
    /// The link between two nodes breaks or stalls, if they have one.
    pub(crate) break_link: u32,
    pub(crate) jump: u32,
    pub(crate) slow_disk: u32,
    pub(crate) full_disk: u32,
    pub(crate) disk_loss: u32,
    pub(crate) corrupt: u32,
    pub(crate) gateway_link: u32,
    pub(crate) kill: u32,
    pub(crate) hang: u32,
    pub(crate) break_process: u32,
    pub(crate) doom: u32,
    pub(crate) remove: u32,
    pub(crate) stop: u32,
    pub(crate) backup: u32,
    pub(crate) drain: u32,
    pub(crate) length: u32,
}

/// The possible targets of the actions.
pub(crate) struct Targets {
    pub(crate) nodes: Vec<NodeId>,
    pub(crate) chains: usize,
    pub(crate) lease: Duration,
}

impl ChainRates {
    /// Whether a replica may be lost permanently.
    pub(crate) fn loses_nodes(&self) -> bool {
        self.disk_loss > 0 || self.doom > 0
    }

    /// Adds actions until `end` to a plan.
    pub(crate) fn draw(&self, targets: &Targets, seed: u64, end: Time, plan: &mut Vec<Planned>) {
        let random = &mut Random::new(seed).derive("chain faults");
        let mut draining = BTreeSet::new();
        let mut at = Time::ZERO;
        while at < end {
            let [node, by] =
                [(); 2].map(|()| targets.nodes[random.below(targets.nodes.len() as u64) as usize]);
            let chain = random.below(targets.chains as u64) as usize;
            let on_replica = |action| Action::Chain { node, chain, action };
            let mut actions = Vec::from_iter(self.draw_step(by, random).map(on_replica));
            if random.chance_ppm(self.drain) {
                let is_draining = !draining.remove(&node) && draining.insert(node);
                actions.push(on_replica(ChainAction::Drain(is_draining)));
            }
            if random.chance_ppm(self.blackout) {
                let crash = |&node| Action::Crash { node, noticed: false };
                actions.extend(targets.nodes.iter().map(crash));
            }
            if random.chance_ppm(self.one_way) {
                let hosts = targets.nodes[targets.nodes.len() - 1].0;
                let [from, to] = [(); 2].map(|()| NodeId(random.between(1, hosts)));
                actions.push(Action::CutOneWay { from, to });
            }
            if random.chance_ppm(self.break_link) && node > by {
                let fault = match random.below(8) {
                    0 => WorkerFault::Stall {
                        member: by,
                        duration: targets.lease * random.between(1, 6) as u32 / 4,
                    },
                    kind => WorkerFault::BreakLink { member: by, noticed: kind < 5 },
                };
                actions.push(Action::Worker { node, fault });
            }
            if random.chance_ppm(self.leader) {
                actions.push(Action::AtViewChange(Box::new(replace_leader(random))));
            }
            if random.chance_ppm(self.strand) {
                let until = at + targets.lease * 3 / 2;
                plan.retain(|it| it.action != Action::Heal || !(at..until).contains(&it.at));
                let [begin, finish] = match random.chance_ppm(300_000) {
                    true => [true, false].map(ChainAction::HoldUpdates).map(on_replica),
                    false => [Action::Split { side: vec![node] }, Action::Heal],
                };
                actions.extend([begin, on_replica(ChainAction::Remove { by })]);
                plan.extend((until < end).then_some(Planned { at: until, action: finish }));
            }
            plan.extend(actions.into_iter().map(|action| Planned { at, action }));
            at += STEP;
        }
        plan.sort_by_key(|planned| planned.at);
    }

    fn draw_step(
        &self,
        by: NodeId,
        random: &mut Random,
    ) -> impl Iterator<Item = ChainAction> + use<> {
        let pick = random.next_u64();
        let millis = |max| Duration::from_millis(pick / 10 % max);
        let ends_after = (pick % 4 < 2).then(|| millis(600));
        let shortest = if self.loses_nodes() { 2 } else { 1 };
        let actions = [
            (self.jump, ChainAction::Jump(millis(3_000))),
            (self.slow_disk, ChainAction::SlowDisk(millis(1_500))),
            (self.full_disk, ChainAction::FillDisk(pick % 10 < 4)),
            (self.disk_loss, ChainAction::LoseDisk),
            (self.corrupt, ChainAction::Corrupt(pick)),
            (self.gateway_link, ChainAction::GatewayLink(pick)),
            (self.kill, ChainAction::Kill),
            (self.hang, ChainAction::Hang { ends_after, is_working: pick.is_multiple_of(2) }),
            (self.break_process, ChainAction::Break(millis(3_000))),
            (self.doom, ChainAction::Doom),
            (self.remove, ChainAction::Remove { by }),
            (self.stop, ChainAction::Stop),
            (self.backup, ChainAction::BackUp),
            (self.length, ChainAction::Length((shortest + pick % (5 - shortest)) as u32)),
        ];
        let drawn = actions.map(|(ppm, it)| (ppm > 0 && random.chance_ppm(ppm)).then_some(it));
        drawn.into_iter().flatten()
    }
}

fn replace_leader(random: &mut Random) -> Action {
    match random.below(4) {
        0 => Action::CutOff { with: 0, noticed: false },
        1 => Action::Transfer { to: None },
        kind => Action::CrashLeader { noticed: kind == 2 },
    }
}

impl fmt::Display for ChainAction {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Jump(by) => write!(f, "the clock jumps by {by:?}"),
            Self::SlowDisk(by) => write!(f, "syncs take {by:?} longer"),
            Self::FillDisk(true) => f.write_str("the disk is full"),
            Self::FillDisk(false) => f.write_str("the disk has room"),
            Self::LoseDisk => f.write_str("the disk is lost"),
            Self::HoldUpdates(true) => f.write_str("view updates are held back"),
            Self::HoldUpdates(false) => f.write_str("view updates arrive again"),
            Self::Corrupt(_) => f.write_str("the state changes silently"),
            Self::GatewayLink(_) => f.write_str("a gateway's connection stalls or is reset"),
            Self::Kill => f.write_str("the process is killed"),
            Self::Hang { ends_after: Some(end), .. } => write!(f, "a round takes {end:?}"),
            Self::Hang { ends_after: None, .. } => f.write_str("the process hangs"),
            Self::Break(duration) => write!(f, "no process runs for {duration:?}"),
            Self::Doom => f.write_str("the last worker of the row stays down"),
            Self::Remove { by } => write!(f, "{by} removes the replica"),
            Self::Stop => f.write_str("the node shuts down"),
            Self::BackUp => f.write_str("a backup is taken"),
            Self::Drain(true) => f.write_str("a drain begins"),
            Self::Drain(false) => f.write_str("the drain ends"),
            Self::Length(length) => write!(f, "the length becomes {length}"),
        }
    }
}
