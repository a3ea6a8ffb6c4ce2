//! Stored formats that must stay readable.

use quorate_contracts::Progress;
use quorate_keyspace::{Dialect, Keyspace};

use crate::support::Session;

#[test]
fn commands_that_were_logged_before_the_dialect_of_7_4_keep_their_results() {
    let mut session = Session { keyspace: Keyspace::default(), ..Session::new() };
    session.run("ZADD z 0.1 m");
    let cases = [
        ("HSETEX h FIELDS 1 f v", "(error) ERR 'hsetex' is available once", "1"),
        ("ZINCRBY z 0 m", "\"0.10000000000000001\"", "\"0.1\""),
        ("SET k 1 IFNE 2", "(error) ERR syntax error", "OK"),
        ("ACL SETUSER u +hexpire", "(error) ERR Error in ACL SETUSER modifier", "OK"),
        ("EVAL \"return redis.pcall('DELEX', 'z')\" 0", "(error) ERR Unknown Redis command", "1"),
    ];
    for (line, before, _) in cases {
        let reply = session.run(line);
        assert!(reply.starts_with(before), "{line}: {reply}");
    }
    session.keyspace.upgrade_to(Dialect::Redis74);
    for (line, _, after) in cases {
        assert_eq!(session.run(line), after, "{line}");
    }
}

#[test]
fn a_snapshot_of_version_2_has_its_dialect_and_the_deadlines_of_fields() {
    let mut keyspace = Keyspace::default();
    let mut snapshot = &include_bytes!("keyspace-2.snapshot")[..];
    assert_eq!(keyspace.restore_slice(&mut snapshot, usize::MAX).unwrap(), Progress::Done);
    assert_eq!(keyspace.dialect(), Dialect::Redis74);
    assert_eq!(keyspace.next_expiry_ms(), Some(4_000_000_000_001));
    let mut session = Session { keyspace, ..Session::new() };
    for (key, encoding) in [("small", "\"listpackex\""), ("large", "\"hashtable\"")] {
        let deadlines = session.run(&format!("HPEXPIRETIME {key} FIELDS 2 a b"));
        assert_eq!(deadlines, "[4000000000000, -1]");
        assert_eq!(session.run(&format!("OBJECT ENCODING {key}")), encoding);
    }
}

#[test]
fn a_snapshot_of_version_3_has_its_dialect_and_a_library_of_valkey() {
    let mut keyspace = Keyspace::default();
    let mut snapshot = &include_bytes!("keyspace-3.snapshot")[..];
    assert_eq!(keyspace.restore_slice(&mut snapshot, usize::MAX).unwrap(), Progress::Done);
    assert_eq!(keyspace.dialect(), Dialect::Valkey);
    assert_eq!(Session { keyspace, ..Session::new() }.run("FCALL hit 1 hits"), "1");
}
