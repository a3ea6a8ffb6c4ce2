//! Divides the service's share of the node into its limits.

use std::collections::BTreeMap;
use std::sync::Arc;

use quorate_jobs::limits::SPEC_BYTES_MAX;
use quorate_runtime::budget::{Budgets, DemandGauge, Meter, Share, Unit};
use quorate_runtime::threads::sync::{Mutex, lock};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::Config;

const MIB: u64 = 1 << 20;
/// The memory that a task needs at least.
pub(crate) const TASK_MEMORY_BYTES_MIN: u64 = 16 * MIB;
/// The node's descriptors for one task: its pipes, and its transfers in both directions.
const TASK_DESCRIPTORS: u64 = 8;
/// A submission exists this many times while it is parsed and proposed.
pub(crate) const SUBMISSION_COPIES: u64 = 3;

/// The service's limits on this node.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Limits {
    /// The configured slots, or as many as fit.
    pub(crate) slots: u32,
    pub(crate) state_memory_bytes: u64,
    pub(crate) request_memory_bytes: u64,
    pub(crate) worker_memory_bytes: u64,
    pub(crate) task_memory_bytes: u64,
    /// Whether `task_memory_bytes` is configured explicitly. If so, no job can ask for more.
    pub(crate) is_task_memory_set: bool,
    pub(crate) task_disk_bytes: u64,
    /// The total memory available to the tasks whose jobs request a specific amount.
    pub(crate) asked_memory_bytes: u64,
    pub(crate) worker_disk_bytes: Option<u64>,
    /// The space for the logs of jobs that have ended.
    pub(crate) log_disk_bytes: u64,
    /// The number of files that deletions may keep open.
    pub(crate) open_files: u64,
}

impl Limits {
    /// Takes each limit from the configuration, or else derives it from the share.
    pub(crate) fn new(config: &Config, share: Share) -> Self {
        let state = (share.memory_bytes / 6).clamp(2 * MIB, 1024 * MIB);
        let requests = (share.memory_bytes / 12).clamp(MIB, 32 * SPEC_BYTES_MAX as u64);
        let rest = share.memory_bytes.saturating_sub(state + requests).max(TASK_MEMORY_BYTES_MIN);
        let worker =
            config.worker_memory_bytes.unwrap_or(rest.max(config.task_memory_bytes.unwrap_or(0)));
        let descriptors = share.descriptors as u64;
        let fit = (worker / TASK_MEMORY_BYTES_MIN).min(descriptors / TASK_DESCRIPTORS).max(1);
        Self {
            slots: config.slots.unwrap_or(0).min(u32::try_from(fit).unwrap_or(u32::MAX)),
            state_memory_bytes: config.state_memory_bytes.unwrap_or(state),
            request_memory_bytes: config.request_memory_bytes.unwrap_or(requests),
            worker_memory_bytes: worker,
            task_memory_bytes: config.task_memory_bytes.unwrap_or(1 << 30).min(worker),
            is_task_memory_set: config.task_memory_bytes.is_some(),
            task_disk_bytes: config.task_disk_bytes,
            asked_memory_bytes: worker,
            worker_disk_bytes: share.disk_bytes,
            log_disk_bytes: share.disk_bytes.map_or(1 << 30, |bytes| bytes / 8),
            open_files: (descriptors / 4).min(256),
        }
    }

    /// Lets jobs that ask for memory borrow beyond the service's share, up to half of what the node
    /// has beyond its first GiB. If the other services need it, the kernel kills tasks first.
    pub(crate) fn with_borrowing(self, node_memory_bytes: u64) -> Self {
        let spare = node_memory_bytes.saturating_sub(1024 * MIB) / 2;
        Self { asked_memory_bytes: spare.max(self.worker_memory_bytes), ..self }
    }

    /// How much map output may wait in the page cache.
    pub(crate) fn unwritten_bytes(&self) -> u64 {
        (self.worker_memory_bytes / 2).min(512 * MIB)
    }

    /// The memory that a task can use while all slots are busy.
    pub(crate) fn slot_memory_bytes(&self) -> u64 {
        self.task_memory_bytes.min(self.worker_memory_bytes / u64::from(self.slots.max(1)))
    }
}

/// The resources that the node gives to the service.
pub(crate) struct Allowance {
    pub(crate) share: Share,
    /// All memory of the node, if tasks may borrow from it.
    pub(crate) node_memory_bytes: Option<u64>,
}

impl Allowance {
    /// The allowance while other services have borrowed from the share.
    pub(crate) fn lowered_to(&self, granted_bytes: u64) -> Self {
        let memory_bytes = self.share.memory_bytes.min(granted_bytes);
        Self { share: Share { memory_bytes, ..self.share }, ..*self }
    }

    /// Tasks borrow only if no limit on their memory is configured.
    pub(crate) fn limits(&self, config: &Config) -> Limits {
        let limits = Limits::new(config, self.share);
        let is_set = config.worker_memory_bytes.or(config.task_memory_bytes).is_some();
        match self.node_memory_bytes {
            Some(bytes) if !is_set => limits.with_borrowing(bytes),
            _ => limits,
        }
    }
}

/// The service's meters.
#[derive(Clone)]
pub(crate) struct Meters {
    pub(crate) state: Meter,
    pub(crate) requests: Meter,
    pub(crate) tasks: Meter,
    pub(crate) open_files: Meter,
    pub(crate) disk: Option<Meter>,
    pub(crate) demand: DemandGauge,
}

