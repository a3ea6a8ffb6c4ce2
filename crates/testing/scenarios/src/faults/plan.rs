//! The schedule of actions for a run. The whole schedule is generated before the run starts, so
//! removing one action does not change the others.

use std::collections::BTreeSet;
use std::fmt;
use std::time::Duration;

use quorate_contracts::{GroupId, NodeId, Random, Time};
use quorate_raft::Members;
use quorate_sim::{Clock, Cluster, Violation};

use super::chains::ChainAction;
use super::data_path::DataFault;
use super::fault_profile::FaultProfile;
use super::targeted_faults::TargetedFaults;
use super::workers::WorkerFault;

/// How often the fault injector and the writers act.
pub(crate) const TICK: Duration = Duration::from_millis(20);

/// The counters of the faults of hosts and links. A scenario that plans all of them can
/// [require](Cluster::require_counts) them.
pub(crate) const HOST_AND_LINK_FAULTS: [&str; 9] = [
    "crash",
    "silent crash",
    "crash during a write",
    "crash of the leader",
    "pause",
    "partition",
    "one-way partition",
    "isolation of the leader",
    "slow disk",
];

/// A client operation or a fault.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Action {
    /// A client of this server writes a unique value.
    Write { node: NodeId, value: u64 },
    /// A client of this server performs a read. `read` identifies the request.
    Read { node: NodeId, read: u64 },
    /// The leader is asked to transfer leadership to this server, or to the best candidate.
    Transfer { to: Option<NodeId> },
    /// The leader is asked to change to this membership.
    Members { voters: Vec<NodeId>, learners: Vec<NodeId> },
    /// A server crashes. If `noticed` is true, peers see its connections close.
    Crash { node: NodeId, noticed: bool },
    /// A server crashes silently during its next write.
    CrashInWrite { node: NodeId },
    /// A server restarts if it is down.
    Restart { node: NodeId },
    /// A server is paused temporarily (SIGSTOP).
    Stop { node: NodeId, duration: Duration },
    /// These servers are partitioned from the rest.
    Split { side: Vec<NodeId> },
    /// Like `Split`, but one server stays connected to both sides.
    Bridge { side: Vec<NodeId>, bridge: NodeId },
    /// A link is cut in one direction.
    CutOneWay { from: NodeId, to: NodeId },
    /// A server can send but not receive.
    Deafen { node: NodeId },
    /// A server can receive but not send.
    Mute { node: NodeId },
    /// All links work again.
    Heal,
    /// A worker or one of its links has a fault.
    Worker { node: NodeId, fault: WorkerFault },
    /// A chunkserver has a fault. `pick` seeds its random choices.
    DataPath { node: NodeId, fault: DataFault, pick: u64 },
    /// A disk becomes slow, or fast again.
    Disk { node: NodeId, slow: bool },
    /// A server crashes, and a bit in its log is flipped.
    Rot { node: NodeId, pick: u64 },
    /// A server crashes and loses its latest snapshot.
    LoseSnapshot { node: NodeId },
    /// A server crashes and loses an older log segment.
    LoseSegment { node: NodeId, pick: u64 },
    /// Other programs fill a server's disk.
    Fill { node: NodeId },
    /// The space on a server's disk is freed again.
    MakeRoom { node: NodeId },
    /// The leader crashes.
    CrashLeader { noticed: bool },
    /// The leader and the next `with` servers are isolated from the rest. `noticed` determines
    /// whether the connections are reset or just stop delivering messages.
    CutOff { with: u64, noticed: bool },
    /// The leader is asked to keep only itself and the next `with` servers as voters. The others become learners or are
    /// removed.
    Shrink { with: u64, learners: bool },
    /// The thread of one group stalls on a server.
    Stall { node: NodeId, group: GroupId, duration: Duration },
    /// A server restarts with the new build, unless it has that already.
    Upgrade { node: NodeId },
    /// A server restarts with an empty disk, if it has left all groups.
    ReplaceDisk { node: NodeId },
    /// An operation or a fault that only a workload can perform. `pick` seeds its random choices.
    /// Node 0 stands for none.
    Custom { name: &'static str, node: NodeId, pick: u64 },
    /// A server crashes, and starts with a monotonic clock that is drawn from `pick`.
    Reboot { node: NodeId, pick: u64 },
    /// A server's wall clock is set ahead of the true time, or behind it.
    SetWallClock { node: NodeId, ahead_ms: i64 },
    /// Something happens to a node's replica of the chain with this number.
    Chain { node: NodeId, chain: usize, action: ChainAction },
    /// The action waits for the next change of a chain's view.
    AtViewChange(Box<Action>),
}

