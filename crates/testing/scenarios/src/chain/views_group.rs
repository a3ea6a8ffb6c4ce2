//! The production `views` Raft group, on the same hosts as the chain's replicas.
//!
//! In the server, the group runs on a node's control thread. The chain replica has its own thread,
//! log and connections, and exchanges lease requests and updates with its local view server through
//! channels. The scenario has the same structure. The group runs in a [`World`], which checks
//! Raft's safety properties, and the replicas run in `Peers`. Both advance in lockstep.
//!
//! ```text
//!   host n1                   host n2                   host n3
//!   chain replica ──Append──▶ chain replica ──Append──▶ chain replica     Peers
//!      ▲ │ Ask, Change           ▲ │                       ▲ │
//! Update ▼                       │ ▼                       │ ▼
//!   ViewServer ◀─────Raft─────▶ ViewServer ◀────Raft────▶ ViewServer      World
//! ```

use std::time::Duration;

use quorate_contracts::{NodeId, Random, RequestId, Term, Time};
use quorate_raft::{Limits, Timing};
use quorate_sim::{StoreOptions, World, WorldOptions};
use quorate_views::{Epoch, Role, View, ViewServer, Views};

use super::fault_profile::FaultProfile;
use super::server::{CHAINS, MAIN};

/// The maximum delay of the channels between a replica and its local view server.
pub(super) const CHANNEL_DELAY_MAX: Duration = Duration::from_millis(1);

/// A fault that replaces the group's leader.
#[derive(Clone, Copy)]
pub(super) enum LeaderFault {
    Crash,
    Isolate,
    Transfer,
}

pub(super) struct ViewsGroup {
    pub(super) world: World<ViewServer>,
    random: Random,
    lease: Duration,
    /// The probability that a view change triggers a [`LeaderFault`], in parts per million.
    leader_fault_ppm: u32,
    /// Whether a slow disk delays the group's log as well as the chain's.
    shares_disk: bool,
    /// The newest epoch that had its chance to trigger a [`LeaderFault`].
    targeted: Epoch,
    /// The term of the newest leader that [`Self::take_new_leader`] returned.
    reported: Term,
    /// When the last pause ends.
    paused_until: Time,
}

impl ViewsGroup {
    pub(super) fn new(seed: u64, profile: &FaultProfile) -> Self {
        let mut random = Random::new(seed).derive("views group");
        let terms = profile.setting().terms;
        let options = WorldOptions {
            nodes: profile.nodes - profile.workers,
            network: profile.network(),
            timing: timing(terms.length, random.chance_ppm(500_000)),
            limits: Limits {
                snapshot_entries: random.between(4, 100),
                trailing_entries: random.below(8),
                ..Limits::default()
            },
            drift_ppm_max: u64::from(profile.drift_ppm),
            ..WorldOptions::production()
        };
        let world = World::new(random.next_u64(), options, move |node, seed| {
            (Views::default(), ViewServer::new(node, terms, RequestId::first(seed)))
        });
        Self {
            world,
            lease: terms.length,
            leader_fault_ppm: random.below(400_000) as u32,
            shares_disk: random.chance_ppm(250_000),
            random,
            targeted: Epoch(0),
            reported: Term(0),
            paused_until: Time::ZERO,
        }
    }

    /// Crashes a host's member. Half of the time, the other members see its connections close.
    pub(super) fn crash(&mut self, node: NodeId) {
        self.world.crash(node, self.random.chance_ppm(500_000));
    }

    /// Pauses a host's member for up to two leases. The host's replica resumes independently.
    pub(super) fn pause(&mut self, node: NodeId) {
        if self.world.is_up(node) {
            let duration = self.lease * self.random.between(1, 200) as u32 / 100;
            self.paused_until = self.paused_until.max(self.world.now() + duration);
            self.world.pause(node, duration);
        }
    }

    pub(super) fn slow_disk(&mut self, node: NodeId, by: Duration) {
        if self.shares_disk {
            let normal = StoreOptions::default();
            let sync_min = normal.sync_min + by;
            let sync_max = normal.sync_max + by;
            self.world.make_disk(node, StoreOptions { sync_min, sync_max, ..normal });
        }
    }

    /// Occasionally picks a fault for the leader, at most once for each view change.
    pub(super) fn draw_leader_fault(&mut self) -> Option<(NodeId, LeaderFault)> {
        let leader = self.world.leader()?;
        self.targeted = self.view_at(leader).map(|it| it.epoch).filter(|it| *it > self.targeted)?;
        let faults = [LeaderFault::Crash, LeaderFault::Isolate, LeaderFault::Transfer];
        let fault = faults[self.random.below(faults.len() as u64) as usize];
        self.random.chance_ppm(self.leader_fault_ppm).then_some((leader, fault))
    }

    /// Returns the leader and its term, once for each term.
    pub(super) fn take_new_leader(&mut self) -> Option<(NodeId, Term)> {
        let raft = self.world.replica(self.world.leader()?)?.raft();
        self.reported = Some(raft.term()).filter(|term| *term > self.reported)?;
        Some((raft.node(), raft.term()))
    }

    /// Whether a member's view is unsettled or has a joining node.
    pub(super) fn is_reconfiguring(&self, node: NodeId) -> bool {
        self.view_at(node).is_some_and(|view| {
            !view.is_settled() || view.members.iter().any(|member| member.role == Role::Joining)
        })
    }

    /// Returns the committed view, or `None` if a proposal that has already reached a leader could
    /// still replace it. Such a proposal can wait in a log or at a paused leader for a long time.
    pub(super) fn stable_view(&self) -> Option<&View> {
        let leader = self.world.replica(self.world.leader()?)?;
        let raft = leader.raft();
        let in_term = self.world.up().filter(|it| it.raft().term() == raft.term()).count();
        let is_stable = 2 * in_term > self.world.ids().len()
            && leader.applied() == raft.last()
            && self.world.now() > self.paused_until;
        self.view_at(raft.node()).filter(|_| is_stable)
    }

    pub(super) fn view_at(&self, node: NodeId) -> Option<&View> {
        self.world.replica(node)?.machine().all().get(CHAINS[MAIN])
    }
}

/// The server's default timers for this group, scaled from a one-second lease to `lease`.
/// Hibernation also makes the simulator report silent connections as lost.
fn timing(lease: Duration, hibernates: bool) -> Timing {
    let scaled = |millis: u32| lease * millis / 1_000;
    Timing {
        heartbeat: scaled(100),
        election_min: scaled(300),
        election_max: scaled(450),
        campaign: scaled(150),
        stagger: scaled(40),
        snapshot_retry: scaled(1_000),
        hibernate_after: hibernates.then(|| scaled(5_000)),
    }
}
