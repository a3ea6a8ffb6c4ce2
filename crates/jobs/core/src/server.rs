//! The job service of one member. Inputs only update its state, and the work is done in one pass
//! after each batch of inputs. The service sets no timer while there are no jobs or calls.

use std::collections::BTreeSet;
use std::time::Duration;

use quorate_contracts::{
    NodeId, Proposal, RaftService, RequestId, Service, ServiceInput, ServiceOutput, Term, Time,
};

use crate::agenda::Agenda;
use crate::command::{Command, Ending, is_submission, stamp};
use crate::driver::{Event, Reply, Request};
use crate::heartbeat::{self, Heartbeat, Workers};
use crate::ids::{AttemptId, WorkerId};
use crate::machine::Jobs;
use crate::pending_calls::{BACKOFF, Calls};
use crate::remote::{Body, Feeds, LinkInput, WorkerMessage};
use crate::scheduler::{Scheduler, Topology};
use crate::status::View;
use crate::worker::{REPEAT, Worker};

type Outputs = Vec<ServiceOutput<Server>>;

/// The pause after a pass, for each running task and linked node that the pass visits. In a large cluster,
/// this leaves the group's thread time for Raft and for calls.
const REST_PER_ITEM_US: u64 = 5;

/// A node's settings.
#[derive(Clone, Copy, Debug)]
pub struct Config {
    /// The node.
    pub node: NodeId,
    /// A random number that differs after each restart.
    pub session: u64,
    /// The maximum number of concurrent map and reduce tasks on this node.
    pub slots: u32,
    /// A worker that sends no heartbeat for this long is considered lost.
    pub worker_timeout: Duration,
}

/// The job service of one member. It runs the worker and serves client calls. On the leader, it also
/// runs the scheduler, and informs the nodes without Raft state.
pub struct Server {
    node: NodeId,
    members: Vec<NodeId>,
    learners: Vec<NodeId>,
    is_leader: bool,
    /// A monotonic time and the corresponding wall-clock time.
    wall_clock: (Time, i64),
    last_request: RequestId,
    calls: Calls,
    worker: Worker,
    workers: Workers,
    feeds: Feeds,
    topology: Topology,
    scheduler: Option<Scheduler>,
    /// The last proposal of the scheduler's pending decision, and its timeout. Only one decision is
    /// pending at a time, because each depends on the result of the previous one.
    decision: Option<(RequestId, Time)>,
    heartbeat_at: Option<Time>,
    disk_hangs: bool,
    has_changes: bool,
    /// The earliest time at which a change starts another pass.
    next_pass_at: Time,
    memory_limit: u64,
    /// See [`Request::Unparked`].
    distrusted: BTreeSet<AttemptId>,
}

impl Server {
    /// Creates the service for a node that has just started. As the leader, it limits the memory of
    /// all jobs to `memory_limit` bytes.
    pub fn new(Config { node, session, slots, worker_timeout }: Config, memory_limit: u64) -> Self {
        Self {
            node,
            members: Vec::new(),
            learners: Vec::new(),
            is_leader: false,
            wall_clock: (Time::ZERO, 0),
            last_request: RequestId(session & !0xffff_ffff),
            calls: Calls::default(),
            worker: Worker::new(WorkerId { node, session }, slots),
            workers: Workers::new(worker_timeout),
            feeds: Feeds::default(),
            topology: Topology::default(),
            scheduler: None,
            decision: None,
            heartbeat_at: None,
            disk_hangs: false,
            has_changes: false,
            next_pass_at: Time::ZERO,
            memory_limit,
            distrusted: BTreeSet::new(),
        }
    }

    /// The number of map and reduce tasks running on this node.
    pub fn busy_slots(&self) -> u32 {
        self.worker.busy_slots()
    }

    fn unix_ms(&self, now: Time) -> i64 {
        self.wall_clock.1 + now.since(self.wall_clock.0).as_millis() as i64
    }

    fn next_request(&mut self) -> RequestId {
        self.last_request = self.last_request.next();
        self.last_request
    }

    fn propose(&mut self, command: &Command, out: &mut Outputs) -> RequestId {
        let id = self.next_request();
        out.push(ServiceOutput::Propose(command.to_proposal(self.node, id)));
        id
    }

    fn change_leader(&mut self, now: Time, leader: Option<NodeId>, term: Term) {
        self.is_leader = leader == Some(self.node);
        self.scheduler = None;
        self.decision = None;
        self.feeds.change_leader(self.is_leader.then_some(term));
        self.worker.report_again();
        self.calls.send_again(now);
    }

