//! Server-side locks and elections (KV-8).
//!
//! Each client puts a leased key under a common prefix. The client with the oldest key holds the
//! lock, and every other client waits for its predecessor's key to be deleted. The queue's state is
//! stored entirely in the keys. The server never renews a lease for a client, so a client that hangs
//! leaves the queue when its lease expires. A lock is only safe with a fencing token: the holder
//! should compare its key's create revision in each transaction.
//!
//! A [`LockCall`] is a client of the [`Server`](crate::server::Server). Its driver does what each
//! [`Step`] says, and reports the result as an [`Input`].
//!
//! | file | what it does |
//! | --- | --- |
//! | here | the interface, and the calls that take one request |
//! | `waiter` | `Lock` and `Campaign`: joins a queue, waits, and leaves it again after a failure |
//! | `observer` | `Observe` |
//! | `queue` | the requests that read and change a queue |

mod observer;
mod queue;
mod waiter;

use crate::grpc::Status;
use crate::messages::etcdserverpb::request_op::Request as Op;
use crate::messages::{etcdserverpb as pb, v3electionpb as election, v3lockpb as lock};
use crate::server::{Context, Request, Response};
use crate::{Code, Refusal};
use observer::Observer;
pub use queue::if_equal;
use waiter::Waiter;

/// A call of the Lock or Election service.
#[derive(Clone, PartialEq, Debug)]
#[expect(missing_docs, reason = "each is the API's method of that name")]
pub enum LockRequest {
    Lock(lock::LockRequest),
    Unlock(lock::UnlockRequest),
    Campaign(election::CampaignRequest),
    Proclaim(election::ProclaimRequest),
    Leader(election::LeaderRequest),
    Observe(election::LeaderRequest),
    Resign(election::ResignRequest),
}

/// The reply to a call. `Observe` ends only with an error.
#[derive(Clone, PartialEq, Debug)]
#[expect(missing_docs, reason = "each is the reply of the API's method of that name")]
pub enum LockReply {
    Lock(lock::LockResponse),
    Unlock(lock::UnlockResponse),
    Campaign(election::CampaignResponse),
    Proclaim(election::ProclaimResponse),
    Leader(election::LeaderResponse),
    Resign(election::ResignResponse),
}

/// An event of one call.
#[derive(Debug)]
pub enum Input {
    /// The server has answered the last [`Action::Call`].
    Answer(Result<Box<Response>, Refusal>),
    /// The open watch has a response, or has ended.
    Watched(Result<Box<pb::WatchResponse>, Refusal>),
    /// The message of the last [`Action::Send`] has been passed to the client's connection.
    Sent,
    /// The client has cancelled the call or has disconnected.
    Cancelled,
}

/// What the driver does next. Every action but `Wait` closes the open watch, and discards the answer
/// to an earlier request.
#[derive(Debug)]
pub enum Action {
    /// Submit a request to the server.
    Call(Context, Box<Request>),
    /// Open a watch stream, and send this request on it.
    Watch(Context, pb::WatchRequest),
    /// Send a message of `Observe` to the client.
    Send(election::LeaderResponse),
    /// Keep waiting for the result of the last action.
    Wait,
    /// Drop the call.
    End,
}

/// The outputs of one step. A call can continue after its reply, in order to delete its key.
#[derive(Debug)]
pub struct Step {
    /// What to do first.
    pub action: Action,
    /// The reply to send afterwards.
    pub reply: Option<Result<LockReply, Status>>,
}

impl From<Action> for Step {
    fn from(action: Action) -> Self {
        Self { action, reply: None }
    }
}

impl Step {
    fn call(context: &Context, request: Request) -> Self {
        Action::Call(context.clone(), Box::new(request)).into()
    }

    fn finish(reply: Result<LockReply, Status>) -> Self {
        Self { action: Action::End, reply: Some(reply) }
    }
}

/// A call in progress.
pub struct LockCall {
    context: Context,
    kind: Kind,
}

