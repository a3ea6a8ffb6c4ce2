//! The fault types and rates for one run. Each run enables a random subset of the fault types
//! (swarm testing), which gives better coverage than enabling all of them every time. The
//! configuration is also randomized in order to reach rare code paths. For example, a run may use
//! short timers, early snapshots, or tiny limits for batches, windows and memory.

use std::fmt;
use std::time::Duration;

use quorate_contracts::Random;
use quorate_raft::{Lease, Limits, Timing};
use quorate_sim::{
    DiskFaults, DiskOptions, LinkProfile, NetworkOptions, StoreOptions, WorldOptions,
};

/// The faults of one run.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) struct FaultProfile {
    pub(crate) nodes: u64,
    /// Whether partitions also cut the workers' links.
    pub(crate) partitions_workers: bool,
    pub(crate) loss_ppm: u32,
    pub(crate) duplicate_ppm: u32,
    pub(crate) late_ppm: u32,
    /// Whether all disks are slow for the whole run.
    slow_disks: bool,
    pub(crate) drift_ppm_max: u64,
    /// The probability of a crash. Like the probabilities below, it is given per tick in parts per
    /// million.
    pub(crate) crash_ppm: u32,
    pub(crate) stop_ppm: u32,
    pub(crate) partition_ppm: u32,
    pub(crate) slow_disk_ppm: u32,
    pub(crate) heal_ppm: u32,
    pub(crate) restart_ppm: u32,
    pub(crate) write_ppm: u32,
    pub(crate) read_ppm: u32,
    pub(crate) transfer_ppm: u32,
    pub(crate) members_ppm: u32,
    pub(crate) targeted_ppm: u32,
    /// The longest pause of a server.
    pub(crate) stop_ms_max: u64,
    /// The maximum delay of a late message.
    late_ms_max: u64,
    /// Whether lease reads are enabled.
    leases: bool,
    /// The log size that triggers a snapshot.
    snapshot_log_bytes: u64,
    snapshot_piece_bytes: usize,
    trailing_entries: u64,
    append_bytes: usize,
    window_messages: usize,
    promotion_lag: u64,
    memory_bytes: usize,
    tail_entries: usize,
    /// Whether to use short timeouts that suit a LAN, instead of longer ones that suit a busy
    /// machine.
    short_timers: bool,
    /// The idle time before a group hibernates.
    hibernate_ms: Option<u64>,
    /// Whether the servers use the real storage.
    real_storage: bool,
    /// The real storage's sync failure rate, in parts per million.
    sync_failure_ppm: u32,
    /// The probability per tick that a bit in a log is flipped.
    rot_ppm: u32,
    /// The probability per tick that a snapshot is lost. The same applies to log segments.
    loss_of_file_ppm: u32,
    /// The probability per tick that one disk or all disks fill up temporarily.
    full_ppm: u32,
    segment_reuse_fails: bool,
}

impl FaultProfile {
    pub(crate) fn of_seed(seed: u64) -> Self {
        let random = &mut Random::new(seed).derive("weather");
        // These settings use separate random streams, so they do not affect the other values drawn
        // from the seed.
        let [mut aimed, mut lateness, mut pieces, mut sleep, mut disks, mut files, mut room] =
            ["aimed", "lateness", "pieces", "sleep", "disks", "files", "room"]
                .map(|part| random.derive(part));
        // The fields are drawn in the order in which they are written.
        Self {
            loss_ppm: some_of(random, 200_000),
            duplicate_ppm: some_of(random, 100_000),
            late_ppm: some_of(random, 50_000),
            crash_ppm: some_of(random, 20_000),
            stop_ppm: some_of(random, 10_000),
            partition_ppm: some_of(random, 20_000),
            slow_disk_ppm: some_of(random, 10_000),
            transfer_ppm: some_of(random, 20_000),
            read_ppm: some_of(random, 800_000),
            members_ppm: some_of(random, 30_000),
            nodes: [3, 3, 5, 5, 4, 7][random.below(6) as usize],
            partitions_workers: true,
            slow_disks: random.chance_ppm(200_000),
            drift_ppm_max: if random.chance_ppm(300_000) { random.below(50_000) } else { 200 },
            heal_ppm: random.between(5_000, 60_000) as u32,
            restart_ppm: random.between(10_000, 100_000) as u32,
            write_ppm: random.between(50_000, 900_000) as u32,
            targeted_ppm: some_of(&mut aimed, 15_000),
            late_ms_max: if lateness.chance_ppm(300_000) {
                lateness.between(1_000, 10_000)
            } else {
                1_000
            },
            leases: random.chance_ppm(400_000),
            snapshot_log_bytes: if random.chance_ppm(600_000) {
                random.between(500, 20_000)
            } else {
                1 << 30
            },
            snapshot_piece_bytes: match random.between(32, 1_000) as usize {
                // Sometimes send each snapshot in a single message, so that the receiver cannot use
                // the offset to recognize a stale snapshot.
                _ if pieces.chance_ppm(300_000) => 1 << 20,
                bytes => bytes,
            },
            trailing_entries: random.below(20),
            append_bytes: random.between(100, 4_000) as usize,
            window_messages: random.between(1, 10) as usize,
            promotion_lag: random.below(200),
            memory_bytes: random.between(1_000, 20_000) as usize,
            tail_entries: random.between(1, 200) as usize,
            short_timers: random.chance_ppm(300_000),
            hibernate_ms: sleep.chance_ppm(250_000).then(|| sleep.between(100, 1_500)),
            real_storage: disks.chance_ppm(150_000),
            sync_failure_ppm: some_of(&mut disks, 3_000),
            rot_ppm: some_of(&mut disks, 30_000),
            loss_of_file_ppm: some_of(&mut files, 10_000),
            full_ppm: some_of(&mut room, 10_000),
            segment_reuse_fails: true,
            stop_ms_max: 4_000,
        }
    }

