//! Runs the job service on the members and the workers, with one client per job. When a client
//! learns that its job has ended, the result is checked. Each assertion message starts with the name
//! of the property being checked.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use quorate_contracts::{GroupId, NodeId, Random, Time, WireFormat};
use quorate_jobs::api::{AttemptState, AttemptStatus, JobSpec, JobState, JobStatus};
use quorate_jobs::{
    Answer, Call, Config, JobId, Jobs, Kind, LinkInput, NodeInfo, Rejection, RemoteOutput,
    RemoteWorker, Reply, Request, Server,
};
use quorate_sim::{Cluster, Groups, Handle, HostEvent, LinkEvent, Mailbox, WorldOptions};

use super::hosts::{Host, Hosts};
use super::program::Program;
use crate::Failure;
use crate::faults::plan::{Action, TICK};
use crate::faults::workers::WorkerFault;
use crate::raft::STORM;
use crate::script::Script;
use crate::simulation::{Awaited, Checked, Phases, Simulation, Workload};

pub(super) const PHASES: Phases =
    Phases { tick: TICK, storm: STORM, recovery: Duration::from_secs(600) };
/// How long a client waits before it tries another node, even if its last call is still pending.
const TIMEOUT: Duration = Duration::from_millis(700);

struct Client {
    spec: JobSpec,
    call_at: Time,
    kill_at: Option<Time>,
    job: Option<JobId>,
    result: Option<JobStatus>,
}

pub(super) struct JobService {
    pub(super) group: Handle<Server>,
    pub(super) hosts: Hosts,
    /// The last answer about a node's attempts and map outputs.
    pub(super) holdings: Option<(u64, u64)>,
    /// The number of messages on the links, in both directions.
    pub(super) messages: u64,
    pub(super) random: Random,
    members: Vec<NodeId>,
    /// The workers that run.
    workers: BTreeMap<NodeId, RemoteWorker>,
    sessions: Random,
    /// The nodes' racks and drains.
    table: BTreeMap<NodeId, NodeInfo>,
    /// The members that have yet to learn of the table's last change.
    uninformed: BTreeSet<NodeId>,
    clients: Vec<Client>,
    host_events: Mailbox<HostEvent>,
    link_events: Mailbox<LinkEvent>,
    /// The nodes' timers. They belong to no host, because tasks keep running while a node is paused.
    timers: Mailbox<NodeId>,
    wake_at: BTreeMap<NodeId, Time>,
}

fn config(node: NodeId, session: u64, slots: &[u32]) -> Config {
    let slots = slots[node.0 as usize - 1];
    Config { node, session, slots, worker_timeout: Duration::from_secs(3) }
}

fn decode<M: WireFormat>(event: LinkEvent) -> (NodeId, LinkInput<M>) {
    match event {
        LinkEvent::Connected(peer) => (peer, LinkInput::Connected),
        LinkEvent::Lost(peer) => (peer, LinkInput::Lost),
        LinkEvent::Message(peer, bytes) => {
            (peer, LinkInput::Message(M::from_bytes(&bytes).expect("it decodes")))
        }
    }
}

/// Creates a cluster with the given number of task slots on each member, and on each worker.
pub(super) fn simulation(
    script: Script,
    options: WorldOptions,
    members: &[u32],
    workers: &[u32],
) -> Simulation<JobService> {
    let slots = [members, workers].concat();
    let nodes = slots.len() as u64;
    let workers = workers.len() as u64;
    let options = WorldOptions { nodes, workers, wall_clock: true, ..options };
    let random = Random::new(script.seed).derive("jobs");
    let hosts = Hosts::new(slots.clone(), random.derive("hosts"));
    let mut groups = Groups::default();
    let group = groups.add(GroupId(1), move |node, session| {
        (Jobs::default(), Server::new(config(node, session, &slots), u64::MAX))
    });
    let mut cluster = Cluster::new(script.seed, options, groups);
    let service = JobService {
        hosts,
        holdings: None,
        messages: 0,
        members: cluster.member_ids(),
        workers: BTreeMap::new(),
        sessions: random.derive("workers"),
        table: BTreeMap::new(),
        uninformed: BTreeSet::new(),
        clients: Vec::new(),
        host_events: cluster.watch_hosts(),
        link_events: cluster.open_link(group.id()),
        timers: Mailbox::default(),
        wake_at: BTreeMap::new(),
        group,
        random,
    };
    Simulation::new(script, PHASES, cluster, service)
}

