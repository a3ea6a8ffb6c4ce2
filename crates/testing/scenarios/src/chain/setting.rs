//! The hosts, the replicas' configuration and the fault rates of one run. Each run enables a random
//! subset of the fault types, which gives better coverage than enabling all of them every time.

use std::time::Duration;

use quorate_chain::{Config, DriverConfig, Durability};
use quorate_contracts::{GroupId, Incarnation, NodeId, Random, Time};
use quorate_raft::{Limits, Timing};
use quorate_sim::{DiskFaults, DiskOptions, LinkProfile, NetworkOptions, WorldOptions};
use quorate_views::LeaseTerms;

use crate::CHECKER_STEPS;
use crate::faults::chains::{ChainRates, Targets};
use crate::faults::fault_profile::{FaultProfile, some_of};
use crate::faults::plan;
use crate::script::{Keep, Script};
use crate::simulation::Phases;

/// The only voter, in the layouts that have just one. It hosts no replica.
pub(super) const VIEW_SERVER: NodeId = NodeId(1);
/// The number of the first chain. Most runs have no other.
pub(super) const MAIN: usize = 0;
/// The time in which a chain must serve again once the faults have stopped.
pub(super) const HEAL_MAX: Duration = Duration::from_secs(30);

/// The roles of the nodes that host replicas.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Layout {
    /// Workers, which get their leases through their links to [`VIEW_SERVER`].
    Workers,
    /// Learners, which get their leases from [`VIEW_SERVER`] in messages that may be lost, duplicated or
    /// late.
    Learners,
    /// Voters, which form the `views` group themselves.
    Voters,
    /// Three voters and some workers. Planners place the replicas.
    Placed,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Setting {
    pub(super) layout: Layout,
    /// The number of nodes that may host replicas.
    pub(super) nodes: u64,
    /// The chains' names, by their numbers.
    pub(super) names: &'static [&'static str],
    pub(super) terms: LeaseTerms,
    /// When the group switches to short leases, as it does when a cluster reaches level 15.
    pub(super) short_leases_at: Option<Time>,
    /// The template for a replica's configuration.
    pub(super) config: Config,
    pub(super) durability: Durability,
    /// Whether the cluster has level 15, at which a replica can say that its log is intact.
    pub(super) reports_intact: bool,
    /// The number of clients of each chain.
    pub(super) clients: usize,
    pub(super) phases: Phases,
    /// The time that every message takes on top of a LAN's.
    pub(super) delay: Duration,
    /// How long a worker's link may be silent before it is closed. By default that is a quarter of a
    /// lease, so that links often break while their leases last.
    pub(super) link_silence: Option<Duration>,
    /// The faults of hosts and messages.
    pub(super) faults: FaultProfile,
    pub(super) rates: ChainRates,
    pub(super) disk_faults: DiskFaults,
}

impl Setting {
    /// Creates settings for a run without faults or clients.
    pub(super) fn quiet(nodes: u64) -> Self {
        let config = Config {
            rejoin: Duration::from_millis(300),
            join_memory_bytes: 100_000,
            absence_max: Duration::from_secs(3),
            snapshot_log_bytes: 1 << 20,
            piece_bytes: 64 << 10,
            bytes_per_second_min: u64::MAX,
            ..Config::new(NodeId(0), Incarnation(0))
        };
        let tick = Duration::from_millis(5);
        Self {
            layout: Layout::Workers,
            nodes,
            names: &["chain"],
            terms: LeaseTerms { length: Duration::from_secs(1), drift_ppm: 100 },
            short_leases_at: None,
            config,
            durability: Durability::Always,
            reports_intact: true,
            clients: 0,
            phases: Phases { tick, storm: Duration::from_secs(8), recovery: 2 * HEAL_MAX },
            delay: Duration::ZERO,
            link_silence: None,
            faults: FaultProfile::calm(0),
            rates: ChainRates::default(),
            disk_faults: DiskFaults::default(),
        }
    }

