//! The wait queue used by server-side locks and elections. Each client puts a leased key under a
//! common prefix. The client with the oldest key holds the lock, and every other client waits for
//! its predecessor's key to be deleted.
//!
//! If a client disconnects while waiting, it is removed from the queue, unless it has already
//! retried the call on this or another server. If a client hangs, it is removed when its lease
//! expires, because the server never renews a lease on a client's behalf. The queue's state is
//! stored entirely in the keys.

use bytes::Bytes;
use quorate_etcd::grpc::Status;
use quorate_etcd::messages::etcdserverpb as pb;
use quorate_etcd::messages::etcdserverpb::compare::{CompareResult, CompareTarget, TargetUnion};
use quorate_etcd::messages::etcdserverpb::range_request::{SortOrder, SortTarget};
use quorate_etcd::messages::etcdserverpb::request_op::Request as Op;
use quorate_etcd::messages::etcdserverpb::response_op::Response as OpReply;
use quorate_etcd::messages::etcdserverpb::watch_create_request::FilterType;
use quorate_etcd::messages::etcdserverpb::watch_request::RequestUnion;
use quorate_etcd::messages::mvccpb::event::EventType;
use quorate_etcd::messages::mvccpb::{Event, KeyValue};
use quorate_etcd::server::{Context, Request, Response};
use quorate_etcd::{Code, Refusal, prefix_end};

use super::group_handle::{GroupHandle, Stream};
use super::message::StreamResponse;

/// If a request does not specify a lease, the server grants one with this TTL, in seconds.
const LEASE_TTL: i64 = 60;

/// A client's entry in a wait queue. Dropping the entry deletes the key, unless `keep` was called.
pub(super) struct QueueEntry {
    pub(super) key: Bytes,
    pub(super) lease: i64,
    /// The key's create revision, which determines its position in the queue.
    pub(super) created: i64,
    /// The revision at which this call wrote the key. If the key has a later revision, the client
    /// has retried the call.
    written: i64,
    giving_up: Option<(GroupHandle, Context)>,
}

impl QueueEntry {
    /// Prevents the key from being deleted on drop. The client becomes responsible for deleting the
    /// key.
    fn keep(mut self) -> Self {
        self.giving_up = None;
        self
    }
}

impl Drop for QueueEntry {
    fn drop(&mut self) {
        if let Some((group_handle, context)) = self.giving_up.take() {
            let abort = Op::RequestDeleteRange(delete(&self.key));
            let is_ours = TargetUnion::ModRevision(self.written);
            drop(group_handle.send(&context, Request::Txn(if_equal(&self.key, is_ours, abort))));
        }
    }
}

/// The wait queues, accessed with one client's credentials.
pub(super) struct Queues<'a> {
    pub(super) group_handle: &'a GroupHandle,
    pub(super) context: &'a Context,
}

