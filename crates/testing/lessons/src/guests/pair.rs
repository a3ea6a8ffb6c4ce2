//! The two replicas of a small guest, the arbiter between them, and two clients.
//! Each client has its own edge, which carries its connection to the current primary.

use std::collections::BTreeMap;

use quorate_contracts::{LogIndex, NodeId, StateMachine, WireFormat, wire_format};
use quorate_guest_sim::{Disk, Exit, Guest, Network, Process};
use quorate_guests::{Action, Command, Leb128, Peer, Record, Registry, Spec};
use quorate_machine::{Event, Origin, Output, Turn};
use quorate_replication::{Edge, EdgeEffect, EdgeId, Socket};
use quorate_sim::TraceEventKind;

use crate::stage::{N1, N2};
use crate::story::Story;

const ARBITER: NodeId = NodeId(3);
const SECOND_ARBITER: NodeId = NodeId(4);
pub(super) const A: NodeId = NodeId(5);
pub(super) const B: NodeId = NodeId(6);
const NAME: &str = "counter";
const FOREVER_MS: u64 = 1 << 40;

/// A guest that counts requests, and notes the time of the last one.
#[derive(Default)]
pub(super) struct Counter {
    calls: u64,
    pub(super) count: u64,
    pub(super) stamp_ms: u64,
    /// If set, the guest uses this time instead of the one in its turn.
    pub(super) own_clock_ms: Option<u64>,
}

wire_format!(Leb128: struct Counter { calls, count, stamp_ms; own_clock_ms });

impl Guest for Counter {
    fn boot(_: Origin) -> Self {
        Self::default()
    }

    fn calls(&self) -> u64 {
        self.calls
    }

    fn idle_until_ns(&self) -> u64 {
        if self.calls == 0 { 0 } else { u64::MAX }
    }

    fn digest(&self) -> u64 {
        self.count << 32 ^ self.stamp_ms
    }

    fn run(&mut self, turn: &Turn, out: &mut Vec<Output>) {
        self.calls += 1;
        for event in &turn.events {
            let Event::Received(connection, request) = event else { continue };
            self.count += 1;
            self.stamp_ms = self.own_clock_ms.unwrap_or(turn.time_ns / 1_000_000);
            out.push(Output::Consumed(*connection, request.len() as u32));
            out.push(Output::Send(*connection, vec![self.count as u8].into()));
        }
    }
}

pub(super) struct Pair<'a> {
    pub(super) story: &'a mut Story,
    pub(super) network: Network,
    pub(super) replicas: BTreeMap<NodeId, Process<Counter>>,
    /// The counts that clients have received.
    pub(super) answers: Vec<(NodeId, u64)>,
    /// The arbiter is the registry of guests. Both copies get every change, until `split_arbiter`.
    registries: [Registry; 2],
    is_split: bool,
    /// The old records of the replicas that hear of no change until they ask the arbiter.
    held_records: BTreeMap<NodeId, Record>,
    edges: BTreeMap<NodeId, (Edge, Socket)>,
    /// Whether the backup has yet to acknowledge a log entry. Other acknowledgements are not drawn.
    awaits_ack: bool,
    shows_time: bool,
}

impl<'a> Pair<'a> {
    /// Runs until n1 is the primary, n2 its backup, and the clients are connected.
    pub(super) fn start(
        story: &'a mut Story,
        clients: &[(NodeId, &str)],
        shows_time: bool,
    ) -> Self {
        story.is_quiet = true;
        let lanes = [(N1, "n1"), (N2, "n2"), (ARBITER, "arbiter")];
        lanes.iter().chain(clients).for_each(|(id, name)| story.lane(*id, name));
        let mut network = Network::new(1, B.0);
        network.log = Some(Vec::new());
        let replicas = [N1, N2].map(|node| (node, Process::start(node, &mut network))).into();
        let edges = clients.iter().map(|(client, _)| {
            let mut edge = Edge::new(EdgeId(client.0));
            edge.set_nodes(vec![N1, N2]);
            let socket = edge.open(false, None);
            (*client, (edge, socket))
        });
        let (answers, registries, is_split, awaits_ack) = Default::default();
        let edges = edges.collect();
        let mut pair = Self {
            story,
            network,
            replicas,
            answers,
            registries,
            is_split,
            held_records: BTreeMap::new(),
            edges,
            awaits_ack,
            shows_time,
        };
        pair.commit(N1, Action::Create(Spec::default()));
        pair.run(2_000);
        let view = [pair.record(N1).primary(), pair.record(N1).backup()];
        assert_eq!(view.map(|member| Some(member?.node)), [Some(N1), Some(N2)], "no pair formed");
        pair
    }

    pub(super) fn increment(&mut self, client: NodeId) {
        self.story.act(client, "send", "an increment");
        let (edge, socket) = self.edges.get_mut(&client).expect("the client is connected");
        edge.read(*socket, b"+");
    }

    pub(super) fn answer(&mut self, client: NodeId, count: u64) {
        self.story.act(client, "get", &format!("the answer {count}"));
        self.story.show(client, format!("got {count}"));
        self.answers.push((client, count));
    }

