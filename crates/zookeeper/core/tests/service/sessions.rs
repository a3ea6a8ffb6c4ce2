//! Tests how sessions are created, renewed, moved between servers and expired.

use std::time::Duration;

use quorate_zookeeper::command::CreateMode;
use quorate_zookeeper::wire::{ConnectRequest, ConnectResponse, opcode};

use crate::bench::{Bench, attach_to, beyond, create, new_session};

fn again(session: &ConnectResponse) -> ConnectRequest {
    ConnectRequest { read_only: Some(false), ..attach_to(session) }
}

/// ZK-11: each session gets a negotiated timeout, a unique id and its own password.
#[test]
fn a_new_session_gets_a_timeout_within_the_servers_bounds() {
    let mut bench = Bench::new(1);
    for (asked, granted) in [(1, 4_000), (6_000, 6_000), (1_000_000, 40_000), (-5, 4_000)] {
        let client = bench.open(0);
        let request = ConnectRequest { timeout_ms: asked, ..new_session() };
        let response = bench.join(client, &request).expect("a session");
        assert_eq!(response.timeout_ms, granted);
        assert!(response.session != 0 && response.read_only.is_none());
    }
    assert_eq!(bench.tree(0).sessions().len(), 4);
}

/// ZK-11: a session keeps its ephemerals when it moves. Writes on its old connection fail and have no effect.
#[test]
fn a_moved_session_refuses_writes_from_its_old_connection() {
    let mut bench = Bench::new(2);
    let (old, session) = bench.client(0);
    bench.write(old, 1, &create("/e", CreateMode::Ephemeral));
    bench.run_until_idle();
    let new = bench.open(1);
    let response = bench.join(new, &again(&session)).expect("it is attached");
    assert_eq!((response.session, response.password), (session.session, session.password));
    bench.heard(old);
    bench.set(old, 2, "/e", "stale");
    bench.run_until_idle();
    assert_eq!(
        (bench.transcript(old), bench.is_closed(old)),
        (vec!["2 error -118".to_string()], true)
    );
    bench.set(new, 1, "/e", "fresh");
    bench.run_until_idle();
    assert_eq!(bench.transcript(new), ["1 ok"]);
    assert_eq!(bench.tree(0).znode("/e").expect("it lives").data(), Some(&b"fresh"[..]));
}

/// ZK-13: a wrong password or unknown session gets the response that clients interpret as expiry.
#[test]
fn a_wrong_password_or_unknown_session_id_is_refused() {
    let mut bench = Bench::new(1);
    let (_, session) = bench.client(0);
    let wrong = ConnectRequest { password: vec![9; 16], ..again(&session) };
    let unknown = ConnectRequest { session: 4711, ..again(&session) };
    let short = ConnectRequest { password: vec![1, 2], ..again(&session) };
    for request in [wrong, unknown, short] {
        let client = bench.open(0);
        let response = bench.join(client, &request).expect("an answer");
        assert_eq!((response.timeout_ms, response.session, response.password), (0, 0, [0; 16]));
        assert!(bench.is_closed(client));
    }
}

/// ZK-7: a client that has seen a newer state waits for the server to catch up, or is disconnected without a reply.
#[test]
fn a_server_does_not_admit_a_client_that_has_seen_a_newer_zxid() {
    let mut bench = Bench::new(1);
    let (client, _) = bench.client(0);
    let ahead = |bench: &Bench| ConnectRequest {
        last_zxid_seen: beyond(bench.tree(0).last_zxid()),
        ..new_session()
    };
    let patient = bench.open(0);
    let request = ahead(&bench);
    assert_eq!(bench.join(patient, &request), None);
    bench.set(client, 1, "/zookeeper", "something happens");
    bench.run_until_idle();
    assert!(!bench.heard(patient).is_empty() && !bench.is_closed(patient), "it is admitted");
    let hopeless = bench.open(0);
    let request = ahead(&bench);
    let request = ConnectRequest { last_zxid_seen: request.last_zxid_seen + 1_000, ..request };
    assert_eq!(bench.join(hopeless, &request), None);
    bench.pass(2_000);
    assert!(bench.is_closed(hopeless) && bench.heard(hopeless).is_empty());
}

