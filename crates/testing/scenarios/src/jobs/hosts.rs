//! Simulates the server's worker thread and the task processes in virtual time. Task processes keep
//! running while their node is paused, so an attempt that is considered lost can still write files.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use quorate_contracts::{NodeId, Random, Time};
use quorate_jobs::api::{Counters, TaskFailure};
use quorate_jobs::limits::FETCHES_MAX;
use quorate_jobs::task::Assignment;
use quorate_jobs::{Action, AttemptId, Ending, Event, JobId, Kind};

use super::program::{Pairs, Program};

const REPORT_INTERVAL: Duration = Duration::from_millis(200);

/// A node's volatile state, which is lost in a crash.
#[derive(Default)]
pub(super) struct Host {
    /// The events that the node has yet to receive.
    pub(super) events: VecDeque<(AttemptId, Event)>,
    processes: BTreeMap<AttemptId, Process>,
    fetches: Vec<Fetch>,
    /// For each reduce attempt, the map attempts that it has fetched output from.
    inputs: BTreeMap<AttemptId, Vec<AttemptId>>,
    pub(super) outputs: BTreeSet<AttemptId>,
}

impl Host {
    pub(super) fn is_clean(&self) -> bool {
        self.processes.is_empty() && self.inputs.is_empty() && self.outputs.is_empty()
    }
}

struct Process {
    work: Assignment,
    started: Time,
    ends: Time,
    reports: Time,
    is_stopped: bool,
}

struct Fetch {
    ends: Time,
    reduce: AttemptId,
    source: NodeId,
    maps: Vec<AttemptId>,
}

/// The files that belong to one job.
#[derive(Default)]
pub(super) struct Folder {
    pub(super) temporary: BTreeMap<AttemptId, Pairs>,
    pub(super) published: Option<Pairs>,
}

pub(super) struct Hosts {
    pub(super) nodes: BTreeMap<NodeId, Host>,
    pub(super) programs: Vec<Program>,
    pub(super) folders: BTreeMap<JobId, Folder>,
    /// A node on which tasks take ten times as long.
    pub(super) slow: Option<NodeId>,
    /// A node on which no task makes progress or ends.
    pub(super) hanging: Option<NodeId>,
    /// A node on which all tasks fail.
    pub(super) broken: Option<NodeId>,
    /// The node, if any, that cannot fetch map output from other nodes.
    pub(super) shuffle_blocked: Option<NodeId>,
    pub(super) fetch_failure_ppm: u32,
    /// The probability that a node is too busy to serve a fetch.
    pub(super) deferral_ppm: u32,
    /// The peak number of concurrent processes of each kind.
    pub(super) peaks: BTreeMap<Kind, usize>,
    pub(super) slots: Vec<u32>,
    started: BTreeSet<AttemptId>,
    /// The content of each map output, or `None` if it is damaged.
    contents: BTreeMap<AttemptId, Option<Pairs>>,
    random: Random,
}

impl Hosts {
    pub(super) fn new(slots: Vec<u32>, random: Random) -> Self {
        let (nodes, programs, folders, peaks, started, contents) = Default::default();
        let (slow, broken, shuffle_blocked, fetch_failure_ppm, deferral_ppm) = Default::default();
        Self {
            nodes,
            programs,
            folders,
            slow,
            hanging: None,
            broken,
            shuffle_blocked,
            fetch_failure_ppm,
            deferral_ppm,
            peaks,
            slots,
            started,
            contents,
            random,
        }
    }

    pub(super) fn host(&mut self, node: NodeId) -> &mut Host {
        self.nodes.entry(node).or_default()
    }

    pub(super) fn running(&self, kind: Kind) -> usize {
        self.nodes
            .values()
            .flat_map(|host| host.processes.keys())
            .filter(|id| id.kind == kind)
            .count()
    }

    /// Makes all processes finish immediately.
    pub(super) fn finish_all(&mut self, now: Time) {
        let processes = self.nodes.values_mut().flat_map(|host| host.processes.values_mut());
        processes.for_each(|process| process.ends = now);
    }

