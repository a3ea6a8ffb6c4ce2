//! `REPLAY` applies another server's writes once each, and lets nothing expire meanwhile.

use quorate_contracts::{Progress, Random, hex};
use quorate_keyspace::{Bounds, Dialect, Keyspace, Replayed};

use crate::support::{Session, split};

/// A minute before the time of a [`Session`].
const ARRIVAL_MS: i64 = 1_699_999_940_000;

fn batch(writes: &[&str]) -> Vec<u8> {
    let mut batch = Vec::new();
    for words in writes.iter().map(|line| split(line)) {
        let args = words.iter().map(Vec::as_slice).collect();
        Replayed { db: 0, at_ms: ARRIVAL_MS, args }.encode(&mut batch);
    }
    batch
}

fn replay(session: &mut Session, first: usize, writes: &[&str]) -> String {
    let mut words = split(&format!("REPLAY 0 7 {first}"));
    words.push(batch(writes));
    session.call(&words)
}

fn restarted(session: &mut Session) -> Session {
    let mut snapshot = Vec::new();
    session.keyspace.begin_snapshot();
    while session.keyspace.snapshot_slice(usize::MAX, &mut snapshot) == Progress::More {}
    let mut keyspace = Keyspace::default();
    assert_eq!(keyspace.restore_slice(&mut &snapshot[..], usize::MAX).unwrap(), Progress::Done);
    Session { keyspace, ..Session::new() }
}

#[test]
fn each_write_is_applied_once_however_batches_are_repeated_delayed_or_lost() {
    let lines = Vec::from_iter((0..40).map(|number| format!("RPUSH list {number}")));
    let writes = Vec::from_iter(lines.iter().map(String::as_str));
    for seed in 0..50 {
        let mut random = Random::new(seed);
        let mut session = Session::new();
        let mut applied = 0;
        while applied < writes.len() {
            let first = random.below(writes.len() as u64) as usize;
            let end = writes.len().min(first + 1 + random.below(8) as usize);
            let reply = replay(&mut session, first, &writes[first..end]);
            assert_eq!(reply.starts_with("(error)"), first > applied, "seed {seed}: {reply}");
            if first <= applied {
                applied = applied.max(end);
            }
            if random.below(20) == 0 {
                session = restarted(&mut session);
            }
        }
        let numbers = Vec::from_iter((0..40).map(|number| number.to_string()));
        assert_eq!(session.strings("LRANGE list 0 -1"), numbers, "seed {seed}");
    }
}

#[test]
fn a_batch_goes_on_at_the_write_that_found_no_memory() {
    let mut session = Session::new();
    let writes = ["INCR n", "SETRANGE large 3000000 x", "INCR n"];
    session.keyspace.set_bounds(Bounds { memory_bytes: 1 << 20, ..Bounds::default() });
    let refusal = replay(&mut session, 0, &writes);
    assert!(refusal.starts_with("(error) OOM") && refusal.contains("SETRANGE large"), "{refusal}");
    session.keyspace.set_bounds(Bounds::default());
    assert!(replay(&mut session, 0, &writes).starts_with("[2, "));
    assert_eq!(session.strings("GET n"), ["2"]);
}

#[test]
fn nothing_expires_until_the_replay_ends() {
    let mut session = Session::new();
    let first =
        ["SET kept 1 PXAT 5", "SET gone 1 PXAT 5", "HSET h f 1", "HPEXPIREAT h 5 FIELDS 1 f"];
    replay(&mut session, 0, &first);
    let mut session = restarted(&mut session);
    assert_eq!(session.keyspace.next_expiry_ms(), None);
    replay(
        &mut session,
        4,
        &["INCR kept", "PERSIST kept", "HINCRBY h f 1", "HPERSIST h FIELDS 1 f"],
    );
    assert!(replay(&mut session, 8, &[]).starts_with("[3, "));
    // A node that was frozen passes on an old batch.
    replay(&mut session, 0, &first);
    assert_eq!(session.keyspace.next_expiry_ms(), Some(6));
    assert_eq!([session.strings("MGET kept gone"), session.strings("HGET h f")], [["2"], ["2"]]);
}

#[test]
fn lifetimes_and_idle_times_count_from_the_arrival_of_a_write() {
    let mut session = Session::new();
    let writes = [
        "SETEX a 100 v",
        "SET b v PX 100000",
        "SET c v",
        "EXPIRE c 100",
        "XADD s 1-1 f v",
        "XGROUP CREATE s g 0",
        "XCLAIM s g ann 0 1-1 TIME 1699999930000 FORCE JUSTID",
    ];
    replay(&mut session, 0, &writes);
    assert_eq!(["TTL a", "TTL b", "TTL c"].map(|it| session.run(it)), ["40"; 3]);
    assert_eq!(session.run("OBJECT IDLETIME a"), "60");
    assert_eq!(session.run("XPENDING s g - + 1"), r#"[["1-1", "ann", 70000, 1]]"#);
}

#[test]
fn a_replay_gives_no_more_rights_than_its_user_has() {
    let mut session = Session::new();
    session.run_all("ACL SETUSER ann on +@all ~own:*");
    assert!(session.run("ACL SETUSER ann +replay").starts_with("(error)"));
    session.caller.user = "ann";
    for write in ["SET other 1", "ACL SETUSER ann ~*", "EVAL return 0", "NOSUCH"] {
        assert!(replay(&mut session, 0, &[write]).starts_with("(error)"), "{write}");
    }
    assert!(replay(&mut session, 0, &["SET own:1 1"]).starts_with("[1, "));
    assert!(session.run(r#"REPLAY 0 8 0 """#).contains("another import"));
}

#[test]
fn a_replay_waits_for_its_dialect() {
    let mut session = Session { keyspace: Keyspace::default(), ..Session::new() };
    session.keyspace.upgrade_to(Dialect::Redis74);
    assert!(replay(&mut session, 0, &["SET k v"]).contains("once all members"));
}

#[test]
fn a_batch_and_a_position_keep_their_formats() {
    assert_eq!(hex(&batch(&["DEL k"])), "000000018bcfe47da0000000020000000344454c000000016b");
    let mut keyspace = Keyspace::default();
    let mut snapshot = &include_bytes!("replaying.snapshot")[..];
    assert_eq!(keyspace.restore_slice(&mut snapshot, usize::MAX).unwrap(), Progress::Done);
    let mut session = Session { keyspace, ..Session::new() };
    replay(&mut session, 0, &["INCR n", "INCR n", "INCRBY n 10"]);
    assert_eq!(session.strings("GET n"), ["12"]);
}
