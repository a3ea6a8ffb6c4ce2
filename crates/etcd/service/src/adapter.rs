//! The front end of the key/value group. It passes requests to `quorate_etcd` and routes the
//! replies back to the client connections.

use std::collections::{BTreeMap, BTreeSet};
use std::future::ready;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Instant;

use quorate_contracts::{GroupId, Histogram, StateMachine, load};
use quorate_etcd::messages::etcdserverpb::AlarmType;
use quorate_etcd::server::{CallId, ClientReply, ClientRequest, Context, Rights, Server, StreamId};
use quorate_etcd::store::Store;
use quorate_etcd::{Held, Refusal};
use quorate_node::ClientAdapter;
use quorate_raft::{Outage, Replica};
use quorate_runtime::catalog::query::{Clients, LISTED_MAX, ListClients, PendingQuery, Query};
use quorate_runtime::cluster::users::Refusals;
use quorate_runtime::groups::{GroupQueue, GroupWaker, Inspect};
use quorate_runtime::status::{ClientsStatus, GroupStatus, NodeStatus};
use quorate_runtime::threads::event_loop::RequestQueue;
use quorate_runtime::threads::{Remote, ask_all};
use rustc_hash::FxHashMap;
use tokio::sync::{Notify, oneshot};

use super::api::Control;
use super::budget::Meters;
use super::connections::CallerView;
use super::jwt::Signed;
use super::listening::Handlers;
use super::message::{Caller, GroupMessage, Listener, NodeMessage, Packed, StreamResponse};
use super::status::Status;
use super::users::note_refusal;
use super::{dashboard, outage, passwords};

/// The node's handles and settings that the adapter uses.
pub(super) struct Parts {
    pub(super) group_waker: GroupWaker,
    pub(super) from_node: GroupQueue<NodeMessage>,
    /// The JWT verifier, if one is configured.
    pub(super) signed: Option<Signed>,
    pub(super) control: Remote<Control>,
    pub(super) connections: Arc<AtomicUsize>,
    pub(super) meters: Meters,
    pub(super) refusals: Refusals,
}

/// The front end of the key/value group.
pub(super) struct EtcdAdapter {
    parts: Parts,
    queue: RequestQueue<GroupMessage>,
    /// Notified when the node can accept clients.
    serving: Rc<Notify>,
    is_open: bool,
    /// Pending calls with their arrival times.
    calls: FxHashMap<CallId, (Instant, Caller)>,
    /// The import and restore steps that have not been answered yet.
    loads: BTreeMap<CallId, oneshot::Sender<load::Reply>>,
    next_call: CallId,
    /// Call latencies.
    answers: Histogram,
    streams: BTreeMap<StreamId, Listener>,
    /// Stream responses that are waiting to be delivered. Raft messages are sent first, because a
    /// single write can fan out to thousands of streams.
    stream_response: Vec<(StreamId, StreamResponse)>,
    /// Set during graceful shutdown, when new calls are refused.
    draining: bool,
    /// Why the replica is not serving, if it is not. Calls and streams are refused during an outage.
    outage: Option<Outage>,
    /// Streams that were refused but are still open. The service was never told about them.
    refused_streams: BTreeSet<StreamId>,
    /// The caller's rights for each watch stream that a cluster user has opened.
    watchers: BTreeMap<StreamId, Arc<Rights>>,
}

impl EtcdAdapter {
    /// Creates the adapter and starts the request handlers. This must be called on the group's thread.
    pub(crate) fn start(parts: Parts, handlers: Handlers) -> Self {
        let queue = parts.group_waker.local_queue();
        let serving = Rc::<Notify>::default();
        handlers.listen(&queue, serving.clone());
        Self {
            parts,
            queue,
            serving,
            is_open: false,
            calls: FxHashMap::default(),
            loads: BTreeMap::new(),
            next_call: CallId(1),
            answers: Histogram::default(),
            streams: BTreeMap::new(),
            stream_response: Vec::new(),
            draining: false,
            outage: None,
            refused_streams: BTreeSet::new(),
            watchers: BTreeMap::new(),
        }
    }

    /// Starts accepting connections once the node can serve them. Also starts if the replica is stuck at a
    /// log entry, so that clients get an error that explains the outage.
    fn accept_if_ready(&self) {
        if self.is_open || self.outage.is_some_and(|outage| outage.entry().is_some()) {
            self.serving.notify_one();
        }
    }