impl Action {
    pub(crate) fn changes_members(&self) -> bool {
        matches!(self, Self::Members { .. } | Self::Shrink { .. })
    }

    pub(crate) fn harms_disk(&self) -> bool {
        use Action::{Fill, LoseSegment, LoseSnapshot, Rot};
        matches!(self, Rot { .. } | LoseSnapshot { .. } | LoseSegment { .. } | Fill { .. })
    }

    /// The name under which the run counts this fault. A fault that has no target now is not counted. The
    /// simulator counts damaged disks, transfers and membership changes as coverage points.
    fn counter(&self, world: &Cluster) -> Option<&'static str> {
        let has_leader = || world.leader().is_some();
        let is_split_by = |side: &[NodeId]| !side.is_empty() && side.len() < world.ids().len();
        Some(match self {
            Self::Crash { node, noticed: true } if world.is_up(*node) => "crash",
            Self::Crash { node, noticed: false } if world.is_up(*node) => "silent crash",
            Self::CrashInWrite { node } if world.is_up(*node) => "crash during a write",
            Self::CrashLeader { .. } if has_leader() => "crash of the leader",
            Self::Stop { node, .. } | Self::Stall { node, .. } if world.is_up(*node) => "pause",
            Self::Split { side } | Self::Bridge { side, .. } if is_split_by(side) => "partition",
            Self::CutOneWay { from, to } if from != to => "one-way partition",
            Self::Deafen { .. } | Self::Mute { .. } => "one-way partition",
            Self::CutOff { .. } if has_leader() => "isolation of the leader",
            Self::Disk { slow: true, .. } => "slow disk",
            _ => return None,
        })
    }

    /// Injects a fault, and counts it. A workload performs the actions on its own state.
    pub(crate) fn inject_fault(
        &self,
        world: &mut Cluster,
        profile: &FaultProfile,
    ) -> Result<(), Violation> {
        if let Some(name) = self.counter(world) {
            world.count(name);
        }
        match self {
            Self::Write { .. } | Self::Read { .. } | Self::Custom { .. } => {}
            Self::SetWallClock { .. } | Self::Chain { .. } | Self::AtViewChange(_) => {}
            Self::Reboot { node, pick } => {
                world.reboot(*node, Clock::draw(&mut Random::new(*pick), profile.drift_ppm_max));
            }
            Self::Transfer { to } => {
                if let Some(leader) = world.leader() {
                    world.transfer(leader, *to)?;
                }
            }
            Self::Members { voters, learners } => {
                let wanted = Members {
                    voters: voters.iter().copied().collect(),
                    learners: learners.iter().copied().collect(),
                };
                if let Some(leader) = change_target(world) {
                    world.change_members(leader, wanted)?;
                }
            }
            Self::Crash { node, noticed } => world.crash(*node, *noticed),
            Self::CrashInWrite { node } => world.crash_in_write(*node),
            Self::Restart { node } => world.restart(*node),
            Self::Stop { node, duration }
                if world.has_threads() && duration.as_millis() % 2 == 0 =>
            {
                let groups = world.group_ids();
                let group = groups[duration.as_millis() as usize / 2 % groups.len()];
                world.stall(group, *node, *duration);
            }
            Self::Stop { node, duration } => world.pause(*node, *duration),
            Self::Split { side } => split(world, profile, side, None),
            Self::Bridge { side, bridge } => split(world, profile, side, Some(*bridge)),
            Self::CutOneWay { from, to } => world.cut_one_way(*from, *to),
            Self::Deafen { node } => {
                partitioned(world, profile).for_each(|from| world.cut_one_way(from, *node));
            }
            Self::Mute { node } => {
                partitioned(world, profile).for_each(|to| world.cut_one_way(*node, to));
            }
            Self::Heal => world.heal(),
            Self::Worker { node, fault } => fault.inject(world, *node),
            Self::DataPath { .. } => {}
            Self::Disk { node, slow } => world.set_disk_latency(*node, profile.disk(*slow)),
            Self::Rot { node, pick } => {
                damage_disk(world, profile, *node, |world| world.rot_log(*node, *pick));
            }
            Self::LoseSnapshot { node } => {
                damage_disk(world, profile, *node, |world| world.lose_snapshot(*node));
            }
            Self::LoseSegment { node, pick } => {
                damage_disk(world, profile, *node, |world| world.lose_segment(*node, *pick));
            }
            Self::Fill { node } => {
                if let Some(disk) = world.disk(*node) {
                    disk.set_capacity(disk.used_bytes());
                }
            }
            Self::MakeRoom { node } => {
                if let Some(disk) = world.disk(*node) {
                    disk.set_capacity(u64::MAX);
                }
            }
            Self::CrashLeader { noticed } => {
                if let Some(leader) = world.leader() {
                    world.crash(leader, *noticed);
                }
            }
            Self::CutOff { with, noticed } => cut_off(world, profile, *with, *noticed),
            Self::Shrink { with, learners } => shrink(world, profile, *with, *learners)?,
            Self::Stall { node, group, duration } => world.stall(*group, *node, *duration),
            Self::Upgrade { node } => restart_upgraded(world, *node),
            Self::ReplaceDisk { node } => replace_disk(world, *node),
        }
        Ok(())
    }
}

