//! Stored formats that must stay readable.

use quorate_contracts::Progress;
use quorate_keyspace::{Dialect, Keyspace};

use crate::support::Session;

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
