//! Tests the automatic deletion of containers and TTL znodes (ZK-2).

use quorate_zookeeper::command::{CreateMode, Op};
use quorate_zookeeper::wire::opcode;

use crate::bench::{Bench, Client, create};

fn made(bench: &mut Bench, client: Client, path: &str, mode: CreateMode) {
    bench.write(client, 1, &create(path, mode));
    bench.run_until_idle();
    assert_eq!(bench.transcript(client).last().map(String::as_str), Some("1 ok"), "{path}");
}

fn gone(bench: &mut Bench, client: Client, path: &str) {
    bench.write(client, 2, &Op::Delete { path, version: -1 });
    bench.run_until_idle();
    bench.heard(client);
}

/// Advances time by a minute while keeping the session alive.
fn a_minute(bench: &mut Bench, client: Client) {
    for _ in 0..31 {
        bench.ask(client, -2, opcode::PING, |_| {});
        bench.pass(2_000);
    }
    bench.heard(client);
}

/// ZK-2: a container is deleted once its last child is removed. A container that never had a child
/// is kept.
#[test]
fn a_container_is_deleted_after_its_last_child() {
    let mut bench = Bench::new(2);
    let (client, _) = bench.client(1);
    for path in ["/used", "/unused", "/busy"] {
        made(&mut bench, client, path, CreateMode::Container);
    }
    for path in ["/used/c", "/busy/c"] {
        made(&mut bench, client, path, CreateMode::Persistent);
    }
    gone(&mut bench, client, "/used/c");
    bench.read(client, 3, opcode::EXISTS, "/used", true);
    bench.heard(client);
    bench.pass(1_000);
    assert!(bench.tree(0).znode("/used").is_some(), "there is time to put something in");
    a_minute(&mut bench, client);
    for at in 0..2 {
        let there = |path| bench.tree(at).znode(path).is_some();
        assert_eq!((there("/used"), there("/unused"), there("/busy")), (false, true, true));
    }
}

/// ZK-2: a childless TTL znode is deleted once its data has been unmodified for the TTL.
#[test]
fn childless_ttl_znodes_are_deleted_when_they_expire() {
    let mut bench = Bench::new(1);
    let (client, _) = bench.client(0);
    for (path, ttl) in [("/short", 50_000), ("/set", 70_000), ("/parent", 10), ("/long", 1 << 39)] {
        made(&mut bench, client, path, CreateMode::Ttl(ttl));
    }
    made(&mut bench, client, "/parent/c", CreateMode::Persistent);
    a_minute(&mut bench, client);
    bench.set(client, 3, "/set", "alive");
    bench.run_until_idle();
    bench.heard(client);
    a_minute(&mut bench, client);
    let left = |bench: &Bench| {
        let tree = bench.tree(0);
        ["/short", "/set", "/parent", "/long"].map(|path| tree.znode(path).is_some())
    };
    assert_eq!(left(&bench), [false, true, true, true]);
    gone(&mut bench, client, "/parent/c");
    a_minute(&mut bench, client);
    a_minute(&mut bench, client);
    assert_eq!(left(&bench), [false, false, false, true]);
}

/// ZK-2: the deletion condition is checked again when the command is applied.
#[test]
fn a_child_created_during_reaping_keeps_its_container_alive() {
    let mut bench = Bench::new(1);
    let (client, _) = bench.client(0);
    made(&mut bench, client, "/box", CreateMode::Container);
    made(&mut bench, client, "/box/a", CreateMode::Persistent);
    gone(&mut bench, client, "/box/a");
    bench.keep_proposals = true;
    for _ in 0..31 {
        bench.ask(client, -2, opcode::PING, |_| {});
        bench.pass(2_000);
    }
    let reap = std::mem::take(&mut bench.proposed);
    assert_eq!(reap.len(), 1);
    bench.keep_proposals = false;
    made(&mut bench, client, "/box/b", CreateMode::Persistent);
    bench.proposed.extend(reap);
    bench.run_until_idle();
    assert!(bench.tree(0).znode("/box/b").is_some());
}

/// ZK-3: TTLs must be within bounds, and createTTL accepts only TTL modes.
#[test]
fn out_of_range_ttls_are_refused() {
    let mut bench = Bench::new(1);
    let (client, _) = bench.client(0);
    for (ttl, expected) in [(0, "1 error -8"), (-1, "1 error -8"), (1 << 40, "1 error -8")] {
        assert_eq!(bench.run(client, 1, &create("/t", CreateMode::Ttl(ttl))), expected, "{ttl}");
    }
    made(&mut bench, client, "/t", CreateMode::Ttl((1 << 40) - 1));
    assert_eq!(bench.tree(0).znode("/t").expect("it is there").stat().ephemeral_owner, 0);
}
