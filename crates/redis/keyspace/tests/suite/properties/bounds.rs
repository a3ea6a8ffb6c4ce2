//! Checks the limits on replies and memory that a log entry can set.

use quorate_keyspace::{Bounds, ClientId, Reply, Subscription, lookup};

use super::generator::command_of;
use super::snapshots::{restore, restored};
use super::whole_table::{call, for_workloads};
use crate::support::{Session, join, split};

const CEILING: usize = 4 << 20;
const BOUNDS: Bounds = Bounds { reply_bytes: 100_000, memory_bytes: CEILING };
const TOO_LARGE: &str = "the reply would exceed 100000 bytes (max_reply_bytes in [redis])";
const HARD_STOP: &str = "(error) OOM command not allowed when it would take used memory past \
    5242880 bytes (1.25 times maxmemory in [redis])";

fn bounded(lines: &str) -> Session {
    let mut session = Session::new();
    session.keyspace.set_bounds(BOUNDS);
    session.run_all(lines);
    session
}

/// Runs a command as a transaction does, and returns the buffer.
fn run_into(session: &mut Session, words: &[Vec<u8>], mut reply: Reply) -> Vec<u8> {
    let args: Vec<_> = words.iter().map(Vec::as_slice).collect();
    let Session { keyspace, caller, events, .. } = session;
    keyspace.run(caller, lookup(&args).unwrap(), &args, &mut reply, events);
    reply.bytes
}

fn numbered(count: usize, item: &str) -> String {
    (0..count).map(|n| item.replace('#', &n.to_string())).collect()
}

#[test]
fn a_large_reply_becomes_an_error_and_takes_no_memory() {
    let value = "v".repeat(60_000);
    let mut session = bounded(&format!(
        "SET k {value}; HSET h f {value}; SADD s {value}; ZADD z 1 {value}; XADD x 1 f {value}; \
         SETRANGE large 200000 x; RPUSH l{}",
        " k".repeat(30_000)
    ));
    let many = |words: &str| words.repeat(1000);
    for line in [
        format!("MGET{}", many(" k")),
        format!("HMGET h{}", many(" f")),
        format!("XREAD STREAMS{}{}", many(" x"), many(" 0")),
        "SORT_RO l BY nosort GET *".to_owned(),
        "SRANDMEMBER s -1000000".to_owned(),
        "HRANDFIELD h -1000000 WITHVALUES".to_owned(),
        "ZRANDMEMBER z -1000000".to_owned(),
        "LPOS l k COUNT 0".to_owned(),
        "DUMP large".to_owned(),
        "GET large".to_owned(),
    ] {
        assert_eq!(session.run(&line), format!("(error) ERR {TOO_LARGE}"), "{line:.20}");
        assert!(run_into(&mut session, &split(&line), Reply::default()).capacity() < 100_000);
    }
    assert_eq!(
        session.run("GETDEL large"),
        format!("(error) ERR the command has run, but {TOO_LARGE}")
    );
    assert_eq!(session.run("EXISTS large"), "0");
}

#[test]
fn a_full_buffer_still_takes_small_replies() {
    let mut session = Session::new();
    session.run_all("SET small v; SETRANGE large 2000 x");
    let mut full = Reply::default();
    full.limit = 3000;
    full.bulk(&[0; 4000]);
    for (key, expected) in [("small", "$1\r\nv\r\n"), ("large", "-ERR the reply would exceed 3000")]
    {
        let bytes = run_into(&mut session, &split(&format!("GET {key}")), full.clone());
        assert!(bytes.strip_prefix(&full.bytes[..]).unwrap().starts_with(expected.as_bytes()));
    }
}

#[test]
fn the_limit_on_a_reply_changes_nothing_else() {
    for_workloads(1, |mut session, workload, random| {
        session.logs_reads = true;
        let mut twin = Session { logs_reads: true, ..restored(&mut session, "") };
        twin.keyspace.set_bounds(Bounds { reply_bytes: 0, ..Bounds::default() });
        // A script sees the replies of its commands, and need not be deterministic.
        for words in workload.iter().filter(|it| command_of(it).is_some_and(|it| !it.runs_script()))
        {
            let limited = call(&mut twin, words, &mut random.clone());
            let reply = call(&mut session, words, random);
            assert!(limited == reply || limited.contains("max_reply_bytes"), "{}", join(words));
        }
        assert_eq!(twin.keyspace.digest(), session.keyspace.digest());
    });
}

#[test]
fn maxmemory_has_a_ceiling() {
    let mut session = bounded("");
    assert_eq!(session.strings("CONFIG GET maxmemory")[1], CEILING.to_string());
    for (setting, effective) in [(1 << 20, 1 << 20), (0, CEILING)] {
        session.run_all(&format!("CONFIG SET maxmemory {setting}"));
        assert_eq!(session.strings("CONFIG GET maxmemory")[1], setting.to_string());
        assert_eq!(session.keyspace.setting("maxmemory"), Some(effective.to_string()));
    }
    assert!(session.run("CONFIG SET maxmemory 5mb").ends_with("4194304 (maxmemory in [redis])"));
    session.run_all("SETRANGE k 4200000 x");
    assert_eq!(
        session.run("SET a b"),
        "(error) OOM command not allowed when used memory > 'maxmemory'."
    );
    assert!(!session.keyspace.may_evict());
    session.run_all("CONFIG SET maxmemory-policy allkeys-lru");
    session.keyspace.evict(0, &mut Vec::new());
    assert_eq!(session.run("DBSIZE"), "0");
}

