//! A healthy chain and a client that appends numbers to a list, for scripted runs. A violation is
//! reported by a panic whose message starts with the property's name.

use std::cell::RefMut;
use std::collections::BTreeMap;
use std::time::Duration;

use quorate_chain::{Replica, Status};
use quorate_contracts::{NodeId, Time};
use quorate_sim::{Cluster, Network};
use quorate_views::{View, ViewServerInput};

use super::clients::Clients;
use super::exactly_once::{CallResult, ClientId};
use super::hosts::{ClientEvent, Hosts};
use super::machine::Volume;
use super::node::Command;
use super::register::{Answer, Key, Op, RegisterRequest, RegisterService, Reply, Ticket};
use super::run::start_hosts;
use super::setting::{MAIN, Setting};
use super::workload::order_recovery;
use crate::faults::plan::Action;
use crate::script::Keep;
use crate::simulation::{Checked, Phases, Simulation};
use crate::{Report, RunOptions, Summary, guarded};

pub(super) const TICK: Duration = Duration::from_millis(1);
pub(super) const LEASE: Duration = Duration::from_millis(1_000);
/// The key of the list.
pub(super) const LIST: Key = 1;

pub(super) struct Fixture {
    simulation: Simulation<Hosts<Clients>>,
    /// The client's id on each chain.
    pub(super) clients: Vec<ClientId>,
    /// The last number that was appended.
    pub(super) number: u64,
    pub(super) ticket: Ticket,
    pub(super) answers: BTreeMap<Ticket, (Time, Answer)>,
}

/// Runs a script on a healthy chain. Its faults depend on what the chain does, so a failure is not shrunk.
pub(super) fn run_script(
    name: &str,
    seed: u64,
    setting: Setting,
    options: &RunOptions,
    script: impl FnOnce(&mut Fixture),
) -> Result<Summary, Box<Report>> {
    let mut fixture = Fixture::of(seed, setting, options.trace);
    let outcome = guarded(|| {
        fixture.open();
        script(&mut fixture);
        Ok(())
    });
    let cluster = fixture.cluster();
    let elections = fixture.hosts().invariants.epoch(MAIN).0;
    match outcome {
        Ok(()) => {
            Ok(Summary { elections, committed: fixture.number, ..Summary::of(seed, cluster) })
        }
        Err(it) => Err(Box::new(Report::of(name.into(), seed, setting.describe(), it, cluster))),
    }
}

fn must_hold(checked: Checked) {
    checked.unwrap_or_else(|it| panic!("{}: {}", it.property, it.what));
}

impl Fixture {
    pub(super) fn of(seed: u64, setting: Setting, trace: bool) -> Self {
        let script = setting.script("", seed);
        let (cluster, hosts) = start_hosts(setting, &script, Keep { trace, ..Keep::default() });
        let phases = Phases { tick: TICK, ..setting.phases };
        let simulation = Simulation::new(script, phases, cluster, hosts);
        Self { simulation, clients: Vec::new(), number: 0, ticket: 0, answers: BTreeMap::new() }
    }

    pub(super) fn cluster(&self) -> &Cluster {
        &self.simulation.cluster
    }

    pub(super) fn network(&mut self) -> &mut Network {
        self.simulation.cluster.network()
    }

    pub(super) fn hosts(&self) -> &Hosts<Clients> {
        &self.simulation.workload
    }

    pub(super) fn hosts_mut(&mut self) -> &mut Hosts<Clients> {
        &mut self.simulation.workload
    }

    pub(super) fn setting(&self) -> &Setting {
        &self.hosts().setting
    }

    /// A node's replica of the main chain, if it is running.
    pub(super) fn replica(&self, node: NodeId) -> Option<&Replica<RegisterService>> {
        self.hosts().replica(node, MAIN)
    }

    pub(super) fn status(&self, node: NodeId) -> Option<Status> {
        self.hosts().status(node, MAIN)
    }

