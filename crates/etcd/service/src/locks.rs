//! etcd's server-side locks and elections, built on `lock_queue`. A lock is only safe with a fencing token, so the holder
//! should compare its key's create revision in each transaction.

use std::rc::Rc;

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
use super::lock_queue;
use super::methods::unknown;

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
    Ok(match method {
        "/v3lockpb.Lock/Lock" => take_lock(api, context, decode(message)?).await?.encode_to_vec(),
        "/v3lockpb.Lock/Unlock" => unlock(api, context, decode(message)?).await?.encode_to_vec(),
        "/v3electionpb.Election/Campaign" => {
            campaign(api, context, decode(message)?).await?.encode_to_vec()
        }
        "/v3electionpb.Election/Proclaim" => {
            proclaim(api, context, decode(message)?).await?.encode_to_vec()
        }
        "/v3electionpb.Election/Leader" => {
            leader(api, context, decode(message)?).await?.encode_to_vec()
        }
        "/v3electionpb.Election/Resign" => {
            resign(api, context, decode(message)?).await?.encode_to_vec()
        }
        _ => return Err(unknown(method)),
    })
}

async fn take_lock(
    api: &Api,
    context: &Context,
    request: lock::LockRequest,
) -> Result<lock::LockResponse, Status> {
    let taken =
        lock_queue::take(&api.group_handle, context, &request.name, request.lease, &Bytes::new())
            .await?;
    Ok(lock::LockResponse { header: Some(taken.1), key: taken.0.key.clone() })
}

async fn unlock(
    api: &Api,
    context: &Context,
    request: lock::UnlockRequest,
) -> Result<lock::UnlockResponse, Status> {
    let delete = Request::DeleteRange(lock_queue::delete(&request.key));
    let header = match *api.group_handle.call(context, delete).await? {
        Response::DeleteRange(reply) => reply.header,
        _ => None,
    };
    Ok(lock::UnlockResponse { header })
}

async fn campaign(
    api: &Api,
    context: &Context,
    request: election::CampaignRequest,
) -> Result<election::CampaignResponse, Status> {
    let election::CampaignRequest { name, lease, value } = request;
    let (place, header) =
        lock_queue::take(&api.group_handle, context, &name, lease, &value).await?;
    let (key, rev, lease) = (place.key.clone(), place.created, place.lease);
    let leader = election::LeaderKey { name, key, rev, lease };
    Ok(election::CampaignResponse { header: Some(header), leader: Some(leader) })
}

async fn proclaim(
    api: &Api,
    context: &Context,
    request: election::ProclaimRequest,
) -> Result<election::ProclaimResponse, Status> {
    let election::LeaderKey { key, rev, lease, .. } = named(request.leader)?;
    let put =
        pb::PutRequest { key: key.clone(), value: request.value, lease, ..Default::default() };
    let put = Op::RequestPut(put);
    let (done, header) =
        lock_queue::run_if_created_at(&api.group_handle, context, &key, rev, put).await?;
    if !done {
        return Err(Status::new(Code::Unknown, "election: not leader"));
    }
    Ok(election::ProclaimResponse { header: Some(header) })
}

async fn leader(
    api: &Api,
    context: &Context,
    request: election::LeaderRequest,
) -> Result<election::LeaderResponse, Status> {
    let (first, header) = lock_queue::first(&api.group_handle, context, &request.name).await?;
    let first = first.ok_or_else(|| Status::new(Code::Unknown, "election: no leader"))?;
    Ok(election::LeaderResponse { header: Some(header), kv: Some(first) })
}

async fn resign(
    api: &Api,
    context: &Context,
    request: election::ResignRequest,
) -> Result<election::ResignResponse, Status> {
    let election::LeaderKey { key, rev, .. } = named(request.leader)?;
    let delete = Op::RequestDeleteRange(lock_queue::delete(&key));
    let (_, header) =
        lock_queue::run_if_created_at(&api.group_handle, context, &key, rev, delete).await?;
    Ok(election::ResignResponse { header: Some(header) })
}

fn named(leader: Option<election::LeaderKey>) -> Result<election::LeaderKey, Status> {
    leader.ok_or_else(|| Status::new(Code::InvalidArgument, "\"leader\" field must be provided"))
}

/// Streams each new leader and each value that the leader sets with `Proclaim`.
pub(super) async fn observe(
    api: Rc<Api>,
    context: Context,
    request: election::LeaderRequest,
    out: Sender,
) {
    let observing = observe_until(&api, &context, &request.name, &out);
    let status = tokio::select! {
        ended = observing => ended.err(),
        () = out.closed() => return,
    };
    if let Some(status) = status {
        let _ = out.send(Err(status)).await; // the client may have gone
    }
}

async fn observe_until(
    api: &Api,
    context: &Context,
    name: &Bytes,
    out: &Sender,
) -> Result<(), Status> {
    let prefix = Bytes::from(lock_queue::prefix(name));
    let mut last_sent: Option<KeyValue> = None;
    loop {
        let (first, header) = lock_queue::first(&api.group_handle, context, name).await?;
        if first.is_some() && first != last_sent {
            let response = election::LeaderResponse { header: Some(header), kv: first.clone() };
            if out.send(Ok(response.encode_to_vec().into())).await.is_err() {
                return Ok(());
            }
            last_sent = first;
        }
        let end = Bytes::from(prefix_end(&prefix));
        let from = header.revision + 1;
        let mut watch =
            lock_queue::watch(&api.group_handle, context, prefix.clone(), end, from, false);
        // Wait for any event under the prefix, since each one may change the leader or its value.
        while lock_queue::next_events(&mut watch).await?.is_some_and(|events| events.is_empty()) {}
    }
}

/// Whether a method belongs to the Lock or Election service.
pub(super) fn is_lock_or_election(method: &str) -> bool {
    method.starts_with("/v3lockpb.") || method.starts_with("/v3electionpb.")
}