impl JobService {
    /// Changes a node's row in the placement table.
    pub(super) fn edit_table(&mut self, node: NodeId, edit: impl FnOnce(&mut NodeInfo)) {
        edit(self.table.entry(node).or_default());
        self.uninformed.extend(&self.members);
    }

    pub(super) fn submit(&mut self, program: Program, call_at: Time, kill_at: Option<Time>) {
        let nodes = self.hosts.slots.len() as u64;
        let spec = program.spec(self.clients.len(), nodes, &mut self.random);
        self.hosts.programs.push(program);
        self.clients.push(Client { spec, call_at, kill_at, job: None, result: None });
    }

    pub(super) fn any_member(&mut self) -> NodeId {
        self.members[self.random.below(self.members.len() as u64) as usize]
    }

    pub(super) fn is_done(&self) -> bool {
        self.clients.iter().all(|client| client.result.is_some())
    }

    pub(super) fn is_clean(&self) -> bool {
        self.hosts.nodes.values().all(Host::is_clean)
    }

    pub(super) fn last_result(&self) -> JobStatus {
        self.clients.last().and_then(|client| client.result.clone()).unwrap_or_default()
    }

    /// The failure to report if a liveness property is not met in time.
    pub(super) fn overdue(&self, property: &str) -> Failure {
        let jobs = self.clients.iter().filter(|it| it.result.is_none()).map(|it| it.job);
        Failure::liveness(property, format!("unfinished jobs: {:?}", Vec::from_iter(jobs)))
    }

    /// A job's attempts, according to the most up-to-date replica.
    pub(super) fn attempts(&self, cluster: &Cluster, job: JobId) -> Vec<AttemptStatus> {
        let newest = cluster.replicas(&self.group).max_by_key(|replica| replica.applied().index);
        newest.and_then(|replica| replica.machine().attempts(job).ok()).unwrap_or_default()
    }

    fn on_host(&mut self, cluster: &Cluster, node: NodeId, event: HostEvent) {
        match event {
            HostEvent::Started if cluster.is_worker(node) => {
                let config = config(node, self.sessions.next_u64(), &self.hosts.slots);
                self.workers.insert(node, RemoteWorker::new(config));
            }
            HostEvent::Started if !self.table.is_empty() => _ = self.uninformed.insert(node),
            HostEvent::Stopped => {
                self.hosts.nodes.remove(&node);
                self.workers.remove(&node);
            }
            HostEvent::Started | HostEvent::Learned => {}
        }
    }

    fn on_reply(&mut self, cluster: &mut Cluster, node: NodeId, reply: Reply) {
        match reply {
            _ if !cluster.is_up(node) => {}
            Reply::Action(action) => {
                self.hosts.act(cluster.now(), node, action);
                self.schedule(cluster, node, self.hosts.deadline(node));
            }
            Reply::Send(to, update) => self.send(cluster, node, to, &*update),
            Reply::Answer(_, Ok(Answer::Holdings { attempts, map_outputs })) => {
                self.holdings = Some((attempts, map_outputs));
            }
            Reply::Answer(client, Ok(Answer::Job(status))) => {
                self.learn(cluster, client as usize, *status);
            }
            Reply::Answer(_, Err(Rejection::Unknown | Rejection::TooLate(_))) => {}
            Reply::Answer(_, other) => panic!("clients get right answers: {other:?} from {node}"),
        }
    }

    fn send(&mut self, cluster: &mut Cluster, from: NodeId, to: NodeId, message: &impl WireFormat) {
        let is_sent = cluster.send_on_link(from, to, self.group.id(), message.to_bytes());
        self.messages += u64::from(is_sent);
    }

    fn schedule(&mut self, cluster: &mut Cluster, node: NodeId, due: Option<Time>) {
        if let Some(due) = due
            && self.wake_at.get(&node).is_none_or(|set| due < *set)
        {
            self.wake_at.insert(node, due);
            cluster.post_to_client(due, &self.timers, node);
        }
    }

    /// Runs a node's tasks, and passes their events to the node unless it is paused.
    fn drive(&mut self, cluster: &mut Cluster, node: NodeId) -> Checked {
        self.hosts.advance(cluster.now(), node);
        if cluster.is_awake(node) {
            let events = std::mem::take(&mut self.hosts.host(node).events);
            let local = cluster.clock(node);
            for (id, event) in events {
                match self.workers.get_mut(&node) {
                    Some(worker) => worker.handle(local, id, event),
                    None => _ = cluster.request(&self.group, node, Request::Event(id, event))?,
                }
            }
            self.poll_worker(cluster, node);
        }
        self.schedule(cluster, node, self.hosts.deadline(node));
        Ok(())
    }

