//! Sizes, timers and limits. Timers affect only availability: no safety rule depends on a clock.

use std::time::Duration;

use quorate_contracts::{Feature, LOWEST_LEVEL};

use crate::layouts::Coding;

/// The maximum size of a chunk (GFS-1).
pub const CHUNK_BYTES_MAX: u32 = 64 << 20;
/// The number of bytes covered by one checksum.
pub const BLOCK_BYTES: u32 = 64 << 10;
/// The maximum payload size of a message.
pub const PIECE_BYTES_MAX: u32 = 1 << 20;
/// The maximum size of a record. As in GFS, this is a quarter of the maximum chunk size.
pub const RECORD_BYTES_MAX: u32 = CHUNK_BYTES_MAX / 4;

/// The settings of a node's master and data path.
#[derive(Clone, Debug)]
pub struct Config {
    /// The node's failure domain. Each chunk is spread over two racks where possible.
    pub rack: String,
    /// The name of each disk in warnings. A disk without a name is identified by its position.
    pub disk_names: Vec<String>,
    /// The size at which a chunk is closed, at most [`CHUNK_BYTES_MAX`].
    pub chunk_bytes: u32,
    /// The size of the pieces in which data is transferred, at most [`PIECE_BYTES_MAX`].
    pub piece_bytes: u32,
    /// Uploads up to this size are packed into shared chunks.
    pub small_bytes: u32,
    /// How many bytes one upload may have in flight.
    pub window_bytes: usize,
    /// The buffer memory limit. While it is exceeded, each transfer may have only one piece in
    /// flight.
    pub memory_bytes: usize,
    /// The maximum number of concurrent uploads. The same limit applies separately to downloads.
    pub transfers_max: usize,
    /// The minimum number of chunkservers that must be able to accept a write. The minimum is lower
    /// if the cluster has fewer servers or the file needs fewer replicas.
    pub min_replicas: u8,
    /// A disk stops accepting new chunks when its free space drops to this many bytes.
    pub reserve_bytes: u64,
    /// The interval between heartbeats.
    pub heartbeat: Duration,
    /// A replica that makes no progress for this long is replaced, and a disk that takes this long
    /// for a job is avoided.
    pub slow_after: Duration,
    /// If a chunkserver sends no heartbeat for this long, no new chunks are placed on it.
    pub stale_after: Duration,
    /// If a chunkserver sends no heartbeat for this long, its chunks are re-replicated on other
    /// servers. The same happens to the chunks of a disk that takes this long for a job.
    pub dead_after: Duration,
    /// An open chunk is sealed if no primary has renewed its lease for this long.
    pub lease: Duration,
    /// How long a request is retried without progress before it fails.
    pub timeout: Duration,
    /// How long to keep the replicas of an unreferenced chunk after the last read that needs it.
    pub collect_after: Duration,
    /// How many chunks one chunkserver copies at a time.
    pub copies_per_server: usize,
    /// How many chunks the cluster copies at a time.
    pub copies_max: usize,
    /// The rate at which one chunkserver copies chunks, in bytes per second.
    pub repair_rate: u64,
    /// The rate at which one chunkserver receives chunks that only even out disk usage, in bytes per
    /// second. With 0, no chunks are moved for that reason. The leader's value applies.
    pub balance_rate: u64,
    /// The cluster level, which says which formats all nodes can read.
    pub level: u32,
    /// The erasure coding setting. If it is `None`, the namespace's default applies.
    pub coding: Option<Coding>,
    /// The age at which a chunk is erasure-coded. After the target layout has changed, conversions also wait
    /// this long.
    pub code_after: Duration,
    /// Shorter chunks are not erasure-coded, because the fragments' headers would cancel out the savings.
    pub coded_bytes_min: u32,
    /// The deadline for physically erasing deleted data from the disks.
    pub erase_within: Duration,
    /// The time within which a chunkserver verifies all its chunks.
    pub scrub_period: Duration,
    /// A fixed scrub rate in bytes per second. It overrides the rate that `scrub_period` requires.
    pub scrub_rate: Option<u64>,
    /// A fixed pause between two scrub passes. By default, the scrub pauses for the rest of the period.
    pub scrub_pause: Option<Duration>,
    /// The sweep groups chunks into blocks of this many ids. If one chunk changes, its whole block is
    /// examined again.
    pub sweep_block_ids: u64,
    /// A data connection is closed after it has carried nothing for this long.
    pub idle_after: Duration,
}

/// New values for the fields of [`Config`] with the same names. The replicated state reads none of them.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[expect(missing_docs, reason = "`Config` explains the fields")]
pub struct Tuning {
    pub min_replicas: u8,
    pub dead_after: Duration,
    pub repair_rate: u64,
    pub balance_rate: u64,
    pub level: u32,
    pub coding: Option<Coding>,
    pub code_after: Duration,
    pub erase_within: Duration,
    pub scrub_period: Duration,
    pub scrub_rate: Option<u64>,
    pub scrub_pause: Option<Duration>,
}

impl Config {
    /// Applies new values to the tunable settings.
    pub fn tune(&mut self, tuning: Tuning) {
        self.min_replicas = tuning.min_replicas;
        self.dead_after = tuning.dead_after;
        self.repair_rate = tuning.repair_rate;
        self.balance_rate = tuning.balance_rate;
        self.level = tuning.level;
        self.coding = tuning.coding;
        self.code_after = tuning.code_after;
        self.erase_within = tuning.erase_within;
        self.scrub_period = tuning.scrub_period;
        self.scrub_rate = tuning.scrub_rate;
        self.scrub_pause = tuning.scrub_pause;
    }

    /// The values that [`Self::tune`] sets.
    pub fn tuning(&self) -> Tuning {
        Tuning {
            min_replicas: self.min_replicas,
            dead_after: self.dead_after,
            repair_rate: self.repair_rate,
            balance_rate: self.balance_rate,
            level: self.level,
            coding: self.coding,
            code_after: self.code_after,
            erase_within: self.erase_within,
            scrub_period: self.scrub_period,
            scrub_rate: self.scrub_rate,
            scrub_pause: self.scrub_pause,
        }
    }

    /// Whether all nodes support stripes, moving many extents in one command, and the tracking of dead bytes.
    pub(crate) fn has_level_15(&self) -> bool {
        Feature::SixthRelease.is_on(self.level)
    }
}

impl Default for Config {
    fn default() -> Self {
        Self {
            rack: String::new(),
            disk_names: Vec::new(),
            chunk_bytes: CHUNK_BYTES_MAX,
            piece_bytes: PIECE_BYTES_MAX,
            small_bytes: 256 << 10,
            window_bytes: 16 << 20,
            memory_bytes: 64 << 20,
            transfers_max: 1024,
            min_replicas: 2,
            reserve_bytes: 256 << 20,
            heartbeat: Duration::from_secs(1),
            slow_after: Duration::from_secs(3),
            stale_after: Duration::from_secs(5),
            dead_after: Duration::from_secs(60),
            lease: Duration::from_secs(60),
            timeout: Duration::from_secs(20),
            collect_after: Duration::from_secs(30),
            copies_per_server: 2,
            copies_max: 4096,
            repair_rate: 100 << 20,
            balance_rate: 100 << 20,
            level: LOWEST_LEVEL,
            coding: None,
            code_after: Duration::from_secs(3_600),
            coded_bytes_min: 256 << 10,
            erase_within: Duration::from_secs(30 * 86_400),
            scrub_period: Duration::from_secs(30 * 86_400),
            scrub_rate: None,
            scrub_pause: None,
            sweep_block_ids: 512,
            idle_after: Duration::from_secs(10),
        }
    }
}