    pub(super) fn volume(&self, node: NodeId) -> RefMut<'_, Volume> {
        self.hosts().volume(node, MAIN)
    }

    pub(super) fn crash(&mut self, node: NodeId) {
        must_hold(self.simulation.perform(&Action::Crash { node, noticed: false }));
    }

    /// Ends a node's process, so that its connections close.
    pub(super) fn kill(&mut self, node: NodeId) {
        must_hold(self.simulation.perform(&Action::Crash { node, noticed: true }));
        self.disconnect(node);
    }

    /// Makes the voters believe that a node's connections have closed.
    pub(super) fn disconnect(&mut self, node: NodeId) {
        let Simulation { cluster, workload, .. } = &mut self.simulation;
        must_hold(workload.report_connection_event(cluster, node, ViewServerInput::Disconnected));
    }

    pub(super) fn restart(&mut self, node: NodeId) {
        must_hold(self.simulation.perform(&Action::Restart { node }));
    }

    /// Passes an input to a node's replica of the main chain.
    pub(super) fn command(&mut self, node: NodeId, command: Command<(Ticket, RegisterRequest)>) {
        let Simulation { cluster, workload, .. } = &mut self.simulation;
        workload.command(cluster, node, MAIN, command);
    }

    pub(super) fn recover(&mut self) {
        order_recovery(&mut self.simulation.workload, &mut self.simulation.cluster);
    }

    /// Waits until all nodes serve all chains, and registers the client anew.
    pub(super) fn open(&mut self) {
        self.clients.clear();
        for chain in 0..self.setting().names.len() {
            self.until("the chain heals", 20 * LEASE, |fixture| fixture.is_whole(chain));
            let open = self.ask(chain, NodeId(2), RegisterRequest::Open);
            match self.answer(open) {
                Answer::Completed(CallResult::Opened(client)) => self.clients.push(client),
                other => panic!("{other:?}"),
            }
        }
    }

    /// The newest view of a chain that any replica has.
    pub(super) fn view(&self, chain: usize) -> &View {
        let views = self.hosts().replicas(chain).map(|(_, replica)| replica.view());
        views.max_by_key(|view| view.epoch).expect("some node is up")
    }

    /// Whether all nodes serve a chain in its newest view.
    pub(super) fn is_whole(&self, chain: usize) -> bool {
        self.hosts().serve(chain, self.setting().members())
    }

    /// Whether any replica of the main chain serves.
    pub(super) fn serves(&self) -> bool {
        self.hosts().replicas(MAIN).any(|(_, replica)| replica.status().serving)
    }

    /// Returns the serving nodes of the main chain, from head to tail.
    pub(super) fn line(&self) -> Vec<NodeId> {
        self.view(MAIN).serving().map(|member| member.node).collect()
    }

    pub(super) fn now(&self) -> Time {
        self.cluster().now()
    }

    /// Lets time pass, and returns the replies.
    pub(super) fn step(&mut self, duration: Duration) -> Vec<Reply> {
        must_hold(self.simulation.run_for(duration));
        let reply = |(_, event)| if let ClientEvent::Reply(it) = event { Some(it) } else { None };
        self.hosts_mut().events.drain(..).filter_map(reply).collect()
    }

    pub(super) fn pass(&mut self, duration: Duration) {
        let end = self.now() + duration;
        while self.now() < end {
            let replies = self.step(TICK);
            let now = self.now();
            self.answers
                .extend(replies.into_iter().map(|(ticket, _, answer)| (ticket, (now, answer))));
        }
    }

    pub(super) fn until(
        &mut self,
        what: &str,
        limit: Duration,
        done: impl Fn(&Self) -> bool,
    ) -> Duration {
        let began = self.now();
        while !done(self) {
            assert!(self.now().since(began) < limit, "{what}: not within {limit:?}");
            self.pass(TICK);
        }
        self.now().since(began)
    }

    pub(super) fn ask(&mut self, chain: usize, node: NodeId, ask: RegisterRequest) -> Ticket {
        self.ticket += 1;
        let Simulation { cluster, workload, .. } = &mut self.simulation;
        workload.command(cluster, node, chain, Command::Client((self.ticket, ask)));
        self.ticket
    }

    /// Appends the next number to a chain's list.
    pub(super) fn append(&mut self, chain: usize, node: NodeId) -> Ticket {
        self.number += 1;
        let client = self.clients[chain];
        let number = self.number;
        self.ask(
            chain,
            node,
            RegisterRequest::Do { client, number, key: LIST, op: Op::Append(number) },
        )
    }

    pub(super) fn write(&mut self, node: NodeId) -> Ticket {
        self.append(MAIN, node)
    }

    pub(super) fn read(&mut self, node: NodeId, key: Key) -> Ticket {
        self.ask(MAIN, node, RegisterRequest::Read { key, staleness_max: Duration::ZERO })
    }

    pub(super) fn is_answered(&self, ticket: Ticket) -> bool {
        self.answers.get(&ticket).is_some_and(|(_, answer)| *answer != Answer::Refused)
    }

    /// Waits for an answer.
    fn answer(&mut self, ticket: Ticket) -> Answer {
        self.until("every call is answered", LEASE, |fixture| fixture.is_answered(ticket));
        self.answers[&ticket].1.clone()
    }

    /// Reads the main chain's list.
    pub(super) fn list(&mut self, node: NodeId) -> Vec<u64> {
        let read = self.read(node, LIST);
        match self.answer(read) {
            Answer::Read(values) => values,
            other => panic!("{other:?}"),
        }
    }
}
