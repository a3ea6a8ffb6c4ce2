//! The work on a replica's memory that is done between the rounds of its event loop.

use std::time::{Duration, Instant};

use quorate_chain::ChainDriver;
use quorate_contracts::Time;

use super::environment::Environment;
use crate::adapter::RedisAdapter;

/// The length of one slice of this work, and of the pause that follows it, in which clients are served.
const SLICE: Duration = Duration::from_micros(500);
const BETWEEN_SLICES: Duration = Duration::from_millis(1);
/// How often a busy process is measured.
const MEASURE_EVERY: Duration = Duration::from_millis(20);

#[derive(Default)]
pub(super) struct Upkeep {
    measure_at: Time,
    /// When unfinished work continues.
    pub(super) continue_at: Option<Time>,
    is_defragmenting: bool,
    /// The size of the data at the last early report.
    reported_bytes: u64,
}

impl Upkeep {
    pub(super) fn run(&mut self, now: Time, driver: &mut ChainDriver<Environment>) {
        if self.measure_at <= now {
            self.measure_at = now + MEASURE_EVERY;
            self.measure(now, driver);
        } else if self.continue_at.is_none_or(|at| now < at) {
            return;
        }
        let end = Instant::now() + SLICE;
        while self.step(now, driver) {
            if Instant::now() >= end {
                self.continue_at = Some(now + SLICE + BETWEEN_SLICES);
                return;
            }
        }
        self.continue_at = None;
    }

    fn measure(&mut self, now: Time, driver: &mut ChainDriver<Environment>) {
        let status = driver.replica().status();
        let data_bytes = RedisAdapter::data_bytes(driver.replica());
        let has_garbage = RedisAdapter::reclaim(driver.replica());
        let env = driver.env_mut();
        let memory = env.memory.get_mut();
        memory.update(&status, data_bytes);
        self.is_defragmenting |= !has_garbage && memory.compact(now, data_bytes);
        env.adapter.set_memory_used(memory.percent_used());
        let step_bytes = memory.share() / 64;
        let for_snapshots = memory.for_snapshots();
        driver.set_memory(for_snapshots);
        // The node must borrow memory before the data reaches its limit.
        self.reported_bytes = self.reported_bytes.min(data_bytes);
        if data_bytes > self.reported_bytes + step_bytes {
            self.reported_bytes = data_bytes;
            driver.report_soon();
        }
    }

    /// Returns whether there may be more to do.
    fn step(&mut self, now: Time, driver: &mut ChainDriver<Environment>) -> bool {
        if RedisAdapter::reclaim(driver.replica()) {
            return true;
        }
        let (machine, env) = driver.upkeep();
        if self.is_defragmenting && !env.adapter.defragment(machine) {
            self.is_defragmenting = false;
            driver
                .env()
                .memory
                .borrow_mut()
                .has_defragmented(now, RedisAdapter::data_bytes(driver.replica()));
        }
        self.is_defragmenting
    }
}