    /// Records where to send the reply, and returns the request that must be passed to the service.
    fn admit(&mut self, now: Instant, group_message: GroupMessage) -> Option<ClientRequest> {
        match group_message {
            GroupMessage::Call { caller, .. } if self.draining || self.outage.is_some() => {
                let refusal = self.outage.map_or(Refusal::Stopped, outage::refusal);
                caller.answer(Err(refusal), Held::default());
                None
            }
            GroupMessage::Call { mut context, request, caller } => {
                self.recognize(&mut context);
                if let Some(rights) = &context.rights {
                    note_refusal(&self.parts.refusals, rights, rights.ungranted(&request));
                }
                let call = self.next_call;
                self.next_call = CallId(call.0 + 1);
                self.calls.insert(call, (now, caller));
                Some(ClientRequest::Call { call, context, request })
            }
            GroupMessage::Opened { stream, watcher, listener } => {
                self.streams.insert(stream, listener);
                if let Some(refusal) = self.outage.map(outage::refusal) {
                    self.reply(ClientReply::End { stream, refusal });
                    self.refused_streams.insert(stream);
                    return None;
                }
                let mut context = watcher?;
                self.recognize(&mut context);
                self.watchers.extend(context.rights.clone().map(|rights| (stream, rights)));
                Some(ClientRequest::WatchOpened { stream, context })
            }
            GroupMessage::Asked(mut request) => {
                match &mut request {
                    ClientRequest::StreamClosed { stream } => {
                        self.streams.remove(stream);
                        self.watchers.remove(stream);
                        if self.refused_streams.remove(stream) {
                            return None;
                        }
                    }
                    ClientRequest::Watch { stream, request } => {
                        if let Some(rights) = self.watchers.get(stream) {
                            note_refusal(
                                &self.parts.refusals,
                                rights,
                                rights.ungranted_watch(request),
                            );
                        }
                    }
                    ClientRequest::KeepAlive { context, .. } => self.recognize(context),
                    _ => {}
                }
                Some(request)
            }
        }
    }

    fn recognize(&mut self, context: &mut Context) {
        if let Some(signed) = &mut self.parts.signed {
            signed.recognize(context);
        }
    }

    fn connections(&self) -> usize {
        self.parts.connections.load(Ordering::Relaxed)
    }

    /// Collects the client lists from all threads, and lets the group describe them.
    fn collect_clients(&self, caller: oneshot::Sender<Clients>) {
        drop(self.parts.control.ask(move |control| async move {
            let threads: Vec<_> =
                ask_all(&control.apis, |api| ready(api.connected.view(LISTED_MAX))).await;
            let clients: Vec<CallerView> = threads.into_iter().flatten().take(LISTED_MAX).collect();
            let described = control.inbox.query(GroupId::KEY_VALUE, DescribeClients(clients)).await;
            _ = described.map(|clients| caller.send(clients));
        }));
    }
}

/// A query that converts these clients to rows for the dashboard. It runs on the group, because only the
/// group can map tokens to users.
struct DescribeClients(Vec<CallerView>);

impl Query for DescribeClients {
    type Answer = Clients;
}

impl ClientAdapter<Server> for EtcdAdapter {
    fn observe(&self, replica: &Replica<Server>) {
        self.parts.meters.demand.observe(replica, || {
            let store = replica.machine();
            let limits = replica.service().limits();
            // By default, the quota equals the memory limit. The demand must then include the history,
            // although the history is on disk.
            let history = (limits.quota_bytes == limits.data_memory_bytes).then(|| store.bytes());
            let is_used = store.revision().0 > 1 || store.leases().len() > 0;
            is_used.then(|| store.memory_bytes().max(history.unwrap_or(0)))
        });
    }

    fn requests(&mut self, requests: &mut Vec<ClientRequest>) {
        let now = Instant::now();
        let mut arrivals = self.queue.take();
        let from_node = self.parts.from_node.take().into_iter();
        requests.extend(from_node.filter_map(|message| self.admit(now, message.into())));
        requests
            .extend(arrivals.drain(..).filter_map(|group_message| self.admit(now, group_message)));
        self.queue.give_back(arrivals);
    }

    fn reply(&mut self, reply: ClientReply) {
        match reply {
            ClientReply::Answer { call, result, held } => {
                if let Some((asked, caller)) = self.calls.remove(&call) {
                    caller.answer(result, held);
                    self.answers.add(asked.elapsed());
                }
            }
            ClientReply::Loaded { call, reply } => {
                _ = self.loads.remove(&call).zip(reply).map(|(caller, reply)| caller.send(*reply));
            }
            ClientReply::Watch { stream, response, bytes, held } => {
                self.stream_response.push((stream, StreamResponse::Watch(response, bytes, held)));
            }
            ClientReply::KeepAlive { stream, response } => {
                self.stream_response.push((stream, StreamResponse::KeepAlive(response)));
            }
            ClientReply::End { stream, refusal } => {
                self.stream_response.push((stream, StreamResponse::End(refusal)))
            }
            ClientReply::CheckPassword { call, password, hash, caller } => {
                let signer = self.parts.signed.as_ref().map(Signed::signer);
                passwords::check(self.queue.clone(), call, password, hash, caller, signer);
            }
            ClientReply::HashPassword { call, password } => {
                passwords::hash(self.queue.clone(), call, password);
            }
        }
    }