impl Meters {
    pub(crate) fn new(budgets: &Budgets, service: &str, limits: &Limits) -> Self {
        let meter = |name, limit| budgets.meter(service, name, Unit::Bytes, limit);
        Self {
            demand: budgets.demand(service),
            state: meter("state_memory", limits.state_memory_bytes),
            requests: meter("request_memory", limits.request_memory_bytes),
            tasks: meter("worker_memory", limits.worker_memory_bytes),
            open_files: budgets.meter(service, "open_files", Unit::Descriptors, limits.open_files),
            disk: limits.worker_disk_bytes.map(|limit| meter("disk", limit)),
        }
    }
}

/// The memory that each running task used when it was last measured.
pub(crate) struct TaskMemory {
    meter: Meter,
    by_process: Mutex<BTreeMap<u32, u64>>,
    pool: Mutex<Pool>,
}

/// The memory that tasks can reserve.
#[derive(Clone)]
struct Pool {
    bytes: u64,
    /// One permit for each MiB that no task has reserved.
    unreserved: Arc<Semaphore>,
}

impl Pool {
    fn new(bytes: u64) -> Self {
        Self { bytes, unreserved: Arc::new(Semaphore::new((bytes / MIB) as usize)) }
    }
}

impl TaskMemory {
    pub(crate) fn new(meter: Meter, asked_bytes_max: u64) -> Self {
        Self { meter, by_process: Mutex::default(), pool: Mutex::new(Pool::new(asked_bytes_max)) }
    }

    /// Changes the limits. If the pool's size changes, a new pool replaces it, and earlier reservations do
    /// not count against the new one.
    pub(crate) fn set_limits(&self, worker_bytes: u64, asked_bytes_max: u64) {
        self.meter.set_limit(worker_bytes);
        let mut pool = lock(&self.pool);
        if pool.bytes != asked_bytes_max {
            *pool = Pool::new(asked_bytes_max);
        }
    }

    /// Waits until the tasks that ask for more than a slot's memory fit together. Otherwise they
    /// would start in all slots, and fail in turn.
    pub(crate) async fn reserve(&self, bytes: Option<u64>) -> Option<OwnedSemaphorePermit> {
        let pool = lock(&self.pool).clone();
        let permits = u32::try_from(bytes?.min(pool.bytes) / MIB).unwrap_or(u32::MAX);
        pool.unreserved.acquire_many_owned(permits).await.ok()
    }

    /// Records a task's memory. If all tasks together use too much, the largest one gets an error.
    pub(crate) fn record(&self, process: u32, bytes: u64) -> Result<(), String> {
        let mut all = lock(&self.by_process);
        all.insert(process, bytes);
        let pool = lock(&self.pool).clone();
        let reserved = (pool.bytes / MIB - pool.unreserved.available_permits() as u64) * MIB;
        let limit = self.meter.limit().saturating_add(reserved).min(pool.bytes);
        let sum = all.values().sum();
        self.meter.set(sum);
        if sum <= limit || all.values().any(|other| *other > bytes) {
            return Ok(());
        }
        all.remove(&process);
        self.meter.count_refusal();
        Err(format!(
            "the node's tasks needed {} MiB of memory, of which this one had {} MiB, and \
             `worker_memory_bytes` of `[jobs]` allows {} MiB",
            sum.div_ceil(MIB),
            bytes.div_ceil(MIB),
            limit / MIB
        ))
    }

    pub(crate) fn forget(&self, process: u32) {
        let mut all = lock(&self.by_process);
        all.remove(&process);
        self.meter.set(all.values().sum());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn limits(memory_bytes: u64, descriptors: usize) -> Limits {
        let config = Config { slots: Some(8), ..Config::default() };
        Limits::new(&config, Share::new(memory_bytes, descriptors))
    }

    #[test]
    fn a_small_node_runs_one_small_task_and_a_large_node_keeps_its_settings() {
        let small = limits(25_000_000, 31);
        let all = small.state_memory_bytes + small.request_memory_bytes + small.worker_memory_bytes;
        assert!(all <= 25_000_000 && small.task_memory_bytes <= small.worker_memory_bytes);
        assert_eq!(small.slots, 1);
        let large = limits(16 << 30, 100_000);
        assert_eq!((large.slots, large.slot_memory_bytes()), (8, 1 << 30));
    }

    #[test]
    fn tasks_that_ask_for_memory_borrow_it_one_after_the_other() {
        let tasks = TaskMemory::new(Meter::unlisted("tasks", Unit::Bytes, 100 * MIB), 300 * MIB);
        let try_reserve = || {
            let mut context = std::task::Context::from_waker(std::task::Waker::noop());
            std::pin::pin!(tasks.reserve(Some(200 * MIB))).poll(&mut context)
        };
        let first = try_reserve();
        assert!(tasks.record(1, 200 * MIB).is_ok() && try_reserve().is_pending());
        drop(first);
        assert!(tasks.record(1, 200 * MIB).is_err() && try_reserve().is_ready());
        let small = limits(25_000_000, 31);
        assert_eq!(small.with_borrowing(500_000_000), small);
    }

    #[test]
    fn only_the_largest_task_fails_when_all_together_use_too_much() {
        let tasks = TaskMemory::new(Meter::unlisted("tasks", Unit::Bytes, 100 * MIB), 300 * MIB);
        assert_eq!((tasks.record(1, 70 * MIB), tasks.record(2, 40 * MIB)), (Ok(()), Ok(())));
        let error = tasks.record(1, 70 * MIB).unwrap_err();
        assert!(error.ends_with("`worker_memory_bytes` of `[jobs]` allows 100 MiB"), "{error}");
        assert_eq!(tasks.record(2, 90 * MIB), Ok(()));
        tasks.forget(2);
        assert_eq!(tasks.meter.used(), 0);
    }
}
