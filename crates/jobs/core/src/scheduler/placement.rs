//! Fills free slots. Each slot goes to the job with the fewest running attempts. Within a job,
//! tasks are chosen in this order: maps on a node that stores their split (MR-6), other maps,
//! backups of maps, reduces, backups of reduces.
//!
//! Reduce tasks start once all map tasks have started, so the shuffle overlaps with the end of the
//! map phase. While a reduce task is waiting for map output, a map task may use its slot. Otherwise
//! waiting reduce tasks could occupy every slot, and a lost map task could never be rerun.

use std::collections::BTreeSet;

use quorate_contracts::Time;

use super::backups::stragglers;
use crate::api::JobState;
use crate::command::Start;
use crate::heartbeat::Workers;
use crate::ids::{AttemptId, Kind, WorkerId};
use crate::machine::{Job, Jobs};

/// A job stops using a node after this many consecutive failures there, unless all nodes have
/// reached this limit.
const STRIKES_MAX: u32 = 3;

/// A live worker's capacity.
#[derive(Clone, Copy)]
struct Host {
    worker: WorkerId,
    free: i64,
    /// The number of slots held by reduce tasks that are waiting for map output.
    lent: i64,
}

impl Host {
    fn room(&self, kind: Kind) -> i64 {
        if kind == Kind::Map { self.free + self.lent } else { self.free }
    }
}

struct Plan<'a> {
    workers: &'a Workers,
    hosts: Vec<Host>,
    chosen: BTreeSet<AttemptId>,
}

pub(super) fn place(now: Time, jobs: &Jobs, workers: &Workers) -> Vec<Start> {
    let live = workers.live(now).filter(|beat| beat.slots > 0);
    let hosts = live.map(|beat| Host { worker: beat.worker, free: beat.slots.into(), lent: 0 });
    let mut plan = Plan { workers, hosts: hosts.collect(), chosen: BTreeSet::new() };
    for job in jobs.active() {
        job.running().for_each(|run| plan.occupy(job, run));
    }
    let mut queue: BTreeSet<_> = jobs.active().map(|job| (job.running().count(), job.id)).collect();
    let mut starts = Vec::new();
    while let Some((running, id)) = queue.pop_first() {
        if let Some(job) = jobs.active_job(id)
            && let Some(start) = plan.next(job)
        {
            plan.occupy(job, (start.id, start.worker));
            plan.chosen.insert(start.id);
            starts.push(start);
            queue.insert((running + 1, id));
        }
    }
    starts
}

impl Plan<'_> {
    fn occupy(&mut self, job: &Job, run @ (id, worker): (AttemptId, WorkerId)) {
        let is_waiting = self.is_fetching(run) && !job.phase(Kind::Map).is_done();
        if let Some(host) = self.hosts.iter_mut().find(|host| host.worker == worker) {
            host.free -= i64::from(id.kind.takes_slot());
            host.lent += i64::from(is_waiting);
        }
    }

    fn is_fetching(&self, run: (AttemptId, WorkerId)) -> bool {
        run.0.kind == Kind::Reduce && self.workers.pace(run).is_none()
    }

    fn next(&self, job: &Job) -> Option<Start> {
        match job.state {
            JobState::Running => self.next_map(job).or_else(|| self.next_reduce(job)),
            JobState::Committing => self.next_of(job, Kind::Commit),
            _ => self.next_of(job, Kind::Cleanup),
        }
    }

    /// Chooses the next map attempt to start. Lost map output is not recomputed if every reduce has
    /// already fetched it.
    fn next_map(&self, job: &Job) -> Option<Start> {
        let is_needed = job.spec.reduces == 0
            || !job.phase(Kind::Reduce).pending.is_empty()
            || job.running().any(|run| self.is_fetching(run));
        is_needed.then(|| self.next_of(job, Kind::Map))?
    }

    fn next_reduce(&self, job: &Job) -> Option<Start> {
        let mut maps = job.phase(Kind::Map).pending.iter();
        let have_started = maps.all(|map| self.chosen.contains(&job.next_attempt(Kind::Map, *map)));
        let only_backups_remain = job.phase(Kind::Reduce).pending.is_empty();
        (have_started || only_backups_remain).then(|| self.next_of(job, Kind::Reduce))?
    }

    fn next_of(&self, job: &Job, kind: Kind) -> Option<Start> {
        let (phase, usable) = (job.phase(kind), self.usable(job, kind));
        let free = || usable.iter().filter(|host| host.room(kind) > 0 || !kind.takes_slot());
        let fit = |host: &Host, task| self.fit(job, job.next_attempt(kind, task), host, &usable);
        free()
            .find_map(|host| phase.pending_on(host.worker.node).find_map(|task| fit(host, task)))
            .or_else(|| {
                free().find_map(|host| phase.pending.iter().find_map(|task| fit(host, *task)))
            })
            .or_else(|| {
                free().next()?;
                let mut slow = stragglers(job, kind, self.workers).into_iter();
                slow.find_map(|task| free().find_map(|host| fit(host, task)))
            })
    }

    /// The hosts that the job has not excluded, ordered by free capacity, largest first.
    fn usable(&self, job: &Job, kind: Kind) -> Vec<Host> {
        let is_sound =
            |host: &Host| job.strikes.get(&host.worker.node).is_none_or(|it| *it < STRIKES_MAX);
        let mut hosts = self.hosts.clone();
        if hosts.iter().any(is_sound) {
            hosts.retain(is_sound);
        }
        hosts.sort_by_key(|host| -host.room(kind));
        hosts
    }

    /// Places the attempt on `host` if that host is suitable. The host must not already be running
    /// the task. It must also be among the hosts where the task has had the fewest failures and
    /// lost outputs.
    fn fit(&self, job: &Job, id: AttemptId, host: &Host, usable: &[Host]) -> Option<Start> {
        let task = job.task(id).filter(|_| job.may_start(id) && !self.chosen.contains(&id))?;
        let setbacks = |host: &Host| {
            let is_there = job.runs(id.kind, id.task).any(|(_, worker)| worker == host.worker);
            (!is_there).then(|| task.setbacks_on(host.worker.node))
        };
        let fewest = usable.iter().filter_map(setbacks).min()?;
        (setbacks(host)? == fewest).then_some(Start { id, worker: host.worker })
    }
}
