//! Tests of replies, retries and timeouts for unary calls.

use std::time::Duration;

use quorate_contracts::{Refusal as NotTaken, ServiceInput};
use quorate_etcd::messages::etcdserverpb as pb;
use quorate_etcd::messages::etcdserverpb::alarm_request::AlarmAction;
use quorate_etcd::messages::etcdserverpb::compare::{CompareResult, CompareTarget};
use quorate_etcd::messages::etcdserverpb::request_op::Request as Op;
use quorate_etcd::server::{Context, Request, Response};
use quorate_etcd::{ClientId, Refusal};

use super::fixture::{Fixture, ME, delete, grant, numbered, space_alarm};
use crate::support::{deletion, put, range, txn};

const CLIENT: ClientId = ClientId(9);

fn get(key: &str, serializable: bool) -> Request {
    Request::Range(pb::RangeRequest { serializable, ..range(key, "") })
}

fn tagged(sequence: u64) -> Context {
    numbered(CLIENT, sequence, sequence)
}

/// KV-2: a linearizable read waits for a barrier, and a serializable read does not.
#[test]
fn a_linearizable_read_waits_for_its_barrier() {
    let mut fixture = Fixture::new();
    fixture.put("a", "1");
    fixture.barriers = Some(Vec::new());
    let first = fixture.ask(Context::default(), get("a", false));
    let second = fixture.ask(Context::default(), get("a", false));
    let local = fixture.ask(Context::default(), get("a", true));
    assert!(fixture.answer(local).is_some() && fixture.answer(first).is_none());
    let third = fixture.ask(Context::default(), get("a", false));
    let barriers = fixture.barriers.replace(Vec::new()).expect("they are kept");
    assert_eq!(
        barriers.len(),
        2,
        "reads that come while two barriers are under way share the next"
    );
    fixture.step(ServiceInput::ReadReady { id: barriers[0] });
    assert!(
        fixture.answer(first).is_some()
            && fixture.answer(second).is_none()
            && fixture.answer(third).is_none()
    );
    fixture.step(ServiceInput::ReadReady { id: barriers[1] });
    let next = fixture.barriers.take().expect("they are kept");
    assert!(fixture.answer(second).is_some() && fixture.answer(third).is_none() && next.len() == 1);
    fixture.step(ServiceInput::ReadReady { id: next[0] });
    assert!(fixture.answer(third).is_some());
}

/// KV-5: if no leader confirms a read's barrier, the read is never served from the local state,
/// which may be stale.
#[test]
fn a_linearizable_read_without_a_leader_times_out() {
    let mut fixture = Fixture::new();
    fixture.put("a", "1");
    fixture.barriers = Some(Vec::new());
    let call = fixture.ask(Context::default(), get("a", false));
    for id in fixture.barriers.replace(Vec::new()).expect("they are kept") {
        fixture.step(ServiceInput::ReadRefused { id, reason: NotTaken::NoLeader });
    }
    fixture.elect(None, 2);
    fixture.pass(Duration::from_secs(8));
    assert_eq!(fixture.answer(call), Some(Err(Refusal::Timeout)));
}

/// KV-5: a refused proposal is retried when there is a leader, and is applied only once.
#[test]
fn a_refused_proposal_is_retried() {
    let mut fixture = Fixture::new();
    fixture.elect(None, 2);
    let (call, lost) = fixture.lose(Context::default(), Request::Put(put("a", "1")));
    fixture.step(ServiceInput::Refused { id: lost.id(), reason: NotTaken::NoLeader });
    assert_eq!(fixture.answer(call), None);
    fixture.elect(Some(ME), 3);
    assert!(matches!(fixture.answer(call), Some(Ok(Response::Put(_)))));
    assert_eq!(fixture.store.revision().0, 2);
}

/// KV-3: after a leader change, a call with a sequence number is retried and applied once. So is
/// a call that the server has numbered.
#[test]
fn a_retried_call_is_applied_once_if_its_first_copy_survives() {
    let mut fixture = Fixture::new();
    fixture.call(Request::OpenClient(CLIENT)).expect("it is new");
    fixture.lost = Some(Vec::new());
    let plain = fixture.ask(Context::default(), Request::Put(put("plain", "1")));
    let numbered = fixture.ask(tagged(1), Request::Put(put("numbered", "1")));
    let lost = fixture.lost.take().expect("they were proposed");
    fixture.elect(Some(ME), 2);
    assert!(matches!(fixture.answer(numbered), Some(Ok(_))));
    assert!(matches!(fixture.answer(plain), Some(Ok(_))));
    // The old leader's entries turn out to have survived, and are committed.
    lost.iter().for_each(|proposal| fixture.commit(proposal));
    assert_eq!(fixture.store.revision().0, 3, "each is done once");
}

