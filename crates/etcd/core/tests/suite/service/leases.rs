//! Tests of lease renewal, expiry and leader changes.

use std::time::Duration;

use quorate_contracts::{NodeId, ServiceInput};
use quorate_etcd::Refusal;
use quorate_etcd::messages::etcdserverpb as pb;
use quorate_etcd::server::{
    ClientReply, ClientRequest, Context, Request, Response, ServerMessage, StreamId,
};

use super::fixture::{House, ME, put};

fn grant(house: &mut House, ttl: i64) -> i64 {
    match house.call(Request::LeaseGrant(pb::LeaseGrantRequest { ttl, id: 0 })) {
        Ok(Response::LeaseGrant(reply)) => reply.id,
        other => panic!("{other:?}"),
    }
}

fn put_leased(house: &mut House, key: &str, lease: i64) {
    house
        .call(Request::Put(pb::PutRequest { lease, ..put(key, "1") }))
        .expect("the lease is there");
}

fn keep_alive(house: &mut House, id: i64) -> i64 {
    let request = pb::LeaseKeepAliveRequest { id };
    house.step(ServiceInput::Requested(ClientRequest::KeepAlive {
        stream: StreamId(5),
        context: Context::default(),
        request,
    }));
    match house.replies.pop() {
        Some(ClientReply::KeepAlive { response, .. }) => response.ttl,
        other => panic!("{other:?}"),
    }
}

fn left(house: &mut House, id: i64) -> (i64, i64, usize) {
    match house.call(Request::LeaseTimeToLive(pb::LeaseTimeToLiveRequest { id, keys: true })) {
        Ok(Response::LeaseTimeToLive(reply)) => (reply.ttl, reply.granted_ttl, reply.keys.len()),
        other => panic!("{other:?}"),
    }
}

/// KV-1: a lease that is not renewed expires, and its keys are deleted.
#[test]
fn a_lease_expires_with_its_keys() {
    let mut house = House::new();
    let (kept, silent) = (grant(&mut house, 10), grant(&mut house, 10));
    put_leased(&mut house, "kept", kept);
    put_leased(&mut house, "silent", silent);
    house.pass(Duration::from_secs(6));
    assert_eq!(keep_alive(&mut house, kept), 10);
    assert_eq!(left(&mut house, silent), (4, 10, 1));
    house.pass(Duration::from_secs(5));
    assert_eq!((house.get("kept").is_some(), house.get("silent")), (true, None));
    assert_eq!(keep_alive(&mut house, silent), 0, "a lease that is gone is no error");
    assert_eq!(left(&mut house, silent), (-1, 0, 0));
}

/// KV-1: a lease lasts for its full TTL, regardless of when the leader last read its clock.
#[test]
fn a_lease_never_expires_before_its_ttl() {
    let mut house = House::new();
    house.pass(Duration::from_millis(240));
    let lease = grant(&mut house, 2);
    put_leased(&mut house, "a", lease);
    house.pass(Duration::from_millis(990));
    assert_eq!(keep_alive(&mut house, lease), 2);
    house.pass(Duration::from_millis(1_999));
    assert!(house.get("a").is_some());
    house.pass(Duration::from_millis(251));
    assert_eq!(house.get("a"), None);
}

/// KV-1: a new leader gives every lease its full TTL, plus a grace period in which clients can
/// reconnect.
#[test]
fn a_new_leader_resets_leases_to_their_full_ttl() {
    let mut house = House::new();
    let lease = grant(&mut house, 10);
    put_leased(&mut house, "a", lease);
    house.pass(Duration::from_secs(9));
    house.elect(None, 2);
    house.pass(Duration::from_secs(60));
    house.elect(Some(ME), 3);
    house.pass(Duration::from_secs(11));
    assert!(house.get("a").is_some());
    house.pass(Duration::from_secs(3));
    assert_eq!(house.get("a"), None);
}

