//! Tests of watch ordering, atomicity, resumption and slow consumers.

use quorate_contracts::NodeId;
use quorate_etcd::Refusal;
use quorate_etcd::messages::etcdserverpb as pb;
use quorate_etcd::messages::etcdserverpb::request_op::Request as Op;
use quorate_etcd::messages::etcdserverpb::watch_create_request::FilterType;
use quorate_etcd::messages::etcdserverpb::watch_request::RequestUnion;
use quorate_etcd::server::{ClientReply, Context, Request, StreamId};
use std::time::Duration;

use super::fixture::{Fixture, ME, delete, lines, prefix};
use crate::support::{compaction, put, txn};

fn watching(create: pb::WatchCreateRequest) -> Fixture {
    let mut fixture = Fixture::new();
    fixture.open_watches(1, Context::default());
    fixture.watch(1, create);
    fixture.take_responses(1);
    fixture
}

fn compact(fixture: &mut Fixture, revision: i64) {
    fixture.call(Request::Compact(compaction(revision))).expect("it is there");
}

/// KV-1: a transaction's events arrive in one response.
#[test]
fn the_events_of_one_revision_arrive_in_one_response() {
    let mut fixture = watching(prefix("a"));
    let puts = ["a1", "b", "a2"].map(|key| Op::RequestPut(put(key, "1")));
    fixture.call(Request::Txn(txn(puts))).expect("it is done");
    fixture.put("b", "2");
    fixture.call(delete("a1", "")).expect("it is done");
    assert_eq!(
        lines(&fixture.take_responses(1)),
        ["0 put a1=1@2, put a2=1@2 at 2", "0 delete a1@4 at 4"]
    );
}

/// A watch on a few keys finds its revisions through those keys' versions, and skips the rest of the
/// history.
#[test]
fn a_narrow_watch_catches_up_through_the_writes_of_others() {
    let mut fixture = Fixture::new();
    let others =
        |fixture: &mut Fixture| (0..100).for_each(|n| _ = fixture.put("b", &n.to_string()));
    fixture.put("a1", "too old");
    let start_revision = fixture.put("a2", "1");
    others(&mut fixture);
    let puts = ["a3", "b", "a1"].map(|key| Op::RequestPut(put(key, "2")));
    fixture.call(Request::Txn(txn(puts))).expect("it is done");
    others(&mut fixture);
    fixture.call(delete("a2", "")).expect("it is done");
    others(&mut fixture);
    compact(&mut fixture, start_revision);
    fixture.open_watches(1, Context::default());
    fixture.watch(1, pb::WatchCreateRequest { start_revision, ..prefix("a") });
    assert_eq!(
        lines(&fixture.take_responses(1)),
        ["0 created at 305", "0 put a2=1@3, put a3=2@104, put a1=2@104, delete a2@205 at 305"]
    );
}

/// KV-1: a watch starts at the requested revision, whether past or future.
#[test]
fn a_watch_begins_at_any_revision_that_is_kept() {
    let mut fixture = Fixture::new();
    for n in 1..=4 {
        fixture.put("a", &n.to_string());
    }
    fixture.open_watches(1, Context::default());
    fixture.watch(1, pb::WatchCreateRequest { start_revision: 3, prev_kv: true, ..prefix("a") });
    assert_eq!(
        lines(&fixture.take_responses(1)),
        ["0 created at 5", "0 put a=2@3 was 1, put a=3@4 was 2, put a=4@5 was 3 at 5"]
    );
    fixture.watch(1, pb::WatchCreateRequest { start_revision: 7, ..prefix("a") });
    fixture.put("a", "5");
    fixture.put("a", "6");
    assert_eq!(
        lines(&fixture.take_responses(1)),
        ["1 created at 5", "0 put a=5@6 was 4 at 6", "0 put a=6@7 was 5 at 7", "1 put a=6@7 at 7"]
    );
}

