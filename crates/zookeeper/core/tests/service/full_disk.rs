//! Tests that a full disk on the leader makes writes fail explicitly while other requests continue.

use quorate_contracts::{DiskSpace, RaftService, Refusal};
use quorate_zookeeper::command::{CreateMode, Op};
use quorate_zookeeper::server::{ClientRequest, HostFacts, Server};
use quorate_zookeeper::wire::{ConnectRequest, opcode};

use crate::bench::{Bench, Client, create};

/// Sends a write and has it refused for lack of disk space.
fn write_refused(bench: &mut Bench, client: Client, xid: i32, path: &str) {
    bench.write(client, xid, &create(path, CreateMode::Persistent));
    bench.refuse_for(0, Refusal::NoRoom);
}

/// Reports the disk space level to the server.
fn room_is(bench: &mut Bench, room: DiskSpace) {
    let facts = HostFacts { room, ..HostFacts::default() };
    bench.submit(0, ClientRequest::HostFacts(Box::new(facts)));
}

/// ZK-6: each write fails with -127 and has no effect, while reads succeed. Once there is space, writes resume without
/// a sequence gap.
#[test]
fn writes_are_refused_at_once_and_leave_no_gap() {
    let mut bench = Bench::new(1);
    let (client, _) = bench.client(0);
    write_refused(&mut bench, client, 1, "/a");
    write_refused(&mut bench, client, 2, "/b");
    bench.read(client, 3, opcode::EXISTS, "/a", false);
    assert_eq!(bench.transcript(client), ["1 error -127", "2 error -127", "3 error -101"]);
    bench.write(client, 4, &create("/a", CreateMode::Persistent));
    bench.write(client, 5, &create("/a/b", CreateMode::Persistent));
    bench.run_until_idle();
    assert_eq!(bench.transcript(client), ["4 ok", "5 ok"]);
    assert!(bench.tree(0).znode("/b").is_none());
}

/// A write that was already forwarded may have taken effect, so it is not failed. It waits until
/// space is freed, and so do the writes queued behind it.
#[test]
fn a_write_of_unknown_outcome_is_retried_until_there_is_space() {
    let mut bench = Bench::new(1);
    let (client, _) = bench.client(0);
    bench.keep_proposals = true;
    bench.write(client, 1, &create("/a", CreateMode::Persistent));
    bench.refuse_for(0, Refusal::Busy);
    bench.write(client, 2, &create("/b", CreateMode::Persistent));
    bench.pass(250);
    bench.refuse_for(0, Refusal::NoRoom);
    assert_eq!(bench.transcript(client), [""; 0], "it is not said to be refused");
    bench.keep_proposals = false;
    bench.pass(1_000);
    assert_eq!(bench.transcript(client), ["1 ok", "2 ok"]);
}

/// If no space is freed in time, the server closes the connection to signal that the write's
/// outcome is unknown.
#[test]
fn a_write_of_unknown_outcome_does_not_wait_for_ever() {
    let mut bench = Bench::new(1);
    let (client, _) = bench.client(0);
    bench.keep_proposals = true;
    bench.write(client, 1, &create("/a", CreateMode::Persistent));
    bench.refuse_for(0, Refusal::Busy);
    for _ in 0..20 {
        bench.pass(250);
        while !bench.proposed.is_empty() {
            bench.refuse_for(0, Refusal::NoRoom);
        }
    }
    assert!(bench.is_closed(client));
    assert_eq!(bench.transcript(client), [""; 0]);
}

/// ZK-11: a server with only its reserved disk space left refuses to create or attach sessions
/// until space is freed. Existing sessions and monitoring keep working.
#[test]
fn a_server_on_its_disk_reserve_refuses_new_clients() {
    let mut bench = Bench::new(1);
    let (old, _) = bench.client(0);
    let try_connect = |bench: &mut Bench, session| {
        let client = bench.open(0);
        let request = ConnectRequest { session, ..ConnectRequest::default() };
        bench.begin_handshake(client, &request);
        bench.run_until_idle();
        bench.is_closed(client)
    };
    room_is(&mut bench, DiskSpace::Little);
    assert!(!try_connect(&mut bench, 0), "a little room does for sessions");
    room_is(&mut bench, DiskSpace::Reserve);
    assert_eq!([try_connect(&mut bench, 0), try_connect(&mut bench, 77)], [true, true]);
    bench.read(old, 1, opcode::EXISTS, "/a", false);
    assert_eq!(bench.transcript(old), ["1 error -101"], "who is here goes on reading");
    room_is(&mut bench, DiskSpace::Enough);
    assert!(!try_connect(&mut bench, 0));
}

/// A server with only its reserved space left also disconnects clients in the middle of a
/// handshake, because it cannot store their sessions' log entries.
#[test]
fn pending_handshakes_are_closed_when_the_disk_reserve_is_reached() {
    let mut bench = Bench::new(1);
    let (old, _) = bench.client(0);
    bench.keep_proposals = true;
    let came = [0, 77].map(|session| {
        let client = bench.open(0);
        let request = ConnectRequest { session, password: vec![0; 16], ..Default::default() };
        bench.begin_handshake(client, &request);
        client
    });
    room_is(&mut bench, DiskSpace::Little);
    assert_eq!(came.map(|client| bench.is_closed(client)), [false, false]);
    room_is(&mut bench, DiskSpace::Reserve);
    assert_eq!(came.map(|client| bench.is_closed(client)), [true, true]);
    assert!(!bench.is_closed(old));
}

/// When the disk is almost full, the remaining space is used only to create, move and end sessions.
#[test]
fn session_commands_are_vital_and_writes_are_not() {
    let mut bench = Bench::new(1);
    bench.keep_proposals = true;
    let vital = |bench: &mut Bench| {
        bench.proposed.drain(..).map(|p| Server::is_vital(p.command())).collect::<Vec<bool>>()
    };
    let fresh = bench.open(0);
    bench.begin_handshake(fresh, &ConnectRequest::default());
    assert_eq!(vital(&mut bench), [true]);
    bench.keep_proposals = false;
    let (client, _) = bench.client(0);
    bench.keep_proposals = true;
    bench.write(client, 1, &create("/a", CreateMode::Persistent));
    bench.write(client, 2, &Op::CloseSession);
    assert_eq!(vital(&mut bench), [false, true]);
}
