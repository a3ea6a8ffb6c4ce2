//! Tests of subtree quotas (ZK-18).

use quorate_zookeeper::command::{CreateMode, Op};
use quorate_zookeeper::wire::opcode;

use crate::bench::{Bench, Client, create, data_of};

const LIMITS: &str = "/zookeeper/quota/q/zookeeper_limits";
const STATS: &str = "/zookeeper/quota/q/zookeeper_stats";

fn set(bench: &mut Bench, client: Client, path: &str, data: &str) -> String {
    bench.run(client, 1, &Op::SetData { path, data: Some(data.as_bytes()), version: -1 })
}

fn usage(bench: &mut Bench, client: Client) -> (String, i32) {
    bench.read(client, 1, opcode::GET_DATA, STATS, false);
    let (text, stat) = data_of(&bench.heard(client)[0]);
    (text, stat.version)
}

/// Creates a subtree with two znodes and six bytes of data, and sets the given limits on it.
fn limited(limits: &str) -> (Bench, Client) {
    let mut bench = Bench::new(1);
    let (client, _) = bench.client(0);
    for path in ["/q", "/q/z", "/zookeeper/quota/q", LIMITS, STATS] {
        let op = create(path, CreateMode::Persistent);
        assert_eq!(bench.run(client, 1, &op), "1 ok");
    }
    set(&mut bench, client, "/q", "12345");
    set(&mut bench, client, "/q/z", "1");
    set(&mut bench, client, LIMITS, limits);
    (bench, client)
}

/// ZK-18: a soft limit never rejects a write. The usage znode reflects every change, but its
/// version stays the same.
#[test]
fn a_soft_quota_tracks_usage_without_refusing_writes() {
    let (mut bench, client) = limited("count=3,bytes=20");
    assert_eq!(usage(&mut bench, client), ("count=2,bytes=6".into(), 0));
    for path in ["/q/a", "/q/b", "/q/a/c"] {
        bench.run(client, 1, &create(path, CreateMode::Persistent));
    }
    set(&mut bench, client, "/q/a", "0123456789");
    assert_eq!(usage(&mut bench, client), ("count=5,bytes=16".into(), 0));
    bench.run(client, 1, &Op::Delete { path: "/q/b", version: -1 });
    set(&mut bench, client, "/q/a", "x");
    bench.run(client, 1, &create("/other", CreateMode::Persistent));
    assert_eq!(usage(&mut bench, client), ("count=4,bytes=7".into(), 0));
}

/// ZK-18: a write or multi that would exceed a hard limit fails (-125). Writes that reduce usage
/// are always allowed.
#[test]
fn a_hard_quota_refuses_writes_that_exceed_it() {
    let (mut bench, client) = limited("count=-1,bytes=-1=;byteHardLimit=10;countHardLimit=4");
    assert_eq!(set(&mut bench, client, "/q/z", "123456"), "1 error -125");
    assert_eq!(set(&mut bench, client, "/q/z", "12345"), "1 ok");
    let made = ["/q/a", "/q/b", "/q/c"].map(|path| create(path, CreateMode::Persistent));
    let ops = made.each_ref();
    bench.multi(client, 2, &ops);
    bench.run_until_idle();
    assert_eq!(bench.multi_errors(client), [0, 0, -125]);
    bench.multi(client, 2, &ops[..2]);
    bench.run_until_idle();
    assert_eq!(bench.transcript(client), ["2 ok"]);
    assert_eq!(bench.run(client, 1, &made[2]), "1 error -125");
    set(&mut bench, client, LIMITS, "countHardLimit=1,byteHardLimit=1");
    assert_eq!(set(&mut bench, client, "/q/z", "1"), "1 ok", "it shrinks");
    bench.run(client, 1, &Op::Delete { path: LIMITS, version: -1 });
    assert_eq!(bench.run(client, 1, &made[2]), "1 ok");
}
