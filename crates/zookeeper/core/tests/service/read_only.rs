//! Tests read-only mode while there is no quorum (ZK-18).

use quorate_contracts::{ServiceInput, Term};
use quorate_zookeeper::server::ClientRequest;
use quorate_zookeeper::wire::{ConnectRequest, opcode};

use crate::bench::{Bench, new_session};

fn request(read_only: Option<bool>) -> ConnectRequest {
    ConnectRequest { read_only, ..new_session() }
}

/// ZK-18: without a quorum, read-only clients can read but not write, and other clients are rejected. Once there is a
/// leader, read-only clients are disconnected so that they regain full access.
#[test]
fn read_only_clients_can_read_without_a_quorum() {
    let mut bench = Bench::leaderless(1, |config| config.read_only_mode = true);
    bench.pass(3_000);
    assert_eq!(bench.word(0, *b"isro"), "ro");
    assert!(bench.word(0, *b"srvr").contains("\nMode: read-only\n"));
    let writer = bench.open(0);
    assert!(bench.join(writer, &request(Some(false))).is_none() && bench.is_closed(writer));
    let reader = bench.open(0);
    let joined = bench.join(reader, &request(Some(true))).expect("it may read");
    assert_eq!((joined.read_only, joined.timeout_ms), (Some(true), 6_000));
    assert_ne!(joined.session, 0);
    bench.read(reader, 1, opcode::GET_CHILDREN, "/", false);
    bench.set(reader, 2, "/", "x");
    bench.ask(reader, -2, opcode::PING, |_| {});
    assert_eq!(bench.transcript(reader), ["1 ok", "2 error -119", "-2 ok"]);
    assert!(bench.proposed.is_empty(), "not even a session is written");
    bench.submit(0, ClientRequest::Serving);
    bench.elect(0, 1);
    bench.run_until_idle();
    assert!(bench.is_closed(reader));
    assert_eq!(bench.word(0, *b"isro"), "rw");
    let reader = bench.open(0);
    let joined = bench.join(reader, &request(Some(true))).expect("there is a quorum");
    assert_eq!(joined.read_only, Some(false));
}

/// ZK-18: an existing session keeps its id in read-only mode if the password matches. A normal
/// election does not trigger read-only mode.
#[test]
fn an_existing_session_can_reconnect_in_read_only_mode() {
    let mut bench = Bench::configured(1, |config| config.read_only_mode = true);
    bench.submit(0, ClientRequest::Serving);
    let (_, session) = bench.client(0);
    bench.step(0, ServiceInput::Leader { leader: None, term: Term(2) });
    bench.pass(1_000);
    assert_eq!(bench.word(0, *b"isro"), "null");
    bench.pass(2_000);
    for (password, knows) in [(session.password.to_vec(), true), (vec![7; 16], false)] {
        let client = bench.open(0);
        let request = ConnectRequest { session: session.session, password, ..request(Some(true)) };
        let joined = bench.join(client, &request).map(|joined| (joined.session, joined.read_only));
        assert_eq!(joined, knows.then_some((session.session, Some(true))));
    }
}
