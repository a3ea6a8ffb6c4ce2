//! Tests of watches and subscriber counts.

use quorate_keyspace::{ClientId, Subscription};

use super::snapshots::restored;
use crate::support::Session;

const CLIENT: ClientId = ClientId { node: 1, client: 7 };

#[test]
fn a_watch_fails_exactly_when_its_key_changes() {
    // Each case lists the commands to run before the watch, the commands to run after it, and
    // whether the transaction must fail. The clock advances by 10 ms between steps.
    let cases = [
        ("SET k v", "GET k; TOUCH k; SET other v; SET k w NX", false),
        ("SET k v", "SET k v", true),
        ("SET k v", "EXPIRE k 100", true),
        ("SET k v", "SELECT 1; SET k w; FLUSHDB", false),
        ("SET k v", "FLUSHALL", true),
        ("SET k v; COPY k k DB 1", "SWAPDB 0 1", true),
        ("SADD k a", "SADD k a; SREM k b", false),
        ("", "SET k v; DEL k", true),
        ("", "DEL k; FLUSHALL; SWAPDB 0 1", false),
        ("SELECT 1; SET k v", "SWAPDB 0 1; SWAPDB 0 1", true),
        ("SELECT 1; SET k v", "MOVE k 0", true),
        ("SET k v PX 15", "", true),
        ("SET k v PX 15", "GET k", true),
        ("SET k v PX 5", "GET k", false),
        ("SET k v PX 5", "FLUSHALL", false),
    ];
    for (before, after, fails) in cases {
        let mut session = Session::new();
        session.run_all(before);
        session.keyspace.watch(CLIENT, 0, b"k", session.caller.now_ms + 10);
        session.caller.now_ms += 20;
        session.run_all(after);
        for mut keyspace in [restored(&mut session, "").keyspace, session.keyspace] {
            keyspace.watch(CLIENT, 0, b"k", session.caller.now_ms);
            assert_eq!(
                keyspace.unwatch(CLIENT, session.caller.now_ms),
                fails,
                "{before} / {after}"
            );
            assert!(!keyspace.is_watching(CLIENT));
        }
    }
}

#[test]
fn subscribers_count_across_nodes_until_their_node_is_forgotten() {
    let mut session = Session::new();
    session.keyspace.subscribe(1, Subscription::Channel, b"news", 2);
    session.keyspace.subscribe(2, Subscription::Channel, b"news", 1);
    session.keyspace.subscribe(1, Subscription::Pattern, b"n*", 4);
    session.keyspace.subscribe(1, Subscription::Shard, b"news", 8);
    session.keyspace.watch(CLIENT, 0, b"k", 0);
    let mut session = restored(&mut session, "");
    let questions = [
        "PUBLISH news x",
        "SPUBLISH news x",
        "PUBSUB NUMPAT",
        "PUBSUB NUMSUB news",
        "PUBSUB SHARDCHANNELS",
    ];
    assert_eq!(
        questions.map(|line| session.run(line)),
        ["7", "8", "1", r#"["news", 3]"#, r#"["news"]"#]
    );

    session.keyspace.forget_node(1);
    assert_eq!(questions.map(|line| session.run(line)), ["1", "0", "0", r#"["news", 1]"#, "[]"]);
    session.keyspace.subscribe(2, Subscription::Channel, b"news", -1);
    assert_eq!(session.keyspace.digest(), Session::new().keyspace.digest());
}
