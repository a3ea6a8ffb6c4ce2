//! Tests of replies, retries and timeouts for unary calls.

use std::time::Duration;

use quorate_contracts::{Refusal as NotTaken, ServiceInput};
use quorate_etcd::command::Tag;
use quorate_etcd::messages::etcdserverpb as pb;
use quorate_etcd::messages::etcdserverpb::alarm_request::AlarmAction;
use quorate_etcd::messages::etcdserverpb::compare::{CompareResult, CompareTarget};
use quorate_etcd::messages::etcdserverpb::request_op::Request as Op;
use quorate_etcd::server::{Context, Request, Response};
use quorate_etcd::{ClientId, Refusal, Sequence};

use super::fixture::{House, ME, put};

fn get(key: &'static str, serializable: bool) -> Request {
    Request::Range(pb::RangeRequest { key: key.into(), serializable, ..Default::default() })
}

fn range(key: &'static str) -> pb::RangeRequest {
    pb::RangeRequest { key: key.into(), ..Default::default() }
}

fn tagged(sequence: u64) -> Context {
    unacknowledged(sequence, sequence)
}

/// Builds the context for a call with a sequence number. `first` is the sequence number of the
/// client's first unanswered call.
fn unacknowledged(sequence: u64, first: u64) -> Context {
    let (sequence, unacknowledged) = (Sequence(sequence), Sequence(first));
    let tag = Tag { client: ClientId(9), sequence, unacknowledged };
    Context { tag: Some(tag), ..Default::default() }
}

/// KV-2: a linearizable read waits for a barrier, and a serializable read does not.
#[test]
fn a_linearizable_read_waits_for_its_barrier() {
    let mut house = House::new();
    house.put("a", "1");
    house.barriers = Some(Vec::new());
    let (first, second) = (
        house.ask(Context::default(), get("a", false)),
        house.ask(Context::default(), get("a", false)),
    );
    let local = house.ask(Context::default(), get("a", true));
    assert!(house.answer(local).is_some() && house.answer(first).is_none());
    let third = house.ask(Context::default(), get("a", false));
    let barriers = house.barriers.replace(Vec::new()).expect("they are kept");
    assert_eq!(
        barriers.len(),
        2,
        "reads that come while two barriers are under way share the next"
    );
    house.step(ServiceInput::ReadReady { id: barriers[0] });
    assert!(
        house.answer(first).is_some()
            && house.answer(second).is_none()
            && house.answer(third).is_none()
    );
    house.step(ServiceInput::ReadReady { id: barriers[1] });
    let next = house.barriers.take().expect("they are kept");
    assert!(house.answer(second).is_some() && house.answer(third).is_none() && next.len() == 1);
    house.step(ServiceInput::ReadReady { id: next[0] });
    assert!(house.answer(third).is_some());
}

/// KV-5: if no leader confirms a read's barrier, the read is never served from the local state,
/// which may be stale.
#[test]
fn a_linearizable_read_without_a_leader_times_out() {
    let mut house = House::new();
    house.put("a", "1");
    house.barriers = Some(Vec::new());
    let call = house.ask(Context::default(), get("a", false));
    for id in house.barriers.replace(Vec::new()).expect("they are kept") {
        house.step(ServiceInput::ReadRefused { id, reason: NotTaken::NoLeader });
    }
    house.elect(None, 2);
    house.pass(Duration::from_secs(8));
    assert_eq!(house.answer(call), Some(Err(Refusal::Timeout)));
}

/// KV-5: a refused proposal is retried when there is a leader, and is applied only once.
#[test]
fn a_refused_proposal_is_retried() {
    let mut house = House::new();
    house.elect(None, 2);
    house.lost = Some(Vec::new());
    let call = house.ask(Context::default(), Request::Put(put("a", "1")));
    let lost = house.lost.take().expect("it was proposed");
    house.step(ServiceInput::Refused { id: lost[0].id(), reason: NotTaken::NoLeader });
    assert_eq!(house.answer(call), None);
    house.elect(Some(ME), 3);
    assert!(matches!(house.answer(call), Some(Ok(Response::Put(_)))));
    assert_eq!(house.store.revision().0, 2);
}

/// KV-3: after a leader change, a call with a sequence number is retried and applied once. A call
/// without one is not retried.
#[test]
fn only_numbered_calls_are_retried_after_a_leader_change() {
    let mut house = House::new();
    house.call(Request::OpenClient(ClientId(9))).expect("it is new");
    house.lost = Some(Vec::new());
    let plain = house.ask(Context::default(), Request::Put(put("plain", "1")));
    let numbered = house.ask(tagged(1), Request::Put(put("numbered", "1")));
    let lost = house.lost.take().expect("they were proposed");
    house.elect(Some(ME), 2);
    assert!(matches!(house.answer(numbered), Some(Ok(_))));
    assert_eq!(house.answer(plain), None);
    // The old leader's entries turn out to have survived, and are committed.
    lost.iter().for_each(|proposal| house.commit(proposal));
    assert!(matches!(house.answer(plain), Some(Ok(_))));
    assert_eq!(house.store.revision().0, 3, "each is done once");
}