    pub(super) fn deadline(&self, node: NodeId) -> Option<Time> {
        if self.hanging == Some(node) {
            return None;
        }
        let Host { processes, fetches, .. } = self.nodes.get(&node)?;
        let processes = processes.values().map(|it| it.ends.min(it.reports));
        processes.chain(fetches.iter().map(|it| it.ends)).min()
    }

    fn program(&self, work: &Assignment) -> Program {
        self.programs[work.definition.parse::<usize>().expect("a program's number")].clone()
    }

    pub(super) fn act(&mut self, now: Time, node: NodeId, action: Action) {
        let soon = now + Duration::from_millis(self.random.between(1, 30));
        let host = self.host(node);
        match action {
            Action::Run(work) => self.start(now, node, *work),
            Action::Fetch { reduce, node: source, maps } => {
                host.fetches.push(Fetch { ends: soon, reduce, source, maps });
                let open = host.fetches.iter().filter(|it| it.reduce == reduce).count();
                assert!(open <= FETCHES_MAX, "fetches are limited: {reduce} has {open}");
            }
            Action::Release(job) => host.outputs.retain(|map| map.job != job),
            Action::Stop(id) => match host.processes.get_mut(&id) {
                // Do nothing if the process will finish before the signal arrives.
                Some(process) if process.ends <= soon => {}
                Some(process) => {
                    process.ends = soon;
                    process.is_stopped = true;
                }
                None => {
                    host.fetches.retain(|fetch| fetch.reduce != id);
                    host.inputs.remove(&id);
                }
            },
        }
    }

    fn start(&mut self, now: Time, node: NodeId, work: Assignment) {
        let id = work.id;
        let ends = now + self.duration(node, &work);
        assert!(self.started.insert(id), "an attempt runs once: {id} started again on {node}");
        let reports = if self.program(&work).is_silent { ends } else { now + REPORT_INTERVAL };
        let processes = &mut self.host(node).processes;
        processes.insert(id, Process { work, started: now, ends, reports, is_stopped: false });
        let busy = processes.keys().filter(|id| id.kind.takes_slot()).count() as u32;
        assert!(
            busy <= self.slots[node.0 as usize - 1],
            "slots are a limit: {node} runs {busy} tasks"
        );
        let running = self.running(id.kind);
        self.peaks.entry(id.kind).and_modify(|peak| *peak = running.max(*peak)).or_insert(running);
    }

    /// Returns how long an attempt will run. All attempts of a task take the same time, unless the
    /// attempt hangs or its node is slow.
    fn duration(&mut self, node: NodeId, work: &Assignment) -> Duration {
        let program = self.program(work);
        let id = work.id;
        if !id.kind.takes_slot() || self.broken == Some(node) {
            return Duration::from_millis(self.random.between(2, 20));
        }
        let mut of_task = Random::new(u64::from(id.task) * 4 + id.kind as u64);
        let ms = of_task.between(program.task_ms.0, program.task_ms.1);
        let hang =
            if self.random.chance_ppm(program.hang_ppm) { self.random.below(10_000) } else { 0 };
        Duration::from_millis(hang + ms * if self.slow == Some(node) { 10 } else { 1 })
    }

    /// Runs the work that is due on a node.
    pub(super) fn advance(&mut self, now: Time, node: NodeId) {
        if self.hanging == Some(node) {
            return;
        }
        let host = self.host(node);
        let fetches: Vec<_> = host.fetches.extract_if(.., |it| it.ends <= now).collect();
        let ended: Vec<_> = host.processes.extract_if(.., |_, it| it.ends <= now).collect();
        for (id, it) in host.processes.iter_mut().filter(|(_, it)| it.reports <= now) {
            it.reports = now + REPORT_INTERVAL;
            let share = now.since(it.started).div_duration_f64(it.ends.since(it.started));
            host.events.push_back((*id, Event::Progress(share)));
        }
        fetches.into_iter().for_each(|fetch| self.finish_fetch(node, fetch));
        for (id, process) in ended {
            let ending = self.finish(node, &process).unwrap_or_else(|ending| ending);
            self.host(node).events.push_back((id, Event::Ended(ending)));
        }
    }

