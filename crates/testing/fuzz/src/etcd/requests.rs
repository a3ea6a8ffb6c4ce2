//! Requests of etcd's key-value API. All pass the checks that a server makes before it proposes.

use bytes::Bytes;
use quorate_etcd::check;
use quorate_etcd::messages::etcdserverpb as pb;
use quorate_etcd::messages::etcdserverpb::compare::TargetUnion;
use quorate_etcd::messages::etcdserverpb::request_op::Request;
use quorate_etcd::store::Store;

use crate::choices::Choices;

pub(super) fn key(c: &mut Choices<'_>) -> Bytes {
    match c.byte() {
        byte @ ..200 => vec![b'a' + byte % 10].into(),
        200..220 => vec![b'a', c.byte()].into(),
        220..250 => {
            Bytes::from_static(c.pick(&[&b"\0"[..], b"\0\0", b"a\0", b"\xff", b"\xff\xff"]))
        }
        250.. => vec![b'k'; c.pick(&[127, 128, 256, 300, 70_000])].into(),
    }
}

/// One key, all later keys, or any end, which may be before the start.
pub(super) fn range_end(c: &mut Choices<'_>) -> Bytes {
    match c.below(4) {
        ..2 => Bytes::new(),
        2 => Bytes::from_static(b"\0"),
        _ => key(c),
    }
}

pub(super) fn lease(c: &mut Choices<'_>) -> i64 {
    c.pick(&[1, 1, 1, 2, 2, -1, 0, i64::MIN, i64::MAX])
}

/// Usually a recent revision.
pub(super) fn revision(c: &mut Choices<'_>, store: &Store) -> i64 {
    let recent = store.revision().0 - c.pick(&[0, 0, 1, 2, 5, 20]);
    c.near(recent as u64) as i64
}

pub(super) fn put(c: &mut Choices<'_>) -> pb::PutRequest {
    let [prev_kv, ignore_value, ignore_lease] = [c.flag(), c.one_in(10), c.one_in(10)];
    let value = if ignore_value { Bytes::new() } else { c.data() };
    let lease = if ignore_lease || !c.one_in(3) { 0 } else { lease(c) };
    pb::PutRequest { key: key(c), value, lease, prev_kv, ignore_value, ignore_lease }
}

pub(super) fn delete(c: &mut Choices<'_>) -> pb::DeleteRangeRequest {
    pb::DeleteRangeRequest { key: key(c), range_end: range_end(c), prev_kv: c.flag() }
}

pub(super) fn range(c: &mut Choices<'_>, store: &Store) -> pb::RangeRequest {
    let filters = c.rarely(|c| [(); 4].map(|()| c.option(|c| revision(c, store)).unwrap_or(0)));
    let [min_mod_revision, max_mod_revision, min_create_revision, max_create_revision] =
        filters.unwrap_or_default();
    pb::RangeRequest {
        key: key(c),
        range_end: range_end(c),
        limit: c.number() as i64,
        revision: c.option(|c| revision(c, store)).unwrap_or(0),
        sort_order: c.below(3) as i32,
        sort_target: c.below(5) as i32,
        serializable: false,
        keys_only: c.one_in(4),
        count_only: c.one_in(8),
        min_mod_revision,
        max_mod_revision,
        min_create_revision,
        max_create_revision,
    }
}

/// Drops operations from the end until no key is written twice.
pub(super) fn txn(c: &mut Choices<'_>, store: &Store) -> pb::TxnRequest {
    let mut txn = if c.one_in(24) { many_puts(c) } else { nested_txn(c, store, 2) };
    while check::txn(&txn).is_err() {
        txn.failure.pop().or_else(|| txn.success.pop());
    }
    txn
}

/// A transaction with enough puts to fill a leaf of the index, and to create more garbage than one command
/// collects.
fn many_puts(c: &mut Choices<'_>) -> pb::TxnRequest {
    let prefix = [b'a' + c.below(3) as u8, c.below(2) as u8];
    let lease = c.option(lease).unwrap_or(0);
    let put = |number| {
        let key = Bytes::from([&prefix[..], &[number]].concat());
        let request = Request::RequestPut(pb::PutRequest { key, lease, ..Default::default() });
        pb::RequestOp { request: Some(request) }
    };
    pb::TxnRequest { success: (0..128).map(put).collect(), ..Default::default() }
}

fn nested_txn(c: &mut Choices<'_>, store: &Store, depth: u8) -> pb::TxnRequest {
    pb::TxnRequest {
        compare: c.list(2, |c| compare(c, store)),
        success: c.list(4, |c| op(c, store, depth)),
        failure: c.list(2, |c| op(c, store, depth)),
    }
}

fn op(c: &mut Choices<'_>, store: &Store, depth: u8) -> pb::RequestOp {
    let request = match c.below(8) {
        3..5 => Request::RequestDeleteRange(delete(c)),
        5..7 => Request::RequestRange(range(c, store)),
        7 if depth > 0 => Request::RequestTxn(nested_txn(c, store, depth - 1)),
        _ => Request::RequestPut(put(c)),
    };
    pb::RequestOp { request: Some(request) }
}

/// The target may be unknown, and may not match the value.
fn compare(c: &mut Choices<'_>, store: &Store) -> pb::Compare {
    let target = c.below(6);
    let target_union = match target {
        0 => Some(TargetUnion::Version(c.number() as i64)),
        1 => Some(TargetUnion::CreateRevision(revision(c, store))),
        2 => Some(TargetUnion::ModRevision(revision(c, store))),
        3 => Some(TargetUnion::Value(c.data())),
        4 => Some(TargetUnion::Lease(lease(c))),
        _ => None,
    };
    pb::Compare {
        result: c.below(5) as i32,
        target: c.near(target as u64) as i32,
        key: key(c),
        target_union,
        range_end: range_end(c),
    }
}

/// Usually clears an alarm if there is one, because it blocks most other requests.
pub(super) fn alarm(c: &mut Choices<'_>, store: &Store) -> pb::AlarmRequest {
    match store.alarms().next() {
        Some((member_id, alarm)) if !c.one_in(8) => {
            pb::AlarmRequest { action: 2, member_id, alarm: alarm.into() }
        }
        _ => {
            let request = pb::AlarmRequest {
                action: c.below(3) as i32,
                member_id: c.number(),
                alarm: c.below(4) as i32,
            };
            let action = if check::changes_alarms(&request) { request.action } else { 2 };
            pb::AlarmRequest { action, ..request }
        }
    }
}