#[test]
fn a_call_with_an_unknown_outcome_times_out() {
    let mut house = House::new();
    house.lost = Some(Vec::new());
    let first = house.ask(Context::default(), Request::Put(put("a", "1")));
    house.pass(Duration::from_secs(8));
    let second = house.ask(Context::default(), Request::Put(put("a", "1")));
    house.elect(Some(ME), 2);
    house.pass(Duration::from_secs(8));
    assert_eq!(house.answer(first), Some(Err(Refusal::Timeout)));
    assert_eq!(house.answer(second), Some(Err(Refusal::TimeoutLeaderFailed)));
    assert_eq!(house.server.proposals_failed(), 2);
}

/// KV-4: if a reply is too large to cache, its revision and outcome are still kept and returned to
/// a retry.
#[test]
fn a_retry_of_a_call_with_a_large_reply_gets_only_the_outcome() {
    let mut house = House::new();
    house.call(Request::OpenClient(ClientId(9))).expect("it is new");
    let large = "x".repeat(5_000);
    house.put("a", &large);
    let put_a = Request::Put(pb::PutRequest { prev_kv: true, ..put("a", &large) });
    let is_there = pb::Compare {
        result: CompareResult::Greater.into(),
        target: CompareTarget::Version.into(),
        key: "a".into(),
        ..Default::default()
    };
    let success = [Op::RequestPut(put("b", "1")), Op::RequestRange(range("a"))];
    let success = success.map(|op| pb::RequestOp { request: Some(op) }).to_vec();
    let txn = pb::TxnRequest { compare: vec![is_there], success, failure: Vec::new() };
    let delete = pb::DeleteRangeRequest { key: "a".into(), prev_kv: true, ..Default::default() };
    let requests = [put_a, Request::Txn(txn), Request::DeleteRange(delete)];
    for (request, sequence) in requests.iter().zip(1..) {
        house.ask(unacknowledged(sequence, 1), request.clone());
    }
    assert_eq!(house.get("a"), None, "the transaction would fail now");
    let left = [1, 2, 3].map(|sequence| {
        let request = requests[sequence as usize - 1].clone();
        let again = house.ask(unacknowledged(sequence, 1), request);
        match house.answer(again) {
            Some(Ok(Response::DoneBefore(left))) => *left,
            other => panic!("{other:?}"),
        }
    });
    let revision = |header: Option<pb::ResponseHeader>| header.map(|header| header.revision);
    assert!(matches!(&left[0], Response::Put(reply) if revision(reply.header) == Some(3)));
    assert!(matches!(&left[1], Response::Txn(reply) if reply.succeeded), "{left:?}");
    assert!(matches!(&left[2], Response::DeleteRange(reply) if reply.deleted == 1), "{left:?}");
}

/// KV-4: if a reply is large only because it contains many small responses, it is fully
/// reconstructed from the retried request.
#[test]
fn a_retry_gets_a_large_reply_in_full_if_it_has_no_keys() {
    let mut house = House::new();
    house.call(Request::OpenClient(ClientId(9))).expect("it is new");
    let op = |at| pb::RequestOp { request: Some(Op::RequestPut(put(&format!("k{at}"), "1"))) };
    let txn = pb::TxnRequest { success: (0..128).map(op).collect(), ..Default::default() };
    let first = house.ask(tagged(1), Request::Txn(txn.clone()));
    house.put("k", "1");
    let again = house.ask(tagged(1), Request::Txn(txn));
    assert!(matches!(house.answer(first), Some(Ok(Response::Txn(_)))));
    assert_eq!(house.answer(again), house.answer(first));
}

/// KV-4: retrying a completed write succeeds even when the store is out of space.
#[test]
fn a_retry_of_an_applied_write_succeeds_despite_the_quota() {
    let mut house = House::with(|config| config.quota_bytes = 2_000_000);
    house.call(Request::OpenClient(ClientId(9))).expect("it is new");
    let large = "x".repeat(1_000_000);
    let first = house.ask(tagged(1), Request::Put(put("a", &large)));
    house.put("b", &large[..900_000]);
    let again = house.ask(tagged(1), Request::Put(put("a", &large)));
    assert!(matches!(house.answer(first), Some(Ok(Response::Put(_)))));
    assert_eq!(house.answer(again), house.answer(first));
    let new = house.ask(tagged(2), Request::Put(put("c", &large)));
    assert_eq!(house.answer(new), Some(Err(Refusal::NoSpace)));
}

