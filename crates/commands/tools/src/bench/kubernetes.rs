//! Keys, updates and a watch in the style of Kubernetes' API server, for `quorate bench kv`.

use std::io;

use bytes::Bytes;
use quorate_client::kv::{Connection, StreamEvent};
use quorate_etcd::messages::etcdserverpb as pb;
use quorate_etcd::messages::etcdserverpb::compare::{CompareResult, CompareTarget, TargetUnion};
use quorate_etcd::messages::etcdserverpb::request_op::Request;
use quorate_etcd::messages::etcdserverpb::watch_request::RequestUnion;

/// The key prefix. It is not `/registry` itself, where a real Kubernetes cluster keeps its objects.
const PREFIX: &str = "quorate-bench/registry/pods/";

pub(super) fn key(number: u64) -> Bytes {
    let namespace = number / 500;
    let pod = number % 500;
    format!("{PREFIX}production-team-{namespace:03}/storefront-deployment-5c689d88bb-{pod:05}")
        .into()
}

/// A put that is conditional on the key's revision. The condition always holds, so every update is a write.
pub(super) fn update(put: pb::PutRequest) -> pb::TxnRequest {
    let only = |request| vec![pb::RequestOp { request: Some(request) }];
    let read = pb::RangeRequest { key: put.key.clone(), ..Default::default() };
    let exists = pb::Compare {
        key: put.key.clone(),
        target: CompareTarget::Mod.into(),
        result: CompareResult::Greater.into(),
        target_union: Some(TargetUnion::ModRevision(0)),
        ..Default::default()
    };
    pb::TxnRequest {
        compare: vec![exists],
        success: only(Request::RequestPut(put)),
        failure: only(Request::RequestRange(read)),
    }
}

/// Receives every change with the previous value, and returns the error that ends the watch.
pub(super) async fn watch(channel: &mut Connection) -> io::Error {
    let range_end = quorate_etcd::prefix_end(PREFIX.as_bytes()).into();
    let create = pb::WatchCreateRequest {
        key: PREFIX.into(),
        range_end,
        prev_kv: true,
        ..Default::default()
    };
    let create = pb::WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) };
    if channel.begin("/etcdserverpb.Watch/Watch", &create, false).is_none() {
        return io::Error::other("the server accepts no calls");
    }
    loop {
        match channel.next().await {
            Ok(StreamEvent::End(..)) => return io::Error::other("the server ended the watch"),
            Ok(_) => {}
            Err(error) => return error,
        }
    }
}
