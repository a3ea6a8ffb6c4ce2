//! Tests that every request is answered when a client half-closes its connection, as scripts using `nc` do.

use quorate_zookeeper::command::CreateMode;
use quorate_zookeeper::wire::opcode;

use crate::bench::{Bench, create, new_session};

#[test]
fn requests_in_flight_are_answered_before_the_connection_ends() {
    let mut bench = Bench::new(1);
    let (client, _) = bench.client(0);
    bench.write(client, 1, &create("/a", CreateMode::Persistent));
    bench.read(client, 2, opcode::EXISTS, "/a", false);
    bench.half_close(client);
    assert!(!bench.is_closed(client), "two requests wait");
    bench.run_until_idle();
    assert_eq!(bench.transcript(client), ["1 ok", "2 ok"]);
    assert!(bench.is_closed(client));
}

#[test]
fn an_idle_half_closed_client_is_disconnected_but_keeps_its_session() {
    let mut bench = Bench::new(1);
    let (client, _) = bench.client(0);
    bench.read(client, 1, opcode::EXISTS, "/", true);
    bench.half_close(client);
    assert_eq!(bench.transcript(client), ["1 ok"]);
    assert!(bench.is_closed(client));
    assert_eq!(bench.word(0, *b"wchs"), "0 connections watching 0 paths\nTotal watches:0\n");
    assert_eq!(bench.tree(0).sessions().len(), 1);
}

/// Requests that arrive together with the handshake are answered too. If a client half-closes
/// during the handshake without sending any requests, its session ends immediately.
#[test]
fn requests_pipelined_behind_the_handshake_are_answered() {
    let mut bench = Bench::new(1);
    let talks = bench.open(0);
    let leaves = bench.open(0);
    for client in [talks, leaves] {
        bench.begin_handshake(client, &new_session());
    }
    bench.read(talks, 1, opcode::EXISTS, "/", false);
    bench.half_close(talks);
    bench.half_close(leaves);
    assert_eq!((bench.is_closed(talks), bench.is_closed(leaves)), (false, true));
    bench.run_until_idle();
    assert!(bench.is_closed(talks) && bench.unread(talks) > bench.unread(leaves));
    assert_eq!((bench.unread(leaves), bench.tree(0).sessions().len()), (0, 1));
}
