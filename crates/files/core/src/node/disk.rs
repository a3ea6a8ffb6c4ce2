//! The state of one disk, which follows from the results of its jobs and from how long they take.
//!
//! | state | begins | effect | ends |
//! | --- | --- | --- | --- |
//! | hanging | a job has run for `slow_after` | the disk is used only if no other will do | test writes are quick |
//! | failed | a write error, or a job has run for `dead_after` | its replicas count as lost | a test write succeeds |
//! | absent | the volume says so | it is failed, and its replicas are forgotten | a scan succeeds |

use std::io::{self, ErrorKind};
use std::time::Duration;

use quorate_contracts::Time;
use quorate_namespace::ChunkId;

use super::context::Context;
use super::disk_queue::DiskQueue;
use crate::config::Config;
use crate::disk::{DiskDone, DiskJob, Done, Work, file_name};
use crate::health::DiskHealth;

/// A disk that hangs again within this many heartbeats must pass twice as many test writes as before to
/// recover.
const RECURRENCE_HEARTBEATS: u32 = 60;
const TESTS_MAX: u32 = 32;

#[derive(Default)]
pub(super) struct Disk {
    pub(super) health: DiskHealth,
    /// Why the disk has failed.
    pub(super) failure: String,
    /// Whether the replica table lists the disk's chunks.
    pub(super) scanned: bool,
    /// Files to delete when the disk is healthy: duplicates, unfinished copies, and files that
    /// could not be deleted earlier.
    pub(super) strays: Vec<(ChunkId, String)>,
    reads: DiskQueue,
    writes: DiskQueue,
    probing: bool,
    /// The number of consecutive fast test writes that end a hang, and the number that the disk has passed so
    /// far.
    tests_needed: u32,
    tests_passed: u32,
    /// When the last hang ended.
    recovered: Option<Time>,
}

impl Disk {
    pub(super) fn jobs(&self) -> usize {
        self.reads.len() + self.writes.len()
    }

    /// Whether reads reach the disk. This may be so even if it has failed.
    pub(super) fn is_readable(&self) -> bool {
        self.scanned && !self.reads.is_abandoned()
    }

    pub(super) fn can_start_read(&self) -> bool {
        self.is_readable() && self.reads.has_free_slot()
    }

    pub(super) fn waiting_reads(&self) -> impl Iterator<Item = &Work> {
        self.reads.waiting()
    }

    /// Whether a new read would probably hang.
    pub(super) fn do_reads_hang(&self, cx: &Context) -> bool {
        is_stuck(&self.reads, cx)
    }

    fn queue(&mut self, job: &DiskJob) -> &mut DiskQueue {
        if job.is_read() { &mut self.reads } else { &mut self.writes }
    }

    /// Queues a job, or returns it if the disk cannot run it.
    pub(super) fn submit(&mut self, cx: &mut Context, job: DiskJob) -> Option<DiskJob> {
        let awaits_scan = !self.scanned && !matches!(job.work, Work::Scan);
        if awaits_scan || self.queue(&job).is_abandoned() {
            return Some(job);
        }
        self.queue(&job).submit(cx, job);
        None
    }

    /// Returns the job that examines the disk, unless one is running. A scan waits for all other
    /// jobs, so that no file changes while it is listed.
    pub(super) fn next_probe(&mut self) -> Option<Work> {
        if self.probing || (!self.scanned && self.jobs() > 0) {
            return None;
        }
        self.probing = true;
        let test = self.health.failed || self.health.hangs;
        Some(if self.scanned { Work::Probe { test } } else { Work::Scan })
    }

    /// Removes a finished job from its queue. Returns false if the job had been abandoned.
    pub(super) fn finish(&mut self, cx: &mut Context, DiskDone { job, result }: &DiskDone) -> bool {
        let Some(took) = self.queue(job).finish(cx, job.id) else { return false };
        let is_shortage = result.as_ref().is_err_and(|it| it.kind() == ErrorKind::OutOfMemory);
        if self.health.hangs && job.work.is_short() && !is_shortage {
            self.judge_speed(cx, &job.work, took);
        }
        true
    }

    fn judge_speed(&mut self, cx: &Context, work: &Work, took: Duration) {
        if took > cx.config.slow_after / 2 || self.queues().iter().any(|it| is_stuck(it, cx)) {
            self.tests_passed = 0;
        } else if matches!(work, Work::Probe { test: true }) {
            self.tests_passed += 1;
        }
        if self.tests_passed >= self.tests_needed {
            self.health.hangs = false;
            self.recovered = Some(cx.now);
        }
    }