    /// A profile without faults, for a scenario that sets its own rates and world options.
    pub(crate) fn calm(nodes: u64) -> Self {
        let tail_entries = StoreOptions::default().tail_entries;
        Self {
            nodes,
            late_ms_max: 1_000,
            snapshot_log_bytes: 1 << 30,
            tail_entries,
            partitions_workers: true,
            ..Self::default()
        }
    }

    /// Overrides the number of servers, if one is given.
    pub(crate) fn over(self, nodes: Option<u64>) -> Self {
        Self { nodes: nodes.unwrap_or(self.nodes), ..self }
    }

    /// Returns simpler versions of these settings for the shrinker to try. Each version disables
    /// one fault type.
    pub(crate) fn simplifications(&self) -> Vec<Self> {
        let variants = [
            Self { slow_disks: false, ..*self },
            Self { drift_ppm_max: 0, ..*self },
            Self { leases: false, ..*self },
            Self { late_ms_max: 1_000, ..*self },
            Self { snapshot_log_bytes: 1 << 30, ..*self },
            Self { append_bytes: 1 << 20, window_messages: 128, ..*self },
            Self { memory_bytes: 1 << 20, tail_entries: 1_000, ..*self },
            Self { hibernate_ms: None, ..*self },
            Self { real_storage: false, ..*self },
            Self { sync_failure_ppm: 0, ..*self },
        ];
        variants.into_iter().filter(|variant| variant != self).collect()
    }

    pub(crate) fn world(&self, trace: bool) -> WorldOptions {
        let network = NetworkOptions::both(LinkProfile {
            loss_ppm: self.loss_ppm,
            duplicate_ppm: self.duplicate_ppm,
            late_ppm: self.late_ppm,
            delay_max: Duration::from_millis(5),
            late_max: Duration::from_millis(self.late_ms_max),
            ..LinkProfile::default()
        });
        let store = self.disk(self.slow_disks);
        let limits = Limits {
            append_bytes: self.append_bytes,
            window_messages: self.window_messages,
            memory_bytes: self.memory_bytes,
            snapshot_log_bytes: self.snapshot_log_bytes,
            trailing_entries: self.trailing_entries,
            snapshot_piece_bytes: self.snapshot_piece_bytes,
            feed_bytes: 2_000,
            apply_bytes: 2_000,
            slice_pause: Duration::from_millis(5),
            promotion_lag: self.promotion_lag,
            ..Limits::default()
        };
        let mut timing = if self.short_timers { SHORT } else { Timing::default() };
        timing.hibernate_after = self.hibernate_ms.map(Duration::from_millis);
        let faults = DiskFaults {
            sync_failure_ppm: self.sync_failure_ppm,
            segment_reuse_fails: self.segment_reuse_fails,
            ..DiskFaults::default()
        };
        let disk = self.real_storage.then(|| DiskOptions { faults, ..DiskOptions::default() });
        let nodes = self.nodes;
        let drift_ppm_max = self.drift_ppm_max;
        // Double the drift, because two clocks can drift in opposite directions. Add a 10% margin,
        // because the two rates compound.
        let mut lease = Lease::new(2 * drift_ppm_max as u32 * 11 / 10);
        // Use short leases in some runs. `real_storage` serves as the coin flip, because the storage does not
        // affect leases.
        if self.real_storage {
            lease.length_max = Duration::from_millis(20);
        }
        let lease = self.leases.then_some(lease);
        WorldOptions {
            nodes,
            network,
            store,
            disk,
            limits,
            timing,
            lease,
            drift_ppm_max,
            trace,
            ..Default::default()
        }
    }