#[test]
fn a_command_that_would_pass_the_hard_stop_changes_nothing() {
    let mut session = bounded(&format!(
        "SETRANGE big 1300000 x; SETRANGE a 999 x; SADD s{}; GEOADD z{}; RPUSH l{}",
        numbered(25_000, " m#"),
        numbered(16_000, " 1 1 member#"),
        " a".repeat(30_000),
    ));
    session.run_all("XADD x 1 f v; XGROUP CREATE x g 0; SETRANGE filler 100000 x");
    let digest = session.keyspace.digest();
    let name = "n".repeat(1_500_000);
    for line in [
        "SETRANGE k 500000000 x",
        "SETRANGE big 3000000 x",
        "SETBIT k 4000000000 1",
        "BITFIELD k SET u8 4000000000 1",
        "BITOP NOT k big",
        "COPY big k",
        "LCS a filler",
        "SORT l BY nosort GET * STORE k",
        "SORT_RO l ALPHA",
        "SUNIONSTORE k s s",
        "ZUNIONSTORE k 2 z s",
        "ZDIFF 2 s z",
        "ZRANGESTORE k z 0 -1",
        "GEOSEARCHSTORE k z FROMLONLAT 1 1 BYRADIUS 1 km",
        &format!("APPEND a {name}"),
        &format!("RENAME a {name}"),
        &format!("SMOVE s {name} m1"),
        &format!("XREADGROUP GROUP g {name} STREAMS x >"),
        &format!("XAUTOCLAIM x g {name} 0 0"),
    ] {
        assert_eq!(session.run(line), HARD_STOP, "{line:.40}");
    }
    assert_eq!(session.keyspace.digest(), digest);
}

#[test]
fn a_transaction_stops_growing_at_the_hard_stop_and_can_delete() {
    let mut session = bounded("");
    let push = split(&format!("RPUSH l {}", "v".repeat(10_000)));
    let accepted = (0..1000).filter(|_| run_into(&mut session, &push, Reply::default())[0] == b':');
    assert!((CEILING / 10_000 + 50..1000).contains(&accepted.count()));
    assert!(session.keyspace.stats().used_memory as usize <= CEILING / 4 * 5);
    session.run_all("LPOP l; LTRIM l 0 9; RPUSH l v; DEL l");
}

#[test]
fn repeated_keys_cannot_multiply_the_work_without_end() {
    let mut session = bounded(&format!("SADD s{}", numbered(20_000, " m#")));
    let keys = " s".repeat(1000);
    for line in [
        format!("SUNION{keys}"),
        format!("ZUNIONSTORE k 1000{keys}"),
        format!("SORT s ALPHA{}", " GET k*".repeat(1000)),
    ] {
        assert!(session.run(&line).ends_with("(16 times maxmemory in [redis])"), "{line:.20}");
    }
}

/// A DUMP payload that holds one LZF string: `prefix`, then `264 * runs` bytes that repeat its
/// last two, then `suffix`.
fn compressed(kind: u8, prefix: &[u8], runs: usize, suffix: &[u8]) -> Vec<u8> {
    let literal = |bytes: &[u8]| [&[bytes.len() as u8 - 1], bytes].concat();
    let length = |length: usize| [&[0x80][..], &(length as u32).to_be_bytes()].concat();
    let data = [literal(prefix), [0xe0, 255, 1].repeat(runs), literal(suffix)].concat();
    let original = prefix.len() + 264 * runs + suffix.len();
    let body = [vec![kind, 0xc3], length(data.len()), length(original), data, vec![10, 0]].concat();
    let checksum = crc::Crc::<u64>::new(&crc::CRC_64_REDIS).checksum(&body);
    [&body[..], &checksum.to_le_bytes()].concat()
}

#[test]
fn restore_refuses_a_payload_that_expands_too_much() {
    let mut session = bounded("");
    let mut restore = |payload| session.call(&[split("RESTORE k 0"), vec![payload]].concat());
    assert_eq!(restore(compressed(0, b"ab", 100_000, b"c")), HARD_STOP);
    // A listpack of 1 MB, whose items take two bytes each.
    let header = [&(9 + 264 * 4000_u32).to_le_bytes()[..], &[0xff, 0xff, 7, 1]].concat();
    assert_eq!(restore(compressed(20, &header, 4000, &[0xff])), HARD_STOP);
    assert_eq!(restore(compressed(0, b"ab", 1000, b"c")), "OK");
}