    fn refused(&mut self, now: Time, id: RequestId) {
        self.calls.refused(now, id);
        if self.decision.is_some_and(|(pending, _)| pending == id) {
            self.decision = Some((id, now + BACKOFF));
        }
    }

    /// Makes a failure permanent, which ends its job, if the records of failed attempts have pushed the jobs'
    /// memory beyond twice its limit.
    fn limit_retries(&self, ending: &mut Ending, jobs: &Jobs) {
        if let Ending::Failed(failure) = ending
            && jobs.active_memory_bytes() / 2 > self.memory_limit
        {
            let why = "not retried, because failed attempts fill `state_memory_bytes` of `[jobs]`";
            failure.message = format!("{why}: {}", failure.message);
            failure.is_permanent = true;
        }
    }

    fn link(
        &mut self,
        now: Time,
        node: NodeId,
        input: LinkInput<WorkerMessage>,
        jobs: &Jobs,
        out: &mut Outputs,
    ) {
        match input {
            LinkInput::Connected => {
                self.feeds.connect(node);
                self.has_changes |= self.is_leader;
            }
            LinkInput::Lost => {
                self.feeds.disconnect(node);
                self.workers.disconnect(now, node);
            }
            LinkInput::Message(WorkerMessage(Body::Received)) => {
                self.has_changes |= self.feeds.acknowledge(node);
            }
            LinkInput::Message(WorkerMessage(Body::Heartbeat(beat))) => {
                self.has_changes |= self.is_leader && self.workers.is_new(now, &beat);
                // Forward the heartbeat to the learners. They have no links to workers, but they also report
                // progress to clients.
                if self.is_leader {
                    let learners = self.learners.iter();
                    out.extend(
                        learners.map(|&to| ServiceOutput::Send { to, message: beat.clone() }),
                    );
                }
                self.workers.receive(now, beat, jobs.applied());
            }
            LinkInput::Message(WorkerMessage(Body::Propose(mut command))) => {
                if let Command::End(id, ending) = &mut command {
                    if self.distrusted.contains(id) {
                        *ending = Ending::Stopped;
                    }
                    self.limit_retries(ending, jobs);
                }
                self.propose(&command, out);
            }
        }
    }

    fn act(&mut self, now: Time, jobs: &Jobs, out: &mut Outputs) {
        self.has_changes = false;
        let items = (jobs.running_tasks() + self.feeds.count()) as u64;
        self.next_pass_at = now + Duration::from_millis(items * REST_PER_ITEM_US / 1_000);
        self.work(now, jobs, out);
        self.send_updates(now, jobs, out);
        self.send_heartbeat(now, jobs, out);
        self.schedule(now, jobs, out);
        self.serve_calls(now, jobs, out);
    }

    fn work(&mut self, now: Time, jobs: &Jobs, out: &mut Outputs) {
        self.worker.reconcile(now, jobs);
        out.extend(self.worker.actions.drain(..).map(Reply::Action).map(ServiceOutput::Reply));
        for command in std::mem::take(&mut self.worker.commands) {
            self.propose(&command, out);
        }
    }

    fn send_updates(&mut self, now: Time, jobs: &Jobs, out: &mut Outputs) {
        if self.feeds.deadline().is_some_and(|at| at <= now) {
            let unused = self.next_request();
            out.push(ServiceOutput::ReadBarrier { id: self.feeds.ask(now, unused) });
        }
        for (node, update) in self.feeds.take_updates(jobs) {
            out.push(ServiceOutput::Reply(Reply::Send(node, Box::new(update))));
        }
    }

    fn send_heartbeat(&mut self, now: Time, jobs: &Jobs, out: &mut Outputs) {
        if jobs.unfinished() == 0 {
            self.heartbeat_at = None;
        } else if self.heartbeat_at.is_none_or(|at| at <= now) {
            self.heartbeat_at = Some(now + heartbeat::INTERVAL);
            if self.disk_hangs {
                return;
            }
            let beat = self.worker.heartbeat(now, jobs.applied());
            let others = self.members.iter().filter(|to| **to != self.node);
            out.extend(others.map(|&to| ServiceOutput::Send { to, message: beat.clone() }));
            self.workers.receive(now, beat, jobs.applied());
        }
    }

