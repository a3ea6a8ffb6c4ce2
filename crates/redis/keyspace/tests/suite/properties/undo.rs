//! Checks that an undo restores the state exactly, and that its journal stays small.

use quorate_contracts::{Progress, Random};
use quorate_keyspace::ClientId;

use super::generator::command_of;
use super::snapshots::{restore, restored};
use super::whole_table::{apply, call, for_workloads};
use super::{below, for_seeds, pick};
use crate::support::{Session, Words, join, split};

/// Whether the command changes only state that has a journal. Scripts can call no other commands.
fn is_undoable(words: &Words) -> bool {
    let others = ["acl", "config", "debug", "eval", "fcall", "function", "script"];
    command_of(words).is_some_and(|command| !others.iter().any(|it| command.name.starts_with(it)))
}

/// Runs each piece of the workload on two sessions. The first records all pieces, and undoes some
/// of them. The second records nothing, and skips what the first undoes. Both must stay identical.
fn check_against_a_twin(sessions: &mut [Session; 2], workload: &[Words], random: &mut Random) {
    // Only the deterministic executor gives the same results twice.
    sessions.iter_mut().for_each(|session| session.is_deterministic = true);
    let mut rest = workload;
    let mut snapshot = None;
    while !rest.is_empty() {
        let piece = rest.split_off(..rest.len().min(1 + below(random, 40))).unwrap();
        let [recorder, twin] = sessions;
        if snapshot.is_none() && random.below(4) == 0 {
            recorder.keyspace.begin_snapshot();
            snapshot = Some((recorder.keyspace.digest(), Vec::new()));
        }
        run_and_undo(recorder, piece, random);
        for words in piece.chunk_by(|a, b| is_undoable(a) && is_undoable(b)) {
            let mut same_random = random.clone();
            recorder.keyspace.begin_undo();
            for words in words {
                let effect = apply(twin, words, &mut same_random);
                assert_eq!(apply(recorder, words, random), effect, "{}", join(words));
            }
            recorder.keyspace.keep_changes();
        }
        if let Some((digest, bytes)) = &mut snapshot
            && recorder.keyspace.snapshot_slice(below(random, 20_000), bytes) == Progress::Done
        {
            assert_eq!(restore(bytes).unwrap().digest(), *digest);
            snapshot = None;
        }
    }
    assert_eq!(sessions[0].state(), sessions[1].state());
}

fn run_and_undo(session: &mut Session, piece: &[Words], random: &mut Random) {
    let before = session.state();
    let caller = session.caller;
    session.keyspace.begin_undo();
    for words in piece.iter().filter(|words| is_undoable(words)) {
        call(session, words, random);
    }
    session.keyspace.undo();
    session.caller = caller;
    session.events = Vec::new();
    let lines = || piece.iter().map(|words| join(words)).collect::<Vec<_>>();
    assert_eq!(session.state(), before, "{:#?}", lines());
}

#[test]
fn every_command_can_be_undone() {
    for_workloads(2, |mut session, workload, random| {
        let twin = restored(&mut session, "");
        let mut sessions = [session, twin].map(|it| Session { logs_reads: true, ..it });
        check_against_a_twin(&mut sessions, workload, random);
    });
}

#[test]
fn a_command_that_reports_no_change_keeps_the_digest() {
    let mut unchanged = 0;
    for_workloads(1, |mut session, workload, random| {
        session.logs_reads = true;
        session.keyspace.begin_undo();
        for words in workload.iter().filter(|words| is_undoable(words)) {
            let client = ClientId { node: 0, client: random.below(4) };
            session.keyspace.watch(client, 0, &pick(random, words)[..], session.caller.now_ms);
            let mark = session.keyspace.undo_mark();
            let digest = session.keyspace.digest();
            call(&mut session, words, random);
            if !session.keyspace.has_changed_since(mark) {
                assert_eq!(session.keyspace.digest(), digest, "{}", join(words));
                unchanged += 1;
            }
        }
    });
    assert!(unchanged > 1000);
}

/// Commands on large values. `#` stands for a random number, and `@` for a random key.
const LARGE: &str = "LPUSH l #~; RPUSH l #~; RPOP l 7; LPOP l 9; LSET l # x; LREM l 0 #~; \
    LINSERT l BEFORE #~ ~~~; LTRIM l 30 -30; LMOVE l l LEFT RIGHT; LRANGE l # +#; \
    HSET h f# #; HDEL h f# f# f#; HGET h f#; SADD s m#; SPOP s 9; SISMEMBER s m#; \
    ZADD z # m#; ZADD z 5 m#; ZPOPMIN z 5; ZREMRANGEBYSCORE z # #; ZREM z m#; ZRANK z m#; \
    XADD x * f ~; XDEL x #-1; XTRIM x MINID #; XREADGROUP GROUP g c# COUNT 9 STREAMS x >; \
    XACK x g #-1 #-1; XAUTOCLAIM x g c1 0 #-0 COUNT 5; XGROUP DELCONSUMER x g c1; \
    XGROUP DESTROY x g; XGROUP CREATE x g #; XGROUP SETID x g #; XPENDING x g; \
    SETBIT b #77 1; SETRANGE b #0 ~~; APPEND b ~; BITFIELD b INCRBY i64 #99 #; PFADD p #; \
    SET k# # EX #1; DEL k# k#; PERSIST k#; EXPIRE @ 1#; GET k#";
