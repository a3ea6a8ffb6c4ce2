//! The servers of the scenario: the nodes that may belong to the chain and, unless the views are
//! stored in a Raft group (`views_group`), one view server that stores them.
//!
//! The view server uses a single-server log in place of a Raft group. The chain relies on three
//! guarantees of that group: commits are permanent, only a leader completes read barriers, and a
//! new leader is notified before it does anything else. After a restart, the view server acts as a new
//! leader that is unaware of any leases granted earlier.

use std::collections::BTreeMap;

use bytes::Bytes;
use quorate_chain::{Config, DriverConfig, Durability};
use quorate_contracts::{
    EntryId, GroupId, Input, LogIndex, NodeId, Output, Process, Proposal, Random, RequestId,
    Service, ServiceInput, ServiceOutput, StateMachine, Term, Time, When, WriteMark,
};
use quorate_sim::DiskOptions;
use quorate_views::{LeaseTerms, View, ViewServer, ViewServerInput, ViewUpdate, Views};

use super::machine::Backup;
use super::node::{Command, Node};
use super::workload::{MessageOf, ReplyOf, RequestOf, Workload};

pub(super) const VIEW_SERVER: NodeId = NodeId(1);
/// The names of the chains. Most runs have only the first, whose number is [`MAIN`].
pub(super) const CHAINS: [&str; 2] = ["chain", "neighbour"];
pub(super) const MAIN: usize = 0;

/// Where the views are stored.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(super) enum ViewStore {
    /// On the server [`VIEW_SERVER`], which hosts no chain replica.
    #[default]
    SingleServer,
    /// In a Raft group with a member on every node that is not a worker.
    RaftGroup,
}

/// A message between servers.
#[derive(Clone)]
pub(super) enum Message<M> {
    Views(quorate_views::Message),
    /// A message of the chain with this number.
    Chain(usize, M),
}

/// A request to a server.
pub(super) enum Request<R> {
    /// An input for the replica of the chain with this number.
    Replica(usize, Command<R>),
    /// The time of day, in milliseconds.
    WallClock(i64),
    /// An update from this host's member of the `views` group, for this node or for a worker.
    Update(NodeId, ViewUpdate),
}

/// A reply from a server.
pub(super) enum Reply<R> {
    Client(R),
    Backup(Backup),
    /// A request to this host's member of the `views` group.
    Views(ViewServerInput),
}

pub(super) enum Server<W: Workload> {
    Keeper(Box<Host>),
    Node(Box<Node<W>>),
}

/// The view server and its single-server log.
pub(super) struct Host {
    view_server: ViewServer,
    views: Views,
    mark: WriteMark,
    /// Proposals that are not yet durable.
    writing: BTreeMap<WriteMark, Proposal>,
    applied: LogIndex,
    started: bool,
}

pub(super) type Outputs<W> = Vec<Output<Server<W>>>;

/// Configuration that stays fixed across restarts.
#[derive(Clone, Copy)]
pub(super) struct Setting {
    /// The chains' names, by their numbers.
    pub(super) names: &'static [&'static str],
    pub(super) terms: LeaseTerms,
    /// The template for a node's configuration. `node` and `incarnation` are set at startup.
    pub(super) config: Config,
    pub(super) durability: Durability,
    pub(super) reports_intact: bool,
    pub(super) nodes: u64,
    /// How many of the nodes are workers. They have the highest ids.
    pub(super) workers: u64,
    pub(super) view_store: ViewStore,
}

impl Setting {
    /// The number of servers, including the view server if there is one.
    pub(super) fn server_count(&self) -> u64 {
        self.nodes + u64::from(self.view_store == ViewStore::SingleServer)
    }

    pub(super) fn servers(&self) -> impl Iterator<Item = NodeId> + use<> {
        (1..=self.server_count()).map(NodeId)
    }

    /// The servers that host a chain replica.
    pub(super) fn members(&self) -> impl Iterator<Item = NodeId> + use<> {
        let setting = *self;
        self.servers().filter(move |id| !setting.is_view_server(*id))
    }

    /// The members of the `views` group, if the run has one.
    pub(super) fn voters(&self) -> impl Iterator<Item = NodeId> + use<> {
        (1..=self.nodes - self.workers).map(NodeId)
    }

    pub(super) fn is_worker(&self, id: NodeId) -> bool {
        id.0 > self.server_count() - self.workers
    }

    pub(super) fn any_member(&self, random: &mut Random) -> NodeId {
        let first = 1 + self.server_count() - self.nodes;
        NodeId(first + random.below(self.nodes))
    }