    fn schedule(&mut self, now: Time, jobs: &Jobs, out: &mut Outputs) {
        if !self.is_leader || jobs.unfinished() == 0 {
            self.scheduler = None;
            return;
        }
        let scheduler = self.scheduler.get_or_insert_with(|| Scheduler::new(now));
        scheduler.observe(now, &self.workers);
        if self.decision.is_none_or(|(_, until)| until <= now) {
            let nodes = self.members.len() + self.feeds.count();
            for command in scheduler.decide(now, jobs, &self.workers, &self.topology, nodes) {
                self.decision = Some((self.propose(&command, out), now + REPEAT));
            }
        }
    }

    fn serve_calls(&mut self, now: Time, jobs: &Jobs, out: &mut Outputs) {
        let slots = self.workers.live(now).map(|beat| beat.slots).fold(0, u32::saturating_add);
        let view = View { jobs, workers: &self.workers, slots, unix_ms: self.unix_ms(now) };
        out.extend(self.calls.take_answers(now, &view).into_iter().map(ServiceOutput::Reply));
        out.extend(self.calls.take_sends(now).into_iter().map(|(id, command)| match command {
            Some(command) => ServiceOutput::Propose(command.to_proposal(self.node, id)),
            None => ServiceOutput::ReadBarrier { id },
        }));
    }
}

impl Service for Server {
    type Machine = Jobs;
    type Message = Heartbeat;
    type Request = Request;
    type Reply = Reply;

    fn before_append(&self, now: Time, proposal: Proposal, _: Option<&[u8]>, _: &Jobs) -> Proposal {
        stamp(proposal, self.unix_ms(now), self.memory_limit)
    }

    fn deadline(&self) -> Option<(Time, &'static str)> {
        let deadlines = [
            (self.has_changes.then_some(self.next_pass_at), "news of jobs"),
            (self.feeds.deadline(), "first updates of workers"),
            (self.heartbeat_at, "worker's heartbeat"),
            (self.scheduler.as_ref().and_then(Scheduler::deadline), "first attempts"),
            (self.calls.deadline(), "client's call"),
        ];
        deadlines.into_iter().filter_map(|(at, why)| Some((at?, why))).min()
    }

    fn step(&mut self, now: Time, input: ServiceInput<Self>, jobs: &Jobs, out: &mut Outputs) {
        if let ServiceInput::Applied { events, .. } = &input {
            self.feeds.record(events);
        }
        match input {
            ServiceInput::Wake => return self.act(now, jobs, out),
            ServiceInput::WallClock { unix_ms } => return self.wall_clock = (now, unix_ms),
            ServiceInput::Refused { id, .. } | ServiceInput::ReadRefused { id, .. } => {
                return self.refused(now, id);
            }
            ServiceInput::Received { message, .. } => {
                self.has_changes |= self.is_leader;
                return self.workers.receive(now, message, jobs.applied());
            }
            ServiceInput::Requested(Request::Call(number, call)) => {
                let id = self.next_request();
                self.calls.add(now, id, number, call);
            }
            ServiceInput::Requested(Request::Event(id, mut event)) => {
                if let Event::Ended(ending) = &mut event {
                    self.limit_retries(ending, jobs);
                }
                self.worker.handle(now, id, event)
            }
            ServiceInput::Requested(Request::Unparked) => {
                self.distrusted = jobs.running().map(|(id, _)| id).collect();
            }
            ServiceInput::Requested(Request::WorkerTimeout(after)) => self.workers.timeout = after,
            ServiceInput::Requested(Request::DiskHangs(hangs)) => self.disk_hangs = hangs,
            ServiceInput::Requested(Request::Nodes(nodes)) => self.topology = Topology::new(nodes),
            ServiceInput::Requested(Request::Link(node, input)) => {
                return self.link(now, node, input, jobs, out);
            }
            ServiceInput::Applied { id: Some(id), outcome: Some(outcome), .. } => {
                self.calls.applied(id, outcome)
            }
            ServiceInput::Applied { id, .. } => _ = self.decision.take_if(|it| Some(it.0) == id),
            ServiceInput::ReadReady { id } => {
                self.calls.confirm(id);
                self.feeds.confirm(id);
            }
            ServiceInput::Leader { leader, term } => self.change_leader(now, leader, term),
            ServiceInput::Members { voters, learners, .. } => {
                self.members = [voters, learners.clone()].concat();
                self.learners = learners;
            }
            ServiceInput::Restored => {}
        }
        self.has_changes = true;
    }
}

impl RaftService for Server {
    /// Accepts everything except submissions when disks are nearly full, so that jobs can still end
    /// and free their space.
    fn is_vital(command: &[u8]) -> bool {
        !is_submission(command)
    }

