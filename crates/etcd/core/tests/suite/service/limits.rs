//! Tests of the limits on the store's memory, on the cost of one request, and on unread replies.

use std::time::Duration;

use bytes::Bytes;
use quorate_contracts::{
    LogIndex, NodeId, RaftService, Service, Snapshottable, StateMachine, WireWriter,
};
use quorate_etcd::command::{AuthChange, Body, Command};
use quorate_etcd::messages::etcdserverpb as pb;
use quorate_etcd::messages::etcdserverpb::alarm_request::AlarmAction;
use quorate_etcd::messages::etcdserverpb::request_op::Request as Op;
use quorate_etcd::server::{ClientRequest, Context, Request, Response};
use quorate_etcd::store::Store;
use quorate_etcd::{ClientId, Limits, Refusal};

use super::fixture::{Fixture, delete, grant, numbered, prefix, space_alarm};
use crate::support::{compaction, deletion, put, range, snapshot, txn};

fn all() -> pb::RangeRequest {
    range("\0", "\0")
}

/// A deletion whose reply holds the deleted values.
fn removal(key: &str, end: &str) -> pb::DeleteRangeRequest {
    pb::DeleteRangeRequest { prev_kv: true, ..deletion(key, end) }
}

/// Puts the keys `k0000` and so on.
fn fill(fixture: &mut Fixture, keys: usize, value_bytes: usize) {
    for key in 0..keys {
        fixture.put(&format!("k{key:04}"), &"v".repeat(value_bytes));
        fixture.replies.clear();
    }
}

fn compact_and_disarm(fixture: &mut Fixture) {
    let revision = fixture.store.revision().0;
    fixture.call(Request::Compact(compaction(revision))).expect("the revision exists");
    fixture.pass(Duration::from_secs(1));
    fixture.call(space_alarm(AlarmAction::Deactivate)).expect("it can be lowered");
}

#[test]
fn small_keys_leases_and_roles_fill_the_memory_for_data() {
    let role = |n| {
        let name = format!("role{n}");
        Request::AuthChange(AuthChange::RoleAdd(pb::AuthRoleAddRequest { name }))
    };
    let floods: [&dyn Fn(i64) -> Request; 4] = [
        &|n| Request::Put(put(&format!("k{n}"), "")),
        &|_| Request::Put(put("history", "")),
        &|n| grant(n, 1_000),
        &role,
    ];
    for flood in floods {
        let mut fixture = Fixture::with(|config| config.limits.data_memory_bytes = 30_000);
        let refusal = (1..1_000).find_map(|n| fixture.call(flood(n)).err());
        assert_eq!(refusal, Some(Refusal::NoSpace), "{:?}", flood(0));
        assert!((29_000..=30_000).contains(&fixture.store.memory_bytes()));
        assert_eq!((fixture.store.alarms().count(), fixture.server.writes_refused()), (1, (0, 1)));
    }
}

#[test]
fn a_full_store_can_be_emptied_within_its_memory_and_then_takes_writes() {
    let mut fixture = Fixture::with(|config| config.limits.data_memory_bytes = 100_000);
    let key = |n| format!("k{n:0200}");
    assert!((0..1_000).any(|n| fixture.call(Request::Put(put(&key(n), "v"))).is_err()));
    fixture.call(delete("k", "l")).expect("a deletion is never refused for space");
    assert!(fixture.store.memory_bytes() <= 100_000);
    compact_and_disarm(&mut fixture);
    fixture.put("again", "v");
}

/// A full store accepts no write that would advance the revision, so compacting at the deletion's own
/// revision must free the space.
#[test]
fn compacting_at_the_revision_of_a_deletion_frees_the_deleted_values() {
    let mut fixture = Fixture::with(|config| config.limits.quota_bytes = 100_000);
    let large = |n| Request::Put(put(&format!("k{n}"), &"v".repeat(10_000)));
    assert!((0..20).any(|n| fixture.call(large(n)).is_err()));
    fixture.call(delete("k", "l")).expect("a deletion is never refused for space");
    compact_and_disarm(&mut fixture);
    assert!(fixture.store.bytes() < 1_000, "{}", fixture.store.bytes());
    fixture.open_watches(1, Context::default());
    let start_revision = fixture.store.revision().0;
    fixture.watch(1, pb::WatchCreateRequest { start_revision, prev_kv: true, ..prefix("k") });
    assert_eq!(fixture.take_responses(1)[1].events.len(), 9, "the deletions can still be watched");
    fixture.call(large(0)).expect("there is room again");
}