const WHOLE_KEYS: &str = "RENAME @ t; RENAME t @; MOVE @ 1; COPY @ t REPLACE; COPY @ @ DB 1; \
    SWAPDB 0 1; SELECT 0; SELECT 1; DEL @; SET @ v; FLUSHDB; FLUSHALL; ZREMRANGEBYRANK z 0 -1";

fn fill_in(template: &str, random: &mut Random) -> Words {
    let expand = |letter| match letter {
        '#' => random.below(300).to_string(),
        '@' => pick(random, &["l", "h", "s", "z", "x", "b", "p"]).to_string(),
        '~' => "-".repeat(60),
        other => other.to_string(),
    };
    split(&template.chars().map(expand).collect::<String>())
}

fn with_large_values(items: usize) -> Session {
    let mut session = Session { logs_reads: true, ..Session::new() };
    session.run_all("CONFIG SET hash-max-listpack-entries 9 stream-node-max-entries 9");
    let padding = "-".repeat(60);
    for n in 0..items {
        session.run_all(&format!(
            "RPUSH l {n}{padding}; HSET h f{n} {n}; SADD s m{n}; ZADD z {n} m{n}; \
             XADD x {n}-1 f v; APPEND b {padding}; SET k{n} v EX {}",
            1000 + n % 97
        ));
    }
    session.run_all("XGROUP CREATE x g 0; PFADD p a");
    session.run_all(&format!("XREADGROUP GROUP g c1 COUNT {} STREAMS x >", items / 2));
    Session { events: Vec::new(), ..session }
}

#[test]
fn changes_to_large_values_can_be_undone() {
    let templates = [LARGE, WHOLE_KEYS].map(|lines| Vec::from_iter(lines.split(';')));
    for_seeds(6, |random| {
        let mut commands = |count, odds| {
            let mut command = |_| {
                let templates = &templates[usize::from(random.below(odds) == 0)];
                fill_in(pick::<&str>(random, templates), random)
            };
            (0..count).map(&mut command).collect::<Vec<_>>()
        };
        let moving = commands(600, 3);
        let steady = commands(400, 60);
        let mut sessions = [with_large_values(300), with_large_values(300)];
        moving.chunks(30).for_each(|piece| run_and_undo(&mut sessions[0], piece, random));
        check_against_a_twin(&mut sessions, &steady, random);
    });
}

#[test]
fn the_index_of_many_keys_survives_an_undo() {
    let mut session = Session::new();
    let each = |session: &mut Session, command: &str, keys: std::ops::Range<usize>| {
        let keys: String = keys.map(|n| format!(" k{n} k{n}")).collect();
        session.run(&format!("{command}{keys}"))
    };
    for (length, change, keys) in [(1000, "MSET", 500..15_000), (15_000, "DEL", 0..14_900)] {
        each(&mut session, "MSET", 0..length);
        session.keyspace.begin_undo();
        each(&mut session, change, keys);
        session.keyspace.undo();
        assert_eq!(each(&mut session, "EXISTS", 0..15_000), (2 * length).to_string());
    }
}

#[test]
fn the_journal_grows_with_neither_the_collection_nor_the_number_of_commands() {
    let mut session = with_large_values(3000);
    for line in [
        "LPUSH l a; LPOP l; RPUSH l a; RPOP l; LSET l 1500 a",
        "HINCRBY h f7 1; HSET h new v; HDEL h new; SREM s m7; SADD s m7",
        "ZINCRBY z 1 m7; ZADD z 0 new; ZREM z new",
        "XADD x * f v; XDEL x 1500-1; XGROUP CREATE x new 0; XGROUP DESTROY x new",
        "XCLAIM x g c2 0 2999-1 FORCE; XACK x g 2999-1; XGROUP DELCONSUMER x g c2",
        "SETBIT b 80000 1; SETBIT b 80000 0; APPEND b a",
        "RENAME z t; ZADD t 1 m1; RENAME t z; MOVE h 1; SWAPDB 0 1; HSET h f1 v; MOVE h 1; SWAPDB 0 1",
        "SET k7 v; DEL k7; SET other v; DEL other",
    ] {
        let before = session.state();
        session.keyspace.begin_undo();
        (0..3).for_each(|_| session.run_all(line));
        let bytes = session.keyspace.undo_bytes();
        assert!((1..12_000).contains(&bytes), "{line}: {bytes}");
        (0..200).for_each(|_| session.run_all(line));
        assert!(session.keyspace.undo_bytes() <= bytes + 512, "{line}");
        session.keyspace.undo();
        assert_eq!((session.state(), session.keyspace.undo_bytes()), (before, 0), "{line}");
    }
}