/// ZK-6, ZK-11: a client can send credentials and requests right after its connect request, as the
/// Java Netty client does. These packets are processed once the session exists, even if the server
/// must catch up first.
#[test]
fn requests_may_be_sent_before_the_handshake_completes() {
    let mut bench = Bench::new(1);
    let (other, _) = bench.client(0);
    for (ahead, path) in [(0, "/a"), (1, "/b")] {
        let client = bench.open(0);
        let hello =
            ConnectRequest { last_zxid_seen: bench.tree(0).last_zxid().0 + ahead, ..new_session() };
        bench.begin_handshake(client, &hello);
        bench.send_credentials(client, -4, "digest", "bob:secret");
        bench.write(client, 1, &create(path, CreateMode::Ephemeral));
        bench.read(client, 2, opcode::GET_DATA, path, false);
        assert!(bench.is_paused(client) && !bench.is_closed(client), "{path}");
        bench.set(other, 1, "/zookeeper", "something happens");
        bench.run_until_idle();
        assert_eq!(bench.transcript(client)[1..], ["-4 ok", "1 ok", "2 ok"], "{path}");
        assert!(!bench.is_paused(client), "{path}");
    }
}

/// ZK-2, ZK-11, ZK-13: an idle session expires, and its ephemeral znodes are deleted on all
/// servers. Pings keep a session alive.
#[test]
fn a_silent_session_expires_with_its_ephemeral_znodes() {
    let mut bench = Bench::new(2);
    let (silent, _) = bench.client(1);
    let (lively, _) = bench.client(1);
    bench.write(silent, 1, &create("/silent", CreateMode::Ephemeral));
    bench.write(lively, 1, &create("/lively", CreateMode::Ephemeral));
    bench.run_until_idle();
    bench.hang_up(silent);
    for _ in 0..10 {
        bench.ask(lively, -2, opcode::PING, |_| {});
        bench.pass(1_000);
    }
    for at in 0..2 {
        assert!(
            bench.tree(at).znode("/silent").is_none() && bench.tree(at).znode("/lively").is_some()
        );
        assert_eq!((bench.tree(at).sessions().len(), bench.tree(at).ephemerals()), (1, 1));
    }
    assert!(!bench.is_closed(lively));
}

/// ZK-11: a session never expires early, regardless of when the leader last read its clock.
#[test]
fn a_session_never_expires_before_its_timeout() {
    let mut bench = Bench::new(1);
    bench.now += Duration::from_millis(249);
    let (client, _) = bench.client(0);
    bench.hang_up(client);
    bench.now += Duration::from_millis(10);
    bench.pass(5_750);
    assert_eq!(bench.tree(0).sessions().len(), 1, "after 5.76 s of 6");
    bench.pass(500);
    assert_eq!(bench.tree(0).sessions().len(), 0);
}

/// ZK-11: a new leader grants every session a full timeout.
#[test]
fn a_leader_change_restarts_session_timeouts() {
    let mut bench = Bench::new(2);
    let (client, _) = bench.client(1);
    bench.hang_up(client);
    bench.pass(5_000);
    bench.elect(1, 2);
    bench.pass(5_000);
    assert_eq!(bench.tree(0).sessions().len(), 1, "5 s before and 5 s after, of 6 s each");
    bench.pass(2_000);
    assert_eq!(bench.tree(0).sessions().len(), 0);
}

/// ZK-11: closing a session ends it at once.
#[test]
fn closing_a_session_deletes_its_ephemeral_znodes() {
    let mut bench = Bench::new(1);
    let (client, _) = bench.client(0);
    bench.write(client, 1, &create("/e", CreateMode::Ephemeral));
    bench.ask(client, 2, opcode::CLOSE_SESSION, |_| {});
    bench.run_until_idle();
    assert_eq!(bench.transcript(client), ["1 ok", "2 ok"]);
    assert!(bench.is_closed(client) && bench.tree(0).znode("/e").is_none());
}

/// ZK-11: a duplicate proposal does not create a second session. A client that disconnects during
/// the handshake leaves no session behind.
#[test]
fn a_session_is_created_only_once_across_a_leader_change() {
    let mut bench = Bench::new(2);
    let patient = bench.open(1);
    let gone = bench.open(1);
    for client in [patient, gone] {
        bench.begin_handshake(client, &new_session());
    }
    bench.hang_up(gone);
    bench.commit();
    bench.elect(0, 2);
    bench.run_until_idle();
    assert_eq!(bench.tree(0).sessions().len(), 1);
    assert!(!bench.is_closed(patient) && bench.unread(patient) > 0);
}