    /// Updates the disk's state with the result of a job.
    pub(super) fn account(&mut self, job: &DiskJob, result: &io::Result<Done>) {
        if let (Work::Remove { chunk, name }, Err(_)) = (&job.work, result) {
            self.strays.push((*chunk, name.clone()));
        }
        // Also clean up the final file name, because the copy may have been renamed before the
        // error.
        if let (Work::Stage { chunk, last: true, .. }, Err(_)) = (&job.work, result) {
            self.strays.push((*chunk, file_name(*chunk)));
        }
        self.probing &= !matches!(job.work, Work::Scan | Work::Probe { .. });
        match result.as_ref().map_err(io::Error::kind) {
            Ok(Done::Measured { capacity, free, .. }) => {
                self.health.capacity = *capacity;
                self.health.free = *free;
                self.scanned |= matches!(job.work, Work::Scan);
                let is_tested = self.scanned && !matches!(job.work, Work::Probe { test: false });
                self.health.failed &= !is_tested || self.reads.is_abandoned();
            }
            Ok(_) => self.health.free = self.health.free.saturating_sub(job.work.bytes() as u64),
            Err(ErrorKind::StorageFull | ErrorKind::QuotaExceeded) => self.health.free = 0,
            Err(ErrorKind::OutOfMemory) => {}
            Err(ErrorKind::NotConnected) => {
                self.health.failed = true;
                self.scanned = false;
            }
            Err(_) => self.health.failed |= !job.is_read(),
        }
    }

    /// When a running job becomes overdue.
    pub(super) fn deadline(&self, config: &Config) -> Option<Time> {
        let fails_at = self.queues().map(|queue| fails_at(queue, self.health.failed, config));
        fails_at.into_iter().chain([self.hangs_at(config)]).flatten().min()
    }

    /// Acts on the jobs that are overdue, and returns those that it abandons.
    pub(super) fn watch(&mut self, cx: &Context) -> Vec<DiskJob> {
        // If the deadline passed long ago, the whole process was paused, and the disk is not at fault.
        if self.deadline(&cx.config).is_some_and(|due| cx.now.since(due) > cx.config.heartbeat) {
            self.reads.restart_timers(cx.now);
            self.writes.restart_timers(cx.now);
        }
        if self.hangs_at(&cx.config).is_some_and(|due| due <= cx.now) {
            let window = cx.config.heartbeat * RECURRENCE_HEARTBEATS;
            let is_relapse = self.recovered.is_some_and(|at| cx.now.since(at) < window);
            self.tests_needed = if is_relapse { TESTS_MAX.min(2 * self.tests_needed) } else { 1 };
            self.health.hangs = true;
            self.tests_passed = 0;
        }
        let mut abandoned = Vec::new();
        for queue in [&mut self.reads, &mut self.writes] {
            if fails_at(queue, self.health.failed, &cx.config).is_some_and(|due| due <= cx.now) {
                self.health.failed = true;
                abandoned.extend(queue.abandon());
            }
        }
        abandoned
    }

    fn hangs_at(&self, config: &Config) -> Option<Time> {
        if self.health.hangs {
            return None;
        }
        let oldest = self.queues().into_iter().filter_map(|it| it.oldest(Work::is_short)).min();
        oldest.map(|started| started + config.slow_after)
    }

    fn queues(&self) -> [&DiskQueue; 2] {
        [&self.reads, &self.writes]
    }
}

fn is_stuck(queue: &DiskQueue, cx: &Context) -> bool {
    let is_overdue = |started| cx.now.since(started) >= cx.config.slow_after;
    queue.is_abandoned() || queue.oldest(Work::is_short).is_some_and(is_overdue)
}

/// The time at which a queue's jobs are abandoned. An inventory has no time limit, because it may take
/// minutes on a large and healthy disk. A scan has a limit, because the node's other disks wait for it.
fn fails_at(queue: &DiskQueue, has_failed: bool, config: &Config) -> Option<Time> {
    let has_limit = |work: &Work| match work {
        Work::Inventory { .. } => false,
        Work::Scan => !has_failed,
        _ => true,
    };
    queue.oldest(has_limit).map(|started| started + config.dead_after)
}
