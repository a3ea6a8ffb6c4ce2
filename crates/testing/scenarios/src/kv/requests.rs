//! Builds the requests that several workloads send.

use quorate_etcd::messages::etcdserverpb as pb;
use quorate_etcd::messages::etcdserverpb::compare::{CompareResult, CompareTarget, TargetUnion};
use quorate_etcd::messages::mvccpb::KeyValue;
use quorate_etcd::prefix_end;
use quorate_etcd::server::Request;
use quorate_etcd::store::Store;

pub(super) fn get(key: &str) -> pb::RangeRequest {
    pb::RangeRequest { key: key.to_string().into(), ..Default::default() }
}

pub(super) fn get_prefix(prefix: &str) -> pb::RangeRequest {
    pb::RangeRequest { range_end: prefix_end(prefix.as_bytes()).into(), ..get(prefix) }
}

pub(super) fn put(key: &str, value: &str) -> pb::PutRequest {
    let key = key.to_string().into();
    let value = value.to_string().into();
    pb::PutRequest { key, value, ..Default::default() }
}

pub(super) fn delete(key: &str) -> Request {
    let key = key.to_string().into();
    Request::DeleteRange(pb::DeleteRangeRequest { key, ..Default::default() })
}

/// The condition that a key's `target` has the expected value.
pub(super) fn equals(key: &str, target: CompareTarget, expected: TargetUnion) -> pb::Compare {
    pb::Compare {
        result: CompareResult::Equal.into(),
        target: target.into(),
        key: key.to_string().into(),
        target_union: Some(expected),
        ..Default::default()
    }
}

/// A transaction that performs all puts if all conditions hold.
pub(super) fn put_if(compare: Vec<pb::Compare>, puts: Vec<pb::PutRequest>) -> Request {
    let op = |put| pb::RequestOp { request: Some(pb::request_op::Request::RequestPut(put)) };
    let success = puts.into_iter().map(op).collect();
    Request::Txn(pb::TxnRequest { compare, success, failure: Vec::new() })
}

/// Reads keys straight from a replica's store.
pub(super) fn read(store: &Store, request: &pb::RangeRequest) -> Vec<KeyValue> {
    store.range(request).expect("the newest revision is there").kvs
}