    pub(super) fn is_view_server(&self, id: NodeId) -> bool {
        self.view_store == ViewStore::SingleServer && id == VIEW_SERVER
    }

    pub(super) fn driver(&self, node: NodeId, chain: usize) -> DriverConfig {
        DriverConfig {
            name: self.names[chain],
            group: GroupId(100 + chain as u64),
            replica: Config { node, ..self.config },
            durability: self.durability,
            storage: DiskOptions::default().storage,
            terms: self.terms,
        }
    }
}

impl<W: Workload> Process for Server<W> {
    type Message = Message<MessageOf<W>>;
    type Request = Request<RequestOf<W>>;
    type Reply = Reply<ReplyOf<W>>;
    /// A proposal in the view server's log.
    type Record = Bytes;

    fn deadline(&self) -> Option<(Time, &'static str)> {
        match self {
            Self::Keeper(host) => host.deadline(),
            Self::Node(node) => node.deadline(),
        }
    }

    fn step(&mut self, now: Time, input: Input<Self>, out: &mut Outputs<W>) {
        match self {
            Self::Keeper(host) => host.step(now, input, out),
            Self::Node(node) => node.step(now, input, out),
        }
    }
}

impl Host {
    /// Recovers the view server from its log. `generation` keeps its ids unique across restarts.
    pub(super) fn start(setting: &Setting, generation: u64, log: &[Bytes]) -> Self {
        let view_server = ViewServer::new(VIEW_SERVER, setting.terms, RequestId(generation << 32));
        let mut host = Self {
            view_server,
            views: Views::default(),
            mark: WriteMark(log.len() as u64),
            writing: BTreeMap::new(),
            applied: LogIndex::ZERO,
            started: false,
        };
        for data in log {
            let proposal = Proposal::from_data(data.clone()).expect("it was one");
            host.applied = host.applied.next();
            _ = host.views.apply(host.applied, proposal.command(), &mut Vec::new());
        }
        host
    }

    fn deadline(&self) -> Option<(Time, &'static str)> {
        if self.started { self.view_server.deadline() } else { Some((Time::ZERO, "it leads")) }
    }

    fn step<W: Workload>(&mut self, now: Time, input: Input<Server<W>>, out: &mut Outputs<W>) {
        if !self.started {
            self.started = true;
            let leader = Some(VIEW_SERVER);
            let term = Term(self.mark.0 + 1);
            self.serve(now, ServiceInput::Leader { leader, term }, out);
        }
        match input {
            Input::Wake => self.serve(now, ServiceInput::Wake, out),
            Input::Received { from, message: Message::Views(message) } => {
                self.serve(now, ServiceInput::Received { from, message }, out);
            }
            Input::Persisted { mark } => self.persisted(now, mark, out),
            _ => {}
        }
    }

    fn persisted<W: Workload>(&mut self, now: Time, mark: WriteMark, out: &mut Outputs<W>) {
        while let Some(written) = self.writing.first_entry().filter(|entry| *entry.key() <= mark) {
            let proposal = written.remove();
            self.applied = self.applied.next();
            let outcome = self.views.apply(self.applied, proposal.command(), &mut Vec::new());
            let at = EntryId::new(self.applied, Term(1));
            let id = Some(proposal.id());
            self.serve(now, ServiceInput::Applied { at, id, outcome, events: &[] }, out);
        }
    }

    fn serve<W: Workload>(
        &mut self,
        now: Time,
        input: ServiceInput<'_, ViewServer>,
        out: &mut Outputs<W>,
    ) {
        let mut wanted = Vec::new();
        self.view_server.step(now, input, &self.views, &mut wanted);
        for output in wanted {
            match output {
                ServiceOutput::Propose(proposal) => {
                    self.mark = self.mark.next();
                    let record = proposal.clone().into_data();
                    out.push(Output::Persist { mark: self.mark, record });
                    self.writing.insert(self.mark, proposal);
                }
                ServiceOutput::ReadBarrier { id } => {
                    self.serve(now, ServiceInput::ReadReady { id }, out);
                }
                ServiceOutput::Send { to, message } => {
                    let message = Message::Views(message);
                    out.push(Output::Send { when: When::Now, to, message });
                }
                ServiceOutput::Reply(_) => {}
            }
        }
    }
}

impl Host {
    /// The chain's committed view, which the nodes may not know yet.
    pub(super) fn view(&self) -> Option<&View> {
        self.views().get(CHAINS[MAIN])
    }

    /// The same for all chains.
    pub(super) fn views(&self) -> &BTreeMap<String, View> {
        self.views.all()
    }
}