    pub(super) fn cut(&mut self, one: NodeId, other: NodeId) {
        for (from, to) in [(one, other), (other, one)] {
            self.network.cut_one_way(from, to, FOREVER_MS);
            self.story.trace(TraceEventKind::Link { from, to, cut: true });
        }
    }

    pub(super) fn crash(&mut self, node: NodeId) {
        self.replicas.remove(&node);
        self.network.remove(node, true);
        self.story.crash(node);
    }

    pub(super) fn disconnect(&mut self, client: NodeId) {
        self.edges.remove(&client);
        self.network.remove(client, true);
    }

    /// From here on, n2 has an arbiter of its own.
    pub(super) fn split_arbiter(&mut self) {
        self.story.lane(SECOND_ARBITER, "arbiter 2");
        self.is_split = true;
    }

    /// Delays the arbiter's announcements, so that both replicas ask before either hears of the other's request.
    pub(super) fn hold_announcements(&mut self) {
        self.held_records = [N1, N2].map(|node| (node, self.record(node).clone())).into();
    }

    pub(super) fn guest(&mut self, node: NodeId) -> Option<&mut Counter> {
        self.replicas.get_mut(&node)?.guest.as_mut()
    }

    pub(super) fn run(&mut self, ms: u64) {
        for _ in 0..ms {
            self.network.tick();
            [N1, N2].into_iter().for_each(|node| self.step_replica(node));
            [A, B].into_iter().for_each(|client| self.step_edge(client));
        }
    }

    fn record(&self, node: NodeId) -> &Record {
        &self.registries[node.0 as usize - 1].records()[NAME]
    }

    fn commit(&mut self, node: NodeId, action: Action) {
        let arbiter = if self.is_split && node == N2 { SECOND_ARBITER } else { ARBITER };
        let command = Command { name: NAME.into(), action }.encoded();
        let reached = self.registries.iter_mut().zip([N1, N2]);
        let reached = reached.filter(|(_, own)| !self.is_split || *own == node);
        let results = reached.map(|(it, _)| it.apply(LogIndex(1), &command, &mut Vec::new()));
        let is_granted = results.filter(Result::is_ok).count() > 0;
        self.story.message(node, arbiter, "may I go on alone?");
        self.held_records.remove(&node);
        if !is_granted {
            self.story.rule(format!(
                "The other replica has asked first, so {node} loses the test-and-set."
            ));
        }
        self.story.message(arbiter, node, if is_granted { "yes" } else { "no" });
    }

    fn step_replica(&mut self, node: NodeId) {
        let record = self.held_records.get(&node).unwrap_or(self.record(node)).clone();
        let Some(process) = self.replicas.get_mut(&node) else { return };
        let before = process.guest.as_ref().map_or(0, |guest| guest.count);
        if self.network.now_ms.is_multiple_of(100) {
            process.replica.update(record, vec![N1, N2], self.network.now_ms);
        }
        let result = process.step(&mut self.network, &mut Disk::default(), true);
        let proposals = std::mem::take(&mut process.proposals);
        let role = if process.replica.is_primary() { "primary" } else { "backup " };
        if let Some(Counter { count, stamp_ms, .. }) = process.guest {
            let time = if self.shows_time {
                format!(", last request at {stamp_ms} ms")
            } else {
                String::new()
            };
            self.story.show(node, format!("{role}  count {count}{time}"));
            if count > before {
                self.story.act(node, "count", &format!("to {count}"));
            }
        }
        self.draw_messages();
        proposals.into_iter().for_each(|action| self.commit(node, action));
        if let Err(Exit::Halted(fault)) = result {
            let reason = fault.unwrap_or("the other replica goes on alone".into());
            self.story.act(node, "halt", &format!("because {reason}"));
            self.story.trace(TraceEventKind::Crashed { node, noticed: true });
            self.story.show(node, "halted");
            self.replicas.remove(&node);
            self.network.remove(node, false);
        }
    }

    fn step_edge(&mut self, client: NodeId) {
        let Some((edge, _)) = self.edges.get_mut(&client) else { return };
        while let Some((link, event)) = self.network.receive(client) {
            edge.link(link, event);
        }
        if self.network.now_ms.is_multiple_of(100) {
            edge.tick();
        }
        for effect in edge.effects() {
            match effect {
                EdgeEffect::Send(link, message) => self.network.send(link, &message),
                EdgeEffect::Close(link) => self.network.close(link),
                EdgeEffect::Dial(node) => self.network.dial(client, Peer::Member(client), node),
                EdgeEffect::Write(_, counts) => {
                    counts.iter().for_each(|count| self.answer(client, u64::from(*count)));
                }
                _ => {}
            }
        }
        self.draw_messages();
    }

    fn draw_messages(&mut self) {
        for (from, to, message) in self.network.log.replace(Vec::new()).unwrap_or_default() {
            let Some(summary) = message.summary() else { continue };
            if self.story.is_quiet {
                continue;
            }
            let arrives = self.network.reaches(from, to);
            match summary {
                "ack" if !std::mem::take(&mut self.awaits_ack) => {}
                "log entry" | "log entry and output" => {
                    self.awaits_ack = arrives;
                    self.story.narrate_message(from, to, summary, arrives);
                }
                _ => self.story.arrow(from, to, summary, arrives),
            }
        }
    }
}