/// The limits are checked against the state when an entry is applied, not the state when it was proposed.
#[test]
fn writes_in_flight_count_against_the_quota() {
    let mut fixture = Fixture::with(|config| config.limits.quota_bytes = 35_000);
    fixture.lost = Some(Vec::new());
    let large = |n| Request::Put(put(&format!("k{n}"), &"v".repeat(10_000)));
    let calls: Vec<_> = (0..10).map(|n| fixture.ask(Context::default(), large(n))).collect();
    for proposal in fixture.lost.take().expect("it was set") {
        fixture.commit(&proposal);
    }
    let done = calls.iter().filter(|call| fixture.answer(**call).expect("an answer").is_ok());
    assert_eq!((done.count(), fixture.store.keys()), (3, 3));
}

#[test]
fn the_leaders_limits_replace_the_proposers() {
    let leader = Fixture::with(|config| config.limits.quota_bytes = 5_000);
    let mut follower = Fixture::new();
    follower.elect(Some(NodeId(2)), 2);
    let large = Request::Put(put("k", &"v".repeat(10_000)));
    let (call, proposal) = follower.lose(Context::default(), large);
    follower.commit(&leader.server.before_append(leader.now, proposal, None, &leader.store));
    assert_eq!(follower.answer(call), Some(Err(Refusal::NoSpace)));
}

/// An entry without limits is never refused for its cost. The first entries with limits counted the
/// keys of every deletion.
#[test]
fn a_large_deletion_keeps_its_result_in_each_format_of_limits() {
    let mut fixture = Fixture::with(|config| config.limits.request_keys_max = 100);
    fill(&mut fixture, 200, 1);
    let plain = b"\x01\0\0\x02\x0a\x01k\x12\x05k0100";
    let limits = [1 << 30, 1 << 30, 1 << 30, 100].map(u64::to_be_bytes).concat();
    let counted = [&[2][..], &limits, b"\x01\0\0\x02\x0a\x01k\x12\x01l"].concat();
    let mut apply = |entry: &[u8]| fixture.store.apply(LogIndex(1_000), entry, &mut Vec::new());
    assert!(apply(plain).result.is_ok());
    assert_eq!(apply(&counted).result.err(), Some(Refusal::TooManyKeys));
    let (_, proposal) = fixture.lose(Context::default(), delete("k", "k0190"));
    assert_eq!(proposal.command()[0], 3);
    fixture.commit(&proposal);
    assert_eq!(fixture.store.keys(), 10);
}

/// These numbers decide the results of stored entries.
#[test]
fn the_encoding_of_limits_and_the_memory_estimate_never_change() {
    let limits = Limits {
        quota_bytes: 9_000,
        data_memory_bytes: 2_000,
        reply_memory_bytes: 3,
        request_keys_max: 4,
        allows_any_deletion: false,
    };
    let mut entry = WireWriter::default();
    limits.encode(&mut entry);
    Command::of_server(Body::Put(put("k", "v"))).encode(&mut entry);
    let entry = entry.finish();
    let stored =
        "02000000000000232800000000000007d000000000000000030000000000000004010000010a016b120176";
    assert_eq!(quorate_contracts::hex(&entry), stored);
    let mut store = Store::default();
    let done =
        (1..100).filter(|at| store.apply(LogIndex(*at), &entry, &mut Vec::new()).result.is_ok());
    assert_eq!(done.count(), 23);
    assert_eq!((store.bytes(), store.memory_bytes()), (1_081, 1_792));
}

