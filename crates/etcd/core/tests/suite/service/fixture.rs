//! A test fixture: a single-node cluster with a manual clock.

use std::sync::Arc;
use std::time::Duration;

use quorate_contracts::{
    EntryId, LogIndex, NodeId, Proposal, RequestId, Service, ServiceInput, ServiceOutput,
    StateMachine, Term, Time,
};
use quorate_etcd::command::{Body, Command, Tag};
use quorate_etcd::messages::etcdserverpb as pb;
use quorate_etcd::messages::etcdserverpb::alarm_request::AlarmAction;
use quorate_etcd::messages::etcdserverpb::watch_request::RequestUnion;
use quorate_etcd::messages::mvccpb::Event;
use quorate_etcd::server::{
    CallId, ClientReply, ClientRequest, Context, Request, Response, Server, ServerConfig,
    ServerMessage, StreamId,
};
use quorate_etcd::store::{EagerArchive, Store};
use quorate_etcd::{ClientId, Refusal, Sequence};

use crate::support::{deletion, put, range};

pub(crate) const ME: NodeId = NodeId(1);

pub(crate) struct Fixture {
    pub(crate) server: Server,
    pub(crate) store: Store,
    pub(crate) now: Time,
    index: u64,
    calls: u64,
    /// If set, proposals are collected here instead of being applied.
    pub(crate) lost: Option<Vec<Proposal>>,
    /// Whether probes are collected in `lost` too. Otherwise, they are applied ahead of the proposals in
    /// it.
    pub(crate) loses_probes: bool,
    /// If set, barriers are collected here instead of completing immediately.
    pub(crate) barriers: Option<Vec<RequestId>>,
    pub(crate) replies: Vec<ClientReply>,
    /// The messages to other servers.
    pub(crate) sent_messages: Vec<ServerMessage>,
}

impl Fixture {
    pub(crate) fn new() -> Self {
        Self::with(|_| {})
    }

    pub(crate) fn with(configure: impl FnOnce(&mut ServerConfig)) -> Self {
        let mut config = ServerConfig::new(ME, RequestId(1 << 32));
        configure(&mut config);
        let mut fixture = Self {
            server: Server::new(config, 7),
            store: Store::with_archive(Arc::new(EagerArchive)),
            now: Time::from_millis(1_000),
            index: 0,
            calls: 0,
            lost: None,
            loses_probes: false,
            barriers: None,
            replies: Vec::new(),
            sent_messages: Vec::new(),
        };
        fixture.elect(Some(ME), 1);
        fixture
    }

    pub(crate) fn elect(&mut self, leader: Option<NodeId>, term: u64) {
        self.step(ServiceInput::Leader { leader, term: Term(term) });
    }

    pub(crate) fn step(&mut self, input: ServiceInput<'_, Server>) {
        let mut out = Vec::new();
        self.server.step(self.now, input, &self.store, &mut out);
        self.execute(out);
    }

    pub(crate) fn submit(&mut self, request: ClientRequest) {
        self.step(ServiceInput::Requested(request));
    }

    fn execute(&mut self, out: Vec<ServiceOutput<Server>>) {
        for output in out {
            match output {
                ServiceOutput::Propose(proposal) => match &mut self.lost {
                    Some(lost) if self.loses_probes || !is_probe(&proposal) => lost.push(proposal),
                    _ => self.commit(&proposal),
                },
                ServiceOutput::ReadBarrier { id } => match &mut self.barriers {
                    Some(barriers) => barriers.push(id),
                    None => self.step(ServiceInput::ReadReady { id }),
                },
                ServiceOutput::Send { to, message } if to == ME => {
                    self.step(ServiceInput::Received { from: ME, message });
                }
                ServiceOutput::Send { message, .. } => self.sent_messages.push(message),
                ServiceOutput::Reply(reply) => self.replies.push(reply),
            }
        }
    }