/// KV-4: on a full disk, a retry gets the earlier attempt's result if the server has it. Otherwise,
/// the outcome is reported as unknown. A call without a sequence number is never treated as a
/// retry.
#[test]
fn a_retry_on_a_full_disk_gets_the_outcome_of_the_first_attempt() {
    let mut house = House::new();
    house.call(Request::OpenClient(ClientId(9))).expect("it is new");
    let first = house.ask(tagged(1), Request::Put(put("a", "1")));
    assert!(matches!(house.answer(first), Some(Ok(Response::Put(_)))));
    let mut refuse = |context, reason| {
        house.lost = Some(Vec::new());
        let call = house.ask(context, Request::Put(put("a", "1")));
        let lost = house.lost.take().expect("it was proposed");
        house.step(ServiceInput::Refused { id: lost[0].id(), reason });
        house.answer(call)
    };
    let plain = refuse(Context::default(), NotTaken::NoRoom);
    assert_eq!(plain, Some(Err(Refusal::NoSpace)));
    let unknown = [NotTaken::NoRoom, NotTaken::Busy].map(|reason| refuse(tagged(2), reason));
    assert_eq!(unknown, [Some(Err(Refusal::NoRoom)), Some(Err(Refusal::Timeout))]);
    let done = [NotTaken::NoRoom, NotTaken::Busy].map(|reason| refuse(tagged(1), reason));
    assert_eq!(done, [house.answer(first), house.answer(first)]);
    assert_eq!(house.store.revision().0, 2, "it was done once");
}

/// KV-4: a call with an unregistered client id is rejected.
#[test]
fn an_unknown_client_is_refused() {
    let mut house = House::new();
    let call = house.ask(tagged(1), Request::Put(put("a", "1")));
    assert_eq!(house.answer(call), Some(Err(Refusal::ClientUnknown)));
    assert_eq!(house.store.revision().0, 1);
}

/// KV-4: only idle clients expire.
#[test]
fn silent_clients_expire() {
    let mut house = House::with(|config| config.client_idle_ms = 10_000);
    house.call(Request::OpenClient(ClientId(9))).expect("it is new");
    house.pass(Duration::from_secs(8));
    house.ask(tagged(1), Request::Put(put("a", "1")));
    house.pass(Duration::from_secs(8));
    let call = house.ask(tagged(2), Request::Put(put("a", "2")));
    assert!(matches!(house.answer(call), Some(Ok(_))));
    house.pass(Duration::from_secs(15));
    let call = house.ask(tagged(3), Request::Put(put("a", "3")));
    assert_eq!(house.answer(call), Some(Err(Refusal::ClientUnknown)));
    assert_eq!(house.get("a").as_deref(), Some("2"));
}

/// KV-1: history is compacted after the retention period. The revision that was current at the cutoff stays readable.
#[test]
fn old_history_is_compacted() {
    let mut house = House::with(|config| config.history_ms = 60_000);
    let read = |house: &mut House, revision| {
        let range = pb::RangeRequest { revision, ..range("a") };
        house.call(Request::Range(range)).map(drop)
    };
    for _ in 0..5 {
        house.put("a", "early");
    }
    house.pass(Duration::from_secs(59));
    for _ in 0..5 {
        house.put("a", "late");
    }
    assert_eq!(read(&mut house, 2), Ok(()), "a minute has not passed");
    house.pass(Duration::from_secs(8));
    assert_eq!(read(&mut house, 5), Err(Refusal::Compacted));
    assert_eq!(read(&mut house, 6), Ok(()));
    house.pass(Duration::from_secs(600));
    assert_eq!(read(&mut house, 10), Err(Refusal::Compacted));
    assert_eq!(house.get("a").as_deref(), Some("late"));
}

/// KV-9: leases count against the quota. If the alarm is cleared while the store is still full, the
/// next lease grant raises the alarm again.
#[test]
fn a_full_store_grants_no_lease() {
    let mut house = House::with(|config| config.quota_bytes = 10_000);
    while house.call(Request::Put(put("a", ""))).is_ok() {}
    let disarm = pb::AlarmRequest {
        action: AlarmAction::Deactivate.into(),
        member_id: ME.0,
        alarm: pb::AlarmType::Nospace.into(),
    };
    house.call(Request::Alarm(disarm)).expect("it can be lowered");
    assert_eq!(house.store.alarms().count(), 0);
    let lease = pb::LeaseGrantRequest { ttl: 60, id: 5 };
    assert_eq!(house.call(Request::LeaseGrant(lease)), Err(Refusal::NoSpace));
    assert_eq!(house.store.alarms().count(), 1);
}

