//! Checks that each eviction policy keeps the right keys.

use crate::support::Session;

/// Fills memory with 200 hot and 200 cold keys, lowers the limit by a quarter, and counts the
/// remaining hot keys.
fn survivors(policy: &str, hot_option: &str) -> usize {
    let mut session = Session::new();
    session.run_all(&format!("CONFIG SET maxmemory-policy {policy}"));
    (0..200)
        .for_each(|n| session.run_all(&format!("SET hot{n} v {hot_option}; SET cold{n} v EX 100")));
    session.caller.now_ms += 5000;
    (0..200).for_each(|n| session.run_all(&format!("TOUCH hot{n}")));
    let limit = session.keyspace.stats().used_memory * 3 / 4;
    session.run_all(&format!("CONFIG SET maxmemory {limit}"));
    session.keyspace.evict(session.caller.now_ms, &mut session.events);
    assert!((limit - 100..=limit).contains(&session.keyspace.stats().used_memory), "{policy}");
    session.strings("KEYS hot*").len()
}

#[test]
fn each_eviction_policy_keeps_the_expected_share_of_hot_keys() {
    for (policy, hot_option, expected) in [
        ("allkeys-lru", "", 180..=200),
        ("allkeys-lfu", "", 180..=200),
        ("allkeys-random", "", 120..=165),
        ("volatile-lru", "EX 50", 180..=200),
        ("volatile-lfu", "EX 50", 180..=200),
        ("volatile-random", "", 200..=200),
        ("volatile-ttl", "EX 200", 200..=200),
    ] {
        let left = survivors(policy, hot_option);
        assert!(expected.contains(&left), "{policy} left {left} hot keys");
    }
}

#[test]
fn a_read_asks_for_a_touch_once_a_second_and_only_if_the_policy_needs_it() {
    let mut session = Session::new();
    let wants = |session: &Session| {
        [-5000, 999, 1000]
            .map(|ms| session.keyspace.wants_touch(0, b"k", session.caller.now_ms + ms))
    };
    session.run_all("SET k v");
    assert_eq!(wants(&session), [false; 3]);
    session.run_all("CONFIG SET maxmemory-policy allkeys-lru");
    assert_eq!(wants(&session), [false, false, true]);
}

#[test]
fn frequency_grows_with_use_and_decays_with_time() {
    let mut session = Session::new();
    session.run_all(
        "CONFIG SET maxmemory-policy allkeys-lfu lfu-log-factor 0; SET k v; TOUCH k; SET k w",
    );
    assert_eq!(session.run("OBJECT FREQ k"), "7");
    session.caller.now_ms += 3 * 60_000;
    assert_eq!(session.run("OBJECT FREQ k"), "4");
}
