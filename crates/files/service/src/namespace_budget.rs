//! The namespace's limit and its cache. The namespace is on disk, so only the chunks' locations must
//! fit the memory.

use std::sync::Arc;

use quorate_files::{DISK_BYTES_PER_BYTE, Master};
use quorate_namespace::Namespace;
use quorate_raft::Replica;
use quorate_runtime::budget::{Budgets, DemandGauge, Meter, Share};
use quorate_runtime::service::StartContext;
use quorate_runtime::status::Metrics;
use quorate_storage::pages::{Options, Pool};

use crate::budget::SIZING;
use crate::page_files::PageFiles;
use crate::{Config, DESCRIPTOR};

/// The memory for the locations of one chunk.
const LOCATION_BYTES: u64 = 64;
const CACHE_BYTES_MIN: u64 = 4 << 20;

#[derive(Clone)]
pub(crate) struct NamespaceBudget {
    pub(crate) pool: Arc<Pool>,
    pub(crate) meter: Meter,
    demand: DemandGauge,
    budgets: Budgets,
    /// The maximum amount of cached data that is reported as demand for memory. Together with the headroom
    /// for growth, it stays within the service's share.
    claimed_bytes_max: u64,
}

impl NamespaceBudget {
    pub(crate) fn open(
        node: &StartContext<'_>,
        files: PageFiles,
        meter: Meter,
    ) -> std::io::Result<Self> {
        let share = node.budgets.share(DESCRIPTOR.name);
        let unlent = SIZING.data_bytes(Share::new(share.memory_bytes, 0));
        let cache_bytes = SIZING.data_bytes(share).max(CACHE_BYTES_MIN) as usize;
        let demand = node.budgets.demand(DESCRIPTOR.name);
        demand.set_on_disk(meter.clone());
        Ok(Self {
            pool: Pool::open(files, Options { cache_bytes, ..Options::default() })?,
            meter,
            demand,
            budgets: node.budgets.clone(),
            claimed_bytes_max: unlent / 7,
        })
    }

    /// The limit that applies while the disks have room.
    pub(crate) fn limit(&self, config: &Config) -> u64 {
        let share = self.budgets.share(DESCRIPTOR.name);
        let configured = Some(config.namespace_bytes_max).filter(|bytes| *bytes > 0);
        configured.or(share.disk_bytes.map(|bytes| bytes / DISK_BYTES_PER_BYTE)).unwrap_or(u64::MAX)
    }

    pub(crate) fn report_demand(&self, replica: &Replica<Master>) {
        let state = replica.machine();
        self.demand
            .observe(replica, || state.is_used().then(|| self.demand_bytes(state.namespace())));
    }

    fn demand_bytes(&self, names: &Namespace) -> u64 {
        names.memory_bytes().min(self.claimed_bytes_max).max(location_bytes(names))
    }

    /// Updates the meter, and gives the cache the memory that the locations leave.
    pub(crate) fn refresh(&self, replica: &Replica<Master>) {
        let names = replica.machine().namespace();
        self.meter.set(names.memory_bytes());
        self.meter.set_refusals(replica.service().refusals());
        replica.service().limit(replica.machine()).inspect(|limit| self.meter.set_limit(*limit));
        let memory = SIZING.data_bytes(self.budgets.share(DESCRIPTOR.name));
        let cache_bytes = memory.saturating_sub(location_bytes(names)).max(CACHE_BYTES_MIN);
        self.pool.set_cache_bytes(cache_bytes as usize);
    }

    pub(crate) fn add_metrics(&self, metrics: &mut Metrics) {
        let pages = self.pool.statistics();
        metrics.gauge(
            "quorate_fs_page_disk_bytes",
            "size of the namespace's files",
            pages.disk_bytes,
        );
        metrics.gauge(
            "quorate_fs_page_cache_bytes",
            "memory of the namespace's clean pages",
            pages.cached_bytes,
        );
        metrics.counter(
            "quorate_fs_page_reads_total",
            "pages of the namespace read for cache misses, exports and the scrub",
            pages.reads,
        );
        metrics.counter(
            "quorate_fs_page_written_bytes_total",
            "bytes written to the namespace's files",
            pages.written_bytes,
        );
    }
}

fn location_bytes(names: &Namespace) -> u64 {
    LOCATION_BYTES * names.chunk_count()
}
