//! Copies of a keyspace: as commands, and merged with others into one file.

use std::io::Cursor;

use quorate_keyspace::Replayed;
use quorate_keyspace::rdb::{Merge, Reader, Record, rewrite};

use crate::support::Session;

const LIBRARY: &str =
    r##"FUNCTION LOAD "#!lua name=lib\nredis.register_function('f', function() return 1 end)""##;

fn session_after(lines: &str) -> Session {
    let mut session = Session::new();
    session.run_all(lines);
    session
}

#[test]
fn a_value_that_is_built_in_parts_equals_the_original() {
    let stream = "XADD k 1-1 a 1; XADD k 2-0 b 2 c 3; XADD k 3-0 d 4; XADD k 4-0 e 5; \
        XGROUP CREATE k g 0; XGROUP CREATE k idle $; XGROUP CREATECONSUMER k idle bob; \
        XREADGROUP GROUP g ann STREAMS k >; XCLAIM k g eve 0 2-0 IDLE 500";
    let stream_reads = "XINFO STREAM k; XINFO GROUPS k; XRANGE k - +; XPENDING k g - + 9";
    for (writes, reads) in [
        ("SET k 0123456789abcdef PX 5000", "GET k; PTTL k"),
        ("RPUSH k first second 3 fourth a-very-long-element", "LRANGE k 0 -1; PTTL k"),
        ("SADD k 1 2 300000 40000000000", "SORT k"),
        ("ZADD k 0.1 a -inf b 1e300 c 3 d", "ZRANGE k 0 -1 WITHSCORES"),
        ("HSET k a 1 b two c 3; HPEXPIRE k 700 FIELDS 1 b", "HGETALL k; HPTTL k FIELDS 2 a b"),
        (stream, stream_reads),
        (&format!("{stream}; XTRIM k MAXLEN 2"), stream_reads),
        (&format!("{stream}; XDEL k 2-0 4-0"), stream_reads),
        (&format!("{stream}; XTRIM k MAXLEN 0"), stream_reads),
        ("XGROUP CREATE k g 0 MKSTREAM", stream_reads),
    ] {
        let mut original = session_after(writes);
        let Some(Record::Key { key, deadline_ms, payload, .. }) =
            original.keyspace.records().next()
        else {
            panic!("{writes} creates no key");
        };
        let mut copy = Session::new();
        let mut count = 0;
        let mut send = |args: Vec<&[u8]>| {
            count += 1;
            let write = Replayed { db: 0, at_ms: original.caller.now_ms, args };
            assert_eq!(copy.keyspace.replay(&write), Ok(()), "{writes}");
        };
        rewrite(&key, deadline_ms, payload, 8, &mut send).unwrap();
        assert!(count > 1, "{writes}");
        for read in reads.split("; ") {
            assert_eq!(copy.run(read), original.run(read), "{writes}");
        }
    }
}

#[test]
fn a_merged_file_has_all_keys_and_each_library_once() {
    let shards = [
        format!("SET a 1; {LIBRARY}"),
        "PING".into(),
        format!("HSET b f v; HEXPIRE b 9 FIELDS 1 f; {LIBRARY}"),
        LIBRARY.replace("return 1", "return 2"),
    ]
    .map(|lines| session_after(&lines).keyspace);
    let mut merge = Merge::new(Cursor::new(Vec::new())).unwrap();
    let conflicts = shards.each_ref().map(|shard| merge.add(shard).unwrap().concat());
    assert_eq!(conflicts, ["", "", "", "lib"]);
    let file = merge.finish().unwrap().into_inner();
    assert!(file.starts_with(b"REDIS0012") && !file.ends_with(&[0; 8]));
    let names = Reader::new(&file[..]).map(|record| match record.unwrap() {
        Record::Key { key, .. } => String::from_utf8(key).unwrap(),
        _ => "library".into(),
    });
    assert_eq!(Vec::from_iter(names), ["library", "a", "b"]);
}

#[test]
fn only_changed_settings_and_users_are_listed() {
    let keyspace =
        session_after("CONFIG SET hash-max-ziplist-value 9 hz 10; ACL SETUSER ann on").keyspace;
    assert_eq!(keyspace.changed_settings(), [("hash-max-listpack-value", "9".into())]);
    assert_eq!(Vec::from_iter(keyspace.changed_users().into_iter().map(|it| it.0)), ["ann"]);
}