/// ZK-11: a duplicate attach proposal does not move a session back to its previous server.
#[test]
fn a_delayed_duplicate_attach_does_not_move_the_session_back() {
    let mut bench = Bench::new(2);
    let (_, session) = bench.client(0);
    let first = bench.open(0);
    bench.begin_handshake(first, &again(&session));
    let late = bench.proposed.clone();
    bench.run_until_idle();
    let second = bench.open(1);
    bench.join(second, &again(&session)).expect("it moves");
    bench.proposed.extend(late);
    bench.run_until_idle();
    assert_eq!(bench.run(second, 1, &create("/e", CreateMode::Ephemeral)), "1 ok");
}

/// ZK-20: an idle connection is closed if its client never sent a handshake, or if its session has
/// moved to another connection.
#[test]
fn silent_connections_are_closed() {
    let mut bench = Bench::new(2);
    let (left, session) = bench.client(0);
    let new = bench.open(1);
    bench.join(new, &again(&session)).expect("it moves");
    let mute = bench.open(0);
    for _ in 0..11 {
        assert!(!bench.is_closed(mute) || bench.now > quorate_contracts::Time::from_millis(10_000));
        bench.ask(new, -2, opcode::PING, |_| {});
        bench.pass(1_000);
    }
    assert!(bench.is_closed(mute) && bench.is_closed(left) && !bench.is_closed(new));
}

/// ZK-11: a session does not expire while backpressure pauses its connection.
#[test]
fn a_session_paused_by_backpressure_does_not_expire() {
    let mut bench = Bench::new(2);
    let (client, _) = bench.client(1);
    bench.lossy = true;
    for xid in 1..=10 {
        bench.set(client, xid, "/zookeeper", "x");
    }
    assert!(bench.is_paused(client));
    bench.pass(20_000);
    bench.lossy = false;
    bench.pass(40_000);
    assert_eq!(bench.transcript(client).len(), 10);
}

/// ZK-11: a follower that cannot apply what is committed disconnects its clients, and their sessions
/// go on elsewhere. Neither an idle ensemble nor a short stall costs a connection.
#[test]
fn a_stalled_follower_disconnects_its_clients() {
    for (has_write, stall_s, is_closed) in [(false, 30, false), (true, 4, false), (true, 11, true)]
    {
        let mut bench = Bench::new(2);
        let (writer, _) = bench.client(0);
        let (client, session) = bench.client(1);
        bench.hanging = Some(1);
        if has_write {
            assert_eq!(bench.run(writer, 1, &create("/a", CreateMode::Persistent)), "1 ok");
        }
        for _ in 0..stall_s {
            bench.ask(writer, -2, opcode::PING, |_| {});
            bench.ask(client, -2, opcode::PING, |_| {});
            bench.pass(1_000);
        }
        assert_eq!(bench.is_closed(client), is_closed, "{stall_s} s, with a write: {has_write}");
        let moved = bench.open(0);
        bench.join(moved, &again(&session)).expect("the session is alive");
    }
}

/// ZK-11: if a session reattaches with a shorter timeout, the new timeout applies immediately.
#[test]
fn a_shorter_timeout_takes_effect_on_reconnect() {
    let mut bench = Bench::new(1);
    let client = bench.open(0);
    let long = ConnectRequest { timeout_ms: 40_000, ..new_session() };
    let session = bench.join(client, &long).expect("a session");
    bench.hang_up(client);
    let client = bench.open(0);
    bench.join(client, &ConnectRequest { timeout_ms: 4_000, ..again(&session) }).expect("attached");
    bench.hang_up(client);
    bench.pass(3_000);
    assert_eq!(bench.tree(0).sessions().len(), 1);
    bench.pass(2_000);
    assert_eq!(bench.tree(0).sessions().len(), 0);
}

/// ZK-11, ZK-20: a client that is paused because it stopped reading still times out.
#[test]
fn the_session_of_a_client_that_stops_reading_expires() {
    let mut bench = Bench::new(1);
    let (client, _) = bench.client(0);
    bench.set(client, 1, "/zookeeper", &"x".repeat(15_000));
    bench.run_until_idle();
    bench.stall(client, true);
    for xid in 2..20 {
        bench.read(client, xid, opcode::GET_DATA, "/zookeeper", false);
    }
    assert!(bench.is_paused(client));
    bench.pass(8_000);
    assert!(bench.is_closed(client));
    assert_eq!(bench.tree(0).sessions().len(), 0);
}