enum Kind {
    Waiter(Waiter),
    Observer(Observer),
    Unlock,
    Proclaim,
    Leader,
    Resign,
}

impl LockCall {
    /// Begins a call with a client's credentials.
    pub fn start(context: &Context, request: LockRequest) -> Result<(Self, Action), Status> {
        // A sequence number identifies a single write, and these calls perform several.
        let context = Context { tag: None, ..context.clone() };
        let wait = |waiter: Waiter| {
            let request = waiter.first_request();
            (Kind::Waiter(waiter), request)
        };
        let (kind, request) = match request {
            LockRequest::Lock(request) => wait(Waiter::for_lock(request)),
            LockRequest::Campaign(request) => wait(Waiter::for_election(request)),
            LockRequest::Unlock(request) => {
                (Kind::Unlock, Request::DeleteRange(queue::delete(&request.key)))
            }
            LockRequest::Proclaim(election::ProclaimRequest { leader, value }) => {
                let election::LeaderKey { key, rev, lease, .. } = named(leader)?;
                let put = pb::PutRequest { key: key.clone(), value, lease, ..Default::default() };
                (Kind::Proclaim, Request::Txn(queue::if_created(&key, rev, Op::RequestPut(put))))
            }
            LockRequest::Resign(request) => {
                let election::LeaderKey { key, rev, .. } = named(request.leader)?;
                let delete = Op::RequestDeleteRange(queue::delete(&key));
                (Kind::Resign, Request::Txn(queue::if_created(&key, rev, delete)))
            }
            LockRequest::Leader(request) => (Kind::Leader, queue::first(&request.name)),
            LockRequest::Observe(election::LeaderRequest { name }) => {
                let request = queue::first(&name);
                (Kind::Observer(Observer::new(name)), request)
            }
        };
        let action = Action::Call(context.clone(), Box::new(request));
        Ok((Self { context, kind }, action))
    }

    /// Handles one input.
    pub fn step(&mut self, input: Input) -> Step {
        match (&mut self.kind, input) {
            (Kind::Waiter(waiter), input) => waiter.step(&self.context, input),
            (Kind::Observer(observer), input) => {
                observer.step(&self.context, input).unwrap_or_else(|it| Step::finish(Err(it)))
            }
            (kind, Input::Answer(answer)) => {
                Step::finish(answer.map_err(Status::from).and_then(|it| kind.reply(*it)))
            }
            _ => Action::End.into(),
        }
    }
}

impl Kind {
    /// Builds the reply to a call that needs only one request to the server.
    fn reply(&self, response: Response) -> Result<LockReply, Status> {
        Ok(match (self, response) {
            (Self::Unlock, Response::DeleteRange(reply)) => {
                LockReply::Unlock(lock::UnlockResponse { header: reply.header })
            }
            (Self::Unlock, _) => LockReply::Unlock(lock::UnlockResponse { header: None }),
            (Self::Proclaim, Response::Txn(reply)) if reply.succeeded => {
                LockReply::Proclaim(election::ProclaimResponse { header: reply.header })
            }
            (Self::Proclaim, Response::Txn(_)) => {
                return Err(Status::new(Code::Unknown, "election: not leader"));
            }
            (Self::Resign, Response::Txn(reply)) => {
                LockReply::Resign(election::ResignResponse { header: reply.header })
            }
            (Self::Leader, response) => {
                let (first, header) = queue::found(response)?;
                let kv = first.ok_or_else(|| Status::new(Code::Unknown, "election: no leader"))?;
                LockReply::Leader(election::LeaderResponse { header: Some(header), kv: Some(kv) })
            }
            _ => return Err(unexpected()),
        })
    }
}

fn named(leader: Option<election::LeaderKey>) -> Result<election::LeaderKey, Status> {
    leader.ok_or_else(|| Status::new(Code::InvalidArgument, "\"leader\" field must be provided"))
}

fn unexpected() -> Status {
    Status::new(Code::Internal, "unexpected response type")
}