/// Restarts a server with the new build, unless it is already upgraded.
pub(crate) fn restart_upgraded(world: &mut Cluster, node: NodeId) {
    if !world.is_upgraded(node) {
        world.count("upgrade");
        world.crash(node, true);
        world.upgrade(node);
        world.restart(node);
    }
}

fn replace_disk(world: &mut Cluster, node: NodeId) {
    if world.has_left(node) {
        world.count("replaced disk");
        world.crash(node, false);
        world.replace(node);
        world.restart(node);
    }
}

/// Requests the next membership change that is needed to make every server a voter in every group.
/// Non-members are first added as learners. Returns true once all servers are voters.
pub(crate) fn make_all_voters(world: &mut Cluster) -> Result<bool, Violation> {
    let mut all = true;
    for group in world.group_ids() {
        all &= everybody_votes_in(group, world)?;
    }
    Ok(all)
}

fn everybody_votes_in(group: GroupId, world: &mut Cluster) -> Result<bool, Violation> {
    let all: BTreeSet<NodeId> = world.member_ids().into_iter().collect();
    let Some(leading) = world.leading(group) else { return Ok(false) };
    let leader = leading.node();
    let current = leading.membership().clone();
    if current.voters == all && !current.is_joint() {
        return Ok(true);
    }
    let missing: BTreeSet<NodeId> = all.difference(&current.voters).copied().collect();
    let wanted = if current.learners.is_superset(&missing) {
        Members::voters(all)
    } else {
        Members { voters: current.voters, learners: missing }
    };
    world.change_members_in(group, leader, wanted)?;
    Ok(false)
}

/// Crashes a server, and then damages its files if the other servers can repair them. Repair is not
/// always possible during a membership change, when the cluster may depend on this one server.
fn damage_disk(
    world: &mut Cluster,
    profile: &FaultProfile,
    node: NodeId,
    inject_fault: impl FnOnce(&mut Cluster) -> bool,
) {
    let may = !profile.members_change() || world.can_elect_without(node);
    world.crash(node, false);
    if may {
        inject_fault(world);
    }
}

/// Returns the server that should receive a membership change request. Returns `None` while any
/// server has unrepaired damage, because an operator would not change the membership in that state.
fn change_target(world: &Cluster) -> Option<NodeId> {
    if world.has_unrepaired_damage() { None } else { world.leader() }
}

