//! The behaviour of the commands on whole databases for a user with a scope.

use quorate_keyspace::{Event, Granted};

use crate::support::Session;

/// Two databases with keys of two users. The caller is the user with the scope `a:*`.
fn shared(mut session: Session) -> Session {
    for db in [1, 0] {
        session.caller.db = db;
        session.run("MSET a:1 1 b:1 1 a:2 1 b:2 1 b:3 1");
    }
    let user = Granted::describe("ann", "1", Some(&["a:*".into()]));
    session.caller.user = user.leak();
    session
}

fn sizes(session: &Session) -> Vec<usize> {
    session.keyspace.stats().databases.iter().map(|(_, keys, _)| *keys).collect()
}

#[test]
fn reads_show_only_own_keys() {
    let session = &mut shared(Session::new());
    assert_eq!(session.run("DBSIZE"), session.run("EXISTS a:1 a:2"));
    for line in ["KEYS *", "SCAN 0", "EVAL \"return redis.call('keys', '*')\" 0"] {
        let reply = session.run(line);
        assert!(reply.contains("a:1") && reply.contains("a:2") && !reply.contains("b:"), "{reply}");
    }
    assert!((0..20).all(|_| session.run("RANDOMKEY").contains("a:")));
    let settings = session.run("CONFIG GET *");
    assert!(settings.contains("maxmemory-policy") && !settings.contains("requirepass"));
}

#[test]
fn a_flush_spares_other_keys_and_their_caches() {
    let session = &mut shared(Session::new());
    session.keyspace.report_changes(true);
    session.run("FLUSHDB");
    assert_eq!(sizes(session), [3, 5]);
    let changed = |key: &str| Event::Changed { key: key.into(), writer: None };
    assert_eq!(session.events, [changed("a:2"), changed("a:1")]);
    session.run("FLUSHALL ASYNC");
    assert_eq!(sizes(session), [3, 3]);
}

#[test]
fn a_flush_in_a_script_spares_other_keys_at_every_replica() {
    let script = "EVAL \"return redis.call('flushall')\" 0";
    let head = &mut shared(Session::new());
    head.run(script);
    let tail = &mut shared(Session::new());
    tail.keyspace.apply_effects(&head.effects, head.caller.now_ms, &mut Vec::new()).unwrap();
    let deterministic = &mut shared(Session::deterministic());
    deterministic.run(script);
    assert_eq!([sizes(head), sizes(tail), sizes(deterministic)], [[3, 3]; 3]);
}

#[test]
fn a_flush_spares_what_the_user_may_only_read() {
    let session = &mut shared(Session::new());
    let patterns = Granted::with_readable(vec!["a:*".into()], Some(vec!["b:*".into()]));
    session.caller.user = Granted::describe("ann", "1", Some(&patterns)).leak();
    session.run("FLUSHALL");
    assert_eq!(sizes(session), [3, 3]);
    assert!(session.run("KEYS *").contains("b:3"));
}