#[test]
fn listeners_and_users_have_limits_that_a_snapshot_keeps() {
    let mut session = bounded("");
    let client = ClientId { node: 1, client: 1 };
    let names = (0..).map(|n: u32| n.to_be_bytes());
    for name in names.take(10_000) {
        if session.keyspace.check_room_for_listeners(2, 8).is_ok() {
            session.keyspace.watch(client, 0, &name, 0);
            session.keyspace.subscribe(1, Subscription::Channel, &name, 1);
        }
    }
    assert!((CEILING / 9..=CEILING / 8).contains(&session.keyspace.listener_bytes()));
    let user = |n: usize| format!("ACL SETUSER u{n} on >password ~key:* +@read (~other +get)");
    let refused = (0..10_000).find(|n| session.run(&user(*n)) != "OK").unwrap();

    let mut snapshot = Vec::new();
    session.keyspace.begin_snapshot();
    session.keyspace.snapshot_slice(usize::MAX, &mut snapshot);
    let mut copy = Session { keyspace: restore(&snapshot).unwrap(), ..Session::new() };
    copy.keyspace.set_bounds(BOUNDS);
    assert_eq!(copy.keyspace.listener_bytes(), session.keyspace.listener_bytes());
    assert!(copy.run(&user(refused)).ends_with("262144 bytes (1/16 of maxmemory in [redis])"));
    copy.run_all(&format!("ACL DELUSER u{}; {}", refused - 1, user(refused)));
    copy.keyspace.unwatch(client, 0);
    (0..1000_u32)
        .for_each(|n| copy.keyspace.subscribe(1, Subscription::Channel, &n.to_be_bytes(), -1));
    assert_eq!(copy.keyspace.listener_bytes(), 0);
}

#[test]
fn scripts_and_libraries_have_limits() {
    let mut session = bounded("");
    let comment = "-".repeat(100_000);
    let script = |n: usize| format!("\"return {n} {comment}\"");
    (0..5).for_each(|n| assert_eq!(session.run(&format!("EVAL {} 0", script(n))), n.to_string()));
    assert_eq!(session.keyspace.stats().cached_scripts, 2);
    session.run_all(&format!("SCRIPT LOAD {}; SCRIPT LOAD {}", script(5), script(6)));
    let refusal = session.run(&format!("SCRIPT LOAD {}", script(7)));
    assert!(refusal.starts_with("(error) OOM cached scripts would exceed 262144 bytes"));
    assert_eq!(session.run(&format!("EVAL {} 0", script(7))), "7");
    session.run_all(&format!("SCRIPT FLUSH; SCRIPT LOAD {}", script(7)));

    let load = |n: usize| {
        let function = format!("redis.register_function('f{n}', function() end)");
        format!("FUNCTION LOAD REPLACE \"#!lua name=l{n}\\n{function} {comment}\"")
    };
    session.run_all(&format!("{}; {}; {}", load(0), load(1), load(1)));
    assert!(session.run(&load(2)).starts_with("(error) OOM function libraries would exceed"));
    session.run_all(&format!("FUNCTION DELETE l0; {}", load(2)));
}

#[test]
fn a_long_pattern_cannot_multiply_the_work_without_end() {
    let text = "a".repeat(20_000);
    let pattern = format!("*{}b", "a".repeat(10_000));
    let mut session =
        bounded(&format!("SET {text} v; HSET h {text} v; SADD s {text}; ZADD z 1 {text}"));
    session.keyspace.subscribe(1, Subscription::Pattern, pattern.as_bytes(), 1);
    session.keyspace.subscribe(1, Subscription::Channel, text.as_bytes(), 1);
    let matchers =
        "KEYS;SCAN 0 MATCH;HSCAN h 0 MATCH;SSCAN s 0 MATCH;ZSCAN z 0 MATCH;PUBSUB CHANNELS";
    let lines = matchers.split(';').map(|command| format!("{command} {pattern}"));
    for line in lines.chain([format!("PUBLISH {text} message")]) {
        assert!(session.run(&line).ends_with("(16 times maxmemory in [redis])"), "{line:.20}");
    }
    assert_eq!(session.strings(&format!("KEYS {text}*")), [text]);
}

/// A write that returns stored data must be listed in `reply_size.rs`, or the head would not undo it.
#[test]
fn no_reply_to_a_write_passes_its_predicted_size() {
    let long = vec![b'v'; 20_000];
    let mut long_replies = 0;
    for_workloads(2, |mut session, workload, _| {
        for words in workload {
            let Some(command) = command_of(words).filter(|it| it.is_write()) else { continue };
            let stores = ["set", "rpush", "lpush", "sadd", "zadd", "hset", "xadd"];
            let mut words = words.clone();
            if stores.contains(&command.name) {
                words.last_mut().unwrap().extend(&long);
            }
            let args = Vec::from_iter(words.iter().map(Vec::as_slice));
            let predicted =
                session.keyspace.write_reply_bytes_max(session.caller.db, command, &args);
            let reply = run_into(&mut session, &words, Reply::default());
            assert!(reply.len() <= predicted, "{:.80}", join(&words));
            long_replies += usize::from(reply.len() > long.len());
        }
    });
    assert!(long_replies > 20, "{long_replies}");
}