/// The hosts that a partition can separate.
fn partitioned(world: &Cluster, profile: &FaultProfile) -> std::vec::IntoIter<NodeId> {
    if profile.partitions_workers { world.ids() } else { world.member_ids() }.into_iter()
}

fn split(world: &mut Cluster, profile: &FaultProfile, side: &[NodeId], bridge: Option<NodeId>) {
    let ids = partitioned(world, profile).filter(|id| Some(*id) != bridge);
    let (here, there): (Vec<_>, Vec<_>) = ids.partition(|id| side.contains(id));
    for a in &here {
        there.iter().for_each(|b| world.cut(*a, *b));
    }
}

/// Returns the leader and the next `with` servers in id order, wrapping around at the end. The
/// result is empty if there is no leader.
fn leading_side(world: &Cluster, profile: &FaultProfile, with: u64) -> Vec<NodeId> {
    let nodes = partitioned(world, profile).len() as u64;
    let after = |leader: NodeId, by| NodeId((leader.0 - 1 + by) % nodes + 1);
    let side =
        world.leader().map(|leader| (0..=with.min(nodes - 1)).map(move |by| after(leader, by)));
    side.into_iter().flatten().collect()
}

fn cut_off(world: &mut Cluster, profile: &FaultProfile, with: u64, noticed: bool) {
    let side = leading_side(world, profile, with);
    split(world, profile, &side, None);
    if noticed {
        let others = world.ids().into_iter().filter(|id| !side.contains(id));
        others.for_each(|there| side.iter().for_each(|here| world.hang_up(*here, there)));
    }
}

fn shrink(
    world: &mut Cluster,
    profile: &FaultProfile,
    with: u64,
    learners: bool,
) -> Result<(), Violation> {
    let Some(leader) = change_target(world) else { return Ok(()) };
    let voters: BTreeSet<NodeId> = leading_side(world, profile, with).into_iter().collect();
    let others = world.ids().into_iter().filter(|id| learners && !voters.contains(id)).collect();
    world.change_members(leader, Members { voters, learners: others })
}

/// A scheduled action.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Planned {
    pub(crate) at: Time,
    pub(crate) action: Action,
}

impl Planned {
    /// Turns a crash in the next write into an immediate crash, if the host has no Raft group and so never
    /// writes.
    pub(crate) fn crash_at_once(&mut self, has_no_group: impl Fn(NodeId) -> bool) {
        if let Action::CrashInWrite { node } = self.action
            && has_no_group(node)
        {
            self.action = Action::Crash { node, noticed: false };
        }
    }
}

/// Generates a random schedule that lasts until `end`. The writes use consecutive values, starting
/// at 1.
pub(crate) fn draw(profile: &FaultProfile, random: &Random, end: Time) -> Vec<Planned> {
    let mut nemesis = Nemesis { random: random.derive("nemesis"), profile };
    let mut targeted = TargetedFaults::new(profile, random);
    let [mut rot, mut files, mut segments, mut room] =
        ["rot", "files", "segments", "room"].map(|part| random.derive(part));
    let mut writers = random.derive("writers");
    let mut plan = Vec::new();
    let mut value = 1;
    let mut read = 1;
    let mut at = Time::ZERO;
    while at < end {
        nemesis.act(|action| plan.push(Planned { at, action }));
        targeted.act(at, &mut plan);
        if rot.chance_ppm(profile.rot_ppm()) {
            let node = NodeId(1 + rot.below(profile.nodes));
            plan.push(Planned { at, action: Action::Rot { node, pick: rot.next_u64() } });
        }
        if files.chance_ppm(profile.loss_of_file_ppm()) {
            let node = NodeId(1 + files.below(profile.nodes));
            plan.push(Planned { at, action: Action::LoseSnapshot { node } });
        }
        if segments.chance_ppm(profile.loss_of_file_ppm()) {
            let node = NodeId(1 + segments.below(profile.nodes));
            let action = Action::LoseSegment { node, pick: segments.next_u64() };
            plan.push(Planned { at, action });
        }
        if room.chance_ppm(profile.full_ppm()) {
            fill_up(profile, &mut room, at, &mut plan);
        }
        while writers.chance_ppm(profile.write_ppm) {
            let node = NodeId(1 + writers.below(profile.nodes));
            plan.push(Planned { at, action: Action::Write { node, value } });
            value += 1;
        }
        if writers.chance_ppm(profile.read_ppm) {
            let node = NodeId(1 + writers.below(profile.nodes));
            plan.push(Planned { at, action: Action::Read { node, read } });
            read += 1;
        }
        at += TICK;
    }
    // Sort the plan, because the follow-up actions of targeted faults were added out of order.
    plan.sort_by_key(|planned| planned.at);
    plan
}