#[test]
fn a_restored_store_has_the_same_memory_estimate() {
    let mut fixture = Fixture::new();
    fixture.call(grant(7, 1_000)).expect("it is new");
    fixture.call(Request::OpenClient(ClientId(1))).expect("it is new");
    let mut random = quorate_contracts::Random::new(1);
    for round in 0..600 {
        let key = format!("k{}", random.below(40));
        let value = "v".repeat(random.below(90) as usize);
        let request = match random.below(4) {
            0 => delete(&key, ""),
            1 => Request::Put(pb::PutRequest { lease: 7, ..put(&key, &value) }),
            _ => Request::Put(put(&key, &value)),
        };
        fixture.call(request).expect("there is room");
        if round == 400 {
            compact_and_disarm(&mut fixture);
        }
    }
    let snapshot = snapshot(&mut fixture.store, 1 << 20);
    let restored = Store::restore(&mut &snapshot[..]).expect("a snapshot can be read");
    let sizes = |it: &Store| (it.bytes(), it.memory_bytes(), it.client_memory_bytes());
    assert_eq!(sizes(&restored), sizes(&fixture.store));
}

#[test]
fn a_request_that_examines_too_many_keys_is_refused_and_changes_nothing() {
    let mut fixture = Fixture::with(|config| config.limits.request_keys_max = 1_000);
    fill(&mut fixture, 600, 1);
    let write = || Op::RequestPut(put("new", "v"));
    let read = || Op::RequestRange(all());
    let compare = pb::Compare { key: "k".into(), range_end: "l".into(), ..Default::default() };
    let sort_target = pb::range_request::SortTarget::Mod.into();
    let own_puts = (0..60).map(|n| Op::RequestPut(put(&format!("n{n}"), "")));
    let of_own = range("n", "o");
    let contents = |store: &Store| (store.revision(), store.hash(store.revision()));
    let before = contents(&fixture.store);
    for request in [
        Request::DeleteRange(removal("k", "l")),
        Request::Txn(txn([write(), read(), read()])),
        Request::Txn(txn([read(), read()])),
        Request::Txn(txn([write(), Op::RequestTxn(txn([read()])), Op::RequestTxn(txn([read()]))])),
        Request::Txn(pb::TxnRequest { compare: vec![compare; 2], ..txn([write()]) }),
        Request::Txn(txn(own_puts.chain(vec![Op::RequestRange(of_own); 60]))),
        Request::Range(pb::RangeRequest { sort_target, limit: 1, ..all() }),
    ] {
        assert_eq!(fixture.call(request.clone()), Err(Refusal::TooManyKeys), "{request:?}");
    }
    assert_eq!(contents(&fixture.store), before);
    fixture
        .call(Request::Range(pb::RangeRequest { count_only: true, ..all() }))
        .expect("it is cheap");
    fixture.call(delete("k", "l")).expect("a plain deletion has no limit");
    assert_eq!(fixture.store.keys(), 0);
}

#[test]
fn the_size_of_a_slice_changes_no_result() {
    let remove = |from: &str, to: &str| Op::RequestDeleteRange(removal(from, to));
    let nested =
        txn([remove("k05", "k10"), Op::RequestPut(put("k00", "new")), remove("k20", "k23")]);
    let ops = [
        remove("k01", "k05"),
        Op::RequestTxn(nested),
        Op::RequestRange(all()),
        remove("k24", "k28"),
    ];
    let mut bodies = vec![Body::LeaseGrant(pb::LeaseGrantRequest { id: 7, ttl: 100 })];
    bodies.extend(
        (0..40).map(|n| {
            Body::Put(pb::PutRequest { lease: n % 2 * 7, ..put(&format!("k{n:02}"), "v") })
        }),
    );
    bodies.extend([
        Body::Txn(txn(ops)),
        Body::LeaseRevoke(pb::LeaseRevokeRequest { id: 7 }),
        Body::DeleteRange(removal("k", "l")),
        Body::Compact(compaction(44)),
        Body::FinishCompaction,
    ]);
    let run = |slice_keys| {
        let mut store = Store::default().with_slices_of(slice_keys);
        let mut seen = Vec::new();
        let mut pauses = 0;
        for (at, body) in (1..).zip(&bodies) {
            let mut entry = WireWriter::default();
            let mut events = Vec::new();
            let before = store.digest();
            Command::of_server(body.clone()).encode(&mut entry);
            let entry = entry.finish();
            let outcome = loop {
                match store.apply_slice(LogIndex(at), &entry, &mut events) {
                    Some(outcome) => break outcome,
                    None => pauses += 1,
                }
                assert_eq!(store.digest(), before);
            };
            assert!(outcome.result.is_ok(), "{body:?}");
            seen.push((outcome, events, store.digest(), store.memory_bytes()));
        }
        (seen, pauses)
    };
    let (whole, pauses) = run(1_000);
    assert_eq!(pauses, 0);
    for slice_keys in 1..6 {
        let (sliced, pauses) = run(slice_keys);
        assert_eq!(sliced, whole, "slices of {slice_keys}");
        assert!(pauses >= 4);
    }
}