    /// The worker begins a new session, so this node's attempts and map output count as lost.
    fn restarted(&self, seed: u64) -> Option<Self> {
        let worker_timeout = self.workers.timeout;
        let config = Config { node: self.node, session: seed, slots: 0, worker_timeout };
        Some(Self {
            worker: self.worker.restarted(seed),
            feeds: self.feeds.restarted(),
            topology: self.topology.clone(),
            disk_hangs: self.disk_hangs,
            distrusted: self.distrusted.clone(),
            ..Self::new(config, self.memory_limit)
        })
    }
}

#[cfg(test)]
mod tests {
    use quorate_contracts::{LogIndex, StateMachine};

    use super::*;
    use crate::api::{JobSpec, Split, TaskFailure};
    use crate::command::Start;
    use crate::driver::Action;

    const OWN: WorkerId = WorkerId { node: NodeId(1), session: 1 << 40 };
    const LINKED: WorkerId = WorkerId { node: NodeId(9), session: 5 };

    fn map(task: u32) -> AttemptId {
        format!("1-map-{task}.0").parse().unwrap()
    }

    /// A job with one attempt on this node and one on a linked node.
    fn running() -> (Server, Jobs) {
        let user = "ada".into();
        let output = "/out".into();
        let splits = vec![Split::default(); 2];
        let spec = JobSpec { token: "t".into(), user, output, splits, ..JobSpec::default() };
        let start = |task, worker| Start { id: map(task), worker, is_rack_local: false };
        let starts = Command::Start(vec![start(0, OWN), start(1, LINKED)]);
        let mut jobs = Jobs::default();
        for (at, command) in (1..).zip([Command::Submit(Box::new(spec)), starts]) {
            let proposal = command.to_proposal(NodeId(1), RequestId(1));
            jobs.apply(LogIndex(at), proposal.command(), &mut Vec::new());
        }
        let worker_timeout = Duration::from_secs(3);
        let config = Config { node: NodeId(1), session: OWN.session, slots: 1, worker_timeout };
        (Server::new(config, u64::MAX), jobs)
    }

    fn step(
        server: &mut Server,
        jobs: &Jobs,
        input: ServiceInput<'_, Server>,
    ) -> (Vec<Action>, Vec<Command>) {
        let mut out = Vec::new();
        let mut actions = Vec::new();
        let mut commands = Vec::new();
        server.step(Time::ZERO, input, jobs, &mut out);
        for output in out {
            match output {
                ServiceOutput::Reply(Reply::Action(action)) => actions.push(action),
                ServiceOutput::Propose(it) => {
                    commands.push(Command::decode(it.command()).unwrap().1)
                }
                _ => {}
            }
        }
        (actions, commands)
    }

    #[test]
    fn a_restarted_server_stops_and_disowns_the_attempts_of_its_earlier_session() {
        let (mut old, jobs) = running();
        old.memory_limit = 77;
        assert!(matches!(step(&mut old, &jobs, ServiceInput::Wake).0[..], [Action::Run(_)]));
        let mut new = old.restarted(2 << 40).unwrap().restarted(3 << 40).unwrap();
        let late = Request::Event(map(0), Event::Ended(Ending::Stopped));
        step(&mut new, &jobs, ServiceInput::Requested(late));
        let (actions, commands) = step(&mut new, &jobs, ServiceInput::Wake);
        assert!(matches!(actions[..], [Action::Stop(id)] if id == map(0)), "{actions:?}");
        assert!(matches!(commands[..], [Command::LoseWorker(OWN)]), "{commands:?}");
        assert_eq!((new.memory_limit, new.last_request), (77, RequestId((3 << 40) + 1)));
        let (actions, _) = step(&mut new, &Jobs::default(), ServiceInput::Wake);
        assert!(matches!(actions[..], [Action::Release(1)]), "{actions:?}");
    }

    #[test]
    fn a_linked_nodes_report_from_before_the_parking_is_not_proposed_again() {
        let (mut server, jobs) = running();
        let report = |server: &mut Server| {
            let end = Command::End(map(1), Ending::Failed(TaskFailure::new("odd")));
            let input = LinkInput::Message(WorkerMessage(Body::Propose(end)));
            step(server, &jobs, ServiceInput::Requested(Request::Link(NodeId(9), input))).1
        };
        assert!(matches!(report(&mut server)[..], [Command::End(_, Ending::Failed(_))]));
        step(&mut server, &jobs, ServiceInput::Requested(Request::Unparked));
        assert!(matches!(report(&mut server)[..], [Command::End(_, Ending::Stopped)]));
    }
}
