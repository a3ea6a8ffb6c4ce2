//! The requests that read and change a queue of leased keys.

use bytes::Bytes;

use super::unexpected;
use crate::grpc::Status;
use crate::messages::etcdserverpb as pb;
use crate::messages::etcdserverpb::compare::{CompareResult, CompareTarget, TargetUnion};
use crate::messages::etcdserverpb::range_request::{SortOrder, SortTarget};
use crate::messages::etcdserverpb::request_op::Request as Op;
use crate::messages::etcdserverpb::watch_create_request::FilterType;
use crate::messages::etcdserverpb::watch_request::RequestUnion;
use crate::messages::mvccpb::KeyValue;
use crate::server::{Request, Response};
use crate::{Code, prefix_end};

fn prefix(name: &[u8]) -> Bytes {
    [name, b"/"].concat().into()
}

/// The key of a lease in a queue.
pub(super) fn key(name: &[u8], lease: i64) -> Bytes {
    [&prefix(name)[..], format!("{lease:x}").as_bytes()].concat().into()
}

/// Reads the oldest key.
pub(super) fn first(name: &[u8]) -> Request {
    by_age(name, SortOrder::Ascend, 0)
}

/// Reads the newest key that is older than the revision `created`.
pub(super) fn predecessor(name: &[u8], created: i64) -> Request {
    by_age(name, SortOrder::Descend, created - 1)
}

fn by_age(name: &[u8], order: SortOrder, created_max: i64) -> Request {
    let prefix = prefix(name);
    Request::Range(pb::RangeRequest {
        range_end: prefix_end(&prefix).into(),
        key: prefix,
        limit: 1,
        sort_order: order.into(),
        sort_target: SortTarget::Create.into(),
        max_create_revision: created_max,
        ..Default::default()
    })
}

pub(super) fn get(key: &Bytes) -> pb::RangeRequest {
    pb::RangeRequest { key: key.clone(), ..Default::default() }
}

pub(super) fn delete(key: &Bytes) -> pb::DeleteRangeRequest {
    pb::DeleteRangeRequest { key: key.clone(), ..Default::default() }
}

/// The key that a read has found, if any.
pub(super) fn found(response: Response) -> Result<(Option<KeyValue>, pb::ResponseHeader), Status> {
    let Response::Range(reply) = response else { return Err(unexpected()) };
    Ok((reply.kvs.into_iter().next(), reply.header.unwrap_or_default()))
}

/// Watches for the deletion of a key after the revision `seen`.
pub(super) fn watch_deletion(key: Bytes, seen: i64) -> pb::WatchRequest {
    let filters = vec![FilterType::Noput.into()];
    watch(pb::WatchCreateRequest { key, filters, ..Default::default() }, seen)
}

/// Watches for any change of a queue after the revision `seen`.
pub(super) fn watch_all(name: &[u8], seen: i64) -> pb::WatchRequest {
    let key = prefix(name);
    let range_end = prefix_end(&key).into();
    watch(pb::WatchCreateRequest { key, range_end, ..Default::default() }, seen)
}

fn watch(keys: pb::WatchCreateRequest, seen: i64) -> pb::WatchRequest {
    let create = pb::WatchCreateRequest { start_revision: seen + 1, ..keys };
    pb::WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) }
}

/// Whether the queue must be read again: the watch has events, or its events have been compacted.
pub(super) fn has_changed(response: pb::WatchResponse) -> Result<bool, Status> {
    match response.canceled {
        true if response.compact_revision != 0 => Ok(true),
        true if response.cancel_reason.contains("ResourceExhausted") => {
            Err(Status::new(Code::ResourceExhausted, response.cancel_reason))
        }
        true => Err(Status::new(Code::PermissionDenied, response.cancel_reason)),
        false => Ok(!response.events.is_empty()),
    }
}

/// Runs `txn` only if the queue has a key that is older than the revision `created`.
pub(super) fn unless_first(name: &[u8], created: i64, txn: pb::TxnRequest) -> pb::TxnRequest {
    let key = prefix(name);
    let none_is_older = pb::Compare {
        result: CompareResult::Greater.into(),
        target: CompareTarget::Create.into(),
        range_end: prefix_end(&key).into(),
        key,
        target_union: Some(TargetUnion::CreateRevision(created - 1)),
    };
    let failure = vec![pb::RequestOp { request: Some(Op::RequestTxn(txn)) }];
    pb::TxnRequest { compare: vec![none_is_older], success: Vec::new(), failure }
}

pub(super) fn if_created(key: &Bytes, created: i64, op: Op) -> pb::TxnRequest {
    if_equal(key, TargetUnion::CreateRevision(created), op)
}

/// A transaction that runs `op` if the key has the given create or mod revision.
pub fn if_equal(key: &Bytes, revision: TargetUnion, op: Op) -> pb::TxnRequest {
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