#[test]
fn a_watch_gets_its_part_of_a_large_deletion_or_is_told_that_it_is_too_large() {
    for starts_late in [false, true] {
        let mut fixture = Fixture::with(|config| {
            config.limits.request_keys_max = 2_000;
            config.event_memory_bytes = 100_000;
        });
        fill(&mut fixture, 3_000, 1);
        let start_revision = fixture.store.revision().0 + 1;
        let write = |fixture: &mut Fixture| {
            fixture.call(delete("k", "l")).expect("a plain deletion has no limit");
            fixture.put("k1234", "again");
        };
        if starts_late {
            write(&mut fixture);
        }
        let watches = [("k12", 101), ("k1234", 2), ("k2999", 1), ("j", 0), ("l", 0), ("k", 0)];
        for (stream, (start, _)) in (1..).zip(watches) {
            fixture.open_watches(stream, Context::default());
            fixture.watch(stream, pb::WatchCreateRequest { start_revision, ..prefix(start) });
        }
        if !starts_late {
            write(&mut fixture);
        }
        for (stream, (start, events)) in (1..).zip(watches) {
            fixture.pass(Duration::from_secs(1));
            let responses = fixture.take_responses(stream);
            assert_eq!(
                responses.iter().map(|it| it.events.len()).sum::<usize>(),
                events,
                "{start}"
            );
            let is_cancelled =
                responses.iter().any(|it| it.cancel_reason.contains("request_keys_max"));
            assert_eq!(is_cancelled, start == "k", "{start}");
        }
    }
}

#[test]
fn a_lease_takes_only_as_many_keys_as_one_step_can_delete() {
    let mut fixture = Fixture::with(|config| config.limits.request_keys_max = 400);
    fixture.call(grant(7, 1_000)).expect("it is new");
    let leased = |n| Request::Put(pb::PutRequest { lease: 7, ..put(&format!("k{n}"), "") });
    let refusal = (0..200).find_map(|n| fixture.call(leased(n)).err());
    assert_eq!((refusal, fixture.store.keys()), (Some(Refusal::LeaseTooLarge), 100));
    fixture.call(leased(0)).expect("the key is attached already");
    fixture.call(Request::LeaseRevoke(pb::LeaseRevokeRequest { id: 7 })).expect("it exists");
    assert_eq!(fixture.store.keys(), 0);
}

#[test]
fn many_leases_expire_over_several_ticks() {
    let mut fixture = Fixture::new();
    for id in 1..=10_500 {
        fixture.call(grant(id, 2)).expect("it is new");
        fixture.replies.clear();
    }
    fixture.pass(Duration::from_secs(2));
    assert_eq!(fixture.store.leases().len(), 500);
    fixture.pass(Duration::from_millis(250));
    assert_eq!(fixture.store.leases().len(), 0);
}

#[test]
fn a_reply_that_is_too_large_is_refused_before_it_is_built() {
    let mut fixture = Fixture::with(|config| config.limits.reply_memory_bytes = 100_000);
    fill(&mut fixture, 20, 10_000);
    let one = || Op::RequestRange(range("k0000", ""));
    let write = Op::RequestPut(put("new", "v"));
    for request in [
        Request::Range(all()),
        Request::DeleteRange(removal("k", "l")),
        Request::Txn(txn(vec![one(); 20])),
        Request::Txn(txn([write].into_iter().chain(vec![one(); 20]))),
    ] {
        assert_eq!(fixture.call(request), Err(Refusal::ReplyTooLarge));
    }
    assert_eq!((fixture.store.keys(), fixture.server.replies().refusals()), (20, 4));
    for request in [
        Request::Range(pb::RangeRequest { keys_only: true, ..all() }),
        Request::Range(pb::RangeRequest { limit: 3, ..all() }),
        delete("k", "l"),
    ] {
        fixture.call(request).expect("its reply is small");
    }
}