impl Queues<'_> {
    /// Joins the queue and waits to reach the front. If the lease already has an entry in the queue,
    /// that entry keeps its position.
    pub(super) async fn take(
        &self,
        name: &Bytes,
        lease: i64,
        value: &Bytes,
    ) -> Result<(QueueEntry, pb::ResponseHeader), Status> {
        let lease = if lease == 0 { self.grant().await? } else { lease };
        let place = self.get_in_line(name, lease, value).await?;
        let header = self.wait_for_turn(&place, &prefix(name)).await?;
        Ok((place.keep(), header))
    }

    /// The first key in the queue, or `None` if the queue is empty.
    pub(super) async fn first(
        &self,
        name: &[u8],
    ) -> Result<(Option<KeyValue>, pb::ResponseHeader), Status> {
        let order = SortOrder::Ascend;
        let (kvs, header) = self.range(by_age(&prefix(name), order, 0)).await?;
        Ok((kvs.into_iter().next(), header))
    }

    /// Runs `op` if the key still has this create revision. Returns whether it ran.
    pub(super) async fn run_if_created_at(
        &self,
        key: &Bytes,
        created: i64,
        op: Op,
    ) -> Result<(bool, pb::ResponseHeader), Status> {
        let reply = self.txn(if_created(key, created, op)).await?;
        Ok((reply.succeeded, reply.header.unwrap_or_default()))
    }

    async fn grant(&self) -> Result<i64, Status> {
        let request = pb::LeaseGrantRequest { ttl: LEASE_TTL, id: 0 };
        match *self.group_handle.call(self.context, Request::LeaseGrant(request)).await? {
            Response::LeaseGrant(reply) => Ok(reply.id),
            _ => Err(no_such_reply()),
        }
    }

    async fn get_in_line(
        &self,
        name: &Bytes,
        lease: i64,
        value: &Bytes,
    ) -> Result<QueueEntry, Status> {
        let key = Bytes::from([&prefix(name)[..], format!("{lease:x}").as_bytes()].concat());
        let put =
            pb::PutRequest { key: key.clone(), value: value.clone(), lease, ..Default::default() };
        let get = pb::RangeRequest { key: key.clone(), ..Default::default() };
        let mut request = if_created(&key, 0, Op::RequestPut(put.clone()));
        // If the key already exists, write it again to change its revision. This prevents the delayed
        // cleanup of an earlier call from deleting it.
        let again = [Op::RequestRange(get), Op::RequestPut(put)];
        request.failure.extend(again.map(|op| pb::RequestOp { request: Some(op) }));
        let reply = self.txn(request).await?;
        let header = reply.header.unwrap_or_default();
        let found = reply.responses.into_iter().find_map(|op| match op.response {
            Some(OpReply::ResponseRange(range)) => range.kvs.into_iter().next(),
            _ => None,
        });
        let written = header.revision;
        let created = found.map_or(written, |kv: KeyValue| kv.create_revision);
        let giving_up = Some((self.group_handle.clone(), self.context.clone()));
        Ok(QueueEntry { key, lease, created, written, giving_up })
    }

    /// Waits until all older keys under the prefix have been deleted. Only the immediate predecessor is
    /// watched at any time.
    async fn wait_for_turn(
        &self,
        place: &QueueEntry,
        prefix: &[u8],
    ) -> Result<pb::ResponseHeader, Status> {
        loop {
            let older = by_age(prefix, SortOrder::Descend, place.created - 1);
            let (before, seen) = self.range(older).await?;
            let Some(before) = before.into_iter().next() else { break };
            self.wait_until_gone(before.key, seen.revision + 1).await?;
        }
        let own = pb::RangeRequest { key: place.key.clone(), ..Default::default() };
        let (own, seen) = self.range(own).await?;
        match own.first() {
            Some(own) if own.create_revision == place.created => Ok(seen),
            // The lease expired during the wait.
            _ => Err(Status::new(Code::Unknown, "mutex: session is expired")),
        }
    }

    async fn wait_until_gone(&self, key: Bytes, from: i64) -> Result<(), Status> {
        let mut watch = self.watch(key, Bytes::new(), from, true);
        while let Some(events) = next_events(&mut watch).await? {
            if events.iter().any(|event| event.r#type() == EventType::Delete) {
                break;
            }
        }
        Ok(())
    }

    /// Watches a range, starting at a revision.
    pub(super) fn watch(
        &self,
        key: Bytes,
        range_end: Bytes,
        start_revision: i64,
        only_deletes: bool,
    ) -> Stream {
        let stream = self.group_handle.open_watch(self.context);
        let filters = if only_deletes { vec![FilterType::Noput.into()] } else { Vec::new() };
        let create = pb::WatchCreateRequest {
            key,
            range_end,
            start_revision,
            filters,
            ..Default::default()
        };
        stream.watch(pb::WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) });
        stream
    }

    async fn txn(&self, request: pb::TxnRequest) -> Result<pb::TxnResponse, Status> {
        match *self.group_handle.call(self.context, Request::Txn(request)).await? {
            Response::Txn(reply) => Ok(reply),
            _ => Err(no_such_reply()),
        }
    }

    async fn range(
        &self,
        request: pb::RangeRequest,
    ) -> Result<(Vec<KeyValue>, pb::ResponseHeader), Status> {
        match *self.group_handle.call(self.context, Request::Range(request)).await? {
            Response::Range(reply) => Ok((reply.kvs, reply.header.unwrap_or_default())),
            _ => Err(no_such_reply()),
        }
    }
}

/// The prefix of a queue's keys.
pub(super) fn prefix(name: &[u8]) -> Vec<u8> {
    [name, b"/"].concat()
}

/// A request to delete one key.
pub(super) fn delete(key: &Bytes) -> pb::DeleteRangeRequest {
    pb::DeleteRangeRequest { key: key.clone(), ..Default::default() }
}

/// Waits for the next events. Returns `None` if they have been compacted, in which case the caller
/// must read the keys again.
pub(super) async fn next_events(stream: &mut Stream) -> Result<Option<Vec<Event>>, Status> {
    match stream.receive().await {
        Some(StreamResponse::Watch(response, bytes, _)) => {
            stream.report_sent(bytes);
            match response.canceled {
                true if response.compact_revision != 0 => Ok(None),
                true if response.cancel_reason.contains("ResourceExhausted") => {
                    Err(Status::new(Code::ResourceExhausted, response.cancel_reason))
                }
                true => Err(Status::new(Code::PermissionDenied, response.cancel_reason)),
                false => Ok(Some(response.events)),
            }
        }
        Some(StreamResponse::End(refusal)) => Err(refusal.into()),
        _ => Err(Refusal::Stopped.into()),
    }
}

fn by_age(prefix: &[u8], order: SortOrder, created_max: i64) -> pb::RangeRequest {
    pb::RangeRequest {
        key: Bytes::copy_from_slice(prefix),
        range_end: prefix_end(prefix).into(),
        limit: 1,
        sort_order: order.into(),
        sort_target: SortTarget::Create.into(),
        max_create_revision: created_max,
        ..Default::default()
    }
}

fn if_created(key: &Bytes, created: i64, op: Op) -> pb::TxnRequest {
    if_equal(key, TargetUnion::CreateRevision(created), op)
}

/// A transaction that runs `op` if the key has the given create or mod revision.
pub(super) fn if_equal(key: &Bytes, revision: TargetUnion, op: Op) -> pb::TxnRequest {
    let is_created = matches!(revision, TargetUnion::CreateRevision(_));
    let target = if is_created { CompareTarget::Create } else { CompareTarget::Mod };
    let compare = pb::Compare {
        result: CompareResult::Equal.into(),
        target: target.into(),
        key: key.clone(),
        target_union: Some(revision),
        ..Default::default()
    };
    let success = vec![pb::RequestOp { request: Some(op) }];
    pb::TxnRequest { compare: vec![compare], success, failure: Vec::new() }
}

fn no_such_reply() -> Status {
    Status::new(Code::Internal, "unexpected response type")
}
