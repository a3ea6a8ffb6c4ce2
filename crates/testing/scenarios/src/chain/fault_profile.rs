//! The fault types and rates for one run. Each run enables a random subset of the fault types,
//! which gives better coverage than enabling all of them every time.

use std::fmt;
use std::time::Duration;

use quorate_chain::{Config, Durability};
use quorate_contracts::{Incarnation, NodeId, Random};
use quorate_sim::{LinkProfile, NetworkOptions};
use quorate_views::LeaseTerms;

use super::server::{CHAINS, Setting, ViewStore};

/// The fault settings of one run. Probabilities are per tick, in parts per million.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct FaultProfile {
    pub(super) nodes: u64,
    /// How many of the nodes are workers. With workers, planners place the replicas.
    pub(super) workers: u64,
    /// Whether a worker may die for good.
    pub(super) has_death: bool,
    /// Whether replicas fail while their nodes keep running. This needs workers.
    pub(super) has_process_faults: bool,
    /// The number of chains on each node.
    pub(super) chains: usize,
    pub(super) durability: Durability,
    pub(super) view_store: ViewStore,
    pub(super) clients: usize,
    loss_ppm: u32,
    duplicate_ppm: u32,
    late_ppm: u32,
    /// The maximum clock drift. Clock jumps affect only chain replicas, because a jump on a
    /// view server would make leases expire early.
    pub(super) drift_ppm: u32,
    pub(super) jump_ppm: u32,
    pub(super) crash_ppm: u32,
    pub(super) blackout_ppm: u32,
    pub(super) restart_ppm: u32,
    pub(super) pause_ppm: u32,
    pub(super) resume_ppm: u32,
    pub(super) partition_ppm: u32,
    pub(super) one_way_ppm: u32,
    pub(super) heal_ppm: u32,
    pub(super) slow_disk_ppm: u32,
    pub(super) full_disk_ppm: u32,
    /// The probability that a node loses its disk.
    pub(super) disk_loss_ppm: u32,
    /// The probability that an operator removes a node from the chain.
    pub(super) remove_ppm: u32,
    /// The probability that a node is removed and cannot learn of it.
    pub(super) strand_ppm: u32,
    /// The probability that a node shuts down gracefully.
    pub(super) stop_ppm: u32,
    /// The probability that an operator takes a backup.
    pub(super) backup_ppm: u32,
    /// The probability that a sync fails, for each sync.
    pub(super) sync_failure_ppm: u32,
    /// The probability that a node is out of descriptors or memory, for each file operation.
    pub(super) shortage_ppm: u32,
    /// The minimum number of serving replicas needed to accept a write.
    pub(super) writes_min: usize,
    /// Whether the cluster has level 15, at which a replica can say that its log is intact.
    pub(super) reports_intact: bool,
    /// How often the replicas compare their digests, if they do.
    pub(super) digest_interval: Option<Duration>,
    lease_ms: u64,
    /// See [`Config::restore_wait`]. The default would outlast the faults of a random run.
    pub(super) restore_wait: Duration,
    pub(super) snapshot_log_bytes: usize,
    pub(super) piece_bytes: usize,
    append_bytes: usize,
    /// A low speed makes the simulation's small entries count as large.
    pub(super) bytes_per_second_min: u64,
}

impl FaultProfile {
    pub(super) fn of_seed(seed: u64) -> Self {
        let random = &mut Random::new(seed).derive("weather");
        // The fields are drawn in the order in which they are written.
        Self {
            loss_ppm: some_of(random, 100_000),
            duplicate_ppm: some_of(random, 100_000),
            late_ppm: some_of(random, 200_000),
            drift_ppm: some_of(random, 200_000),
            jump_ppm: some_of(random, 10_000),
            crash_ppm: some_of(random, 20_000),
            blackout_ppm: some_of(random, 3_000),
            pause_ppm: some_of(random, 20_000),
            partition_ppm: some_of(random, 20_000),
            one_way_ppm: some_of(random, 20_000),
            slow_disk_ppm: some_of(random, 10_000),
            full_disk_ppm: some_of(random, 10_000),
            remove_ppm: some_of(random, 20_000),
            nodes: [3, 3, 3, 2, 4, 5][random.below(6) as usize],
            chains: 1,
            durability: Durability::Always,
            view_store: ViewStore::SingleServer,
            clients: random.between(3, 9) as usize,
            restart_ppm: random.between(10_000, 100_000) as u32,
            resume_ppm: random.between(10_000, 100_000) as u32,
            heal_ppm: random.between(2_000, 60_000) as u32,
            disk_loss_ppm: some_of(&mut random.derive("disk losses"), 100_000),
            strand_ppm: some_of(&mut random.derive("stranded"), 3_000),
            stop_ppm: some_of(&mut random.derive("stops"), 3_000),
            backup_ppm: some_of(&mut random.derive("backups"), 5_000),
            sync_failure_ppm: some_of(&mut random.derive("sync failures"), 1_000),
            shortage_ppm: some_of(&mut random.derive("shortages"), 200_000),
            writes_min: 1,
            reports_intact: random.derive("upgrade").chance_ppm(800_000),
            lease_ms: random.between(150, 1_000),
            restore_wait: Duration::from_millis(
                some_of(&mut random.derive("restore"), 1_500).into(),
            ),
            snapshot_log_bytes: if random.chance_ppm(600_000) {
                random.between(500, 20_000) as usize
            } else {
                1 << 30
            },
            piece_bytes: random.between(32, 2_000) as usize,
            append_bytes: random.between(100, 4_000) as usize,
            bytes_per_second_min: if random.derive("speed").chance_ppm(100_000) {
                100_000
            } else {
                u64::MAX
            },
            ..Self::default()
        }
    }

