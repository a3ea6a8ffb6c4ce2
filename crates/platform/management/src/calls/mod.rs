//! Remote procedure calls (`rpc`) between nodes. The calls use the existing connections, and the
//! event loop routes them by a reserved group id.
//!
//! These calls are used for operations that do not go through the log, such as fetching a member's
//! status or dashboard data and transferring leadership.

pub(crate) mod access;
mod backups;
mod client;
mod everyone;
mod expiries;
mod history;
mod reporter;
mod sessions;
pub(crate) mod users;
mod workers;

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use quorate_contracts::{GroupId, Malformed, NodeId, Time, WireFormat, wire_format};
use quorate_manager::calls::{Call, RoleRequest};
use quorate_node::Event;
use quorate_node::rpc::{
    CallAction, CallId, Callee, Caller, CallerId, Failure, Incarnation, Message, Outcome, Repeat,
    Ticket,
};
use quorate_raft::TransferOutcome;
use quorate_runtime::catalog::query::Watched;
use quorate_runtime::cluster::users::AuditSearch;
use quorate_runtime::groups::{AdminCommand, Administered, Inbox, Incoming, Shared};
use quorate_runtime::members::{Link, LinkEvent, Links};
use quorate_runtime::status::NodeStatus;
use quorate_runtime::threads::event_loop::RequestQueue;
use quorate_runtime::threads::tasks::{LocalFuture, spawn_local};
use serde::Serialize;
use tokio::sync::oneshot;

pub use backups::schedule_status;
pub use client::{BACKUP_FINISHED, ClusterStatus, MemberClient, MemberListed};
pub use everyone::{AuditPage, ClusterHistory};
pub use history::{POINTS_MAX, Range};
pub use reporter::{ClusterUpdates, Cursor, Reporter, Update};
pub use workers::WorkerListed;

/// The group id reserved for calls.
pub(crate) const CALLS: GroupId = GroupId(u64::MAX);

/// A request from one member to another.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum MemberRequest {
    /// Returns [`NodeStatus`] as JSON.
    Status,
    /// Transfers a group's leadership.
    Lead { group: GroupId, to: NodeId },
    /// Returns new dashboard data as JSON.
    Updates(Cursor),
    /// Returns the connected clients as JSON.
    Clients,
    /// Returns an empty reply.
    Ping,
    /// Returns the clients that watch an item, as JSON.
    Watches(Watched),
    /// Returns the `host:port` that the receiver uses to connect to the given member.
    AddressOf(NodeId),
    /// Carries a manager's request about roles.
    Roles(Bytes),
    /// Asks a voter to pass a request to a node that the caller has no connection to.
    Relay(NodeId, Bytes),
    /// Carries a manager's request about records.
    Records(Bytes),
    /// Returns the requests of the named user that the receiver has recently denied, as JSON.
    Refusals(String),
    /// Asks a voter to prepare its services for a user. The payload is the user's record in JSON.
    Prepare(Bytes),
    /// Returns the credentials that the receiver's credential files hold for this name, as JSON.
    FileCredentials(String),
    /// Returns the newest lines of the audit log that match, as JSON.
    Audit { through_ms: u64, text: String },
    /// Returns the receiver's time series of metrics, as JSON.
    History(Range),
    /// Searches the access log. The search and the answer are JSON.
    Access(Bytes),
    /// Returns the load by user, as JSON.
    Usage,
    /// Asks a voter for a session. The request and the answer are JSON.
    Session(Bytes),
}

/// Answers the requests of another module.
pub(crate) type Handler = Rc<dyn Fn(Bytes) -> LocalFuture<'static, Outcome>>;

/// The modules that answer requests.
#[derive(Clone)]
pub(crate) struct Handlers {
    pub(crate) manager: Rc<dyn Fn(Call) -> LocalFuture<'static, Option<Bytes>>>,
    pub(crate) prepare: Handler,
}

/// The result of a call.
pub(crate) type CallResult = Result<Bytes, Failure>;

/// An input from another task in this process.
pub(crate) enum CallInput {
    /// Starts a call to a member.
    MemberRequest {
        to: NodeId,
        ask: MemberRequest,
        timeout: Duration,
        answer: oneshot::Sender<CallResult>,
    },
    /// A message has arrived on a link between a worker and a voter.
    Received(NodeId, Bytes),
    /// An incoming call has finished.
    Finished { ticket: Ticket, outcome: Outcome },
}