/// The fixture keeps every reply, as a client that does not read would.
#[test]
fn reads_wait_for_the_memory_of_unread_replies_and_are_then_refused() {
    let mut fixture = Fixture::with(|config| config.limits.reply_memory_bytes = 100_000);
    fill(&mut fixture, 2, 10_000);
    fixture.put("small", "v");
    let read = || Request::Range(pb::RangeRequest { key: "k".into(), ..all() });
    let calls: Vec<_> = (0..10).map(|_| fixture.ask(Context::default(), read())).collect();
    let answers = |fixture: &Fixture| -> Vec<_> {
        calls.iter().filter_map(|call| fixture.answer(*call)).map(Result::err).collect()
    };
    assert_eq!(answers(&fixture), [None; 2]);
    assert_eq!(fixture.get("small").as_deref(), Some("v"));
    fixture.replies.clear();
    fixture.pass(Duration::from_secs(6));
    assert_eq!(answers(&fixture), [None; 2]);
    assert!(fixture.server.replies().used() <= 100_000);
    fixture.pass(Duration::from_secs(2));
    assert_eq!(answers(&fixture)[2..], [Some(Refusal::RepliesFull); 6]);
    fixture.replies.clear();
    fixture.call(read()).expect("the memory is free");
}

#[test]
fn unread_replies_to_writes_take_at_most_twice_the_limit() {
    let mut fixture = Fixture::with(|config| config.limits.reply_memory_bytes = 100_000);
    fill(&mut fixture, 1, 10_000);
    let swap =
        || Request::Put(pb::PutRequest { prev_kv: true, ..put("k0000", &"v".repeat(10_000)) });
    assert_eq!((0..20).find_map(|_| fixture.call(swap()).err()), Some(Refusal::ReplyDropped));
    assert!(fixture.server.replies().used() <= 200_000);
    assert_eq!(fixture.call(Request::DeleteRange(removal("k", "l"))), Err(Refusal::RepliesFull));
    fixture.call(delete("k", "l")).expect("its reply is small");
}

#[test]
fn expensive_reads_and_entries_are_spread_over_rounds() {
    let mut fixture = Fixture::new();
    fill(&mut fixture, 2_000, 1);
    fixture.pass(Duration::from_millis(1));
    let compare = pb::Compare { key: "k".into(), range_end: "l".into(), ..Default::default() };
    let comparing =
        |op| Request::Txn(pb::TxnRequest { compare: vec![compare.clone(); 60], ..txn([op]) });
    let read = comparing(Op::RequestRange(pb::RangeRequest { limit: 1, ..all() }));
    let calls = [(); 3].map(|()| fixture.ask(Context::default(), read.clone()));
    assert_eq!(calls.map(|call| fixture.answer(call).is_some()), [true, false, false]);
    assert_eq!(fixture.get("k0001").as_deref(), Some("v"), "a small read does not wait");
    fixture.pass(Duration::from_millis(1));
    assert_eq!(calls.map(|call| fixture.answer(call).is_some()), [true; 3]);

    assert_eq!(fixture.server.postpones_applying(fixture.now), None);
    fixture.call(comparing(Op::RequestPut(put("new", "v")))).expect("it is within the limit");
    assert_eq!(fixture.server.postpones_applying(fixture.now), Some(fixture.now.next()));
    assert_eq!(fixture.server.postpones_applying(fixture.now.next()), None);
}

#[test]
fn a_piece_ends_after_it_has_skipped_many_keys() {
    let mut fixture = Fixture::new();
    fixture.put("z", "old");
    for batch in 0..530 {
        let puts = (0..128).map(|n| Op::RequestPut(put(&format!("k{batch}/{n}"), "")));
        fixture.call(Request::Txn(txn(puts))).expect("there is room");
        fixture.replies.clear();
    }
    let range = pb::RangeRequest { revision: 2, ..all() };
    let piece = |range| Request::RangePiece { range, bytes_max: 1 << 20, is_first: false };
    let Ok(Response::RangePiece(first, Some(key))) = fixture.call(piece(range.clone())) else {
        panic!("the scan did not stop")
    };
    let Ok(Response::RangePiece(last, None)) =
        fixture.call(piece(pb::RangeRequest { key, ..range }))
    else {
        panic!("the scan did not end")
    };
    assert_eq!((first.kvs.len(), last.kvs.len(), &last.kvs[0].value), (0, 1, &Bytes::from("old")));
}