    /// Creates settings for three voters and two to four workers.
    pub(super) fn with_workers(seed: u64) -> Self {
        let mut random = Random::new(seed).derive("workers");
        let workers = random.between(2, 4);
        let has_death = random.chance_ppm(600_000);
        let view_store = ViewStore::RaftGroup;
        let mut profile =
            Self { nodes: 3 + workers, workers, has_death, view_store, ..Self::of_seed(seed) };
        // Replicas move only while the chain works, so half of the runs have rarer faults.
        if random.chance_ppm(500_000) {
            let Self { crash_ppm, blackout_ppm, pause_ppm, partition_ppm, one_way_ppm, .. } =
                &mut profile;
            for ppm in [crash_ppm, blackout_ppm, pause_ppm, partition_ppm, one_way_ppm] {
                *ppm /= 4;
            }
        }
        profile
    }

    /// Whether a replica may be lost for good.
    pub(super) fn loses_nodes(&self) -> bool {
        self.disk_loss_ppm > 0 || self.has_death
    }

    /// Creates settings for a run without faults or clients.
    pub(super) fn quiet(nodes: u64, lease: Duration) -> Self {
        Self {
            nodes,
            chains: 1,
            durability: Durability::Always,
            view_store: ViewStore::SingleServer,
            writes_min: 1,
            reports_intact: true,
            lease_ms: lease.as_millis() as u64,
            restore_wait: Config::new(NodeId(0), Incarnation(0)).restore_wait,
            snapshot_log_bytes: 1 << 20,
            piece_bytes: 64 << 10,
            append_bytes: 64 << 10,
            bytes_per_second_min: u64::MAX,
            ..Self::default()
        }
    }

    pub(super) fn setting(&self) -> Setting {
        let config = Config {
            writes_min: self.writes_min,
            digest_interval: self.digest_interval,
            rejoin: Duration::from_millis(300),
            join_memory_bytes: 100_000,
            absence_max: Duration::from_secs(3),
            restore_wait: self.restore_wait,
            snapshot_log_bytes: self.snapshot_log_bytes,
            kept_bytes: self.snapshot_log_bytes / 2,
            piece_bytes: self.piece_bytes,
            append_bytes: self.append_bytes,
            bytes_per_second_min: self.bytes_per_second_min,
            ..Config::new(NodeId(0), Incarnation(0))
        };
        let length = Duration::from_millis(self.lease_ms);
        // Add a margin, because the exact drift is never known.
        let terms = LeaseTerms { length, drift_ppm: self.drift_ppm + 100 };
        Setting {
            names: &CHAINS,
            terms,
            config,
            durability: self.durability,
            reports_intact: self.reports_intact,
            nodes: self.nodes,
            workers: self.workers,
            view_store: self.view_store,
        }
    }

    pub(super) fn network(&self) -> NetworkOptions {
        NetworkOptions::both(LinkProfile {
            loss_ppm: self.loss_ppm,
            duplicate_ppm: self.duplicate_ppm,
            late_ppm: self.late_ppm,
            ..LinkProfile::default()
        })
    }
}

/// Picks a random fault rate. In half of the runs, the rate is zero.
fn some_of(random: &mut Random, ppm_max: u64) -> u32 {
    if random.below(2) == 0 { 0 } else { random.below(ppm_max) as u32 }
}

impl fmt::Display for FaultProfile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{self:?}")
    }
}
