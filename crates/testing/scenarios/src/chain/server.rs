//! The servers of the scenario: the nodes that may belong to the chain and, unless the views are
//! stored in a Raft group (`views_group`), one view server that stores them.
//!
//! The view server uses a single-server log in place of a Raft group. The chain relies on three
//! guarantees of that group: commits are permanent, only a leader completes read barriers, and a
//! new leader is notified before it does anything else. After a restart, the view server acts as a new
//! leader that is unaware of any leases granted earlier.

use std::collections::BTreeMap;
use std::convert::Infallible;

use quorate_chain::{Config, LeasedReplica, LeasedReply, LeasedRequest, Replica};
use quorate_contracts::{
    EntryId, Input, LogIndex, NodeId, Output, Process, Proposal, Random, Record, Recovered,
    RequestId, Service, ServiceInput, ServiceOutput, StateMachine, Term, Time, When, WriteMark,
};
use quorate_sim::DiskContent;
use quorate_views::{
    LeaseTerms, Message as ViewsMessage, Nonce, View, ViewServer, ViewServerRequest, ViewUpdate,
    Views,
};

use super::workload::{ReplyOf, RequestOf, Workload};

pub(super) const VIEW_SERVER: NodeId = NodeId(1);
pub(super) const CHAIN: &str = "chain";

/// Where the views are stored.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum ViewStore {
    /// On the server [`VIEW_SERVER`], which hosts no chain replica.
    SingleServer,
    /// In a Raft group with a member on every node.
    RaftGroup,
}

/// A message between servers.
#[derive(Clone)]
pub(super) enum Message {
    Views(quorate_views::Message),
    Chain(quorate_chain::Message<Infallible>),
}

/// A request to a server.
pub(super) enum Request<R> {
    Client(R),
    /// The time of day, in milliseconds.
    WallClock(i64),
    /// An operator wants this node to leave the chain.
    Remove(NodeId),
    /// An update from this host's member of the `views` group.
    News(ViewUpdate),
}

/// A reply from a server.
pub(super) enum Reply<R> {
    Client(R),
    /// A request to this host's member of the `views` group.
    Views(ViewServerRequest),
}

/// A durable record.
#[derive(Clone)]
pub(super) enum DurableRecord {
    Proposal(bytes::Bytes),
    Log(Record),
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

/// A node of the chain.
pub(super) struct Node<W: Workload> {
    leased: LeasedReplica<W::Service>,
    view_store: ViewStore,
    out: Vec<Output<LeasedReplica<W::Service>>>,
}

type Outputs<W> = Vec<Output<Server<W>>>;

/// Configuration that stays fixed across restarts.
#[derive(Clone, Copy)]
pub(super) struct Setting {
    pub(super) terms: LeaseTerms,
    /// The template for a node's configuration. `node` and `generation` are set at startup.
    pub(super) config: Config,
    pub(super) nodes: u64,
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

    pub(super) fn any_member(&self, random: &mut Random) -> NodeId {
        let first = 1 + self.server_count() - self.nodes;
        NodeId(first + random.below(self.nodes))
    }

    pub(super) fn is_view_server(&self, id: NodeId) -> bool {
        self.view_store == ViewStore::SingleServer && id == VIEW_SERVER
    }

    /// Builds a server from its disk content. `generation` keeps its ids unique across restarts.
    pub(super) fn start<W: Workload>(
        &self,
        id: NodeId,
        generation: u64,
        disk: &DiskContent<DurableRecord>,
    ) -> Server<W> {
        if self.is_view_server(id) {
            return Server::Keeper(Box::new(Host::start(self, generation, disk)));
        }
        let config = Config { node: id, incarnation: disk.incarnation, ..self.config };
        let replica = Replica::new(
            config,
            recovered(disk),
            Default::default(),
            W::service(&config, generation),
        );
        let leased = LeasedReplica::new(CHAIN, replica, self.terms, Nonce(generation << 32));
        Server::Node(Box::new(Node { leased, view_store: self.view_store, out: Vec::new() }))
    }
}

/// Recovers the log and the snapshot from a disk.
fn recovered(disk: &DiskContent<DurableRecord>) -> Recovered {
    let (mut base, mut tail) = (EntryId::ZERO, Vec::new());
    for kept in &disk.records {
        let DurableRecord::Log(record) = kept else { continue };
        base = record.base.unwrap_or(base);
        let cut = record.truncate_from.unwrap_or(LogIndex(u64::MAX));
        tail.extend(record.entries.iter().cloned());
        tail.retain(|entry: &quorate_contracts::Entry| {
            entry.id.index > base.index && entry.id.index < cut
        });
    }
    let snapshot = disk.snapshot.as_ref().map(|(meta, bytes)| (meta.clone(), bytes.len() as u64));
    let last = tail.last().map_or(base, |entry| entry.id);
    Recovered { mark: disk.mark, snapshot, base, last, tail, ..Recovered::default() }
}

impl<W: Workload> Process for Server<W> {
    type Message = Message;
    type Request = Request<RequestOf<W>>;
    type Reply = Reply<ReplyOf<W>>;
    type Record = DurableRecord;

