//! Drives the cluster, the hosts and one client per job. When a client learns that its job has
//! ended, the result is checked. Each assertion message starts with the name of the property being
//! checked.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use quorate_contracts::{NodeId, Random, Time};
use quorate_jobs::api::{AttemptState, AttemptStatus, JobSpec, JobState, JobStatus};
use quorate_jobs::{
    Answer, Call, Config, JobId, Jobs, Kind, NodeInfo, Rejection, Reply, Request, Server,
};
use quorate_sim::{World, WorldOptions};

use super::hosts::{Host, Hosts};
use super::program::Program;
use super::workers::Workers;
use crate::Failure;

const TICK: Duration = Duration::from_millis(20);
/// How long a client waits before it tries another node, even if its last call is still pending.
const TIMEOUT: Duration = Duration::from_millis(700);
/// The time limit for any wait after faults have stopped.
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(600);

struct Client {
    spec: JobSpec,
    call_at: Time,
    kill_at: Option<Time>,
    job: Option<JobId>,
    result: Option<JobStatus>,
}

pub(super) struct Harness {
    pub(super) world: World<Server>,
    pub(super) hosts: Hosts,
    pub(super) workers: Workers,
    /// The number of nodes with slots or without, workers included.
    nodes: u64,
    /// The placement table, and the members that have yet to learn of its last change.
    table: (BTreeMap<NodeId, NodeInfo>, BTreeSet<NodeId>),
    /// The last answer about a node's attempts and map outputs.
    pub(super) holdings: Option<(u64, u64)>,
    pub(super) random: Random,
    clients: Vec<Client>,
    generations: BTreeMap<NodeId, u64>,
}

impl Harness {
    /// Creates a cluster with the given number of task slots on each member, and on each worker.
    pub(super) fn new(seed: u64, options: WorldOptions, slots: Vec<u32>, workers: &[u32]) -> Self {
        let options = WorldOptions { nodes: slots.len() as u64, wall_clock: true, ..options };
        let random = Random::new(seed).derive("jobs");
        let hosts = Hosts::new([&slots, workers].concat(), random.derive("hosts"));
        let nodes = (slots.len() + workers.len()) as u64;
        let workers = Workers::new(slots.len() as u64, workers, random.derive("workers"));
        let world = World::new(seed, options, move |node, session| {
            let slots = slots[node.0 as usize - 1];
            let worker_timeout = Duration::from_secs(3);
            (
                Jobs::default(),
                Server::new(Config { node, session, slots, worker_timeout }, u64::MAX),
            )
        });
        let (table, holdings, clients, generations) = Default::default();
        Self { world, hosts, workers, nodes, table, holdings, random, clients, generations }
    }

    /// Changes a node's row in the placement table.
    pub(super) fn edit_table(&mut self, node: NodeId, edit: impl FnOnce(&mut NodeInfo)) {
        edit(self.table.0.entry(node).or_default());
        self.table.1.extend(self.world.ids());
    }

    pub(super) fn submit(&mut self, program: Program, call_at: Time, kill_at: Option<Time>) {
        let spec = program.spec(self.clients.len(), self.nodes, &mut self.random);
        self.hosts.programs.push(program);
        self.clients.push(Client { spec, call_at, kill_at, job: None, result: None });
    }

    pub(super) fn any_node(&mut self) -> NodeId {
        NodeId(1 + self.random.below(self.world.ids().len() as u64))
    }

    pub(super) fn run_until(&mut self, end: Time) -> Result<(), Failure> {
        while self.world.now() < end {
            self.step(end)?;
        }
        Ok(())
    }

    pub(super) fn run_for(&mut self, ms: u64) -> Result<(), Failure> {
        self.run_until(self.world.now() + Duration::from_millis(ms))
    }

    pub(super) fn wait(
        &mut self,
        property: &str,
        mut holds: impl FnMut(&mut Self) -> bool,
    ) -> Result<(), Failure> {
        let end = self.world.now() + RECOVERY_TIMEOUT;
        while !holds(self) {
            if self.world.now() >= end {
                let jobs = self.clients.iter().filter(|it| it.result.is_none()).map(|it| it.job);
                return Err(Failure::liveness(
                    property,
                    format!("unfinished jobs: {:?}", jobs.collect::<Vec<_>>()),
                ));
            }
            self.step(end)?;
        }
        Ok(())
    }

    pub(super) fn is_done(&self) -> bool {
        self.clients.iter().all(|client| client.result.is_some())
    }

    /// Waits until all jobs have ended and the workers have cleaned up. Returns the status of the
    /// last job.
    pub(super) fn finish(&mut self) -> Result<JobStatus, Failure> {
        self.wait("every job ends", |harness| harness.is_done())?;
        self.wait("nothing is left behind", |harness| {
            harness.hosts.nodes.values().all(Host::is_clean)
        })?;
        let jobs = self.world.up().map(|it| it.machine().submitted() as usize).max();
        assert!(jobs <= Some(self.clients.len()), "one job per submission: there are {jobs:?}");
        Ok(self.clients.last().and_then(|client| client.result.clone()).unwrap_or_default())
    }

    /// A job's attempts, according to the most up-to-date replica.
    pub(super) fn attempts(&self, job: JobId) -> Vec<AttemptStatus> {
        let newest = self.world.up().max_by_key(|replica| replica.applied().index);
        newest.and_then(|replica| replica.machine().attempts(job).ok()).unwrap_or_default()
    }