    /// Commits and applies a proposal.
    pub(crate) fn commit(&mut self, proposal: &Proposal) {
        self.index += 1;
        let at = EntryId::new(LogIndex(self.index), Term(1));
        let mut events = Vec::new();
        let outcome = self.store.apply(at.index, proposal.command(), &mut events);
        self.step(ServiceInput::Applied { at, id: Some(proposal.id()), outcome, events: &events });
    }

    /// Advances time, waking the server at each deadline.
    pub(crate) fn pass(&mut self, duration: Duration) {
        let end = self.now + duration;
        while let Some((at, _)) = self.server.deadline().filter(|(at, _)| *at <= end) {
            self.now = self.now.max(at);
            self.step(ServiceInput::Wake);
        }
        self.now = end;
    }

    /// Runs all work that is already due.
    pub(crate) fn run_until_idle(&mut self) {
        self.pass(Duration::ZERO);
    }

    pub(crate) fn ask(&mut self, context: Context, request: Request) -> CallId {
        self.calls += 1;
        let call = CallId(self.calls);
        self.submit(ClientRequest::Call { call, context, request: Box::new(request) });
        call
    }

    /// A call's result, if it has been answered.
    pub(crate) fn answer(&self, wanted: CallId) -> Option<Result<Response, Refusal>> {
        let mut answers = self.replies.iter().filter_map(|reply| match reply {
            ClientReply::Answer { call, result, .. } if *call == wanted => {
                Some(result.clone().map(|response| *response))
            }
            _ => None,
        });
        let answer = answers.next();
        assert_eq!(answers.next(), None, "a call is answered once");
        answer
    }

    pub(crate) fn call(&mut self, request: Request) -> Result<Response, Refusal> {
        self.call_with(Context::default(), request)
    }

    pub(crate) fn call_with(
        &mut self,
        context: Context,
        request: Request,
    ) -> Result<Response, Refusal> {
        let call = self.ask(context, request);
        self.answer(call).expect("it is answered at once")
    }

    /// Makes a call whose proposal does not reach the log.
    pub(crate) fn lose(&mut self, context: Context, request: Request) -> (CallId, Proposal) {
        self.lost = Some(Vec::new());
        let call = self.ask(context, request);
        (call, self.lost.take().expect("it was set").remove(0))
    }

    pub(crate) fn put(&mut self, key: &str, value: &str) -> i64 {
        match self.call(Request::Put(put(key, value))) {
            Ok(Response::Put(reply)) => reply.header.expect("a header").revision,
            other => panic!("{other:?}"),
        }
    }

    pub(crate) fn get(&mut self, key: &str) -> Option<String> {
        match self.call(Request::Range(range(key, ""))) {
            Ok(Response::Range(reply)) => {
                reply.kvs.first().map(|kv| String::from_utf8_lossy(&kv.value).into_owned())
            }
            other => panic!("{other:?}"),
        }
    }

    pub(crate) fn keep_alive(&mut self, stream: u64, context: Context, id: i64) {
        let request = pb::LeaseKeepAliveRequest { id };
        self.submit(ClientRequest::KeepAlive { stream: StreamId(stream), context, request });
    }

    /// Renews a lease, and returns the TTL in the reply.
    pub(crate) fn renew(&mut self, context: Context, id: i64) -> i64 {
        self.keep_alive(5, context, id);
        match self.replies.pop() {
            Some(ClientReply::KeepAlive { response, .. }) => response.ttl,
            other => panic!("{other:?}"),
        }
    }

    pub(crate) fn open_watches(&mut self, stream: u64, context: Context) {
        self.submit(ClientRequest::WatchOpened { stream: StreamId(stream), context });
    }

    pub(crate) fn watch(&mut self, stream: u64, create: pb::WatchCreateRequest) {
        self.ask_watch(stream, RequestUnion::CreateRequest(create));
    }

    pub(crate) fn ask_watch(&mut self, stream: u64, request: RequestUnion) {
        let request = pb::WatchRequest { request_union: Some(request) };
        self.submit(ClientRequest::Watch { stream: StreamId(stream), request });
        self.run_until_idle();
    }

