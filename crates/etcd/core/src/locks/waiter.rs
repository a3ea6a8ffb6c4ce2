//! `Lock` and `Campaign`: joins a queue and waits to reach its front. A lease that is in the queue
//! already keeps its position.
//!
//! A call that fails or is cancelled deletes its key, unless the client has retried the call on this or
//! another server. The original call and its retry can reach the log in either order, so the call that
//! wrote the key last may be the one that the client has abandoned. A call that shares its key with another
//! call therefore never deletes the key from the front of the queue, where the other call may have been
//! granted the lock.

use bytes::Bytes;

use super::{Action, Input, LockReply, Step, queue, unexpected};
use crate::grpc::Status;
use crate::messages::etcdserverpb::compare::TargetUnion;
use crate::messages::etcdserverpb::request_op::Request as Op;
use crate::messages::etcdserverpb::response_op::Response as OpReply;
use crate::messages::{etcdserverpb as pb, v3electionpb as election, v3lockpb as lock};
use crate::server::{Context, Request, Response};
use crate::{Code, Refusal};

/// If a request does not specify a lease, the server grants one with this TTL, in seconds.
const LEASE_TTL: i64 = 60;

pub(super) struct Waiter {
    name: Bytes,
    lease: i64,
    /// A candidate's value. A lock has none.
    value: Option<Bytes>,
    phase: Phase,
}

#[derive(Clone, Copy)]
enum Phase {
    Granting,
    Joining,
    /// The call was cancelled while its request to join the queue was in flight. It waits for the response,
    /// which it needs in order to delete its key.
    Abandoned,
    /// Reads the key that precedes the entry, or watches it.
    Waiting(Entry),
    /// No older key is left. Reads the entry itself, since its lease may have expired.
    Confirming(Entry),
    /// Deletes the entry.
    Leaving(Entry),
}

/// The call's key in the queue.
#[derive(Clone, Copy)]
struct Entry {
    /// The key's create revision, which determines its position.
    created: i64,
    /// The revision at which this call wrote the key. If the key has a later one, the client has
    /// repeated the call.
    written: i64,
}

impl Waiter {
    pub(super) fn for_lock(request: lock::LockRequest) -> Self {
        Self::new(request.name, request.lease, None)
    }

    pub(super) fn for_election(request: election::CampaignRequest) -> Self {
        Self::new(request.name, request.lease, Some(request.value))
    }

    fn new(name: Bytes, lease: i64, value: Option<Bytes>) -> Self {
        let phase = if lease == 0 { Phase::Granting } else { Phase::Joining };
        Self { name, lease, value, phase }
    }

    pub(super) fn first_request(&self) -> Request {
        match self.phase {
            Phase::Granting => Request::LeaseGrant(pb::LeaseGrantRequest { ttl: LEASE_TTL, id: 0 }),
            _ => self.join(),
        }
    }

    pub(super) fn step(&mut self, context: &Context, input: Input) -> Step {
        let outcome = match (self.phase, input) {
            (
                Phase::Leaving(_),
                Input::Answer(Err(Refusal::Timeout | Refusal::TimeoutLeaderFailed)),
            ) => return self.leave(context),
            (Phase::Leaving(_), Input::Answer(_)) => return Action::End.into(),
            (Phase::Leaving(_), _) | (_, Input::Sent) => return Action::Wait.into(),
            (Phase::Joining | Phase::Abandoned, Input::Cancelled) => {
                self.phase = Phase::Abandoned;
                return Action::Wait.into();
            }
            (_, Input::Cancelled) => return self.leave(context),
            (_, Input::Answer(Ok(response))) => self.advance(context, *response),
            (Phase::Waiting(entry), Input::Watched(Ok(response))) => queue::has_changed(*response)
                .map(|it| if it { self.look_ahead(context, entry) } else { Action::Wait.into() }),
            (_, Input::Watched(Ok(_))) => Err(unexpected()),
            (_, Input::Answer(Err(refusal)) | Input::Watched(Err(refusal))) => Err(refusal.into()),
        };
        outcome.unwrap_or_else(|status| Step { reply: Some(Err(status)), ..self.leave(context) })
    }

