//! Tests of lease renewal, expiry and leader changes.

use std::time::Duration;

use quorate_contracts::{NodeId, RequestId, ServiceInput};
use quorate_etcd::Refusal;
use quorate_etcd::messages::etcdserverpb as pb;
use quorate_etcd::server::{ClientReply, Context, Request, Response, ServerMessage, StreamId};

use super::fixture::{Fixture, ME};
use crate::support::put;

fn grant(fixture: &mut Fixture, ttl: i64) -> i64 {
    match fixture.call(Request::LeaseGrant(pb::LeaseGrantRequest { ttl, id: 0 })) {
        Ok(Response::LeaseGrant(reply)) => reply.id,
        other => panic!("{other:?}"),
    }
}

fn put_leased(fixture: &mut Fixture, key: &str, lease: i64) {
    fixture
        .call(Request::Put(pb::PutRequest { lease, ..put(key, "1") }))
        .expect("the lease is there");
}

fn left(fixture: &mut Fixture, id: i64) -> (i64, i64, usize) {
    match fixture.call(Request::LeaseTimeToLive(pb::LeaseTimeToLiveRequest { id, keys: true })) {
        Ok(Response::LeaseTimeToLive(reply)) => (reply.ttl, reply.granted_ttl, reply.keys.len()),
        other => panic!("{other:?}"),
    }
}

/// KV-1: a lease that is not renewed expires, and its keys are deleted.
#[test]
fn a_lease_expires_with_its_keys() {
    let mut fixture = Fixture::new();
    let kept = grant(&mut fixture, 10);
    let silent = grant(&mut fixture, 10);
    put_leased(&mut fixture, "kept", kept);
    put_leased(&mut fixture, "silent", silent);
    fixture.pass(Duration::from_secs(6));
    assert_eq!(fixture.renew(Context::default(), kept), 10);
    assert_eq!(left(&mut fixture, silent), (4, 10, 1));
    fixture.pass(Duration::from_secs(5));
    assert_eq!((fixture.get("kept").is_some(), fixture.get("silent")), (true, None));
    assert_eq!(fixture.renew(Context::default(), silent), 0, "a lease that is gone is no error");
    assert_eq!(left(&mut fixture, silent), (-1, 0, 0));
}

/// KV-1: a lease lasts for its full TTL, regardless of when the leader last read its clock.
#[test]
fn a_lease_never_expires_before_its_ttl() {
    let mut fixture = Fixture::new();
    fixture.pass(Duration::from_millis(240));
    let lease = grant(&mut fixture, 2);
    put_leased(&mut fixture, "a", lease);
    fixture.pass(Duration::from_millis(990));
    assert_eq!(fixture.renew(Context::default(), lease), 2);
    fixture.pass(Duration::from_millis(1_999));
    assert!(fixture.get("a").is_some());
    fixture.pass(Duration::from_millis(251));
    assert_eq!(fixture.get("a"), None);
}

/// KV-1: a new leader gives every lease its full TTL, plus a grace period in which clients can
/// reconnect.
#[test]
fn a_new_leader_resets_leases_to_their_full_ttl() {
    let mut fixture = Fixture::new();
    let lease = grant(&mut fixture, 10);
    put_leased(&mut fixture, "a", lease);
    fixture.pass(Duration::from_secs(9));
    fixture.elect(None, 2);
    fixture.pass(Duration::from_secs(60));
    fixture.elect(Some(ME), 3);
    fixture.pass(Duration::from_secs(11));
    assert!(fixture.get("a").is_some());
    fixture.pass(Duration::from_secs(3));
    assert_eq!(fixture.get("a"), None);
}

/// KV-5: a renewal waits for a barrier, so a deposed leader cannot confirm it.
#[test]
fn a_lease_is_renewed_only_after_leadership_is_confirmed() {
    let mut fixture = Fixture::new();
    let lease = grant(&mut fixture, 10);
    fixture.barriers = Some(Vec::new());
    fixture.keep_alive(5, Context::default(), lease);
    fixture.pass(Duration::from_secs(8));
    let ended =
        |reply: &ClientReply| matches!(reply, ClientReply::End { refusal: Refusal::Timeout, .. });
    assert!(fixture.replies.iter().any(ended), "{:?}", fixture.replies);
}

