//! Experiments with workers that hold no Raft state. They are part of the catalogue in `labs`.

use quorate_contracts::NodeId;
use quorate_jobs::api::{AttemptState, JOB_COUNTERS, LOCALITY_COUNTERS};
use quorate_jobs::{Call, Kind, Request};

use super::labs::Harness;
use super::program::Program;
use crate::Failure;
use crate::simulation::Checked;

impl Harness {
    fn workers(&self) -> Vec<NodeId> {
        self.cluster.ids().into_iter().filter(|it| self.cluster.is_worker(*it)).collect()
    }

    /// Keeps only the first `count` workers running.
    fn use_workers(&mut self, count: usize) -> Checked {
        for (at, node) in self.workers().into_iter().enumerate() {
            match at < count {
                true => self.cluster.restart(node),
                false => self.cluster.crash(node, true),
            }
        }
        self.run_ms(200)
    }

    /// Asks a follower for a node's running attempts and map outputs.
    fn ask_holdings(&mut self, node: NodeId) -> Result<(u64, u64), Failure> {
        self.cluster.request(
            &self.workload.group,
            NodeId(2),
            Request::Call(0, Call::Holdings(node)),
        )?;
        self.wait_until("holdings are known", |harness| harness.workload.holdings.is_some())?;
        Ok(self.workload.holdings.take().unwrap_or_default())
    }
}

/// The tasks only wait, so nothing but the coordinator can limit the speed-up.
pub(super) fn speed_up(harness: &mut Harness) -> Checked {
    let program = Program::new(96, 32, (1_000, 1_000));
    let many = harness.job(program.clone())?.elapsed_ms;
    harness.use_workers(4)?;
    let few = harness.job(program)?.elapsed_ms;
    let figure = format!("{many} ms on 16 workers, {few} ms on 4");
    harness.expect("jobs use all workers", few * 10 >= many * 36, figure)
}

/// Only a third of the nodes that store the input run tasks.
pub(super) fn rack_locality(harness: &mut Harness) -> Checked {
    for node in (1..=33).map(NodeId) {
        harness.workload.edit_table(node, |it| it.rack = format!("r{}", node.0 % 5));
    }
    harness.use_workers(10)?;
    let job = harness.job(Program::new(100, 0, (50, 150)))?;
    let count = |name| job.counters[JOB_COUNTERS].get(name).copied().unwrap_or(0);
    let [node, rack, other] = LOCALITY_COUNTERS.map(count);
    let local = harness.count(&job, |attempt| attempt.is_local) as i64;
    let holds = node == local && node + rack + other == 100 && node >= 50 && other <= 8;
    let figure = format!("{node} on the node, {rack} in the rack, {other} elsewhere");
    harness.expect("maps run near their input", holds, figure)
}

/// A worker starts draining while it runs its first two map tasks.
pub(super) fn draining(harness: &mut Harness) -> Checked {
    let node = NodeId(4);
    harness.begin(Program::new(16, 4, (1_000, 1_000)))?;
    harness.reach(Kind::Map)?;
    harness.workload.edit_table(node, |it| it.is_draining = true);
    let running = harness.ask_holdings(node)?;
    harness.run_ms(1_500)?;
    let stored = harness.ask_holdings(node)?;
    let job = harness.finish()?;
    let holdings = [running, stored, harness.ask_holdings(node)?];
    let attempts = harness.count(&job, |attempt| attempt.node == node.0);
    let holds = attempts == 2 && holdings == [(2, 0), (0, 2), (0, 0)];
    let figure = format!("{attempts} attempts; holdings {holdings:?}");
    harness.expect("a draining node gets no new tasks", holds, figure)?;
    harness.expect_single_attempts(&job)
}

pub(super) fn idle(harness: &mut Harness) -> Checked {
    harness.job(Program::new(20, 4, (50, 150)))?;
    harness.run_ms(100)?;
    let before = harness.workload.messages;
    harness.run_ms(10_000)?;
    let sent = harness.workload.messages - before;
    harness.expect("an idle cluster sends nothing", sent == 0, format!("{sent} messages"))
}

/// A sort job survives a hundred restarts of workers, three restarts of the leader, and the loss of a rack.
/// Each task may fail only once.
pub(super) fn hundred_kills(harness: &mut Harness) -> Checked {
    let mut program = Program::new(600, 240, (1_000, 3_000));
    program.policy.map.failures_max = 1;
    program.policy.reduce.failures_max = 1;
    harness.begin(program)?;
    let mut workers = harness.workers();
    for kill in 0..100 {
        let node = workers[harness.workload.random.below(workers.len() as u64) as usize];
        let leader = if kill % 30 == 15 { harness.cluster.leader() } else { None };
        let lost = if kill == 50 { workers.split_off(20) } else { vec![node] };
        for node in lost {
            harness.cluster.crash(node, kill != 50);
        }
        leader.into_iter().for_each(|leader| harness.cluster.crash(leader, true));
        harness.run_ms(400)?;
        leader.into_iter().for_each(|leader| harness.cluster.restart(leader));
        workers.iter().for_each(|node| harness.cluster.restart(*node));
    }
    let was_running = !harness.workload.is_done();
    let job = harness.finish()?;
    let lost = harness.count(&job, |it| it.state == AttemptState::Lost);
    let figure = format!("{lost} attempts lost");
    harness.expect("a sort outlasts its workers", was_running && lost > 100, figure)
}

/// Each worker runs the same work in a cluster of 100 and in one of 1,000.
pub(super) fn thousand_workers(harness: &mut Harness) -> Checked {
    let mut messages = Vec::new();
    for count in [100, 1_000] {
        harness.use_workers(count)?;
        let before = harness.workload.messages;
        let program = Program::new(8 * count as u32, 10, (5_000, 5_000));
        let job = harness.job(Program { is_silent: true, ..program })?;
        harness.expect_cost("the coordinator keeps up", &job, 25_000, |cost| cost <= 25.0)?;
        messages.push((harness.workload.messages - before) * 1_000 / job.elapsed_ms / count as u64);
    }
    let figure =
        format!("{} a second for each of 100 workers, {} of 1,000", messages[0], messages[1]);
    harness.expect("messages grow linearly", messages[1] * 10 <= messages[0] * 11, figure)
}
