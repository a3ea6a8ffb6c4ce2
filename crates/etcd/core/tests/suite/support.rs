//! Builds requests and takes snapshots.

use quorate_contracts::{Progress, Snapshottable};
use quorate_etcd::messages::etcdserverpb as pb;
use quorate_etcd::messages::etcdserverpb::request_op::Request as Op;
use quorate_etcd::store::Store;

pub(crate) fn put(key: &str, value: &str) -> pb::PutRequest {
    pb::PutRequest {
        key: key.to_string().into(),
        value: value.to_string().into(),
        ..Default::default()
    }
}

/// An empty `end` selects only `key`.
pub(crate) fn range(key: &str, end: &str) -> pb::RangeRequest {
    let range_end = end.to_string().into();
    pb::RangeRequest { key: key.to_string().into(), range_end, ..Default::default() }
}

/// An empty `end` selects only `key`.
pub(crate) fn deletion(key: &str, end: &str) -> pb::DeleteRangeRequest {
    let range_end = end.to_string().into();
    pb::DeleteRangeRequest { key: key.to_string().into(), range_end, prev_kv: false }
}

pub(crate) fn compaction(revision: i64) -> pb::CompactionRequest {
    pb::CompactionRequest { revision, physical: false }
}

/// A transaction without conditions.
pub(crate) fn txn(ops: impl IntoIterator<Item = Op>) -> pb::TxnRequest {
    let success = ops.into_iter().map(|op| pb::RequestOp { request: Some(op) }).collect();
    pb::TxnRequest { success, ..Default::default() }
}

pub(crate) fn snapshot(store: &mut Store, slice_bytes: usize) -> Vec<u8> {
    let mut bytes = Vec::new();
    store.begin_snapshot();
    while store.snapshot_slice(slice_bytes, &mut bytes) == Progress::More {}
    bytes
}