/// Plans a period in which one disk or all disks are full.
fn fill_up(profile: &FaultProfile, random: &mut Random, at: Time, plan: &mut Vec<Planned>) {
    let all = random.chance_ppm(300_000);
    let one = NodeId(1 + random.below(profile.nodes));
    for node in (1..=profile.nodes).map(NodeId).filter(|node| all || *node == one) {
        let until = at + Duration::from_millis(random.between(500, 10_000));
        plan.push(Planned { at, action: Action::Fill { node } });
        plan.push(Planned { at: until, action: Action::MakeRoom { node } });
    }
}

struct Nemesis<'a> {
    random: Random,
    profile: &'a FaultProfile,
}

impl Nemesis<'_> {
    /// Generates the faults for one tick.
    fn act(&mut self, mut does: impl FnMut(Action)) {
        let FaultProfile { crash_ppm, stop_ppm, partition_ppm, heal_ppm, restart_ppm, .. } =
            *self.profile;
        if self.random.chance_ppm(crash_ppm) {
            let node = self.node();
            does(match self.random.below(3) {
                0 => Action::CrashInWrite { node },
                kind => Action::Crash { node, noticed: kind == 1 },
            });
        }
        if self.random.chance_ppm(restart_ppm) {
            does(Action::Restart { node: self.node() });
        }
        if self.random.chance_ppm(stop_ppm) {
            let node = self.node();
            let millis = self.random.between(10, self.profile.stop_ms_max);
            does(Action::Stop { node, duration: Duration::from_millis(millis) });
        }
        if self.random.chance_ppm(partition_ppm) {
            does(self.partition());
        }
        if self.random.chance_ppm(heal_ppm) {
            does(Action::Heal);
        }
        if self.random.chance_ppm(self.profile.transfer_ppm) {
            let to = self.random.chance_ppm(500_000).then(|| self.node());
            does(Action::Transfer { to });
        }
        if self.random.chance_ppm(self.profile.members_ppm) {
            does(self.members());
        }
        if self.random.chance_ppm(self.profile.slow_disk_ppm) {
            does(Action::Disk { node: self.node(), slow: self.random.chance_ppm(500_000) });
        }
    }

    fn partition(&mut self) -> Action {
        match self.random.below(6) {
            0 | 1 => Action::Split { side: self.side() },
            2 => Action::Bridge { side: self.side(), bridge: self.node() },
            3 => Action::CutOneWay { from: self.node(), to: self.node() },
            4 => Action::Deafen { node: self.node() },
            _ => Action::Mute { node: self.node() },
        }
    }

    /// Picks a random set of voters and learners.
    fn members(&mut self) -> Action {
        let first = self.node();
        let mut voters = vec![first];
        let mut learners = Vec::new();
        for node in (1..=self.profile.nodes).map(NodeId).filter(|node| *node != first) {
            match self.random.below(10) {
                0..=5 => voters.push(node),
                6..=8 => learners.push(node),
                _ => {}
            }
        }
        Action::Members { voters, learners }
    }

    fn side(&mut self) -> Vec<NodeId> {
        let nodes = (1..=self.profile.nodes).map(NodeId);
        nodes.filter(|_| self.random.chance_ppm(500_000)).collect()
    }

    fn node(&mut self) -> NodeId {
        NodeId(1 + self.random.below(self.profile.nodes))
    }
}