    /// The probability per tick that a bit in a log is flipped. It is zero if the other servers
    /// could not repair the damage.
    pub(crate) fn rot_ppm(&self) -> u32 {
        if self.real_storage && self.nodes > 2 { self.rot_ppm } else { 0 }
    }

    /// The probability per tick that a snapshot is lost. The same probability applies to log
    /// segments. It is zero if the other servers could not restore the data.
    pub(crate) fn loss_of_file_ppm(&self) -> u32 {
        if self.real_storage && self.nodes > 2 { self.loss_of_file_ppm } else { 0 }
    }

    /// The probability per tick that a disk fills up temporarily.
    pub(crate) fn full_ppm(&self) -> u32 {
        if self.real_storage { self.full_ppm } else { 0 }
    }

    /// Whether the run includes membership changes.
    pub(crate) fn members_change(&self) -> bool {
        self.members_ppm > 0
    }

    /// Disables ledger reads and writes.
    pub(crate) fn without_ledger(self) -> Self {
        Self { write_ppm: 0, read_ppm: 0, ..self }
    }

    /// Disables the faults that leave the log without room, for workloads that expect no refusals.
    pub(crate) fn with_room(self) -> Self {
        Self { full_ppm: 0, segment_reuse_fails: false, ..self }
    }

    /// Limits partitions to the members, so that the workers still hear a leader that is cut off.
    pub(crate) fn with_workers_on_both_sides(self) -> Self {
        Self { partitions_workers: false, ..self }
    }

    /// Forces the use of the real storage.
    pub(crate) fn on_real_storage(self) -> Self {
        Self { real_storage: true, ..self }
    }

    /// The settings for a normal or slow disk.
    pub(crate) fn disk(&self, slow: bool) -> StoreOptions {
        let sync_max = Duration::from_millis(if slow { 100 } else { 4 });
        StoreOptions { sync_max, tail_entries: self.tail_entries, ..StoreOptions::default() }
    }
}

/// Returns zero half of the time, and otherwise a random rate below `ppm_max`.
pub(crate) fn some_of(random: &mut Random, ppm_max: u32) -> u32 {
    if random.chance_ppm(500_000) { random.below(u64::from(ppm_max)) as u32 } else { 0 }
}

/// The timer settings from the Raft paper, which suit a LAN.
const SHORT: Timing = Timing {
    heartbeat: Duration::from_millis(40),
    election_min: Duration::from_millis(150),
    election_max: Duration::from_millis(300),
    campaign: Duration::from_millis(60),
    stagger: Duration::from_millis(10),
    snapshot_retry: Duration::from_millis(200),
    hibernate_after: None,
};

/// Formats the settings as in `5 nodes; messages lost 12.0 %, ...`.
impl fmt::Display for FaultProfile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let percent = |ppm: u32| f64::from(ppm) / 10_000.0;
        write!(
            f,
            "{} nodes; messages lost {:.1} %, duplicated {:.1} %, late {:.1} % by up to {} ms; \
             per tick: crash {:.1} %, pause {:.1} %, partition {:.1} %, slow disk {:.1} %, \
             leadership transfer {:.1} %, membership change {:.1} %, fault of the leader {:.1} %; \
             {}{}{}{}{}drift {} ppm; snapshot every {} B of log",
            self.nodes,
            percent(self.loss_ppm),
            percent(self.duplicate_ppm),
            percent(self.late_ppm),
            self.late_ms_max,
            percent(self.crash_ppm),
            percent(self.stop_ppm),
            percent(self.partition_ppm),
            percent(self.slow_disk_ppm),
            percent(self.transfer_ppm),
            percent(self.members_ppm),
            percent(self.targeted_ppm),
            if self.leases { "leases; " } else { "" },
            if self.slow_disks { "slow disks; " } else { "" },
            if self.short_timers { "short timers; " } else { "" },
            if self.hibernate_ms.is_some() { "hibernation; " } else { "" },
            if self.real_storage { "real storage; " } else { "" },
            self.drift_ppm_max,
            self.snapshot_log_bytes,
        )
    }
}
