//! Tests what the driver promises in each durability mode. A client appends to a list while the
//! nodes crash, shut down gracefully, lose power together or are backed up, one event at a time.
//!
//! | event | acknowledged writes that may be missing afterwards |
//! | --- | --- |
//! | one node crashes or shuts down; a backup is restored | none |
//! | all nodes shut down, and then lose power | none, except in `memory` mode |
//! | all nodes lose power, also after their disks have stalled | `always`: none; `everysec`: the last two seconds of writes |

use std::time::Duration;

use quorate_chain::Durability;
use quorate_contracts::{NodeId, Random, Time};

use super::exactly_once::CallResult;
use super::fixture::{Fixture, LEASE, LIST};
use super::node::Command;
use super::register::Answer;
use super::setting::Setting;
use crate::{Report, RunOptions, Summary};

/// The scenario's name.
pub const NAME: &str = "chain-durability";

const EVENTS: usize = 4;
/// The pause between a write's acknowledgement and the next write.
const REST: Duration = Duration::from_millis(20);
/// Two seconds, and the pauses between writes.
const EVERYSEC_LOSS_MAX: Duration = Duration::from_millis(2_100);
/// How long writes may pause when a replica leaves gracefully.
const LEAVING_MAX: Duration = Duration::from_millis(300);

/// Runs the scenario with one seed.
pub fn run(seed: u64, options: &RunOptions) -> Result<Summary, Box<Report>> {
    use Durability::{Always, Everysec, Memory};
    let mut random = Random::new(seed).derive("script");
    let mut setting = Setting::quiet(random.between(3, 5));
    setting.durability = [Always, Everysec, Everysec, Memory][random.below(4) as usize];
    setting.config.snapshot_log_bytes = 1 << random.between(10, 16);
    // The chain must often be restored before its last node returns.
    setting.config.restore_wait = LEASE;
    super::fixture::run_script(NAME, seed, setting, options, |fixture| {
        let mut script = Script { fixture, random, acknowledged: Vec::new() };
        (0..EVENTS).for_each(|_| script.event());
    })
}

struct Script<'a> {
    fixture: &'a mut Fixture,
    random: Random,
    /// The numbers that the list must contain, and when each was sent.
    acknowledged: Vec<(u64, Time)>,
}

impl Script<'_> {
    fn event(&mut self) {
        let line = self.fixture.line();
        let at = self.random.below(line.len() as u64) as usize;
        let node = line[at];
        let other = line[(at + 1) % line.len()];
        let load = self.random_pause(3_000);
        self.write_for(other, load);
        let durability = self.fixture.setting().durability;
        let loss_max = match (self.random.below(6), durability) {
            (0, _) => return self.back_up(node),
            (1, _) => {
                self.fixture.crash(node);
                self.write_for(other, 2 * LEASE);
                None
            }
            (2, _) => {
                self.stop_one(node, other);
                None
            }
            (3, _) => {
                self.stop_all(&line, other);
                (durability == Durability::Memory).then_some(Duration::MAX)
            }
            (kind, _) => {
                self.black_out(&line, other, kind == 4);
                let is_memory = durability == Durability::Memory;
                let loss_max = if is_memory { Duration::MAX } else { EVERYSEC_LOSS_MAX };
                (durability != Durability::Always).then_some(loss_max)
            }
        };
        self.restart(&line);
        let list = self.fixture.list(node);
        self.check("acknowledged writes survive", &list, loss_max);
        let second = self.fixture.list(other);
        assert!(second.starts_with(&list), "one history: {node} has {list:?}, {other} {second:?}");
    }

    fn random_pause(&mut self, max_ms: u64) -> Duration {
        Duration::from_millis(self.random.below(max_ms))
    }

    /// Appends numbers, one at a time. Returns the longest time that a write has waited.
    fn write_for(&mut self, node: NodeId, duration: Duration) -> Duration {
        let end = self.fixture.now() + duration;
        let mut longest = Duration::ZERO;
        while self.fixture.now() < end {
            let write = self.fixture.write(node);
            let sent_at = self.fixture.now();
            let is_over = |it: &Fixture| it.is_answered(write) || it.now() >= end;
            longest = longest.max(self.fixture.until("a write", Duration::MAX, is_over));
            if let Some((_, Answer::Completed(CallResult::Done(_)))) =
                self.fixture.answers.get(&write)
            {
                self.acknowledged.push((self.fixture.number, sent_at));
            }
            self.fixture.pass(REST);
        }
        longest
    }

    /// As in the server, the replica first catches up with a read.
    fn back_up(&mut self, node: NodeId) {
        self.fixture.list(node);
        self.fixture.command(node, Command::BackUp);
        self.fixture.until("a backup finishes", LEASE, |fixture| fixture.hosts().backup.is_some());
        let state = self.fixture.hosts_mut().backup.take().expect("it has finished");
        self.check("a backup is complete", &state.inner().values(LIST), None);
    }

    fn stop_one(&mut self, node: NodeId, other: NodeId) {
        self.fixture.command(node, Command::Stop);
        let pause = self.write_for(other, LEASE / 2);
        assert!(pause < LEAVING_MAX, "a graceful stop is quick: writes paused for {pause:?}");
        self.power_off_once_stopped(node);
    }

    fn stop_all(&mut self, nodes: &[NodeId], writes_at: NodeId) {
        for node in nodes {
            self.fixture.command(*node, Command::Stop);
            let pause = self.random_pause(50);
            self.write_for(writes_at, pause);
        }
        nodes.iter().for_each(|node| self.power_off_once_stopped(*node));
    }

    fn power_off_once_stopped(&mut self, node: NodeId) {
        let has_stopped = |fixture: &Fixture| fixture.replica(node).is_none();
        self.fixture.until("a graceful stop ends", 2 * LEASE, has_stopped);
        self.fixture.crash(node);
    }

    fn black_out(&mut self, nodes: &[NodeId], writes_at: NodeId, disks_stall: bool) {
        if disks_stall {
            nodes.iter().for_each(|node| self.fixture.volume(*node).slower_by = 60 * LEASE);
            self.write_for(writes_at, 4 * LEASE);
        }
        for node in nodes {
            self.fixture.crash(*node);
            self.fixture.volume(*node).slower_by = Duration::ZERO;
        }
    }

    /// Restarts the nodes in a random order. A late one may have writes that the chain has lost.
    fn restart(&mut self, nodes: &[NodeId]) {
        let first = self.random.below(nodes.len() as u64) as usize;
        for node in nodes.iter().cycle().skip(first).take(nodes.len()) {
            self.fixture.restart(*node);
            let pause = self.random_pause(1_500);
            self.fixture.pass(pause);
        }
        self.fixture.open();
    }

    /// Checks that `list` has all acknowledged writes, except for those of the last `loss_max`.
    fn check(&mut self, property: &str, list: &[u64], loss_max: Option<Duration>) {
        let is_kept = |(number, _): &(u64, Time)| list.contains(number);
        let kept = self.acknowledged.iter().take_while(|write| is_kept(write)).count();
        let lost = self.acknowledged.split_off(kept);
        let (Some((first, from)), Some((last, to))) = (lost.first(), lost.last()) else { return };
        let span = to.since(*from);
        assert!(
            !lost.iter().any(is_kept) && loss_max.is_some_and(|max| span <= max),
            "{property}: numbers from {first} to {last} are missing, written within {span:?}"
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_durability_mode_keeps_its_promise() {
        crate::must_pass(run, 1..=60);
    }
}