    /// Returns a watch stream's responses and reports them as sent.
    pub(crate) fn take_responses(&mut self, wanted: u64) -> Vec<pb::WatchResponse> {
        let (responses, sent) = self.peek_responses(wanted);
        self.report_sent(wanted, sent);
        responses
    }

    pub(crate) fn report_sent(&mut self, stream: u64, bytes: usize) {
        self.submit(ClientRequest::WatchSent { stream: StreamId(stream), bytes });
    }

    /// Returns a watch stream's responses and their size, without reporting them as sent.
    pub(crate) fn peek_responses(&mut self, wanted: u64) -> (Vec<pb::WatchResponse>, usize) {
        let mut responses = Vec::new();
        let mut sent = 0;
        for reply in std::mem::take(&mut self.replies) {
            match reply {
                ClientReply::Watch { stream, response, bytes, .. }
                    if stream == StreamId(wanted) =>
                {
                    responses.push(*response);
                    sent += bytes;
                }
                other => self.replies.push(other),
            }
        }
        (responses, sent)
    }
}

fn is_probe(proposal: &Proposal) -> bool {
    Command::decode(proposal.command()).is_ok_and(|it| matches!(it.body, Body::Probe(_)))
}

pub(crate) fn delete(key: &str, end: &str) -> Request {
    Request::DeleteRange(deletion(key, end))
}

pub(crate) fn grant(id: i64, ttl: i64) -> Request {
    Request::LeaseGrant(pb::LeaseGrantRequest { id, ttl })
}

pub(crate) fn space_alarm(action: AlarmAction) -> Request {
    let alarm = pb::AlarmType::Nospace.into();
    Request::Alarm(pb::AlarmRequest { action: action.into(), member_id: ME.0, alarm })
}

/// Builds the context for a call with a sequence number. `first` is the sequence number of the
/// client's first unanswered call.
pub(crate) fn numbered(client: ClientId, sequence: u64, first: u64) -> Context {
    let tag = Tag { client, sequence: Sequence(sequence), unacknowledged: Sequence(first) };
    Context { tag: Some(tag), ..Default::default() }
}

pub(crate) fn prefix(key: &str) -> pb::WatchCreateRequest {
    let range_end = quorate_etcd::prefix_end(key.as_bytes()).into();
    pb::WatchCreateRequest { key: key.to_string().into(), range_end, ..Default::default() }
}

/// Formats an event, for example as `put a=1@2`.
pub(crate) fn show(event: &Event) -> String {
    let kv = event.kv.as_ref().expect("an event has a key");
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    let was =
        event.prev_kv.as_ref().map_or(String::new(), |kv| format!(" was {}", text(&kv.value)));
    match event.r#type {
        0 => format!("put {}={}@{}{was}", text(&kv.key), text(&kv.value), kv.mod_revision),
        _ => format!("delete {}@{}{was}", text(&kv.key), kv.mod_revision),
    }
}

/// Formats one line for each response, such as `0 created@1` or `0 put a=1@2, put b=2@2`.
pub(crate) fn lines(responses: &[pb::WatchResponse]) -> Vec<String> {
    responses.iter().map(line).collect()
}

fn line(response: &pb::WatchResponse) -> String {
    let revision = response.header.as_ref().map_or(0, |header| header.revision);
    let mut words = vec![response.watch_id.to_string()];
    let mut add_if = |is: bool, word: String| {
        if is {
            words.push(word)
        }
    };
    add_if(response.created, "created".to_string());
    add_if(response.canceled, "canceled".to_string());
    add_if(response.compact_revision != 0, format!("compacted {}", response.compact_revision));
    add_if(!response.cancel_reason.is_empty(), response.cancel_reason.clone());
    add_if(response.fragment, "to be continued".to_string());
    let events: Vec<String> = response.events.iter().map(show).collect();
    add_if(!events.is_empty(), events.join(", "));
    add_if(true, format!("at {revision}"));
    words.join(" ")
}