#[test]
fn a_call_with_an_unknown_outcome_times_out() {
    let mut fixture = Fixture::new();
    fixture.lost = Some(Vec::new());
    let first = fixture.ask(Context::default(), Request::Put(put("a", "1")));
    fixture.pass(Duration::from_secs(8));
    let second = fixture.ask(Context::default(), Request::Put(put("a", "1")));
    fixture.elect(Some(ME), 2);
    fixture.pass(Duration::from_secs(8));
    assert_eq!(fixture.answer(first), Some(Err(Refusal::Timeout)));
    assert_eq!(fixture.answer(second), Some(Err(Refusal::TimeoutLeaderFailed)));
    assert_eq!(fixture.server.proposals_failed(), 2);
}

/// KV-4: if a reply is too large to cache, its revision and outcome are still kept and returned to
/// a retry.
#[test]
fn a_retry_of_a_call_with_a_large_reply_gets_only_the_outcome() {
    let mut fixture = Fixture::new();
    fixture.call(Request::OpenClient(CLIENT)).expect("it is new");
    let large = "x".repeat(5_000);
    fixture.put("a", &large);
    let put_a = Request::Put(pb::PutRequest { prev_kv: true, ..put("a", &large) });
    let is_there = pb::Compare {
        result: CompareResult::Greater.into(),
        target: CompareTarget::Version.into(),
        key: "a".into(),
        ..Default::default()
    };
    let success = [Op::RequestPut(put("b", "1")), Op::RequestRange(range("a", ""))];
    let txn = pb::TxnRequest { compare: vec![is_there], ..txn(success) };
    let delete = pb::DeleteRangeRequest { prev_kv: true, ..deletion("a", "") };
    let requests = [put_a, Request::Txn(txn), Request::DeleteRange(delete)];
    for (request, sequence) in requests.iter().zip(1..) {
        fixture.ask(numbered(CLIENT, sequence, 1), request.clone());
    }
    assert_eq!(fixture.get("a"), None, "the transaction would fail now");
    let left = [1, 2, 3].map(|sequence| {
        let request = requests[sequence as usize - 1].clone();
        let again = fixture.ask(numbered(CLIENT, sequence, 1), request);
        match fixture.answer(again) {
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
    let mut fixture = Fixture::new();
    fixture.call(Request::OpenClient(CLIENT)).expect("it is new");
    let txn = txn((0..128).map(|at| Op::RequestPut(put(&format!("k{at}"), "1"))));
    let first = fixture.ask(tagged(1), Request::Txn(txn.clone()));
    fixture.put("k", "1");
    let again = fixture.ask(tagged(1), Request::Txn(txn));
    assert!(matches!(fixture.answer(first), Some(Ok(Response::Txn(_)))));
    assert_eq!(fixture.answer(again), fixture.answer(first));
}

/// KV-4: retrying a completed write succeeds even when the store is out of space.
#[test]
fn a_retry_of_an_applied_write_succeeds_despite_the_quota() {
    let mut fixture = Fixture::with(|config| config.limits.quota_bytes = 2_000_000);
    fixture.call(Request::OpenClient(CLIENT)).expect("it is new");
    let large = "x".repeat(1_000_000);
    let first = fixture.ask(tagged(1), Request::Put(put("a", &large)));
    fixture.put("b", &large[..900_000]);
    let again = fixture.ask(tagged(1), Request::Put(put("a", &large)));
    assert!(matches!(fixture.answer(first), Some(Ok(Response::Put(_)))));
    assert_eq!(fixture.answer(again), fixture.answer(first));
    let new = fixture.ask(tagged(2), Request::Put(put("c", &large)));
    assert_eq!(fixture.answer(new), Some(Err(Refusal::NoSpace)));
}

/// KV-4: on a full disk, a retry gets the earlier attempt's result if the server has it. Otherwise,
/// the outcome is reported as unknown. A call without a sequence number is never treated as a
/// retry.
#[test]
fn a_retry_on_a_full_disk_gets_the_outcome_of_the_first_attempt() {
    let mut fixture = Fixture::new();
    fixture.call(Request::OpenClient(CLIENT)).expect("it is new");
    let first = fixture.ask(tagged(1), Request::Put(put("a", "1")));
    assert!(matches!(fixture.answer(first), Some(Ok(Response::Put(_)))));
    let mut refuse = |context, reason| {
        let (call, lost) = fixture.lose(context, Request::Put(put("a", "1")));
        fixture.step(ServiceInput::Refused { id: lost.id(), reason });
        fixture.answer(call)
    };
    let plain = refuse(Context::default(), NotTaken::NoRoom);
    assert_eq!(plain, Some(Err(Refusal::NoSpace)));
    let unknown = [NotTaken::NoRoom, NotTaken::Busy].map(|reason| refuse(tagged(2), reason));
    assert_eq!(unknown, [Some(Err(Refusal::NoRoom)), Some(Err(Refusal::Timeout))]);
    let done = [NotTaken::NoRoom, NotTaken::Busy].map(|reason| refuse(tagged(1), reason));
    assert_eq!(done, [fixture.answer(first), fixture.answer(first)]);
    assert_eq!(fixture.store.revision().0, 2, "it was done once");
}

/// KV-4: a call with an unregistered client id is rejected.
#[test]
fn an_unknown_client_is_refused() {
    let mut fixture = Fixture::new();
    let call = fixture.ask(tagged(1), Request::Put(put("a", "1")));
    assert_eq!(fixture.answer(call), Some(Err(Refusal::ClientUnknown)));
    assert_eq!(fixture.store.revision().0, 1);
}

/// KV-4: only idle clients expire.
#[test]
fn silent_clients_expire() {
    let mut fixture = Fixture::with(|config| config.client_idle_ms = 10_000);
    fixture.call(Request::OpenClient(CLIENT)).expect("it is new");
    fixture.pass(Duration::from_secs(8));
    fixture.ask(tagged(1), Request::Put(put("a", "1")));
    fixture.pass(Duration::from_secs(8));
    let call = fixture.ask(tagged(2), Request::Put(put("a", "2")));
    assert!(matches!(fixture.answer(call), Some(Ok(_))));
    fixture.pass(Duration::from_secs(15));
    let call = fixture.ask(tagged(3), Request::Put(put("a", "3")));
    assert_eq!(fixture.answer(call), Some(Err(Refusal::ClientUnknown)));
    assert_eq!(fixture.get("a").as_deref(), Some("2"));
}

/// KV-1: history is compacted after the retention period. The revision that was current at the cutoff stays readable.
#[test]
fn old_history_is_compacted() {
    let mut fixture = Fixture::with(|config| config.history_ms = 60_000);
    let read = |fixture: &mut Fixture, revision| {
        let range = pb::RangeRequest { revision, ..range("a", "") };
        fixture.call(Request::Range(range)).map(drop)
    };
    for _ in 0..5 {
        fixture.put("a", "early");
    }
    fixture.pass(Duration::from_secs(59));
    for _ in 0..5 {
        fixture.put("a", "late");
    }
    assert_eq!(read(&mut fixture, 2), Ok(()), "a minute has not passed");
    fixture.pass(Duration::from_secs(8));
    assert_eq!(read(&mut fixture, 5), Err(Refusal::Compacted));
    assert_eq!(read(&mut fixture, 6), Ok(()));
    fixture.pass(Duration::from_secs(600));
    assert_eq!(read(&mut fixture, 10), Err(Refusal::Compacted));
    assert_eq!(fixture.get("a").as_deref(), Some("late"));
}

/// KV-9: leases count against the quota. If the alarm is cleared while the store is still full, the
/// next lease grant raises the alarm again.
#[test]
fn a_full_store_grants_no_lease() {
    let mut fixture = Fixture::with(|config| config.limits.quota_bytes = 10_000);
    while fixture.call(Request::Put(put("a", ""))).is_ok() {}
    fixture.call(space_alarm(AlarmAction::Deactivate)).expect("it can be lowered");
    assert_eq!(fixture.store.alarms().count(), 0);
    assert_eq!(fixture.call(grant(5, 60)), Err(Refusal::NoSpace));
    assert_eq!(fixture.store.alarms().count(), 1);
}

/// KV-9: requests that exceed the size limit or the quota change nothing.
#[test]
fn the_request_size_limit_and_the_storage_quota_are_enforced() {
    let mut fixture = Fixture::with(|config| config.limits.quota_bytes = 2_000_000);
    let large = "x".repeat(1_600_000);
    assert_eq!(fixture.call(Request::Put(put("a", &large))), Err(Refusal::RequestTooLarge));
    fixture.put("a", &large[..1_500_000]);
    assert_eq!(fixture.call(Request::Put(put("b", &large[..600_000]))), Err(Refusal::NoSpace));
    assert_eq!(
        fixture.call(Request::Put(put("b", "small"))),
        Err(Refusal::NoSpace),
        "the alarm is raised for all"
    );
    let Ok(Response::Alarm(alarms)) = fixture.call(Request::Alarm(pb::AlarmRequest::default()))
    else {
        panic!()
    };
    assert_eq!(alarms.alarms.len(), 1);
    fixture.call(delete("a", "")).expect("deleting goes on");
}

/// KV-1: a physical compaction returns once the space is freed. Other compactions return immediately.
#[test]
fn a_physical_compaction_waits_until_the_space_is_free() {
    let mut fixture = Fixture::new();
    for _ in 0..20_000 {
        fixture.put("a", "1");
        fixture.replies.clear();
    }
    let compact =
        |revision, physical| Request::Compact(pb::CompactionRequest { revision, physical });
    fixture.call(compact(10_000, false)).expect("it is answered at once");
    let full = fixture.store.bytes();
    let call = fixture.ask(Context::default(), compact(20_000, true));
    assert_eq!(fixture.answer(call), None);
    fixture.pass(Duration::from_secs(2));
    assert!(matches!(fixture.answer(call), Some(Ok(Response::Done(_)))));
    assert!(
        fixture.store.bytes() < full / 50,
        "{} of {full} bytes are left",
        fixture.store.bytes()
    );
    let call = fixture.ask(Context::default(), compact(20_001, true));
    assert!(fixture.answer(call).is_some(), "there was little to do");
}

/// KV-9: activating the `NONE` alarm has no effect, and the node stays healthy.
#[test]
fn activating_alarm_type_none_raises_no_alarm() {
    let mut fixture = Fixture::new();
    let action = pb::alarm_request::AlarmAction::Activate.into();
    let none = pb::AlarmRequest { action, member_id: 1, ..Default::default() };
    fixture.call(Request::Alarm(none)).expect("it is answered");
    assert_eq!(fixture.store.alarms().count(), 0);
}

/// KV-2: like other calls, reads and writes that require a leader wait for an election to finish.
/// Each of them runs only once.
#[test]
fn calls_that_require_a_leader_wait_for_an_election() {
    let mut fixture = Fixture::new();
    fixture.elect(None, 2);
    let context = || Context { requires_leader: true, ..Default::default() };
    let calls = [Request::Put(put("a", "1")), get("a", false), get("a", true)]
        .map(|request| fixture.ask(context(), request));
    fixture.pass(Duration::from_secs(2));
    assert!(calls.iter().all(|call| fixture.answer(*call).is_none()), "there may be a leader soon");
    fixture.elect(Some(ME), 3);
    assert!(calls.iter().all(|call| matches!(fixture.answer(*call), Some(Ok(_)))));
    assert_eq!(fixture.store.revision().0, 2);
}

/// KV-2: if the server has had no leader for a long time, calls that require a leader are rejected
/// and never run.
#[test]
fn calls_that_require_a_leader_fail_after_a_long_time_without_one() {
    let mut fixture = Fixture::new();
    fixture.elect(None, 2);
    let context = || Context { requires_leader: true, ..Default::default() };
    let early = fixture.ask(context(), Request::Put(put("a", "1")));
    fixture.pass(Duration::from_secs(4));
    assert_eq!(fixture.answer(early), Some(Err(Refusal::NoLeader)));
    let late = fixture.ask(context(), Request::Put(put("a", "1")));
    assert_eq!(fixture.answer(late), Some(Err(Refusal::NoLeader)));
    fixture.elect(Some(ME), 3);
    assert_eq!(fixture.get("a"), None);
}

/// KV-7: writes from many clients can be in flight concurrently, and each write gets its own reply.
#[test]
fn many_calls_are_in_flight_at_once() {
    let mut fixture = Fixture::new();
    fixture.lost = Some(Vec::new());
    let write = |n: usize| Request::Put(put(&format!("k{n:03}"), &n.to_string()));
    let calls: Vec<_> = (0..300).map(|n| fixture.ask(Context::default(), write(n))).collect();
    let proposals = fixture.lost.take().expect("they are kept");
    assert_eq!(proposals.len(), 300, "proposed before any is answered");
    assert!(calls.iter().all(|call| fixture.answer(*call).is_none()));
    for (n, proposal) in proposals.iter().enumerate() {
        fixture.commit(proposal);
        let answer = fixture.answer(calls[n]);
        let Some(Ok(Response::Put(put))) = answer else { panic!("call {n}: {answer:?}") };
        assert_eq!(put.header.map(|header| header.revision), Some(n as i64 + 2));
    }
}
