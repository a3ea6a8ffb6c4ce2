//! Tests of snapshots with many keys or large values, and of damaged snapshots.

use quorate_contracts::{BadSnapshot, Progress};
use quorate_keyspace::{Dialect, Keyspace};

use crate::support::Session;

const SLICE_BYTES: usize = 4096;

pub(crate) fn restore(mut snapshot: &[u8]) -> Result<Keyspace, BadSnapshot> {
    let mut keyspace = Keyspace::default();
    while keyspace.restore_slice(&mut snapshot, 100)? == Progress::More {}
    Ok(keyspace)
}

/// Takes a snapshot, running `writes` before each slice. Also checks the size of the slices.
fn snapshot(session: &mut Session, writes: &str) -> Vec<u8> {
    let mut bytes = Vec::new();
    let mut progress = Progress::More;
    session.keyspace.begin_snapshot();
    while progress == Progress::More {
        session.run_all(writes);
        let before = bytes.len();
        progress = session.keyspace.snapshot_slice(SLICE_BYTES, &mut bytes);
        assert!(
            bytes.len() - before < 2 * SLICE_BYTES,
            "a slice of {} bytes",
            bytes.len() - before
        );
    }
    bytes
}

pub(crate) fn restored(session: &mut Session, writes: &str) -> Session {
    let before = session.state();
    let copy = Session { keyspace: restore(&snapshot(session, writes)).unwrap(), ..Session::new() };
    assert_eq!(copy.state(), before);
    copy
}

#[test]
fn many_keys_survive_a_flush_during_the_snapshot() {
    let mut session = Session::new();
    (0..20_000).for_each(|n| session.run_all(&format!("SET k{n} {n} EX {}", 1 + n % 97)));
    let mut copy = restored(&mut session, "INCR k19999; DEL k7; FLUSHALL");
    assert!(!session.keyspace.reclaim(), "later commands free what the flush left");
    for n in (0..20_000).step_by(7) {
        assert_eq!(copy.run(&format!("TTL k{n}")), (1 + n % 97).to_string());
        assert_eq!(copy.strings(&format!("GETDEL k{n}")), [n.to_string()]);
    }
}

#[test]
fn a_large_collection_spans_slices_while_it_changes() {
    for (add, remove, read) in [
        ("LPUSH k #", "RPOP k 9", "LRANGE k 0 -1"),
        ("HSET k f# #", "HDEL k f1 f2999", "HGETALL k"),
        ("SADD k #", "SPOP k 9", "SMEMBERS k"),
        ("ZADD k -# m#", "ZPOPMIN k 9", "ZRANGE k 0 -1 WITHSCORES"),
        ("XADD k * f #", "XTRIM k MAXLEN 50", "XRANGE k - +"),
    ] {
        let mut session = Session::new();
        (0..3000).for_each(|n| session.run_all(&add.replace('#', &n.to_string())));
        let contents = session.run(read);
        let mut copy = restored(&mut session, &format!("{}; {remove}", add.replace('#', "5000")));
        assert_eq!(copy.run(read), contents, "{add}");
    }
}

#[test]
fn a_large_string_spans_slices_while_it_changes() {
    let mut session = Session::new();
    session.run_all("SET a 1; SETRANGE k 300000 end; EXPIRE k 9; SETRANGE m 70000 x; SET z 2");
    let mut copy = restored(&mut session, "SETRANGE k 300000 new; DEL m");
    assert_eq!(copy.strings("GETRANGE k 300000 -1"), ["end"]);
    copy.keyspace.begin_snapshot();
    assert_eq!(copy.keyspace.snapshot_slice(usize::MAX, &mut Vec::new()), Progress::Done);
}

#[test]
fn a_damaged_snapshot_is_refused_without_a_panic() {
    let mut session = Session::new();
    session.run_all("SET k v EX 9; RPUSH l a; HSET h f v; SADD s 1; ZADD z 1 m; XADD x * f v");
    session
        .run_all("XGROUP CREATE x g 0; XREADGROUP GROUP g c STREAMS x >; CONFIG SET maxmemory 1gb");
    let bytes = snapshot(&mut session, "");
    for at in 0..bytes.len() {
        assert!(matches!(restore(&bytes[..at]), Err(BadSnapshot::Io(_))), "cut at {at}");
        let mut damaged = bytes.clone();
        damaged[at] ^= 0x81;
        // Checksums are verified by the storage layer, so a damaged value is not detected here.
        assert_eq!(matches!(restore(&damaged), Err(BadSnapshot::Version { .. })), at < 4);
    }
}

#[test]
fn a_digest_in_slices_ignores_later_writes_and_snapshots() {
    let mut session = Session::new();
    (0..5_000).for_each(|n| session.run_all(&format!("SET k{n} {n}; HSET h f{n} {n}")));
    session.run_all("SETRANGE large 1000000 x");
    let expected = session.keyspace.digest();
    let mut pending = session.keyspace.begin_digest();
    let mut slices = std::iter::repeat_with(|| {
        session.run_all("INCR k4999; HDEL h f4999; APPEND large y");
        session.keyspace.begin_snapshot();
        pending()
    });
    assert!(slices.by_ref().take(8).all(|digest| digest.is_none()), "a large string is split");
    assert_eq!(slices.flatten().next(), Some(expected));
}

#[test]
fn every_change_shows_in_the_digest() {
    let mut session = Session::new();
    for line in ["SET k v", "SET k w", "EXPIRE k 9", "MOVE k 1", "CONFIG SET timeout 1"] {
        let before = session.keyspace.digest();
        session.run_all(line);
        assert_ne!(session.keyspace.digest(), before, "{line}");
    }
}

/// The digests are those of a build that wrote the groups in one slice, in its newest dialect.
#[test]
fn many_pending_entries_span_slices_and_keep_their_digest() {
    let mut digests = Vec::new();
    for last in ["XACK k g 7", "XTRIM k MAXLEN 0", "SET later 1"] {
        let mut session = Session { keyspace: Keyspace::default(), ..Session::new() };
        session.keyspace.upgrade_to(Dialect::Redis74);
        (1..=6_000).for_each(|id| session.run_all(&format!("XADD k {id} f v")));
        session.run_all("XGROUP CREATE k g 0; XGROUP CREATE k idle 0; XGROUP CREATE k other 0");
        for consumer in ["a", "b", "a"] {
            session.run_all(&format!("XREADGROUP GROUP g {consumer} COUNT 1500 STREAMS k >"));
        }
        session.run_all("XREADGROUP GROUP other c COUNT 3 STREAMS k >");
        session.run_all(last);
        digests.push(session.keyspace.digest());
        let pending = session.run("XPENDING k g");
        let mut copy = restored(&mut session, "XACK k g 9 4000; XGROUP DESTROY k other");
        assert_eq!(copy.run("XPENDING k g"), pending);
    }
    assert_eq!(digests, [4446950172635457204, 12560691487502149574, 7682991166514115033]);
}