/// KV-5: a renewal waits for a barrier, so a deposed leader cannot confirm it.
#[test]
fn a_lease_is_renewed_only_after_leadership_is_confirmed() {
    let mut house = House::new();
    let lease = grant(&mut house, 10);
    house.barriers = Some(Vec::new());
    let request = pb::LeaseKeepAliveRequest { id: lease };
    house.step(ServiceInput::Requested(ClientRequest::KeepAlive {
        stream: StreamId(5),
        context: Context::default(),
        request,
    }));
    house.pass(Duration::from_secs(8));
    let ended =
        |reply: &ClientReply| matches!(reply, ClientReply::End { refusal: Refusal::Timeout, .. });
    assert!(house.replies.iter().any(ended), "{:?}", house.replies);
}

/// KV-1, KV-2: if the leader is lost, a keep-alive stream that requires one is closed in time for
/// the client to fail over. The Go client's keep-alive streams require a leader.
#[test]
fn a_keep_alive_that_requires_a_leader_ends_without_one() {
    let mut house = House::new();
    let id = grant(&mut house, 10);
    house.elect(None, 2);
    for (stream, requires_leader) in [(5, true), (6, false)] {
        house.step(ServiceInput::Requested(ClientRequest::KeepAlive {
            stream: StreamId(stream),
            context: Context { requires_leader, ..Default::default() },
            request: pb::LeaseKeepAliveRequest { id },
        }));
    }
    house.replies.clear();
    house.pass(Duration::from_secs(2));
    assert!(house.replies.is_empty(), "there may be one soon");
    house.pass(Duration::from_secs(2));
    let ended = ClientReply::End { stream: StreamId(5), refusal: Refusal::NoLeader };
    assert_eq!(house.replies, [ended]);
}

/// KV-1: the reported TTL never exceeds the actual remaining time.
#[test]
fn the_remaining_ttl_is_rounded_down_to_whole_seconds() {
    let mut house = House::new();
    let id = grant(&mut house, 10);
    house.pass(Duration::from_millis(500));
    assert_eq!(left(&mut house, id), (9, 10, 0));
}

/// KV-2: reading a lease's keys is linearizable, even on a lagging follower.
#[test]
fn listing_the_keys_of_a_lease_waits_for_a_read_barrier() {
    let (mut house, leader) = (House::new(), NodeId(2));
    let id = grant(&mut house, 10);
    house.elect(Some(leader), 2);
    (house.barriers, house.lost) = (Some(Vec::new()), Some(Vec::new()));
    house.ask(Context::default(), Request::Put(pb::PutRequest { lease: id, ..put("a", "1") }));
    let request = pb::LeaseTimeToLiveRequest { id, keys: true };
    let call = house.ask(Context::default(), Request::LeaseTimeToLive(request));
    let barriers = house.barriers.take().expect("they are kept");
    assert_eq!(barriers.len(), 1);
    // The put was acknowledged before the request, but this server applies it late.
    let acknowledged = house.lost.take().expect("they are kept");
    house.commit(&acknowledged[0]);
    house.step(ServiceInput::ReadReady { id: barriers[0] });
    let message = ServerMessage::Answer { ticket: 0, ttl: 9, granted: 10 };
    house.step(ServiceInput::Received { from: leader, message });
    match house.answer(call) {
        Some(Ok(Response::LeaseTimeToLive(reply))) => assert_eq!(reply.keys, ["a"]),
        other => panic!("{other:?}"),
    }
}

#[test]
fn granted_leases_get_positive_ids_and_are_listed() {
    let mut house = House::new();
    let ids = [grant(&mut house, 10), grant(&mut house, 20)];
    let Ok(Response::LeaseLeases(reply)) =
        house.call(Request::LeaseLeases(pb::LeaseLeasesRequest {}))
    else {
        panic!()
    };
    assert_eq!(reply.leases.len(), 2);
    assert!(ids.iter().all(|id| *id > 0 && reply.leases.iter().any(|lease| lease.id == *id)));
}