#[test]
fn client_ids_have_their_own_memory() {
    let mut fixture = Fixture::with(|config| config.limits.data_memory_bytes = 40_000);
    let refusal = (1..100).find_map(|id| fixture.call(Request::OpenClient(ClientId(id))).err());
    assert_eq!(refusal, Some(Refusal::ClientsFull));
    let mut refusal_of = |sequence, unacknowledged| {
        fixture.call_with(numbered(ClientId(1), sequence, unacknowledged), delete("k", "")).err()
    };
    assert_eq!((1..100).find_map(|n| refusal_of(n, 1)), Some(Refusal::CachedRepliesFull));
    assert_eq!(
        (refusal_of(2, 1), refusal_of(100, 100)),
        (None, None),
        "a retry, and an oldest call"
    );
}

#[test]
fn watches_beyond_their_memory_are_refused_by_name() {
    let mut fixture = Fixture::with(|config| config.watch_memory_bytes = 10_000);
    fixture.open_watches(1, Context::default());
    (0..30).for_each(|_| fixture.watch(1, prefix("k")));
    let responses = fixture.take_responses(1);
    let refused: Vec<_> = responses.iter().filter(|it| it.canceled).collect();
    assert_eq!((fixture.server.watches(), refused.len()), (19, 11));
    assert!(refused[0].cancel_reason.ends_with(Refusal::WatchesFull.text()));
    let stream = quorate_etcd::server::StreamId(1);
    fixture.submit(ClientRequest::StreamClosed { stream });
    assert_eq!((fixture.server.watches(), fixture.server.watch_memory_bytes()), (0, 0));
}

#[test]
fn a_large_fan_out_stays_within_its_memory_and_loses_no_event() {
    let mut fixture = Fixture::with(|config| config.event_memory_bytes = 100_000);
    for stream in 1..=30 {
        fixture.open_watches(stream, Context::default());
        fixture.watch(stream, if stream == 30 { prefix("other") } else { prefix("k") });
        fixture.take_responses(stream);
    }
    for key in ["k1", "k2", "k3"] {
        fixture.put(key, &"v".repeat(10_000));
    }
    let mut revisions = vec![Vec::new(); 30];
    for _ in 0..40 {
        fixture.pass(Duration::from_millis(10));
        assert!(fixture.server.events().used() < 100_000 + 62_000, "more than one response over");
        for (stream, seen) in (1..).zip(&mut revisions) {
            let events = fixture.take_responses(stream).into_iter().flat_map(|it| it.events);
            seen.extend(events.map(|event| event.kv.expect("a key").mod_revision));
        }
    }
    assert_eq!((revisions.pop(), revisions), (Some(vec![]), vec![vec![2, 3, 4]; 29]));
}

#[test]
fn a_watch_ends_at_a_revision_whose_events_are_too_large() {
    let mut fixture = Fixture::with(|config| {
        config.event_memory_bytes = 50_000;
        config.limits.reply_memory_bytes = 100_000;
    });
    fill(&mut fixture, 10, 10_000);
    fixture.call(delete("k", "l")).expect("its reply is small");
    fixture.open_watches(1, Context::default());
    fixture.watch(1, pb::WatchCreateRequest { prev_kv: true, start_revision: 2, ..prefix("k") });
    let mut responses = Vec::new();
    for _ in 0..10 {
        responses.extend(fixture.take_responses(1));
        fixture.pass(Duration::from_millis(10));
    }
    assert_eq!(
        responses.iter().map(|it| it.events.len()).sum::<usize>(),
        10,
        "the puts come first"
    );
    let last = responses.last().expect("there are responses");
    assert!(last.canceled && last.cancel_reason.ends_with(Refusal::RevisionTooLarge.text()));
}