/// KV-9: requests that exceed the size limit or the quota change nothing.
#[test]
fn the_request_size_limit_and_the_storage_quota_are_enforced() {
    let mut house = House::with(|config| config.quota_bytes = 2_000_000);
    let large = "x".repeat(1_600_000);
    assert_eq!(house.call(Request::Put(put("a", &large))), Err(Refusal::RequestTooLarge));
    house.put("a", &large[..1_500_000]);
    assert_eq!(house.call(Request::Put(put("b", &large[..600_000]))), Err(Refusal::NoSpace));
    assert_eq!(
        house.call(Request::Put(put("b", "small"))),
        Err(Refusal::NoSpace),
        "the alarm is raised for all"
    );
    let Ok(Response::Alarm(alarms)) = house.call(Request::Alarm(pb::AlarmRequest::default()))
    else {
        panic!()
    };
    assert_eq!(alarms.alarms.len(), 1);
    let delete = pb::DeleteRangeRequest { key: "a".into(), ..Default::default() };
    house.call(Request::DeleteRange(delete)).expect("deleting goes on");
}

/// KV-1: a physical compaction returns once the space is freed. Other compactions return immediately.
#[test]
fn a_physical_compaction_waits_until_the_space_is_free() {
    let mut house = House::new();
    for _ in 0..20_000 {
        house.put("a", "1");
        house.replies.clear();
    }
    let compact =
        |revision, physical| Request::Compact(pb::CompactionRequest { revision, physical });
    house.call(compact(10_000, false)).expect("it is answered at once");
    let full = house.store.bytes();
    let call = house.ask(Context::default(), compact(20_000, true));
    assert_eq!(house.answer(call), None);
    house.pass(Duration::from_secs(2));
    assert!(matches!(house.answer(call), Some(Ok(Response::Done(_)))));
    assert!(house.store.bytes() < full / 50, "{} of {full} bytes are left", house.store.bytes());
    let call = house.ask(Context::default(), compact(20_001, true));
    assert!(house.answer(call).is_some(), "there was little to do");
}

/// KV-9: activating the `NONE` alarm has no effect, and the node stays healthy.
#[test]
fn activating_alarm_type_none_raises_no_alarm() {
    let mut house = House::new();
    let action = pb::alarm_request::AlarmAction::Activate.into();
    let none = pb::AlarmRequest { action, member_id: 1, ..Default::default() };
    house.call(Request::Alarm(none)).expect("it is answered");
    assert_eq!(house.store.alarms().count(), 0);
}

/// KV-2: like other calls, reads and writes that require a leader wait for an election to finish.
/// Each of them runs only once.
#[test]
fn calls_that_require_a_leader_wait_for_an_election() {
    let mut house = House::new();
    house.elect(None, 2);
    let context = || Context { requires_leader: true, ..Default::default() };
    let calls = [Request::Put(put("a", "1")), get("a", false), get("a", true)]
        .map(|request| house.ask(context(), request));
    house.pass(Duration::from_secs(2));
    assert!(calls.iter().all(|call| house.answer(*call).is_none()), "there may be a leader soon");
    house.elect(Some(ME), 3);
    assert!(calls.iter().all(|call| matches!(house.answer(*call), Some(Ok(_)))));
    assert_eq!(house.store.revision().0, 2);
}

/// KV-2: if the server has had no leader for a long time, calls that require a leader are rejected
/// and never run.
#[test]
fn calls_that_require_a_leader_fail_after_a_long_time_without_one() {
    let mut house = House::new();
    house.elect(None, 2);
    let context = || Context { requires_leader: true, ..Default::default() };
    let early = house.ask(context(), Request::Put(put("a", "1")));
    house.pass(Duration::from_secs(4));
    assert_eq!(house.answer(early), Some(Err(Refusal::NoLeader)));
    let late = house.ask(context(), Request::Put(put("a", "1")));
    assert_eq!(house.answer(late), Some(Err(Refusal::NoLeader)));
    house.elect(Some(ME), 3);
    assert_eq!(house.get("a"), None);
}

/// KV-7: writes from many clients can be in flight concurrently, and each write gets its own reply.
#[test]
fn many_calls_are_in_flight_at_once() {
    let mut house = House::new();
    house.lost = Some(Vec::new());
    let write = |n: usize| Request::Put(put(&format!("k{n:03}"), &n.to_string()));
    let calls: Vec<_> = (0..300).map(|n| house.ask(Context::default(), write(n))).collect();
    let proposals = house.lost.take().expect("they are kept");
    assert_eq!(proposals.len(), 300, "proposed before any is answered");
    assert!(calls.iter().all(|call| house.answer(*call).is_none()));
    for (n, proposal) in proposals.iter().enumerate() {
        house.commit(proposal);
        let answer = house.answer(calls[n]);
        let Some(Ok(Response::Put(put))) = answer else { panic!("call {n}: {answer:?}") };
        assert_eq!(put.header.map(|header| header.revision), Some(n as i64 + 2));
    }
}