    fn advance(&mut self, context: &Context, response: Response) -> Result<Step, Status> {
        match (self.phase, response) {
            (Phase::Granting, Response::LeaseGrant(granted)) => {
                self.lease = granted.id;
                self.phase = Phase::Joining;
                Ok(Step::call(context, self.join()))
            }
            (Phase::Joining, Response::Txn(reply)) => {
                Ok(self.look_ahead(context, Entry::of(reply)))
            }
            (Phase::Abandoned, Response::Txn(reply)) => {
                self.phase = Phase::Leaving(Entry::of(reply));
                Ok(self.leave(context))
            }
            (Phase::Waiting(entry), response) => Ok(match queue::found(response)? {
                (Some(ahead), seen) => {
                    let watch = queue::watch_deletion(ahead.key, seen.revision);
                    Action::Watch(context.clone(), watch).into()
                }
                (None, _) => self.confirm(context, entry),
            }),
            (Phase::Confirming(entry), response) => {
                let (own, header) = queue::found(response)?;
                if own.is_none_or(|own| own.create_revision != entry.created) {
                    return Err(Status::new(Code::Unknown, "mutex: session is expired"));
                }
                Ok(Step::finish(Ok(self.success(entry, header))))
            }
            _ => Err(unexpected()),
        }
    }

    fn key(&self) -> Bytes {
        queue::key(&self.name, self.lease)
    }

    fn join(&self) -> Request {
        let key = self.key();
        let put = Op::RequestPut(pb::PutRequest {
            key: key.clone(),
            value: self.value.clone().unwrap_or_default(),
            lease: self.lease,
            ..Default::default()
        });
        let mut request = queue::if_created(&key, 0, put.clone());
        // If the key already exists, write it again to change its revision. This prevents the delayed
        // cleanup of an earlier call from deleting it.
        let again = [Op::RequestRange(queue::get(&key)), put];
        request.failure.extend(again.map(|op| pb::RequestOp { request: Some(op) }));
        Request::Txn(request)
    }

    fn look_ahead(&mut self, context: &Context, entry: Entry) -> Step {
        self.phase = Phase::Waiting(entry);
        Step::call(context, queue::predecessor(&self.name, entry.created))
    }

    fn confirm(&mut self, context: &Context, entry: Entry) -> Step {
        self.phase = Phase::Confirming(entry);
        Step::call(context, Request::Range(queue::get(&self.key())))
    }

    fn success(&self, entry: Entry, header: pb::ResponseHeader) -> LockReply {
        let header = Some(header);
        let key = self.key();
        if self.value.is_none() {
            return LockReply::Lock(lock::LockResponse { header, key });
        }
        let name = self.name.clone();
        let leader = election::LeaderKey { name, key, rev: entry.created, lease: self.lease };
        LockReply::Campaign(election::CampaignResponse { header, leader: Some(leader) })
    }

    /// Deletes the key if this call is known to have written it, and no other call has since.
    fn leave(&mut self, context: &Context) -> Step {
        let (Phase::Waiting(entry) | Phase::Confirming(entry) | Phase::Leaving(entry)) = self.phase
        else {
            return Action::End.into();
        };
        self.phase = Phase::Leaving(entry);
        let key = self.key();
        let delete = Op::RequestDeleteRange(queue::delete(&key));
        let mut request = queue::if_equal(&key, TargetUnion::ModRevision(entry.written), delete);
        if entry.is_shared() {
            request = queue::unless_first(&self.name, entry.created, request);
        }
        // The deletion waits for a leader, even if the client would not.
        Step::call(&Context { requires_leader: false, ..context.clone() }, Request::Txn(request))
    }
}

impl Entry {
    /// Whether another call has created the key.
    fn is_shared(self) -> bool {
        self.created != self.written
    }

    fn of(reply: pb::TxnResponse) -> Self {
        let written = reply.header.unwrap_or_default().revision;
        let found = reply.responses.into_iter().find_map(|op| match op.response {
            Some(OpReply::ResponseRange(range)) => range.kvs.into_iter().next(),
            _ => None,
        });
        Self { created: found.map_or(written, |kv| kv.create_revision), written }
    }
}
