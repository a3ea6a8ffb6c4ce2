//! Tests that watches fire once, promptly and in order, including after a reconnect (ZK-12).

use quorate_zookeeper::command::{CreateMode, Op};
use quorate_zookeeper::wire::{JuteWriter, opcode};

use crate::bench::{Bench, Client, create};

fn made(bench: &mut Bench, client: Client, path: &str) {
    bench.write(client, 100, &create(path, CreateMode::Persistent));
    bench.run_until_idle();
    bench.heard(client);
}

/// ZK-12: a watch event arrives before the reply to the write that caused it, and before any later
/// reply.
#[test]
fn the_event_comes_before_its_effect_is_seen() {
    let mut bench = Bench::new(1);
    let (client, _) = bench.client(0);
    made(&mut bench, client, "/a");
    bench.read(client, 1, opcode::GET_DATA, "/a", true);
    bench.read(client, 2, opcode::GET_CHILDREN, "/a", true);
    bench.set(client, 3, "/a", "x");
    bench.write(client, 4, &create("/a/c", CreateMode::Persistent));
    bench.set(client, 5, "/a", "y");
    bench.run_until_idle();
    assert_eq!(
        bench.transcript(client),
        ["1 ok", "2 ok", "event 3 /a", "3 ok", "event 4 /a", "4 ok", "5 ok"]
    );
}

/// ZK-12, the ready-file protocol: on any server, a client watching `ready` is notified before it can read the new
/// configuration.
#[test]
fn a_reader_sees_the_ready_znode_deleted_before_it_sees_new_data() {
    let mut bench = Bench::new(2);
    let (writer, _) = bench.client(0);
    let (reader, _) = bench.client(1);
    made(&mut bench, writer, "/f");
    made(&mut bench, writer, "/ready");
    bench.read(reader, 1, opcode::EXISTS, "/ready", true);
    bench.write(writer, 1, &Op::Delete { path: "/ready", version: -1 });
    bench.set(writer, 2, "/f", "new");
    bench.write(writer, 3, &create("/ready", CreateMode::Persistent));
    bench.run_until_idle();
    bench.read(reader, 2, opcode::GET_DATA, "/f", false);
    assert_eq!(bench.transcript(reader), ["1 ok", "event 2 /ready", "2 ok"]);
}

/// ZK-12: after a reconnect, watches on znodes that have changed fire immediately. The remaining
/// watches are restored.
#[test]
fn set_watches_fires_missed_events_and_restores_the_other_watches() {
    let mut bench = Bench::new(1);
    let (client, _) = bench.client(0);
    ["/kept", "/changed", "/parent"].iter().for_each(|path| made(&mut bench, client, path));
    let seen = bench.tree(0).last_zxid().0;
    bench.set(client, 1, "/changed", "x");
    made(&mut bench, client, "/parent/child");
    made(&mut bench, client, "/appeared");
    let lists: [&[&str]; 3] =
        [&["/kept", "/changed", "/gone"], &["/appeared", "/awaited"], &["/parent"]];
    bench.ask(client, -8, opcode::SET_WATCHES, |out: &mut JuteWriter| {
        out.long(seen);
        for list in lists {
            out.count(list.len());
            list.iter().for_each(|path| out.str(path));
        }
    });
    assert_eq!(
        bench.transcript(client),
        ["event 3 /changed", "event 2 /gone", "event 1 /appeared", "event 4 /parent", "-8 ok"]
    );
    bench.set(client, 2, "/kept", "x");
    made_without_reading(&mut bench, client, "/awaited");
    assert_eq!(bench.transcript(client), ["event 3 /kept", "2 ok", "event 1 /awaited", "100 ok"]);
}

fn made_without_reading(bench: &mut Bench, client: Client, path: &str) {
    bench.write(client, 100, &create(path, CreateMode::Persistent));
    bench.run_until_idle();
}

/// ZK-12: persistent and recursive watches stay until they are removed.
#[test]
fn persistent_and_recursive_watches_keep_firing_and_can_be_removed() {
    let mut bench = Bench::new(1);
    let (client, _) = bench.client(0);
    made(&mut bench, client, "/p");
    for (xid, mode) in [(1, 0), (2, 1)] {
        bench.add_watch(client, xid, "/p", mode);
    }
    bench.write(client, 3, &create("/p/c", CreateMode::Persistent));
    bench.set(client, 4, "/p", "x");
    bench.run_until_idle();
    assert_eq!(
        bench.transcript(client),
        ["1 ok", "2 ok", "event 1 /p/c", "event 4 /p", "3 ok", "event 3 /p", "4 ok"]
    );
    for (xid, expected) in [(5, "5 ok"), (6, "6 error -121")] {
        bench.ask(client, xid, opcode::REMOVE_WATCHES, |out| {
            out.str("/p");
            out.int(3);
        });
        assert_eq!(bench.transcript(client), [expected]);
    }
}

/// ZK-20: once a connection reaches its memory limit for watches, new watches are refused and
/// existing ones remain.
#[test]
fn watches_have_a_limit() {
    let mut bench = Bench::new(1);
    let (client, _) = bench.client(0);
    for xid in 1..100 {
        bench.read(client, xid, opcode::EXISTS, &format!("/w{xid}"), true);
    }
    let transcript = bench.transcript(client);
    assert_eq!((&transcript[0][..], &transcript[98][..]), ("1 error -101", "99 error -125"));
    made_without_reading(&mut bench, client, "/w1");
    assert_eq!(bench.transcript(client), ["event 1 /w1", "100 ok"]);
    let long = "/x".repeat(6_000);
    bench.ask(client, -8, opcode::SET_WATCHES, |out: &mut JuteWriter| {
        out.long(0);
        out.count(0);
        out.count(1);
        out.str(&long);
        out.count(0);
    });
    assert!(bench.is_closed(client), "it must not believe that it is told of everything");
}

/// ZK-18: clients can read and watch the server list in `/zookeeper/config`.
#[test]
fn the_ensemble_is_published_in_the_config_znode() {
    let ensemble = "server.1=h:1:1:participant;h:2";
    let mut bench = Bench::configured(2, |config| config.ensemble = ensemble.to_string());
    let (client, _) = bench.client(1);
    bench.read(client, 1, opcode::GET_DATA, "/zookeeper/config", true);
    bench.pass(500);
    assert_eq!(bench.transcript(client), ["1 ok", "event 3 /zookeeper/config"]);
    bench.read(client, 2, opcode::GET_DATA, "/zookeeper/config", false);
    let (text, _) = crate::bench::data_of(&bench.heard(client)[0]);
    assert_eq!(text, ensemble);
    bench.set(client, 3, "/zookeeper/config", "x");
    bench.run_until_idle();
    assert_eq!(bench.transcript(client), ["3 error -102"]);
}

/// ZK-12: as in ZooKeeper 3.9, an event carries the zxid of the write that caused it.
#[test]
fn an_event_carries_the_zxid_of_its_write() {
    let mut bench = Bench::new(1);
    let (client, _) = bench.client(0);
    made(&mut bench, client, "/a");
    bench.read(client, 1, opcode::GET_DATA, "/a", true);
    bench.heard(client);
    bench.set(client, 2, "/a", "x");
    bench.write(client, 3, &create("/later", CreateMode::Persistent));
    bench.run_until_idle();
    let event = bench.peek_header(client);
    let stat = bench.tree(0).znode("/a").unwrap().stat();
    assert_eq!((event.xid, event.zxid), (-1, stat.mzxid));
}