    fn finish_fetch(&mut self, node: NodeId, Fetch { reduce, source, maps, .. }: Fetch) {
        if self.deferral_ppm > 0 && self.random.chance_ppm(self.deferral_ppm) {
            return self.host(node).events.push_back((reduce, Event::Deferred { node: source }));
        }
        let is_reachable = source == node || self.shuffle_blocked != Some(node);
        let arrives = |map: &&AttemptId| {
            is_reachable
                && self.host(source).outputs.contains(map)
                && !self.random.chance_ppm(self.fetch_failure_ppm)
        };
        let count = maps.iter().take_while(arrives).count();
        self.host(node).inputs.entry(reduce).or_default().extend(&maps[..count]);
        self.host(node).events.push_back((reduce, Event::Fetched { node: source, count }));
    }

    fn finish(&mut self, node: NodeId, process: &Process) -> Result<Ending, Ending> {
        let work = &process.work;
        let id = process.work.id;
        let program = self.program(&process.work);
        let input = self.host(node).inputs.remove(&id).unwrap_or_default();
        if id.kind == if work.reduces == 0 { Kind::Map } else { Kind::Reduce } {
            // Even an attempt that fails leaves a file.
            self.folder(id).temporary.insert(id, Pairs::new());
        }
        if process.is_stopped {
            return Err(Ending::Stopped);
        }
        if self.broken == Some(node)
            || (id.kind.takes_slot() && self.random.chance_ppm(program.crash_ppm))
        {
            return Err(crash(None));
        }
        match id.kind {
            Kind::Map => self.map(node, work, &program)?,
            Kind::Reduce => self.reduce(id, &input, &program)?,
            Kind::Commit => self.commit(work, &program)?,
            Kind::Cleanup => self.folder(id).temporary.clear(),
        }
        let counts = [(id.kind.name().into(), 1), ("skipped".into(), work.skip.len() as i64)];
        Ok(Ending::Done {
            counters: Counters::from([("tasks".into(), counts.into())]),
            ran_ms: process.ends.since(process.started).as_millis() as u64,
            is_published: self.folder(id).published.is_some(),
        })
    }

    fn folder(&mut self, id: AttemptId) -> &mut Folder {
        self.folders.entry(id.job).or_default()
    }

    fn map(&mut self, node: NodeId, work: &Assignment, program: &Program) -> Result<(), Ending> {
        if let Some(bad) = program.bad_records_of(work.id.task).find(|it| !work.skip.contains(it)) {
            return Err(crash(work.tracks_records.then_some(bad)));
        }
        let pairs = program.map(work.id.task, &work.skip);
        if work.reduces == 0 {
            self.folder(work.id).temporary.insert(work.id, pairs);
        } else {
            let is_damaged = self.random.chance_ppm(program.damage_ppm);
            self.contents.insert(work.id, if is_damaged { None } else { Some(pairs) });
            self.host(node).outputs.insert(work.id);
        }
        Ok(())
    }

    fn reduce(
        &mut self,
        id: AttemptId,
        maps: &[AttemptId],
        program: &Program,
    ) -> Result<(), Ending> {
        let mut input = Pairs::new();
        for map in maps {
            let pairs = self.contents[map].as_ref().ok_or(Ending::BadSegment(*map))?;
            input.extend(pairs.iter().filter(|(word, _)| word % program.reduces == id.task));
        }
        self.folder(id).temporary.insert(id, program.reduce(input));
        Ok(())
    }

    fn commit(&mut self, work: &Assignment, program: &Program) -> Result<(), Ending> {
        let fails = self.random.chance_ppm(program.commit_failure_ppm);
        let renames = !fails || self.random.chance_ppm(200_000);
        let folder = self.folder(work.id);
        if renames && folder.published.is_none() {
            let parts: Option<Vec<_>> =
                work.winners.iter().map(|id| folder.temporary.get(id).cloned()).collect();
            folder.published.insert(parts.ok_or(crash(None))?.concat()).sort_unstable();
        }
        if fails {
            return Err(crash(None));
        }
        folder.temporary.clear();
        Ok(())
    }
}

fn crash(record: Option<u64>) -> Ending {
    Ending::Failed(TaskFailure { record, ..TaskFailure::new("exit code 1") })
}