    pub(super) fn of_seed(seed: u64) -> Self {
        let random = &mut Random::new(seed).derive("chain");
        let mut it = Self::quiet([3, 3, 3, 2, 4, 5][random.below(6) as usize]);
        it.clients = random.between(3, 9) as usize;
        it.reports_intact = random.chance_ppm(800_000);
        it.terms.length = Duration::from_millis(random.between(150, 1_000));
        it.set_drift(some_of(random, 200_000));
        let upgrade = &mut Random::new(seed).derive("short leases");
        if it.reports_intact {
            it.short_leases_at = Some(Time::from_millis(some_of(upgrade, 8_000).into()));
        }
        // Shorten the restore timeout, because the default is longer than the fault phase.
        it.config.restore_wait = Duration::from_millis(some_of(random, 1_500).into());
        let compacts = random.chance_ppm(600_000);
        it.config.snapshot_log_bytes =
            if compacts { random.between(500, 20_000) as usize } else { 1 << 30 };
        it.config.piece_bytes = random.between(32, 2_000) as usize;
        it.config.append_bytes = random.between(100, 4_000) as usize;
        if random.chance_ppm(100_000) {
            // A low speed makes the simulation's small entries count as large.
            it.config.bytes_per_second_min = 100_000;
        }
        it.faults.loss_ppm = some_of(random, 100_000);
        it.faults.duplicate_ppm = some_of(random, 100_000);
        it.faults.late_ppm = some_of(random, 200_000);
        if it.faults.late_ppm > 0 {
            it.layout = Layout::Learners;
        }
        it.faults.crash_ppm = some_of(random, 80_000);
        it.faults.restart_ppm = random.between(40_000, 400_000) as u32;
        it.faults.stop_ppm = some_of(random, 60_000);
        it.faults.stop_ms_max = random.between(200, 1_500);
        it.faults.partition_ppm = some_of(random, 80_000);
        it.faults.heal_ppm = random.between(8_000, 240_000) as u32;
        it.disk_faults.sync_failure_ppm = some_of(random, 1_000);
        it.disk_faults.shortage_ppm = some_of(random, 200_000);
        it.rates = ChainRates {
            blackout: some_of(random, 3_000),
            one_way: some_of(random, 20_000),
            strand: some_of(random, 3_000),
            jump: some_of(random, 10_000),
            slow_disk: some_of(random, 10_000),
            full_disk: some_of(random, 10_000),
            disk_loss: some_of(random, 100_000),
            remove: some_of(random, 20_000),
            stop: some_of(random, 3_000),
            backup: some_of(random, 5_000),
            ..ChainRates::default()
        };
        it
    }

    /// Creates settings in which a crash or a partition hits a replica and a voter at once.
    pub(super) fn on_voters(seed: u64) -> Self {
        let random = &mut Random::new(seed).derive("voters");
        let mut it = Self { layout: Layout::Voters, ..Self::of_seed(seed) };
        it.rates.leader = random.below(8_000) as u32;
        it.faults.slow_disk_ppm = some_of(random, 20_000);
        it
    }

    /// Creates settings for three voters and two to four workers.
    pub(super) fn placed(seed: u64) -> Self {
        let random = &mut Random::new(seed).derive("workers");
        let nodes = random.between(5, 7);
        let mut it = Self { layout: Layout::Placed, nodes, ..Self::on_voters(seed) };
        let doom = if random.chance_ppm(600_000) { 3_000 } else { 0 };
        it.rates = ChainRates { doom, drain: 4_000, length: 1_500, break_link: 60_000, ..it.rates };
        // Replicas move only while the chain works, so half of the runs have rarer faults.
        if random.chance_ppm(500_000) {
            let FaultProfile { crash_ppm, stop_ppm, partition_ppm, .. } = &mut it.faults;
            let ChainRates { blackout, one_way, leader, .. } = &mut it.rates;
            for ppm in [crash_ppm, stop_ppm, partition_ppm, blackout, one_way, leader] {
                *ppm /= 4;
            }
        }
        it
    }