wire_format!(enum MemberRequest {
    1 => Status,
    2 => Lead { group, to },
    3 => Updates(cursor),
    4 => Clients,
    5 => Ping,
    6 => Watches(watched),
    7 => AddressOf(member),
    16 => Roles(request),
    20 => Relay(to, request),
    21 => Records(request),
    30 => Refusals(user),
    31 => Prepare(user),
    32 => FileCredentials(user),
    50 => Audit { through_ms, text },
    51 => History(range),
    52 => Access(search),
    53 => Usage,
    54 => Session(request),
});
wire_format!(struct Cursor { incarnation, through_ms });

impl MemberRequest {
    /// Returns the retry policy. Only idempotent requests are retried. A leadership transfer is not
    /// idempotent, because the old leader may have been elected again before the retry arrives.
    fn repeat(&self) -> Repeat {
        match self {
            Self::Lead { .. } | Self::Relay(..) | Self::Roles(_) | Self::Records(_) => {
                Repeat::AtMostOnce
            }
            _ => Repeat::Idempotent,
        }
    }

    /// Executes the request.
    pub(crate) async fn run(self, reporter: &Reporter) -> Outcome {
        let inbox = &reporter.client().inbox;
        match self {
            Self::Status => in_json(reporter.status().await),
            Self::Lead { group, to } => match lead(inbox, group, to).await {
                Ok(text) => Outcome::Done(text.into()),
                Err(text) => Outcome::Failed(text),
            },
            Self::Updates(seen) => in_json(reporter.dashboard_update(seen).await),
            Self::Clients => in_json(reporter.clients().await),
            Self::Relay(to, request) => match Self::from_bytes(&request) {
                Ok(request) => reporter.client().pass_on(to, request).await,
                Err(error) => Outcome::Failed(error.to_string()),
            },
            Self::Refusals(user) => in_json(Some(reporter.client().users.refusals().of(&user))),
            Self::FileCredentials(user) => {
                in_json(Some(reporter.client().users.file_credentials(&user)))
            }
            Self::Audit { through_ms, text } => {
                match reporter.client().users.audit().search(AuditSearch { through_ms, text }).await
                {
                    Ok(lines) => in_json(Some(lines)),
                    Err(error) => Outcome::Failed(error.to_string()),
                }
            }
            Self::Access(search) => {
                let found = async {
                    reporter.client().search_own_access(serde_json::from_slice(&search)?).await
                };
                found
                    .await
                    .map_or_else(|error| Outcome::Failed(error.to_string()), |it| in_json(Some(it)))
            }
            Self::Session(request) => match serde_json::from_slice(&request) {
                Ok(request) => in_json(Some(reporter.client().issue_session(request).await)),
                Err(error) => Outcome::Failed(error.to_string()),
            },
            Self::Usage => in_json(reporter.client().own_usage().await),
            Self::History(range) => in_json(reporter.history(range).await),
            Self::Roles(_) | Self::Records(_) | Self::AddressOf(_) | Self::Prepare(_) => {
                Outcome::Failed("only another node can ask this".into())
            }
            Self::Ping => Outcome::Done(Bytes::new()),
            Self::Watches(watched) => in_json(reporter.watches(watched).await),
        }
    }
}

fn in_json(answer: Option<impl Serialize>) -> Outcome {
    match answer {
        Some(answer) => Outcome::Done(serde_json::to_vec(&answer).unwrap_or_default().into()),
        None => Outcome::Failed("the node is stopping".to_string()),
    }
}

/// Runs a call until the caller's timeout expires, then cancels it to free its resources (RPC-6).
async fn in_time(timeout_ms: u32, call: impl Future<Output = Outcome>) -> Outcome {
    let late =
        |_| Outcome::Failed("it did not finish in time, but may still take effect".to_string());
    let timeout = Duration::from_millis(timeout_ms.into());
    tokio::time::timeout(timeout, call).await.unwrap_or_else(late)
}