#[test]
fn filters_leave_out_puts_or_deletes() {
    let filters = vec![FilterType::Noput.into()];
    let mut fixture = watching(pb::WatchCreateRequest { filters, prev_kv: true, ..prefix("a") });
    fixture.watch(
        1,
        pb::WatchCreateRequest { filters: vec![FilterType::Nodelete.into()], ..prefix("a") },
    );
    fixture.put("a", "1");
    fixture.call(delete("a", "")).expect("it is done");
    assert_eq!(
        lines(&fixture.take_responses(1)),
        ["1 created at 1", "1 put a=1@2 at 2", "0 delete a@3 was 1 at 3"]
    );
}

/// KV-9: invalid watches are rejected with a reason.
#[test]
fn an_invalid_watch_is_canceled_with_a_reason() {
    let mut fixture = watching(pb::WatchCreateRequest { watch_id: 5, ..prefix("a") });
    fixture.watch(1, pb::WatchCreateRequest { watch_id: 5, ..prefix("a") });
    fixture.watch(1, pb::WatchCreateRequest { range_end: "a".into(), ..prefix("b") });
    fixture.watch(1, pb::WatchCreateRequest { start_revision: -1, ..prefix("a") });
    fixture.watch(
        1,
        pb::WatchCreateRequest { key: Default::default(), range_end: vec![0].into(), ..prefix("") },
    );
    fixture.ask_watch(1, RequestUnion::CancelRequest(pb::WatchCancelRequest { watch_id: 77 }));
    fixture.ask_watch(1, RequestUnion::CancelRequest(pb::WatchCancelRequest { watch_id: 5 }));
    fixture.put("a", "1");
    assert_eq!(
        lines(&fixture.take_responses(1)),
        [
            "-1 created canceled mvcc: duplicate watch ID provided on the WatchStream at 1",
            "-1 created canceled mvcc: watcher range is empty at 1",
            "-1 created canceled etcdserver: mvcc: required revision has been compacted at 1",
            "0 created at 1",
            "5 canceled at 1",
            "0 put a=1@2 at 2",
        ]
    );
}

/// KV-9: a watch can start at the compaction revision, but not below it.
#[test]
fn a_watch_below_the_compacted_revision_ends() {
    let mut fixture = Fixture::new();
    for n in 1..=4 {
        fixture.put("a", &n.to_string());
    }
    fixture.call(delete("a", "")).expect("it is done");
    compact(&mut fixture, 6);
    fixture.open_watches(1, Context::default());
    fixture.watch(1, pb::WatchCreateRequest { start_revision: 5, ..prefix("a") });
    fixture.watch(1, pb::WatchCreateRequest { start_revision: 6, ..prefix("a") });
    assert_eq!(
        lines(&fixture.take_responses(1)),
        ["0 created at 6", "0 canceled compacted 6 at 0", "1 created at 6", "1 delete a@6 at 6"]
    );
}

/// KV-1: a slow consumer eventually receives every event, and the server buffers little data for it
/// in the meantime.
#[test]
fn a_slow_watcher_gets_every_event_with_bounded_buffering() {
    let mut fixture = watching(prefix("k"));
    let large = "x".repeat(100_000);
    for n in 0..100 {
        fixture.put(&format!("k{n:03}"), &large);
    }
    fixture.run_until_idle();
    let (first, sent) = fixture.peek_responses(1);
    assert!(sent < 1_200_000, "{sent} bytes are on their way");
    let mut revisions: Vec<i64> = Vec::new();
    let mut take = |responses: Vec<pb::WatchResponse>| {
        let kvs =
            responses.into_iter().flat_map(|response| response.events).filter_map(|event| event.kv);
        revisions.extend(kvs.map(|kv| kv.mod_revision));
    };
    take(first);
    let mut bytes = sent;
    while bytes > 0 {
        fixture.report_sent(1, bytes);
        fixture.run_until_idle();
        let (more, sent) = fixture.peek_responses(1);
        assert!(sent < 1_500_000, "{sent} bytes are on their way");
        take(more);
        bytes = sent;
    }
    fixture.put("k", "last");
    take(fixture.take_responses(1));
    assert_eq!(revisions, (2..=102).collect::<Vec<i64>>());
}