/// Formats a list of nodes as in `n1 n2`.
struct Nodes<'a>(&'a [NodeId]);

impl fmt::Display for Nodes<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let names: Vec<String> = self.0.iter().map(ToString::to_string).collect();
        f.write_str(if names.is_empty() { "none" } else { "" })?;
        f.write_str(&names.join(" "))
    }
}

impl fmt::Display for Action {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Write { node, value } => write!(f, "write {value} at {node}"),
            Self::Read { node, read } => write!(f, "read {read} at {node}"),
            Self::Transfer { to: Some(to) } => write!(f, "transfer leadership to {to}"),
            Self::Members { voters, learners } => {
                write!(f, "change to voters {}, learners {}", Nodes(voters), Nodes(learners))
            }
            Self::Transfer { to: None } => f.write_str("transfer leadership"),
            Self::Crash { node, noticed: true } => write!(f, "crash {node}, noticed"),
            Self::Crash { node, noticed: false } => write!(f, "crash {node}, silently"),
            Self::CrashInWrite { node } => write!(f, "crash {node} in its next write"),
            Self::Restart { node } => write!(f, "restart {node}"),
            Self::Stop { node, duration } => write!(f, "pause {node} for {duration:?}"),
            Self::Split { side } => write!(f, "partition {} from the others", Nodes(side)),
            Self::Bridge { side, bridge } => {
                write!(f, "partition {} from the others, but {bridge} reaches both", Nodes(side))
            }
            Self::CutOneWay { from, to } => write!(f, "cut the link from {from} to {to}"),
            Self::Deafen { node } => write!(f, "cut all links to {node}"),
            Self::Mute { node } => write!(f, "cut all links from {node}"),
            Self::Heal => f.write_str("restore all links"),
            Self::Reboot { node, .. } => write!(f, "reboot {node}"),
            Self::SetWallClock { node, ahead_ms } => {
                write!(f, "set the wall clock of {node} {ahead_ms} ms ahead")
            }
            Self::Chain { node, chain, action } => write!(f, "chain {chain} on {node}: {action}"),
            Self::AtViewChange(action) => write!(f, "at the next view change, {action}"),
            Self::Disk { node, slow } => {
                write!(f, "disk of {node} {}", if *slow { "slow" } else { "fast" })
            }
            Self::Rot { node, .. } => write!(f, "crash {node}, and a bit of its log rots"),
            Self::LoseSnapshot { node } => {
                write!(f, "crash {node}, and its newest snapshot is lost")
            }
            Self::LoseSegment { node, .. } => {
                write!(f, "crash {node}, and an older segment of its log is lost")
            }
            Self::Worker { node, fault } => write!(f, "worker {node}: {fault}"),
            Self::DataPath { node, fault, .. } => write!(f, "data path of {node}: {fault:?}"),
            Self::Fill { node } => write!(f, "disk of {node} full"),
            Self::MakeRoom { node } => write!(f, "disk of {node} has room"),
            Self::CrashLeader { noticed: true } => f.write_str("crash the leader, noticed"),
            Self::CrashLeader { noticed: false } => f.write_str("crash the leader, silently"),
            Self::CutOff { with, noticed } => {
                let how = if *noticed { ", noticed" } else { "" };
                write!(f, "cut off the leader and the next {with}{how}")
            }
            Self::Shrink { with, learners } => {
                let rest = if *learners { ", and the others to learners" } else { "" };
                write!(f, "reduce the voters to the leader and the next {with}{rest}")
            }
            Self::Stall { node, group, duration } => {
                write!(f, "stall group {group} at {node} for {duration:?}")
            }
            Self::Upgrade { node } => write!(f, "upgrade {node}"),
            Self::ReplaceDisk { node } => write!(f, "replace the disk of {node}, if it has left"),
            Self::Custom { name, node: NodeId(0), .. } => f.write_str(name),
            Self::Custom { name, node, .. } => write!(f, "{name}: {node}"),
        }
    }
}

/// Formats the action as in `12.418003 crash n2, noticed`.
impl fmt::Display for Planned {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:>12} {}", self.at.to_string(), self.action)
    }
}
