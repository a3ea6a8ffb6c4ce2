//! Runs the masters as a simulated Raft group. Each master shares a machine with a data node, so a
//! crash, pause or partition affects both of them.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use quorate_contracts::{NodeId, Random, RequestId, Time};
use quorate_files::{
    Config, DataNode, Error, Health, Input, Master, Message, Output, Reply, Request, State,
};
use quorate_namespace::{Answer, Namespace, Outcome};
use quorate_sim::{World, WorldOptions};

use super::host::Host;
use crate::Failure;

/// A response or progress notification for a client's operation.
#[derive(Debug)]
pub(super) enum Response {
    More,
    Written(Outcome),
    Answered(Result<Answer, quorate_namespace::Error>),
    Data(Bytes),
    Failed(Error),
}

enum Event {
    Data(Input),
    Master(Request),
    Disk(u64),
    Timer,
}

pub(super) struct Deployment {
    pub(super) world: World<Master>,
    pub(super) hosts: BTreeMap<NodeId, Host>,
    /// The probability that a data message is lost. The same probability applies to duplication,
    /// long delays and bit flips.
    pub(super) message_fault_ppm: u32,
    /// Pending notifications for clients, each with its ticket or transfer id.
    pub(super) news: Vec<(u64, Response)>,
    /// The nodes that have crashed since this list was last cleared.
    pub(super) crashed: Vec<NodeId>,
    random: Random,
    /// Scheduled events, each with its target node and that node's process generation.
    events: BTreeMap<(Time, u64), (NodeId, u64, Event)>,
    serial: u64,
    /// The latest scheduled arrival time on each link, used to keep messages in order.
    arrivals: BTreeMap<(NodeId, NodeId), Time>,
}

/// Returns a configuration with small sizes and short timers, so that even a short run involves
/// many chunks and repairs.
pub(super) fn quick_config() -> Config {
    let ms = Duration::from_millis;
    Config {
        chunk_bytes: 200_000,
        piece_bytes: 40_000,
        small_bytes: 4_000,
        window_bytes: 100_000,
        memory_bytes: 500_000,
        heartbeat: ms(400),
        slow_after: ms(500),
        stale_after: ms(1_200),
        dead_after: ms(2_500),
        lease: ms(3_000),
        timeout: ms(5_000),
        collect_after: ms(2_000),
        scrub_pause: ms(3_000),
        ..Config::default()
    }
}

impl Deployment {
    pub(super) fn new(seed: u64, options: WorldOptions, hosts: Vec<Host>) -> Self {
        let configs: Vec<Config> = hosts.iter().map(|host| host.config.clone()).collect();
        let options = WorldOptions { nodes: hosts.len() as u64, ..options };
        let world = World::new(seed, options, move |node, seed| {
            let config = configs[node.0 as usize - 1].clone();
            (State::default(), Master::new(node, config, RequestId(seed & !0xffff_ffff)))
        });
        Self {
            hosts: world.ids().into_iter().zip(hosts).collect(),
            world,
            message_fault_ppm: 0,
            news: Vec::new(),
            crashed: Vec::new(),
            random: Random::new(seed).derive("data path"),
            events: BTreeMap::new(),
            serial: 0,
            arrivals: BTreeMap::new(),
        }
    }

    pub(super) fn host(&mut self, node: NodeId) -> &mut Host {
        self.hosts.get_mut(&node).expect("every node has a host")
    }

    /// Returns the namespace of a running master that has applied every committed entry, if there
    /// is one.
    pub(super) fn namespace(&self) -> Option<&Namespace> {
        let committed = self.world.safety().committed();
        let current = self.world.up().find(|replica| replica.applied().index >= committed);
        current.map(|replica| replica.machine().namespace())
    }

    pub(super) fn health(&self, node: NodeId) -> Option<Health> {
        let replica = self.world.replica(node)?;
        Some(replica.service().health(self.world.clock(node), replica.machine()))
    }

    pub(super) fn input(&mut self, node: NodeId, input: Input) {
        self.schedule(self.world.now(), node, Event::Data(input));
    }

    pub(super) fn request(&mut self, node: NodeId, request: Request) {
        self.schedule(self.world.now(), node, Event::Master(request));
    }

    fn schedule(&mut self, at: Time, node: NodeId, event: Event) {
        self.serial += 1;
        self.events.insert((at, self.serial), (node, self.hosts[&node].generation, event));
    }

    /// Runs until `end`, or until a client has a notification to handle.
    pub(super) fn run_until(&mut self, end: Time) -> Result<(), Failure> {
        loop {
            self.follow_masters();
            let now = self.world.now();
            if !self.news.is_empty() || now >= end {
                return Ok(());
            }
            if let Some(due) = self.events.first_entry().filter(|first| first.key().0 <= now) {
                let (node, generation, event) = due.remove();
                self.happen(node, generation, event)?;
            } else {
                let next = self.events.keys().next().map_or(end, |(at, _)| end.min(*at));
                self.world.run_until_reply(next)?;
            }
        }
    }