/// KV-9: a slow consumer gets an error if its pending events are compacted.
#[test]
fn a_slow_watcher_overtaken_by_compaction_is_canceled() {
    let mut fixture = watching(prefix("k"));
    let large = "x".repeat(600_000);
    for n in 0..5 {
        fixture.put(&format!("k{n}"), &large);
    }
    compact(&mut fixture, 6);
    fixture.take_responses(1);
    fixture.run_until_idle();
    assert_eq!(lines(&fixture.take_responses(1)), ["0 canceled compacted 6 at 0"]);
}

/// KV-1: a revision's events can be fragmented if the client allows it.
#[test]
fn a_large_revision_is_fragmented_only_on_request() {
    let mut fixture = Fixture::with(|config| config.request_bytes_max = 100);
    fixture.open_watches(1, Context::default());
    fixture.watch(1, pb::WatchCreateRequest { fragment: true, ..prefix("k") });
    fixture.watch(1, prefix("k"));
    fixture.take_responses(1);
    let value = "x".repeat(60);
    for key in ["k1", "k2"] {
        fixture.put(key, &value);
    }
    fixture.take_responses(1);
    fixture.call(delete("k", "l")).expect("it is done");
    for n in 0..20 {
        fixture.put(&format!("k{n:030}"), "");
    }
    fixture.take_responses(1);
    fixture.call(delete("k", "l")).expect("it is done");
    let responses = fixture.take_responses(1);
    let (pieces, whole): (Vec<_>, Vec<_>) =
        responses.into_iter().partition(|response| response.watch_id == 0);
    assert_eq!(whole.len(), 1);
    assert!(pieces.len() > 5);
    assert!(
        pieces.iter().rev().skip(1).all(|piece| piece.fragment)
            && !pieces[pieces.len() - 1].fragment
    );
    let events: Vec<_> = pieces.into_iter().flat_map(|piece| piece.events).collect();
    assert_eq!(events, whole[0].events);
}

/// KV-1: a progress notification is sent on request. Idle watches can also receive them
/// periodically.
#[test]
fn progress_notifications_report_the_current_revision() {
    let mut fixture = watching(pb::WatchCreateRequest { progress_notify: true, ..prefix("a") });
    fixture.put("b", "1");
    fixture.ask_watch(1, RequestUnion::ProgressRequest(pb::WatchProgressRequest {}));
    assert_eq!(lines(&fixture.take_responses(1)), ["-1 at 2"]);
    fixture.pass(Duration::from_secs(599));
    assert_eq!(lines(&fixture.take_responses(1)), Vec::<String>::new());
    fixture.pass(Duration::from_secs(2));
    assert_eq!(lines(&fixture.take_responses(1)), ["0 at 2"]);
}

/// KV-1: a watch gets no progress notification before its start revision. Otherwise its client would resume too early
/// and receive unwanted events.
#[test]
fn no_progress_is_reported_before_the_start_revision() {
    let later = pb::WatchCreateRequest { start_revision: 4, ..prefix("a") };
    let mut fixture = watching(pb::WatchCreateRequest { progress_notify: true, ..later });
    let ask = RequestUnion::ProgressRequest(pb::WatchProgressRequest {});
    fixture.pass(Duration::from_secs(601));
    fixture.ask_watch(1, ask.clone());
    assert_eq!(lines(&fixture.take_responses(1)), Vec::<String>::new());
    fixture.put("b", "1");
    fixture.put("b", "2");
    fixture.ask_watch(1, ask);
    fixture.pass(Duration::from_secs(1));
    assert_eq!(lines(&fixture.take_responses(1)), ["-1 at 3", "0 at 3"]);
}