/// KV-1, KV-2: if the leader is lost, a keep-alive stream that requires one is closed in time for
/// the client to fail over. The Go client's keep-alive streams require a leader.
#[test]
fn a_keep_alive_that_requires_a_leader_ends_without_one() {
    let mut fixture = Fixture::new();
    let id = grant(&mut fixture, 10);
    fixture.elect(None, 2);
    for (stream, requires_leader) in [(5, true), (6, false)] {
        fixture.keep_alive(stream, Context { requires_leader, ..Default::default() }, id);
    }
    fixture.replies.clear();
    fixture.pass(Duration::from_secs(2));
    assert!(fixture.replies.is_empty(), "there may be one soon");
    fixture.pass(Duration::from_secs(2));
    let ended = ClientReply::End { stream: StreamId(5), refusal: Refusal::NoLeader };
    assert_eq!(fixture.replies, [ended]);
}

/// KV-1: the reported TTL never exceeds the actual remaining time.
#[test]
fn the_remaining_ttl_is_rounded_down_to_whole_seconds() {
    let mut fixture = Fixture::new();
    let id = grant(&mut fixture, 10);
    fixture.pass(Duration::from_millis(500));
    assert_eq!(left(&mut fixture, id), (9, 10, 0));
}

/// KV-2: reading a lease's keys is linearizable, even on a lagging follower.
#[test]
fn listing_the_keys_of_a_lease_waits_for_a_read_barrier() {
    let mut fixture = Fixture::new();
    let leader = NodeId(2);
    let id = grant(&mut fixture, 10);
    fixture.elect(Some(leader), 2);
    fixture.barriers = Some(Vec::new());
    fixture.lost = Some(Vec::new());
    fixture.ask(Context::default(), Request::Put(pb::PutRequest { lease: id, ..put("a", "1") }));
    let request = pb::LeaseTimeToLiveRequest { id, keys: true };
    let call = fixture.ask(Context::default(), Request::LeaseTimeToLive(request));
    let barriers = fixture.barriers.take().expect("they are kept");
    assert_eq!(barriers.len(), 1);
    // The put was acknowledged before the request, but this server applies it late.
    let acknowledged = fixture.lost.take().expect("they are kept");
    fixture.commit(&acknowledged[0]);
    fixture.step(ServiceInput::ReadReady { id: barriers[0] });
    let message = ServerMessage::Answer { ticket: 1 << 32, ttl: 9, granted: 10 };
    fixture.step(ServiceInput::Received { from: leader, message });
    match fixture.answer(call) {
        Some(Ok(Response::LeaseTimeToLive(reply))) => assert_eq!(reply.keys, ["a"]),
        other => panic!("{other:?}"),
    }
}

#[test]
fn granted_leases_get_positive_ids_and_are_listed() {
    let mut fixture = Fixture::new();
    let ids = [grant(&mut fixture, 10), grant(&mut fixture, 20)];
    let Ok(Response::LeaseLeases(reply)) =
        fixture.call(Request::LeaseLeases(pb::LeaseLeasesRequest {}))
    else {
        panic!()
    };
    assert_eq!(reply.leases.len(), 2);
    assert!(ids.iter().all(|id| *id > 0 && reply.leases.iter().any(|lease| lease.id == *id)));
}

/// KV-1: the leader's answer about one lease may arrive after the server that asked has restarted.
#[test]
fn an_answer_from_before_a_restart_confirms_no_other_lease() {
    let leader = NodeId(2);
    let start_and_ask = |first_request, id| {
        let mut fixture = Fixture::with(|config| config.first_request = RequestId(first_request));
        fixture.elect(Some(leader), 2);
        fixture.keep_alive(5, Context::default(), id);
        let Some(ServerMessage::Ask { ticket, .. }) = fixture.sent_messages.pop() else {
            panic!("no query")
        };
        (fixture, ticket)
    };
    let (_, earlier) = start_and_ask(1 << 32, 7);
    let (mut fixture, own) = start_and_ask(2 << 32, 8);
    for (ticket, is_confirmed) in [(earlier, false), (own, true)] {
        let message = ServerMessage::Answer { ticket, ttl: 10, granted: 10 };
        fixture.step(ServiceInput::Received { from: leader, message });
        let is_reply = |reply: &ClientReply| matches!(reply, ClientReply::KeepAlive { .. });
        assert_eq!(fixture.replies.iter().any(is_reply), is_confirmed);
    }
}
