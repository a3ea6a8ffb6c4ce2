//! Drives the production [`LockCall`]s on the simulated servers, as the service's tasks do.

use std::collections::{BTreeMap, VecDeque};

use quorate_contracts::NodeId;
use quorate_etcd::Refusal;
use quorate_etcd::grpc::Status;
use quorate_etcd::locks::{Action, Input, LockCall, LockReply, LockRequest, Step};
use quorate_etcd::messages::v3electionpb::LeaderResponse;
use quorate_etcd::server::{
    CallId, ClientReply, ClientRequest, Context, Request, Server, StreamId,
};
use quorate_sim::{Cluster, Handle};

use crate::Failure;

/// Identifies a client's call.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) struct Ticket(u64);

/// The outcome of a call.
pub(super) enum Event {
    Reply(Result<LockReply, Status>),
    Observed(LeaderResponse),
    /// The server has dropped the call. If the outcome is in doubt, the call's key may still exist. That is
    /// the case if the server crashed, did not learn whether the key was written, or had no space to delete
    /// it.
    Ended {
        is_in_doubt: bool,
    },
    /// A plain request has been answered, with or without success.
    Answered(Result<(), Refusal>),
}

struct Task {
    /// The lock call, or `None` for a plain request.
    call: Option<LockCall>,
    node: NodeId,
    /// The server's process generation, which changes when it crashes.
    generation: u64,
    /// The id of the pending request, or of the open stream.
    awaited: u64,
    is_watching: bool,
    /// Whether the pending request may create a key.
    is_joining: bool,
    is_in_doubt: bool,
}

pub(super) struct Calls {
    pub(super) group: Handle<Server>,
    tasks: BTreeMap<Ticket, Task>,
    last_id: u64,
    /// The requests that are queued for each server. A paused server accepts none.
    queued: BTreeMap<NodeId, VecDeque<(u64, ClientRequest)>>,
    pub(super) events: Vec<(Ticket, Event)>,
}

impl Calls {
    pub(super) fn new(group: Handle<Server>) -> Self {
        Self {
            group,
            tasks: BTreeMap::new(),
            last_id: 0,
            queued: BTreeMap::new(),
            events: Vec::new(),
        }
    }

    pub(super) fn len(&self) -> usize {
        self.tasks.len()
    }

    pub(super) fn start(
        &mut self,
        cluster: &Cluster,
        node: NodeId,
        context: &Context,
        request: LockRequest,
    ) -> Ticket {
        let (call, action) = LockCall::start(context, request).expect("the request is valid");
        self.add(cluster, node, Some(call), action)
    }

    /// Submits a plain request.
    pub(super) fn ask(&mut self, cluster: &Cluster, node: NodeId, request: Request) -> Ticket {
        self.add(cluster, node, None, Action::Call(Context::default(), Box::new(request)))
    }

    fn add(
        &mut self,
        cluster: &Cluster,
        node: NodeId,
        call: Option<LockCall>,
        action: Action,
    ) -> Ticket {
        self.last_id += 1;
        let ticket = Ticket(self.last_id);
        let task = Task {
            call,
            node,
            generation: cluster.generation(node),
            awaited: 0,
            is_watching: false,
            is_joining: false,
            is_in_doubt: false,
        };
        self.tasks.insert(ticket, task);
        self.perform(ticket, action);
        ticket
    }

    pub(super) fn cancel(&mut self, ticket: Ticket) {
        self.step(ticket, Input::Cancelled);
    }

    /// Passes on the servers' replies and the calls' requests.
    pub(super) fn exchange(&mut self, cluster: &mut Cluster) -> Result<(), Failure> {
        self.group.take_replies().into_iter().for_each(|(_, reply)| self.receive(reply));
        let is_current =
            |node, generation| cluster.is_up(node) && cluster.generation(node) == generation;
        let lost = self.tasks.extract_if(.., |_, task| !is_current(task.node, task.generation));
        self.events.extend(lost.map(|(ticket, _)| (ticket, Event::Ended { is_in_doubt: true })));
        for (node, queue) in &mut self.queued {
            while let Some((generation, request)) = queue.pop_front() {
                let is_lost = !cluster.is_up(*node) || cluster.generation(*node) != generation;
                if !is_lost && !cluster.request(&self.group, *node, request.clone())? {
                    queue.push_front((generation, request));
                    break;
                }
            }
        }
        Ok(())
    }

    fn receive(&mut self, reply: ClientReply) {
        let (id, input) = match reply {
            ClientReply::Answer { call, result, .. } => (call.0, Input::Answer(result)),
            ClientReply::End { stream, refusal } => (stream.0, Input::Watched(Err(refusal))),
            ClientReply::Watch { stream, response, bytes, .. } => {
                if let Some(task) = self.tasks.values().find(|task| task.awaited == stream.0) {
                    let sent = (task.generation, ClientRequest::WatchSent { stream, bytes });
                    self.queued.entry(task.node).or_default().push_back(sent);
                }
                (stream.0, Input::Watched(Ok(response)))
            }
            _ => return,
        };
        if let Some((ticket, _)) = self.tasks.iter().find(|(_, task)| task.awaited == id) {
            self.step(*ticket, input);
        }
    }

    fn step(&mut self, ticket: Ticket, input: Input) {
        let Some(task) = self.tasks.get_mut(&ticket) else { return };
        if let Input::Answer(Err(refusal)) = input {
            let lacks_room = matches!(refusal, Refusal::NoSpace | Refusal::TooManyRequests);
            task.is_in_doubt |= task.is_joining || lacks_room;
        }
        match (&mut task.call, input) {
            (Some(call), input) => {
                let Step { action, reply } = call.step(input);
                self.events.extend(reply.map(|reply| (ticket, Event::Reply(reply))));
                self.perform(ticket, action);
            }
            (None, Input::Answer(answer)) => {
                self.tasks.remove(&ticket);
                self.events.push((ticket, Event::Answered(answer.map(drop))));
            }
            (None, _) => {}
        }
    }

    fn perform(&mut self, ticket: Ticket, action: Action) {
        if matches!(action, Action::Wait) {
            return;
        }
        let Some(task) = self.tasks.get_mut(&ticket) else { return };
        let queue = self.queued.entry(task.node).or_default();
        let generation = task.generation;
        let mut submit = |request| queue.push_back((generation, request));
        if std::mem::take(&mut task.is_watching) {
            submit(ClientRequest::StreamClosed { stream: StreamId(task.awaited) });
        }
        self.last_id += 1;
        task.awaited = self.last_id;
        task.is_joining = matches!(&action, Action::Call(_, request) if may_create(request));
        match action {
            Action::Call(context, request) => {
                submit(ClientRequest::Call { call: CallId(task.awaited), context, request });
            }
            Action::Watch(context, request) => {
                let stream = StreamId(task.awaited);
                task.is_watching = true;
                submit(ClientRequest::WatchOpened { stream, context });
                submit(ClientRequest::Watch { stream, request });
            }
            Action::Send(message) => {
                self.events.push((ticket, Event::Observed(message)));
                self.step(ticket, Input::Sent);
            }
            Action::Wait => {}
            Action::End => {
                self.events.push((ticket, Event::Ended { is_in_doubt: task.is_in_doubt }));
                self.tasks.remove(&ticket);
            }
        }
    }
}

fn may_create(request: &Request) -> bool {
    use quorate_etcd::messages::etcdserverpb::request_op::Request as Op;
    let Request::Txn(txn) = request else { return false };
    txn.success.iter().any(|op| matches!(op.request, Some(Op::RequestPut(_))))
}
