//! The service through which a member accesses the registry. It proposes the node's commands and
//! notifies the node of every change. On the leader, it also informs the workers and drains nodes.

use std::collections::BTreeMap;
use std::convert::Infallible;

use quorate_contracts::{
    NodeId, Proposal, RaftService, RequestId, Service, ServiceInput, ServiceOutput, Time,
    WireFormat,
};

use crate::draining::Drains;
use crate::hosts::{Guests, Hosts, NodeInfo};
use crate::registry::{Action, Command, Registry, Rejection};
use crate::remote::{Excerpt, Feeds};

type Outputs = Vec<ServiceOutput<Registrar>>;

/// An input from the node. Its ids must not be small numbers, which the service uses itself.
#[derive(Debug)]
pub enum Request {
    /// A command that is proposed once, without retries. If no outcome is reported, the command may
    /// or may not take effect.
    Propose(RequestId, Command),
    /// Asks for an outcome once the node has been notified of every acknowledged change.
    CatchUp(RequestId),
    /// The roster or the placement table has changed.
    Nodes(BTreeMap<NodeId, NodeInfo>),
    /// The link to a worker is connected (true) or lost.
    Linked(NodeId, bool),
    /// A command from a worker's replica, which repeats it until the record changes.
    Forwarded(Command),
}

/// A notification from the service to its node.
#[derive(Debug)]
pub enum Notice {
    /// All guests, sent after each change.
    Guests(Guests),
    /// The result of a request.
    Outcome(RequestId, Result<(), Rejection>),
    /// A leader was elected. Earlier proposals may have been lost with its predecessor.
    NewLeader,
    /// Send a message on the link to a worker.
    Send(NodeId, Excerpt),
}

/// This node's registry service.
#[derive(Debug)]
pub struct Registrar {
    node: NodeId,
    /// The time of the last applied entry, and the number of strings that were copied at that time.
    copied: (Time, usize),
    hosts: Hosts,
    feeds: Feeds,
    drains: Drains,
    /// Whether the nodes or the leader have changed. A batch of such changes is handled once.
    has_changes: bool,
}

/// Each change copies all records. After this many strings, the next entry waits for a later round, so
/// that the group's heartbeats are not delayed.
const COPIED_MAX: usize = 100_000;
/// The id of the proposals whose outcome is ignored.
const UNAWAITED: RequestId = RequestId(0);

impl Registrar {
    /// Creates the service of a node.
    pub fn new(node: NodeId) -> Self {
        let (copied, hosts, feeds, drains, has_changes) = Default::default();
        Self { node, copied, hosts, feeds, drains, has_changes }
    }

    fn propose(&self, id: RequestId, command: &Command) -> ServiceOutput<Self> {
        ServiceOutput::Propose(Proposal::encode(self.node, id, |data| data.raw(&command.encoded())))
    }

    /// Whether a command would leave a guest only on removed nodes. Such a node can lose the link to
    /// the other replica before its links to the voters, and must not win the race to continue alone.
    fn would_strand(&self, command: &Command) -> bool {
        let replicas = match &command.action {
            Action::Change(_, members) => members.as_slice(),
            Action::Recover(_, member) => std::slice::from_ref(member),
            _ => &[],
        };
        !replicas.is_empty() && replicas.iter().all(|it| self.hosts.lacks(it.node))
    }

    fn request(&mut self, request: Request, out: &mut Outputs) {
        match request {
            Request::Propose(_, it) | Request::Forwarded(it) if self.would_strand(&it) => return,
            Request::Propose(id, command) => return out.push(self.propose(id, &command)),
            Request::Forwarded(command) => return out.push(self.propose(UNAWAITED, &command)),
            Request::CatchUp(id) => return out.push(ServiceOutput::ReadBarrier { id }),
            Request::Nodes(nodes) => self.hosts.set_nodes(nodes),
            Request::Linked(node, is_linked) => {
                self.hosts.set_linked(node, is_linked);
                self.feeds.set_linked(node, is_linked);
            }
        }
        self.has_changes = true;
    }

    /// Brings the node, the workers and the drains up to date.
    fn publish(&mut self, now: Time, registry: &Registry, out: &mut Outputs) {
        self.has_changes = false;
        let guests = self.hosts.place(registry.records());
        out.extend(self.feeds.take_barrier(now).map(|id| ServiceOutput::ReadBarrier { id }));
        let excerpts = self.feeds.take_excerpts(&guests).into_iter();
        out.extend(excerpts.map(|(to, excerpt)| ServiceOutput::Reply(Notice::Send(to, excerpt))));
        if self.feeds.is_leader() {
            let moves = self.drains.advance(now, &guests, &self.hosts);
            out.extend(moves.iter().map(|command| self.propose(UNAWAITED, command)));
        }
        out.push(ServiceOutput::Reply(Notice::Guests(guests)));
    }
}

impl Service for Registrar {
    type Machine = Registry;
    type Message = Infallible;
    type Request = Request;
    type Reply = Notice;

    fn deadline(&self) -> Option<(Time, &'static str)> {
        let deadlines = [
            (self.has_changes.then_some(Time::ZERO), "news of nodes"),
            (self.feeds.deadline(), "first excerpts for workers"),
            (self.drains.deadline(), "guests on draining nodes"),
        ];
        deadlines.into_iter().filter_map(|(at, why)| Some((at?, why))).min()
    }

    fn step(
        &mut self,
        now: Time,
        input: ServiceInput<'_, Self>,
        registry: &Registry,
        out: &mut Outputs,
    ) {
        let answer = |id, outcome| ServiceOutput::Reply(Notice::Outcome(id, outcome));
        match input {
            ServiceInput::Requested(request) => self.request(request, out),
            ServiceInput::Applied { id, outcome, .. } => {
                let before = if self.copied.0 == now { self.copied.1 } else { 0 };
                let strings = registry.records().values().map(|record| 1 + record.spec.words());
                self.copied = (now, before + strings.sum::<usize>());
                if outcome.is_ok() {
                    self.publish(now, registry, out);
                }
                out.extend(id.map(|id| answer(id, outcome)));
            }
            ServiceInput::Refused { id, .. } | ServiceInput::ReadRefused { id, .. } => {
                out.push(answer(id, Err(Rejection::Unavailable)));
            }
            ServiceInput::ReadReady { id } => {
                self.has_changes |= self.feeds.confirm(id);
                out.push(answer(id, Ok(())));
            }
            ServiceInput::Leader { leader, term } => {
                self.feeds.change_leader((leader == Some(self.node)).then_some(term));
                self.drains = Drains::default();
                self.has_changes = true;
                out.extend(leader.map(|_| ServiceOutput::Reply(Notice::NewLeader)));
            }
            ServiceInput::Wake | ServiceInput::Restored | ServiceInput::Members { .. } => {
                self.publish(now, registry, out);
            }
            ServiceInput::WallClock { .. } | ServiceInput::Received { .. } => {}
        }
    }
}

impl RaftService for Registrar {
    /// All commands are vital (accepted on a nearly full disk), because failover must work even then.
    fn is_vital(_: &[u8]) -> bool {
        true
    }

    /// The node chooses the request ids, and it keeps running.
    fn restarted(&self, _: u64) -> Option<Self> {
        let hosts = self.hosts.restarted();
        let feeds = self.feeds.restarted();
        Some(Self { hosts, feeds, ..Self::new(self.node) })
    }

    fn postpones_applying(&self, now: Time) -> Option<Time> {
        (self.copied.0 == now && self.copied.1 >= COPIED_MAX).then(|| now.next())
    }
}