    fn poll_worker(&mut self, cluster: &mut Cluster, node: NodeId) {
        let Some(worker) = self.workers.get_mut(&node) else { return };
        let local = cluster.clock(node);
        if worker.deadline().is_some_and(|at| at <= local) {
            cluster.record_step(local.as_nanos());
            for output in worker.poll(local) {
                match output {
                    RemoteOutput::Action(action) => self.hosts.act(cluster.now(), node, action),
                    RemoteOutput::Send(to, message) => self.send(cluster, node, to, &message),
                }
            }
        }
        let due = self.workers[&node].deadline().map(|at| cluster.true_time(node, at));
        self.schedule(cluster, node, due);
    }

    /// Sends the next call of each client that is due.
    pub(super) fn call_all(&mut self, cluster: &mut Cluster) -> Checked {
        (0..self.clients.len()).try_for_each(|client| self.call(cluster, client))
    }

    fn call(&mut self, cluster: &mut Cluster, number: usize) -> Checked {
        let now = cluster.now();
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
        let node = self.any_member();
        cluster.request(&self.group, node, Request::Call(number as u64, call))?;
        Ok(())
    }

    fn learn(&mut self, cluster: &Cluster, number: usize, status: JobStatus) {
        let first = *self.clients[number].job.get_or_insert(status.id);
        assert!(first == status.id, "one job per submission: {first} and {}", status.id);
        if status.state.has_ended() && self.clients[number].result.is_none() {
            self.check_result(number, &status);
            self.check_attempts(cluster, &status);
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

    fn check_attempts(&self, cluster: &Cluster, status: &JobStatus) {
        let mut won = BTreeSet::new();
        for AttemptStatus { id, state, .. } in self.attempts(cluster, status.id) {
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

impl Workload for JobService {
    fn poll(&mut self, cluster: &mut Cluster) -> Checked {
        while let Some((node, event)) = self.host_events.pop() {
            self.on_host(cluster, node, event);
        }
        for (node, reply) in self.group.take_replies() {
            self.on_reply(cluster, node, reply);
        }
        while let Some((node, event)) = self.link_events.pop() {
            if let Some(worker) = self.workers.get_mut(&node) {
                let (member, input) = decode(event);
                worker.link(member, input);
                self.drive(cluster, node)?;
            } else {
                let (worker, input) = decode(event);
                cluster.request(&self.group, node, Request::Link(worker, input))?;
            }
        }
        while let Some((_, node)) = self.timers.pop() {
            if self.wake_at.get(&node).is_some_and(|at| *at <= cluster.now()) {
                self.wake_at.remove(&node);
                self.drive(cluster, node)?;
            }
        }
        Ok(())
    }

    /// Also catches up the nodes whose pause or hang has ended.
    fn tick(&mut self, cluster: &mut Cluster) -> Checked {
        for node in std::mem::take(&mut self.uninformed) {
            if !cluster.request(&self.group, node, Request::Nodes(self.table.clone()))? {
                self.uninformed.insert(node);
            }
        }
        cluster.ids().into_iter().try_for_each(|node| self.drive(cluster, node))?;
        self.call_all(cluster)
    }

    fn perform(&mut self, _: &mut Cluster, action: &Action) -> Checked {
        if let Action::Worker { node, fault: WorkerFault::Drain(is_draining) } = *action {
            self.edit_table(node, |it| it.is_draining = is_draining);
        }
        Ok(())
    }

    fn stop_faults(&mut self, _: &mut Cluster) {
        for node in Vec::from_iter(self.table.keys().copied()) {
            self.edit_table(node, |it| it.is_draining = false);
        }
    }

    fn recover(&mut self, _: &mut Cluster) -> Awaited {
        Ok(match self.is_done() {
            false => Some(self.overdue("every job ends")),
            true => (!self.is_clean()).then(|| self.overdue("nothing is left behind")),
        })
    }

    fn check(&mut self, cluster: &mut Cluster) -> Checked {
        let jobs = cluster.replicas(&self.group).map(|it| it.machine().submitted() as usize).max();
        assert!(jobs <= Some(self.clients.len()), "one job per submission: there are {jobs:?}");
        Ok(())
    }
}