    fn flush(&mut self) {
        let mut packed = Packed::default();
        for (stream, stream_response) in self.stream_response.drain(..) {
            if let Some(listener) = self.streams.get(&stream) {
                listener.send(stream_response, &mut packed);
            }
        }
    }

    fn open(&mut self) {
        self.is_open = true;
        self.accept_if_ready();
    }

    fn set_outage(&mut self, outage: Option<Outage>) {
        outage::set(outage);
        if std::mem::replace(&mut self.outage, outage).is_none() {
            let end = |stream: &StreamId| (*stream, StreamResponse::End(Refusal::Stopped));
            self.stream_response.extend(self.streams.keys().map(end));
            self.loads.clear();
            for (_, (_, caller)) in self.calls.drain() {
                caller.answer(Err(Refusal::Stopped), Held::default());
            }
        }
        self.accept_if_ready();
    }

    /// Drops the requests of calls and streams during an outage, because [`Self::set_outage`] has already
    /// ended them. Other requests are passed on.
    fn reject_during_outage(&mut self, request: ClientRequest, _: Outage) -> Option<ClientRequest> {
        use ClientRequest::{Call, KeepAlive, Load, Watch, WatchOpened};
        let is_ended = matches!(
            request,
            Call { .. } | WatchOpened { .. } | Watch { .. } | KeepAlive { .. } | Load { .. }
        );
        (!is_ended).then_some(request)
    }

    fn drain(&mut self, _: &Replica<Server>) {
        self.draining = true;
    }

    fn is_busy(&self, _: &Replica<Server>) -> bool {
        !self.calls.is_empty()
    }
}

/// Describes the alarm that blocks writes, if there is one.
fn why_writes_fail(store: &Store, service: &Server) -> Option<String> {
    let is_raised = |kind| store.alarms().any(|(_, alarm)| alarm == kind);
    if is_raised(AlarmType::Corrupt) {
        return Some("the alarm CORRUPT is raised".into());
    }
    let key = if service.is_limited_by_memory(store) { "data_memory_bytes" } else { "quota_bytes" };
    is_raised(AlarmType::Nospace).then(|| {
        format!(
            "the store has reached `{key}` of `[etcd]` (alarm NOSPACE). Delete keys and compact, or \
             raise the limit; then run `quorate kv alarm disarm`"
        )
    })
}

impl Inspect<Server> for EtcdAdapter {
    fn report(&self, replica: &Replica<Server>, status: &mut NodeStatus) {
        let store = replica.machine();
        let service = replica.service();
        self.parts.meters.update(store, service);
        status.services.set(Status {
            clients: ClientsStatus {
                serving: self.is_open && self.outage.is_none(),
                connections: self.connections(),
                watches: service.watches(),
                outstanding: self.calls.len(),
                answers_us: self.answers.counts().collect(),
                answers_sum_us: self.answers.sum_us(),
            },
            revision: store.revision().0,
            compacted: store.compacted().0,
            keys: store.keys(),
            bytes: store.bytes(),
            quota_bytes: service.limits().quota_bytes,
            writes_refused: why_writes_fail(store, service),
            leases: store.leases().len(),
            answered: self.answers.count(),
            proposals_failed: service.proposals_failed(),
            alarms: store.alarms().map(|(member, alarm)| (member, alarm as i32)).collect(),
            importing: store.fence().map(str::to_owned),
            prefixes: Status::largest_prefixes(store),
            digest: format!("{:016x}", store.digest()),
        });
        status.groups.push(GroupStatus::new("kv", &replica.status()));
    }

    fn query(&mut self, replica: &Replica<Server>, mut pending: PendingQuery) {
        if self.outage.is_some() {
            return;
        }
        let store = replica.machine();
        let service = replica.service();
        if let Some((_, caller)) = pending.take::<ListClients>() {
            return self.collect_clients(caller);
        }
        if let Some((step, caller)) = pending.take::<load::Step>() {
            let call = self.next_call;
            self.next_call = CallId(call.0 + 1);
            self.loads.insert(call, caller);
            let request = ClientRequest::Load { call, step: Box::new(step) };
            return self.parts.from_node.push(GroupMessage::Asked(request));
        }
        pending.answer(|read: load::Read| Some(store.page(&read)));
        pending.answer(|DescribeClients(mut clients)| {
            clients.iter_mut().for_each(|client| self.recognize(&mut client.context));
            Some(dashboard::clients(&clients, self.connections(), service))
        });
        dashboard::answer(pending, store, service);
    }
}
