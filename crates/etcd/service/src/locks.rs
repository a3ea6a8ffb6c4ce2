//! etcd's server-side locks and elections, built on `lock_queue`. A lock is only safe with a fencing token, so the holder
//! should compare its key's create revision in each transaction.

use bytes::Bytes;
use prost::Message;
use quorate_etcd::grpc::{Status, decode};
use quorate_etcd::messages::etcdserverpb::request_op::Request as Op;
use quorate_etcd::messages::mvccpb::KeyValue;
use quorate_etcd::messages::{etcdserverpb as pb, v3electionpb as election, v3lockpb as lock};
use quorate_etcd::server::{Context, Request, Response};
use quorate_etcd::{Code, prefix_end};

use super::api::Api;
use super::body::Sender;
use super::lock_queue::{self, Queues};
use super::methods::unknown;
use super::upload::Requests;

/// Answers a Lock or Election call. The call may block indefinitely.
pub(super) async fn answer(
    api: &Api,
    method: &str,
    context: &Context,
    message: Bytes,
) -> Result<Vec<u8>, Status> {
    // Drop the sequence number, because it identifies a single write and these calls perform
    // several writes.
    let context = &Context { tag: None, ..context.clone() };
    let queues = &Queues { group_handle: &api.group_handle, context };
    Ok(match method {
        "/v3lockpb.Lock/Lock" => take_lock(queues, decode(message)?).await?.encode_to_vec(),
        "/v3lockpb.Lock/Unlock" => unlock(queues, decode(message)?).await?.encode_to_vec(),
        "/v3electionpb.Election/Campaign" => {
            campaign(queues, decode(message)?).await?.encode_to_vec()
        }
        "/v3electionpb.Election/Proclaim" => {
            proclaim(queues, decode(message)?).await?.encode_to_vec()
        }
        "/v3electionpb.Election/Leader" => leader(queues, decode(message)?).await?.encode_to_vec(),
        "/v3electionpb.Election/Resign" => resign(queues, decode(message)?).await?.encode_to_vec(),
        _ => return Err(unknown(method)),
    })
}

async fn take_lock(
    queues: &Queues<'_>,
    request: lock::LockRequest,
) -> Result<lock::LockResponse, Status> {
    let taken = queues.take(&request.name, request.lease, &Bytes::new()).await?;
    Ok(lock::LockResponse { header: Some(taken.1), key: taken.0.key.clone() })
}

async fn unlock(
    queues: &Queues<'_>,
    request: lock::UnlockRequest,
) -> Result<lock::UnlockResponse, Status> {
    let delete = Request::DeleteRange(lock_queue::delete(&request.key));
    let header = match *queues.group_handle.call(queues.context, delete).await? {
        Response::DeleteRange(reply) => reply.header,
        _ => None,
    };
    Ok(lock::UnlockResponse { header })
}

async fn campaign(
    queues: &Queues<'_>,
    request: election::CampaignRequest,
) -> Result<election::CampaignResponse, Status> {
    let election::CampaignRequest { name, lease, value } = request;
    let (place, header) = queues.take(&name, lease, &value).await?;
    let (key, rev, lease) = (place.key.clone(), place.created, place.lease);
    let leader = election::LeaderKey { name, key, rev, lease };
    Ok(election::CampaignResponse { header: Some(header), leader: Some(leader) })
}

async fn proclaim(
    queues: &Queues<'_>,
    request: election::ProclaimRequest,
) -> Result<election::ProclaimResponse, Status> {
    let election::LeaderKey { key, rev, lease, .. } = named(request.leader)?;
    let put =
        pb::PutRequest { key: key.clone(), value: request.value, lease, ..Default::default() };
    let put = Op::RequestPut(put);
    let (done, header) = queues.run_if_created_at(&key, rev, put).await?;
    if !done {
        return Err(Status::new(Code::Unknown, "election: not leader"));
    }
    Ok(election::ProclaimResponse { header: Some(header) })
}

async fn leader(
    queues: &Queues<'_>,
    request: election::LeaderRequest,
) -> Result<election::LeaderResponse, Status> {
    let (first, header) = queues.first(&request.name).await?;
    let first = first.ok_or_else(|| Status::new(Code::Unknown, "election: no leader"))?;
    Ok(election::LeaderResponse { header: Some(header), kv: Some(first) })
}

async fn resign(
    queues: &Queues<'_>,
    request: election::ResignRequest,
) -> Result<election::ResignResponse, Status> {
    let election::LeaderKey { key, rev, .. } = named(request.leader)?;
    let delete = Op::RequestDeleteRange(lock_queue::delete(&key));
    let (_, header) = queues.run_if_created_at(&key, rev, delete).await?;
    Ok(election::ResignResponse { header: Some(header) })
}

fn named(leader: Option<election::LeaderKey>) -> Result<election::LeaderKey, Status> {
    leader.ok_or_else(|| Status::new(Code::InvalidArgument, "\"leader\" field must be provided"))
}

/// Streams each new leader and each value that the leader sets with `Proclaim`.
pub(super) async fn observe(
    api: &Api,
    context: &Context,
    requests: &mut Requests,
    out: &Sender,
) -> Result<(), Status> {
    let election::LeaderRequest { name } = decode(requests.only().await?)?;
    let queues = Queues { group_handle: &api.group_handle, context };
    tokio::select! {
        ended = observe_until(&queues, &name, out) => ended,
        () = out.closed() => Ok(()),
    }
}

async fn observe_until(queues: &Queues<'_>, name: &Bytes, out: &Sender) -> Result<(), Status> {
    let prefix = Bytes::from(lock_queue::prefix(name));
    let mut last_sent: Option<KeyValue> = None;
    loop {
        let (first, header) = queues.first(name).await?;
        if first.is_some() && first != last_sent {
            let response = election::LeaderResponse { header: Some(header), kv: first.clone() };
            if out.send(Ok(response.encode_to_vec().into())).await.is_err() {
                return Ok(());
            }
            last_sent = first;
        }
        let end = Bytes::from(prefix_end(&prefix));
        let from = header.revision + 1;
        let mut watch = queues.watch(prefix.clone(), end, from, false);
        // Wait for any event under the prefix, since each one may change the leader or its value.
        while lock_queue::next_events(&mut watch).await?.is_some_and(|events| events.is_empty()) {}
    }
}

/// Whether a method belongs to the Lock or Election service.
pub(super) fn is_lock_or_election(method: &str) -> bool {
    method.starts_with("/v3lockpb.") || method.starts_with("/v3electionpb.")
}