/// Transfers this node's leadership of a group, and returns a message that describes the outcome.
pub(crate) async fn lead(inbox: &Inbox, group: GroupId, to: NodeId) -> Result<String, String> {
    let (answer, outcome) = oneshot::channel();
    inbox.push(Incoming::Command(group, AdminCommand::Lead(to, answer)));
    match outcome.await {
        Ok(TransferOutcome::SteppedDown { to }) => Ok(format!("{to} was asked to lead")),
        Ok(TransferOutcome::TimedOut { to }) => Err(format!("{to} did not take over in time")),
        Ok(TransferOutcome::NotLeader { .. }) => {
            Err("another node has become the leader".to_string())
        }
        Ok(TransferOutcome::Busy) => {
            Err("a transfer or a change of members is under way".to_string())
        }
        Ok(TransferOutcome::NoSuchVoter) => {
            Err(format!("{to} leads already, does not vote, or is unreachable"))
        }
        Err(_) => Err(format!("there is no group {group} here")),
    }
}

/// This process's RPC endpoint, which both makes and serves calls.
pub(crate) struct Calls {
    queue: RequestQueue<CallInput>,
    reporter: Reporter,
    handlers: Handlers,
    link: Link,
    /// Why voters refuse this node, if it is a worker.
    refusals: Rc<RefCell<BTreeMap<NodeId, String>>>,
    caller: Caller,
    callee: Callee,
    waiting: BTreeMap<CallId, oneshot::Sender<CallResult>>,
    out: Vec<(NodeId, Message)>,
    done: Vec<(CallId, CallResult)>,
}

impl Calls {
    /// Creates the endpoint. `incarnation` must be different each time the process starts.
    pub(crate) fn new(
        queue: RequestQueue<CallInput>,
        reporter: Reporter,
        handlers: Handlers,
        links: &Links,
        refusals: Rc<RefCell<BTreeMap<NodeId, String>>>,
        incarnation: u64,
    ) -> Self {
        let arrivals = queue.clone();
        let link = links.open(CALLS, move |event| {
            if let LinkEvent::Message(from, body) = event {
                arrivals.push(CallInput::Received(from, body));
            }
        });
        Self {
            queue,
            link,
            refusals,
            reporter,
            handlers,
            caller: Caller::new(CallerId(incarnation)),
            callee: Callee::new(Incarnation(incarnation)),
            waiting: BTreeMap::new(),
            out: Vec::new(),
            done: Vec::new(),
        }
    }

    fn arrived(&mut self, now: Time, arrival: CallInput) {
        match arrival {
            CallInput::MemberRequest { to, ask, timeout, answer } => {
                let body = ask.to_bytes();
                let repeat = ask.repeat();
                match self.caller.call(now, to, body, repeat, timeout, &mut self.out) {
                    Ok(call) => drop(self.waiting.insert(call, answer)),
                    Err(failure) => drop(answer.send(Err(failure))),
                }
            }
            CallInput::Received(from, body) => {
                if self.receive(now, from, &body).is_err() {
                    self.link.close(from);
                }
            }
            CallInput::Finished { ticket, outcome } => {
                if let Some((to, answer)) = self.callee.finished(ticket, outcome) {
                    self.out.push((to, Message::Answer(answer)));
                }
            }
        }
    }

    fn receive(&mut self, now: Time, from: NodeId, body: &Bytes) -> Result<(), Malformed> {
        match Message::from_bytes(body)? {
            Message::Call(call) => self.called(from, call),
            Message::Answer(answer) => {
                self.caller.received(now, from, answer, &mut self.out, &mut self.done)
            }
        }
        Ok(())
    }

    fn called(&mut self, from: NodeId, call: quorate_node::rpc::Call) {
        match self.callee.received(from, call) {
            CallAction::Run { ticket, body, timeout_ms } => self.run(ticket, &body, timeout_ms),
            CallAction::Answer(answer) => self.out.push((from, Message::Answer(answer))),
            CallAction::Nothing => {}
        }
    }

    fn run(&self, ticket: Ticket, body: &Bytes, timeout_ms: u32) {
        let ask = MemberRequest::from_bytes(body);
        let reporter = self.reporter.clone();
        let queue = self.queue.clone();
        let Handlers { manager, prepare } = self.handlers.clone();
        spawn_local(async move {
            let answer = async |call| {
                let failed = || Outcome::Failed("the node cannot answer at the moment".into());
                let answer = async { manager(call).await.map_or_else(failed, Outcome::Done) };
                in_time(timeout_ms, answer).await
            };
            let outcome = match ask {
                Ok(MemberRequest::Roles(request)) => match RoleRequest::from_bytes(&request) {
                    Ok(request) => answer(Call::Roles(request)).await,
                    Err(_) => Outcome::Failed("this build does not know the request".into()),
                },
                Ok(MemberRequest::Records(request)) => answer(Call::Records(request)).await,
                Ok(MemberRequest::AddressOf(member)) => answer(Call::AddressOf(member)).await,
                Ok(MemberRequest::Prepare(user)) => in_time(timeout_ms, prepare(user)).await,
                Ok(ask) => in_time(timeout_ms, ask.run(&reporter)).await,
                Err(error) => Outcome::Failed(error.to_string()),
            };
            queue.push(CallInput::Finished { ticket, outcome });
        });
    }

