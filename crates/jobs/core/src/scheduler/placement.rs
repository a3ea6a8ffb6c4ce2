//! Fills free slots. Each slot goes to the job with the fewest running attempts. A job starts its
//! maps before its reduces, and `search` chooses the task and the node.
//!
//! Reduce tasks start once all map tasks have started, so the shuffle overlaps with the end of the
//! map phase. While a reduce task is waiting for map output, a map task may use its slot. Otherwise
//! waiting reduce tasks could occupy every slot, and a lost map task could never be rerun.

use std::collections::{BTreeMap, BTreeSet};

use quorate_contracts::{NodeId, Time};

use super::Topology;
use super::search::Search;
use crate::api::JobState;
use crate::command::Start;
use crate::heartbeat::Workers;
use crate::ids::{AttemptId, Kind, WorkerId};
use crate::machine::{Job, Jobs};

/// The maximum number of attempts that one log entry starts.
const STARTS_MAX: usize = 4_096;

/// A live worker's capacity.
#[derive(Clone, Copy)]
pub(super) struct Host {
    pub(super) worker: WorkerId,
    free: i64,
    /// The number of slots held by reduce tasks that are waiting for map output.
    lent: i64,
}

impl Host {
    pub(super) fn room(&self, kind: Kind) -> i64 {
        if kind == Kind::Map { self.free + self.lent } else { self.free }
    }
}

/// The state of one decision.
pub(super) struct Plan<'a> {
    pub(super) workers: &'a Workers,
    pub(super) topology: &'a Topology,
    /// The hosts that accept attempts, by node.
    pub(super) hosts: BTreeMap<NodeId, Host>,
    pub(super) chosen: BTreeSet<AttemptId>,
}

pub(super) fn place(now: Time, jobs: &Jobs, workers: &Workers, topology: &Topology) -> Vec<Start> {
    let live = workers.live(now).filter(|it| it.slots > 0 && !topology.is_draining(it.worker.node));
    let hosts = live.map(|beat| Host { worker: beat.worker, free: beat.slots.into(), lent: 0 });
    let hosts = hosts.map(|host| (host.worker.node, host)).collect();
    let mut plan = Plan { workers, topology, hosts, chosen: BTreeSet::new() };
    let mut queue = BTreeMap::new();
    for job in jobs.active() {
        job.running().for_each(|run| plan.occupy(job, run));
        queue.insert((job.running().count(), job.id), Demand::new(job, &plan));
    }
    let mut starts = Vec::new();
    while starts.len() < STARTS_MAX
        && let Some(((running, id), mut demand)) = queue.pop_first()
    {
        if let Some(start) = demand.next(&plan) {
            plan.occupy(demand.job, (start.id, start.worker));
            plan.chosen.insert(start.id);
            starts.push(start);
            queue.insert((running + 1, id), demand);
        }
    }
    starts
}

impl Plan<'_> {
    fn occupy(&mut self, job: &Job, run @ (id, worker): (AttemptId, WorkerId)) {
        let is_waiting = self.is_fetching(run) && !job.phase(Kind::Map).is_done();
        if let Some(host) = self.hosts.get_mut(&worker.node).filter(|it| it.worker == worker) {
            host.free -= i64::from(id.kind.takes_slot());
            host.lent += i64::from(is_waiting);
        }
    }

    fn is_fetching(&self, run: (AttemptId, WorkerId)) -> bool {
        run.0.kind == Kind::Reduce && self.workers.pace(run).is_none()
    }

    /// Lost map output is not recomputed if every reduce has already fetched it.
    fn needs_maps(&self, job: &Job) -> bool {
        job.spec.reduces == 0
            || !job.phase(Kind::Reduce).pending.is_empty()
            || job.running().any(|run| self.is_fetching(run))
    }
}

/// The attempts that one job wants to start.
struct Demand<'a> {
    job: &'a Job,
    maps: Option<Search<'a>>,
    /// The job's reduces, its commit or its cleanup.
    rest: Search<'a>,
}

impl<'a> Demand<'a> {
    fn new(job: &'a Job, plan: &Plan<'_>) -> Self {
        let kind = match job.state {
            JobState::Running => Kind::Reduce,
            JobState::Committing => Kind::Commit,
            _ => Kind::Cleanup,
        };
        let has_maps = kind == Kind::Reduce && plan.needs_maps(job);
        let maps = has_maps.then(|| Search::new(job, Kind::Map));
        Self { job, maps, rest: Search::new(job, kind) }
    }

    fn next(&mut self, plan: &Plan<'a>) -> Option<Start> {
        if let Some(maps) = &mut self.maps {
            let start = maps.next(plan);
            if start.is_some() || (maps.has_pending() && self.rest.has_pending()) {
                return start;
            }
        }
        self.rest.next(plan)
    }
}