    /// Collects the masters' replies. If a master has crashed or started, this also crashes or
    /// starts the data node on the same machine.
    pub(super) fn follow_masters(&mut self) {
        for (node, reply) in self.world.take_replies() {
            match reply {
                Reply::Data(notice) => self.input(node, Input::Master(notice)),
                Reply::Changed(id, outcome) => self.news.push((id, Response::Written(outcome))),
                Reply::Answered(id, answer) => self.news.push((id, Response::Answered(answer))),
                Reply::Failed(id, error) => self.news.push((id, Response::Failed(error))),
                Reply::Located(..) | Reply::Health(..) | Reply::Draining(..) => {}
            }
        }
        let generation = |node| self.world.is_up(node).then(|| self.world.generation(node));
        let changed = self
            .hosts
            .iter()
            .filter(|(id, it)| it.data.as_ref().map(|_| it.generation) != generation(**id));
        for node in changed.map(|(node, _)| *node).collect::<Vec<_>>() {
            self.reboot(node);
        }
    }

    fn reboot(&mut self, node: NodeId) {
        let mut random = Random::new(self.random.next_u64());
        if self.host(node).data.is_some() {
            self.host(node).crash(&mut random);
            self.crashed.push(node);
            for other in self.world.ids().into_iter().filter(|_| random.chance_ppm(500_000)) {
                self.input(other, Input::Lost(node));
            }
        }
        if self.world.is_up(node) {
            let (generation, host) = (self.world.generation(node), self.host(node));
            let data =
                DataNode::new(node, host.config.clone(), host.volumes.len(), random.next_u64());
            (host.generation, host.data) = (generation, Some(data));
            self.input(node, Input::Masters(self.world.ids()));
        }
    }

    fn happen(&mut self, node: NodeId, generation: u64, event: Event) -> Result<(), Failure> {
        let (now, host) = (self.world.now(), self.host(node));
        let resumes = host.paused_until;
        match event {
            _ if host.data.is_none() || host.generation != generation => {}
            _ if now < resumes => self.schedule(resumes, node, event),
            Event::Master(request) => {
                assert!(self.world.request(node, request)?, "{node} is awake")
            }
            Event::Data(input) => self.step(node, input),
            Event::Timer if host.wake_at.is_none_or(|at| at > now) => {}
            Event::Timer => {
                host.wake_at = None;
                self.step(node, Input::Wake);
            }
            Event::Disk(id) => {
                let job = host.jobs.remove(&id).expect("a job completes once");
                let volume = &mut host.volumes[job.disk()];
                let done = job.run(volume);
                self.step(node, Input::Disk(done));
            }
        }
        Ok(())
    }

    fn step(&mut self, node: NodeId, input: Input) {
        let (now, host, mut out) = (self.world.now(), self.host(node), Vec::new());
        let Some(data) = &mut host.data else { return };
        data.step(now, input, &mut out);
        let due = data.deadline().map(|due| due.max(now));
        if let Some(due) = due.filter(|due| host.wake_at.is_none_or(|set| *due < set)) {
            host.wake_at = Some(due);
            self.schedule(due, node, Event::Timer);
        }
        out.into_iter().for_each(|output| self.perform(node, output));
    }

    fn perform(&mut self, node: NodeId, output: Output) {
        match output {
            Output::Send(to, message) => self.send(node, to, &message),
            Output::Master(call) => self.request(node, Request::Data(call)),
            Output::Disk(job) => {
                let end = self.after(if job.is_read() { 2 } else { 30 });
                let (id, stalled) = (self.serial, self.host(node).disks_stalled_until);
                self.host(node).jobs.insert(id, job);
                self.schedule(end.max(stalled), node, Event::Disk(id));
            }
            Output::More(id) => self.news.push((id.0, Response::More)),
            Output::Written(id, result) => {
                self.news.push((id.0, result.map_or_else(Response::Failed, Response::Written)))
            }
            Output::Data(id, result) => {
                self.news.push((id.0, result.map_or_else(Response::Failed, Response::Data)))
            }
            Output::Warning(text) => self.world.say(Some(node), || text),
        }
    }

    fn after(&mut self, ms_max: u64) -> Time {
        self.world.now() + Duration::from_micros(self.random.between(50, ms_max * 1_000))
    }

    fn send(&mut self, from: NodeId, to: NodeId, message: &Message) {
        let [is_lost, is_late, is_doubled, is_garbled] =
            [(); 4].map(|()| self.random.chance_ppm(self.message_fault_ppm));
        let is_isolated = self.hosts[&from].is_isolated || self.hosts[&to].is_isolated;
        if is_lost || is_isolated || self.world.network().is_cut(from, to) {
            return;
        }
        let (header, mut payload) = message.encode();
        if let Some((last, rest)) = payload.split_last().filter(|_| is_garbled) {
            payload = [rest, &[last ^ 1]].concat().into();
        }
        let Ok(message) = Message::decode(&header, payload) else { return };
        if is_late || is_doubled {
            let at = self.after(3_000);
            self.schedule(at, to, Event::Data(Input::Received(from, message.clone())));
        }
        if !is_late {
            let at = self.after(3).max(self.arrivals.get(&(from, to)).copied().unwrap_or_default());
            self.arrivals.insert((from, to), at);
            self.schedule(at, to, Event::Data(Input::Received(from, message)));
        }
    }
}