    fn deadline(&self) -> Option<(Time, &'static str)> {
        match self {
            Self::Keeper(host) => host.deadline(),
            Self::Node(node) => node.leased.deadline(),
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
    fn start(setting: &Setting, generation: u64, disk: &DiskContent<DurableRecord>) -> Self {
        let view_server = ViewServer::new(VIEW_SERVER, setting.terms, RequestId(generation << 32));
        let mut host = Self {
            view_server,
            views: Views::default(),
            mark: disk.mark,
            writing: BTreeMap::new(),
            applied: LogIndex::ZERO,
            started: false,
        };
        for kept in &disk.records {
            let DurableRecord::Proposal(data) = kept else { continue };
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
            let (leader, term) = (Some(VIEW_SERVER), Term(self.mark.0 + 1));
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
            let (at, id) = (EntryId::new(self.applied, Term(1)), Some(proposal.id()));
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
                    let record = DurableRecord::Proposal(proposal.clone().into_data());
                    out.push(Output::Persist { mark: self.mark, record });
                    self.writing.insert(self.mark, proposal);
                }
                ServiceOutput::ReadBarrier { id } => {
                    self.serve(now, ServiceInput::ReadReady { id }, out);
                }
                ServiceOutput::Tell { to, message } => {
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
        self.views.all().get(CHAIN)
    }
}

impl<W: Workload> Node<W> {
    pub(super) fn replica(&self) -> &Replica<W::Service> {
        self.leased.replica()
    }

    fn step(&mut self, now: Time, input: Input<Server<W>>, out: &mut Outputs<W>) {
        let input = match input {
            Input::Wake => Input::Wake,
            Input::Received { message: Message::Views(ViewsMessage::News(news)), .. }
            | Input::Requested(Request::News(news)) => Input::Requested(LeasedRequest::News(news)),
            Input::Received { from, message: Message::Chain(message) } => {
                Input::Received { from, message }
            }
            Input::Requested(Request::WallClock(unix_ms)) => Input::WallClock { unix_ms },
            Input::Requested(Request::Client(request)) => {
                Input::Requested(LeasedRequest::Client(request))
            }
            Input::Requested(Request::Remove(node)) => {
                Input::Requested(LeasedRequest::Remove(node))
            }
            Input::Persisted { mark } => Input::Persisted { mark },
            Input::Snapshot(news) => Input::Snapshot(news),
            Input::Room(room) => Input::Room(room),
            _ => return,
        };
        self.leased.step(now, input, &mut self.out);
        out.extend(self.out.drain(..).map(|output| match output {
            Output::Persist { mark, record } => {
                Output::Persist { mark, record: DurableRecord::Log(record) }
            }
            Output::Send { when, to, message } => {
                Output::Send { when, to, message: Message::Chain(message) }
            }
            Output::ReadLog { from, to, bytes_max } => Output::ReadLog { from, to, bytes_max },
            Output::Snapshot(work) => Output::Snapshot(work),
            Output::Reply { when, reply: LeasedReply::Client(reply) } => {
                Output::Reply { when, reply: Reply::Client(reply) }
            }
            Output::Reply { when, reply: LeasedReply::Views(message) } => match self.view_store {
                ViewStore::SingleServer => {
                    Output::Send { when, to: VIEW_SERVER, message: Message::Views(message) }
                }
                ViewStore::RaftGroup => {
                    Output::Reply { when, reply: Reply::Views(view_server_request(message)) }
                }
            },
        }));
    }
}

fn view_server_request(message: ViewsMessage) -> ViewServerRequest {
    match message {
        ViewsMessage::Ask(ask) => ViewServerRequest::Ask(ask),
        ViewsMessage::Change(change) => ViewServerRequest::Change(change),
        ViewsMessage::News(_) => unreachable!("only a keeper sends updates"),
    }
}