    fn wake(&mut self, now: Time) {
        // Cancel any call whose caller has stopped waiting.
        for (call, _) in self.waiting.extract_if(.., |_, answer| answer.is_closed()) {
            self.caller.cancel(call);
        }
        self.caller.wake(now, &mut self.out, &mut self.done);
    }

    /// Chooses the voter that relays this node's calls to nodes that it has no connection to.
    fn choose_relay(&self, shared: &Shared) {
        let client = self.reporter.client();
        let voters = client.members.roster().voters();
        let mut connected = self.link.peers().into_iter().chain(shared.known.heard());
        let relay = connected.find(|peer| voters.contains(peer));
        client.relay.set(if voters.contains(&client.own) { None } else { relay });
    }

    fn reconcile(&mut self, shared: &Shared) {
        for (to, message) in self.out.drain(..) {
            // Send no call to an unresponsive member, which would execute it at some arbitrary later time,
            // when it recovers.
            let may_send = shared.known.hears(to) || !matches!(message, Message::Call(_));
            let left = self.link.send(to, &message)
                || may_send && shared.members.push(to, CALLS, &message);
            if let (false, Message::Call(call)) = (left, &message) {
                self.caller.not_sent(to, call);
            }
        }
        for (call, result) in self.done.drain(..) {
            if let Some(answer) = self.waiting.remove(&call) {
                let _ = answer.send(result);
            }
        }
    }
}

impl Administered for Calls {
    fn report(&self, status: &mut NodeStatus) {
        status.links = self.link.peers();
        let refusals = self.refusals.borrow();
        status.rejections.extend(refusals.iter().map(|(voter, reason)| (*voter, reason.clone())));
    }
}

impl quorate_node::Hosted<Shared> for Calls {
    fn id(&self) -> GroupId {
        CALLS
    }

    fn deadline(&self) -> Option<Time> {
        self.caller.deadline()
    }

    fn step(&mut self, now: Time, event: Event, shared: &mut Shared) {
        match event {
            Event::Wake => self.wake(now),
            Event::Requests => {
                self.queue.take().into_iter().for_each(|arrival| self.arrived(now, arrival));
            }
            Event::Second { .. } => return self.choose_relay(shared),
            _ => return,
        }
        self.reconcile(shared);
    }

    fn received(
        &mut self,
        now: Time,
        from: NodeId,
        body: &Bytes,
        shared: &mut Shared,
    ) -> Result<(), Malformed> {
        self.receive(now, from, body)?;
        self.reconcile(shared);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// An unknown request gets an error reply, and the connection stays open. Rolling upgrades
    /// depend on this.
    #[test]
    fn member_requests_round_trip_and_unknown_ones_are_rejected() {
        for ask in [
            MemberRequest::Clients,
            MemberRequest::Watches(Watched { group: GroupId(7), what: Bytes::from_static(b"x") }),
            MemberRequest::AddressOf(NodeId(2)),
            MemberRequest::FileCredentials("ann".into()),
        ] {
            assert_eq!(MemberRequest::from_bytes(&ask.to_bytes()), Ok(ask));
        }
        let unknown = MemberRequest::from_bytes(&Bytes::from_static(&[0xff, 1, 2]));
        assert_eq!(unknown, Err(Malformed("unknown MemberRequest")));
    }

    /// RPC-6: a call that hangs is cancelled when its caller times out. A call that finishes in
    /// time is unaffected.
    #[test]
    fn a_call_fails_when_its_timeout_expires() {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build();
        let runtime = runtime.expect("a runtime can be made");
        let never = runtime.block_on(in_time(1, std::future::pending()));
        assert!(matches!(never, Outcome::Failed(why) if why.contains("in time")));
        let done = Outcome::Done(Bytes::from_static(b"!"));
        assert_eq!(runtime.block_on(in_time(60_000, std::future::ready(done.clone()))), done);
    }
}