    fn step(&mut self, end: Time) -> Result<(), Failure> {
        self.receive();
        self.world.ids().into_iter().try_for_each(|node| self.drive_node(node))?;
        self.workers.step(&mut self.world, &mut self.hosts)?;
        (0..self.clients.len()).try_for_each(|client| self.call(client))?;
        let deadlines = self.hosts.deadline().into_iter().chain(self.workers.deadline());
        let next = deadlines.fold(end.min(self.world.now() + TICK), Time::min);
        self.world.run_until_reply(next)?;
        self.receive();
        Ok(())
    }

    fn drive_node(&mut self, node: NodeId) -> Result<(), Failure> {
        if self.table.1.contains(&node)
            && self.world.request(node, Request::Nodes(self.table.0.clone()))?
        {
            self.table.1.remove(&node);
        }
        self.hosts.advance(self.world.now(), node);
        let events = &mut self.hosts.host(node).events;
        while let Some((id, event)) = events.front()
            && self.world.request(node, Request::Event(*id, event.clone()))?
        {
            events.pop_front();
        }
        Ok(())
    }

    fn call(&mut self, number: usize) -> Result<(), Failure> {
        let now = self.world.now();
        let client = &mut self.clients[number];
        if client.result.is_some() || now < client.call_at {
            return Ok(());
        }
        client.call_at = now + TIMEOUT;
        let kills = client.kill_at.is_some_and(|at| at <= now) && self.random.chance_ppm(500_000);
        let call = match client.job {
            None => Call::Submit(Box::new(client.spec.clone())),
            Some(job) if kills => Call::Kill(job),
            Some(job) => Call::Status(job, TIMEOUT),
        };
        let node = self.any_node();
        self.world.request(node, Request::Call(number as u64, call))?;
        Ok(())
    }

    fn receive(&mut self) {
        for node in self.world.ids() {
            let generation = self.world.generation(node);
            if self.generations.insert(node, generation) != Some(generation)
                || !self.world.is_up(node)
            {
                self.hosts.nodes.remove(&node);
                self.table.1.extend((!self.table.0.is_empty()).then_some(node));
            }
        }
        for (node, reply) in self.world.take_replies() {
            match reply {
                _ if !self.world.is_up(node) => {}
                Reply::Action(action) => self.hosts.act(self.world.now(), node, action),
                Reply::Send(to, update) => self.workers.send(self.world.now(), node, to, *update),
                Reply::Answer(_, Ok(Answer::Holdings { attempts, map_outputs })) => {
                    self.holdings = Some((attempts, map_outputs));
                }
                Reply::Answer(client, Ok(Answer::Job(status))) => {
                    self.learn(client as usize, *status)
                }
                Reply::Answer(_, Err(Rejection::Unknown | Rejection::TooLate(_))) => {}
                Reply::Answer(_, other) => {
                    panic!("clients get right answers: {other:?} from {node}")
                }
            }
        }
    }

    fn learn(&mut self, number: usize, status: JobStatus) {
        let first = *self.clients[number].job.get_or_insert(status.id);
        assert!(first == status.id, "one job per submission: {first} and {}", status.id);
        if status.state.has_ended() && self.clients[number].result.is_none() {
            self.check_result(number, &status);
            self.check_attempts(&status);
            self.clients[number].result = Some(status);
        }
    }

    fn check_result(
        &self,
        number: usize,
        JobStatus { id, state, counters, cause, .. }: &JobStatus,
    ) {
        let program = &self.hosts.programs[number];
        let published = self.hosts.folders.get(id).and_then(|folder| folder.published.as_ref());
        let expected = (*state == JobState::Succeeded).then(|| program.sequential());
        assert!(
            published == expected.as_ref(),
            "exact output: job {id} {}, with {published:?}",
            state.name()
        );
        match state {
            JobState::Failed => assert!(program.may_fail(), "sound jobs succeed: {cause:?}"),
            JobState::Killed => assert!(
                self.clients[number].kill_at.is_some(),
                "sound jobs succeed: {id} was killed"
            ),
            _ => {
                let counted = ["map", "reduce", "skipped"]
                    .map(|name| counters["tasks"].get(name).map_or(0, |it| *it as u32));
                let expected = [program.maps, program.reduces, program.bad_records.len() as u32];
                assert!(
                    counted == expected,
                    "exact counters: job {id} has {counted:?}, not {expected:?}"
                );
            }
        }
    }

    fn check_attempts(&self, status: &JobStatus) {
        let mut won = BTreeSet::new();
        for AttemptStatus { id, state, .. } in self.attempts(status.id) {
            assert!(
                state != AttemptState::Won || won.insert((id.kind, id.task)),
                "one winner per task: {id} won too"
            );
            let is_on_worker = id.kind == Kind::Map && status.reduces.total > 0;
            assert!(
                state != AttemptState::OutputLost || is_on_worker,
                "finished tasks stay finished: {id} was discarded"
            );
            let has_file =
                self.hosts.folders.get(&id.job).is_some_and(|it| it.temporary.contains_key(&id));
            let is_gone =
                state == AttemptState::Lost || (state != AttemptState::Running && !has_file);
            assert!(is_gone, "nothing is left behind: {id} outlasts its job");
        }
    }
}
