//! Tests of nested and invalid transactions.

use quorate_etcd::Refusal;
use quorate_etcd::check;
use quorate_etcd::command::{Body, Reply};
use quorate_etcd::messages::etcdserverpb as pb;
use quorate_etcd::messages::etcdserverpb::request_op::Request;

use super::script::Player;
use crate::support::{self, deletion, range};

fn put(key: &str) -> pb::RequestOp {
    pb::RequestOp { request: Some(Request::RequestPut(support::put(key, "x"))) }
}

fn delete(key: &str, range_end: &str) -> pb::RequestOp {
    pb::RequestOp { request: Some(Request::RequestDeleteRange(deletion(key, range_end))) }
}

fn get_at(key: &str, revision: i64) -> pb::RequestOp {
    let range = pb::RangeRequest { revision, ..range(key, "") };
    pb::RequestOp { request: Some(Request::RequestRange(range)) }
}

fn txn(success: Vec<pb::RequestOp>, failure: Vec<pb::RequestOp>) -> pb::TxnRequest {
    pb::TxnRequest { compare: Vec::new(), success, failure }
}

fn nested(success: Vec<pb::RequestOp>, failure: Vec<pb::RequestOp>) -> pb::RequestOp {
    pb::RequestOp { request: Some(Request::RequestTxn(txn(success, failure))) }
}

/// KV-9: transactions that would write a key twice are rejected.
#[test]
fn a_transaction_may_not_write_a_key_twice() {
    let duplicate = Err(Refusal::DuplicateKey);
    let table = [
        (txn(vec![put("a"), put("b")], vec![put("a")]), Ok(())),
        (txn(vec![put("a"), put("a")], vec![]), duplicate),
        (txn(vec![], vec![put("a"), put("a")]), duplicate),
        (txn(vec![put("b"), delete("a", "c")], vec![]), duplicate),
        (txn(vec![put("c"), delete("a", "c")], vec![]), Ok(())),
        (txn(vec![delete("a", "c"), delete("b", "d")], vec![]), Ok(())),
        // The branches of a nested transaction are mutually exclusive.
        (txn(vec![nested(vec![put("a")], vec![put("a")])], vec![]), Ok(())),
        (txn(vec![put("a"), nested(vec![], vec![put("a")])], vec![]), duplicate),
        (
            txn(vec![nested(vec![put("a")], vec![]), nested(vec![put("a")], vec![])], vec![]),
            duplicate,
        ),
        (txn(vec![nested(vec![delete("a", "")], vec![]), put("a")], vec![]), duplicate),
    ];
    for (request, expected) in table {
        assert_eq!(check::txn(&request), expected, "{request:?}");
    }
}

/// KV-9: transactions have an operation limit, and nested operations count against it.
#[test]
fn a_transaction_has_at_most_128_operations() {
    let gets = |count| vec![get_at("k", 0); count];
    assert_eq!(check::txn(&txn(gets(128), gets(128))), Ok(()));
    assert_eq!(check::txn(&txn(gets(129), vec![])), Err(Refusal::TooManyOps));
    assert_eq!(check::txn(&txn(vec![nested(gets(127), vec![])], vec![])), Ok(()));
    assert_eq!(check::txn(&txn(vec![nested(gets(128), vec![])], vec![])), Err(Refusal::TooManyOps));
    assert_eq!(
        check::txn(&txn(vec![pb::RequestOp { request: None }], vec![])),
        Err(Refusal::KeyNotFound)
    );
}

/// KV-9: a nested read of an invalid revision fails the transaction before anything is written.
#[test]
fn a_transaction_is_checked_whole_before_it_writes() {
    let mut player = Player::default();
    let request = txn(vec![put("a"), nested(vec![put("b"), get_at("a", 99)], vec![])], vec![]);
    let (outcome, events) = player.apply(Body::Txn(request));
    assert_eq!(outcome.result, Err(Refusal::FutureRevision));
    assert_eq!((outcome.revision.0, events.len()), (1, 0));
}

/// KV-1: each operation in a transaction sees the effects of the earlier ones. All operations share
/// one revision.
#[test]
fn later_operations_see_earlier_ones() {
    let mut player = Player::default();
    let request =
        txn(vec![put("a"), nested(vec![get_at("a", 0), put("b")], vec![]), get_at("b", 0)], vec![]);
    let (outcome, _) = player.apply(Body::Txn(request));
    let Ok(Reply::Txn(reply)) = outcome.result else { panic!("{outcome:?}") };
    let Some(pb::response_op::Response::ResponseTxn(inner)) = &reply.responses[1].response else {
        panic!()
    };
    let Some(pb::response_op::Response::ResponseRange(a)) = &inner.responses[0].response else {
        panic!()
    };
    let Some(pb::response_op::Response::ResponseRange(b)) = &reply.responses[2].response else {
        panic!()
    };
    assert_eq!((a.kvs[0].mod_revision, b.kvs[0].mod_revision, outcome.revision.0), (2, 2, 2));
    assert_eq!(a.header.as_ref().map(|header| header.revision), Some(2));
}