/// KV-1: no progress notification is sent until a lagging watch has caught up.
#[test]
fn progress_waits_for_watches_that_lag() {
    let mut fixture = watching(prefix("k"));
    let large = "x".repeat(600_000);
    for n in 0..4 {
        fixture.put(&format!("k{n}"), &large);
    }
    let (_, sent) = fixture.peek_responses(1);
    fixture.ask_watch(1, RequestUnion::ProgressRequest(pb::WatchProgressRequest {}));
    assert_eq!(fixture.peek_responses(1).0.len(), 0, "it lags");
    fixture.report_sent(1, sent);
    fixture.run_until_idle();
    let responses = fixture.take_responses(1);
    assert_eq!(
        responses.last().map(|response| (response.watch_id, response.events.len())),
        Some((-1, 0))
    );
    assert_eq!(responses.iter().map(|response| response.events.len()).sum::<usize>(), 2);
}

/// KV-2: a watch that requires a leader can start during an election and misses no events.
/// Rejecting the stream would make the Go client cancel the watch permanently.
#[test]
fn a_watch_that_requires_a_leader_begins_during_an_election() {
    let mut fixture = Fixture::new();
    fixture.elect(None, 2);
    fixture.pass(Duration::from_secs(2));
    fixture.open_watches(1, Context { requires_leader: true, ..Default::default() });
    fixture.watch(1, prefix("a"));
    fixture.elect(Some(ME), 3);
    fixture.put("a", "1");
    fixture.run_until_idle();
    assert_eq!(lines(&fixture.take_responses(1)), ["0 created at 1", "0 put a=1@2 at 2"]);
}

/// KV-2: if a server has had no leader for a long time, it immediately rejects new streams that
/// require a leader.
#[test]
fn a_watch_that_requires_a_leader_is_refused_after_a_long_time_without_one() {
    let mut fixture = Fixture::new();
    fixture.elect(None, 2);
    fixture.pass(Duration::from_secs(4));
    fixture.open_watches(1, Context { requires_leader: true, ..Default::default() });
    let ended = ClientReply::End { stream: StreamId(1), refusal: Refusal::NoLeader };
    assert_eq!(fixture.replies, [ended]);
    fixture.watch(1, prefix("a"));
    assert_eq!((fixture.server.watches(), fixture.replies.len()), (0, 1));
}

/// KV-2: a stream that requires a leader is closed after a period without one.
#[test]
fn a_stream_that_requires_a_leader_ends_without_one() {
    let mut fixture = Fixture::new();
    fixture.open_watches(1, Context { requires_leader: true, ..Default::default() });
    fixture.open_watches(2, Context::default());
    fixture.watch(1, prefix("a"));
    fixture.elect(None, 2);
    fixture.pass(Duration::from_secs(2));
    assert_eq!(fixture.server.watches(), 1);
    fixture.pass(Duration::from_secs(3));
    assert_eq!(fixture.server.watches(), 0);
}

/// KV-2: a stalled follower closes the watch streams that require a leader. An idle follower keeps them open.
#[test]
fn a_stream_that_requires_a_leader_ends_on_a_stalled_follower() {
    let mut fixture = Fixture::new();
    fixture.elect(Some(NodeId(2)), 2);
    for (stream, requires_leader) in [(1, true), (2, false)] {
        fixture.open_watches(stream, Context { requires_leader, ..Default::default() });
        fixture.watch(stream, prefix("a"));
    }
    fixture.pass(Duration::from_secs(60));
    fixture.barriers = Some(Vec::new());
    fixture.pass(Duration::from_secs(4));
    assert_eq!(fixture.server.watches(), 2);
    fixture.pass(Duration::from_secs(7));
    assert_eq!(fixture.server.watches(), 1);
    let ended = ClientReply::End { stream: StreamId(1), refusal: Refusal::NoLeader };
    assert!(fixture.replies.contains(&ended));
}