    /// Sets the clocks' drift. The lease is configured for slightly more, because the true drift is never
    /// known exactly.
    pub(super) fn set_drift(&mut self, ppm: u32) {
        self.faults.drift_ppm_max = ppm.into();
        self.terms.drift_ppm = ppm + 100;
    }

    pub(super) fn has_one_voter(&self) -> bool {
        matches!(self.layout, Layout::Workers | Layout::Learners)
    }

    pub(super) fn host_count(&self) -> u64 {
        self.nodes + u64::from(self.has_one_voter())
    }

    fn worker_count(&self) -> u64 {
        match self.layout {
            Layout::Workers => self.nodes,
            Layout::Learners | Layout::Voters => 0,
            Layout::Placed => self.nodes - 3,
        }
    }

    /// The nodes that may host replicas.
    pub(super) fn members(&self) -> impl Iterator<Item = NodeId> + use<> {
        (1 + self.host_count() - self.nodes..=self.host_count()).map(NodeId)
    }

    pub(super) fn driver(&self, node: NodeId, chain: usize) -> DriverConfig {
        DriverConfig {
            name: self.names[chain],
            group: GroupId(100 + chain as u64),
            replica: Config { node, kept_bytes: self.config.snapshot_log_bytes / 2, ..self.config },
            durability: self.durability,
            storage: DiskOptions::default().storage,
            terms: self.terms,
        }
    }

    /// Describes the settings that the fault profile does not cover.
    pub(super) fn describe(&self) -> String {
        let Self { layout, terms, durability, config, clients, .. } = self;
        let rates = format!("{:?}", self.rates);
        let rates = rates.split(['{', ',', '}']).filter(|it| it.contains(':')).map(str::trim);
        let rates = Vec::from_iter(rates.filter(|it| !it.ends_with(": 0")));
        format!(
            "replicas: {layout:?}, durability {durability:?}, lease {:?}, short from {:?}, {} for a write, \
             {clients} clients; in ppm per 5 ms: {rates:?}",
            terms.length, self.short_leases_at, config.writes_min,
        )
    }

    /// Plans the faults.
    pub(super) fn script(&self, name: &str, seed: u64) -> Script {
        let profile = self.faults.over(Some(self.host_count()));
        let end = Time::ZERO + self.phases.storm;
        let mut plan = plan::draw(&profile, &Random::new(seed), end);
        let is_worker = |node: NodeId| node.0 > self.host_count() - self.worker_count();
        plan.iter_mut().for_each(|planned| planned.crash_at_once(is_worker));
        let nodes = self.members().collect();
        let targets = Targets { nodes, chains: self.names.len(), lease: self.terms.length };
        self.rates.draw(&targets, seed, end, &mut plan);
        let name = name.to_owned();
        Script { name, seed, profile, plan, message_faults: None, checker_steps: CHECKER_STEPS }
    }

    pub(super) fn world(&self, script: &Script, keep: Keep) -> WorldOptions {
        let mut random = Random::new(script.seed).derive("views group");
        let FaultProfile { loss_ppm, duplicate_ppm, late_ppm, drift_ppm_max, .. } = script.profile;
        let mut link = LinkProfile { loss_ppm, duplicate_ppm, late_ppm, ..LinkProfile::default() };
        link.delay_min += self.delay;
        link.delay_max += self.delay;
        let hibernates = !self.has_one_voter() && random.chance_ppm(500_000);
        WorldOptions {
            nodes: self.host_count(),
            workers: self.worker_count(),
            founders: self.has_one_voter().then_some(1),
            link_silence: self.link_silence.unwrap_or(self.terms.length / 4),
            network: NetworkOptions::both(link),
            timing: timing(self.terms.length, hibernates),
            limits: Limits {
                snapshot_entries: random.between(4, 100),
                trailing_entries: random.below(8),
                ..Limits::default()
            },
            drift_ppm_max,
            trace: keep.trace,
            traces_raft: false,
            ..WorldOptions::default()
        }
    }
}

/// The server's default timers for the `views` group, scaled from a one-second lease to `lease`.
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
